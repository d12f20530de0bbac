//! The node as the data plane of [`ha`].

use crate::access::sentinels::HELLO_CHANNEL;
use crate::messages::tracking::Own;
use crate::storage::disk_errors::Writer;
use crate::{AofState, Message, Node, Settings, lock};
use config::Config;
use ha::{
    AllStripes, Change, ClientOrder, DataPlane, SentinelLink, SharedConfig, Storage, ToReplica,
    WriteFault,
};
use keyspace::Keys;
use std::borrow::{Borrow, BorrowMut};
use std::marker::PhantomData;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{MonoMs, UnixMs};

/// Keys of all stripes, owned or borrowed.
pub(crate) struct Locked<'a, 'k, K> {
    node: &'a Node,
    keys: K,
    held: PhantomData<Keys<'k>>,
}

impl<'a, 'k, K: BorrowMut<Keys<'k>>> Locked<'a, 'k, K> {
    pub fn new(node: &'a Node, keys: K) -> Self {
        Locked { node, keys, held: PhantomData }
    }
}

impl<'k, K: BorrowMut<Keys<'k>>> AllStripes for Locked<'_, 'k, K> {
    fn end_waits(&mut self) {
        self.node.end_waits_for_role(self.keys.borrow_mut());
    }

    fn strand_blocked(&mut self) {
        self.node.strand_blocked(self.keys.borrow_mut());
    }
}

impl Borrow<Config> for Settings {
    fn borrow(&self) -> &Config {
        &self.config
    }
}

impl DataPlane for Node {
    fn clocks(&self) -> (MonoMs, UnixMs) {
        let now = self.base.now();
        (now.mono(), now.unix())
    }

    fn mono_us(&self) -> u64 {
        self.base.host.mono_us()
    }

    fn log(&self, level: u8, line: &str) {
        self.base.host.log(level, line);
    }

    fn log_routine(&self, level: u8, routine: stdx::Routine, line: &str) {
        self.base.host.log_routine(level, routine, line);
    }

    fn config(&self) -> SharedConfig {
        SharedConfig(self.base.shared_settings())
    }

    fn edit_config(&self, edit: &mut dyn FnMut(&mut Config)) {
        let _one_at_a_time = lock(&self.base.config_lock);
        let mut config = self.base.settings().config.clone();
        edit(&mut config);
        self.set_config(config);
    }

