//! Connects the sync protocol to the cluster bus.

use super::driver::is_stopping_replica;
use super::{Event, SyncDisk, SyncDriver, SyncStore};
use crate::{Ha, lock};
use cluster::{MasterHealth, ShardState};
use membership::{Envelope, Facts, Reason, Report, Trouble, VOTERS_MIN};
use replication::commit::Dependency;
use stdx::MonoMs;

/// A message of PUBLISH or SPUBLISH that may reveal a write.
pub(super) struct GatedMessage {
    needs: Dependency,
    is_sharded: bool,
    is_logged: bool,
    channel: Vec<u8>,
    text: Vec<u8>,
}

impl Ha<'_> {
    /// Takes a message of the sync protocol from the bus.
    pub fn take_sync_message(&self, from: String, bytes: Vec<u8>) {
        self.sync.send(Event::Bus(from, bytes));
    }

    /// Sends a published message to the other nodes, in sync mode once the writes before it are committed.
    pub fn publish_on_bus(
        &self,
        gates_reads: bool,
        is_sharded: bool,
        is_logged: bool,
        channel: &[u8],
        text: &[u8],
    ) {
        let needs = self.push_dependency(gates_reads);
        if !needs.copies.is_some() {
            return self.call_cluster(|machine, now| {
                machine.publish(now, is_sharded, is_logged, channel, text)
            });
        }
        lock(&self.sync.messages).push_back(GatedMessage {
            needs,
            is_sharded,
            is_logged,
            channel: channel.to_vec(),
            text: text.to_vec(),
        });
        self.sync.wake_for_messages();
    }

    /// Sends the messages that may leave. True if some still wait.
    pub(super) fn release_messages(&self) -> bool {
        let mut waiting = std::mem::take(&mut *lock(&self.sync.messages));
        let mut is_first = true;
        waiting.retain_mut(|message| {
            if self.in_sync().discards(message.needs.copies) {
                return false;
            }
            is_first &= self.may_send(&mut message.needs);
            if is_first {
                self.call_cluster(|machine, now| {
                    machine.publish(
                        now,
                        message.is_sharded,
                        message.is_logged,
                        &message.channel,
                        &message.text,
                    )
                });
            }
            !is_first
        });
        let mut messages = lock(&self.sync.messages);
        waiting.append(&mut messages);
        *messages = waiting;
        !messages.is_empty()
    }
}

impl SyncDriver {
    /// Reads the bus's table of nodes. A node that has moved to another shard starts over.
    pub(super) fn observe_cluster(&mut self, ha: &Ha<'_>, now: MonoMs) {
        let Some(exchange) = &mut self.exchange else { return };
        let (me, peers) =
            ha.drive_cluster(|machine, _| (machine.myid().to_string(), machine.sync_peers()));
        exchange.set_peers(now, me, peers);
        self.agent.retain_voters(|name| exchange.hears(name));
        if exchange.shard() != self.file.shard {
            self.file.shard = exchange.shard().to_owned();
            self.leave_group(ha, now);
        }
    }

    pub(super) fn take_envelope(
        &mut self,
        ha: &Ha<'_>,
        now: MonoMs,
        from: &str,
        envelope: Envelope,
    ) {
        let received = self
            .exchange
            .as_mut()
            .and_then(|exchange| exchange.receive(now, from, envelope, &mut self.agent));
        if let Some((shard, record)) = received {
            ha.call_cluster(|machine, now| machine.take_shard_record(now, shard, &record));
        }
    }

