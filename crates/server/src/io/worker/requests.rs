//! From bytes that arrived to replies that are sent.
//!
//! Whole requests, of one read or of several connections that are ready together, are cut and
//! prepared before the first of them runs, so that the cache misses of their keys overlap. Whatever
//! depends on what runs in between stays in order: a connection that is not known yet has its
//! requests cut one by one, and those left over when it stops (blocked, held, closing) are
//! forgotten and cut again.

use super::{EventLoop, READ_BYTES, REPLY_FLUSH_BYTES, SLICE_US, bump, trunks};
use crate::io::conn::{Conn, Flush};
use crate::io::stream::Stream;
use node::connection::{BlockedOn, ParkReason};
use node::{Next, Node, Prepared, Session, Stray, Worker};
use replication::{ConnId, MasterInput};
use resp::{Args, Batch, Decoder, Limits, ProtocolError, Reply};
use std::io::ErrorKind;
use std::sync::atomic::Ordering;

/// Requests that are prepared together, about. Their cache lines have to stay in the first-level
/// cache until they run.
pub(in crate::io) const AHEAD: usize = 32;
/// The most bytes that one read adds to a connection's own buffer.
const LARGE_READ_BYTES: usize = 8 * READ_BYTES;

/// Connections whose replies leave after one write to the append-only file. A write costs more than a
/// hundred small commands, so it pays to let a few collect.
const GATED_AT_ONCE: usize = 64;

/// Connections that are read together under `appendfsync always`: the next sync may wait for just these.
const READ_BEFORE_SYNC: usize = 5;

/// Bytes of pushes above which the connection that causes them is not read while a mailbox is full. Who says little goes on:
/// a sentinel's PING follows its hello.
const PUSHED_BYTES_MAX: usize = 16 << 10;

/// Requests of one connection, cut and prepared. Empty unless they wait to be run.
#[derive(Default)]
pub(super) struct Ahead {
    pub(super) batch: Batch,
    pub(super) prepared: Vec<Prepared>,
}

impl Ahead {
    /// Cuts up to `most` requests of a connection. What is left of `bytes` begins behind them.
    pub(super) fn cut(
        &mut self,
        node: &Node,
        worker: &Worker,
        session: &Session,
        decoder: &mut Decoder,
        (bytes, most): (&[u8], usize),
    ) -> Result<(), ProtocolError> {
        let authenticated = !session.must_authenticate(&node.access);
        let limits = Limits { bulk_max: worker.settings.config.proto_max_bulk_len, authenticated };
        let most = if authenticated { most } else { 1 };
        decoder.decode_ahead(bytes, &limits, most, &mut self.batch)?;
        node.prepare_batch(session, &self.batch, bytes, &mut self.prepared);
        Ok(())
    }

    pub(super) fn clear(&mut self) {
        self.batch.clear();
        self.prepared.clear();
    }
}

/// What was read of several connections and is to be run next.
#[derive(Default)]
pub(super) struct Round {
    bytes: Vec<u8>,
    /// End of what was read.
    end: usize,
    arrived: Vec<Arrived>,
    /// For each of `arrived` its first requests; longer, to be used again.
    aheads: Vec<Ahead>,
    /// Requests in them.
    requests: usize,
}

/// What was read of one connection.
struct Arrived {
    at: usize,
    start: usize,
    end: usize,
}

impl Round {
    /// An empty round with space for what it will hold.
    pub(super) fn new() -> Round {
        Round { bytes: vec![0; 2 * READ_BYTES], ..Round::default() }
    }
}

