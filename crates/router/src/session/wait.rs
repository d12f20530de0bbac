//! WAIT and WAITAOF for writes that went over an earlier link. A node counts only the writes of the connection that asks.
//!
//! In sync mode every later master has those writes, unless the group has announced a loss. So before a WAIT the router names the
//! *lineage* in which they were acknowledged. A master of the same lineage *inherits* them: it counts its whole log as written by this
//! connection. In any other case the writes may be lost, and the router reports no copies.

use super::Context;
use super::lease::{Failure, Step};
use super::link::Link;
use super::setup::Setup;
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

    /// The slots whose masters a WAIT has to ask.
    pub fn slots(&self, cx: &Context, links: &[Link]) -> Vec<u16> {
        let mut slots: Vec<u16> = links.iter().filter_map(|link| link.written_slot).collect();
        for &Committed { slot, .. } in &self.committed {
            let owner = cx.topology.owner(slot);
            if owner.is_none() || slots.iter().all(|other| cx.topology.owner(*other) != owner) {
                slots.push(slot);
            }
        }
        slots
    }

    /// Whether a WAIT may be sent on a link that is ready. If its node has to inherit writes first, this asks it once `may_ask` allows.
    pub fn move_to(&self, cx: &Context, link: &mut Link, may_ask: impl FnOnce() -> bool) -> bool {
        let is_here = |it: &&Committed| cx.topology.owner(it.slot) == Some(link.node);
        let Some(Committed { slot, lineage, .. }) = self.committed.iter().find(is_here) else {
            return true;
        };
        let (step, ask) =
            (Step::Inherit(*slot), frame::command([&b"ROUTER"[..], b"INHERIT", lineage]));
        if may_ask() {
            link.send_setup(Setup::Replay(step), &ask);
        }
        false
    }

    pub fn on_inherit(&mut self, link: &mut Link, slot: u16, reply: &[u8]) -> Result<(), Failure> {
        Failure::check_temporary(reply)?;
        let Some(index) = self.committed.iter().position(|it| it.slot == slot) else {
            return Ok(());
        };
        self.committed.remove(index);
        if frame::integer(reply) == Some(1) {
            link.written_slot.get_or_insert(slot);
        } else {
            self.doubt = Doubt::Unreported;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::context;
    use crate::session::testing::{link, sent};

    #[test]
    fn wait_counts_earlier_writes_only_if_the_successor_inherits_them() {
        let cx = context(&[2]);
        for (reply, is_lost) in [(b":1\r\n", false), (b":0\r\n", true)] {
            let (mut writes, mut new) = (EarlierWrites::default(), link(&cx, 2));
            let mut old = link(&cx, 1);
            old.written_slot = Some(0);
            writes.add(&old);
            assert_eq!(writes.slots(&cx, &[]), [0]);
            assert!(!writes.move_to(&cx, &mut new, || true));
            assert_eq!(sent(&mut new), ["ROUTER INHERIT "]);
            assert_eq!(writes.on_inherit(&mut new, 0, reply), Ok(()));
            assert!(writes.move_to(&cx, &mut new, || true));
            assert_eq!(writes.report_doubt(), is_lost);
        }
    }
}
