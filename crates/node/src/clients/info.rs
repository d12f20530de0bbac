//! The shared state of a connection: what CLIENT LIST shows, and the flags that other threads read.
//!
//! The owning worker keeps [`crate::Session`]; this part is shared, and written so rarely or so
//! cheaply (relaxed stores) that a command does not feel it.

use crate::base::lock;
use keyspace::WatchFlag;
use resp::Protocol;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed,
};
use std::sync::{Arc, Mutex};

bitflags::bitflags! {
    /// How a connection tracks; all bits clear if it does not.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Track: u32 {
        /// CLIENT TRACKING ON.
        const ON = 1;
        /// By prefixes.
        const BCAST = 1 << 1;
        /// Only reads after CLIENT CACHING YES.
        const OPTIN = 1 << 2;
        /// All reads but those after CLIENT CACHING NO.
        const OPTOUT = 1 << 3;
        /// Not told of its own changes.
        const NOLOOP = 1 << 4;
        /// The connection that messages are redirected to is gone.
        const BROKEN = 1 << 5;
    }
}

/// Bytes of a connection beside its buffers, about: the worker's part, this one, tables.
const CLIENT_BYTES: u64 = 2048;
/// Size of Redis's fixed output buffer, and of the blocks behind it.
const FIXED_BYTES: u64 = 16 * 1024;

/// A connection's buffers in the terms of CLIENT LIST.
struct Buffers {
    input_free: u64,
    fixed_size: u64,
    fixed_used: u64,
    list_len: u64,
    list_bytes: u64,
}

/// What a connection is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// An ordinary client.
    Normal,
    /// A replica that follows us.
    Replica,
    /// Our master.
    Master,
    /// Subscribed to channels.
    Pubsub,
}

/// Names that a connection gave itself.
#[derive(Clone, Debug, Default)]
pub struct ClientNames {
    /// CLIENT SETNAME.
    pub name: String,
    /// CLIENT SETINFO LIB-NAME.
    pub lib_name: String,
    /// CLIENT SETINFO LIB-VER.
    pub lib_ver: String,
    /// ACL user.
    pub user: Vec<u8>,
    /// That user's rights.
    pub(crate) login: Option<Arc<crate::clients::user::UserCell>>,
    /// The hash of the password that it has logged in with.
    pub(crate) password_hash: Option<String>,
    /// The view that it last asked for with a master's name (`mymaster@outside`).
    pub named_view: Option<String>,
    /// The flag of the keys that it watches.
    pub watch: Option<Arc<WatchFlag>>,
}

