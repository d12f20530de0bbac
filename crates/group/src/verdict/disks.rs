//! Disks that delay writes, or cannot keep them through a power cut. A machine is blamed only if most others have a faster disk.

use super::Finding;
use super::machine::is_limping;
use crate::view::{ReplicaSet, View};
use crate::wire::{Card, Code, FsyncTimes, Machine};

/// A usual fsync that takes this long is worth a note, and with twice as long a machine can be blamed.
const SLOW_US: u64 = 10_000;
/// The same for fsyncs that stall every few seconds.
const STALL_US: u64 = 100_000;
/// How many times faster the other disks must be.
const FACTOR: u64 = 4;

/// Machines that share a disk do not all meet each of its stalls, so the other's rare ones count. They do not clear a machine that
/// `is_limping`: the master has found that its stalls are its own, and two hiccups elsewhere would make writes wait for it again.
fn is_much_slower(own: FsyncTimes, other: FsyncTimes, is_limping: bool) -> bool {
    let other_stall_us = if is_limping { other.frequent_us } else { other.rare_us };
    (own.usual_us >= 2 * SLOW_US && own.usual_us >= FACTOR * other.usual_us)
        || (own.frequent_us >= STALL_US && own.frequent_us >= FACTOR * other_stall_us)
}

/// Whether the replica set does better without this machine's disk.
pub fn has_slow_disk(view: &View, machine: &Machine) -> bool {
    let set = view.set(machine.shard());
    view.vitals(machine.id).and_then(|it| it.fsync).is_some_and(|own| {
        let others = set.cards().filter_map(|it| it.health.vitals.fsync);
        let faster = others.filter(|other| is_much_slower(own, *other, is_limping(set, machine)));
        faster.count() > set.machines().count() / 2
    })
}

fn describe(times: FsyncTimes) -> Option<String> {
    let ms = |us: u64| us.div_ceil(1000);
    match times {
        _ if times.usual_us >= SLOW_US => Some(format!("an fsync takes {} ms", ms(times.usual_us))),
        _ if times.frequent_us >= STALL_US => {
            Some(format!("an fsync stalls for {} ms every few seconds", ms(times.frequent_us)))
        }
        _ => None,
    }
}

pub(super) fn slow_disk(set: ReplicaSet, card: &Card) -> Option<Finding> {
    let what = describe(card.health.vitals.fsync?)?;
    if !has_slow_disk(set.view, &card.me) {
        let text = format!(
            "has a slow disk: {what}, and writes wait for that. Use a faster disk, or set `appendfsync everysec`, with which a \
             power cut of all machines loses a second of writes."
        );
        return Some(Finding::note(Code::SlowDisk, &text));
    }
    let effect = match set.is_copy(card.me.id) {
        true => "It delays writes.",
        false => "Writes do not wait for it until it has been steady for a while.",
    };
    let text = format!("has a much slower disk than the others: {what}. {effect} Check that disk.");
    Some(Finding::warning(Code::SlowDisk, &text))
}

pub(super) fn in_memory(card: &Card) -> Option<Finding> {
    let text = "has its directory on tmpfs, so a reboot of its host erases its copy. Give it a directory on a disk.";
    card.health.vitals.is_in_memory.then(|| Finding::note(Code::Tmpfs, text))
}

/// With shards, `placement::zones` says this.
pub(super) fn shared_host(set: ReplicaSet) -> Option<Finding> {
    let hosts = || set.cards().filter_map(|it| it.health.vitals.physical_host.as_ref());
    let count = |host: &String| hosts().filter(|it| *it == host).count();
    let machines = set.machines().count();
    let host = hosts().find(|it| count(it) > 1 && 2 * count(it) >= machines)?;
    let text = format!(
        "{} of the {machines} machines run on the host {host}, and the group would stop without it. Move them apart; in the \
         chart, set antiAffinity.required.",
        count(host)
    );
    set.shard.is_none().then(|| Finding::warning(Code::Zone, &text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::example::Group;

    /// Each machine's usual, frequent and rare time in milliseconds.
    fn blamed(times: [[u64; 3]; 3]) -> Vec<u64> {
        blamed_in(Group::plain(3), times)
    }

    fn blamed_in(mut group: Group, times: [[u64; 3]; 3]) -> Vec<u64> {
        for (id, [usual_us, frequent_us, rare_us]) in
            (0..).zip(times.map(|it| it.map(|ms| ms * 1000)))
        {
            group.vitals(id).fsync = Some(FsyncTimes { usual_us, frequent_us, rare_us });
        }
        let view = group.view();
        view.cards().filter(|it| has_slow_disk(&view, &it.me)).map(|it| it.me.id).collect()
    }

    #[test]
    fn a_disk_is_blamed_only_beside_two_faster_ones() {
        let (fast, slow, stalling) = ([1, 2, 5], [30, 40, 40], [1, 200, 200]);
        assert_eq!(blamed([slow, fast, fast]), [0]);
        assert_eq!(blamed([fast, stalling, fast]), [1]);
        assert!(blamed([slow, slow, fast]).is_empty());
        assert!(blamed([[8, 9, 9], fast, fast]).is_empty());
        assert!(blamed([stalling, [1, 2, 200], [1, 2, 200]]).is_empty());
    }

    #[test]
    fn rare_hiccups_of_other_disks_do_not_clear_a_limping_machine() {
        let limping = || {
            let mut group = Group::plain(3);
            (group.vitals(2).incarnation, group.vitals(0).limping) = (7, vec![7]);
            group
        };
        let (hiccups, stalling) = ([2, 25, 82], [3, 200, 202]);
        assert!(blamed([hiccups, hiccups, stalling]).is_empty());
        assert_eq!(blamed_in(limping(), [hiccups, hiccups, stalling]), [2]);
        assert!(blamed_in(limping(), [stalling; 3]).is_empty());
        assert!(blamed_in(limping(), [hiccups; 3]).is_empty());
    }

    #[test]
    fn a_host_with_half_of_the_machines_is_a_warning() {
        for (hosts, is_shared) in [("abc", false), ("aab", true), ("aabcd", false), ("aaabc", true)]
        {
            let mut group = Group::plain(hosts.len() as u64);
            for (id, host) in (0..).zip(hosts.chars()) {
                group.vitals(id).physical_host = Some(host.into());
            }
            assert_eq!(shared_host(group.view().set(None)).is_some(), is_shared, "{hosts}");
        }
    }
}
