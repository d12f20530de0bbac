//! Merges the messages of several shards into one sequence.
//!
//! Invariant: each shard's messages leave once and in the order of its ring. Those after a *barrier*, which a shard logs when it takes
//! slots, leave after the messages that the slots' former shard had logged by then. Barriers only point to the past, so they form no cycle.

use crate::frame;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// What a node has pushed.
#[derive(Default)]
pub struct Item {
    pub position: u64,
    /// The client's frames of that message; empty if only the position is news.
    pub frames: Vec<u8>,
    /// For a barrier, the other shard's ring and position.
    pub after: Option<(u64, u64)>,
    /// The last change that its feed had answered.
    pub serial: u64,
    /// The last change that can have caused it, if its ring tells that.
    pub horizon: Option<u64>,
    /// For a missed message, when it reached the node, by that node's clock.
    pub time: Option<u64>,
}

/// A non-negative integer in a reply.
pub fn number(frame: &[u8]) -> Option<u64> {
    frame::integer(frame)?.try_into().ok()
}

impl Item {
    pub fn parse(push: &[u8]) -> Option<Item> {
        let mut fields = frame::elements(push).skip(1);
        let (position, third) = (number(fields.next()?)?, fields.next()?);
        let fourth = fields.next().and_then(number);
        let (after, time) = (number(third).zip(fourth), fourth.filter(|_| number(third).is_none()));
        Some(Item {
            position,
            after,
            time,
            ..Item::unnumbered(frame::string(third).unwrap_or_default())
        })
    }

    pub fn unnumbered(frames: &[u8]) -> Item {
        Item { frames: frames.to_vec(), ..Item::default() }
    }

    fn bytes(&self) -> usize {
        size_of::<Item>() + self.frames.len()
    }
}

/// The ring of a group or shard. The serial numbers are those of the client's changes.
pub struct Ring {
    pub id: u64,
    pub shard: Vec<u8>,
    /// Its last known master.
    pub node: SocketAddr,
    /// The subscriptions up to this serial number were in place at the inbox's position.
    pub serial: u64,
    /// The last change that a master of this ring has answered.
    pub answered: u64,
}

/// The undelivered messages of one ring, or those without a position. It outlives feeds.
#[derive(Default)]
pub struct Inbox {
    pub ring: Option<Ring>,
    /// The last position that has arrived.
    pub position: u64,
    pub bytes: usize,
    waiting: VecDeque<Item>,
}

impl Inbox {
    pub fn is_of(&self, shard: &[u8]) -> bool {
        self.ring.as_ref().is_some_and(|ring| ring.shard == shard)
    }

    pub fn has_id(&self, id: u64) -> bool {
        self.ring.as_ref().is_some_and(|ring| ring.id == id)
    }

    pub fn add(&mut self, mut item: Item) {
        self.position = self.position.max(item.position);
        self.ring.iter_mut().for_each(|ring| ring.serial = ring.serial.max(item.serial));
        item.horizon =
            self.ring.as_ref().map(|ring| ring.serial.min(item.horizon.unwrap_or(u64::MAX)));
        if item.after.is_some() || !item.frames.is_empty() {
            self.bytes += item.bytes();
            self.waiting.push_back(item);
        }
    }

    /// A new feed has reached `position`. If it has started from a time, some of its `missed` messages may have arrived before.
    pub fn resume(&mut self, ring: Ring, missed: Inbox, position: u64) {
        let known = self.position;
        self.ring = Some(ring);
        missed.waiting.into_iter().filter(|it| it.position > known).for_each(|it| self.add(it));
        self.position = position;
    }

    /// Lowers the horizon of each missed message to the last change that had arrived by its time.
    pub fn date(&mut self, last_change_at: impl Fn(u64) -> u64) {
        self.waiting.iter_mut().for_each(|item| item.horizon = item.time.map(&last_change_at));
    }

    pub fn pop(&mut self) -> Option<Item> {
        self.waiting.pop_front().inspect(|item| self.bytes -= item.bytes())
    }

    pub fn trim(&mut self) {
        self.waiting.shrink_to_fit();
    }

    fn has_received(&self, (id, position): (u64, u64)) -> bool {
        self.has_id(id) && self.position >= position
    }

    fn has_delivered(&self, place: (u64, u64)) -> bool {
        self.has_received(place) && self.waiting.front().is_none_or(|it| it.position > place.1)
    }
}

/// The ID of a ring whose messages have not arrived, although the next item of an inbox waits for them.
pub fn open_barrier(inboxes: &[Inbox]) -> Option<u64> {
    let is_open = |place: &(u64, u64)| !inboxes.iter().any(|it| it.has_received(*place));
    inboxes.iter().find_map(|it| Some(it.waiting.front()?.after.filter(is_open)?.0))
}

/// Takes the next item whose turn has come and that `may_leave`.
pub fn next(inboxes: &mut [Inbox], may_leave: impl Fn(&Item) -> bool) -> Option<Item> {
    let is_due = |item: &Item| {
        item.after.is_none_or(|place| inboxes.iter().any(|it| it.has_delivered(place)))
            && may_leave(item)
    };
    let at = inboxes.iter().position(|inbox| inbox.waiting.front().is_some_and(is_due))?;
    inboxes[at].pop()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inbox(id: u64) -> Inbox {
        let node = ([0; 4], 0).into();
        let ring = Ring { id, shard: vec![], node, serial: 0, answered: 0 };
        Inbox { ring: Some(ring), ..Inbox::default() }
    }

    #[test]
    fn a_moving_database_keeps_its_order_however_the_shards_interleave() {
        for seed in 1..300 {
            let mut prng = stdx::Prng::new(seed);
            let (mut logs, mut owner): ([VecDeque<Item>; 3], usize) = Default::default();
            for message in 0..30 {
                let to = if prng.chance(30) { prng.below(3) as usize } else { owner };
                let barrier =
                    (to != owner).then(|| (vec![], Some((owner as u64, logs[owner].len() as u64))));
                for (frames, after) in barrier.into_iter().chain([(vec![message], None)]) {
                    logs[to].push_back(Item {
                        position: logs[to].len() as u64 + 1,
                        frames,
                        after,
                        ..Item::default()
                    });
                }
                owner = to;
            }
            let (mut feeds, mut got) = ([0, 1, 2].map(inbox), Vec::new());
            while logs.iter().any(|log| !log.is_empty()) {
                let at = prng.below(3) as usize;
                logs[at].pop_front().into_iter().for_each(|item| feeds[at].add(item));
                got.extend(
                    std::iter::from_fn(|| next(&mut feeds, |_| true)).flat_map(|item| item.frames),
                );
            }
            assert_eq!(got, Vec::from_iter(0..30), "seed {seed}");
            assert!(feeds.iter().all(|feed| feed.bytes == 0));
        }
    }
}
