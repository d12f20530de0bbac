//! Explains a cluster's failovers. Its nodes keep no history, so this compares the polls before, during and after.
//!
//! Times are therefore those of polls, and a duration is an upper bound.

use std::collections::BTreeMap;
use std::sync::Arc;

use topology::{ClusterNode, Info};

use super::Failover;
use super::explain::{ASYNC_LOSS, Loss, Outcome, SYNC_NO_LOSS, Step, list};
use crate::console::overview::{Group, Layout, Overview};
use crate::console::watch::{Member, Members, name_of as name};

/// The members are not polled at quite the same instant, so an account is revised for this long after its end.
const SETTLE_MS: i64 = 2500;
/// The reports of one round are at most this old when they are compared.
const ROUND_MS: i64 = 500;

/// Follows the shards from one poll to the next.
#[derive(Default)]
pub struct Observer {
    shards: Vec<Shard>,
}

struct Shard {
    name: String,
    master: String,
    replicas: Vec<String>,
    epoch: u64,
    /// The last poll at which the master served, and the one before. An election may have begun between them.
    before: Arc<Members>,
    earlier: Arc<Members>,
    steps: Vec<Step>,
    /// When another node first flagged the master.
    flagged: Option<i64>,
    /// When the incident ended, and the new master if there is one.
    end: Option<(i64, Option<String>)>,
}

impl Observer {
    /// Takes a poll, and returns the incidents that are open or have just ended.
    pub fn advance(
        &mut self,
        now: i64,
        members: &Arc<Members>,
        overview: &Overview,
    ) -> Vec<Failover> {
        let is_shard =
            |group: &&Group| overview.layout == Layout::Cluster && !group.slots.is_empty();
        let groups: Vec<_> = overview.groups.iter().filter(is_shard).collect();
        if groups.is_empty() {
            return Vec::new();
        }
        self.shards.retain_mut(|shard| shard.advance(now, members, &groups));
        for group in groups {
            if !self.shards.iter().any(|shard| shard.end.is_none() && shard.master == group.master)
            {
                let mut shard = Shard::new(group, members, members);
                // Just after a change of master, the table may still list replicas under the old one.
                for former in self.shards.iter().filter(|it| it.winner() == Some(&group.master)) {
                    shard.add_replicas(former.replicas.iter().chain([&former.master]));
                }
                self.shards.push(shard);
            }
        }
        self.shards.iter().filter_map(|shard| shard.explain(now, members)).collect()
    }
}

fn info<'a>(members: &'a Members, address: &str) -> Option<&'a Info> {
    members.get(address).map(|member| &member.report.info)
}

fn live<'a>(members: &'a Members, address: &str) -> Option<&'a Member> {
    members.get(address).filter(|member| member.is_up())
}

/// Whether a node has sent a kind of bus message between two polls.
fn has_sent(then: &Members, now: &Members, address: &str, kind: &str) -> bool {
    let field = format!("cluster_stats_messages_{kind}_sent");
    info(then, address).zip(info(now, address)).is_some_and(|(then, now)| {
        then.get("run_id") == now.get("run_id") && now.int(&field) > then.int(&field)
    })
}

impl Shard {
    fn new(group: &Group, before: &Arc<Members>, earlier: &Arc<Members>) -> Shard {
        Shard {
            name: group.name.clone(),
            master: group.master.clone(),
            replicas: group.nodes.iter().filter(|node| **node != group.master).cloned().collect(),
            epoch: group.epoch,
            before: Arc::clone(before),
            earlier: Arc::clone(earlier),
            steps: Vec::new(),
            flagged: None,
            end: None,
        }
    }

    fn winner(&self) -> Option<&str> {
        self.end.as_ref().and_then(|(_, winner)| winner.as_deref())
    }

