//! The three servers of a storm, who follows whom, and the diary of what was done to them.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use stdx::Prng;

use crate::server::{Program, Server};
use crate::wire::{Client, Value, render};

/// Who takes longer for anything hangs.
pub const PATIENCE: Duration = Duration::from_secs(40);

/// Time between two looks.
const LOOK: Duration = Duration::from_millis(5);

/// What all have.
const ALWAYS: &[(&str, &str)] = &[
    ("enable-debug-command", "yes"),
    ("repl-diskless-sync-delay", "0"),
    ("propagation-error-behavior", "panic"),
    ("shutdown-timeout", "1"),
];

/// What is drawn at each start, and changed while they run.
pub const SETTINGS: &[(&str, &[&str])] = &[
    ("appendfsync", &["always", "everysec", "no"]),
    ("aof-use-rdb-preamble", &["yes", "yes", "no"]),
    ("aof-timestamp-enabled", &["yes", "no"]),
    ("auto-aof-rewrite-min-size", &["1mb", "64mb"]),
    ("no-appendfsync-on-rewrite", &["yes", "no"]),
    ("save", &["", "1 1", "3600 1"]),
    ("busy-reply-threshold", &["10", "5000"]),
    ("rdbcompression", &["yes", "no"]),
    ("rdb-key-save-delay", &["0", "100", "1000"]),
    ("key-load-delay", &["0", "0", "500"]),
    ("snapshot-memory-max", &["256mb", "64kb"]),
    ("repl-diskless-sync", &["yes", "no"]),
    ("repl-diskless-load", &["disabled", "on-empty-db", "swapdb"]),
    ("repl-backlog-size", &["16kb", "1mb", "64mb", "64mb"]),
    ("repl-ping-replica-period", &["1", "10"]),
    ("replica-lazy-flush", &["yes", "no"]),
    ("lazyfree-lazy-server-del", &["yes", "no"]),
    ("lazyfree-lazy-expire", &["yes", "no"]),
];

/// A master and two replicas; nodes are told by their index.
pub struct Group {
    /// Decides the deeds.
    pub rng: Prng,
    /// The servers.
    pub nodes: Vec<Server>,
    /// Whom each one follows; one follows nobody.
    pub follows: [Option<usize>; 3],
    /// Nodes whose disk was full in this round, each with the thread that frees it.
    pub full_disks: Vec<(usize, JoinHandle<()>)>,
    /// Some nodes are redis-server.
    pub is_mixed: bool,
    /// Which, at present.
    pub is_redis: [bool; 3],
    diary: Vec<String>,
}

impl Group {
    /// The first one is master.
    pub fn start(rng: Prng, is_mixed: bool) -> Result<Group> {
        let nodes =
            (0..3).map(|_| Server::start(&Program::redoubt()?, &[])).collect::<Result<_>>()?;
        let (follows, is_redis) = ([None, Some(0), Some(0)], [false; 3]);
        let mut group = Group {
            rng,
            nodes,
            follows,
            full_disks: Vec::new(),
            is_mixed,
            is_redis,
            diary: Vec::new(),
        };
        for node in 0..3 {
            let with_file = group.rng.chance(70);
            group.restart(node, with_file)?;
        }
        group.wait_loaded(0)?;
        Ok(group)
    }