    fn lock_all(&self) -> Box<dyn AllStripes + '_> {
        Box::new(Locked::new(self, self.base.all_keys()))
    }

    fn lock_all_unless_busy(&self) -> Option<Box<dyn AllStripes + '_>> {
        let held = self.keyspace.hold_unless(self.keyspace.all(), &|| self.scripts.is_busy())?;
        Some(Box::new(Locked::new(self, self.base.keys_of(held))))
    }

    fn storage(&self) -> Storage {
        Storage {
            is_loading: self.storage.persistence.is_loading(),
            has_aof: self.storage.aof.state() == AofState::On,
            settings: self.access.group_settings.image().map(|image| image.stamp),
        }
    }

    fn write_fault(&self) -> Option<WriteFault> {
        match self.refuse_writes(&self.base.settings().config, Writer::Command) {
            Some(error) if error.text().starts_with("MISCONF") => Some(WriteFault::DiskError),
            Some(_) => Some(WriteFault::TooFewReplicas),
            None => {
                self.storage.aof.fault_met_at.store(0, std::sync::atomic::Ordering::Relaxed);
                (self.storage.aof.is_stalled() || self.storage.aof.hangs())
                    .then_some(WriteFault::DiskStalled)
            }
        }
    }

    fn is_shutting_down(&self) -> bool {
        self.base.shutdown.is_running()
    }

    fn note(&self, change: Change) {
        let host = self.data_host.iter();
        match change {
            Change::Promoted => host.for_each(|host| host.role_changed(false)),
            Change::Following => host.for_each(|host| host.role_changed(true)),
            Change::RoleRecord => host.for_each(|host| host.save_role()),
            Change::Address => host.for_each(|host| host.announce_address()),
            Change::LogGrew => _ = self.storage.wake_streams(usize::MAX),
            Change::BacklogNeeded => drop(self.base.keep_log()),
            // A request without a record here may have run in the history that was lost.
            Change::HistoryLost => self.routed.replay.forget(self),
            Change::Stalled(until) => self.access.group_settings.note_stall(until),
        }
    }

    fn order_clients(&self, order: ClientOrder) {
        match order {
            ClientOrder::Resume => self.base.tell_workers(|| Message::Resume),
            ClientOrder::ReleaseWaiters => self.blocking.release_waiters(),
            ClientOrder::EndWaits => self.blocking.end_all_waits(),
            ClientOrder::RecallSilentPops => self.blocking.recall_silent_pops(),
            ClientOrder::NotifyBegun => self.clients.tell_failing_over(),
            ClientOrder::NotifyAborted => self.clients.tell_failed_over(),
            ClientOrder::NotifyMoved => {
                self.clients.tell_moving(|client| self.master_address(client))
            }
            ClientOrder::ForwardHeld { leaving } => {
                self.base.tell_workers(|| Message::ForwardHeld { leaving })
            }
            ClientOrder::Dismiss => self.clients.dismiss_clients(),
            ClientOrder::CloseDismissed => self.base.tell_workers(|| Message::CutClients),
            ClientOrder::CloseStranded => self.clients.close_stranded(),
            ClientOrder::CloseListeners => self.clients.close_listeners(true),
            ClientOrder::CloseDirectListeners => self.clients.close_listeners(false),
            ClientOrder::CloseOthers(except) => self.clients.close_clients_of_master(except),
        }
    }

    fn wake_gated_workers(&self) {
        self.base.wake_gated_workers();
    }

    fn send_to_replica(&self, conn: replication::ConnId, what: ToReplica) {
        let client = conn.0;
        let Some(info) = self.clients.get(client) else { return };
        let message = match what {
            ToReplica::Bytes(bytes) => Message::Push { client, bytes },
            ToReplica::Task(task) => Message::Feed { client, task },
            ToReplica::Close => Message::Close { client, flush: true },
        };
        self.base.tell_worker(info.worker(), message);
    }

    fn is_connected(&self, client: u64) -> bool {
        self.clients.get(client).is_some()
    }

    fn has_notified_clients(&self) -> bool {
        self.clients.notified_clients().next().is_some()
    }

    fn may_forward(&self) -> bool {
        self.logs_in_freely()
    }

    fn sentinel_links(&self) -> Vec<SentinelLink> {
        self.clients
            .all()
            .into_iter()
            .filter(|client| client.subs.load(Relaxed) == 0 && client.is_sentinel())
            .map(|client| SentinelLink {
                id: client.id,
                addr: client.addr.clone(),
                last_active: MonoMs(client.last_active.load(Relaxed)),
            })
            .collect()
    }

    fn tell_sentinels(&self, text: &str) {
        self.messages.pubsub.publish(false, HELLO_CHANNEL, text.as_bytes(), 0, &mut Vec::new());
    }

    fn is_cluster(&self) -> bool {
        self.slots.cluster.is_on()
    }

    fn with_cluster(
        &self,
        has_outputs: bool,
        call: &mut dyn FnMut(&mut cluster::Cluster, cluster::Now),
    ) {
        if has_outputs { self.slots.call_cluster(call) } else { self.slots.drive_cluster(call) }
    }
}

impl Node {
    /// The data set is being replaced: tracked keys are invalid, and so are routers' sessions. The stripes are held.
    pub fn data_set_emptied(&self) {
        self.routed.replay.forget(self);
        self.messages.tracking.all_keys_changed(&mut Own { id: 0, after: &mut Vec::new() });
    }
}
