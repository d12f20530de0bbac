//! The link of a replica in a group under `replication-mode sync`.

use super::{How, Named, ReplicaLink, State};
use crate::LogLine;
use stdx::{MonoMs, Routine};

/// The capability by which a replica says that it holds a sync record.
pub const MEMBER_CAPA: &str = "redoubt-sync";

/// What the group's record demands of the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The group, and the lowest tenure that may be followed.
    pub floor: role::Appointment,
    /// Acknowledgements do not count for now.
    pub is_fenced: bool,
    /// They cover only what is fsynced.
    pub awaits_fsync: bool,
}

/// A replica without a record whose master may propose one. It says in each acknowledgement what a member would, but sends no
/// more of them than an asynchronous replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidacy {
    /// See [`Binding::awaits_fsync`].
    pub awaits_fsync: bool,
}

impl ReplicaLink {
    /// Begins or ends a [`Candidacy`]. True if that changed something.
    pub fn stand(&mut self, candidacy: Option<Candidacy>) -> bool {
        let is_new = std::mem::replace(&mut self.candidacy, candidacy) != candidacy;
        self.ack_wanted |= is_new && matches!(self.state, State::Connected { .. });
        is_new
    }

    /// Changes whenever the data stops being a continuation of what was acknowledged.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Draws a new [`ReplicaLink::incarnation`].
    pub fn reincarnate(&mut self) {
        self.incarnation = self.prng.next_u64();
    }

    /// Applies the group's record. True if that changed something.
    pub fn bind(&mut self, binding: Option<Binding>) -> bool {
        // The record has decided who is the master. A new handshake checks that.
        if binding.is_some()
            && std::mem::take(&mut self.keeps_data)
            && matches!(self.state, State::Loading { .. })
        {
            self.leave_link();
            self.state = State::Connect { at: MonoMs(0), how: How::AfterFailure };
        }
        let is_following = matches!(self.state, State::Connected { .. });
        self.predates_record = binding.is_none() || (self.predates_record && !is_following);
        std::mem::replace(&mut self.binding, binding) != binding
    }

    /// This node is the record's master, so the record covers all its data.
    pub fn note_appointed(&mut self) {
        self.predates_record = false;
    }

    /// Ends the pause before the next attempt to connect, because the master has just been appointed.
    pub fn hurry(&mut self, now: MonoMs) {
        if matches!(self.state, State::Connect { .. }) && self.fault().is_none() {
            self.state = State::Connect { at: now, how: How::Again };
        }
    }

    /// Connects again if nothing has come for so long. After an outage, TCP may take as long again to retransmit.
    pub fn redial(&mut self, now: MonoMs, silent_ms: u64) {
        let heard = match &self.state {
            State::Connecting { since } => *since,
            State::Handshake(handshake) => handshake.last_io,
            State::Connected { last_io, .. } => *last_io,
            _ => return,
        };
        if now.since(heard) >= silent_ms && self.failover.is_none() {
            self.notice(
                "The network is back, but the link to the master is silent: connecting again.",
            );
            self.outputs.push_back(super::ReplicaOutput::Close { link: self.link });
            match self.state {
                State::Connected { .. } => self.master_lost(now),
                _ => self.connect(now, How::Again),
            }
        }
    }

    /// When the last byte of a master's stream arrived.
    pub fn last_heard(&self) -> Option<MonoMs> {
        self.heard
    }

    /// Whether the master in the handshake may be followed. Its appointment outranks the guesses of asynchronous mode.
    pub(super) fn admits_appointed(&mut self, binding: Binding) -> bool {
        let appointment = self.introduction.as_ref().and_then(|master| master.appointment);
        let is_appointed = appointment.is_some_and(|its| {
            its.group == binding.floor.group && its.ballot >= binding.floor.ballot
        });
        // The target of a switchover has this node's whole log, and campaigns once it has taken over.
        if !is_appointed && self.failover.is_none() {
            let address = self.address();
            self.routine(Routine::AtStart, LogLine::notice(format!("The node at {address} is not the master in this replica's sync record: keeping the data here")));
            return false;
        }
        (self.named, self.refuses_stranger, self.ahead_until) = (Named::OnPurpose, false, None);
        true
    }

    /// The incarnation and offset to acknowledge as a member.
    pub(super) fn member_ack(&self) -> Option<(u64, u64)> {
        let awaits_fsync = match self.binding {
            Some(binding) => (!binding.is_fenced).then_some(binding.awaits_fsync),
            None => self.candidacy.map(|candidacy| candidacy.awaits_fsync),
        };
        let awaits_fsync =
            awaits_fsync.filter(|_| matches!(self.state, State::Connected { .. }))?;
        let applied = self.log.offset();
        Some((
            self.incarnation,
            if awaits_fsync { self.log.synced_stream_offset()?.min(applied) } else { applied },
        ))
    }
}
