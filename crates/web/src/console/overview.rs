//! Arranges the members' reports into groups, for the page. `crates/web/assets/api.js` has the same types.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use group::verdict::Status;
use serde::Serialize;

use topology::{Address, ClusterNode, Failure, Instance, Kind, Record, Trust, View};

use super::timeline::{self, Failover};
use super::watch::{Member, Members, name_of};
use super::{Process, unix_ms};

const FAILOVERS_MAX: usize = 50;
/// The INFO fields that the page uses, by prefix.
const SHOWN_FIELDS: [&str; 21] = [
    "backup_",
    "cluster_state",
    "role",
    "run_id",
    "redis_version",
    "redoubt_version",
    "valkey_version",
    "uptime_in_seconds",
    "connected_clients",
    "used_memory",
    "maxmemory",
    "loading",
    "instantaneous_ops",
    "total_commands",
    "master_",
    "replication_mode",
    "async_",
    "sync_",
    "users_",
    "settings_",
    "group_",
];
/// Left out of the latency, which they would dominate on a quiet node.
const HOUSEKEEPING: [&str; 9] =
    ["info", "ping", "replconf", "psync", "slowlog", "cluster", "auth", "config", "role"];

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Layout {
    Sentinel,
    Cluster,
    Replication,
}

#[derive(Serialize)]
pub struct Overview {
    pub layout: Layout,
    pub groups: Vec<Group>,
    members: BTreeMap<String, Summary>,
    migrations: Vec<Record>,
    /// With `--shards`, each whole database and its slot.
    databases: BTreeMap<u16, u16>,
    /// The verdict of `redoubt node` where no sentinel monitors a master: with shards, and during a move.
    status: Option<Status>,
}

/// A master with its replicas: a Sentinel group or a shard.
#[derive(Default, Serialize)]
pub struct Group {
    pub name: String,
    pub master: String,
    pub nodes: BTreeSet<String>,
    pub views: Vec<SentinelView>,
    pub slots: Vec<(u16, u16)>,
    /// The verdict of `redoubt node`.
    pub status: Option<Status>,
    /// A shard's configuration epoch.
    #[serde(skip)]
    pub epoch: u64,
}

#[derive(Serialize)]
pub struct SentinelView {
    pub sentinel: String,
    pub is_up: bool,
    pub master: String,
    /// The members that this sentinel cannot reach.
    down: Vec<String>,
    /// SENTINEL MASTER
    fields: Record,
    has_history: bool,
}

#[derive(Serialize)]
struct Summary {
    name: String,
    machine: Option<String>,
    is_sentinel: bool,
    error: Option<String>,
    is_denied: bool,
    is_late: bool,
    /// Another port of its machine answers.
    is_machine_up: bool,
    process: Option<Process>,
    time: i64,
    info: Record,
    follows: Option<String>,
    lag: Option<i64>,
    keys: f64,
    calls: f64,
    usec: f64,
}

/// The members, with one address for each process: a seed such as `localhost` is often listed under another.
pub struct Directory<'a> {
    members: &'a Members,
    by_run_id: BTreeMap<&'a str, &'a String>,
    now: i64,
}

impl<'a> Directory<'a> {
    pub fn new(members: &'a Members) -> Self {
        let named = |is_announcement: bool| -> BTreeSet<String> {
            let reports = members.values().map(|member| &member.report);
            let reports = reports.filter(|report| {
                is_announcement != (report.views.is_empty() && report.cluster.is_empty())
            });
            reports
                .flat_map(|report| report.neighbors(Trust::Hearsay))
                .map(|other| other.address.to_string())
                .collect()
        };
        let (announced, listed) = (named(true), named(false));
        let mut ranked: Vec<_> =
            members.iter().filter(|(_, member)| member.has_answered()).collect();
        ranked.sort_by_key(|(address, member)| {
            (member.process.is_some(), announced.contains(*address), listed.contains(*address))
        });
        let by_run_id =
            ranked.iter().map(|(address, member)| (member.report.info.get("run_id"), *address));
        Directory { members, by_run_id: by_run_id.collect(), now: unix_ms() }
    }

    fn canonical(&self, address: &str) -> String {
        let run_id = self.members.get(address).map(|member| member.report.info.get("run_id"));
        run_id.and_then(|id| self.by_run_id.get(id)).map_or(address, |best| best).to_owned()
    }

