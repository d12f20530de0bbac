//! Seeded conversations, one topic for each kind of state that a server keeps for a client.
//!
//! All of a round run at once, so `%` in a step stands for a prefix that only its conversation uses.

use sha1::{Digest, Sha1};
use stdx::Prng;

use super::play::Action::{self, *};
use super::play::Conversation;

/// Sent once to each side.
pub const SETUP: [&str; 2] = [
    "CONFIG SET notify-keyspace-events KA",
    "ACL SETUSER app on >secret ~* &* +@all -@admin -script|flush",
];

/// Each topic has so many conversations in a round.
const EACH: u64 = 6;
/// One round in so many flushes scripts and databases. In the others, no flush can hide a stale cache.
const FLUSH_EVERY: u64 = 8;

/// With shards, an alternative that contains one of these is left out. The manual lists each as refused or different.
const NOT_WITH_SHARDS: [&str; 7] =
    ["MOVE %a", "DB 0", "SELECT 9", "MULTI; SELECT", "MULTI; SCRIPT", "MONITOR", "OPTIN"];

type Topic = (&'static str, fn(&mut Draft<'_>));

const TOPICS: [Topic; 10] = [
    ("watches", watches),
    ("watches of changed keys", changed_watch),
    ("scripts", scripts),
    ("settings", settings),
    ("messages", messages),
    ("events", events),
    ("tracking", tracking),
    ("client IDs", ids),
    ("blocking", blocking),
    ("cursors", cursors),
];

pub fn of_round(prng: &mut Prng, round: u64, has_shards: bool) -> Vec<Conversation> {
    let mut all = Vec::new();
    for (topic, write) in TOPICS {
        for index in 0..EACH {
            let prefix = format!("r{round}c{}:", all.len());
            let mut draft = Draft { prng, has_shards, round, index, prefix, steps: Vec::new() };
            write(&mut draft);
            let steps = draft.steps;
            if steps.is_empty() {
                continue;
            }
            let mut cut = prng.between(1, steps.len() as u64 - 1) as usize;
            // CLIENT UNBLOCK and KILL are not logged, so a crash undoes them until their client has heard.
            cut -= usize::from((steps[cut - 1].1, steps[cut].1) == (Reach, Read));
            all.push(Conversation { topic, steps, cut, machine: prng.below(6) as usize });
        }
    }
    all
}

struct Draft<'a> {
    prng: &'a mut Prng,
    has_shards: bool,
    round: u64,
    /// Among the conversations of its topic.
    index: u64,
    prefix: String,
    steps: Vec<(usize, Action, String)>,
}

impl Draft<'_> {
    /// Adds steps. `|` separates alternatives, of which one is chosen, and `;` its steps.
    fn add(&mut self, client: usize, action: Action, choices: &str) {
        let is_supported = |choice: &&str| {
            !self.has_shards || !NOT_WITH_SHARDS.iter().any(|it| choice.contains(it))
        };
        let choices: Vec<_> = choices.split(" | ").filter(is_supported).collect();
        if choices.is_empty() {
            return;
        }
        for line in choices[self.prng.below(choices.len() as u64) as usize].split("; ") {
            self.steps.push((client, action, line.replace('%', &self.prefix)));
        }
    }

    fn call(&mut self, client: usize, choices: &str) {
        self.add(client, Call, choices);
    }

    fn flushes(&self) -> bool {
        self.round.is_multiple_of(FLUSH_EVERY)
    }
}

fn watches(it: &mut Draft<'_>) {
    let select = format!("SELECT {}", 1 + it.index);
    (0..2).for_each(|client| it.call(client, &select));
    it.call(0, "HELLO 3 | AUTH app secret | PING");
    for _ in 0..3 {
        it.call(1, "SET %a 1 | DEL %a | SET %a 1 EX 9999");
        it.call(0, "WATCH %a | WATCH %a %b | WATCH %b; WATCH %a; WATCH %b");
        it.call(2, "SET %a other-database | DEL %a %b | EXISTS %a");
        it.call(
            1,
            "SET %c 1; DEL %c %b | COPY %a %c REPLACE | SETNX %a 2 | GET %a | PERSIST %a | DEL %a",
        );
        if it.flushes() {
            it.call(1, "FLUSHDB | PING");
        }
        it.call(0, "GET %a | GET %a | WATCH %d | UNWATCH | EXEC | MULTI; DISCARD");
        it.call(0, "MULTI; INCR %n; GET %a; EXEC | MULTI; SET %a 3; EXEC | MULTI; EXEC | MULTI; INCR; EXEC");
    }
}

fn changed_watch(it: &mut Draft<'_>) {
    it.call(0, "SET %a 1; WATCH %a %b");
    it.call(
        1,
        "SET %a 1 | SET %b 1; DEL %b | EXPIRE %a 9999 | RENAME %a %c; RENAME %c %a | MOVE %a 9 | MULTI; INCR %a; DECR %a; EXEC \
         | EVAL redis.call('INCR',ARGV[1]) 0 %a | SELECT 9; SET %a 1; COPY %a %a DB 0 REPLACE | RPUSH %l 1; SORT %l STORE %a",
    );
    it.call(0, "WATCH %a | SELECT 9 | PING");
    it.call(0, "MULTI; INCR %n; EXEC");
}

