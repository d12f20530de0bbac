//! `--with-settings`: reads a running server's users and directives, and writes any source's.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, ensure};
use group::wire::{PORT_FIELD, Request, Rotation};
use resp::Value;
use topology::{Link, items, text};

use super::persist;
use super::pipeline::Pipeline;
use crate::machine;
use crate::report::say;
use crate::servers::Servers;
use crate::settings::Settings;

/// Which users a restore brings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Users {
    /// The last that the archive knows, so that no revoked password returns.
    Newest,
    OfTheMoment,
}

/// The rules of each user, the value of each directive, and warnings.
type Read = (BTreeMap<Vec<u8>, Vec<u8>>, BTreeMap<String, Vec<u8>>, Vec<String>);

/// Asks a server for what a group takes from it. The other arguments are the name of the group's administrator, and the hashes
/// of that user's passwords, which stay valid.
pub type ReadSettings = fn(&mut Link, &str, &[String]) -> Result<Read, String>;

/// What a copy brings, and the changes of passwords that the source knows.
pub fn of_server(
    source: &mut Servers,
    target: &mut Servers,
    read: ReadSettings,
    replaces: bool,
) -> Result<Option<(Settings, Vec<Rotation>)>> {
    let own = target.options().login.and_then(|login| login.user).unwrap_or("default".into());
    let listed = persist(target, "target", |pipeline| pipeline.lanes[0].call(&[b"ACL", b"LIST"]))?;
    let lines = Vec::from_iter(items(&listed).iter().map(text));
    let rules_of =
        |name: &str| lines.iter().find_map(|it| it.strip_prefix(&format!("user {name} ")));
    // The login of a machine is no listed user.
    let admin = if rules_of(&own).is_some() { &own } else { "default" };
    let words = rules_of(admin).unwrap_or_default().split(' ');
    let hashes = Vec::from_iter(words.filter_map(|word| word.strip_prefix('#')).map(String::from));

    let (master, options) = (source.owners()?.masters.remove(0), source.options());
    let found = master
        .open(&options)
        .map_err(|why| why.to_string())
        .and_then(|mut link| read(&mut link, admin, &hashes));
    let (users, directives, warnings) =
        found.map_err(|why| anyhow!(why)).context("cannot read the source's users and settings")?;
    warnings.iter().for_each(|warning| say!("Warning: {warning}"));
    let others = users
        .keys()
        .map(|name| String::from_utf8_lossy(name))
        .filter(|name| name != admin && name != "default");
    let (present, missing): (Vec<_>, Vec<_>) = others.partition(|name| rules_of(name).is_some());
    // Users are written last, so an earlier copy was complete, and the target may have revoked logins since.
    if !replaces && !present.is_empty() {
        ensure!(
            missing.is_empty(),
            "the target has users of the source already, and may have deleted these since: {}. \
             Leave out --with-settings. If the target is not in use yet, --replace makes it equal to the source.",
            topology::printable(&missing.join(", "))
        );
        say!(
            "Warning: the target has the source's users already, so it keeps its users and settings. --replace overwrites them."
        );
        return Ok(None);
    }
    let mut rotations = Vec::new();
    if master.report.info.has(PORT_FIELD) {
        let roster = machine::ask(&master, &options, &Request::Status);
        let roster =
            roster.context("cannot ask the source which of its passwords are about to end")?;
        rotations.extend(roster.rotations.all().cloned());
    }
    let directives = directives.into_iter().map(|(name, value)| (name.into(), value)).collect();
    Ok(Some((Settings { users, directives }, rotations)))
}

/// Before the keys, which may need the limits.
pub fn set_directives(pipeline: &mut Pipeline, settings: &Settings) -> Result<()> {
    let pairs = settings.directives.iter().flat_map(|(name, value)| [&name[..], value]);
    let words: Vec<&[u8]> = [&b"CONFIG"[..], b"SET"].into_iter().chain(pairs).collect();
    pipeline
        .lanes
        .iter_mut()
        .filter(|_| words.len() > 2)
        .try_for_each(|lane| lane.call(&words).map(drop))
}

/// After the keys, and the restore's `own` user last, since that may lose its password or its rights.
pub fn set_users(
    pipeline: &mut Pipeline,
    settings: &Settings,
    own: &[u8],
    replaces: bool,
) -> Result<()> {
    let mut users: Vec<_> = settings.users.iter().collect();
    users.sort_by_key(|(name, _)| *name == own);
    for lane in &mut pipeline.lanes {
        if replaces {
            let present = lane.call(&[b"ACL", b"USERS"])?;
            let names = items(&present).iter().filter_map(Value::as_bytes);
            for name in names.filter(|name| *name != own && !settings.users.contains_key(*name)) {
                lane.call(&[b"ACL", b"DELUSER", name])?;
            }
        }
        for (name, rules) in &users {
            let start = [&b"ACL"[..], b"SETUSER", name, b"reset"];
            lane.call(
                &start.into_iter().chain(rules.split(|byte| *byte == b' ')).collect::<Vec<_>>(),
            )?;
        }
    }
    Ok(())
}
