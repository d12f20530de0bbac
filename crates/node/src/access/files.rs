//! Users from the configuration's `user` lines and from the `aclfile`.

use super::{all_channels, set_password};
use crate::access::Access;
use crate::base::lock;
use crate::clients::user::UserCell;
use acl::{Catalog, User};
use config::{Config, SourceLine};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

pub(crate) fn read_user_line(
    line: &SourceLine,
    config: &Config,
    catalog: &Catalog,
) -> Result<User, String> {
    let name = line.words.get(1).map(Vec::as_slice).unwrap_or_default();
    if acl::has_spaces(name) {
        return Err("Spaces not allowed in ACL usernames".into());
    }
    let rules = line.words.get(2..).unwrap_or_default();
    acl::parse_user_line(rules, all_channels(config), catalog).map_err(|complaint| {
        format!(
            "Error loading ACL rule '{}' for the user named '{}': {}",
            String::from_utf8_lossy(&complaint.rule),
            String::from_utf8_lossy(name),
            complaint.error
        )
    })
}

impl Access {
    /// The users of the start were loaded. `wins`: from now on `requirepass` goes before what files say of `default`.
    pub fn settle_password(&self, wins: bool) {
        self.password_wins.store(wins, Ordering::Relaxed);
        let mut user = User::clone(&self.default.rules());
        self.weigh_password(&mut user);
        self.default.set(user);
    }

    /// Files may give `default` other passwords than `requirepass` does, or none, as every file does that was rewritten before
    /// it was set. In Redis they count, without a word.
    fn weigh_password(&self, user: &mut User) {
        let settings = self.base.settings.load();
        let Some(password) = settings.config.requirepass.non_empty() else { return };
        if !user.is_enabled() || (!user.needs_no_password() && user.admits(password)) {
            return;
        }
        let text = if self.password_wins.load(Ordering::Relaxed) {
            set_password(user, password);
            "The password from the environment overrides the `user default` line and the `aclfile`."
        } else {
            "WARNING: `requirepass` has no effect: the `user default` line or the `aclfile` overrides it. Set the password there."
        };
        self.base.host.log(3, text);
    }

    /// Makes the users that the configuration tells of. An error ends the start; what led to it was
    /// logged. Source: redis 7.0 `acl.c:ACLLoadUsersAtStartup`.
    pub fn load_users_at_start(&self, lines: &[SourceLine]) -> Result<(), String> {
        let settings = self.base.settings.load_full();
        let config = &settings.config;
        let has_file = config.aclfile.non_empty().is_some();
        if has_file && !lines.is_empty() {
            return Err("Configuring Redis with users defined in redis.conf and at the same setting an ACL file \
                 path is invalid. This setup is very likely to lead to configuration errors and security holes, please \
                 define either an ACL file or declare users directly in your redis.conf, but not both."
                .into());
        }
        for line in lines {
            self.load_user_line(line, config).map_err(|why| {
                self.base.host.log(3, &why);
                "Critical error while loading ACLs. Exiting.".to_string()
            })?;
        }
        if has_file {
            let users = self.read_acl_file().map_err(|errors| {
                format!("Aborting Redis startup because of ACL errors: {errors}")
            })?;
            self.put_users(users, |_| false, 0);
        }
        Ok(())
    }

    fn load_user_line(&self, line: &SourceLine, config: &Config) -> Result<(), String> {
        let name = line.words.get(1).map(Vec::as_slice).unwrap_or_default();
        let user = read_user_line(line, config, self.catalog())?;
        if !user.is_enabled() {
            self.base.host.log(
                2,
                &format!(
                    "The user '{}' is disabled (there is no 'on' modifier in the user description). Make sure this is not a configuration error.",
                    String::from_utf8_lossy(name)
                ),
            );
        }
        let mut users = lock(&self.users);
        match users.get(name) {
            Some(cell) => cell.set(user),
            None => {
                users.insert(name.to_vec(), UserCell::new(&self.base, name, user));
            }
        }
        Ok(())
    }

    /// Reads the users of `aclfile`, all or none of them. `default` is always among them.
    pub(crate) fn read_acl_file(&self) -> Result<BTreeMap<Vec<u8>, User>, String> {
        let settings = self.base.settings.load_full();
        let path = &settings.config.aclfile;
        let text = self
            .base
            .host
            .read_acl_file(path)
            .map_err(|why| format!("Error loading ACLs, opening file '{path}': {why}"))?;
        let all_channels = all_channels(&settings.config);
        let mut users = acl::parse_file(&text, &path.to_str(), all_channels, self.catalog())?;
        for warning in acl::file_warnings(&text, &path.to_str()) {
            self.base.host.log(3, &warning);
        }
        let default = users.entry(b"default".to_vec());
        let default = default.or_insert_with(|| User::everybody(self.catalog()));
        if self.password_wins.load(Ordering::Relaxed) {
            self.weigh_password(default);
        }
        Ok(users)
    }

    /// Writes all users into `aclfile`.
    pub(crate) fn save_acl_file(&self) -> Result<(), String> {
        let (mut text, lines) = (Vec::new(), self.lines());
        for line in &lines {
            text.extend_from_slice(line);
            text.push(b'\n');
        }
        self.base.host.write_acl_file(&self.base.settings.load_full().config.aclfile, &text)?;
        self.group_settings.drift().note_saved_users(lines);
        Ok(())
    }
}
