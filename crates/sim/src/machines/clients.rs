//! The load, the changes of users and settings, and the checks on those.

use super::{CLIENT_PORT, DATA_PORT, PORTS, Scene, card};
use crate::chaos::pick;
use crate::client::{Connection, Pending};
use crate::history::{History, Outcome, Request};
use crate::{HostId, Program, SENTINEL_PORT};
use os::net::SocketAddr;
use os::time::Duration;
use resp::Value;
use std::cell::RefCell;
use std::rc::Rc;
use stdx::Prng;

type Login<'a> = (&'a str, &'a str);

/// The clients' user, which is configured and never changes.
pub const APP: Login = ("app", "app-secret");
pub const KEYS: [&str; 3] = ["a", "b", "{j}"];
const SETTING: &str = "slowlog-max-len";
const TIMEOUT_MS: u64 = 2500;

/// What the group has acknowledged.
#[derive(Default)]
pub struct Changes {
    /// Logins, each with when it was revoked.
    pub revoked: Vec<(String, String, u64)>,
    /// A user that nobody has tried to delete.
    granted: Option<String>,
    /// The setting only grows.
    setting: u64,
    /// When the process on each host started.
    started_us: Vec<(String, u64)>,
    violation: Option<String>,
    probes: u64,
}

fn log_in(addr: SocketAddr, (user, password): Login) -> Result<Connection, Value> {
    let failed = |error| Value::Error(format!("IOERR {error}").into());
    let mut connection = Connection::open(addr, TIMEOUT_MS).map_err(failed)?;
    match connection.call(&["AUTH", user, password]).map_err(failed)? {
        Value::Error(text) => Err(Value::Error(text)),
        _ => Ok(connection),
    }
}

struct Client {
    names: Vec<String>,
    prng: Prng,
    history: Rc<RefCell<History>>,
    changes: Rc<RefCell<Changes>>,
    /// The boot clock less the world's clock.
    clock_offset_us: u64,
}

impl Client {
    fn now_us(&self) -> u64 {
        os::sys::boottime_us() - self.clock_offset_us
    }

    /// Waits, and picks a machine.
    fn next(&mut self, pause_ms: u64, port: u16) -> Option<(String, SocketAddr)> {
        os::thread::sleep(Duration::from_millis(self.prng.between(1, pause_ms)));
        let name = self.names[self.prng.below(self.names.len() as u64) as usize].clone();
        Some((name.clone(), os::net::resolve(&name, port).ok()?.next()?))
    }

    /// A client of the plain port.
    fn find_plainly(&mut self) -> Option<(SocketAddr, Connection)> {
        let (_, addr) = self.next(300, CLIENT_PORT)?;
        Some((addr, log_in(addr, APP).ok()?))
    }

    /// A client that uses Sentinel.
    fn find_by_sentinel(&mut self) -> Option<(SocketAddr, Connection)> {
        let mut sentinel = log_in(self.next(300, SENTINEL_PORT)?.1, APP).ok()?;
        let reply = sentinel.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]).ok()?;
        let [host, port] = reply.as_array()? else { return None };
        let addr = os::net::resolve(host.as_str()?, port.as_str()?.parse().ok()?).ok()?.next()?;
        let mut connection = log_in(addr, APP).ok()?;
        connection.is_master().then_some((addr, connection))
    }

    fn load(mut self, find: fn(&mut Client) -> Option<(SocketAddr, Connection)>) {
        loop {
            let Some((addr, mut connection)) = find(&mut self) else { continue };
            loop {
                os::thread::sleep(Duration::from_millis(self.prng.between(1, 200)));
                let key = pick(&mut self.prng, &KEYS);
                let request =
                    pick(&mut self.prng, &[Request::Append, Request::Append, Request::Read]);
                let (id, words) =
                    self.history.borrow_mut().invoke(self.now_us(), addr, key, request);
                let Ok(reply) = connection.call(&words) else { break };
                self.history.borrow_mut().complete(id, self.now_us(), Outcome::of(&reply));
                if matches!(reply, Value::Error(_)) {
                    break;
                }
            }
        }
    }

    /// Repeats a change through any machine until it is acknowledged.
    fn commit(&mut self, words: &[&str]) {
        loop {
            let port = pick(&mut self.prng, &[CLIENT_PORT, DATA_PORT]);
            let connection = self.next(600, port).and_then(|(_, addr)| log_in(addr, APP).ok());
            if connection
                .and_then(|mut it| it.call(words).ok())
                .is_some_and(|it| !matches!(it, Value::Error(_)))
            {
                return;
            }
        }
    }

    /// Each user has a name of its own and is made once, so that an attempt that arrives late cannot bring it back.
    fn administer(mut self) {
        for number in 1000_u64.. {
            let user = format!("user{number}");
            let connection =
                self.next(600, CLIENT_PORT).and_then(|(_, addr)| log_in(addr, APP).ok());
            let reply = connection.and_then(|mut it| {
                it.call(&["ACL", "SETUSER", &user, "on", ">secret", "+ping"]).ok()
            });
            if reply.is_none_or(|reply| matches!(reply, Value::Error(_))) {
                continue;
            }
            let before = self.changes.borrow_mut().granted.replace(user);
            if let Some(before) = before {
                self.commit(&["ACL", "DELUSER", &before]);
                self.changes.borrow_mut().revoked.push((before, "secret".into(), self.now_us()));
            }
            let connection =
                self.next(600, CLIENT_PORT).and_then(|(_, addr)| log_in(addr, APP).ok());
            let reply = connection
                .and_then(|mut it| it.call(&["CONFIG", "SET", SETTING, &number.to_string()]).ok());
            if reply.is_some_and(|reply| !matches!(reply, Value::Error(_))) {
                self.changes.borrow_mut().setting = number;
            }
        }
    }

    /// The plain port must never take a revoked login, and a data port not if its process has started since. One that has been
    /// running may not know yet that it is cut off.
    fn probe(mut self) {
        loop {
            let port = pick(&mut self.prng, &[CLIENT_PORT, DATA_PORT]);
            let Some((name, addr)) = self.next(300, port) else { continue };
            let changes = self.changes.borrow();
            let started_us =
                changes.started_us.iter().rfind(|it| it.0 == name).map_or(0, |it| it.1);
            let mut due =
                changes.revoked.iter().rev().filter(|it| port == CLIENT_PORT || it.2 < started_us);
            let Some((user, password, _)) = due.nth(self.prng.below(2) as usize).cloned() else {
                continue;
            };
            drop(changes);
            let is_accepted = log_in(addr, (&user, &password)).is_ok();
            let mut changes = self.changes.borrow_mut();
            changes.probes += 1;
            changes.violation = changes
                .violation
                .take()
                .or(is_accepted.then(|| format!("{addr} takes the revoked login of {user}")));
        }
    }
}

