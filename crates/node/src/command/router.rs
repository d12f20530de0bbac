//! The commands that a router sends under the name ROUTER.
//!
//! They exist only on connections that said `HELLO 2 ROUTER`, so they are in no command table. They need no permission, and pass by
//! MULTI, subscriber mode and whatever applies to the next command, because they belong to the router and not to its client.

pub(crate) mod databases;

use crate::clients::ids::Claim;
use crate::exec::LOADING;
use crate::exec::connection::HoldReason;
use crate::exec::replay::own::is_trusted;
use crate::exec::replay::watch::Watched;
use crate::exec::replay::{any_stripe, feed, write_place};
use crate::messages::pubsub::Event;
use crate::routed::NOT_MASTER;
use crate::routed::feed::Feed;
use crate::{Mode, Next, Node, Session, Worker};
use commands::CommandError;
use keyspace::{Held, Keys, Obstacle, StripeMask};
use replay::{Flaw, Place, Resumed, Start};
use resp::{Args, Reply};
use std::sync::atomic::Ordering::Relaxed;
use stdx::MonoMs;

const NOT_SYNC: CommandError =
    CommandError::new("ERR Subscribers can be resumed only in a group in sync mode.");
pub(crate) const BEGINNING: CommandError =
    CommandError::new("TRYAGAIN The tenure is just beginning.");

/// A connection's name is so much of the run ID, followed by the client ID.
const RUN_BYTES: usize = 12;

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

/// Masters of one lineage hold all writes that their predecessors have acknowledged.
pub(crate) fn lineage(
    role::Appointment { ballot: [generation, ..], group, loss_epoch }: role::Appointment,
) -> String {
    format!("{:x}.{generation}.{loss_epoch}", group as u32)
}

fn run_name(node: &Node) -> &str {
    &node.base.run_id[..node.base.run_id.len().min(RUN_BYTES)]
}

impl<'a> Call<'a> {
    fn dispatch(mut self, args: &Args<'_>) -> Result {
        let number = |at: usize| {
            stdx::parse_u64(args.at(at)).filter(|n| *n < 1 << 61).ok_or(CommandError::NOT_INTEGER)
        };
        match args.len() {
            4 if args.is(1, "batch") => self.batch(number(2)?, number(3)?),
            2 | 3 if args.is(1, "hello") => self.hello(args.get(2)),
            4 if args.is(1, "use") => {
                self.attach(number(2)?, number(3)?);
                Ok(Next::Continue)
            }
            3 if args.is(1, "database") => self.about_databases(args),
            3 if args.is(1, "id") => self.keep_id(args.at(2)),
            3 if args.is(1, "certificate") => self.certificate(args.at(2)),
            3 if args.is(1, "age") => {
                self.session.info.set_age(self.worker.now.mono().0, number(2)?);
                self.reply.ok();
                Ok(Next::Continue)
            }
            3.. if args.is(1, "mark")
                && (args.is(2, "watch") || (args.is(2, "client") && args.is(3, "kill"))) =>
            {
                Ok(self.mark(&args.tail(2)))
            }
            3.. if args.is(1, "try") && !args.is(2, "router") => Ok(self.attempt(&args.tail(2))),
            _ if self.session.must_authenticate(&self.node.access) => {
                self.session.routed.is_plain |= args.is(1, "plain");
                Err(CommandError::new("NOAUTH Authentication required."))
            }
            3 if args.is(1, "own") => self.own(number(2)?),
            4.. if args.is(1, "check") && args.is(2, "function") => Ok(self.check(&args.tail(2))),
            3 if args.is(1, "open") => self.open(number(2)?),
            5 if args.is(1, "resume") => self.resume(number(2)?, number(3)?, number(4)?),
            3 if args.is(1, "inherit") => self.inherit(args.at(2)),
            4.. if args.is(1, "watch") => self.watch(&args.tail(2)),
            2 if args.is(1, "invalidate") => self.invalidate(),
            2 if args.is(1, "subscriber") => self.subscriber(),
            2 if args.is(1, "listen") => self.listen(Start::Now, &Feed::default()),
            3 if args.is(1, "listen") => {
                self.listen(Start::Since(MonoMs(number(2)?)), &Feed::default())
            }
            4.. if args.is(1, "listen") => {
                let (place, recent) =
                    (Place { ring: number(2)?, position: number(3)? }, Feed::parse(&args.tail(4))?);
                let earliest = recent.earliest().filter(|_| place.ring == 0);
                self.listen(earliest.map_or(Start::After(place), Start::Since), &recent)
            }
            3 if args.is(1, "unread") => {
                self.session.routed.unread_bytes = number(2)?;
                self.reply.ok();
                Ok(Next::Continue)
            }
            4.. if args.is(1, "feed") => feed::change(
                self.node,
                self.worker,
                self.session,
                MonoMs(number(2)?),
                &args.tail(3),
                self.reply,
            )
            .map(|()| Next::Continue),
            7.. if args.is(1, "missed") => self.while_serving(Needs::Reads, |call| {
                let bounds = [number(2)?, number(3)?, number(4)?, number(5)?];
                let has_missed = feed::has_missed(call.node, call.session, bounds, &args.tail(6))?;
                call.reply.integer(has_missed.into());
                Ok(())
            }),
            2 if args.is(1, "plain") => self.plain(),
            _ => self.about_databases(args),
        }
    }

