//! Keeps the data node and the sentinel in step with the roster.

use crate::driver::Event;
use crate::orders::{Order, Orders};
use crate::roles::{self, Roles};
use crate::{Options, logins};
use group::formation::{Formation, Input};
use group::wire::{
    Health, MACHINES_MAX, Machine, Request, Roster, Rotation, Saved, User, login_name,
};
use node::Node;
use os::mpsc::Sender;
use os::time::{Duration, Instant};
use runtime::log;
use sentinel::GroupSettings;
use server::sentinel::SharedMachine;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The default of `down-after-milliseconds` in sync mode, where a needless failover loses nothing, and otherwise.
pub const DOWN_AFTER_MS: u64 = 1000;
const ASYNC_DOWN_AFTER_MS: u64 = 5000;
const FAILOVER_TIMEOUT_MS: u64 = 10_000;
/// The pause before an order is repeated, and how long a group without a record may have the wrong master.
const RETRY: Duration = Duration::from_secs(1);

type At = (String, u16);
/// See [`logins::of_members`].
type Logins = BTreeMap<String, Vec<String>>;

/// What the roles were last told.
pub struct Upkeep {
    options: Arc<Options>,
    orders: Orders,
    events: Sender<Event>,
    members: Logins,
    /// The sentinel's users were made from these, and from whether the group had guests and the logins were in doubt.
    sentinel_users: Option<(Arc<Vec<User>>, Logins, [bool; 2])>,
    sentinel_settings: Option<GroupSettings>,
    addresses: Option<(Vec<At>, Instant)>,
    /// Since when a group without a record has had the wrong master.
    misled_since: Option<Instant>,
    /// An operator's CONFIG SET that has not been sent yet.
    requested: Option<Order>,
    last_order: Option<Instant>,
}

impl Upkeep {
    pub fn new(
        options: Arc<Options>,
        connection: topology::Options,
        events: Sender<Event>,
    ) -> Upkeep {
        Upkeep {
            orders: Orders::new(options.local(options.data_port), connection, events.clone()),
            options,
            events,
            members: BTreeMap::new(),
            sentinel_users: None,
            sentinel_settings: None,
            addresses: None,
            misled_since: None,
            requested: None,
            last_order: None,
        }
    }

    /// See [`Request::Set`](Request::Set).
    pub fn set(&mut self, name: String, value: String) {
        self.requested = Some(Order::Set { name, value });
    }

