//! Clients that never retry and never time out, and that know the reply which each request must get.
//!
//! Each connection of a writer has keys of its own, so one request that runs twice, never or out of order shows in a reply. Writers
//! also queue jobs for the consumers, and publish to the subscribers. Watchers change a key, or leave it, between WATCH and EXEC.

use crate::chaos::pick;
use crate::client::Connection;
use crate::sync::{Options, Topology};
use crate::{HostId, Program, World};
use os::net::SocketAddr;
use os::time::Duration;
use resp::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use stdx::Prng;

const NEVER_MS: u64 = 600_000;
const SCRIPT: &str = "return redis.call('RPUSH', KEYS[1], ARGV[1])";
/// Two such replies are more than a node carries for a later write.
const LARGE_BYTES: usize = 40_000;

/// One write that appends its number to its connection's list.
#[derive(Clone, Debug)]
pub struct Append {
    pub list: String,
    /// Unique among all appends, and rising on each connection.
    pub number: u64,
    /// It also queues its number as a job.
    pub is_job: bool,
    /// It also publishes its list and number.
    pub is_message: bool,
    pub is_answered: bool,
    /// It was in a pipeline that met a failed disk.
    pub may_be_refused: bool,
}

/// One connection of a subscriber.
#[derive(Clone, Debug, Default)]
pub struct Subscriber {
    /// The number of the first append that began after it had subscribed.
    pub since: u64,
    /// The list and number of each message.
    pub heard: Vec<(String, u64)>,
    pub is_closed: bool,
}

/// What the clients have seen.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub tags: Vec<String>,
    /// By number.
    pub appends: Vec<Append>,
    pub popped: Vec<u64>,
    /// Pops whose connection closed.
    pub doubtful_pops: usize,
    pub subscribers: Vec<Subscriber>,
    /// The client and time of each connection that the router has closed.
    pub closes: Vec<String>,
    pub wrong_replies: Vec<String>,
    /// Transactions whose watched key was left alone: those that have run, and those that were aborted.
    pub kept_watches: usize,
    pub lost_watches: usize,
    /// What each writer and consumer waits for.
    waiting: BTreeMap<HostId, String>,
    is_stopping: bool,
}

impl Ledger {
    /// Clients finish what they have begun.
    pub fn stop(&mut self) {
        self.is_stopping = true;
    }

    pub fn is_quiet(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn waiting(&self) -> String {
        format!("{:?}", self.waiting)
    }
}

/// The queue of a hash tag.
pub fn jobs(tag: &str) -> String {
    format!("{{{tag}}}jobs")
}

/// Starts the clients, each on its own host.
pub fn start(world: &mut World, router: HostId, options: &Options) -> Rc<RefCell<Ledger>> {
    let ledger = Rc::new(RefCell::new(Ledger { tags: options.tags(), ..Ledger::default() }));
    let is_group = options.topology != Topology::Cluster;
    let mut habits: Vec<Habit> = vec![Client::write; 3];
    habits.extend([Client::watch as Habit; 2]);
    habits.extend([Client::consume as Habit; 2]);
    habits.extend([Client::listen as Habit; 2].into_iter().filter(|_| is_group));
    for habit in habits {
        let host = world.add(Program::Client, "");
        let client = Client {
            host,
            clock_offset_us: world.sim.on(host, os::sys::boottime_us) - world.now_us(),
            router: world.addr(router),
            prng: Prng::new(world.prng.next_u64()),
            ledger: Rc::clone(&ledger),
        };
        world.sim.spawn(host, "client", move || client.run(habit));
    }
    ledger
}

/// Uses a connection for a while. `None` if the router has closed it.
type Habit = fn(&mut Client, &mut Connection) -> Option<()>;
type Command = Vec<String>;

fn words(line: &str) -> Command {
    line.split(' ').map(String::from).collect()
}

fn simple(text: &str) -> Option<Value> {
    Some(Value::Simple(text.into()))
}

/// Commands that are sent together.
#[derive(Default)]
struct Pipeline {
    commands: Vec<Command>,
    /// The reply to each, or `None` for the count of PUBLISH. An array may have further elements.
    expected: Vec<Option<Value>>,
    /// The index of a command, and the append that its reply answers.
    appends: BTreeMap<usize, u64>,
}

impl Pipeline {
    fn push(&mut self, line: &str, expected: Option<Value>) {
        self.commands.push(words(line));
        self.expected.push(expected);
    }
}

fn fits(reply: &Value, expected: Option<&Value>) -> bool {
    match (reply, expected) {
        (Value::Int(_), None) => true,
        (Value::Array(all), Some(Value::Array(first))) => all.starts_with(first),
        _ => Some(reply) == expected,
    }
}

/// A master whose disk has failed refuses writes until it is replaced, as a single server would.
fn is_disk_error(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if String::from_utf8_lossy(text).contains("MISCONF"))
}

