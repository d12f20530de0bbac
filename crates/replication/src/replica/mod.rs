//! The replica's side: the link to this node's master, if it has one.
//!
//! ```text
//! None --replicaof--> Connect --time--> Connecting --> Handshake --+--+CONTINUE--> Connected
//!                        ^                                         |                   ^
//!                        |                                   +FULLRESYNC or SYNC       |
//!                        |                                         v                   |
//!                        +--cut, refused, time-out--------- Transfer --> Loading ------+
//! ```
//! `REPLICAOF NO ONE` leads from everywhere to None, another REPLICAOF to Connect.
//!
//! The machine does not read the stream: it hands the bytes out as they are, the node decodes and
//! applies whole commands and copies each one's bytes into the [`Log`] with `append_applied`. So
//! the log's offset *is* the applied offset: ACKs and the PSYNC argument come from there, and bytes
//! that were received but not applied when a link broke are simply asked for again.
//!
//! A *cached master* in Redis's words is here one flag, `can_continue`: the log's history may be
//! offered to the master. It is false after a start without history and while data is replaced.
//!
//! An ACK goes out each second and at once when the node saw GETACK in the stream, several requests
//! being answered by one. That is all that a waiting master needs for a prompt answer; no
//! capability is added to the handshake for it. In a sync group every applied batch is acknowledged.
//!
//! FAILOVER makes this node the replica of the one that is to take over and sends
//! `PSYNC id offset FAILOVER` to it. Until that is answered nobody knows who is master: the node
//! holds its writers back, and takes its old role again when the target refuses.
//!
//! Source: redis 7.0 `replication.c:syncWithMaster`, `readSyncBulkPayload`, `replicationCron`,
//! `replicationSetMaster`, `replicationUnsetMaster`.

mod activity;
mod api;
mod fault;
mod handshake;
mod member;
mod status;
mod takeover;
mod transfer;

use std::collections::VecDeque;
use std::sync::Arc;

use stdx::{MonoMs, Prng, Routine, ViewAddrs};

pub use activity::Activity;
pub use api::{
    CAME_BACK_EMPTY, Guard, IDENTITY_CAPA, LinkId, LinkState, LinkStatus, Place, ReplicaInput,
    ReplicaOfOutcome, ReplicaOptions, ReplicaOutput, SyncProgress, Whom,
};

pub use member::{Binding, Candidacy, MEMBER_CAPA};

use crate::event::{LogLine, format_addr};
use crate::log::Log;
use crate::master::Upstream;
use crate::replid::ReplId;
use fault::Faults;
use handshake::Handshake;
use transfer::Transfer;

/// Time between two attempts to connect, and between two ACKs.
const RETRY_MS: u64 = 1000;
const ACK_PERIOD_MS: u64 = 1000;
/// A failed full synchronization is tried again at once; from the second failure on after this time,
/// doubled each time up to `RETRY_MS`. (Redis retries some ten times a second.)
const SYNC_BACKOFF_MS: u64 = 100;
/// The pauses after full syncs that this node's disk could not store. Each attempt costs the master a snapshot. An attempt
/// that was started early repeats the pause, so the wait stays in proportion to how long the disk has been failing.
const DISK_RETRY_MS: [u64; 5] = [0, 2000, 8000, 30_000, 60_000];
/// A master that ends each link within this time (it refuses our ACK, say) is asked only once a second, after so many.
const SHORT_LINK_MS: u64 = 100;
const SHORT_LINKS_MAX: u32 = 4;
/// After the empty data set of a master was refused: it may get its data back, or another master
/// may be named.
const REFUSED_RETRY_MS: u64 = 5000;
/// How often the master hears a newline while this node loads.
const NEWLINE_PERIOD_MS: u64 = 1000;

/// What the log says about an attempt to connect.
#[derive(Clone, Copy, Debug)]
enum How {
    First,
    Again,
    AfterFailure,
}

