//! Slots that move from one master to another in one piece. The protocol, and why no slot gets two
//! owners, is in `docs/internals/slot-migration.md`.
//!
//! Copying the keys is the driver's affair. In this order it calls, with the name of the move:
//!
//! | here | at the target | at the source |
//! |---|---|---|
//! | slots are to come | [`Cluster::begin_import`], which gives [`Output::Import`] | or [`Cluster::offer_slots`], which makes the target do it |
//! | nearly all is copied | [`Cluster::ask_masters`], until [`ImportState::Copying`] says that they agree | |
//! | | [`Cluster::close_import`], until it says yes | |
//! | the rest | | [`Cluster::hold_slots`] |
//! | all is copied | | [`Cluster::give_slots`], which counts when it is on disk |
//! | | [`Cluster::claim_import`], until [`ImportState::Won`] or `Gone` | |
//! | it failed | [`Cluster::stop_import`], before the copy is deleted | [`Cluster::release_slots`] |
//! | it is over | [`Cluster::end_import`] | |
//!
//! A copy that nobody goes on with, because its node was restarted or has taken the place of the target, is
//! deleted on [`Output::DropCopy`]; [`Cluster::end_import`] tells that it is done.
//!
//! ```text
//! source:  (serves) -> Held -> Given -> (lost to the target's claim)
//!             ^         |        |
//!             +---------+        +-> Given, claiming back -> (serves)
//! target:  Copying -> Claiming -> Won
//! ```
//!
//! The claims themselves, and the masters that agree to them, are in `claims.rs`.
//!
//! A node's config epoch speaks for all its slots. So while it has given some away that nobody has claimed yet
//! it keeps its epoch ([`Cluster::keeps_epoch`]): a greater one would beat the claim that is to come. That is why
//! it gives to one node at a time, and takes none meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use stdx::MonoMs;

use crate::api::{LogLevel, Now, Output};
use crate::bus::{MoveMessage, OURS};
use crate::claims::Claim;
use crate::id::NodeId;
use crate::machine::Cluster;
use crate::node::Ix;
use crate::ops::{Refused, refuse};
use crate::pledge::{Pledge, PledgeKind};
use crate::slots::SlotSet;

/// For how long slots are held for a target that does not say that it has them.
const HOLD_MS: u64 = 3000;
/// For how long commands wait for slots that were given away; then they are refused.
const DOUBT_MS: u64 = 1000;
/// How often the target is asked what has become of them.
const ASK_MS: u64 = 500;
/// Every so many rounds of the periodic work replicas are told what is copied here.
const TELL_ROUNDS: u64 = 10;
/// For how long that holds, beyond the master's last sign of life.
const TOLD_MS: u64 = 3000;

/// Slots that are to come to this node.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub slots: SlotSet,
    pub from: NodeId,
    /// Masters that would agree to the claim.
    pub agreed: BTreeSet<Ix>,
    /// The last steps have begun.
    pub closing: bool,
    pub claim: Option<Claim>,
    pub fate: Fate,
}

impl Incoming {
    fn new(slots: SlotSet, from: NodeId, fate: Fate) -> Incoming {
        Incoming { slots, from, agreed: BTreeSet::new(), closing: false, claim: None, fate }
    }
}

/// What has become of slots that were to come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Open,
    /// In sync mode: the record is about to take them, which cannot be cancelled.
    Taking,
    /// They are here.
    Won,
    /// They will not come; the driver has still to throw its copy away.
    Lost,
}

/// Slots of this node that are to go to another, or have gone and nobody has claimed them yet.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub slots: SlotSet,
    pub to: NodeId,
    pub since: MonoMs,
    /// They are no longer this node's to serve; the config epoch that they had.
    pub given: Option<u64>,
    pub asked: MonoMs,
    /// Nobody knows whose they are going to be.
    pub in_doubt: bool,
    /// To get them back.
    pub claim: Option<Claim>,
}

/// All moves that this node takes part in.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    pub incoming: BTreeMap<NodeId, Incoming>,
    pub outgoing: BTreeMap<NodeId, Outgoing>,
    /// Votes, and claims that it has agreed to.
    pub pledges: Vec<Pledge>,
    /// What this replica's master copies to itself, and when it said so.
    pub copied: Option<(MonoMs, SlotSet)>,
}

impl Moves {
    fn meets(&self, slots: &SlotSet) -> bool {
        self.incoming.values().any(|move_| move_.slots.meets(slots))
            || self.outgoing.values().any(|move_| move_.slots.meets(slots))
    }