/// The keys of one connection under one hash tag.
struct Keys {
    tag: String,
    list: String,
    length: i64,
    has_flag: bool,
    has_large: bool,
}

struct Client {
    host: HostId,
    clock_offset_us: u64,
    router: SocketAddr,
    prng: Prng,
    ledger: Rc<RefCell<Ledger>>,
}

impl Client {
    fn run(mut self, habit: Habit) {
        while self.goes_on(20) {
            if let Ok(mut connection) = Connection::open(self.router, NEVER_MS)
                && habit(&mut self, &mut connection).is_none()
            {
                let now_us = os::sys::boottime_us() - self.clock_offset_us;
                let close = format!("client{} at {now_us} µs", self.host);
                self.ledger.borrow_mut().closes.push(close);
            }
        }
    }

    /// Pauses between two requests. False at the end.
    fn goes_on(&mut self, pause_ms: u64) -> bool {
        self.ledger.borrow_mut().waiting.remove(&self.host);
        let longest_us = if self.prng.chance(50) { 300 } else { pause_ms * 1000 };
        os::thread::sleep(Duration::from_micros(self.prng.between(1, longest_us)));
        !self.ledger.borrow().is_stopping
    }

    fn send(&mut self, connection: &mut Connection, commands: &[Command]) -> Option<()> {
        self.ledger.borrow_mut().waiting.insert(self.host, format!("{commands:?}"));
        connection.send::<String>(commands).ok()
    }

    fn complain(&self, command: &Command, reply: &Value) {
        let mut shown = format!("{command:?} was answered with {reply:?}");
        if let Value::Error(text) = reply {
            shown = format!("{command:?} was answered with {}", String::from_utf8_lossy(text));
        }
        self.ledger.borrow_mut().wrong_replies.push(shown.chars().take(300).collect());
    }

    fn write(&mut self, connection: &mut Connection) -> Option<()> {
        let name = self.prng.hex(8);
        let keys = |tag: &String| Keys {
            tag: tag.clone(),
            list: format!("{{{tag}}}{name}"),
            length: 0,
            has_flag: false,
            has_large: false,
        };
        let mut keys: Vec<Keys> = self.ledger.borrow().tags.iter().map(keys).collect();
        self.send(connection, &[vec!["SCRIPT".into(), "LOAD".into(), SCRIPT.into()]])?;
        let reply = connection.receive().ok()?;
        let Value::Bulk(hash) = &reply else {
            self.complain(&words("SCRIPT LOAD"), &reply);
            return Some(());
        };
        // Short lives pass sessions through the router's pool.
        for _ in 0..pick(&mut self.prng, &[3, 50, 500]) {
            if !self.goes_on(40) {
                break;
            }
            let mut pipeline = Pipeline::default();
            for _ in 0..pick(&mut self.prng, &[1, 1, 3, 8]) {
                let at = self.prng.below(keys.len() as u64) as usize;
                self.add_request(&mut pipeline, &mut keys[at], &String::from_utf8_lossy(hash));
            }
            self.send(connection, &pipeline.commands)?;
            for (at, expected) in pipeline.expected.iter().enumerate() {
                let reply = connection.receive().ok()?;
                if is_disk_error(&reply) {
                    // The later replies are no longer known, so the client begins anew.
                    for (_, number) in pipeline.appends.range(at..) {
                        self.ledger.borrow_mut().appends[*number as usize].may_be_refused = true;
                    }
                    return (at + 1..pipeline.expected.len())
                        .try_for_each(|_| connection.receive().ok().map(drop));
                } else if !fits(&reply, expected.as_ref()) {
                    self.complain(&pipeline.commands[at], &reply);
                } else if let Some(number) = pipeline.appends.get(&at) {
                    self.ledger.borrow_mut().appends[*number as usize].is_answered = true;
                }
            }
        }
        Some(())
    }

