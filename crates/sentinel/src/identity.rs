//! Whether the node at a known address belongs to the group.
//!
//! Addresses are reused, so each INFO is checked before anything is learnt from it. A stranger counts
//! as down: it gets no order and no hello, is never promoted, and clients skip it. The evidence,
//! strongest first:
//!
//! 1. It shares a replication id or the group id: a member.
//! 2. It has another group id: a stranger.
//! 3. It has a known run id or node id, or follows one of our addresses: a member.
//! 4. It replicates another master: a stranger.
//! 5. It has no keys, or has only just started without any: a replacement.
//! 6. It holds unknown data at a member's address: a stranger. Redis loses its replication id when it
//!    starts from an AOF, so such a node gets the benefit of the doubt.

use role::{Endpoint, Message, Moved, is_id};

use crate::api::{ConnId, LogLevel};
use crate::core::Core;
use crate::facts::Facts;
use crate::info::{Which, add_replica, node_event};
use crate::link::Pending;
use crate::model::{Master, Node, Role};

/// Starts a line of the file. It is a comment, so that Redis and older releases can read the file.
pub const GROUP_MARK: &str = "# redoubt-group ";
/// How many replication ids are remembered.
const HISTORIES_MAX: usize = 16;
const REPLACEMENT_SECS: i64 = role::RoleMachine::REPLACEMENT_MS as i64 / 1000;

/// What identifies a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    /// The id that its Redoubt nodes keep.
    pub id: Option<String>,
    /// Replication ids of its masters, newest last.
    histories: Vec<String>,
}

/// What is known about who is at a node's address.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    /// Why it is not of this group.
    pub stranger: Option<&'static str>,
    /// The address of another live process with the same node id.
    pub copy_of: Option<String>,
    /// A member has had this address.
    pub was_member: bool,
    /// A node of a group with ids has reported this address, so no directory from before ids is here.
    pub is_reported: bool,
    /// The connection on which it passed the check.
    checked: Option<ConnId>,
    /// The run id that passed the check with its data loaded.
    accepted_run: Option<String>,
    /// The name under which it follows our master, which may not be one that we know.
    upstream: Option<(String, u16)>,
    /// The last [`Message::Watch`], and its connection.
    watched: Option<(ConnId, Message)>,
}

impl Identity {
    /// An elected leader has chosen this node. Only another group id outweighs that.
    pub fn vouched_for(self) -> Identity {
        Identity { stranger: None, was_member: false, ..self }
    }
}

impl Group {
    pub fn is_known(&self) -> bool {
        self.id.is_some() || !self.histories.is_empty()
    }

    fn includes(&self, facts: &Facts) -> bool {
        (self.id.is_some() && self.id == facts.group_id)
            || facts.histories.iter().any(|history| self.histories.contains(history))
    }

    fn is_other_than(&self, facts: &Facts) -> bool {
        self.id.is_some() && facts.group_id.is_some() && !self.includes(facts)
    }
}

/// The line that saves a group's identity: `id histories node-ids`, then [`line_key`].
pub(crate) fn line(m: &Master, names: bool) -> Option<String> {
    let id_at = |node: &Node| {
        Some(format!(
            "{}@{}:{}",
            node.node_id.as_ref()?,
            node.addr.announced(names),
            node.addr.port
        ))
    };
    let nodes = m.nodes().filter_map(id_at).collect::<Vec<_>>().join(",");
    let (id, histories) = (m.group.id.as_deref().unwrap_or(""), m.group.histories.join(","));
    let master = m.current_addr();
    let key = line_key(&m.name, &master.announced(names), master.port, m.config_epoch);
    (m.group.is_known() || !nodes.is_empty())
        .then(|| format!("{GROUP_MARK}id={id} replids={histories} nodes={nodes} {key}"))
}

/// A line is void once an operator or another make of sentinel has changed the master.
fn line_key(name: &str, host: &str, port: u16, config_epoch: u64) -> String {
    format!("for {} {host}:{port} {config_epoch}", resp::quote(name.as_bytes()))
}

