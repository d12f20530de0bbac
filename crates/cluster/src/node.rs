//! What is known of one node.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use stdx::{MonoMs, ViewAddrs};

use crate::api::ConnId;
use crate::bus::{IpText, Report};
use crate::flags::Flags;
use crate::id::NodeId;
use crate::identity::Contender;
use crate::links::Retry;

/// A node's place in the tables of this machine; 0 stands for nobody. It outlives a change of the
/// name, which comes with the end of a handshake.
pub(crate) type Ix = u32;

/// The connection that this node has opened to another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    pub conn: ConnId,
    pub since: MonoMs,
    pub up: bool,
    /// The address that was dialled.
    pub addr: SocketAddr,
    /// The right node has answered on it.
    pub answered: bool,
}

/// One node, as this one sees it.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub id: NodeId,
    pub flags: Flags,
    pub ip: IpText,
    pub port: u16,
    pub bus_port: u16,
    pub other_port: u16,
    pub hostname: String,
    pub nodename: String,
    /// Its `availability-zone`, empty for none. `None` until it has said so, which other servers never do.
    pub zone: Option<String>,
    pub shard: Option<NodeId>,
    /// Named fields of the file that this version does not know.
    pub unknown: Vec<(String, String)>,
    pub config_epoch: u64,
    pub master: Option<Ix>,
    /// The master that it names and that nobody here knows yet.
    pub strange_master: Option<NodeId>,
    pub slots: u16,
    pub created: MonoMs,
    /// The ping that is not answered yet.
    pub ping_sent: Option<MonoMs>,
    pub pong_received: Option<MonoMs>,
    pub data_received: Option<MonoMs>,
    pub fail_time: MonoMs,
    /// When it was found to have become a master.
    pub promoted_at: Option<MonoMs>,
    /// Since when the link to it is gone that its side has closed.
    pub broken: Option<MonoMs>,
    /// When this node last voted for a replica of it.
    pub voted: Option<MonoMs>,
    /// Its config epoch then.
    pub voted_at_epoch: u64,
    /// That replica.
    pub voted_for: Option<Ix>,
    /// It says that slots move from or to it key by key.
    pub has_open_slots: bool,
    pub repl_offset: u64,
    /// Since when it has slots and no working replica.
    pub orphaned: Option<MonoMs>,
    /// Which masters reported it as failing, and when.
    pub reports: BTreeMap<Ix, MonoMs>,
    pub link: Option<Link>,
    pub inbound: Option<ConnId>,
    /// What it has shown that it understands: [`EXTENSIONS`](crate::bus::EXTENSIONS),
    /// [`OURS`](crate::bus::OURS).
    pub understands: u8,
    /// Its further addresses.
    pub views: ViewAddrs,
    /// The last message whose gossip it stood in.
    pub gossiped: u64,
    /// The report in its last heartbeat.
    pub report: Option<Report>,
    pub retry: Retry,
    /// A bus address to try once.
    pub hint: Option<SocketAddr>,
    /// Where to keep looking for it while it has no address.
    pub lost_address: Option<SocketAddr>,
    pub contender: Option<Contender>,
    /// The run of a second process that has its id.
    pub copy: Option<u64>,
    /// The master that it had before its promotion, until it claims slots.
    pub former_master: Option<Ix>,
    /// All connections with it were closed from outside, and it has not answered since.
    pub severed: bool,
    /// It is this node's replica, and its probes have stopped.
    pub probes_missed: bool,
}

impl Node {
    pub fn new(id: NodeId, flags: Flags, created: MonoMs) -> Node {
        Node {
            id,
            flags,
            ip: IpText::NONE,
            port: 0,
            bus_port: 0,
            other_port: 0,
            hostname: String::new(),
            nodename: String::new(),
            zone: None,
            shard: None,
            unknown: Vec::new(),
            config_epoch: 0,
            master: None,
            strange_master: None,
            slots: 0,
            created,
            ping_sent: None,
            pong_received: None,
            data_received: None,
            broken: None,
            fail_time: created,
            promoted_at: None,
            voted: None,
            voted_at_epoch: 0,
            voted_for: None,
            has_open_slots: false,
            repl_offset: 0,
            orphaned: None,
            reports: BTreeMap::new(),
            link: None,
            inbound: None,
            understands: 0,
            views: ViewAddrs::default(),
            gossiped: 0,
            report: None,
            retry: Retry::default(),
            hint: None,
            lost_address: None,
            contender: None,
            copy: None,
            former_master: None,
            severed: false,
            probes_missed: false,
        }
    }

    pub fn bus_address(&self) -> Option<SocketAddr> {
        let ip = self.ip.as_str().parse().ok().filter(|_| !self.flags.has(Flags::NOADDR))?;
        Some(SocketAddr::new(ip, self.bus_port))
    }

    /// It has answered on the present link.
    pub fn is_answering(&self) -> bool {
        self.link.is_some_and(|link| link.answered)
    }

    /// Its side has closed the link, and there is no connection in either direction.
    pub fn is_disconnected(&self) -> bool {
        self.broken.is_some() && self.inbound.is_none() && self.link.is_none_or(|link| !link.up)
    }

    /// Its zone, or else its host.
    pub fn failure_domain(&self) -> &str {
        self.zone.as_deref().filter(|zone| !zone.is_empty()).unwrap_or(self.ip.as_str())
    }

    pub fn is_master(&self) -> bool {
        self.flags.has(Flags::MASTER)
    }

    pub fn is_replica(&self) -> bool {
        self.flags.has(Flags::REPLICA)
    }

    pub fn failed(&self) -> bool {
        self.flags.has(Flags::FAIL)
    }

    /// FAIL or PFAIL.
    pub fn doubtful(&self) -> bool {
        self.flags.has(Flags::FAIL.with(Flags::PFAIL))
    }

    pub fn handshaking(&self) -> bool {
        self.flags.has(Flags::HANDSHAKE)
    }

    /// A master whose vote counts.
    pub fn votes(&self) -> bool {
        self.is_master() && self.slots > 0
    }
}
