//! `create`: makes a cluster of nodes that know nobody yet.

use std::time::{Duration, Instant};

use super::group::{Call, Group, Member, Stop, contains, stop};
use super::options::host_and_port;
use super::plan::{self, Allocation};
use super::{check, say, sync};
use crate::shell::answer::Answer;

/// Between two looks at nodes that are getting to know each other.
const LOOK: Duration = Duration::from_millis(100);
/// Between two dots that show that something is waited for.
const DOT: Duration = Duration::from_secs(1);
/// How long a new cluster may take to serve. It does so soon after its nodes agree.
const SERVES: Duration = Duration::from_secs(10);
/// After this time, nodes that are still unknown are introduced again.
const MEET_AGAIN: Duration = Duration::from_secs(3);
/// From now and then on it is told who is missing.
const COMPLAIN: Duration = Duration::from_secs(20);

/// Runs the command.
pub fn run(call: &Call<'_>, words: &[Vec<u8>]) -> Result<(), Stop> {
    let mut nodes = Vec::new();
    for word in words {
        let word = String::from_utf8_lossy(word);
        let Some((host, port)) = host_and_port(&word) else {
            let shown = if topology::args::may_hold_password(&word) { "(a URL)" } else { &word };
            return Err(Stop::Error(format!("Invalid address format: {shown}")));
        };
        let mut member = Member::connect(call, &host, port)?;
        must_be_empty(&mut member)?;
        if nodes.iter().any(|other: &Member| other.node.id == member.node.id) {
            return Err(stop(format!("[ERR] Node {word} is listed twice.")));
        }
        nodes.push(member);
    }
    let mut group = Group { members: nodes, unreachable_masters: 0 };
    let plan = allocate(call, &group)?;
    show(&group, &plan);
    if call.cluster.dry_run {
        say::plain("Dry run: nothing has been changed.\n");
        return Ok(());
    }
    if !call.cluster.yes && !say::confirm("Can I set the above configuration?") {
        return Ok(());
    }
    assign_slots(&mut group, &plan)?;
    say::heading(">>> Sending CLUSTER MEET messages to join the cluster");
    introduce(&mut group)?;
    wait_for_agreement(&mut group)?;
    for &(replica, master) in &plan.replicas {
        follow(&mut group, replica, master)?;
    }
    wait_until_it_serves(&mut group)?;
    sync::wait_for_copies(&mut group)?;
    match check::check(&group, true, false).is_well() & sync::check(&group) {
        true => Ok(()),
        false => Err(Stop::Said),
    }
}

/// Refuses a node that knows others or holds keys: both would be lost or mixed up.
pub fn must_be_empty(member: &mut Member) -> Result<(), Stop> {
    let info = member.ask(&["INFO", "keyspace"])?;
    let has_keys = info.text().is_some_and(|text| contains(text, b"db0:"));
    if has_keys || member.view.len() > 1 || !member.node.slots.is_empty() {
        return Err(stop(format!(
            "[ERR] Node {} is not empty. Either the node already knows other nodes (check with \
             CLUSTER NODES) or contains some key in database 0.",
            member.node.address()
        )));
    }
    Ok(())
}

fn allocate(call: &Call<'_>, group: &Group) -> Result<Allocation, Stop> {
    let (nodes, replicas) = (group.members.len(), call.cluster.replicas);
    if plan::master_count(nodes, replicas) < 3 {
        return Err(stop(format!(
            "*** ERROR: Invalid configuration for cluster creation.\n*** Redis Cluster requires at \
             least 3 master nodes.\n*** This is not possible with {nodes} nodes and {replicas} \
             replicas per node.\n*** At least {} nodes are required.",
            3 * (replicas + 1)
        )));
    }
    let hosts: Vec<&str> = group.members.iter().map(|m| m.node.host.as_str()).collect();
    let labels = group.members.iter().map(|member| member.info.get("availability_zone"));
    let zones: Vec<&str> =
        labels.zip(&hosts).map(|(zone, host)| if zone.is_empty() { host } else { zone }).collect();
    let mut plan = plan::allocate_in_zones(&zones, &hosts, replicas);
    say::heading(&format!(">>> Performing hash slots allocation on {nodes} nodes..."));
    for (number, (_, (first, last))) in plan.masters.iter().enumerate() {
        say::plain(&format!("Master[{number}] -> Slots {first} - {last}\n"));
    }
    for (number, &(replica, master)) in plan.replicas.iter().enumerate() {
        if number == plan.wanted {
            say::plain("Adding extra replicas...\n");
        }
        let (replica, master) = (group.address(replica), group.address(master));
        say::plain(&format!("Adding replica {replica} to {master}\n"));
    }
    let is_crowded =
        |places: &[&str]| plan::crowding(places, &plan.replicas) != plan::Crowding::default();
    if is_crowded(&zones) || is_crowded(&hosts) {
        say::heading(">>> Trying to optimize slaves allocation for anti-affinity");
        let [in_zones, left] = plan::spread([&zones, &hosts], &mut plan.replicas);
        if left.with_master > 0 {
            say::warning("[WARNING] Some slaves are in the same host as their master");
        } else if left.together > 0 {
            say::warning("[WARNING] Some slaves of the same master are in the same host");
        } else if in_zones != plan::Crowding::default() {
            say::warning("[WARNING] Some nodes of the same shard are in the same zone");
        } else {
            say::good("[OK] Perfect anti-affinity obtained!");
        }
    }
    Ok(plan)
}

