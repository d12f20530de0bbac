//! Writes the members' configuration files for a plan, keeping the lines that `up` does not manage.

use std::net::IpAddr;
use std::{fs, io};

use super::{MASTER_NAME, conf_path, random_id};
use crate::up::conf::ConfFile;
use crate::up::layout::{self, Layout};
use crate::up::options::UpOptions;
use crate::up::state::{Kind, MemberRecord, State};

const DEFAULT_DOWN_AFTER_MS: u64 = 5000;
const DEFAULT_FAILOVER_TIMEOUT_MS: u64 = 10_000;

pub(super) struct Writer<'a> {
    pub(super) layout: &'a Layout,
    pub(super) options: &'a UpOptions,
    pub(super) state: &'a State,
    pub(super) old: Option<&'a State>,
    pub(super) master: usize,
}

impl Writer<'_> {
    pub(super) fn write_all(
        &self,
        files: &[ConfFile],
        config_epoch: u64,
        password: Option<&str>,
    ) -> Result<(), String> {
        for (index, member) in self.state.members.iter().enumerate() {
            // A member added to an old folder has no file: nodes and sentinels are matched by name.
            let old = self
                .old
                .and_then(|old| old.members.iter().position(|m| m.name == member.name))
                .and_then(|at| files.get(at))
                .filter(|conf| **conf != ConfFile::default());
            let mut conf = old.cloned().unwrap_or_else(|| fresh(member, self.state.cluster));
            let dir = self.layout.member(&member.name);
            self.common(&mut conf, member, &dir, password);
            match member.kind {
                Kind::Node if self.state.cluster => self.cluster_node(&mut conf, password),
                Kind::Node => self.node(&mut conf, index, password),
                Kind::Sentinel => self.sentinel(&mut conf, config_epoch, password),
                Kind::Router => continue,
            }
            let path = conf_path(self.layout, member);
            layout::create_private(&dir)
                .and_then(|()| self.follow_moved_port(member, &dir))
                .and_then(|()| {
                    runtime::state_file::replace_secret_atomically(&path, conf.text().as_bytes())
                })
                .map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(())
    }

    /// Identity files are named by port. In sync mode a member that lost them would be a stranger to its group.
    fn follow_moved_port(&self, member: &MemberRecord, dir: &std::path::Path) -> io::Result<()> {
        let before = self.old.and_then(|old| old.members.iter().find(|m| m.name == member.name));
        let Some(before) = before.filter(|before| before.port != member.port) else {
            return Ok(());
        };
        let names =
            fs::read_dir(dir)?.flatten().filter_map(|file| file.file_name().into_string().ok());
        let names: Vec<String> = names.filter(|name| name.starts_with("redoubt-")).collect();
        if names
            .iter()
            .any(|name| name.starts_with("redoubt-sync") || name.starts_with("redoubt-votes"))
        {
            for name in &names {
                if let Some(stem) = name.strip_suffix(&format!("-{}", before.port)) {
                    fs::rename(dir.join(name), dir.join(format!("{stem}-{}", member.port)))?;
                }
            }
        }
        Ok(())
    }

    fn common(
        &self,
        conf: &mut ConfFile,
        member: &MemberRecord,
        dir: &std::path::Path,
        password: Option<&str>,
    ) {
        conf.set("port", &[&member.port.to_string()]);
        let bind: Vec<&str> = self.state.bind.iter().map(String::as_str).collect();
        conf.set("bind", &bind);
        conf.set("dir", &[&dir.to_string_lossy()]);
        conf.set("pidfile", &[&dir.join("pid").to_string_lossy()]);
        conf.set("logfile", &[""]);
        conf.set("daemonize", &["no"]);
        if let Some(new) = password.filter(|_| self.options.password.is_some()) {
            // A rewritten file also holds the old password's hash.
            let is_other = conf.get("requirepass").is_none_or(|old| old != [new]);
            let rule = format!(">{new}");
            conf.edit_words(|words| {
                let is_default = words.get(..2).is_some_and(|first| first == ["user", "default"]);
                if is_default {
                    words.retain(|word| {
                        word != "nopass"
                            && *word != rule
                            && !(is_other && word.starts_with(['#', '>']))
                    });
                    words.push(rule.clone());
                }
                is_default
            });
        }
        if let Some(password) = password {
            conf.set("requirepass", &[password]);
        }
    }

    fn node(&self, conf: &mut ConfFile, index: usize, password: Option<&str>) {
        conf.remove("slaveof");
        if index == self.master {
            conf.remove("replicaof");
        } else {
            let port = self.state.members[self.master].port.to_string();
            conf.set("replicaof", &[&self.state.ip, &port]);
        }
        self.any_node(conf, password);
        self.announce(conf, "replica-announce-ip");
    }

    /// Who is master of what, and who follows whom, stands in the node's own `nodes.conf`.
    fn cluster_node(&self, conf: &mut ConfFile, password: Option<&str>) {
        conf.set("cluster-enabled", &["yes"]);
        if self.options.down_after.is_some() || conf.get("cluster-node-timeout").is_none() {
            let timeout = self.options.down_after.unwrap_or(DEFAULT_DOWN_AFTER_MS);
            conf.set("cluster-node-timeout", &[&timeout.to_string()]);
        }
        self.any_node(conf, password);
        self.announce(conf, "cluster-announce-ip");
    }

    fn any_node(&self, conf: &mut ConfFile, password: Option<&str>) {
        if let Some(password) = password {
            conf.set("masterauth", &[password]);
        }
        if self.options.sync {
            conf.set("replication-mode", &["sync"]);
        }
        if let Some(threads) = self.options.threads {
            conf.set("threads", &[&threads.to_string()]);
        }
    }

    fn sentinel(&self, conf: &mut ConfFile, config_epoch: u64, password: Option<&str>) {
        self.follow_moved_addresses(conf);
        let named = |directive: &str| format!("sentinel {directive} {MASTER_NAME}");
        let sentinels = self.state.members.iter().filter(|m| m.kind == Kind::Sentinel).count();
        let before = conf.get(&named("monitor"));
        let quorum = match (self.options.quorum, &before) {
            (Some(quorum), _) => quorum.to_string(),
            (None, Some(before)) if before.len() == 3 => before[2].clone(),
            _ => (sentinels / 2 + 1).to_string(),
        };
        let ip = self.state.ip.as_str();
        let port = self.state.members[self.master].port.to_string();
        let knows_master = before.as_ref().is_some_and(|b| b[..2.min(b.len())] == [ip, &port]);
        conf.set(&named("monitor"), &[ip, &port, &quorum]);
        // A sentinel with an id of its own is known not to have lost its state: it may vote at once,
        // so that a failover works from the first second of a new set-up.
        if before.is_none()
            && conf.get("sentinel myid").is_none()
            && let Some(id) = random_id()
        {
            conf.set("sentinel myid", &[&id]);
        }
        if before.is_some() && !knows_master {
            self.catch_up(conf, config_epoch);
        }
        for (directive, asked, default) in [
            ("down-after-milliseconds", self.options.down_after, DEFAULT_DOWN_AFTER_MS),
            ("failover-timeout", self.options.failover_timeout, DEFAULT_FAILOVER_TIMEOUT_MS),
        ] {
            if asked.is_some() || before.is_none() {
                conf.set(&named(directive), &[&asked.unwrap_or(default).to_string()]);
            }
        }
        if let Some(password) = password {
            conf.set(&named("auth-pass"), &[password]);
        }
        self.announce(conf, "sentinel announce-ip");
    }

    /// For a sentinel that missed the last failover: the master is another one than it knew.
    fn catch_up(&self, conf: &mut ConfFile, config_epoch: u64) {
        let named = |directive: &str| format!("sentinel {directive} {MASTER_NAME}");
        conf.set(&named("config-epoch"), &[&config_epoch.to_string()]);
        conf.remove(&named("known-replica"));
        conf.remove(&named("known-slave"));
        for (index, member) in self.state.members.iter().enumerate() {
            if member.kind == Kind::Node && index != self.master {
                let port = member.port.to_string();
                conf.push(format!("{} {} {port}", named("known-replica"), self.state.ip));
            }
        }
    }

    /// Puts the present addresses where a sentinel noted down those of the last run.
    fn follow_moved_addresses(&self, conf: &mut ConfFile) {
        let Some(old) = self.old else { return };
        conf.edit_words(|words| {
            let known = words.len() >= 5
                && words[0].eq_ignore_ascii_case("sentinel")
                && words[1].to_ascii_lowercase().starts_with("known-");
            if !known || words[3] != old.ip {
                return false;
            }
            let Some(before) = old.members.iter().find(|m| m.port.to_string() == words[4]) else {
                return false;
            };
            let Some(now) = self.state.members.iter().find(|m| m.name == before.name) else {
                return false;
            };
            let changed = now.port != before.port || old.ip != self.state.ip;
            if changed {
                words[3] = self.state.ip.clone();
                words[4] = now.port.to_string();
            }
            changed
        });
    }

    /// Loopback needs no announcing; any other address may not be the one that a peer sees.
    fn announce(&self, conf: &mut ConfFile, directive: &str) {
        if self.state.ip.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
            conf.remove(directive);
        } else {
            conf.set(directive, &[&self.state.ip]);
        }
    }
}

/// The first form of a file: what `up` does not set at every start.
fn fresh(member: &MemberRecord, cluster: bool) -> ConfFile {
    let name = &member.name;
    let mut conf = ConfFile::parse(&format!(
        "# {name} of `redoubt up`: an ordinary configuration file, yours to change.\n\
         # At each start, `up` sets port, bind, dir, pidfile, logfile, daemonize and, where there\n\
         # is one, the password; {}.\n\
         # Log lines go to {}.log beside this file.",
        match member.kind {
            Kind::Node if cluster => "and cluster-enabled",
            Kind::Node => "and the node's master (replicaof)",
            Kind::Sentinel | Kind::Router => "and the master's address",
        },
        member.kind.word()
    ));
    if member.kind == Kind::Node {
        conf.push("# Replicas need not wait for others to join the same full sync.");
        conf.push("repl-diskless-sync-delay 0");
    }
    conf
}
