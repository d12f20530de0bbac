//! Keeps the data node and the sentinel in step with the roster.

use super::action::{Action, At, Command, SentinelAction};
use super::readings::{Monitored, Options, Readings};
use crate::formation::Formation;
use crate::view::balance;
use crate::wire::{Health, MACHINES_MAX, Machine, Report, Roster, Standby};
use stdx::MonoMs;

/// The default of `down-after-milliseconds` in sync mode, where a needless failover loses nothing, and otherwise.
pub const DOWN_AFTER_MS: u64 = 1000;

pub(super) const ASYNC_DOWN_AFTER_MS: u64 = 5000;

/// The pause before a command is repeated, and how long a group without a record may have the wrong master.
const RETRY_MS: u64 = 1000;

/// What the roles were last told.
#[derive(Default)]
pub struct Upkeep {
    options: Options,
    addresses: Option<(Vec<At>, MonoMs)>,
    /// Since when a group without a record has had the wrong master.
    misled_since: Option<MonoMs>,
    /// An operator's command that has not been run yet.
    requested: Option<Command>,
    last_command: Option<MonoMs>,
}

impl Upkeep {
    /// For roles that have not started.
    pub fn new(options: Options) -> Upkeep {
        Upkeep { options, ..Upkeep::default() }
    }

    /// Takes an operator's `group set`.
    pub fn set(&mut self, name: String, value: String) {
        self.requested = Some(Command::Set(name, value));
    }

    /// Where the machine's own data node is for the others.
    fn own_address(&self, formation: &Formation) -> At {
        let (host, port) = formation.me().data_address();
        (if host.is_empty() { self.options.local_host.clone() } else { host }, port)
    }

    /// The node that the roles begin with as their master; `None` for this machine's. The sentinels correct a wrong guess.
    pub fn first_guess(&self, formation: &Formation) -> Option<At> {
        let (saved, own) = (formation.saved(), self.own_address(formation));
        if let Some(first) = formation.first_master() {
            return (first.id != saved.id).then(|| first.data_address());
        }
        let others =
            formation.machines().into_iter().filter(|it| it.id != saved.id && !it.host.is_empty());
        let mut known = saved.master.clone().into_iter().chain(others.map(|it| it.data_address()));
        match saved.master.as_ref() == Some(&own) && saved.has_served {
            true => None,
            // An empty master could found a second group. Following its own address, a node just waits.
            false => known.find(|at| *at != own).or((!saved.has_served).then_some(own)),
        }
    }

    /// Adds what is due for a member whose roles run.
    pub fn step(
        &mut self,
        local: &Readings,
        monitored: Option<&Monitored>,
        formation: &Formation,
        out: &mut Vec<Action>,
    ) {
        let is_running = local.has_data_node && local.has_sentinel && !local.lacks_master;
        let Some(roster) = formation.saved().roster.as_ref().filter(|_| is_running) else { return };
        let (health, mut is_misled) = (formation.health(), false);
        out.push(Action::SetAutoTimeout(self.has_auto_timeout(formation)));
        if roster.sharding.is_some() {
            // Any node of the cluster may vote.
            out.push(Action::SetVoters { awaits_seat: false, count: 0 });
        } else {
            out.push(Action::SetSite {
                has_other: formation.has_other_site(),
                is_switch_target: formation.is_switch_target(),
                keeps_up: health.standby.is_some_and(Standby::keeps_up),
            });
            out.push(Action::SetVoters {
                awaits_seat: health.awaits_seat(),
                count: if roster.has_guests { 0 } else { formation.neighbours().len() },
            });
            // The sentinel would learn a loopback address for this machine's node, and send the replicas there.
            if formation.me().host.is_empty() && roster.active().count() > 1 {
                return;
            }
            is_misled = self.is_misled(local, monitored, formation);
            let actions = [
                self.readdress(monitored, formation, roster),
                Some(self.monitor(monitored.is_none() || is_misled, formation, roster)),
                self.introduce(local.now, monitored, formation, roster),
            ];
            out.extend(actions.into_iter().flatten().map(Action::Sentinel));
        }
        if !(local.is_stopping || local.is_running_command || health.is_loading)
            && let Some(command) = self.command(local, formation, roster, is_misled)
        {
            self.last_command = Some(local.now);
            out.push(Action::Run(command));
        }
    }

    /// Whether a group without a record waits for a first master that has moved or was replaced.
    fn is_misled(
        &mut self,
        local: &Readings,
        monitored: Option<&Monitored>,
        formation: &Formation,
    ) -> bool {
        let is_elected = formation.saved().roster.as_ref().is_some_and(|it| it.cutover.is_some());
        let is_known =
            |first: &&Machine| !first.host.is_empty() && (is_elected || formation.hears_all());
        let is_wrong = formation.first_master().filter(is_known).is_some_and(|first| {
            local.follows != (first.id != formation.me().id).then(|| first.data_address())
                || monitored.is_some_and(|it| it.is_down || !it.is(first))
        });
        self.misled_since = self.misled_since.or(Some(local.now)).filter(|_| is_wrong);
        self.misled_since.take_if(|since| local.now.since(*since) >= RETRY_MS).is_some()
    }

