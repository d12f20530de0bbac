//! Claims to slots that move in one piece: made by the target, or by the source that wants them back, and
//! agreed to by masters.
//!
//! A master helps one node at a time to a slot: what it has promised since the config epoch that a claim
//! builds on, it keeps in mind ([`Pledge`]). So no two nodes find a majority for the same slot. See
//! `docs/internals/slot-migration.md`.

use std::collections::BTreeSet;

use stdx::MonoMs;

use crate::api::{LogLevel, Output};
use crate::bus::{Body, CANDIDATE, Header, MoveMessage, OURS};
use crate::id::NodeId;
use crate::machine::{Cluster, EPOCH_MAX};
use crate::moves::Fate;
use crate::node::{Ix, Node};
use crate::pledge::{Pledge, PledgeKind};
use crate::save::Promise;
use crate::slots::SlotSet;

/// How often masters that have not agreed are asked again.
const RESEND_MS: u64 = 500;
/// A claim is made anew, in a new epoch, after half of the node time-out, but not before this.
const RENEW_MS: u64 = 250;
/// More promises than a cluster can have use for.
const PLEDGES_MAX: usize = 1000;
/// Every so many rounds of the periodic work promises are looked through.
const LOOK_ROUNDS: u64 = 10;

/// A claim that is being made.
#[derive(Debug)]
pub(crate) struct Claim {
    /// The config epoch that this node will have with the slots.
    pub epoch: u64,
    /// The greatest config epoch of an owner that it knows of.
    pub base: u64,
    /// Claims of the other side up to this epoch are void.
    pub refused: u64,
    pub agreed: BTreeSet<Ix>,
    /// When it was first made.
    pub since: MonoMs,
    /// When this epoch was taken. What masters have agreed to counts for a while only: later they may have
    /// found this node failed, and helped another.
    pub renewed: MonoMs,
    pub sent: Option<MonoMs>,
}

/// What a claim needs.
#[derive(Clone, Copy)]
enum Next {
    Win,
    Renew,
    Send,
    Wait,
}

impl Cluster {
    /// Whether this node, as a master, may help somebody to these slots.
    pub(crate) fn would_agree(
        &self,
        claimer: &NodeId,
        id: &NodeId,
        base: u64,
        refused: u64,
        slots: &SlotSet,
    ) -> bool {
        let binds = |pledge: &Pledge| {
            let void = pledge.id == *id && pledge.epoch <= refused;
            pledge.to != *claimer
                && pledge.epoch > base
                && !void
                && pledge.slots.meets(slots)
                && !self.is_given_up(&pledge.to)
        };
        self.newer_owner(claimer, base, slots).is_none() && !self.moves.pledges.iter().any(binds)
    }

    /// What was promised to a failed or forgotten node binds nobody. A single master is no majority that could
    /// find that somebody has failed: only people can tell it (CLUSTER FORGET).
    pub(crate) fn is_given_up(&self, id: &NodeId) -> bool {
        self.find(id).is_none_or(|ix| self.node(ix).failed() && self.size > 1)
    }

    /// Whether somebody else was helped to some of these slots in this epoch or a later one. Even when that
    /// came to nothing: whoever gets slots gets them under a greater epoch than anybody before.
    fn is_outdated(&self, claimer: &NodeId, epoch: u64, slots: &SlotSet) -> bool {
        let later = |pledge: &Pledge| {
            pledge.to != *claimer && pledge.epoch >= epoch && pledge.slots.meets(slots)
        };
        self.moves.pledges.iter().any(later)
    }

    pub(crate) fn newer_owner(&self, claimer: &NodeId, base: u64, slots: &SlotSet) -> Option<Ix> {
        let claimer = self.find(claimer);
        slots
            .iter()
            .filter_map(|slot| self.claimant_of(slot))
            .find(|owner| Some(*owner) != claimer && self.node(*owner).config_epoch > base)
    }

    /// Why a replica gets no vote: somebody else is being helped to slots that it wants.
    pub(crate) fn claimed_slot(&self, sender: Ix, header: &Header) -> Option<u16> {
        let name = self.node(sender).id;
        let claims = self.moves.pledges.iter().filter(|pledge| {
            pledge.kind == PledgeKind::Agreed
                && pledge.to != name
                && (pledge.epoch >= header.current_epoch
                    || (pledge.epoch > header.config_epoch && !self.is_given_up(&pledge.to)))
        });
        claims.flat_map(|pledge| pledge.slots.iter()).find(|slot| header.slots.contains(*slot))
    }

