//! Whether a separate data server keeps an AOF, and whose the AOF in its directory is.

use super::Files;
use super::covers::{self, Claim};
use config::{AofChoice, Config};

/// What a server may do with the AOF that its settings name.
pub enum Access {
    /// It writes the AOF.
    Own(Claim),
    /// Nobody is known to write it.
    Free,
    /// Another running server writes it.
    Taken,
}

/// Turns the AOF on if nobody has decided about it and it can be written.
pub fn settle(config: &mut Config, is_given: bool) -> Result<Access, String> {
    let is_implied = !is_given && config.implies_aof();
    let files = Files::new(config);
    if config.appendonly {
        return match covers::claim(&files) {
            Ok(claim) => claim.map(Access::Own).ok_or_else(|| in_use(&files)),
            // Opening the AOF tells what is wrong.
            Err(_) => Ok(Access::Free),
        };
    }
    if !is_implied {
        return Ok(if covers::is_claimed(&files) { Access::Taken } else { Access::Free });
    }
    let (why, access) = match files.try_new_part().and_then(|()| covers::claim(&files)) {
        Ok(Some(claim)) => {
            (config.appendonly, config.aof_choice) = (true, AofChoice::Implied);
            return Ok(Access::Own(claim));
        }
        Ok(None) => (in_use(&files), Access::Taken),
        Err(why) => (why + ". Let this user write there, and restart the server.", Access::Free),
    };
    crate::log::warning(&format!(
        "This server keeps no AOF, so a crash loses the writes since the last snapshot. {why}"
    ));
    Ok(access)
}

/// Whether the AOF may belong to a stopped server that shares the directory. Such servers differ in `dbfilename`.
pub fn may_be_anothers(config: &Config) -> bool {
    let usual = Config::default();
    (&config.appenddirname, &config.appendfilename) == (&usual.appenddirname, &usual.appendfilename)
        && config.dbfilename != usual.dbfilename
}

pub(super) fn in_use(files: &Files) -> String {
    format!(
        "Another running server writes the AOF in {}. Give each server its own `dir`.",
        os::folder().join(&files.dir).display()
    )
}
