//! Asks every member, over and over, how it is, and listens to the sentinels' events.
//!
//! One thread per member and one more per sentinel: a member that is paused holds up only those
//! who ask it. What they learn goes to the supervisor as [`Update`]s.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use group::verdict::Status;
use resp::Value;
use topology::{
    Address, Failure, Instance, Link, Login, Member, Options, Replica, Report, SyncStatus, View,
    VoterStatus, items, text,
};

use super::conf::ConfFile;
use super::plan::MASTER_NAME;

/// A member that does not answer for this long is shown as silent.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Between two questions to the same member.
const PERIOD: Duration = Duration::from_millis(250);
/// Between two attempts to listen to a sentinel's events: short, so that few are missed.
const RELISTEN: Duration = Duration::from_millis(50);

/// What a data node says of itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeFacts {
    /// True while it loads its data set.
    pub loading: bool,
    /// How far a save, a rewrite or a full sync of a replica is that it makes; or its loading.
    pub percent: Option<u8>,
    /// Bytes a second that such a save writes.
    pub save_rate: Option<u64>,
    /// `master` or `slave`
    pub role: String,
    /// Whom it follows.
    pub follows: Option<Address>,
    /// True if the link to that one works; of no meaning in a master.
    pub link_up: bool,
    /// True during a full sync.
    pub syncing: bool,
    /// Seconds since the link broke.
    pub link_down_s: Option<i64>,
    /// Its replication offset.
    pub offset: i64,
    /// Its replicas, if it is a master.
    pub replicas: Vec<Replica>,
    /// What it says of its cluster, if it is in one.
    pub cluster: Option<ClusterFacts>,
    /// On a machine, its verdict on the group.
    pub status: Option<Box<Status>>,
    /// Its report on sync mode.
    pub sync: Option<SyncStatus>,
    /// Why it has not entered sync mode, if it is a master with replicas.
    pub why_asynchronous: Option<Box<topology::Problem>>,
}

/// What a node of a cluster says of itself and the others.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterFacts {
    /// True if it answers for its slots: all slots have an owner, and most masters are there.
    pub serves: bool,
    /// Its slots, as in `0-5460`.
    pub slots: String,
    /// Its config epoch.
    pub config_epoch: u64,
    /// How many nodes it knows, with itself.
    pub known: usize,
    /// Ports of nodes that do not answer it.
    pub missed: Vec<u16>,
    /// Ports of nodes that most masters do not reach: they are taken for down.
    pub down: Vec<u16>,
}

/// What a sentinel thinks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SentinelFacts {
    /// Its run id.
    pub my_id: String,
    /// Where it sends clients.
    pub master: Option<Address>,
    /// Flags of its master entry, such as `s_down`.
    pub flags: Vec<String>,
    /// State of a failover that it leads.
    pub failover_state: Option<String>,
    /// Epoch of the master's configuration.
    pub config_epoch: u64,
    /// The highest epoch it has seen, from its file.
    pub current_epoch: u64,
    /// Votes it needs for ODOWN.
    pub quorum: u64,
    /// Replicas it knows.
    pub replicas: u64,
    /// Other sentinels it knows.
    pub sentinels: Vec<PeerFacts>,
    /// How many of the replicas it takes for down.
    pub replicas_down: u64,
    /// Its report on sync mode.
    pub sync: Option<VoterStatus>,
}

/// What a sentinel says of another one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PeerFacts {
    /// The other one's run id.
    pub id: String,
    /// Flags, such as `s_down`, `master_down`.
    pub flags: Vec<String>,
    /// For whom it has voted, and in which epoch.
    pub vote: Option<(String, u64)>,
}

/// News from a watcher. `member` is the member's index.
#[derive(Clone, Debug, PartialEq)]
pub enum Update {
    /// A node has answered, or not (`None`).
    Node { member: usize, facts: Option<NodeFacts> },
    /// A sentinel has answered, or not (`None`).
    Sentinel { member: usize, facts: Option<SentinelFacts> },
    /// The router has said whether it knows where to send commands, or has not answered (`None`).
    Router { member: usize, routes: Option<bool> },
    /// A sentinel has published an event.
    Event { member: usize, channel: String, payload: String },
}

/// Whom to watch.
#[derive(Clone)]
pub struct Target {
    /// Index of the member.
    pub member: usize,
    /// Where it listens on 127.0.0.1.
    pub port: u16,
    /// Password, if it asks for one.
    pub password: Option<String>,
    /// Its configuration file.
    pub conf: PathBuf,
}