impl EventLoop {
    /// Reads what a connection has sent. It is run by the next [`EventLoop::run_round`], for which
    /// several connections are collected.
    pub(super) fn on_readable(&mut self, at: usize) {
        self.watch(at);
        if self.conns.get(at).is_some_and(|conn| conn.in_round) {
            self.run_round();
        }
        let Some(conn) = self.conns.get_mut(at) else { return };
        if conn.closing {
            return self.finish_handshake(at);
        }
        conn.more_to_read = false;
        if conn.has_sent_enough(READ_BYTES, &self.worker.settings.config) {
            // Not read further while it waits; looked at again when it goes on.
            conn.more_to_read = true;
            return;
        }
        if conn.pushed_bytes > 0 && !self.shared.node.base.has_full_mailbox() {
            conn.pushed_bytes = 0;
        }
        // Who waits is read on: see `Conn::has_sent_enough`.
        if conn.pushed_bytes > PUSHED_BYTES_MAX && conn.session.blocked_on().is_none() {
            conn.was_served = true;
            self.yielding.insert(at);
            return;
        }
        if conn.input.is_empty() && conn.stream.channel().is_none_or(|it| it.unread() <= READ_BYTES)
        {
            self.read_to_round(at);
        } else {
            self.read_to_conn(at);
        }
    }

    fn read_to_round(&mut self, at: usize) {
        let EventLoop { conns, round, .. } = self;
        let Some(conn) = conns.get_mut(at) else { return };
        let start = round.end;
        let result = conn.stream.read(&mut round.bytes[start..start + READ_BYTES]);
        let Some(read) = self.note_read(at, result) else { return };
        let EventLoop { shared, worker, conns, round, .. } = self;
        round.end = start + read;
        let Some(conn) = conns.get_mut(at) else { return };
        conn.in_round = true;
        if round.aheads.len() == round.arrived.len() {
            round.aheads.push(Ahead::default());
        }
        let ahead = &mut round.aheads[round.arrived.len()];
        if !conn.is_stopped()
            && ahead
                .cut(
                    &shared.node,
                    worker,
                    &conn.session,
                    &mut conn.decoder,
                    (&round.bytes[start..round.end], conn.lookahead),
                )
                .is_err()
        {
            // Found again, and said, when its turn comes.
            ahead.clear();
        }
        round.requests += ahead.batch.len();
        round.arrived.push(Arrived { at, start, end: round.end });
        if round.requests >= AHEAD
            || (worker.gates_reads && round.arrived.len() >= READ_BEFORE_SYNC)
            || round.end > READ_BYTES
        {
            self.run_round();
        }
    }

    /// Runs what was read of several connections.
    pub(super) fn run_round(&mut self) {
        if self.round.arrived.is_empty() {
            return;
        }
        let mut round = std::mem::take(&mut self.round);
        if round.requests > 1 {
            let aheads = &round.aheads[..round.arrived.len()];
            self.shared.node.prefetch(aheads.iter().flat_map(|ahead| &ahead.prepared));
        }
        for (arrived, ahead) in round.arrived.iter().zip(&mut round.aheads) {
            let bytes = &round.bytes[arrived.start..arrived.end];
            let (used, keep) = self.run_requests(arrived.at, bytes, ahead);
            // Those of a connection that was ended before its turn are still there.
            ahead.clear();
            if let Some(conn) = self.conns.get_mut(arrived.at) {
                if used < bytes.len() {
                    conn.input.extend_from_slice(&bytes[used..]);
                }
                conn.hold_to_limit(&self.shared.node);
            }
            self.after_read(arrived.at, keep, arrived.end - arrived.start == READ_BYTES);
        }
        round.arrived.clear();
        (round.end, round.requests) = (0, 0);
        self.round = round;
        if self.gated.len() >= GATED_AT_ONCE && self.shared.node.storage.aof.is_written_by_workers()
        {
            self.settle_gate();
        }
    }

    /// Reads behind the part of a request that has arrived already, and runs what is whole.
    fn read_to_conn(&mut self, at: usize) {
        let Some(conn) = self.conns.get_mut(at) else { return };
        let (result, space) = read_into(conn);
        let Some(read) = self.note_read(at, result) else { return };
        let keep = self.run_input(at);
        self.after_read(at, keep, read == space);
    }

    /// Runs what is in a connection's own buffer. False if the connection has to be closed at once.
    fn run_input(&mut self, at: usize) -> bool {
        let Some(conn) = self.conns.get_mut(at) else { return true };
        let input = std::mem::take(&mut conn.input);
        let start = conn.input_start;
        let mut ahead = std::mem::take(&mut self.ahead);
        let (used, keep) = self.run_requests(at, &input[start..], &mut ahead);
        self.ahead = ahead;
        if let Some(conn) = self.conns.get_mut(at) {
            if start + used < input.len() {
                conn.input = input;
                conn.input_start = start + used;
            }
            conn.hold_to_limit(&self.shared.node);
        }
        keep
    }

