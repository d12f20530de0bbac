//! `cargo xtask diff`: the same seeded random commands to two servers, replies compared.
//!
//! Most commands come from templates (`tests/diff-grammar.txt`) and go out in pipelined batches; scenes (`procedures.rs`) cover
//! what needs more than one connection or has random results. Every few thousand commands the whole data set is compared.
//! Differences on purpose are listed in `tests/exceptions.tsv`. A difference is shown with its seed, its command number and a
//! history that was made as short as replaying it allows.

mod choices;
mod cluster;
mod compare;
mod data;
mod exceptions;
mod failovers;
pub mod grammar;
mod procedures;
mod router;
mod scripts;
mod session;
mod shrink;
pub mod tokens;
pub mod versions;

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};

use self::compare::Compare;
use self::exceptions::Exceptions;
use self::grammar::Grammar;
use self::session::{Session, Step, show};
use self::tokens::Gen;
use self::versions::Version;
use crate::paths;
use crate::server::{Program, Server};
use crate::wire::{Value, escape};

/// What the command line says.
#[derive(clap::Args)]
pub struct Options {
    /// The seed; the same seed gives the same commands.
    #[arg(long)]
    seed: Option<u64>,
    /// How many commands.
    #[arg(long, default_value_t = 500_000)]
    commands: u64,
    /// The yardstick: redis-7.2, redis-7.4, redis-8.8 or valkey-9.1, which come from conda-forge, or a command line that takes redis-server's arguments.
    #[arg(long, default_value = "redis-server")]
    a: String,
    /// The server under test; the default is the release build of redoubt, or $REDOUBT_BIN.
    #[arg(long)]
    b: Option<String>,
    /// Stop after so many differences.
    #[arg(long, default_value_t = 10)]
    mismatches: usize,
    /// Only templates, scenes and topics whose text contains this word.
    #[arg(long)]
    only: Option<String>,
    /// Test what Redis 8.8 and Valkey 9.1 added (`tests/diff-additions.txt`) instead of the commands of Redis 7.
    #[arg(long)]
    additions: bool,
    /// Reach the server under test through `redoubt router`.
    #[arg(long)]
    router: bool,
    /// Run three of it as a cluster, behind a router with `--pin-database-0`.
    #[arg(long, conflicts_with = "router")]
    router_cluster: bool,
    /// Instead, hold conversations with three machines of `redoubt node`, whose master changes so many times in the middle of them.
    #[arg(long, conflicts_with_all = ["router", "router_cluster", "additions", "b", "commands"])]
    failovers: Option<u64>,
    /// Run --failovers with this number of shards. With two, every fourth change is a resize.
    #[arg(long, requires = "failovers", value_parser = clap::value_parser!(u8).range(1..=2))]
    shards: Option<u8>,
    /// Play the rounds of --failovers without any change of master or resize.
    #[arg(long, requires = "failovers")]
    calm: bool,
    /// Run --failovers without this feature, which must fail. It needs a development build.
    #[arg(long, requires = "failovers", value_parser = ["watch", "watch-search", "scripts", "events", "client-id", "invalidation"])]
    without: Option<String>,
}