fn scripts(it: &mut Draft<'_>) {
    if it.flushes() && it.index > 0 {
        return;
    }
    let script = |round: u64, index: u64| {
        let source = format!("return(redis.call('INCRBY',KEYS[1],{round}*10+{index}))");
        let hash: String = Sha1::digest(&source).iter().map(|byte| format!("{byte:02x}")).collect();
        (source, hash)
    };
    let (source, hash) = script(it.round, it.index);
    // Every machine may have restarted since that round.
    let (_, old) = script(it.round.saturating_sub(it.prng.between(1, FLUSH_EVERY)), it.index);
    it.call(
        0,
        &format!("SCRIPT LOAD {source} | EVAL {source} 1 %n | MULTI; EVAL {source} 1 %n; EXEC"),
    );
    it.call(2, if it.flushes() { "PING" } else { "MULTI; SCRIPT FLUSH; DISCARD" });
    // With shards, another router may load a flushed script again.
    it.call(1, if it.flushes() && !it.has_shards { "SCRIPT FLUSH" } else { "PING" });
    for client in [1, 2, 0, 1] {
        it.call(
            client,
            &format!("EVALSHA {hash} 1 %n | MULTI; INCR %n; EVALSHA {hash} 1 %n; EXEC"),
        );
        it.call(client, &format!("SCRIPT EXISTS {hash} {old}"));
    }
}

fn settings(it: &mut Draft<'_>) {
    for _ in 0..4 {
        it.call(
            0,
            "SELECT 10 | SELECT 99 | HELLO 3 | CLIENT SETNAME %name | AUTH app secret | AUTH app wrong | RESET | MONITOR now \
             | MULTI; SELECT 11; EXEC | MULTI; SELECT 12; DISCARD | CLIENT TRACKING ON OPTIN | CLIENT TRACKING OFF",
        );
        if it.prng.chance(30) {
            it.add(0, Send, "CLIENT REPLY SKIP; HINCRBY %h f 1 | CLIENT REPLY OFF; HINCRBY %h f 1");
            it.call(0, "CLIENT REPLY ON");
        }
        it.call(0, "HINCRBY %h f 1; HGETALL %h; CLIENT GETNAME; ACL WHOAMI; CLIENT TRACKINGINFO");
    }
}

fn messages(it: &mut Draft<'_>) {
    it.call(0, "HELLO 3 | PING");
    it.call(0, "SUBSCRIBE %end");
    for n in 0..5 {
        it.call(
            0,
            "SUBSCRIBE %a | PSUBSCRIBE %a* | SSUBSCRIBE %a | UNSUBSCRIBE %a | PUNSUBSCRIBE %a*",
        );
        it.add(1 + n % 2, Publish, &format!("PUBLISH %a {n}; SPUBLISH %a {n}"));
    }
    it.add(1, Publish, "PUBLISH %end end");
    it.add(0, Hear, "end");
    it.call(0, "PING");
}

fn events(it: &mut Draft<'_>) {
    it.call(0, "HELLO 3 | PING");
    it.call(0, "PSUBSCRIBE __keyspace@0__:%* | PSUBSCRIBE *:%? | SUBSCRIBE __keyspace@0__:%a");
    for client in [1, 2, 1, 2] {
        it.call(client, "INCR %a | SET %a 1; DEL %a | MULTI; RPUSH %l x; INCR %a; LPOP %l; EXEC | EVAL redis.call('INCR',KEYS[1]) 1 %a");
    }
    it.call(1, "SET %a 1 PX 150");
    it.add(0, Hear, "expired");
}

fn tracking(it: &mut Draft<'_>) {
    let (is_broadcast, tracker) = (it.index % 2 == 1, usize::from(it.index >= 2 && !it.has_shards));
    let mode = if is_broadcast { " BCAST PREFIX %" } else { "" };
    if tracker == 0 {
        it.call(0, &format!("HELLO 3; CLIENT TRACKING ON{mode}"));
    } else {
        it.add(0, Id, "CLIENT ID");
        it.call(0, "SUBSCRIBE __redis__:invalidate | HELLO 3");
        it.add(1, Reach, &format!("CLIENT TRACKING ON REDIRECT <id>{mode}"));
    }
    let keys = ["%a", "%b", "%c"];
    for key in keys {
        it.add(0, Cache, key);
        it.call(if is_broadcast { 2 } else { tracker }, &format!("GET {key}"));
    }
    for key in keys {
        it.call(2, &format!("INCR {key}"));
        it.add(0, Evicted, key);
    }
}

fn ids(it: &mut Draft<'_>) {
    it.add(0, Id, "CLIENT ID");
    it.add(0, Send, "BLPOP %q 0 | XREAD BLOCK 0 STREAMS %s 0");
    it.add(1, Reach, "CLIENT UNBLOCK <id> | CLIENT UNBLOCK <id> ERROR");
    it.add(0, Read, "");
    it.add(0, Id, "CLIENT ID");
    it.add(2, Reach, "CLIENT KILL ID <id>");
    it.add(0, Read, "");
}

fn blocking(it: &mut Draft<'_>) {
    it.call(1, "XGROUP CREATE %s g $ MKSTREAM");
    it.add(
        0,
        Send,
        "BLPOP %q 0 | BLMOVE %q %r LEFT LEFT 999 | BZPOPMIN %z 0 | XREAD BLOCK 0 STREAMS %s 0 | XREADGROUP GROUP g c BLOCK 0 STREAMS %s >",
    );
    it.call(1, "MULTI; RPUSH %q a b; ZADD %z 1 m; XADD %s 1 f v; EXEC");
    it.add(0, Read, "");
    it.call(2, "LLEN %q; ZCARD %z; XPENDING %s g");
}

fn cursors(it: &mut Draft<'_>) {
    let members: String = (0..200).map(|n| format!(" m{n}")).collect();
    it.call(0, &format!("SADD %s{members}"));
    (0..3).for_each(|client| it.add(client, Page, "%s"));
    it.add(0, LastPages, "%s");
}
