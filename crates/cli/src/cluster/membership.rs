//! `add-node` and `del-node`: who belongs to the cluster.

use std::time::{Duration, Instant};

use super::group::{Call, Group, Member, Stop, stop};
use super::options::host_and_port;
use super::{check, create, provision, say, sync};
use crate::shell::answer::Answer;

/// How long a newcomer may take to become known to all before the command ends all the same.
const SETTLES: Duration = Duration::from_secs(10);

/// Runs `add-node NEW EXISTING`.
pub fn add(call: &Call<'_>, words: &[Vec<u8>]) -> Result<(), Stop> {
    let [new, existing] = [&words[0], &words[1]].map(|word| String::from_utf8_lossy(word));
    let (Some((host, port)), Some(known)) = (host_and_port(&new), host_and_port(&existing)) else {
        return Err(super::no_address());
    };
    say::heading(&format!(">>> Adding node {new} to cluster {existing}"));
    let mut group = Group::connect(call, &known.0, known.1)?;
    if !check::check(&group, true, false).is_well() {
        return Err(Stop::Said);
    }
    let newcomer = Member::connect(call, &host, port);
    let master = match (call.cluster.replica, &call.cluster.master_id) {
        (false, _) => None,
        (true, Some(id)) => {
            let found = group.by_id(id).filter(|&index| group.members[index].is_master());
            Some(found.ok_or_else(|| stop(format!("[ERR] No such master ID {id}")))?)
        }
        (true, None) => {
            let replica = newcomer.as_ref().unwrap_or(&group.members[0]);
            let found = group.master_for(replica, None).ok_or(Stop::Said)?;
            say::plain(&format!("Automatically selected master {}\n", group.address(found)));
            Some(found)
        }
    };
    let mut newcomer = newcomer.map_err(|why| match why {
        Stop::Error(text) => {
            eprintln!("{}", crate::shell::render::harmless(text.as_bytes()));
            stop(format!("[ERR] Sorry, can't connect to node {new}"))
        }
        said => said,
    })?;
    create::must_be_empty(&mut newcomer)?;
    if master.is_none() && newcomer.sync.is_none() && sync::is_used(&group) {
        return Err(stop(format!(
            "[ERR] The cluster uses sync mode and {new} does not. Start it with `replication-mode sync`."
        )));
    }
    let shares_settings = newcomer.shares_settings();
    if !shares_settings && group.members.iter().all(Member::shares_settings) {
        return Err(stop(format!(
            "[ERR] The cluster shares its users and {new} does not. Start it with `group-settings yes`."
        )));
    }
    if call.cluster.dry_run {
        say::plain(&match master {
            Some(master) => format!("Would add {new} as a replica of {}.\n", group.address(master)),
            None => format!("Would add {new} as a master without slots.\n"),
        });
        say::plain("Dry run: nothing has been changed.\n");
        return Ok(());
    }
    // In sync mode a node has no voters, and so accepts no writes, until it has joined.
    let needs_voters = master.is_none() && newcomer.sync.is_some();
    if master.is_none() && !needs_voters && !shares_settings {
        bring_functions(&mut group.members[0], &mut newcomer)?;
    }
    say::heading(&format!(">>> Send CLUSTER MEET to node {new} to make it join the cluster."));
    create::meet(&mut newcomer, &group.members[0])?;
    group.members.push(newcomer);
    if let Some(master) = master {
        create::wait_for_agreement(&mut group)?;
        let address = group.address(master);
        say::heading(&format!(">>> Configure node as replica of {address}."));
        let last = group.members.len() - 1;
        create::follow(&mut group, last, master)?;
        provision::compare_users(&mut group, master, last);
    }
    settle(&mut group)?;
    if needs_voters {
        let last = group.members.len() - 1;
        sync::wait_for_master(&mut group, last)?;
        let (old, added) = group.members.split_at_mut(last);
        if let Some(sync) = added[0].sync.as_ref().filter(|sync| sync.min_copies > 1) {
            let copies = sync.min_copies;
            say::plain(&format!(
                "{new} needs {copies} copies. Add its replicas before you give it slots.\n"
            ));
        } else if !shares_settings {
            bring_functions(&mut old[0], &mut added[0])?;
        }
    }
    let is_waiting = |group: &Group| {
        group.members.last().is_some_and(|new| new.info.get("group_settings") == "waiting")
    };
    sync::settle(&mut group, |group| !is_waiting(group))?;
    if is_waiting(&group) {
        say::warning(&format!(
            "[WARNING] {new} does not have the cluster's users yet. Its log says why."
        ));
    }
    sync::wait_for_copies(&mut group)?;
    sync::check(&group);
    say::good("[OK] New node added correctly.");
    Ok(())
}

