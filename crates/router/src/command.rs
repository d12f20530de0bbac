//! How the router treats each command.
//!
//! Keys, arity and flags of data commands come from their specs in `commands`. The table here adds the commands about connections
//! and servers. An unknown command counts as a write.

use commands::{CommandSpec, Flags, Group, KeyFlags, KeySpec};
use hashbrown::HashMap;
use resp::Args;
use std::sync::LazyLock;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Channel,
    Pattern,
    Shard,
}

impl Topic {
    /// The command that subscribes or unsubscribes, which is also the first word of its confirmation.
    pub fn verb(self, subscribes: bool) -> &'static str {
        match (self, subscribes) {
            (Topic::Channel, true) => "subscribe",
            (Topic::Pattern, true) => "psubscribe",
            (Topic::Shard, true) => "ssubscribe",
            (Topic::Channel, false) => "unsubscribe",
            (Topic::Pattern, false) => "punsubscribe",
            (Topic::Shard, false) => "sunsubscribe",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Runs where its keys are, or on any node if it has none.
    Plain,
    /// The same, but its reply may be anything.
    Script,
    Unknown,
    /// Concerns every shard of a cluster.
    Global,
    /// Changes one node; refused on a cluster.
    Admin,
    /// After it, replies no longer match requests.
    Tunnel,
    Wait,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Subscribe(Topic),
    Unsubscribe(Topic),
    Auth,
    Hello,
    Select,
    /// Sets a property of the connection, whose value is the last argument.
    Setting,
    Tracking,
    Caching,
    Reply,
    Reset,
    /// Answered by the router.
    Local,
}

impl Kind {
    /// Whether a successful reply changes what must be restored on a new connection.
    pub fn changes_state(self) -> bool {
        use Kind::*;
        !matches!(self, Plain | Script | Unknown | Global | Admin | Tunnel | Wait | Local)
    }

    /// Whether it is queued after MULTI.
    pub fn is_queued(self) -> bool {
        use Kind::*;
        !matches!(self, Multi | Exec | Discard | Watch | Reset | Local)
    }
}

pub struct Command {
    pub spec: CommandSpec,
    pub kind: Kind,
    subcommands: Vec<Command>,
}

impl Command {
    /// Whether running it twice may differ from running it once.
    pub fn is_write(&self) -> bool {
        self.spec.flags.contains(Flags::WRITE)
    }

    /// Whether it may have an effect that no log records, such as that of CONFIG SET.
    pub fn is_unlogged(&self) -> bool {
        matches!(self.kind, Kind::Admin | Kind::Unknown)
            && !matches!(self.spec.name, "move" | "swapdb")
    }

    /// Whether it may set state on the connection that the router cannot restore, as a renamed SELECT does.
    pub fn may_set_unknown_state(&self, args: &Args<'_>) -> bool {
        let is_stateless = || ["kill", "pause", "unblock", "help"].iter().any(|it| args.is(1, it));
        match self.kind {
            Kind::Unknown => true,
            Kind::Admin => self.spec.name == "client" && !is_stateless(),
            _ => false,
        }
    }

    /// Whether it works on keys of the selected database.
    pub fn uses_database(&self) -> bool {
        !self.spec.keys.is_empty()
            || matches!(self.kind, Kind::Unknown | Kind::Exec)
            || (self.kind == Kind::Global && commands::numbered::is_about_database(&self.spec))
    }

    /// Whether it ends a script, and so must reach a node that answers little else.
    pub fn kills(&self) -> bool {
        self.kind == Kind::Global && self.spec.short_name() == "kill"
    }

    /// Whether its reply depends on which other clients are connected.
    pub fn names_clients(&self, args: &Args<'_>) -> bool {
        match self.kind {
            Kind::Admin => self.spec.name == "client",
            Kind::Tracking => (3..args.len()).any(|at| args.is(at, "redirect")),
            _ => false,
        }
    }

    /// Whether its reply counts or lists other clients. PUBLISH does too, but is no read.
    pub fn counts_clients(&self) -> bool {
        self.spec.name == "client|list" || self.spec.name.starts_with("pubsub|")
    }

    pub fn publishes(&self) -> bool {
        matches!(self.spec.name, "publish" | "spublish")
    }

    /// Whether a client sends it to learn its own ID.
    pub fn tells_id(&self) -> bool {
        matches!(self.spec.name, "client|id" | "client|info")
    }

    pub fn may_block(&self, args: &Args<'_>) -> bool {
        self.spec.flags.contains(Flags::BLOCKING)
            && (self.spec.group != Group::Stream || (1..args.len()).any(|at| args.is(at, "block")))
    }

