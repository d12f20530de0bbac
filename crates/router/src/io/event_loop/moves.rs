//! Moves clients between event loops when the number of those that serve changes.
//!
//! A client may move at any time, because its session owns all its state. It hears of each topology exactly once, since it travels in
//! the same queue as the broadcasts.

use super::EventLoop;
use crate::io::client::Client;
use crate::io::loops::Message;
use runtime::balance::{Counted, WINDOW_MS};
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::MonoMs;

/// A loop with fewer turns in a window is idle, unless it has more to do.
const IDLE_TURNS: u32 = 20;

#[derive(Default)]
pub struct Moves {
    window_end: MonoMs,
    turns: u32,
    counted: Counted,
    broadcasts_seen: u64,
    /// The number of serving loops that the clients were spread for.
    active_seen: usize,
}

impl Moves {
    pub fn note(&mut self, message: &Message) {
        match message {
            Message::Topology(_) | Message::Layout(_) | Message::Admission(_) => {
                self.broadcasts_seen += 1
            }
            Message::Controls | Message::Client(_) | Message::Moved(_) => {}
        }
    }
}

impl EventLoop {
    /// The first loop judges the others, so it must wake up while they serve.
    pub(super) fn balance_at(&self) -> Option<MonoMs> {
        (self.index == 0 && self.loops.load.active() > 1).then_some(self.moves.window_end)
    }

    /// Call it at the end of each turn.
    pub(super) fn balance(&mut self) {
        if self.loops.all.len() == 1 {
            return;
        }
        self.moves.turns += 1;
        if self.cx.now < self.moves.window_end {
            return;
        }
        self.moves.window_end = self.cx.now + WINDOW_MS;
        let (loops, now_us) = (Arc::clone(&self.loops), self.cx.now.0 * 1000);
        let is_idle = std::mem::take(&mut self.moves.turns) < IDLE_TURNS
            && self.buffered_bytes == 0
            && loops.load.active() == 1;
        if !is_idle {
            loops.load.count_thread(self.index, &mut self.moves.counted, now_us);
        }
        match (self.index, is_idle) {
            (0, true) => loops.load.skip_window(now_us),
            (0, false) => loops.load.end_window(now_us, loops.total(|it| &it.requests), false),
            _ => {}
        }
        if loops.load.active() != self.moves.active_seen
            && self.exit_at.is_none()
            && !self.returns.is_active()
        {
            loops.if_up_to_date(self.moves.broadcasts_seen, || self.spread());
        }
    }

    /// Gives away the clients beyond this loop's share. Neighbors often belong to one pool, so it picks them at even distances.
    fn spread(&mut self) {
        let (active, count) = (self.loops.load.active(), self.clients.len());
        self.moves.active_seen = active;
        let share =
            if self.index < active { (self.loops.clients() as usize).div_ceil(active) } else { 0 };
        let (surplus, indices) = (
            count.saturating_sub(share),
            Vec::from_iter(self.clients.iter().map(|(index, _)| index)),
        );
        let mut moved = BTreeMap::<usize, Vec<Client>>::new();
        for pick in 0..surplus {
            let mut client = self.remove(indices[pick * count / surplus]);
            client.leave(&self.shared);
            moved.entry(self.loops.assign()).or_default().push(client);
        }
        self.ready.retain(|index| self.clients.contains(*index));
        self.cx.stats.buffered_bytes.set(self.buffered_bytes as u64);
        moved
            .into_iter()
            .for_each(|(index, clients)| self.loops.all[index].send(Message::Moved(clients)));
    }

    pub(super) fn adopt(&mut self, mut client: Client) {
        let index = self.clients.vacant_key();
        client.join(&self.shared, index);
        self.insert(client);
        self.schedule(index);
    }
}
