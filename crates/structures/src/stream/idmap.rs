//! An ordered map by entry ID whose copies share their memory: what a group has pending.
//!
//! Runs of up to [`RUN_MAX`] entries lie behind shared pointers. So a copy, which a snapshot makes
//! before the first change of a group, costs a pointer for each run, and the change copies one run.

use super::group::map_bytes;
use super::id::StreamId;
use crate::size::class_size;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Entries of a run, at most.
const RUN_MAX: usize = 256;
/// A run below that is joined with a neighbour if there is room.
const RUN_MIN: usize = RUN_MAX / 4;

type Run<V> = Arc<Vec<(StreamId, V)>>;

/// Invariant: no run is empty; its key is not above its first ID, and above all IDs of the run before.
#[derive(Clone)]
pub(super) struct IdMap<V> {
    runs: BTreeMap<StreamId, Run<V>>,
    len: usize,
}

impl<V> Default for IdMap<V> {
    fn default() -> IdMap<V> {
        IdMap { runs: BTreeMap::new(), len: 0 }
    }
}

impl<V: Copy> IdMap<V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The key of the run where the ID has its place, if a run begins at or before it.
    fn run_of(&self, id: StreamId) -> Option<StreamId> {
        self.runs.range(..=id).next_back().map(|(key, _)| *key)
    }

    pub(super) fn get(&self, id: StreamId) -> Option<&V> {
        let (_, run) = self.runs.range(..=id).next_back()?;
        let at = run.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(&run[at].1)
    }

    /// Sets a value; returns the one that it had.
    pub(super) fn insert(&mut self, id: StreamId, value: V) -> Option<V> {
        let key = self.run_of(id).unwrap_or_else(|| {
            // It comes before all others: the first run begins with it from now on.
            let run = self.runs.pop_first().map(|(_, run)| run).unwrap_or_default();
            self.runs.insert(id, run);
            id
        });
        let run = Arc::make_mut(self.runs.get_mut(&key)?);
        let at = match run.binary_search_by_key(&id, |(id, _)| *id) {
            Ok(at) => return Some(std::mem::replace(&mut run[at].1, value)),
            Err(at) => at,
        };
        run.insert(at, (id, value));
        self.len += 1;
        if run.len() > RUN_MAX {
            // IDs mostly come in order: what is full stays full.
            let half = if at + 1 == run.len() { RUN_MAX } else { RUN_MAX / 2 };
            let rest = run.split_off(half);
            // The one entry too many has doubled its room.
            run.shrink_to(RUN_MAX);
            self.runs.insert(rest[0].0, Arc::new(rest));
        }
        None
    }

    pub(super) fn remove(&mut self, id: StreamId) -> Option<V> {
        let key = self.run_of(id)?;
        let shared = self.runs.get_mut(&key)?;
        let at = shared.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        let run = Arc::make_mut(shared);
        let (_, value) = run.remove(at);
        self.len -= 1;
        if run.is_empty() {
            self.runs.remove(&key);
        } else if run.len() < RUN_MIN {
            run.shrink_to(RUN_MIN);
            let before = self.runs.range(..key).next_back().map(|(key, _)| *key);
            let joined = before.is_some_and(|before| self.join(before, key));
            let after = self.runs.range(key..).nth(1).map(|(key, _)| *key);
            if let (false, Some(after)) = (joined, after) {
                self.join(key, after);
            }
        }
        Some(value)
    }

    /// Puts the second of two neighbours behind the first, if both are small.
    fn join(&mut self, first: StreamId, second: StreamId) -> bool {
        let len = |key| self.runs.get(&key).map_or(0, |run| run.len());
        if len(first) + len(second) > RUN_MAX / 2 {
            return false;
        }
        let rest = self.runs.remove(&second).unwrap_or_default();
        if let Some(run) = self.runs.get_mut(&first) {
            Arc::make_mut(run).extend_from_slice(&rest);
        }
        true
    }

    /// Entries from `start` to `end`, in order.
    pub(super) fn range(
        &self,
        start: StreamId,
        end: StreamId,
    ) -> impl DoubleEndedIterator<Item = &(StreamId, V)> {
        let from = self.run_of(start).unwrap_or(start);
        let runs = (start <= end).then(|| self.runs.range(from..=end));
        runs.into_iter().flatten().flat_map(move |(_, run)| {
            let first = run.partition_point(|(id, _)| *id < start);
            let behind = run.partition_point(|(id, _)| *id <= end);
            &run[first..behind]
        })
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = StreamId> {
        self.runs.values().flat_map(|run| run.iter().map(|(id, _)| *id))
    }

    /// Bytes requested from the allocator.
    pub(super) fn mem_usage(&self) -> usize {
        let run = |run: &Run<V>| {
            class_size(run.capacity() * size_of::<(StreamId, V)>())
                + class_size(size_of::<[usize; 5]>())
        };
        map_bytes(self.runs.len(), size_of::<(StreamId, Run<V>)>())
            + self.runs.values().map(run).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Prng;

    fn check(map: &IdMap<u64>, model: &BTreeMap<StreamId, u64>, prng: &mut Prng) {
        assert_eq!(map.len(), model.len());
        assert!(map.ids().eq(model.keys().copied()));
        let mut keys: Vec<_> = map.runs.iter().collect();
        keys.dedup_by(|b, a| {
            assert!(*b.0 <= b.1[0].0 && a.1.last().unwrap().0 < *b.0 && b.1.len() <= RUN_MAX);
            false
        });
        let mut id = || StreamId { ms: prng.below(3000), seq: 0 };
        let (start, end) = (id(), id());
        let expected: Vec<_> = match start <= end {
            true => model.range(start..=end).map(|(id, value)| (*id, *value)).collect(),
            false => Vec::new(),
        };
        assert!(map.range(start, end).copied().eq(expected.iter().copied()));
        assert!(map.range(start, end).rev().copied().eq(expected.iter().rev().copied()));
        assert_eq!(map.get(start), model.get(&start));
    }

    #[test]
    fn it_does_what_a_map_does_and_copies_stay() {
        for seed in 0..20 {
            let mut prng = Prng::new(seed);
            let (mut map, mut model) = (IdMap::default(), BTreeMap::new());
            let mut copies = Vec::new();
            for step in 0..6000u64 {
                let growing = step % 3000 < 1500;
                let next = if seed % 2 == 0 { step % 3000 } else { prng.below(3000) };
                let id = StreamId { ms: next, seq: 0 };
                if growing || prng.chance(5) {
                    assert_eq!(map.insert(id, step), model.insert(id, step));
                } else {
                    let id = StreamId { ms: prng.below(3000), seq: 0 };
                    assert_eq!(map.remove(id), model.remove(&id));
                }
                if step % 500 == 0 {
                    check(&map, &model, &mut prng);
                    copies.push((map.clone(), model.clone()));
                }
            }
            copies.iter().for_each(|(map, model)| check(map, model, &mut prng));
            for id in model.keys() {
                map.remove(*id).unwrap();
            }
            assert!(map.runs.is_empty() && map.len() == 0);
        }
    }

    #[test]
    fn few_entries_take_few_runs() {
        let mut map = IdMap::default();
        let id = |ms| StreamId { ms, seq: 0 };
        for ms in 0..100_000 {
            map.insert(id(ms), ());
        }
        assert_eq!(map.runs.len(), 100_000usize.div_ceil(RUN_MAX));
        assert!(map.mem_usage() < 100_000 * (size_of::<StreamId>() + 1));
        for ms in (0..100_000).filter(|ms| ms % 100 != 0) {
            map.remove(id(ms));
        }
        assert_eq!(map.len(), 1000);
        assert!(map.runs.len() <= 1000 / RUN_MIN + 1, "{}", map.runs.len());
        assert!(map.mem_usage() < 100_000);
    }
}
