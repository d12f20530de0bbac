//! The commands that a router sends under the name ROUTER.
//!
//! They exist only on connections that said `HELLO 2 ROUTER`, so they are in no command table. They need no permission, and pass by
//! MULTI, subscriber mode and whatever applies to the next command, because they belong to the router and not to its client.

use super::messages::Listener;
use super::numbering::NO_SESSION;
use super::record::{Record, Strings};
use super::table::Table;
use super::{Numbering, any_stripe};
use crate::connection::HoldReason;
use crate::exec::LOADING;
use crate::redirect::NOT_MASTER;
use crate::{Mode, Next, Node, Session, Worker};
use commands::CommandError;
use keyspace::StripeMask;
use resp::{Args, Reply};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The longest time for which a router can have an unused session kept.
const KEEP_MS_MAX: u64 = 86_400_000;

const NOT_SYNC: CommandError =
    CommandError::new("ERR Subscribers can be resumed only in a group in sync mode.");

type Result<T = Next> = std::result::Result<T, CommandError>;

struct Call<'a> {
    node: &'a Node,
    worker: &'a mut Worker,
    session: &'a mut Session,
    reply: &'a mut Reply,
}

/// What a master must be able to do for a command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Needs {
    Reads,
    /// It serves reads, and its log may grow.
    Log,
    Writes,
}

/// Runs a request whose first word is ROUTER.
#[inline]
pub(crate) fn run(
    node: &Node,
    worker: &mut Worker,
    session: &mut Session,
    args: &Args<'_>,
    reply: &mut Reply,
) -> Next {
    Call { node, worker, session, reply: &mut *reply }.dispatch(args).unwrap_or_else(|error| {
        reply.error_bytes(error.bytes());
        Next::Continue
    })
}

fn new_id(node: &Node) -> u64 {
    u64::from_str_radix(&node.host.random_hex(15), 16).unwrap_or_default().max(1)
}