#[derive(Debug)]
enum State {
    None,
    /// Waits until `at`.
    Connect {
        at: MonoMs,
        how: How,
    },
    Connecting {
        since: MonoMs,
    },
    Handshake(Handshake),
    Transfer(Transfer),
    /// The RDB is complete; `early` is what came after it.
    Loading {
        offset: u64,
        replid: Option<ReplId>,
        early: Vec<u8>,
        next_newline: MonoMs,
        /// As the transfer has ended: for INFO the sync lasts until the data are loaded.
        progress: SyncProgress,
    },
    Connected {
        last_io: MonoMs,
        /// Bytes that the driver has read ahead.
        waiting: u64,
        next_ack: MonoMs,
    },
}

#[derive(Debug)]
struct Master {
    host: String,
    port: u16,
}

/// A FAILOVER as the link sees it.
#[derive(Clone, Copy, Debug)]
struct Handover {
    /// `PSYNC … FAILOVER` went out once: the target may have been promoted.
    asked: bool,
    /// The answer to that was lost.
    second_try: bool,
    /// Given up then.
    until: MonoMs,
}

/// Whether the master was named after the last sync. The guard against an empty one goes by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Named {
    No,
    /// By a cluster. Its history has a new id, and may be shorter, with all its keys deleted since.
    AsHeir,
    /// By REPLICAOF: whatever it has, it is what was wanted.
    OnPurpose,
}

/// See the head of this file.
#[derive(Debug)]
pub struct ReplicaLink {
    options: ReplicaOptions,
    log: Arc<Log>,
    prng: Prng,
    master: Option<Master>,
    state: State,
    link: LinkId,
    /// The log's history may be offered for a partial resynchronization.
    can_continue: bool,
    /// See [`ReplicaLink::note_nonsense`].
    lost_its_place: bool,
    /// See [`ReplicaLink::fault`].
    faults: Faults,
    /// Data of the incoming RDB has begun to replace ours.
    replacing: bool,
    /// Since when the link is down, if it was up since this node became a replica.
    down_since: Option<MonoMs>,
    /// The data are a copy of a master's: of this one's, or of one that came before it.
    holds_copy: bool,
    /// When a master was last heard on a link that has ended since.
    heard: Option<MonoMs>,
    /// When it answered `-LOADING`, if that was its last answer.
    master_loaded_at: Option<MonoMs>,
    /// Stream bytes received, as an offset.
    read_offset: u64,
    /// Full synchronizations that failed since the last success.
    failed_syncs: u32,
    /// If the disk could not store one: the index in [`DISK_RETRY_MS`], and when its pause was first due to end.
    disk_backoff: Option<(usize, MonoMs)>,
    /// When the last link came up, and how many in a row have ended at once.
    up_since: MonoMs,
    short_links: u32,
    ack_wanted: bool,
    named: Named,
    /// See [`ReplicaLink::set_extra_capa`].
    extra_capa: Option<&'static str>,
    /// See [`ReplicaLink::take_master_settings`].
    master_settings: Option<Vec<u8>>,
    /// A master has answered since the start.
    was_answered: bool,
    /// See [`LinkStatus::empty_refused`].
    empty_refused: u64,
    /// See [`ReplicaLink::set_has_keys`].
    has_keys: bool,
    /// See [`ReplicaLink::keep_data`].
    keeps_data: bool,
    /// The master was asked, and lacks some of them.
    master_lacks: bool,
    /// The master's further addresses, as it told them in the last handshake.
    master_views: ViewAddrs,
    /// Where our end of the connection is.
    place: Place,
    /// The address that the master was told, since it could not see it.
    own_ip: Option<std::net::IpAddr>,
    /// The history that was refused last.
    refused: Option<ReplId>,
    /// Asking the target of a FAILOVER to take over.
    failover: Option<Handover>,
    /// Who may be at the master's address; `None` to ask nobody.
    expected: Option<role::ExpectedMaster>,
    /// Who it was in the last handshake, if it said so.
    introduction: Option<role::Introduction>,
    refuses_stranger: bool,
    /// The master has restarted from older data, and this replica is to replace it. That holds only as long as
    /// the master holds its writes.
    ahead_until: Option<MonoMs>,
    takeover: takeover::Takeover,
    incarnation: u64,
    /// Present in a sync group.
    binding: Option<Binding>,
    candidacy: Option<Candidacy>,
    /// The data may have writes that were acknowledged without a record, and that no master under one is known to have.
    predates_record: bool,
    /// The last acknowledgement as a member.
    member_acked: Option<(u64, u64)>,
    /// What came while an earlier part was still being dealt with.
    outputs: VecDeque<ReplicaOutput>,
}

