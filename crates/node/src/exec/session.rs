//! One connection's state, owned by its worker.

use crate::clients::info::ClientInfo;
use crate::exec::connection::State;
use crate::exec::registry::CommandRef;
use crate::messages::pubsub::{Event, Topic};
use crate::routed::session::RoutedSession;
use crate::{Access, Track, Tracking, UserCell, registry};
use keyspace::WatchFlag;
use replication::Position;
use resp::{OwnedArgs, Protocol, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Bytes that a name in one of a connection's sets takes beside its own, about: in the set, and in
/// the table of those who want to hear of it.
pub(crate) const NAME_BYTES: usize = 64;

/// Commands queued since MULTI.
#[derive(Default)]
pub struct Multi {
    /// In order.
    pub queue: Vec<(CommandRef, OwnedArgs)>,
    /// Bytes of their arguments.
    pub bytes: usize,
    /// A command was refused: EXEC will refuse the transaction.
    pub aborted: bool,
    /// The database that the last queued SELECT names.
    pub db: Option<usize>,
}

/// Bytes that a queued command takes beside its arguments, about.
const QUEUED_BYTES: usize = 64;

impl Multi {
    /// Queues a command.
    pub(crate) fn push(&mut self, command: CommandRef, args: &resp::Args<'_>) {
        self.bytes += args.iter().map(<[u8]>::len).sum::<usize>() + QUEUED_BYTES;
        if command.spec.name == "select" {
            self.db = stdx::parse_u64(args.at(1)).map(|db| db as usize).or(self.db);
        }
        self.queue.push((command, args.to_owned_args()));
    }
}

/// Keys watched, and the flag that a change of them sets.
#[derive(Default)]
pub struct Watch {
    /// Set when one of the keys has changed.
    pub flag: Arc<WatchFlag>,
    /// The keys, by database.
    pub keys: BTreeMap<usize, BTreeSet<Vec<u8>>>,
    /// Bytes of the keys.
    pub bytes: usize,
    /// Keeps the slot of a router's database on this node.
    pub(crate) claim: Option<crate::routed::watches::Claim>,
}

impl Watch {
    /// The keys, each with its database.
    pub fn all(&self) -> impl Iterator<Item = (usize, &[u8])> {
        self.keys.iter().flat_map(|(db, keys)| keys.iter().map(move |key| (*db, key.as_slice())))
    }
}

/// Which replies are sent (CLIENT REPLY).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// Not the next command's.
    SkipNext,
    /// Not this command's.
    Skip,
}

/// What a replica's REPLCONF commands have settled.
#[derive(Default)]
pub(crate) struct Handshake {
    /// It has asked for the table of routers' sessions.
    pub lacks_table: bool,
    /// It can take JSON documents and Bloom filters.
    pub takes_module_types: bool,
    /// It has announced [`replication::PREFIX_FLUSH_CAPA`].
    pub takes_prefix_flush: bool,
    /// The stamp of the group's settings that it was sent.
    pub greeted_with: Option<settings::Stamp>,
}

/// Who sends a session's commands. Only a client's commands are checked for rights, limits, the role and the slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Client,
    /// The replication stream.
    Master,
    /// The AOF, while it is loaded.
    File,
    /// The source of a slot migration. Its commands are logged like a client's.
    Import,
}

impl Caller {
    #[inline]
    pub fn is_client(self) -> bool {
        self == Caller::Client
    }

    /// Whether the commands come from this shard's own log, so that their effects are not logged again.
    #[inline]
    pub fn is_replay(self) -> bool {
        matches!(self, Caller::Master | Caller::File)
    }
}

/// One connection's state.
pub struct Session {
    /// The shared part.
    pub info: Arc<ClientInfo>,
    pub(crate) caller: Caller,
    /// Database.
    pub db: usize,
    /// RESP version.
    pub protocol: Protocol,
    /// Whose connection it is.
    pub user: Arc<UserCell>,
    /// True once it has logged in, or needs not to; see [`crate::Session::must_authenticate`].
    pub authenticated: bool,
    /// Present if it came beyond the limits for clients.
    pub reservation: Option<Box<crate::clients::reserved::Reservation>>,
    /// MULTI in progress.
    pub multi: Option<Multi>,
    /// WATCH in force.
    pub watch: Option<Watch>,
    /// Channels subscribed to.
    pub channels: BTreeSet<Vec<u8>>,
    /// Patterns subscribed to.
    pub patterns: BTreeSet<Vec<u8>>,
    /// Shard channels subscribed to.
    pub shards: BTreeSet<Vec<u8>>,
    /// Empty unless it is a router's connection.
    pub routed: RoutedSession,
    /// The slot at which the running FLUSHDB goes on; 0 if none is unfinished.
    pub(crate) flush_slot: u16,
    /// Bytes of all names subscribed to.
    pub topic_bytes: usize,
    /// Bytes that the connection holds beside its buffers.
    pub held_bytes: usize,
    /// CLIENT REPLY.
    pub reply_mode: ReplyMode,
    /// Log position of the connection's last write, for WAIT.
    pub last_write: Position,
    /// In sync mode, what the reply to its blocking command will wait for.
    pub(crate) copies: replication::commit::Copies,
    /// Changed by [`Session::enter`].
    pub(crate) state: State,
    /// Bytes that precede the reply of the command that runs: messages of others that end with a subscription.
    pub pushes: Vec<u8>,
    /// Bytes that follow the reply of the command that runs: messages to itself, invalidations of keys that it
    /// changed. Source: redis 7.2 `server.c:afterCommand`; 7.0 sent messages before the reply.
    pub after: Vec<u8>,
    /// CLIENT CACHING was said: it counts for the next command.
    pub caching: bool,
    /// ASKING was said: it counts for the next command, or transaction.
    pub asking: bool,

