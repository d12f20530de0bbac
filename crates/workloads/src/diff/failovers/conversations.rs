//! Seeded conversations, one topic for each kind of state that a server keeps for a client.
//!
//! All of a round run at once, so `%` in a step stands for a prefix that only its conversation uses.

use sha1::{Digest, Sha1};
use stdx::Prng;

use super::SPREAD;
use super::play::Action::{self, *};
use super::play::Conversation;

/// Sent once to each side.
pub const SETUP: [&str; 7] = [
    "CONFIG SET notify-keyspace-events KA",
    "ACL SETUSER app on >secret ~* &* +@all -@admin -script|flush",
    "ACL SETUSER runner on >secret ~* +select +evalsha +incr",
    "ACL SETUSER listener on >secret &*:open +subscribe +ssubscribe +ping",
    "ACL SETUSER publisher on >secret &*:open +publish +spublish",
    "ACL SETUSER watcher on >secret ~* +watch +multi +exec +incr",
    "ACL SETUSER worker on >secret ~* +blpop",
];

/// Each topic has so many conversations in a round.
const EACH: u64 = 6;
/// One round in so many flushes scripts and databases. In the others, no flush can hide a stale cache.
const FLUSH_EVERY: u64 = 8;

/// With shards, an alternative that contains one of these is left out. The manual lists each as refused or different.
const NOT_WITH_SHARDS: [&str; 7] =
    ["MOVE %a", "DB 0", "SELECT 9", "MULTI; SELECT", "MULTI; SCRIPT", "MONITOR", "OPTIN"];

type Topic = (&'static str, fn(&mut Draft<'_>));