impl ReplicaLink {
    /// A node that follows nobody. `prng` names histories: seed it from the operating system's
    /// random source.
    pub fn new(log: Arc<Log>, options: ReplicaOptions, mut prng: Prng) -> ReplicaLink {
        ReplicaLink {
            incarnation: prng.next_u64(),
            binding: None,
            candidacy: None,
            predates_record: false,
            extra_capa: None,
            master_settings: None,
            member_acked: None,
            options,
            log,
            prng,
            master: None,
            state: State::None,
            link: LinkId(0),
            can_continue: false,
            lost_its_place: false,
            faults: Faults::default(),
            replacing: false,
            down_since: None,
            holds_copy: false,
            heard: None,
            master_loaded_at: None,
            read_offset: 0,
            failed_syncs: 0,
            disk_backoff: None,
            up_since: MonoMs(0),
            short_links: 0,
            ack_wanted: false,
            named: Named::No,
            was_answered: false,
            empty_refused: 0,
            has_keys: true,
            keeps_data: false,
            master_lacks: false,
            master_views: ViewAddrs::default(),
            place: Place::default(),
            own_ip: None,
            refused: None,
            failover: None,
            expected: None,
            introduction: None,
            refuses_stranger: false,
            ahead_until: None,
            takeover: takeover::Takeover::None,
            outputs: VecDeque::new(),
        }
    }

    /// CONFIG SET changed something; it counts from the next handshake on, time-outs at once.
    pub fn set_options(&mut self, options: ReplicaOptions) {
        self.options = options;
    }

    /// `replicaof host port` in the configuration, at start.
    pub fn start(&mut self, now: MonoMs, host: &str, port: u16) {
        assert!(self.master.is_none(), "the configuration is read once");
        self.log.follow();
        self.master = Some(Master { host: host.to_owned(), port });
        self.state = State::Connect { at: now, how: How::First };
    }

    /// The data are loaded, and the log was restored with `restore_as_replica`: its history is offered to the master.
    pub fn note_restored(&mut self) {
        (self.can_continue, self.holds_copy) = (true, true);
        self.read_offset = self.log.offset();
    }

    /// The data here may be newer than those of the configured master, which was not the master when they were
    /// written. The master is asked whether it has them. If not, its own are received and not taken over until
    /// somebody says REPLICAOF.
    pub fn keep_data(&mut self) {
        self.keeps_data = self.can_continue;
    }

    /// See [`ReplicaLink::keep_data`].
    pub fn keeps_data(&self) -> bool {
        self.keeps_data
    }

