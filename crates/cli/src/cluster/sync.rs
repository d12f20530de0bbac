//! The cluster manager under `replication-mode sync`: reporting copies, and waiting for them.

use std::time::{Duration, Instant};

use super::group::{Group, Member, Stop};
use super::say;

/// How long a change may take to reach all nodes.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two looks at the nodes.
pub const POLL: Duration = Duration::from_millis(50);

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
