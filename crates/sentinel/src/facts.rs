//! What a data node's INFO says.

use stdx::ViewAddrs;

use crate::addr::{parse_port, valid_host};
use crate::conf::atoi;
use crate::model::{Node, Role};
use crate::select::offset_of;

/// What an INFO says, as far as Sentinel reads it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Facts {
    pub run_id: Option<String>,
    pub role: Option<Role>,
    pub replicas: Vec<(String, u16)>,
    pub link_down_ms: u64,
    /// A replica whose link has not been up since its start.
    pub never_linked: bool,
    pub master_host: Option<String>,
    pub master_port: Option<u16>,
    pub link_up: Option<bool>,
    pub priority: Option<i64>,
    pub repl_offset: Option<i64>,
    pub announced: Option<bool>,
    /// The histories that it goes on with: `master_replid`, `master_replid2`.
    pub histories: Vec<String>,
    /// `master_repl_offset`
    pub master_offset: Option<i64>,
    /// `second_repl_offset`: the first byte that is not of its second history.
    pub second_offset: Option<i64>,
    /// `master_came_back_empty`: it refuses writes, as it was told to.
    pub came_back_empty: bool,
    /// `master_failover_state` is other than `no-failover`; `None` where FAILOVER is not known.
    pub handing_over: Option<bool>,
    /// `master_sync_held_back`, see [`Node::held_back`].
    pub held_back: bool,
    /// `master_stream_waiting_bytes`: what it has received during a full sync, and not applied yet.
    pub waiting_bytes: i64,
    /// All keys, `None` while the node loads its data.
    pub keys: Option<u64>,
    /// It had no key when it was started, as far as it tells.
    pub started_empty: bool,
    /// It has become a master since its start, as far as it tells.
    pub promoted: bool,
    /// That was by its master's FAILOVER, not by a leader's order, as far as it tells.
    pub took_over: bool,
    /// `uptime_in_seconds`
    pub uptime_secs: Option<i64>,
    /// `async_loading`: it loads its master's data beside its own.
    pub loads_beside: bool,
    /// Further addresses, if it is a server that knows of such.
    pub views: Option<ViewAddrs>,
    /// What it is known by over restarts, if it is a server that has such a thing.
    pub node_id: Option<String>,
    pub group_id: Option<String>,
    pub is_redoubt: bool,
    /// It understands every [`role::Message`]. Such a node always has the field `redoubt_group_id`.
    pub takes_messages: bool,
    /// It lost all its links at once, and holds writes until it is confirmed.
    pub is_isolated: bool,
    /// A replica has stopped it in order to take over.
    pub is_replaced: bool,
    pub has_aof: bool,
    /// It is in sync mode.
    pub is_sync: bool,
    /// That, or it is asked to be.
    pub wants_sync: bool,
    /// It is set to `replication-mode auto`.
    pub is_auto: bool,
    /// It takes the node at its master's address for a stranger, and keeps its data.
    pub refuses_stranger: bool,
}

impl Facts {
    /// Whether `other` has bytes of the history that this node has left, from behind the place where it left it.
    pub fn has_left_before(&self, other: &Node) -> bool {
        let (Some(left), Some(at)) = (self.histories.get(1), self.second_offset) else {
            return false;
        };
        offset_of(other) >= at && other.facts.histories.first() == Some(left)
    }

    /// The same for an `other` that has left this history, too, for another one than this node's, and not sooner.
    pub fn has_left_beside(&self, other: &Node) -> bool {
        let its = &other.facts;
        let is_same = self.second_offset > Some(0) && its.histories.get(1) == self.histories.get(1);
        is_same && its.second_offset >= self.second_offset && its.histories != self.histories
    }

