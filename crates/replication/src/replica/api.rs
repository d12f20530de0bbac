//! What goes into the replica's side and what comes out of it. No behaviour.

use stdx::ViewAddrs;

use crate::event::LogLine;
use crate::replid::ReplId;

/// How the error begins with which a master that was told so answers PING and writes. Replicas know it by that: their
/// handshake has no other word for it.
pub const CAME_BACK_EMPTY: &str = "READONLY This master came back empty";

/// One attempt to talk to the master. Events of earlier attempts are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// The directives that this machine needs.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// What `REPLCONF listening-port` tells: `replica-announce-port`, or `port`.
    pub listening_port: u16,
    /// `replica-announce-ip`
    pub announce_ip: Option<String>,
    /// Further addresses (`announce-view`); nothing where views are not used.
    pub views: Option<ViewAddrs>,
    /// `masteruser`
    pub masteruser: Option<String>,
    /// `masterauth`
    pub masterauth: Option<Vec<u8>>,
    /// `group-settings`
    pub group_settings: bool,
    /// `repl-timeout`
    pub timeout_ms: u64,
}

impl Default for ReplicaOptions {
    fn default() -> ReplicaOptions {
        ReplicaOptions {
            listening_port: 6379,
            announce_ip: None,
            views: None,
            masteruser: None,
            masterauth: None,
            group_settings: false,
            timeout_ms: 60_000,
        }
    }
}

/// Where a connection's own end is.
#[derive(Clone, Debug, Default)]
pub struct Place {
    /// Its address.
    pub ip: Option<std::net::IpAddr>,
    /// The default gateways of this machine.
    pub gateways: Vec<std::net::IpAddr>,
}

/// What to do with the empty data set of a master that came back (`empty-master-guard`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// It is refused.
    On,
    /// It is taken over, with a warning.
    Off,
    /// Not known yet: ask again a little later.
    Unknown,
}

/// What happens to the link.
#[derive(Debug)]
pub enum ReplicaInput<'a> {
    /// The connection stands.
    Connected {
        /// Which attempt.
        link: LinkId,
        /// Where this end of it is.
        place: Place,
    },
    /// It could not be made.
    ConnectFailed {
        /// Which attempt.
        link: LinkId,
        /// The operating system's words, such as `Connection refused`.
        error: &'a str,
    },
    /// Bytes came. Feed them only while [`ReplicaLink::wants_read`](crate::ReplicaLink::wants_read), or they are kept in memory.
    Data {
        /// On which attempt's connection.
        link: LinkId,
        /// What came.
        bytes: &'a [u8],
    },
    /// The connection is gone.
    Closed {
        /// Which.
        link: LinkId,
        /// The operating system's words, empty for an orderly end.
        error: &'a str,
    },
    /// The answer to `Inspect`.
    Inspected {
        /// For which attempt.
        link: LinkId,
        /// The RDB has no key.
        incoming_empty: bool,
        /// Keys of this node.
        own_keys: u64,
        /// Whether an empty data set is refused.
        guard: Guard,
    },
    /// The node begins to replace its data set with the incoming one: no way back from here.
    LoadStarted {
        /// For which attempt.
        link: LinkId,
    },
    /// The incoming RDB is loaded whole.
    LoadFinished {
        /// For which attempt.
        link: LinkId,
        /// The RDB's `repl-stream-db`, 0 if it has none. (A record of the stream begins by selecting
        /// its database, except below a replica.)
        stream_db: u32,
    },
    /// The driver holds bytes of the stream that it has not passed on as `Data` yet.
    ReadAhead {
        /// Which attempt.
        link: LinkId,
        /// How many they are now; more than before is a sign of the master's life.
        waiting: u64,
    },
    /// The incoming RDB is damaged, or holds something that this node can't load. This is a fault.
    RdbRejected {
        /// For which attempt.
        link: LinkId,
        /// For INFO and the log.
        reason: &'a str,
    },
    /// The incoming RDB cannot be written to its file. The node's own data is untouched.
    DiskFailed {
        /// For which attempt.
        link: LinkId,
    },
    /// The command or transaction after the log's offset failed, and nothing after it was applied. This is a fault.
    ApplyFailed {
        /// For INFO and the log.
        reason: &'a str,
        /// This node does not support the command. False if the data differs from the master's.
        unsupported: bool,
    },
    /// The node met `REPLCONF GETACK` in the stream.
    AckRequested,
}