    fn add_replicas<'a>(&mut self, nodes: impl IntoIterator<Item = &'a String>) {
        for node in nodes {
            if *node != self.master && !self.replicas.contains(node) {
                self.replicas.push(node.clone());
            }
        }
    }

    /// False once there is nothing more to follow.
    fn advance(&mut self, now: i64, members: &Arc<Members>, groups: &[&Group]) -> bool {
        // Later polls describe the next change of master.
        if self.winner().is_some_and(|winner| groups.iter().all(|group| group.master != winner)) {
            return false;
        }
        let own = groups.iter().find(|group| group.master == self.master);
        let is_flagged = self.note_flags(now, members);
        let master = live(members, &self.master);
        match (&self.end, own) {
            (Some((ended, _)), _) if now - ended > SETTLE_MS => return false,
            (Some(_), _) => {}
            (None, Some(group))
                if !is_flagged && master.is_some_and(|it| it.report.info.is_master()) =>
            {
                if self.flagged.is_none() {
                    *self = Shard::new(group, members, &self.before);
                    return true;
                }
                self.note(now, "console", "recovered", "Sees the master serve again".into());
                self.end = Some((now, None));
            }
            (None, Some(group)) => self.add_replicas(&group.nodes),
            (None, None) => {
                let is_successor = |group: &&&Group| {
                    self.replicas.contains(&group.master) && group.epoch > self.epoch
                };
                // Otherwise its slots have moved to other shards.
                let Some(successor) = groups.iter().find(is_successor) else { return false };
                self.epoch = successor.epoch;
                self.end = Some((now, Some(successor.master.clone())));
            }
        }
        self.note_election(now, members);
        true
    }

    /// Adds a step, unless that node has taken it already.
    fn note(&mut self, time: i64, node: &str, event: &str, text: String) {
        if !self.steps.iter().any(|step| step.sentinel == node && step.event == event) {
            self.steps.push(Step { time, sentinel: node.into(), event: event.into(), text });
        }
    }

    /// Notes who misses the master. True if another node does.
    fn note_flags(&mut self, now: i64, members: &Members) -> bool {
        if let Some(failure) = members.get(&self.master).and_then(|it| it.failure.as_ref()) {
            self.note(now, "console", "unreachable", format!("Cannot poll the master: {failure}"));
        }
        let mut is_flagged = false;
        let own = self.before.get(&self.master).and_then(|member| member.report.myself());
        let id = own.map(|node| node.id.clone());
        for (address, member) in members.iter().filter(|(_, member)| member.is_up()) {
            let is_master = |node: &&ClusterNode| match &id {
                Some(id) => node.id == *id,
                None => node.address().to_string() == self.master,
            };
            let (flag, text) = match member.report.cluster.iter().find(is_master) {
                Some(node) if node.is("fail") => ("fail", "Marks the master as failed"),
                Some(node) if node.is("fail?") => ("fail?", "Suspects the master"),
                _ => continue,
            };
            self.note(now, &name(members, address), flag, text.into());
            is_flagged = true;
        }
        self.flagged = self.flagged.or(is_flagged.then_some(now));
        is_flagged
    }

    /// Whether a node's vote counter has grown with this epoch. The polls around it keep other shards' elections apart.
    fn has_voted(&self, members: &Members, address: &str, is_first_poll: bool) -> bool {
        let epoch =
            |polls| info(polls, address).and_then(|it| it.number::<u64>("cluster_current_epoch"));
        let baseline =
            if epoch(&self.before) < Some(self.epoch) { &self.before } else { &self.earlier };
        let is_due = epoch(members)
            .is_some_and(|now| now == self.epoch || (now > self.epoch && is_first_poll));
        is_due && has_sent(baseline, members, address, "auth-ack")
    }

    fn note_election(&mut self, now: i64, members: &Members) {
        let Some((ended, Some(winner))) = self.end.clone() else { return };
        let winner_name = name(members, &winner);
        if has_sent(&self.earlier, members, &winner, "mfstart") {
            self.note(now, &winner_name, "mfstart", "Asks the master to hand over".into());
        }
        for address in members.keys() {
            if self.has_voted(members, address, now == ended) {
                self.note(now, &name(members, address), "auth-ack", "Gives its vote".into());
            }
        }
        let text = format!("Takes over the slots in epoch {}", self.epoch);
        self.note(now, &winner_name, "promoted", text);
        for address in self.replicas.iter().chain([&self.master]).cloned().collect::<Vec<_>>() {
            let follows = live(members, &address).and_then(|it| it.report.info.upstream());
            if follows.is_some_and(|master| master.to_string() == winner) {
                self.note(
                    now,
                    &name(members, &address),
                    "follows",
                    "Follows the new master".into(),
                );
            }
        }
    }

    fn who(&self, events: &[&str]) -> (usize, String) {
        let steps = self.steps.iter().filter(|step| events.contains(&step.event.as_str()));
        list(steps.map(|step| step.sentinel.as_str()), &str::to_owned)
    }

    fn explain(&self, now: i64, members: &Members) -> Option<Failover> {
        let winner = self.winner();
        if self.flagged.is_none() && winner.is_none() {
            return None;
        }
        let ended = self.end.as_ref().map_or(now, |(time, _)| *time);
        let served = live(&self.before, &self.master).map(|master| master.report.time);
        let started = served.or(self.steps.first().map(|step| step.time))?.min(ended);
        let is_sync = [&self.master].into_iter().chain(&self.replicas).any(|node| {
            info(&self.before, node).is_some_and(|info| info.get("replication_mode") == "sync")
        });
        let was_requested = self.who(&["mfstart"]).0 > 0;
        let outcome = match (winner, &self.end) {
            (Some(_), _) if was_requested => Outcome::Switchover,
            (Some(_), _) => Outcome::Failover,
            (None, Some(_)) => Outcome::Abandoned,
            (None, None) => Outcome::Unfinished,
        };
        let phases = match self.flagged.filter(|time| (started..ended).contains(time)) {
            Some(time) if winner.is_some() => {
                vec![("Detection".into(), time - started), ("Election".into(), ended - time)]
            }
            _ => Vec::new(),
        };
        let (loss, loss_reason) = self.loss(members, winner, is_sync, was_requested);
        Some(Failover {
            group: self.name.clone(),
            started,
            duration: ended - started,
            outcome,
            old_master: name(members, &self.master),
            new_master: winner.map(|address| name(members, address)),
            detection: self.detection(members, ended, was_requested),
            election: self.election(members, winner, is_sync),
            selection: self.selection(members, winner),
            loss,
            loss_reason,
            phases,
            steps: self.steps.iter().take(Failover::STEPS_MAX).cloned().collect(),
            omitted_steps: self.steps.len().saturating_sub(Failover::STEPS_MAX),
            is_polled: true,
            aftermath: winner.map(|winner| self.aftermath(members, winner)),
            missing: Vec::new(),
        })
    }

    fn detection(&self, members: &Members, ended: i64, was_requested: bool) -> String {
        let master = name(members, &self.master);
        if was_requested {
            return "No fault. An operator, or the master at its shutdown, requested it.".into();
        }
        let failure = self.steps.iter().find(|step| step.event == "unreachable");
        let symptom = match failure.and_then(|step| step.text.split_once(": ")) {
            Some((_, why)) => format!("{master} stopped answering ({why})."),
            // A poll of a frozen master fails only after its timeout.
            None if live(members, &self.master)
                .is_none_or(|it| it.report.time < ended - ROUND_MS) =>
            {
                format!("{master} stopped answering.")
            }
            None => format!("{master} still answered the console."),
        };
        match self.who(&["fail", "fail?"]) {
            (0, _) => format!(
                "{symptom} No poll showed it flagged: it restarted or could not serve, or it was replaced between two polls."
            ),
            (count @ 4.., _) => format!("{symptom} {count} nodes marked it down."),
            (_, witnesses) => format!("{symptom} Marked down by {witnesses}."),
        }
    }

    fn election(&self, members: &Members, winner: Option<&str>, is_sync: bool) -> String {
        let Some(winner) = winner else { return "No replica has won an election.".into() };
        let won = format!("{} won epoch {}", name(members, winner), self.epoch);
        match self.who(&["auth-ack"]) {
            _ if is_sync => {
                format!("{won} among the shard's voters, which do not report their votes.")
            }
            (0, _) => format!(
                "{won}. No polled master reports a vote, as after CLUSTER FAILOVER TAKEOVER."
            ),
            (count @ 4.., _) => format!("{won}. {count} masters voted at that time."),
            (_, voters) => format!("{won}. These masters voted at that time: {voters}."),
        }
    }

    fn selection(&self, members: &Members, winner: Option<&str>) -> String {
        let Some(winner) = winner else {
            return match self.replicas.iter().any(|node| live(members, node).is_some()) {
                true => "None was chosen.".into(),
                false => "None was chosen: the shard has no running replica.".into(),
            };
        };
        let offsets: BTreeMap<_, _> = (self.replicas.iter())
            .map(|node| {
                (
                    node,
                    live(&self.before, node).and_then(|it| it.report.info.int("slave_repl_offset")),
                )
            })
            .collect();
        let describe = |(node, offset): (&&String, &Option<i64>)| match offset {
            Some(offset) => format!("{} had offset {offset}", name(members, node)),
            None => format!("{} did not answer", name(members, node)),
        };
        match offsets.len() {
            1 => format!("{} was the only replica.", name(members, winner)),
            _ => format!(
                "Unless one is asked to, the replica with the most data stands first. At the last poll before, {}.",
                offsets.iter().map(describe).collect::<Vec<_>>().join(", ")
            ),
        }
    }

    fn loss(
        &self,
        members: &Members,
        winner: Option<&str>,
        is_sync: bool,
        was_requested: bool,
    ) -> (Loss, String) {
        let Some(winner) = winner else {
            return (Loss::Unknown, "No replica was promoted.".into());
        };
        let new = info(members, winner).filter(|info| info.is_master());
        let Some((new, old)) = new.zip(live(&self.before, &self.master).map(|it| &it.report.info))
        else {
            return (
                Loss::Unknown,
                "Unknown: the console lacks a report of the old or the new master.".into(),
            );
        };
        let loss_epoch = |info: &Info| info.int("sync_possible_loss_epoch").unwrap_or(0);
        let is_same_process = |it: &Member| it.report.info.get("run_id") == old.get("run_id");
        let offsets = old.int("master_repl_offset").zip(new.int("second_repl_offset"));
        let behind = offsets
            .filter(|_| new.get("master_replid2") == old.get("master_replid"))
            .map_or(0, |(sent, next)| sent.saturating_sub(next).saturating_add(1));
        let (loss, why) = if is_sync && loss_epoch(new) > loss_epoch(old) {
            (Loss::Possible, "Possibly. No available copy was known to be complete.")
        } else if is_sync {
            (Loss::None, SYNC_NO_LOSS)
        } else if behind > 0 {
            let why = format!(
                "Probably. The replica lacked at least {behind} bytes of the old master's stream."
            );
            return (Loss::Likely, why);
        } else if was_requested && live(members, &self.master).is_some_and(is_same_process) {
            (Loss::None, "No. The old master paused writes until the replica had all of them.")
        } else if was_requested {
            (
                Loss::Unknown,
                "Unknown: the old master stopped before the console saw the handover end.",
            )
        } else {
            (Loss::Possible, ASYNC_LOSS)
        };
        (loss, why.into())
    }

    fn aftermath(&self, members: &Members, winner: &str) -> String {
        let others = self.replicas.iter().chain([&self.master]);
        let ended = self.end.as_ref().map_or(0, |(time, _)| *time);
        let is_running = |it: &Member| it.report.time >= ended - ROUND_MS;
        let left = others.filter(|it| *it != winner && live(members, it).is_some_and(is_running));
        match list(left.map(String::as_str), &|address| name(members, address)) {
            (0, _) => format!(
                "The shard lost its last replica. No node was left to replace {}.",
                name(members, winner)
            ),
            (1, replica) => format!("The shard kept one replica: {replica}."),
            (count, replicas) => format!("The shard kept {count} replicas: {replicas}."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_two_quick_changes_of_master_has_its_own_account() {
        let (members, mut observer) = (Arc::new(Members::new()), Observer::default());
        let mut poll = |epoch: u64, nodes: &[&str]| {
            let mut overview = Overview::new(&members);
            overview.layout = Layout::Cluster;
            overview.groups = vec![Group {
                master: nodes[0].into(),
                nodes: nodes.iter().map(ToString::to_string).collect(),
                slots: vec![(0, 16383)],
                epoch,
                ..Group::default()
            }];
            let found = observer.advance(epoch as i64 * 1000, &members, &overview).into_iter();
            found.map(|it| it.old_master + &it.new_master.unwrap()).collect::<Vec<_>>()
        };
        assert!(poll(1, &["a", "b", "c"]).is_empty());
        assert_eq!(poll(2, &["b"]), ["ab"]);
        assert_eq!(poll(3, &["c"]), ["bc"]);
    }
}
