//! `group-settings yes` under faults: a revoked login never returns, and no acknowledged change is lost.
//!
//! [`Logins`] works in any world whose nodes share settings. An operator grants and revokes logins and raises a directive, through
//! any address. Probes try the revoked logins at every node. A replica that is cut off needs a moment to notice, so an accepted
//! login is a violation if, after the revocation was acknowledged, that node
//!
//! - has started, or
//! - has refused the login, or
//! - answers as a master.

#[cfg(test)]
mod tests;

use crate::client::Connection;
use crate::sync::promise::is_asynchronous_failover;
use crate::{HostId, World};
use node::group_settings::Stamp;
use os::time::Duration;
use resp::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use stdx::Prng;

/// The first login that is revoked. With it in the configuration, an empty disk or an old file would bring it back.
pub const CONFIGURED_USER: &str = "user login0 on >secret ~* +@all";
/// The directive that the operator raises.
const DIRECTIVE: &str = "acllog-max-len";
const TIMEOUT_MS: u64 = 3000;

/// Where the operator and the probes connect.
#[derive(Clone, Debug, Default)]
pub struct Entrances {
    /// Hosts and ports that take changes: data nodes or routers.
    pub changes: Vec<(HostId, u16)>,
    /// The data nodes' own ports.
    pub nodes: Vec<(HostId, u16)>,
    /// The password of the user `default`.
    pub password: Option<String>,
}

/// A probe that a node has accepted.
struct Accepted {
    host: HostId,
    /// Its place in `Book::revoked`.
    login: usize,
    as_master: bool,
    /// The start of the node's process when the probe was sent.
    started_us: u64,
}

#[derive(Default)]
struct Book {
    /// Acknowledged revocations, each with a time by which it was acknowledged.
    revoked: Vec<(String, Option<u64>)>,
    /// Acknowledged grants that nobody has tried to revoke.
    granted: Vec<String>,
    /// The highest acknowledged value of [`DIRECTIVE`].
    value: u64,
    refused: BTreeSet<(HostId, usize)>,
    accepted: Vec<Accepted>,
    /// When each host's process started, as of the last check.
    starts: Vec<u64>,
    /// When each node's disk was last replaced, and the stamp that was last seen on it.
    disks: BTreeMap<HostId, (u64, Stamp)>,
    /// The highest stamp has been lost with a disk.
    was_destroyed: bool,
    failure: Option<String>,
    is_stopped: bool,
}

/// See the module's documentation.
pub struct Logins {
    book: Rc<RefCell<Book>>,
    entrances: Entrances,
}

impl Logins {
    /// Starts the operator and the probes.
    pub fn start(world: &mut World, entrances: Entrances) -> Logins {
        let (book, host) = (Rc::<RefCell<Book>>::default(), world.operator());
        let client = |world: &mut World, targets: &[(HostId, u16)]| Client {
            book: Rc::clone(&book),
            targets: targets.iter().map(|(host, port)| (world.sim.name(*host), *port)).collect(),
            prng: Prng::new(world.prng.next_u64()),
        };
        let (operator, password) = (client(world, &entrances.changes), entrances.password.clone());
        world.sim.spawn(host, "changes", move || operator.change(password.as_deref()));
        for &(node, port) in &entrances.nodes {
            let probe = client(world, &[(node, port)]);
            world.sim.spawn(host, "probe", move || probe.probe(node));
        }
        book.borrow_mut().disks =
            entrances.nodes.iter().map(|(host, _)| (*host, Default::default())).collect();
        let watched = Rc::clone(&book);
        world.every(5, move |world| watched.borrow_mut().check(world));
        Logins { book, entrances }
    }

