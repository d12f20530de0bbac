//! Scripts and functions that run beside others, on the stripes of their declared keys.
//!
//! What if such a run needs a stripe that is held by somebody else? It must not wait for it while it
//! holds some, for two could wait for each other.
//!
//! - Most scripts come to nothing then: everything is taken back, the script is ended in a way that it
//!   cannot hold up, and starts again under all stripes. Nobody must notice the first run.
//! - One run at a time has the *right to wait*: others who wait with stripes in hand let them go. It never
//!   comes to nothing. So a script needs the right before it does what cannot be taken back
//!   ([`ScriptHost::settle`]); if somebody has it, the script starts again, with the right from the start.
//!   Functions have it always: their libraries may keep values between calls.
//!
//! A script that was once seen to go beyond its declared keys takes all stripes from the start
//! (`Script::beyond`), one that changed a big value starts with the right (`Script::heavy`); other reasons
//! depend on the moment and are not held against it.

use super::host::{ScriptHost, look_at_clock};
use crate::base::stats::{Counts, bump, error_code, lower};
use crate::exec::registry::{CommandRef, Run};
use crate::exec::{Timing, is_slow};
use crate::{Now, lock};
use commands::{Flags, KeyFlags, keys_of};
use resp::{Args, OwnedArgs};
use smallvec::SmallVec;
use std::sync::atomic::Ordering::Relaxed;

/// With what a script starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ScriptStart {
    /// The stripes of its declared keys.
    #[default]
    Declared,
    /// The same, and the right to wait for the others.
    Right,
    /// All stripes.
    All,
}

/// Different errors, and lines for the log, of one run that may have to be forgotten.
const NOTES_MAX: usize = 64;

/// What a run that may come to nothing has left outside of the keys.
pub(super) struct Shared {
    /// The worker's count of changes at the start.
    dirty: u64,
    /// Commands that were counted, by index.
    calls: SmallVec<[(usize, Counts); 4]>,
    /// Errors that were counted, by their code.
    errors: Vec<(String, u64)>,
    /// Lines that the log does not have yet.
    lines: Vec<(u8, String)>,
    /// Commands that SLOWLOG does not have yet, how long they took, and when they ended.
    slow: Vec<(CommandRef, OwnedArgs, u64, Now)>,
}

impl Shared {
    pub(super) fn new(worker: &crate::Worker) -> Shared {
        Shared {
            dirty: worker.stats.dirty.load(Relaxed),
            calls: SmallVec::new(),
            errors: Vec::new(),
            lines: Vec::new(),
            slow: Vec::new(),
        }
    }
}

impl ScriptHost<'_, '_> {
    /// True if it holds all stripes.
    #[inline]
    pub(super) fn has_all(&mut self) -> bool {
        self.keys.held().mask().covers(self.node.keyspace.all())
    }

    /// From here on the run must not come to nothing: what comes next cannot be taken back. True if it may
    /// go on; else it was taken back, and has to start again.
    #[cold]
    pub(super) fn settle(&mut self) -> bool {
        let Some(shared) = self.shared.take() else { return !self.over };
        if self.keys.held().try_right() {
            self.keep_changes(shared);
            return true;
        }
        self.take_back(shared, ScriptStart::Right);
        false
    }

    /// Takes all stripes. If that needs waiting and there is no right to it, everything is taken back, and
    /// the script has to start again. True if it may go on.
    #[cold]
    fn take_rest(&mut self, goes_beyond: bool) -> bool {
        if self.over {
            return false;
        }
        if goes_beyond {
            self.note_beyond();
        }
        match self.shared.take() {
            Some(shared) if self.keys.held().try_rest() => self.keep_changes(shared),
            Some(shared) => self.take_back(shared, ScriptStart::All),
            None => {
                let (node, running, called) = (self.node, self.running, self.called);
                let threshold = self.threshold_us;
                let mut go_on = || look_at_clock(node, running, called, threshold);
                self.over = !self.keys.held().wait_rest(&mut go_on);
            }
        }
        !self.over
    }

    fn note_beyond(&self) {
        match self.script {
            Some(script) => script.beyond.store(true, Relaxed),
            None => {
                let name = self.called.0.to_ascii_lowercase().into_bytes();
                lock(&self.node.scripts.functions).beyond.insert(name);
            }
        }
    }

    /// The run has come to its end, or cannot come to nothing any more.
    pub(super) fn keep_changes(&mut self, shared: Shared) {
        self.keys.end_undo();
        for (level, line) in shared.lines {
            self.node.base.host.log(level, &line);
        }
        for (command, args, usec, now) in shared.slow {
            self.log_slow(command, &args.as_args(), usec, now);
        }
    }

    fn take_back(&mut self, shared: Shared, start: ScriptStart) {
        (self.over, self.again) = (true, true);
        self.worker.script_start = start;
        self.keys.take_back();
        let worker = &mut *self.worker;
        worker.record.clear();
        worker.ready.clear();
        worker.stats.dirty.store(shared.dirty, Relaxed);
        for (index, counts) in shared.calls {
            // The histogram keeps their times: a few among many.
            worker.stats.commands[index].take_back(counts);
            lower(&worker.stats.total_commands, counts.calls);
        }
        for (code, count) in shared.errors {
            self.node.base.stats.uncount_error(&code, count);
        }
        self.node.scripts.again.fetch_add(1, Relaxed);
    }

