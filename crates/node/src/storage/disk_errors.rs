//! The errors with which a node refuses writes while its disk fails.

use crate::storage::Storage;
use commands::CommandError;
use stdx::MonoMs;

/// Who wants to write: Redis refuses each in other words.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    Command,
    /// One with flags, which is refused before it starts.
    Script,
}

impl Storage {
    /// Whether a failover may still end this master's disk fault, so that routers should hold their requests.
    #[cold]
    pub(crate) fn expects_successor(&self, now: MonoMs) -> bool {
        use std::sync::atomic::Ordering::Relaxed;
        const FAILOVER_MS: u64 = 15_000;
        let now = now.0;
        let since =
            self.aof.fault_met_at.compare_exchange(0, now, Relaxed, Relaxed).err().unwrap_or(now);
        self.base.ha.in_sync().awaits_members() && now < since + FAILOVER_MS
    }

    /// The error for a write, if the disk fails or this master has come back without its data.
    #[inline]
    pub(crate) fn refuse_for_disk(
        &self,
        config: &config::Config,
        writer: Writer,
    ) -> Option<CommandError> {
        // Every reason in `disk_error` needs its quick test here.
        let may_fail = self.persistence.bgsave_failed()
            || self.aof.has_error()
            || self.base.ha.role().writes() != role::Writes::Serve;
        if may_fail { self.disk_error(config, writer) } else { None }
    }

    /// Source: redis 7.0 `server.c:writeCommandsDeniedByDiskError`, `script.c:scriptPrepareForRun`.
    #[cold]
    fn disk_error(&self, config: &config::Config, writer: Writer) -> Option<CommandError> {
        const UNABLE: &str = "but it's currently unable to persist to disk.";
        const BLOCKED: &str =
            "Writable scripts are blocked. Use 'no-writes' flag for read only scripts.";
        const DISABLED: &str = "Commands that may modify the data set are disabled, because this instance is configured to \
            report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the \
            Redis logs for details about the RDB error.";
        if config.stop_writes_on_bgsave_error
            && !config.save.is_empty()
            && self.persistence.bgsave_failed()
        {
            let then = if writer == Writer::Script { BLOCKED } else { DISABLED };
            let text =
                format!("MISCONF Redis is configured to save RDB snapshots, {UNABLE} {then}");
            return Some(CommandError::owned(text));
        }
        if let Some(refusal) = self.base.ha.role().refuse_as_empty(config) {
            return Some(CommandError::owned(refusal));
        }
        let reason = self.aof.error()?;
        Some(CommandError::owned(match writer {
            Writer::Command => format!("MISCONF Errors writing to the AOF file: {reason}"),
            Writer::Script => format!(
                "MISCONF Redis is configured to persist data to AOF, {UNABLE} {BLOCKED} AOF error: {reason}"
            ),
        }))
    }
}