impl Call<'_> {
    fn dispatch(mut self, args: &Args<'_>) -> Result {
        let number = |at: usize| {
            stdx::parse_u64(args.at(at)).filter(|n| *n < 1 << 61).ok_or(CommandError::NOT_INTEGER)
        };
        match args.len() {
            4 if args.is(1, "batch") => self.batch(number(2)?, number(3)?),
            2 | 3 if args.is(1, "hello") => self.hello(args.get(2)),
            4 if args.is(1, "use") => {
                self.attach(&mut self.node.replay.lock(), number(2)?, number(3)?);
                Ok(Next::Continue)
            }
            3 if args.is(1, "database") => self.about_databases(args),
            _ if self.node.must_authenticate(self.session) => {
                Err(CommandError::new("NOAUTH Authentication required."))
            }
            3 if args.is(1, "open") => self.open(number(2)?),
            5 if args.is(1, "resume") => self.resume(number(2)?, number(3)?, number(4)?),
            2 if args.is(1, "subscriber") => self.subscriber(),
            2 if args.is(1, "listen") => self.listen(None),
            4 if args.is(1, "listen") => self.listen(Some((number(2)?, number(3)?))),
            2 if args.is(1, "plain") => self.plain(),
            _ => self.about_databases(args),
        }
    }

    fn about_databases(self, args: &Args<'_>) -> Result {
        crate::numbered::run_command(self.node, self.worker, self.session, args, self.reply)
    }

    /// `BATCH first answered` numbers the commands that follow. It has no reply.
    fn batch(self, first: u64, answered: u64) -> Result {
        let numbering = self.session.numbering.as_mut().filter(|_| answered < first);
        numbering.ok_or(CommandError::SYNTAX)?.begin_batch(self.node, first, answered);
        Ok(Next::Continue)
    }

    /// `HELLO [connection]` answers the mode, the shard, this connection's name, and whether the named one was closed on purpose.
    fn hello(self, earlier: Option<&[u8]>) -> Result {
        let node = self.node;
        let run = &node.run_id[..node.run_id.len().min(12)];
        let earlier = earlier.and_then(|name| stdx::parse_u64(name.strip_prefix(run.as_bytes())?));
        let shard = node.cluster.is_on().then(|| node.drive_cluster(|bus, _| bus.my_shard()));
        self.reply.array(4);
        self.reply.text(if node.in_sync().is_on() { "sync" } else { "async" });
        self.reply.text(shard.as_ref().map_or("", |shard| shard.as_str()));
        self.reply.text(&format!("{run}{}", self.session.id()));
        self.reply.integer(earlier.is_some_and(|id| node.replay.has_dismissed(node, id)).into());
        Ok(Next::Continue)
    }

    /// `USE session attempt`, which has no reply. If the session cannot be used, writes are refused. Session 0 ends the numbering.
    fn attach(&mut self, table: &mut Table, id: u64, attempt: u64) {
        let session = &mut *self.session;
        let entry = table.sessions.get_mut(&id).filter(|entry| *entry.user == *session.user.name());
        let mut stored = (0, 0);
        let usable = entry.filter(|entry| entry.attempt == attempt).map_or(0, |entry| {
            (entry.client, entry.idle_since) = (session.id(), None);
            stored = (entry.replies.end(), entry.replies.bytes());
            id
        });
        session.info.router.session.store(usable, Relaxed);
        session.numbering = (id != 0).then(|| Box::new(Numbering::new(usable, attempt, stored)));
    }

    /// Runs `work` under a stripe of a serving master. Its reply waits until the members have the whole log.
    fn while_serving(
        mut self,
        needs: Needs,
        work: impl FnOnce(&mut Self, &mut Table) -> Result<()>,
    ) -> Result {
        let node = self.node;
        let _held = match any_stripe(node) {
            Some(held) => held,
            None if node.scripts.is_busy() => return Err(node.scripts.busy_error()),
            None if self.worker.mode == Mode::Blocking => node.keyspace.hold(StripeMask::of(0)),
            None => match node.keyspace.try_hold(StripeMask::of(0)) {
                Ok(held) => held,
                Err(obstacle) => return Ok(Next::Park(obstacle)),
            },
        };
        if node.turns_routers_away() {
            return Err(CommandError::new(NOT_MASTER));
        }
        if node.persistence.is_loading() {
            return Err(CommandError::new(LOADING));
        }
        if let Some(error) = node.refuse_unless_serving(needs == Needs::Writes) {
            return Err(error);
        }
        if node.role.is_paused()
            || (needs != Needs::Reads && node.paused(self.worker.now.unix(), true))
        {
            return Ok(Next::Hold(HoldReason::Pause));
        }
        if node.in_sync().is_on() {
            node.in_sync().add_write(&mut self.worker.needs.copies, &node.log);
        }
        work(&mut self, &mut node.replay.lock()).map(|()| Next::Continue)
    }

    /// `OPEN keep-ms` answers the ID of a new session, which this connection now uses with attempt 0.
    fn open(self, keep_ms: u64) -> Result {
        self.while_serving(Needs::Log, |call, table| {
            let (node, id) = (call.node, new_id(call.node));
            let limit = call.worker.settings.config.replay_max_sessions as usize;
            let (keep_ms, user) = (keep_ms.min(KEEP_MS_MAX), call.session.user.name());
            let is_full = table.sessions.len() >= limit;
            let yielded = is_full.then(|| table.session_to_yield(user, id)).flatten();
            if (is_full && yielded.is_none()) || table.sessions.contains_key(&id) {
                table.counts.refused_sessions += 1;
                return Err(CommandError::new("ERR The node has reached replay-max-sessions."));
            }
            if let Some(id) = yielded {
                node.replay.log(node, table, &Record::Close { id });
            }
            node.replay.log(node, table, &Record::Open { id, keep_ms, user });
            call.attach(table, id, 0);
            call.reply.integer(id as i64);
            Ok(())
        })
    }

    /// `RESUME session attempt answered` fences earlier attempts, and answers the replies after `answered` up to the last effect.
    fn resume(self, id: u64, attempt: u64, answered: u64) -> Result {
        self.while_serving(Needs::Writes, |call, table| {
            let (node, user) = (call.node, call.session.user.name());
            let entry = table.sessions.get(&id).filter(|entry| *entry.user == *user);
            if entry.is_none_or(|entry| entry.attempt >= attempt) {
                table.counts.doubts += 1;
                return Err(CommandError::new(NO_SESSION));
            }
            if table.is_running(id) {
                return Err(CommandError::new(
                    "TRYAGAIN A command of the session is still running.",
                ));
            }
            let position = node.replay.log(node, table, &Record::Fence { id, attempt });
            table.edit_replies(id, |replies| replies.drop_before(answered + 1));
            let entry = &table.sessions[&id];
            let doubt = if entry.replies.first > answered + 1 {
                "DOUBT A reply was too large to keep."
            } else if entry.busy >= entry.replies.end() {
                "DOUBT A command was still running when its master was lost."
            } else {
                let count = entry.replies.end() - entry.replies.first;
                call.reply.array(count as usize);
                entry.replies.iter().for_each(|reply| call.reply.bulk(reply));
                call.session.last_write = position;
                // The effects may not be in this node's AOF yet.
                call.worker.needs.write = call.worker.needs.write.max(position.file_position());
                table.counts.resumes += 1;
                table.counts.recovered_replies += count;
                return Ok(());
            };
            table.counts.doubts += 1;
            Err(CommandError::new(doubt))
        })
    }

    fn keeps_messages(&self) -> bool {
        self.node.in_sync().is_on() && !self.node.cluster.is_on()
    }

    /// `SUBSCRIBER` withholds logged messages until LISTEN, so that subscriptions can be restored in between.
    fn subscriber(self) -> Result {
        if !self.keeps_messages() {
            return Err(NOT_SYNC);
        }
        self.session.info.router.is_subscriber.store(true, Relaxed);
        self.reply.ok();
        Ok(Next::Continue)
    }

    /// `LISTEN [ring position]` sends the messages after that position and all later ones. It answers the ring and its position.
    fn listen(self, from: Option<(u64, u64)>) -> Result {
        let marks = &self.session.info.router;
        if !self.keeps_messages() || !marks.is_subscriber() {
            marks.is_subscriber.store(false, Relaxed);
            return Err(NOT_SYNC);
        }
        let needs = if self.node.replay.lock().ring.id == 0 { Needs::Log } else { Needs::Reads };
        self.while_serving(needs, |call, table| {
            let node = call.node;
            if let Some((id, position)) = from {
                let out = call.reply.buffer_mut();
                if id != table.ring.id || !table.ring.catch_up(position, call.session, out) {
                    table.counts.subscriber_gaps += 1;
                    return Err(CommandError::new("GAP The missed messages are no longer kept."));
                }
                table.counts.subscriber_resumes += 1;
            } else if table.ring.id == 0 {
                let record = Record::Ring { id: new_id(node), position: 0, messages: Strings(&[]) };
                node.replay.log(node, table, &record);
            }
            let client = Arc::clone(&call.session.info);
            client.router.is_listening.store(true, Relaxed);
            table.listeners.insert(client.id, Listener { client, told: table.ring.position });
            call.reply.array(2);
            call.reply.integer(table.ring.id as i64);
            call.reply.integer(table.ring.position as i64);
            Ok(())
        })
    }

    /// `PLAIN` ends the numbering of commands and messages, after the numbered messages that are on their way.
    fn plain(mut self) -> Result {
        let mut table = self.node.replay.lock();
        self.attach(&mut table, 0, 0);
        table.listeners.remove(&self.session.id());
        let marks = &self.session.info.router;
        marks.is_listening.store(false, Relaxed);
        marks.is_subscriber.store(false, Relaxed);
        drop(table);
        crate::command::pubsub::take_pushes(self.node, self.session);
        if !self.session.pushes.is_empty() {
            self.node.wait_as_push(self.worker);
            self.reply.buffer_mut().append(&mut self.session.pushes);
        }
        self.reply.ok();
        Ok(Next::Continue)
    }
}