    fn about_databases(self, args: &Args<'_>) -> Result {
        databases::run(self.node, self.worker, self.session, args, self.reply)
    }

    /// `BATCH first answered` numbers the commands that follow. It has no reply.
    fn batch(self, first: u64, answered: u64) -> Result {
        let numbering = self.session.routed.numbering.as_mut().filter(|_| answered < first);
        numbering.ok_or(CommandError::SYNTAX)?.begin_batch(
            &self.node.routed.replay,
            self.node,
            first,
            answered,
        );
        Ok(Next::Continue)
    }

    /// `HELLO [connection]` answers the mode, the shard, this connection's name, whether the named one was closed on purpose, the
    /// lineage, and whether the group has flushed its scripts. That last element also shows that the node has MARK, WATCH, ID and INVALIDATE.
    /// A group or shard adds its monotonic clock, which shows that LISTEN takes times, whether the named connection was killed,
    /// whether its counts of clients wait for the routers, and that it has TRY.
    fn hello(self, earlier: Option<&[u8]>) -> Result {
        let node = self.node;
        let run = run_name(node);
        let earlier = earlier.and_then(|name| stdx::parse_u64(name.strip_prefix(run.as_bytes())?));
        let shard =
            node.slots.cluster.is_on().then(|| node.slots.drive_cluster(|bus, _| bus.my_shard()));
        let dismissal = earlier.and_then(|id| node.routed.replay.dismissal(node, id));
        let has_clock = node.slots.shard_group.is_on() || !node.slots.cluster.is_on();
        self.reply.array(6 + 4 * usize::from(has_clock));
        self.reply.text(if node.ha.in_sync().is_on() { "sync" } else { "async" });
        self.reply.text(shard.as_ref().map_or("", |shard| shard.as_str()));
        self.reply.text(&format!("{run}{}", self.session.id()));
        self.reply.integer(dismissal.is_some().into());
        self.reply.text(&node.ha.appointment().map(lineage).unwrap_or_default());
        self.reply.integer(node.scripts.was_flushed_in_group().into());
        if has_clock {
            self.reply.integer(self.worker.now.mono().0 as i64);
            self.reply.integer((dismissal == Some(replay::Dismissal::Killed)).into());
            self.reply.integer(node.ha.in_sync().is_on().into());
            self.reply.integer(1);
        }
        Ok(Next::Continue)
    }

    /// `USE session attempt`, which has no reply. If the session cannot be used, writes are refused. Session 0 ends the numbering.
    fn attach(&mut self, id: u64, attempt: u64) {
        let Session { info, user, routed, .. } = &mut *self.session;
        routed.numbering = self.node.routed.replay.attach(&**info, user.name(), id, attempt);
    }

    /// `CERTIFICATE name` says that the client has shown the router a verified certificate with this common name.
    fn certificate(self, name: &[u8]) -> Result {
        if !(self.session.info.has_machine_router && is_trusted(self.session)) {
            return Err(CommandError::new(
                "NOPERM Only a machine's router may name a certificate.",
            ));
        }
        self.session.certificate_name = Some(name.into());
        self.reply.ok();
        Ok(Next::Continue)
    }

    /// `ID connection` gives this connection the client ID of an earlier one, and answers whether it could.
    fn keep_id(self, name: &[u8]) -> Result {
        let (node, own) = (self.node, &self.session.info);
        let (run, id) = name.split_at_checked(RUN_BYTES).ok_or(CommandError::SYNTAX)?;
        let id = stdx::parse_i64(id).filter(|id| *id > 0).ok_or(CommandError::NOT_INTEGER)?;
        // After the router's first HELLO, a command may be the client's own in a tunnel.
        let is_believed = own.is_vouched_for && own.commands.load(Relaxed) <= 1;
        let origin = Some(run).filter(|run| *run != run_name(node).as_bytes());
        let claim = (is_believed && !node.routed.replay.has_flaw(Flaw::NoClientId))
            .then(|| node.clients.claim_id(own, id as u64, origin));
        if let Some(Claim::Replaces(old)) = &claim
            && node.routed.replay.dismissal(node, old.id).is_none()
            && !node.routed.replay.has_flaw(Flaw::NoFence)
        {
            // The router has lost that connection, which would stay subscribed until TCP gives up.
            old.router.interrupt();
            node.clients.kill(old);
        }
        self.reply.integer(matches!(claim, Some(Claim::Granted | Claim::Replaces(_))).into());
        Ok(Next::Continue)
    }

