//! `info` and `check`: what a cluster consists of, and whether all is well with it.

use std::collections::BTreeMap;

use super::group::{Group, Stop};
use super::plan::SLOTS;
use super::say;

/// What a check has found.
#[derive(Debug, Default)]
pub struct Findings {
    /// The nodes name different owners; gossip has not reached all, or a node knows better.
    pub disagreement: bool,
    /// Slots that are on their way from one node to another.
    pub open: Vec<u16>,
    /// Slots that nobody owns.
    pub uncovered: Vec<u16>,
    /// Slots that several nodes take for their own, by member.
    pub disputed: BTreeMap<u16, Vec<usize>>,
}

impl Findings {
    /// True if nothing was found.
    pub fn is_well(&self) -> bool {
        !self.disagreement
            && self.open.is_empty()
            && self.uncovered.is_empty()
            && self.disputed.is_empty()
    }
}

/// Keys, slots and replicas of each master.
pub fn info(group: &mut Group) -> Result<(), Stop> {
    let masters = group.masters();
    let mut all = 0;
    for &index in &masters {
        let replicas = group.replicas_of(index);
        let member = &mut group.members[index];
        // A blocked master in sync mode would not answer DBSIZE.
        let info = member.ask(&["INFO", "keyspace"])?;
        let info = String::from_utf8_lossy(info.text().unwrap_or_default());
        let count = |line: &str| line.strip_prefix("db0:keys=")?.split(',').next()?.parse().ok();
        let keys: u64 = info.lines().find_map(count).unwrap_or(0);
        all += keys;
        say::plain(&format!(
            "{} ({}...) -> {keys} keys | {} slots | {replicas} slaves.\n",
            member.node.address(),
            member.node.id.get(..8).unwrap_or(&member.node.id),
            member.node.slots.len()
        ));
    }
    say::good(&format!("[OK] {all} keys in {} masters.", masters.len()));
    say::plain(&format!("{:.2} keys per slot on average.\n", all as f64 / f64::from(SLOTS)));
    Ok(())
}

/// Looks at the cluster as the nodes have described it last; `listed` shows the nodes too.
pub fn check(group: &Group, listed: bool, search_owners: bool) -> Findings {
    Findings {
        disagreement: !begin(group, listed),
        open: open(group),
        uncovered: uncovered(group),
        disputed: if search_owners { disputed(group) } else { BTreeMap::new() },
    }
}

/// Warns of each zone and host whose loss would stop a shard or the cluster.
pub fn placement(group: &Group) {
    for risk in super::placement::risks(&group.placement()) {
        say::warning(&format!("[WARNING] {risk}"));
    }
}

/// The first step of a check: true if all nodes name the same owners.
pub fn begin(group: &Group, listed: bool) -> bool {
    say::heading(&format!(">>> Performing Cluster Check (using node {})", group.address(0)));
    if listed {
        for index in 0..group.members.len() {
            say::plain(&format!("{}\n", group.describe(index)));
        }
    }
    let agrees = group.agrees();
    if agrees {
        say::good("[OK] All nodes agree about slots configuration.");
    } else {
        say::bad("[ERR] Nodes don't agree about configuration!");
    }
    agrees
}

/// Says which slots are on their way, and returns them.
pub fn open(group: &Group) -> Vec<u16> {
    say::heading(">>> Check for open slots...");
    let list = |slots: Vec<&u16>| slots.iter().map(|s| s.to_string()).collect::<Vec<_>>().join(",");
    for member in &group.members {
        let node = &member.node;
        for (slots, state) in [(&node.migrating, "migrating"), (&node.importing, "importing")] {
            if !slots.is_empty() {
                let (address, slots) = (node.address(), list(slots.keys().collect()));
                say::bad(&format!("[WARNING] Node {address} has slots in {state} state {slots}."));
            }
        }
    }
    let open = group.open_slots();
    if !open.is_empty() {
        let slots = list(open.keys().collect());
        say::bad(&format!("[WARNING] The following slots are open: {slots}."));
    }
    open.into_keys().collect()
}

/// Says whether every slot has an owner, and returns those that have none.
pub fn uncovered(group: &Group) -> Vec<u16> {
    say::heading(">>> Check slots coverage...");
    let owned = |slot: &u16| group.members.iter().any(|member| member.node.slots.contains(slot));
    let missing: Vec<u16> = (0..SLOTS).filter(|slot| !owned(slot)).collect();
    if missing.is_empty() {
        say::good(&format!("[OK] All {SLOTS} slots covered."));
    } else {
        say::bad(&format!("[ERR] Not all {SLOTS} slots are covered by nodes.\n"));
    }
    missing
}

/// Says which slots several nodes take for their own, and returns those nodes.
pub fn disputed(group: &Group) -> BTreeMap<u16, Vec<usize>> {
    say::heading(">>> Check for multiple slot owners...");
    let mut owners: BTreeMap<u16, Vec<usize>> = BTreeMap::new();
    for (index, member) in group.members.iter().enumerate() {
        for slot in &member.node.slots {
            owners.entry(*slot).or_default().push(index);
        }
    }
    owners.retain(|_, members| members.len() > 1);
    for (slot, members) in &owners {
        say::bad(&format!("[WARNING] Slot {slot} has {} owners:", members.len()));
        members.iter().for_each(|&index| say::bad(&format!("    {}", group.address(index))));
    }
    if owners.is_empty() {
        say::good("[OK] No multiple owners found.");
    }
    owners
}
