//! Finds out whether this router may keep a cluster's database 0 as its options say: pinned to one shard, or spread over all.
//!
//! Each layout hides the other's keys. So a router *claims* its layout at the master of the pinned slot, for as long as its connection
//! lasts, and is refused if another router was first or keys of the other layout exist. A refused router withdraws its claim, and
//! tries again. A router that serves is never stopped by a claim, and one that pins not by a stray key either.

use super::log;
use crate::cluster::Layout;
use keyspace::Database;
use net::Client;
use os::thread;
use resp::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stdx::MonoMs;
use topology::{Topology, Watcher, is_denial, items, text};

const POLL_MS: u64 = 1000;
/// The pause while there is no verdict yet.
const HURRY_MS: u64 = 20;
/// A server that lacks the command is asked again after this time.
const UNSUPPORTED_MS: u64 = 30_000;

/// A node's reply to `ROUTER LAYOUT`.
#[derive(Clone, Copy, Default)]
struct Counts {
    spread_keys: i64,
    pinned_keys: i64,
    spreading_routers: i64,
    pinning_routers: i64,
}

#[derive(Clone)]
enum Answer {
    Counts(Counts),
    /// It never will, for this reason.
    Unable(String),
    None,
}

struct Checker {
    pins: bool,
    discovery: Arc<Watcher>,
    connections: BTreeMap<SocketAddr, Client>,
    unsupported_until: BTreeMap<SocketAddr, MonoMs>,
    has_warned: bool,
}

/// Starts the thread. `publish` gets each new verdict.
pub fn start(
    pins: bool,
    discovery: Arc<Watcher>,
    publish: impl Fn(Layout) + Send + 'static,
) -> Result<(), String> {
    let (connections, unsupported_until) = Default::default();
    let mut checker =
        Checker { pins, discovery, connections, unsupported_until, has_warned: false };
    runtime::spawn("layout", move || {
        let (mut published, mut refusals) = (Layout::Unknown, 0);
        while !runtime::has_ended() {
            let verdict = checker.round(&published);
            refusals = if matches!(verdict, Layout::Refused(_)) { refusals + 1 } else { 0 };
            // The claim that it has met may be that of a router which is about to withdraw.
            if verdict != published && verdict != Layout::Unknown && !(1..3).contains(&refusals) {
                match &verdict {
                    Layout::Refused(why) => log::warning(&format!("Refusing database 0: {why}")),
                    _ if pins => log::notice("Database 0 is pinned to one shard"),
                    _ if published != Layout::Unknown => log::notice("Serving database 0"),
                    _ => {}
                }
                published = verdict;
                publish(published.clone());
            }
            // Routers that start together must not keep meeting each other's claims.
            let pause_ms = if published == Layout::Unknown { HURRY_MS } else { POLL_MS };
            thread::sleep(Duration::from_millis(pause_ms / 2 + os::sys::monotonic_us() % pause_ms));
        }
    })
}

impl Checker {
    /// The next verdict. `Unknown` leaves it as it is.
    fn round(&mut self, last: &Layout) -> Layout {
        let topology = self.discovery.topology();
        if topology.masters().is_empty() {
            return Layout::Unknown;
        }
        let home = Database::Pinned(0).slot().and_then(|slot| topology.owner(slot));
        let answer = home.map_or(Answer::None, |node| self.ask(&topology, node));
        let verdict = match (self.pins, last) {
            (false, _) => spread(answer, last),
            (true, Layout::Agreed) => {
                let has_strays = matches!(answer, Answer::Counts(it) if it.spread_keys > 0);
                if has_strays && !std::mem::replace(&mut self.has_warned, true) {
                    log::warning(
                        "Keys were written to database 0 past the routers that pin it. Their clients do not see them",
                    );
                }
                Layout::Agreed
            }
            (true, _) => self.pinned(&topology, home, answer),
        };
        self.connections.retain(|node, _| Some(*node) == home && verdict == Layout::Agreed);
        verdict
    }

