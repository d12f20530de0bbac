//! Turning the append-only file on and off, beginning its rewrites, and closing it before the end.

use super::covers::{self, Digest, Listed};
use super::default::may_be_anothers;
use super::{AofTask, Files, STALL, lock};
use crate::data::host::Tools;
use crate::data::snapshot::Job;
use crate::log::{NOTICE, WARNING};
use node::{AofState, Node, ShutdownHow};
use os::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::io;
use std::path::Path;
use std::sync::MutexGuard;
use std::sync::atomic::Ordering::Relaxed;
use stdx::Routine;

const REWRITE_FAILED: &str = "ERR Can't execute an AOF background rewriting. Please check the server logs for more information.";
const REWRITING: &str = "ERR Background append only file rewriting already in progress";

/// An AOF that nobody has asked for never keeps the server from stopping: the RDB is saved as if there were none.
pub fn is_implied(node: &Node) -> bool {
    node.base.settings().config.aof_choice == config::AofChoice::Implied
}

impl Tools {
    /// Has `rename` make `temp` the RDB, and lists it beside the AOF; see [`covers`].
    pub fn name_rdb(&self, temp: &Path, rename: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if self.supervisor.is_some() {
            return rename();
        }
        let (node, digest) = (&self.shared().node, Digest::of(temp)?);
        // A listed RDB with its own name would make that other server's AOF pass for this one's.
        if self.shares_dir.load(Relaxed) && !may_be_anothers(&node.base.settings().config) {
            // Without the line, the other server may refuse its next start, and says why.
            let _ = covers::write_other(
                &Files::new(&node.base.settings().config),
                Listed { digest, base_seq: 0 },
            );
        }
        let tell = |task: fn(Digest, Sender<()>) -> AofTask| {
            let (done, is_done) = channel();
            self.aof.task(task(digest, done));
            // `appendonly no` is also the way out when the AOF's disk hangs.
            while is_done.recv_timeout(STALL) == Err(RecvTimeoutError::Timeout)
                && node.storage.aof.state() != AofState::Off
            {}
        };
        tell(AofTask::ListNext);
        rename().inspect(|()| tell(AofTask::ListNamed))
    }

