//! The stripes of a script, and the commands that it calls.

use super::Unavailable;
use crate::exec::registry::{CommandEntry, CommandRef};
use crate::exec::script::{EvalBy, Found, ScriptStart};
use crate::exec::session::Caller;
use crate::memory::requests;
use crate::{Node, Session, Worker, lock};
use commands::{CommandError, keys_of};
use keyspace::{Held, KeyOptions, Keys, StripeMask};
use resp::{Args, Reply};
use smallvec::SmallVec;
use structures::{Entry, ValueRef};

impl Node {
    /// Takes the stripes of a script or function: of its declared keys as long as it is not known to go
    /// beyond them, else all. With the right to wait for the others if it must not come to nothing.
    ///
    /// At least one stripe is held, so that what changes under all stripes stays as it is: the role,
    /// whether anybody tracks keys, the start of a snapshot.
    pub(super) fn hold_for_script<'k>(
        &'k self,
        worker: &mut Worker,
        session: &Session,
        command: &CommandEntry,
        args: &Args<'k>,
        options: KeyOptions,
    ) -> Result<Held<'k>, Unavailable> {
        let (start, db) = (std::mem::take(&mut worker.script_start), session.db);
        let by = match command.spec.name {
            "eval" | "eval_ro" => Some(EvalBy::Source),
            "evalsha" | "evalsha_ro" => Some(EvalBy::Sha),
            _ => None,
        };
        worker.script = by.map(|by| Found::look_up(self, &mut worker.recent_script, args, by));
        let everything = || self.hold_for(worker, db, command, args, options, session.caller);
        let (goes_beyond, is_heavy) = match &worker.script {
            Some(found) => (found.goes_beyond(), found.is_heavy()),
            // A library may keep values between calls, and these cannot be taken back.
            None => (lock(&self.scripts.functions).goes_beyond(args.at(1)), true),
        };
        if session.caller.is_replay() || goes_beyond || start == ScriptStart::All {
            return everything();
        }
        // Events cannot be taken back, either.
        let mut right = is_heavy || start == ScriptStart::Right || options.notify != 0;
        let Some(declared) = keys_of(command.spec, args) else { return everything() };
        let names: SmallVec<[&[u8]; 4]> = declared.iter().map(|&(at, _)| args.at(at)).collect();
        let mut mask = StripeMask::default();
        names.iter().for_each(|name| mask.add(self.keyspace.stripe_of(name)));
        if names.is_empty() {
            // No key leaves a pinned database while its stripe is held.
            let slot = session.info.databases.database().and_then(keyspace::Database::slot);
            let any = worker.index % self.keyspace.stripes();
            mask.add(slot.map_or(any, |slot| self.keyspace.stripe_of_slot(slot)));
        }
        loop {
            let held = match right {
                true => self.lock_with_right(worker, mask)?,
                false => self.lock_stripes(worker, mask, Caller::Client)?,
            };
            if !right && self.keyspace.notes_changes() {
                // Nor can invalidations.
                right = true;
                continue;
            }
            let mut keys = Keys::new(held, db, options);
            let now = options.now.0;
            let has_due = |entry: &Entry| matches!(entry.value(), ValueRef::Hash(hash) if hash.may_have_due(now));
            if !right && names.iter().any(|name| keys.view(name).is_some_and(has_due)) {
                // A look at such a field removes it, which is not taken back.
                right = true;
                continue;
            }
            if self.blocking.is_empty() {
                return Ok(keys.into_held());
            }
            let wider = self.blocking.mask_with_waiters(&mut keys, db..db + 1, &names);
            if mask.covers(wider) {
                return Ok(keys.into_held());
            }
            mask = wider;
        }
    }

    /// Runs a command of a script, under the script's stripes. The error, whose reply is written, is
    /// to be counted.
    pub(crate) fn run_in_script(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        command: CommandRef,
        args: &Args<'_>,
        keys: &mut Keys<'_>,
        reply: &mut Reply,
    ) -> Option<CommandError> {
        worker.env.in_script = true;
        // Admission has seen only the script's own arguments. These go to the keyspace, and to the record and the log.
        let copies = if self.records_for(session.caller) { 3 } else { 1 };
        let quota = reply.quota();
        quota.uses_reserve = true;
        let outcome = match quota.take_with(|| copies * requests::written_bytes(command.spec, args))
        {
            Ok(()) => self.run_one(worker, session, command, args, keys, reply, true),
            Err(error) => Err(error.into()),
        };
        worker.env.in_script = false;
        let error = outcome.err()?;
        reply.buffer_mut().clear();
        reply.error_bytes(error.bytes());
        Some(error)
    }
}
