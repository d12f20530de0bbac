//! What each key costs in time and traffic, between HOTKEYS START and STOP.
//!
//! The figures are exact until [`KEYS_MAX`] keys have been used. Then the cheapest keys are forgotten, so a listed key may have cost
//! more than its figures say, but never less.

use crate::base::host::Host;
use crate::base::{Base, lock};
use cluster::SlotSet;
use hashbrown::HashTable;
use std::cmp::Reverse;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use structures::hash::hash_bytes;

const KEYS_MAX: usize = 8192;
/// The most expensive keys by each measure that a full table keeps.
const KEYS_KEPT: usize = KEYS_MAX / 8;
/// Longer names are cut, and those with the same beginning count as one key.
const NAME_BYTES_MAX: usize = 1024;

/// Execution time, and the bytes of requests and replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    pub usec: u64,
    pub bytes: u64,
}

impl Cost {
    fn add(&mut self, other: Cost) {
        self.usec += other.usec;
        self.bytes += other.bytes;
    }
}

/// The options of HOTKEYS START.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub by_cpu: bool,
    pub by_net: bool,
    /// Keys in each list.
    pub count: usize,
    pub seconds: Option<u64>,
    /// One command in so many counts for its keys.
    pub sample: u64,
    pub slots: Option<SlotSet>,
}

/// The clocks at the beginning or end of a measurement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Moment {
    pub unix_ms: i64,
    pub mono_ms: u64,
    /// The process's CPU seconds: system and user.
    pub cpu: (f64, f64),
}

/// One measurement, running or ended.
pub(crate) struct Measurement {
    pub options: Options,
    pub began: Moment,
    pub ended: Option<Moment>,
    /// Of all commands with keys.
    pub all: Cost,
    /// Of those in the selected slots.
    pub selected: Cost,
    /// Of those among them that were sampled.
    pub sampled: Cost,
    keys: HashTable<(Box<[u8]>, Cost)>,
}

impl Measurement {
    /// The most expensive keys by one measure, in order.
    pub fn top(&self, measure: fn(Cost) -> u64) -> Vec<(&[u8], u64)> {
        let mut keys: Vec<_> =
            self.keys.iter().map(|(key, cost)| (&key[..], measure(*cost))).collect();
        keys.sort_unstable_by_key(|&(key, cost)| (Reverse(cost), key));
        keys.truncate(self.options.count);
        keys
    }

    fn charge(&mut self, key: &[u8], cost: Cost) {
        let key = &key[..key.len().min(NAME_BYTES_MAX)];
        let hash = hash_bytes(key);
        if let Some((_, sum)) = self.keys.find_mut(hash, |(known, _)| **known == *key) {
            return sum.add(cost);
        }
        if self.keys.len() == KEYS_MAX {
            let bar = |measure: fn(&Cost) -> u64| {
                let mut costs: Vec<_> =
                    self.keys.iter().map(|(_, cost)| Reverse(measure(cost))).collect();
                costs.select_nth_unstable(KEYS_KEPT).1.0
            };
            let (usec, bytes) = (bar(|it| it.usec), bar(|it| it.bytes));
            self.keys.retain(|(_, cost)| cost.usec > usec || cost.bytes > bytes);
        }
        self.keys.insert_unique(hash, (key.into(), cost), |(key, _)| hash_bytes(key));
    }
}

/// A node's measurement. Its lock is a leaf.
#[derive(Default)]
pub struct HotKeys {
    is_running: AtomicBool,
    measurement: Mutex<Option<Measurement>>,
}

impl HotKeys {
    /// Whether commands are being measured.
    #[inline]
    pub fn is_running(&self) -> bool {
        self.is_running.load(Relaxed)
    }

