//! Clients on simulated hosts: an operator's commands, and a load that records its history.

use crate::chaos::pick;
use crate::history::{History, Outcome, Request};
use crate::{HostId, NODE_PORT, Program, ROUTER_PORT, SENTINEL_PORT, World, group};
use os::net::{SocketAddr, TcpStream};
use os::time::Duration;
use resp::{ReplyParser, Value};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, Read, Write};
use std::rc::Rc;
use stdx::Prng;

const OPERATOR_TIMEOUT_MS: u64 = 10_000;
const CLIENT_TIMEOUT_MS: u64 = 2000;

/// A blocking connection for a simulated thread. It shares no code with the product's client.
pub struct Connection {
    stream: TcpStream,
    parser: ReplyParser,
}

impl Connection {
    /// Connects. The timeout also applies to each read and write.
    pub fn open(addr: SocketAddr, timeout_ms: u64) -> io::Result<Connection> {
        let stream = TcpStream::connect_timeout(&addr, Duration::from_millis(timeout_ms))?;
        let mut connection = Connection { stream, parser: ReplyParser::new() };
        connection.set_timeout(timeout_ms).map(|()| connection)
    }

    /// Changes the timeout of each read and write.
    pub fn set_timeout(&mut self, timeout_ms: u64) -> io::Result<()> {
        let timeout = Some(Duration::from_millis(timeout_ms));
        self.stream.set_read_timeout(timeout)?;
        self.stream.set_write_timeout(timeout)
    }

    /// Asks for the ROLE, as the Sentinel client protocol requires after connecting.
    pub fn is_master(&mut self) -> bool {
        let reply = self.call(&["ROLE"]).unwrap_or(Value::Null);
        reply.as_array().and_then(|parts| parts.first()?.as_str()) == Some("master")
    }

    /// Sends a command and waits for its reply.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> io::Result<Value> {
        self.send(&[words])?;
        self.receive()
    }

    /// Sends commands in one write.
    pub fn send<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> io::Result<()> {
        let mut request = Vec::new();
        commands.iter().for_each(|words| resp::encode_command(&mut request, words.as_ref()));
        self.stream.write_all(&request)
    }

    /// Waits for the next reply.
    pub fn receive(&mut self) -> io::Result<Value> {
        let mut buffer = [0; 1024];
        loop {
            if let Some(reply) = self.parser.next().expect("the server sends valid RESP") {
                return Ok(reply);
            }
            match self.stream.read(&mut buffer)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => self.parser.feed(&buffer[..count]),
            }
        }
    }
}

/// How a client finds the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// It asks a random sentinel after each failure.
    Sentinels,
    /// It tries a random node after each failure, and follows MOVED.
    Cluster,
    /// It uses this node only.
    Node(HostId),
    /// It uses this router only.
    Router(HostId),
}

/// Whom a client asks for the master.
pub(crate) struct Directory {
    pub route: Route,
    /// Host names.
    contacts: Vec<String>,
}

impl Directory {
    pub fn new(world: &World, route: Route) -> Directory {
        let contacts = match route {
            Route::Sentinels => world.sentinels(),
            Route::Cluster => world.nodes(),
            Route::Node(host) | Route::Router(host) => vec![host],
        };
        Directory { route, contacts: contacts.iter().map(|host| world.sim.name(*host)).collect() }
    }

    pub fn discover(&self, prng: &mut Prng, timeout_ms: u64) -> Option<SocketAddr> {
        let resolve = |name: &str, port| os::net::resolve(name, port).ok()?.next();
        let contact = &self.contacts[prng.below(self.contacts.len() as u64) as usize];
        match self.route {
            Route::Sentinels => {}
            Route::Router(_) => return resolve(contact, ROUTER_PORT),
            Route::Cluster | Route::Node(_) => return resolve(contact, NODE_PORT),
        }
        let mut sentinel = Connection::open(resolve(contact, SENTINEL_PORT)?, timeout_ms).ok()?;
        let reply = sentinel.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", group::NAME]).ok()?;
        let [host, port] = reply.as_array()? else { return None };
        resolve(host.as_str()?, port.as_str()?.parse().ok()?)
    }
}

/// The address in a MOVED error.
pub(crate) fn moved_to(error: &[u8]) -> Option<SocketAddr> {
    str::from_utf8(error.strip_prefix(b"MOVED ")?).ok()?.split(' ').nth(1)?.parse().ok()
}

/// Where the reply of [`World::send`] arrives.
pub type Pending = Rc<RefCell<Option<Value>>>;

impl World {
    pub(crate) fn operator(&mut self) -> HostId {
        self.hosts(Program::Operator).pop().unwrap_or_else(|| self.add(Program::Operator, ""))
    }

