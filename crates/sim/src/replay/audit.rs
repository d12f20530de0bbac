//! Compares what the clients have seen with the final data.

use super::load::{Append, Ledger, jobs};
use crate::sync::recovery::{RECOVERY_MS, field};
use crate::{HostId, World};
use resp::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The router's reasons for closing a client that a run may show, and whether each needs a master without the table.
const DOUBTS: [(&str, bool); 3] = [
    ("its script was lost twice", false),
    ("NOSESSION", true),
    ("no longer has the messages", true),
];

/// How many clients the router has closed. Each must have a listed reason.
pub fn doubts(world: &mut World, router: HostId, may_lose_table: bool) -> Result<usize, String> {
    let lines = lines_of(world, router);
    let mut count = 0;
    for line in lines.iter().filter(|line| line.contains("disconnected: ")) {
        let (reason, _) = DOUBTS
            .iter()
            .find(|(text, needs_loss)| line.contains(text) && (may_lose_table || !needs_loss))
            .ok_or_else(|| format!("a client was closed without need: {line}"))?;
        world.report.count(&format!("clients closed: {reason}"), 1);
        count += 1;
    }
    Ok(count + omitted(&lines))
}

/// The router logs only so many warnings in a second. A table that is lost closes many clients at once.
fn omitted(lines: &[String]) -> usize {
    let counts =
        lines.iter().filter_map(|line| line.strip_suffix(" more warnings were not logged"));
    counts.filter_map(|number| number.parse::<usize>().ok()).sum()
}

fn lines_of(world: &World, router: HostId) -> Vec<String> {
    world
        .log
        .iter()
        .filter(|line| line.host == Some(router))
        .map(|line| line.text.clone())
        .collect()
}

/// A transaction whose key was left alone is aborted only if a master has reported a gap, and `may_have_gaps`.
pub fn watches(
    world: &World,
    router: HostId,
    ledger: &Ledger,
    may_have_gaps: bool,
) -> Result<(), String> {
    let lines = lines_of(world, router);
    let gaps =
        lines.iter().filter(|line| line.contains("WATCH could not be restored: GAP")).count();
    match ledger.lost_watches > if may_have_gaps { gaps + omitted(&lines) } else { 0 } {
        true => Err(format!("{} watches were lost, with {gaps} gaps", ledger.lost_watches)),
        false => Ok(()),
    }
}

fn read_list(world: &mut World, key: &str) -> Result<Vec<u64>, String> {
    let master = world.master_of(key).ok_or_else(|| format!("no master serves {key}"))?;
    // After a repair, retransmissions can make a replica late once more. The router would hold this read.
    world.run_until(RECOVERY_MS, |world| field(world, master, "sync_state") != "blocked");
    let reply = world.command(master, &["LRANGE", key, "0", "-1"]);
    let numbers = |items: &[Value]| items.iter().map(|item| item.as_str()?.parse().ok()).collect();
    reply.as_array().and_then(numbers).ok_or_else(|| format!("{key} holds {reply:?}"))
}

pub fn run(world: &mut World, ledger: &Ledger, doubts: usize) -> Result<(), String> {
    if let Some(wrong) = ledger.wrong_replies.first() {
        return Err(wrong.clone());
    }
    if ledger.closes.len() > doubts {
        return Err(format!(
            "only {doubts} of these connections closed for a reason: {:?}",
            ledger.closes
        ));
    }
    let mut lists = BTreeMap::<&str, Vec<&Append>>::new();
    ledger.appends.iter().for_each(|append| lists.entry(&append.list).or_default().push(append));
    let mut applied = BTreeSet::new();
    for (list, mut appends) in lists {
        let stored = read_list(world, list)?;
        appends.retain(|append| !append.may_be_refused || stored.contains(&append.number));
        let sent: Vec<u64> = appends.iter().map(|append| append.number).collect();
        let answered = appends.iter().rposition(|append| append.is_answered).map_or(0, |at| at + 1);
        if !sent.starts_with(&stored) || stored.len() < answered {
            return Err(format!(
                "{list} holds {stored:?}, but {answered} of {sent:?} were answered"
            ));
        }
        applied.extend(stored);
    }
    let mut left = Vec::new();
    for tag in &ledger.tags {
        left.extend(read_list(world, &jobs(tag))?);
    }
    check_jobs(ledger, &applied, &left)?;
    messages(ledger)?;
    count(world, ledger);
    Ok(())
}

/// Every job was delivered once or is still queued, unless a pop of it was in doubt.
fn check_jobs(ledger: &Ledger, applied: &BTreeSet<u64>, left: &[u64]) -> Result<(), String> {
    let is_job = |number: &u64| ledger.appends[*number as usize].is_job;
    let mut missing: BTreeSet<u64> = applied.iter().copied().filter(is_job).collect();
    if let Some(job) = ledger.popped.iter().chain(left).find(|job| !missing.remove(job)) {
        return Err(format!("job {job} was doubled"));
    }
    match missing.len() > ledger.doubtful_pops {
        true => Err(format!("the jobs {missing:?} were lost")),
        false => Ok(()),
    }
}

/// Each subscriber has heard the messages of each list in order and once, and has missed none while it was connected.
pub fn messages(ledger: &Ledger) -> Result<(), String> {
    for (index, subscriber) in ledger.subscribers.iter().enumerate() {
        let mut last = BTreeMap::<&str, u64>::new();
        for (list, number) in &subscriber.heard {
            if last.insert(list, *number).is_some_and(|before| before >= *number) {
                return Err(format!("subscriber {index} heard {number} twice or out of order"));
            }
        }
        let heard: BTreeSet<u64> = subscriber.heard.iter().map(|(_, number)| *number).collect();
        let is_due = |append: &&Append| {
            let is_overtaken = last.get(&*append.list).is_some_and(|last| *last > append.number);
            append.is_message
                && !append.may_be_refused
                && append.number >= subscriber.since
                && (is_overtaken || (append.is_answered && !subscriber.is_closed))
        };
        if let Some(missed) =
            ledger.appends.iter().filter(is_due).find(|it| !heard.contains(&it.number))
        {
            return Err(format!("subscriber {index} missed {missed:?}"));
        }
    }
    Ok(())
}

fn count(world: &mut World, ledger: &Ledger) {
    let answered = ledger.appends.iter().filter(|append| append.is_answered).count();
    let heard = ledger.subscribers.iter().map(|subscriber| subscriber.heard.len()).sum();
    for (name, count) in [
        ("acknowledged writes", answered),
        ("jobs delivered", ledger.popped.len()),
        ("watches kept", ledger.kept_watches),
        ("watches lost", ledger.lost_watches),
        ("messages delivered", heard),
    ] {
        world.report.count(name, count as u64);
    }
    for node in world.nodes() {
        for name in ["replay_resumes", "replay_recovered_replies", "replay_subscriber_resumes"] {
            let count = crate::sync::recovery::field(world, node, name).parse().unwrap_or(0);
            world.report.count(&format!("{name} in the last life of each node"), count);
        }
    }
}