    /// Counts what a read has brought; nothing if there is nothing to run.
    fn note_read(&mut self, at: usize, result: std::io::Result<usize>) -> Option<usize> {
        match result {
            Ok(read) if read > 0 => {
                bump(&self.worker.stats.reads, 1);
                bump(&self.worker.stats.net_input, read as u64);
                let now = self.worker.now.mono().0;
                let conn = &mut self.conns[at];
                bump(&conn.session.info.net_in, read as u64);
                conn.session.info.last_active.store(now, Ordering::Relaxed);
                self.gather.note_read(&mut conn.last_read);
                if conn.awaits_certificate {
                    super::secure::take_certificate(&self.shared.node, conn);
                }
                return Some(read);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => self.again.push(at),
            Ok(_) => self.close_behind_gate(at),
            Err(error)
                if error.kind() == ErrorKind::ConnectionReset
                    && self.conns[at].output.has_gated_replies() =>
            {
                self.close_behind_gate(at);
            }
            Err(error) => {
                super::secure::say_read_failed(&self.conns[at], &error);
                self.close(at);
            }
        }
        None
    }

    /// The client has ended a connection. While its replies wait at the gate, or for a save to begin, that is put off: the end is found
    /// again when what came before it has been run and answered. Who waits for elements gets none.
    fn close_behind_gate(&mut self, at: usize) {
        let conn = &mut self.conns[at];
        let is_brief = |on: &BlockedOn| matches!(on, BlockedOn::Snapshot);
        // Unlike a socket, a channel tells whether its peer still reads.
        let is_read = conn.stream.channel().is_some_and(|channel| !channel.is_closed());
        if conn.session.blocked_on().map_or(conn.output.has_gated_replies(), is_brief)
            || (is_read && self.shared.node.blocking.recall_wait(&conn.session))
        {
            (conn.more_to_read, conn.was_ended) = (true, true);
        } else if is_read && !conn.is_stopped() && conn.feed.is_none() && conn.pending_output() > 0
        {
            conn.closing = true;
        } else {
            self.close(at);
        }
    }

    /// After the requests of a read: the connection ends, or may have more to be read.
    fn after_read(&mut self, at: usize, keep: bool, more: bool) {
        if !keep {
            self.close(at);
        } else if let Some(conn) = self.conns.get_mut(at)
            && (more || conn.is_read_closed || conn.stream.has_more())
        {
            if conn.has_sent_enough(0, &self.worker.settings.config) {
                conn.more_to_read = true;
            } else {
                self.again.push(at);
            }
        }
        if self.shared.node.memory.evicted_clients() != self.evictions_seen {
            self.close_evicted();
        }
        self.flush_channels_if_late();
    }

    /// Their messages come only behind all connections that are ready, each of which may grow to the limit and push out the one before.
    #[cold]
    pub(super) fn close_evicted(&mut self) {
        self.evictions_seen = self.shared.node.memory.evicted_clients();
        for (id, _) in self.shared.node.memory.clients_that_go() {
            if let Some(&at) = self.by_client.get(&id) {
                self.close(at);
            }
        }
    }

    /// Runs the requests in `bytes` and sends the replies. Returns how much of `bytes` is done with (the
    /// rest belongs into the connection's own buffer, before [`Conn::hold_to_limit`]), and false if the connection has to be closed at
    /// once.
    fn run_requests(&mut self, at: usize, bytes: &[u8], ahead: &mut Ahead) -> (usize, bool) {
        let EventLoop { shared, worker, conns, reply_buffer, parking, gated, .. } = self;
        let Some(conn) = conns.get_mut(at) else { return (bytes.len(), true) };
        if conn.session.info.killed.load(Ordering::Relaxed) {
            // The message that closes it is on its way; who sent CLIENT KILL has its answer already.
            return (bytes.len(), false);
        }
        worker.begin_turn();
        // Otherwise a reply that this turn has freed would make room for the next one to count.
        os::memory::settle_thread();
        let (was_gated, had_replies) = (conn.output.is_gated(), conn.output.has_gated_replies());
        conn.input_start = 0;
        conn.argv_bytes = 0;
        conn.in_round = false;
        worker.stats.serving.store(conn.session.id(), Ordering::Relaxed);
        let mut reply = Reply::with_buffer(std::mem::take(reply_buffer), conn.session.protocol);
        reply.allow_sharing(conn.takes_shared());
        let (used, mut alive) = run_batches(&shared.node, worker, conn, ahead, bytes, &mut reply);
        conn.pushed_bytes += std::mem::take(&mut worker.pushed_bytes);
        let used = if alive && !conn.closing { used } else { bytes.len() };
        if conn.input.capacity() > 0 {
            conn.input = Vec::new();
        }
        conn.session.info.qbuf.store((bytes.len() - used) as u64, Ordering::Relaxed);
        parking.note(at, &conn.session);
        // Behind writes that CLIENT REPLY has silenced the next reply waits.
        if alive && (!reply.is_empty() || worker.has_written()) {
            bump(&worker.stats.writes, u64::from(!reply.is_empty()));
            alive = send(&shared.node, worker, conn, &mut reply);
        }
        if conn.output.has_gated_replies() && !had_replies {
            shared.node.storage.arrive_at_gate(&mut conn.visit, self.idle_us);
        }
        if conn.output.is_gated() && !was_gated {
            gated.push(at);
        }
        conn.session.info.omem.store(conn.pending_output() as u64, Ordering::Relaxed);
        if conn.leaving && used == bytes.len() && !conn.is_waiting() {
            conn.closing = true;
        }
        if conn.closing && conn.pending_output() == 0 {
            alive = false;
        }
        let mut buffer = reply.into_bytes();
        buffer.clear();
        if buffer.capacity() > 4 * REPLY_FLUSH_BYTES {
            buffer = Vec::with_capacity(READ_BYTES);
        }
        *reply_buffer = buffer;
        (used, alive)
    }

    /// Goes on with requests that arrived while the connection waited.
    pub(super) fn go_on(&mut self, at: usize) {
        let Some(conn) = self.conns.get_mut(at) else { return };
        if conn.is_stopped() {
            return;
        }
        let more = std::mem::take(&mut conn.more_to_read);
        if !conn.input.is_empty() && !self.run_input(at) {
            self.close(at);
            return;
        }
        if more {
            self.again.push(at);
        }
    }
}

/// Runs requests until there are no more, or the connection stops; the first of them may be cut
/// already. Returns how many bytes they were, and false if the connection has to be closed at once.
fn run_batches(
    node: &Node,
    worker: &mut Worker,
    conn: &mut Conn,
    ahead: &mut Ahead,
    bytes: &[u8],
    reply: &mut Reply,
) -> (usize, bool) {
    let (mut used, mut alive) = (0, true);
    let until_us = worker.now.mono_us + SLICE_US;
    while alive && !conn.is_stopped() && used < bytes.len() {
        let rest = &bytes[used..];
        if ahead.batch.is_empty() {
            if let Err(error) =
                ahead.cut(node, worker, &conn.session, &mut conn.decoder, (rest, conn.lookahead))
            {
                reply.error(&format!("ERR {error}"));
                conn.closing = true;
                break;
            }
            if ahead.batch.is_empty() {
                alive = !is_too_long(node, worker, conn, rest);
                if alive && !node.memory.has_memory_for(rest.len()) {
                    refuse_large_request(node, conn, reply);
                }
                break;
            }
            if ahead.prepared.len() > 1 {
                node.prefetch(ahead.prepared.iter());
            }
        }
        let ran;
        (ran, alive) = run_batch(node, worker, conn, ahead, rest, reply, until_us);
        used += ran.checked_sub(1).map_or(0, |last| ahead.batch.end(last));
        // The requests after a long one, such as a script, are cut again, so it does not pay to look far beyond it.
        conn.lookahead = AHEAD.min(2 * conn.lookahead);
        if ran < ahead.batch.len() {
            conn.decoder.start_over();
            conn.lookahead = ran + 1;
        }
        ahead.clear();
    }
    if !ahead.batch.is_empty() {
        // The connection stopped before its turn came.
        conn.decoder.start_over();
        ahead.clear();
    }
    (used, alive)
}

/// Runs the requests of a batch, until `until_us` at most. Returns how many ran, and false if the connection has
/// to be closed at once.
fn run_batch(
    node: &Node,
    worker: &mut Worker,
    conn: &mut Conn,
    ahead: &Ahead,
    bytes: &[u8],
    reply: &mut Reply,
    until_us: u64,
) -> (usize, bool) {
    for (index, prepared) in ahead.prepared.iter().enumerate() {
        if worker.now.mono_us >= until_us {
            conn.session.park(ParkReason::NextTurn);
            return (index, true);
        }
        let args = ahead.batch.args(index, bytes);
        if args.is_empty() {
            if conn.session.is_replica {
                let conn_id = ConnId(conn.session.id());
                node.ha().master_input(
                    worker.now.mono(),
                    MasterInput::Newline { conn: conn_id },
                    None,
                );
            }
            continue;
        }
        if prepared.command.is_none() && trunks::take_handshake(node, conn, &args, reply) {
            return (index + 1, true);
        }
        if prepared.command.is_none() && is_http(&args) {
            crate::log::write(crate::log::WARNING, HTTP_WARNING);
            return (index + 1, false);
        }
        match run_request(node, worker, &mut conn.session, *prepared, &args, reply) {
            Step::Done => {}
            Step::Waits(bytes) => conn.argv_bytes = bytes,
            Step::Parked => return (index, true),
            Step::Close => conn.closing = true,
            Step::Abort => return (index + 1, false),
        }
        if reply.len() >= REPLY_FLUSH_BYTES || reply.is_shared() {
            let alive = send(node, worker, conn, reply);
            conn.session.info.omem.store(conn.pending_output() as u64, Ordering::Relaxed);
            conn.hold_to_limit(node);
            if !alive || conn.session.info.killed.load(Ordering::Relaxed) {
                return (index + 1, false);
            }
        }
        if conn.is_stopped() {
            return (index + 1, true);
        }
    }
    (ahead.prepared.len(), true)
}

/// What a request means for its connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Done,
    /// It is blocked or held, and keeps this many bytes of arguments.
    Waits(usize),
    /// It has not run, and stays in the input.
    Parked,
    /// Close after sending the replies.
    Close,
    /// Close at once.
    Abort,
}

