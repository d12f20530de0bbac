//! Opening, using and resuming a session. Errors are replies.

use crate::numbering::NO_SESSION;
use crate::record::Record;
use crate::{Client, Host, Numbering, Replay};
use replication::Position;
use resp::Reply;
use std::sync::atomic::Ordering::Relaxed;

/// The longest time for which a router can have an unused session kept.
const KEEP_MS_MAX: u64 = 86_400_000;

/// Where a router continues.
#[derive(Clone, Copy, Debug)]
pub struct Resumed {
    /// The session.
    pub id: u64,
    /// The new attempt.
    pub attempt: u64,
    /// The router has all replies up to this one.
    pub answered: u64,
}

impl Replay {
    /// Opens a session with a random `id`, if there are fewer than `limit` or another user must give one up. The caller has a stripe of
    /// a serving master.
    pub fn open(
        &self,
        host: &impl Host,
        id: u64,
        user: &[u8],
        keep_ms: u64,
        limit: usize,
    ) -> Result<(), &'static str> {
        let table = &mut *self.lock();
        let is_full = table.sessions.len() >= limit;
        let yielded = is_full.then(|| table.session_to_yield(user, id)).flatten();
        if (is_full && yielded.is_none()) || table.sessions.contains_key(&id) {
            table.counts.refused_sessions += 1;
            return Err("ERR The node has reached replay-max-sessions.");
        }
        if let Some(id) = yielded {
            self.log(host, table, &Record::Close { id });
        }
        self.log(host, table, &Record::Open { id, keep_ms: keep_ms.min(KEEP_MS_MAX), user });
        Ok(())
    }

    /// Begins to number a connection's commands. If the session cannot be used, its writes are refused. Session 0 ends the numbering.
    pub fn attach(
        &self,
        client: &dyn Client,
        user: &[u8],
        id: u64,
        attempt: u64,
    ) -> Option<Box<Numbering>> {
        let mut table = self.lock();
        let entry = table.sessions.get_mut(&id).filter(|entry| *entry.user == *user);
        let mut stored = (0, 0);
        let usable = entry.filter(|entry| entry.attempt == attempt).map_or(0, |entry| {
            (entry.client, entry.idle_since) = (client.id(), None);
            stored = (entry.replies.end(), entry.replies.bytes());
            id
        });
        client.marks().session.store(usable, Relaxed);
        (id != 0).then(|| Box::new(Numbering::new(usable, attempt, stored)))
    }

    /// Fences earlier attempts, and writes the unanswered replies up to the last effect. Returns a position after those effects. The
    /// caller has a stripe of a serving master.
    pub fn resume(
        &self,
        host: &impl Host,
        user: &[u8],
        Resumed { id, attempt, answered }: Resumed,
        out: &mut Reply,
    ) -> Result<Position, &'static str> {
        let table = &mut *self.lock();
        let entry = table.sessions.get(&id).filter(|entry| *entry.user == *user);
        if entry.is_none_or(|entry| entry.attempt >= attempt) {
            table.counts.doubts += 1;
            return Err(NO_SESSION);
        }
        if table.is_running(id) {
            return Err("TRYAGAIN A command of the session is still running.");
        }
        let position = self.log(host, table, &Record::Fence { id, attempt });
        table.edit_replies(id, |replies| replies.drop_before(answered + 1));
        let entry = &table.sessions[&id];
        let doubt = if entry.replies.first > answered + 1 {
            "DOUBT A reply was too large to keep."
        } else if entry.busy >= entry.replies.end() {
            "DOUBT A command was still running when its master was lost."
        } else {
            let count = entry.replies.end() - entry.replies.first;
            out.array(count as usize);
            entry.replies.whole().for_each(|reply| out.bulk(&reply));
            table.counts.resumes += 1;
            table.counts.recovered_replies += count;
            return Ok(position);
        };
        table.counts.doubts += 1;
        Err(doubt)
    }
}
