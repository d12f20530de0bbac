//! The thread that fetches a cluster's users, settings and functions from other masters, on their client ports.

use crate::data::group_settings::dial;
use crate::io::worker::Shared;
use crate::log::{NOTICE, WARNING};
use cluster::ShardMaster;
use net::Client;
use node::Node;
use node::group_settings::shards::{self, Answer, Layout};
use node::group_settings::{Image, Version};
use os::time::{Duration, Instant};
use replication::commit::Dependency;
use resp::{Reply, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use stdx::MonoMs;

/// How often the node's role is checked, and how often it asks while it waits for an image.
const TICK: Duration = Duration::from_millis(100);
/// How often it asks otherwise, in case a notice was lost.
const POLL_MS: u64 = 1000;
const ANSWER: Duration = Duration::from_secs(1);
/// How long a client waits for the root shard's commit, and then for the other shards.
const COMMIT: Duration = Duration::from_secs(20);
const SPREAD: Duration = Duration::from_secs(5);

struct Fetcher {
    shared: Arc<Shared>,
    /// A login outlasts a change of its password, as a replica's does.
    links: BTreeMap<(String, u16), Client>,
    next_round: MonoMs,
    /// Those of the last round, which are not logged again.
    problems: BTreeSet<String>,
}

/// Starts the thread under `group-settings yes`.
pub fn spawn(shared: &Arc<Shared>) -> Result<(), String> {
    let settings = &shared.node.access.group_settings;
    if !settings.is_on() {
        return Ok(());
    }
    let (wake, woken) = os::mpsc::channel();
    let changed = wake.clone();
    settings.shards().on_wake(Box::new(move || _ = wake.send(())));
    settings.on_change(Box::new(move |_| _ = changed.send(())));
    let mut fetcher = Fetcher {
        shared: Arc::clone(shared),
        links: BTreeMap::new(),
        next_round: MonoMs(0),
        problems: BTreeSet::new(),
    };
    runtime::spawn("cluster-settings", move || {
        while !runtime::has_ended() {
            if woken.recv_timeout(TICK).is_ok() {
                while woken.try_recv().is_ok() {}
                fetcher.next_round = MonoMs(0);
            }
            fetcher.step();
        }
    })
}

impl Fetcher {
    fn step(&mut self) {
        let node = &*Arc::clone(&self.shared.node);
        let (state, layout) = (node.access.group_settings.shards(), shards::layout(node));
        state.observe(&layout, node.base.now().mono());
        // The role is read first: a replica that was ready is not yet a master that serves.
        let is_master = !node.ha.is_replica();
        let is_ready = !node.storage.persistence.is_loading() && node.access.has_shard_settings();
        let own = if is_ready && is_master {
            self.commit(node, &layout)
        } else {
            state.set_committed(None);
            node.access.group_settings.image().filter(|_| is_ready && !state.is_settled())
        };
        let Some(own) = own else { return };
        let (now, is_behind) = (node.base.now().mono(), state.take_is_behind());
        if now >= self.next_round || is_behind || own.root.is_none() || !state.is_current(now) {
            self.next_round = now + POLL_MS;
            let logged = std::mem::take(&mut self.problems);
            if let Err(why) = self.round(node, &layout, &own, is_behind) {
                self.problems.insert(format!("Cannot apply the cluster's settings yet: {why}"));
            }
            self.problems.difference(&logged).for_each(|line| crate::log::write(WARNING, line));
        }
    }

    /// This master's image, once its shard has committed it.
    fn commit(&mut self, node: &Node, layout: &Layout) -> Option<Arc<Image>> {
        let (state, gate) = (node.access.group_settings.shards(), node.ha.in_sync());
        let version = node.access.group_settings.image()?.version();
        if state.committed().is_none_or(|image| image.version() != version) {
            let mut needs = Dependency::default();
            if gate.is_on() {
                gate.add_write(&mut needs.copies, &node.log, node.base.now().mono().0);
            }
            let image = shards::logged_image(node);
            // `may_send` itself discards `needs` if the gate is closed.
            let is_lost = |needs: &Dependency| node.ha.is_replica() || gate.discards(needs.copies);
            if !wait(COMMIT, |_| is_lost(&needs) || node.ha().may_send(&mut needs))
                || is_lost(&needs)
            {
                return None;
            }
            state.set_committed(Some(Arc::clone(&image)));
            self.next_round = MonoMs(0);
            if image.root == Some(layout.own) {
                node.slots.call_cluster(|machine, _| machine.send_settings_notice());
            }
        }
        state.committed()
    }

    fn round(
        &mut self,
        node: &Node,
        layout: &Layout,
        own: &Arc<Image>,
        is_behind: bool,
    ) -> Result<(), String> {
        let (state, asked) = (node.access.group_settings.shards(), node.base.now().mono());
        let mut links = std::mem::take(&mut self.links);
        let round = layout.round(own, is_behind || !state.is_settled(), |master| {
            self.ask(links.remove(&master.address), master, own).unwrap_or_else(|why| {
                let (host, port) = &master.address;
                self.problems
                    .insert(format!("Cannot get the cluster's settings from {host}:{port}: {why}"));
                Answer::Failed
            })
        });
        if node.ha.is_replica() {
            self.links.retain(|_, _| !layout.has_slots());
            // Its master logs the image.
            let has = |newer: &Image| {
                node.access
                    .group_settings
                    .image()
                    .is_some_and(|it| it.version().covers(newer.version()))
            };
            if !wait(TICK, |_| has(round.newer.as_ref().unwrap_or(own))) {
                return Ok(());
            }
        } else if let Some(first) = &round.founding {
            shards::adopt(node, own.version(), first, true)?;
            crate::log::write(
                NOTICE,
                "This shard is now the root: its users and settings are the cluster's.",
            );
        } else if round.newer.is_some() || shards::lacks_functions(node, own) {
            shards::adopt(node, own.version(), round.newer.as_ref().unwrap_or(own), false)?;
        }
        if round.confirms {
            state.confirm(layout, asked);
        }
        Ok(())
    }

    fn ask(
        &mut self,
        link: Option<Client>,
        master: &ShardMaster,
        own: &Arc<Image>,
    ) -> io::Result<Answer> {
        let node = &self.shared.node;
        let is_new = link.is_none();
        let mut link = link.map_or_else(|| dial(&self.shared, &master.address, ANSWER), Ok)?;
        if let Some(words) = node.base.shared_settings().config.login().filter(|_| is_new) {
            crate::io::peers::log_in(node, &mut link, &words)?;
        }
        let answer = match link.call(&shards::request(node, master.shard, own.version()))? {
            Value::Error(text) if text.starts_with(b"ERR") => Answer::NotShared,
            Value::Error(text) if text.starts_with(b"LOADING") || text.starts_with(b"TRYAGAIN") => {
                Answer::Failed
            }
            Value::Error(text) => return Err(io::Error::other(text.escape_ascii().to_string())),
            Value::Bulk(text) => {
                Answer::Image(Image::parse(&text).map_err(io::Error::other)?.into())
            }
            _ => Answer::Image(Arc::clone(own)),
        };
        self.links.insert(master.address.clone(), link);
        Ok(answer)
    }
}

/// At the root: `reply` once every shard has this version, or an error that names the others. `None` if the change may be lost.
pub fn await_shards(node: &Node, version: Version, reply: Vec<u8>) -> Option<Vec<u8>> {
    let state = node.access.group_settings.shards();
    // The image of a later tenure need not include the change.
    let includes = |image: Arc<Image>| {
        image.version().covers(version) && image.stamp[..2] == version.stamp[..2]
    };
    let is_committed = || state.committed().is_some_and(includes);
    wait(COMMIT, |_| is_committed() || node.ha.is_replica());
    if !is_committed() {
        return None;
    }
    let mut lacking = Vec::new();
    let has_spread = wait(SPREAD, |age| {
        lacking = state.lacking(&shards::layout(node), version, age.as_millis() as u64);
        lacking.is_empty()
    });
    if has_spread {
        return Some(reply);
    }
    let mut error = Reply::default();
    error.error(&format!(
        "PARTIAL The change is made, but not confirmed by {}. A shard fetches it as soon as it can.",
        lacking.join(", ")
    ));
    Some(error.into_bytes())
}

/// Checks a condition, less often as time passes. False after `limit`.
fn wait(limit: Duration, mut is_done: impl FnMut(Duration) -> bool) -> bool {
    let begun = Instant::now();
    while !is_done(begun.elapsed()) {
        if begun.elapsed() > limit || runtime::has_ended() {
            return false;
        }
        os::thread::sleep((begun.elapsed() / 4).clamp(Duration::from_millis(1), TICK));
    }
    true
}
