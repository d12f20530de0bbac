//! What a shard needs before it gets its first slots: its copies, and the users and functions of the source.
//!
//! Only what is missing is added. Under `group-settings yes` the nodes do that themselves.

use std::collections::BTreeMap;

use super::group::{Group, Member, Stop};
use super::{say, sync};
use crate::shell::answer::Answer;

/// Each user's rules or each library's code, by name.
type Definitions = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Users,
    Libraries,
}

/// Call it before slots move from one master to another.
pub fn prepare(group: &mut Group, from: usize, to: usize) -> Result<(), Stop> {
    if !group.members[to].node.slots.is_empty() {
        return Ok(());
    }
    sync::wait_for_master(group, to)?;
    let blocked = group.members[to].sync.as_ref().filter(|sync| sync.blocks_writes());
    if let Some(why) = blocked.and_then(|sync| sync.warning()) {
        say::warning(&format!("[WARNING] {} {why}", group.address(to)));
    }
    if group.members[to].shares_settings() {
        return Ok(());
    }
    // Replicas get functions with the data.
    let users = group.shard(to).into_iter().map(|node| (Kind::Users, "users", node));
    for (kind, what, node) in users.chain([(Kind::Libraries, "functions", to)]) {
        if let Err(why) = copy(group, kind, from, node) {
            let (source, target) = (group.address(from), group.address(node));
            say::warning(&format!("[WARNING] {target} may lack {what} of {source}: {why}"));
        }
    }
    Ok(())
}

/// Warns if a new replica would refuse some of its master's users.
pub fn compare_users(group: &mut Group, master: usize, replica: usize) {
    if !group.members[replica].shares_settings()
        && let [Ok(wanted), Ok(present)] =
            [master, replica].map(|at| list(&mut group.members[at], Kind::Users))
    {
        for name in wanted.keys().filter(|name| !present.contains_key(*name)) {
            let (address, name) = (group.address(replica), resp::quote(name));
            say::warning(&format!(
                "[WARNING] {address} lacks its master's user {name}. Add it with ACL SETUSER."
            ));
        }
    }
}

fn copy(group: &mut Group, kind: Kind, from: usize, to: usize) -> Result<(), String> {
    let wanted = list(&mut group.members[from], kind)?;
    let (address, target) = (group.address(to), &mut group.members[to]);
    let present = list(target, kind)?;
    let (mut added, mut problems) = (Vec::new(), Vec::new());
    for (name, text) in &wanted {
        let words: Vec<&[u8]> = match kind {
            Kind::Users => [&b"ACL"[..], b"SETUSER", name].into_iter().chain(rules(text)).collect(),
            Kind::Libraries => vec![b"FUNCTION", b"LOAD", text],
        };
        let shown = resp::quote(name);
        match present.get(name) {
            Some(own) if own == text || (kind == Kind::Users && essence(own) == essence(text)) => {}
            Some(_) => problems.push(format!("its own {shown} differs and was kept")),
            None => match call(target, &words) {
                Ok(_) => added.push(shown),
                Err(why) => problems.push(format!("{shown} was refused ({why})")),
            },
        }
    }
    if !added.is_empty() {
        let what = if kind == Kind::Users { "users" } else { "libraries" };
        say::heading(&format!(">>> Added {what} to {address}: {}", added.join(", ")));
        if kind == Kind::Users && call(target, &[b"ACL", b"SAVE"]).is_err() {
            say::warning(
                "[WARNING] A restart would drop them. Run CONFIG REWRITE there, or add them to its configuration.",
            );
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.join("; ")) }
}

/// ACL SETUSER joins the words of a selector again.
fn rules(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b' ')
}

/// The rules without the defaults that only some servers list.
fn essence(text: &[u8]) -> Vec<&[u8]> {
    rules(text).filter(|rule| !matches!(*rule, b"sanitize-payload" | b"alldbs")).collect()
}

fn list(member: &mut Member, kind: Kind) -> Result<Definitions, String> {
    let words: &[&[u8]] = match kind {
        Kind::Users => &[b"ACL", b"LIST"],
        Kind::Libraries => &[b"FUNCTION", b"LIST", b"WITHCODE"],
    };
    let read = |entry: &Answer| {
        let (name, text) = match kind {
            Kind::Users => {
                let mut words = entry.text()?.splitn(3, |byte| *byte == b' ');
                (words.nth(1)?, words.next()?)
            }
            Kind::Libraries => {
                (entry.field("library_name")?.text()?, entry.field("library_code")?.text()?)
            }
        };
        Some((name.to_vec(), text.to_vec()))
    };
    let definitions = match call(member, words)? {
        Answer::List(_, entries) => entries.iter().map(read).collect(),
        _ => None,
    };
    definitions.ok_or_else(|| "the list cannot be read".into())
}

fn call(member: &mut Member, words: &[&[u8]]) -> Result<Answer, String> {
    match member.tool.ask(words).map_err(|failure| failure.0)? {
        Answer::Error(text) => Err(String::from_utf8_lossy(&text).into_owned()),
        answer => Ok(answer),
    }
}
