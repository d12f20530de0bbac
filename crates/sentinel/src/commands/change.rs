//! Commands that change the configuration: MONITOR, REMOVE, RESET, SET, CONFIG, DEBUG.
//!
//! Each is answered when the new configuration is on disk, as redis-sentinel saves before it
//! replies. Several options are applied one by one; those before a wrong one stay, as there.
//! Source: redis 7.0 `sentinel.c:sentinelSetCommand`, `sentinelConfigSetCommand`.

use std::collections::BTreeSet;

use resp::Reply;

use super::NO_SUCH_MASTER;
use crate::addr::valid_host;
use crate::api::{CommandOutcome, LogLevel};
use crate::conf::{MasterConf, parse_yes_no};
use crate::core::Core;
use crate::failover;
use crate::link::Owner;
use crate::machine::Sentinel;
use crate::model::{Master, Node, Role};
use crate::timing::Periods;

const SCRIPTS_DENIED: &str = "ERR Reconfiguration of scripts path is denied for security reasons. \
    Check the deny-scripts-reconfig configuration directive in your Sentinel configuration";
const CONFIG_SYNTAX: &str = "ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET <param> <value> \
    [<param> <value> ...] are supported.";

/// The options of SENTINEL CONFIG, in the order in which GET prints them.
const CONFIG_OPTIONS: [&str; 8] = [
    "resolve-hostnames",
    "announce-hostnames",
    "announce-ip",
    "announce-port",
    "sentinel-user",
    "sentinel-pass",
    "loglevel",
    "announce-view",
];

/// Values of `loglevel`.
const LOG_LEVELS: [&str; 5] = ["debug", "verbose", "notice", "warning", "nothing"];

fn log_level(text: &str) -> Option<&'static str> {
    LOG_LEVELS.into_iter().find(|level| level.eq_ignore_ascii_case(text))
}

impl Sentinel {
    fn saved(&mut self) -> CommandOutcome {
        self.c.touch_all = true;
        CommandOutcome::AfterPersist(self.c.persist())
    }

    /// MONITOR name ip port quorum.
    pub(super) fn monitor(&mut self, args: &[String], reply: &mut Reply) -> CommandOutcome {
        let number = |text: &str| stdx::parse_i64(text.as_bytes());
        let refuse = |reply: &mut Reply, text: &str| {
            reply.error(text);
            CommandOutcome::Done
        };
        let Some(quorum) = number(&args[5]) else { return refuse(reply, "ERR Invalid quorum") };
        let Some(port) = number(&args[4]) else { return refuse(reply, "ERR Invalid port") };
        if quorum <= 0 {
            return refuse(reply, "ERR Quorum must be 1 or greater.");
        }
        let addr = self.c.addr(&args[3], u16::try_from(port).unwrap_or(0));
        if addr.is_name() && !(self.c.globals.resolve_hostnames && valid_host(&args[3])) {
            return refuse(reply, "ERR Invalid IP address or hostname specified");
        }
        if u16::try_from(port).is_err() {
            return refuse(reply, "ERR Invalid port number.");
        }
        if self.masters.contains_key(&args[2]) {
            return refuse(reply, "ERR Duplicate master name.");
        }
        let conf = MasterConf::new(&args[2], addr, quorum as u64, &self.c.periods);
        self.add_master(conf);
        reply.ok();
        self.saved()
    }

    pub(super) fn remove(&mut self, name: &str, reply: &mut Reply) -> CommandOutcome {
        if !self.remove_master(name) {
            reply.error(NO_SUCH_MASTER);
            return CommandOutcome::Done;
        }
        reply.ok();
        self.saved()
    }

    /// False if no master has this name.
    pub(crate) fn remove_master(&mut self, name: &str) -> bool {
        let Some(m) = self.masters.remove(name) else { return false };
        self.c.master_event(LogLevel::Warning, "-monitor", &m, "");
        self.release_master(m);
        self.c.voters.retain(|group| group != name);
        true
    }

    /// RESET pattern: forgets everything about the masters that is not configuration.
    pub(super) fn reset(&mut self, pattern: &str, reply: &mut Reply) -> CommandOutcome {
        let names: Vec<String> = self
            .masters
            .keys()
            .filter(|name| glob(pattern.as_bytes(), name.as_bytes()))
            .cloned()
            .collect();
        reply.count(names.len());
        if names.is_empty() {
            return CommandOutcome::Done;
        }
        for name in names {
            if let Some(mut m) = self.masters.remove(&name) {
                self.reset_master(&mut m);
                self.masters.insert(name, m);
            }
        }
        self.saved()
    }