    /// A FAILOVER that no sentinel led has held it: its writes are held on, to be run by the new master.
    pub is_forwarded: bool,
    /// The size of the reply to its last `HELLO 2 PROVE`.
    pub proof_bytes: u64,
    /// Prefixes of keys that are tracked in BCAST mode.
    pub prefixes: BTreeSet<Vec<u8>>,
    /// CLIENT CAPA, HELLO … said by a replica: REPLCONF in progress.
    pub is_replica: bool,
    /// MONITOR.
    pub is_monitor: bool,
    /// What became of the keys that MIGRATE has sent: for its second run.
    pub arrived: Option<Box<crate::exec::key_migration::Arrived>>,
    /// Monitors have seen the current request, which was then put off.
    pub(crate) was_monitored: bool,
    /// What the first half of a long SORT has left.
    pub(crate) half_sorted: Option<Box<crate::exec::HalfSorted>>,
    /// What it has announced as a replica.
    pub(crate) handshake: Handshake,
    /// The password of a login that [`crate::Node::confirm_login`] has yet to check; empty before any login.
    pub(crate) early_password: Option<Box<[u8]>>,
    /// The user that the client's verified certificate names.
    pub(crate) certificate_name: Option<Box<[u8]>>,
}

impl Session {
    /// Whether it waits for messages, itself or for a router's client.
    pub fn listens(&self) -> bool {
        self.subscriptions() > 0 || self.routed.listens()
    }

    /// Who sent CLIENT KILL may have its answer already: nothing more is run, but for the second half of a MIGRATE.
    #[inline]
    pub(crate) fn is_killed(&self) -> bool {
        self.info.killed.load(Relaxed) && self.arrived.is_none()
    }

    /// True if the keys that the present command reads are remembered for CLIENT TRACKING.
    #[inline]
    pub(crate) fn tracks_reads(&self) -> bool {
        let mode = self.info.track();
        mode.contains(Track::ON)
            && !mode.contains(Track::BCAST)
            && (!mode.contains(Track::OPTIN) || self.caching)
            && !(mode.contains(Track::OPTOUT) && self.caching)
    }

    /// CLIENT REPLY says that the present command gets no answer.
    pub(crate) fn is_silenced(&self) -> bool {
        matches!(self.reply_mode, ReplyMode::Off | ReplyMode::Skip)
    }

    /// A fresh connection of the user `default`.
    pub fn new(info: Arc<ClientInfo>, access: &Access) -> Session {
        crate::lock(&info.names).login = Some(access.default_user());
        Session::of_user(info, access.default_user(), access.is_open())
    }

    /// A session that needs no login, for a caller that is no client.
    pub(crate) fn of_caller(caller: Caller, info: ClientInfo, access: &Access) -> Session {
        info.master.store(caller.is_replay(), Relaxed);
        info.recount();
        Session { caller, authenticated: true, ..Session::new(info.into(), access) }
    }

    /// A fresh session of the same connection and user.
    pub fn stand_in(&self) -> Session {
        let (info, user) = (Arc::clone(&self.info), Arc::clone(&self.user));
        Session {
            caller: self.caller,
            db: self.db,
            early_password: self.early_password.clone(),
            certificate_name: self.certificate_name.clone(),
            ..Session::of_user(info, user, self.authenticated)
        }
    }

    fn of_user(info: Arc<ClientInfo>, user: Arc<UserCell>, authenticated: bool) -> Session {
        Session {
            info,
            caller: Caller::Client,
            db: 0,
            protocol: Protocol::Resp2,
            user,
            authenticated,
            reservation: None,
            multi: None,
            watch: None,
            channels: BTreeSet::new(),
            patterns: BTreeSet::new(),
            shards: BTreeSet::new(),
            routed: RoutedSession::default(),
            flush_slot: 0,
            topic_bytes: 0,
            held_bytes: 0,
            reply_mode: ReplyMode::On,
            last_write: Position::START,
            copies: Default::default(),
            state: State::Ready,
            pushes: Vec::new(),
            after: Vec::new(),
            caching: false,
            asking: false,

            is_forwarded: false,
            proof_bytes: 0,
            prefixes: BTreeSet::new(),
            is_replica: false,
            is_monitor: false,
            arrived: None,
            was_monitored: false,
            half_sorted: None,
            handshake: Handshake::default(),
            early_password: Some(Box::default()),
            certificate_name: None,
        }
    }

