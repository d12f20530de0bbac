//! WAIT and WAITAOF for writes that went over an earlier link. A node counts only the writes of the connection that asks.
//!
//! In sync mode every later master has those writes, unless the group has announced a loss. So before a WAIT the router names the
//! *lineage* in which they were acknowledged. A master of the same lineage *inherits* them: it counts its whole log as written by this
//! connection. In any other case the writes may be lost, and the router reports no copies.

use super::lease::Step;
use super::link::Link;
use super::setup::Setup;
use super::{Context, Session};
use crate::frame;

/// What is known of the client's writes on links that have ended.
#[derive(Default)]
pub struct EarlierWrites {
    /// At most one for each shard and lineage.
    committed: Vec<Committed>,
    doubt: Doubt,
}

struct Committed {
    slot: u16,
    shard: Vec<u8>,
    lineage: Vec<u8>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Doubt {
    #[default]
    None,
    Unreported,
    /// WAIT has reported no copies, and does so until the next write.
    Reported,
}

impl EarlierWrites {
    /// Takes the writes of a link that has ended.
    pub fn add(&mut self, link: &Link) {
        let Some(slot) = link.written_slot else { return };
        let Some(offer) = link.offer.as_ref().filter(|offer| offer.is_sync) else {
            self.doubt = Doubt::Unreported;
            return;
        };
        let (shard, lineage) = (offer.shard.clone(), offer.lineage.clone());
        if !self.committed.iter().any(|it| it.shard == shard && it.lineage == lineage) {
            self.committed.push(Committed { slot, shard, lineage });
        }
    }

    #[inline]
    pub fn note_write(&mut self) {
        if self.doubt == Doubt::Reported {
            self.doubt = Doubt::None;
        }
    }

    /// Whether this WAIT has to report no copies.
    pub fn report_doubt(&mut self) -> bool {
        if self.doubt != Doubt::None {
            *self = EarlierWrites { committed: Vec::new(), doubt: Doubt::Reported };
        }
        self.doubt == Doubt::Reported
    }
}

impl Session {
    /// The slots whose masters a WAIT has to ask.
    pub(super) fn written_slots(&self, cx: &Context) -> Vec<u16> {
        let mut slots: Vec<u16> = self.links.iter().filter_map(|link| link.written_slot).collect();
        for &Committed { slot, .. } in &self.state.writes.committed {
            let owner = cx.topology.owner(slot);
            if owner.is_none() || slots.iter().all(|other| cx.topology.owner(*other) != owner) {
                slots.push(slot);
            }
        }
        slots
    }

    /// Whether a WAIT may be sent on a link that is ready. If its node has to inherit writes first, this sees to that.
    pub(super) fn inherit_writes(&mut self, cx: &Context, at: usize) -> bool {
        let is_here = |it: &&Committed| cx.topology.owner(it.slot) == Some(self.links[at].node);
        let Some(Committed { slot, lineage, .. }) =
            self.state.writes.committed.iter().find(is_here)
        else {
            return true;
        };
        let (step, ask) =
            (Step::Inherit(*slot), frame::command([&b"ROUTER"[..], b"INHERIT", lineage]));
        if self.is_due(cx, self.backoff.until) {
            self.links[at].send_setup(Setup::Replay(step), &ask);
        }
        false
    }

    pub(super) fn on_inherit(&mut self, at: usize, slot: u16, reply: &[u8]) {
        let (link, writes) = (&mut self.links[at], &mut self.state.writes);
        let Some(index) = writes.committed.iter().position(|it| it.slot == slot) else { return };
        let Committed { shard, .. } = writes.committed.remove(index);
        // Release 0.2.0 lacks the command. There, only a later write in the same log stands for the earlier ones.
        let is_covered = reply.starts_with(b"-ERR")
            && link.written_slot.is_some()
            && link.offer.as_ref().is_some_and(|offer| offer.is_sync && offer.shard == shard);
        if frame::integer(reply) == Some(1) || is_covered {
            link.written_slot.get_or_insert(slot);
        } else {
            writes.doubt = Doubt::Unreported;
        }
    }
}