    /// What the file has to say of them.
    pub fn saved(&self) -> Vec<Pledge> {
        let given = self.outgoing.iter().filter_map(|(id, move_)| {
            let (kind, to, slots) = (PledgeKind::Given, move_.to, move_.slots.clone());
            Some(Pledge { kind, id: *id, to, epoch: move_.given?, slots })
        });
        let wanted = self.incoming.iter().map(|(id, move_)| {
            let (kind, to, slots) = (PledgeKind::Wanted, move_.from, move_.slots.clone());
            Pledge { kind, id: *id, to, epoch: 0, slots }
        });
        wanted.chain(given).chain(self.pledges.iter().cloned()).collect()
    }

    /// The slots of all moves to this node.
    fn wanted(&self) -> SlotSet {
        self.incoming.values().flat_map(|import| import.slots.iter()).collect()
    }
}

impl Outgoing {
    fn new(slots: SlotSet, to: NodeId, since: MonoMs, given: Option<u64>) -> Outgoing {
        Outgoing { slots, to, since, given, asked: since, in_doubt: false, claim: None }
    }
}

/// How far a move to this node has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportState {
    /// Keys may be copied. `agreed`: a majority of masters would agree to the claim.
    Copying {
        /// See above.
        agreed: bool,
    },
    /// The slots were given, and masters are asked to agree, or have agreed and the disk does not know it yet.
    Claiming,
    /// The slots are this node's, also after a crash.
    Won,
    /// It came to nothing, or there is no such move.
    Gone,
}

impl Cluster {
    /// These slots are to come to this node. `id` is a new random name for the move. Returns the master that
    /// has them.
    pub fn begin_import(
        &mut self,
        now: Now,
        id: NodeId,
        slots: &SlotSet,
    ) -> Result<NodeId, Refused> {
        self.begin(now);
        let begun = self.take_in(id, slots);
        self.finish();
        begun
    }

    fn take_in(&mut self, id: NodeId, slots: &SlotSet) -> Result<NodeId, Refused> {
        let from = self.source_of(slots)?;
        // Under `auto` this master may only be pausing to switch the record on.
        if !self.sync.state.is_auto || self.sync.state.record.is_some() {
            self.check_migration()?;
        }
        let node = self.node(from);
        if node.doubtful() || !node.link.is_some_and(|link| link.up) || node.ip.is_empty() {
            return refuse(format_args!("the source node {} cannot be reached", node.id));
        }
        if node.understands & OURS == 0 {
            return refuse(format_args!(
                "the source node {} does not support atomic slot migration: use CLUSTER SETSLOT and MIGRATE",
                node.id
            ));
        }
        let able = self
            .nodes
            .iter()
            .filter(|(ix, node)| node.votes() && (**ix == self.me || node.understands & OURS != 0));
        if able.count() <= self.size / 2 {
            return refuse(
                "most masters do not support atomic slot migration: use CLUSTER SETSLOT and MIGRATE",
            );
        }
        if self.down {
            return refuse("the cluster is down");
        }
        let node = self.node(from);
        let (from, ip, port) = (node.id, node.ip.as_str().to_string(), node.port);
        self.moves.incoming.insert(id, Incoming::new(slots.clone(), from, Fate::Open));
        // A copy that is left behind by a crash is found and deleted.
        self.changed(true);
        self.tell_replicas();
        self.out.push_back(Output::Import { id, slots: slots.clone(), from, ip, port });
        Ok(from)
    }

    /// At the source: the target is to begin a move of these slots under this name. Whether it does, comes
    /// later, as a move that begins or as [`Output::MoveDeclined`].
    pub fn offer_slots(
        &mut self,
        now: Now,
        id: NodeId,
        slots: &SlotSet,
        to: &NodeId,
    ) -> Result<(), Refused> {
        self.may_offer(slots, to)?;
        self.begin(now);
        if let Some(to) = self.find(to) {
            self.send_to(to, &MoveMessage::Offer { id, slots: slots.clone() }.body());
        }
        self.finish();
        Ok(())
    }

    /// Whether it makes sense to offer these slots to that node.
    pub fn may_offer(&self, slots: &SlotSet, to: &NodeId) -> Result<(), Refused> {
        self.are_mine(slots)?;
        if self.moves.meets(slots) {
            return refuse("some of the slots are already migrating");
        }
        let Some(ix) = self.find(to).filter(|ix| *ix != self.me && self.node(*ix).is_master())
        else {
            return refuse(format_args!("I don't know another master {to}"));
        };
        let node = self.node(ix);
        if node.doubtful() || !node.link.is_some_and(|link| link.up) {
            return refuse(format_args!("the target node {to} cannot be reached"));
        }
        if node.understands & OURS == 0 {
            return refuse(format_args!(
                "the target node {to} does not support atomic slot migration: use CLUSTER SETSLOT and MIGRATE"
            ));
        }
        Ok(())
    }