    fn reset_master(&mut self, m: &mut Master) {
        self.release_instances(m);
        let now = self.c.now();
        let addr = m.current_addr().clone();
        self.c.release_link(m.node.link);
        let link = self.c.add_node_link(m, Owner::Master(m.id), addr.clone());
        m.node = Node::new(addr, link, Role::Master, now);
        failover::become_idle(m);
        m.o_down = None;
        m.leader = None;
        m.previous = None;
        (m.group, m.displaced_ids) = Default::default();
        self.c.master_event(LogLevel::Warning, "+reset-master", m, "");
    }

    /// SET name option value …
    pub(super) fn set(&mut self, args: &[String], reply: &mut Reply) -> CommandOutcome {
        let Some(m) = self.masters.get_mut(&args[2]) else {
            reply.error(NO_SUCH_MASTER);
            return CommandOutcome::Done;
        };
        let mut at = 3;
        let mut changed = false;
        let (mut login_changed, mut names_changed) = (false, false);
        while at < args.len() {
            let option = args[at].to_ascii_lowercase();
            let values = if option == "rename-command" { 2 } else { 1 };
            let given = &args[at + 1..args.len().min(at + 1 + values)];
            let outcome = if given.len() < values {
                Err(unknown_option(&args[at]))
            } else {
                set_option(&self.c, m, &option, given)
            };
            if let Err(error) = outcome {
                reply.error(&error);
                break;
            }
            changed = true;
            names_changed |= option == "rename-command";
            login_changed |=
                matches!(option.as_str(), "auth-pass" | "auth-user" | "rename-command");
            let shown = if option == "auth-pass" { "******".to_string() } else { given.join(" ") };
            let extra = format!(" {option} {shown}");
            self.c.master_event(LogLevel::Warning, "+set", m, &extra);
            at += 1 + values;
        }
        if login_changed {
            let links: Vec<_> = m.nodes().map(|n| n.link).collect();
            for id in links {
                self.c.set_login(id, m);
                let Core { links, io, .. } = &mut self.c;
                if let Some(link) = links.get_mut(&id).filter(|_| names_changed) {
                    link.restart(io);
                }
            }
        }
        crate::identity::announce_all(&mut self.c, m);
        if at >= args.len() {
            reply.ok();
        }
        if changed { self.saved() } else { CommandOutcome::Done }
    }

    /// DEBUG, or DEBUG name ms …
    pub(super) fn debug(&mut self, args: &[String], reply: &mut Reply) {
        if args.is_empty() {
            reply.map(Periods::NAMES.len());
            for name in Periods::NAMES {
                reply.text(&name.to_ascii_uppercase());
                let value = self.c.periods.by_name(name).map_or(0, |v| *v);
                reply.text(&value.to_string());
            }
            return;
        }
        self.c.touch_all = true;
        for pair in args.chunks(2) {
            let name = &pair[0];
            let (Some(slot), Some(value)) = (self.c.periods.by_name(name), pair.get(1)) else {
                return reply.error(&format!(
                    "ERR Unknown option or number of arguments for SENTINEL DEBUG '{name}'"
                ));
            };
            match stdx::parse_i64(value.as_bytes()).filter(|ms| *ms > 0) {
                Some(ms) => *slot = ms as u64,
                None => {
                    return reply.error(&format!(
                        "ERR Invalid argument '{value}' for SENTINEL DEBUG '{name}'"
                    ));
                }
            }
        }
        reply.ok();
    }

    /// CONFIG GET pattern …, CONFIG SET option value … (7.2 takes several).
    pub(super) fn config(&mut self, args: &[String], reply: &mut Reply) -> CommandOutcome {
        if args[0].eq_ignore_ascii_case("get") {
            self.config_get(&args[1..], reply);
            CommandOutcome::Done
        } else if args[0].eq_ignore_ascii_case("set") && args.len() >= 3 {
            match self.check_config(&args[1..]) {
                Ok(()) => self.config_set(&args[1..], reply),
                Err(why) => {
                    reply.error(&why);
                    CommandOutcome::Done
                }
            }
        } else {
            reply.error(CONFIG_SYNTAX);
            CommandOutcome::Done
        }
    }