const LOAD: [fn(Client); 2] =
    [|client| client.load(Client::find_plainly), |client| client.load(Client::find_by_sentinel)];

impl Scene {
    pub(super) fn add_clients(&mut self) {
        self.add_jobs(&[LOAD[0], LOAD[0], LOAD[1], Client::administer, Client::probe]);
    }

    /// Only the clients that read and write.
    pub(super) fn add_load(&mut self) {
        self.add_jobs(&[LOAD[0], LOAD[0], LOAD[0], LOAD[1]]);
    }

    fn add_jobs(&mut self, jobs: &[fn(Client)]) {
        let world = &mut self.world;
        let host = world.add(Program::Client, "");
        for &job in jobs {
            let client = Client {
                names: self.hosts.iter().map(|host| world.sim.name(*host)).collect(),
                prng: Prng::new(world.prng.next_u64()),
                history: Rc::clone(&world.history),
                changes: Rc::clone(&self.changes),
                clock_offset_us: world.sim.on(host, os::sys::boottime_us) - world.now_us(),
            };
            world.sim.spawn(host, "client", move || job(client));
        }
        let changes = Rc::clone(&self.changes);
        world.every(100, move |world| {
            let started = |host: HostId| (world.sim.name(host), world.machines[host].started_us);
            changes.borrow_mut().started_us =
                world.hosts(Program::Machine).into_iter().map(started).collect();
            let violation = changes.borrow_mut().violation.take();
            violation.into_iter().for_each(|text| world.violation(text));
        });
    }

    /// Logs in, sends a command and runs the world until its reply. A failed login is the reply.
    pub(super) fn call(&mut self, host: HostId, port: u16, login: Login, words: &[&str]) -> Value {
        let (operator, addr) =
            (self.world.operator(), SocketAddr::new(self.world.sim.ip(host), port));
        let words: Vec<String> = words.iter().map(ToString::to_string).collect();
        let (user, password, pending) =
            (login.0.to_owned(), login.1.to_owned(), Pending::default());
        let slot = Rc::clone(&pending);
        self.world.sim.spawn(operator, "command", move || {
            let reply = log_in(addr, (&user, &password)).map(|mut connection| {
                connection
                    .call(&words)
                    .unwrap_or_else(|error| Value::Error(format!("IOERR {error}").into()))
            });
            slot.replace(Some(reply.unwrap_or_else(|error| error)));
        });
        self.world.run_until(4 * TIMEOUT_MS, |_| pending.borrow().is_some());
        pending.take().unwrap_or_else(|| Value::Error(b"IOERR no reply".to_vec()))
    }

    /// Every port of every machine has the acknowledged changes. The clients have stopped.
    pub(super) fn check_changes(&mut self) -> Result<(), String> {
        self.world.run_ms(200);
        let Changes { revoked, granted, setting, probes, .. } = self.changes.take();
        self.world.report.count("logins revoked", revoked.len() as u64);
        self.world.report.count("attempts with a revoked login", probes);
        let recent = revoked
            .iter()
            .enumerate()
            .filter(|(at, it)| at + 2 >= revoked.len() || it.0 == "default");
        let recent: Vec<_> = recent.map(|(_, login)| login).collect();
        for (host, port) in
            self.hosts.clone().into_iter().flat_map(|host| PORTS.map(|port| (host, port)))
        {
            let place = format!("port {port} of {}", self.world.sim.name(host));
            for (user, password, _) in &recent {
                let reply = self.call(host, port, (user, password), &["PING"]);
                if !reply.is_error("WRONGPASS") {
                    return Err(format!(
                        "{place} answers the revoked login of {user} with {reply:?}"
                    ));
                }
            }
            let password = self.password.clone();
            let valid = granted
                .iter()
                .map(|user| (user.as_str(), "secret"))
                .chain([("default", password.as_str())]);
            for login in valid {
                let reply = self.call(host, port, login, &["PING"]);
                if matches!(reply, Value::Error(_)) {
                    return Err(format!(
                        "{place} answers the valid login of {} with {reply:?}; {:?}",
                        login.0,
                        card(&self.world, host)
                    ));
                }
            }
            if port == DATA_PORT {
                let reply = self.call(host, port, APP, &["CONFIG", "GET", SETTING]);
                if reply.as_array().and_then(|pair| pair.get(1)?.as_str()?.parse().ok())
                    < Some(setting)
                {
                    return Err(format!("{place} has {reply:?} after {setting} was acknowledged"));
                }
            }
        }
        Ok(())
    }
}