    fn are_mine(&self, slots: &SlotSet) -> Result<(), Refused> {
        if self.me().is_replica()
            || slots.iter().any(|slot| self.claimant_of(slot) != Some(self.me))
        {
            return refuse("this node does not own these slots");
        }
        Ok(())
    }

    /// A master would like to give slots to this node.
    pub(crate) fn offered(&mut self, sender: Ix, id: NodeId, slots: &SlotSet) {
        let theirs = slots.iter().all(|slot| self.owner_of(slot) == Some(sender));
        let begun = match theirs {
            true => self.take_in(id, slots),
            false => refuse("the target does not know yet that the source owns the slots"),
        };
        if let Err(why) = begun {
            self.send_to(sender, &MoveMessage::Declined { id, why }.body());
        }
    }

    /// The one master that has these slots.
    fn source_of(&self, slots: &SlotSet) -> Result<Ix, Refused> {
        if self.me().is_replica() {
            return refuse("slots can only be imported by a master");
        }
        if self.moves.meets(slots) {
            return refuse("some of the slots are already migrating");
        }
        let mut source = None;
        for slot in slots.iter() {
            if self.migrating.contains_key(&slot) || self.importing.contains_key(&slot) {
                return refuse(format_args!("slot {slot} is being moved by CLUSTER SETSLOT"));
            }
            match self.owner_of(slot) {
                None => return refuse(format_args!("slot {slot} has no owner")),
                Some(owner) if owner == self.me => {
                    return refuse(format_args!("this node has slot {slot} already"));
                }
                Some(owner) if source.is_some_and(|source| source != owner) => {
                    return refuse("the slots belong to different source nodes");
                }
                Some(owner) => source = Some(owner),
            }
        }
        source.map_or_else(|| refuse("no slots"), Ok)
    }

    /// Asks all masters whether they would agree to the claim that is to come.
    pub fn ask_masters(&mut self, now: Now, id: &NodeId) {
        self.begin(now);
        let Some(import) = self.moves.incoming.get_mut(id) else {
            return self.finish();
        };
        import.agreed.clear();
        let (slots, from) = (import.slots.clone(), import.from);
        let base = self.find(&from).map_or(0, |ix| self.node(ix).config_epoch);
        let myself = self.me().id;
        if self.me().votes() && self.would_agree(&myself, id, base, 0, &slots) {
            let me = self.me;
            if let Some(import) = self.moves.incoming.get_mut(id) {
                import.agreed.insert(me);
            }
        }
        let claim = MoveMessage::Claim { id: *id, epoch: 0, base, refused: 0, slots };
        self.tell_masters(&claim, &BTreeSet::new());
        self.finish();
    }

    /// How far it has come.
    pub fn import_state(&self, id: &NodeId) -> ImportState {
        match self.moves.incoming.get(id) {
            None => ImportState::Gone,
            Some(import) if import.fate == Fate::Lost => ImportState::Gone,
            Some(import) if import.fate == Fate::Won => {
                match import.slots.iter().any(|slot| self.is_unsaved(slot)) {
                    true => ImportState::Claiming,
                    false => ImportState::Won,
                }
            }
            Some(import) if import.claim.is_some() || import.fate == Fate::Taking => {
                ImportState::Claiming
            }
            // A claim begins with this node's own word, if that counts.
            Some(import) => ImportState::Copying {
                agreed: import.agreed.len() > self.size / 2
                    && (!self.me().votes() || import.agreed.contains(&self.me)),
            },
        }
    }

    /// The last steps are to begin: from now on this node gives no slots away. False if it is just doing that.
    pub fn close_import(&mut self, now: Now, id: &NodeId) -> bool {
        self.begin(now);
        let free = self.moves.outgoing.is_empty();
        if let Some(import) = self.moves.incoming.get_mut(id).filter(|i| i.fate == Fate::Open) {
            import.closing = free;
        }
        self.finish();
        free
    }