/// Where updates go; false when nobody wants them any more.
pub trait Sink: Fn(Update) -> bool + Send + 'static {}
impl<T: Fn(Update) -> bool + Send + 'static> Sink for T {}

fn local(port: u16, password: Option<&str>) -> (Address, Options) {
    let options =
        Options { login: password.map(Login::password), timeout: TIMEOUT, ..Options::default() };
    (Address::new("127.0.0.1", port), options)
}

/// Connects to a member and logs in.
pub fn connect(port: u16, password: Option<&str>) -> Result<Link, Failure> {
    let (address, options) = local(port, password);
    let mut link = Link::open(&Member::seed(address), &options)?;
    // Identifies the polling connections in CLIENT LIST.
    link.client.call(&["CLIENT", "SETNAME", "redoubt-up"])?;
    Ok(link)
}

/// Watches a data node until the sink is closed.
pub fn watch_node(target: &Target, sink: impl Sink) {
    let ask = |link: &mut Link| {
        Ok(node_facts(&Report::collect(
            link,
            &["server", "replication", "persistence", "cluster"],
        )?))
    };
    poll(target, ask, |facts| sink(Update::Node { member: target.member, facts }));
}

/// Watches a sentinel until the sink is closed.
pub fn watch_sentinel(target: &Target, sink: impl Sink) {
    let ask = |link: &mut Link| {
        let report = Report::collect(link, &["server"])?;
        let mut facts = report.view(MASTER_NAME).map(sentinel_facts).unwrap_or_default();
        facts.my_id = text(&link.optional(&["SENTINEL", "MYID"])?);
        // No command tells the current epoch; the file does, and is never behind.
        let conf = std::fs::read_to_string(&target.conf).unwrap_or_default();
        let epoch = ConfFile::parse(&conf).number("sentinel current-epoch");
        facts.current_epoch = epoch.unwrap_or(0).max(facts.config_epoch);
        Ok(facts)
    };
    poll(target, ask, |facts| sink(Update::Sentinel { member: target.member, facts }));
}

/// Watches the router until the sink is closed. It gets no login, which would wait for a master.
pub fn watch_router(target: &Target, sink: impl Sink) {
    let ((address, options), mut link) = (local(target.port, None), None);
    loop {
        link = link.or_else(|| options.log_in(&address).ok());
        let reply = link.as_mut().and_then(|link| link.call(&["ROUTER", "PING"]).ok());
        link = link.filter(|_| reply.is_some());
        let routes = reply.map(|reply| reply.as_str() == Some("PONG"));
        if !sink(Update::Router { member: target.member, routes }) {
            return;
        }
        std::thread::sleep(PERIOD);
    }
}

fn poll<T>(
    target: &Target,
    ask: impl Fn(&mut Link) -> Result<T, Failure>,
    tell: impl Fn(Option<T>) -> bool,
) {
    let mut link = None;
    loop {
        let began = std::time::Instant::now();
        let mut facts = link.as_mut().and_then(|link| ask(link).ok());
        // A role change closes a node's connections, so a quick failure is tried again at once.
        if facts.is_none() && began.elapsed() < TIMEOUT {
            link = connect(target.port, target.password.as_deref()).ok();
            facts = link.as_mut().and_then(|link| ask(link).ok());
        }
        link = link.filter(|_| facts.is_some());
        if !tell(facts) {
            return;
        }
        std::thread::sleep(PERIOD);
    }
}

