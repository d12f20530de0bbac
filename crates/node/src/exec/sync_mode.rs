//! Which commands a master in sync mode runs, and what their replies wait for.

use crate::access::sentinels::HELLO_CHANNEL;
use crate::exec::Admission;
use crate::exec::connection::HoldReason;
use crate::exec::propagate::names_its_keys;
use crate::{CommandRef, Node, Session, Worker};
use commands::{CommandError, Flags, Group, keys_of};
use ha::Access;
use keyspace::Place;
use replication::commit::Copies;
use resp::Args;
use role::Hold;
use structures::hash::hash_bytes;

pub(crate) const NOT_APPOINTED: CommandError =
    CommandError::new("NOREPLICAS not-appointed: This master is not serving yet.");

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Touches {
    Nothing,
    Reads,
    Writes,
}

fn touches(node: &Node, session: &Session, command: CommandRef, args: &Args<'_>) -> Touches {
    match &session.multi {
        Some(multi) if command.spec.name == "exec" => {
            let queued = multi
                .queue
                .iter()
                .map(|(command, args)| touches_alone(node, command, &args.as_args()));
            queued
                .chain(session.watch.is_some().then_some(Touches::Reads))
                .max()
                .unwrap_or(Touches::Nothing)
        }
        _ => match touches_alone(node, command, args) {
            Touches::Nothing
                if command.spec.name == "script|load"
                    && node.refusal_after_load(session).is_some() =>
            {
                Touches::Nothing
            }
            Touches::Nothing if is_about_shared_state(session, command) => Touches::Reads,
            touches => touches,
        },
    }
}

/// Whether a router's command reads no key, but only a serving master can answer it in a way that holds after a failover.
fn is_about_shared_state(session: &Session, command: CommandRef) -> bool {
    session.routed.wants_marks
        || (matches!(command.spec.name, "script|load" | "script|flush" | "script|exists")
            && session.info.is_router.load(std::sync::atomic::Ordering::Relaxed))
}

fn touches_alone(node: &Node, command: CommandRef, args: &Args<'_>) -> Touches {
    let spec = command.spec;
    match spec.name {
        _ if spec.flags.contains(Flags::WRITE) => Touches::Writes,
        _ if spec.flags.contains(Flags::READONLY) => Touches::Reads,
        "publish" if args.get(1) == Some(HELLO_CHANNEL) => Touches::Nothing,
        _ if spec.flags.contains(Flags::MAY_REPLICATE) && spec.group == Group::Pubsub => {
            Touches::Reads
        }
        _ if command.runs_script() => Touches::Writes,
        "function|list" | "function|dump" | "cluster|getkeysinslot" => Touches::Reads,
        "cluster|syncslots" if args.is(2, "hold") || args.is(2, "ring") => Touches::Reads,
        _ if node.changes_group(command, args) => Touches::Writes,
        _ if node.is_client_login(command, args) => Touches::Reads,
        _ => Touches::Nothing,
    }
}

/// Whether the reply reveals only the present state of the keys that the command names.
#[inline]
fn reads_own_keys(command: CommandRef, args: &Args<'_>) -> bool {
    command.spec.flags & (Flags::READONLY | Flags::WRITE | Flags::BLOCKING) == Flags::READONLY
        && names_its_keys(command, args)
}