    /// `OWN age-ms` marks the next command as the router's; see [`crate::exec::replay::own`]. A node has accepted such a command so long ago.
    fn own(self, age_ms: u64) -> Result {
        self.session.routed.own_command =
            Some(MonoMs(self.worker.now.mono().0.saturating_sub(age_ms)));
        self.reply.ok();
        Ok(Next::Continue)
    }

    /// `INVALIDATE` flushes the caches that depend on this connection through CLIENT TRACKING REDIRECT.
    fn invalidate(self) -> Result {
        if !self.node.routed.replay.has_flaw(Flaw::NoInvalidation) {
            self.node.messages.tracking.invalidate_redirected(&self.session.info);
        }
        self.reply.ok();
        Ok(Next::Continue)
    }

    /// `MARK WATCH key...` is the client's WATCH. In sync mode it answers a mark for each key. `MARK CLIENT KILL ...` answers the clients' IDs.
    fn mark(self, watch: &Args<'_>) -> Next {
        self.session.routed.wants_marks = true;
        let next = self.node.handle(self.worker, self.session, watch, self.reply);
        self.session.routed.wants_marks = false;
        next
    }

    /// `TRY command...` is the client's blocking command. It is refused if it would block.
    fn attempt(self, command: &Args<'_>) -> Next {
        self.session.routed.is_tried = true;
        let next = self.node.handle(self.worker, self.session, command, self.reply);
        self.session.routed.is_tried = false;
        next
    }

    /// `CHECK FUNCTION ...` changes nothing. It answers the error of a single server if the change is already there, and else OK.
    fn check(self, change: &Args<'_>) -> Next {
        self.session.routed.is_check = true;
        let next = self.node.handle(self.worker, self.session, change, self.reply);
        self.session.routed.is_check = false;
        next
    }

    /// `WATCH mark key...` watches each key as of its mark.
    fn watch(mut self, pairs: &Args<'_>) -> Result {
        let node = self.node;
        let watched = Watched::parse(node, self.session, pairs)?;
        if self.worker.mode == Mode::EventLoop && watched.is_long(node) {
            return Ok(Next::Long);
        }
        let held = match self.hold(watched.stripes(node))? {
            Ok(held) => held,
            Err(obstacle) => return Ok(Next::Park(obstacle)),
        };
        self.if_serving(Needs::Reads, |call| {
            let keys = Keys::new(held, 0, node.key_options(call.worker, call.session));
            watched.restore(node, call.worker, call.session, keys, call.reply)
        })
    }

