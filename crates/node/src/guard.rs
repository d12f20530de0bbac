//! The empty-master guard on the master's side: one that is told that its replicas hold data which it lacks takes no writes,
//! for they would be lost with the failover. It ends when the node becomes a replica, or by an operator's REPLICAOF NO ONE.
//!
//! Replicas refuse such a master's data set (`replication/src/replica`), sentinels replace it (`sentinel/src/poverty.rs`).
//! Until they have had the time to, writes wait ([`crate::still`]).
//!
//! How the node became a master is kept here too: sentinels read it in INFO when they choose (`sentinel/src/select.rs`).

use crate::{ClientInfo, Node, NodeCtx};
use commands::CommandError;
use config::{Config, EmptyMasterGuard};
use keyspace::StripeData;
use replication::{CAME_BACK_EMPTY, ReplId};
use resp::Args;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};

/// A master that has been up for longer than this is known to the sentinels, and goes on whatever a replica holds.
const YOUNG_SECS: i64 = 30;

/// What a master was told; it only ever goes down this list.
#[repr(u8)]
enum Told {
    Nothing,
    /// That it came back empty.
    Empty,
    /// That it is the master all the same.
    Confirmed,
}

/// What a master knows of itself; it is forgotten when the node becomes a replica.
#[derive(Debug, Default)]
pub struct MasterGuard {
    started_empty: AtomicBool,
    promoted: AtomicBool,
    took_over: AtomicBool,
    told: AtomicU8,
    /// It was a replica that told: the data are there, and only that one is to be found and promoted.
    told_by_replica: AtomicBool,
    /// A replica has come whose data it would undo.
    was_asked: AtomicBool,
    /// The connection of a replica that holds newer data; 0: none.
    rival: AtomicU64,
}

impl MasterGuard {
    /// It has been a master since its start, and had no key then.
    pub fn started_empty(&self) -> bool {
        self.started_empty.load(Acquire)
    }

    /// It was made a master since its start: what it lacks, it has not lost by that.
    pub fn was_promoted(&self) -> bool {
        self.promoted.load(Acquire)
    }

    /// A replica has become the master.
    pub(crate) fn note_promoted(&self) {
        self.promoted.store(true, Release);
    }

    /// It was its master's FAILOVER that made it one, and nobody has said REPLICAOF NO ONE since: no sentinel has promoted it.
    pub fn took_over(&self) -> bool {
        self.took_over.load(Acquire)
    }

    /// Its master hands the role over to it.
    pub(crate) fn note_took_over(&self) {
        self.took_over.store(true, Release);
    }

    /// A Sentinel, or a replica that keeps its data, has told that it came back empty.
    #[inline]
    pub fn came_back_empty(&self) -> bool {
        self.told.load(Acquire) == Told::Empty as u8
    }

    /// The connection of a replica that holds newer data.
    #[inline]
    pub fn rival(&self) -> Option<u64> {
        Some(self.rival.load(Acquire)).filter(|client| *client != 0)
    }

    fn step(&self, from: Told, to: Told) -> bool {
        self.told.compare_exchange(from as u8, to as u8, AcqRel, Relaxed).is_ok()
    }

    /// REPLICAOF NO ONE.
    pub(crate) fn confirm(&self) {
        self.step(Told::Empty, Told::Confirmed);
        self.took_over.store(false, Release);
        self.rival.store(0, Release);
    }

    /// The node has become a replica.
    pub(crate) fn forget(&self) {
        self.started_empty.store(false, Release);
        self.promoted.store(false, Release);
        self.took_over.store(false, Release);
        self.told.store(Told::Nothing as u8, Release);
        self.told_by_replica.store(false, Release);
        self.rival.store(0, Release);
    }

    /// What a writer is answered by a master that came back empty.
    #[inline]
    pub(crate) fn refuse_as_empty(&self, config: &Config) -> Option<CommandError> {
        (self.came_back_empty() && config.empty_master_guard != EmptyMasterGuard::No).then(|| {
            let by_hand = match config.cluster_enabled {
                true => "CLUSTER FAILOVER FORCE at a replica makes one",
                false => "REPLICAOF NO ONE confirms it as the master",
            };
            CommandError::owned(format!(
                "{CAME_BACK_EMPTY} while its replicas hold data. Writes are refused until a failover, or until {by_hand}."
            ))
        })
    }

    /// The same of one that has a rival.
    #[inline]
    pub(crate) fn refuse_as_outdone(&self) -> Option<CommandError> {
        self.rival().map(|_| {
            CommandError::new(
                "READONLY A replica holds newer data than this master. Writes are refused until a sentinel has decided \
                 who is the master, or until REPLICAOF NO ONE confirms this one.",
            )
        })
    }
}

