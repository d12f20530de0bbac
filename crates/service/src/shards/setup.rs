//! What `--shards` changes in the configuration of a machine's roles.

use crate::{Options, hash, lock, logins};
use cluster::NodeId;
use config::{ClusterEndpointType, Config};
use group::wire::{Place, Saved, ShardId, Sharding, login_name, sentinel_id};
use server::bus::{Managed, Members};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

/// The data node's `nodes.conf`.
pub const NODES_FILE: &str = "redoubt-cluster";

/// The name of a machine or a shard on the bus.
pub fn bus_name(id: u64) -> NodeId {
    NodeId::parse(sentinel_id(id).as_bytes()).expect("these are forty hexadecimal digits")
}

/// The reverse.
pub fn id_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.get(..16)?, 16).ok()
}

/// A new shard with this number.
pub fn new_shard(number: u8) -> NodeId {
    bus_name(ShardId::new(number, server::data::random_seed()).0)
}

/// A starting machine's part of its roster entry.
pub fn place(options: &Options, saved: &Saved) -> Option<Place> {
    let entry = saved.roster.as_ref().and_then(|roster| roster.machines.get(&saved.id));
    Some(Place {
        zone: options.config.availability_zone.to_str().into_owned(),
        bus_port: options.bus_port()?,
        ..entry.and_then(|entry| entry.place.clone()).unwrap_or_default()
    })
}

/// Refuses a shard's machine that has lost [`NODES_FILE`]. It would return as a spare under its old name, and its replicas would
/// follow it out of the shard.
pub fn check_nodes_file(options: &Options, saved: &Saved) -> Result<(), String> {
    let path = options.dir().join(NODES_FILE);
    match place(options, saved).and_then(|place| place.shard) {
        Some(shard) if !os::fs::metadata(&path).is_ok_and(|file| file.len() > 0) => Err(format!(
            "{} is missing or empty, but this machine is in shard {shard}. To rejoin as a new machine, empty the directory.",
            path.display()
        )),
        _ => Ok(()),
    }
}

/// Makes a data node's configuration that of a cluster node.
pub fn configure(options: &Options, sharding: &Sharding, config: &mut Config) {
    (config.cluster_enabled, config.tls_cluster, config.replicaof) =
        (true, options.has_tls(), None);
    (config.cluster_require_full_coverage, config.cluster_allow_replica_migration) = (false, false);
    config.cluster_config_file = NODES_FILE.into();
    config.cluster_databases =
        sharding.databases.spread.last().map_or(1, |last| u32::from(*last) + 1);
    config.cluster_node_timeout = options.down_after_ms.unwrap_or(group::controller::DOWN_AFTER_MS);
    // A switchover finds its replica by the address on the bus.
    config.replica_announce_ip = "".into();
    match options.host() {
        Some(host) if host.parse::<IpAddr>().is_ok() => config.cluster_announce_ip = host.into(),
        Some(host) => {
            config.cluster_announce_hostname = host.into();
            config.cluster_preferred_endpoint_type = ClusterEndpointType::Hostname;
        }
        None => {}
    }
}

/// What the data server needs beyond that.
pub fn managed(options: &Options, saved: &Saved, logins: &Arc<BusLogins>) -> Option<Managed> {
    let spread = options.sharding.as_ref()?.databases.spread.clone();
    logins.update(saved);
    Some(Managed {
        id: bus_name(saved.id),
        shard: new_shard(0),
        spread_text: topology::spread::show(&spread),
        spread,
        error_grace_ms: options.error_grace_ms,
        members: logins.clone(),
    })
}

/// Points a router at the cluster of this machine's data node.
pub fn configure_router(options: &Options, sharding: &Sharding, router: &mut router::Options) {
    let seed = options.local(options.data_port);
    (router.sentinel, router.cluster) = (Vec::new(), vec![(seed.host, seed.port)]);
    router.close_on_gap = options.closes_on_gap;
    (router.databases, router.spread) =
        (sharding.databases.count, Some(sharding.databases.spread.clone()));
}

/// The members' logins on the bus, as `name secret`.
#[derive(Default)]
pub struct BusLogins(Mutex<Known>);

#[derive(Default)]
struct Known {
    own: String,
    hashes: BTreeMap<String, Vec<String>>,
    version: u64,
}

impl BusLogins {
    pub fn update(&self, saved: &Saved) {
        let (hashes, mut known) = (logins::of_members(saved.roster.as_ref()), lock(&self.0));
        let version = known.version + u64::from(known.hashes != hashes);
        *known =
            Known { own: format!("{} {}", login_name(saved.id), saved.secret), hashes, version };
    }
}

impl Members for BusLogins {
    fn own_login(&self) -> Vec<u8> {
        lock(&self.0).own.clone().into()
    }

    fn admits(&self, login: &[u8]) -> bool {
        let words = str::from_utf8(login).ok().and_then(|login| login.split_once(' '));
        words.is_some_and(|(name, secret)| {
            lock(&self.0)
                .hashes
                .get(name)
                .is_some_and(|valid| valid.contains(&hash(secret.as_bytes())))
        })
    }

    fn version(&self) -> u64 {
        lock(&self.0).version
    }
}
