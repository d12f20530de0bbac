//! Clients that use every kind of request that the audit knows, and take any error for "not executed".
//!
//! Each hash tag has two plain lists, a list with a queue and a list with an expiring value.

use crate::chaos::pick;
use crate::client::{Connection, Directory, Route, moved_to};
use crate::history::{Data, History, Outcome, Request, companion, number, ttl_ms};
use crate::{Program, World};
use os::net::SocketAddr;
use os::time::Duration;
use resp::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use stdx::Prng;

const QUEUE: &str = "queue";
const EXPIRING: &str = "expiring";
const LONG_TTL_MS: usize = 86_400_000;
const LOOKUP_TIMEOUT_MS: u64 = 150;

/// Runs each argument as a command.
const SCRIPT: &str = "local replies = {} \
    for i, line in ipairs(ARGV) do \
        local words = {} \
        for word in line:gmatch('%S+') do words[#words + 1] = word end \
        replies[i] = redis.call(unpack(words)) \
    end \
    return replies";

type Command = Vec<String>;
type Shape = &'static [(&'static str, Request)];

const READS: &[Shape] = &[
    &[("a", Request::Read)],
    &[("b", Request::Read)],
    &[("a", Request::Read), ("b", Request::Read)],
    &[(EXPIRING, Request::Get)],
    &[(EXPIRING, Request::Get)],
];
const WRITES: &[Shape] = &[
    &[("a", Request::Append)],
    &[("b", Request::Append)],
    &[("a", Request::Append), ("b", Request::Append)],
    &[("a", Request::Read), ("b", Request::Append)],
    &[(QUEUE, Request::Append)],
    &[(QUEUE, Request::Append)],
    &[(QUEUE, Request::Pop)],
    &[(EXPIRING, Request::Append)],
];

/// What a client does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Habit {
    /// Writes, and some reads.
    Writer,
    /// Reads only, so that no held write keeps it from reading at a replaced master.
    Reader,
    /// Blocking pops.
    Consumer,
}

/// Starts a client on a host of its own. It pauses up to `pause_ms` between requests.
pub fn add_client(world: &mut World, route: Route, habit: Habit, tags: &[String], pause_ms: u64) {
    let host = world.add(Program::Client, "");
    let client = Client {
        directory: Directory::new(world, route),
        habit,
        tags: tags.to_vec(),
        masters: vec![None; tags.len()],
        connections: BTreeMap::new(),
        prng: Prng::new(world.prng.next_u64()),
        history: Rc::clone(&world.history),
        clock_offset_us: world.sim.on(host, os::sys::boottime_us) - world.now_us(),
    };
    world.sim.spawn(host, "client", move || client.run(pause_ms));
}

/// Reads each tag atomically, because a request of a stopped client can still arrive.
pub fn read_data(world: &mut World, tags: &[String]) -> Result<Data, String> {
    let mut data = Data::new();
    for tag in tags {
        let keys = ["a", "b", EXPIRING, QUEUE, &companion(QUEUE)].map(|name| key(tag, name));
        let command = script(&keys.each_ref().map(|key| words(&format!("LRANGE {key} 0 -1"))));
        let master = world.master_of(tag).ok_or_else(|| format!("no master serves {tag}"))?;
        let reply = world.command(master, &command.iter().map(String::as_str).collect::<Vec<_>>());
        if let Value::Error(text) = &reply {
            return Err(format!("node{master} answers {}", String::from_utf8_lossy(text)));
        }
        for (key, list) in keys.into_iter().zip(reply.as_array().unwrap_or_default()) {
            data.insert(key, list.as_array().unwrap_or_default().iter().map(number).collect());
        }
    }
    Ok(data)
}

/// The key of one of a tag's lists.
pub fn key(tag: &str, name: &str) -> String {
    format!("{{{tag}}}{name}")
}

fn words(line: &str) -> Command {
    line.split(' ').map(String::from).collect()
}

fn script(commands: &[Command]) -> Command {
    let mut call = vec!["EVAL".into(), SCRIPT.into(), commands.len().to_string()];
    call.extend(commands.iter().map(|command| command[1].clone()));
    call.extend(commands.iter().map(|command| command.join(" ")));
    call
}

/// A command, transaction or script that has been sent.
struct Call {
    operations: Range<usize>,
    /// The last of this many replies has the result.
    replies: usize,
    /// The result is an array with an element per command.
    is_wrapped: bool,
}

struct Client {
    directory: Directory,
    habit: Habit,
    tags: Vec<String>,
    /// The presumed master of each tag.
    masters: Vec<Option<SocketAddr>>,
    connections: BTreeMap<SocketAddr, Connection>,
    prng: Prng,
    history: Rc<RefCell<History>>,
    /// The boot clock less the world's clock.
    clock_offset_us: u64,
}