    /// BGREWRITEAOF: its reply, or its error.
    pub fn bgrewriteaof(&self, in_exec: bool) -> Result<&'static str, String> {
        let node = &self.shared().node;
        if self.aof.has_wanted_rewrite(node) {
            return Err(REWRITING.into());
        }
        if in_exec || node.storage.persistence.is_saving() || node.storage.aof.is_rewriting() {
            node.storage.aof.schedule_rewrite(true);
            return Ok("Background append only file rewriting scheduled");
        }
        // Source: redis 7.0 `aof.c:rewriteAppendOnlyFileBackground`.
        let files = Files::new(&node.base.settings().config);
        let tried = match node.storage.aof.state() {
            AofState::Off => files.make_dir(),
            _ => files.try_new_part(),
        };
        node.storage.aof.note_manual_rewrite(tried.is_ok());
        tried.map_err(|why| {
            crate::log::write(WARNING, &why);
            REWRITE_FAILED
        })?;
        match self.start_rewrite() {
            true => Ok("Background append only file rewriting started"),
            false => Err(REWRITING.into()),
        }
    }

    /// Starts a rewrite of the append-only file. False if one runs: the end of that one would pass for the end of both.
    pub fn start_rewrite(&self) -> bool {
        self.start_rewrite_holding(&lock(&self.aof.switch))
    }

    fn start_rewrite_holding(&self, _switch: &MutexGuard<'_, Option<bool>>) -> bool {
        let node = &self.shared().node;
        let aof = &node.storage.aof;
        if !aof.begin_rewrite(node.base.now().unix()) {
            return false;
        }
        crate::log::routine(
            NOTICE,
            Routine::AtStart,
            "Background append only file rewriting started",
        );
        if aof.state() == AofState::Off {
            node.storage.persistence.due_rewrite().set();
        }
        self.snapshot(Job::Rewrite(self.aof.begin_generation()));
        true
    }

    /// `appendonly yes` or `no` at run time. The first base is written in the background.
    pub fn set_appendonly(&self, on: bool) -> Result<(), String> {
        if !on {
            *lock(&self.aof.switch) = Some(false);
            // The wait has a limit: this is also the way out when the disk hangs.
            let _ = self.stop_aof().recv_timeout(STALL);
            return Ok(());
        }
        self.aof.ask(AofTask::Start).map_err(|why| {
            crate::log::write(WARNING, &why);
            // The settings stay, also where this was to take `appendonly no` back.
            *lock(&self.aof.switch) = None;
            "Unable to turn on AOF. Check server logs.".to_string()
        })?;
        let mut switch = lock(&self.aof.switch);
        *switch = Some(true);
        self.await_first_base(&switch);
        Ok(())
    }

    fn await_first_base(&self, switch: &MutexGuard<'_, Option<bool>>) {
        let node = &self.shared().node;
        // A rewrite that runs has not cut the log: nothing could follow its base.
        self.aof.call_off();
        node.set_aof_state(AofState::WaitRewrite);
        if node.storage.persistence.is_saving() || !self.start_rewrite_holding(switch) {
            node.storage.aof.schedule_rewrite(true);
            crate::log::write(
                NOTICE,
                "AOF was enabled but there is already another background operation. An AOF background was scheduled to start when possible.",
            );
        }
    }

    /// `appendonly no`, or a full synchronization that replaces everything. The file gets no later write. What is returned
    /// tells when it has all earlier ones.
    pub fn stop_aof(&self) -> Receiver<()> {
        self.stop_aof_holding(&lock(&self.aof.switch))
    }

    /// Gives up the present files, and begins an AOF from memory. False if there was no complete one.
    pub(super) fn renew_aof(&self) -> bool {
        let (node, switch) = (&self.shared().node, lock(&self.aof.switch));
        if node.storage.aof.state() != AofState::On {
            return false;
        }
        // Earlier rewrites may have failed for the space that these files took.
        node.storage.aof.note_manual_rewrite(true);
        lock(&self.aof.syncing).is_lost = true;
        self.stop_aof_holding(&switch);
        self.await_first_base(&switch);
        true
    }

    /// For the shutdown of a machine: checks the files, and waits while a lost AOF is being written again.
    pub fn complete_aof(&self, is_wanted: impl Fn() -> bool) {
        let node = &self.shared().node;
        if self.supervisor.is_none() || node.storage.aof.state() == AofState::Off {
            return;
        }
        let (done, is_done) = channel();
        self.aof.task(AofTask::Check(done));
        let _ = is_done.recv_timeout(STALL);
        while self.aof.is_lost(node)
            && node.storage.aof.expects_base()
            && !node.scripts.is_busy()
            && is_wanted()
        {
            os::thread::sleep(std::time::Duration::from_millis(10));
        }
    }

    fn stop_aof_holding(&self, _switch: &MutexGuard<'_, Option<bool>>) -> Receiver<()> {
        let node = &self.shared().node;
        self.aof.turn_off(node);
        node.storage.aof.schedule_rewrite(false);
        let (done, is_done) = channel();
        self.aof.task(AofTask::Stop(done));
        is_done
    }

    /// After a full synchronization: a file of the new data, begun by a rewrite, if `appendonly` says so and there is none.
    pub fn restart_aof(&self) {
        let node = &self.shared().node;
        let switch = lock(&self.aof.switch);
        let is_wanted = switch.unwrap_or_else(|| node.base.settings().config.appendonly);
        if !is_wanted || node.storage.aof.state() != AofState::Off {
            return;
        }
        // The stream does not wait for the disk. If the folder can't be made, the rewrite says so, and is tried again.
        self.await_first_base(&switch);
        drop(switch);
        node.storage.set_file_gate();
    }

    /// Whether the process must not end, since its append-only file has no base yet.
    pub fn awaits_first_aof(&self, how: ShutdownHow) -> bool {
        let node = &self.shared().node;
        // A script that takes too long holds up the first file, too: only NOSAVE gets here then, and is the last way to
        // end the process in order.
        node.storage.aof.state() == AofState::WaitRewrite
            && !how.force
            && !node.scripts.is_busy()
            && !is_implied(node)
    }

    /// Brings the append-only file to disk before the end.
    pub fn finish_aof(&self, how: ShutdownHow) -> Result<(), String> {
        let node = &self.shared().node;
        let awaits = self.awaits_first_aof(how);
        match node.storage.aof.state() {
            AofState::Off => return Ok(()),
            AofState::WaitRewrite if awaits => {
                crate::log::write(WARNING, "Writing initial AOF, can't exit");
                return Err("ERR Errors trying to SHUTDOWN. Check logs.".into());
            }
            AofState::WaitRewrite => {
                crate::log::write(WARNING, "Writing initial AOF. Exit anyway.");
            }
            AofState::On if node.storage.aof.is_rewriting() => {
                crate::log::write(WARNING, "Canceling the AOF rewrite in progress.");
            }
            AofState::On => {}
        }
        crate::log::write(NOTICE, "Calling fsync() on the AOF file.");
        if let Err(why) = self.aof.sync_and_wait() {
            crate::log::write(WARNING, &format!("Fail to fsync the AOF file: {why}."));
            if !how.force && !is_implied(node) {
                return Err("ERR Errors trying to SHUTDOWN. Check logs.".into());
            }
        }
        Ok(())
    }
}