impl Node {
    /// The node has loaded its files, and serves nobody yet.
    pub fn note_started(&self) {
        let is_empty_master = !self.is_replica() && self.keyspace.key_count() == 0;
        self.role.guard.started_empty.store(is_empty_master, Release);
    }

    /// `REPLCONF empty-master offset`: a replica that keeps its data, or a Sentinel, tells that this master came back without
    /// the history that reaches to `offset` elsewhere.
    pub(crate) fn told_empty(&self, config: &Config, offset: u64, by_replica: bool) {
        let guard = &self.role.guard;
        // With a second id it is no stranger to its replicas: it goes on with what they know. Not so if that is from an empty file.
        let stranger = self.log.ids().replid2 == ReplId::NONE || guard.started_empty();
        let believed = config.empty_master_guard != EmptyMasterGuard::No
            && !self.is_replica()
            && stranger
            && self.log.offset() < offset;
        guard.told_by_replica.fetch_or(believed && by_replica, AcqRel);
        if believed && guard.step(Told::Nothing, Told::Empty) {
            self.host.log(
                3,
                "This master came back empty while its replicas hold data: writes are refused until a \
                 failover, or until REPLICAOF NO ONE confirms it as the master.",
            );
        }
    }

    /// Why a PSYNC is to be asked again later, if it is. Every replica does so behind this word, and keeps what it has.
    pub(crate) fn put_sync_off(
        &self,
        cx: &mut NodeCtx<'_, '_>,
        psync: &Args<'_>,
    ) -> Option<&'static str> {
        let guard = &self.role.guard;
        let is_kept = guard.came_back_empty()
            && guard.told_by_replica.load(Acquire)
            && cx.worker.settings.config.empty_master_guard != EmptyMasterGuard::No;
        if is_kept && psync.is(1, "?") {
            return Some(
                "NOMASTERLINK Can't SYNC: this master came back empty, and another replica has its data",
            );
        }
        self.begins_to_doubt(cx, psync)
            .then_some("NOMASTERLINK Can't SYNC before the sentinels have seen this replica")
    }

    /// The first replica that would give its data up for what a master has got since it started empty may have been out of the
    /// sentinels' sight, too: they get the time to look at it.
    fn begins_to_doubt(&self, cx: &mut NodeCtx<'_, '_>, psync: &Args<'_>) -> bool {
        let (guard, now) = (&self.role.guard, cx.worker.now);
        let has_keys = |stripe: &mut StripeData| {
            (0..self.keyspace.databases()).any(|db| !stripe.db(db).is_empty())
        };
        let is_doubtful = cx.worker.settings.config.empty_master_guard != EmptyMasterGuard::No
            && guard.started_empty()
            && guard.told.load(Acquire) != Told::Confirmed as u8
            && self.role.sentinel_seen.load(Relaxed)
            && now.unix().secs() - self.started < YOUNG_SECS
            && self.lacks_data_of(psync)
            && cx.keys.held().each().any(has_keys)
            && !guard.was_asked.swap(true, AcqRel);
        if is_doubtful {
            self.doubt_role(now, "A replica has data which this master, started empty, lacks.");
        }
        is_doubtful
    }

    /// `REPLCONF holds-data replid offset`: a replica that comes back to another group than it has left asks whether this
    /// master has its data. If not, and the master has just started, that replica is its rival.
    pub(crate) fn has_data_of(&self, replica: &ClientInfo, replid: &[u8], offset: u64) -> bool {
        if self.log.ids().include(self.log.offset(), replid, offset) {
            return true;
        }
        let young = self.host.now().unix().secs() - self.started < YOUNG_SECS;
        if young && !self.is_replica() {
            self.role.guard.rival.store(replica.id, Release);
            let who = &replica.addr;
            self.host.log(
                3,
                &format!(
                    "The replica at {who} holds newer data than this master: writes are refused until a sentinel has \
                     decided who is the master."
                ),
            );
        }
        false
    }

    /// A rival is gone, or follows: writes are taken again. Call it each second or so, for the replica may have left to
    /// become the master, which this node is told in a moment.
    pub fn forget_rival(&self) {
        let guard = &self.role.guard;
        if let Some(rival) = guard.rival().filter(|rival| self.clients.get(*rival).is_none()) {
            // Another one may have come.
            let _ = guard.rival.compare_exchange(rival, 0, AcqRel, Relaxed);
        }
    }
}
