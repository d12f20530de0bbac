//! One shard serves its clients while another is blocked, however the machines stall on the way there.

use super::{Scene, card, clients::connect};
use crate::chaos::pick;
use crate::{HostId, NODE_PORT, Program};
use group::wire::show_id;
use os::net::SocketAddr;
use std::cell::RefCell;
use std::rc::Rc;

impl Scene {
    /// The machines of the shard that has database 1, and the others. The masters come first.
    fn sides(&mut self) -> Result<(Vec<HostId>, Vec<HostId>), String> {
        let mut hosts = self.all();
        self.call((hosts[0], NODE_PORT), 1, &["SET", "key", "1"])?;
        hosts.sort_by_key(|host| !card(&self.world, *host).unwrap().health.is_serving());
        let has_key = self.call((hosts[0], 6380), 0, &["GET", "{redoubt-db1}key"]).is_ok();
        let shard = |host: HostId| card(&self.world, host).unwrap().me.shard();
        Ok(hosts.iter().partition(|host| (shard(**host) == shard(hosts[0])) == has_key))
    }

    fn stall_now_and_then(&mut self, within_ms: u64) {
        for _ in 0..self.world.prng.below(8) {
            let (host, _) = pick(&mut self.world.prng, &self.hosts);
            let (start, ms) = (self.world.prng.below(within_ms), self.world.prng.below(1500));
            self.world.after(start, move |world| world.stall(host));
            self.world.after(start + ms, move |world| world.resume(host));
        }
    }

    fn block_a_shard(&mut self) -> Result<(), String> {
        self.settle()?;
        let (healthy, blocked) = self.sides()?;
        let entrance = pick(&mut self.world.prng, &healthy);
        let addr = SocketAddr::new(self.world.sim.ip(entrance), NODE_PORT);
        let (client, frames) = (self.world.add(Program::Client, ""), Rc::new(RefCell::new(vec![])));
        let received = Rc::clone(&frames);
        self.world.sim.spawn(client, "subscriber", move || {
            let mut connection = connect(addr, 1).unwrap();
            connection.set_timeout(1_000_000).unwrap();
            connection.send(&[["SUBSCRIBE", "news"]]).unwrap();
            while let Ok(frame) = connection.receive() {
                received.borrow_mut().push(frame);
            }
        });
        self.wait("it has subscribed", |_| frames.borrow().len() == 1)?;
        let successor = show_id(card(&self.world, blocked[1]).unwrap().me.id);
        self.command(move |it| it.switch_over(Some(&successor))).finish(&mut self.world)?;
        self.settle()?;
        self.stall_now_and_then(6000);
        for host in [blocked[1], pick(&mut self.world.prng, &[blocked[0], blocked[2]])] {
            self.world.terminate(host);
            self.wait("it has exited", |world| !world.sim.is_alive(host))?;
        }
        for count in 2..8 {
            let ms = self.world.prng.below(2000);
            self.world.run_ms(ms);
            for words in [&["INFO"][..], &["SCRIPT", "LOAD", "return 1"], &["PUBLISH", "news", "1"]]
            {
                self.call((entrance, NODE_PORT), 1, words)?;
            }
            if !self.world.run_until(8000, |_| frames.borrow().len() == count) {
                return Err(format!("the subscriber has only {:?}", frames.borrow()));
            }
        }
        Ok(())
    }
}

#[test]
fn a_blocked_shard_holds_up_no_client_of_another() {
    for seed in crate::tests::seeds(1) {
        let mut scene = Scene::new(seed, 2, 6);
        let spread = if seed % 2 == 0 { "none" } else { "0" };
        scene.arguments += &format!(" --sync-min-copies 2 --spread {spread}");
        for (host, zone) in std::mem::take(&mut scene.hosts) {
            scene.configure(host, zone);
            scene.world.start(host);
        }
        scene.block_a_shard().unwrap_or_else(|why| scene.world.violation(why));
        scene.world.assert_clean();
    }
}