    fn add_request(&mut self, out: &mut Pipeline, keys: &mut Keys, hash: &str) {
        let list = keys.list.clone();
        let had_flag = Some(Value::Int(keys.has_flag.into()));
        match self.prng.below(100) {
            0..20 => out.push(&format!("LLEN {list}"), Some(Value::Int(keys.length))),
            // Half of these have no effect, and so no record of their own.
            20..30 => {
                let is_new = !std::mem::replace(&mut keys.has_flag, true);
                out.push(&format!("SETNX {list}:flag 1"), Some(Value::Int(is_new.into())));
            }
            30..40 => {
                keys.has_flag = false;
                out.push(&format!("DEL {list}:flag"), had_flag);
            }
            40 if self.prng.chance(20) => {
                if !std::mem::replace(&mut keys.has_large, true) {
                    let line = format!("SETRANGE {list}:large {} \0", LARGE_BYTES - 1);
                    out.push(&line, Some(Value::Int(LARGE_BYTES as i64)));
                }
                for _ in 0..2 {
                    out.push(&format!("GET {list}:large"), Some(Value::Bulk(vec![0; LARGE_BYTES])));
                }
                // Its record names the key in place of the reply.
                if self.prng.chance(50) {
                    keys.has_large = false;
                    out.push(
                        &format!("GETDEL {list}:large"),
                        Some(Value::Bulk(vec![0; LARGE_BYTES])),
                    );
                }
            }
            // The first of these pops needs no wait, and the second always blocks.
            41..45 => {
                let popped = [format!("{list}:own"), "job".into()].map(|it| Value::Bulk(it.into()));
                out.push(&format!("RPUSH {list}:own job"), Some(Value::Int(1)));
                out.push(&format!("BLPOP {list}:own 0.5"), Some(Value::Array(popped.into())));
            }
            45 => out.push(&format!("BLPOP {list}:own 0.005"), Some(Value::Null)),
            kind => self.add_append(out, keys, hash, kind),
        }
    }

    fn add_append(&mut self, out: &mut Pipeline, keys: &mut Keys, hash: &str, kind: u64) {
        let (appends, list) = (&mut self.ledger.borrow_mut().appends, &keys.list);
        let (number, is_job, is_message) =
            (appends.len() as u64, (70..85).contains(&kind), kind >= 78);
        appends.push(Append {
            list: list.clone(),
            number,
            is_job,
            is_message,
            is_answered: false,
            may_be_refused: false,
        });
        keys.length += 1;
        let (length, push) = (Value::Int(keys.length), format!("RPUSH {list} {number}"));
        let publish = format!("PUBLISH news:{} {list}/{number}", number % 2);
        match kind {
            ..60 => out.push(&push, Some(length)),
            60..70 => out.push(&format!("EVALSHA {hash} 1 {list} {number}"), Some(length)),
            70..92 => {
                let job = format!("RPUSH {} {number}", jobs(&keys.tag));
                out.push("MULTI", simple("OK"));
                for (line, is_used) in [(push, true), (job, is_job), (publish, is_message)] {
                    if is_used {
                        out.push(&line, simple("QUEUED"));
                    }
                }
                out.push("EXEC", Some(Value::Array(vec![length])));
            }
            _ => {
                out.push(&push, Some(length));
                out.push(&publish, None);
            }
        }
        out.appends.insert(out.commands.len() - 1, number);
    }

    fn call(&mut self, connection: &mut Connection, line: &str) -> Option<Value> {
        self.send(connection, &[words(line)])?;
        connection.receive().ok()
    }

