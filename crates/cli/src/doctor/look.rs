//! Asking the members of a group. Nothing is changed there.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::ToSocketAddrs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use resp::Value;

use super::facts::{Group, Listed, NodeFacts, SentinelFacts, Trouble};

/// How long one member may take.
const PATIENCE: Duration = Duration::from_secs(3);
/// Most bytes of one reply.
const REPLY_MAX: usize = 16 << 20;
/// Most members that are asked.
const MEMBERS_MAX: usize = 2000;
/// Directives that the findings are about.
const DIRECTIVES: &[&str] = &[
    "save",
    "appendonly",
    "min-replicas-to-write",
    "requirepass",
    "masterauth",
    "protected-mode",
    "bind",
];

/// How to log in.
#[derive(Clone, Debug, Default)]
pub struct Login {
    /// User of the data nodes.
    pub user: Option<String>,
    /// Password of the data nodes.
    pub password: Option<String>,
    /// Password of the sentinels; where it is missing the nodes' is tried.
    pub sentinel_password: Option<String>,
    /// User of the sentinels.
    pub sentinel_user: Option<String>,
    /// Set if the members use TLS.
    pub tls: Option<tls::ClientSettings>,
}

/// Asks these addresses and everybody that they name. One group for each master that the sentinels
/// watch, or one without a name if there are no sentinels.
pub fn look(addresses: &[String], login: &Login, scan_keys: u64) -> Vec<Group> {
    let mut groups: BTreeMap<String, Group> = BTreeMap::new();
    let mut nodes = Vec::new();
    let mut queue: VecDeque<String> = addresses.iter().cloned().collect();
    let mut seen: BTreeSet<String> = queue.iter().cloned().collect();
    let mut sentinels = BTreeSet::new();
    while let Some(addr) = queue.pop_front() {
        if seen.len() > MEMBERS_MAX {
            break;
        }
        let mut reach = |found: &str| {
            if seen.insert(found.to_string()) {
                queue.push_back(found.to_string());
            }
        };
        match ask(&addr, login, sentinels.contains(&addr), scan_keys) {
            Asked::Node(node) => {
                members_of(&node).iter().chain(node.cluster.keys()).for_each(|addr| reach(addr));
                nodes.push(*node);
            }
            Asked::Sentinel(views) => {
                for (name, view) in views {
                    for listed in std::iter::once(&view.master).chain(&view.replicas) {
                        reach(&listed.addr);
                    }
                    for listed in &view.sentinels {
                        sentinels.insert(listed.addr.clone());
                        reach(&listed.addr);
                    }
                    let group = groups.entry(name.clone()).or_default();
                    group.name = name;
                    group.sentinels.push(view);
                }
            }
            Asked::Nobody(trouble) => {
                nodes.push(NodeFacts { addr, trouble: Some(trouble), ..NodeFacts::default() });
            }
        }
    }
    sort_into_groups(groups.into_values().collect(), nodes, addresses)
}

/// Gives each group the nodes that its sentinels list. Those that were named on the command line and that
/// nobody lists are looked at as well: a second master, a replica that has never found its master.
pub(super) fn sort_into_groups(
    mut groups: Vec<Group>,
    mut nodes: Vec<NodeFacts>,
    named: &[String],
) -> Vec<Group> {
    let mut placed = BTreeSet::new();
    for group in &mut groups {
        keep_last_of_each(&mut group.sentinels, |sentinel| &sentinel.run_id);
        let of_all = |list: fn(&SentinelFacts) -> Vec<&Listed>| -> BTreeSet<String> {
            group.sentinels.iter().flat_map(list).map(|listed| listed.addr.clone()).collect()
        };
        let members = of_all(|s| std::iter::once(&s.master).chain(&s.replicas).collect());
        let peers = of_all(|s| s.sentinels.iter().collect());
        for node in &nodes {
            if members.contains(&node.addr) {
                group.nodes.push(node.clone());
            } else if node.trouble.is_some() && peers.contains(&node.addr) {
                let (addr, trouble) = (node.addr.clone(), node.trouble.clone());
                group.sentinels.push(SentinelFacts { addr, trouble, ..SentinelFacts::default() });
            } else {
                continue;
            }
            placed.extend([node.addr.clone(), node.field("run_id").to_owned()]);
        }
    }
    // One node has several names: `localhost` on the command line, another one in a sentinel's list.
    placed.remove("");
    nodes.retain(|node| !placed.contains(&node.addr) && !placed.contains(node.field("run_id")));
    keep_last_of_each(&mut nodes, |node| node.field("run_id"));
    if !groups.is_empty() {
        nodes.retain(|node| named.contains(&node.addr));
    }
    match groups.as_mut_slice() {
        [] if nodes.iter().any(|node| node.shard.is_some()) => return group_by_shard(&nodes),
        [only] => only.nodes.extend(nodes),
        [_, ..] if nodes.is_empty() => {}
        // With several groups nobody knows whose they are.
        _ => groups.push(Group { nodes, ..Group::default() }),
    }
    groups
}