    /// The last measurement, after ending it if its time is up.
    pub(crate) fn at(&self, now: Moment) -> MutexGuard<'_, Option<Measurement>> {
        let mut guard = lock(&self.measurement);
        if let Some(it @ Measurement { ended: None, .. }) = &mut *guard
            && it
                .options
                .seconds
                .is_some_and(|seconds| now.mono_ms >= it.began.mono_ms + seconds * 1000)
        {
            it.ended = Some(now);
            self.is_running.store(false, Relaxed);
        }
        guard
    }

    /// Replaces an ended measurement. False if one is running.
    pub(crate) fn start(&self, options: Options, now: Moment) -> bool {
        let mut guard = self.at(now);
        let was_running = self.is_running.swap(true, Relaxed);
        if !was_running {
            let [all, selected, sampled] = [Cost::default(); 3];
            let keys = HashTable::new();
            *guard = Some(Measurement {
                options,
                began: now,
                ended: None,
                all,
                selected,
                sampled,
                keys,
            });
        }
        !was_running
    }

    /// False if none is running.
    pub(crate) fn stop(&self, now: Moment) -> bool {
        let mut guard = self.at(now);
        guard.iter_mut().for_each(|it| _ = it.ended.get_or_insert(now));
        self.is_running.swap(false, Relaxed)
    }

    /// Frees the results. False if the measurement is running.
    pub(crate) fn reset(&self, now: Moment) -> bool {
        let mut guard = self.at(now);
        guard.take_if(|it| it.ended.is_some());
        guard.is_none()
    }

    /// Divides a command's cost evenly among its keys. `draw` is a random number.
    pub(crate) fn note(&self, keys: &[&[u8]], cost: Cost, draw: u64) {
        let Some(first) = keys.first() else { return };
        let mut guard = lock(&self.measurement);
        let Some(it @ Measurement { ended: None, .. }) = &mut *guard else { return };
        it.all.add(cost);
        if it
            .options
            .slots
            .as_ref()
            .is_some_and(|slots| !slots.contains(keyspace::key_hash_slot(first)))
        {
            return;
        }
        it.selected.add(cost);
        if draw.is_multiple_of(it.options.sample) {
            it.sampled.add(cost);
            let count = keys.len() as u64;
            keys.iter().for_each(|key| {
                it.charge(key, Cost { usec: cost.usec / count, bytes: cost.bytes / count })
            });
        }
    }
}

impl Base {
    /// Ends a measurement of HOTKEYS whose time is up.
    pub fn check_hot_keys(&self) {
        if self.hot_keys.is_running() {
            drop(self.hot_keys.at(moment(&*self.host)));
        }
    }
}

/// The clocks now.
pub(crate) fn moment(host: &dyn Host) -> Moment {
    let now = host.now();
    Moment { unix_ms: now.unix().0, mono_ms: now.mono().0, cpu: host.cpu_seconds(false) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> Options {
        Options { by_cpu: true, by_net: true, count: 2, seconds: None, sample: 1, slots: None }
    }

    fn at(mono_ms: u64) -> Moment {
        Moment { mono_ms, ..Moment::default() }
    }

    #[test]
    fn a_rare_key_stands_out_among_many_and_the_table_stays_bounded() {
        let hot = HotKeys::default();
        assert!(hot.start(options(), at(0)));
        for number in 0..100_000 {
            hot.note(&[number.to_string().as_bytes()], Cost { usec: 1, bytes: 30 }, 0);
            if number % 1000 == 0 {
                hot.note(&[b"often"], Cost { usec: 1, bytes: 30 }, 0);
            }
            if number == 50 {
                hot.note(&[b"large"], Cost { usec: 1, bytes: 1 << 20 }, 0);
            }
        }
        let guard = hot.at(at(1));
        let measured = guard.as_ref().unwrap();
        assert_eq!(measured.top(|it| it.usec)[0], (&b"often"[..], 100));
        assert_eq!(measured.top(|it| it.bytes), [(&b"large"[..], 1 << 20), (&b"often"[..], 3000)]);
        assert!(measured.keys.len() <= KEYS_MAX);
    }

    #[test]
    fn slots_and_sampling_narrow_what_counts_for_keys() {
        let hot = HotKeys::default();
        let slots = Some(SlotSet::from_iter([keyspace::key_hash_slot(b"a")]));
        hot.start(Options { sample: 2, slots, ..options() }, at(0));
        let cost = Cost { usec: 4, bytes: 10 };
        hot.note(&[b"a", b"{a}b"], cost, 0);
        hot.note(&[b"a"], cost, 1);
        hot.note(&[b"b"], cost, 0);
        hot.note(&[], cost, 0);
        let guard = hot.at(at(1));
        let measured = guard.as_ref().unwrap();
        assert_eq!(
            [measured.all, measured.selected, measured.sampled].map(|it| it.usec),
            [12, 8, 4]
        );
        assert_eq!(measured.top(|it| it.bytes), [(&b"a"[..], 5), (&b"{a}b"[..], 5)]);
    }

    #[test]
    fn a_measurement_ends_by_itself_and_only_then_gives_way() {
        let hot = HotKeys::default();
        assert!(hot.reset(at(0)) && !hot.stop(at(0)));
        hot.start(Options { seconds: Some(1), ..options() }, at(0));
        assert!(!hot.start(options(), at(999)) && !hot.reset(at(999)));
        assert!(!hot.stop(at(1000)) && !hot.is_running());
        hot.note(&[b"late"], Cost { usec: 1, bytes: 1 }, 0);
        assert_eq!(hot.at(at(2000)).as_ref().unwrap().all, Cost::default());
        assert!(hot.reset(at(2000)) && hot.at(at(2000)).is_none());
    }
}