const TOPICS: [Topic; 19] = [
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
    ("bursts of subscriptions", bursts),
    ("own messages", own_messages),
    ("held subscriptions", held_subscription),
    ("late readers", late_reader),
    ("few rights for scripts", restricted_script),
    ("few rights for messages", restricted_messages),
    ("few rights for watches", restricted_watch),
    ("few rights for pops", restricted_pop),
    ("delivery counts", deliveries),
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

    /// Client 0 sends a pipeline of commands drawn from `choices`, in which `#` is the position, and then `PING done`.
    fn burst(&mut self, choices: &str) {
        let choices: Vec<_> = choices.split(" | ").collect();
        let mut line = String::new();
        for at in 0..self.prng.between(2, 30) {
            let choice = choices[self.prng.below(choices.len() as u64) as usize];
            line += &(choice.replace('#', &at.to_string()) + ", ");
        }
        self.add(0, Send, &(line + "PING done"));
    }

    /// These clients select one of the whole databases that no conversation flushes.
    fn select(&mut self, clients: &[usize]) {
        let select = format!("SELECT {}", self.prng.between(EACH + 1, SPREAD - 1));
        clients.iter().for_each(|client| self.call(*client, &select));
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

fn hash_of(source: &str) -> String {
    hex::encode(Sha1::digest(source))
}

fn scripts(it: &mut Draft<'_>) {
    if it.flushes() && it.index > 0 {
        return;
    }
    let script = |round: u64, index: u64| {
        let source = format!("return(redis.call('INCRBY',KEYS[1],{round}*10+{index}))");
        let hash = hash_of(&source);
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

/// There is one pattern and one shard channel, because Redis ends several in the order of a hash table.
const SUBSCRIPTION_CHANGES: &str = "SUBSCRIBE %a | SUBSCRIBE %b %a | UNSUBSCRIBE %a | UNSUBSCRIBE %a %b | PSUBSCRIBE %a* \
     | PUNSUBSCRIBE %a* | PUNSUBSCRIBE | SSUBSCRIBE %a | SUNSUBSCRIBE %a | SUNSUBSCRIBE";

fn bursts(it: &mut Draft<'_>) {
    it.select(&[0, 1]);
    it.call(0, "HELLO 3 | PING");
    for n in 0..3 {
        it.burst(&format!("{SUBSCRIPTION_CHANGES} | PING | PING # | INCR %n | GET %n | SUBSCRIBE"));
        it.add(0, Drain, "done");
        it.add(1, Publish, &format!("PUBLISH %a {n}; SPUBLISH %a {n}; PUBLISH %b {n}"));
    }
    hear_all(it);
}

/// A client of RESP3 publishes between its own changes of subscriptions.
fn own_messages(it: &mut Draft<'_>) {
    it.select(&[0, 1]);
    it.call(0, "HELLO 3");
    it.burst(&format!("{SUBSCRIPTION_CHANGES} | PUBLISH %a # | PUBLISH %b # | SPUBLISH %a #"));
    it.add(0, Drain, "done");
    hear_all(it);
}

fn hear_all(it: &mut Draft<'_>) {
    it.call(0, "SUBSCRIBE %end");
    it.add(1, Publish, "PUBLISH %end end");
    it.add(0, Hear, "end");
}

fn held_subscription(it: &mut Draft<'_>) {
    it.call(0, "PING | HELLO 3 | HELLO 3; SUBSCRIBE %b");
    it.add(0, Send, "BLPOP %q 0, SUBSCRIBE %a, PING done");
    it.call(1, "INCR %n; PUBLISH %a early; RPUSH %q x");
    it.add(1, Subscribed, "%a");
    it.add(1, Publish, "PUBLISH %a end");
    it.add(0, Drain, "done");
    it.add(0, Hear, "end");
}

/// Leaves 6 MiB unread, which is more than the sockets take and less than the output limit, and then subscribes.
fn late_reader(it: &mut Draft<'_>) {
    if it.index > 0 {
        return;
    }
    if it.round % 4 == 3 {
        it.call(0, "HELLO 3; SETRANGE %large 65535 x");
        it.add(0, Send, &["GET %large"; 96].join(", "));
    } else {
        it.call(0, "HELLO 3 | PING");
        // Each pattern gets a copy, so the messages take little of `replay-pubsub-backlog`.
        let patterns: String = (0..24).map(|n| format!(" %[a{n}]")).collect();
        it.add(0, Send, &format!("PSUBSCRIBE{patterns}, PING done"));
        it.add(0, Drain, "done");
        for n in 0..4 {
            it.add(1, Publish, &format!("PUBLISH %a {}", n.to_string().repeat(1 << 16)));
        }
    }
    for channel in ["%b", "%c"] {
        it.add(0, Send, &format!("SUBSCRIBE {channel} | PING, SUBSCRIBE {channel}"));
        it.add(1, Subscribed, channel);
    }
    it.add(1, Publish, "PUBLISH %b 1; PUBLISH %c end");
    it.add(0, Send, "PING done");
    it.add(0, Drain, "done");
    it.add(0, Hear, "end");
    it.call(1, "DEL %large");
}

fn restricted_script(it: &mut Draft<'_>) {
    if it.flushes() {
        return;
    }
    let source = format!("return(redis.call('INCR',KEYS[1]))--{}", it.prefix);
    it.call(1, &format!("SCRIPT LOAD {source}"));
    it.call(0, &format!("AUTH runner secret; SELECT {SPREAD}"));
    for key in 0..6 {
        it.call(0, &format!("EVALSHA {} 1 %{key}", hash_of(&source)));
    }
    it.call(0, "GET %0 | EVAL return 0");
}

fn restricted_messages(it: &mut Draft<'_>) {
    it.call(1, "AUTH publisher secret");
    it.call(0, "HELLO 3 | PING");
    it.add(0, Send, "AUTH listener secret, SUBSCRIBE %closed, SUBSCRIBE %open, SSUBSCRIBE %open");
    it.add(0, Send, "PSUBSCRIBE %*, PING done | UNSUBSCRIBE %open, PING done | PING done");
    it.add(0, Drain, "done");
    it.call(2, "PUBLISH %closed secret");
    it.add(1, Publish, "SPUBLISH %open 1; PUBLISH %closed 2; PUBLISH %open end");
    it.add(0, Hear, "end");
}

fn restricted_watch(it: &mut Draft<'_>) {
    it.call(0, "AUTH watcher secret | HELLO 3 AUTH watcher secret SETNAME %name");
    it.call(0, "WATCH %a");
    it.call(1, "INCR %a | INCR %b");
    it.call(0, "MULTI; INCR %a; EXEC; GET %a");
}

/// The connection has a database and a name that its present user could not give it.
fn restricted_pop(it: &mut Draft<'_>) {
    it.select(&[0, 1]);
    it.call(0, "CLIENT SETNAME %name; AUTH worker secret");
    it.add(0, Send, "BLPOP %q 0 | BLPOP %q 999");
    it.call(1, "RPUSH %q a b");
    it.add(0, Read, "");
    it.call(0, "BLPOP %q 0; GET %q");
}

fn deliveries(it: &mut Draft<'_>) {
    it.select(&[0, 1]);
    it.call(1, "XGROUP CREATE %s g $ MKSTREAM; XADD %s 1 f v; XADD %s 2 f v");
    it.call(0, "XREADGROUP GROUP g c STREAMS %s >");
    for _ in 0..5 {
        it.call(
            0,
            "XREADGROUP GROUP g c STREAMS %s 0 | XREADGROUP GROUP g c COUNT 1 STREAMS %s 0 | XCLAIM %s g d 0 2 \
             | MULTI; XREADGROUP GROUP g c STREAMS %s 1; EXEC | XAUTOCLAIM %s g c 0 2 | XCLAIM %s g c 0 2 JUSTID",
        );
        it.add(1, Pending, "XPENDING %s g - + 9");
    }
}
