//! Decides whether the faults of a run have gone beyond what `sync` mode promises to survive.
//!
//! It reads the records from the voters' disks. Whether a member still has its data follows from what was
//! done to its host, not from what the node claims.

use super::{Options, Persistence, Switch};
use crate::chaos::Fault;
use crate::{HostId, World};
use membership::{Id, Journal, Member, Record, Stamp, Vote};
use serde::Deserialize;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

/// Less than any restart takes.
const LOOK_MS: u64 = 10;

#[derive(Default, Deserialize)]
struct VotesFile {
    groups: BTreeMap<String, Voter>,
}

#[derive(Deserialize)]
struct Voter {
    vote: Vote,
    committed: Option<Record>,
}

#[derive(Deserialize)]
struct SyncFile {
    journal: Journal,
}

#[derive(Default)]
struct Host {
    text: Vec<u8>,
    votes: VotesFile,
    /// When its process started, and its incarnation.
    running: Option<(u64, Id)>,
    /// The last fault of its disk that may have spoiled a save.
    disk_failed_us: u64,
    /// When it last lost its data, or gave it up for a full sync.
    lost_us: u64,
    /// The periods in which it was an asynchronous master with a new disk.
    unbound_us: Vec<Range<u64>>,
}

/// A Sentinel group or a shard.
#[derive(Default)]
struct Group {
    /// The last committed record and the stored proposals after it.
    records: BTreeMap<Stamp, Record>,
    is_void: bool,
    losses: BTreeSet<u64>,
}

/// See the module's documentation.
pub struct Promise {
    persistence: Persistence,
    hosts: BTreeMap<HostId, Host>,
    /// Where and when each incarnation was first seen.
    births: BTreeMap<Id, (HostId, u64)>,
    groups: BTreeMap<String, Group>,
    /// When the last loss was proposed.
    pub loss_us: Option<u64>,
    /// The records are from a mode switch, during which an asynchronous failover may have lost writes.
    follows_switch: bool,
    /// How many log lines had been written at the last audit.
    audited_lines: usize,
}

fn journal_of(world: &World, host: HostId) -> Option<Journal> {
    let (port, disk) = (world.addr(host).port(), world.sim.disk(host));
    let text = disk.read_file(format!("redoubt-sync-{port}")).ok()?;
    membership::decode(text).ok().map(|file: SyncFile| file.journal)
}

/// Whether a log line announces a failover without a record.
pub fn is_asynchronous_failover(text: &str) -> bool {
    text.starts_with("+possible-loss") && text.contains("asynchronous")
}

impl Promise {
    /// From now on it is a violation to announce a loss while the promise holds.
    pub fn watch(world: &mut World, options: &Options) -> Rc<RefCell<Promise>> {
        let promise = Rc::new(RefCell::new(Promise {
            persistence: options.persistence,
            hosts: BTreeMap::new(),
            births: BTreeMap::new(),
            groups: BTreeMap::new(),
            loss_us: None,
            audited_lines: world.log.len(),
            follows_switch: options.switch != Switch::Never,
        }));
        promise.borrow_mut().look(world);
        promise.borrow_mut().follows_switch = false;
        let watcher = Rc::clone(&promise);
        world.every(LOOK_MS, move |world| watcher.borrow_mut().look(world));
        promise
    }

    /// True if a loss may be announced, or an operator be needed.
    pub fn is_void(&self) -> bool {
        self.groups.values().any(|group| group.is_void)
    }

    /// Under `auto`, excuses the operations that the mode does not protect: those before an announced asynchronous failover had
    /// settled, and those of a node that had lost its disk and had yet to hear of its group. The mode must not flap.
    pub fn excuse_asynchronous_periods(&mut self, world: &mut World) -> Result<(), String> {
        let lines = &world.log[std::mem::replace(&mut self.audited_lines, world.log.len())..];
        let is_announced = lines.iter().any(|line| is_asynchronous_failover(&line.text));
        let leaves = lines.iter().filter(|line| line.text.starts_with("-sync-mode A")).count();
        world.report.count("auto: switches to asynchronous replication", leaves as u64);
        if is_announced {
            world.report.count("auto: asynchronous failover announced", 1);
            world.history.borrow_mut().forgive(world.now_us());
        }
        for (node, host) in &self.hosts {
            for period in &host.unbound_us {
                world.history.borrow_mut().forgive_at(world.sim.ip(*node), period);
            }
        }
        let orders =
            lines.iter().filter(|line| line.text.ends_with("is sent REPLICAOF NO ONE")).count();
        match leaves <= orders + 2 * world.masters().len() {
            true => Ok(()),
            false => Err(format!("the mode was switched off {leaves} times")),
        }
    }

