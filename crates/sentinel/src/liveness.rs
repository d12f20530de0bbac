//! `down-after-milliseconds auto`: tells a silent machine from a data node that is held up.
//!
//! A PING to the data port can wait behind a large value, or for a lost packet. So when the master is late, the sentinel on the
//! master's machine is asked too. That *witness* has its own port, connection and threads.
//!
//! Each timeout counts from the last reply, because a data node that catches up still owes the replies to old PINGs.
//!
//! | the witness | the master is down after |
//! |---|---|
//! | is silent too | the [`AutoTimeout`] |
//! | hears its data node, or cannot be asked | the ordinary timeout |
//! | waits for its data node, which is computing | `error-grace` |
//! | waits for its data node, which is not | [`HUNG_MS`] |

use crate::core::Core;
use crate::link::{LinkId, Pending};
use crate::machine::Sentinel;
use crate::model::Master;
use membership::AutoTimeout;
use stdx::MonoMs;

/// How late the master must be before the witness is asked, and the pause between two questions.
const ASK_MS: u64 = 100;
/// A witness that has not heard its data node for this long is waiting for it. It sends a PING at least every 150 ms.
const UNHEARD_MS: u64 = 250;
/// How long a data node may neither answer nor compute. It may be writing a large value to a slow disk.
const HUNG_MS: u64 = 5000;
/// The pause between two looks at the data node's threads.
const SAMPLE_MS: u64 = 200;
/// The witness's field of SENTINEL MASTER with the time since its data node was last seen computing.
pub(crate) const WORK_FIELD: &str = "last-node-work";

/// What a sentinel knows of the master's machine.
#[derive(Debug, Default)]
pub(crate) struct Liveness {
    timeout: AutoTimeout,
    asked_at: MonoMs,
    answered_at: MonoMs,
    /// When the witness last said that it waits too.
    held_up_at: MonoMs,
    /// When the master's data node was last seen computing.
    worked_at: Option<MonoMs>,
    /// On the witness: when it last looked, what it saw, and whether the next look is due.
    sampled_at: MonoMs,
    was_computing: bool,
    wants_sample: bool,
    /// A silence that has not ended: the data node's link, which outlasts a failover, and the start.
    silence: Option<(LinkId, MonoMs)>,
    /// When the data node's connection was last seen closed from its side.
    closed_at: Option<MonoMs>,
}

/// What replaces the ordinary timeout.
pub(crate) enum Verdict {
    MachineIsSilent,
    NodeIsHeldUp,
}

impl Sentinel {
    /// Calls `is_computing` if the master is this machine's data node and is late. That says whether one of the node's workers
    /// is running or waiting for a core.
    pub fn sample_work(&mut self, now: MonoMs, is_computing: impl Fn() -> bool) {
        for liveness in self.masters.values_mut().map(|m| &mut m.liveness) {
            if std::mem::take(&mut liveness.wants_sample) {
                // An idle worker is rarely seen at work twice in a row.
                let was_computing = std::mem::replace(&mut liveness.was_computing, is_computing());
                liveness.sampled_at = now;
                if was_computing && liveness.was_computing {
                    liveness.worked_at = Some(now);
                }
            }
        }
    }
}

/// The value of [`WORK_FIELD`], if the data node has computed since its last reply.
pub(crate) fn work_age_ms(c: &Core, m: &Master) -> Option<u64> {
    let at = m.liveness.worked_at.filter(|at| *at > c.link(m.node.link).last_pong)?;
    Some(c.now().since(at))
}

fn is_on(c: &Core, m: &Master) -> bool {
    m.machines.has_auto_timeout && crate::sync::is_on(c, m)
}

/// The master's `down-after-milliseconds`, as SENTINEL MASTER shows it.
pub(crate) fn timeout_ms(c: &Core, m: &Master) -> u64 {
    if is_on(c, m) { m.liveness.timeout.ms(c.now()) } else { m.down_after }
}

fn witness(m: &Master) -> Option<&String> {
    let (host, port) = m.machines.sentinel_beside(&m.node.addr)?.as_ref()?;
    m.peers.iter().find(|(_, peer)| peer.addr.is(host, *port)).map(|(key, _)| key)
}

/// A peer has answered SENTINEL MASTER. `age_ms` reads a field of that reply, if the reply is about the same master.
pub(crate) fn answered(c: &Core, m: &mut Master, peer: &str, age_ms: impl Fn(&str) -> Option<u64>) {
    if witness(m).is_some_and(|key| key == peer) {
        m.liveness.answered_at = c.now();
        let worked_at = age_ms(WORK_FIELD).map(|ms| MonoMs(c.now().0.saturating_sub(ms)));
        m.liveness.worked_at = m.liveness.worked_at.max(worked_at);
        if age_ms("last-ping-reply").is_some_and(|ms| ms >= UNHEARD_MS) {
            m.liveness.held_up_at = c.now();
        }
    }
}

