//! SHUTDOWN: replicas get what they lack, then the process ends; or it does not, and says why.
//!
//! The program's thread walks through it ([`crate::ControlHost::shutdown`]); here is what it
//! asks of the node, and what SHUTDOWN ABORT changes under its feet. No worker waits meanwhile: who
//! said SHUTDOWN is a blocked connection like any other.
//!
//! Source: redis 7.0 `server.c:prepareForShutdown`, `finishShutdown`, `abortShutdown`.

use crate::exec::block::{EndWait, WaitFor};
use crate::{Node, PauseFor};
use replication::MasterInput;
use stdx::MonoMs;

impl Node {
    /// Every replica has acknowledged everything.
    pub fn replicas_have_all(&self, now: MonoMs) -> bool {
        self.ha.repl().master().laggards(now).lagging == 0
    }

    /// Holds writes back, so that the log's end stands still. True if replicas lack some of it then and
    /// `may_wait`; only then they are asked to acknowledge it, for the question lengthens the log. Called
    /// without locks. A script that takes too long is not waited for, and may write on; nobody else does.
    pub fn hold_writes_for_shutdown(&self, number: u64, may_wait: bool) -> bool {
        let _held = self.keyspace.hold_unless(self.keyspace.all(), &|| self.scripts.is_busy());
        // An abort that came while the stripes were waited for has ended no pause.
        let Some(_no_abort) = self.base.shutdown.unless_aborted(number) else { return false };
        let now = self.base.host.now();
        let waits = may_wait && !self.replicas_have_all(now.mono());
        if waits {
            self.ha().master_input(now.mono(), MasterInput::RequestAcks, None);
        }
        self.ha.repl().master().hold_pings(true);
        self.ha().pause(PauseFor::Shutdown, now.unix(), i64::MAX, true);
        self.storage.wake_streams(usize::MAX);
        waits
    }

    /// Ends a shutdown that failed: who asked for it is told, writes go on. Nothing if it was aborted: another
    /// one may have begun since.
    pub fn cancel_shutdown(&self, number: u64) {
        self.end_shutdown(Some(number));
    }

    fn end_shutdown(&self, number: Option<u64>) -> bool {
        // The pause and the waiters that end here must not be those of the next one.
        let Some(_none_begins) = self.base.shutdown.end(number) else { return false };
        self.ha.repl().master().hold_pings(false);
        for blocked in self.blocking.all() {
            if matches!(blocked.what, WaitFor::Shutdown) {
                self.blocking.end_wait(&blocked, EndWait::Shutdown);
            }
        }
        self.ha().unpause(PauseFor::Shutdown);
        true
    }

    /// SHUTDOWN ABORT. False if there is nothing to abort.
    pub fn abort_shutdown(&self) -> bool {
        let aborted = self.end_shutdown(None);
        if aborted {
            self.base.host.log(2, "Shutdown manually aborted.");
        }
        aborted
    }
}