    /// True if the promise will hold after this fault, unless a proposal is on its way.
    pub fn survives(&mut self, world: &mut World, fault: Fault, host: HostId) -> bool {
        self.look(world);
        let destroys = match fault {
            Fault::EmptyDisk => true,
            Fault::Kill | Fault::PowerCut | Fault::LostVotes | Fault::NewAddress => {
                self.persistence != Persistence::Always
            }
            Fault::Terminate => self.persistence == Persistence::Off,
            _ => false,
        };
        let is_elsewhere = |member| self.keeper(member).is_some_and(|keeper| keeper != host);
        let mut records = self.groups.values().flat_map(|group| group.records.values());
        !destroys || records.all(|record| record.members.iter().any(is_elsewhere))
    }

    /// Whether the guarantee says that every group recovers by itself while only these servers work: a member with its
    /// data runs, most voters run with their files, and `sync-min-copies` nodes are up. Once a member has sealed the record,
    /// every member must work.
    pub fn must_recover(&self, world: &World, working: &[HostId]) -> bool {
        let recovers = |name: &str, record: &Record| {
            let is_working =
                |member| self.keeper(member).is_some_and(|host| working.contains(&host));
            let nodes = world.nodes().into_iter().filter(|node| working.contains(node));
            let is_in_group = |node: &HostId| {
                let nodes_conf = world.sim.disk(*node).read_file("nodes.conf").map(<[u8]>::to_vec);
                let text = String::from_utf8(nodes_conf.unwrap_or_default()).unwrap_or_default();
                !world.sentinels().is_empty()
                    || text.lines().any(|line| line.contains("myself") && line.contains(name))
            };
            let hosts =
                || record.members.iter().filter_map(|it| Some(self.births.get(&it.incarnation)?.0));
            let has_sealed =
                |host| journal_of(world, host).is_some_and(|it| it.seal > record.ballot);
            record.members.iter().any(is_working)
                && (!hosts().any(has_sealed) || hosts().all(|host| working.contains(&host)))
                && self.has_quorum(name, record, |host| working.contains(&host))
                && nodes.filter(is_in_group).count() >= record.minimum()
        };
        let mut groups = self.groups.iter();
        !self.is_void()
            && groups.all(|(name, group)| group.records.values().all(|it| recovers(name, it)))
    }

    /// Whether this node serves under the only ballot that counts, and has an undisturbed way to most voters.
    pub fn is_steady_master(&self, world: &World, node: HostId) -> bool {
        let Some((_, incarnation)) = self.hosts.get(&node).and_then(|host| host.running) else {
            return false;
        };
        let is_reachable = |voter: HostId| {
            let faults = world.sim.disk(voter).faults.clone();
            world.sim.is_running(voter)
                && world.sim.can_talk(node, voter)
                && world.sim.extra_delay_us(node) + world.sim.extra_delay_us(voter) == 0
                && !(faults.sync_fails || faults.free_bytes.is_some() || faults.sync_us.is_some())
                && faults.stalled_until_us <= world.now_us()
        };
        let appoints = |(name, group): (&String, &Group)| {
            let is_its = |record: &Record| {
                record.ballot.owner == incarnation && self.has_quorum(name, record, is_reachable)
            };
            !group.records.is_empty() && group.records.values().all(is_its)
        };
        world.sim.is_running(node)
            && self.groups.iter().any(appoints)
            && world.node(node, |node| node.ha.in_sync().is_serving()) == Some(true)
    }

    /// Whether the voters that have their files on such hosts can commit the record.
    fn has_quorum(&self, name: &str, record: &Record, counts: impl Fn(HostId) -> bool) -> bool {
        record.is_quorum(|id| {
            let has_vote =
                |host: &Host| host.votes.groups.get(name).is_some_and(|it| it.vote.id == id);
            self.hosts.iter().any(|(at, host)| has_vote(host) && counts(*at))
        })
    }

    /// The host that has a member's process or its complete file.
    fn keeper(&self, member: &Member) -> Option<HostId> {
        let (host, born_us) = self.births.get(&member.incarnation)?;
        (self.hosts[host].lost_us < *born_us).then_some(*host)
    }

    fn votes<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Voter> {
        self.hosts.values().filter_map(move |host| host.votes.groups.get(group))
    }

    fn look(&mut self, world: &mut World) {
        world.nodes().into_iter().for_each(|node| self.look_at_data(world, node));
        let changed =
            world.servers().into_iter().filter(|host| self.read_votes(world, *host)).count();
        let mut groups = std::mem::take(&mut self.groups);
        for (name, group) in &mut groups {
            if !group.is_void && group.records.values().any(|it| self.is_beyond(world, name, it)) {
                group.is_void = true;
                world.note(format!("the promise is void for {name}"));
            }
            if changed > 0 {
                self.follow_records(world, name, group);
            }
        }
        self.groups = groups;
    }

