//! What a replica's connection is being sent: a snapshot, then the log as it grows.

use super::conn::{Conn, Flush};
use node::{Node, Transfer};
use os::sync::{Condvar, Mutex};
use os::time::Duration;
use replication::{Chunk, ConnId, Cursor, JobId, MasterInput};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};
use stdx::MonoMs;

/// A snapshot's bytes between the thread that makes them and the worker that sends them.
#[derive(Debug, Default)]
pub struct SnapshotQueue {
    state: Mutex<QueueState>,
    room: Condvar,
}

#[derive(Debug, Default)]
struct QueueState {
    chunks: VecDeque<Arc<Vec<u8>>>,
    bytes: usize,
    ended: bool,
    /// The reader is gone: nothing more is taken.
    closed: bool,
}

/// Bytes that may wait for one replica before the snapshot waits for it.
const QUEUE_BYTES_MAX: usize = 4 << 20;

impl SnapshotQueue {
    fn lock(&self) -> os::sync::MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether more may be added, after waiting so long for that. So it may when the reader is gone.
    pub fn has_room(&self, wait: Duration) -> bool {
        let is_full = |state: &mut QueueState| state.bytes > QUEUE_BYTES_MAX && !state.closed;
        let mut state = self.lock();
        if !wait.is_zero() {
            let waited = self.room.wait_timeout_while(state, wait, is_full);
            (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        }
        !is_full(&mut state)
    }

    /// Bytes that wait.
    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Adds bytes. False if the reader is gone.
    pub fn push(&self, chunk: &Arc<Vec<u8>>) -> bool {
        let mut state = self.lock();
        if state.closed {
            return false;
        }
        state.bytes += chunk.len();
        state.chunks.push_back(Arc::clone(chunk));
        true
    }

    /// No more bytes come.
    pub fn end(&self) {
        self.lock().ended = true;
    }

    /// The reader is gone.
    pub fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        state.chunks.clear();
        self.room.notify_all();
    }

    /// The next bytes; `Err(true)` when all were taken and no more come, `Err(false)` when there
    /// are none yet.
    fn pop(&self) -> Result<Arc<Vec<u8>>, bool> {
        let mut state = self.lock();
        match state.chunks.pop_front() {
            Some(chunk) => {
                state.bytes -= chunk.len();
                self.room.notify_all();
                Ok(chunk)
            }
            None => Err(state.ended),
        }
    }
}

/// What a replica's connection is being sent.
pub struct ReplicaFeed {
    step: Step,
    /// Since when the replica takes nothing of its snapshot.
    stuck_since: Option<MonoMs>,
    /// The log's offset at its last turn, unless it has got everything then.
    offset_seen: Option<u64>,
    /// When a turn was last reported to the watermarks.
    served_at: MonoMs,
    /// Its reader is a machine's backup.
    is_backup: bool,
    /// Its reader was in the standby site at the last report of a turn.
    is_standby: bool,
    pace: Pace,
}

/// Lets the log collect for a backup follower or a standby, which no client waits for. Otherwise each write would cost one more
/// send, and wake one more process.
#[derive(Default)]
struct Pace {
    fed_at: MonoMs,
}

impl Pace {
    const PERIOD_MS: u64 = 25;
    const BYTES: u64 = 64 << 10;

    /// Until when so many unsent bytes wait. `None` if they go now.
    fn hold(&mut self, bytes: u64, now: MonoMs) -> Option<MonoMs> {
        let due_at = self.fed_at + Pace::PERIOD_MS;
        if (1..Pace::BYTES).contains(&bytes) && now < due_at {
            return Some(due_at);
        }
        if bytes > 0 {
            self.fed_at = now;
        }
        None
    }
}

enum Step {
    /// Nothing yet, or nothing any more.
    Idle,
    Snapshot {
        queue: Arc<SnapshotQueue>,
        /// The chunk being sent, and how much of it went out.
        current: Option<(Arc<Vec<u8>>, usize)>,
        trailer: Vec<u8>,
    },
    Log {
        cursor: Cursor,
        chunks: Vec<Chunk>,
    },
}

/// Bytes sent to one replica before other connections get their turn, unless it falls behind.
const TURN_BYTES: usize = 256 << 10;

/// The shortest time between two reports of a turn.
const SERVED_PERIOD_MS: u64 = 10;

/// What sending came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pumped {
    /// Nothing more to send for now, or the socket takes no more.
    Waits,
    /// There is more; come back when the others had their turn.
    More,
    /// There is more; come back at this time.
    Later(MonoMs),
    /// The connection is broken, or its place in the log is gone.
    Broken,
}

impl ReplicaFeed {
    /// A feed without anything to send.
    pub(crate) fn new() -> ReplicaFeed {
        ReplicaFeed {
            step: Step::Idle,
            stuck_since: None,
            offset_seen: None,
            served_at: MonoMs(0),
            is_backup: false,
            is_standby: false,
            pace: Pace::default(),
        }
    }

