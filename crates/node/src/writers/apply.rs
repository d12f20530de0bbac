//! Applies the master's stream to a replica.
//!
//! The bytes are cut into commands, each is run as the master's, and its bytes are appended to the
//! log verbatim under the locks of what it changed, so that a snapshot never holds an effect that
//! its position does not count, or the reverse.
//!
//! A command that fails is not appended, and nothing after it runs: the offset, which the replica acknowledges, never
//! passes a write that the replica lacks.

mod errors;
mod plain_writes;

use crate::clients::info::ClientInfo;
use crate::exec::replay;
use crate::exec::session::Caller;
use crate::slots::ownership::Copies;
use crate::writers::evict::NextLook;
use crate::{Next, Node, Prepared, Session, Worker};
use config::PropagationErrorBehavior;
use errors::{describe, is_data_error};
use replication::AppliedPart;
use resp::{Args, Batch, Decoder, Limits, ProtocolError, Reply};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// Writes of the master's stream that were applied and are not in the log yet, for the append-only
/// file of this replica. They are noted also while there is no file: one may begin before they have their stripes.
#[derive(Default)]
pub(crate) struct Applied {
    /// One for each command, with its place in `Worker::verbatim`.
    parts: Vec<AppliedPart>,
    /// The running command is EXEC or a script, which can fail after it has written.
    is_compound: bool,
    for_routers: replay::Arrivals,
    /// Lasts as long as the link.
    pub(crate) copies: Copies,
}

impl Applied {
    /// Takes one command that the session is about to run. Transactions are kept whole.
    fn note(&mut self, args: &Args<'_>, place: Range<usize>, session: &Session) {
        let in_multi = session.multi.is_some();
        if in_multi && args.is(0, "discard") {
            self.parts.clear();
        } else if in_multi || is_written(args) {
            let db = self.parts.last().map_or(session.db as u32, |part| part.db_after);
            let to = args.get(1).filter(|_| args.is(0, "select")).and_then(stdx::parse_i64);
            let db_after = to.and_then(|to| u32::try_from(to).ok()).unwrap_or(db);
            self.parts.push(AppliedPart { db, db_after, place });
        }
    }

    fn clear(&mut self) {
        self.parts.clear();
        self.parts.shrink_to(1024);
        self.for_routers.clear();
    }
}

/// What is no write, and so not for the file.
fn is_written(args: &Args<'_>) -> bool {
    !["ping", "select", "replconf", "publish", "spublish"].iter().any(|name| args.is(0, name))
}

/// The master's commands are not judged: no limit but memory.
const LIMITS: Limits = Limits { bulk_max: u64::MAX, authenticated: true };

/// Room that a link keeps for what comes next.
const BUFFER_KEPT: usize = 1 << 20;

/// Forgets the bytes, and gives back the room that a big value or a pause has made.
fn empty(buffer: &mut Vec<u8>) {
    buffer.clear();
    buffer.shrink_to(BUFFER_KEPT);
}

/// Why the master's stream can't be applied any further.
#[derive(Debug)]
pub struct ApplyFailure {
    /// The command and its error.
    pub reason: String,
    /// This server does not support the command. False if the data differs from the master's.
    pub unsupported: bool,
    /// Other writes of the same transaction may have run. They are in memory, but not in the log or the AOF.
    pub is_partial: bool,
}

/// Whether the stream must stop at this error.
fn stops_stream(worker: &Worker, command: &str, error: &str) -> bool {
    let changes_nothing = matches!(command, "ping" | "replconf" | "publish" | "spublish");
    // A replica that takes writes, or evicts keys, differs from its master on purpose. A full sync would undo that.
    let config = &worker.settings.config;
    let evicts = config.maxmemory.bytes > 0 && !config.replica_ignore_maxmemory;
    let is_local_conflict = (evicts || !config.replica_read_only) && is_data_error(command, error);
    !changes_nothing && !is_local_conflict
}

/// Commands that are decoded, and whose keys are prefetched, together.
#[derive(Default)]
struct Ahead {
    batch: Batch,
    prepared: Vec<Prepared>,
    places: Vec<plain_writes::Places>,
}

impl Ahead {
    const COMMANDS: usize = 64;
}

