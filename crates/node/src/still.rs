//! A master that has stood still (`docker pause`, a machine that was suspended) may have been replaced
//! meanwhile, and does not know it. What clients had asked of it waits in its sockets: acknowledged
//! now, it would be lost when the sentinels make this node a replica. So writes wait until they have
//! had the time to do that. The same holds for a master that is started again.
//!
//! The threads watch each other: whoever is at work leaves the time here, so only a process that stood
//! still as a whole finds a gap.

use crate::command::pubsub::HELLO_CHANNEL;
use crate::{Node, Now, PauseFor};
use resp::Args;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use stdx::UnixMs;

/// How often the time is left.
const PERIOD_MS: u64 = 100;
/// Who was away for less has hardly been replaced; a machine without enough cores gets so far, too.
const STILL_MS: u64 = 1500;
/// How long writes wait.
const DOUBT_MS: i64 = 2000;
/// The same while a sentinel says that there is a successor. It may never get so far as to name it.
const LONGEST_DOUBT_MS: i64 = 10_000;
/// How it says that: the message of a PING (`warn_old_master` in the crate `sentinel`).
pub(crate) const REPLACED: &[u8] = b"__sentinel__:replaced";

impl Node {
    /// Every thread says this before it takes up new work.
    #[inline]
    pub fn note_awake(&self, now: Now) {
        let before = self.role.awake_at.load(Acquire);
        let away = now.mono().0.saturating_sub(before);
        if away >= PERIOD_MS {
            self.was_away(now, if before == 0 { 0 } else { away });
        }
    }

    fn was_away(&self, now: Now, away: u64) {
        let watched = self.role.sentinel_seen.load(Relaxed) && !self.is_replica();
        if away > STILL_MS && watched {
            // Without the stripe locks: every other thread comes here first, too. A command that was in
            // the middle of its work goes on.
            self.doubt_role(now, &format!("This process has stood still for {away} ms."));
        }
        self.role.awake_at.store(now.mono().0, Release);
    }

    /// Whether a command waits for [`PauseFor::Doubt`]; `None` if it goes by whether it is a write, as in any pause.
    #[cold]
    pub(crate) fn doubt_holds(
        &self,
        now: UnixMs,
        client: u64,
        command: &str,
        args: &Args<'_>,
    ) -> Option<bool> {
        let holds = match command {
            // A sentinel's order to follow comes behind its hello.
            "publish" if args.at(1) == HELLO_CHANNEL => false,
            // One that has said that it keeps its data is found by the sentinels only once it is attached.
            "psync" if self.role.guard.rival() != Some(client) && self.would_undo(args) => true,
            _ => return None,
        };
        self.pauses.is_only(PauseFor::Doubt, now).then_some(holds)
    }

    /// True if a replica that asks so has data which this master lacks.
    pub(crate) fn lacks_data_of(&self, psync: &Args<'_>) -> bool {
        psync.get(2).and_then(stdx::parse_u64).is_some_and(|next| {
            !self.log.ids().include(self.log.offset(), psync.at(1), next.saturating_sub(1))
        })
    }

    /// True if it would give them up, too. (It refuses an empty data set.)
    fn would_undo(&self, psync: &Args<'_>) -> bool {
        self.lacks_data_of(psync) && self.keyspace.key_count() > 0
    }

    /// Holds writes for two seconds, and says why.
    pub fn doubt_role(&self, now: Now, why: &str) {
        self.pause(PauseFor::Doubt, now.unix(), now.unix().0 + DOUBT_MS, true);
        let told = "Writes wait until the sentinels have had time to name another master.";
        self.host.log(3, &format!("{why} {told}"));
    }

    /// A sentinel has said [`REPLACED`]: writes that wait go on waiting.
    pub(crate) fn prolong_doubt(&self, now: UnixMs) {
        self.pauses.prolong(PauseFor::Doubt, now, DOUBT_MS, LONGEST_DOUBT_MS);
    }
}