    /// Sends a command on a new connection, without waiting. A network failure gives `IOERR`.
    pub fn send(&mut self, host: HostId, words: &[&str]) -> Pending {
        let operator = self.operator();
        self.note(format!("{} is sent {}", self.sim.name(host), words.join(" ")));
        let words: Vec<String> = words.iter().map(ToString::to_string).collect();
        let (addr, pending) = (self.addr(host), Pending::default());
        let slot = Rc::clone(&pending);
        self.sim.spawn(operator, "command", move || {
            let reply = Connection::open(addr, OPERATOR_TIMEOUT_MS)
                .and_then(|mut connection| connection.call(&words));
            slot.replace(Some(
                reply.unwrap_or_else(|error| Value::Error(format!("IOERR {error}").into())),
            ));
        });
        pending
    }

    /// Sends a command and runs the world until its reply.
    pub fn command(&mut self, host: HostId, words: &[&str]) -> Value {
        let pending = self.send(host, words);
        self.run_until(2 * OPERATOR_TIMEOUT_MS, |_| pending.borrow().is_some());
        pending.take().unwrap_or_else(|| Value::Error(b"IOERR no reply".to_vec()))
    }

    /// Like [`Self::command`], but an error reply is a violation.
    pub fn must(&mut self, host: HostId, words: &[&str]) -> Value {
        let reply = self.command(host, words);
        if let Value::Error(text) = &reply {
            self.violation(format!("{}: {}", words.join(" "), String::from_utf8_lossy(text)));
        }
        reply
    }

    /// Appends `count` unique values to a list at one node, and records that in the history.
    pub fn append(&mut self, host: HostId, key: &str, count: usize) {
        for _ in 0..count {
            let (id, words) = self.history.borrow_mut().invoke(
                self.now_us(),
                self.addr(host),
                key,
                Request::Append,
            );
            let reply = self.command(host, &words.iter().map(String::as_str).collect::<Vec<_>>());
            self.history.borrow_mut().complete(id, self.now_us(), Outcome::of(&reply));
        }
    }

    /// Starts clients, each on its own host, that append to and read these lists.
    pub fn add_clients(&mut self, count: usize, route: Route, keys: &[impl ToString]) {
        for _ in 0..count {
            let host = self.add(Program::Client, "");
            let client = Client {
                directory: Directory::new(self, route),
                keys: keys.iter().map(ToString::to_string).collect(),
                masters: vec![None; keys.len()],
                connections: BTreeMap::new(),
                prng: Prng::new(self.prng.next_u64()),
                history: Rc::clone(&self.history),
                clock_offset_us: self.sim.on(host, os::sys::boottime_us) - self.now_us(),
            };
            self.sim.spawn(host, "client", move || client.run());
        }
    }

    /// Ends all clients. The outcome of their open requests stays unknown.
    pub fn stop_clients(&mut self) {
        self.hosts(Program::Client).into_iter().for_each(|host| self.sim.kill(host));
    }

    /// The same, and lets the requests that are on their way arrive, so that the data no longer changes.
    pub fn drain_clients(&mut self) {
        self.stop_clients();
        self.run_ms(1000);
    }
}

struct Client {
    directory: Directory,
    keys: Vec<String>,
    /// The presumed master of each key.
    masters: Vec<Option<SocketAddr>>,
    connections: BTreeMap<SocketAddr, Connection>,
    prng: Prng,
    history: Rc<RefCell<History>>,
    /// The boot clock less the world's clock.
    clock_offset_us: u64,
}

impl Client {
    fn run(mut self) {
        loop {
            os::thread::sleep(Duration::from_micros(self.prng.between(100, 100_000)));
            let key = self.prng.below(self.keys.len() as u64) as usize;
            let Some(addr) = self.masters[key]
                .or_else(|| self.directory.discover(&mut self.prng, CLIENT_TIMEOUT_MS))
            else {
                continue;
            };
            self.masters[key] = self.request(addr, key);
            if self.masters[key].is_none() {
                self.connections.remove(&addr);
                self.masters
                    .iter_mut()
                    .for_each(|master| *master = master.filter(|master| *master != addr));
            }
        }
    }

    /// Does one operation, and returns where the next one on this key should go.
    fn request(&mut self, addr: SocketAddr, key: usize) -> Option<SocketAddr> {
        let connection = match self.connections.entry(addr) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let mut connection = Connection::open(addr, CLIENT_TIMEOUT_MS).ok()?;
                if self.directory.route == Route::Sentinels && !connection.is_master() {
                    return None;
                }
                entry.insert(connection)
            }
        };
        let now_us = || os::sys::boottime_us() - self.clock_offset_us;
        let request = pick(&mut self.prng, &[Request::Append, Request::Append, Request::Read]);
        let (id, words) =
            self.history.borrow_mut().invoke(now_us(), addr, &self.keys[key], request);
        let reply = connection.call(&words).ok()?;
        self.history.borrow_mut().complete(id, now_us(), Outcome::of(&reply));
        match &reply {
            Value::Error(text) => moved_to(text),
            _ => Some(addr),
        }
    }
}