    /// Counts an error.
    pub(super) fn count_error(&mut self, text: &str) {
        self.node.base.stats.count_error(text);
        let Some(shared) = &mut self.shared else { return };
        let code = error_code(text);
        match shared.errors.iter_mut().find(|(known, _)| *known == code) {
            Some((_, count)) => *count += 1,
            None => shared.errors.push((code.to_string(), 1)),
        }
        if shared.errors.len() > NOTES_MAX {
            self.settle();
        }
    }

    /// Counts a command that may not run.
    #[cold]
    pub(super) fn count_rejected(&mut self, command: CommandRef) {
        self.count(command, Counts { rejected: 1, ..Counts::default() });
    }

    /// Counts a command that ran, and its time if it was timed.
    pub(super) fn count_call(
        &mut self,
        command: CommandRef,
        args: &Args<'_>,
        failed: bool,
        timing: Option<Timing>,
    ) {
        let mut counts = Counts { calls: 1, failed: u64::from(failed), ..Counts::default() };
        if let Some(Timing { start_us, stands_for }) = timing {
            let now_us = self.node.base.host.mono_us();
            let usec = now_us.saturating_sub(start_us);
            counts.usec = usec * stands_for;
            let config = &self.worker.settings.config;
            if config.latency_tracking {
                let stat = &self.worker.stats.commands[command.index];
                stat.histogram.record_many(usec, stands_for);
            }
            if is_slow(config, command, usec) {
                self.note_slow(command, args, usec, now_us);
            }
        }
        self.count(command, counts);
    }

    #[inline]
    fn count(&mut self, command: CommandRef, counts: Counts) {
        bump(&self.worker.stats.total_commands, counts.calls);
        self.worker.stats.commands[command.index].add(counts);
        let Some(shared) = &mut self.shared else { return };
        match shared.calls.iter_mut().find(|(known, _)| *known == command.index) {
            Some((_, sum)) => sum.add(counts),
            None => shared.calls.push((command.index, counts)),
        }
    }

    /// A slow command goes into SLOWLOG as soon as the run cannot come to nothing any more.
    #[cold]
    fn note_slow(&mut self, command: CommandRef, args: &Args<'_>, usec: u64, now_us: u64) {
        let now = self.worker.now.moved_to(now_us);
        let Some(shared) = &mut self.shared else { return self.log_slow(command, args, usec, now) };
        shared.slow.push((command, args.to_owned_args(), usec, now));
        if shared.slow.len() > NOTES_MAX {
            self.settle();
        }
    }

    /// Source: redis 7.0 `networking.c:getClientPeerId`: what scripts run as has no address.
    fn log_slow(&self, command: CommandRef, args: &Args<'_>, usec: u64, now: Now) {
        let config = &self.worker.settings.config;
        self.node.log_slow(config, command, args, (usec, now));
    }

    /// A line for the log, which waits as long as the run may come to nothing.
    pub(super) fn log_line(&mut self, level: u8, line: String) {
        let Some(shared) = &mut self.shared else {
            if !self.over {
                self.node.base.host.log(level, &line);
            }
            return;
        };
        shared.lines.push((level, line));
        if shared.lines.len() > NOTES_MAX {
            self.settle();
        }
    }

    /// Has the stripes that a command needs, and keeps what it may change; `shown` if somebody sees
    /// every command. False if the run is over.
    pub(super) fn prepare_call(
        &mut self,
        command: CommandRef,
        args: &Args<'_>,
        shown: bool,
    ) -> bool {
        let spec = command.spec;
        if shown && !self.settle() {
            return false;
        }
        let held = self.keys.held().mask();
        let within = match command.run {
            // The node's own commands reach for whatever they want.
            Run::Node(_) => matches!(spec.name, "ping" | "echo" | "select" | "time"),
            // These two change keys of other databases too.
            Run::Data(_) => {
                !spec.keys.is_empty()
                    && !matches!(spec.name, "move" | "copy")
                    && held.covers(self.node.mask_of(command, args))
            }
        };
        if !within {
            return self.take_rest(true);
        }
        if !spec.flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE) {
            return true;
        }
        let Some(list) = keys_of(spec, args) else { return self.take_rest(true) };
        self.keys.db = self.session.db;
        if spec.flags.contains(Flags::WRITE) && !self.node.blocking.is_empty() {
            let names: SmallVec<[&[u8]; 4]> = list.iter().map(|&(at, _)| args.at(at)).collect();
            let db = self.session.db;
            let wider = self.node.blocking.mask_with_waiters(self.keys, db..db + 1, &names);
            if !held.covers(wider) {
                return self.take_rest(false);
            }
        }
        if self.shared.is_none() {
            return true;
        }
        for &(at, flags) in &list {
            // XREADGROUP says of its keys that it only reads them, and changes their groups.
            let only_read = flags.contains(KeyFlags::RO) && spec.name != "xreadgroup";
            if !only_read && !self.keys.keep(args.at(at)) {
                if let Some(script) = self.script {
                    script.heavy.store(true, Relaxed);
                }
                return self.settle();
            }
        }
        true
    }
}