/// Of members that were asked under several addresses, by their ids, the last stays: that is the address
/// that the others know.
fn keep_last_of_each<T>(members: &mut Vec<T>, id: impl Fn(&T) -> &str) {
    let ids: Vec<String> = members.iter().map(|member| id(member).to_owned()).collect();
    let mut at = 0;
    members.retain(|_| {
        at += 1;
        ids[at - 1].is_empty() || !ids[at..].contains(&ids[at - 1])
    });
}

/// The addresses that a node's INFO names.
pub(super) fn members_of(node: &NodeFacts) -> Vec<String> {
    let mut found = Vec::new();
    if node.field("role") == "slave" {
        found.push(format!("{}:{}", node.field("master_host"), node.field("master_port")));
    }
    found.extend(replicas_of(node).map(|(addr, _)| addr));
    found
}

/// The replicas that a node's INFO lists, each with its state.
pub(super) fn replicas_of(node: &NodeFacts) -> impl Iterator<Item = (String, &str)> {
    node.info.iter().filter_map(|(name, value)| {
        let number = name.strip_prefix("slave")?;
        let is_row = !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit());
        let part =
            |name: &str| value.split(',').find_map(|p| p.strip_prefix(name)?.strip_prefix('='));
        let addr = format!("{}:{}", part("ip")?, part("port")?);
        is_row.then_some((addr, part("state").unwrap_or_default()))
    })
}

enum Asked {
    Node(Box<NodeFacts>),
    /// What it says of each master, by name.
    Sentinel(Vec<(String, SentinelFacts)>),
    Nobody(Trouble),
}

fn ask(addr: &str, login: &Login, sentinel: bool, scan_keys: u64) -> Asked {
    let mut link = match Link::connect(addr, login) {
        Ok(link) => link,
        Err(why) => return Asked::Nobody(Trouble::Unreachable(why.to_string())),
    };
    match link.introduce(login, sentinel) {
        Ok(server) if server.is_sentinel => match ask_sentinel(&mut link, addr, &server.run_id) {
            Ok(views) => Asked::Sentinel(views),
            Err(trouble) => Asked::Nobody(trouble),
        },
        Ok(server) => match ask_node(&mut link, addr, scan_keys) {
            Ok(node) => Asked::Node(Box::new(NodeFacts { open: server.open, ..node })),
            Err(trouble) => Asked::Nobody(trouble),
        },
        Err(trouble) => Asked::Nobody(trouble),
    }
}

fn ask_node(link: &mut Link, addr: &str, scan_keys: u64) -> Result<NodeFacts, Trouble> {
    let info = link.call(&["INFO"])?;
    let mut node =
        NodeFacts { addr: addr.into(), info: fields(&text_of(&info)), ..NodeFacts::default() };
    for name in DIRECTIVES {
        // Not everybody may read the configuration; then less is said.
        if let Ok(value) = link.call(&["CONFIG", "GET", name])
            && let Some([_, value]) = value.as_array()
        {
            node.config.insert((*name).into(), text_of(value));
        }
    }
    if let Ok(time) = link.call(&["TIME"])
        && let Some([secs, micros]) = time.as_array()
        && let (Ok(secs), Ok(micros)) =
            (text_of(secs).parse::<i64>(), text_of(micros).parse::<i64>())
    {
        let ours =
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        node.clock_ahead_ms =
            secs.saturating_mul(1000).saturating_add(micros / 1000).saturating_sub(ours);
    }
    if node.field("cluster_enabled") == "1" {
        note_cluster(&mut node, &text_of(&link.call(&["CLUSTER", "NODES"])?));
    }
    node.unsupported = super::migration::inspect(link, &node, scan_keys);
    Ok(node)
}

/// Reads the reply to CLUSTER NODES.
fn note_cluster(node: &mut NodeFacts, table: &str) {
    for line in table.lines() {
        let [id, address, flags, master, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
            continue;
        };
        let Some((address, _)) = address.split_once('@') else { continue };
        let shard = if master == "-" { id } else { master }.to_owned();
        if flags.contains("myself") {
            node.shard = Some(shard);
        } else if !flags.contains("noaddr") && !flags.contains("handshake") {
            node.cluster.insert(address.to_owned(), shard);
        }
    }
}

