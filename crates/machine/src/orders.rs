//! The changes that a machine makes to its own data node.
//!
//! They run as a client's commands, because they need a worker's admission and the reply gate: a password counts as removed only
//! once the in-sync set has the change.

use crate::board::Event;
use group::controller::Command;
use group::formation::Input;
use group::wire::{Request, Rotation};
use node::Node;
use os::mpsc::Sender;
use os::time::Duration;
use runtime::log;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use topology::{Address, Failure, Login};

/// Longer than the five seconds for which a change of users waits for a blocked shard.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `None` if there is nothing to do.
fn words(command: &Command, node: &Node) -> Option<Vec<String>> {
    let words = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
    Some(match command {
        Command::Follow(None) => words(&["replicaof", "no", "one"]),
        Command::Follow(Some((host, port))) => words(&["replicaof", host, &port.to_string()]),
        Command::SwitchTo((host, port)) => {
            words(&["failover", "to", host, &port.to_string(), "timeout", "5000"])
        }
        Command::Set(name, value) => words(&["config", "set", name, value]),
        Command::Retire(rotation) => {
            let user = node.access.find(rotation.user.as_bytes())?.rules();
            let rules = rotation.expired(user.passwords()).map(|hash| format!("!{hash}"));
            words(&["acl", "setuser", &rotation.user]).into_iter().chain(rules).collect()
        }
        Command::StoreUsers => words(&["acl", "setuser", "default"]),
    })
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

    /// After a failure the caller finds the command due again.
    pub fn send(&self, login: Login, node: &Node, command: Command) {
        self.is_busy.store(true, SeqCst);
        let connection = topology::Options { login: Some(login), ..self.connection.clone() };
        let (at, words) = (self.at.clone(), words(&command, node));
        let (events, is_busy) = (self.events.clone(), Arc::clone(&self.is_busy));
        let run = move |words: &[String]| {
            let reply = connection.log_in(&at)?.call(words)?;
            // The change is made, and a blocked shard fetches it later.
            if reply.is_error("PARTIAL") { Ok(reply) } else { Failure::check(reply) }
        };
        let spawned = runtime::spawn("order", move || {
            if let Some(words) = words
                && let Err(error) = run(&words)
            {
                log::notice(&format!("The data node refuses {} for now: {error}", words[0]));
            } else if let Command::Retire(rotation) = command {
                _ = events.send(Event::Input(Input::Request(Request::Rotate(Rotation {
                    is_done: true,
                    ..rotation
                }))));
            }
            is_busy.store(false, SeqCst);
        });
        self.is_busy.fetch_and(spawned.is_ok(), SeqCst);
    }
}
