//! A separate router is cut off while a shard is removed, with writes on their way to that shard.

use super::{PASSWORD, Scene, clients::connect};
use crate::{NODE_PORT, Program};
use group::ops;
use os::time::Duration;
use resp::Value;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// Longer than the router needs to replace its connections, and far below its hold timeout.
const OUTCOME_MS: u64 = 15_000;

impl Scene {
    fn shrink_without_the_router(&mut self) -> Result<(), String> {
        self.settle()?;
        let hosts = self.all();
        let seeds = Vec::from_iter(hosts.iter().map(|it| self.world.sim.name(*it) + ":6380"));
        let arguments = format!(
            "--cluster {} --spread 0 --databases 3 --hold-timeout 600000 --password {PASSWORD}",
            seeds.join(",")
        );
        let (router, client) =
            (self.world.add(Program::Router, &arguments), self.world.add(Program::Client, ""));
        self.world.start(router);
        self.world.run_ms(1000);

        // For each key, the replies so far. `None` is a closed connection.
        let replies = Rc::new(RefCell::new(BTreeMap::<&str, Vec<Option<Value>>>::new()));
        let (addr, is_cut) = (self.world.addr(router), Rc::new(Cell::new(false)));
        for key in KEYS {
            let (replies, is_cut) = (Rc::clone(&replies), Rc::clone(&is_cut));
            self.world.sim.spawn(client, "writer", move || {
                let mut connection = connect(addr, 0).unwrap();
                connection.set_timeout(1_000_000).unwrap();
                for _ in 0..2 {
                    let reply = connection.call(&["INCR", key]).ok();
                    replies.borrow_mut().entry(key).or_default().push(reply);
                    while !is_cut.get() {
                        os::thread::sleep(Duration::from_millis(10));
                    }
                }
            });
        }
        self.wait("the first writes have run", |_| replies.borrow().len() == KEYS.len())?;
        self.world.partition(&[router], &hosts);
        is_cut.set(true);
        self.shards = 1;
        self.command(|it| it.run(ops::Resize::new(1))).finish(&mut self.world)?;
        self.settle()?;
        self.world.heal_all();
        if !self.world.run_until(OUTCOME_MS, |_| replies.borrow().values().all(|it| it.len() == 2))
        {
            return Err(format!("writes are still waiting: {:?}", replies.borrow()));
        }
        for (key, replies) in replies.take() {
            let stored = self.call((hosts[0], NODE_PORT), 0, &["GET", key])?.as_i64();
            match (&replies[1], stored) {
                (Some(Value::Int(2)), Some(2)) | (None, Some(1 | 2)) => {}
                outcome => return Err(format!("the write to {key} has ended with {outcome:?}")),
            }
        }
        Ok(())
    }
}

#[test]
fn no_write_waits_for_a_shard_that_was_removed() {
    for seed in crate::tests::seeds(1) {
        let mut scene = Scene::new(seed, 2, 6);
        scene.arguments += " --spread 0";
        for (host, zone) in std::mem::take(&mut scene.hosts) {
            scene.configure(host, zone);
            scene.world.start(host);
        }
        scene.shrink_without_the_router().unwrap_or_else(|why| scene.world.violation(why));
        scene.world.assert_clean();
    }
}