    pub(super) fn add_cluster_facts(&mut self, ha: &Ha<'_>, now: MonoMs, facts: &mut Facts) {
        let Some(exchange) = &self.exchange else { return };
        let master = self.agent.proposer().committed().and_then(|record| record.master());
        let view = ha.drive_cluster(|machine, _| {
            machine.shard_view(master.map(|master| master.name.as_str()))
        });
        facts.wanted_voters =
            Some(exchange.wanted_voters(self.agent.record(), self.agent.is_auto()));
        (facts.moves, facts.siblings) = (view.moves, exchange.linked_siblings());
        self.has_joined = view.has_joined && view.shard == self.file.shard;
        facts.master_has_failed = match view.master {
            MasterHealth::Up => false,
            MasterHealth::Silent => self.agent.leader().is_none(),
            MasterHealth::Failed => true,
        };
        if view.takes_over {
            self.agent.choose(now);
        }
        let (foreign, silent) = (exchange.foreign_nodes(), exchange.silent_siblings());
        facts.obstacle = if !foreign.is_empty() {
            let detail =
                format!("These cluster nodes do not support sync mode: {}.", foreign.join(", "));
            Some(Trouble::new(
                Reason::ForeignNode,
                &detail,
                "Replace them with Redoubt nodes, or CONFIG SET replication-mode async.",
            ))
        } else if silent == [exchange.me()] {
            Some(Trouble::new(Reason::NoRecord, "This node has just started.", "Wait a moment."))
        } else if !silent.is_empty() {
            let silent: Vec<_> = silent.into_iter().filter(|name| *name != exchange.me()).collect();
            let detail = format!(
                "These nodes of the shard have not said whether they hold a record: {}.",
                silent.join(", ")
            );
            Some(Trouble::new(
                Reason::NoRecord,
                &detail,
                "Start or upgrade them, or remove them with CLUSTER FORGET.",
            ))
        } else {
            view.is_migrating.then(|| {
                Trouble::new(
                    if facts.auto.is_set { Reason::Migrating } else { Reason::NoRecord },
                    "Slots are migrating.",
                    "Finish or cancel the migration.",
                )
            })
        };
        // A silent process breaks no condition, and the owner of unassigned slots may be one.
        let unseen_masters = usize::from(view.has_unassigned_slots && self.agent.is_bound());
        if !foreign.is_empty() {
            facts.auto.unsuited.clone_from(&facts.obstacle);
        } else if exchange.masters() + unseen_masters < VOTERS_MIN {
            facts.auto.unsuited = Some(Trouble::new(
                Reason::TooFewVoters,
                &format!(
                    "Sync mode needs {VOTERS_MIN} masters as voters, and has {}.",
                    exchange.masters()
                ),
                "Add masters, and give each some slots.",
            ));
        }
    }

    /// Lets slots and roles on the bus follow the record.
    pub(super) fn tell_cluster(&self, ha: &Ha<'_>) {
        let proposer = self.agent.proposer();
        let state = ShardState {
            shard: self.file.shard.clone(),
            is_on: ha.in_sync().is_on(),
            record: proposer.committed().filter(|record| record.is_on).cloned(),
            leads: proposer.tenure().is_some() && !is_stopping_replica(ha),
            is_serving: ha.in_sync().is_serving(),
            is_member: self.agent.is_member(),
            has_leader: self.agent.leader().is_some(),
            is_auto: self.agent.is_auto(),
            has_open_entry: self.agent.has_open_entry(),
        };
        if ha.plane.is_cluster()
            && ha.drive_cluster(|machine, now| machine.set_shard_state(now, state))
        {
            ha.call_cluster(|_, _| ());
        }
    }

    /// Begins to save this node's votes, and sends what is due. True if a message was for this node itself.
    pub(super) fn send_envelopes(
        &mut self,
        ha: &Ha<'_>,
        now: MonoMs,
        report: &Report,
        disk: &mut dyn SyncDisk,
    ) -> bool {
        let Some(exchange) = &mut self.exchange else { return false };
        if let Some(text) = exchange.voters.take_unsaved() {
            disk.save(SyncStore::Votes, text);
        }
        let me = ha.drive_cluster(|machine, _| machine.myid());
        let mut is_local = false;
        for (to, envelope) in
            exchange.take_messages(now, &self.agent, report, ha.plane.config().cluster_node_timeout)
        {
            if to == me.as_str() {
                is_local = true;
                self.take_envelope(ha, now, &to, envelope);
            } else {
                let bytes = membership::encode(&envelope).into_bytes();
                ha.call_cluster(|machine, _| machine.send_sync(&to, bytes));
            }
        }
        is_local
    }
}
