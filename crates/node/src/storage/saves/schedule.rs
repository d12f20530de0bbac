//! When to save and when to rewrite the AOF. The server's cron asks, and starts what is due.
//!
//! Source: redis 7.0 `server.c:serverCron`, `aof.c:aofRewriteLimited`, `db.c:flushAllDataAndResetRDB`.

use crate::storage::Storage;
use crate::storage::aof::AofState;
use std::sync::atomic::Ordering::Relaxed;
use stdx::MonoMs;

const NOTICE: u8 = 2;
const WARNING: u8 = 3;
/// Delay before a failed save is retried, or a failed rewrite without which writes stay refused.
const RETRY_SECS: u64 = 5;
/// Consecutive failed rewrites after which the back-off begins.
const REWRITE_FAILURES: u64 = 3;
const BACKOFF_MINUTES_MAX: u64 = 60;

/// Retry state of automatic saves and rewrites.
#[derive(Debug, Default)]
pub struct Schedule {
    /// The last FLUSHALL for which a save was tried, and when.
    flush_tried: Option<(u64, MonoMs)>,
    backoff_minutes: u64,
    backoff_since: Option<MonoMs>,
}

fn is_busy(storage: &Storage) -> bool {
    storage.persistence.is_saving() || storage.persistence.is_loading()
}

/// Whether an AOF must be rewritten now so that the result still fits. `base` is its size after the last rewrite.
///
/// The new base takes at most about `size`, if all growth is new data. As much as the growth is left for writes during the rewrite.
/// So this comes before the usual doubling only on a disk of less than five times the data.
fn is_short_of_space(size: u64, base: u64, free: u64) -> bool {
    const GROWTH_MIN: u64 = 256 << 10;
    let growth = size.saturating_sub(base);
    (1..=size + growth).contains(&free) && growth >= (base / 20).max(GROWTH_MIN)
}

impl Schedule {
    /// Whether to save now because FLUSHALL could not do so itself.
    pub fn flush_save_is_due(&mut self, storage: &Storage) -> bool {
        if !storage.persistence.has_unsaved_flush() || is_busy(storage) {
            return false;
        }
        let (owed, now) =
            (storage.persistence.flushes_owed.load(Relaxed), storage.base.host.now().mono());
        let due = self
            .flush_tried
            .is_none_or(|(flush, at)| flush != owed || now.since(at) >= RETRY_SECS * 1000);
        if due {
            self.flush_tried = Some((owed, now));
        }
        due
    }

    /// Whether to start a background save: one is scheduled, or a save point is reached.
    pub fn bgsave_is_due(&self, storage: &Storage) -> bool {
        if is_busy(storage) || storage.aof.is_rewriting() {
            return false;
        }
        let (saves, now) = (storage.persistence.saves(), storage.base.host.now().unix().secs());
        // After the clock was set back, a time in the future must not postpone saves: a failed one stops all writes.
        let secs_since = |then: i64| if then > now { i64::MAX } else { now - then };
        if storage.persistence.bgsave_failed()
            && secs_since(saves.bgsave_started) <= RETRY_SECS as i64
        {
            return false;
        }
        let (dirty, age, settings) =
            (storage.dirty_since_save(), secs_since(saves.last_save), storage.base.settings.load());
        let reached = settings
            .config
            .save
            .iter()
            .find(|point| dirty >= point.changes && age > point.secs as i64);
        let Some(point) = reached else { return saves.scheduled };
        let text = format!("{} changes in {} seconds. Saving...", point.changes, point.secs);
        storage.base.host.log(NOTICE, &text);
        true
    }

    /// Whether to start a rewrite: one is scheduled, the AOF has no base, or it has grown enough.
    pub fn rewrite_is_due(&mut self, storage: &Storage) -> bool {
        let (history, rewriting) = storage.aof.history();
        if rewriting || is_busy(storage) {
            return false;
        }
        let (state, failures) = (storage.aof.state(), history.consecutive_failures);
        if history.scheduled || state == AofState::WaitRewrite {
            return !self.backs_off(storage, failures);
        }
        let config = &storage.base.settings.load().config;
        let (size, base) = storage.aof.sizes();
        let growth = (u128::from(size) * 100 / u128::from(base.max(1))).saturating_sub(100);
        if let Some(free) =
            storage.aof.free_space().filter(|free| is_short_of_space(size, base, *free))
            && state == AofState::On
            && config.auto_aof_rewrite_percentage > 0
        {
            let due = !self.backs_off(storage, failures);
            if due {
                storage.base.host.log(
                    NOTICE,
                    &format!(
                        "Starting automatic rewriting of AOF with {} MB of free disk space",
                        free >> 20
                    ),
                );
            }
            return due;
        }
        let due = state == AofState::On
            && size > config.auto_aof_rewrite_min_size
            && (1..=growth).contains(&config.auto_aof_rewrite_percentage.into())
            && !self.backs_off(storage, failures);
        if due {
            storage
                .base
                .host
                .log(NOTICE, &format!("Starting automatic rewriting of AOF on {growth}% growth"));
        }
        due
    }