    /// Stops them. Once the servers are whole, every node must have every acknowledged change. A failure is excused only after an
    /// announced loss, and if every disk with the newest change was replaced.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn audit(&self, world: &mut World) -> Result<(), String> {
        self.book.borrow_mut().is_stopped = true;
        world.run_until(3 * TIMEOUT_MS, |world| self.compare(world).is_ok());
        self.book.borrow_mut().check(world);
        world.report.count("logins revoked", self.book.borrow().revoked.len() as u64);
        world.report.count("revoked logins refused", self.book.borrow().refused.len() as u64);
        let compare = || match last_asynchronous_failover_us(world) {
            Some(_) => self.same_images(world),
            None => self.compare(world),
        };
        let result = self.book.borrow().failure.clone().map_or_else(compare, Err);
        let is_excused =
            !world.lines(None, "+possible-loss").is_empty() && self.book.borrow().was_destroyed;
        if result.is_err() && is_excused {
            world.report.count("beyond the promise: settings lost", 1);
            return self.same_images(world);
        }
        result
    }

    fn same_images(&self, world: &World) -> Result<(), String> {
        let image = |(host, _): &(HostId, u16)| {
            world.node(*host, |node| node.access.group_settings.image())
        };
        let images: Vec<_> = self.entrances.nodes.iter().map(image).collect();
        let is_same = images.iter().all(|image| *image == images[0]);
        is_same.then_some(()).ok_or("the nodes have different users or settings".into())
    }

    /// Looks at what is in force, not at the images.
    fn compare(&self, world: &World) -> Result<(), String> {
        self.same_images(world)?;
        let book = self.book.borrow();
        for (host, _) in &self.entrances.nodes {
            let admits = |name: &String| {
                world.node(*host, |node| {
                    node.access
                        .find(name.as_bytes())
                        .is_some_and(|user| user.rules().admits(b"secret"))
                })
            };
            if let Some((name, _)) =
                book.revoked.iter().find(|(name, _)| admits(name) != Some(false))
            {
                return Err(format!("node{host} has the revoked {name}"));
            }
            if let Some(name) = book.granted.iter().find(|name| admits(name) != Some(true)) {
                return Err(format!("node{host} lacks the granted {name}"));
            }
            if world.node(*host, |node| node.base.settings().config.acllog_max_len)
                < Some(book.value)
            {
                return Err(format!("node{host} has lost {DIRECTIVE} {}", book.value));
            }
        }
        Ok(())
    }
}

/// Such a failover can lose the changes before it, and the old master may go on serving.
fn last_asynchronous_failover_us(world: &World) -> Option<u64> {
    let announced = world.lines(None, "+possible-loss");
    announced.iter().rfind(|line| is_asynchronous_failover(&line.text)).map(|line| line.at_us)
}

impl Book {
    fn look_at_disks(&mut self, world: &World) {
        let highest = |book: &Book| book.disks.values().map(|(_, stamp)| *stamp).max();
        let before = highest(self);
        for (host, (replaced_us, stamp)) in &mut self.disks {
            let last_us = world.machines[*host].disk_replaced_us;
            if std::mem::replace(replaced_us, last_us) != last_us {
                *stamp = Stamp::default();
            }
        }
        self.was_destroyed |= highest(self) < before;
        for (host, (_, stamp)) in self.disks.iter_mut().filter(|(host, _)| world.is_loaded(**host))
        {
            *stamp = world.node(*host, |node| node.access.group_settings.stamp()).unwrap_or(*stamp);
        }
    }

    fn check(&mut self, world: &mut World) {
        self.look_at_disks(world);
        self.starts = world.machines.iter().map(|machine| machine.started_us).collect();
        for (name, at_us) in self.revoked.iter_mut().filter(|(_, at_us)| at_us.is_none()) {
            *at_us = Some(world.now_us());
            world.note(format!("{name} is revoked"));
        }
        for Accepted { host, login, as_master, started_us } in std::mem::take(&mut self.accepted) {
            let (name, at_us) = &self.revoked[login];
            let is_asynchronous = world.node(host, |node| !node.ha.in_sync().is_on()) == Some(true);
            let failover_us = last_asynchronous_failover_us(world);
            let how = match () {
                () if failover_us >= *at_us
                    || (as_master && is_asynchronous && failover_us.is_some()) =>
                {
                    world.report.count(
                        "revoked logins accepted after an announced asynchronous failover",
                        1,
                    );
                    continue;
                }
                () if as_master => "as a master",
                () if Some(started_us) > *at_us => "after a restart",
                () if self.refused.contains(&(host, login)) => "again",
                () => {
                    world.report.count("revoked logins accepted by a replica that was cut off", 1);
                    continue;
                }
            };
            let text = format!("node{host} accepts the revoked {name} {how}");
            world.note(text.clone());
            self.failure.get_or_insert(text);
        }
    }
}