/// The master's link as a session.
pub struct StreamApplier {
    session: Session,
    decoder: Decoder,
    buffer: Vec<u8>,
    start: usize,
    reply: Reply,
    /// A pause holds back the command at `start`, and all behind it. The worker has its bytes.
    held: bool,
    /// The master asked for an acknowledgement since this was last looked at.
    pub ack_wanted: bool,
    /// The tenure in which this link was made.
    tenure: u64,
    failure: Option<ApplyFailure>,
    /// Why the group's settings in the stream were not taken. The driver has to close the link.
    pub settings_error: Option<String>,
    ahead: Ahead,
    /// The next command is alone in a transaction with a router's record. This is the length of their EXEC; see [`replay::plain_write`].
    exec_bytes: usize,
}

impl StreamApplier {
    /// A fresh link to a master at `addr`. The stream has `db` selected.
    pub fn new(node: &Node, addr: String, now_ms: u64, worker: usize, db: usize) -> StreamApplier {
        let id = node.clients.next_id();
        let info = ClientInfo::new(id, worker, addr, String::new(), -1, false, now_ms);
        let mut session = Session::of_caller(Caller::Master, info, &node.access);
        node.clients.add(&session.info);
        crate::lock(&session.info.names).user = b"(superuser)".to_vec();
        session.select(db);
        StreamApplier {
            session,
            decoder: Decoder::new(),
            buffer: Vec::new(),
            start: 0,
            reply: Reply::default(),
            held: false,
            ack_wanted: false,
            tenure: node.log.tenure(),
            failure: None,
            settings_error: None,
            ahead: Ahead::default(),
            exec_bytes: 0,
        }
    }

    /// The failure that stopped the stream. The driver has to close the link; further bytes are ignored.
    pub fn failure(&self) -> Option<&ApplyFailure> {
        self.failure.as_ref()
    }

    /// The database that the stream has selected.
    pub fn selected_db(&self) -> usize {
        self.session.db
    }

    /// What has come waits for the end of CLIENT PAUSE: call [`StreamApplier::feed`] again a little later,
    /// also without new bytes. If the link ends before, it is asked for again.
    pub fn is_held(&self) -> bool {
        self.held
    }

    /// CLIENT KILL was said of this link: its driver has to close it.
    pub fn is_killed(&self) -> bool {
        self.session.info.killed.load(Relaxed)
    }

    /// Ends the link: a transaction that has not ended is dropped, with its bytes.
    pub fn close(self, node: &Node, worker: &mut Worker) {
        worker.verbatim.clear();
        worker.applied = Applied::default();
        node.clients.remove(self.session.id());
    }

    /// Takes bytes of the stream and applies every whole command among them.
    pub fn feed(
        &mut self,
        node: &Node,
        worker: &mut Worker,
        bytes: &[u8],
    ) -> Result<(), ProtocolError> {
        if self.failure.is_some() || self.settings_error.is_some() {
            return Ok(());
        }
        self.buffer.drain(..self.start);
        self.start = 0;
        if self.decoder.in_progress() {
            self.decoder.make_room(&mut self.buffer, 0, bytes.len().max(BUFFER_KEPT / 4));
        }
        self.buffer.extend_from_slice(bytes);
        self.session.info.last_active.store(worker.now.mono().0, Relaxed);
        worker.tenure = self.tenure;
        // The stream is no input of clients, by which a look at the memory in use would become due.
        worker.next_look = NextLook::default();
        let mut ahead = std::mem::take(&mut self.ahead);
        let result = loop {
            while self.failure.is_none() && self.run_plain_writes(node, worker, &mut ahead) {}
            if self.failure.is_some() {
                break Ok(());
            }
            match self.run_batch(node, worker, &mut ahead) {
                Ok(true) => {}
                ended => break ended.map(drop),
            }
        };
        ahead.batch.clear();
        self.ahead = ahead;
        result
    }