/// Runs one request and updates the session's state.
#[inline]
pub(super) fn run_request(
    node: &Node,
    worker: &mut Worker,
    session: &mut Session,
    prepared: Prepared,
    args: &Args<'_>,
    reply: &mut Reply,
) -> Step {
    let (mark, is_replica) = (reply.mark(), session.info.replica.load(Ordering::Relaxed));
    let next = match session.reservation.take() {
        None => node.handle_prepared(worker, session, prepared, args, reply),
        Some(reservation) => {
            node.handle_reserved(reservation, worker, session, prepared, args, reply)
        }
    };
    let is_harmful = |first: &u8| *first == b'-' || !args.is(0, "replconf");
    if is_replica && reply.since(mark).first().is_some_and(is_harmful) {
        let command = prepared.command.map_or("<unknown>", |command| command.spec.name);
        refuse_to_answer(node, worker, session, reply.since(mark), command);
        reply.rewind(mark);
        return Step::Abort;
    }
    match next {
        Next::Continue => Step::Done,
        Next::Close => Step::Close,
        Next::Blocked => Step::Waits(bytes_of(args)),
        Next::Hold(_) => {
            session.defer(next, args.to_owned_args());
            Step::Waits(bytes_of(args))
        }
        Next::Long => {
            session.park(ParkReason::Runner);
            Step::Parked
        }
        Next::Park(obstacle) => {
            session.park(ParkReason::Lock(obstacle));
            Step::Parked
        }
    }
}