    /// The source has given the slots, which had this config epoch: from now on they are claimed.
    pub fn claim_import(&mut self, now: Now, id: &NodeId, base: u64) -> Result<(), Refused> {
        if self.import_state(id) == ImportState::Gone {
            return refuse("the migration no longer exists");
        }
        if !self.moves.outgoing.is_empty() {
            return refuse("this node is handing off slots");
        }
        self.begin(now);
        let claim = self.new_claim(id, base, 0);
        let made = claim.is_some();
        if let Some(import) = self.moves.incoming.get_mut(id) {
            import.claim = claim;
        }
        self.finish();
        if made {
            Ok(())
        } else {
            refuse("this node has voted for another node's claim to the slots")
        }
    }

    /// The driver stops: unless they are won, the slots are not going to be claimed any more.
    pub fn stop_import(&mut self, now: Now, id: &NodeId) {
        self.begin(now);
        self.give_up(id);
        self.finish();
    }

    /// The driver is done with a move, and has deleted the keys of slots that were not won.
    pub fn end_import(&mut self, now: Now, id: &NodeId) {
        self.begin(now);
        if self.moves.incoming.remove(id).is_some() {
            self.tell_replicas();
            self.changed(false);
        }
        self.finish();
    }

    pub(crate) fn give_up(&mut self, id: &NodeId) {
        if let Some(import) = self.moves.incoming.get_mut(id)
            && import.fate == Fate::Open
        {
            (import.fate, import.claim, import.closing) = (Fate::Lost, None, false);
        }
    }

    /// Replicas of this master have the keys that it copies, too, and must know it if they take its place.
    fn tell_replicas(&mut self) {
        let (id, slots) = (self.me().id, self.moves.wanted());
        let body = MoveMessage::Copying { id, slots }.body();
        let replicas = self.replicas_of(self.me).filter(|(_, node)| node.understands & OURS != 0);
        let replicas: Vec<Ix> = replicas.map(|(ix, _)| ix).collect();
        replicas.into_iter().for_each(|ix| self.send_to(ix, &body));
    }

    /// This replica's master copies these slots to itself.
    pub(crate) fn master_copies(&mut self, sender: Ix, slots: SlotSet) {
        if self.me().master == Some(sender) {
            self.moves.copied = Some((self.now.mono, slots));
        }
    }

    /// This node takes the place of a master: what that was copying when it was last heard is to be deleted.
    pub(crate) fn inherit_copies(&mut self, old: Ix) {
        let heard = self.node(old).data_received;
        let Some((told, slots)) = self.moves.copied.take() else {
            return;
        };
        if heard.is_none_or(|heard| heard.since(told) <= TOLD_MS) {
            self.inherit_copy(self.node(old).id, self.node(old).id, &slots);
        }
    }

    /// Nobody goes on with a copy that is here.
    fn inherit_copy(&mut self, id: NodeId, from: NodeId, slots: &SlotSet) {
        let copied = slots.iter().filter(|slot| self.owner_of(*slot) != Some(self.me));
        let slots: SlotSet = copied.collect();
        if !slots.is_empty() {
            self.moves.incoming.insert(id, Incoming::new(slots, from, Fate::Lost));
        }
    }

    /// This node leads: it can delete copies that nobody goes on with.
    pub(crate) fn drop_copies(&mut self) {
        for (id, import) in
            self.moves.incoming.iter().filter(|(_, import)| import.fate == Fate::Lost)
        {
            self.out.push_back(Output::DropCopy { id: *id, slots: import.slots.clone() });
        }
    }

    /// Takes in what the file says of moves, at the start.
    pub(crate) fn load_moves(&mut self, pledges: &[Pledge]) {
        let now = self.now.mono;
        for pledge in pledges {
            let slots = pledge.slots.clone();
            match pledge.kind {
                PledgeKind::Voted | PledgeKind::Agreed => self.moves.pledges.push(pledge.clone()),
                // What a replica had to do with moves, its master's end has decided.
                _ if self.me().is_replica() => {}
                PledgeKind::Given => {
                    let given = Outgoing::new(slots, pledge.to, now, Some(pledge.epoch));
                    self.moves.outgoing.insert(pledge.id, given);
                }
                PledgeKind::Wanted => self.inherit_copy(pledge.id, pledge.to, &slots),
            }
        }
        self.drop_copies();
    }