    /// A vote is help, too. To be called before the vote is saved.
    pub(crate) fn note_vote(&mut self, master: Ix, sender: Ix, header: &Header) {
        let (id, to) = (self.node(master).id, self.node(sender).id);
        self.moves.pledges.retain(|pledge| (pledge.id, pledge.to) != (id, to));
        if !header.slots.is_empty() {
            let (kind, epoch) = (PledgeKind::Voted, header.current_epoch);
            self.moves.pledges.push(Pledge { kind, id, to, epoch, slots: header.slots.clone() });
        }
    }

    /// Who says that it is after no votes has lost the elections so far, or shows what it has won.
    pub(crate) fn note_candidate(&mut self, sender: Ix, header: &Header) {
        let knows = header.message_flags & (OURS | CANDIDATE) == OURS;
        if self.moves.pledges.is_empty() || !knows {
            return;
        }
        let shown = if header.master.is_none() { header.config_epoch } else { 0 };
        let (name, count) = (self.node(sender).id, self.moves.pledges.len());
        self.moves.pledges.retain(|pledge| {
            pledge.kind != PledgeKind::Voted
                || pledge.to != name
                || pledge.epoch > header.current_epoch
                || pledge.epoch <= shown
        });
        if self.moves.pledges.len() != count {
            self.changed(false);
        }
    }

    /// A replica of another kind does not say that it has lost; but it counts votes for a while only.
    /// Source: redis 7.0 `cluster.c:clusterHandleSlaveFailover`, `auth_timeout`.
    fn has_lost_by_time(&self, pledge: &Pledge) -> bool {
        let ours = self.find(&pledge.to).is_some_and(|ix| self.node(ix).understands & OURS != 0);
        let voted = self.find(&pledge.id).and_then(|ix| self.node(ix).voted);
        let since = voted.unwrap_or(self.started).max(self.started);
        let long = self.options.node_timeout.saturating_mul(4).max(4000);
        pledge.kind == PledgeKind::Voted && !ours && self.now.mono.since(since) > long
    }

    /// Promises that have come true, or that nobody needs any more, are forgotten; who was helped to slots
    /// and does not show them is asked.
    pub(crate) fn tend_pledges(&mut self) {
        if self.moves.pledges.is_empty() || !self.crons.is_multiple_of(LOOK_ROUNDS) {
            return;
        }
        let (me, mut pledges) = (self.me().id, std::mem::take(&mut self.moves.pledges));
        let count = pledges.len();
        pledges.retain(|pledge| {
            let owner_epoch =
                |slot| self.claimant_of(slot).map_or(0, |ix| self.node(ix).config_epoch);
            let came_true = pledge.slots.iter().all(|slot| owner_epoch(slot) >= pledge.epoch);
            let own_claim = pledge.to == me && pledge.kind == PledgeKind::Agreed;
            let over = own_claim && !self.is_claiming(&pledge.id);
            let over = over || self.has_lost_by_time(pledge);
            !came_true && !over && self.find(&pledge.to).is_some()
        });
        for pledge in pledges.iter().filter(|p| p.kind == PledgeKind::Agreed && p.to != me) {
            if let Some(to) = self.find(&pledge.to) {
                let ask = MoveMessage::Ask { id: pledge.id, slots: pledge.slots.clone() };
                self.send_to(to, &ask.body());
            }
        }
        let changed = pledges.len() != count;
        self.moves.pledges = pledges;
        if changed {
            self.changed(false);
        }
    }

    fn is_claiming(&self, id: &NodeId) -> bool {
        self.moves.incoming.get(id).is_some_and(|import| import.claim.is_some())
            || self.moves.outgoing.get(id).is_some_and(|move_| move_.claim.is_some())
    }

    fn slots_of_move(&self, id: &NodeId) -> Option<SlotSet> {
        let incoming = self.moves.incoming.get(id).map(|import| &import.slots);
        incoming.or_else(|| self.moves.outgoing.get(id).map(|move_| &move_.slots)).cloned()
    }

    /// A claim of this node in an epoch of its own; nothing if it has helped somebody else itself. Masters
    /// are asked once the epoch is on disk.
    pub(crate) fn new_claim(&mut self, id: &NodeId, base: u64, refused: u64) -> Option<Claim> {
        let slots = self.slots_of_move(id)?;
        let (me, myself, now) = (self.me, self.me().id, self.now.mono);
        let last = self.current_epoch.max(base);
        if last >= EPOCH_MAX || !self.would_agree(&myself, id, base, refused, &slots) {
            return None;
        }
        let epoch = last + 1;
        self.current_epoch = epoch;
        let mut agreed = BTreeSet::new();
        if self.me().votes() {
            agreed.insert(me);
            self.note_agreement(*id, myself, epoch, slots);
        }
        self.changed(true);
        // The claim uses up the votes of this epoch, so a replica that stands for election must know to take a later one.
        self.promise(Promise::PongToAll);
        Some(Claim { epoch, base, refused, agreed, since: now, renewed: now, sent: None })
    }

