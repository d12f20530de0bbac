//! The load of a storm: random commands of the grammar, and numbered writes of which none may be lost.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::group::PATIENCE;
use crate::diff::grammar::Grammar;
use crate::diff::tokens::Gen;
use crate::diff::versions::Version;
use crate::paths;
use crate::wire::{Client, Value};

/// The numbers are pushed on this list, in a database that the grammar does not know.
pub const LEDGER: (&str, &str) = ("14", "ledger");
/// Connections with random commands.
const RANDOM: u64 = 3;
/// What the grammar has about other things than data, and what is left to the deeds.
const NOT_SAID: &[&str] = &[
    "ACL",
    "AUTH",
    "CLIENT",
    "CONFIG",
    "DEBUG",
    "FAILOVER",
    "FLUSHALL",
    "MIGRATE",
    "PUNSUBSCRIBE",
    "REPLICAOF",
    "SAVE",
    "SHUTDOWN",
    "SLAVEOF",
    "UNSUBSCRIBE",
];

/// Parts of the templates by which redis-server's own replicas come to differ from it: BITFIELD with OVERFLOW FAIL, and
/// ranges of names among different scores (docs/reference/compatibility.md).
const NOT_WITH_REDIS: &[&str] = &["FAIL|", "$z $lmin"];
/// Some 50 ms between two writes.
const SLOW_SCRIPT: [&str; 4] = [
    "EVAL",
    "redis.call('incr', KEYS[1]) for i = 1, 3e6 do end redis.call('incr', 'undeclared')",
    "1",
    "slow",
];

/// The writers' threads; they end with it.
pub struct Writers(Arc<Shared>);

#[derive(Default)]
struct Shared {
    port: AtomicU16,
    resting: AtomicBool,
    ended: AtomicBool,
    /// Writers that may have something under way.
    busy: AtomicU64,
    commands: AtomicU64,
    /// The last number that was sent.
    number: AtomicU64,
    /// How many were acknowledged, also those that may be lost since.
    answered: AtomicU64,
    /// Those that must be in the ledger. It is locked while one is under way.
    acknowledged: Mutex<Vec<u64>>,
}

impl Writers {
    /// They rest until [`Writers::go_on`]. `is_mixed`: they say only what redis-server knows.
    pub fn start(seed: u64, port: u16, is_mixed: bool) -> Result<Writers> {
        let shared =
            Arc::new(Shared { port: port.into(), resting: true.into(), ..Shared::default() });
        let read = |file| std::fs::read_to_string(paths::root().join("tests").join(file));
        let text = read("diff-grammar.txt")? + &read("storm-grammar.txt")?;
        let text = if is_mixed { Version(7, 0) } else { Version(8, 0) }.select(&text)?;
        let is_said =
            |line: &&str| !is_mixed || !NOT_WITH_REDIS.iter().any(|word| line.contains(word));
        let text = text.lines().filter(is_said).collect::<Vec<_>>().join("\n");
        let now = std::time::UNIX_EPOCH.elapsed()?.as_secs() as i64;
        for writer in 0..RANDOM {
            let (shared, grammar) = (Arc::clone(&shared), Grammar::parse(&text)?);
            let mut draw = Gen::new(seed * RANDOM + writer, now);
            std::thread::spawn(move || {
                shared.repeat(|client, _| shared.say_random(client, &grammar, &mut draw))
            });
        }
        let numbering = Arc::clone(&shared);
        std::thread::spawn(move || {
            numbering.repeat(|client, port| numbering.push_number(client, port))
        });
        Ok(Writers(shared))
    }

    /// They write.
    pub fn go_on(&self) {
        self.0.resting.store(false, SeqCst);
    }