    /// At the source: commands about these slots wait from now on, for three seconds at most.
    pub fn hold_slots(
        &mut self,
        now: Now,
        id: NodeId,
        slots: &SlotSet,
        to: &NodeId,
    ) -> Result<(), Refused> {
        self.are_mine(slots)?;
        if slots.is_empty() {
            return refuse("no slots");
        }
        let takes = self.moves.incoming.values().any(|import| import.closing);
        self.check_migration()?;
        if takes
            || self.is_exporting()
            || !self.moves.outgoing.is_empty()
            || self.moves.meets(slots)
        {
            return Err("TRYAGAIN this node is in the last steps of another move".into());
        }
        let moving =
            |slot| self.migrating.contains_key(&slot) || self.importing.contains_key(&slot);
        if slots.iter().any(moving) {
            return refuse("some of the slots are being moved by CLUSTER SETSLOT");
        }
        if self.find(to).is_none_or(|ix| ix == self.me || !self.node(ix).is_master()) {
            return refuse(format_args!("I don't know a master {to}"));
        }
        self.begin(now);
        self.moves.outgoing.insert(id, Outgoing::new(slots.clone(), *to, now.mono, None));
        self.view_version += 1;
        self.finish();
        Ok(())
    }

    /// At the source: the target has all keys, and gets the slots. It may hear of it when this is on disk.
    /// Returns the config epoch that they had. The same when asked again.
    pub fn give_slots(&mut self, now: Now, id: &NodeId) -> Result<u64, Refused> {
        if self.sync.state.is_on {
            return refuse("the source is in sync mode and the target is not");
        }
        self.begin(now);
        let (me, config_epoch) = (self.me, self.me().config_epoch);
        let owner = &self.owner;
        let held = self.moves.outgoing.get_mut(id).filter(|held| {
            held.claim.is_none() && held.slots.iter().all(|slot| owner[usize::from(slot)] == me)
        });
        let given = held.map(|held| {
            held.asked = now.mono;
            held.since = if held.given.is_some() { held.since } else { now.mono };
            *held.given.get_or_insert(config_epoch)
        });
        if given.is_some() {
            self.changed(true);
        }
        self.finish();
        given.map_or_else(|| refuse("these slots are not held any more"), Ok)
    }

    /// At the source: the target does not want the slots that are held for it.
    pub fn release_slots(&mut self, now: Now, id: &NodeId) {
        self.begin(now);
        if self.moves.outgoing.get(id).is_some_and(|held| held.given.is_none()) {
            self.moves.outgoing.remove(id);
            self.view_version += 1;
        }
        self.finish();
    }

    /// Whether this node's config epoch must stay as it is.
    pub(crate) fn keeps_epoch(&self) -> bool {
        self.moves.outgoing.values().any(|move_| move_.given.is_some())
    }

    /// Whether a slot is on its way in one piece, from this node or to it.
    pub(crate) fn moves_whole(&self, slot: u16) -> bool {
        self.moves.meets(&[slot].into_iter().collect())
    }

    /// Whether a slot is on its way from or to this node in one piece, or may still come back.
    pub fn is_in_transit(&self, slot: u16) -> bool {
        self.moves.incoming.values().any(|import| import.slots.contains(slot))
            || self.withheld().any(|(slots, _)| slots.contains(slot))
            || (self.sync.state.leads && self.keeps_keys(slot))
    }

    /// Whether this node has given these slots away in this move.
    pub(crate) fn has_given(&self, id: &NodeId) -> bool {
        self.moves.outgoing.get(id).is_some_and(|move_| move_.given.is_some())
    }

    /// Slots of this node that it does not serve, with true for those that commands wait for.
    pub(crate) fn withheld(&self) -> impl Iterator<Item = (&SlotSet, bool)> {
        self.moves
            .outgoing
            .values()
            .map(|move_| (&move_.slots, !move_.in_doubt))
            .chain([self.exported()])
    }

    /// This node is no master any more: what it had to do with moves, its own master's end has decided.
    pub(crate) fn leave_moves(&mut self) {
        self.moves.outgoing.clear();
        self.moves.incoming.clear();
        self.moves.copied = None;
    }

    /// The periodic work.
    pub(crate) fn tend_moves(&mut self) {
        self.tend_incoming();
        self.tend_outgoing();
        self.tend_pledges();
    }

    /// Copies are worth nothing when somebody else has got the slots meanwhile.
    fn tend_incoming(&mut self) {
        let futile = |import: &Incoming| {
            let from = self.find(&import.from);
            let mut owners = import.slots.iter().map(|slot| self.owner_of(slot));
            import.fate == Fate::Open && owners.any(|owner| owner.is_none() || owner != from)
        };
        let futile: Vec<NodeId> =
            self.moves.incoming.iter().filter(|(_, i)| futile(i)).map(|(id, _)| *id).collect();
        for id in futile {
            self.log(
                LogLevel::Warning,
                format!("Slot migration {id} ended: the slots have another owner"),
            );
            self.give_up(&id);
        }
        if !self.moves.incoming.is_empty() && self.crons.is_multiple_of(TELL_ROUNDS) {
            self.tell_replicas();
        }
    }

