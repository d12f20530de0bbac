//! Checks `backup_unarchived_bytes`: the archive has the log up to the point from which a machine counts.

use crate::{Program, World};
use backup::audit::Index;
use machine::Service;
use std::collections::{BTreeMap, BTreeSet};

/// For each chain that the archive has had, its replication IDs and its highest offset.
#[derive(Default)]
pub struct Reached(BTreeMap<String, (BTreeSet<String>, u64)>);

impl Reached {
    pub fn note(&mut self, index: &Index) {
        for chain in &index.chains {
            let (ids, offset) = self.0.entry(chain.id.to_string()).or_default();
            ids.insert(chain.position.replid.clone());
            *offset = chain.position.offset.max(*offset);
        }
    }
}

impl World {
    pub(super) fn check_unarchived(&self, reached: &Reached) -> Result<(), String> {
        for host in self.hosts(Program::Machine) {
            let node = self.sim.inspect(host, Service::node).flatten();
            let Some(node) = node.filter(|_| !self.sim.may_hold_locks(host)) else { continue };
            let (log, stats) = (&node.log, node.log.stats());
            let Some(bytes) = stats.unarchived() else { continue };
            let from = stats.offset - bytes;
            let ids = log.ancestors().into_iter().map(|it| it.0).chain([log.ids().replid]);
            let ids = BTreeSet::from_iter(ids.map(|id| id.to_string()));
            let is_archived = reached.0.values().any(|it| it.1 >= from && !it.0.is_disjoint(&ids));
            // A new chain counts from its snapshot, which is stored before the index names it.
            let is_snapshot = || {
                let end = format!(" at offset {from}.");
                let mut lines = self.log.iter().rev().map(|it| &it.text);
                lines.any(|it| it.starts_with("Backup: Taking a snapshot") && it.ends_with(&end))
            };
            if !is_archived && !is_snapshot() {
                return Err(format!(
                    "{} says that the archive lacks only {bytes} bytes, from offset {from} of {ids:?}: {:?}",
                    self.sim.name(host),
                    reached.0
                ));
            }
        }
        Ok(())
    }
}