/// What a replica is sent is the stream: a reply would damage it. So its connection ends when it says
/// something that has one. (REPLCONF is answered where the machine of replication wants that, unless it is refused.)
/// Source: redis 7.0 `networking.c:_addReplyToBufferOrList`.
#[cold]
fn refuse_to_answer(node: &Node, worker: &Worker, session: &Session, reply: &[u8], command: &str) {
    if reply.first() == Some(&b'-') {
        node.note_stray_error(Stray::Replica, reply, command);
    }
    let client = session.info.line(worker.now.mono().0, command);
    crate::log::write(
        crate::log::WARNING,
        &format!("Replica generated a reply to command '{command}', disconnecting it: {client}"),
    );
}

/// Sends replies, or keeps them until what they depend on is on disk. False if the connection is
/// broken, or has too much waiting.
pub(super) fn send(node: &Node, worker: &mut Worker, conn: &mut Conn, reply: &mut Reply) -> bool {
    let shared = reply.take_shared();
    let len = shared.as_ref().map_or(reply.len(), stdx::Spliced::total);
    // Acknowledged writes count against `maxmemory`. A large reply must be booked to its client first.
    if len < REPLY_FLUSH_BYTES {
        os::memory::settle_thread();
    }
    if worker.depends_on_file() {
        let mut needs = worker.take_dependence();
        if !node.ha().may_send(&mut needs) {
            conn.output.gate_replies(needs, node.may_run_ahead(worker, &needs));
        }
    }
    if conn.over_hard_limit(&worker.settings.config, len) {
        node.clients.note_over_output_limit(&conn.session.info);
        reply.buffer_mut().clear();
        return false;
    }
    bump(&worker.stats.net_output, len as u64);
    bump(&conn.session.info.net_out, len as u64);
    let sent = match shared {
        Some(shared) => conn.send_shared(shared, reply.buffer_mut()),
        None => conn.send_from(reply.buffer_mut()),
    };
    if sent == Flush::Broken {
        return false;
    }
    if conn.over_limit(node, &worker.settings.config, worker.now.mono().0) {
        node.clients.note_over_output_limit(&conn.session.info);
        return false;
    }
    true
}