    /// Whether a node may allow it only to local clients (`enable-debug-command local` and its siblings).
    pub fn is_protected(&self, args: &Args<'_>) -> bool {
        let sets = |name| (2..args.len()).step_by(2).any(|at| args.is(at, name));
        self.kind == Kind::Admin
            && (matches!(self.spec.name, "debug" | "module")
                || (self.spec.name == "config" && (sets("dir") || sets("dbfilename"))))
    }
}

const READ: Flags = Flags::empty();
const WRITE: Flags = Flags::WRITE;

/// A container precedes its subcommands, and its row applies to those that are not listed.
const TABLE: &[(Kind, Flags, &str)] = &[
    (Kind::Admin, WRITE, "acl client cluster config function latency memory module script slowlog"),
    (
        Kind::Admin,
        WRITE,
        "asking bgrewriteaof bgsave debug failover migrate move readonly readwrite",
    ),
    (Kind::Admin, WRITE, "commandlog hotkeys"),
    (Kind::Admin, WRITE, "replicaof restore-asking save shutdown slaveof swapdb trimslots"),
    // As a write it would need a replay session, which a paused master cannot open.
    (Kind::Admin, READ, "client|unpause"),
    (Kind::Plain, READ, "command echo lastsave lolwut ping pubsub role time"),
    (Kind::Plain, READ, "acl|cat acl|dryrun acl|genpass acl|getuser acl|list acl|users acl|whoami"),
    (Kind::Plain, READ, "client|getname client|getredir client|id client|info client|list"),
    (
        Kind::Plain,
        READ,
        "client|trackinginfo config|get function|dump function|list function|stats",
    ),
    (Kind::Plain, READ, "memory|stats memory|usage module|list slowlog|get slowlog|len"),
    (Kind::Plain, READ, "commandlog|get commandlog|len hotkeys|get"),
    (Kind::Plain, WRITE, "publish spublish"),
    (Kind::Script, WRITE, "eval evalsha fcall"),
    (Kind::Script, READ, "eval_ro evalsha_ro fcall_ro"),
    (Kind::Global, READ, "dbsize info keys randomkey scan script|exists script|load"),
    (Kind::Global, READ, "function|kill script|kill"),
    (Kind::Global, READ, "pubsub|channels pubsub|numpat pubsub|numsub"),
    (Kind::Global, READ, "pubsub|shardchannels pubsub|shardnumsub"),
    (Kind::Global, WRITE, "flushall flushdb script|flush"),
    (Kind::Global, WRITE, "function|delete function|flush function|load function|restore"),
    (Kind::Tunnel, WRITE, "monitor psync replconf script|debug sync"),
    (Kind::Wait, Flags::BLOCKING, "wait waitaof"),
    (Kind::Multi, READ, "multi"),
    (Kind::Exec, READ, "exec"),
    (Kind::Discard, READ, "discard"),
    (Kind::Watch, READ, "watch"),
    (Kind::Unwatch, READ, "unwatch"),
    (Kind::Subscribe(Topic::Channel), READ, "subscribe"),
    (Kind::Subscribe(Topic::Pattern), READ, "psubscribe"),
    (Kind::Subscribe(Topic::Shard), READ, "ssubscribe"),
    (Kind::Unsubscribe(Topic::Channel), READ, "unsubscribe"),
    (Kind::Unsubscribe(Topic::Pattern), READ, "punsubscribe"),
    (Kind::Unsubscribe(Topic::Shard), READ, "sunsubscribe"),
    (Kind::Auth, READ, "auth"),
    (Kind::Hello, READ, "hello"),
    (Kind::Select, READ, "select"),
    (Kind::Setting, READ, "client|no-evict client|no-touch client|setinfo client|setname"),
    (Kind::Tracking, READ, "client|tracking"),
    (Kind::Caching, READ, "client|caching"),
    (Kind::Reply, READ, "client|reply"),
    (Kind::Reset, READ, "reset"),
    (Kind::Local, READ, "client|capa client|maint_notifications host: post quit router"),
];

fn own_spec(name: &'static str, kind: Kind, flags: Flags) -> CommandSpec {
    const ANY: KeyFlags = KeyFlags::empty();
    let (arity, keys): (i32, &[KeySpec]) = match (kind, name) {
        (Kind::Script, _) => (-3, const { &[commands::keynum(2, ANY)] }),
        (Kind::Watch, _) => (-2, const { &[commands::each(1, ANY)] }),
        (_, "memory|usage") => (-3, const { &[commands::at(2, ANY)] }),
        (Kind::Multi | Kind::Exec | Kind::Discard | Kind::Unwatch, _) => (1, &[]),
        (Kind::Select, _) => (2, &[]),
        (Kind::Subscribe(_), _) => (-2, &[]),
        (Kind::Caching, _) | (_, "publish" | "spublish" | "wait") => (3, &[]),
        _ => (-1, &[]),
    };
    CommandSpec::new(name, arity, Group::Server).flags(flags).keys(keys)
}

static UNKNOWN: Command = Command {
    spec: CommandSpec::new("", -1, Group::Server).flags(WRITE),
    kind: Kind::Unknown,
    subcommands: Vec::new(),
};

static COMMANDS: LazyLock<HashMap<&[u8], Command>> = LazyLock::new(|| {
    let new = |spec, kind| Command { spec, kind, subcommands: Vec::new() };
    let mut all = HashMap::new();
    for data in commands::all() {
        let mut command = match data.subcommands {
            [] => new(data.spec, Kind::Plain),
            _ => new(data.spec.flags(WRITE), Kind::Unknown),
        };
        command.subcommands.extend(data.subcommands.iter().map(|sub| new(sub.spec, Kind::Plain)));
        all.insert(data.spec.name.as_bytes(), command);
    }
    for &(kind, flags, names) in TABLE {
        for name in names.split(' ') {
            let command = new(own_spec(name, kind, flags), kind);
            if let Some((container, _)) = name.split_once('|') {
                let container = all.get_mut(container.as_bytes()).expect("containers come first");
                container.subcommands.push(command);
            } else {
                all.entry(name.as_bytes()).or_insert(command).kind = kind;
            }
        }
    }
    all
});

/// The command that a request names.
pub fn find(args: &Args<'_>) -> &'static Command {
    let mut buffer = [0; 32];
    let Some(name) = buffer.get_mut(..args[0].len()) else { return &UNKNOWN };
    name.iter_mut().zip(&args[0]).for_each(|(to, from)| *to = from.to_ascii_lowercase());
    let Some(command) = COMMANDS.get(&*name) else { return &UNKNOWN };
    command.subcommands.iter().find(|sub| args.is(1, sub.spec.short_name())).unwrap_or(command)
}