    /// Where the machine's own data node is for the others.
    fn own_address(&self, formation: &Formation) -> At {
        let (host, port) = formation.me().data_address();
        (if host.is_empty() { self.options.local(port).host } else { host }, port)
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

    /// Installs the logins of the machines, and on the sentinel those of the group's users.
    pub fn set_logins(
        &mut self,
        roles: &Roles,
        saved: &Saved,
        users: Arc<Vec<User>>,
        is_doubted: bool,
    ) {
        let roster = saved.roster.as_ref();
        let has_guests = roster.is_some_and(|roster| roster.has_guests);
        let members = logins::of_members(roster);
        if let Some(data) = roles.data.as_ref().filter(|_| members != self.members) {
            data.role().node().set_member_logins(&members);
            self.members.clone_from(&members);
        }
        if let Some(node) = roles.data.as_ref().map(|data| data.role().node()) {
            node.group_settings().set_moving_in(has_guests);
            if !has_guests && !roster.is_some_and(Roster::follows_source) {
                node.set_own_login(login_name(saved.id).as_bytes(), saved.secret.as_bytes());
            }
        }
        if let Some(router) = &roles.router {
            router.role().set_login(crate::file::login(saved));
            router.role().set_moving_in(has_guests);
        }
        let sources = (users, members, [has_guests, is_doubted]);
        let is_new = self.sentinel_users.as_ref() != Some(&sources);
        if let Some(sentinel) = roles.sentinel.as_ref().filter(|_| is_new) {
            let text = logins::lines(&self.options, &sources.0, roster, is_doubted);
            let node = sentinel.role().machine().node();
            node.set_member_logins(&sources.1);
            if let Err(why) = node.load_users(text.as_bytes()) {
                log::warning(&format!("Cannot update the users of the Sentinel port: {why}"));
            }
            self.sentinel_users = Some(sources);
        }
    }

    /// Does what is due for a member whose roles run.
    pub fn step(&mut self, roles: &Roles, formation: &Formation, health: &Health) {
        let Some(((data, sentinel), roster)) =
            roles.data.as_ref().zip(roles.sentinel.as_ref()).zip(formation.saved().roster.as_ref())
        else {
            return;
        };
        let (node, sentinel) = (data.role().node(), sentinel.role().machine());
        if roster.sharding.is_some() {
            // Any node of the cluster may vote, and only the root shard changes users.
            node.ha().set_voters(false, 0);
            let lead = health.shards.as_ref().and_then(|it| it.lead.as_ref());
            let is_root = lead.is_some_and(|it| group::view::balance::contains(&it.slots, 0));
            if !roles.is_stopping && (is_root || self.requested.is_some()) {
                self.order_data_node(node, formation, roster, health, false);
            }
            return;
        }
        // A machine with 0.2.0 counts only with a vote. Without the count, a second one gets that.
        let seats_all = !roster.can_renew() && (1..=2).contains(&health.voters);
        node.ha().set_voters(
            health.awaits_seat(),
            if roster.has_guests || seats_all { 0 } else { roster.active().count() },
        );
        // The sentinel would learn a loopback address for this machine's node, and send the replicas there.
        if formation.me().host.is_empty() && roster.active().count() > 1 {
            return;
        }
        let monitored = sentinel.with_machine(|it| it.status()).masters;
        let group = monitored.into_iter().find(|group| group.name == roster.name);
        let master = group.as_ref().map(|group| (&group.addr, group.s_down.is_some()));
        let ((host, port), local) = (self.own_address(formation), self.options.local(0).host);
        let was_alone =
            roster.alone_since.is_some() && self.options.source().is_none() && host != local;
        if was_alone && master.is_some_and(|(at, _)| at.host == local && at.port == port) {
            sentinel.act(|it, now| it.readdress_master(now, &roster.name, &host, port));
        }
        let is_misled = self.is_misled(node, formation, master);
        let guess = || self.first_guess(formation).unwrap_or_else(|| self.own_address(formation));
        let master = (group.is_none() || is_misled).then(guess);
        self.addresses.take_if(|_| master.is_some());
        let settings = self.sentinel_settings(formation, roster);
        let before = self.sentinel_settings.as_ref();
        if master.is_some() || before != Some(&settings) {
            sentinel.act(|it, now| it.manage(now, &roster.name, master, before, &settings));
            self.sentinel_settings = Some(settings);
        }

        let has_down = group.is_some_and(|group| {
            group.replicas.iter().any(|it| it.s_down) || group.peers.iter().any(|it| it.s_down)
        });
        self.introduce(sentinel, formation, roster, health, has_down);
        if !roles.is_stopping && !health.is_loading {
            self.order_data_node(node, formation, roster, health, is_misled);
        }
    }

    /// Whether a group without a record waits for a first master that has moved or was replaced. `monitored` is the sentinel's master,
    /// and whether that seems down, as a new node at the old one's address does.
    fn is_misled(
        &mut self,
        node: &Node,
        formation: &Formation,
        monitored: Option<(&sentinel::Addr, bool)>,
    ) -> bool {
        let is_elected = formation.saved().roster.as_ref().is_some_and(|it| it.cutover.is_some());
        let is_known =
            |first: &&Machine| !first.host.is_empty() && (is_elected || formation.hears_all());
        let is_wrong = formation.first_master().filter(is_known).is_some_and(|first| {
            let follows =
                node.role().ask(|role| role.master().map(|at| (at.host.clone(), at.port)));
            follows != (first.id != formation.me().id).then(|| first.data_address())
                || monitored
                    .is_some_and(|(at, is_down)| is_down || !at.is(&first.host, first.data_port))
        });
        self.misled_since = self.misled_since.or(Some(Instant::now())).filter(|_| is_wrong);
        self.misled_since.take_if(|since| since.elapsed() >= RETRY).is_some()
    }

    fn sentinel_settings(&self, formation: &Formation, roster: &Roster) -> GroupSettings {
        let (options, saved) = (&self.options, formation.saved());
        let inherited = roster.inherited.filter(|_| !saved.is_sync).unwrap_or_default();
        let down_after = options.down_after_ms.unwrap_or(match inherited.down_after_ms {
            0 if saved.is_sync => DOWN_AFTER_MS,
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
        let login = roles::login_words(roles::peer_login(options, saved));
        let peer_login = match &options.sentinel_password {
            Some(password) if roster.has_guests => [String::new(), password.clone()],
            _ if roster.has_guests && options.is_sentinel_open => Default::default(),
            _ if roster.has_guests => roles::login_words(options.admin_login()),
            _ => login.clone(),
        };
        GroupSettings {
            announce: options.announce.clone(),
            login,
            peer_login,
            down_after_ms: down_after,
            error_grace_ms: options.error_grace_ms.max(down_after),
            failover_timeout_ms: FAILOVER_TIMEOUT_MS,
            quorum,
        }
    }

    /// Tells the sentinel where the machines are, when that changes and while something is missing.
    fn introduce(
        &mut self,
        sentinel: &SharedMachine,
        formation: &Formation,
        roster: &Roster,
        health: &Health,
        has_down: bool,
    ) {
        let machines = formation.machines();
        let others =
            || machines.iter().filter(|it| it.id != formation.me().id && !it.host.is_empty());
        let nodes: Vec<At> =
            others().map(|it| it.data_address()).chain([self.own_address(formation)]).collect();
        let is_whole = health.is_copy() && health.master.is_some() && !has_down;
        let is_told =
            |(told, at): &(Vec<At>, Instant)| *told == nodes && (is_whole || at.elapsed() < RETRY);
        if self.addresses.as_ref().is_some_and(is_told) {
            return;
        }
        let sentinels: Vec<At> = others().map(|it| (it.host.clone(), it.sentinel_port)).collect();
        // While there is no master, the sentinel looks for the record's members at their old addresses too.
        let is_complete = !roster.has_guests && (health.master.is_some() || !roster.is_established);
        let sentinels = is_complete.then_some(&sentinels[..]);
        sentinel.act(|machine, now| machine.follow_roster(now, &roster.name, &nodes, sentinels));
        self.addresses = Some((nodes, Instant::now()));
    }

    fn order_data_node(
        &mut self,
        node: &Node,
        formation: &Formation,
        roster: &Roster,
        health: &Health,
        is_misled: bool,
    ) {
        let saved = formation.saved();
        let is_early = self.last_order.is_some_and(|at| at.elapsed() < RETRY)
            && self.requested.is_none()
            && !is_misled;
        if is_early || self.orders.is_busy() {
            return;
        }
        let rotation =
            roster.rotation.as_ref().filter(|it| !it.is_done && it.until <= crate::unix_ms());
        let (order, done) = if is_misled {
            (Order::Follow(self.first_guess(formation)), None)
        } else if let Some(order) = self.requested.take() {
            (order, None)
        } else if !health.is_serving() || roster.has_guests {
            return;
        } else if let Some(rotation) = rotation {
            let Some(user) = node.access().find(rotation.user.as_bytes()).map(|it| it.rules())
            else {
                let _ = self.events.send(Event::Input(Input::Request(Request::Rotate(Rotation {
                    is_done: true,
                    ..rotation.clone()
                }))));
                return;
            };
            let has = |hash: &String| user.passwords().contains(hash);
            let old = rotation
                .old
                .iter()
                .filter(|old| has(old) && has(&rotation.new) && **old != rotation.new);
            let order = Order::RemovePasswords {
                user: rotation.user.clone(),
                hashes: old.cloned().collect(),
            };
            (
                order,
                Some(Input::Request(Request::Rotate(Rotation {
                    is_done: true,
                    ..rotation.clone()
                }))),
            )
        } else if users_stamp(node).is_empty() && roster.sharding.is_none() {
            // Until the users are stored, a master that restarts with another password would impose that.
            (Order::StoreUsers, None)
        } else {
            return;
        };
        self.last_order = Some(Instant::now());
        self.orders.send(crate::file::login(saved), order, done);
    }
}

/// Orders the copies of the group's users. Empty until they are stored.
pub fn users_stamp(node: &Node) -> Vec<u64> {
    let stamp = node.group_settings().stamp();
    if stamp == [0; 3] { Vec::new() } else { stamp.into() }
}
