//! Reads the replies that describe a server: INFO text and lists of names and values.

use std::collections::BTreeMap;
use std::ops::Deref;

use resp::Value;
use serde::Serialize;

use crate::{Address, Liveness, SyncStatus, VoterStatus};

/// Named text values. A missing one reads as empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Record(pub BTreeMap<String, String>);

impl Record {
    /// From lines of `name:value`.
    pub fn from_info(text: &str) -> Record {
        text.lines().filter_map(|line| line.split_once(':')).collect()
    }

    /// From `name=value,name=value`.
    pub fn from_list(text: &str) -> Record {
        text.split(',').filter_map(|pair| pair.split_once('=')).collect()
    }

    /// From an array in which names and values alternate.
    pub fn from_pairs(reply: &Value) -> Record {
        items(reply).chunks_exact(2).map(|pair| (text(&pair[0]), text(&pair[1]))).collect()
    }

    /// One value.
    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Whether the value is present, even if empty.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// One value, if it is an integer.
    pub fn int(&self, name: &str) -> Option<i64> {
        self.number(name)
    }

    /// One value, if it is a number of this type.
    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.get(name).parse().ok()
    }

    /// `ip` and `port`.
    pub fn address(&self) -> Address {
        Address::new(self.get("ip"), self.number("port").unwrap_or(0))
    }
}

impl<T: Into<String>> FromIterator<(T, T)> for Record {
    fn from_iter<I: IntoIterator<Item = (T, T)>>(pairs: I) -> Record {
        Record(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// The reply to INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Info(pub Record);

/// A replica as its master lists it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    /// What the replica announces.
    pub address: Address,
    /// Its full sync is over.
    pub is_online: bool,
    /// The offset that it has acknowledged last.
    pub ack_offset: i64,
    /// Seconds since then.
    pub lag_s: i64,
}

impl Info {
    /// Reads the text of the reply.
    pub fn parse(text: &str) -> Info {
        Info(Record::from_info(text))
    }

    /// Whether a sentinel has answered. Valkey has renamed the field.
    pub fn is_sentinel(&self) -> bool {
        [self.get("redis_mode"), self.get("server_mode")].contains(&"sentinel")
    }

    /// Whether the node reports the master role.
    pub fn is_master(&self) -> bool {
        self.get("role") == "master"
    }

    /// The master that a replica follows.
    pub fn upstream(&self) -> Option<Address> {
        let port = self.number("master_port").filter(|_| self.get("role") == "slave")?;
        Some(Address::new(self.get("master_host"), port))
    }

    /// Whether a replica's link to its master works.
    pub fn is_linked(&self) -> bool {
        self.get("master_link_status") == "up"
    }

    /// The replicas that are connected to this node.
    pub fn replicas(&self) -> impl Iterator<Item = Replica> {
        let lines = (0..).map_while(|index| self.0.0.get(&format!("slave{index}")));
        lines.map(|line| Record::from_list(line)).map(|fields| Replica {
            address: fields.address(),
            is_online: fields.get("state") == "online",
            ack_offset: fields.int("offset").unwrap_or(0),
            lag_s: fields.int("lag").unwrap_or(0),
        })
    }

    /// Its master and its replicas.
    pub fn neighbors(&self) -> impl Iterator<Item = Address> {
        self.upstream().into_iter().chain(self.replicas().map(|replica| replica.address))
    }

    /// Its report on sync mode. `None` in plain async mode, and for Redis.
    pub fn sync(&self) -> Option<SyncStatus> {
        SyncStatus::of(self)
    }

    /// Why this master has not entered sync mode, if it is set to `auto`.
    pub fn why_asynchronous(&self) -> Option<crate::Problem> {
        crate::Problem::of_asynchronous(self)
    }
}

/// A master, replica or sentinel as a sentinel lists it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Instance(pub Record);

impl Instance {
    /// From the reply to SENTINEL MASTERS, REPLICAS or SENTINELS.
    pub fn list(reply: &Value) -> Vec<Instance> {
        records(reply).into_iter().map(Instance).collect()
    }

    /// Such as `master` and `s_down`.
    pub fn flags(&self) -> impl Iterator<Item = &str> {
        self.get("flags").split(',')
    }

    /// Whether it has this flag.
    pub fn is(&self, flag: &str) -> bool {
        self.flags().any(|known| known == flag)
    }

    /// Whether the sentinel gets no answer from it.
    pub fn is_lost(&self) -> bool {
        self.is("s_down") || self.is("disconnected")
    }

    /// What the flags say of it.
    pub fn liveness(&self) -> Liveness {
        Liveness::of(self.is("o_down"), self.is("s_down"))
    }

    /// A master's configuration epoch.
    pub fn config_epoch(&self) -> u64 {
        self.number("config-epoch").unwrap_or(0)
    }

    /// The sentinel's report on this master's sync mode. `None` in async mode.
    pub fn sync(&self) -> Option<VoterStatus> {
        VoterStatus::of(self)
    }
}

impl Deref for Info {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0
    }
}

impl Deref for Instance {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0
    }
}

/// The records in an array.
pub fn records(reply: &Value) -> Vec<Record> {
    items(reply).iter().map(Record::from_pairs).collect()
}

/// The elements of an array; none for any other reply.
pub fn items(reply: &Value) -> &[Value] {
    reply.as_array().unwrap_or_default()
}

/// A string, error or integer as text.
pub fn text(reply: &Value) -> String {
    match reply {
        Value::Int(number) => number.to_string(),
        Value::Error(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or_default()).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_names_the_neighbors() {
        let info = Info::parse(
            "# Replication\r\nrole:slave\r\nmaster_host:::1\r\nmaster_port:1\r\n\
             slave0:ip=b,port=2,state=online,offset=90,lag=1\r\nslave_priority:100\r\n",
        );
        let address = Address::new("b", 2);
        assert_eq!(info.neighbors().collect::<Vec<_>>(), [Address::new("::1", 1), address.clone()]);
        let replica = Replica { address, is_online: true, ack_offset: 90, lag_s: 1 };
        assert_eq!(info.replicas().next(), Some(replica));
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(stdx::printable("é\x1b[2J\u{9b}\n"), "é\\u{1b}[2J\\u{9b}\\n");
    }
}
