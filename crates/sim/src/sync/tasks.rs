//! Workers that pop tasks and wait for the reply, and the check that no task vanishes on them.
//!
//! The history's audit excuses every pop without a reply. Here each pop moves its task to a key of its own, so the final
//! data shows exactly which pops ran. One that ran must have been answered, unless its client gave up, or its master lost
//! its appointment or the contact with most voters.

use super::promise::Promise;
use super::recovery::RECOVERY_MS;
use super::{Options, load};
use crate::chaos::settle;
use crate::client::{Connection, Directory, moved_to};
use crate::{HostId, World};
use os::net::SocketAddr;
use os::time::Duration;
use resp::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::rc::Rc;
use stdx::Prng;

/// Longer than any fault.
const WORKER_TIMEOUT_MS: u64 = 10_000;
const PRODUCER_TIMEOUT_MS: u64 = 100;
const PAUSE_MS: u64 = 200;
const LOOK_MS: u64 = 10;
/// After a repair, a retransmission and a poll may take this long to tell a master that its voters are back.
const NOTICE_US: u64 = 2_800_000;
/// How long a group that has recovered may take for the replies that it still owes.
const LAST_REPLY_MS: u64 = 2000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Waiting,
    Received,
    /// An error or a nil reply.
    NothingTaken,
    TimedOut,
    Closed,
}

#[derive(Debug)]
struct Pop {
    server: SocketAddr,
    time_us: Range<u64>,
    end: End,
}

#[derive(Default)]
struct State {
    pops: Vec<Pop>,
    /// When the node at an address was appointed and could reach most voters.
    steady_us: BTreeMap<SocketAddr, Vec<Range<u64>>>,
    is_over: bool,
}

/// See the module's documentation.
pub struct Tasks {
    state: Rc<RefCell<State>>,
    tags: Vec<String>,
}

impl Tasks {
    /// Starts a producer and a worker for each tag, on a host that faults spare.
    pub fn start(world: &mut World, options: &Options, promise: &Rc<RefCell<Promise>>) -> Tasks {
        let tasks = Tasks { state: Rc::default(), tags: options.tags() };
        let host = world.operator();
        for (tag, is_worker) in tasks.tags.iter().flat_map(|tag| [(tag, false), (tag, true)]) {
            let client = Client {
                directory: Directory::new(world, options.route()),
                tag: tag.clone(),
                is_worker,
                prng: Prng::new(world.prng.next_u64()),
                state: Rc::clone(&tasks.state),
                clock_offset_us: world.sim.on(host, os::sys::boottime_us) - world.now_us(),
            };
            world.sim.spawn(host, "tasks", move || client.run());
        }
        let (state, promise) = (Rc::clone(&tasks.state), Rc::clone(promise));
        world.every(LOOK_MS, move |world| {
            let (now_us, mut state) = (world.now_us(), state.borrow_mut());
            let is_steady = |node: &HostId| {
                world.machines[*node].reset_us + 2 * LOOK_MS * 1000 < now_us
                    && promise.borrow().is_steady_master(world, *node)
            };
            for node in world.nodes().into_iter().filter(is_steady) {
                let periods = state.steady_us.entry(world.addr(node)).or_default();
                match periods.last_mut().filter(|last| last.end + LOOK_MS * 1000 >= now_us) {
                    Some(last) => last.end = now_us,
                    None => periods.push(now_us..now_us),
                }
            }
        });
        tasks
    }

    /// Sends no more requests. The workers keep waiting for their replies.
    pub fn stop(&self) {
        self.state.borrow_mut().is_over = true;
    }

    /// Compares the pops with the data, once the servers have recovered.
    pub fn audit(&self, world: &mut World) -> Result<(), String> {
        let is_answered = |pop: &Pop| pop.end != End::Waiting;
        world.run_until(LAST_REPLY_MS, |_| self.state.borrow().pops.iter().all(is_answered));
        let end_us = world.now_us();
        world.run_ms(2 * LOOK_MS);
        for tag in &self.tags {
            let (prefix, mut keys) = (taken_key(tag, ""), Vec::new());
            // An election that began during the faults may end only now.
            settle(world, RECOVERY_MS, 0, |world| {
                let master = world.master_of(tag).ok_or("no master")?;
                let reply = world.command(master, &["KEYS", &format!("{prefix}*")]);
                keys = reply.as_array().ok_or_else(|| format!("KEYS gives {reply:?}"))?.to_vec();
                Ok(())
            })?;
            let state = self.state.borrow();
            for key in keys {
                let id = key.as_str().and_then(|key| key.strip_prefix(&prefix)?.parse().ok());
                let pop = id.and_then(|id: usize| state.pops.get(id)).ok_or("an invented pop")?;
                world.report.count(&format!("tasks taken by a pop that ended: {:?}", pop.end), 1);
                state.judge(pop, end_us)?;
            }
        }
        Ok(())
    }
}

