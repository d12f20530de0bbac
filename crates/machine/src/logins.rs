//! The users of the Sentinel port: the group's own, with the rights that fit there, and the machines.
//!
//! A user who may change users may do everything. Any other may only find the master.
//!
//! A machine that cannot know whether a login has been revoked lets it change nothing.

use crate::roles::Roles;
use crate::{Options, hash};
use group::wire::PASSWORD_USER;
use group::wire::{Machine, Roster, Rotation, Saved, User, login_name};
use node::ProofScope;
use runtime::log;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

const ALL: &str = "~* &* +@all";
const LOOKUPS: &str = "&* +@connection -@dangerous +info +role +subscribe +psubscribe +unsubscribe +punsubscribe \
     +sentinel|masters +sentinel|master +sentinel|replicas +sentinel|slaves +sentinel|sentinels +sentinel|myid \
     +sentinel|get-master-addr-by-name +sentinel|primaries +sentinel|primary +sentinel|get-primary-addr-by-name \
     +sentinel|ckquorum +sentinel|history";
/// What the sentinels of a group that is moving in, and their operator, need beyond that.
const VOTES: &str = "+publish +sentinel|is-master-down-by-addr +sentinel|is-primary-down-by-addr +sentinel|failover";

/// The users of a data node that can log in.
pub fn of_node(node: &node::Node) -> Vec<User> {
    let access = &node.access;
    let user = |name: Vec<u8>| {
        let cell = access.find(&name)?;
        let rules = Some(cell.rules()).filter(|rules| rules.is_enabled())?;
        Some(User {
            name: String::from_utf8(name).ok()?,
            hashes: rules.passwords().to_vec(),
            is_open: rules.needs_no_password(),
            is_admin: cell.is_admin(),
        })
    };
    access.all().into_iter().filter_map(|(name, _)| user(name)).collect()
}

/// The one user of a machine that has no data node yet.
pub fn configured(options: &Options) -> Vec<User> {
    vec![User {
        name: options.admin_user.clone(),
        hashes: options.password.iter().map(|password| hash(password.as_bytes())).collect(),
        is_open: options.password.is_none(),
        is_admin: true,
    }]
}

/// Whether this machine has a password, but the group gives all rights without one.
fn ignores_password(options: &Options, users: &[User]) -> bool {
    options.password.is_some() && users.iter().any(User::is_open_default)
}

/// The active machines' names and hashes.
pub fn of_members(roster: Option<&Roster>) -> BTreeMap<String, Vec<String>> {
    of_machines(roster.into_iter().flat_map(Roster::active))
}

/// The same for the replaced machines, which may only announce their return.
fn of_replaced(roster: Option<&Roster>) -> Logins {
    of_machines(roster.into_iter().flat_map(Roster::replaced_machines))
}

fn of_machines<'a>(machines: impl Iterator<Item = &'a Machine>) -> Logins {
    machines.map(|it| (login_name(it.id), it.hashes().cloned().collect())).collect()
}

/// The `user` lines of the sentinel. `is_doubted`: see [`Card::doubts_logins`].
pub fn lines(
    options: &Options,
    users: &[User],
    roster: Option<&Roster>,
    is_doubted: bool,
) -> String {
    let line = |name: &str, user: &User, rights: &str| {
        let hashes: String = user.hashes.iter().map(|hash| format!(" #{hash}")).collect();
        format!("user {name} on{} {rights}\n", if user.is_open { " nopass" } else { &hashes })
    };
    let status = format!("{LOOKUPS} +sentinel|group");
    let admin = if is_doubted { &status } else { ALL };
    // Whoever may change the roster can give itself a member's login, and pass the data port's protected mode with that.
    let is_local = !options.bind.is_empty() && options.bind.iter().all(|ip| ip.is_loopback());
    let is_guarded = options.config.protected_mode && !is_local && ignores_password(options, users);
    let rights =
        |user: &User| if user.is_admin && !(user.is_open && is_guarded) { admin } else { LOOKUPS };
    let is_plain = |name: &str| {
        !name.is_empty()
            && !name.starts_with("__")
            && !name.contains(|c: char| c.is_control() || " \"'\\".contains(c))
    };
    let mut text = BTreeMap::from([("default".to_owned(), "user default off\n".to_owned())]);
    for user in users.iter().filter(|user| is_plain(&user.name)) {
        text.insert(user.name.clone(), line(&user.name, user, rights(user)));
    }
    let default = users.iter().find(|user| user.name == "default");
    text.extend(default.map(|it| (PASSWORD_USER.into(), line(PASSWORD_USER, it, rights(it)))));
    let has_own_login = options.is_sentinel_open || options.sentinel_password.is_some();
    if has_own_login && !default.is_some_and(|user| user.is_open) {
        let mut user = default.cloned().unwrap_or_default();
        user.is_open = options.is_sentinel_open;
        user.hashes.extend(options.sentinel_password.iter().map(|it| hash(it.as_bytes())));
        let votes = if roster.is_some_and(|roster| roster.has_guests) { VOTES } else { "" };
        text.insert("default".into(), line("default", &user, &format!("{LOOKUPS} {votes}")));
    }
    for (logins, rights) in [(of_members(roster), ALL), (of_replaced(roster), "+sentinel|group")] {
        for (name, hashes) in logins {
            text.insert(name.clone(), line(&name, &User { hashes, ..User::default() }, rights));
        }
    }
    text.into_values().collect()
}

