//! What `up --cluster` does beyond `up`: makes the nodes a cluster when they start for the first time,
//! and says who has taken over from a master that was lost.

use std::process::{Child, Command, Stdio};
use std::time::Instant;

use super::{Phase, Supervisor, last_lines, status_text};
use crate::up::event::Event;
use crate::up::layout;
use crate::up::snapshot::{MemberState, Snapshot};
use crate::up::spawn;
use crate::up::state::Kind;

/// What is kept of the cluster.
#[derive(Default)]
pub struct Cluster {
    /// The cluster manager, while it makes the cluster.
    manager: Option<Child>,
    /// This run has created the cluster.
    is_new: bool,
    /// Masters that were lost and nobody has replaced yet.
    lost: Vec<Lost>,
}

struct Lost {
    member: usize,
    slots: String,
    since: Instant,
    how: String,
}

impl Supervisor {
    /// Waits until all nodes answer; then, unless an earlier run has made them a cluster, lets the
    /// cluster manager do it. It is a process of its own, so that this thread goes on listening.
    pub(super) fn form_cluster(&mut self) {
        if let Some(manager) = &mut self.cluster.manager {
            let Ok(Some(status)) = manager.try_wait() else { return };
            (self.cluster.manager, self.cluster.is_new) = (None, true);
            if !status.success() {
                let log = self.model.plan.layout.dir.join("create.log");
                self.failure = Some(format!(
                    "cluster creation failed: the cluster manager {}. The end of {}:\n{}",
                    status_text(status),
                    layout::display(&log),
                    last_lines(&log)
                ));
            }
            self.phase = Phase::Settling(Instant::now(), false);
            return;
        }
        let members = &self.model.members;
        if members.iter().any(|member| member.state() != MemberState::Running) {
            return;
        }
        let facts = members.iter().filter_map(|m| m.node.as_ref()?.cluster.as_ref());
        if facts.clone().any(|facts| facts.known > 1 || !facts.slots.is_empty()) {
            self.phase = Phase::Settling(Instant::now(), false);
        } else if facts.count() == self.model.of_kind(Kind::Node).count() {
            self.phase = Phase::Forming;
            match self.start_manager() {
                Ok(manager) => self.cluster.manager = Some(manager),
                Err(error) => {
                    self.failure = Some(format!("cannot start the cluster manager: {error}"));
                }
            }
        }
    }

    /// True while a node of a new cluster still shows the role that it had before the creation.
    pub(super) fn awaits_roles(&self, snapshot: &Snapshot) -> bool {
        let masters = snapshot.nodes.iter().filter(|node| node.follows.is_none()).count();
        let facts = self.model.members.iter().filter_map(|m| m.node.as_ref()?.cluster.as_ref());
        self.cluster.is_new && masters > facts.filter(|facts| !facts.slots.is_empty()).count()
    }

    fn start_manager(&self) -> std::io::Result<Child> {
        let plan = &self.model.plan;
        let log = layout::append_private(&plan.layout.dir.join("create.log"))?;
        let mut command = Command::new(spawn::own_program());
        command.args(["cli", "--cluster", "create"]);
        command.args(self.model.of_kind(Kind::Node).map(|index| {
            let (ip, port) = (&plan.state.ip, self.model.members[index].record.port);
            format!("{ip}:{port}")
        }));
        command.arg("--cluster-replicas").arg(plan.cluster_replicas.to_string());
        command.arg("--cluster-yes").env("TERM", "dumb").env_remove("REDISCLI_AUTH");
        if let Some(password) = &plan.password {
            command.env("REDISCLI_AUTH", password);
        }
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
    }

    pub(super) fn announce_cluster(&mut self, snapshot: &Snapshot) {
        let ports = |replicas: bool| -> String {
            let those = snapshot.nodes.iter().filter(|node| node.follows.is_some() == replicas);
            those.map(|node| node.member.port.to_string()).collect::<Vec<_>>().join(" ")
        };
        let line =
            format!("ready: a cluster, masters at {}, replicas at {}", ports(false), ports(true));
        let event = Event::now("up", "ready: everything is up, the cluster serves");
        self.announce_ready(snapshot, event, &line);
    }

    /// Remembers since when a master with slots is gone. To be called while its last words are known.
    pub(super) fn note_loss(&mut self, index: usize, how: &str) {
        let member = &self.model.members[index];
        let cluster = member.node.as_ref().and_then(|facts| facts.cluster.as_ref());
        let Some(slots) = cluster.map(|cluster| cluster.slots.clone()) else { return };
        if self.stops > 0 || slots.is_empty() || self.cluster.lost.iter().any(|l| l.member == index)
        {
            return;
        }
        let how = format!("{} {how}", member.record.name);
        self.cluster.lost.push(Lost { member: index, slots, since: Instant::now(), how });
    }

    /// Says when another node has the slots of a lost master.
    pub(super) fn follow_cluster(&mut self) {
        let mut texts = Vec::new();
        let members = &self.model.members;
        self.cluster.lost.retain(|lost| {
            let has_them = |index: &usize| {
                let facts = members[*index].node.as_ref().and_then(|facts| facts.cluster.as_ref());
                facts.is_some_and(|facts| facts.slots == lost.slots)
            };
            // One that is paused still stands there with what it said last.
            let others = (0..members.len()).filter(|index| *index != lost.member);
            let Some(heir) = others.into_iter().find(has_them) else {
                let came_back = members[lost.member].state() == MemberState::Running;
                return !(came_back && has_them(&lost.member));
            };
            texts.push(format!(
                "{} is master of {} now, {:.2} s after {}",
                members[heir].record.name,
                lost.slots,
                lost.since.elapsed().as_secs_f64(),
                lost.how
            ));
            false
        });
        texts.into_iter().for_each(|text| self.tell(Event::now("up", text)));
    }
}