    fn watch(&mut self, connection: &mut Connection) -> Option<()> {
        let tags = self.ledger.borrow().tags.clone();
        while self.goes_on(10) {
            let key = format!(
                "{{{}}}watched{}",
                tags[self.prng.below(tags.len() as u64) as usize],
                self.host
            );
            let (set, changes) = (format!("SET {key} same"), self.prng.chance(50));
            let between = if changes { set.clone() } else { format!("SET {key}:other 1") };
            let lines = [&format!("WATCH {key}"), &between, "MULTI", &set, "EXEC"];
            // In a pipeline, a watch that has ended precedes it, and the same transaction follows it.
            let is_pipelined = self.prng.chance(40);
            let before = [lines[0], &set, "UNWATCH"];
            let lines =
                if is_pipelined { [&before[..], &lines, &lines].concat() } else { lines.into() };
            if is_pipelined {
                self.send(connection, &Vec::from_iter(lines.iter().map(|line| words(line))))?;
            }
            for line in lines {
                let reply = if is_pipelined {
                    connection.receive().ok()
                } else {
                    self.call(connection, line)
                };
                match (line, reply?) {
                    (_, reply) if is_disk_error(&reply) => return Some(()),
                    ("EXEC", Value::Null) => {
                        self.ledger.borrow_mut().lost_watches += usize::from(!changes)
                    }
                    ("EXEC", Value::Array(_)) if !changes => {
                        self.ledger.borrow_mut().kept_watches += 1
                    }
                    (_, Value::Simple(_)) => {}
                    (_, reply) => self.complain(&words(&format!("{line} after {between}")), &reply),
                }
                if !is_pipelined {
                    os::thread::sleep(Duration::from_millis(self.prng.below(30)));
                }
            }
        }
        Some(())
    }

    fn consume(&mut self, connection: &mut Connection) -> Option<()> {
        while self.goes_on(30) {
            let tags = self.ledger.borrow().tags.clone();
            let queue = jobs(&tags[self.prng.below(tags.len() as u64) as usize]);
            let command = words(&match self.prng.below(4) {
                0 => format!("LPOP {queue}"),
                1 => format!("BLMPOP 0.3 1 {queue} LEFT"),
                2 => format!("BLPOP {queue} 0.1"),
                _ => format!("BRPOP {queue} 1.5"),
            });
            let sent = self.send(connection, std::slice::from_ref(&command));
            let Some(mut reply) = sent.and_then(|()| connection.receive().ok()) else {
                self.ledger.borrow_mut().doubtful_pops += 1;
                return None;
            };
            while let Some([.., last]) = reply.as_array() {
                reply = last.clone();
            }
            match reply.as_str().and_then(|job| job.parse().ok()) {
                Some(job) => self.ledger.borrow_mut().popped.push(job),
                None if reply == Value::Null || is_disk_error(&reply) => {}
                None => self.complain(&command, &reply),
            }
        }
        Some(())
    }

    fn listen(&mut self, connection: &mut Connection) -> Option<()> {
        let commands = match self.host % 2 {
            0 => vec![words("SUBSCRIBE news:0"), words("SUBSCRIBE news:1")],
            _ => vec![words("PSUBSCRIBE news:*")],
        };
        for command in &commands {
            connection.send::<String>(std::slice::from_ref(command)).ok()?;
        }
        let index = self.ledger.borrow().subscribers.len();
        self.ledger
            .borrow_mut()
            .subscribers
            .push(Subscriber { since: u64::MAX, ..Default::default() });
        let mut unconfirmed = commands.len();
        loop {
            let reply = connection.receive();
            let ledger = &mut *self.ledger.borrow_mut();
            let subscriber = &mut ledger.subscribers[index];
            let Ok(reply) = reply else {
                subscriber.is_closed = true;
                return None;
            };
            let message =
                reply.as_array().and_then(|words| words.last()?.as_str()?.split_once('/'));
            match message.and_then(|(list, number)| Some((list.to_owned(), number.parse().ok()?))) {
                Some(message) => subscriber.heard.push(message),
                None if unconfirmed > 0 && reply.as_array().is_some() => {
                    unconfirmed -= 1;
                    if unconfirmed == 0 {
                        subscriber.since = ledger.appends.len() as u64;
                    }
                }
                None => ledger.wrong_replies.push(format!("a subscriber got {reply:?}")),
            }
        }
    }
}
