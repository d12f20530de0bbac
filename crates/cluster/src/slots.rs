//! Sets of hash slots, in the layout that they have on the wire.

use std::fmt;

/// How many hash slots there are.
pub const SLOTS: u16 = 16384;

/// A set of hash slots: bit `n` is bit `n % 8` of byte `n / 8`.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotSet(Box<[u8; 2048]>);

impl Default for SlotSet {
    fn default() -> SlotSet {
        SlotSet::new()
    }
}

impl SlotSet {
    /// The empty set.
    pub fn new() -> SlotSet {
        SlotSet(Box::new([0; 2048]))
    }

    /// The set with this layout; nothing when there are not 2048 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<SlotSet> {
        let bytes: [u8; 2048] = bytes.try_into().ok()?;
        Some(SlotSet(Box::new(bytes)))
    }

    /// The layout.
    pub fn bytes(&self) -> &[u8; 2048] {
        &self.0
    }

    /// Adds a slot. Numbers beyond the last slot are ignored.
    pub fn insert(&mut self, slot: u16) {
        if let Some(byte) = self.0.get_mut(usize::from(slot / 8)) {
            *byte |= 1 << (slot % 8);
        }
    }

    /// Takes a slot out.
    pub fn remove(&mut self, slot: u16) {
        if let Some(byte) = self.0.get_mut(usize::from(slot / 8)) {
            *byte &= !(1 << (slot % 8));
        }
    }

    /// Whether a slot is in the set.
    pub fn contains(&self, slot: u16) -> bool {
        self.0.get(usize::from(slot / 8)).is_some_and(|byte| byte & (1 << (slot % 8)) != 0)
    }

    /// How many slots are in the set.
    pub fn len(&self) -> usize {
        self.words().map(|word| word.count_ones() as usize).sum()
    }

    /// Whether a slot is in both sets.
    pub fn meets(&self, other: &SlotSet) -> bool {
        self.0.iter().zip(other.0.iter()).any(|(a, b)| a & b != 0)
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|byte| *byte == 0)
    }

    /// The slots in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u16> + '_ {
        self.words().enumerate().filter(|(_, word)| *word != 0).flat_map(|(at, word)| {
            let mut left = word;
            std::iter::from_fn(move || {
                let bit = left.trailing_zeros() as u16;
                left &= left.wrapping_sub(1);
                (bit < 64).then_some(at as u16 * 64 + bit)
            })
        })
    }

    /// The slots as words of 64 bits, the lowest slot in the lowest bit.
    fn words(&self) -> impl Iterator<Item = u64> + '_ {
        let (words, _) = self.0.as_chunks();
        words.iter().map(|bytes| u64::from_le_bytes(*bytes))
    }

    /// Whether all slots of the set are `wanted` in a table with an entry for each slot. Heartbeats ask this:
    /// most of a set are whole words.
    pub(crate) fn all_are<T: Copy + PartialEq>(&self, table: &[T], wanted: T) -> bool {
        self.words().zip(table.chunks(64)).all(|(word, entries)| match word {
            0 => true,
            u64::MAX => entries.iter().fold(true, |all, entry| all & (*entry == wanted)),
            _ => {
                let mut entries = entries.iter().enumerate();
                entries.all(|(bit, entry)| word & (1 << bit) == 0 || *entry == wanted)
            }
        })
    }

    /// The slots whose entry in such a table is `wanted`.
    pub(crate) fn of_table<T: Copy + PartialEq>(table: &[T], wanted: T) -> SlotSet {
        let mut set = SlotSet::new();
        for (_, (first, last)) in runs(table).filter(|(entry, _)| *entry == wanted) {
            set.insert_range(first, last);
        }
        set
    }

    /// Adds slots that follow each other, both ends included.
    pub(crate) fn insert_range(&mut self, first: u16, last: u16) {
        let (from, to) = (usize::from(first / 8), usize::from(last / 8));
        if from == to {
            return (first..=last).for_each(|slot| self.insert(slot));
        }
        self.0[from] |= 0xff << (first % 8);
        self.0[from + 1..to].fill(0xff);
        self.0[to] |= 0xff >> (7 - last % 8);
    }

    /// Takes all slots of another set out.
    pub(crate) fn remove_all(&mut self, other: &SlotSet) {
        self.0.iter_mut().zip(other.0.iter()).for_each(|(mine, theirs)| *mine &= !theirs);
    }

    /// The slots as ranges, both ends included, in ascending order.
    pub fn ranges(&self) -> Vec<(u16, u16)> {
        // A run starts or ends wherever a bit differs from the one below it.
        let (mut ranges, mut start, mut carry) = (Vec::new(), None, 0);
        for (at, word) in self.words().chain([0]).enumerate() {
            let mut edges = word ^ (word << 1 | carry);
            carry = word >> 63;
            while edges != 0 {
                let slot = at as u16 * 64 + edges.trailing_zeros() as u16;
                edges &= edges - 1;
                match start.take() {
                    Some(first) => ranges.push((first, slot - 1)),
                    None => start = Some(slot),
                }
            }
        }
        ranges
    }
}

