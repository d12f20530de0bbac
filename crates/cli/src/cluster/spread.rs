//! `spread`: switchovers that put the masters into as many zones and hosts as their replicas allow.

use super::group::{Call, Group, Member, Stop, stop};
use super::{check, placement, say, sync};

/// Runs the command.
pub fn run(call: &Call<'_>, group: &mut Group) -> Result<(), Stop> {
    if !check::check(group, false, false).is_well() {
        return Err(stop("*** Please fix your cluster problems before spreading the masters"));
    }
    let replicas = placement::switchovers(&group.placement());
    for &replica in &replicas {
        if let Some(master) = group.by_id(group.members[replica].node.shard()) {
            say::plain(&format!(
                "{} takes over from {}\n",
                group.address(replica),
                group.address(master)
            ));
        }
    }
    if call.cluster.dry_run {
        say::plain("Dry run: nothing has been changed.\n");
        return Ok(());
    }
    if !replicas.is_empty() && !call.cluster.yes && !say::confirm("Can I run these switchovers?") {
        return Err(Stop::Said);
    }
    for replica in replicas {
        switch_over(call, group, replica)?;
    }
    say::good("[OK] The masters are spread as far as their replicas allow.");
    check::placement(group);
    Ok(())
}

fn switch_over(call: &Call<'_>, group: &mut Group, replica: usize) -> Result<(), Stop> {
    let shard = group.shard(replica);
    group.tell(replica, &["CLUSTER", "FAILOVER"])?;
    let is_done = |group: &Group| {
        group.members[replica].is_master()
            && group.agrees()
            && shard.iter().all(|&at| at == replica || group.members[at].info.is_linked())
    };
    if sync::settle(group, is_done).is_err() {
        // A demoted master may close its connections.
        for member in &mut group.members {
            *member = Member::connect(call, &member.node.host, member.node.port)?;
        }
        sync::settle(group, is_done)?;
    }
    if !group.members[replica].is_master() {
        return Err(stop(format!(
            "[ERR] {} has not taken over. Its log says why.",
            group.address(replica)
        )));
    }
    sync::wait_for_copies(group)
}