/// One group for each shard of a cluster. A node that did not answer goes where the others list it.
fn group_by_shard(nodes: &[NodeFacts]) -> Vec<Group> {
    let mut shards: BTreeMap<String, Vec<NodeFacts>> = BTreeMap::new();
    for node in nodes {
        let listed = || nodes.iter().find_map(|other| other.cluster.get(&node.addr));
        let name = node.shard.as_ref().or_else(listed).map(|id| format!("Shard of {id}"));
        shards.entry(name.unwrap_or_default()).or_default().push(node.clone());
    }
    shards.into_iter().map(|(name, nodes)| Group { name, nodes, ..Group::default() }).collect()
}

fn ask_sentinel(
    link: &mut Link,
    addr: &str,
    run_id: &str,
) -> Result<Vec<(String, SentinelFacts)>, Trouble> {
    let mut views = Vec::new();
    // It writes its file whenever it learns something: once more changes nothing.
    let flushed = text_of(&link.call(&["SENTINEL", "FLUSHCONFIG"])?);
    let masters = link.call(&["SENTINEL", "MASTERS"])?;
    for master in masters.as_array().unwrap_or_default() {
        let master = pairs(master);
        let name = master.get("name").cloned().unwrap_or_default();
        let mut list = |what: &str| -> Result<Vec<Listed>, Trouble> {
            let all = link.call(&["SENTINEL", what, &name])?;
            Ok(all.as_array().unwrap_or_default().iter().map(|one| listed(&pairs(one))).collect())
        };
        let (replicas, sentinels) = (list("REPLICAS")?, list("SENTINELS")?);
        let ckquorum = text_of(&link.call(&["SENTINEL", "CKQUORUM", &name])?);
        let view = SentinelFacts {
            addr: addr.into(),
            run_id: run_id.into(),
            master: listed(&master),
            quorum: master.get("quorum").and_then(|q| q.parse().ok()).unwrap_or(0),
            replicas,
            sentinels,
            ckquorum,
            flushed: flushed.clone(),
            ..SentinelFacts::default()
        };
        views.push((name, view));
    }
    Ok(views)
}

fn listed(fields: &BTreeMap<String, String>) -> Listed {
    let field = |name: &str| fields.get(name).cloned().unwrap_or_default();
    Listed {
        addr: format!("{}:{}", field("ip"), field("port")),
        flags: field("flags"),
        fields: fields.clone(),
    }
}

/// Names and values that alternate.
pub(super) fn pairs(value: &Value) -> BTreeMap<String, String> {
    let words = value.as_array().unwrap_or_default();
    words.chunks_exact(2).map(|pair| (text_of(&pair[0]), text_of(&pair[1]))).collect()
}

