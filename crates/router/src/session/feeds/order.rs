//! Merges the messages of several shards into one sequence.
//!
//! Invariant: each shard's messages leave once and in the order of its ring. Those after a *barrier*, which a shard logs when it takes
//! slots, leave after the messages that the slots' former shard had logged by then. Barriers only point to the past, so they form no cycle.

use crate::frame;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// What a shard has pushed.
pub struct Item {
    pub position: u64,
    /// The client's frames of that message; empty if only the position is news.
    pub frames: Vec<u8>,
    /// For a barrier, the other shard's ring and position.
    pub after: Option<(u64, u64)>,
}

/// A non-negative integer in a reply.
pub fn number(frame: &[u8]) -> Option<u64> {
    frame::integer(frame)?.try_into().ok()
}

impl Item {
    pub fn parse(push: &[u8]) -> Option<Item> {
        let mut fields = frame::elements(push).skip(1);
        let (position, third) = (number(fields.next()?)?, fields.next()?);
        let after = number(third).zip(fields.next().and_then(number));
        Some(Item { position, frames: frame::string(third).unwrap_or_default().to_vec(), after })
    }

    fn bytes(&self) -> usize {
        size_of::<Item>() + self.frames.len()
    }
}

/// One shard's messages.
pub struct Feed {
    pub shard: Vec<u8>,
    /// Its last known master.
    pub node: SocketAddr,
    pub ring: u64,
    /// The last position that has arrived.
    pub position: u64,
    /// The subscriptions up to this serial number were in place at that position.
    pub serial: u64,
    pub bytes: usize,
    waiting: VecDeque<Item>,
}

impl Feed {
    pub fn new(shard: Vec<u8>, node: SocketAddr, ring: u64) -> Feed {
        Feed { shard, node, ring, position: 0, serial: 0, bytes: 0, waiting: VecDeque::new() }
    }

    pub fn add(&mut self, item: Item) {
        self.position = self.position.max(item.position);
        if item.after.is_some() || !item.frames.is_empty() {
            self.bytes += item.bytes();
            self.waiting.push_back(item);
        }
    }

    /// The place in another ring that its next message waits for.
    pub fn barrier(&self) -> Option<(u64, u64)> {
        self.waiting.front()?.after
    }

    pub fn pop(&mut self) -> Option<Item> {
        self.waiting.pop_front().inspect(|item| self.bytes -= item.bytes())
    }

    fn has_delivered(&self, (ring, position): (u64, u64)) -> bool {
        self.ring == ring
            && self.position >= position
            && self.waiting.front().is_none_or(|it| it.position > position)
    }
}

/// Takes the next item whose turn has come and that `may_leave`.
pub fn next(feeds: &mut [Feed], may_leave: impl Fn(&Item) -> bool) -> Option<Item> {
    let is_due = |item: &Item| {
        item.after.is_none_or(|place| feeds.iter().any(|it| it.has_delivered(place)))
            && may_leave(item)
    };
    let at = feeds.iter().position(|feed| feed.waiting.front().is_some_and(is_due))?;
    feeds[at].pop()
}

#[cfg(test)]
mod tests {
    use super::*;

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
                    logs[to].push_back(Item { position: logs[to].len() as u64 + 1, frames, after });
                }
                owner = to;
            }
            let (mut feeds, mut got) =
                ([0, 1, 2].map(|ring| Feed::new(vec![], ([0; 4], 0).into(), ring)), Vec::new());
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
