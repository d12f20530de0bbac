//! The names and logins of the machines on the cluster bus.

use crate::{hash, lock, logins};
use cluster::{Listed, NodeId};
use group::wire::{Roster, Saved, ShardId, login_name, sentinel_id};
use proof::Challenge;
use server::bus::Members;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;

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

/// The members' logins on the bus, as `name secret`.
#[derive(Default)]
pub struct BusLogins(Mutex<Known>);

#[derive(Default)]
struct Known {
    own: [String; 2],
    needs_proofs: bool,
    hashes: BTreeMap<String, Vec<String>>,
    version: u64,
}

impl BusLogins {
    pub fn update(&self, saved: &Saved) {
        let (hashes, mut known) = (logins::of_members(saved.roster.as_ref()), lock(&self.0));
        let version = known.version + u64::from(known.hashes != hashes);
        let own = [login_name(saved.id), saved.secret.clone()];
        *known = Known { own, needs_proofs: saved.needs_proofs(), hashes, version };
    }
}

impl Members for BusLogins {
    fn own_login(&self) -> Vec<u8> {
        lock(&self.0).own.join(" ").into()
    }

    fn challenge(&self, dialled: SocketAddr) -> Option<Challenge> {
        let (known, seed) = (lock(&self.0), server::data::random_hex(64));
        let [name, secret] = known.own.each_ref().map(String::as_bytes);
        known.needs_proofs.then(|| Challenge::new(name, secret, dialled, seed.as_bytes()))
    }

    fn hashes(&self, name: &[u8]) -> Vec<String> {
        lock(&self.0).hashes.get(&*String::from_utf8_lossy(name)).cloned().unwrap_or_default()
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

/// The nodes that the bus is to know.
pub fn listing(roster: &Roster) -> BTreeMap<NodeId, Listed> {
    let listed = roster.machines.values().filter_map(|machine| {
        let place = machine.place.as_ref()?;
        let at = Listed::At(SocketAddr::new(place.ip?, place.bus_port), machine.data_port);
        Some((machine.id, if roster.is_replaced(machine) { Listed::Replaced } else { at }))
    });
    let removed = roster.removed.iter().map(|id| (*id, Listed::Removed));
    listed.chain(removed).map(|(id, listed)| (bus_name(id), listed)).collect()
}