/// Applies a [`line`] if it is about this master.
pub(crate) fn read_line(line: &[u8], conf: &mut crate::conf::MasterConf) -> Option<()> {
    let mut parts = str::from_utf8(line).ok()?.strip_prefix(GROUP_MARK)?.splitn(4, ' ');
    let mut field = |name: &str| parts.next()?.strip_prefix(name);
    let (id, histories, nodes) = (field("id=")?, field("replids=")?, field("nodes=")?);
    if field("")? != line_key(&conf.name, &conf.addr.host, conf.addr.port, conf.config_epoch) {
        return None;
    }
    let histories = histories.split(',').filter(|id| is_id(id)).map(str::to_owned).collect();
    conf.group = Group { id: is_id(id).then(|| id.to_owned()), histories };
    conf.node_ids.extend(nodes.split(',').filter_map(|entry| {
        let (id, at) = entry.split_once('@').filter(|(id, _)| is_id(id))?;
        Endpoint::parse(at).map(|at| (crate::Addr::new(&at.host, at.port), id.to_owned()))
    }));
    Some(())
}

/// True if the node on the present connection has passed the check.
pub(crate) fn is_checked(c: &Core, node: &Node) -> bool {
    node.identity.checked.is_some() && node.identity.checked == c.link(node.link).cmd.conn()
}

/// True if hellos may pass through the node. A replica that has not synced yet is accepted as a
/// replacement, but it may be waiting for another group's master, and hellos would merge the groups.
pub(crate) fn carries_hellos(c: &Core, m: &Master, node: &Node) -> bool {
    let facts = &node.facts;
    is_checked(c, node)
        && (upstream(facts).is_none()
            || !m.group.is_known()
            || m.group.includes(facts)
            || follows_our_address(m, facts))
}

fn upstream(facts: &Facts) -> Option<(String, u16)> {
    facts.master_host.clone().zip(facts.master_port).filter(|_| facts.role == Some(Role::Replica))
}

fn follows_our_address(m: &Master, facts: &Facts) -> bool {
    upstream(facts).is_some_and(|(host, port)| {
        m.node_at(&host, port).is_some_and(|node| node.identity.stranger.is_none())
    })
}

/// True for a replica whose data came from a master outside the group.
pub(crate) fn has_foreign_data(m: &Master, node: &Node, facts: &Facts) -> bool {
    let has_synced =
        upstream(facts).is_some() && !facts.never_linked && !facts.histories.is_empty();
    // Our master may have changed its replication id just before it died.
    let may_be_ours = facts.link_up != Some(true)
        && (node.identity.upstream == upstream(facts) || is_listed(m, node));
    has_synced
        && m.group.is_known()
        && !m.group.includes(facts)
        && !follows_our_address(m, facts)
        && !(may_be_ours && node.identity.stranger.is_none())
}

/// The master's last INFO names this address as a replica's.
pub(crate) fn is_listed(m: &Master, node: &Node) -> bool {
    m.node.facts.replicas.iter().any(|(host, port)| node.addr.is(host, *port))
}

fn why_stranger(m: &Master, node: &Node, facts: &Facts) -> Option<&'static str> {
    if m.group.includes(facts) {
        return None;
    }
    let is_known_run = facts.run_id.is_some() && facts.run_id == node.identity.accepted_run;
    // A sentinel that lost its state may have given an empty replacement a group id.
    if m.group.is_other_than(facts) && !(is_known_run && facts.role == Some(Role::Master)) {
        return (!follows_our_address(m, facts)).then_some("it belongs to another group");
    }
    let is_known_id = facts.node_id.is_some() && m.nodes().any(|n| n.node_id == facts.node_id);
    if is_known_run || is_known_id || follows_our_address(m, facts) {
        return None;
    }
    // A restarted replica has had no link yet, but its node id shows whose data it has loaded.
    let is_other_node = facts.node_id.is_some() && node.node_id.is_some();
    if has_foreign_data(m, node, facts)
        || (is_other_node && facts.never_linked && facts.keys > Some(0))
    {
        return Some("it replicates a master outside the group");
    }
    let is_new = facts.uptime_secs.is_none_or(|secs| secs < REPLACEMENT_SECS);
    let may_have_forgotten = facts.has_aof
        && facts.histories.len() < 2
        && (facts.node_id.is_none() || (node.node_id.is_none() && !node.identity.is_reported));
    let is_foreign = node.identity.was_member
        && facts.role == Some(Role::Master)
        && facts.keys > Some(0)
        && !(facts.started_empty && is_new)
        && !may_have_forgotten;
    is_foreign.then_some("it holds data of an unknown history")
}

