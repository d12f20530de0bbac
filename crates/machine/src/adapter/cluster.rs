//! A machine with shards: its data node is a node of a sync cluster, and its sentinel only carries the cards.

mod bus;
mod ports;
mod report;

use super::Adapter;
use crate::Options;
use crate::file::{NODES_FILE, REJOIN};
use crate::roles::Roles;
use bus::{BusLogins, bus_name, listing, new_shard};
use cluster::FailoverKind;
use config::{ClusterEndpointType, Config};
use group::controller::{Action, ClusterAction, Standing};
use group::formation::Formation;
use group::view::balance;
use group::wire::{
    Action as Planned, Databases, Health, Machine, Order, PORT_FIELD, Place, Saved, show_id,
};
use membership::Slots;
use node::Node;
use report::Reporter;
use runtime::log;
use server::bus::Managed;
use std::net::IpAddr;
use std::sync::Arc;
use stdx::plural;
use stdx::{MonoMs, show_host_port};

pub struct Cluster {
    options: Arc<Options>,
    databases: Databases,
    logins: Arc<BusLogins>,
    reporter: Reporter,
    ports: ports::Ports,
}

impl Cluster {
    pub fn new(options: Arc<Options>, databases: Databases) -> Cluster {
        Cluster {
            options,
            reporter: Reporter::new(databases.clone()),
            databases,
            logins: Arc::default(),
            ports: Default::default(),
        }
    }

    /// Returns a line for the log.
    fn take(&mut self, node: &Node, action: &Planned) -> Result<String, String> {
        let shard = || node.slots.call_cluster(|machine, _| machine.my_shard());
        let (before, line) = (shard(), self.carry_out(node, action));
        if shard() != before {
            // A router asks for the shard once per connection, and would look for its sessions in the old one.
            node.clients.close_routers();
        }
        line
    }

    fn carry_out(&mut self, node: &Node, action: &Planned) -> Result<String, String> {
        let start_shard = |number| {
            node.slots.call_cluster(|machine, now| machine.start_shard(now, new_shard(number)))?;
            // Its routers' sessions belong to the shard that it has left.
            node.routed.replay.forget(node);
            Ok::<_, String>(())
        };
        match action {
            Planned::Open(number) => {
                start_shard(*number).map(|()| format!("This machine opens shard {number}"))
            }
            Planned::Join(shard, master) => node.slots.call_cluster(|machine, now| {
                if machine.shard_of(&bus_name(*master)) != Some(bus_name(shard.0)) {
                    return Err(format!("the bus does not know the shard of {}", show_id(*master)));
                }
                machine
                    .replicate(now, &bus_name(*master), true)
                    .map(|()| format!("This machine joins shard {shard}"))
            }),
            Planned::Seed => obey(node, &Order::Adopt(Slots(vec![(0, cluster::SLOTS - 1)])))
                .map(|()| "This shard takes all slots".into()),
            Planned::Import(slots) => {
                let id = bus_name(server::data::random_seed());
                let set = slots.0.iter().flat_map(|(from, to)| *from..=*to).collect();
                node.slots.call_cluster(|machine, now| machine.begin_import(now, id, &set))?;
                self.reporter.import = Some(id);
                Ok(format!("Importing {}", plural(balance::count(slots), "slot")))
            }
            Planned::Promote => obey(node, &Order::Promote)
                .map(|()| "Taking over from a master that leaves this shard".into()),
            Planned::Release | Planned::Abandon => {
                start_shard(0).map(|()| "This machine leaves its shard, and is a spare".into())
            }
            Planned::Replace | Planned::Remove | Planned::Finish(_) => {
                Err("the planner takes it".into())
            }
        }
    }
}

/// Passes an order to this machine's node.
fn obey(node: &Node, order: &Order) -> Result<(), String> {
    match order {
        Order::Promote => {
            node.slots.call_cluster(|machine, now| machine.failover(now, FailoverKind::Agreed))
        }
        Order::AcceptLoss => Ok(node.ha().accept_loss()?),
        Order::Adopt(slots) => {
            node.routed.replay.prepare_ring(node);
            node.slots.call_cluster(|machine, now| machine.take_free_slots(now, slots))
        }
    }
}

impl Adapter for Cluster {
    /// Refuses a shard's machine that has lost [`NODES_FILE`]. It would return as a spare under its old name, and its replicas would
    /// follow it out of the shard.
    fn place(&self, saved: &Saved) -> Result<Option<Place>, String> {
        let entry = saved.roster.as_ref().and_then(|roster| roster.machines.get(&saved.id));
        let (last, path) = (
            entry.and_then(|it| it.place.clone()).unwrap_or_default(),
            self.options.dir().join(NODES_FILE),
        );
        if let Some(shard) = last.shard
            && !os::fs::metadata(&path).is_ok_and(|file| file.len() > 0)
        {
            let path = path.display();
            return Err(format!(
                "{path} is missing or empty, but this machine is in shard {shard}. {REJOIN}"
            ));
        }
        let zone = self.options.config.availability_zone.to_str().into_owned();
        Ok(self.options.bus_port().map(|bus_port| Place {
            zone,
            host: self.options.physical_host.clone(),
            bus_port,
            ..last
        }))
    }