    fn hold(&self, mask: StripeMask) -> Result<std::result::Result<Held<'a>, Obstacle>> {
        match self.worker.mode {
            _ if self.node.scripts.is_busy() => Err(self.node.scripts.busy_error()),
            Mode::Blocking => Ok(Ok(self.node.keyspace.hold(mask))),
            _ => Ok(self.node.keyspace.try_hold(mask)),
        }
    }

    /// Runs `work` under a stripe of a serving master. Its reply waits until the members have the whole log.
    fn while_serving(mut self, needs: Needs, work: impl FnOnce(&mut Self) -> Result<()>) -> Result {
        let held = match any_stripe(self.node) {
            Some(held) => Ok(held),
            None => self.hold(StripeMask::of(0))?,
        };
        match held {
            Ok(_held) => self.if_serving(needs, work),
            Err(obstacle) => Ok(Next::Park(obstacle)),
        }
    }

    /// The same for a caller that holds a stripe.
    fn if_serving(&mut self, needs: Needs, work: impl FnOnce(&mut Self) -> Result<()>) -> Result {
        let node = self.node;
        if node.routed.turns_routers_away() {
            return Err(CommandError::new(NOT_MASTER));
        }
        if node.storage.persistence.is_loading() {
            return Err(CommandError::new(LOADING));
        }
        if !node.ha.sync_allows_reads() || (needs == Needs::Writes && !node.ha.sync_allows_writes())
        {
            return Err(CommandError::owned(node.ha.sync_refusal()));
        }
        if node.ha.role().is_paused()
            || (needs != Needs::Reads && node.ha.paused(self.worker.now.unix(), true))
        {
            return Ok(Next::Hold(HoldReason::Pause));
        }
        if node.ha.in_sync().is_on() {
            node.ha.in_sync().add_write(
                &mut self.worker.needs.copies,
                &node.log,
                self.worker.now.mono().0,
            );
        }
        work(self).map(|()| Next::Continue)
    }

    /// `OPEN keep-ms` answers the ID of a new session, which this connection now uses with attempt 0.
    fn open(self, keep_ms: u64) -> Result {
        self.while_serving(Needs::Log, |call| {
            let (node, id) = (call.node, replay::Host::new_id(call.node));
            let limit = call.worker.settings.config.replay_max_sessions as usize;
            let user = call.session.user.name();
            node.routed.replay.open(node, id, user, keep_ms, limit).map_err(CommandError::new)?;
            call.attach(id, 0);
            call.reply.integer(id as i64);
            Ok(())
        })
    }

    /// `RESUME session attempt answered` fences earlier attempts, and answers the replies after `answered` up to the last effect.
    fn resume(self, id: u64, attempt: u64, answered: u64) -> Result {
        self.while_serving(Needs::Writes, |call| {
            let (node, user) = (call.node, call.session.user.name());
            let from = Resumed { id, attempt, answered };
            let position = node
                .routed
                .replay
                .resume(node, user, from, call.reply)
                .map_err(CommandError::new)?;
            call.session.last_write = position;
            // The effects may not be in this node's AOF yet.
            call.worker.needs.write = call.worker.needs.write.max(position.file_position());
            Ok(())
        })
    }

    /// `INHERIT lineage` answers whether this master holds the writes of that lineage. WAIT then counts them for this connection. An
    /// empty lineage is unknown, and passes if the group has never announced a loss.
    fn inherit(self, wanted: &[u8]) -> Result {
        self.while_serving(Needs::Reads, |call| {
            let holds = match call.node.ha.appointment() {
                _ if !call.node.ha.in_sync().is_on() => false,
                None => return Err(BEGINNING),
                Some(own) if wanted.is_empty() => own.loss_epoch == 0,
                Some(own) => lineage(own).as_bytes() == wanted,
            };
            if holds {
                call.session.last_write = call.node.log.position();
            }
            call.reply.integer(holds.into());
            Ok(())
        })
    }

    fn keeps_messages(&self) -> bool {
        self.node.ha.in_sync().is_on()
            && (!self.node.slots.cluster.is_on() || self.node.slots.shard_group.is_on())
    }

    /// `SUBSCRIBER` withholds logged messages until LISTEN, so that subscriptions can be restored in between.
    fn subscriber(self) -> Result {
        if !self.keeps_messages() {
            return Err(NOT_SYNC);
        }
        self.session.info.router.set_subscriber(true);
        self.reply.ok();
        Ok(Next::Continue)
    }

    /// `LISTEN [ring position | time]` sends the messages since then and all later ones. It answers the ring and its position.
    /// In a group, triples of a time, a command and a name may follow the position. They say when these `recent` subscriptions began,
    /// and with ring 0 the earliest of them is the start.
    fn listen(self, start: Start, recent: &Feed) -> Result {
        let marks = &self.session.info.router;
        if !self.keeps_messages() || !marks.is_subscriber() {
            marks.set_subscriber(false);
            return Err(NOT_SYNC);
        }
        let needs = if self.node.routed.replay.has_ring() { Needs::Reads } else { Needs::Log };
        self.while_serving(needs, |call| {
            let node = call.node;
            let encode = |message: replay::Message<'_>, time| {
                let (event, mut frames) = (Event::from(message), Reply::new(call.session.protocol));
                match node.slots.shard_group.is_on() {
                    true => call.session.routed.feed.encode(&event, time, &mut frames),
                    false => {
                        let had_begun =
                            |topic, name: &[u8]| recent.since(topic, name) <= Some(time);
                        call.session.encode_event(&event, had_begun, &mut frames)
                    }
                }
                frames.into_bytes()
            };
            let place = node.routed.replay.listen(
                node,
                call.session.info.clone(),
                start,
                encode,
                call.reply.buffer_mut(),
            );
            write_place(
                call.reply,
                place.ok_or(CommandError::new("GAP The missed messages are no longer kept."))?,
            );
            Ok(())
        })
    }

    /// `PLAIN` ends the numbering of commands and messages, after the numbered messages that are on their way. It also ends the
    /// trust in the connection's own commands.
    fn plain(mut self) -> Result {
        self.session.routed.is_plain = true;
        self.attach(0, 0);
        self.node.routed.replay.stop_listening(&*self.session.info);
        crate::command::pubsub::take_pushes(self.node, self.session);
        if !self.session.pushes.is_empty() {
            self.node.wait_as_push(self.worker);
            self.reply.buffer_mut().append(&mut self.session.pushes);
        }
        self.reply.ok();
        Ok(Next::Continue)
    }
}