/// True while a replica may hold data that the node at the master's address lacks. Without one, that
/// node is all there is: the group was rebuilt, or restored from a backup.
fn has_own_data(c: &Core, m: &Master, at_master: &Facts) -> bool {
    m.replicas.values().filter(|node| node.identity.stranger.is_none()).any(|node| {
        let has_obeyed = node.facts.histories.first() == at_master.histories.first();
        // One that had a link may have received keys since its last INFO.
        node.s_down.is_none_or(|since| c.now().since(since) < m.down_after)
            && (node.facts.keys != Some(0) || node.facts.link_up == Some(true))
            && !has_obeyed
    })
}

/// Checks an INFO. False if it is a stranger's.
pub(crate) fn check(c: &mut Core, m: &mut Master, which: &Which, facts: &Facts) -> bool {
    let Some(node) = which.node(m) else { return false };
    let is_master = *which == Which::Master;
    // A replica behind NAT may be listed at an address that leads back to the master.
    let is_alias = !is_master
        && facts.run_id.as_ref() == Some(&m.node.runid)
        && is_listed(m, node)
        && is_checked(c, &m.node);
    let why = match why_stranger(m, node, facts) {
        _ if is_alias => Some("this address leads to the master"),
        Some(_) if crate::sync::is_of_group(c, node) => None,
        Some(_) if is_master && !m.group.is_other_than(facts) && !has_own_data(c, m, facts) => None,
        why => why,
    };
    let (is_news, is_foreign) = (why != node.identity.stranger, has_foreign_data(m, node, facts));
    let conn = c.link(node.link).cmd.conn();
    let Some(Node { identity, .. }) = which.node_mut(m) else { return false };
    identity.stranger = why;
    identity.checked = conn.filter(|_| why.is_none());
    let was_trusted = identity.upstream.is_some();
    identity.upstream = upstream(facts).filter(|_| !is_foreign);
    if why.is_some() {
        identity.accepted_run = None;
    } else if facts.keys.is_some() {
        identity.accepted_run.clone_from(&facts.run_id);
        identity.was_member |= !facts.histories.is_empty();
    }
    if !is_master && is_foreign && (is_news || was_trusted) {
        // The master may have a replication id that we have not seen yet.
        m.node.info_conn = None;
    }
    match why {
        Some(why) if is_news => {
            node_event(c, m, which, LogLevel::Warning, "+stranger", &format!(" #{why}"))
        }
        None if is_news => node_event(c, m, which, LogLevel::Warning, "-stranger", ""),
        _ => {}
    }
    if is_master && why.is_none() && facts.keys.is_some() {
        learn_group(c, &mut m.group, facts);
    }
    why.is_none()
}

fn learn_group(c: &mut Core, group: &mut Group, master: &Facts) {
    for history in master.histories.iter().rev().filter(|history| is_id(history)) {
        if !group.histories.contains(history) {
            group.histories.push(history.clone());
            c.persist();
        }
    }
    group.histories.drain(..group.histories.len().saturating_sub(HISTORIES_MAX));
    if master.group_id.is_some() && master.group_id != group.id {
        group.id.clone_from(&master.group_id);
        c.persist();
    }
}

