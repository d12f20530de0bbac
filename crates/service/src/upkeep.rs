//! Reads the state of the data node and the sentinel, and keeps them in step with the roster.

use crate::driver::Event;
use crate::file::Saved;
use crate::formation::{Formation, Input};
use crate::message::{Health, RECORD_SETTINGS, User};
use crate::roles::{self, Roles};
use crate::roster::{Roster, login_name};
use crate::verify::Finding;
use crate::{Options, logins};
use node::Node;
use os::mpsc::Sender;
use os::time::{Duration, Instant};
use runtime::log;
use server::sentinel::SharedMachine;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// The default of `down-after-milliseconds` in sync mode, where a needless failover loses nothing, and otherwise.
const DOWN_AFTER_MS: u64 = 1000;
const ASYNC_DOWN_AFTER_MS: u64 = 5000;
/// The pause before an order is repeated, and how long a group without a record may have the wrong master.
const RETRY: Duration = Duration::from_secs(1);

type At = (String, u16);
/// See [`logins::of_members`].
type Logins = BTreeMap<String, Vec<String>>;

/// What the roles report now.
pub fn health(roles: &Roles, name: &str, has_guests: bool) -> Health {
    let mut health = Health::default();
    if let Some(data) = roles.data.as_ref().map(|data| data.role()) {
        let node = data.node();
        let status = node.status(|section| section == "Replication");
        let text = |field| status.get(field).map(ToString::to_string).unwrap_or_default();
        let number = |field| text(field).parse().unwrap_or(0);
        let shown = |name: &&str| {
            String::from_utf8(
                config::Directive::find(name.as_bytes())?.show(&node.settings().config),
            )
            .ok()
        };
        health = Health {
            run_id: node.run_id().to_owned(),
            is_loading: node.persistence().is_loading(),
            is_master: text("role") == "master",
            is_linked: text("master_link_status") == "up",
            is_sync: text("replication_mode") == "sync",
            is_member: number("sync_member") == 1,
            has_record: node.sync_group_name().is_some(),
            copies: number("sync_copies"),
            min_copies: number("sync_min_copies"),
            keys: Some(node.recent_key_count()),
            digest: data.digest().map(|it| {
                (
                    it.round,
                    it.sum.map_or(Finding::Busy, |(sum, keys)| Finding::Digest { sum, keys }),
                )
            }),
            set_aside: data.set_aside().iter().map(|path| path.display().to_string()).collect(),
            settings: RECORD_SETTINGS.iter().filter_map(shown).collect(),
            offset: number("master_repl_offset"),
            trouble: membership::Trouble::new(
                &text("sync_reason"),
                &text("sync_detail"),
                &text("sync_remedy"),
            ),
            ..health
        };
    }
    let reports =
        roles.sentinel.iter().flat_map(|it| it.role().machine().with_machine(|it| it.reports()));
    if let Some(report) = reports.into_iter().find(|report| report.status.name == name) {
        let (group, sync) = (&report.status, report.sync.as_ref());
        health.is_seated = sync.is_some_and(|sync| sync.is_voter);
        health.has_voted = sync.is_some_and(|sync| sync.copies > 0);
        let is_up = group.s_down.is_none() && group.node.connected && group.node.role == "master";
        health.master = is_up.then(|| (group.addr.host.clone(), group.addr.port));
        if has_guests && is_up {
            let nodes = group.replicas.iter().chain([&group.node]).filter(|node| !node.s_down);
            let peers =
                group.peers.iter().filter(|peer| !peer.s_down).map(|peer| peer.runid.clone());
            health.seen = nodes.map(|node| node.runid.clone()).chain(peers).collect();
        }
    }
    health
}

/// What the roles were last told.
pub struct Upkeep {
    options: Arc<Options>,
    connection: topology::Options,
    events: Sender<Event>,
    members: Logins,
    /// The sentinel's users were made from these, and from whether the group had guests and the logins were in doubt.
    sentinel_users: Option<(Arc<Vec<User>>, Logins, [bool; 2])>,
    sentinel_settings: Vec<Vec<String>>,
    addresses: Option<(Vec<At>, Instant)>,
    /// Since when a group without a record has had the wrong master.
    misled_since: Option<Instant>,
    /// An operator's CONFIG SET that has not been sent yet.
    requested: Option<Vec<String>>,
    last_order: Option<Instant>,
    is_ordering: Arc<AtomicBool>,
}

