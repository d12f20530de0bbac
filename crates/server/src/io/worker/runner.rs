//! Runs one connection's requests apart from the event loop, which another thread may serve meanwhile.

use super::requests::{AHEAD, Ahead, Step, run_request, send};
use super::{EventLoop, READ_BYTES, REPLY_FLUSH_BYTES, SLICE_US, bump};
use node::connection::State;
use node::{CommandRef, Mode, Node, Run, Session, Worker};
use resp::{Decoder, Reply};
use role::{Refusal, Writes};
use std::sync::atomic::Ordering::Relaxed;

/// A command that takes this long can get its master failed over.
const SLOW_US: u64 = 1_000_000;

/// What a job needs of its own. The event loop keeps it for the next one.
pub(super) struct Runner {
    pub(super) worker: Worker,
    decoder: Decoder,
    ahead: Ahead,
    buffer: Vec<u8>,
}

/// A connection's session and input, on loan to a runner.
pub(super) struct Job {
    runner: Box<Runner>,
    session: Session,
    input: Vec<u8>,
    /// Where the next request begins.
    start: usize,
    reply: Reply,
    last: Step,
    is_waiter: bool,
}

impl Job {
    /// Whether its first request sleeps until its stripes are free.
    pub(super) fn is_waiter(&self) -> bool {
        self.is_waiter
    }

    /// Books the replies to their client, for the time until another thread's loop takes them.
    pub(super) fn book_replies(&mut self, node: &Node) {
        let (info, bytes) = (&self.session.info, self.reply.buffer_mut().capacity() as u64);
        let output = info.output_bytes.load(Relaxed) + bytes;
        node.memory.account_client(info, 0, output, self.input.len() as u64);
        os::memory::settle_thread();
    }

    /// Runs the first request, and the data commands that follow it for one time slice.
    pub(super) fn run(&mut self, node: &Node) {
        let Job { runner, session, input, start, reply, last, .. } = self;
        let Runner { worker, decoder, ahead, .. } = &mut **runner;
        let (first, until_us) = (*start, worker.now.mono_us + SLICE_US);
        let may_follow =
            |command: CommandRef| command.runs_script() || matches!(command.run, Run::Data(_));
        // A demotion that waited for the command's stripes may come before this check.
        let was_master = !node.ha.is_replica();
        let is_demoted = || {
            was_master
                && node.ha.role().ask(|role| role.writes()) == Writes::Refuse(Refusal::Replica)
        };
        let is_superseded = || node.ha.role().may_have_successor() || is_demoted();
        decoder.start_over();
        os::memory::settle_thread();
        // It grows as long as the requests are ones that may follow.
        let mut most = 2;
        while *start < input.len() {
            most = AHEAD.min(2 * most);
            let (from, bytes) = (*start, &input[*start..]);
            // The event loop finds a protocol error again, and reports it.
            if ahead.cut(node, worker, session, decoder, (bytes, most)).is_err()
                || ahead.batch.is_empty()
            {
                return;
            }
            if ahead.prepared.len() > 1 {
                node.prefetch(ahead.prepared.iter());
            }
            for (index, prepared) in ahead.prepared.iter().enumerate() {
                if *start != first && !prepared.command.is_some_and(may_follow) {
                    return;
                }
                let (args, mark, last_write) =
                    (ahead.batch.args(index, bytes), reply.mark(), session.last_write);
                *last = run_request(node, worker, session, *prepared, &args, reply);
                worker.mode = Mode::Long;
                let was_slow = std::mem::take(&mut worker.was_busy)
                    || worker.now.mono_us >= until_us + SLOW_US;
                if was_slow && session.last_write != last_write && is_superseded() {
                    // The successor may not have waited for it. A closed connection means that the outcome is unknown.
                    reply.rewind(mark);
                    *last = Step::Close;
                }
                if *last != Step::Parked {
                    *start = from + ahead.batch.end(index);
                }
                if *last != Step::Done
                    || worker.now.mono_us >= until_us
                    || reply.len() >= REPLY_FLUSH_BYTES
                {
                    return;
                }
            }
        }
    }
}