impl FromIterator<u16> for SlotSet {
    fn from_iter<T: IntoIterator<Item = u16>>(slots: T) -> SlotSet {
        let mut set = SlotSet::new();
        slots.into_iter().for_each(|slot| set.insert(slot));
        set
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ranges()).finish()
    }
}

/// Entries at once that are compared with one; most runs are long.
const BLOCK: usize = 32;

/// Runs of slots with equal entries in a table with an entry for each slot: the entry, the first slot and the last.
pub(crate) fn runs<T: Copy + PartialEq>(table: &[T]) -> impl Iterator<Item = (T, (u16, u16))> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let (start, entry) = (end, *table.get(end)?);
        while let Some(block) = table.get(end..end + BLOCK)
            && block.iter().fold(true, |all, other| all & (*other == entry))
        {
            end += BLOCK;
        }
        end += table[end..].iter().take_while(|other| **other == entry).count();
        Some((entry, (start as u16, (end - 1) as u16)))
    })
}

#[cfg(test)]
mod tests {
    use super::{SLOTS, SlotSet, runs};

    #[test]
    fn ranges_and_bits() {
        let mut set: SlotSet = [0, 1, 2, 7, 8, 16383].into_iter().collect();
        assert_eq!(set.ranges(), [(0, 2), (7, 8), (16383, 16383)]);
        assert_eq!((set.bytes()[0], set.bytes()[1], set.bytes()[2047]), (0x87, 1, 0x80));
        assert_eq!(set.len(), 6);
        let one: SlotSet = [8].into_iter().collect();
        assert!(set.meets(&one) && !set.meets(&[9].into_iter().collect()));
        set.remove(1);
        assert!(!set.contains(1) && set.contains(2));
        set.insert(SLOTS);
        assert!(!set.contains(SLOTS) && set.len() == 5);
        assert_eq!((0..SLOTS).collect::<SlotSet>().ranges(), [(0, 16383)]);
    }

    #[test]
    fn tables_of_owners() {
        let mut table = vec![0u32; usize::from(SLOTS)];
        table[60..200].fill(7);
        table[16383] = 7;
        let set = SlotSet::of_table(&table, 7);
        assert_eq!(set.ranges(), [(60, 199), (16383, 16383)]);
        let all = [(0, (0, 59)), (7, (60, 199)), (0, (200, 16382)), (7, (16383, 16383))];
        assert!(runs(&table).eq(all));
        for (first, last) in [(8, 15), (9, 13), (7, 8), (5, 30), (0, 16383)] {
            let mut other = vec![false; usize::from(SLOTS)];
            other[usize::from(first)..=usize::from(last)].fill(true);
            assert_eq!(SlotSet::of_table(&other, true).ranges(), [(first, last)]);
        }
        assert!(
            set.all_are(&table, 7) && !set.all_are(&table, 0) && SlotSet::new().all_are(&table, 1)
        );
        for stranger in [60, 130, 199, 16383] {
            let mut other = table.clone();
            other[stranger] = 1;
            assert!(!set.all_are(&other, 7), "{stranger}");
            let mut less = set.clone();
            less.remove_all(&[stranger as u16].into_iter().collect());
            assert!(less.all_are(&other, 7) && less.len() == set.len() - 1);
        }
    }
}