    /// Sends a snapshot: its header goes out with the connection's replies.
    pub fn start_transfer(&mut self, queue: Arc<SnapshotQueue>, trailer: Vec<u8>) {
        self.step = Step::Snapshot { queue, current: None, trailer };
    }

    /// Sends the log from here on. See [`Pace`] for `is_backup`.
    pub fn start_stream(&mut self, cursor: Cursor, is_backup: bool) {
        self.is_backup = is_backup;
        self.step = Step::Log { cursor, chunks: Vec::new() };
    }

    /// True if it has nothing to send.
    pub fn is_idle(&self) -> bool {
        matches!(self.step, Step::Idle)
    }

    /// Bytes that it may be sent in this turn; `offset` is the log's. Many writers of big values add megabytes between two
    /// turns: a replica that is behind and got less would never catch up, however fast it is.
    fn begin_turn(&mut self, offset: u64) -> usize {
        let grown = offset.saturating_sub(self.offset_seen.replace(offset).unwrap_or(offset));
        TURN_BYTES.saturating_add((grown as usize).saturating_mul(2))
    }

    /// Whether bytes of a snapshot wait for the socket. A slow snapshot is not the replica's fault.
    fn has_data_to_send(&self, conn: &Conn) -> bool {
        match self.step {
            Step::Log { .. } => false,
            Step::Snapshot { current: Some(_), .. } => true,
            Step::Snapshot { .. } | Step::Idle => conn.pending_output() > 0,
        }
    }

    /// True while it follows the log.
    pub fn is_streaming(&self) -> bool {
        matches!(self.step, Step::Log { .. })
    }

    /// The connection ends.
    pub fn close(&self) {
        if let Step::Snapshot { queue, .. } = &self.step {
            queue.close();
        }
    }
}

/// Queues by snapshot and connection, for workers to find the one that a transfer names.
#[derive(Default)]
pub struct SnapshotQueues(Mutex<Vec<(JobId, u64, Arc<SnapshotQueue>)>>);

impl SnapshotQueues {
    /// Makes the queue of one replica.
    pub fn open(&self, job: JobId, conn: u64) -> Arc<SnapshotQueue> {
        let queue = Arc::new(SnapshotQueue::default());
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((job, conn, Arc::clone(&queue)));
        queue
    }

    /// Takes the queue of one replica.
    pub fn take(&self, job: JobId, conn: u64) -> Option<Arc<SnapshotQueue>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let at = all.iter().position(|(j, c, _)| *j == job && *c == conn)?;
        Some(all.swap_remove(at).2)
    }

    /// A replica is gone: its queues that nobody took go, too. (A snapshot may be made whole before
    /// the worker comes to take its queue, so its end is no reason to drop it.)
    pub fn drop_conn(&self, conn: u64) {
        self.drop_where(|_, c| c == conn);
    }

    fn drop_where(&self, gone: impl Fn(JobId, u64) -> bool) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|(job, conn, queue)| {
            let gone = gone(*job, *conn);
            if gone {
                queue.close();
            }
            !gone
        });
    }

    /// Forgets a failed snapshot's queues that nobody took.
    pub fn drop_job(&self, job: JobId) {
        self.drop_where(|j, _| j == job);
    }
}

/// Starts what the replication machine wants sent.
pub fn start_transfer(conn: &mut Conn, queues: &SnapshotQueues, transfer: Transfer) -> bool {
    let Some(queue) = queues.take(transfer.job, conn.session.id()) else { return false };
    conn.feed
        .get_or_insert_with(|| Box::new(ReplicaFeed::new()))
        .start_transfer(queue, transfer.trailer);
    conn.send(&transfer.header) != Flush::Broken
}

/// Sends what a replica has still to get, as far as its socket takes it and its turn allows.
pub fn pump(node: &Node, conn: &mut Conn, now: MonoMs, sent_total: &mut u64) -> Pumped {
    let Some(mut feed) = conn.feed.take() else { return Pumped::Waits };
    let before = *sent_total;
    let result = pump_feed(node, conn, &mut feed, now, sent_total);
    if now.since(feed.served_at) >= SERVED_PERIOD_MS {
        feed.served_at = now;
        let (replicas, id) = (node.ha.commit().replicas(), ConnId(conn.session.id()));
        replicas.note_served(id, now);
        feed.is_standby = replicas.is_standby(id);
    }
    let is_stuck = *sent_total == before && feed.has_data_to_send(conn);
    feed.stuck_since = is_stuck.then(|| feed.stuck_since.unwrap_or(now));
    let stuck_ms = feed.stuck_since.map(|since| now.since(since));
    conn.feed = Some(feed);
    conn.session.info.omem.store(conn.pending_output() as u64, Relaxed);
    if stuck_ms.is_some_and(|ms| ms > u64::from(node.base.settings().config.repl_timeout) * 1000) {
        let text =
            format!("Disconnecting timedout replica (full sync): {}", conn.session.info.addr);
        crate::log::write(crate::log::WARNING, &text);
        return Pumped::Broken;
    }
    result
}

