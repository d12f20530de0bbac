//! A master's periodic work on the table: long commands, unused sessions, and the positions of subscribers.

use crate::messages::IDLE_SECS;
use crate::record::{Record, Strings};
use crate::table::Table;
use crate::{Host, Replay, append};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use stdx::MonoMs;

const ROUND_MS: u64 = 100;
const ROUNDS_PER_SECOND: u64 = 1000 / ROUND_MS;
/// A command that has run for this many rounds is logged as busy, well before sentinels can take its master for dead.
const BUSY_ROUNDS: u32 = 5;
/// The most sessions that one round expires.
const EXPIRED_MAX: usize = 4096;

impl Replay {
    /// This node follows a master, and so cannot know who subscribes to keyspace events.
    pub fn note_following(&self) {
        self.routers.follow();
        let mut table = self.lock();
        (table.ring.events_idle_secs, table.ring.events_ended_at) = (0, None);
        self.publish(&table);
    }

    /// Does what is due. It never waits for a stripe.
    pub fn tend(&self, host: &impl Host, now: MonoMs) {
        self.changes.tend(now);
        let due = self.next_upkeep.load(Relaxed);
        if !(self.is_in_use() || host.is_shard())
            || now.0 < due
            || self.next_upkeep.compare_exchange(due, now.0 + ROUND_MS, Relaxed, Relaxed).is_err()
        {
            return;
        }
        let mut table = self.lock();
        table.rounds += 1;
        log_long_commands(host, &mut table);
        let (owes_image, is_second) =
            (table.owes_image, table.rounds.is_multiple_of(ROUNDS_PER_SECOND));
        let ends_ring =
            table.ring.id != 0 && (!host.is_sync() || table.ring.idle_secs >= IDLE_SECS);
        if is_second {
            note_connections(host, &mut table, now);
            self.publish(&table);
        }
        let tells = !table.listeners.is_empty() && table.ring.are_positions_old();
        drop(table);
        if !(owes_image || is_second || ends_ring || tells) {
            return;
        }
        self.if_writable(host, |table| {
            if table.owes_image {
                self.log_image(host, table);
            }
            if host.is_shard() && host.is_sync() && host.log().wants_stream() {
                self.begin_ring(host, table, true);
            }
            if ends_ring {
                self.log(host, table, &Record::Ring { id: 0, position: 0, messages: Strings(&[]) });
                table.interrupt_listeners(host);
            }
            if is_second {
                self.expire(host, table, now);
            }
            if tells {
                table.tell_listeners(host);
            }
        });
    }

    /// Closes the unused sessions whose time is up, or whose user was deleted.
    fn expire(&self, host: &impl Host, table: &mut Table, now: MonoMs) {
        let is_deleted = |user: &&[u8]| !host.has_user(user);
        let deleted: BTreeSet<&[u8]> =
            table.shares.iter().map(|(user, _)| user).filter(is_deleted).collect();
        let expired = table.sessions.iter().filter(|(id, entry)| {
            let is_due =
                |since| now.since(since) >= entry.keep_ms || deleted.contains(&*entry.user);
            entry.idle_since.is_some_and(is_due) && !table.is_running(**id)
        });
        for id in expired.map(|(id, _)| *id).take(EXPIRED_MAX).collect::<Vec<_>>() {
            self.log(host, table, &Record::Close { id });
        }
    }
}

/// Ends all grants, so that a round looks only at sessions that have written since the last one. A running command holds a stripe, and
/// cannot release it before it gets the table.
fn log_long_commands(host: &impl Host, table: &mut Table) {
    for id in std::mem::take(&mut table.granted) {
        let Some(entry) = table.sessions.get_mut(&id) else { continue };
        let Some((number, grant)) = entry.halt().zip(entry.grant.as_mut()) else {
            entry.grant = None;
            continue;
        };
        table.granted.insert(id);
        grant.rounds = grant.rounds.saturating_add(1);
        if grant.rounds == BUSY_ROUNDS {
            let payload = Record::Busy { id, number }.to_vec();
            append(host, &payload);
            table.apply(&payload, 0);
        }
    }
}

/// Idle time counts only on a master that routers can resume on.
fn note_connections(host: &impl Host, table: &mut Table, now: MonoMs) {
    let is_serving = host.is_serving();
    for (id, entry) in &mut table.sessions {
        let is_used = || {
            let client = host.client(entry.client);
            client.is_some_and(|client| client.marks().session.load(Relaxed) == *id)
        };
        entry.idle_since = (is_serving && !is_used()).then(|| entry.idle_since.unwrap_or(now));
    }
    if host.is_shard() {
        // A subscriber that could not reach this shard yet counts on its ring too.
        return;
    }
    let is_idle = is_serving && table.listeners.is_empty();
    table.ring.idle_secs = if is_idle { table.ring.idle_secs + 1 } else { 0 };
    let ring = &mut table.ring;
    if table.listeners.values().any(|it| it.client.marks().hears_events.load(Relaxed)) {
        ring.events_idle_secs = 0;
    } else if is_serving && ring.takes_events() {
        ring.events_idle_secs += 1;
        if !ring.takes_events() {
            ring.events_ended_at = Some(ring.position);
        }
    }
}
