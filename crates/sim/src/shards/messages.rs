//! Publishers and subscribers on the machines' client ports.
//!
//! On one connection a subscriber gets each acknowledged message once and in order. It keeps its connection unless its own machine has a fault.

use super::Scene;
use super::clients::connect;
use crate::chaos::pick;
use crate::{HostId, NODE_PORT, Program};
use os::time::Duration;
use resp::Value;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::rc::Rc;
use stdx::Prng;

/// Each database has one publisher, whose channel is its number.
const DATABASES: usize = 3;

#[derive(Default)]
pub struct Ledger {
    /// Each publisher's next number, and the acknowledged ones.
    next: [u64; DATABASES],
    acknowledged: [BTreeSet<u64>; DATABASES],
    subscribers: Vec<Subscriber>,
    is_over: bool,
}

/// One connection.
struct Subscriber {
    machine: HostId,
    /// The first numbers that were published after its confirmation.
    from: [u64; DATABASES],
    got: [Vec<u64>; DATABASES],
    is_open: bool,
}

type Machines = [(HostId, String)];

fn open(
    prng: &mut Prng,
    machines: &Machines,
    database: usize,
) -> Option<(HostId, crate::client::Connection)> {
    os::thread::sleep(Duration::from_millis(prng.between(1, 500)));
    let (host, name) = &machines[prng.below(machines.len() as u64) as usize];
    Some((*host, connect(os::net::resolve(name, NODE_PORT).ok()?.next()?, database)?))
}

fn publish(
    prng: &mut Prng,
    machines: &Machines,
    database: usize,
    ledger: &RefCell<Ledger>,
) -> Option<()> {
    let (_, mut connection) = open(prng, machines, database)?;
    while !ledger.borrow().is_over {
        let number = ledger.borrow().next[database];
        ledger.borrow_mut().next[database] += 1;
        if let Value::Int(_) =
            connection.call(&["PUBLISH".into(), database.to_string(), number.to_string()]).ok()?
        {
            ledger.borrow_mut().acknowledged[database].insert(number);
        }
        os::thread::sleep(Duration::from_millis(pick(prng, &[0, 0, 20, 400])));
    }
    Some(())
}

fn subscribe(
    prng: &mut Prng,
    machines: &Machines,
    database: usize,
    ledger: &RefCell<Ledger>,
) -> Option<()> {
    let (machine, mut connection) = open(prng, machines, database)?;
    connection.call(&["PSUBSCRIBE", "?"]).ok()?.as_array()?;
    let (at, from) = (ledger.borrow().subscribers.len(), ledger.borrow().next);
    ledger.borrow_mut().subscribers.push(Subscriber {
        machine,
        from,
        got: Default::default(),
        is_open: true,
    });
    let chatter_percent = pick(prng, &[0, 10]);
    loop {
        match connection.receive() {
            Ok(reply) => {
                let Some([_, _, channel, number]) = reply.as_array() else { continue };
                ledger.borrow_mut().subscribers[at].got[channel.as_i64()? as usize]
                    .push(number.as_i64()? as u64);
                if prng.chance(chatter_percent) {
                    _ = connection
                        .send(&[[pick(prng, &["SUBSCRIBE", "UNSUBSCRIBE", "PING"]), "other"]]);
                }
            }
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) => {}
            Err(_) => {
                ledger.borrow_mut().subscribers[at].is_open = false;
                return None;
            }
        }
    }
}

impl Scene {
    pub(super) fn add_subscribers(&mut self) -> Rc<RefCell<Ledger>> {
        let (world, ledger) = (&mut self.world, Rc::default());
        let host = world.add(Program::Client, "");
        for (database, run) in
            (0..DATABASES).flat_map(|database| [publish, subscribe].map(|run| (database, run)))
        {
            let machines = Vec::from_iter(self.hosts.iter().map(|it| (it.0, world.sim.name(it.0))));
            let (mut prng, ledger) = (Prng::new(world.prng.next_u64()), Rc::clone(&ledger));
            world.sim.spawn(host, "messages", move || {
                while run(&mut prng, &machines, database, &ledger).is_none() {}
            });
        }
        ledger
    }

    pub(super) fn audit_messages(&mut self, ledger: &RefCell<Ledger>) -> Result<(), String> {
        ledger.borrow_mut().is_over = true;
        let problem = |disturbed: &[HostId]| ledger.borrow().problem(disturbed);
        let disturbed = self.disturbed.clone();
        self.wait("the messages have arrived", |_| problem(&disturbed).is_none())
            .map_err(|why| problem(&disturbed).unwrap_or(why))?;
        let count: usize =
            ledger.borrow().subscribers.iter().flat_map(|it| &it.got).map(Vec::len).sum();
        self.world.report.count("messages", count as u64);
        Ok(())
    }
}

impl Ledger {
    fn problem(&self, disturbed: &[HostId]) -> Option<String> {
        for Subscriber { machine, from, got, is_open } in &self.subscribers {
            let may_close = disturbed.contains(machine);
            if !is_open && !may_close {
                return Some(format!("a subscriber on {machine:?} was disconnected"));
            }
            for ((got, from), acknowledged) in got.iter().zip(from).zip(&self.acknowledged) {
                let sure = Vec::from_iter(
                    got.iter().filter(|it| *it >= from && acknowledged.contains(it)),
                );
                let due = Vec::from_iter(acknowledged.range(from..).take(if may_close {
                    sure.len()
                } else {
                    usize::MAX
                }));
                if sure != due || BTreeSet::from_iter(got).len() < got.len() {
                    let at = sure.iter().zip(&due).take_while(|(a, b)| a == b).count();
                    return Some(format!(
                        "a subscriber on {machine:?} got message {:?} in place of {:?}, or one twice",
                        sure.get(at),
                        due.get(at)
                    ));
                }
            }
        }
        None
    }
}
