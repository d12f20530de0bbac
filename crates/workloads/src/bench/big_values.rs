//! What a snapshot costs a client that writes to the biggest values: its waits must not grow with them.

use anyhow::Result;
use stdx::Prng;

use super::Setting;
use super::durability::{Event, PATIENCE, Seen, add_latencies, longest_lock_us, under_probe};
use super::load::Load;
use super::report::{Bound, Report, Row};
use crate::server::{Program, Server};
use crate::wire::{Client, encode};

/// Elements of the sorted set and of the list, fields of the hash, bytes of the string.
#[derive(Clone, Copy)]
struct Sizes {
    elements: u64,
    fields: u64,
    bytes: u64,
}

const SIZES: Sizes = Sizes { elements: 5_000_000, fields: 1_000_000, bytes: 512 << 20 };
/// Bytes of the string that one request fills in; also of the longest strings that are not in pages.
const PIECE: u64 = 1 << 20;

const EVENTS: &[(Event, &str)] = &[
    (Event::Idle, "idle"),
    (Event::Save, "BGSAVE"),
    (Event::Rewrite, "AOF rewrite without an RDB"),
    (Event::Sync, "full sync"),
];

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let part = if setting.quick { 16 } else { 1 };
    let sizes = Sizes {
        elements: SIZES.elements / part,
        fields: SIZES.fields / part,
        bytes: SIZES.bytes / part,
    };
    let mut report = Report::new(
        "big-values",
        format!(
            "A sorted set and a list of {} elements, a hash of {} fields, a string of {} MiB; one client changes them in turn, \
             2000 times a second, each request timed from when it was due. Beside them the string's bytes once more, in strings of 1 MiB. \
             Memory is the resident set.",
            sizes.elements,
            sizes.fields,
            sizes.bytes >> 20
        ),
    );
    let (redis, ours) = (measure(&setting.redis, sizes)?, measure(&setting.ours, sizes)?);
    for ((&(event, name), (mut redis, _)), (mut ours, lock_us)) in
        EVENTS.iter().zip(redis).zip(ours)
    {
        add_latencies(&mut report, event, name, &mut redis, &mut ours);
        if event == Event::Idle {
            continue;
        }
        let memory = format!("{name}: extra memory");
        // A child tells of its memory only between keys, and knows nothing of its buffers.
        report.add(Row::new(memory, "%", None, ours.memory_percent));
        report.add(Row::new(format!("{name}: time"), "s", Some(redis.seconds), ours.seconds));
        if let Some(us) = lock_us {
            let row = Row::new(format!("{name}: longest time under a lock"), "ms", None, us / 1e3);
            report.add(row.within(Bound::AtMost(5.0)));
        }
    }
    Ok(report)
}

/// For each of [`EVENTS`] what was seen, and the longest time under a lock.
fn measure(program: &Program, sizes: Sizes) -> Result<Vec<(Seen, Option<f64>)>> {
    let directives = [("repl-diskless-sync-delay", "0"), ("aof-use-rdb-preamble", "no")];
    let server = Server::start(program, &directives)?;
    fill(&server, sizes)?;
    let mut client = Client::connect(server.port, PATIENCE)?;
    let mut one = |&(event, name): &(Event, &str)| {
        println!("  {}: {name}", server.name);
        let request = move |rng: &mut Prng, out: &mut Vec<u8>| change(sizes, rng, out);
        let seen = under_probe(program, &server, &mut client, event, 1, request)?;
        Ok((seen, longest_lock_us(&mut client)))
    };
    EVENTS.iter().map(&mut one).collect()
}

fn fill(server: &Server, sizes: Sizes) -> Result<()> {
    let send = |requests: u64, pipeline: usize, one: &mut dyn FnMut(u64, &mut Vec<u8>)| {
        let mut numbers = 0..;
        let make = &mut |out: &mut Vec<u8>| one(numbers.next().unwrap_or(0), out);
        Load { port: server.port, clients: 2, pipeline, requests, make }.run().map(drop)
    };
    send(sizes.elements, 256, &mut |n, out| {
        encode(&["ZADD", "zset", &n.to_string(), &format!("member:{n}")], out);
    })?;
    send(sizes.elements, 256, &mut |n, out| {
        encode(&["RPUSH", "list", &format!("element:{n}")], out)
    })?;
    send(sizes.fields, 256, &mut |n, out| {
        encode(&["HSET", "hash", &format!("field:{n}"), &format!("value:{n}")], out);
    })?;
    // Half of it is noise, so that compression has work, and saves something.
    let mut rng = Prng::new(1);
    let piece: Vec<u8> =
        (0..PIECE).map(|at| if at % 64 < 32 { rng.next_u64() as u8 } else { 0 }).collect();
    send(sizes.bytes / PIECE, 1, &mut |n, out| {
        encode(&[&b"SETRANGE"[..], b"string", (n * PIECE).to_string().as_bytes(), &piece], out);
    })?;
    send(sizes.bytes / PIECE, 1, &mut |n, out| {
        encode(&[&b"SET"[..], format!("piece:{n}").as_bytes(), &piece], out);
    })
}

/// One write to one of the values.
fn change(sizes: Sizes, rng: &mut Prng, out: &mut Vec<u8>) {
    let number = rng.next_u64().to_string();
    match rng.below(4) {
        0 => encode(
            &["ZADD", "zset", &number, &format!("member:{}", rng.below(sizes.elements))],
            out,
        ),
        1 => encode(&["HSET", "hash", &format!("field:{}", rng.below(sizes.fields)), &number], out),
        2 => encode(&["LMOVE", "list", "list", "LEFT", "RIGHT"], out),
        _ => encode(&["SETRANGE", "string", &rng.below(sizes.bytes).to_string(), "x"], out),
    }
}
