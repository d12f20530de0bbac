//! The cluster manager under `replication-mode sync`: reporting copies, waiting for them, and moving slots atomically,
//! because the mode refuses key-by-key migration.

use std::time::{Duration, Instant};

use super::group::{Group, Member, Stop, stop};
use super::nodes::show_slots;
use super::plan::ranges;
use super::say;
use crate::shell::answer::Answer;

/// Slots per migration. Each one walks the source's keyspace, and Ctrl-C takes effect between two.
pub const SLOTS_PER_MIGRATION: usize = 1024;
/// How long a change may take to reach all nodes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

/// Whether any node is in sync mode or switching to it.
pub fn is_used(group: &Group) -> bool {
    group.members.iter().any(|member| member.sync.as_ref().is_some_and(|sync| !sync.is_overruled()))
}

/// A master without slots has nothing to protect.
fn holds_data(group: &Group, member: &Member) -> bool {
    let master = member.node.master.as_ref().unwrap_or(&member.node.id);
    group.by_id(master).is_none_or(|index| !group.members[index].node.slots.is_empty())
}

/// Prints each shard's copies and problems. False if a shard refuses writes.
pub fn check(group: &Group) -> bool {
    if !is_used(group) {
        return true;
    }
    say::heading(">>> Check synchronous replication...");
    let mut serves = true;
    for member in group.members.iter().filter(|member| holds_data(group, member)) {
        let address = member.node.address();
        let Some(sync) = &member.sync else {
            say::warning(&format!("[WARNING] {address} replicates asynchronously."));
            continue;
        };
        if sync.master {
            say::plain(&format!(
                "{address} -> {} (minimum {}).\n",
                sync.summary(),
                sync.min_copies
            ));
        }
        serves &= !sync.blocks_writes();
        match sync.warning() {
            Some(text) if sync.blocks_writes() => say::bad(&format!("[ERR] {address} {text}")),
            Some(text) => say::warning(&format!("[WARNING] {address} {text}")),
            None => {}
        }
        if let Some(text) = sync.loss_notice() {
            say::warning(&format!("[WARNING] {address} {text}"));
        }
    }
    serves
}

/// Refreshes the group until the condition holds or [`SETTLE_TIMEOUT`] has passed.
pub fn settle(group: &mut Group, condition: impl Fn(&Group) -> bool) -> Result<(), Stop> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        group.refresh()?;
        if condition(group) || Instant::now() >= deadline {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
}

/// Waits, for a limited time, until the masters serve and the replicas count as copies.
pub fn wait_for_copies(group: &mut Group) -> Result<(), Stop> {
    if !is_used(group) {
        return Ok(());
    }
    settle(group, |group| {
        let members = group.members.iter().filter(|member| holds_data(group, member));
        members.filter_map(|member| member.sync.as_ref()).all(|sync| sync.is_ready())
    })
}

/// Waits, for a limited time, until a new master accepts writes, or has too few replicas ever to do so.
pub fn wait_for_master(group: &mut Group, index: usize) -> Result<(), Stop> {
    settle(group, |group| {
        let nodes = group.shard(index).len() as u64;
        let sync = group.members[index].sync.as_ref();
        sync.is_none_or(|sync| !sync.blocks_writes() || nodes < sync.min_copies)
    })
}

/// Moves slots with CLUSTER MIGRATION IMPORT, and returns the number of keys. A failure leaves no slot open.
pub fn move_slots(
    group: &mut Group,
    (slots, from, to): (&[u16], usize, usize),
    shown: bool,
) -> Result<usize, Stop> {
    let listed = show_slots(slots.iter().copied());
    if shown {
        say::plain(&format!(
            "Moving slots {listed} from {} to {} atomically\n",
            group.address(from),
            group.address(to)
        ));
    }
    let ends = ranges(slots.iter().copied()).into_iter().flat_map(<[u16; 2]>::from);
    let ends: Vec<String> = ends.map(|slot| slot.to_string()).collect();
    let mut words = vec!["CLUSTER", "MIGRATION", "IMPORT"];
    words.extend(ends.iter().map(String::as_str));
    let target = &mut group.members[to];
    // A master that has just joined takes up to five seconds to serve.
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    while !text(Some(&target.ask(&["CLUSTER", "INFO"])?)).contains("cluster_state:ok")
        && Instant::now() < deadline
    {
        std::thread::sleep(POLL);
    }
    let id = text(Some(&target.ask(&words)?));
    let keys = loop {
        let status = target.ask(&["CLUSTER", "MIGRATION", "STATUS", "ID", &id])?;
        match (text(field(&status, "state")).as_str(), field(&status, "copied_keys")) {
            ("completed", Some(Answer::Integer(keys))) => {
                break usize::try_from(*keys).unwrap_or(0);
            }
            ("failed" | "canceled", _) | (_, None) => {
                let cause = text(field(&status, "last_error"));
                return Err(stop(format!(
                    "[ERR] Slots {listed} have not moved: {cause}. No slot is left open."
                )));
            }
            _ => std::thread::sleep(POLL),
        }
    };
    settle(group, Group::agrees)?;
    Ok(keys)
}

/// A field of the only entry in a reply to CLUSTER MIGRATION STATUS.
fn field<'a>(status: &'a Answer, name: &str) -> Option<&'a Answer> {
    let Answer::List(_, entries) = status else { return None };
    entries.first()?.field(name)
}

fn text(answer: Option<&Answer>) -> String {
    String::from_utf8_lossy(answer.and_then(Answer::text).unwrap_or_default()).into_owned()
}
