//! Reads keys from running servers with DUMP and PTTL, which any of them allows.

use std::time::Instant;

use anyhow::{Context, Result, bail};
use persistence::dump::{RestoreError, restore_payload};
use persistence::rdb::{DecodeOptions, RdbErrorKind};
use resp::Value;
use topology::{Info, text};

use super::pipeline::{Pipeline, check};
use super::plan::show_key;

/// About so many bytes of payloads are asked for at once, since the server holds them all in its memory.
const ROUND_BYTES: usize = 4 << 20;
const ROUND_KEYS_MAX: usize = 2000;
/// Two readings of one expiry time differ by less than this, plus their round trips.
pub const SLACK_MS: i64 = 1000;

/// A server's clock, which this machine's own need not agree with.
#[derive(Clone, Copy)]
pub struct Clock {
    base_ms: i64,
    read_at: Instant,
}

impl Clock {
    pub fn of(pipeline: &mut Pipeline) -> Result<Clock> {
        let info = Info::parse(&text(&pipeline.lanes[0].call(&[b"INFO", b"server"])?));
        // Redis tells its time since 6.2.
        let base_ms = info.int("server_time_usec").map_or_else(crate::time::now, |us| us / 1000);
        Ok(Clock { base_ms, read_at: Instant::now() })
    }

    pub fn now(self) -> i64 {
        self.base_ms + self.read_at.elapsed().as_millis() as i64
    }
}

/// What a server has under a key.
pub enum Stored {
    Nothing,
    /// With its expiry time by the reader's clock.
    Value(structures::Value, Option<i64>),
    /// Why Redoubt cannot hold it.
    Unsupported(String),
}

pub struct Reader {
    pub clock: Clock,
    pub options: DecodeOptions,
    /// The longest round trip of PTTL so far.
    delay_ms: i64,
    round_keys: usize,
    /// False once the server has refused MGET, or has turned out to be a cluster.
    may_get: bool,
}

impl Reader {
    pub fn new(clock: Clock) -> Reader {
        Reader {
            clock,
            options: DecodeOptions::default(),
            delay_ms: 0,
            round_keys: 4,
            may_get: true,
        }
    }

    /// How far two of its readings of one expiry time can be apart.
    pub fn slack_ms(&self) -> i64 {
        SLACK_MS + self.delay_ms
    }

    /// Passes each key's position and value to `visit`, in any order.
    pub fn fetch(
        &mut self,
        pipeline: &mut Pipeline,
        db: usize,
        keys: &[&[u8]],
        visit: &mut dyn FnMut(usize, Dumped<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut done = 0;
        while let round @ [_, ..] = &keys[done..keys.len().min(done + self.round_keys)] {
            let (times, mut bytes) = (self.expiry_times(pipeline, db, round)?, 0);
            let mut pass = |at: usize, reply: &Value, is_string| {
                let (payload, options) = (reply.as_bytes(), &self.options);
                bytes += payload.map_or(0, <[u8]>::len);
                visit(done + at, Dumped { payload, is_string, expire_at: times[at], options })
            };
            // Among many small keys, one MGET costs the server a fraction of a DUMP for each string.
            let is_worth_it = self.may_get && self.round_keys == ROUND_KEYS_MAX;
            let strings = if is_worth_it { strings(pipeline, db, round)? } else { Vec::new() };
            self.may_get &= !(is_worth_it && strings.is_empty());
            let mut rest = Vec::new();
            for at in 0..round.len() {
                match strings.get(at).filter(|it| it.as_bytes().is_some()) {
                    Some(string) => pass(at, string, true)?,
                    None => rest.push(at),
                }
            }
            let names = Vec::from_iter(rest.iter().map(|at| round[*at]));
            ask(pipeline, db, "DUMP", &names, &mut |at, reply| pass(rest[at], &reply, false))?;
            let fitting = ROUND_BYTES / (bytes / round.len()).max(1);
            self.round_keys = fitting.clamp(1, (2 * self.round_keys).min(ROUND_KEYS_MAX));
            done += round.len();
        }
        Ok(())
    }

    fn expiry_times(
        &mut self,
        pipeline: &mut Pipeline,
        db: usize,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<i64>>> {
        let (sent, mut times) = (self.clock.now(), vec![None; keys.len()]);
        ask(pipeline, db, "PTTL", keys, &mut |at, reply| {
            let ttl = reply.as_i64().context("the reply to PTTL is malformed")?;
            times[at] = (ttl >= 0).then(|| sent.saturating_add(ttl));
            Ok(())
        })?;
        self.delay_ms = self.delay_ms.max(self.clock.now() - sent);
        Ok(times)
    }
}

/// A server's answers about a key.
pub struct Dumped<'a> {
    pub payload: Option<&'a [u8]>,
    /// The payload is a string's plain text.
    pub is_string: bool,
    /// By the reader's clock.
    pub expire_at: Option<i64>,
    options: &'a DecodeOptions,
}

impl Dumped<'_> {
    pub fn decode(&self, key: &[u8]) -> Result<Stored> {
        let Some(payload) = self.payload else { return Ok(Stored::Nothing) };
        if self.is_string {
            return Ok(Stored::Value(structures::Value::Str(payload.into()), self.expire_at));
        }
        let why = match restore_payload(payload, self.options) {
            Ok(value) => return Ok(Stored::Value(value, self.expire_at)),
            // A hash whose fields have all expired.
            Err(RestoreError::BadData(None)) => return Ok(Stored::Nothing),
            Err(RestoreError::BadData(Some(error))) => match error.kind() {
                RdbErrorKind::ModuleType { name, .. } => {
                    return Ok(Stored::Unsupported(name.clone()));
                }
                RdbErrorKind::UnsupportedType { code } => {
                    let name = persistence::rdb::type_name(*code).unwrap_or("unknown");
                    return Ok(Stored::Unsupported(name.into()));
                }
                _ => error.to_string(),
            },
            Err(_) => "its DUMP payload has a format that this release does not know".into(),
        };
        bail!("cannot read {}: {why}", show_key(key))
    }
}

/// The reply to MGET, which is empty if the server refuses it.
fn strings(pipeline: &mut Pipeline, db: usize, keys: &[&[u8]]) -> Result<Vec<Value>> {
    let lane = pipeline.lane_for(db, keys[0])?;
    if !lane.master.report.cluster.is_empty() {
        return Ok(Vec::new());
    }
    Ok(match lane.try_call(&[&[&b"MGET"[..]], keys].concat())? {
        Value::Array(values) if values.len() == keys.len() => values,
        _ => Vec::new(),
    })
}

/// Sends one command for each key, and fails at an error reply.
fn ask(
    pipeline: &mut Pipeline,
    db: usize,
    name: &str,
    keys: &[&[u8]],
    take: &mut dyn FnMut(usize, Value) -> Result<()>,
) -> Result<()> {
    let mut answered = |at: usize, reply: Value| {
        take(at, check(reply).with_context(|| format!("{name} {} is refused", show_key(keys[at])))?)
    };
    for (at, key) in keys.iter().enumerate() {
        pipeline.send(db, (name, key), &[], at, &mut answered)?;
    }
    pipeline.finish(&mut answered)
}