    /// No member has its data, or the voters are lost and not every member can seal.
    fn is_beyond(&self, world: &World, name: &str, record: &Record) -> bool {
        let can_seal = |member: &Member| {
            let birth = self.births.get(&member.incarnation);
            birth.is_some_and(|(host, born_us)| world.machines[*host].disk_replaced_us < *born_us)
        };
        let has_voters = self.has_quorum(name, record, |_| true);
        record.members.iter().all(|member| self.keeper(member).is_none())
            || !(has_voters || record.members.iter().all(can_seal))
    }

    fn follow_records(&mut self, world: &mut World, name: &str, group: &mut Group) {
        let mut committed = group.records.keys().next().copied();
        for voter in self.votes(name) {
            for record in voter.vote.accepted.iter().chain(&voter.committed) {
                group.records.entry(record.stamp()).or_insert_with(|| record.clone());
                let has_it = |vote: &Vote| vote.accepted.as_ref() == Some(record);
                let stores = |id| self.votes(name).any(|it| it.vote.id == id && has_it(&it.vote));
                if voter.committed.as_ref() == Some(record) || record.is_quorum(stores) {
                    committed = committed.max(Some(record.stamp()));
                }
            }
        }
        group.records.retain(|stamp, _| Some(*stamp) >= committed);
        for record in group.records.values().filter(|record| record.loss_epoch > 0) {
            if group.losses.insert(record.loss_epoch) && !self.follows_switch {
                self.loss_us = Some(world.now_us());
                if !group.is_void {
                    world.violation("a loss is announced although a member kept its data".into());
                }
            }
        }
    }

    /// True if the file has changed.
    fn read_votes(&mut self, world: &World, at: HostId) -> bool {
        let path = format!("redoubt-votes-{}", world.addr(at).port());
        let (host, disk) = (self.hosts.entry(at).or_default(), world.sim.disk(at));
        let text = disk.read_file(path).unwrap_or_default();
        if text == host.text {
            return false;
        }
        (host.text, host.votes) = (text.into(), membership::decode(text).unwrap_or_default());
        host.votes.groups.keys().for_each(|name| _ = self.groups.entry(name.clone()).or_default());
        true
    }

    fn look_at_data(&mut self, world: &World, node: HostId) {
        let (host, machine) = (self.hosts.entry(node).or_default(), &world.machines[node]);
        let (now_us, faults) = (world.now_us(), world.sim.disk(node).faults.clone());
        if faults.sync_fails || faults.free_bytes.is_some() || faults.stalled_until_us > now_us {
            host.disk_failed_us = now_us;
        }
        host.lost_us = host.lost_us.max(machine.disk_replaced_us);
        let has_just_exited = now_us <= machine.exited_us + LOOK_MS * 1000;
        // A replica that releases its master at shutdown is no member any more.
        let has_released =
            |(_, id)| journal_of(world, node).is_some_and(|it| it.given_up.contains(&id));
        if has_just_exited && host.running.is_some_and(has_released) {
            host.lost_us = host.lost_us.max(machine.exited_us);
        }
        if self.persistence != Persistence::Always {
            host.lost_us = host.lost_us.max(machine.crashes_us.last().copied().unwrap_or(0));
            // A shutdown does not wait for a failing disk, and the AOF is repaired once a second.
            let is_unsaved = has_just_exited && now_us < host.disk_failed_us + 1_100_000;
            if self.persistence == Persistence::Off || is_unsaved {
                host.lost_us = host.lost_us.max(machine.exited_us);
            }
        }
        let is_unbound =
            world.node(node, |node| !node.ha.is_replica() && !node.ha.in_sync().is_on());
        if is_unbound == Some(true) && machine.disk_replaced_us > 0 {
            let (from, to) = (now_us.saturating_sub(LOOK_MS * 1000), now_us + LOOK_MS * 1000);
            match host.unbound_us.last_mut().filter(|last| last.end >= from) {
                Some(last) => last.end = to,
                None if now_us < machine.started_us + 100_000 => {
                    host.unbound_us.push(machine.started_us..to)
                }
                None => {}
            }
        }
        let Some(id) = world.node(node, |node| node.ha.repl().link().incarnation()) else { return };
        let before = host.running.replace((machine.started_us, id));
        if before.is_some_and(|(started_us, old)| started_us == machine.started_us && old != id) {
            host.lost_us = now_us - 1;
        }
        self.births.entry(id).or_insert((node, now_us));
    }
}