fn show(group: &Group, plan: &Allocation) {
    for (index, member) in group.members.iter().enumerate() {
        let (id, address) = (&member.node.id, member.node.address());
        let master = plan.replicas.iter().find(|(replica, _)| *replica == index);
        if let Some((_, master)) = master {
            let master = &group.members[*master].node.id;
            say::plain(&format!("S: {id} {address}\n   replicates {master}\n"));
        } else if let Some((_, (first, last))) = plan.masters.iter().find(|(m, _)| *m == index) {
            let count = last - first + 1;
            say::plain(&format!(
                "M: {id} {address}\n   slots:[{first}-{last}] ({count} slots) master\n"
            ));
        }
    }
}

fn assign_slots(group: &mut Group, plan: &Allocation) -> Result<(), Stop> {
    for &(master, (first, last)) in &plan.masters {
        let slots: Vec<String> = (first..=last).map(|slot| slot.to_string()).collect();
        let mut words = vec!["CLUSTER", "ADDSLOTS"];
        words.extend(slots.iter().map(String::as_str));
        group.tell(master, &words)?;
    }
    say::heading(">>> Nodes configuration updated");
    say::heading(">>> Assign a different config epoch to each node");
    for (index, member) in group.members.iter_mut().enumerate() {
        let epoch = (index + 1).to_string();
        // A node that was in a cluster before has an epoch already; equal ones are sorted out later.
        member.tool.ask(&[b"CLUSTER", b"SET-CONFIG-EPOCH", epoch.as_bytes()])?;
    }
    Ok(())
}

/// Makes a node known to another one, and with it to all that that one knows.
pub fn meet(newcomer: &mut Member, known: &Member) -> Result<(), Stop> {
    let own = known.view.iter().find(|node| node.is_myself);
    let bus = own.map_or(0, |node| node.bus_port).to_string();
    // MEET takes no names.
    let host = known.tool.peer().map_or_else(|| known.node.host.clone(), |ip| ip.to_string());
    let port = known.node.port;
    let mut words = vec!["CLUSTER".to_owned(), "MEET".to_owned(), host, port.to_string()];
    if bus != "0" {
        words.push(bus);
    }
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    newcomer.ask(&words).map(|_| ())
}

/// Makes all nodes that the first one does not know known to it.
fn introduce(group: &mut Group) -> Result<(), Stop> {
    if let Some((first, others)) = group.members.split_first_mut() {
        let known = |member: &Member| first.view.iter().any(|node| node.id == member.node.id);
        for member in others.iter_mut().filter(|member| !known(member)) {
            meet(member, first)?;
        }
    }
    Ok(())
}

/// Says that it waits until all nodes know each other, and does.
pub fn wait_for_agreement(group: &mut Group) -> Result<(), Stop> {
    say::plain("Waiting for the cluster to join\n");
    let (mut dot, mut complaint, mut met) = (Instant::now(), Instant::now(), Instant::now());
    while !know_each_other(group)? {
        if dot.elapsed() >= DOT {
            say::plain(".");
            dot = Instant::now();
        }
        // Nodes give an introduction up that takes longer than their time-out, and do not repeat it.
        if met.elapsed() >= MEET_AGAIN {
            introduce(group)?;
            met = Instant::now();
        }
        if complaint.elapsed() >= COMPLAIN {
            complaint = Instant::now();
            let alone = group.members.iter().filter(|member| !knows_all(member, group));
            let alone: Vec<String> =
                alone.map(|member| member.node.address().to_string()).collect();
            say::warning(&format!(
                "\nStill waiting. These nodes do not know all others yet: {}. Can the nodes reach \
                 each other's bus port (normally the port plus 10000)?",
                alone.join(", ")
            ));
        }
        std::thread::sleep(LOOK);
    }
    say::plain("\n");
    Ok(())
}

fn knows_all(member: &Member, group: &Group) -> bool {
    let known = member.view.iter().filter(|node| !node.is("handshake")).count();
    known >= group.members.len()
}

/// Asks all nodes whether they know all others, and name the same owners of all slots.
pub fn know_each_other(group: &mut Group) -> Result<bool, Stop> {
    group.refresh()?;
    Ok(group.agrees() && group.members.iter().all(|member| knows_all(member, group)))
}

/// Makes a node the replica of another one, as soon as it knows it.
pub fn follow(group: &mut Group, replica: usize, master: usize) -> Result<(), Stop> {
    let id = group.members[master].node.id.clone();
    let deadline = Instant::now() + SERVES;
    loop {
        let words: [&[u8]; 3] = [b"CLUSTER", b"REPLICATE", id.as_bytes()];
        match group.members[replica].tool.ask(&words)? {
            Answer::Error(text)
                if Instant::now() > deadline || !text.starts_with(b"ERR Unknown") =>
            {
                return Err(group.members[replica].refused(&text));
            }
            Answer::Error(_) => std::thread::sleep(LOOK),
            _ => return Ok(()),
        }
    }
}

/// Waits until every node serves and knows who follows whom, so that clients can come at once.
/// redis-cli does not wait for that; a cluster that takes longer is left to itself as there.
fn wait_until_it_serves(group: &mut Group) -> Result<(), Stop> {
    let deadline = Instant::now() + SERVES;
    loop {
        group.refresh()?;
        let roles = |member: &Member| -> Vec<(String, Option<String>)> {
            let mut roles: Vec<_> =
                member.view.iter().map(|node| (node.id.clone(), node.master.clone())).collect();
            roles.sort();
            roles
        };
        let first = roles(&group.members[0]);
        let mut serves = group.members.iter().all(|member| roles(member) == first);
        for member in &mut group.members {
            let info = member.ask(&["CLUSTER", "INFO"])?;
            serves &= info.text().is_some_and(|text| text.starts_with(b"cluster_state:ok"));
        }
        if serves || Instant::now() > deadline {
            return Ok(());
        }
        std::thread::sleep(LOOK);
    }
}