    /// Applies the next commands. False if no further one can run for now.
    fn run_batch(
        &mut self,
        node: &Node,
        worker: &mut Worker,
        Ahead { batch, prepared, .. }: &mut Ahead,
    ) -> Result<bool, ProtocolError> {
        let from = self.start;
        self.decoder.decode_ahead(&self.buffer[from..], &LIMITS, Ahead::COMMANDS, batch)?;
        if batch.is_empty() {
            if from == self.buffer.len() {
                self.start = 0;
                empty(&mut self.buffer);
            }
            return Ok(false);
        }
        // What surrounds a router's write has no key, and is rarely run. `run` looks it up if it is.
        let is_left = |args: &Args<'_>| args.len() == 1 || replay::is_record(args);
        node.prepare_batch_except(&self.session, batch, &self.buffer[from..], prepared, is_left);
        if prepared.len() > 1 {
            node.prefetch(prepared.iter());
        }
        for (index, prepared) in prepared.iter().enumerate() {
            let (stream, end) = (&self.buffer[from..], from + batch.end(index));
            // An EXEC that went with the command before it.
            if end <= self.start {
                continue;
            }
            let bytes = &self.buffer[self.start..end];
            if batch.args(index, stream).is_empty() {
                // It counts with the next command: another master may have a message in the place of these newlines.
                worker.verbatim.extend_from_slice(bytes);
                worker.applied.for_routers.note_filler();
                self.start = end;
                continue;
            }
            // No master speaks inline: this is the middle of something.
            // Source: redis 7.0 `networking.c:processInlineBuffer`.
            if bytes[0] != b'*' {
                self.decoder.start_over();
                return Err(ProtocolError::new("Master using the inline protocol. Desync?"));
            }
            if self.session.multi.is_none() && !self.held && bytes == replay::MULTI {
                if index > 0 && index + 2 >= batch.len() {
                    // The next batch begins here, and shows what this transaction is.
                    self.decoder.start_over();
                    return Ok(true);
                }
                if let Some(exec_bytes) = replay::plain_write(batch, index, stream) {
                    worker.verbatim.extend_from_slice(bytes);
                    (self.start, self.exec_bytes) = (end, exec_bytes);
                    continue;
                }
            }
            let consumed = bytes.len();
            match self.run(node, worker, (batch, index, from), *prepared, consumed) {
                Next::Hold(_) => {
                    self.held = true;
                    self.decoder.start_over();
                    return Ok(false);
                }
                Next::Close => {
                    // This node was promoted, or the command failed: what is left of the stream counts no more.
                    worker.verbatim.clear();
                    worker.applied.clear();
                    self.buffer.clear();
                    self.decoder.start_over();
                    (self.start, self.exec_bytes) = (0, 0);
                    return Ok(false);
                }
                _ => self.start += consumed,
            }
            if self.session.multi.is_none() && self.exec_bytes == 0 {
                node.append_verbatim(worker, self.session.db);
            }
        }
        Ok(true)
    }

    /// Runs the command at `start`, which is so long. It has this index in a batch that was cut at `from`.
    fn run(
        &mut self,
        node: &Node,
        worker: &mut Worker,
        (batch, index, from): (&Batch, usize, usize),
        mut prepared: Prepared,
        consumed: usize,
    ) -> Next {
        let bytes = &self.buffer[self.start..self.start + consumed];
        let args = batch.args(index, &self.buffer[from..]);
        let asks = args.is(0, "replconf") && args.is(1, "getack");
        if std::mem::take(&mut self.held) {
            // It is noted already.
            self.session.info.set_held(false);
        } else {
            // With room for the EXEC, a large value is not moved again.
            worker.verbatim.reserve(consumed + self.exec_bytes);
            worker.verbatim.extend_from_slice(bytes);
            let place = worker.verbatim.len() - consumed..worker.verbatim.len();
            if worker.applied.for_routers.note(&node.routed.replay, &args, place.clone()) {
                return Next::Continue;
            }
            if let Some(template) = ::replay::template_in(&args) {
                let read = |db, key: &[u8]| replay::quotes::read(node, db, key);
                worker.applied.for_routers.note_template(template, read);
                return Next::Continue;
            }
            if let Some(image) = settings::image_in(&args) {
                self.settings_error = node.take_logged_image(image, self.tenure).err();
                return if self.settings_error.is_some() { Next::Close } else { Next::Continue };
            }
            if let Some(record) = ::replay::ScriptChange::record_in(&args) {
                if node.log.tenure() == self.tenure {
                    node.apply_scripts(record);
                }
                return Next::Continue;
            }
            if let Some(record) = ::replay::Roster::record_in(&args) {
                if node.log.tenure() == self.tenure {
                    node.routed.replay.routers.apply(Some(::replay::Roster::decode(record)));
                }
                return Next::Continue;
            }
            worker.applied.copies.note(&args, self.session.multi.is_some());
            if let Some(round) = crate::failover::digest_marker::round_in(&args) {
                node.data_host().begin_digest(round);
            }
            if !asks {
                worker.applied.note(&args, place, &self.session);
            }
            let exec = &self.buffer[self.start + consumed..][..self.exec_bytes];
            worker.verbatim.extend_from_slice(exec);
        }
        if asks {
            let held = node.ha.stream_paused(worker.now.unix(), false);
            self.ack_wanted |= !held;
            return if held {
                Next::Hold(crate::exec::connection::HoldReason::Pause)
            } else {
                Next::Continue
            };
        }
        node.take_read_notes(&args);
        node.make_room_for_stream(worker);
        let (session, reply) = (&mut self.session, &mut self.reply);
        if prepared.command.is_none() {
            prepared = node.prepare_logged(session.db, &args);
        }
        worker.applied.is_compound = prepared
            .command
            .is_some_and(|command| command.spec.name == "exec" || command.runs_script());
        let next = node.handle_prepared(worker, session, prepared, &args, reply);
        if matches!(next, Next::Hold(_) | Next::Close) {
            worker.replay_errors.clear();
            return next;
        }
        self.start += std::mem::take(&mut self.exec_bytes);
        self.failure = check_errors(node, worker, session, reply, &args);
        if self.failure.is_some() { Next::Close } else { next }
    }
}

