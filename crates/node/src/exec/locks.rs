//! Which stripes a command needs, and how a worker takes them.

use super::Cost;
use crate::exec::registry::CommandEntry;
use crate::exec::session::Caller;
use crate::{Mode, Node, Worker};
use commands::{Flags, Group, keys_of};
use keyspace::{Held, KeyOptions, Keys, Obstacle, Place, StripeMask};
use resp::Args;
use smallvec::SmallVec;
use std::sync::atomic::Ordering::Relaxed;

/// Keys of one command that are prefetched.
const PREFETCHED_MAX: usize = 64;

/// Why a command did not get its stripes.
pub(super) enum Unavailable {
    /// A script is past `busy-reply-threshold`.
    Busy,
    /// The lock is taken, and this worker may not sleep.
    Taken(Obstacle),
}

impl Node {
    /// Takes stripes as the worker's mode allows. Any caller but a client waits even for a busy script.
    #[inline(always)]
    pub(super) fn lock_stripes(
        &self,
        worker: &Worker,
        mask: StripeMask,
        caller: Caller,
    ) -> Result<Held<'_>, Unavailable> {
        if worker.mode == Mode::Blocking {
            let give_up = || {
                if !caller.is_client() {
                    self.ha.repl().activity.note_blocked();
                }
                caller.is_client() && self.scripts.is_busy()
            };
            return self.keyspace.hold_unless(mask, &give_up).ok_or(Unavailable::Busy);
        }
        self.keyspace.try_hold(mask).map_err(|obstacle| self.unavailable(obstacle))
    }

    /// The same, with the right to wait for the other stripes.
    pub(super) fn lock_with_right(
        &self,
        worker: &Worker,
        mask: StripeMask,
    ) -> Result<Held<'_>, Unavailable> {
        if worker.mode == Mode::Blocking {
            let give_up = || self.scripts.is_busy();
            return self.keyspace.hold_with_right(mask, &give_up).ok_or(Unavailable::Busy);
        }
        self.keyspace.try_hold_with_right(mask).map_err(|obstacle| self.unavailable(obstacle))
    }

    fn unavailable(&self, obstacle: Obstacle) -> Unavailable {
        if self.scripts.is_busy() { Unavailable::Busy } else { Unavailable::Taken(obstacle) }
    }

    /// The stripes that a command needs from the start.
    pub(crate) fn mask_of(&self, command: &CommandEntry, args: &Args<'_>) -> StripeMask {
        self.find_stripes(command, args, |_| {})
    }

    /// PUBLISH, SCRIPT LOAD and SCRIPT FLUSH have no key, but a record for routers must not race with a change of role.
    pub(super) fn mask_of_message(&self, command: &CommandEntry, args: &Args<'_>) -> StripeMask {
        let needs_stripe = match command.spec.group {
            Group::Pubsub => {
                self.routed.replay.is_in_use() && crate::exec::replay::may_write(command, args)
            }
            Group::Scripting => {
                matches!(command.spec.name, "script|load" | "script|flush")
                    && self.ha.in_sync().is_on()
            }
            _ => false,
        };
        if needs_stripe {
            StripeMask::of(self.keyspace.stripe_of(args.at(1)))
        } else {
            StripeMask::default()
        }
    }

    /// As [`Node::mask_of`], and reports the place of each key that was looked at.
    #[inline]
    fn find_stripes(
        &self,
        command: &CommandEntry,
        args: &Args<'_>,
        mut found: impl FnMut(Place),
    ) -> StripeMask {
        let mut mask = StripeMask::default();
        let flags = command.spec.flags;
        if flags.contains(Flags::ALL_STRIPES)
            || command.spec.reaches_everywhere(args)
            || (flags.contains(Flags::ADMIN) && self.changes_group(command, args))
        {
            return self.keyspace.all();
        }
        if command.spec.name == "debug" && self.scripts.count.load(Relaxed) > 0 {
            // DEBUG stays on the event loop, which must not wait for a script.
            return self.keyspace.all();
        }
        if flags.contains(Flags::WALKS) || command.spec.keys.is_empty() {
            return mask;
        }
        match keys_of(command.spec, args) {
            Some(keys) => {
                for &(at, _) in &keys {
                    let place = self.keyspace.place_of(args.at(at));
                    mask.add(place.stripe);
                    found(place);
                }
            }
            // The command will find its arguments wrong; nothing that it may touch is left out.
            None => mask = self.keyspace.all(),
        }
        mask
    }

    /// The usual case of [`Node::hold_for`]: one free stripe, and no blocked client to serve.
    #[inline(always)]
    pub(super) fn hold_single(&self, command: &CommandEntry, stripe: usize) -> Option<Held<'_>> {
        let mut held = self.keyspace.try_hold_one(stripe)?;
        let may_serve =
            command.spec.flags.contains(Flags::WRITE) && held.stripe(stripe).has_waiters();
        (!may_serve).then_some(held)
    }

    /// Takes the stripes of a command, and of those who wait for what it may bring.
    pub(super) fn hold_for<'k>(
        &'k self,
        worker: &Worker,
        db: usize,
        command: &CommandEntry,
        args: &Args<'k>,
        options: KeyOptions,
        caller: Caller,
    ) -> Result<Held<'k>, Unavailable> {
        let mut places = SmallVec::<[Place; PREFETCHED_MAX]>::new();
        let mut mask = self.find_stripes(command, args, |place| {
            if places.len() < PREFETCHED_MAX {
                places.push(place)
            }
        });
        mask.0 |= self.mask_of_message(command, args).0;
        if command.spec.flags.contains(Flags::WALKS) && command.cost != Cost::Report {
            // A walk sleeps on a taken stripe, so it starts only after each one has been free.
            for stripe in self.keyspace.taken() {
                self.lock_stripes(worker, StripeMask::of(stripe), caller)?;
            }
        }
        loop {
            let held = self.lock_stripes(worker, mask, caller)?;
            if places.len() > 1 {
                held.prefetch(db, &places);
            }
            if !command.spec.flags.contains(Flags::WRITE)
                || self.blocking.is_empty()
                || mask == self.keyspace.all()
            {
                return Ok(held);
            }
            let mut keys = Keys::new(held, db, options);
            let names: SmallVec<[&[u8]; 4]> = match keys_of(command.spec, args) {
                Some(list) => list.iter().map(|&(at, _)| args.at(at)).collect(),
                None => return Ok(keys.into_held()),
            };
            let dbs = match command.spec.name {
                "move" | "copy" => 0..self.keyspace.databases(),
                _ => db..db + 1,
            };
            let wider = self.blocking.mask_with_waiters(&mut keys, dbs, &names);
            if mask.covers(wider) {
                return Ok(keys.into_held());
            }
            mask = wider;
        }
    }
}
