//! A machine with shards.

use crate::roles::Roles;
use group::wire::Machine;

/// With shards the sentinel monitors nothing. It leads tools to the data node, which shows the verdict.
pub fn show(roles: &Roles, me: Option<&Machine>, mut fields: Vec<(&'static str, String)>) {
    let Some(((data, sentinel), me)) = roles.data.as_ref().zip(roles.sentinel.as_ref()).zip(me)
    else {
        return;
    };
    let ip =
        me.place.as_ref().and_then(|place| place.ip).map_or(me.host.clone(), |ip| ip.to_string());
    sentinel
        .role()
        .machine()
        .node()
        .managed()
        .show(vec![("group-data-node", stdx::show_host_port(&ip, me.data_port))]);
    fields.push(("group-shard", me.shard().unwrap_or_default().to_string()));
    data.role().node().managed().show(fields);
}