    fn name(&self, address: Address) -> String {
        self.canonical(&address.to_string())
    }

    pub fn distinct(&self) -> impl Iterator<Item = (&'a String, &'a Member)> {
        self.members.iter().filter(|(address, _)| self.canonical(address) == **address)
    }

    /// The sentinels' views by group.
    fn views(&self) -> BTreeMap<&'a str, Vec<(&'a String, &'a Member, &'a View)>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (address, member) in self.distinct() {
            for view in &member.report.views {
                groups.entry(view.name()).or_default().push((address, member, view));
            }
        }
        groups
    }

    /// Whether its report is that of the last polls.
    fn is_current(&self, member: &Member) -> bool {
        member.is_up() && !member.is_late(self.now)
    }

    fn upstream(&self, address: &str) -> Option<String> {
        Some(self.name(self.members.get(address)?.report.info.upstream()?))
    }

    fn sentinel_group(&self, name: &str, views: &[(&String, &Member, &View)]) -> Group {
        let address = |entry: &Instance| self.name(entry.address());
        let any_is_up = views.iter().any(|(_, member, _)| self.is_current(member));
        let current = views.iter().filter(|(_, member, _)| self.is_current(member) == any_is_up);
        let current = current.map(|(_, _, view)| *view);
        let newest = current.clone().max_by_key(|view| view.master.config_epoch());
        let peers = current.clone().flat_map(|view| &view.sentinels).map(address);
        let sentinels: BTreeSet<_> =
            peers.chain(views.iter().map(|(own, ..)| (*own).clone())).collect();
        let views = sentinels.into_iter().map(|sentinel| {
            let member = self.members.get(&sentinel).filter(|member| self.is_current(member));
            let view = member.and_then(|member| member.report.view(name));
            let entries = view.into_iter().flat_map(View::instances);
            SentinelView {
                sentinel,
                is_up: view.is_some(),
                master: view.map(|view| address(&view.master)).unwrap_or_default(),
                down: entries.filter(|entry| entry.is_lost()).map(address).collect(),
                fields: view.map(|view| view.master.0.clone()).unwrap_or_default(),
                has_history: member
                    .is_some_and(|member| member.report.histories.contains_key(name)),
            }
        });
        let views: Vec<SentinelView> = views.collect();
        Group {
            status: Status::best_informed(
                views.iter().filter_map(|it| Status::from_fields(&it.fields.0)),
            ),
            name: name.into(),
            master: newest.map(|view| address(view.current_master())).unwrap_or_default(),
            nodes: current.flat_map(View::nodes).map(address).collect(),
            views,
            ..Group::default()
        }
    }

    /// The best-informed node's table: that with the highest epochs, then the most nodes and replicas.
    fn cluster_table(&self) -> &'a [ClusterNode] {
        let tables = self.members.values().filter(|member| !member.report.cluster.is_empty());
        let best = tables.max_by_key(|member| {
            let table = member.report.cluster.iter();
            let replicas = table.clone().filter(|node| node.master.is_some()).count();
            (
                self.is_current(member),
                table.clone().map(|node| node.config_epoch).max(),
                table.len(),
                replicas,
            )
        });
        best.map_or(&[], |member| &member.report.cluster)
    }

    fn shards(&self, table: &[ClusterNode]) -> Vec<Group> {
        let masters = table.iter().filter(|node| node.master.is_none() && !node.slots.is_empty());
        let mut masters: Vec<_> = masters.collect();
        masters.sort_by_key(|master| *master.slots[0].start());
        let shard = |(index, master): (usize, &&ClusterNode)| {
            let nodes = table.iter().filter(|node| node.shard() == master.id);
            // `redoubt node` numbers its shards itself.
            let mut members =
                nodes.clone().filter_map(|node| self.members.get(&node.address().to_string()));
            let number = members.find_map(|member| member.report.info.number("group_shard"));
            Group {
                name: format!("Shard {}", number.unwrap_or(index + 1)),
                master: self.name(master.address()),
                nodes: nodes.map(|node| self.name(node.address())).collect(),
                slots: master.slots.iter().map(|run| run.clone().into_inner()).collect(),
                views: Vec::new(),
                status: None,
                epoch: master.config_epoch,
            }
        };
        masters.iter().enumerate().map(shard).collect()
    }

    fn migrations(&self, table: &[ClusterNode]) -> Vec<Record> {
        let mut all = BTreeMap::new();
        for report in
            self.members.values().filter(|member| member.is_up()).map(|member| &member.report)
        {
            for migration in &report.migrations {
                // Both ends report it, and the target counts the keys.
                if migration.get("operation") == "import" || !all.contains_key(migration.get("id"))
                {
                    all.insert(migration.get("id").to_owned(), migration.clone());
                }
            }
            let Some(own) = report.myself() else { continue };
            let leaving = own.migrating.iter().map(|(slot, dest)| (slot, &own.id, dest));
            let arriving = own.importing.iter().map(|(slot, source)| (slot, source, &own.id));
            for (slot, source, dest) in leaving.chain(arriving) {
                let slot = slot.to_string();
                let fields = [
                    ("slots", &*slot),
                    ("source", source),
                    ("dest", dest),
                    ("state", "key by key"),
                ];
                all.insert(slot.clone(), fields.into_iter().collect());
            }
        }
        let mut all: Vec<Record> = all.into_values().collect();
        for (_, id) in all
            .iter_mut()
            .flat_map(|one| &mut one.0)
            .filter(|(name, _)| ["source", "dest"].contains(&name.as_str()))
        {
            if let Some(node) = table.iter().find(|node| node.id == *id) {
                *id = self.name(node.address());
            }
        }
        all.sort_by_key(|one| {
            Reverse(one.int("end_time").filter(|&end| end > 0).unwrap_or(i64::MAX))
        });
        all
    }

    /// Puts each node that no sentinel or shard lists with the master at the top of its replication chain.
    fn add_remaining(&self, groups: &mut Vec<Group>, name: &str) {
        for (address, member) in self.distinct() {
            if member.who.kind != Some(Kind::Node)
                || groups.iter().any(|group| group.nodes.contains(address))
            {
                continue;
            }
            // Nodes can follow each other in a circle.
            let chain = std::iter::successors(Some(address.clone()), |node| self.upstream(node));
            let master = chain.take(self.members.len() + 1).last().unwrap_or_default();
            match groups.iter_mut().find(|group| group.nodes.contains(&master)) {
                Some(group) => drop(group.nodes.insert(address.clone())),
                None => {
                    let nodes = [address.clone(), master.clone()].into();
                    groups.push(Group { name: name.into(), master, nodes, ..Group::default() });
                }
            }
        }
    }

    fn summary(&self, address: &str, member: &Member) -> Summary {
        let info = &member.report.info;
        let follows = self.upstream(address);
        let master = follows.as_ref().and_then(|master| self.members.get(master));
        let master = master.filter(|master| {
            master.is_up() && master.report.info.get("master_replid") == info.get("master_replid")
        });
        let offsets = master
            .and_then(|master| master.report.info.int("master_repl_offset"))
            .zip(info.int("slave_repl_offset"));
        let sum = |prefix: &str, field: &str| -> f64 {
            let lines = info.0.0.iter().filter(|(name, _)| {
                let command = name.strip_prefix(prefix).and_then(|rest| rest.split('|').next());
                command.is_some_and(|command| !HOUSEKEEPING.contains(&command))
            });
            lines
                .filter_map(|(_, line)| Record::from_list(line).int(field))
                .fold(0.0, |sum, value| sum + value as f64)
        };
        let is_shown = |name: &String| SHOWN_FIELDS.iter().any(|prefix| name.starts_with(prefix));
        let failure = member.failure.as_ref();
        let is_beside = |other: &Member| other.machine == member.machine && self.is_current(other);
        Summary {
            name: name_of(self.members, address),
            machine: member.machine.clone(),
            is_late: member.is_late(self.now),
            is_machine_up: member.machine.is_some() && self.members.values().any(is_beside),
            is_sentinel: member.who.kind == Some(Kind::Sentinel),
            error: (!member.is_up())
                .then(|| failure.map_or("no answer".into(), Failure::to_string)),
            is_denied: matches!(
                failure,
                Some(Failure::Denied(_) | Failure::Untrusted | Failure::Unproven)
            ),
            process: member.process.clone(),
            time: member.report.time,
            info: info.0.0.iter().filter(|(name, _)| is_shown(name)).collect(),
            follows,
            lag: offsets.map(|(master, own)| master.saturating_sub(own).max(0)),
            keys: sum("db", "keys"),
            calls: sum("cmdstat_", "calls"),
            usec: sum("cmdstat_", "usec"),
        }
    }
}

