//! The variables that decide a data node's role.

use super::{Environment, SENTINEL_PORT};
use crate::container::join::{group, shard};
use std::collections::BTreeMap;
use topology::Address;

/// Refuses a role in `REDOUBT_REPLICATION_MODE`, whose name is close to Bitnami's variable.
pub fn check_mode(vars: &BTreeMap<String, String>) -> Result<(), String> {
    match vars.get("REDOUBT_REPLICATION_MODE") {
        Some(value) if names_replica(value).is_some() => Err(format!(
            "REDOUBT_REPLICATION_MODE={value}: it must be auto, sync or async. To set the role, use \
             REDIS_REPLICATION_MODE={value}."
        )),
        _ => Ok(()),
    }
}

/// `None` if the text is not a role.
fn names_replica(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "master" | "primary" => Some(false),
        "replica" | "slave" => Some(true),
        _ => None,
    }
}

impl Environment {
    pub(super) fn is_replica(&self) -> Result<bool, String> {
        let Some(value) = self.values.get("REDIS_REPLICATION_MODE") else { return Ok(false) };
        names_replica(&value.text).ok_or_else(|| {
            let mode = value.text.to_ascii_lowercase();
            let mut error =
                format!("{}={mode}: it must be master, replica or slave.", value.variable);
            if mode == "sync" || mode == "async" {
                error += &format!(
                    " For {mode}hronous replication, use REDOUBT_REPLICATION_MODE={mode}."
                );
            }
            error
        })
    }

    /// The sentinels that a data node asks for its initial role.
    pub fn sentinels_to_ask(&self) -> Result<Option<group::Sentinels>, String> {
        let addresses = self.addresses(group::VARIABLE, SENTINEL_PORT)?;
        Ok((!addresses.is_empty()).then(|| group::Sentinels {
            addresses,
            master_name: self.master_set(b""),
            password: self.get("REDIS_SENTINEL_PASSWORD").map(str::to_owned),
        }))
    }

    /// If this node places itself in a cluster: all nodes, and the replicas per master.
    pub fn cluster_to_join(&self) -> Result<Option<(Vec<Address>, u16)>, String> {
        if !self.is_yes(shard::VARIABLE)? {
            return Ok(None);
        }
        if self.is_yes("REDIS_CLUSTER_CREATOR")? {
            return Err(format!("Set only one of {} and REDIS_CLUSTER_CREATOR.", shard::VARIABLE));
        }
        Ok(Some((self.addresses("REDIS_NODES", self.cluster_port()?)?, self.cluster_replicas()?)))
    }

    /// A list of distinct `host` or `host:port`.
    fn addresses(&self, variable: &str, default_port: &str) -> Result<Vec<Address>, String> {
        let mut addresses = Vec::new();
        for item in self.list(variable) {
            if item.contains("://") || item.contains('@') {
                return Err(format!("{variable}: expected HOST or HOST:PORT, not a URL."));
            }
            let text =
                if item.contains(':') { item.into() } else { format!("{item}:{default_port}") };
            let address =
                stdx::parse_host_port(&text)
                    .map(|(host, port)| Address { host, port })
                    .ok_or_else(|| format!("{variable}: {item:?} is not HOST or HOST:PORT."))?;
            if addresses.contains(&address) {
                return Err(format!("{variable}: {item:?} is listed twice."));
            }
            addresses.push(address);
        }
        Ok(addresses)
    }
}
