//! How `redoubt node` configures and steers its sentinel.

use crate::Addr;
use crate::api::{LogLevel, Now};
use crate::conf::MasterConf;
use crate::machine::{Sentinel, Touched};

/// A host and a port.
type At = (String, u16);

/// A user and a password. Either may be empty.
pub type GroupLogin = [String; 2];

/// The machines of a group, and the rules that need them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machines {
    /// Each machine's data node, and its sentinel unless that is this one.
    pub addresses: Vec<(At, Option<At>)>,
    /// `down-after-milliseconds auto`
    pub has_auto_timeout: bool,
    /// Other servers take part in sync mode only if they ask for it.
    pub needs_consent: bool,
    /// This machine's `site`.
    pub site: String,
    /// The data nodes and sentinels of the other site.
    pub distant: Vec<At>,
}

impl Machines {
    /// Whether this is a machine's data node or sentinel.
    pub(crate) fn has(&self, addr: &Addr) -> bool {
        let mut all =
            self.addresses.iter().flat_map(|(node, sentinel)| sentinel.iter().chain([node]));
        all.any(|(host, port)| addr.is(host, *port))
    }

    /// Whether this data node or sentinel is in the other site.
    pub(crate) fn is_distant(&self, addr: &Addr) -> bool {
        self.distant.iter().any(|(host, port)| addr.is(host, *port))
    }

    /// The entry of the machine that has this data node.
    pub(crate) fn sentinel_beside(&self, node: &Addr) -> Option<&Option<At>> {
        let is_it = |((host, port), _): &&(At, _)| node.is(host, *port);
        self.addresses.iter().find(is_it).map(|(_, sentinel)| sentinel)
    }
}

/// What a supervisor decides for its sentinel.
#[derive(Clone, PartialEq, Eq)]
pub struct GroupSettings {
    /// `announce-ip`. A host name also turns `announce-hostnames` on.
    pub announce: Option<String>,
    /// The login to data nodes.
    pub login: GroupLogin,
    /// The login to other sentinels.
    pub peer_login: GroupLogin,
    /// `down-after-milliseconds`
    pub down_after_ms: u64,
    /// `error-grace`
    pub error_grace_ms: u64,
    /// `failover-timeout`
    pub failover_timeout_ms: u64,
    /// The quorum.
    pub quorum: u64,
    /// See there.
    pub machines: Machines,
}

fn optional(login: &GroupLogin) -> [Option<String>; 2] {
    login.clone().map(|word| Some(word).filter(|word| !word.is_empty()))
}

impl Sentinel {
    /// Applies what differs from `before`, so that an operator's SENTINEL SET outlasts unrelated changes. With `master`, the
    /// group is first monitored afresh at that address. No connection is opened in between.
    pub fn manage(
        &mut self,
        now: Now,
        name: &str,
        master: Option<(String, u16)>,
        before: Option<&GroupSettings>,
        settings: &GroupSettings,
    ) {
        let Some(away) = self.enter(now) else { return };
        let before = before.filter(|_| master.is_none());
        if let Some((host, port)) = master {
            self.remove_master(name);
            let addr = self.c.addr(&host, port);
            self.add_master(MasterConf::new(name, addr, settings.quorum, &self.c.periods));
        }
        let globals = &mut self.c.globals;
        if before.is_none_or(|it| it.announce != settings.announce) {
            let is_name = |host: &String| host.parse::<std::net::IpAddr>().is_err();
            globals.announce_hostnames = settings.announce.as_ref().is_some_and(is_name);
            globals.announce_ip.clone_from(&settings.announce);
        }
        if before.is_none_or(|it| it.peer_login != settings.peer_login) {
            [globals.sentinel_user, globals.sentinel_pass] = optional(&settings.peer_login);
            self.login_anew();
        }
        self.manage_master(name, before, settings);
        self.c.persist();
        self.run(&Touched::All, away);
    }

    /// From now on, this user's password goes only to a peer that has proven it on the same connection. `key` is secret and random.
    pub fn require_proofs(&mut self, user: &str, key: &str) {
        self.c.io.challenger.get_or_insert_with(|| crate::link::Challenger::new(user, key));
    }

    /// Sets the further fields of SENTINEL MASTER.
    pub fn show_fields(&mut self, fields: Vec<(&'static str, String)>) {
        self.c.machine_fields = fields;
    }

    /// In sync mode, has the master hand over, and a member take over if it does not. False if no member is known.
    pub fn replace_master(&mut self, now: Now, name: &str) -> bool {
        let Some(away) = self.enter(now) else { return false };
        let master = self.masters.get_mut(name).filter(|m| crate::sync::is_on(&self.c, m));
        let has_begun =
            master.is_some_and(|m| crate::sync::hand_over(&mut self.c, m, true).is_ok());
        self.run(&Touched::All, away);
        has_begun
    }

    fn manage_master(
        &mut self,
        name: &str,
        before: Option<&GroupSettings>,
        settings: &GroupSettings,
    ) {
        let Some(m) = self.masters.get_mut(name) else { return };
        let mut changes = Vec::new();
        let keeps_timeout = before
            .is_some_and(|it| it.machines.has_auto_timeout == settings.machines.has_auto_timeout);
        let has_auto_timeout =
            if keeps_timeout { &m.machines } else { &settings.machines }.has_auto_timeout;
        m.machines = Machines { has_auto_timeout, ..settings.machines.clone() };
        crate::sync::sites::forget_distant_peers(&mut self.c, m);
        if before.is_none_or(|it| it.login != settings.login) {
            [m.auth_user, m.auth_pass] = optional(&settings.login);
            m.nodes().for_each(|node| self.c.set_login(node.link, m));
            changes
                .extend([format!(" auth-user {}", settings.login[0]), " auth-pass ******".into()]);
        }
        let mut set = |option: &str, slot: &mut u64, value: fn(&GroupSettings) -> u64| {
            if before.map(value) != Some(value(settings)) {
                *slot = value(settings);
                changes.push(format!(" {option} {slot}"));
            }
        };
        set("down-after-milliseconds", &mut m.down_after, |it| it.down_after_ms);
        set("error-grace", &mut m.error_grace, |it| it.error_grace_ms);
        set("quorum", &mut m.quorum, |it| it.quorum);
        set("failover-timeout", &mut m.failover_timeout, |it| it.failover_timeout_ms);
        for change in changes {
            self.c.master_event(LogLevel::Warning, "+set", m, &change);
        }
        crate::identity::announce_all(&mut self.c, m);
    }
}
