//! Snapshots of data of unusual shapes: none of them may keep a writer waiting.

use anyhow::Result;
use stdx::Prng;

use super::Setting;
use super::durability::{Event, PATIENCE, longest_lock_us, under_probe};
use super::report::{Bound, Report, Row};
use crate::server::{Program, Server};
use crate::wire::{Client, Value, encode};

/// Keys `0`, `1` ... of one kind.
struct Shape {
    what: &'static str,
    keys: u64,
    /// A script that makes the key `k`; `text` has so many bytes.
    fill: (&'static str, usize),
    /// What the client does; `?` is one of the keys.
    write: &'static str,
}

const MIB: usize = 1 << 20;

const SHAPES: &[Shape] = &[
    Shape {
        what: "strings of 16 KiB",
        keys: 16_384,
        fill: ("redis.call('SET', k, text)", 16 << 10),
        write: "SETRANGE ? 5 x",
    },
    Shape {
        what: "strings of 1 MiB",
        keys: 256,
        fill: ("redis.call('SET', k, text)", MIB),
        write: "EXPIRE ? 99999",
    },
    Shape {
        what: "strings that have grown to 512 KiB",
        keys: 512,
        fill: ("for n = 1, 128 do redis.call('APPEND', k, text) end", 4 << 10),
        write: "SETRANGE ? 5 x",
    },
    Shape {
        what: "strings of 1 MiB that are changed in place",
        keys: 256,
        fill: ("redis.call('SET', k, text)", MIB),
        write: "SETRANGE ? 5 x",
    },
    Shape {
        what: "packed hashes of 500 fields",
        keys: 10_000,
        fill: ("for n = 1, 500 do redis.call('HSET', k, n, text) end", 20),
        write: "HSET ? 1 x",
    },
    Shape {
        what: "hashes of 100 fields of 60 KB",
        keys: 40,
        fill: ("for n = 1, 100 do redis.call('HSET', k, n, text) end", 60_000),
        write: "HSET ? new x",
    },
    Shape {
        what: "hashes with a field of 32 MiB",
        keys: 8,
        fill: ("redis.call('HSET', k, 'long', text)", 32 * MIB),
        write: "HSET ? new x",
    },
    Shape {
        what: "lists with an element of 32 MiB",
        keys: 8,
        fill: ("redis.call('RPUSH', k, text)", 32 * MIB),
        write: "RPUSH ? x",
    },
    Shape {
        what: "sorted sets of 100 members of 300 KB",
        keys: 8,
        fill: ("for n = 1, 100 do redis.call('ZADD', k, n, n .. text) end", 300_000),
        write: "ZINCRBY ? 1 x",
    },
    Shape {
        what: "streams with an entry of 32 MiB",
        keys: 8,
        fill: ("redis.call('XADD', k, '*', 'f', text)", 32 * MIB),
        write: "XADD ? * f x",
    },
    Shape {
        what: "groups of 100,000 consumers with 10 pending entries each",
        keys: 2,
        fill: (
            "redis.call('XGROUP', 'CREATE', k, 'g', 0, 'MKSTREAM')
             for n = 1, 1000000 do redis.call('XADD', k, '*', 'f', text) end
             for n = 1, 100000 do redis.call('XREADGROUP', 'GROUP', 'g', n, 'COUNT', 10, 'STREAMS', k, '>') end",
            20,
        ),
        write: "XCLAIM ? g 1 0 0-1",
    },
];

const EVENTS: &[(Event, &str)] =
    &[(Event::Save, "BGSAVE"), (Event::Rewrite, "AOF rewrite without an RDB")];

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let mut report = Report::new(
        "shapes",
        "About 250 MB of each shape; one client writes to its keys 2000 times a second, each request timed from when it was due."
            .to_owned(),
    );
    for shape in SHAPES {
        println!("  {}", shape.what);
        let keys = if setting.quick { shape.keys.div_ceil(8) } else { shape.keys };
        let redis = measure(&setting.redis, shape, keys)?;
        let ours = measure(&setting.ours, shape, keys)?;
        for (((_, name), redis), ours) in EVENTS.iter().zip(redis).zip(ours) {
            let what = |figure| format!("{}, {name}: {figure}", shape.what);
            for (figure, redis, ours) in [
                ("longest wait", redis.wait, ours.wait),
                ("slowest write in the SLOWLOG", redis.write, ours.write),
                ("longest pause of a thread that only sleeps", redis.pause, ours.pause),
            ] {
                report.add(Row::new(what(figure), "ms", Some(redis), ours));
            }
            if let Some(ms) = ours.lock {
                let row = Row::new(what("longest time under a lock"), "ms", None, ms);
                report.add(row.within(Bound::AtMost(5.0)));
            }
        }
    }
    Ok(report)
}

/// The longest times during one event, ms.
struct Longest {
    wait: f64,
    /// This has what a write hands over to the snapshot, which `lock` has not.
    write: f64,
    pause: f64,
    /// Of the snapshot's own steps; Redis has none.
    lock: Option<f64>,
}

/// One for each of [`EVENTS`].
fn measure(program: &Program, shape: &Shape, keys: u64) -> Result<Vec<Longest>> {
    let directives = [
        ("aof-use-rdb-preamble", "no"),
        ("slowlog-log-slower-than", "100"),
        ("slowlog-max-len", "100000"),
    ];
    let server = Server::start(program, &directives)?;
    let mut client = Client::connect(server.port, PATIENCE)?;
    let (script, bytes) = shape.fill;
    let script = format!("local k, text = KEYS[1], ARGV[1] {script}");
    let mut rng = Prng::new(1);
    let words = std::iter::repeat_with(|| format!("word{} ", rng.below(5000)).into_bytes());
    let text: String = words.flatten().take(bytes).map(char::from).collect();
    for key in 0..keys {
        client.expect_ok(&["EVAL", &script, "1", &key.to_string(), &text])?;
    }
    let write = shape.write;
    let words = move |key: u64| -> Vec<String> {
        write.split(' ').map(|word| word.replace('?', &key.to_string())).collect()
    };
    // The probe does not look at replies.
    client.expect_ok(&words(0))?;
    let request = move |rng: &mut Prng, out: &mut Vec<u8>| encode(&words(rng.below(keys)), out);
    let mut one = |&(event, _): &(Event, &str)| {
        client.expect_ok(&["SLOWLOG", "RESET"])?;
        let mut seen = under_probe(program, &server, &mut client, event, 1, request)?;
        Ok(Longest {
            wait: seen.latencies.max(),
            write: slowest_us(&mut client, &words(0)[0])? as f64 / 1e3,
            pause: seen.pause_ms,
            lock: longest_lock_us(&mut client).map(|us| us / 1e3),
        })
    };
    EVENTS.iter().map(&mut one).collect()
}

/// Of this command's entries in the SLOWLOG; 0 without any.
fn slowest_us(client: &mut Client, command: &str) -> Result<i64> {
    let log = client.expect_ok(&["SLOWLOG", "GET", "-1"])?;
    let time = |entry: &Value| match entry.elements()? {
        [_, _, Value::Int(us), words, ..] => {
            (words.elements()?.first()?.bytes()? == command.as_bytes()).then_some(*us)
        }
        _ => None,
    };
    Ok(log.elements().unwrap_or_default().iter().filter_map(time).max().unwrap_or(0))
}