impl State {
    /// Judges a pop that has taken a task.
    fn judge(&self, pop: &Pop, audit_us: u64) -> Result<(), String> {
        let end_us = pop.time_us.end.min(audit_us);
        let start_us = pop.time_us.start.min(end_us.saturating_sub(NOTICE_US));
        let mut periods = self.steady_us.get(&pop.server).into_iter().flatten();
        let was_steady = periods.any(|period| period.start <= start_us && end_us <= period.end);
        match pop.end {
            End::NothingTaken => {
                Err(format!("a pop took a task, and its reply denies it: {pop:?}"))
            }
            End::Closed | End::Waiting if was_steady => {
                Err(format!("a task vanished although its master stayed appointed: {pop:?}"))
            }
            _ => Ok(()),
        }
    }
}

fn taken_key(tag: &str, id: impl std::fmt::Display) -> String {
    load::key(tag, &format!("taken:{id}"))
}

struct Client {
    directory: Directory,
    tag: String,
    is_worker: bool,
    prng: Prng,
    state: Rc<RefCell<State>>,
    /// The boot clock less the world's clock.
    clock_offset_us: u64,
}

impl Client {
    fn now_us(&self) -> u64 {
        os::sys::boottime_us() - self.clock_offset_us
    }

    fn run(mut self) {
        let (mut link, mut moved) = (None, None);
        loop {
            os::thread::sleep(Duration::from_millis(self.prng.between(1, PAUSE_MS)));
            link = link.or_else(|| self.connect(moved.take()));
            if self.state.borrow().is_over {
                return;
            }
            let Some((addr, connection)) = &mut link else { continue };
            let reply = if self.is_worker {
                self.pop(*addr, connection)
            } else {
                connection.call(&["RPUSH", &load::key(&self.tag, "tasks"), "task"]).ok()
            };
            match reply {
                Some(Value::Error(text)) => (link, moved) = (None, moved_to(&text)),
                Some(_) => {}
                None => link = None,
            }
        }
    }

    fn connect(&mut self, moved: Option<SocketAddr>) -> Option<(SocketAddr, Connection)> {
        let addr = moved.or_else(|| self.directory.discover(&mut self.prng, PAUSE_MS))?;
        let mut connection = Connection::open(addr, PRODUCER_TIMEOUT_MS).ok()?;
        if self.is_worker {
            connection.set_timeout(WORKER_TIMEOUT_MS).ok()?;
        }
        Some((addr, connection))
    }

    fn pop(&mut self, server: SocketAddr, connection: &mut Connection) -> Option<Value> {
        let id = self.state.borrow().pops.len();
        let pop = Pop { server, time_us: self.now_us()..u64::MAX, end: End::Waiting };
        self.state.borrow_mut().pops.push(pop);
        let (from, to) = (load::key(&self.tag, "tasks"), taken_key(&self.tag, id));
        let reply = if self.prng.chance(70) {
            connection.call(&["BLMOVE", &from, &to, "LEFT", "RIGHT", "0.5"])
        } else {
            connection.call(&["LMOVE", &from, &to, "LEFT", "RIGHT"])
        };
        let pop = &mut self.state.borrow_mut().pops[id];
        pop.time_us.end = self.now_us();
        pop.end = match reply.as_ref().map_err(std::io::Error::kind) {
            Ok(Value::Bulk(_)) => End::Received,
            Ok(_) => End::NothingTaken,
            Err(ErrorKind::WouldBlock | ErrorKind::TimedOut) => End::TimedOut,
            Err(_) => End::Closed,
        };
        reply.ok()
    }
}
