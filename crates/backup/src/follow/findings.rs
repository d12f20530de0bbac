//! Acts on the verdict of a group of `redoubt node`: holds the point before a possible loss, and records the overlaps of passwords.

use std::time::{Duration, Instant};

use group::verdict::State;
use group::wire::{Code, PORT_FIELD, Request};
use topology::{Info, Master};

use super::Term;
use super::lineage::loss_epoch;
use crate::machine;

/// A verdict may lack a loss for a moment after it has happened.
const CONFIRMED: Duration = Duration::from_secs(5);
/// How often the roster is read during an overlap.
const ROSTER_PERIOD: Duration = Duration::from_secs(5);

/// The state of one link.
pub struct Findings {
    loss_seen_at: Instant,
    /// When the roster was last read, and how many overlaps there were.
    roster_read: Option<(Instant, usize)>,
}

impl Findings {
    /// Call it before the link changes a chain.
    pub fn new(term: &Term, info: &Info) -> Findings {
        let epoch = loss_epoch(info);
        let is_new =
            term.draft.lock().index.chains.iter().all(|chain| chain.position.loss_epoch != epoch);
        if epoch > 0 && is_new && machine::verdict(info).is_some() {
            hold(term, info);
        }
        Findings { loss_seen_at: Instant::now(), roster_read: None }
    }

    pub fn note(&mut self, term: &Term, master: &Master, info: &Info) {
        let Some(verdict) = machine::verdict(info) else { return };
        let count = |code| verdict.findings.iter().filter(|it| it.code == code).count();
        let has_loss = count(Code::PossibleLoss) > 0;
        if has_loss && loss_epoch(info) > 0 {
            hold(term, info);
        }
        // A blocked shard may be given up, and then has no master to announce the loss.
        if verdict.state == State::Blocked && !master.report.cluster.is_empty() {
            let index = &mut term.draft.lock().index;
            index.held = index.held.or_else(|| index.newest());
        }
        // A shard that is blocked may be the one with the loss.
        if has_loss || verdict.state == State::Blocked {
            self.loss_seen_at = Instant::now();
        } else if self.loss_seen_at.elapsed() >= CONFIRMED {
            term.draft.lock().index.held = None;
        }

        let overlaps = count(Code::OldPassword);
        let is_due = |(at, before): (Instant, usize)| {
            overlaps != before || (overlaps > 0 && at.elapsed() >= ROSTER_PERIOD)
        };
        if info.has(PORT_FIELD) && self.roster_read.is_none_or(is_due) {
            match machine::ask(master, &term.servers.options(), &Request::Status) {
                Ok(roster) => roster.rotations.all().for_each(|it| term.draft.lock().index.note_rotation(it)),
                Err(error) if overlaps > 0 => term.fail(&format!("Cannot record when an old password expires, which takes an administrator's login on the Sentinel port: {error:#}")),
                Err(_) => {}
            }
            self.roster_read = Some((Instant::now(), overlaps));
        }
    }
}

fn hold(term: &Term, info: &Info) {
    let mut draft = term.draft.lock();
    let in_use = draft.acquired();
    draft.index.hold_before_loss(loss_epoch(info), &in_use);
}
