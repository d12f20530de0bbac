//! One image for all shards of a cluster. It changes in the *root* shard, and the other masters fetch and log it.
//!
//! Invariants:
//!
//! 1. An image leaves a shard, and counts as that shard's, only once it is committed there.
//! 2. A change is acknowledged only when every shard with slots has it. So such a shard needs the root neither to serve nor to
//!    fail over. A shard without slots serves under a lease, which a change waits out.
//! 3. A node takes images only from masters with slots, on connections that it has opened. Joining the bus gains nobody a login
//!    or an image.

#[cfg(test)]
mod tests;

use crate::{Image, Version, lock};
use cluster::{NodeId, SLOTS, ShardMaster};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use stdx::MonoMs;

/// How long a shard without slots serves after it has asked the root.
const LEASE_MS: u64 = 3000;

/// The shards as one node sees them.
pub struct Layout {
    /// This node's shard.
    pub own: NodeId,
    /// The master of each.
    pub masters: Vec<ShardMaster>,
}

/// Another master's reply.
pub enum Answer {
    /// Its committed image.
    Image(Arc<Image>),
    /// It does not have `group-settings yes`.
    NotShared,
    /// There is none.
    Failed,
}

/// What asking the other masters has shown.
#[derive(Default)]
pub struct Round {
    /// An image that outranks this node's.
    pub newer: Option<Arc<Image>>,
    /// The first image of this shard as the root, if the cluster has none and it is this shard's turn.
    pub founding: Option<Image>,
    /// Once this node has `newer`, it may serve.
    pub confirms: bool,
}

impl Layout {
    /// The master of a shard, if it has slots.
    pub fn owner(&self, shard: Option<NodeId>) -> Option<&ShardMaster> {
        self.masters.iter().find(|master| Some(master.shard) == shard && master.slots > 0)
    }

    /// Whether this node's shard has slots.
    pub fn has_slots(&self) -> bool {
        self.owner(Some(self.own)).is_some()
    }

    /// Otherwise a shard may be missing from the list, as during its failover.
    fn is_covered(&self) -> bool {
        self.masters.iter().map(|master| master.slots).sum::<u16>() == SLOTS
    }

    /// An image of this cluster's root outranks one that a node has brought from elsewhere.
    fn rank(&self, image: &Image) -> impl Ord + use<> {
        image.root.map(|root| (self.owner(Some(root)).is_some(), image.stamp))
    }

    /// Asks the root, or failing that the other masters with slots. The root itself asks them only if `is_thorough`.
    pub fn round(
        &self,
        own: &Image,
        is_thorough: bool,
        mut ask: impl FnMut(&ShardMaster) -> Answer,
    ) -> Round {
        let has_root = self.owner(own.root).is_some();
        let mut others: Vec<_> =
            self.masters.iter().filter(|it| it.slots > 0 && it.shard != self.own).collect();
        if own.root == Some(self.own) && has_root && !is_thorough {
            others.clear();
        }
        others.sort_by_key(|master| Some(master.shard) != own.root);
        let (mut images, mut heard_root, mut answers, mut failures) = (Vec::new(), false, 0, 0);
        for master in others.iter().filter(|master| !master.is_suspected) {
            let answer = ask(master);
            *(if matches!(answer, Answer::Failed) { &mut failures } else { &mut answers }) += 1;
            if let Answer::Image(image) = answer {
                heard_root = image.root == Some(master.shard);
                images.push(image);
            }
            if heard_root {
                break;
            }
        }
        let best = images.iter().max_by_key(|image| self.rank(image));
        let newer = best.filter(|best| self.rank(best) > self.rank(own)).cloned();
        let founds = !has_root
            && newer.is_none()
            && images.len() == others.len()
            && self.is_covered()
            && self.owner(Some(self.own)).is_some_and(|master| master.is_first);
        let confirms = match newer.as_deref().unwrap_or(own).root {
            Some(_) => heard_root || self.has_slots(),
            None => failures == 0 && (answers > 0 || self.has_slots()),
        };
        Round { founding: founds.then(|| self.first_image(own, &images)), newer, confirms }
    }

