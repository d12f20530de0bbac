//! Replies and pushes that wait until what they depend on is in the append-only file or, in sync mode, on the members.

use super::*;

/// Under `always` a turn of the loop answers this part of those who wait, or [`SLICE_MIN`] of them. The first ones are back
/// before the last ones are answered: reading them in between lets the next sync begin while there is still work beside it.
const SLICE_PART: usize = 6;
const SLICE_MIN: usize = 8;
/// After a turn that took longer than this all are answered, us.
const SHORT_TURN_US: u64 = 1000;

impl EventLoop {
    /// The replies that come next wait if what they depend on is not on disk yet.
    pub(super) fn hold_if_gated(&mut self, at: usize) {
        let needs = self.worker.take_dependence();
        self.hold_until(at, needs);
    }

    /// The same for what another worker than the loop's has run.
    pub(super) fn hold_until(&mut self, at: usize, mut needs: Dependency) {
        if !self.shared.node.ha().may_send(&mut needs)
            && let Some(conn) = self.conns.get_mut(at)
        {
            if !conn.output.has_gated_replies() {
                self.shared.node.storage.arrive_at_gate(&mut conn.visit, self.idle_us);
            }
            if !conn.output.is_gated() {
                self.gated.push(at);
            }
            conn.output.gate_replies(needs, self.shared.node.may_run_ahead(&self.worker, &needs));
        }
    }

    /// Keeps a push at the gate if it has to wait, or something before it does. False if it may leave.
    pub(super) fn hold_push(&mut self, at: usize, mut needs: Dependency, bytes: &[u8]) -> bool {
        let (node, conn) = (&self.shared.node, &mut self.conns[at]);
        // What a replica is told about its sync shows no data.
        // Nor does a hello, and sentinels must hear a master whose gate is closed.
        if conn.session.is_replica
            || (needs.copies.is_some() && conn.session.info.is_sentinel())
            || (!conn.output.is_gated() && node.ha().may_send(&mut needs))
        {
            return false;
        }
        if !conn.output.is_gated() {
            self.gated.push(at);
        }
        conn.output.gate_push(needs, bytes);
        bump(&self.worker.stats.net_output, bytes.len() as u64);
        bump(&conn.session.info.net_out, bytes.len() as u64);
        if conn.pending_output() > QUEUE_BYTES {
            self.flush_and_judge(at);
        }
        true
    }

    /// Writes what the replies that wait depend on, where workers do that, and sends them.
    pub(super) fn settle_gate(&mut self) {
        if !self.gated.is_empty() {
            if !self.commits_in_rounds() {
                self.shared.node.storage.write_file();
            }
            self.open_gate();
        }
    }

    /// Sends the replies that need not wait any more; their connections go on.
    fn open_gate(&mut self) {
        self.gate_open = false;
        let in_slices = (self.worker.gates_reads || !self.shared.node.ha.in_sync().is_on())
            && !self.shared.node.storage.aof.is_written_by_workers()
            && self.worker.now.mono_us < self.turn_began_us + SHORT_TURN_US;
        let most =
            if in_slices { (self.gated.len() / SLICE_PART).max(SLICE_MIN) } else { usize::MAX };
        let EventLoop { gated, conns, shared, .. } = self;
        let due: Vec<usize> = gated
            .extract_if(.., |at| may_go(&shared.node, conns.get_mut(*at)))
            .take(most)
            .collect();
        for at in due {
            let Some(conn) = self.conns.get_mut(at) else { continue };
            if conn
                .output
                .first_dependency()
                .is_some_and(|needs| self.shared.node.ha.in_sync().discards(needs.copies))
            {
                // An error would mean "not executed", and the outcome is unknown.
                self.close(at);
                continue;
            }
            let had_replies = conn.output.has_gated_replies();
            let released = conn.output.release(|needs| self.shared.node.ha().may_send(needs));
            if conn.output.is_gated() {
                self.gated.push(at);
            }
            // The gate closes again for reads when a disk error ends.
            if !released {
                continue;
            }
            match had_replies {
                true => conn.visit.left_us = self.idle_us,
                false => conn.was_served = true,
            }
            if conn.flush() == Flush::Broken || (conn.closing && conn.pending_output() == 0) {
                self.close(at);
                continue;
            }
            conn.session.info.omem.store(conn.pending_output() as u64, Ordering::Relaxed);
            if conn.feed.is_some() {
                self.pump(at);
            }
            self.go_on(at);
        }
    }

    /// Whether replies wait for members anyway, so that one AOF write per round is enough. `always` has its own group commit.
    fn commits_in_rounds(&self) -> bool {
        let node = &self.shared.node;
        node.ha.in_sync().awaits_members() && !node.ha.is_replica() && !self.worker.gates_reads
    }

    /// See [`Rounds`].
    fn holds_round(&mut self) -> bool {
        if !self.commits_in_rounds() {
            self.rounds = Rounds::default();
            return false;
        }
        let (node, now_us) = (&self.shared.node, self.worker.now.mono_us);
        let may_hold = self.worker.log_grew && !self.gated.is_empty();
        if may_hold {
            // Before the offset is read, so that a later acknowledgement wakes this worker.
            node.ha.commit().register_worker(self.worker.index);
        } else {
            self.rounds.cancel_hold();
        }
        let committed = node.ha.in_sync().commit_offset(&node.log);
        self.rounds.note_committed(now_us, committed);
        may_hold && !self.rounds.begin(now_us, committed, node.log.offset())
    }

    /// What this worker has put on the log goes to the file and to replicas.
    pub(super) fn tell_growth(&mut self) {
        if !self.holds_round() && std::mem::take(&mut self.worker.log_grew) {
            // Also what nobody is answered for.
            self.shared.node.storage.write_file();
            if self.shared.node.storage.wake_streams(self.worker.index) {
                self.pump_again = true;
            }
        }
    }

    /// Says that replies wait, and looks whether they had to meanwhile.
    pub(super) fn wait_at_gate(&mut self) {
        self.shared.node.ha.commit().register_worker(self.worker.index);
        // Who had the file may have let it go before it could know.
        if !self.rounds.is_holding() {
            self.shared.node.storage.write_file();
        }
        self.gate_open =
            self.gated.iter().any(|at| may_go(&self.shared.node, self.conns.get_mut(*at)));
    }
}

/// True if a connection need not be in the list of those who wait any more.
fn may_go(node: &Node, conn: Option<&mut Conn>) -> bool {
    conn.and_then(|conn| conn.output.first_dependency())
        .is_none_or(|needs| node.ha().may_send(needs) || node.ha.in_sync().discards(needs.copies))
}