    /// Any master may have keys of the spread layout.
    fn pinned(&mut self, topology: &Topology, home: Option<SocketAddr>, first: Answer) -> Layout {
        let is_in_use = matches!(first, Answer::Counts(it) if it.pinned_keys > 0);
        let mut verdict = if home.is_some() { Layout::Agreed } else { Layout::Unknown };
        for &(_, node) in topology.masters() {
            let why =
                match if Some(node) == home { first.clone() } else { self.ask(topology, node) } {
                    Answer::Unable(why) => {
                        format!("--pin-database-0 cannot check {node} for keys: {why}")
                    }
                    Answer::Counts(it) if it.spread_keys > 0 => {
                        format!(
                            "--pin-database-0 would hide the existing keys of database 0 on {node}"
                        )
                    }
                    Answer::Counts(it) if it.spreading_routers > 0 => {
                        "routers disagree: another one runs without --pin-database-0".into()
                    }
                    Answer::None if !is_in_use => {
                        verdict = Layout::Unknown;
                        continue;
                    }
                    _ => continue,
                };
            return Layout::Refused(why);
        }
        verdict
    }

    fn ask(&mut self, topology: &Topology, node: SocketAddr) -> Answer {
        self.unsupported_until.retain(|_, until| super::now() < *until);
        let unsupported = || Answer::Unable("it is no Redoubt node".into());
        if self.unsupported_until.contains_key(&node) {
            return unsupported();
        }
        if topology.is_down(node) {
            return Answer::None;
        }
        match self.call(topology, node) {
            Ok(Some(reply)) if is_denial(&reply) => Answer::Unable(text(&reply)),
            Ok(Some(reply)) => match items(&reply) {
                &[
                    Value::Int(spread_keys),
                    Value::Int(pinned_keys),
                    Value::Int(spreading_routers),
                    Value::Int(pinning_routers),
                    ..,
                ] => Answer::Counts(Counts {
                    spread_keys,
                    pinned_keys,
                    spreading_routers,
                    pinning_routers,
                }),
                _ => Answer::None,
            },
            Ok(None) => {
                self.unsupported_until.insert(node, super::now() + UNSUPPORTED_MS);
                unsupported()
            }
            Err(_) => Answer::None,
        }
    }

    /// The node's reply; `None` if it lacks the command. Only a connection that has made the claim is kept.
    fn call(&mut self, topology: &Topology, node: SocketAddr) -> std::io::Result<Option<Value>> {
        let options = self.discovery.options();
        let claim = ["ROUTER", "LAYOUT", if self.pins { "PINNED" } else { "SPREAD" }];
        // The node may have closed an idle connection.
        let kept =
            self.connections.remove(&node).and_then(|mut it| Some((it.call(&claim).ok()?, it)));
        let (reply, client) = match kept {
            Some(kept) => kept,
            None => {
                let (mut client, _) = options.connect(&node.into())?;
                let ids = topology.ids(node).collect::<Vec<_>>().join(",");
                let mut hello = crate::frame::command(
                    topology::ROUTER_HELLO.into_iter().chain(["EXPECT", &ids]),
                );
                hello.extend(crate::frame::command(["ROUTER", "DATABASE", "SPREAD"]));
                client.send_raw(&hello)?;
                let (greeting, named) = (client.receive()?, client.receive()?);
                if greeting.is_error("WRONGNODE") || greeting.is_error("NOTMASTER") {
                    return Ok(Some(greeting));
                } else if matches!(named, Value::Error(_)) {
                    return Ok(None);
                }
                let mut reply = client.call(&claim)?;
                if let Some(login) = options.login.as_ref().filter(|_| is_denial(&reply)) {
                    reply = options.authenticate(&mut client, login)?;
                    if !matches!(reply, Value::Error(_)) {
                        reply = client.call(&claim)?;
                    }
                }
                (reply, client)
            }
        };
        if !matches!(reply, Value::Error(_)) {
            self.connections.insert(node, client);
        }
        Ok(Some(reply))
    }
}

/// Spreading is the default, so it needs no proof.
fn spread(answer: Answer, last: &Layout) -> Layout {
    match answer {
        Answer::Counts(it) if it.pinned_keys > 0 => Layout::Refused(
            "it is pinned to one shard, and without --pin-database-0 its keys would be hidden"
                .into(),
        ),
        Answer::Counts(it) if it.pinning_routers > 0 && *last != Layout::Agreed => {
            Layout::Refused("routers disagree: another one runs with --pin-database-0".into())
        }
        Answer::None if matches!(last, Layout::Refused(_)) => last.clone(),
        _ => Layout::Agreed,
    }
}