    /// Shards that have never had a root keep their libraries.
    fn first_image(&self, own: &Image, others: &[Arc<Image>]) -> Image {
        let mut image = Image { root: Some(self.own), ..own.clone() };
        for (name, code) in
            others.iter().filter(|it| it.root.is_none()).flat_map(|it| &it.libraries)
        {
            image.libraries.entry(name.clone()).or_insert_with(|| code.clone());
        }
        image
    }
}

/// What a node's commands share with the thread that asks other masters.
#[derive(Default)]
pub struct Shards {
    committed: Mutex<Option<Arc<Image>>>,
    /// What other shards have committed, by their own account.
    reports: Mutex<BTreeMap<NodeId, Version>>,
    /// One of them is ahead of this shard, as after an asynchronous failover of the root.
    is_behind: AtomicBool,
    /// Monotonic milliseconds.
    current_until: AtomicU64,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Shards {
    /// Sets what [`Shards::wake`] does.
    pub fn on_wake(&self, wake: Box<dyn Fn() + Send + Sync>) {
        let _ = self.wake.set(wake);
    }

    /// Asks for a round now.
    pub fn wake(&self) {
        self.wake.get().iter().for_each(|wake| wake());
    }

    /// The image that this master's shard has committed.
    pub fn committed(&self) -> Option<Arc<Image>> {
        lock(&self.committed).clone()
    }

    /// `None` while this node is no serving master.
    pub fn set_committed(&self, image: Option<Arc<Image>>) {
        *lock(&self.committed) = image;
    }

    /// Another shard has committed this version.
    pub fn take_report(&self, layout: &Layout, shard: NodeId, version: Version) {
        let is_ahead = self.committed().is_some_and(|own| version.stamp > own.stamp);
        self.is_behind.fetch_or(is_ahead, Relaxed);
        let mut reports = lock(&self.reports);
        reports.insert(shard, version);
        reports.retain(|shard, _| layout.masters.iter().any(|master| master.shard == *shard));
    }

    /// Whether a report has been ahead since the last call.
    pub fn take_is_behind(&self) -> bool {
        self.is_behind.swap(false, Relaxed)
    }

    /// Whether another shard has reported this version or a later one.
    pub fn has_reported(&self, shard: NodeId, version: Version) -> bool {
        lock(&self.reports).get(&shard).is_some_and(|reported| reported.covers(version))
    }

    /// Who may still serve without a version that the root committed `age_ms` ago.
    pub fn lacking(&self, layout: &Layout, version: Version, age_ms: u64) -> Vec<String> {
        let lacks = |master: &&ShardMaster| {
            master.shard != layout.own
                && (master.slots > 0 || age_ms <= LEASE_MS)
                && !self.has_reported(master.shard, version)
        };
        let name =
            |it: &ShardMaster| format!("{}:{} (shard {})", it.address.0, it.address.1, it.shard);
        let unowned = (!layout.is_covered()).then(|| "the slots without a master".to_owned());
        layout.masters.iter().filter(lacks).map(name).chain(unowned).collect()
    }

    /// Whether this node's shard is known to have the cluster's image.
    pub fn is_current(&self, now: MonoMs) -> bool {
        now.0 < self.current_until.load(Relaxed)
    }

    /// Whether that needs no further round.
    pub fn is_settled(&self) -> bool {
        self.current_until.load(Relaxed) == u64::MAX
    }

    /// A round that began at `asked` has [confirmed](Round::confirms) this node.
    pub fn confirm(&self, layout: &Layout, asked: MonoMs) {
        self.current_until
            .store(if layout.has_slots() { u64::MAX } else { asked.0 + LEASE_MS }, Relaxed);
    }

    /// This node is about to replace its image, as in a full sync. A confirmation does not pass on to an older image.
    pub fn note_replacement(&self, old: Version, new: Version) {
        if old.root.is_some() && !new.covers(old) {
            self.current_until.store(0, Relaxed);
        }
    }

    /// A shard that has lost its slots needs a lease again.
    pub fn observe(&self, layout: &Layout, now: MonoMs) {
        if !layout.has_slots() {
            self.current_until.fetch_min(now.0 + LEASE_MS, Relaxed);
        }
    }
}