/// The shared part of a connection.
#[derive(Debug)]
pub struct ClientInfo {
    /// Its number, never used again.
    pub id: u64,
    /// See [`ClientInfo::public_id`].
    pub(super) public_id: AtomicU64,
    /// Index of the worker that owns it.
    worker: AtomicUsize,
    /// Peer's address, `ip:port`, or the socket's path with `:0`.
    pub addr: String,
    /// The router's address, if `addr` is that of a client behind it.
    pub via: Option<String>,
    /// Its router is believed about the client's address and ID.
    pub is_vouched_for: bool,
    /// That router is a machine's, so it is believed about the client's certificate too.
    pub has_machine_router: bool,
    /// The ID by which its router has introduced itself, or else [`replay::UNNAMED`].
    pub router_id: u64,
    /// When its router's trunk last had input, monotonic milliseconds.
    pub router_heard_at: Option<Arc<AtomicU64>>,
    /// Our own address.
    pub laddr: String,
    /// File descriptor, for people only.
    pub fd: i32,
    /// Time of the connection, monotonic milliseconds.
    pub created: u64,
    /// For how many milliseconds it had been connected to its router by then.
    earlier_ms: AtomicU64,
    /// Names.
    pub names: Mutex<ClientNames>,
    /// Last time that it sent something, monotonic milliseconds.
    pub last_active: AtomicU64,
    /// Database.
    pub db: AtomicU32,
    /// Index of the last command in the registry, `u32::MAX` for none.
    pub last_command: AtomicU32,
    /// RESP version, 2 or 3.
    pub resp: AtomicU32,
    /// Channels subscribed to.
    pub subs: AtomicU32,
    /// Patterns subscribed to.
    pub psubs: AtomicU32,
    /// Shard channels subscribed to.
    pub ssubs: AtomicU32,
    /// Commands queued by MULTI, -1 outside.
    pub multi: AtomicI64,
    /// Bytes of queued commands.
    pub multi_mem: AtomicU64,
    /// Bytes of watched keys, subscriptions and tracked prefixes.
    pub names_mem: AtomicU64,
    /// Bytes of arguments that wait: of a blocked or held command.
    pub argv_mem: AtomicU64,
    /// Bytes waiting in the query buffer.
    pub qbuf: AtomicU64,
    /// Bytes waiting to be sent.
    pub omem: AtomicU64,
    /// Bytes of the query buffer when they were last accounted.
    pub input_bytes: AtomicU64,
    /// Bytes of the output buffer when they were last accounted.
    pub output_bytes: AtomicU64,
    /// Most bytes that waited to be sent in the last seconds.
    pub output_peak: AtomicU64,
    /// Its part of the sum of all connections' memory.
    pub(crate) accounted: AtomicU64,
    pub(super) counted: super::census::Counted,
    /// Blocked by a command.
    pub blocked: AtomicBool,
    /// CLIENT PAUSE, or something like it, holds its command back.
    pub held: AtomicBool,
    /// It has said QUIT: nobody reads what it is sent.
    pub has_quit: AtomicBool,
    /// Keys that it watches.
    pub watching: AtomicU32,
    /// MONITOR.
    pub monitor: AtomicBool,
    /// CLIENT NO-EVICT.
    pub no_evict: AtomicBool,
    /// CLIENT MAINT_NOTIFICATIONS, and that without an address.
    pub maint: AtomicBool,
    /// See `maint`.
    pub maint_no_endpoint: AtomicBool,
    /// CLIENT NO-TOUCH.
    pub no_touch: AtomicBool,
    /// CLIENT CAPA redirect.
    pub capa_redirect: AtomicBool,
    /// `HELLO 2 ROUTER`: the peer replays refused commands at the new master.
    pub is_router: AtomicBool,
    /// A replica or follower without JSON documents and Bloom filters.
    pub(crate) is_older: AtomicBool,
    /// Its part in exactly-once replay.
    pub router: replay::RouterMarks,
    /// Its part in the router's databases on a cluster.
    pub databases: super::databases::DatabaseMarks,
    /// Bytes that it has sent.
    pub net_in: AtomicU64,
    /// Bytes that were queued for it.
    pub net_out: AtomicU64,
    /// Commands that it has run, those of its scripts included.
    pub commands: AtomicU64,
    /// How it tracks keys, the bits of [`Track`].
    pub tracking: AtomicU32,
    /// Public ID of the connection that gets its invalidations, 0 for itself.
    pub redirect: AtomicU64,
    /// Connected by a unix socket.
    pub unix: bool,
    /// READONLY: it reads what a replica has.
    pub readonly: AtomicBool,
    /// A replica that follows us.
    pub replica: AtomicBool,
    /// A backup follower: its link says nothing about the group.
    pub follower: AtomicBool,
    /// Our master's link.
    pub master: AtomicBool,
    /// A sentinel speaks through it: it has asked for an opinion, or listens to hellos.
    pub sentinel: AtomicBool,
    /// To be closed.
    pub killed: AtomicBool,
}

impl ClientInfo {
    /// How long it has been connected, to this node or to its router.
    pub fn age_secs(&self, now: u64) -> u64 {
        (now.saturating_sub(self.created) + self.earlier_ms.load(Relaxed)) / 1000
    }

    /// Takes its router's word for its age. That cannot make it younger than this connection.
    pub(crate) fn set_age(&self, now: u64, ms: u64) {
        self.earlier_ms.store(ms.saturating_sub(now.saturating_sub(self.created)), Relaxed);
    }