/// True if the connection has sent too much without a whole request.
fn is_too_long(node: &Node, worker: &Worker, conn: &Conn, bytes: &[u8]) -> bool {
    let too_long = bytes.len() as u64 > worker.settings.config.client_query_buffer_limit;
    if too_long {
        node.clients.note_over_query_limit(&conn.session.info);
    }
    too_long
}

/// Ends a connection whose request would get the process killed if it were read to its end and run.
#[cold]
fn refuse_large_request(node: &Node, conn: &mut Conn, reply: &mut Reply) {
    const ERROR: &str = "OOM The request is too large for the memory that is left.";
    node.base.stats.count_error(ERROR);
    let text = format!("Closing client id={}: {ERROR}", conn.session.id());
    crate::log::write(crate::log::WARNING, &text);
    reply.error(ERROR);
    conn.closing = true;
}

const HTTP_WARNING: &str = "Possible SECURITY ATTACK detected. It looks like somebody is sending POST or Host: commands to Redis. This is likely due to an attacker attempting to use Cross Protocol Scripting to compromise your Redis instance. Connection aborted.";

/// Reads behind the bytes that the connection has already; returns how much space there was.
fn read_into(conn: &mut Conn) -> (std::io::Result<usize>, usize) {
    if conn.input_start > conn.input.len() / 4 {
        conn.input.drain(..conn.input_start);
        conn.input_start = 0;
    }
    let have = conn.input.len();
    if have > 0 {
        conn.decoder.make_room(&mut conn.input, conn.input_start, READ_BYTES);
    }
    let space = if have == 0 {
        LARGE_READ_BYTES
    } else {
        (conn.input.capacity() - have).min(LARGE_READ_BYTES)
    };
    if let Stream::Channel(channel) = &mut conn.stream {
        return (channel.read_to(&mut conn.input, space), space);
    }
    // Space is filled with zeros first, however little comes.
    conn.input.resize(have + space, 0);
    let result = conn.stream.read(&mut conn.input[have..]);
    let read = *result.as_ref().unwrap_or(&0);
    conn.input.truncate(have + read);
    (result, space)
}

fn bytes_of(args: &Args<'_>) -> usize {
    args.iter().map(<[u8]>::len).sum()
}

fn is_http(args: &Args<'_>) -> bool {
    args.is(0, "post") || args.is(0, "host:")
}
