//! The status of atomic slot migrations, for CLUSTER MIGRATION STATUS.

use crate::base::lock;
use crate::slots::Slots;
use cluster::{NodeId, SlotSet};
use role::Writes;
use std::collections::VecDeque;
use std::sync::Mutex;
use stdx::UnixMs;

/// How many moves that are over are remembered.
const KEPT: usize = 64;

/// The state of a move that the target has not begun yet.
pub const OFFERED: &str = "offered";

impl Slots {
    /// Whether this node may give or take slots. A handover is a write on both sides: a master that accepts none may
    /// lack data that its replicas have, or be about to be replaced by one.
    pub fn may_hand_over_slots(&self) -> bool {
        self.base.ha.role().writes() == Writes::Serve
            && self.cluster.routes().is_some_and(|routes| !routes.down)
    }

    /// A database was emptied, whose stripes are held still: copies that lack keys must not replace their originals.
    #[cold]
    pub(crate) fn spoil_imports(&self) {
        for open in self.moves.list(None).iter().filter(|one| one.import && one.ended.is_none()) {
            self.moves.update(&open.id, |one| one.error = "the target was flushed".into());
            self.call_cluster(|machine, now| machine.stop_import(now, &open.id));
        }
    }
}
/// How long the target may take to begin, in ms.
const OFFER_MS: i64 = 10_000;

/// One move, as this node has seen it.
#[derive(Clone, Debug)]
pub struct SlotMove {
    /// Its name.
    pub id: NodeId,
    /// The slots.
    pub slots: SlotSet,
    /// Who had the slots.
    pub source: NodeId,
    /// Who is to have them.
    pub target: NodeId,
    /// This node is the target.
    pub import: bool,
    /// How far it is.
    pub state: &'static str,
    /// Why it failed; empty if it did not.
    pub error: String,
    /// When it was ordered.
    pub created: UnixMs,
    /// When it ended.
    pub ended: Option<UnixMs>,
    /// For how long commands about the slots had to wait, in milliseconds.
    pub pause_ms: u64,
    /// Keys of the snapshot that were copied.
    pub keys: u64,
    /// Bytes that were copied.
    pub bytes: u64,
    /// Somebody wants it to end.
    pub cancelled: bool,
}

impl SlotMove {
    /// One that begins; between these two nodes.
    pub fn new(
        id: NodeId,
        slots: SlotSet,
        (source, target): (NodeId, NodeId),
        import: bool,
        created: UnixMs,
    ) -> SlotMove {
        SlotMove {
            id,
            slots,
            source,
            target,
            import,
            state: "copying",
            error: String::new(),
            created,
            ended: None,
            pause_ms: 0,
            keys: 0,
            bytes: 0,
            cancelled: false,
        }
    }
}

/// All moves that this node takes part in, and the last ones that are over.
#[derive(Default)]
pub struct SlotMoves(Mutex<VecDeque<SlotMove>>);

impl SlotMoves {
    /// A new one. One that is known already, because it was offered, goes on as this one.
    pub fn add(&self, new: SlotMove) {
        let mut moves = lock(&self.0);
        if let Some(old) = moves.iter_mut().find(|old| old.id == new.id) {
            // Perhaps later than its offer was given up.
            (old.state, old.ended, old.error) = (new.state, None, String::new());
            return;
        }
        while moves.len() >= KEPT
            && let Some(at) = moves.iter().position(|old| old.ended.is_some())
        {
            moves.remove(at);
        }
        moves.push_back(new);
    }

    /// Changes what is told of one.
    pub fn update(&self, id: &NodeId, change: impl FnOnce(&mut SlotMove)) {
        if let Some(one) = lock(&self.0).iter_mut().find(|one| one.id == *id) {
            change(one);
        }
    }

    /// One is over.
    pub fn end(&self, id: &NodeId, now: UnixMs, result: Result<(), &str>) {
        self.update(id, |one| {
            if one.ended.is_some() {
                return;
            }
            one.ended = Some(now);
            (one.state, one.error) = match result {
                Ok(()) => ("completed", String::new()),
                Err(why) if one.cancelled => ("canceled", why.to_string()),
                // The cause, of which the driver has seen only the effect.
                Err(_) if !one.error.is_empty() => ("failed", std::mem::take(&mut one.error)),
                Err(why) => ("failed", why.to_string()),
            };
        });
    }

    /// Whether somebody wants this one to end.
    pub fn is_cancelled(&self, id: &NodeId) -> bool {
        lock(&self.0).iter().any(|one| one.id == *id && one.cancelled)
    }

    /// Whether a slot is being copied to this node.
    pub fn is_importing(&self, slot: u16) -> bool {
        lock(&self.0)
            .iter()
            .any(|one| one.import && one.ended.is_none() && one.slots.contains(slot))
    }

    /// The target does not take what it was offered.
    pub fn decline(&self, id: &NodeId, now: UnixMs, why: &str) {
        if self.list(Some(id)).iter().any(|one| one.state == OFFERED) {
            self.end(id, now, Err(why));
        }
    }

    /// Offers that nobody has answered are given up.
    pub fn forget_offers(&self, now: UnixMs) {
        let late = |one: &&mut SlotMove| {
            one.ended.is_none() && one.state == OFFERED && now.0 - one.created.0 > OFFER_MS
        };
        for one in lock(&self.0).iter_mut().filter(late) {
            (one.ended, one.state) = (Some(now), "failed");
            one.error = "the target did not answer".to_string();
        }
    }

    /// Wants some to end; returns those that are not over.
    pub fn cancel(&self, chosen: impl Fn(&SlotMove) -> bool) -> Vec<SlotMove> {
        let mut moves = lock(&self.0);
        let chosen = moves.iter_mut().filter(|one| one.ended.is_none() && chosen(one));
        chosen
            .map(|one| {
                one.cancelled = true;
                one.clone()
            })
            .collect()
    }

    /// Those with this name, or all.
    pub fn list(&self, id: Option<&NodeId>) -> Vec<SlotMove> {
        lock(&self.0).iter().filter(|one| id.is_none_or(|id| one.id == *id)).cloned().collect()
    }
}