/// Listens to the events of a sentinel until the sink is closed.
pub fn listen(target: &Target, sink: impl Sink) {
    loop {
        // A sentinel that is down is noticed by the one who asks it, not here.
        if let Ok(mut link) =
            connect(target.port, target.password.as_deref()).map(|link| link.client)
            && link.send(&["PSUBSCRIBE", "*"]).is_ok()
        {
            loop {
                match link.receive() {
                    Ok(value) => {
                        let Some((channel, payload)) = message(&value) else { continue };
                        if !sink(Update::Event { member: target.member, channel, payload }) {
                            return;
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::TimedOut => {}
                    Err(_) => break,
                }
            }
        }
        std::thread::sleep(RELISTEN);
    }
}

fn message(value: &Value) -> Option<(String, String)> {
    let [kind, _, channel, payload] = items(value) else { return None };
    (text(kind) == "pmessage").then(|| (text(channel), text(payload)))
}

fn node_facts(report: &Report) -> NodeFacts {
    let info = &report.info;
    let saving = info.number::<f64>("current_fork_perc").filter(|percent| *percent > 0.0);
    let offset = if info.is_master() { "master_repl_offset" } else { "slave_repl_offset" };
    let flagged = |flag| report.cluster.iter().filter(|n| n.is(flag)).map(|n| n.port).collect();
    NodeFacts {
        loading: info.get("loading") == "1",
        // What is whole is over in a moment: it needs no third digit.
        percent: info
            .number("loading_loaded_perc")
            .or(saving)
            .map(|n: f64| n.clamp(0.0, 99.0) as u8),
        save_rate: info.number("current_save_bytes_per_sec"),
        role: info.get("role").into(),
        follows: info.upstream(),
        link_up: info.is_linked(),
        syncing: info.get("master_sync_in_progress") == "1",
        link_down_s: info.int("master_link_down_since_seconds"),
        offset: info.int(offset).unwrap_or(0),
        replicas: info.replicas().collect(),
        cluster: report.myself().filter(|_| info.get("loading") != "1").map(|own| ClusterFacts {
            serves: info.get("cluster_state") == "ok",
            slots: own.slot_text(),
            config_epoch: own.config_epoch,
            known: report.cluster.len(),
            missed: flagged("fail?"),
            down: flagged("fail"),
        }),
        sync: info.sync(),
        why_asynchronous: info
            .why_asynchronous()
            .filter(|_| info.get("connected_slaves") != "0")
            .map(Box::new),
        status: Status::from_fields(&info.0.0).map(Box::new),
    }
}

fn sentinel_facts(view: &View) -> SentinelFacts {
    let (master, flags) =
        (&view.master, |entry: &Instance| entry.flags().map(Into::into).collect());
    let peer_facts = |peer: &Instance| PeerFacts {
        id: peer.get("runid").into(),
        flags: flags(peer),
        vote: match peer.get("voted-leader") {
            "" | "?" => None,
            leader => peer.number("voted-leader-epoch").map(|epoch| (leader.into(), epoch)),
        },
    };
    let state = master.get("failover-state");
    SentinelFacts {
        master: Some(view.current_master().address()),
        flags: flags(master),
        failover_state: (!matches!(state, "" | "none")).then(|| state.into()),
        config_epoch: master.config_epoch(),
        quorum: master.number("quorum").unwrap_or(0),
        sync: master.sync(),
        replicas: master.number("num-slaves").unwrap_or(0),
        sentinels: view.sentinels.iter().map(peer_facts).collect(),
        replicas_down: view.replicas.iter().filter(|node| node.is("s_down")).count() as u64,
        ..SentinelFacts::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use topology::{ClusterNode, Info, Record};

    fn node(info: &str, table: &str) -> NodeFacts {
        let (info, cluster) =
            (Info::parse(&info.replace(' ', "\n")), ClusterNode::parse_all(table).unwrap());
        node_facts(&Report { info, cluster, ..Report::default() })
    }

    #[test]
    fn how_far_it_is() {
        assert_eq!(node("current_fork_perc:0.00", "").percent, None);
        assert_eq!(node("current_fork_perc:41.90", "").percent, Some(41));
        assert_eq!(node("current_fork_perc:0.00 loading_loaded_perc:100.00", "").percent, Some(99));
    }

    #[test]
    fn a_node_of_a_cluster() {
        let table = "a 127.0.0.1:1@10001 myself,master - 0 0 7 connected 0-5 9\n\
                     b 127.0.0.1:2@10002 master,fail - 0 0 2 disconnected 10\n\
                     c 127.0.0.1:3@10003 slave,fail? a 0 0 7 connected\n";
        let (slots, missed, down) = ("0-5 9".into(), vec![3], vec![2]);
        let expected =
            ClusterFacts { serves: true, slots, config_epoch: 7, known: 3, missed, down };
        assert_eq!(node("cluster_state:ok", table).cluster, Some(expected));
    }

    #[test]
    fn a_leader_names_the_replica_that_it_has_promoted() {
        let entry = |text| Instance(Record::from_list(text));
        let facts = sentinel_facts(&View {
            master: entry("ip=a,port=1,config-epoch=3,quorum=2,failover-state=reconf_slaves"),
            replicas: vec![entry("ip=b,port=2,flags=promoted"), entry("flags=s_down")],
            sentinels: vec![entry("voted-leader=me,voted-leader-epoch=4"), entry("voted-leader=?")],
        });
        assert_eq!(facts.master, Some(Address::new("b", 2)));
        assert_eq!((facts.config_epoch, facts.quorum, facts.replicas_down), (3, 2, 1));
        assert_eq!(facts.sentinels[0].vote, Some(("me".into(), 4)));
        assert_eq!(facts.sentinels[1].vote, None);
    }
}