    /// REPLICAOF host port at run time. Call it with all stripe locks held, so that no write
    /// straddles the change of role. `who` describes the client, for the log.
    ///
    /// Source: redis 7.0 `replication.c:replicaofCommand`, `replicationSetMaster`.
    pub fn replicaof(
        &mut self,
        now: MonoMs,
        (host, port): (&str, u16),
        whom: Whom,
        who: &str,
    ) -> ReplicaOfOutcome {
        if self.is_following(host, port)
            && self.empty_refused == 0
            && !self.keeps_data
            && !self.refuses_stranger
        {
            let awaits_disk = self.has_disk_failed() && matches!(self.state, State::Connect { .. });
            if self.fault_retry_ms(now).is_some() || awaits_disk {
                self.connect(now, How::AfterFailure);
                return ReplicaOfOutcome::Started;
            }
            self.routine(
                Routine::Always,
                LogLine::notice(
                    "REPLICAOF would result into synchronization with the master we are already \
                 connected with. No operation performed.",
                ),
            );
            return ReplicaOfOutcome::AlreadyConnected;
        }
        self.set_master(now, host, port);
        self.holds_copy &= whom != Whom::Foreign;
        self.named = match (whom, self.named) {
            // An order that is not carried out yet holds for the heir, too.
            (Whom::Named | Whom::Foreign, _) | (Whom::Heir, Named::OnPurpose) => Named::OnPurpose,
            (Whom::Heir, _) => Named::AsHeir,
            (Whom::Same, named) => named,
        };
        self.notice(format!(
            "REPLICAOF {} enabled (user request from '{who}')",
            format_addr(host, i64::from(port))
        ));
        ReplicaOfOutcome::Started
    }

    /// The stream makes no sense. From the same place the same bytes would come again, so a full sync is asked for; until
    /// then the data count as before. Source: redis 7.0 `networking.c:freeClient`.
    pub fn note_nonsense(&mut self) {
        self.lost_its_place = true;
    }

    /// The master came back empty, and the data here were kept.
    pub fn has_refused_empty(&self) -> bool {
        self.empty_refused > 0
    }

    /// The master has restarted from older data, and waits for this replica to take over.
    pub fn is_ahead(&self, now: MonoMs) -> bool {
        self.master.is_some() && self.ahead_until.is_some_and(|until| now < until)
    }

    /// Whether any master has answered since the start, if only that it loads.
    pub fn was_answered(&self) -> bool {
        self.was_answered
    }

    /// FAILOVER: this master becomes the replica of the node that is to take over, and asks it to.
    /// `views` are that node's further addresses. All stripe locks are held.
    pub fn hand_over(&mut self, now: MonoMs, host: &str, port: u16, views: ViewAddrs) {
        assert!(self.master.is_none(), "only a master hands over");
        self.failover = Some(Handover {
            asked: false,
            second_try: false,
            until: now + self.options.timeout_ms,
        });
        self.set_master(now, host, port);
        self.master_views = views;
    }

    /// Source: redis 7.0 `replication.c:replicationSetMaster`.
    fn set_master(&mut self, now: MonoMs, host: &str, port: u16) {
        let was_master = self.master.is_none();
        if matches!(self.state, State::Connected { .. }) {
            self.down_since = Some(now);
        }
        self.leave_link();
        if was_master {
            self.notice(
                "Before turning into a replica, using my own master parameters to synthesize a \
                 cached master: I may be able to synchronize with the new master with just a \
                 partial transfer.",
            );
            self.log.follow();
            self.can_continue = true;
            self.holds_copy = false;
        }
        self.master = Some(Master { host: host.to_owned(), port });
        self.master_views = ViewAddrs::default();
        (self.refuses_stranger, self.ahead_until) = (false, None);
        (self.failed_syncs, self.short_links) = (0, 0);
        (self.empty_refused, self.refused) = (0, None);
        (self.keeps_data, self.master_lacks) = (false, false);
        self.connect(now, How::First);
    }

    /// REPLICAOF NO ONE, with all stripe locks held. False if this node is a master already.
    pub fn replicaof_no_one(&mut self, who: &str) -> bool {
        let changed = self.unset_master();
        if changed {
            self.notice(format!("MASTER MODE enabled (user request from '{who}')"));
        }
        changed
    }