/// Reports two live processes with one node id: one runs on a copy of the other's volume.
pub(crate) fn note_copies(c: &mut Core, m: &mut Master, which: &Which) {
    let Some(node) = which.node(m) else { return };
    let twin = m.nodes().find(|other| {
        other.node_id.is_some() && other.node_id == node.node_id && other.runid != node.runid
    });
    // The twin must have answered since this process did, or it may be this node's earlier run.
    let is_live =
        |twin: &&Node| is_checked(c, twin) && c.link(twin.link).last_ok > node.run_seen_at;
    let copy_of = match twin {
        Some(twin) if !is_live(&twin) => return,
        twin => twin.map(|twin| format!("{}:{}", twin.addr.ip_text(), twin.addr.port)),
    };
    if let Some(twin) = copy_of.as_ref().filter(|_| node.identity.copy_of.is_none()) {
        let extra = format!(" #same node id as {twin}: one of them runs on a copied volume");
        node_event(c, m, which, LogLevel::Warning, "+duplicate-node-id", &extra);
    }
    if let Some(node) = which.node_mut(m) {
        node.identity.copy_of = copy_of;
    }
}

/// True if two entries are one node, by its node id.
pub(crate) fn is_same_node(a: &Node, b: &Node) -> bool {
    let is_copied = a.identity.copy_of.is_some() || b.identity.copy_of.is_some();
    a.node_id.is_some() && a.node_id == b.node_id && !is_copied
}

/// A known node that we cannot reach has said where it is.
pub(crate) fn moved(c: &mut Core, m: &mut Master, moved: &Moved) {
    // Its old address may have gone to another member.
    if !m.nodes().any(|node| node.node_id.as_ref() == Some(&moved.node) && is_checked(c, node))
        && (m.nodes().any(|node| node.node_id.as_ref() == Some(&moved.node))
            || m.displaced_ids.contains(&moved.node))
    {
        add_replica(c, m, &moved.at.host, moved.at.port);
    }
}

/// Tells a Redoubt node its group and its peers, when it has not heard the present values.
pub(crate) fn announce(c: &mut Core, m: &mut Master, which: &Which) {
    let Some(node) = which.node(m) else { return };
    let (Some(id), Some(conn)) = (node.facts.node_id.clone(), node.identity.checked) else {
        return;
    };
    let is_linked = |node: &Node| node.role == Role::Replica && node.master_link_up;
    let group = match which {
        Which::Replica(_) => {
            m.group.id.clone().filter(|_| is_linked(node) && m.group.includes(&node.facts))
        }
        Which::Master if node.fresh_run || node.poor_since.is_some() || node.is_loading => None,
        // Each sentinel proposes an id, and the master keeps the first. A master alone may be the
        // empty replacement in a group that has one.
        Which::Master => m.group.id.clone().or_else(|| {
            let known = m.replicas.values().find_map(|node| node.facts.group_id.clone());
            m.replicas.values().any(is_linked).then(|| known.unwrap_or_else(|| c.prng.hex(40)))
        }),
    };
    let is_id_missing =
        group.is_some() && group != node.facts.group_id && node.facts.takes_messages;
    let others = m.nodes().filter(|other| other.link != node.link);
    let message = Message::Watch {
        node: id,
        group,
        hold_ms: if m.crash_grace > 0 { m.down_after } else { 0 },
        peers: others.map(|n| Endpoint { host: n.addr.host.clone(), port: n.addr.port }).collect(),
    };
    let is_told =
        node.identity.watched.as_ref().is_some_and(|(on, told)| (*on, told) == (conn, &message));
    if node.facts.takes_messages && is_checked(c, node) && (is_id_missing || !is_told) {
        c.send(node.link, Pending::Ignored, &["PING", &message.text()]);
        if let Some(node) = which.node_mut(m) {
            node.identity.watched = Some((conn, message));
        }
    }
}

/// [`announce`] for every node.
pub(crate) fn announce_all(c: &mut Core, m: &mut Master) {
    let replicas: Vec<Which> = m.replicas.keys().cloned().map(Which::Replica).collect();
    for which in [Which::Master].iter().chain(&replicas) {
        announce(c, m, which);
    }
}

impl crate::Sentinel {
    /// Tells the masters that the connections are about to close on purpose.
    pub fn say_goodbye(&mut self) {
        for m in self.masters.values() {
            if let Some(node) = m.node.node_id.clone() {
                self.c.send(
                    m.node.link,
                    Pending::Ignored,
                    &["PING", &Message::Goodbye(node).text()],
                );
            }
        }
    }
}
