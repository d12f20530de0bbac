//! Drives the master's side of replication.
//!
//! Replicas send an ACK a second, or one per batch in sync mode, so one lock for all of them is cheap. What the machine
//! wants sent goes into the reply of the connection that is being served, or into the mailbox of
//! the worker that owns the connection; snapshots are asked of the [`ReplicationHost`].

use crate::{Ha, Link, Replicas, ToReplica};
use replication::{
    ConnId, Cursor, JobId, LogLine, MasterInput, MasterOptions, MasterOutput, MasterSide,
    OutputLimit, RdbFilter, ReplicaLink, ReplicaOptions, Transport,
};
use resp::Reply;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use stdx::MonoMs;

/// What replication asks of the program around the node.
pub trait ReplicationHost: Send + Sync {
    /// Starts a snapshot for replicas; answers with [`Ha::master_input`].
    fn start_snapshot(
        &self,
        job: JobId,
        transport: Transport,
        filter: RdbFilter,
        conns: Vec<ConnId>,
    );
    /// Gives a snapshot up.
    fn abort_snapshot(&self, job: JobId);
    /// The machine's next time-out may have come nearer.
    fn timers_changed(&self);
}

/// A full synchronization's bytes on their way to one replica.
#[derive(Debug)]
pub struct Transfer {
    /// Whose bytes.
    pub job: JobId,
    /// Sent first.
    pub header: Vec<u8>,
    /// Sent last.
    pub trailer: Vec<u8>,
}

/// What the worker that owns a replica's connection has to do for it.
#[derive(Debug)]
pub enum ReplicaTask {
    /// Send a snapshot.
    Transfer(Transfer),
    /// Send the log from here on.
    Stream(Cursor),
}

/// Replication's state in the node.
#[derive(Default)]
pub struct Repl {
    pub(crate) master: Replicas,
    host: OnceLock<Box<dyn ReplicationHost>>,
    pub(crate) link: Link,
    /// Owners of streaming replicas, a bit for each worker.
    streaming: AtomicU64,
    link_up: AtomicBool,
    /// What the link's thread is doing.
    pub activity: replication::Activity,
    /// Replicas that are online and within `min-replicas-max-lag`.
    pub(crate) good_replicas: AtomicUsize,
    /// The former master's PSYNC FAILOVER is running, so it is about to count as a replica.
    pub(crate) is_taking_over: AtomicBool,
}

impl Repl {
    /// Puts the machine in place; once, before the first connection.
    pub fn install(&self, master: MasterSide, link: ReplicaLink, host: Box<dyn ReplicationHost>) {
        self.link.install(link);
        self.master.install(master);
        let _ = self.host.set(host);
    }

    /// This node's replicas.
    pub fn master(&self) -> &Replicas {
        &self.master
    }

    /// The link to this node's master. Its driver drains the outputs; whoever else feeds it calls [`Repl::wake_driver`].
    pub fn link(&self) -> &Link {
        &self.link
    }

    /// The link to the master is up and synchronized.
    #[inline]
    pub fn is_link_up(&self) -> bool {
        self.link_up.load(Ordering::Acquire)
    }

    /// Publishes the state of the link to commands and to this node's own replicas.
    pub fn set_upstream(&self, now: MonoMs, upstream: replication::Upstream) {
        self.link_up.store(upstream == replication::Upstream::Up, Ordering::Release);
        self.master.lock().set_upstream(now, upstream);
    }

    /// Tells the driver that a machine has something to do.
    pub fn wake_driver(&self) {
        if let Some(host) = self.host.get() {
            host.timers_changed();
        }
    }

    /// A worker has replicas that follow the log, or none any more.
    pub fn set_streaming(&self, worker: usize, streaming: bool) {
        let bit = 1u64 << worker.min(63);
        if streaming {
            self.streaming.fetch_or(bit, Ordering::AcqRel);
        } else {
            self.streaming.fetch_and(!bit, Ordering::AcqRel);
        }
    }

    /// Workers whose replicas follow the log, a bit for each.
    pub fn streaming(&self) -> u64 {
        self.streaming.load(Ordering::Acquire)
    }
}

/// The machine's settings out of the configuration.
pub fn master_options(config: &config::Config) -> MasterOptions {
    let limit = config.client_output_buffer_limit.replica;
    MasterOptions {
        views: config.announce_view.addresses(),
        diskless_sync: config.repl_diskless_sync,
        diskless_sync_delay_ms: u64::from(config.repl_diskless_sync_delay) * 1000,
        diskless_sync_max_replicas: config.repl_diskless_sync_max_replicas as usize,
        // A new group is unprotected until its first sync. A delay that the user has chosen stays.
        syncs_new_group_at_once: config.replication_mode == config::ReplicationMode::Auto
            && config.repl_diskless_sync_delay
                == config::Config::default().repl_diskless_sync_delay,
        syncs_at_once_when_blank: config.cluster_enabled
            && config.empty_master_guard != config::EmptyMasterGuard::No,
        ping_period_ms: u64::from(config.repl_ping_replica_period) * 1000,
        timeout_ms: u64::from(config.repl_timeout) * 1000,
        backlog_ttl_ms: config.repl_backlog_ttl * 1000,
        output_limit: OutputLimit {
            hard_bytes: limit.hard_bytes,
            soft_bytes: limit.soft_bytes,
            soft_ms: limit.soft_secs * 1000,
        },
    }
}

