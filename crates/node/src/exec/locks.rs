//! Which stripes a command needs, and how a worker takes them.

use super::Cost;
use crate::registry::CommandEntry;
use crate::{Mode, Node, Worker};
use commands::{Flags, keys_of};
use keyspace::{Held, KeyOptions, Keys, Obstacle, Place, StripeMask};
use resp::Args;
use smallvec::SmallVec;
use std::sync::atomic::Ordering::Relaxed;

/// Why a command did not get its stripes.
pub(super) enum Unavailable {
    /// A script is past `busy-reply-threshold`.
    Busy,
    /// The lock is taken, and this worker may not sleep.
    Taken(Obstacle),
}

impl Node {
    /// Takes stripes as the worker's mode allows. The master's commands wait even for a busy script.
    #[inline(always)]
    pub(super) fn lock_stripes(
        &self,
        worker: &Worker,
        mask: StripeMask,
        from_master: bool,
    ) -> Result<Held<'_>, Unavailable> {
        if worker.mode == Mode::Blocking {
            let give_up = || !from_master && self.scripts.is_busy();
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
        let mut mask = StripeMask::default();
        let flags = command.spec.flags;
        if flags.contains(Flags::ALL_STRIPES) || command.spec.reaches_everywhere(args) {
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
                keys.iter().for_each(|&(at, _)| mask.add(self.keyspace.stripe_of(args.at(at))))
            }
            // The command will find its arguments wrong; nothing that it may touch is left out.
            None => mask = self.keyspace.all(),
        }
        mask
    }

    /// Takes the stripes of a command, and of those who wait for what it may bring.
    #[allow(clippy::too_many_arguments)]
    pub(super) fn hold_for<'k>(
        &'k self,
        worker: &Worker,
        db: usize,
        command: &CommandEntry,
        place: Option<Place>,
        args: &Args<'k>,
        options: KeyOptions,
        from_master: bool,
    ) -> Result<Keys<'k>, Unavailable> {
        let mut mask = match place {
            Some(place) => StripeMask::of(place.stripe),
            None => self.mask_of(command, args),
        };
        if command.spec.flags.contains(Flags::WALKS) && command.cost != Cost::Report {
            // A walk sleeps on a taken stripe, so it starts only after each one has been free.
            for stripe in self.keyspace.taken() {
                self.lock_stripes(worker, StripeMask::of(stripe), from_master)?;
            }
        }
        loop {
            let held = self.lock_stripes(worker, mask, from_master)?;
            let known = place.map(|place| (args.at(command.single_key), place.hash));
            if !command.spec.flags.contains(Flags::WRITE)
                || self.blocking.is_empty()
                || mask == self.keyspace.all()
            {
                return Ok(Keys::knowing(held, db, options, known));
            }
            let mut keys = Keys::knowing(held, db, options, known);
            let names: SmallVec<[&[u8]; 4]> = match keys_of(command.spec, args) {
                Some(list) => list.iter().map(|&(at, _)| args.at(at)).collect(),
                None => return Ok(keys),
            };
            let dbs = match command.spec.name {
                "move" | "copy" => 0..self.keyspace.databases(),
                _ => db..db + 1,
            };
            let wider = self.mask_with_waiters(&mut keys, dbs, &names);
            if mask.covers(wider) {
                return Ok(keys);
            }
            mask = wider;
        }
    }
}