    fn backs_off(&mut self, storage: &Storage, failures: u64) -> bool {
        if failures < REWRITE_FAILURES {
            (self.backoff_minutes, self.backoff_since) = (0, None);
            return false;
        }
        // A machine without an AOF is degraded, and one that has been given space must use it before it is gone.
        let cannot_wait =
            |free| storage.aof.state() == AofState::WaitRewrite || free > storage.aof.sizes().0;
        let urgent =
            storage.aof.error().is_some() || storage.aof.free_space().is_some_and(cannot_wait);
        let now = storage.base.host.now().mono();
        if self.backoff_since.is_some() {
            let secs = if urgent { RETRY_SECS } else { self.backoff_minutes * 60 };
            return self.backoff_since.take_if(|since| now.since(*since) >= secs * 1000).is_none();
        }
        self.backoff_since = Some(now);
        if !urgent {
            self.backoff_minutes = (self.backoff_minutes * 2).clamp(1, BACKOFF_MINUTES_MAX);
            let text = format!(
                "Background AOF rewrite has repeatedly failed and triggered the limit, will retry in {} minutes",
                self.backoff_minutes
            );
            storage.base.host.log(WARNING, &text);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{lock, stats::bump, testkit};
    use std::sync::{Arc, Mutex};

    fn storage() -> (Arc<Storage>, Arc<Mutex<testkit::Notes>>) {
        let save = |config: &mut config::Config| {
            *config = config.prepare_set(&[b"save", b"10 1"], Default::default()).unwrap().config;
        };
        let (base, notes) = testkit::base(save);
        (Storage::new(&base, None), notes)
    }

    /// Simulated seconds until `is_due` holds.
    fn delay(notes: &Mutex<testkit::Notes>, mut is_due: impl FnMut() -> bool) -> Option<u64> {
        (0..4000).find(|_| {
            is_due() || {
                lock(notes).advance(1000);
                false
            }
        })
    }

    #[test]
    fn a_rewrite_begins_while_it_fits_even_if_all_growth_is_new_data() {
        const BASE: u64 = 100 << 20;
        for (tenths, percent) in [(23, 110), (28, 127), (40, 167), (50, 200)] {
            let disk = BASE * tenths / 10;
            let size = (BASE..disk)
                .step_by(1 << 20)
                .find(|size| is_short_of_space(*size, BASE, disk - size))
                .unwrap();
            assert_eq!((size >> 20, disk - size > size), (percent, true));
        }
        assert!(
            !is_short_of_space(BASE + 1000, BASE, 1),
            "an idle AOF is not rewritten again and again"
        );
    }

    #[test]
    fn save_points_and_their_retries() {
        let ((storage, notes), schedule) = (storage(), Schedule::default());
        bump(&storage.base.stats.workers[0].dirty, 1);
        for secs in [11, 6] {
            assert_eq!(delay(&notes, || schedule.bgsave_is_due(&storage)), Some(secs));
            let (state, now) = (&storage.persistence, storage.base.now().unix());
            assert!(state.begin_bgsave(now) && !schedule.bgsave_is_due(&storage));
            state.end_bgsave(now, 0, Some(false));
        }
        storage.mark_clean();
        assert_eq!(delay(&notes, || schedule.bgsave_is_due(&storage)), None);
    }

    #[test]
    fn a_flush_is_retried_until_a_later_save_succeeds() {
        let ((storage, notes), mut schedule) = (storage(), Schedule::default());
        let earlier = storage.persistence.save_start();
        storage.persistence.note_flush(true);
        let later = storage.persistence.save_start();
        for (start, secs) in [(earlier, Some(0)), (earlier, Some(5)), (later, None)] {
            storage.persistence.note_saved(start, 0, storage.base.now().unix());
            assert_eq!(delay(&notes, || schedule.flush_save_is_due(&storage)), secs);
        }
    }

    #[test]
    fn failing_rewrites_back_off_unless_writes_depend_on_them() {
        let ((storage, notes), mut schedule) = (storage(), Schedule::default());
        storage.switch_aof(AofState::On);
        storage.aof.set_sizes(199 << 20, 100 << 20);
        assert!(!schedule.rewrite_is_due(&storage));
        storage.aof.grow(1 << 20);
        for minutes in [0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60] {
            assert_eq!(delay(&notes, || schedule.rewrite_is_due(&storage)), Some(minutes * 60));
            storage.aof.end_rewrite(storage.base.now().unix(), Some(false));
        }
        storage.set_aof_error(Some("Input/output error".into()));
        assert_eq!(delay(&notes, || schedule.rewrite_is_due(&storage)), Some(5));
    }
}