    /// One of these.
    pub fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.rng.below(among.len() as u64) as usize]
    }

    /// The master's index.
    pub fn leader(&self) -> usize {
        self.follows.iter().position(Option::is_none).unwrap_or_default()
    }

    /// The master.
    pub fn master(&self) -> &Server {
        &self.nodes[self.leader()]
    }

    /// One of the replicas.
    pub fn some_replica(&mut self) -> usize {
        (self.leader() + self.pick(&[1, 2])) % 3
    }

    /// A line for the diary, with the time of day as the servers' logs have it.
    pub fn note(&mut self, node: usize, what: &str) {
        let ms = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let role = if node == self.leader() { "master" } else { "replica" };
        let time = format!("{:02}:{:02}.{:03}", ms / 60_000 % 60, ms / 1000 % 60, ms % 1000);
        self.diary.push(format!("{time} {role} {node}: {what}"));
    }

    /// Kills a node unless it has ended, and starts it with other settings. Returns once it listens.
    pub fn restart(&mut self, node: usize, with_file: bool) -> Result<()> {
        let mut drawn = vec![("appendonly", if with_file { "yes" } else { "no" })];
        drawn.push(("threads", self.pick(&["1", "2", "3"])));
        drawn.extend(SETTINGS.iter().map(|(name, values)| (*name, self.pick(values))));
        let master =
            self.follows[node].map(|master| format!("127.0.0.1 {}", self.nodes[master].port));
        drawn.extend(master.iter().map(|master| ("replicaof", master.as_str())));
        self.is_redis[node] = self.is_mixed && self.rng.chance(33);
        drawn.retain(|(name, _)| self.knows(node, name));
        let program = if self.is_redis[node] { Program::redis()? } else { Program::redoubt()? };
        let said: Vec<_> = drawn.iter().map(|(name, value)| format!("{name} {value}")).collect();
        self.note(node, &format!("starts as {}: {}", program.name, said.join(", ")));
        self.nodes[node].restart(&program, &[ALWAYS, &drawn].concat())?;
        self.wait_until("it listens", |group| Ok(group.client(node).is_ok()))
    }

    /// Whether it has this directive.
    pub fn knows(&self, node: usize, directive: &str) -> bool {
        !self.is_redis[node] || !["threads", "snapshot-memory-max"].contains(&directive)
    }

    /// A new connection.
    pub fn client(&self, node: usize) -> Result<Client> {
        Client::connect(self.nodes[node].port, PATIENCE)
    }

    /// Says something that may be refused, and notes the reply. False if it was an error.
    pub fn say(&mut self, node: usize, words: &[&str]) -> Result<bool> {
        self.note(node, &words.join(" "));
        let reply = self.client(node)?.call(words)?;
        if let Some(line) = self.diary.last_mut() {
            *line += &format!(" -> {}", render(&reply, 100));
        }
        Ok(!reply.is_error())
    }

    /// Says something until it is not refused.
    pub fn insist(&mut self, node: usize, words: &[&str]) -> Result<()> {
        self.note(node, &words.join(" "));
        self.wait_until(&words.join(" "), |group| Ok(!group.client(node)?.call(words)?.is_error()))
    }

    /// Whether INFO has all these lines.
    pub fn shows(&self, node: usize, lines: &[&str]) -> Result<bool> {
        let (mut client, started) = (self.client(node)?, Instant::now());
        let info = loop {
            match client.call(&["INFO", "persistence", "replication"])? {
                // A script is busy.
                Value::Error(_) if started.elapsed() < PATIENCE => std::thread::sleep(LOOK),
                info => break info,
            }
        };
        let info = String::from_utf8_lossy(info.bytes().context("INFO is not text")?);
        Ok(lines.iter().all(|line| info.lines().any(|there| there == *line)))
    }

    /// Whether its append-only file has all that it has answered.
    pub fn has_whole_file(&self, node: usize) -> Result<bool> {
        // Redis does not tell whether a rewrite is for the first base.
        let has_base = if self.is_redis[node] { "aof_rewrite_in_progress:0" } else { "loading:0" };
        self.shows(node, &["loading:0", "aof_enabled:1", "aof_pending_rewrite:0", has_base])
    }

    /// Makes it a replica of `master`.
    pub fn follow(&mut self, node: usize, master: usize) -> Result<()> {
        self.follows[node] = Some(master);
        self.insist(node, &["REPLICAOF", "127.0.0.1", &self.nodes[master].port.to_string()])
    }

    /// Waits for the end of a load.
    pub fn wait_loaded(&mut self, node: usize) -> Result<()> {
        self.wait_until("it has loaded", |group| group.shows(node, &["loading:0"]))
    }

    /// Waits for something; an error if it takes too long or a server has ended.
    pub fn wait_until(
        &mut self,
        what: &str,
        mut is_so: impl FnMut(&Group) -> Result<bool>,
    ) -> Result<()> {
        let started = Instant::now();
        while !is_so(self).with_context(|| format!("waiting until {what}"))? {
            if let Some(node) = self.nodes.iter_mut().position(|node| !node.alive()) {
                bail!("node {node} has ended:\n{}", self.nodes[node].log_tail());
            }
            if started.elapsed() > PATIENCE {
                bail!("not within {PATIENCE:?}: {what}");
            }
            std::thread::sleep(LOOK);
        }
        Ok(())
    }

    /// Prints the end of the diary, and keeps it with the servers' folders and their last INFO.
    pub fn leave_traces(mut self) {
        self.diary.iter().rev().take(30).rev().for_each(|line| println!("{line}"));
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let info = Client::connect(node.port, Duration::from_secs(1))
                .and_then(|mut client| client.call(&["INFO", "everything"]));
            node.kill();
            let kept = node.dir().with_extension("kept");
            // What can't be kept is no reason to hide the fault.
            let _ = std::fs::rename(node.dir(), &kept);
            let _ = std::fs::write(kept.join("diary"), self.diary.join("\n"));
            let _ = std::fs::write(
                kept.join("info"),
                info.as_ref().ok().and_then(Value::bytes).unwrap_or_default(),
            );
            println!("node {at}, port {}: {}", node.port, kept.display());
        }
    }
}
