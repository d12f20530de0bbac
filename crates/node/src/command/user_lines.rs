//! Checks the users of a configuration before a node exists.

use crate::access::all_channels;
use crate::access::files::read_user_line;
use crate::registry;
use acl::Catalog;
use config::{Config, LoadError, SourceLine};

/// A complaint about the first `user` line that can't be right, whatever commands there are. Only
/// later, when users are made, unknown commands are complained about: as Redis does, to which
/// modules may bring them. Source: redis 7.0 `acl.c:ACLAppendUserForLoading`.
pub fn check_user_lines(lines: &[SourceLine], config: &Config) -> Result<(), LoadError> {
    for line in lines {
        let rules = line.words.get(2..).unwrap_or_default();
        match acl::parse_user_line(rules, all_channels(config), registry().specs.catalog(false)) {
            Ok(_) => {}
            Err(complaint) if complaint.error == acl::RuleError::Unknown => {}
            Err(complaint) => {
                // Redis counts wrong here, and names the word two before the wrong rule.
                let shown = line.words.get(complaint.at).map(|word| String::from_utf8_lossy(word));
                return Err(line.error(format!(
                    "Error in user declaration '{}': {}",
                    shown.unwrap_or_default(),
                    complaint.error
                )));
            }
        }
    }
    Ok(())
}

/// Everything that is wrong with the users of a configuration: its `user` lines, and the text of
/// its `aclfile` if that could be read.
pub fn check_users(
    lines: &[SourceLine],
    acl_file: Option<&[u8]>,
    config: &Config,
    of_sentinel: bool,
) -> Vec<LoadError> {
    let catalog: &Catalog = registry().specs.catalog(of_sentinel);
    let mut errors: Vec<LoadError> = lines
        .iter()
        .filter_map(|line| read_user_line(line, config, catalog).err().map(|why| line.error(why)))
        .collect();
    if config.aclfile.non_empty().is_some() && !lines.is_empty() {
        errors.push(LoadError::General(
            "`user` lines and an `aclfile` can't be combined: define users in one place".into(),
        ));
    }
    if let Some(text) = acl_file {
        let path = config.aclfile.to_str();
        let users = acl::parse_file(text, &path, all_channels(config), catalog);
        errors.extend(users.err().map(LoadError::General));
    }
    errors
}
