//! The reply to CLUSTER NODES.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::{Address, Liveness};

/// The number of hash slots.
pub const SLOTS: u16 = 16384;

/// One line of CLUSTER NODES. `Slots` is a list of ranges, or after [`ClusterNode::with_slot_set`] a set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterNode<Slots = Vec<RangeInclusive<u16>>> {
    /// Its node ID.
    pub id: String,
    /// Its IP address; empty while it does not know its own.
    pub host: String,
    /// The port for clients.
    pub port: u16,
    /// The port of the cluster bus.
    pub bus_port: u16,
    /// The name that it announces, or empty.
    pub hostname: String,
    /// `master`, `slave`, `fail?` and so on, without `myself`.
    pub flags: Vec<String>,
    /// It is the node that has answered.
    pub is_myself: bool,
    /// The answering node has a bus link to it.
    pub is_connected: bool,
    /// The ID of its master, if it is a replica.
    pub master: Option<String>,
    /// Its configuration epoch.
    pub config_epoch: u64,
    /// The slots that it owns.
    pub slots: Slots,
    /// Slots that leave key by key, with the target's ID. Only the node itself reports them.
    pub migrating: BTreeMap<u16, String>,
    /// Slots that arrive key by key, with the source's ID.
    pub importing: BTreeMap<u16, String>,
}

impl<Slots> ClusterNode<Slots> {
    /// Whether it has this flag.
    pub fn is(&self, flag: &str) -> bool {
        self.flags.iter().any(|known| known == flag)
    }

    /// Where clients reach it.
    pub fn address(&self) -> Address {
        Address::new(&self.host, self.port)
    }

    /// Whether it has completed the handshake and still has an address.
    pub fn is_member(&self) -> bool {
        !self.is("handshake") && !self.is("noaddr")
    }

    /// What the flags say of it.
    pub fn liveness(&self) -> Liveness {
        Liveness::of(self.is("fail"), self.is("fail?"))
    }

    /// The ID of its shard's master.
    pub fn shard(&self) -> &str {
        self.master.as_ref().unwrap_or(&self.id)
    }
}

impl ClusterNode {
    /// Reads the whole reply. `None` if a line is malformed, because a partial table would misstate who owns the slots.
    pub fn parse_all(text: &str) -> Option<Vec<ClusterNode>> {
        text.lines().filter(|line| !line.is_empty()).map(ClusterNode::parse).collect()
    }

    fn parse(line: &str) -> Option<ClusterNode> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [id, address, flags, master, _ping, _pong, epoch, link, ref slots @ ..] = words[..]
        else {
            return None;
        };
        // ip:port@bus-port,hostname,…
        let mut parts = address.split(',');
        let address = parts.next()?;
        let (address, bus_port) = address.split_once('@').unwrap_or((address, "0"));
        let (host, port) = address.rsplit_once(':')?;
        let mut node = ClusterNode {
            id: id.into(),
            host: host.into(),
            port: port.parse().ok()?,
            bus_port: bus_port.parse().ok()?,
            hostname: parts.next().unwrap_or_default().into(),
            flags: flags.split(',').filter(|flag| *flag != "myself").map(Into::into).collect(),
            is_myself: flags.split(',').any(|flag| flag == "myself"),
            is_connected: link == "connected",
            master: (master != "-").then(|| master.into()),
            config_epoch: epoch.parse().ok()?,
            ..<ClusterNode>::default()
        };
        let slot = |word: &str| word.parse().ok().filter(|&slot| slot < SLOTS);
        for word in slots.iter().map(|word| word.trim_matches(['[', ']'])) {
            if let Some((number, target)) = word.split_once("->-") {
                node.migrating.insert(slot(number)?, target.into());
            } else if let Some((number, source)) = word.split_once("-<-") {
                node.importing.insert(slot(number)?, source.into());
            } else {
                let (first, last) = word.split_once('-').unwrap_or((word, word));
                node.slots.push(Some(slot(first)?..=slot(last)?).filter(|run| !run.is_empty())?);
            }
        }
        Some(node)
    }

    /// Its slots as the reply has them: `0-5 7`.
    pub fn slot_text(&self) -> String {
        let show = |run: &RangeInclusive<u16>| match run.clone().into_inner() {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        self.slots.iter().map(show).collect::<Vec<_>>().join(" ")
    }

    /// The same node with single slots, for planning migrations.
    pub fn with_slot_set(self) -> ClusterNode<BTreeSet<u16>> {
        ClusterNode {
            slots: self.slots.into_iter().flatten().collect(),
            id: self.id,
            host: self.host,
            port: self.port,
            bus_port: self.bus_port,
            hostname: self.hostname,
            flags: self.flags,
            is_myself: self.is_myself,
            is_connected: self.is_connected,
            master: self.master,
            config_epoch: self.config_epoch,
            migrating: self.migrating,
            importing: self.importing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_real_node() {
        let text = "c7 ::1:7001@17001,host.example myself,master - 0 0 8 connected 0-5 7 [7->-5c] [9-<-24]\n\
                    20 10.0.0.4:7004@17004 slave,fail? 5c 0 1 7 disconnected\n\
                    5c :0@0 master,fail,noaddr - 0 1 7 connected 8-9\n";
        let [own, replica, lost] = &ClusterNode::parse_all(text).unwrap()[..] else { panic!() };
        assert_eq!((own.address(), own.bus_port), (Address::new("::1", 7001), 17001));
        assert!(own.is_myself && own.flags == ["master"] && own.hostname == "host.example");
        assert_eq!(own.slot_text(), "0-5 7");
        assert_eq!((&*own.migrating[&7], &*own.importing[&9]), ("5c", "24"));
        assert_eq!((replica.shard(), replica.liveness()), ("5c", Liveness::Suspected));
        assert_eq!((lost.is_member(), lost.liveness()), (false, Liveness::Down));
        for slots in ["16384", "9-8", "x"] {
            assert_eq!(ClusterNode::parse_all(&text.replace("8-9", slots)), None);
        }
    }
}
