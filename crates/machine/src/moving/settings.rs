//! Which of the source's users and settings become the group's.

use super::differences;
use crate::{Options, hash};
use config::{Config, Directive};
use std::collections::BTreeMap;
use topology::{Failure, Link, Record, items, printable};

/// What a source makes of the group's password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Password {
    #[default]
    Valid,
    /// Its default user accepts any.
    Needless,
    Unknown,
}

/// The source's users and settings, as the group takes them.
#[derive(Debug, Default)]
pub struct Carried {
    /// Each user's rules.
    pub users: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Each directive's value.
    pub directives: BTreeMap<String, Vec<u8>>,
    /// What will differ after the cutover.
    pub warnings: Vec<String>,
    /// What the source makes of the group's password.
    pub password: Password,
}

/// The inner error is why the users cannot come along.
pub fn read(link: &mut Link, options: &Options) -> Result<Result<Carried, String>, Failure> {
    let hashes = Vec::from_iter(options.password.iter().map(|it| hash(it.as_bytes())));
    let (config, carried) = ask(link, options, &hashes)?;
    let modules = differences::modules(link)?;
    Ok(carried.map(|mut carried| {
        carried.warnings.extend(
            differences::limits(&config, &carried.directives, &options.config).chain(modules),
        );
        carried
    }))
}

/// The same for `backup copy`, into a group whose user `admin` has passwords with these hashes. The memory of that group's
/// machines is unknown here, so `maxmemory` stays behind.
pub fn settings_to_copy(
    link: &mut Link,
    admin: &str,
    hashes: &[String],
) -> Result<Carried, String> {
    let words =
        ["--expect", "1", "--protected-mode", "no", "--admin-user", admin].map(String::from);
    let options = Options::parse(&words, &[], &|_| Err("no file".into()))?;
    let mut carried = ask(link, &options, hashes).map_err(|why| why.to_string())?.1?;
    carried.directives.remove("maxmemory");
    Ok(carried)
}

/// Also returns all of the source's directives.
fn ask(
    link: &mut Link,
    options: &Options,
    hashes: &[String],
) -> Result<(Record, Result<Carried, String>), Failure> {
    let (users, config) =
        (link.require(&["ACL", "LIST"])?, link.optional(&["CONFIG", "GET", "*"])?);
    let lines = items(&users).iter().filter_map(|line| line.as_bytes());
    let (config, disabled) = (Record::from_pairs(&config), differences::disabled_commands(link)?);
    let mut carried = choose(lines, &config, options, hashes);
    carried.iter_mut().for_each(|it| it.deny(&disabled));
    Ok((config, carried))
}

/// `hashes` are those of the group's passwords.
fn choose<'a>(
    lines: impl Iterator<Item = &'a [u8]>,
    config: &Record,
    options: &Options,
    hashes: &[String],
) -> Result<Carried, String> {
    let mut carried = Carried::default();
    for line in lines {
        if let [b"user", name, rules] = line.splitn(3, |byte| *byte == b' ').collect::<Vec<_>>()[..]
        {
            carried.users.insert(name.into(), rules.into());
        }
    }
    if !carried.users.contains_key(&b"default"[..]) {
        return Err("The source's reply to ACL LIST lacks the user 'default'.".into());
    }
    for hash in hashes {
        carried.add_password(&options.admin_user, hash)?;
    }
    if config.0.is_empty() {
        carried.warnings.push("The source refuses CONFIG GET, so its settings do not come along. Set them on the machines.".into());
    }
    let defaults = Config::default();
    for row in config::DIRECTIVES.iter().filter(|row| config.has(row.name)) {
        let value = config.get(row.name);
        if !comes_along(row, value, options) || row.show(&defaults) == value.as_bytes() {
            continue;
        }
        match defaults.prepare_set(&[row.name.as_bytes(), value.as_bytes()], Default::default()) {
            Ok(_) => _ = carried.directives.insert(row.name.into(), value.into()),
            Err(_) => carried.warnings.push(format!(
                "The source's `{} {}` is not supported.",
                row.name,
                printable(value)
            )),
        }
    }
    Ok(carried)
}

/// The machines' own options win. Persistence and replication stay the group's.
fn comes_along(row: &Directive, value: &str, options: &Options) -> bool {
    match row.name {
        _ if !row.is_shared() || options.given.contains(&row.name) => false,
        // `no` is only the source's default.
        "hide-user-data-from-log" => false,
        "maxmemory" => {
            value.parse().is_ok_and(|bytes| super::memory_shortage(bytes, options).is_none())
        }
        name => {
            !["Snapshots", "Append-only file"].contains(&row.group)
                && !["repl-", "replica-", "min-replicas-"]
                    .iter()
                    .any(|start| name.starts_with(start))
        }
    }
}

