//! Reads the state of this machine's roles.

use crate::message::{Health, RECORD_SETTINGS};
use crate::roles::Roles;
use crate::verify::Finding;

/// What the roles report now.
pub fn health(roles: &Roles, name: &str, has_guests: bool) -> Health {
    let mut health = Health::default();
    if let Some(data) = roles.data.as_ref().map(|data| data.role()) {
        let node = data.node();
        let status = node.ha().status();
        let sync = status.sync.as_ref();
        let shown = |name: &&str| {
            String::from_utf8(
                config::Directive::find(name.as_bytes())?.show(&node.settings().config),
            )
            .ok()
        };
        health = Health {
            run_id: node.run_id().to_owned(),
            is_loading: node.persistence().is_loading(),
            is_master: !status.is_replica,
            is_linked: status.is_replica && status.is_linked,
            is_sync: status.is_sync,
            is_member: sync.is_some_and(|it| it.is_member),
            has_record: status.has_record,
            copies: sync.map_or(0, |it| it.copies as u64),
            min_copies: sync.map_or(0, |it| it.record.minimum() as u64),
            keys: Some(node.recent_key_count()),
            digest: data.digest().map(|it| {
                (
                    it.round,
                    it.sum.map_or(Finding::Busy, |(sum, keys)| Finding::Digest { sum, keys }),
                )
            }),
            set_aside: data.set_aside().iter().map(|path| path.display().to_string()).collect(),
            settings: RECORD_SETTINGS.iter().filter_map(shown).collect(),
            offset: status.offset,
            trouble: sync.map(|it| it.trouble.clone()).unwrap_or_default(),
            ..health
        };
    }
    let reports =
        roles.sentinel.iter().flat_map(|it| it.role().machine().with_machine(|it| it.reports()));
    if let Some(report) = reports.into_iter().find(|report| report.status.name == name) {
        let (group, sync) = (&report.status, report.sync.as_ref());
        health.is_seated = sync.is_some_and(|sync| sync.is_voter);
        health.has_voted = sync.is_some_and(|sync| sync.copies > 0);
        let is_up = group.s_down.is_none() && group.node.connected && group.node.role == "master";
        health.master = is_up.then(|| (group.addr.host.clone(), group.addr.port));
        if has_guests && is_up {
            let nodes = group.replicas.iter().chain([&group.node]).filter(|node| !node.s_down);
            let peers =
                group.peers.iter().filter(|peer| !peer.s_down).map(|peer| peer.runid.clone());
            health.seen = nodes.map(|node| node.runid.clone()).chain(peers).collect();
        }
    }
    health
}
