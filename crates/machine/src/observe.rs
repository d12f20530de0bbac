//! Reads the state of this machine and its roles.

use crate::clocks::Clocks;
use crate::disk::DiskProbe;
use crate::roles::Roles;
use config::MaxmemoryPolicy;
use group::formation::Formation;
use group::wire::{FsyncTimes, Health, Id, InSyncSet, Machine, RECORD_SETTINGS, Sample, Vitals};
use node::Node;
use runtime::tls::Tls;
use sentinel::{GroupReport, MasterStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::MonoMs;

/// How long a port must be down, beyond `down-after-milliseconds`.
pub const SILENT_MS: u64 = 3000;

/// Keeps what cannot be read at one instant.
pub struct Observer {
    disk: DiskProbe,
    tls: Arc<Tls>,
    pub clocks: Clocks,
    /// Since when each port has been down, by machine, process and port.
    down_since: BTreeMap<(Id, Id, u16), MonoMs>,
    backup_empty_since: Option<MonoMs>,
}

impl Observer {
    pub fn new(disk: DiskProbe, tls: Arc<Tls>, clocks: Clocks) -> Observer {
        Observer { disk, tls, clocks, down_since: BTreeMap::new(), backup_empty_since: None }
    }

    /// What the roles report now.
    pub fn health(&mut self, now: MonoMs, roles: &Roles, formation: &Formation) -> Health {
        let mut health = roles.data.as_ref().map(|it| of_data(it.role())).unwrap_or_default();
        let mut others = formation.machines();
        others.retain(|it| it.id != formation.me().id);
        if let Some((sentinel, roster)) =
            roles.sentinel.as_ref().zip(formation.saved().roster.as_ref())
        {
            let reports = sentinel.role().machine().with_machine(|it| it.reports());
            if let Some(report) = reports.iter().find(|it| it.status.name == roster.name) {
                add_sentinel(&mut health, report, roster.has_guests);
                let mut local = others.clone();
                local.retain(|it| it.site == formation.me().site);
                self.watch_ports(now, &report.status, &local);
            }
        }
        let vitals = &mut health.vitals;
        let failing = formation.member_cards().into_iter().filter(|it| !it.health.can_save());
        self.disk.note_failing(
            failing.map(|it| it.me.id).filter(|id| *id != formation.me().id).collect(),
        );
        self.disk.describe(vitals);
        vitals.is_stopping = roles.is_stopping;

        vitals.clock_ahead = self.clocks.ahead_of(&others);
        let failing =
            self.down_since.iter().map(|((id, _, port), since)| (*id, *port, now.since(*since)));
        vitals.silent_ports = silent_ports(&Vec::from_iter(failing), SILENT_MS);
        vitals.certificate_left =
            self.tls.expires().map(|at| at.saturating_sub(crate::unix_ms() / 1000));
        self.backup_empty_since =
            self.backup_empty_since.or(Some(now)).filter(|_| vitals.is_backup_empty);
        vitals.backup_age =
            self.backup_empty_since.map(|at| now.since(at) / 1000).or(vitals.backup_age);
        health
    }

    fn watch_ports(&mut self, now: MonoMs, group: &MasterStatus, others: &[&Machine]) {
        let nodes = group.replicas.iter().chain([&group.node]).filter(|it| it.s_down);
        let peers = group.peers.iter().filter(|it| it.s_down);
        let before = std::mem::take(&mut self.down_since);
        for at in nodes.map(|it| &it.addr).chain(peers.map(|it| &it.addr)) {
            let has_it =
                |it: &&&Machine| at.is(&it.host, it.data_port) || at.is(&it.host, it.sentinel_port);
            for key in others.iter().filter(has_it).map(|it| (it.id, it.run, at.port)) {
                self.down_since.insert(key, before.get(&key).copied().unwrap_or(now));
            }
        }
    }
}

fn of_data(data: &server::data::Server) -> Health {
    let node = data.node();
    let status = node.ha().status();
    let sync = status.sync.as_ref();
    let shown = |name: &&str| {
        String::from_utf8(
            config::Directive::find(name.as_bytes())?.show(&node.base.settings().config),
        )
        .ok()
    };
    Health {
        run_id: node.base.run_id.to_owned(),
        is_loading: node.storage.persistence.is_loading(),
        is_master: !status.is_replica,
        is_linked: status.is_replica && status.is_linked,
        is_sync: status.is_sync,
        is_member: sync.is_some_and(|it| it.is_member),
        has_record: status.has_record,
        copies: sync.map_or(0, |it| it.copies as u64),
        min_copies: sync.map_or(0, |it| it.record.minimum() as u64),
        voters: sync.map_or(0, |it| it.record.voters.len() as u64),
        keys: Some(node.recent_key_count()),
        digest: data
            .digest()
            .filter(|it| it.sum.is_none() || it.incarnation == node.ha.repl().link().incarnation())
            .map(|it| {
                (it.round, it.sum.map_or(Sample::Busy, |(sum, keys)| Sample::Digest { sum, keys }))
            }),
        set_aside: data.set_aside().iter().map(|path| path.display().to_string()).collect(),
        settings: RECORD_SETTINGS.iter().filter_map(shown).collect(),
        offset: status.offset,
        trouble: sync.map(|it| it.trouble.clone()).unwrap_or_default(),
        vitals: Vitals {
            incarnation: sync.map_or(0, |it| it.incarnation),
            limping: sync.map(|it| it.limping.clone()).unwrap_or_default(),
            ..vitals_of(node, sync.map(|it| &it.record))
        },
        ..Health::default()
    }
}

/// Chooses the ports to report, given how long each has failed. A machine's failing ports are reported together,
/// because the verdict takes a port that is left out for one that answers.
pub fn silent_ports(failing: &[(Id, u16, u64)], for_ms: u64) -> BTreeSet<(Id, u16)> {
    let is_due = |machine| failing.iter().any(|&(id, _, ms)| id == machine && ms >= for_ms);
    failing.iter().map(|&(id, port, _)| (id, port)).filter(|&(id, _)| is_due(id)).collect()
}

fn vitals_of(node: &Node, record: Option<&membership::Record>) -> Vitals {
    use MaxmemoryPolicy::{AllkeysLfu, AllkeysLrm, AllkeysLru, AllkeysRandom};
    let (settings, backup) = (node.base.shared_settings(), node.storage.backup_status());
    let (config, budget) = (&settings.config, settings.memory);
    let data_bytes = node.base.host.used_memory().saturating_sub(node.log.stats().histlen);
    let limits = [budget.data, budget.hard.saturating_sub(budget.reserve())];
    let cannot_save = config.stop_writes_on_bgsave_error
        && !config.save.is_empty()
        && node.storage.persistence.bgsave_failed();
    Vitals {
        disk_error: node
            .storage
            .aof
            .error()
            .or(cannot_save.then(|| "the RDB cannot be saved".into())),
        fsync: node.storage.fsync_times().map(|[usual_us, frequent_us, rare_us]| FsyncTimes {
            usual_us,
            frequent_us,
            rare_us,
        }),
        rewrite_bytes: if config.appendonly { node.storage.aof.sizes().1 } else { 0 },
        unsaved: (config.appendonly && node.storage.aof.state() != node::AofState::On)
            .then(|| "the AOF is not written yet".into()),
        can_shrink_aof: config.appendonly && node.storage.aof.sizes().0 > data_bytes,
        memory_used: node.memory.counted_memory(),
        memory_limit: limits.into_iter().find(|limit| *limit > 0),
        is_out_of_memory: node.memory.is_out_of_memory(),
        evicts: matches!(
            config.maxmemory_policy,
            AllkeysLfu | AllkeysLrm | AllkeysLru | AllkeysRandom
        ),
        in_sync: record.filter(|it| it.is_on).map(|it| InSyncSet {
            stamp: [it.ballot.generation, it.ballot.epoch, it.version],
            incarnations: it.members.iter().map(|member| member.incarnation).collect(),
            site: it.site().into(),
        }),
        outsiders: (node.access.outside_replicas().into_iter())
            .map(|(at, id)| (at, record.zip(id).is_some_and(|(it, id)| it.has_incarnation(id))))
            .collect(),
        voters: record.map_or(0, |it| it.voters.len().max(it.next_voters.len())),
        loss: record.filter(|it| it.loss_epoch > 0).map(|it| [it.ballot.generation, it.loss_epoch]),
        backup_age: backup.and_then(|it| it.age_secs),
        is_backup_empty: backup.is_some_and(|it| it.age_secs.is_none()),
        backup_gaps: backup.map_or(0, |it| it.gaps),
        ..Vitals::default()
    }
}

fn add_sentinel(health: &mut Health, report: &GroupReport, has_guests: bool) {
    let (group, sync) = (&report.status, report.sync.as_ref());
    health.is_seated = sync.is_some_and(|sync| sync.is_voter);
    health.has_voted = sync.is_some_and(|sync| sync.copies > 0);
    let is_up = group.s_down.is_none() && group.node.connected && group.node.role == "master";
    health.master = is_up.then(|| (group.addr.host.clone(), group.addr.port));
    if has_guests && is_up {
        let nodes = group.replicas.iter().chain([&group.node]).filter(|node| !node.s_down);
        let peers = group.peers.iter().filter(|peer| !peer.s_down).map(|peer| peer.runid.clone());
        health.seen = nodes.map(|node| node.runid.clone()).chain(peers).collect();
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_dead_machine_is_never_reported_with_one_silent_port() {
        let failing = [(1, 26379, 3000), (1, 6380, 2000), (2, 6380, 2000)];
        assert_eq!(super::silent_ports(&failing, 3000), [(1, 6380), (1, 26379)].into());
    }
}