    /// In the order of the patterns; each option once.
    fn config_get(&self, patterns: &[String], reply: &mut Reply) {
        let globals = &self.c.globals;
        let yes_no = |b: bool| if b { "yes" } else { "no" }.to_string();
        let text = |s: &Option<String>| s.clone().unwrap_or_default();
        let values = [
            yes_no(globals.resolve_hostnames),
            yes_no(globals.announce_hostnames),
            text(&globals.announce_ip),
            globals.announce_port.to_string(),
            text(&globals.sentinel_user),
            if self.c.hides_password { String::new() } else { text(&globals.sentinel_pass) },
            self.c.log_level.to_string(),
            self.c.view_rules.0.clone(),
        ];
        let mut shown = Vec::new();
        for pattern in patterns.iter().map(|pattern| pattern.to_ascii_lowercase()) {
            for (&name, value) in CONFIG_OPTIONS.iter().zip(&values) {
                // What redis-sentinel does not have is shown where it is used, or asked for.
                let is_shown = name != "announce-view" || !value.is_empty();
                let fits =
                    pattern == name || (is_shown && glob(pattern.as_bytes(), name.as_bytes()));
                if fits && !shown.contains(&(name, value)) {
                    shown.push((name, value));
                }
            }
        }
        reply.map(shown.len());
        for (name, value) in shown {
            reply.text(name);
            reply.text(value);
        }
    }

    /// Says what is wrong with the first wrong one of the options that are to be set.
    fn check_config(&self, pairs: &[String]) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for pair in pairs.chunks(2) {
            let option = pair[0].to_ascii_lowercase();
            if !CONFIG_OPTIONS.contains(&option.as_str()) {
                return Err(format!("ERR Invalid argument '{}' to SENTINEL CONFIG SET", pair[0]));
            }
            if !seen.insert(option.clone()) {
                return Err(format!("ERR Duplicate argument '{}' to SENTINEL CONFIG SET", pair[0]));
            }
            let Some(value) = pair.get(1) else {
                return Err(format!("ERR Missing argument '{}' value", pair[0]));
            };
            let fits = match option.as_str() {
                "resolve-hostnames" | "announce-hostnames" => parse_yes_no(value).is_some(),
                "announce-port" => value.parse::<u16>().is_ok(),
                "announce-ip" => value.is_empty() || valid_host(value),
                "announce-view" => self.c.read_views(value).is_some(),
                "loglevel" => log_level(value).is_some(),
                _ => true,
            };
            if !fits {
                return Err(format!(
                    "ERR Invalid value '{value}' to SENTINEL CONFIG SET '{}'",
                    pair[0]
                ));
            }
            if option == "resolve-hostnames"
                && parse_yes_no(value) == Some(false)
                && let Some(link) = self.c.links.values().find(|link| link.addr.ip.is_none())
            {
                let host = &link.addr.host;
                return Err(format!("ERR The hostname '{host}' is in use and has no address yet"));
            }
        }
        Ok(())
    }

    /// Sets options that have been checked.
    fn config_set(&mut self, pairs: &[String], reply: &mut Reply) -> CommandOutcome {
        let mut login_changed = false;
        for pair in pairs.chunks_exact(2) {
            let value = &pair[1];
            let text = (!value.is_empty()).then(|| value.clone());
            let yes = parse_yes_no(value).unwrap_or(false);
            let rules = self.c.read_views(value);
            let globals = &mut self.c.globals;
            match pair[0].to_ascii_lowercase().as_str() {
                "resolve-hostnames" => globals.resolve_hostnames = yes,
                "announce-hostnames" => globals.announce_hostnames = yes,
                "announce-ip" => globals.announce_ip = text,
                "announce-port" => globals.announce_port = value.parse().unwrap_or(0),
                "announce-view" => {
                    if let Some((text, own)) = rules {
                        globals.announce_view = Some(text.clone());
                        self.c.views = (!text.is_empty()).then_some(own);
                        self.c.view_rules.0 = text;
                    }
                }
                "loglevel" => self.c.log_level = log_level(value).unwrap_or(self.c.log_level),
                "sentinel-user" => {
                    globals.sentinel_user = text;
                    login_changed = true;
                }
                _ => {
                    globals.sentinel_pass = text;
                    login_changed = true;
                }
            }
        }
        if login_changed {
            self.login_anew();
        }
        reply.ok();
        self.saved()
    }

    /// The `loglevel` that SENTINEL CONFIG has set, or [`Sentinel::set_log_level`].
    pub fn log_level(&self) -> &'static str {
        self.c.log_level
    }

    /// Keeps clients from reading `sentinel-pass`, because it is a generated secret.
    pub fn hide_password(&mut self) {
        self.c.hides_password = true;
    }

    /// The `auth-pass` of each master that has one.
    pub fn data_passwords(&self) -> impl Iterator<Item = &String> {
        self.masters.values().filter_map(|m| m.auth_pass.as_ref())
    }

    /// Tells the value of `loglevel` at start.
    pub fn set_log_level(&mut self, level: &str) {
        self.c.log_level = log_level(level).unwrap_or(self.c.log_level);
    }

    /// Logs in at the peers with the password that is in force now.
    pub(crate) fn login_anew(&mut self) {
        let login = self.c.peer_login();
        for link in self.c.links.values_mut().filter(|link| link.owner == Owner::Peer) {
            link.set_credentials(login.clone());
        }
    }
}