    /// A fresh connection.
    pub fn new(
        id: u64,
        worker: usize,
        addr: String,
        laddr: String,
        fd: i32,
        unix: bool,
        now: u64,
    ) -> ClientInfo {
        ClientInfo {
            id,
            worker: AtomicUsize::new(worker),
            addr,
            via: None,
            is_vouched_for: false,
            has_machine_router: false,
            router_id: replay::UNNAMED,
            router_heard_at: None,
            public_id: AtomicU64::new(id),
            laddr,
            fd,
            created: now,
            earlier_ms: AtomicU64::new(0),
            names: Mutex::new(ClientNames { user: b"default".to_vec(), ..ClientNames::default() }),
            last_active: AtomicU64::new(now),
            db: AtomicU32::new(0),
            last_command: AtomicU32::new(u32::MAX),
            resp: AtomicU32::new(2),
            subs: AtomicU32::new(0),
            psubs: AtomicU32::new(0),
            ssubs: AtomicU32::new(0),
            multi: AtomicI64::new(-1),
            multi_mem: AtomicU64::new(0),
            names_mem: AtomicU64::new(0),
            argv_mem: AtomicU64::new(0),
            qbuf: AtomicU64::new(0),
            omem: AtomicU64::new(0),
            input_bytes: AtomicU64::new(0),
            output_bytes: AtomicU64::new(0),
            output_peak: AtomicU64::new(0),
            accounted: AtomicU64::new(0),
            counted: Default::default(),
            blocked: AtomicBool::new(false),
            held: AtomicBool::new(false),
            has_quit: AtomicBool::new(false),
            watching: AtomicU32::new(0),
            monitor: AtomicBool::new(false),
            no_evict: AtomicBool::new(false),
            maint: AtomicBool::new(false),
            maint_no_endpoint: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            capa_redirect: AtomicBool::new(false),
            is_router: AtomicBool::new(false),
            is_older: AtomicBool::new(false),
            router: Default::default(),
            databases: Default::default(),
            net_in: AtomicU64::new(0),
            net_out: AtomicU64::new(0),
            commands: AtomicU64::new(0),
            tracking: AtomicU32::new(0),
            redirect: AtomicU64::new(0),
            unix,
            readonly: AtomicBool::new(false),
            replica: AtomicBool::new(false),
            follower: AtomicBool::new(false),
            master: AtomicBool::new(false),
            sentinel: AtomicBool::new(false),
            killed: AtomicBool::new(false),
        }
    }

    /// The address that has connected to this node. Unlike `addr`, it tells whether the connection is local.
    pub fn peer(&self) -> &str {
        self.via.as_deref().unwrap_or(&self.addr)
    }

    /// Index of the worker that owns it.
    pub fn worker(&self) -> usize {
        self.worker.load(Relaxed)
    }

    /// Another worker owns it from now on. Messages that are on their way to the old one are sent on
    /// by that one.
    pub fn set_worker(&self, worker: usize) {
        self.worker.store(worker, Relaxed);
    }

    /// What it is used for.
    pub fn kind(&self) -> ClientKind {
        if self.master.load(Relaxed) {
            ClientKind::Master
        } else if self.replica.load(Relaxed) && !self.monitor.load(Relaxed) {
            ClientKind::Replica
        } else if self.is_subscribed() || self.databases.has_events() {
            ClientKind::Pubsub
        } else {
            ClientKind::Normal
        }
    }

    /// Subscribed to anything.
    pub fn is_subscribed(&self) -> bool {
        [&self.subs, &self.psubs, &self.ssubs].iter().any(|count| count.load(Relaxed) > 0)
    }

    /// How it tracks keys.
    #[inline]
    pub fn track(&self) -> Track {
        Track::from_bits_truncate(self.tracking.load(Relaxed))
    }