    /// Reads the text of INFO. Lines that make no sense are passed over.
    pub fn parse(text: &str) -> Facts {
        let mut facts = Facts::default();
        let (mut keys, mut loading) = (0u64, false);
        let mut loaded_none = false;
        let mut is_aof_default = false;
        for line in text.lines() {
            let Some((key, value)) = line.split_once(':') else { continue };
            match key {
                "run_id" if crate::conf::valid_runid(value) && value.len() == 40 => {
                    facts.run_id = Some(value.to_string());
                }
                "redoubt_node_id" if crate::conf::valid_runid(value) => {
                    facts.node_id = Some(value.to_string());
                }
                "replication_mode" if value == "sync" => {
                    (facts.is_sync, facts.wants_sync) = (true, true)
                }
                "replication_mode_pending" => facts.wants_sync = true,
                "replication_mode_setting" => facts.is_auto = value == "auto",
                "redoubt_version" => facts.is_redoubt = true,
                "redoubt_group_id" => {
                    facts.takes_messages = true;
                    facts.group_id = role::is_id(value).then(|| value.to_string());
                }
                "redoubt_isolated" => facts.is_isolated = atoi(value) != 0,
                "master_stranger" => facts.refuses_stranger = atoi(value) != 0,
                "redoubt_replaced" => facts.is_replaced = atoi(value) != 0,
                "role" if value.starts_with("master") => facts.role = Some(Role::Master),
                "role" if value.starts_with("slave") => facts.role = Some(Role::Replica),
                "master_link_down_since_seconds" => {
                    facts.never_linked = atoi(value) < 0;
                    facts.link_down_ms =
                        u64::try_from(atoi(value)).unwrap_or(0).saturating_mul(1000);
                }
                "master_host" => facts.master_host = Some(value.to_string()),
                "master_port" => facts.master_port = parse_port(value),
                "master_link_status" => facts.link_up = Some(value == "up"),
                "slave_priority" => facts.priority = Some(atoi(value)),
                "slave_repl_offset" => facts.repl_offset = Some(atoi(value)),
                "master_replid" | "master_replid2" if value.bytes().any(|b| b != b'0') => {
                    facts.histories.push(value.to_string());
                }
                "master_repl_offset" => facts.master_offset = Some(atoi(value)),
                "second_repl_offset" => facts.second_offset = Some(atoi(value)),
                "master_came_back_empty" => facts.came_back_empty = atoi(value) != 0,
                "master_failover_state" => facts.handing_over = Some(value != "no-failover"),
                "master_sync_held_back" => facts.held_back = atoi(value) != 0,
                "master_stream_waiting_bytes" => facts.waiting_bytes = atoi(value),
                "loading" => loading = atoi(value) != 0,
                "rdb_last_load_keys_loaded" => loaded_none = atoi(value) == 0,
                "aof_enabled" => facts.has_aof = atoi(value) != 0,
                "aof_is_default" => is_aof_default = atoi(value) != 0,
                "redoubt_started_empty" => facts.started_empty = atoi(value) != 0,
                "redoubt_promoted" => facts.promoted = atoi(value) != 0,
                "redoubt_took_over" => facts.took_over = atoi(value) != 0,
                "uptime_in_seconds" => facts.uptime_secs = Some(atoi(value)),
                "async_loading" => facts.loads_beside = atoi(value) != 0,
                _ if is_db(key) => keys = keys.saturating_add(keys_of(value)),
                "replica_announced" => facts.announced = Some(atoi(value) != 0),
                _ => facts.replicas.extend(replica_line(key, value)),
            }
        }
        facts.keys = (!loading).then_some(keys);
        // Keys that an append-only file makes by commands are not counted there.
        facts.started_empty |= loaded_none && !loading && !facts.has_aof;
        // An AOF that nobody has asked for must not delay a failover.
        facts.has_aof &= !is_aof_default;
        facts.views = crate::views::announced(text);
        facts
    }
}

/// `dbN`, a line of the section Keyspace.
fn is_db(key: &str) -> bool {
    let number = key.strip_prefix("db").unwrap_or("");
    !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit())
}

fn keys_of(value: &str) -> u64 {
    let count = value.split(',').find_map(|part| part.strip_prefix("keys="));
    count.map_or(0, |count| u64::try_from(atoi(count)).unwrap_or(0))
}

/// `slaveN:ip=…,port=…,…`, or `slaveN:ip,port,state` of very old servers.
fn replica_line(key: &str, value: &str) -> Option<(String, u16)> {
    let number = key.strip_prefix("slave")?;
    if number.is_empty() || !number.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let field =
        |name: &str| value.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
    let (host, port) = match (field("ip"), field("port")) {
        (Some(host), Some(port)) => (host, port),
        _ => {
            let mut parts = value.split(',');
            (parts.next()?, parts.next()?)
        }
    };
    let port = parse_port(port)?;
    (valid_host(host) && port != 0).then(|| (host.to_string(), port))
}