    /// Its number.
    pub fn id(&self) -> u64 {
        self.info.id
    }

    /// Everything subscribed to.
    pub fn subscriptions(&self) -> usize {
        self.channels.len() + self.patterns.len() + self.shards.len()
    }

    /// The names of one kind that are subscribed to.
    pub fn topics(&self, topic: Topic) -> &BTreeSet<Vec<u8>> {
        match topic {
            Topic::Channel => &self.channels,
            Topic::Pattern => &self.patterns,
            Topic::Shard => &self.shards,
        }
    }

    fn topics_mut(&mut self, topic: Topic) -> &mut BTreeSet<Vec<u8>> {
        match topic {
            Topic::Channel => &mut self.channels,
            Topic::Pattern => &mut self.patterns,
            Topic::Shard => &mut self.shards,
        }
    }

    /// Adds a name; false if it was there.
    pub fn add_topic(&mut self, topic: Topic, name: &[u8]) -> bool {
        let new = self.topics_mut(topic).insert(name.to_vec());
        self.topic_bytes += if new { name.len() + NAME_BYTES } else { 0 };
        new
    }

    /// Takes a name out; false if it was not there.
    pub fn remove_topic(&mut self, topic: Topic, name: &[u8]) -> bool {
        let had = self.topics_mut(topic).remove(name);
        self.topic_bytes -= if had { name.len() + NAME_BYTES } else { 0 };
        had
    }

    /// Takes all names of one kind out.
    pub fn take_topics(&mut self, topic: Topic) -> BTreeSet<Vec<u8>> {
        let names = std::mem::take(self.topics_mut(topic));
        self.topic_bytes -= names.iter().map(|name| name.len() + NAME_BYTES).sum::<usize>();
        names
    }

    /// Changes the database.
    pub fn select(&mut self, db: usize) {
        self.db = db;
        self.info.db.store(db as u32, Relaxed);
    }

    /// Changes the RESP version.
    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.info.resp.store(if protocol == Protocol::Resp3 { 3 } else { 2 }, Relaxed);
    }

    /// Shows the state of MULTI and WATCH and the subscriptions to CLIENT LIST.
    pub fn publish_state(&mut self) {
        let multi_bytes = self.multi.as_ref().map_or(0, |multi| multi.bytes);
        let watch_bytes = self.watch.as_ref().map_or(0, |watch| watch.bytes);
        let prefix_bytes: usize = self.prefixes.iter().map(|name| name.len() + NAME_BYTES).sum();
        let names_bytes = watch_bytes + self.topic_bytes + prefix_bytes;
        self.held_bytes = multi_bytes + names_bytes;
        self.info.multi_mem.store(multi_bytes as u64, Relaxed);
        self.info.names_mem.store(names_bytes as u64, Relaxed);
        let multi = self.multi.as_ref().map_or(-1, |multi| multi.queue.len() as i64);
        self.info.multi.store(multi, Relaxed);
        let watched = |watch: &Watch| watch.keys.values().map(BTreeSet::len).sum::<usize>();
        self.info.watching.store(self.watch.as_ref().map_or(0, watched) as u32, Relaxed);
        self.info.subs.store(self.channels.len() as u32, Relaxed);
        self.info.psubs.store(self.patterns.len() as u32, Relaxed);
        self.info.ssubs.store(self.shards.len() as u32, Relaxed);
        self.info.recount();
    }

    /// CLIENT TRACKING OFF
    pub(crate) fn stop_tracking(&mut self, tracking: &Tracking) {
        self.caching = false;
        tracking.disable(&self.info, &mut self.prefixes);
    }

    /// Writes a message as this connection hears it, once for each subscription that matches and `counts`.
    pub(crate) fn encode_event(
        &self,
        event: &Event<'_>,
        counts: impl Fn(Topic, &[u8]) -> bool,
        reply: &mut Reply,
    ) {
        let topic = if event.shard { Topic::Shard } else { Topic::Channel };
        if self.topics(topic).contains(event.channel) && counts(topic, event.channel) {
            event.encode(None, reply);
        }
        for pattern in self.patterns.iter().filter(|_| !event.shard) {
            if stdx::glob_match(pattern, event.channel, false) && counts(Topic::Pattern, pattern) {
                event.encode(Some(pattern), reply);
            }
        }
    }

    /// The command that the connection has run last.
    #[inline]
    pub fn last_command(&self) -> Option<CommandRef> {
        registry().by_index.get(self.info.last_command.load(Relaxed) as usize).copied()
    }
}
