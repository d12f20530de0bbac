//! Rules for the cluster bus, checked on every message that leaves a node.
//!
//! - A node votes once per epoch.
//! - A slot has one owner per config epoch. In sync mode the shard's record decides instead: its master
//!   takes a config epoch without a vote, so collisions are only counted.
//! - A master's config epoch never falls, nor does the current epoch within one process.

use crate::{HostId, NODE_PORT, Report};
use cluster::bus::{Body, Cutter, Message, decode};
use cluster::{NodeId, SlotSet};
use os::sim::Sent;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Bus {
    streams: BTreeMap<usize, Cutter>,
    /// The slots that each node has claimed under a config epoch.
    claims: BTreeMap<u64, BTreeMap<NodeId, SlotSet>>,
    last_claims: BTreeMap<NodeId, (u64, SlotSet)>,
    /// From voter and epoch to candidate.
    votes: BTreeMap<(NodeId, u64), HostId>,
    current_epochs: BTreeMap<HostId, u64>,
    /// How often the target of a migration has asked the source to give the slots up.
    pub give_requests: u64,
    pub is_sync: bool,
}

impl Bus {
    pub fn started(&mut self, host: HostId) {
        self.current_epochs.remove(&host);
    }

    pub fn sent(&mut self, sent: &Sent, report: &mut Report) -> Result<(), String> {
        if sent.server_port == NODE_PORT {
            self.give_requests +=
                u64::from(sent.by_client && sent.bytes.windows(6).any(|word| word == b"\nGIVE\r"));
            return Ok(());
        }
        let invalid = |error| format!("node{} sent an invalid message: {error}", sent.from);
        self.streams.entry(sent.stream).or_default().feed(&sent.bytes);
        while let Some(bytes) =
            self.streams.entry(sent.stream).or_default().cut().map_err(invalid)?
        {
            let message = decode(bytes).map_err(invalid)?;
            self.check_epoch(sent, &message)?;
            let header = &message.header;
            if header.master.is_none() {
                self.check_claim(header.sender, header.config_epoch, &header.slots, report)?;
            }
        }
        Ok(())
    }

    fn check_epoch(&mut self, sent: &Sent, message: &Message) -> Result<(), String> {
        let (sender, epoch) = (message.header.sender, message.header.current_epoch);
        let highest = self.current_epochs.entry(sent.from).or_default();
        *highest = epoch.max(*highest);
        // A vote carries the epoch that it is for.
        if message.body == Body::AuthAck {
            if let Some(other) =
                self.votes.insert((sender, epoch), sent.to).filter(|other| *other != sent.to)
            {
                return Err(format!(
                    "{sender} voted for node{other} and node{} in epoch {epoch}",
                    sent.to
                ));
            }
        } else if epoch < *highest {
            return Err(format!(
                "the current epoch of node{} fell from {highest} to {epoch}",
                sent.from
            ));
        }
        Ok(())
    }

    fn check_claim(
        &mut self,
        who: NodeId,
        epoch: u64,
        slots: &SlotSet,
        report: &mut Report,
    ) -> Result<(), String> {
        if let Some((last_epoch, last_slots)) = self.last_claims.get(&who) {
            if (*last_epoch, last_slots) == (epoch, slots) {
                return Ok(());
            }
            if epoch < *last_epoch {
                return Err(format!("the config epoch of {who} fell from {last_epoch} to {epoch}"));
            }
            report.count("slot takeovers", u64::from(epoch > *last_epoch && !slots.is_empty()));
        }
        self.last_claims.insert(who, (epoch, slots.clone()));
        let claims = self.claims.entry(epoch).or_default();
        if let Some((other, _)) =
            claims.iter().find(|(other, theirs)| **other != who && theirs.meets(slots))
        {
            if !self.is_sync {
                return Err(format!(
                    "{other} and {who} claim the same slot in config epoch {epoch}"
                ));
            }
            report.count("config epochs that collided", 1);
        }
        let mine = claims.entry(who).or_default();
        slots.iter().for_each(|slot| mine.insert(slot));
        Ok(())
    }
}