    /// The master hands its role over to this replica (`PSYNC … FAILOVER`), with all stripe locks
    /// held.
    pub fn take_over(&mut self, who: &str) -> bool {
        let changed = self.unset_master();
        if changed {
            self.notice(format!("MASTER MODE enabled (failover request from '{who}')"));
        }
        changed
    }

    /// A FAILOVER was aborted after this node had become a replica: it is the master again. All
    /// stripe locks are held.
    pub fn hand_over_aborted(&mut self) -> bool {
        self.unset_master()
    }

    /// What the own replicas have to be told at once, not when the driver comes round.
    pub fn take_drop_replicas(&mut self) -> bool {
        let before = self.outputs.len();
        self.outputs.retain(|output| *output != ReplicaOutput::DropReplicas);
        self.outputs.len() < before
    }

    /// Source: redis 7.0 `replication.c:replicationUnsetMaster`.
    fn unset_master(&mut self) -> bool {
        if self.master.is_none() {
            return false;
        }
        self.leave_link();
        self.failover = None;
        (self.keeps_data, self.master_lacks) = (false, false);
        if self.can_continue {
            self.routine(
                Routine::AtStart,
                LogLine::notice("Discarding previously cached master state."),
            );
        }
        self.master = None;
        self.faults.note_promoted();
        self.state = State::None;
        (self.can_continue, self.lost_its_place) = (false, false);
        self.holds_copy = false;
        self.down_since = None;
        let fresh = ReplId::generate(&mut self.prng);
        let ids = self.log.promote(fresh);
        self.routine(Routine::AtStart, LogLine::warning(format!(
            "Setting secondary replication ID to {}, valid up to offset: {}. New replication ID \
             is {}",
            ids.replid2, ids.second_repl_offset, ids.replid
        )));
        // Our replicas learn the new id by coming again.
        self.outputs.push_back(ReplicaOutput::DropReplicas);
        true
    }

    /// Whether this is the master already followed.
    pub fn is_following(&self, host: &str, port: u16) -> bool {
        let same = |m: &Master| m.host.eq_ignore_ascii_case(host) && m.port == port;
        self.master.as_ref().is_some_and(same)
    }

    /// Host and port of the master; `None` on a master.
    pub fn master(&self) -> Option<(&str, u16)> {
        self.master.as_ref().map(|m| (m.host.as_str(), m.port))
    }

    /// What this means for the own replicas; tell [`MasterSide`](crate::MasterSide) when it changes.
    pub fn upstream(&self) -> Upstream {
        match self.state {
            State::None => Upstream::None,
            State::Connected { .. } => Upstream::Up,
            _ => Upstream::Down,
        }
    }

    /// The present attempt.
    pub fn link(&self) -> LinkId {
        self.link
    }

    /// Whether the driver should read from the link. False while an RDB is being loaded: what
    /// follows it waits in the socket.
    pub fn wants_read(&self) -> bool {
        !matches!(self.state, State::Loading { .. })
    }

    /// Takes one input. Outputs are ready afterwards.
    pub fn handle_input(&mut self, now: MonoMs, input: ReplicaInput<'_>) {
        match input {
            ReplicaInput::Connected { link, place } if link == self.link => {
                self.place = place;
                self.connected(now);
            }
            ReplicaInput::ConnectFailed { link, error } if link == self.link => {
                if matches!(self.state, State::Connecting { .. }) {
                    self.warning(format!("Error condition on socket for SYNC: {error}"));
                    self.state = State::Connect { at: now + RETRY_MS, how: How::First };
                    self.handover_stuck(now);
                }
            }
            ReplicaInput::Data { link, bytes } if link == self.link => self.data(now, bytes),
            ReplicaInput::Closed { link, error } if link == self.link => self.closed(now, error),
            ReplicaInput::Inspected { link, incoming_empty, own_keys, guard }
                if link == self.link =>
            {
                self.inspected(now, incoming_empty, own_keys, guard);
            }
            ReplicaInput::LoadStarted { link } if link == self.link => self.load_started(),
            ReplicaInput::LoadFinished { link, stream_db } if link == self.link => {
                self.load_finished(now, stream_db);
            }
            ReplicaInput::ReadAhead { link, waiting: bytes } if link == self.link => {
                if let State::Connected { last_io, waiting, .. } = &mut self.state
                    && std::mem::replace(waiting, bytes) < bytes
                {
                    *last_io = now;
                }
            }
            ReplicaInput::RdbRejected { link, reason } if link == self.link => {
                self.rdb_rejected(now, reason);
            }
            ReplicaInput::DiskFailed { link } if link == self.link => self.disk_failed(now),
            ReplicaInput::ApplyFailed { reason, unsupported } => {
                self.apply_failed(now, reason, unsupported);
            }
            ReplicaInput::AckRequested => {
                self.ack_wanted = matches!(self.state, State::Connected { .. });
            }
            // Late news of an earlier attempt.
            _ => {}
        }
    }

