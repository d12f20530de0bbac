//! Adds further snapshots to a chain, on a connection of their own, while its link goes on. It does no I/O.

use anyhow::{Context as _, Result, ensure};
use stdx::MonoMs;
use topology::Master;

use super::link::{Answer, Order};
use super::term::{ConnId, Context, Output};
use crate::archive::{Id, Snapshot};

const RETRY_MS: u64 = 60_000;
/// A snapshot is also due when the log since the last one has this size, and twice that snapshot's. That bounds a replay.
const LOG_BYTES_MIN: u64 = 1 << 30;

#[derive(Default)]
pub struct Refresh {
    /// Present while a snapshot is under way.
    conn: Option<ConnId>,
    /// What is known of that snapshot. Until the master has begun it, the offset is the least that will do.
    snapshot: Snapshot,
    /// The chain's `log_bytes` when it began.
    log_bytes: u64,
    retry_at: MonoMs,
}

impl Refresh {
    pub fn owns(&self, conn: ConnId) -> bool {
        self.conn == Some(conn)
    }

    pub fn begin_if_due(&mut self, cx: &mut Context, master: &Master, chain: Id) {
        let chain = cx.draft.chain(chain);
        let is_due = chain.snapshots.last().is_some_and(|last| {
            chain.until - chain.time_of(last) >= cx.options.snapshot_ms() as i64
                || cx.draft.broken.contains(&last.id)
                || chain.log_bytes >= LOG_BYTES_MIN.max(2 * last.rdb_bytes)
        });
        if is_due && self.conn.is_none() && cx.now.mono >= self.retry_at {
            let (offset, first_segment) = (chain.position.offset, chain.next_segment);
            self.log_bytes = chain.log_bytes;
            let id = cx.draft.begin_snapshot();
            self.snapshot = Snapshot { id, offset, first_segment, ..Snapshot::default() };
            let conn = *self.conn.insert(cx.connect(master));
            let order = Order::Sync { from: None, donor: None, is_rdb_only: true };
            cx.outputs.push_back(Output::Order(conn, order));
        }
    }

    pub fn answer(&mut self, cx: &mut Context, master: &Master, chain: Id, answer: Result<Answer>) {
        if let Err(error) = answer.and_then(|answer| self.take(cx, chain, answer)) {
            cx.fail(format!("A snapshot of {} failed: {error:#}", master.address));
            self.retry_at = cx.now.mono + RETRY_MS.min(cx.options.snapshot_ms());
            self.close(cx);
        }
    }

    fn take(&mut self, cx: &mut Context, chain: Id, answer: Answer) -> Result<()> {
        match answer {
            Answer::Sync(synced, facts) => {
                let offset = synced.snapshot_at.context("it sends no snapshot")?;
                let position = &cx.draft.chain(chain).position;
                ensure!(synced.replid == position.replid, "its history has changed");
                // A master may share a snapshot that began earlier. Segments before `first_segment` would reach beyond that one.
                ensure!(offset >= self.snapshot.offset, "it offers an older snapshot");
                (self.snapshot.offset, self.snapshot.time) = (offset, facts.sample.time);
                let order = Order::Store(self.snapshot.id);
                cx.outputs.extend(self.conn.map(|conn| Output::Order(conn, order)));
            }
            Answer::Store(Snapshot { rdb_bytes, stored_bytes, .. }) => {
                cx.draft.extend(chain, |chain, _| {
                    chain.snapshots.push(Snapshot { rdb_bytes, stored_bytes, ..self.snapshot });
                    chain.log_bytes -= self.log_bytes;
                });
                self.close(cx);
            }
            _ => unreachable!("each order gets the answer of its name"),
        }
        Ok(())
    }

    pub fn close(&mut self, cx: &mut Context) {
        if let Some(conn) = self.conn.take() {
            cx.outputs.push_back(Output::Close(conn));
            cx.draft.uploading.remove(&self.snapshot.id);
        }
    }
}