impl EventLoop {
    /// Lends a parked connection to a runner.
    pub(super) fn start_job(&mut self, at: usize, is_waiter: bool) -> Job {
        let mut runner = self.parking.take_runner(is_waiter).unwrap_or_else(|| {
            let worker = self.worker.new_runner(&self.shared.node);
            Box::new(Runner {
                worker,
                decoder: Decoder::new(),
                ahead: Ahead::default(),
                buffer: Vec::new(),
            })
        });
        runner.worker.follow_settings(&self.shared.node);
        runner.worker.mode = if is_waiter { Mode::Blocking } else { Mode::Long };
        self.worker.lend_to(&mut runner.worker);
        let conn = &mut self.conns[at];
        let session = conn.session.lend();
        self.worker.stats.serving.store(session.id(), Relaxed);
        let (input, start) =
            (std::mem::take(&mut conn.input), std::mem::take(&mut conn.input_start));
        conn.argv_bytes = input.len();
        let reply = Reply::with_buffer(std::mem::take(&mut runner.buffer), session.protocol);
        Job { runner, session, input, start, reply, last: Step::Done, is_waiter }
    }

    /// Returns the session to its connection and sends the replies. `has_moved`: the loop went on meanwhile.
    pub(super) fn finish_job(&mut self, job: Job, has_moved: bool) {
        let Job { mut runner, mut session, input, start, mut reply, last, is_waiter } = job;
        self.worker.take_back(&mut runner.worker);
        runner.ahead.clear();
        let Some(&at) = self.by_client.get(&session.id()) else {
            self.parking.return_runner(runner, is_waiter);
            return self.end_session(&mut session);
        };
        let conn = &mut self.conns[at];
        conn.session = session;
        conn.session.info.qbuf.store((input.len() - start) as u64, Relaxed);
        if start < input.len() {
            (conn.input, conn.input_start) = (input, start);
        }
        conn.argv_bytes = if let Step::Waits(bytes) = last { bytes } else { 0 };
        conn.pushed_bytes += runner.worker.pushed_bytes;
        conn.was_served = true;
        let is_ready = matches!(conn.session.state(), State::Ready);
        conn.closing |= last == Step::Close || (conn.leaving && is_ready && conn.input.is_empty());
        let mut is_alive = last != Step::Abort;
        if is_alive && (!reply.is_empty() || runner.worker.has_written()) {
            self.hold_until(at, runner.worker.take_dependence());
            bump(&self.worker.stats.writes, u64::from(!reply.is_empty()));
            is_alive = self
                .conns
                .get_mut(at)
                .is_some_and(|conn| send(&self.shared.node, &mut runner.worker, conn, &mut reply));
        }
        let buffer = reply.into_bytes();
        if buffer.is_empty() && buffer.capacity() <= READ_BYTES {
            runner.buffer = buffer;
        }
        self.parking.return_runner(runner, is_waiter);
        if is_alive { self.continue_after_job(at, has_moved) } else { self.close(at) }
    }

    fn continue_after_job(&mut self, at: usize, has_moved: bool) {
        let conn = &mut self.conns[at];
        if conn.closing && conn.pending_output() == 0 {
            return self.close(at);
        }
        conn.session.info.omem.store(conn.pending_output() as u64, Relaxed);
        if has_moved {
            // Replaces what `Job::book_replies` has booked.
            conn.account_now(&self.shared.node);
        }
        conn.hold_to_limit(&self.shared.node);
        if !conn.is_stopped() && !conn.input.is_empty() {
            conn.session.park(node::connection::ParkReason::NextTurn);
        }
        self.parking.note(at, &conn.session);
        if std::mem::take(&mut conn.more_to_read) {
            self.again.push(at);
        }
        if has_moved {
            let is_held = conn.session.is_held();
            if let Some(postponed) = conn.postponed.take() {
                self.handle_messages(postponed.messages);
            }
            if is_held {
                // The pause may have ended while the session was away.
                self.resume();
            }
        }
    }
}