    fn claim_mut(&mut self, id: &NodeId) -> Option<&mut Claim> {
        match self.moves.incoming.get_mut(id) {
            Some(import) => import.claim.as_mut(),
            None => self.moves.outgoing.get_mut(id).and_then(|move_| move_.claim.as_mut()),
        }
    }

    fn has_agreed(&self, id: &NodeId, epoch: u64) -> bool {
        let same = |pledge: &Pledge| {
            (pledge.kind, pledge.id, pledge.epoch) == (PledgeKind::Agreed, *id, epoch)
        };
        self.moves.pledges.iter().any(same)
    }

    /// An agreement is this node's vote in that epoch: otherwise a replica of the claimer could win the same one,
    /// and two nodes had slots under one config epoch.
    fn note_agreement(&mut self, id: NodeId, to: NodeId, epoch: u64, slots: SlotSet) {
        self.last_vote_epoch = self.last_vote_epoch.max(epoch);
        let kind = PledgeKind::Agreed;
        self.moves.pledges.retain(|pledge| pledge.kind != kind || pledge.id != id);
        self.moves.pledges.push(Pledge { kind, id, to, epoch, slots });
    }

    /// Goes on with the claims of this node, at the end of every call.
    pub(crate) fn claims_step(&mut self) {
        let incoming =
            self.moves.incoming.iter().filter_map(|(id, m)| Some((*id, m.claim.as_ref()?)));
        let outgoing =
            self.moves.outgoing.iter().filter_map(|(id, m)| Some((*id, m.claim.as_ref()?)));
        let now = self.now.mono;
        let patience = self.options.node_timeout.saturating_mul(2).max(2000);
        let fresh = (self.options.node_timeout / 2).max(RENEW_MS);
        let todo = |claim: &Claim| {
            let votes = |ix: &&Ix| self.nodes.get(ix).is_some_and(Node::votes);
            if now.since(claim.renewed) > fresh {
                Next::Renew
            } else if claim.agreed.iter().filter(votes).count() > self.size / 2 {
                Next::Win
            } else if claim.sent.is_none_or(|sent| now.since(sent) >= RESEND_MS)
                && self.face.current_epoch >= claim.epoch
            {
                Next::Send
            } else {
                Next::Wait
            }
        };
        let claims: Vec<(NodeId, Next, MonoMs)> =
            incoming.chain(outgoing).map(|(id, claim)| (id, todo(claim), claim.since)).collect();
        for (id, next, since) in claims {
            let late = self.moves.incoming.contains_key(&id) && now.since(since) > patience;
            match next {
                Next::Win => self.win_claim(&id),
                _ if late => {
                    let line = format!("Slot migration {id} failed: no majority of masters agrees");
                    self.log(LogLevel::Warning, line);
                    self.give_up(&id);
                }
                Next::Renew => self.renew_claim(&id),
                Next::Send => self.send_claim(&id),
                Next::Wait => {}
            }
        }
    }

    /// The same claim in a new epoch.
    fn renew_claim(&mut self, id: &NodeId) {
        let Some(&mut Claim { base, refused, since, .. }) = self.claim_mut(id) else {
            return;
        };
        let renewed = self.new_claim(id, base, refused);
        let now = self.now.mono;
        if let Some(claim) = self.claim_mut(id) {
            match renewed {
                Some(renewed) => *claim = Claim { since, ..renewed },
                // Somebody else is being helped: that may pass.
                None => {
                    claim.renewed = now;
                    claim.agreed.clear();
                }
            }
        }
    }

    fn send_claim(&mut self, id: &NodeId) {
        let (now, slots) = (self.now.mono, self.slots_of_move(id));
        if let Some(claim) = self.claim_mut(id)
            && let Some(slots) = slots
        {
            claim.sent = Some(now);
            let &mut Claim { epoch, base, refused, .. } = claim;
            let agreed = claim.agreed.clone();
            self.tell_masters(
                &MoveMessage::Claim { id: *id, epoch, base, refused, slots },
                &agreed,
            );
        }
    }

    /// Tells all masters whose word counts and who understand it, but for some.
    pub(crate) fn tell_masters(&mut self, message: &MoveMessage, but: &BTreeSet<Ix>) {
        let masters = self.nodes.iter().filter(|(ix, node)| {
            **ix != self.me && node.votes() && node.understands & OURS != 0 && !but.contains(ix)
        });
        let masters: Vec<Ix> = masters.map(|(ix, _)| *ix).collect();
        let body = message.body();
        masters.into_iter().for_each(|ix| self.send_to(ix, &body));
    }