/// Asks the witness if that is due, and judges the master.
pub(crate) fn judge(c: &mut Core, m: &mut Master) -> Option<Verdict> {
    judge_by_witness(c, m).or_else(|| {
        let link = c.link(m.node.link);
        let (answered_at, owed_since) = (link.last_ok, link.down_clock?);
        (is_on(c, m) && owed_since < answered_at && !c.io.due(answered_at, m.down_after))
            .then_some(Verdict::NodeIsHeldUp)
    })
}

fn judge_by_witness(c: &mut Core, m: &mut Master) -> Option<Verdict> {
    end_silence(c, m);
    let link = c.link(m.node.link);
    let owed_since = link.down_clock.filter(|_| link.ever_up && is_on(c, m))?.max(link.last_pong);
    let heard = link.last_pong.max(m.liveness.answered_at);
    if !c.io.due(owed_since, ASK_MS) {
        return None;
    }
    let is_held_up = if m.machines.sentinel_beside(&m.node.addr)?.is_none() {
        // This sentinel is the witness.
        m.liveness.wants_sample = c.io.due(m.liveness.sampled_at, SAMPLE_MS);
        c.io.wake_at(c.now() + SAMPLE_MS);
        true
    } else {
        // A Sentinel port that was lost before the data port says nothing about the machine.
        let key =
            witness(m).filter(|key| m.peers[*key].s_down.is_none_or(|at| at >= owed_since))?;
        ask(c, m, key.clone());
        let asked = owed_since.max(m.liveness.answered_at);
        m.liveness.silence = Some((m.node.link, asked));
        let deadline = m.liveness.timeout.deadline(c.now(), heard, asked, c.last_late);
        // A judgement stands until the machine answers.
        let stands = m.node.s_down.is_some_and(|at| heard < at);
        if stands || c.io.due(deadline, 0) {
            return Some(Verdict::MachineIsSilent);
        }
        m.liveness.held_up_at > owed_since && !c.io.due(m.liveness.held_up_at, m.down_after)
    };
    let idle_since = m.liveness.worked_at.map_or(owed_since, |at| at.max(owed_since));
    (is_held_up && !c.io.due(idle_since, HUNG_MS) && !c.io.due(owed_since, m.error_grace))
        .then_some(Verdict::NodeIsHeldUp)
}

fn ask(c: &mut Core, m: &mut Master, peer: String) {
    let link = m.peers[&peer].link;
    let is_asked = c.link(link).awaits(|pending| matches!(pending, Pending::Confirm { .. }));
    if !is_asked && c.io.due(m.liveness.asked_at, ASK_MS) {
        m.liveness.asked_at = c.now();
        c.send(link, Pending::Confirm { master: m.id, peer }, &["SENTINEL", "MASTER", &m.name]);
        c.io.wake_at(c.now() + ASK_MS);
    }
}

/// Learns from a silence that is over. This sentinel's own stalls are not part of it.
fn end_silence(c: &Core, m: &mut Master) {
    let Some((id, _)) = m.liveness.silence else { return };
    let link = c.links.get(&id);
    let witnessed = Some(m.liveness.answered_at).filter(|_| id == m.node.link);
    let heard = link.map(|link| link.last_pong).max(witnessed);
    let is_closed = link.is_some_and(|link| link.proof.is_some());
    m.liveness.observe(c.now(), is_closed, heard, c.last_late);
}

impl Liveness {
    /// A process that has closed its connection has crashed. That is no false alarm, however soon the node is back.
    fn observe(&mut self, now: MonoMs, is_closed: bool, heard: Option<MonoMs>, woke: MonoMs) {
        if is_closed {
            self.closed_at = Some(now);
        }
        let Some((_, since)) = self.silence else { return };
        if let Some(at) = heard.filter(|at| *at > since) {
            self.silence = None;
            if self.closed_at < Some(since) {
                self.timeout.note_silence(at, at.since(since.max(woke)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_with_a_quick_restart_is_no_false_alarm() {
        let mut liveness = Liveness::default();
        let mut timeout_after = |since: u64, has_crashed| {
            liveness.silence = Some((LinkId(1), MonoMs(since)));
            liveness.observe(MonoMs(since + 200), has_crashed, Some(MonoMs(since)), MonoMs(0));
            let end = MonoMs(since + 800);
            liveness.observe(end, false, Some(end), MonoMs(0));
            liveness.timeout.ms(end)
        };
        assert_eq!([timeout_after(1000, true), timeout_after(5000, false)], [500, 1000]);
    }
}
