//! `--failovers`: the same conversations with one Redis and with a group whose master changes in the middle of each.
//!
//! A round plays many conversations up to a random step, changes the master, and plays the rest. [`play::Action`] names the few
//! things that may differ. The [`workloads`] go on during the change itself.

mod conversations;
mod peer;
mod play;
mod workloads;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use stdx::Prng;

use self::play::Player;
use self::workloads::{Side, Tally};
use super::Options;
use crate::bench::retry;
use crate::machines::Machines;
use crate::paths;
use crate::server::Program;
use crate::server::Server;
use crate::wire::{Client, Value, escape};

/// Crashes are detected at once. The long timeout keeps a loaded machine from adding failovers.
const DIRECTIVES: &[(&str, &str)] = &[
    ("dir", "data"),
    ("threads", "2"),
    ("down-after-milliseconds", "10000"),
    ("enable-debug-command", "yes"),
];

/// With shards, this database is spread.
const SPREAD: u64 = 15;
/// A router stops waiting for a shard that has been silent for so long, which a busy machine can cause.
const SILENCE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Nothing,
    Kill,
    Switchover,
    Stop,
    /// To this number of shards.
    Resize(u64),
}

impl Change {
    fn of_round(options: &Options, seed: u64, round: u64) -> Change {
        match round % 8 {
            _ if options.calm => Change::Nothing,
            // Two in a row, so that the other changes meet two shards.
            step @ (2 | 3) if options.shards == Some(2) => Change::Resize(step - 1),
            _ => [Change::Kill, Change::Switchover, Change::Stop][((seed + round) % 3) as usize],
        }
    }

    fn ends_master(self) -> bool {
        matches!(self, Change::Kill | Change::Stop)
    }

    fn apply(self, group: &mut Machines, master: usize) -> Result<()> {
        match self {
            Change::Nothing => {}
            Change::Kill => group.servers[master].kill(),
            Change::Switchover => group.operate(&format!(
                "switchover --to {}",
                group.address(group.replica_of(master)?)
            ))?,
            Change::Resize(shards) => group.operate(&format!("shards {shards} --yes"))?,
            Change::Stop => {
                group.servers[master].signal(Signal::TERM)?;
                retry(Duration::from_millis(10), || {
                    ensure!(!group.servers[master].alive(), "the master does not stop");
                    Ok(())
                })?;
            }
        }
        Ok(())
    }
}

struct Run<'a> {
    options: &'a Options,
    redis: Server,
    group: Machines,
    prng: Prng,
    /// The user and object of each entry that Redis's ACL LOG has had.
    denials: BTreeSet<[String; 2]>,
    steps: u64,
    tally: Tally,
}

/// Returns the number of compared steps.
pub fn run(options: &Options, seed: u64, count: u64) -> Result<u64> {
    let rounds = if options.calm { "rounds without a fault" } else { "changes of master" };
    println!("diff: seed {seed}, {count} {rounds}");
    let mut run = Run::start(options, seed)?;
    for round in 0..count {
        let change = Change::of_round(options, seed, round);
        run.round(round, change)
            .with_context(|| format!("round {round} ({change:?}); replay with --seed {seed}"))?;
    }
    if !options.calm && options.shards.is_none() && run.has_topic("half-close") {
        half_close_in_an_outage(&mut run.group)?;
    }
    println!("diff: {}", run.tally);
    println!("diff: seed {seed}: {} steps across {count} {rounds}, 0 mismatches", run.steps);
    Ok(run.steps)
}