impl Upkeep {
    pub fn new(
        options: Arc<Options>,
        connection: topology::Options,
        events: Sender<Event>,
    ) -> Upkeep {
        Upkeep {
            options,
            connection,
            events,
            members: BTreeMap::new(),
            sentinel_users: None,
            sentinel_settings: Vec::new(),
            addresses: None,
            misled_since: None,
            requested: None,
            last_order: None,
            is_ordering: Arc::default(),
        }
    }

    /// See [`Request::Set`](crate::message::Request::Set).
    pub fn set(&mut self, name: String, value: String) {
        self.requested = Some(words(["config", "set", &name, &value]));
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
            if !has_guests {
                node.set_own_login(login_name(saved.id).as_bytes(), saved.secret.as_bytes());
            }
        }
        if let Some(router) = &roles.router {
            router.role().set_login(saved.login());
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
        node.set_voters(
            !health.is_seated,
            if roster.has_guests { 0 } else { roster.active().count() },
        );
        // The sentinel would learn a loopback address for this machine's node, and send the replicas there.
        if formation.me().host.is_empty() {
            return;
        }
        let monitored = sentinel.with_machine(|it| it.status()).masters;
        let group = monitored.into_iter().find(|group| group.name == roster.name);
        let master = group.as_ref().map(|group| (&group.addr, group.s_down.is_some()));
        let is_misled = self.is_misled(node, formation, master);
        let guess = || self.first_guess(formation).unwrap_or_else(|| self.own_address(formation));
        let mut commands = Vec::new();
        if group.is_none() || is_misled {
            let (host, port) = guess();
            commands.extend(is_misled.then(|| words(["remove", &roster.name])));
            commands.push(words(["monitor", &roster.name, &host, &port.to_string(), "2"]));
            (self.sentinel_settings, self.addresses) = Default::default();
        }
        let settings = self.sentinel_settings(formation, roster);
        commands.extend(settings.iter().filter(|it| !self.sentinel_settings.contains(it)).cloned());
        self.sentinel_settings = settings;
        command_sentinel(sentinel, &commands);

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
        let is_wrong =
            formation.first_master().filter(|_| formation.hears_all()).is_some_and(|first| {
                let follows =
                    node.role().ask(|role| role.master().map(|at| (at.host.clone(), at.port)));
                follows != (first.id != formation.me().id).then(|| first.data_address())
                    || monitored.is_some_and(|(at, is_down)| {
                        is_down || !at.is(&first.host, first.data_port)
                    })
            });
        self.misled_since = self.misled_since.or(Some(Instant::now())).filter(|_| is_wrong);
        self.misled_since.take_if(|since| since.elapsed() >= RETRY).is_some()
    }

