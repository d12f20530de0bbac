//! Who a node is and which group its data belongs to. The identity file outlives a reset of the role.
//!
//! ```text
//! node 3f1c…
//! group 9a07…
//! master 10.0.0.1:6379 77b2…
//! promotions 2
//! peers 10.0.0.1:6379 10.0.0.3:6379
//! ```
//! Sentinels give the master a group id, and replicas get it with the data.

use crate::{Endpoint, is_id};

/// The contents of the identity file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// This node's id.
    pub node: String,
    /// Its group's id.
    pub group: Option<String>,
    /// The address and node id of the master that it last synchronized with.
    pub master: Option<(Endpoint, String)>,
    /// How many failovers and switchovers its data has been through. Replicas get the number with the data. It orders the
    /// group's masters even when the sentinels have lost their epochs.
    pub promotions: u64,
    /// Where the group's other nodes were last.
    pub peers: Vec<Endpoint>,
}

impl Identity {
    /// Reads an identity file; `None` if it has no node id.
    pub fn parse(text: &str) -> Option<Identity> {
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let id = |text: &str| is_id(text).then(|| text.to_owned());
        let master = field("master ").and_then(|line| line.split_once(' '));
        Some(Identity {
            node: id(field("node ")?)?,
            group: field("group ").and_then(id),
            master: master.and_then(|(at, node)| Endpoint::parse(at).zip(id(node))),
            promotions: field("promotions ").and_then(|it| it.parse().ok()).unwrap_or(0),
            peers: field("peers ").unwrap_or("").split(' ').filter_map(Endpoint::parse).collect(),
        })
    }

    /// The text of the identity file.
    pub fn text(&self) -> String {
        let mut text =
            "# This node's identity. Delete this file in a copy of the directory.\n".to_owned();
        text += &format!("node {}\n", self.node);
        text.extend(self.group.iter().map(|group| format!("group {group}\n")));
        text.extend(self.master.iter().map(|(at, node)| format!("master {at} {node}\n")));
        text.extend((self.promotions > 0).then(|| format!("promotions {}\n", self.promotions)));
        self.peers.iter().fold(text + "peers", |text, peer| format!("{text} {peer}")) + "\n"
    }
}

/// What a Redoubt master says about itself in the replication handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// Its node id; in a cluster, its cluster id.
    pub node: String,
    /// Its group's id.
    pub group: Option<String>,
    /// It started empty, and is new or still empty. The empty-master guard deals with that.
    pub is_replacement: bool,
    /// The replication id and offset of its files, if it has just restarted and has taken no write since.
    pub restored: Option<(String, u64)>,
    /// Its previous replication id, and the offset up to which it has that history.
    pub fork: Option<(String, u64)>,
    /// See [`Identity::promotions`].
    pub promotions: u64,
    /// Its tenure, if a sync record names it as master.
    pub appointment: Option<Appointment>,
}

/// A master's tenure in a sync group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appointment {
    /// The group of the record.
    pub group: u64,
    /// The generation, epoch and owner of its ballot.
    pub ballot: [u64; 3],
    /// The last epoch of that generation that began with a possible loss. It is 0 for none, and from older releases.
    pub loss_epoch: u64,
}

impl Appointment {
    fn parse(word: &str) -> Option<Appointment> {
        let mut numbers = word.strip_prefix("sync=")?.split('.');
        let mut next = || numbers.next()?.parse().ok();
        Some(Appointment {
            group: next()?,
            ballot: [next()?, next()?, next()?],
            loss_epoch: next().unwrap_or(0),
        })
    }
}

impl Introduction {
    /// Reads [`Introduction::text`].
    pub fn parse(text: &str) -> Option<Introduction> {
        let mut words = text.split(' ');
        let mut id = || words.next().filter(|word| is_id(word)).map(str::to_owned);
        let (node, group) = (id()?, id());
        let is_replacement = words.next() == Some("1");
        let replid = words.next().filter(|word| is_id(word)).map(str::to_owned);
        let restored = replid.zip(words.next().and_then(|word| word.parse().ok()));
        let appointment = text.split(' ').find_map(Appointment::parse);
        let field = |name| text.split(' ').find_map(|word| word.strip_prefix(name));
        let fork = field("fork=").and_then(|fork| {
            let (replid, offset) = fork.split_once('.')?;
            Some((replid.to_owned(), offset.parse().ok()?))
        });
        let promotions = field("promotions=").and_then(|it| it.parse().ok()).unwrap_or(0);
        Some(Introduction { node, group, is_replacement, restored, fork, promotions, appointment })
    }

    /// `node group|- 0|1 [replid offset] [fork=replid.offset] [promotions=n] [sync=group.generation.epoch.owner[.loss_epoch]]`
    pub fn text(&self) -> String {
        let group = self.group.as_deref().unwrap_or("-");
        let mut text = format!("{} {group} {}", self.node, u8::from(self.is_replacement));
        text.extend(self.restored.iter().map(|(replid, offset)| format!(" {replid} {offset}")));
        text.extend(self.fork.iter().map(|(replid, offset)| format!(" fork={replid}.{offset}")));
        text.extend((self.promotions > 0).then(|| format!(" promotions={}", self.promotions)));
        if let Some(Appointment { group, ballot: [generation, epoch, owner], loss_epoch }) =
            self.appointment
        {
            text += &format!(" sync={group}.{generation}.{epoch}.{owner}");
            text.extend((loss_epoch > 0).then(|| format!(".{loss_epoch}")));
        }
        text
    }
}

/// Whom a replica expects at its master's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedMaster {
    /// It has nothing to lose, or has been given a new address.
    Anyone,
    /// A cluster node.
    Node {
        /// Its id.
        id: String,
        /// This replica may take its place rather than go back to older data.
        may_replace: bool,
    },
    /// A member of its group, unless REPLICAOF says otherwise.
    Member {
        /// The group's id.
        group: String,
        /// The node that was there last. Its replicas follow it into another group.
        last: String,
        /// Sentinels watch, so a node without a group must wait for them to accept it.
        is_watched: bool,
    },
}

impl ExpectedMaster {
    /// Whether the replica may take this master's data. `is_ordered`: by a REPLICAOF since the last sync.
    pub fn admits(&self, master: &Introduction, is_ordered: bool) -> bool {
        match self {
            ExpectedMaster::Anyone => true,
            ExpectedMaster::Node { id, .. } => master.node == *id,
            ExpectedMaster::Member { last, .. } if is_ordered || master.node == *last => true,
            ExpectedMaster::Member { group, is_watched, .. } => match &master.group {
                Some(its) => its == group,
                None => master.is_replacement || !is_watched,
            },
        }
    }
}