    /// A majority has agreed: the slots are this node's, and served when that is on disk.
    fn win_claim(&mut self, id: &NodeId) {
        let (myself, slots) = (self.me().id, self.slots_of_move(id));
        let claim = self.claim_mut(id).map(|claim| (claim.epoch, claim.base));
        let (Some(slots), Some((epoch, base))) = (slots, claim) else {
            return;
        };
        if self.newer_owner(&myself, base, &slots).is_some() {
            self.give_up(id);
            return;
        }
        match self.moves.incoming.get_mut(id) {
            Some(import) => {
                (import.fate, import.claim, import.closing) = (Fate::Won, None, false);
            }
            None => drop(self.moves.outgoing.remove(id)),
        }
        let me = self.me;
        if self.me().config_epoch < epoch {
            self.me_mut().config_epoch = epoch;
        }
        slots.iter().for_each(|slot| self.set_owner(slot, Some(me)));
        let line =
            format!("Slot migration {id}: a majority has agreed, configEpoch set to {epoch}");
        self.log(LogLevel::Notice, line);
        self.changed(true);
        self.promise(Promise::PongToAll);
    }

    pub(crate) fn move_message(&mut self, sender: Ix, header: &Header, message: MoveMessage) {
        match message {
            MoveMessage::Claim { id, epoch, base, refused, slots } => {
                if header.master.is_none() && epoch <= EPOCH_MAX && !slots.is_empty() {
                    self.claim_received(sender, &id, (epoch, base, refused), slots);
                }
            }
            MoveMessage::Agreed { id, epoch } => self.agreement_received(sender, &id, epoch),
            MoveMessage::Ask { id, slots } => self.asked_about(sender, &id, &slots),
            MoveMessage::Unknown { id } => self.disowned(sender, &id, header.current_epoch),
            MoveMessage::Copying { slots, .. } => self.master_copies(sender, slots),
            MoveMessage::Offer { id, slots } => self.offered(sender, id, &slots),
            MoveMessage::Open { version, slots, .. } => {
                self.take_open_slots(sender, version, slots)
            }
            MoveMessage::Returned { .. } => self.clear_fail(sender, "it is back."),
            MoveMessage::Declined { id, why } => {
                self.out.push_back(Output::MoveDeclined { id, why });
            }
        }
    }

    fn claim_received(
        &mut self,
        sender: Ix,
        id: &NodeId,
        (epoch, base, refused): (u64, u64, u64),
        slots: SlotSet,
    ) {
        if !self.me().votes() {
            return;
        }
        let name = self.node(sender).id;
        if let Some(owner) = self.newer_owner(&name, base, &slots) {
            let update = self.update_about(owner);
            self.send_to(sender, &update);
            return;
        }
        // Nobody gets from this node what it has not given.
        let mine = slots.iter().any(|slot| self.owner_of(slot) == Some(self.me));
        if !self.would_agree(&name, id, base, refused, &slots)
            || (epoch != 0 && mine && !self.has_given(id))
            || (epoch != 0 && self.is_outdated(&name, epoch, &slots))
            || (epoch != 0 && epoch <= self.last_vote_epoch && !self.has_agreed(id, epoch))
            || self.moves.pledges.len() >= PLEDGES_MAX
        {
            return;
        }
        let answer = MoveMessage::Agreed { id: *id, epoch }.body();
        if epoch == 0 {
            self.send_to(sender, &answer);
            return;
        }
        self.note_agreement(*id, name, epoch, slots);
        self.changed(true);
        self.promise(Promise::Say { to: sender, body: answer });
    }

    fn agreement_received(&mut self, sender: Ix, id: &NodeId, epoch: u64) {
        if !self.node(sender).votes() {
            return;
        }
        if epoch == 0 {
            if let Some(import) = self.moves.incoming.get_mut(id) {
                import.agreed.insert(sender);
            }
        } else if let Some(claim) = self.claim_mut(id).filter(|claim| claim.epoch == epoch) {
            claim.agreed.insert(sender);
        }
    }

    /// What somebody is told who does not know a node's slots.
    pub(crate) fn update_about(&self, owner: Ix) -> Body {
        let id = self.node(owner).id;
        if owner == self.me {
            let (config_epoch, slots) = (self.face.config_epoch, self.face.slots.clone());
            return Body::Update { config_epoch, id, slots };
        }
        let (config_epoch, slots) = (self.node(owner).config_epoch, self.claimed_slots_of(owner));
        Body::Update { config_epoch, id, slots }
    }
}