    fn sentinel_settings(&self, formation: &Formation, roster: &Roster) -> Vec<Vec<String>> {
        let (options, saved) = (&self.options, formation.saved());
        let inherited = roster.inherited.filter(|_| !saved.is_sync).unwrap_or_default();
        let down_after = options.down_after_ms.unwrap_or(match inherited.down_after_ms {
            0 if saved.is_sync => DOWN_AFTER_MS,
            0 => ASYNC_DOWN_AFTER_MS,
            ms => ms,
        });
        let quorum = if roster.has_guests && inherited.quorum > 0 { inherited.quorum } else { 2 };
        let [user, password] = roles::login_words(roles::peer_login(options, saved));
        let [peer_user, peer_password] = match &options.sentinel_password {
            Some(password) if roster.has_guests => [String::new(), password.clone()],
            _ if roster.has_guests && options.is_sentinel_open => Default::default(),
            _ if roster.has_guests => roles::login_words(options.admin_login()),
            _ => [user.clone(), password.clone()],
        };
        let announce = options.announce.clone().unwrap_or_default();
        let has_names = !announce.is_empty() && announce.parse::<std::net::IpAddr>().is_err();
        let names = if has_names { "yes" } else { "no" };
        let [down_after, error_grace, quorum] =
            [down_after, options.error_grace_ms.max(down_after), quorum].map(|it| it.to_string());
        let name = &roster.name;
        vec![
            words(["config", "set", "announce-ip", &announce, "announce-hostnames", names]),
            words(["config", "set", "sentinel-user", &peer_user, "sentinel-pass", &peer_password]),
            words(["set", name, "auth-user", &user, "auth-pass", &password]),
            words([
                "set",
                name,
                "down-after-milliseconds",
                &down_after,
                "error-grace",
                &error_grace,
            ]),
            words(["set", name, "quorum", &quorum, "failover-timeout", "10000"]),
        ]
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
        if is_early || self.is_ordering.load(SeqCst) {
            return;
        }
        let rotation =
            roster.rotation.as_ref().filter(|it| !it.is_done && it.until <= crate::unix_ms());
        let (command, done) = if is_misled {
            let (host, port) = self
                .first_guess(formation)
                .map_or(("no".into(), "one".into()), |it| (it.0, it.1.to_string()));
            (words(["replicaof", &host, &port]), None)
        } else if let Some(command) = self.requested.take() {
            (command, None)
        } else if !health.is_serving() || roster.has_guests {
            return;
        } else if let Some(rotation) = rotation {
            let Some(user) = node.access().find(rotation.user.as_bytes()).map(|it| it.rules())
            else {
                let _ = self.events.send(Event::Input(Input::Retired(rotation.serial)));
                return;
            };
            let has = |hash: &String| user.passwords().contains(hash);
            let old = rotation
                .old
                .iter()
                .filter(|old| has(old) && has(&rotation.new) && **old != rotation.new);
            let mut command = words(["acl", "setuser", &rotation.user]);
            command.extend(old.map(|hash| format!("!{hash}")));
            (command, Some(Input::Retired(rotation.serial)))
        } else if users_stamp(node).is_empty() {
            // Until the users are stored, a master that restarts with another password would impose that.
            (words(["acl", "setuser", "default"]), None)
        } else {
            return;
        };
        self.send(saved.login(), command, done);
    }

    /// Runs a command on this machine's data node, in the background. After a failure the next step finds it due again.
    fn send(&mut self, login: topology::Login, command: Vec<String>, done: Option<Input>) {
        self.is_ordering.store(true, SeqCst);
        self.last_order = Some(Instant::now());
        let connection = topology::Options {
            login: Some(login),
            source: None,
            timeout: 5 * RETRY,
            ..self.connection.clone()
        };
        let at = self.options.local(self.options.data_port);
        let (events, is_ordering) = (self.events.clone(), Arc::clone(&self.is_ordering));
        let spawned = runtime::spawn("order", move || {
            match connection.log_in(&at).and_then(|mut client| client.call_ok(&command)) {
                Ok(_) => done.into_iter().for_each(|input| _ = events.send(Event::Input(input))),
                Err(error) => {
                    log::notice(&format!("The data node refuses {} for now: {error}", command[0]))
                }
            }
            is_ordering.store(false, SeqCst);
        });
        self.is_ordering.fetch_and(spawned.is_ok(), SeqCst);
    }
}

/// Orders the copies of the group's users. Empty until they are stored.
pub fn users_stamp(node: &Node) -> Vec<u64> {
    let stamp = node.group_settings().stamp();
    if stamp == [0; 3] { Vec::new() } else { stamp.into() }
}

fn words<const N: usize>(words: [&str; N]) -> Vec<String> {
    words.map(String::from).into()
}

/// Runs subcommands of SENTINEL in one step, so that no connection is opened between them.
fn command_sentinel(sentinel: &SharedMachine, commands: &[Vec<String>]) {
    if commands.is_empty() {
        return;
    }
    let replies = sentinel.act(|machine, now| {
        let run = |command: &Vec<String>| {
            let argv: Vec<&[u8]> = ["sentinel"]
                .into_iter()
                .chain(command.iter().map(String::as_str))
                .map(str::as_bytes)
                .collect();
            let mut reply = resp::Reply::new(resp::Protocol::Resp2);
            let _ = machine.command(now, &argv, &mut reply);
            reply.into_bytes()
        };
        commands.iter().map(run).collect::<Vec<_>>()
    });
    for error in replies.iter().filter_map(|reply| reply.strip_prefix(b"-")) {
        log::warning(&format!(
            "The sentinel refuses a setting: {}",
            String::from_utf8_lossy(error).trim_end()
        ));
    }
}