impl Overview {
    pub fn new(members: &Members) -> Overview {
        let directory = Directory::new(members);
        let (views, table) = (directory.views(), directory.cluster_table());
        let (layout, mut groups, remaining) = if !table.is_empty() {
            (Layout::Cluster, directory.shards(table), "No slots")
        } else if !views.is_empty() {
            let groups = views.iter().map(|(name, views)| directory.sentinel_group(name, views));
            (Layout::Sentinel, groups.collect(), "Not monitored")
        } else {
            (Layout::Replication, Vec::new(), "Replication")
        };
        directory.add_remaining(&mut groups, remaining);
        let answering = members.values().filter(|it| directory.is_current(it) && views.is_empty());
        let status = Status::best_informed(answering.filter_map(Member::verdict));
        let members = directory
            .distinct()
            .map(|(address, member)| (address.clone(), directory.summary(address, member)));
        Overview {
            layout,
            groups,
            members: members.collect(),
            status,
            migrations: directory.migrations(table),
            databases: directory
                .members
                .values()
                .flat_map(|it| topology::spread::whole_databases(&it.report.info))
                .collect(),
        }
    }

    /// A replica's lag in bytes, or 0.
    pub fn lag(&self, address: &str) -> u64 {
        self.members.get(address).and_then(|member| member.lag).unwrap_or(0).unsigned_abs()
    }