fn unknown_option(option: &str) -> String {
    format!("ERR Unknown option or number of arguments for SENTINEL SET '{option}'")
}

/// Applies one option of SENTINEL SET.
fn set_option(c: &Core, m: &mut Master, option: &str, values: &[String]) -> Result<(), String> {
    let value = values[0].as_str();
    let bad = |which: &str| format!("ERR Invalid argument '{which}' for SENTINEL SET '{option}'");
    let number = |least: i64| {
        stdx::parse_i64(value.as_bytes()).filter(|n| *n >= least).ok_or_else(|| bad(value))
    };
    let time = |least: i64| {
        let ms = textfile::TimeUnit::Millis.convert(value).and_then(|ms| i64::try_from(ms).ok());
        ms.filter(|ms| *ms >= least).map_or_else(|| number(least), Ok)
    };
    let text = (!value.is_empty()).then(|| value.to_string());
    match option {
        "down-after-milliseconds" => {
            (m.down_after, m.machines.has_auto_timeout) = (time(1)? as u64, false)
        }
        "failover-timeout" => m.failover_timeout = time(1)? as u64,
        "parallel-syncs" => m.parallel_syncs = number(1)?,
        "quorum" => m.quorum = number(1)? as u64,
        "master-reboot-down-after-period" | "primary-reboot-down-after-period" => {
            m.reboot_down_after = time(0)? as u64
        }
        "crash-grace" => m.crash_grace = time(0)? as u64,
        "error-grace" => m.error_grace = time(0)? as u64,
        "forget-after" => m.forget_after = time(0)? as u64,
        "auth-pass" => m.auth_pass = text,
        "auth-user" => m.auth_user = text,
        "notification-script" | "client-reconfig-script" => {
            if c.globals.deny_scripts_reconfig {
                return Err(SCRIPTS_DENIED.to_string());
            }
            let (slot, kind) = if option == "notification-script" {
                (&mut m.notification_script, "Notification")
            } else {
                (&mut m.client_reconfig_script, "Client reconfiguration")
            };
            if text.is_some() && !(c.options.script_is_executable)(value) {
                return Err(format!("ERR {kind} script seems non existing or non executable"));
            }
            *slot = text;
        }
        "rename-command" => {
            let new = values[1].as_str();
            if value.is_empty() || new.is_empty() {
                return Err(bad(if value.is_empty() { value } else { new }));
            }
            let old = value.to_ascii_lowercase();
            m.renamed.remove(&old);
            if !old.eq_ignore_ascii_case(new) {
                m.renamed.insert(old, new.to_string());
            }
        }
        _ => return Err(unknown_option(option)),
    }
    Ok(())
}

/// Glob match with `*`, `?`, `[…]` and `\`, in time proportional to the product of the lengths.
/// Source: the language of redis 7.0 `util.c:stringmatchlen`.
pub(super) fn glob(pattern: &[u8], text: &[u8]) -> bool {
    let (mut p, mut t) = (0, 0);
    let mut star: Option<(usize, usize)> = None;
    loop {
        if p < pattern.len() && pattern[p] == b'*' {
            star = Some((p + 1, t));
            p += 1;
            continue;
        }
        if t == text.len() {
            return pattern[p..].iter().all(|&b| b == b'*');
        }
        let step = if p < pattern.len() { one(&pattern[p..], text[t]) } else { None };
        match (step, star) {
            (Some(length), _) => {
                p += length;
                t += 1;
            }
            (None, Some((after, from))) => {
                star = Some((after, from + 1));
                p = after;
                t = from + 1;
            }
            (None, None) => return false,
        }
    }
}

/// Matches one byte against the first element of `pattern`; returns the element's length.
fn one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern[0] {
        b'?' => Some(1),
        b'\\' if pattern.len() > 1 => (pattern[1] == byte).then_some(2),
        b'[' => {
            let mut at = 1;
            let negated = pattern.get(at) == Some(&b'^');
            at += usize::from(negated);
            let mut found = false;
            while at < pattern.len() && pattern[at] != b']' {
                if pattern[at] == b'\\' && at + 1 < pattern.len() {
                    at += 1;
                    found |= pattern[at] == byte;
                } else if at + 2 < pattern.len() && pattern[at + 1] == b'-' {
                    let (low, high) =
                        (pattern[at].min(pattern[at + 2]), pattern[at].max(pattern[at + 2]));
                    found |= (low..=high).contains(&byte);
                    at += 2;
                } else {
                    found |= pattern[at] == byte;
                }
                at += 1;
            }
            (found != negated).then_some((at + 1).min(pattern.len()))
        }
        literal => (literal == byte).then_some(1),
    }
}