    /// A machine that was alone learns its address from the second one.
    fn readdress(
        &self,
        monitored: Option<&Monitored>,
        formation: &Formation,
        roster: &Roster,
    ) -> Option<SentinelAction> {
        let (own, loopback) = (self.own_address(formation), &self.options.local_host);
        let was_alone =
            roster.alone_since.is_some() && !self.options.is_bound && own.0 != *loopback;
        (was_alone && monitored?.master == (loopback.clone(), own.1))
            .then_some(SentinelAction::Readdress(own))
    }

    fn has_auto_timeout(&self, formation: &Formation) -> bool {
        formation.saved().is_sync && self.options.down_after_ms.is_none()
    }

    fn monitor(
        &mut self,
        starts_over: bool,
        formation: &Formation,
        roster: &Roster,
    ) -> SentinelAction {
        self.addresses.take_if(|_| starts_over);
        let guess = || self.first_guess(formation).unwrap_or_else(|| self.own_address(formation));
        let is_sync = formation.saved().is_sync;
        let inherited = roster.inherited.filter(|_| !is_sync).unwrap_or_default();
        let down_after_ms = self.options.down_after_ms.unwrap_or(match inherited.down_after_ms {
            0 if is_sync => DOWN_AFTER_MS,
            0 => ASYNC_DOWN_AFTER_MS,
            ms => ms,
        });
        let quorum = match formation.health() {
            _ if roster.has_guests && inherited.quorum > 0 => inherited.quorum,
            // Without a record, a failover could promote a node that lacks the data.
            _ if roster.awaits_origin() => MACHINES_MAX as u64 + 1,
            Health { voters: 1, is_seated: true, .. } => 1,
            _ => 2,
        };
        let addresses = |it: &Machine| match it.id == formation.me().id {
            true => (self.own_address(formation), None),
            false => (it.data_address(), Some((it.host.clone(), it.sentinel_port))),
        };
        SentinelAction::Monitor {
            master: starts_over.then(guess),
            down_after_ms,
            quorum,
            machines: formation.machines().into_iter().map(addresses).collect(),
            has_auto_timeout: self.has_auto_timeout(formation),
            needs_consent: !roster.has_guests,
            distant: (formation.machines().into_iter())
                .filter(|it| it.site != formation.me().site)
                .flat_map(|it| [it.data_address(), (it.host.clone(), it.sentinel_port)])
                .collect(),
        }
    }

    /// Tells the sentinel where the machines are, when that changes and while something is missing.
    fn introduce(
        &mut self,
        now: MonoMs,
        monitored: Option<&Monitored>,
        formation: &Formation,
        roster: &Roster,
    ) -> Option<SentinelAction> {
        let (machines, health) = (formation.machines(), formation.health());
        let others =
            || machines.iter().filter(|it| it.id != formation.me().id && !it.host.is_empty());
        let nodes: Vec<At> =
            others().map(|it| it.data_address()).chain([self.own_address(formation)]).collect();
        let is_whole = (health.is_copy() || (health.standby.is_some() && health.is_linked))
            && health.master.is_some()
            && !monitored.is_some_and(|it| it.misses_others);
        if self
            .addresses
            .as_ref()
            .is_some_and(|(told, at)| *told == nodes && (is_whole || now.since(*at) < RETRY_MS))
        {
            return None;
        }
        self.addresses = Some((nodes.clone(), now));
        // While there is no master, the sentinel looks for the record's members at their old addresses too.
        let is_complete = !roster.has_guests && (health.master.is_some() || !roster.is_established);
        let sentinels =
            is_complete.then(|| others().map(|it| (it.host.clone(), it.sentinel_port)).collect());
        Some(SentinelAction::Introduce { nodes, sentinels })
    }

    fn command(
        &mut self,
        local: &Readings,
        formation: &Formation,
        roster: &Roster,
        is_misled: bool,
    ) -> Option<Command> {
        let health = formation.health();
        let is_root = |report: &Report| {
            report.lead.as_ref().is_some_and(|it| balance::contains(&it.slots, 0))
        };
        let changes_users = health.is_serving()
            && health.shards.as_deref().is_none_or(is_root)
            && !roster.has_guests;
        if is_misled {
            Some(Command::Follow(self.first_guess(formation)))
        } else if self.requested.is_some() {
            self.requested.take()
        } else if !changes_users
            || self.last_command.is_some_and(|at| local.now.since(at) < RETRY_MS)
        {
            None
        } else if formation.saved().owes_sync && !health.is_sync {
            Some(Command::Set("replication-mode".into(), "sync".into()))
        } else if let Some(due) =
            roster.rotation.as_ref().filter(|it| !it.is_done && it.until <= local.unix_ms)
        {
            Some(Command::Retire(due.clone()))
        } else {
            // Until the users are stored, a master that restarts with another password would impose that.
            (!local.has_stored_users && roster.sharding.is_none()).then_some(Command::StoreUsers)
        }
    }
}