/// The link's settings out of the configuration.
pub fn replica_options(config: &config::Config) -> ReplicaOptions {
    let text = |text: &config::Text| {
        text.non_empty().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    };
    ReplicaOptions {
        listening_port: if config.replica_announce_port != 0 {
            config.replica_announce_port
        } else if config.tls_replication && config.tls_port != 0 {
            config.tls_port
        } else {
            config.port
        },
        announce_ip: text(&config.replica_announce_ip),
        views: (!config.announce_view.is_empty()).then(|| config.announce_view.addresses()),
        masteruser: text(&config.masteruser),
        masterauth: config.masterauth.non_empty().map(<[u8]>::to_vec),
        group_settings: config.group_settings,
        timeout_ms: u64::from(config.repl_timeout) * 1000,
    }
}

impl Ha<'_> {
    /// Feeds the master's side machine and does what it wants. Bytes for `own`, the connection that
    /// is being served, go into its reply. True if that connection is to be closed.
    pub fn master_input(
        &self,
        now: MonoMs,
        input: MasterInput<'_>,
        own: Option<(u64, &mut Reply)>,
    ) -> bool {
        let is_closed = matches!(input, MasterInput::Closed { .. });
        let mut master = self.repl.master.lock();
        let due = master.poll_timeout();
        master.handle_input(now, input);
        let close = self.drain_master(&mut master, own);
        // In sync mode acknowledgements are too frequent to wake the driver for each.
        let is_routine = self.in_sync().is_on()
            && master.poll_timeout() == due
            && master.failover_state() == replication::FailoverState::None;
        drop(master);
        if !is_routine {
            self.repl.wake_driver();
        }
        if is_closed {
            self.wake_sync();
        }
        close
    }

    /// Lets the machine's timers run. Returns when it wants to be called again.
    pub fn master_timeout(&self, now: MonoMs) -> Option<MonoMs> {
        let mut master = self.repl.master.lock();
        master.handle_timeout(now);
        self.drain_master(&mut master, None);
        self.refresh_good_replicas(now);
        master.poll_timeout()
    }

    /// Counts the replicas that are good enough for `min-replicas-to-write`.
    pub(crate) fn count_good_replicas(&self, now: MonoMs) -> usize {
        let lag = u64::from(self.plane.config().min_replicas_max_lag);
        // Read first: when it is over, the replica has its mark.
        let coming = usize::from(self.repl.is_taking_over.load(Ordering::Acquire));
        self.commit.replicas().good_replicas(now, lag).max(coming)
    }

    /// Whether `min-replicas-to-write` refuses writes.
    #[inline]
    pub fn lacks_replicas(&self, config: &config::Config) -> bool {
        let wanted = config.min_replicas_to_write as usize;
        wanted > 0 && config.min_replicas_max_lag > 0 && self.repl.good_replicas.load(Ordering::Relaxed) < wanted
// One may have come since they were counted.
&& self.count_good_replicas(self.now()) < wanted
    }

    /// Keeps the count of good replicas for the writes that come.
    pub fn refresh_good_replicas(&self, now: MonoMs) {
        self.repl.good_replicas.store(self.count_good_replicas(now), Ordering::Relaxed);
    }

    pub(crate) fn drain_master(
        &self,
        master: &mut MasterSide,
        mut own: Option<(u64, &mut Reply)>,
    ) -> bool {
        let mut close_own = false;
        let host = self.repl.host.get();
        while let Some(output) = master.poll_output() {
            match output {
                MasterOutput::Send { conn, bytes } => match &mut own {
                    Some((id, reply)) if *id == conn.0 => {
                        reply.buffer_mut().extend_from_slice(&bytes)
                    }
                    _ => self.plane.send_to_replica(conn, ToReplica::Bytes(bytes)),
                },
                MasterOutput::StartSnapshot { job, transport, filter, conns } => {
                    if let Some(host) = host {
                        host.start_snapshot(job, transport, filter, conns);
                    }
                }
                MasterOutput::AbortSnapshot { job } => {
                    if let Some(host) = host {
                        host.abort_snapshot(job);
                    }
                }
                MasterOutput::Transfer { conn, job, header, trailer } => {
                    self.plane.send_to_replica(
                        conn,
                        ToReplica::Task(ReplicaTask::Transfer(Transfer { job, header, trailer })),
                    );
                }
                MasterOutput::Stream { conn, cursor } => {
                    self.plane.send_to_replica(conn, ToReplica::Task(ReplicaTask::Stream(cursor)));
                }
                MasterOutput::Close { conn } => match &own {
                    Some((id, _)) if *id == conn.0 => close_own = true,
                    _ => self.plane.send_to_replica(conn, ToReplica::Close),
                },
                MasterOutput::Log(line) => self.log_line(&line),
            }
        }
        close_own
    }

    /// Writes a machine's line to the log.
    pub fn log_line(&self, line: &LogLine) {
        self.plane.log_routine(line.level as u8, line.routine, &line.text);
    }
}