/// What the link wants done.
#[derive(Debug, PartialEq)]
pub enum ReplicaOutput {
    /// Open a connection; answer with `Connected` or `ConnectFailed`. Before that, apply or drop all
    /// `Stream` bytes of earlier links: the offset that the handshake tells must not move after it.
    Connect {
        /// The attempt's name.
        link: LinkId,
        /// Host name or address as configured.
        host: String,
        /// Port.
        port: u16,
    },
    /// Send these bytes.
    Send {
        /// On which connection.
        link: LinkId,
        /// What.
        bytes: Vec<u8>,
    },
    /// Close the connection; nothing of it counts any more. Data that was being loaded from it and
    /// is not finished is to be given up.
    Close {
        /// Which.
        link: LinkId,
    },
    /// An RDB follows: prepare a sink. Whoever loads it while it comes in says `LoadStarted` when the
    /// node's own data go: at once, or when the last byte is there.
    RdbBegin {
        /// On which connection.
        link: LinkId,
        /// Its length; `None` if it is sent while it is made.
        length: Option<u64>,
        /// The id and offset that the data will have; `None` after a plain SYNC.
        replid: Option<ReplId>,
        /// See `replid`.
        offset: u64,
    },
    /// The master offers the stream beside the data: open a second connection to the same address, say `hello`, whose
    /// `replies` answers are lines, then `ask`. What follows the answer `+CONTINUE` is the stream from the data's
    /// offset on. Keep it until the data are loaded, and give it as `Data` behind `LoadFinished`: the link goes on over
    /// this connection. If it fails, the first one does, or the next attempt.
    Beside {
        /// The attempt to which it belongs.
        link: LinkId,
        /// Host name or address as configured.
        host: String,
        /// Port.
        port: u16,
        /// Commands.
        hello: Vec<u8>,
        /// How many they are.
        replies: usize,
        /// PSYNC.
        ask: Vec<u8>,
    },
    /// A piece of the RDB.
    RdbBytes {
        /// On which connection.
        link: LinkId,
        /// The bytes.
        bytes: Vec<u8>,
    },
    /// The RDB is complete, and may be that of a master that came back empty: look whether it has
    /// a key, without touching the node's own, and say `Inspected`.
    Inspect {
        /// On which connection.
        link: LinkId,
    },
    /// The RDB is complete: load it (or finish loading), then say `LoadFinished`.
    RdbEnd {
        /// On which connection.
        link: LinkId,
    },
    /// The stream begins: decode with a fresh decoder.
    StreamBegin {
        /// On which connection.
        link: LinkId,
        /// True after a full synchronization: the RDB tells the selected database. False: as before.
        full: bool,
    },
    /// Bytes of the stream, to be applied in order.
    Stream {
        /// On which connection.
        link: LinkId,
        /// The bytes, cut anywhere.
        bytes: Vec<u8>,
    },
    /// The history changed: tell the own replicas (`MasterInput::DropReplicas`).
    DropReplicas,
    /// The target of a FAILOVER has taken over.
    FailoverDone,
    /// The wait that [`ReplicaLink::stop_master`](super::ReplicaLink::stop_master) began is over.
    Drained,
    /// It has not: take the role of master again (`ReplicaLink::hand_over_aborted`).
    FailoverFailed {
        /// Why, for the log.
        why: &'static str,
    },
    /// A line for the log.
    Log(LogLine),
}

/// ROLE's word for the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// This node is a master.
    None,
    /// To be connected.
    Connect,
    /// Being connected.
    Connecting,
    /// Talking before the data.
    Handshake,
    /// Getting or loading the RDB.
    Sync,
    /// Following the stream.
    Connected,
}

impl LinkState {
    /// As ROLE prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            LinkState::None => "none",
            LinkState::Connect => "connect",
            LinkState::Connecting => "connecting",
            LinkState::Handshake => "handshake",
            LinkState::Sync => "sync",
            LinkState::Connected => "connected",
        }
    }
}

/// How far the RDB of a full synchronization has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncProgress {
    /// 0 if unknown.
    pub total_bytes: u64,
    /// Received.
    pub read_bytes: u64,
    /// Age of the last byte.
    pub last_io_seconds_ago: u64,
}

/// The link as INFO shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkStatus {
    /// `master_host`
    pub host: String,
    /// `master_port`
    pub port: u16,
    /// ROLE's state; `master_link_status` is up when connected.
    pub state: LinkState,
    /// `master_last_io_seconds_ago`, −1 if not connected.
    pub last_io_seconds_ago: i64,
    /// Present while an RDB comes in.
    pub sync: Option<SyncProgress>,
    /// `slave_read_repl_offset`
    pub read_offset: u64,
    /// `master_stream_waiting_bytes`, see [`ReplicaInput::ReadAhead`].
    pub waiting_bytes: u64,
    /// `slave_repl_offset`
    pub applied_offset: u64,
    /// `master_link_down_since_seconds`, −1 if never up with this master; `None` while up.
    pub down_since_seconds: Option<i64>,
    /// How often the empty data set of a master that came back was refused since the last sync.
    pub empty_refused: u64,
    /// This node has data that the master lacks, and waits for somebody who decides whose count.
    pub held_back: bool,
    /// The node at the master's address is not the expected one.
    pub refuses_stranger: bool,
    /// `replica_fault`, see [`ReplicaLink::fault`](crate::ReplicaLink::fault).
    pub is_faulted: bool,
    /// `replica_fault_retry_seconds`: time until the next sync, 0 during an attempt.
    pub fault_retry_seconds: u64,
    /// `replica_fault_count`: faults since the process started.
    pub fault_count: u64,
    /// `replica_fault_reason`: the reason of the latest one.
    pub last_fault: String,
}

/// Who the master is that a node is to follow. The guard against an empty one goes by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    /// One that somebody has named on purpose: whatever it has is what was wanted.
    Named,
    /// The same, and the data here are not its data: nothing to take its place with, until it has sent its own.
    Foreign,
    /// One that has taken the last one's place in a cluster.
    Heir,
    /// The last one, perhaps at another address.
    Same,
}

/// What a REPLICAOF did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaOfOutcome {
    /// `+OK`
    Started,
    /// `+OK Already connected to specified master`
    AlreadyConnected,
}

/// The capability by which a replica asks for a [`role::Introduction`], which then follows the `+OK`.
pub const IDENTITY_CAPA: &str = "redoubt-identity";