impl Node {
    /// The rules of sync mode; `None` if they let the command run.
    pub(crate) fn admit_in_sync_mode(
        &self,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Option<Admission> {
        if !command.spec.flags.intersects(Flags::WRITE | Flags::READONLY)
            && is_about_shared_state(session, command)
            && self.routed.turns_routers_away()
        {
            return Some(Admission::Refuse(CommandError::new(crate::routed::NOT_MASTER)));
        }
        let (access, is_paused) = (self.ha.access(), self.ha.role().is_paused());
        if (access == Access::Serve && !is_paused)
            || (self.ha.is_replica() && !self.ha.role().is_handing_over())
        {
            return None;
        }
        let hold = |hold| Some(Admission::Held(HoldReason::Role(hold)));
        let is_router = session.info.is_router.load(std::sync::atomic::Ordering::Relaxed);
        match (touches(self, session, command, args), access) {
            (Touches::Nothing, _) => None,
            // Clients still take this node for the master, so their reads go to the new one too.
            _ if self.ha.is_replica() => hold(Hold::HandingOver),
            // If this node never serves, a held write ends in a disconnect, and a router could not replay it.
            (_, Access::Hold) if is_router => Some(Admission::Refuse(NOT_APPOINTED)),
            (_, Access::Hold | Access::Pause) => hold(Hold::Unconfirmed),
            // A read could lengthen the log that the successor has to finish.
            (_, Access::Serve) => hold(Hold::Draining),
            (Touches::Reads, Access::ServeReads) => None,
            (_, Access::Redirect) => Some(Admission::Refuse(CommandError::new(
                "READONLY Another node is the master now. Ask a sentinel for it.",
            ))),
            _ if is_router => Some(Admission::Refuse(CommandError::owned(self.ha.sync_refusal()))),
            (_, Access::Unconfirmed) => hold(Hold::Unconfirmed),
            // Libraries ask for the master again when a connection closes, but hand most errors to the application.
            (_, Access::CutOff) => {
                self.clients.kill(&session.info);
                hold(Hold::Unconfirmed)
            }
            (_, Access::Refuse | Access::ServeReads) => {
                let error = self.ha.sync_refusal_for_client(self.slots.cluster.is_on());
                Some(Admission::Refuse(CommandError::owned(error)))
            }
        }
    }

    /// Whether this command needs asynchronous replication, and `auto` is still switching to that.
    #[cold]
    pub(crate) fn waits_for_async_mode(
        &self,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> bool {
        let is_needed = match command.spec.name {
            "replicaof" | "slaveof" => {
                !args.is(1, "no")
                    && !self.slots.cluster.is_on()
                    && !self.ha().is_own_sentinel(session.id())
            }
            "failover" => args.iter().any(|word| word.eq_ignore_ascii_case(b"force")),
            "cluster|setslot" => {
                args.is(3, "importing")
                    || args.is(3, "migrating")
                    || self.slots.changes_own_slots(args)
            }
            _ => false,
        };
        is_needed && self.ha().suspend_sync()
    }

    /// A master that may yet serve caches a router's script, and only then refuses SCRIPT LOAD. Routers of every release reload
    /// their clients' scripts on a new link, and ignore those replies.
    pub(crate) fn refusal_after_load(&self, session: &Session) -> Option<CommandError> {
        let is_router = session.info.is_router.load(std::sync::atomic::Ordering::Relaxed);
        match self.ha.access() {
            _ if !is_router
                || !self.ha.in_sync().is_on()
                || self.ha.is_replica()
                || session.multi.is_some() =>
            {
                None
            }
            Access::Hold => Some(NOT_APPOINTED),
            Access::Refuse | Access::Unconfirmed | Access::CutOff => {
                Some(CommandError::owned(self.ha.sync_refusal()))
            }
            Access::Serve | Access::ServeReads | Access::Redirect | Access::Pause => None,
        }
    }

    /// A master in sync mode shows a key as expired only by logging its removal, or a successor with a slower clock would
    /// revive it. It does so even under CLIENT PAUSE WRITE, but not while a handover or shutdown needs the log to end.
    pub(crate) fn expires_while_paused(&self) -> bool {
        self.ha.in_sync().is_on() && !self.ha.role().is_paused() && !self.base.shutdown.is_running()
    }

    /// Whether a pause of writes holds this read too; see [`Node::expires_while_paused`].
    pub(crate) fn read_must_wait(
        &self,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> bool {
        self.ha.in_sync().is_on()
            && !self.ha.is_replica()
            && !self.expires_while_paused()
            && touches(self, session, command, args) != Touches::Nothing
    }

    /// Makes the reply of a command that is about to run wait for the members.
    #[inline]
    pub(crate) fn await_members(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        command: CommandRef,
        args: &Args<'_>,
    ) {
        let gate = self.ha.in_sync();
        if !gate.is_on() || self.ha.is_replica() {
            return;
        }
        match touches(self, session, command, args) {
            Touches::Nothing => return,
            Touches::Reads if reads_own_keys(command, args) || session.routed.wants_marks => {
                worker.needs.copies = worker.needs.copies.max(gate.for_key_read());
            }
            Touches::Reads => worker.needs.copies = worker.needs.copies.max(gate.for_read()),
            Touches::Writes => {
                gate.add_write(&mut worker.needs.copies, &self.log, worker.now.mono().0)
            }
        }
        session.copies = if command.spec.flags.contains(Flags::BLOCKING) {
            gate.for_read()
        } else {
            Copies::default()
        };
    }

    /// Completes [`Node::await_members`] after the command, however it has ended: a redirection also tells whether a key exists.
    pub(super) fn await_own_keys(
        &self,
        worker: &mut Worker,
        command: CommandRef,
        place: Option<Place>,
        args: &Args<'_>,
    ) {
        if !reads_own_keys(command, args) {
            return;
        }
        let stamps = self.ha.in_sync().stamps();
        let newest = match place {
            Some(place) => Some(stamps.of(place.hash)),
            None => keys_of(command.spec, args).and_then(|keys| {
                keys.iter().map(|(at, _)| stamps.of(hash_bytes(args.at(*at)))).max()
            }),
        };
        worker.needs.copies.reveal(newest.unwrap_or(u64::MAX));
    }

    /// What the reply to a command that was blocked on keys waits for. It belongs to the term in which the command began.
    pub fn copies_after_blocking(&self, session: &mut Session) -> Copies {
        let began = std::mem::take(&mut session.copies);
        match self.ha.in_sync() {
            gate if !gate.is_on() && !gate.discards(began) => Copies::default(),
            gate if !self.ha.is_replica() => began.max(gate.for_read()),
            _ => began,
        }
    }
}
