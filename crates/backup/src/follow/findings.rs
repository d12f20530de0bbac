//! Acts on the verdict of a group of `redoubt node`: holds the point before a possible loss, and records the overlaps of passwords.

use anyhow::Result;
use group::verdict::State;
use group::wire::{Code, PORT_FIELD, Rotation};
use stdx::MonoMs;
use topology::Info;

use super::lineage::loss_epoch;
use super::source::Facts;
use super::term::Context;
use crate::machine;

/// A verdict may lack a loss for a moment after it has happened.
const CONFIRMED_MS: u64 = 5000;
/// How often the roster is read during an overlap.
const ROSTER_MS: u64 = 5000;

/// The state of one link.
#[derive(Default)]
pub struct Findings {
    loss_seen_at: MonoMs,
    /// How many old passwords the last verdict named.
    overlaps: usize,
    roster_read_at: Option<MonoMs>,
    wants_rotations: bool,
}

/// Call it before a link changes a chain.
pub fn hold_before_new_loss(cx: &mut Context, info: &Info) {
    let epoch = loss_epoch(info);
    let is_new = cx.draft.index.chains.iter().all(|chain| chain.position.loss_epoch != epoch);
    if epoch > 0 && is_new && machine::verdict(info).is_some() {
        hold(cx, info);
    }
}

fn hold(cx: &mut Context, info: &Info) {
    let in_use = cx.draft.acquired();
    cx.draft.index.hold_before_loss(loss_epoch(info), &in_use);
}

impl Findings {
    pub fn new(now: MonoMs) -> Findings {
        Findings { loss_seen_at: now, ..Findings::default() }
    }

    pub fn note(&mut self, cx: &mut Context, Facts { info, slots, .. }: &Facts) {
        let Some(verdict) = machine::verdict(info) else { return };
        let count = |code| verdict.findings.iter().filter(|it| it.code == code).count();
        let has_loss = count(Code::PossibleLoss) > 0;
        if has_loss && loss_epoch(info) > 0 {
            hold(cx, info);
        }
        let index = &mut cx.draft.index;
        // A blocked shard may be given up, and then has no master to announce the loss.
        if verdict.state == State::Blocked && slots.is_some() {
            index.held = index.held.or_else(|| index.newest());
        }
        // A shard that is blocked may be the one with the loss.
        if has_loss || verdict.state == State::Blocked {
            self.loss_seen_at = cx.now.mono;
        } else if cx.now.since(self.loss_seen_at) >= CONFIRMED_MS {
            index.held = None;
        }

        let before = std::mem::replace(&mut self.overlaps, count(Code::OldPassword));
        let is_due = |at| self.overlaps != before || (before > 0 && cx.now.since(at) >= ROSTER_MS);
        self.wants_rotations |= info.has(PORT_FIELD) && self.roster_read_at.is_none_or(is_due);
    }

    pub fn wants_rotations(&self) -> bool {
        self.wants_rotations
    }

    pub fn note_rotations(&mut self, cx: &mut Context, found: Result<Vec<Rotation>>) {
        (self.wants_rotations, self.roster_read_at) = (false, Some(cx.now.mono));
        match found {
            Ok(all) => all.iter().for_each(|it| cx.draft.index.note_rotation(it)),
            Err(error) if self.overlaps > 0 => cx.fail(format!("Cannot record when an old password expires, which takes an administrator's login on the Sentinel port: {error:#}")),
            Err(_) => {}
        }
    }
}