    /// Call it at or after the time that [`ReplicaLink::poll_timeout`] gave. Too early is harmless.
    ///
    /// Source: redis 7.0 `replication.c:replicationCron`.
    pub fn handle_timeout(&mut self, now: MonoMs) {
        self.handover_stuck_late(now);
        self.takeover_timeout(now);
        let limit = self.options.timeout_ms;
        let expired = |last: MonoMs| now.since(last) > limit;
        match &mut self.state {
            State::Connect { at, how } if *at <= now => {
                let how = *how;
                self.connect(now, how);
            }
            State::Connecting { since } if expired(*since) => self.handshake_timeout(now),
            State::Handshake(handshake) if expired(handshake.last_io) => {
                self.handshake_timeout(now);
            }
            State::Transfer(transfer) if expired(transfer.last_io) => {
                self.warning(
                    "Timeout receiving bulk data from MASTER... If the problem persists try to \
                     set the 'repl-timeout' parameter in redis.conf to a larger value.",
                );
                self.sync_failed(now);
            }
            State::Loading { next_newline, .. } if *next_newline <= now => {
                *next_newline = now + NEWLINE_PERIOD_MS;
                self.send(b"\n".to_vec());
            }
            State::Connected { last_io, .. } if expired(*last_io) => {
                self.warning("MASTER timeout: no data nor PING received...");
                self.outputs.push_back(ReplicaOutput::Close { link: self.link });
                self.master_lost(now);
            }
            State::Connected { next_ack, .. } if *next_ack <= now => {
                *next_ack = now + ACK_PERIOD_MS;
                self.ack_wanted = true;
            }
            _ => {}
        }
    }

    /// When `handle_timeout` has to be called next. Every input and every `replicaof…` may change it.
    pub fn poll_timeout(&self) -> Option<MonoMs> {
        let limit = |last: MonoMs| last + self.options.timeout_ms + 1;
        let of_state = match &self.state {
            State::None => None,
            State::Connect { at, .. } => Some(*at),
            State::Connecting { since } => Some(limit(*since)),
            State::Handshake(handshake) => Some(limit(handshake.last_io)),
            State::Transfer(transfer) => Some(limit(transfer.last_io)),
            State::Loading { next_newline, .. } => Some(*next_newline),
            State::Connected { last_io, next_ack, .. } => Some(limit(*last_io).min(*next_ack)),
        };
        [of_state, self.takeover_due(), self.failover.map(|handover| handover.until)]
            .into_iter()
            .flatten()
            .min()
    }

