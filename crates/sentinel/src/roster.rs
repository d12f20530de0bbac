//! Takes the addresses of a group's members from a source that knows them better than INFO and hellos do.

use crate::api::{LogLevel, Now};
use crate::machine::{Sentinel, Touched};
use crate::{Addr, sync};

impl Sentinel {
    /// The master has a better address than the loopback one that it had alone. The vote stays, unlike after a new MONITOR.
    pub fn readdress_master(&mut self, now: Now, name: &str, host: &str, port: u16) {
        let Some(away) = self.enter(now) else { return };
        let (to, c) = (self.c.addr(host, port), &mut self.c);
        if let Some(m) = self.masters.get_mut(name).filter(|m| !m.node.addr.same(&to)) {
            let old = (m.node.addr.host.clone(), m.node.addr.port);
            crate::switch::switch_event(c, m, &to);
            crate::switch::switch_to(c, m, to, None);
            m.replicas.remove(&old).into_iter().for_each(|node| c.release_link(node.link));
            c.persist();
        }
        self.run(&Touched::All, away);
    }

    /// Starts watching the data nodes at these addresses. If `sentinels` is given, the lists are complete: other members are
    /// forgotten once they are down.
    pub fn follow_roster(
        &mut self,
        now: Now,
        name: &str,
        nodes: &[(String, u16)],
        sentinels: Option<&[(String, u16)]>,
    ) {
        let Some(away) = self.enter(now) else { return };
        if let Some(m) = self.masters.get_mut(name) {
            let c = &mut self.c;
            for (host, port) in nodes {
                sync::discovery::watch(c, m, host, *port, true);
            }
            let is_gone = |addr: &Addr, list: &[(String, u16)]| {
                !list.iter().any(|(host, port)| addr.is(host, *port))
            };
            if let Some(sentinels) = sentinels.filter(|_| m.failover.is_idle()) {
                let replicas = m
                    .replicas
                    .extract_if(.., |_, node| node.s_down.is_some() && is_gone(&node.addr, nodes));
                for (_, node) in replicas.collect::<Vec<_>>() {
                    c.replica_event(LogLevel::Notice, "-slave", m, &node, "");
                    c.release_link(node.link);
                    c.persist();
                }
                let peers = m.peers.extract_if(.., |_, peer| {
                    peer.s_down.is_some() && is_gone(&peer.addr, sentinels)
                });
                for (_, peer) in peers.collect::<Vec<_>>() {
                    c.peer_event(LogLevel::Notice, "-sentinel", m, &peer, "");
                    c.release_link(peer.link);
                    m.confirmation = None;
                    c.persist();
                }
            }
        }
        self.run(&Touched::All, away);
    }
}