/// Takes the errors of the command that has just run, and returns the first that stops the stream.
fn check_errors(
    node: &Node,
    worker: &mut Worker,
    session: &Session,
    reply: &mut Reply,
    args: &Args<'_>,
) -> Option<ApplyFailure> {
    let has_run = !worker.replay_errors.is_empty();
    let errors = take_errors(node, worker, reply, Stray::Master, args);
    // A command that is refused while it is queued aborts its whole transaction.
    let aborts = session.multi.is_some();
    let (command, error) =
        errors.iter().find(|(command, error)| aborts || stops_stream(worker, command, error))?;
    Some(ApplyFailure {
        reason: describe(node, command, error),
        unsupported: !is_data_error(command, error),
        is_partial: has_run && worker.applied.is_compound,
    })
}

/// A command of an append-only file that this server cannot run, described for the log.
pub enum Unsupported {
    /// There is no command of that name.
    Command(String),
    /// The command exists, and refused its arguments.
    Arguments(String),
}

/// Runs the commands of an append-only file, as a session that nobody judges.
pub struct FileApplier {
    session: Session,
    reply: Reply,
}

impl FileApplier {
    /// A fresh one, at the beginning of a part.
    pub fn new(node: &Node, worker: usize) -> FileApplier {
        let id = node.clients.next_id();
        let info = ClientInfo::new(id, worker, String::new(), String::new(), -1, false, 0);
        let session = Session::of_caller(Caller::File, info, &node.access);
        FileApplier { session, reply: Reply::default() }
    }

    /// True inside a transaction that has not ended.
    pub fn in_multi(&self) -> bool {
        self.session.multi.is_some()
    }

    /// Runs one command. The error describes a command or option that this server does not support; after EXEC, one
    /// of the transaction. Errors that the data explains are only logged, as in Redis.
    pub fn run(
        &mut self,
        node: &Node,
        worker: &mut Worker,
        args: &Args<'_>,
    ) -> Result<(), Unsupported> {
        let prepared = node.prepare_logged(self.session.db, args);
        // Checked here, so that a command that is skipped does not abort its transaction.
        let Some(command) = prepared.command else {
            let feature = commands::unsupported_feature(args.at(0));
            let note =
                feature.map(|name| format!(" ({name} are not supported)")).unwrap_or_default();
            let name = args.at(0).escape_ascii();
            return Err(Unsupported::Command(format!("Unknown command '{name}'{note}")));
        };
        let unsupported = |name: &str, error: &str| {
            Unsupported::Arguments(format!("Unsupported command ({})", describe(node, name, error)))
        };
        if !command.spec.arity_fits(args.len()) {
            return Err(unsupported(command.spec.name, "wrong number of arguments"));
        }
        // No master's link comes in between.
        worker.tenure = node.log.tenure();
        let (session, reply) = (&mut self.session, &mut self.reply);
        node.handle_prepared(worker, session, prepared, args, reply);
        node.end_waiting(worker, session, &[], true);
        let errors = take_errors(node, worker, reply, Stray::File, args);
        match errors.iter().find(|(name, error)| !is_data_error(name, error)) {
            Some((name, error)) => Err(unsupported(name, error)),
            None => Ok(()),
        }
    }
}