    /// The next thing to do, in order. An ACK is made here, so that one answers all requests that
    /// came before and tells the newest offset.
    pub fn poll_output(&mut self) -> Option<ReplicaOutput> {
        if let Some(output) = self.outputs.pop_front() {
            return Some(output);
        }
        let member = self.member_ack();
        let has_advanced = std::mem::replace(&mut self.member_acked, member) != member
            && member.is_some()
            && self.binding.is_some();
        if std::mem::take(&mut self.ack_wanted) || has_advanced {
            // Masters stop reading at the first pair that they do not know.
            let (incarnation, upto) = member.unzip();
            let pairs = [
                ("ACK", Some(self.log.offset())),
                ("FACK", self.log.synced_stream_offset()),
                ("MEMBER", incarnation),
                ("UPTO", upto),
            ];
            let pairs = pairs.iter().filter_map(|(name, number)| Some((name, (*number)?)));
            let mut bytes = Vec::with_capacity(160);
            resp::push_array_len(&mut bytes, 1 + 2 * pairs.clone().count());
            resp::push_bulk(&mut bytes, b"REPLCONF");
            for (name, number) in pairs {
                resp::push_bulk(&mut bytes, name.as_bytes());
                resp::push_bulk(&mut bytes, number.to_string().as_bytes());
            }
            return Some(ReplicaOutput::Send { link: self.link, bytes });
        }
        self.takeover_output()
    }

    fn notice(&mut self, text: impl Into<String>) {
        self.outputs.push_back(ReplicaOutput::Log(LogLine::notice(text)));
    }

    fn routine(&mut self, routine: stdx::Routine, line: LogLine) {
        self.outputs.push_back(ReplicaOutput::Log(LogLine { routine, ..line }));
    }

    fn warning(&mut self, text: impl Into<String>) {
        self.outputs.push_back(ReplicaOutput::Log(LogLine::warning(text)));
    }

    fn send(&mut self, bytes: Vec<u8>) {
        self.outputs.push_back(ReplicaOutput::Send { link: self.link, bytes });
    }

    fn address(&self) -> String {
        self.master.as_ref().map_or_else(String::new, |m| format_addr(&m.host, i64::from(m.port)))
    }

    /// Starts one attempt.
    fn connect(&mut self, now: MonoMs, how: How) {
        let Some(master) = &self.master else { unreachable!("only a replica connects") };
        let (host, port) = (master.host.clone(), master.port);
        self.link = LinkId(self.link.0 + 1);
        self.state = State::Connecting { since: now };
        let address = self.address();
        self.routine(
            Routine::AtStart,
            LogLine::notice(match how {
                How::First => format!("Connecting to MASTER {address}"),
                How::Again => format!("Reconnecting to MASTER {address}"),
                How::AfterFailure => format!("Reconnecting to MASTER {address} after failure"),
            }),
        );
        self.routine(Routine::AtStart, LogLine::notice("MASTER <-> REPLICA sync started"));
        self.outputs.push_back(ReplicaOutput::Connect { link: self.link, host, port });
    }

    fn connected(&mut self, now: MonoMs) {
        if matches!(self.state, State::Connecting { .. }) {
            self.routine(
                Routine::AtStart,
                LogLine::notice("Non blocking connect for SYNC fired the event."),
            );
            self.become_handshake(now);
        }
    }

    /// Bytes may carry the link through several states at once.
    fn data(&mut self, now: MonoMs, bytes: &[u8]) {
        let link = self.link;
        let mut rest = bytes.to_vec();
        while !rest.is_empty() && self.link == link {
            rest = match &mut self.state {
                State::Handshake(_) => self.handshake_bytes(now, rest),
                State::Transfer(_) => self.transfer_bytes(now, rest),
                State::Loading { early, .. } => {
                    early.extend_from_slice(&rest);
                    return;
                }
                State::Connected { last_io, waiting, .. } => {
                    (*last_io, *waiting) = (now, waiting.saturating_sub(rest.len() as u64));
                    self.read_offset += rest.len() as u64;
                    self.outputs.push_back(ReplicaOutput::Stream { link, bytes: rest });
                    return;
                }
                State::None | State::Connect { .. } | State::Connecting { .. } => return,
            };
        }
    }

