//! Plain clients on the machines' client ports, and the operator's calls.

use super::{PASSWORD, Scene};
use crate::chaos::pick;
use crate::client::{Connection, Pending};
use crate::history::{Data, Outcome, Request};
use crate::{HostId, NODE_PORT, Program};
use os::net::SocketAddr;
use os::time::Duration;
use resp::Value;
use std::rc::Rc;
use stdx::Prng;

/// The lists of each database.
const KEYS: [&[&str]; 3] = [&["a", "b", "c", "d", "{j}"], &["e", "f", "g", "{k}"], &["h"]];
const TIMEOUT_MS: u64 = 8000;

pub(super) fn connect(addr: SocketAddr, database: usize) -> Option<Connection> {
    let mut connection = Connection::open(addr, 500).ok()?;
    connection.set_timeout(TIMEOUT_MS).ok()?;
    let mut succeeds =
        |words: [&str; 2]| connection.call(&words).is_ok_and(|it| !matches!(it, Value::Error(_)));
    (succeeds(["AUTH", PASSWORD]) && (database == 0 || succeeds(["SELECT", &database.to_string()])))
        .then_some(connection)
}

impl Scene {
    pub(super) fn add_clients(&mut self) {
        let world = &mut self.world;
        let host = world.add(Program::Client, "");
        let offset_us = world.sim.on(host, os::sys::boottime_us) - world.now_us();
        let now_us = move || os::sys::boottime_us() - offset_us;
        for database in [0, 0, 1, 2] {
            let names: Vec<String> = self.hosts.iter().map(|it| world.sim.name(it.0)).collect();
            let (mut prng, history) = (Prng::new(world.prng.next_u64()), Rc::clone(&world.history));
            let mut session = move || -> Option<()> {
                os::thread::sleep(Duration::from_millis(prng.between(1, 300)));
                let addr =
                    os::net::resolve(&names[prng.below(names.len() as u64) as usize], NODE_PORT)
                        .ok()?
                        .next()?;
                let mut connection = connect(addr, database)?;
                loop {
                    os::thread::sleep(Duration::from_millis(prng.between(1, 200)));
                    let key = pick(&mut prng, KEYS[database]);
                    let request =
                        pick(&mut prng, &[Request::Append, Request::Append, Request::Read]);
                    let (id, words) = history.borrow_mut().invoke(now_us(), addr, key, request);
                    let reply = connection.call(&words).ok()?;
                    history.borrow_mut().complete(id, now_us(), Outcome::of(&reply));
                }
            };
            world.sim.spawn(host, "client", move || while session().is_none() {});
        }
    }

    /// Sends a command, and runs the world until its reply.
    pub(super) fn call(
        &mut self,
        (host, port): (HostId, u16),
        database: usize,
        words: &[&str],
    ) -> Result<Value, String> {
        let (operator, addr) =
            (self.world.operator(), SocketAddr::new(self.world.sim.ip(host), port));
        let (command, pending): (Vec<String>, _) =
            (words.iter().map(ToString::to_string).collect(), Pending::default());
        let slot = Rc::clone(&pending);
        self.world.sim.spawn(operator, "command", move || {
            let reply =
                connect(addr, database).and_then(|mut connection| connection.call(&command).ok());
            slot.replace(Some(reply.unwrap_or(Value::Error(b"no reply".to_vec()))));
        });
        self.world.run_until(4 * TIMEOUT_MS, |_| pending.borrow().is_some());
        match pending.take().ok_or("a command hangs")? {
            Value::Error(text) => {
                Err(format!("{addr} answers {words:?} with {}", text.escape_ascii()))
            }
            reply => Ok(reply),
        }
    }

    /// Reads every list through one machine.
    pub(super) fn read_all(&mut self, host: HostId) -> Result<Data, String> {
        let mut data = Data::new();
        for (database, keys) in KEYS.into_iter().enumerate() {
            for key in keys {
                let words = crate::history::documents::read(key, 0);
                let reply = self.call(
                    (host, NODE_PORT),
                    database,
                    &Vec::from_iter(words.iter().map(String::as_str)),
                )?;
                let Outcome::Read(list) = Outcome::of(&reply) else {
                    return Err(format!("LRANGE gives {reply:?}"));
                };
                data.insert((*key).into(), list);
            }
        }
        Ok(data)
    }

    pub(super) fn audit(&mut self) -> Result<(), String> {
        self.world.drain_clients();
        let (host, _) = pick(&mut self.world.prng, &self.hosts);
        let data = self.read_all(host)?;
        let audit = self.world.audit_against(&data);
        audit.anomaly().map_or(Ok(()), Err)?;
        self.world.audit_backup(&data)?;
        if audit.acknowledged == 0 { Err("no write was acknowledged".into()) } else { Ok(()) }
    }
}