    /// The protocol version.
    pub fn protocol(&self) -> Protocol {
        if self.resp.load(Relaxed) == 3 { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    /// Bytes of everything that it holds (`tot-mem`).
    /// Source: redis 7.2 `networking.c:getClientMemoryUsage`.
    pub fn memory(&self) -> u64 {
        let input = self.input_bytes.load(Relaxed).max(self.qbuf.load(Relaxed));
        let output = self.output_bytes.load(Relaxed).max(self.omem.load(Relaxed));
        let rest = [&self.argv_mem, &self.multi_mem, &self.names_mem];
        CLIENT_BYTES + input + output + rest.iter().map(|part| part.load(Relaxed)).sum::<u64>()
    }

    /// The buffers in Redis's terms: what waits to be sent is in a fixed buffer first, then in a
    /// list of blocks. Here it is one piece, whose memory counts in the same way.
    fn buffers(&self) -> Buffers {
        let (waiting, size) = (self.omem.load(Relaxed), self.output_bytes.load(Relaxed));
        let size = size.max(waiting);
        let beyond = waiting.saturating_sub(FIXED_BYTES);
        Buffers {
            input_free: self.input_bytes.load(Relaxed).saturating_sub(self.qbuf.load(Relaxed)),
            fixed_size: size.min(FIXED_BYTES),
            fixed_used: waiting.min(FIXED_BYTES),
            list_len: beyond.div_ceil(FIXED_BYTES),
            list_bytes: if beyond == 0 { 0 } else { size - FIXED_BYTES },
        }
    }

    /// The database that its client has selected.
    pub(crate) fn database(&self) -> u32 {
        self.databases.pinned().map_or(self.db.load(Relaxed), |it| it.number().into())
    }

    /// The letters of `flags=`.
    pub(crate) fn flags(&self, names: &ClientNames) -> String {
        let mut flags = String::new();
        let track = self.track();
        for (set, letter) in [
            (self.replica.load(Relaxed) && self.monitor.load(Relaxed), 'O'),
            (self.replica.load(Relaxed) && !self.monitor.load(Relaxed), 'S'),
            (self.monitor.load(Relaxed) && !self.replica.load(Relaxed), 'O'),
            (self.master.load(Relaxed), 'M'),
            (self.kind() == ClientKind::Pubsub, 'P'),
            (self.multi.load(Relaxed) >= 0, 'x'),
            (self.blocked.load(Relaxed) || self.held.load(Relaxed), 'b'),
            (track.contains(Track::ON), 't'),
            (track.contains(Track::BROKEN), 'R'),
            (track.contains(Track::BCAST), 'B'),
            (names.watch.as_ref().is_some_and(|watch| watch.is_set()), 'd'),
            (self.unix, 'U'),
            (self.readonly.load(Relaxed), 'r'),
            (self.no_evict.load(Relaxed), 'e'),
            (self.no_touch.load(Relaxed), 'T'),
        ] {
            if set {
                flags.push(letter);
            }
        }
        if flags.is_empty() {
            flags.push('N');
        }
        flags
    }

    /// Its line in CLIENT LIST. Source: redis 7.2 `networking.c:catClientInfoString`.
    pub fn line(&self, now: u64, command: &str) -> String {
        self.line_running(now, command, 0)
    }

    /// The same for a connection whose own request, of so many bytes, is being run: it still lies in the query buffer.
    pub(crate) fn line_running(&self, now: u64, command: &str, request: u64) -> String {
        let names = lock(&self.names).clone();
        let flags = self.flags(&names);
        let redirect = match self.track().contains(Track::ON) {
            true => self.redirect.load(Relaxed) as i64,
            false => -1,
        };
        let (buffers, user) = (self.buffers(), String::from_utf8_lossy(&names.user));
        // The client's own names are checked when it sets them. An address may be a socket's path.
        let [addr, laddr, user] =
            [&*self.addr, &*self.laddr, &*user].map(|it| stdx::within_line(it, &[' ']));
        format!(
            "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={} psub={} ssub={} \
             multi={} watch={} qbuf={} qbuf-free={} argv-mem={} multi-mem={} rbs={} rbp={} obl={} oll={} omem={} \
             tot-mem={} events={} cmd={} user={} redir={} resp={} lib-name={} lib-ver={} \
             tot-net-in={} tot-net-out={} tot-cmds={}{}",
            self.public_id(),
            addr,
            laddr,
            self.fd,
            names.name,
            self.age_secs(now),
            now.saturating_sub(self.last_active.load(Relaxed)) / 1000,
            flags,
            self.database(),
            self.subs.load(Relaxed),
            self.psubs.load(Relaxed),
            self.ssubs.load(Relaxed),
            self.multi.load(Relaxed),
            self.watching.load(Relaxed),
            self.qbuf.load(Relaxed) + request,
            buffers.input_free,
            self.argv_mem.load(Relaxed),
            self.multi_mem.load(Relaxed),
            buffers.fixed_size,
            self.output_peak.load(Relaxed).min(FIXED_BYTES),
            buffers.fixed_used,
            buffers.list_len,
            buffers.list_bytes,
            self.memory(),
            if self.omem.load(Relaxed) > 0 { "rw" } else { "r" },
            command,
            user,
            redirect,
            self.resp.load(Relaxed),
            names.lib_name,
            names.lib_ver,
            self.net_in.load(Relaxed),
            self.net_out.load(Relaxed),
            self.commands.load(Relaxed),
            self.capa_field(),
        )
    }

    /// The letters of `capa=` in CLIENT LIST, which only clients that said something have: for all others
    /// the line is Redis's.
    pub(crate) fn capa_field(&self) -> &'static str {
        if self.capa_redirect.load(Relaxed) { " capa=r" } else { "" }
    }

    /// Whether this connection to a data node is a sentinel's: it has such a name, and its user may change roles.
    pub fn is_sentinel(&self) -> bool {
        let names = lock(&self.names);
        let name = &names.name;
        name.starts_with("sentinel-")
            && (name.ends_with("-cmd") || name.ends_with("-pubsub"))
            && names.login.as_ref().is_some_and(|user| user.may_change_roles())
    }
}