impl Carried {
    /// No user may run what the source has disabled.
    fn deny(&mut self, commands: &[&str]) {
        let Some(first) = commands.first() else { return };
        let denials = String::from_iter(commands.iter().map(|name| format!(" -{name}")));
        for rules in self.users.values_mut() {
            // A selector grants its commands whatever the user's other rules say. Its `)` ends a word.
            let mut is_in_selector = false;
            let words = rules.split(|byte| *byte == b' ').map(|word| {
                is_in_selector |= word.starts_with(b"(");
                match word.strip_suffix(b")").filter(|_| is_in_selector) {
                    Some(last) => {
                        is_in_selector = false;
                        [last, denials.as_bytes(), b")"].concat()
                    }
                    None => word.to_vec(),
                }
            });
            *rules = [words.collect::<Vec<_>>().join(&b' '), denials.clone().into()].concat();
        }
        self.warnings.push(format!(
            "The source has disabled or renamed {}, so the group denies that to every user. To allow a command, run `ACL SETUSER \
             NAME +{first}` in the group.",
            commands.join(", ").to_uppercase()
        ));
    }

    /// The group's password stays valid and necessary, and none of the source's gains a right.
    fn add_password(&mut self, admin: &str, hash: &str) -> Result<(), String> {
        let has = |rules: &[u8], word: &str| {
            rules.split(|byte| *byte == b' ').any(|it| it == word.as_bytes())
        };
        let default = self.users.entry("default".into()).or_default();
        let is_open = has(default, "on") && has(default, "nopass");
        if is_open {
            *default = "off".into();
        }
        let rule = format!("#{hash}");
        let rules = self.users.entry(admin.into()).or_default();
        self.password = match () {
            () if is_open => Password::Needless,
            () if has(rules, "on") && has(rules, &rule) => Password::Valid,
            () => Password::Unknown,
        };
        let limits = ["-@admin", "-@dangerous", "-@slow", "-acl", "-acl|setuser"];
        if !has(rules, "on") || has(rules, "nopass") {
            *rules = format!("on {rule} ~* &* +@all").into();
        } else if !has(rules, "+@all") || limits.iter().any(|limit| has(rules, limit)) {
            return Err(format!(
                "The source's user '{admin}' has limited rights, so it cannot administer the group. Give the machines \
                 --admin-user with another name."
            ));
        } else if !has(rules, &rule) {
            rules.extend(format!(" {rule}").bytes());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn carry(flags: &str, default: &str, config: &[(&str, &str)]) -> Result<Carried, String> {
        let args: Vec<String> =
            format!("--expect 1 --password p {flags}").split_whitespace().map(Into::into).collect();
        let options = Options::parse(&args, &[], &|_| Err("no file".into())).unwrap();
        choose(
            [format!("user default {default}").as_bytes()].into_iter(),
            &config.iter().copied().collect(),
            &options,
            &[hash(b"p")],
        )
    }

    #[test]
    fn the_groups_password_stays_and_no_other_gains_a_right() {
        let default = |flags, rules| {
            let rules = carry(flags, rules, &[]).ok()?.users.remove(&b"default"[..])?;
            Some(String::from_utf8(rules).ok()?.replace(&hash(b"p"), "own"))
        };
        assert_eq!(default("", "on #old ~* +@all").unwrap(), "on #old ~* +@all #own");
        assert_eq!(default("", "on nopass ~* +@all").unwrap(), "on #own ~* &* +@all");
        assert_eq!(default("", "off #old ~* +@all").unwrap(), "on #own ~* &* +@all");
        assert_eq!(default("", "on #old ~* +@all -@dangerous"), None);
        assert_eq!(default("--admin-user root", "on #old +get").unwrap(), "on #old +get");
        assert_eq!(default("--admin-user root", "on nopass +@all").unwrap(), "off");
    }

    #[test]
    fn a_disabled_command_is_denied_in_selectors_too() {
        let mut carried =
            carry("--admin-user root", "on #old ~a) +@all (~b +@all) (~c +keys)", &[]).unwrap();
        carried.deny(&["flushall", "keys"]);
        let rules = |name: &[u8]| {
            String::from_utf8_lossy(&carried.users[name]).replace(" -flushall -keys", " DENIED")
        };
        assert_eq!(
            rules(b"default"),
            "on #old ~a) +@all (~b +@all DENIED) (~c +keys DENIED) DENIED"
        );
        assert!(rules(b"root").ends_with("+@all DENIED"));
    }

    #[test]
    fn settings_come_along_unless_they_weaken_the_group_or_were_given() {
        let config = [
            ("appendfsync", "no"),
            ("appendonly", "no"),
            ("list-compress-depth", "0"),
            ("maxmemory", "0"),
            ("maxmemory-policy", "allkeys-lru"),
            ("min-replicas-to-write", "3"),
            ("no-appendfsync-on-rewrite", "yes"),
            ("port", "1"),
            ("timeout", "5"),
        ];
        let names = |config| {
            Vec::from_iter(carry("--timeout 0", "off", config).unwrap().directives.into_keys())
        };
        assert_eq!(names(&config), ["maxmemory-policy"]);
        assert_eq!(names(&[("appendfsync", "always"), ("maxmemory", "9000000")]), ["maxmemory"]);
    }
}