    fn console_port(&self) -> u16 {
        self.options.data_port
    }

    fn configure_data(&self, saved: &Saved, config: &mut Config) -> Option<Managed> {
        let (options, spread) = (&self.options, self.databases.spread.clone());
        (config.cluster_enabled, config.tls_cluster, config.replicaof) =
            (true, options.has_tls(), None);
        (config.cluster_require_full_coverage, config.cluster_allow_replica_migration) =
            (false, false);
        config.cluster_config_file = NODES_FILE.into();
        config.cluster_databases = spread.last().map_or(1, |last| u32::from(*last) + 1);
        config.cluster_node_timeout =
            options.down_after_ms.unwrap_or(group::controller::DOWN_AFTER_MS);
        // A switchover finds its replica by the address on the bus.
        config.replica_announce_ip = "".into();
        match options.host() {
            Some(host) if host.parse::<IpAddr>().is_ok() => {
                config.cluster_announce_ip = host.into()
            }
            Some(host) => {
                config.cluster_announce_hostname = host.into();
                config.cluster_preferred_endpoint_type = ClusterEndpointType::Hostname;
            }
            None => {}
        }
        self.logins.update(saved);
        Some(Managed {
            id: bus_name(saved.id),
            shard: new_shard(0),
            spread_text: stdx::show_spread(&spread),
            spread,
            error_grace_ms: options.error_grace_ms,
            members: self.logins.clone(),
        })
    }

    fn configure_router(&self, router: &mut router::Options) {
        let seed = self.options.local(self.options.data_port);
        (router.sentinel, router.cluster) = (Vec::new(), vec![(seed.host, seed.port)]);
        (router.databases, router.spread) =
            (self.databases.count, Some(self.databases.spread.clone()));
    }

    fn observe(
        &mut self,
        now: MonoMs,
        roles: &Roles,
        formation: &Formation,
        health: &mut Health,
    ) -> Option<Standing> {
        let (me, mut others) = (formation.me(), formation.machines());
        others.retain(|it| it.id != me.id && it.shard().is_some() && it.shard() == me.shard());
        self.ports.watch(&others, self.options.source());
        let silent_ms =
            roles.node()?.base.settings().config.cluster_node_timeout + crate::observe::SILENT_MS;
        health.vitals.silent_ports = self.ports.silent(now, silent_ms);
        Some(self.reporter.observe(now, roles.node()?, formation, health))
    }

    /// The sentinel also leads tools to the data node.
    fn show(&self, roles: &Roles, me: &Machine, fields: Vec<(&'static str, String)>) {
        let Some((node, sentinel)) = roles.node().zip(roles.sentinel()) else { return };
        let ip = me
            .place
            .as_ref()
            .and_then(|place| place.ip)
            .map_or(me.host.clone(), |ip| ip.to_string());
        let with = |name, value| [&fields[..], &[(name, value)]].concat();
        sentinel
            .node()
            .slots
            .shard_group
            .show(with("group-data-node", show_host_port(&ip, me.data_port)));
        let mut own = with("group-shard", me.shard().unwrap_or_default().to_string());
        own.push((PORT_FIELD, me.sentinel_port.to_string()));
        own.push((topology::spread::COUNT_FIELD, self.databases.count.to_string()));
        own.extend(
            me.zone()
                .or(self.options.physical_host.as_deref())
                .map(|zone| ("group-zone", topology::printable(zone))),
        );
        node.slots.shard_group.show(own);
    }

    fn perform(&mut self, roles: &Roles, saved: &Saved, action: &Action) -> bool {
        let (Some(node), Some(roster), Action::Cluster(action)) =
            (roles.node(), &saved.roster, action)
        else {
            return false;
        };
        let asked_at = node.base.now().unix().0.unsigned_abs();
        match action {
            ClusterAction::FollowRoster => {
                self.logins.update(saved);
                let listing = listing(roster);
                if node.slots.drive_cluster(|machine, now| machine.follow_roster(now, &listing)) {
                    node.slots.call_cluster(|_, _| ());
                }
                true
            }
            ClusterAction::Take(step) => self
                .take(node, step)
                .map(|done| log::notice(&done))
                .inspect_err(|why| {
                    log::write(log::VERBOSE, &format!("A planned step has to wait: {why}"))
                })
                .is_ok(),
            ClusterAction::TakeOver => node
                .slots.call_cluster(|machine, now| machine.failover(now, FailoverKind::Force))
                .inspect(|()| {
                    log::warning("Taking over, because no replica reaches the master's data port.")
                })
                .is_ok(),
            ClusterAction::Relieve => node
                .slots.call_cluster(|machine, now| machine.failover(now, FailoverKind::Agreed))
                .inspect(|()| log::warning("Taking over, because the master's disk is slow."))
                .is_ok(),
            ClusterAction::Obey(order) => obey(node, order).inspect(|()| if let Order::Adopt(slots) = order {
    let advice = group::verdict::restore_advice(slots, asked_at);
    log::warning(&format!("This shard takes over the slots of a lost shard, without their keys. {advice}"));
})
                .inspect_err(|why| log::warning(&format!("An operator's order was refused: {why}")))
                .is_ok(),
        }
    }
}