/// Orders the copies of the group's users. Empty until they are stored.
pub fn users_stamp(node: &node::Node) -> Vec<u64> {
    let stamp = node.access.group_settings.stamp();
    if stamp == [0; 3] { Vec::new() } else { stamp.into() }
}

/// What the roles were last given.
#[derive(Default)]
pub struct Installed {
    members: Logins,
    sentinel_users: Option<Sources>,
    /// The connections of old passwords were last closed for these ended overlaps and these users.
    ended: (Vec<Rotation>, Arc<Vec<User>>),
}

/// Closes the connections that outlive an overlap. Those of the client port close with their channels.
fn end_logins(roles: &Roles, rotation: &Rotation) {
    let alias = (rotation.user == "default").then_some(PASSWORD_USER);
    for name in [rotation.user.as_str()].into_iter().chain(alias) {
        nodes(roles).for_each(|node| node.access.end_logins(name.as_bytes(), &rotation.old));
    }
}

/// The data node, and the node that serves the Sentinel port.
fn nodes(roles: &Roles) -> impl Iterator<Item = &node::Node> {
    roles.node().into_iter().chain(roles.sentinel().map(|it| it.node()))
}

/// Tells the roles what to prove, and whether to ask for proofs.
fn install_proofs(options: &Options, roles: &Roles, saved: &Saved) {
    let addresses = |it: &Machine| {
        let ip = it.host.parse::<IpAddr>().ok().or(it.place.as_ref().and_then(|place| place.ip));
        let ports = [it.data_port, it.sentinel_port].into_iter();
        let ports = ports.chain(it.place.as_ref().map(|place| place.bus_port));
        Vec::from_iter(ports.filter_map(|port| Some(SocketAddr::new(ip?, port))))
    };
    let machines = || saved.roster.iter().flat_map(|roster| roster.machines.values());
    let mut own = Vec::from_iter(machines().filter(|it| it.id == saved.id).flat_map(addresses));
    // Behind NAT, the roster learns of a new `announce` only once another machine has got through.
    let announced = options.announce.as_ref().and_then(|host| host.parse().ok());
    own.extend(announced.map(|ip| SocketAddr::new(ip, options.sentinel_port)));
    let scope = ProofScope {
        lookup_hash: options.sentinel_password.as_ref().map(|it| hash(it.as_bytes())),
        foreign: machines().flat_map(addresses).filter(|at| !own.contains(at)).collect(),
    };
    nodes(roles).for_each(|node| node.access.set_proof_scope(scope.clone()));
    if saved.needs_proofs() {
        roles.node().iter().for_each(|node| node.access.require_proofs());
        roles.sentinel().iter().for_each(|it| it.require_proofs(&login_name(saved.id)));
        roles.router.iter().for_each(|it| it.role().proofs().require());
    }
}

/// What the sentinel's users were made from: the group's users, the logins of the active and the replaced machines, and whether the
/// group had guests and the logins were in doubt.
type Sources = (Arc<Vec<User>>, [Logins; 2], [bool; 2]);

/// See [`of_members`].
type Logins = BTreeMap<String, Vec<String>>;

impl Installed {
    /// Installs the logins of the machines, and on the sentinel those of the group's users.
    pub fn update(
        &mut self,
        options: &Options,
        roles: &Roles,
        saved: &Saved,
        users: Arc<Vec<User>>,
        is_doubted: bool,
    ) {
        let roster = saved.roster.as_ref();
        let has_guests = roster.is_some_and(|roster| roster.has_guests);
        let members = of_members(roster);
        if let Some(data) = roles.data.as_ref().filter(|_| members != self.members) {
            data.role().node().access.set_member_logins(&members);
            self.members.clone_from(&members);
        }
        if let Some(node) = roles.data.as_ref().map(|data| data.role().node()) {
            node.access.group_settings.set_moving_in(has_guests);
            if !has_guests && !roster.is_some_and(Roster::follows_source) {
                node.set_own_login(login_name(saved.id).as_bytes(), saved.secret.as_bytes());
            }
        }
        if let Some(router) = &roles.router {
            router.role().set_login(crate::file::login(saved));
            router.role().set_moving_in(has_guests);
        }
        install_proofs(options, roles, saved);
        let sources = (users, [members, of_replaced(roster)], [has_guests, is_doubted]);
        let users = Arc::clone(&sources.0);
        let is_new = self.sentinel_users.as_ref() != Some(&sources);
        if let Some(sentinel) = roles.sentinel.as_ref().filter(|_| is_new) {
            let text = lines(options, &sources.0, roster, is_doubted);
            let node = sentinel.role().machine().node();
            node.access.set_member_logins(&sources.1[0]);
            if let Err(why) = node.access.load_users(text.as_bytes()) {
                log::warning(&format!("Cannot update the users of the Sentinel port: {why}"));
            }
            self.sentinel_users = Some(sources);
        }
        let rotations = roster.into_iter().flat_map(|roster| roster.rotations.all());
        let ended = (rotations.filter(|it| it.is_done).cloned().collect(), users);
        if ended != self.ended {
            ended.0.iter().for_each(|rotation| end_logins(roles, rotation));
            self.ended = ended;
        }
    }
}