    /// Shows a shard's failed master with its successor. The cluster itself lists it as a master without slots.
    pub fn keep_failed_masters(&mut self, newest_first: &[Failover]) {
        let has_name = |address: &String, name: &str| {
            self.members.get(address).map_or(address, |member| &member.name) == name
        };
        for failover in newest_first.iter().filter(|failover| failover.is_polled) {
            let Some(successor) = &failover.new_master else { continue };
            let alone = self.groups.iter().position(|group| {
                group.slots.is_empty()
                    && group.nodes.len() == 1
                    && has_name(&group.master, &failover.old_master)
            });
            let shard = self.groups.iter().position(|group| {
                !group.slots.is_empty() && group.nodes.iter().any(|node| has_name(node, successor))
            });
            let Some((alone, shard)) = alone.zip(shard) else { continue };
            let master = self.groups[alone].master.clone();
            if self.members.get(&master).is_some_and(|it| it.error.is_some() || it.is_late) {
                self.groups[shard].nodes.insert(master);
                self.groups.remove(alone);
            }
        }
    }
}

/// The recent failovers of all groups, newest first.
pub fn failovers(members: &Members) -> Vec<Failover> {
    let directory = Directory::new(members);
    let mut all = Vec::new();
    for (group, views) in directory.views() {
        let peers = views.iter().flat_map(|(_, _, view)| &view.sentinels);
        let ids: Record =
            peers.map(|peer| (peer.get("runid").to_owned(), peer.address().to_string())).collect();
        let name = |address_or_id: &str| {
            let address = directory
                .canonical(ids.0.get(address_or_id).map_or(address_or_id, |address| address));
            name_of(members, &address)
        };
        let events = views.iter().flat_map(|(sentinel, member, _)| {
            let events =
                member.report.histories.get(group).into_iter().flat_map(|history| &history.events);
            events.map(|event| (sentinel.as_str(), event.as_ref()))
        });
        let peers = ids.0.values().map(|address| directory.canonical(address));
        let sentinels = BTreeSet::from_iter(peers.chain(views.iter().map(|it| it.0.clone())));
        for mut failover in timeline::merge(group, events.collect(), &name) {
            let is_missing = |name: &String| failover.steps.iter().all(|it| it.sentinel != *name);
            let missing = sentinels.iter().map(|address| name(address)).filter(is_missing);
            // Every running sentinel notes a new master, but not every attempt.
            failover.missing = missing.filter(|_| failover.new_master.is_some()).collect();
            all.push(failover);
        }
    }
    all.sort_by_key(|failover| Reverse(failover.started));
    all.truncate(FAILOVERS_MAX);
    all
}