impl Run<'_> {
    fn start(options: &Options, seed: u64) -> Result<Run<'_>> {
        let redis = Server::start(&Program::named(&options.a)?, &[("hz", "100")])?;
        let spread = options.shards.map(|_| ("spread", &*SPREAD.to_string().leak()));
        let group = Machines::with_shards(
            &paths::redoubt_binary(),
            &[DIRECTIVES, spread.as_slice()].concat(),
            options.shards.map(usize::from),
        )?;
        group.settle()?;
        for server in [&redis, &group.servers[0]] {
            for line in conversations::SETUP {
                server.client()?.expect_ok(&line.split(' ').collect::<Vec<_>>())?;
            }
        }
        let (prng, denials, tally) = (Prng::new(seed), BTreeSet::new(), Tally::default());
        Ok(Run { options, redis, group, prng, denials, steps: 0, tally })
    }

    fn has_topic(&self, topic: &str) -> bool {
        self.options.only.as_ref().is_none_or(|word| topic.contains(word))
    }

    fn round(&mut self, round: u64, change: Change) -> Result<()> {
        self.group.settle()?;
        let (machines, masters) = (self.group.servers.len(), self.group.masters());
        let master = masters[self.prng.below(masters.len() as u64) as usize];
        for (at, feature) in (0..machines).zip(self.options.without.iter().cycle()) {
            self.group.data_node(at)?.expect_ok(&["DEBUG", "REPLAY-WITHOUT", feature])?;
        }
        // A client of the machine that ends would lose its connection.
        let staying =
            Vec::from_iter((0..machines).filter(|at| *at != master || !change.ends_master()));
        let ports = Vec::from_iter(staying.iter().map(|at| self.group.servers[*at].port));
        if change == Change::Resize(1) {
            add_ballast(&self.group.servers[0])?;
        }
        let mut found = self.play(round, change, master, &ports)?;
        self.denials.extend(denials(self.redis.client()?)?);
        for at in staying {
            for [user, object] in denials(self.group.data_node(at)?)?.difference(&self.denials) {
                // While a group forms, a machine may log in before the other has learned its secret.
                if !(user.starts_with("__member-") && object == "AUTH") {
                    found.push(format!("mismatch in ACL LOG: it blames {user} for {object}"));
                }
            }
        }
        found.iter().take(self.options.mismatches).for_each(|text| println!("\n{text}"));
        let witness = &self.group.servers[(master + 1) % 3];
        ensure!(found.is_empty(), "{} mismatches\n{}", found.len(), witness.log_tail());
        if change.ends_master() {
            self.group.start(master)?;
        }
        Ok(())
    }

    /// Plays the conversations and workloads on both sides around the change, and returns the mismatches.
    fn play(
        &mut self,
        round: u64,
        change: Change,
        master: usize,
        ports: &[u16],
    ) -> Result<Vec<String>> {
        let mut all = conversations::of_round(&mut self.prng, round, self.options.shards.is_some());
        // The move of its slot aborts a transaction.
        let has_open_watch = |topic: &str| topic.ends_with("watches");
        all.retain(|it| !(matches!(change, Change::Resize(_)) && has_open_watch(it.topic)));
        all.retain(|it| self.has_topic(it.topic));
        self.steps += all.iter().map(|it| it.steps.len() as u64).sum::<u64>();
        let (redis, mut players) = ([self.redis.port], Vec::new());
        for conversation in &all {
            players.extend([Player::new(conversation, &redis)?, Player::new(conversation, ports)?]);
        }
        together(&mut players, Player::play_to_cut);

        let (has_change, has_shards) = (change != Change::Nothing, self.options.shards.is_some());
        let chosen = Vec::from_iter(workloads::ALL.into_iter().filter(|it| self.has_topic(it.0)));
        let sides = [
            Side {
                name: "Redis",
                ports: &redis,
                has_change: false,
                has_shards: false,
                tally: &Tally::default(),
            },
            Side { name: "the group", ports, has_change, has_shards, tally: &self.tally },
        ];
        let mut found =
            workloads::during(&chosen, &sides, round, self.prng.below(u64::MAX), || {
                change.apply(&mut self.group, master)?;
                together(&mut players, |player| player.play_to_end(has_change));
                Ok(())
            })?;
        for [redis, group] in players.as_chunks_mut().0 {
            if has_shards && group.excuse_silent_shard(redis) {
                *self.tally.conversations.get_mut() += 1;
            }
            found.extend(redis.difference(group));
        }
        Ok(found)
    }
}

/// Keys that take a resize some time to copy and delete, during which other keys expire on both shards.
fn add_ballast(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    client.expect_ok(&["SELECT", &SPREAD.to_string()])?;
    for tag in 0..100 {
        let pairs = (0..200).flat_map(|key| [format!("{{{tag}}}{key}"), "1".into()]);
        client.expect_ok(&Vec::from_iter(["MSETNX".into()].into_iter().chain(pairs)))?;
    }
    Ok(())
}

fn denials(mut client: Client) -> Result<BTreeSet<[String; 2]>> {
    let log = client.expect_ok(&["ACL", "LOG", "128"])?;
    let field = |entry: &Value, name: &str| {
        let pair = entry.elements()?.chunks(2).find(|it| it[0].bytes() == Some(name.as_bytes()))?;
        pair.get(1)?.bytes().map(escape)
    };
    let denial = |entry| Some([field(entry, "username")?, field(entry, "object")?]);
    log.elements().and_then(|it| it.iter().map(denial).collect()).context("a malformed ACL LOG")
}

/// A half-closed client's request must not run after it has been held for seconds.
fn half_close_in_an_outage(group: &mut Machines) -> Result<()> {
    let master = group.settle()?;
    let (frozen, port) = ((master + 1) % 3, group.servers[(master + 2) % 3].port);
    let mut client = Client::connect(port, Duration::from_secs(30))?;
    client.expect_ok(&["INCR", "outage"])?;
    group.servers[frozen].signal(Signal::STOP)?;
    group.servers[master].kill();
    client.push(&["INCR", "outage"]);
    client.flush()?;
    client.half_close()?;
    let reply =
        client.read_or_eof().context("a half-closed client stays connected in an outage")?;
    group.servers[frozen].signal(Signal::CONT)?;
    group.start(master)?;
    group.settle()?;
    let count = group.servers[frozen].client()?.expect_ok(&["INCR", "outage"])?;
    ensure!(
        reply.is_none() && count == Value::Int(2),
        "a half-closed client's old request was not dropped: it got {reply:?}, and the next INCR {count:?}"
    );
    Ok(())
}

fn together<'a>(players: &mut [Player<'a>], play: impl Fn(&mut Player<'a>) + Copy + Send) {
    std::thread::scope(|scope| {
        players.iter_mut().for_each(|player| _ = scope.spawn(move || play(player)));
    });
}
