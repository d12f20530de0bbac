//! The two replication machines, as drivers and commands see them.
//!
//! Each call takes the machine's lock and releases it. Whatever changes the role or the tenure is absent here.

use crate::lock;
use replication::{
    ConnId, JobId, Laggards, LinkId, LinkState, MasterOptions, MasterSide, ReplicaInput,
    ReplicaLink, ReplicaOptions, ReplicaOutput, SyncStats, Upstream,
};
use role::{ExpectedMaster, Introduction};
use std::sync::{Mutex, MutexGuard, OnceLock};
use stdx::MonoMs;

/// Defines a machine's wrapper, with the methods that it passes on unchanged.
macro_rules! locked {
    ($(#[$doc:meta])* $wrapper:ident($machine:ident) {
        $(fn $name:ident($($arg:ident: $type:ty),*) $(-> $result:ty)?;)*
    }) => {
        $(#[$doc])*
        #[derive(Default)]
        pub struct $wrapper(OnceLock<Mutex<$machine>>);

        impl $wrapper {
            pub(crate) fn install(&self, machine: $machine) {
                let _ = self.0.set(Mutex::new(machine));
            }

            pub(crate) fn lock(&self) -> MutexGuard<'_, $machine> {
                lock(self.0.get().expect("replication is installed before the first connection"))
            }

            $(#[doc = concat!("See [`", stringify!($machine), "::", stringify!($name), "`].")]
            pub fn $name(&self, $($arg: $type),*) $(-> $result)? {
                self.lock().$name($($arg),*)
            })*
        }
    };
}

locked! {
    /// The table of this node's replicas.
    Replicas(MasterSide) {
        fn set_options(now: MonoMs, options: MasterOptions);
        fn share_settings_with(conn: ConnId, peer_ip: &str);
        fn hold_pings(hold: bool);
        fn append_message(command: &[u8]);
        fn close_job(job: JobId) -> Vec<ConnId>;
        fn without_field_times(job: JobId) -> Vec<ConnId>;
        fn has_waiting_replica() -> bool;
        fn is_replica(conn: ConnId) -> bool;
        fn replica_count() -> usize;
        fn follower_count() -> usize;
        fn online_replicas() -> Vec<(String, i64)>;
        fn online_conns() -> Vec<ConnId>;
        fn announced(conn: ConnId) -> Option<(String, i64)>;
        fn laggards(now: MonoMs) -> Laggards;
        fn unsent_bytes() -> u64;
        fn stats() -> SyncStats;
        fn reset_stats();
    }
}

locked! {
    /// The link to this node's master.
    Link(ReplicaLink) {
        fn handle_input(now: MonoMs, input: ReplicaInput<'_>);
        fn handle_timeout(now: MonoMs);
        fn poll_timeout() -> Option<MonoMs>;
        fn poll_output() -> Option<ReplicaOutput>;
        fn set_options(options: ReplicaOptions);
        fn set_extra_capa(capa: Option<&'static str>);
        fn expect_master(expected: ExpectedMaster);
        fn set_has_keys(has_keys: bool);
        fn take_master_settings() -> Option<Vec<u8>>;
        fn note_restored();
        fn note_nonsense();
        fn note_wrong_data(now: MonoMs, incarnation: u64);
        fn restore_fault(reason: &str);
        fn link() -> LinkId;
        fn link_state() -> LinkState;
        fn introduction() -> Option<Introduction>;
        fn incarnation() -> u64;
        fn wants_read() -> bool;
        fn keeps_data() -> bool;
        fn would_lose_writes() -> bool;
        fn has_disk_failed() -> bool;
        fn has_wrong_data() -> bool;
    }
}

fn owned((host, port): (&str, u16)) -> (String, u16) {
    (host.to_owned(), port)
}

impl Link {
    /// The master's host and port; `None` on a master.
    pub fn master(&self) -> Option<(String, u16)> {
        self.lock().master().map(owned)
    }

    /// The same as a client in `view` reaches it.
    pub fn master_in_view(&self, view: Option<&str>) -> Option<(String, u16)> {
        let link = self.lock();
        link.master_in_view(view).or_else(|| link.master()).map(owned)
    }

    /// The master's address, and what it has said about itself.
    pub fn introduced_master(&self) -> (Option<(String, u16)>, Option<Introduction>) {
        let link = self.lock();
        (link.master().map(owned), link.introduction())
    }

    /// See [`ReplicaLink::fault`].
    pub fn fault(&self) -> Option<String> {
        self.lock().fault().map(str::to_owned)
    }

    /// The link's state, and what it means for this node's own replicas.
    pub fn states(&self) -> (LinkState, Upstream) {
        let link = self.lock();
        (link.link_state(), link.upstream())
    }

    /// Whether this attempt is the current one, and is in a full sync.
    pub fn is_syncing(&self, attempt: LinkId) -> bool {
        let link = self.lock();
        link.link() == attempt && link.link_state() == LinkState::Sync
    }

    /// Gives up this node's data for the master's. False if the attempt has ended.
    pub fn begin_load(&self, now: MonoMs, attempt: LinkId) -> bool {
        let mut link = self.lock();
        let is_current = link.link() == attempt;
        if is_current {
            link.handle_input(now, ReplicaInput::LoadStarted { link: attempt });
        }
        is_current
    }

    /// Runs `work` while no promotion can change the log's tenure. It must not use the link.
    pub fn excluding_promotion(&self, work: impl FnOnce()) {
        let _link = self.lock();
        work();
    }

    /// The same with the master's `host:port`, unless the attempt has ended.
    pub fn while_current<T>(&self, attempt: LinkId, work: impl FnOnce(String) -> T) -> Option<T> {
        let link = self.lock();
        let (host, port) = link.master().filter(|_| link.link() == attempt)?;
        Some(work(format!("{host}:{port}")))
    }

    /// Completes the cluster machine's facts with those of the link.
    pub fn cluster_facts(
        &self,
        now: MonoMs,
        repl_offset: u64,
        followed: u64,
        paused: Option<u64>,
    ) -> cluster::Facts {
        let link = self.lock();
        let age = link.copy_age_ms(now);
        cluster::Facts {
            repl_offset,
            data_age_ms: age.unwrap_or(u64::MAX),
            has_data: age.is_some(),
            is_linked: link.link_state() == LinkState::Connected,
            master_is_empty: link.has_refused_empty() || link.is_ahead(now),
            followed,
            paused,
            has_aof: false,
        }
    }
}
