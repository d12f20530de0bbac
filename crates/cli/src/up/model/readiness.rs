//! What a group or cluster still lacks before `up` calls it ready.

use super::{Member, Model, down_count};
use crate::up::snapshot::MemberState;
use crate::up::state::Kind;
use crate::up::watch::NodeFacts;
use group::verdict::{Severity, Status};

impl Model {
    /// What a cluster lacks.
    fn missing_in_cluster(&self) -> Vec<String> {
        let nodes = self.of_kind(Kind::Node).count();
        let lack = |member: &Member| {
            let state = member.state();
            if state != MemberState::Running {
                return Some(state.word().to_owned());
            }
            let facts = member.node.as_ref()?;
            let cluster = facts.cluster.as_ref()?;
            if cluster.known < nodes {
                Some(format!("knows {} of {nodes} nodes", cluster.known))
            } else if !cluster.serves {
                Some("is not serving".into())
            } else if let Some(port) = cluster.down.first() {
                Some(format!("sees {} as down", self.port_name(*port)))
            } else {
                (facts.role != "master" && !facts.link_up).then(|| "link to its master".into())
            }
        };
        let named = |member: &Member| Some(format!("{}: {}", member.record.name, lack(member)?));
        self.members.iter().filter_map(named).collect()
    }

    /// What is not as it should be.
    pub(super) fn missing(&self, master: Option<usize>) -> Vec<String> {
        let running = self.members.iter().filter(|member| member.state() == MemberState::Running);
        let status = Status::best_informed(
            running.filter_map(|it| it.node.as_ref()?.status.as_deref().cloned()),
        );
        let failures = status.iter().flat_map(|status| status.of(Severity::Failure));
        let missing = self.missing_in_members(master);
        // What `up` sees itself is newer than the verdict, and names the members as its commands do.
        if missing.is_empty() { failures.map(|it| it.text.clone()).collect() } else { missing }
    }

    fn missing_in_members(&self, master: Option<usize>) -> Vec<String> {
        if self.plan.state.cluster && !self.plan.state.machines.is_empty() {
            return self.members.iter().filter_map(missing_with_shards).collect();
        }
        let mut missing = if self.plan.state.cluster {
            self.missing_in_cluster()
        } else {
            self.missing_in_group(master)
        };
        let is_sync = self
            .members
            .iter()
            .filter_map(|m| m.node.as_ref()?.sync.as_ref())
            .any(|sync| !sync.is_overruled());
        for member in self.members.iter().filter(|member| member.state() == MemberState::Running) {
            let lack = match (&member.node, &member.sentinel) {
                (Some(node), _) if is_sync => self.missing_for_sync(member, node),
                (_, Some(sentinel)) if is_sync => sentinel
                    .sync
                    .as_ref()
                    .is_none_or(|sync| !sync.voter)
                    .then(|| "is not a voter".into()),
                _ => (member.routes == Some(false)).then(|| "knows no master".into()),
            };
            missing.extend(lack.map(|lack| format!("{}: {lack}", member.record.name)));
        }
        missing
    }

    fn missing_for_sync(&self, member: &Member, node: &NodeFacts) -> Option<String> {
        let Some(sync) = &node.sync else { return Some("is not in sync mode".into()) };
        // Nodes are polled at different moments, so the master's count may trail its replicas' reports.
        let follows = self.members.iter().filter_map(|m| m.node.as_ref()?.follows.as_ref());
        let replicas = follows.filter(|master| master.port == member.record.port).count() as u64;
        (!sync.is_ready() || sync.copies <= replicas).then(|| sync.summary())
    }

    fn missing_in_group(&self, master: Option<usize>) -> Vec<String> {
        let mut missing = Vec::new();
        let sentinels = self.of_kind(Kind::Sentinel).count() as u64;
        let replicas = self.of_kind(Kind::Node).count() as u64 - 1;
        if master.is_none() {
            missing.push("a master that the sentinels agree on".into());
        }
        for (index, member) in self.members.iter().enumerate() {
            let name = &member.record.name;
            let state = member.state();
            if state != MemberState::Running {
                missing.push(format!("{name}: {}", state.word()));
                continue;
            }
            if let Some(facts) = &member.node {
                missing.extend(self.missing_in_node(index, facts, master));
            }
            let Some(facts) = &member.sentinel else { continue };
            let at = facts.master.as_ref().and_then(|address| self.node_at(address));
            if at != master {
                missing.push(format!("{name}: reports a different master"));
            } else if facts.flags.len() > 1 {
                missing.push(format!("{name}: {}", facts.flags[1..].join(" ")));
            } else if (facts.sentinels.len() as u64) < sentinels - 1 {
                let count = facts.sentinels.len();
                missing.push(format!("{name}: knows {count} of {} other sentinels", sentinels - 1));
            } else if facts.replicas < replicas {
                missing.push(format!("{name}: knows {} of {replicas} replicas", facts.replicas));
            } else if down_count(facts) > 0 {
                missing.push(format!("{name}: sees {} as down", others(down_count(facts))));
            }
        }
        missing
    }

    fn missing_in_node(
        &self,
        index: usize,
        facts: &NodeFacts,
        master: Option<usize>,
    ) -> Option<String> {
        let name = &self.members[index].record.name;
        if Some(index) == master {
            return (facts.role != "master").then(|| format!("{name}: is not yet a master"));
        }
        let follows = facts.follows.as_ref().and_then(|address| self.node_at(address));
        if facts.role == "master" {
            Some(format!("{name}: is a master too"))
        } else if follows != master {
            Some(format!("{name}: follows a different master"))
        } else {
            (!facts.link_up).then(|| format!("{name}: link to the master"))
        }
    }
}

/// The machines judge their group themselves.
fn missing_with_shards(member: &Member) -> Option<String> {
    let lack = match &member.node {
        _ if member.state() != MemberState::Running => member.state().word(),
        Some(node) if node.status.is_none() => "the shards are not complete",
        _ if member.routes == Some(false) => "knows no master",
        _ => return None,
    };
    Some(format!("{}: {lack}", member.record.name))
}

fn others(count: u64) -> String {
    if count == 1 { "another one".into() } else { format!("{count} others") }
}