    fn closed(&mut self, now: MonoMs, error: &str) {
        match self.state {
            State::Handshake(_) => self.handshake_closed(now, error),
            State::Transfer(_) | State::Loading { .. } => {
                let error = if error.is_empty() { "connection lost" } else { error };
                let what = match &self.state {
                    State::Transfer(t) if t.in_header() => "reading bulk count from MASTER",
                    _ => "trying to sync with MASTER",
                };
                self.warning(format!("I/O error {what}: {error}"));
                self.sync_failed(now);
            }
            State::Connected { .. } => self.master_lost(now),
            State::Connecting { .. } => {
                self.warning(format!("Error condition on socket for SYNC: {error}"));
                self.state = State::Connect { at: now + RETRY_MS, how: How::First };
            }
            State::None | State::Connect { .. } => {}
        }
    }

    /// The stream ended. It is taken up again at once, unless that was of no use lately.
    fn master_lost(&mut self, now: MonoMs) {
        self.warning("Connection with master lost.");
        self.notice("Caching the disconnected master state.");
        self.down_since = Some(now);
        self.note_heard();
        self.ack_wanted = false;
        let was_short = now.since(self.up_since) < SHORT_LINK_MS;
        self.short_links = if was_short { self.short_links.saturating_add(1) } else { 0 };
        if !self.end_takeover(now) && self.short_links <= SHORT_LINKS_MAX {
            return self.connect(now, How::Again);
        }
        self.link = LinkId(self.link.0 + 1);
        self.state = State::Connect { at: now + RETRY_MS, how: How::Again };
    }

    fn note_heard(&mut self) {
        if let State::Connected { last_io, .. } = self.state {
            self.heard = Some(last_io);
        }
    }

    /// Ends whatever the link is doing, on our own wish.
    fn leave_link(&mut self) {
        self.takeover = takeover::Takeover::None;
        self.note_heard();
        match self.state {
            State::None | State::Connect { .. } => {}
            State::Connected { .. } => {
                self.warning("Connection with master lost.");
                self.notice("Caching the disconnected master state.");
                self.outputs.push_back(ReplicaOutput::Close { link: self.link });
            }
            _ => self.outputs.push_back(ReplicaOutput::Close { link: self.link }),
        }
        self.ack_wanted = false;
        self.replacing = false;
        // Nothing of this attempt counts any more.
        self.link = LinkId(self.link.0 + 1);
    }

    /// A full synchronization failed: again, soon.
    fn sync_failed(&mut self, now: MonoMs) {
        self.outputs.push_back(ReplicaOutput::Close { link: self.link });
        self.link = LinkId(self.link.0 + 1);
        self.replacing = false;
        let failed = self.failed_syncs;
        self.failed_syncs = failed.saturating_add(1);
        if failed == 0 {
            return self.connect(now, How::AfterFailure);
        }
        let wait = (SYNC_BACKOFF_MS << (failed - 1).min(8)).min(RETRY_MS);
        self.state = State::Connect { at: now + wait, how: How::AfterFailure };
    }

    /// The stream begins here.
    fn become_connected(&mut self, now: MonoMs, full: bool) {
        assert!(
            matches!(self.state, State::Handshake(_) | State::Loading { .. }),
            "a stream follows an agreement"
        );
        (self.can_continue, self.lost_its_place) = (true, false);
        self.faults.note_synced(now);
        self.up_since = now;
        self.holds_copy = true;
        self.replacing = false;
        self.named = Named::No;
        (self.empty_refused, self.refused) = (0, None);
        (self.failed_syncs, self.disk_backoff) = (0, None);
        self.down_since = None;
        self.read_offset = self.log.offset();
        self.state = State::Connected { last_io: now, waiting: 0, next_ack: now + ACK_PERIOD_MS };
        // The first ACK puts this node online at its master.
        self.ack_wanted = true;
        self.outputs.push_back(ReplicaOutput::StreamBegin { link: self.link, full });
    }
}