struct Client {
    book: Rc<RefCell<Book>>,
    targets: Vec<(String, u16)>,
    prng: Prng,
}

impl Client {
    /// Sleeps, and tells whether to go on.
    fn pause(&mut self, most_ms: u64) -> bool {
        os::thread::sleep(Duration::from_millis(self.prng.between(10, most_ms)));
        !self.book.borrow().is_stopped
    }

    fn connect(&mut self) -> Option<Connection> {
        let (name, port) = &self.targets[self.prng.below(self.targets.len() as u64) as usize];
        Connection::open(os::net::resolve(name, *port).ok()?.next()?, TIMEOUT_MS).ok()
    }

    /// Whether a command was acknowledged.
    fn run(&mut self, password: Option<&str>, words: &[&str]) -> bool {
        let Some(mut connection) = self.connect() else { return false };
        let mut succeeds = |words: &[&str]| {
            connection.call(words).is_ok_and(|reply| !matches!(reply, Value::Error(_)))
        };
        password.is_none_or(|password| succeeds(&["AUTH", password])) && succeeds(words)
    }

    /// A command whose outcome is unknown may run at any later time. So no login is granted twice, only one that was acknowledged
    /// is revoked, and the directive is left alone after a doubt.
    fn change(mut self, password: Option<&str>) {
        let (mut doomed, mut may_raise) = (Some("login0".to_owned()), true);
        for number in 1.. {
            if !self.pause(200) {
                return;
            }
            if let Some(name) = doomed.clone() {
                let rule = crate::chaos::pick(&mut self.prng, &["", "off", "resetpass"]);
                let words: &[&str] = if rule.is_empty() {
                    &["ACL", "DELUSER", &name]
                } else {
                    &["ACL", "SETUSER", &name, rule]
                };
                if self.run(password, words) {
                    self.book.borrow_mut().revoked.extend(doomed.take().map(|name| (name, None)));
                }
            } else if may_raise && self.prng.chance(20) {
                let value = 1000 + number;
                may_raise = self.run(password, &["CONFIG", "SET", DIRECTIVE, &value.to_string()]);
                let mut book = self.book.borrow_mut();
                book.value = if may_raise { value } else { book.value };
            } else {
                let name = format!("login{number}");
                if self.run(password, &["ACL", "SETUSER", &name, "on", ">secret", "~*", "+@all"]) {
                    // An older login is revoked first, which nodes that are away now still know.
                    let granted = &mut self.book.borrow_mut().granted;
                    granted.push(name);
                    doomed = (granted.len() > 2).then(|| granted.remove(0));
                }
            }
        }
    }

    fn probe(mut self, host: HostId) {
        while self.pause(60) {
            let count = self.book.borrow().revoked.len() as u64;
            let back = if self.prng.chance(60) { 0 } else { self.prng.below(count.max(1)) };
            let Some(login) = count.checked_sub(1 + back).map(|at| at as usize) else { continue };
            let (name, started_us) = {
                let book = self.book.borrow();
                (book.revoked[login].0.clone(), book.starts.get(host).copied().unwrap_or(0))
            };
            let Some(mut connection) = self.connect() else { continue };
            match connection.call(&["HELLO", "2", "AUTH", &name, "secret"]) {
                Ok(Value::Error(text)) if text.starts_with(b"WRONGPASS") => {
                    // After those that it has accepted before.
                    while self.book.borrow().accepted.iter().any(|it| it.host == host)
                        && self.pause(11)
                    {}
                    self.book.borrow_mut().refused.insert((host, login));
                }
                Ok(Value::Array(fields)) => {
                    let as_master = fields.iter().any(|field| field.as_str() == Some("master"));
                    self.book.borrow_mut().accepted.push(Accepted {
                        host,
                        login,
                        as_master,
                        started_us,
                    });
                }
                _ => {}
            }
        }
    }
}