impl Client {
    fn now_us(&self) -> u64 {
        os::sys::boottime_us() - self.clock_offset_us
    }

    fn run(mut self, pause_ms: u64) {
        loop {
            let longest_us = if self.prng.chance(25) { 500 } else { pause_ms * 1000 };
            os::thread::sleep(Duration::from_micros(self.prng.between(1, longest_us)));
            let tag = self.prng.below(self.tags.len() as u64) as usize;
            let addr = self.masters[tag]
                .or_else(|| self.directory.discover(&mut self.prng, LOOKUP_TIMEOUT_MS));
            self.masters[tag] = addr.and_then(|addr| self.exchange(addr, tag));
            if self.masters[tag].is_none() {
                os::thread::sleep(Duration::from_millis(pause_ms));
            }
        }
    }

    fn connect(&mut self, addr: SocketAddr) -> Option<Connection> {
        let mut connection =
            Connection::open(addr, pick(&mut self.prng, &[200, 400, 2500])).ok()?;
        let needs_check = matches!(self.directory.route, Route::Sentinels | Route::Node(_));
        (!needs_check || connection.is_master()).then_some(connection)
    }

    /// Sends a pipeline, and returns where the next one for this tag should go.
    fn exchange(&mut self, addr: SocketAddr, tag: usize) -> Option<SocketAddr> {
        let mut connection = self.connections.remove(&addr).or_else(|| self.connect(addr))?;
        let (mut commands, depth) = (Vec::new(), pick(&mut self.prng, &[1, 1, 1, 1, 3]));
        let calls: Vec<Call> = (0..depth).map(|_| self.invoke(addr, tag, &mut commands)).collect();
        connection.send::<String>(&commands).ok()?;
        let mut next = Some(addr);
        for call in calls {
            for left in (0..call.replies).rev() {
                let reply = connection.receive().ok()?;
                match &reply {
                    Value::Error(text) if !reply.is_error("EXECABORT") => next = moved_to(text),
                    _ => {}
                }
                if left == 0 {
                    self.complete(&call, &reply);
                }
            }
        }
        self.connections.insert(addr, connection);
        next
    }

    fn invoke(&mut self, addr: SocketAddr, tag: usize, out: &mut Vec<Command>) -> Call {
        let shape = match self.habit {
            Habit::Consumer => &[(QUEUE, Request::Pop)],
            Habit::Writer if self.prng.chance(80) => pick(&mut self.prng, WRITES),
            _ => pick(&mut self.prng, READS),
        };
        let mut history = self.history.borrow_mut();
        let (first, mut commands) = (history.0.len(), Vec::new());
        for &(name, request) in shape {
            let list = key(&self.tags[tag], name);
            let (id, command) = history.invoke(self.now_us(), addr, &list, request);
            history.0[id].transaction = first;
            let (data, ttl_ms) = (companion(&list), ttl_ms(id).unwrap_or(LONG_TTL_MS));
            commands.extend(match (name, request) {
                (QUEUE, Request::Append) => vec![command, words(&format!("RPUSH {data} {id}"))],
                (EXPIRING, Request::Append) => {
                    vec![command, words(&format!("SET {data} {id} PX {ttl_ms}"))]
                }
                _ if self.habit == Habit::Consumer => vec![words(&format!("BLPOP {data} 0.15"))],
                _ => vec![command],
            });
        }
        let is_wrapped = commands.len() > 1 || self.prng.chance(10);
        if is_wrapped && self.prng.chance(30) {
            commands = vec![script(&commands)];
        } else if is_wrapped {
            commands.insert(0, words("MULTI"));
            commands.push(words("EXEC"));
        }
        let replies = commands.len();
        out.append(&mut commands);
        Call { operations: first..history.0.len(), replies, is_wrapped }
    }

    fn complete(&self, call: &Call, reply: &Value) {
        let mut history = self.history.borrow_mut();
        for (index, id) in call.operations.clone().enumerate() {
            let part = match reply {
                Value::Array(parts) if call.is_wrapped => &parts[index],
                _ => reply,
            };
            let outcome = match (history.0[id].request, part) {
                (_, Value::Error(_)) => Outcome::Refused,
                (Request::Append, Value::Int(_)) | (Request::Read, Value::Array(_)) => {
                    Outcome::of(part)
                }
                (Request::Pop | Request::Get, Value::Null) => Outcome::Found(None),
                (Request::Pop | Request::Get, Value::Bulk(_)) => Outcome::Found(Some(number(part))),
                (Request::Pop, Value::Array(pair)) => Outcome::Found(Some(number(&pair[1]))),
                (request, _) => panic!("{request:?} was answered with {reply:?}"),
            };
            history.complete(id, self.now_us(), outcome);
        }
    }
}