/// Settings that the run changes; put back whenever the servers are emptied.
const INITIAL_CONFIG: &[(&str, &str)] = &[
    ("hash-max-listpack-entries", "128"),
    ("hash-max-listpack-value", "64"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("set-max-intset-entries", "512"),
    ("list-max-listpack-size", "-2"),
    ("notify-keyspace-events", ""),
    // Timing decides what it holds.
    ("slowlog-log-slower-than", "-1"),
];

/// A run of so many commands has to see every command carried out; in shorter ones chance leaves some out.
const COVERS_ALL: u64 = 500_000;

/// Commands of redis-server that a run need not see carried out, each with its reason.
const LEFT_OUT: &[(&str, &str)] = &[
    // Second connections say these in scenes, where nothing is counted.
    ("client|caching", "in a scene"),
    ("client|reply", "in a scene"),
    ("monitor", "in a scene"),
    ("psubscribe", "in a scene"),
    ("quit", "in a scene"),
    ("ssubscribe", "in a scene"),
    ("subscribe", "in a scene"),
    ("sunsubscribe", "in a scene"),
    // Only their errors are compared: what they need is not there.
    ("acl|load", "no ACL file"),
    ("acl|save", "no ACL file"),
    ("config|rewrite", "no configuration file"),
    ("failover", "no replica"),
    ("function|kill", "no script that runs"),
    ("script|kill", "no script that runs"),
    ("module|load", "no modules"),
    ("module|loadex", "no modules"),
    ("module|unload", "no modules"),
    ("shutdown", "ends the server"),
    ("latency|graph", "no event"),
    ("cluster|count-failure-reports", "one node alone"),
    ("cluster|failover", "one node alone"),
    ("cluster|flushslots", "a node without slots waits before it serves again"),
    ("cluster|forget", "one node alone"),
    ("cluster|meet", "one node alone"),
    ("cluster|replicas", "ids differ"),
    ("cluster|replicate", "one node alone"),
    ("cluster|reset", "one node alone"),
    ("cluster|set-config-epoch", "only for a new node"),
    ("cluster|slaves", "ids differ"),
    // Compared by end-to-end tests.
    ("psync", "replication"),
    ("replconf", "replication"),
    ("sync", "replication"),
    // Time decides what they answer.
    ("bgrewriteaof", "one may be running"),
    ("bgsave", "one may be running"),
    ("pfselftest", "takes seconds"),
];

/// How often the whole data set is compared.
const DIGEST_EVERY: u64 = 5_000;

/// Runs the test; the number of compared commands.
pub fn run(options: &Options) -> Result<u64> {
    let clock = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    let seed = options.seed.unwrap_or(clock.as_millis() as u64 % 1_000_000_000);
    if let Some(count) = options.failovers {
        return failovers::run(options, seed, count);
    }
    let programs = [
        Program::named(&options.a)?,
        match &options.b {
            Some(line) => Program::parse(line)?,
            None => Program::redoubt()?,
        },
    ];
    println!("diff: seed {seed}, {} commands", options.commands);
    for program in &programs {
        println!("  {}: {}", program.name, program.version()?);
    }
    let mut exceptions = Exceptions::default();
    let files = ["tests/exceptions.tsv", "tests/exceptions-router.tsv"];
    for file in files.into_iter().take(1 + usize::from(options.router_cluster)) {
        exceptions.add(file, &read_for(&programs[0], file)?)?;
    }
    let file =
        if options.additions { "tests/diff-additions.txt" } else { "tests/diff-grammar.txt" };
    let grammar = read_grammar(&programs[0], file, options.only.as_deref())?;
    // Redis looks for expired timeouts of blocked clients once a tick.
    let directives = [("enable-debug-command", "yes"), ("hz", "500")];
    let (tested, cluster) = match options.router_cluster {
        true => {
            router::cluster(&programs[1], &directives).map(|(first, all)| (first, Some(all)))?
        }
        false => (Server::start(&programs[1], &directives)?, None),
    };
    let mut servers = [Server::start(&programs[0], &directives)?, tested];
    if servers[0].name == servers[1].name {
        servers[0].name.push_str(" (a)");
        servers[1].name.push_str(" (b)");
    }
    let routed_port = options.router.then_some(servers[1].port);
    let _router = options.router.then(|| router::interpose(&mut servers[1])).transpose()?;
    let mut session = Session::new(programs, servers, cluster, exceptions)?;
    session.routed_port = routed_port;
    let mut run = Run {
        session,
        grammar,
        random: Gen::new(seed, clock.as_secs() as i64),
        only: options.only.clone(),
        reported: 0,
        repeats: 0,
        known: BTreeSet::new(),
    };
    let started = Instant::now();
    run.everything(options)?;
    run.finish(seed, started.elapsed(), options)
}

/// What counts of a file beside this yardstick.
fn read_for(yardstick: &Program, file: &str) -> Result<String> {
    let text = std::fs::read_to_string(paths::root().join(file)).context(file.to_owned())?;
    Version::of(yardstick)?.select(&text).context(file.to_owned())
}

fn read_grammar(yardstick: &Program, file: &str, only: Option<&str>) -> Result<Grammar> {
    let text: String = read_for(yardstick, file)?
        .lines()
        .filter(|line| only.is_none_or(|word| line.to_lowercase().contains(&word.to_lowercase())))
        .map(|line| format!("{line}\n"))
        .collect();
    Grammar::parse(&text).context(file.to_owned())
}

struct Run {
    session: Session,
    grammar: Grammar,
    random: Gen,
    only: Option<String>,
    reported: usize,
    /// Differences that look like one that was reported already.
    repeats: u64,
    known: BTreeSet<String>,
}

impl Run {
    fn everything(&mut self, options: &Options) -> Result<()> {
        self.session.reset()?;
        let mut next_digest = DIGEST_EVERY;
        while self.session.sent < options.commands {
            match self.random.rng.below(100) {
                0..75 => self.batch()?,
                75..82 => self.transaction()?,
                82..84 => self.with_keyspace_events()?,
                // The other scenes compare behaviour in which we follow Redis 7.
                84..87 if options.additions => {
                    procedures::hello(&mut self.session, &mut self.random)?
                }
                _ if options.additions => self.batch()?,
                84..87 => self.as_restricted_user()?,
                _ => self.scene()?,
            }
            if self.session.sent >= next_digest {
                self.session.compare_data()?;
                next_digest = self.session.sent + DIGEST_EVERY;
            }
            if self.session.tainted {
                self.report(options)?;
                if self.session.mismatches.len() >= options.mismatches {
                    break;
                }
                self.session.reset()?;
            }
        }
        self.session.compare_data()?;
        self.report(options)
    }

    /// One random command of the grammar, sometimes distorted.
    fn step(&mut self) -> Step {
        let template = self.grammar.pick(&mut self.random);
        let (mut compare, mutable) = (template.compare.clone(), template.mutable);
        let mut args = template.expand(&mut self.random);
        if mutable && self.random.rng.chance(3) {
            let whole = args.clone();
            distort(&mut args, &mut self.random);
            if has_become_incomparable(&args) {
                args = whole;
            }
            // With another cursor, what comes is the server's choice.
            if matches!(compare, Compare::Scan | Compare::ScanPairs) {
                compare = Compare::Kind;
            }
        }
        // From 7.2 on Redis takes an index at the ends of the range of numbers for that of an element.
        let index = args.get(2).and_then(|index| stdx::parse_i64(index));
        let overflows =
            args[0] == b"LSET" && index.is_some_and(|index| index.unsigned_abs() >= 1 << 62);
        if overflows || sets_a_short_time(&args) || self.is_left_out(&args, false) {
            return self.step();
        }
        vary_case(&mut args, &mut self.random);
        if args[0].eq_ignore_ascii_case(b"select")
            && args.len() == 2
            && String::from_utf8_lossy(&args[1]).parse::<u8>().is_ok_and(|db| db < 16)
        {
            self.session.db = args[1].clone();
        }
        Step { args, compare }
    }

    fn is_left_out(&self, args: &[Vec<u8>], in_transaction: bool) -> bool {
        (self.session.cluster.is_some() && router::is_left_out(args, in_transaction))
            || (self.session.routed_port.is_some() && router::changes_users(args))
    }

    fn batch(&mut self) -> Result<()> {
        let count = match self.random.rng.below(10) {
            0..2 => 1,
            2..5 => 8,
            _ => 64,
        };
        let steps: Vec<Step> = (0..count).map(|_| self.step()).collect();
        self.session.pipeline(&steps)
    }

    /// MULTI … EXEC of random commands; each reply inside EXEC has its own rule.
    fn transaction(&mut self) -> Result<()> {
        let count = self.random.rng.below(8);
        let inner: Vec<Step> = (0..count).map(|_| self.step()).collect();
        let mut steps = vec![Step::exact(&["MULTI"])];
        let mut rules = Vec::new();
        for step in inner {
            // These end the transaction or are not queued.
            let name = step.args[0].to_ascii_lowercase();
            if [&b"exec"[..], b"discard", b"multi"].contains(&name.as_slice())
                || self.is_left_out(&step.args, true)
            {
                continue;
            }
            rules.push((step.compare, step.args.clone()));
            steps.push(Step { args: step.args, compare: Compare::Exact });
        }
        // Valkey aborts the transaction at a nested MULTI; we follow Redis.
        if self.random.rng.chance(6) && self.session.yardstick < Version(9, 0) {
            steps.push(Step::exact(&["MULTI"]));
        }
        if self.random.rng.chance(10) {
            steps.push(Step::exact(&["DISCARD"]));
        } else {
            steps.push(Step { args: vec![b"EXEC".to_vec()], compare: Compare::Exec(rules) });
        }
        self.session.pipeline(&steps)?;
        // A SELECT that was queued and then discarded was not carried out: begin anew from a known place.
        let db = self.session.db.clone();
        self.session.pipeline(&[Step::exact(&[&b"SELECT"[..], &db])])
    }

    /// A batch on a connection of a user with random rights.
    fn as_restricted_user(&mut self) -> Result<()> {
        const RIGHTS: [&[&str]; 7] = [
            &["+@all", "~s:*", "%R~l:*", "%W~h:*", "&news*"],
            &["+@read", "~*", "&*"],
            &["+@all", "-@dangerous", "-@blocking", "%R~*", "~[tz]:*"],
            &["+@all", "-set", "-@list", "~*", "(+@list %R~l:*)", "(+set %W~s:*)"],
            &["+@write", "+@transaction", "~*:1*"],
            &["+@fast", "-@write", "+select|0", "~*"],
            &["+@keyspace", "+@string", "+config|get", "~?:[1-6]"],
        ];
        let rights = RIGHTS[self.random.rng.below(RIGHTS.len() as u64) as usize];
        let mut rules = vec!["ACL", "SETUSER", "restricted", "reset", "on", ">secret"];
        rules.extend(rights);
        if self.random.rng.chance(30) {
            rules.push("+multi");
        }
        self.session.administer(&rules)?;
        let mut pair = self.session.second_pair()?;
        let db = self.session.db.clone();
        let mut steps = vec![
            Step::exact(&["AUTH", "restricted", "wrong"]),
            Step::exact(&["AUTH", "restricted", "secret"]),
        ];
        // WAIT and WAITAOF have other categories since 7.4, COMMAND GETKEYS another arity since 7.2.
        // What shuts the mouth of a connection, or changes more than the data, has scenes of its own.
        let apart = |step: &Step| {
            let name = step.args[0].to_ascii_lowercase();
            [
                "client",
                "hello",
                "select",
                "swapdb",
                "subscribe",
                "psubscribe",
                "debug",
                "wait",
                "waitaof",
                "command",
            ]
            .iter()
            .any(|word| word.as_bytes() == name)
        };
        steps.extend((0..30).map(|_| self.step()).filter(|step| !apart(step)));
        self.session.db = db;
        for step in &steps {
            let replies = [pair[0].call(&step.args)?, pair[1].call(&step.args)?];
            self.session.sent += 1;
            self.session.count(&step.args, &replies[0]);
            if !self.session.expect(&step.args, step.compare.clone(), &replies[0], &replies[1]) {
                return Ok(());
            }
        }
        if self.session.cluster.is_some() {
            return Ok(());
        }
        // Of several forbidden keys in a malformed command that stores, Redis may name another one (docs/reference/compatibility.md).
        let stores = steps
            .iter()
            .flat_map(|step| &step.args)
            .any(|word| word.to_ascii_lowercase().ends_with(b"store"));
        self.session
            .check(&["ACL", "LOG"], if stores { Compare::Kind } else { Compare::AclLog })?;
        self.session.check(&["ACL", "LOG", "RESET"], Compare::Exact)?;
        Ok(())
    }

    /// A batch under notify-keyspace-events: the events must be equal too.
    fn with_keyspace_events(&mut self) -> Result<()> {
        let classes = self.random.one_of(&["KEA", "KEA", "Kg$l", "Eshz", "KEg$lshzxetn"]);
        let on: [&[u8]; 4] = [b"CONFIG", b"SET", b"notify-keyspace-events", &classes];
        self.session.administer(&on)?;
        let mut pair = self.session.second_pair()?;
        for client in &mut pair {
            client.push(&["PSUBSCRIBE", "__key*__:*"]);
            client.push(&["SUBSCRIBE", "the end"]);
            client.flush()?;
            client.read()?;
            client.read()?;
        }
        let db = self.session.db.clone();
        let mut steps: Vec<Step> = (0..30).map(|_| self.step()).collect();
        if self.session.cluster.is_some() {
            // The events of different shards have no order.
            steps.retain(|step| !step.args[0].eq_ignore_ascii_case(b"select"));
            self.session.db = db;
        }
        self.session.pipeline(&steps)?;
        self.session.both(&["PUBLISH", "the end", ""])?;
        let mut events = Vec::new();
        for client in &mut pair {
            let mut seen = Vec::new();
            loop {
                let message = client.read()?;
                let items = message.elements().context("a message that is no array")?;
                if items.get(1).and_then(Value::bytes) == Some(b"the end") {
                    break;
                }
                if !tells_of_a_consumer(items) {
                    seen.push(message);
                }
            }
            client.call(&["RESET"])?;
            events.push(seen);
        }
        self.session.administer(&["CONFIG", "SET", "notify-keyspace-events", ""])?;
        if !self.session.tainted && events[0] != events[1] {
            self.event_difference(&events, &steps, &classes);
        }
        Ok(())
    }

    fn event_difference(&mut self, events: &[Vec<Value>], steps: &[Step], classes: &[u8]) {
        let text = |message: &Value| {
            let items = message.elements().unwrap_or_default();
            let words: Vec<String> =
                items.iter().skip(2).filter_map(Value::bytes).map(escape).collect();
            words.join(" ")
        };
        let at = (0..events[0].len().max(events[1].len()))
            .find(|at| events[0].get(*at) != events[1].get(*at))
            .unwrap_or_default();
        let near = |events: &[Value]| {
            let from = at.saturating_sub(2).min(events.len());
            let until = (at + 3).min(events.len());
            events[from..until].iter().map(text).collect::<Vec<_>>().join(" | ")
        };
        let sent: Vec<String> = steps.iter().map(|step| show(&step.args)).collect();
        let detail = format!(
            "keyspace events differ at event {at}\n    a: {}\n    b: {}\n  commands:\n    {}",
            near(&events[0]),
            near(&events[1]),
            sent.join("\n    ")
        );
        self.session.complain(&[b"(keyspace events)", classes], detail);
    }

    fn scene(&mut self) -> Result<()> {
        let fits = |name: &str| {
            self.only
                .as_deref()
                .is_none_or(|word| name.to_lowercase().contains(&word.to_lowercase()))
        };
        let is_left_out = |name: &str| {
            (self.session.cluster.is_some()
                && router::SCENES_LEFT_OUT.iter().any(|it| it.0 == name))
                || (self.session.routed_port.is_some() && name == router::SCENE_OF_USERS)
        };
        let scenes: Vec<_> = procedures::SCENES
            .iter()
            .filter(|scene| fits(scene.1) && !is_left_out(scene.1))
            .collect();
        let total: u64 = scenes.iter().map(|scene| scene.0).sum();
        if total == 0 {
            return self.batch();
        }
        let mut at = self.random.rng.below(total);
        for (weight, name, scene) in scenes {
            if at < *weight {
                return scene(&mut self.session, &mut self.random).with_context(|| {
                    format!("scene '{name}', after {} commands", self.session.sent)
                });
            }
            at -= weight;
        }
        unreachable!("the weights add up to the total")
    }

    /// Prints the differences since the last report, each with a history as short as it gets.
    fn report(&mut self, options: &Options) -> Result<()> {
        while self.reported < self.session.mismatches.len() {
            // Several differences of one batch mostly follow from the first.
            let mismatch = self.session.mismatches.remove(self.reported);
            self.session.mismatches.truncate(self.reported);
            if !self.known.insert(mismatch.likeness()) {
                self.repeats += 1;
                break;
            }
            let sent = self.session.sent;
            println!(
                "\nmismatch {} at command {} (RESP{}, db {})\n  {}\n    {}",
                self.reported + 1,
                mismatch.number,
                mismatch.setting.0,
                escape(&mismatch.setting.1),
                show(&mismatch.args),
                mismatch.detail
            );
            let scripted =
                mismatch.args[0].starts_with(b"(") || self.reported >= options.mismatches;
            let short = if scripted { None } else { shrink::shrink(&mut self.session, &mismatch)? };
            let (title, history) = match short.as_deref() {
                Some([]) => {
                    ("  shown again on empty servers, without any command before it", &[][..])
                }
                Some(history) => ("  shown again by these commands on empty servers:", history),
                None => {
                    let from = mismatch.history.len().saturating_sub(25);
                    (
                        "  the last commands that named its keys (not reproduced by them alone):",
                        &mismatch.history[from..],
                    )
                }
            };
            println!("{title}");
            for sent in history {
                println!("    {:>8}  {}", sent.number, show(&sent.args));
            }
            self.session.sent = sent;
            self.session.mismatches.truncate(self.reported);
            self.session.mismatches.push(mismatch);
            self.reported += 1;
        }
        Ok(())
    }

    fn finish(mut self, seed: u64, took: Duration, options: &Options) -> Result<u64> {
        let sent = self.session.sent;
        println!(
            "diff: seed {seed}: {sent} commands in {:.1} s ({:.0} commands/s), {} mismatches, {} more like them",
            took.as_secs_f64(),
            sent as f64 / took.as_secs_f64(),
            self.session.mismatches.len(),
            self.repeats
        );
        for line in self.session.exceptions.summary() {
            println!("  exception, {line}");
        }
        for server in &mut self.session.servers {
            if !server.alive() {
                bail!("{} is not running any more:\n{}", server.name, server.log_tail());
            }
        }
        if options.only.is_none()
            && !options.additions
            && !options.router_cluster
            && sent >= COVERS_ALL
        {
            self.check_coverage()?;
        }
        if !self.session.mismatches.is_empty() {
            bail!("{} mismatches; replay with --seed {seed}", self.session.mismatches.len());
        }
        Ok(sent)
    }

    /// Every command of redis-server must have succeeded at least once, but for [`LEFT_OUT`].
    fn check_coverage(&mut self) -> Result<()> {
        let (mut unsent, mut failing) = (Vec::new(), Vec::new());
        for name in self.session.commands.iter() {
            let is_container = self.session.containers.contains(name);
            if is_container || LEFT_OUT.iter().any(|(left_out, _)| left_out == name) {
                continue;
            }
            match self.session.covered.get(name) {
                None => unsent.push(name.as_str()),
                Some((_, 0)) => failing.push(name.as_str()),
                Some(_) => {}
            }
        }
        println!("  commands exercised: {}", self.session.covered.len());
        if !unsent.is_empty() || !failing.is_empty() {
            bail!(
                "never sent: {}; never answered without an error: {}",
                unsent.join(", "),
                failing.join(", ")
            );
        }
        Ok(())
    }
}

/// Whether a key or field would expire while the test runs: the clock would decide which server still has it. Expiry itself
/// has a scene.
fn sets_a_short_time(args: &[Vec<u8>]) -> bool {
    const LONG_MS: i64 = 1_000_000;
    args.iter().enumerate().any(|(at, word)| {
        let (distance, unit_ms) = match &word[..] {
            b"EXPIRE" | b"HEXPIRE" | b"SETEX" => (2, 1000),
            b"PEXPIRE" | b"HPEXPIRE" | b"PSETEX" => (2, 1),
            b"EX" => (1, 1000),
            b"PX" => (1, 1),
            _ => return false,
        };
        let time = args.get(at + distance).and_then(|time| stdx::parse_i64(time));
        time.is_some_and(|time| (1..LONG_MS / unit_ms).contains(&time))
    })
}

/// Whether a distortion has produced an ID that depends on the clock, or an option that the yardstick may lack.
fn has_become_incomparable(args: &[Vec<u8>]) -> bool {
    let has = |word: &[u8]| args.iter().any(|arg| arg == word);
    match &args[0][..] {
        b"XADD" => has(b"*"),
        b"HSETEX" => has(b"NX") || has(b"XX"),
        _ => has(b"AGGREGATE") && has(b"COUNT"),
    }
}

/// Spoils a command: a word lost, added, replaced or doubled.
fn distort(args: &mut Vec<Vec<u8>>, random: &mut Gen) {
    let junk = tokens::token("junk").map(|make| make(random)).unwrap_or_default();
    let at = 1 + random.rng.below(args.len() as u64) as usize;
    match random.rng.below(4) {
        0 if at < args.len() => {
            args.remove(at);
        }
        1 => args.insert(at, junk),
        2 if at < args.len() => args[at] = junk,
        _ => {
            let last = args[args.len() - 1].clone();
            args.push(last);
        }
    }
    let is = |at: usize, word: &str| args[at].eq_ignore_ascii_case(word.as_bytes());
    if args.len() == 2 && is(0, "acl") && is(1, "list") {
        // This was `ACL CAT list`. It is no error without CAT, but its replies are compared in another way.
        args.push(b"x".to_vec());
    }
}

/// Command names and option words in upper, lower and mixed case.
fn vary_case(args: &mut [Vec<u8>], random: &mut Gen) {
    for (at, arg) in args.iter_mut().enumerate() {
        let word = arg.len() >= 2 && arg.iter().all(u8::is_ascii_alphabetic);
        let upper = arg.iter().all(u8::is_ascii_uppercase);
        if !word || (at > 0 && !upper) || !random.rng.chance(35) {
            continue;
        }
        let mixed = random.rng.chance(30);
        for byte in arg.iter_mut() {
            if !mixed || random.rng.chance(50) {
                *byte = byte.to_ascii_lowercase();
            }
        }
    }
}

/// XREADGROUP and XAUTOCLAIM make their consumer in any case since 7.2, before only when there was something for it.
/// Source: redis 7.2 `t_stream.c` (xreadgroupCommand, xautoclaimCommand).
fn tells_of_a_consumer(message: &[Value]) -> bool {
    message.iter().filter_map(Value::bytes).any(|part| part.ends_with(b"xgroup-createconsumer"))
}