/// Who gets an error that nobody should get: what it answers has run without one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stray {
    /// Of a command of the master's stream.
    Master,
    /// Of a command on a replica's connection.
    Replica,
    /// Of a command of an append-only file.
    File,
}

/// Discards the reply of a replayed command and returns its errors with the command names. EXEC may have several.
fn take_errors(
    node: &Node,
    worker: &mut Worker,
    reply: &mut Reply,
    to: Stray,
    args: &Args<'_>,
) -> Vec<(String, String)> {
    let mut errors = Vec::new();
    errors.extend(worker.replay_errors.drain(..).map(|(name, error)| (name.to_owned(), error)));
    if reply.bytes().first() == Some(&b'-') {
        let name = node.find_command(args).map_or_else(
            || String::from_utf8_lossy(args.at(0)).into_owned(),
            |command| command.spec.name.to_string(),
        );
        node.note_stray_error(to, reply.bytes(), &name);
        if errors.is_empty() {
            errors.push((name, String::from_utf8_lossy(&reply.bytes()[1..]).into_owned()));
        }
    }
    reply.rewind(Reply::default().mark());
    errors
}

impl Node {
    /// Counts and logs such an error. `propagation-error-behavior` may want the process to end there.
    /// Source: redis 7.0 `networking.c:afterErrorReply`.
    pub fn note_stray_error(&self, to: Stray, reply: &[u8], command: &str) {
        self.base.stats.unexpected_errors.fetch_add(1, Relaxed);
        let (from, whom) = match to {
            Stray::Master => ("replica", "master"),
            Stray::Replica => ("master", "replica"),
            Stray::File => ("server", "AOF-loading-client"),
        };
        let text = String::from_utf8_lossy(reply.get(1..).unwrap_or_default());
        let text = errors::for_log(self, &text);
        self.base.host.log(
            3,
            &format!(
                "== CRITICAL == This {from} is sending an error to its {whom}: '{text}' after processing the command '{command}'"
            ),
        );
        let settings = self.base.settings.load();
        let behavior = settings.config.propagation_error_behavior;
        let ends = match to {
            Stray::Master => {
                settings.config.replica_read_only && behavior != PropagationErrorBehavior::Ignore
            }
            Stray::Replica => false,
            Stray::File => behavior == PropagationErrorBehavior::Panic,
        };
        if ends {
            panic!(
                "This {from} panicked sending an error to its {whom} after processing the command '{command}'"
            );
        }
    }
}

impl Node {
    /// Appends the master's bytes whose commands were applied.
    pub(crate) fn append_verbatim(&self, worker: &mut Worker, selected_db: usize) {
        if worker.verbatim.is_empty() {
            return;
        }
        if worker.replay_errors.iter().any(|(name, error)| stops_stream(worker, name, error)) {
            // There is no rollback, so the data now matches no offset, and no snapshot may claim one.
            self.ha.repl().link().excluding_promotion(|| {
                if worker.applied.is_compound && self.log.tenure() == worker.tenure {
                    self.log.discard_history();
                    self.routed.replay.forget(self);
                }
            });
            return;
        }
        let Worker { verbatim, applied, tenure, .. } = worker;
        let append = |bytes: &mut Vec<u8>| {
            self.log.append_applied(bytes, selected_db as u32, *tenure, &applied.parts);
        };
        if applied.for_routers.is_empty() {
            append(verbatim);
        } else {
            self.routed.replay.apply_stream(self, &applied.for_routers, verbatim, *tenure, append);
        }
        worker.applied.clear();
        empty(&mut worker.verbatim);
        worker.log_grew = true;
    }
}