fn pump_feed(
    node: &Node,
    conn: &mut Conn,
    feed: &mut ReplicaFeed,
    now: MonoMs,
    sent_total: &mut u64,
) -> Pumped {
    // Replies and status lines go first.
    match conn.flush() {
        Flush::Done => {}
        Flush::Pending => return Pumped::Waits,
        Flush::Broken => return Pumped::Broken,
    }
    // Before a handover or an exit, writes are paused and nothing is kept back.
    if (feed.is_backup || feed.is_standby)
        && let Step::Log { cursor, .. } = &feed.step
        && let Some(position) = cursor.position()
        && let Some(due_at) = feed.pace.hold(node.log.offset().saturating_sub(position), now)
        && !(node.base.shutdown.is_running() || node.ha.paused(node.base.now().unix(), true))
    {
        return Pumped::Later(due_at);
    }
    let id = ConnId(conn.session.id());
    let (mut sent, most) = (0, feed.begin_turn(node.log.offset()));
    let result = match &mut feed.step {
        Step::Idle => Pumped::Waits,
        Step::Snapshot { queue, current, trailer } => loop {
            if sent >= most {
                break Pumped::More;
            }
            if current.is_none() {
                match queue.pop() {
                    Ok(chunk) => *current = Some((chunk, 0)),
                    Err(false) => break Pumped::Waits,
                    Err(true) => {
                        let trailer = std::mem::take(trailer);
                        if conn.send(&trailer) == Flush::Broken {
                            break Pumped::Broken;
                        }
                        feed.step = Step::Idle;
                        node.ha().master_input(now, MasterInput::TransferDone { conn: id }, None);
                        break Pumped::Waits;
                    }
                }
            }
            let Some((chunk, done)) = current else { break Pumped::Waits };
            match write_some(conn, &[IoSlice::new(&chunk[*done..])]) {
                Ok(0) => break Pumped::Waits,
                Ok(n) => {
                    sent += n;
                    *done += n;
                    if *done == chunk.len() {
                        *current = None;
                    }
                }
                Err(()) => break Pumped::Broken,
            }
        },
        Step::Log { cursor, chunks } => loop {
            if sent >= most {
                break Pumped::More;
            }
            chunks.clear();
            match node.log.read(cursor, TURN_BYTES, chunks) {
                Ok(0) => {
                    feed.offset_seen = None;
                    break Pumped::Waits;
                }
                Ok(_) => {}
                Err(_) => break Pumped::Broken,
            }
            let Ok((written, is_all)) = write_chunks(conn, chunks) else { break Pumped::Broken };
            sent += written;
            cursor.advance(written);
            if !is_all {
                chunks.clear();
                break Pumped::Waits;
            }
        },
    };
    *sent_total += sent as u64;
    result
}

/// Writes as much as the socket takes; 0 means none for now.
fn write_some(conn: &mut Conn, parts: &[IoSlice<'_>]) -> Result<usize, ()> {
    loop {
        return match conn.stream.write_parts(parts) {
            Ok(0) => Err(()),
            Ok(n) => Ok(n),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Ok(0),
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
            Err(_) => Err(()),
        };
    }
}

/// Returns how many bytes the socket has taken, and whether those were all. Each separate write would wake the replica.
fn write_chunks(conn: &mut Conn, chunks: &[Chunk]) -> Result<(usize, bool), ()> {
    let mut parts: Vec<_> = chunks.iter().map(|chunk| IoSlice::new(chunk)).collect();
    let (mut left, mut done) = (&mut parts[..], 0);
    while !left.is_empty() {
        let written = write_some(conn, left)?;
        if written == 0 {
            break;
        }
        done += written;
        IoSlice::advance_slices(&mut left, written);
    }
    Ok((done, left.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_gets_the_first_write_at_once_and_the_next_ones_together() {
        let mut pace = Pace::default();
        assert_eq!([0, 100].map(|bytes| pace.hold(bytes, MonoMs(1000))), [None; 2]);
        assert_eq!(pace.hold(Pace::BYTES - 1, MonoMs(1024)), Some(MonoMs(1025)));
        assert_eq!(pace.hold(1, MonoMs(1025)), None);
        assert_eq!(pace.hold(Pace::BYTES, MonoMs(1026)), None);
    }

    #[test]
    fn a_turn_allows_for_more_than_was_written_since_the_last() {
        let mut feed = ReplicaFeed::new();
        assert_eq!(feed.begin_turn(1 << 40), TURN_BYTES);
        assert!(feed.begin_turn((1 << 40) + (5 << 20)) > TURN_BYTES + (5 << 20));
        assert_eq!(feed.begin_turn((1 << 40) + (5 << 20)), TURN_BYTES);
    }
}
