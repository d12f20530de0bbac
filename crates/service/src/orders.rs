//! The changes that a machine makes to its own data node.
//!
//! They run as a client's commands, because they need a worker's admission and the reply gate: a password counts as removed only
//! once the in-sync set has the change.

use crate::driver::Event;
use group::formation::Input;
use os::mpsc::Sender;
use os::time::Duration;
use runtime::log;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use topology::{Address, Login};

const TIMEOUT: Duration = Duration::from_secs(5);

pub enum Order {
    /// Follow this master, or none.
    Follow(Option<(String, u16)>),
    /// Set a directive.
    Set {
        name: String,
        value: String,
    },
    RemovePasswords {
        user: String,
        hashes: Vec<String>,
    },
    /// Make the configured users the group's.
    StoreUsers,
}

impl Order {
    fn command(self) -> Vec<String> {
        let words = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
        match self {
            Order::Follow(None) => words(&["replicaof", "no", "one"]),
            Order::Follow(Some((host, port))) => words(&["replicaof", &host, &port.to_string()]),
            Order::Set { name, value } => words(&["config", "set", &name, &value]),
            Order::RemovePasswords { user, hashes } => {
                let rules = hashes.iter().map(|hash| format!("!{hash}"));
                words(&["acl", "setuser", &user]).into_iter().chain(rules).collect()
            }
            Order::StoreUsers => words(&["acl", "setuser", "default"]),
        }
    }
}

/// Carries out one order at a time, in the background.
pub struct Orders {
    at: Address,
    connection: topology::Options,
    events: Sender<Event>,
    is_busy: Arc<AtomicBool>,
}

impl Orders {
    pub fn new(at: Address, connection: topology::Options, events: Sender<Event>) -> Orders {
        let connection = topology::Options { source: None, timeout: TIMEOUT, ..connection };
        Orders { at, connection, events, is_busy: Arc::default() }
    }

    pub fn is_busy(&self) -> bool {
        self.is_busy.load(SeqCst)
    }

    /// Reports `done` after a success. After a failure the caller finds the order due again.
    pub fn send(&self, login: Login, order: Order, done: Option<Input>) {
        self.is_busy.store(true, SeqCst);
        let connection = topology::Options { login: Some(login), ..self.connection.clone() };
        let (at, command) = (self.at.clone(), order.command());
        let (events, is_busy) = (self.events.clone(), Arc::clone(&self.is_busy));
        let spawned = runtime::spawn("order", move || {
            match connection.log_in(&at).and_then(|mut client| client.call_ok(&command)) {
                Ok(_) => done.into_iter().for_each(|input| _ = events.send(Event::Input(input))),
                Err(error) => {
                    log::notice(&format!("The data node refuses {} for now: {error}", command[0]))
                }
            }
            is_busy.store(false, SeqCst);
        });
        self.is_busy.fetch_and(spawned.is_ok(), SeqCst);
    }
}