    /// Forgets moves from this node whose slots somebody has claimed, or that were held in vain.
    pub(crate) fn end_outgoing(&mut self) {
        let (now, count) = (self.now.mono, self.moves.outgoing.len());
        let (me, owner) = (self.me, &self.owner);
        self.moves.outgoing.retain(|_, move_| {
            let late = move_.given.is_none() && now.since(move_.since) > HOLD_MS;
            !late && move_.slots.iter().any(|slot| owner[usize::from(slot)] == me)
        });
        if self.moves.outgoing.len() != count {
            // What was given is in the file.
            self.changed(false);
        }
    }

    fn tend_outgoing(&mut self) {
        self.end_outgoing();
        let now = self.now.mono;
        let mut moves = std::mem::take(&mut self.moves.outgoing);
        let (mut doubts, mut orphans) = (0, Vec::new());
        for (id, move_) in &mut moves {
            if move_.given.is_none() {
                continue;
            }
            if !move_.in_doubt && now.since(move_.since) > DOUBT_MS {
                move_.in_doubt = true;
                doubts += 1;
            }
            if now.since(move_.asked) < ASK_MS {
                continue;
            }
            move_.asked = now;
            match self.find(&move_.to).filter(|_| !self.is_given_up(&move_.to)) {
                Some(to) => {
                    let ask = MoveMessage::Ask { id: *id, slots: move_.slots.clone() };
                    self.send_to(to, &ask.body());
                }
                None => orphans.push(*id),
            }
        }
        self.view_version += u64::from(doubts > 0);
        self.moves.outgoing = moves;
        orphans.into_iter().for_each(|id| self.claim_back(&id, 0));
    }

    /// The target will not have the slots: it has failed, or says so. Its claims up to epoch `refused`
    /// are void.
    fn claim_back(&mut self, id: &NodeId, refused: u64) {
        let Some(move_) = self.moves.outgoing.get_mut(id).filter(|m| m.given.is_some()) else {
            return;
        };
        if let Some(claim) = &mut move_.claim {
            claim.refused = claim.refused.max(refused);
            return;
        }
        let base = self.me().config_epoch;
        if let Some(claim) = self.new_claim(id, base, refused) {
            let line = format!("Slot migration {id} failed at the target: reclaiming the slots");
            self.log(LogLevel::Warning, line);
            if let Some(move_) = self.moves.outgoing.get_mut(id) {
                move_.claim = Some(claim);
            }
        }
    }

    /// Somebody who has helped this node to slots wants to know whether it is still after them.
    pub(crate) fn asked_about(&mut self, sender: Ix, id: &NodeId, slots: &SlotSet) {
        if self.moves.incoming.get(id).is_some_and(|import| import.fate == Fate::Open) {
            return;
        }
        if slots.iter().any(|slot| self.owner_of(slot) == Some(self.me)) {
            // What is on disk of that, the heartbeat tells.
            self.send_beat(sender, crate::bus::Beat::Pong);
            return;
        }
        self.send_to(sender, &MoveMessage::Unknown { id: *id }.body());
    }

    /// A node knows nothing of a move to it, and claimed nothing beyond `epoch`.
    pub(crate) fn disowned(&mut self, sender: Ix, id: &NodeId, epoch: u64) {
        let name = self.node(sender).id;
        let count = self.moves.pledges.len();
        self.moves.pledges.retain(|pledge| {
            pledge.kind != PledgeKind::Agreed
                || (pledge.id, pledge.to) != (*id, name)
                || pledge.epoch > epoch
        });
        if self.moves.pledges.len() != count {
            self.changed(false);
        }
        if self.moves.outgoing.get(id).is_some_and(|move_| move_.to == name) {
            self.claim_back(id, epoch);
        }
    }

    /// The machine's promises to itself, as far as moves go.
    #[cfg(any(test, debug_assertions))]
    pub(crate) fn check_moves(&self) {
        let claims = self.moves.incoming.values().any(|import| import.claim.is_some());
        assert!(!claims || !self.keeps_epoch(), "its epoch would grow");
        for move_ in self.moves.outgoing.values() {
            assert!(self.me().is_master());
            assert!(move_.claim.is_none() || move_.given.is_some());
        }
    }
}