pub(super) fn fields(info: &str) -> BTreeMap<String, String> {
    let lines = info.lines().filter_map(|line| line.trim_end().split_once(':'));
    lines.map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

pub(super) fn text_of(value: &Value) -> String {
    match value {
        Value::Error(text) => String::from_utf8_lossy(text).into_owned(),
        other => other
            .as_bytes()
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
            .unwrap_or_default(),
    }
}

/// What a server says of itself first.
struct Server {
    is_sentinel: bool,
    run_id: String,
    /// Whether it answered without a password.
    open: bool,
}

/// A connection with deadlines.
pub(super) struct Link {
    client: net::Client,
}

impl Link {
    fn connect(addr: &str, login: &Login) -> std::io::Result<Link> {
        let mut stream = net::Stream::connect(addr.to_socket_addrs()?, PATIENCE)?;
        if let Some(settings) = &login.tls {
            let host =
                addr.rsplit_once(':').map_or(addr, |(host, _)| host).trim_matches(['[', ']']);
            stream.start_tls(tls::Channel::connect(settings, host)?)?;
        }
        Ok(Link { client: net::Client::new(stream, REPLY_MAX) })
    }

    /// Logs in if that is asked for.
    fn introduce(&mut self, login: &Login, sentinel: bool) -> Result<Server, Trouble> {
        let first = self.call(&["INFO", "server"])?;
        let open = !matches!(first, Value::Error(_));
        let info = match first {
            Value::Error(text) if text.starts_with(b"NOAUTH") => {
                // An address from the command line may be of either kind.
                let mut logins = [
                    (&login.user, &login.password),
                    (&login.sentinel_user, &login.password),
                    (&login.sentinel_user, &login.sentinel_password),
                    (&login.user, &login.sentinel_password),
                ]
                .to_vec();
                if sentinel {
                    logins = vec![logins[2], logins[1]];
                }
                logins.dedup();
                let mut tried = logins
                    .into_iter()
                    .filter_map(|(user, password)| Some((user.as_deref(), password.as_ref()?)));
                let refused = String::from_utf8_lossy(&text).into_owned();
                loop {
                    let Some((user, password)) = tried.next() else {
                        return Err(Trouble::Password(refused));
                    };
                    let words = match user {
                        Some(user) => vec!["AUTH", user, password.as_str()],
                        None => vec!["AUTH", password.as_str()],
                    };
                    if !matches!(self.call(&words)?, Value::Error(_)) {
                        break;
                    }
                }
                self.call(&["INFO", "server"])?
            }
            other => other,
        };
        match &info {
            Value::Error(text) => {
                Err(Trouble::Password(String::from_utf8_lossy(text).into_owned()))
            }
            info => {
                let mut info = fields(&text_of(info));
                Ok(Server {
                    // Valkey has renamed the field.
                    is_sentinel: info
                        .get("redis_mode")
                        .or(info.get("server_mode"))
                        .is_some_and(|mode| mode == "sentinel"),
                    run_id: info.remove("run_id").unwrap_or_default(),
                    open,
                })
            }
        }
    }

    pub(super) fn call(&mut self, words: &[&str]) -> Result<Value, Trouble> {
        let mut bytes = Vec::new();
        resp::encode_command(&mut bytes, words);
        self.exchange(&bytes)
    }

    /// Sends any number of encoded requests and reads the next reply.
    pub(super) fn exchange(&mut self, requests: &[u8]) -> Result<Value, Trouble> {
        // A server that refuses us may have closed already; what it said is to be read.
        let sent = self.client.send_raw(requests);
        match self.client.receive() {
            Ok(value) if value.is_error("DENIED") => Err(Trouble::Protected),
            Ok(value) => Ok(value),
            Err(error) => Err(Trouble::Unreachable(sent.err().unwrap_or(error).to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::sort_into_groups;
    use crate::doctor::facts::{Group, Listed, NodeFacts, SentinelFacts, Trouble};

    fn node(addr: &str, run_id: &str) -> NodeFacts {
        let info = [("run_id".to_owned(), run_id.to_owned())].into();
        NodeFacts { addr: addr.into(), info, ..NodeFacts::default() }
    }

    fn group(name: &str, master: &str) -> Group {
        let listed = |addr: &str| Listed { addr: addr.into(), ..Listed::default() };
        let sentinel = |addr: &str, run_id: &str| SentinelFacts {
            addr: addr.into(),
            run_id: run_id.into(),
            master: listed(master),
            sentinels: vec![listed("s2:1")],
            ..SentinelFacts::default()
        };
        Group {
            name: name.into(),
            sentinels: vec![sentinel("localhost:1", "x"), sentinel("s1:1", "x")],
            ..Group::default()
        }
    }

    fn addresses(group: &Group) -> (Vec<&str>, Vec<&str>) {
        (
            group.nodes.iter().map(|n| n.addr.as_str()).collect(),
            group.sentinels.iter().map(|s| s.addr.as_str()).collect(),
        )
    }

    #[test]
    fn who_is_named_is_looked_at() {
        let named = ["localhost:1", "localhost:6", "second:6"].map(String::from);
        let mut gone = node("s2:1", "");
        gone.trouble = Some(Trouble::Unreachable("refused".into()));
        let found = vec![
            node("localhost:6", "m"),
            node("second:6", "o"),
            node("m:6", "m"),
            node("n:6", "n"),
            gone,
        ];
        let one = sort_into_groups(vec![group("a", "m:6")], found.clone(), &named);
        assert_eq!(one.len(), 1);
        assert_eq!(addresses(&one[0]), (vec!["m:6", "second:6"], vec!["s1:1", "s2:1"]));
        let two = sort_into_groups(vec![group("a", "m:6"), group("b", "n:6")], found, &named);
        assert_eq!(
            two.iter().map(|g| addresses(g).0).collect::<Vec<_>>(),
            [["m:6"], ["n:6"], ["second:6"]]
        );
    }

    #[test]
    fn without_sentinels_each_node_counts_once() {
        let found = vec![node("localhost:6", "m"), node("m:6", "m"), node("r:6", "r")];
        let groups = sort_into_groups(Vec::new(), found, &["localhost:6".into()]);
        assert_eq!(addresses(&groups[0]).0, ["m:6", "r:6"]);
        assert_eq!(sort_into_groups(Vec::new(), Vec::new(), &[]).len(), 1);
    }
}