    /// They stop; an error if one of them gets no answer.
    pub fn rest(&self) -> Result<()> {
        self.0.resting.store(true, SeqCst);
        let started = Instant::now();
        while self.0.busy.load(SeqCst) > 0 {
            ensure!(started.elapsed() < PATIENCE, "a writer gets no answer");
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// No number goes to another port once this has returned.
    pub fn turn_to(&self, port: u16) {
        self.0.port.store(port, SeqCst);
        drop(self.acknowledged());
    }

    /// What was acknowledged so far may be lost.
    pub fn forget(&self) {
        self.acknowledged().clear();
    }

    /// The numbers that must be in the ledger, rising.
    pub fn acknowledged(&self) -> MutexGuard<'_, Vec<u64>> {
        self.0.acknowledged()
    }

    /// Random commands that were answered, and numbers that were acknowledged.
    pub fn counts(&self) -> (u64, u64) {
        (self.0.commands.load(SeqCst), self.0.answered.load(SeqCst))
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.0.ended.store(true, SeqCst);
    }
}

impl Shared {
    fn acknowledged(&self) -> MutexGuard<'_, Vec<u64>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A writer's life. A connection that breaks is made anew; one that hangs is noticed by [`Writers::rest`].
    fn repeat(&self, mut write: impl FnMut(&mut Client, u16) -> Result<()>) {
        let mut connection = None;
        while !self.ended.load(SeqCst) {
            self.busy.fetch_add(1, SeqCst);
            if !self.resting.load(SeqCst) {
                let port = self.port.load(SeqCst);
                let kept =
                    connection.take().filter(|(to, _)| *to == port).map(|(_, client)| client);
                if let Some(mut client) = kept.or_else(|| Client::connect(port, 4 * PATIENCE).ok())
                {
                    connection = write(&mut client, port).is_ok().then_some((port, client));
                }
            }
            self.busy.fetch_sub(1, SeqCst);
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// A pipeline, or a transaction.
    fn say_random(&self, client: &mut Client, grammar: &Grammar, draw: &mut Gen) -> Result<()> {
        let mut commands: Vec<_> =
            (0..draw.rng.between(1, 24)).map(|_| grammar.pick(draw).expand(draw)).collect();
        commands.retain(|words| match &words[0][..] {
            // Or values would never grow.
            b"FLUSHDB" => draw.rng.chance(10),
            // Without a time-out it may wait for ever.
            b"WAITAOF" => words.last().is_some_and(|timeout| timeout != b"0"),
            // They would end a transaction early.
            b"EXEC" | b"DISCARD" => false,
            name => !NOT_SAID.iter().any(|not| not.as_bytes() == name),
        });
        if draw.rng.below(300) == 0 {
            commands.push(SLOW_SCRIPT.map(|word| word.as_bytes().to_vec()).into());
        }
        // As in Redis, PFCOUNT changes a replica that it reaches after a failover. A transaction with a write is refused there.
        let counts = commands.iter().any(|words| words[0] == b"PFCOUNT");
        commands.extend(counts.then(|| vec![b"DEL".to_vec(), b"nothing".to_vec()]));
        if counts || draw.rng.chance(10) {
            commands.insert(0, vec![b"MULTI".to_vec()]);
            commands.push(vec![b"EXEC".to_vec()]);
        }
        commands.iter().for_each(|words| client.push(words));
        client.flush()?;
        commands.iter().try_for_each(|_| client.read().map(drop))?;
        self.commands.fetch_add(commands.len() as u64, SeqCst);
        Ok(())
    }

    fn push_number(&self, client: &mut Client, port: u16) -> Result<()> {
        client.expect_ok(&["SELECT", LEDGER.0])?;
        let mut acknowledged = self.acknowledged();
        ensure!(port == self.port.load(SeqCst), "another master");
        let number = self.number.fetch_add(1, SeqCst) + 1;
        if let Value::Int(_) = client.call(&["RPUSH", LEDGER.1, &number.to_string()])? {
            acknowledged.push(number);
            self.answered.fetch_add(1, SeqCst);
        }
        Ok(())
    }
}
