//! Files that this machine cannot start from.
//!
//! They are set aside only while a master of its own group serves, which has every acknowledged write. The machine then rejoins as
//! it would without them: with a full sync, as a new node or as a new voter.

use crate::Options;
use crate::file::SENTINEL_DIR;
use group::wire::{Id, sentinel_id};
use os::mpsc::Sender;
use runtime::log;
use server::data::damage::{self, Damage};
use server::data::set_aside::SetAside;
use stdx::MonoMs;

/// How long a master is waited for, beyond `down-after-milliseconds`. This machine may have been the last one.
const WAIT_MS: u64 = 10_000;

const REMEDY: &str = "This machine repairs itself when it starts while its group has a master, and none answers. Start the other \
    machines, and then this one. If they wait for this one, run `redoubt group accept-loss` on one of them, which gives up the writes \
    that only this one has. To keep those, copy this directory, and then repair the AOF with `redoubt check-aof --fix`, or move the \
    damaged state file away.";

/// Damage that waits for a master.
pub struct Repair {
    damage: Vec<Damage>,
    until: MonoMs,
    /// Lets the data node go on loading.
    done: Option<Sender<()>>,
}

impl Repair {
    pub fn new(
        now: MonoMs,
        options: &Options,
        damage: Vec<Damage>,
        done: Option<Sender<()>>,
    ) -> Repair {
        for Damage { why, .. } in &damage {
            log::warning(&format!(
                "Looking for the group's master, to recover from this error: {why}"
            ));
        }
        Repair { damage, until: now + WAIT_MS + options.down_after_ms.unwrap_or(0), done }
    }

    /// Checks the files that the roles read before the data.
    pub fn of_state_files(now: MonoMs, options: &Options, id: Id) -> Option<Repair> {
        let (dir, id) = (options.dir(), sentinel_id(id));
        let mut damage = damage::in_state_files(&dir);
        damage.extend(server::sentinel::find_damage(&dir.join(SENTINEL_DIR), &id, &options.name));
        (!damage.is_empty()).then(|| Repair::new(now, options, damage, None))
    }

    /// Returns itself while it must wait. An error is why the machine must stop.
    pub fn step(self, now: MonoMs, has_master: bool) -> Result<Option<Repair>, String> {
        let causes: Vec<&str> = self.damage.iter().map(|it| it.why.trim_end_matches('.')).collect();
        let cause = causes.join(". ");
        if !has_master {
            return if now < self.until {
                Ok(Some(self))
            } else {
                Err(format!("{cause}. {REMEDY}"))
            };
        }
        let files: Vec<_> = self.damage.into_iter().flat_map(|it| it.files).collect();
        let dir = SetAside::open("").keep_damaged(&files).map_err(|error| {
            let why = os::sys::reason(&error);
            format!("{cause}. The damaged files cannot be set aside: {why}. Repair the disk, or move the directory away.")
        })?;
        log::warning(&format!(
            "The damaged files are now in {}. This machine rejoins without them.",
            dir.display()
        ));
        self.done.iter().for_each(|done| _ = done.send(()));
        Ok(None)
    }
}