/// Gives the next command a cluster that agrees; redis-cli ends before.
fn settle(group: &mut Group) -> Result<(), Stop> {
    let deadline = Instant::now() + SETTLES;
    while !create::know_each_other(group)? && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// A master has to have the functions of the cluster; replicas get them with the data.
fn bring_functions(from: &mut Member, to: &mut Member) -> Result<(), Stop> {
    say::heading(">>> Getting functions from cluster");
    let functions = match from.tool.ask(&[b"FUNCTION", b"DUMP"])? {
        Answer::Error(text) => {
            let text = String::from_utf8_lossy(&text).into_owned();
            say::warning(&format!("*** The cluster has no functions to copy: {text}"));
            return Ok(());
        }
        answer => answer.text().unwrap_or_default().to_vec(),
    };
    let address = to.node.address();
    say::heading(&format!(
        ">>> Send FUNCTION LIST to {address} to verify there is no functions in it"
    ));
    if matches!(to.ask(&["FUNCTION", "LIST"])?, Answer::List(_, list) if !list.is_empty()) {
        return Err(stop(format!(
            "[ERR] {address}: the node already contains functions. FUNCTION FLUSH deletes them; then it \
             can be added."
        )));
    }
    say::heading(&format!(">>> Send FUNCTION RESTORE to {address}"));
    match to.tool.ask(&[b"FUNCTION", b"RESTORE", &functions])? {
        Answer::Error(text) => Err(to.refused(&text)),
        _ => Ok(()),
    }
}

/// Runs `del-node HOST:PORT ID`. A node that cannot be reached any more is forgotten as well.
pub fn delete(call: &Call<'_>, words: &[Vec<u8>]) -> Result<(), Stop> {
    let [place, id] = [&words[0], &words[1]].map(|word| String::from_utf8_lossy(word));
    let (host, port) = host_and_port(&place).ok_or_else(super::no_address)?;
    say::heading(&format!(">>> Removing node {id} from cluster {place}"));
    let mut group = Group::connect(call, &host, port)?;
    let gone = group.by_id(&id);
    let known = group.members[0].view.iter().find(|node| node.id.eq_ignore_ascii_case(&id));
    let Some(node) = gone.map(|index| &group.members[index].node).or(known).cloned() else {
        return Err(stop(format!("[ERR] No such node ID {id}")));
    };
    if !node.slots.is_empty() {
        let address = node.address();
        return Err(stop(format!(
            "[ERR] Node {address} is not empty! Reshard data away and try again."
        )));
    }
    if call.cluster.dry_run {
        say::plain(&format!("Would remove {}.\n", node.address()));
        say::plain("Dry run: nothing has been changed.\n");
        return Ok(());
    }
    say::heading(">>> Sending CLUSTER FORGET messages to the cluster...");
    for index in 0..group.members.len() {
        if Some(index) == gone {
            continue;
        }
        if group.members[index].node.master.as_ref() == Some(&node.id)
            && let Some(master) = group.master_for(&group.members[index], gone)
        {
            let (replica, address) = (group.address(index), group.address(master));
            say::heading(&format!(">>> {replica} as replica of {address}"));
            let master = group.members[master].node.id.clone();
            group.tell(index, &["CLUSTER", "REPLICATE", &master])?;
            group.members[index].node.master = Some(master);
        }
        // Gossip may have made it forget the node already.
        let member = &mut group.members[index];
        if let Answer::Error(text) =
            member.tool.ask(&[b"CLUSTER", b"FORGET", node.id.as_bytes()])?
            && !text.starts_with(b"ERR Unknown node")
        {
            return Err(member.refused(&text));
        }
    }
    if let Some(gone) = gone {
        say::heading(">>> Sending CLUSTER RESET SOFT to the deleted node.");
        group.tell(gone, &["CLUSTER", "RESET", "SOFT"])?;
    }
    Ok(())
}
