//! How a master tells its replicas which writes concern keys that are not its own.
//!
//! A replica cannot work that out from its routes: it hears of a new owner later than its master, and never of an import key by key.
//! So the master puts such writes between two markers that name the slots. Each marker is a PING, which other servers ignore.
//!
//! A replica forgets the markers with its link. So an interrupted pair can cause a needless event, but never hides a real one.

use cluster::{SLOTS, SlotSet};
use resp::{Args, encode_command};

const BEGIN: &[u8] = b"redoubt-copies+";
const END: &[u8] = b"redoubt-copies-";

/// The encoded commands that go before and after the writes. After its prefix, each has the first and last slot of each range as
/// 16-bit little-endian numbers.
pub(crate) struct Markers {
    pub begin: Vec<u8>,
    pub end: Vec<u8>,
}

impl Markers {
    pub fn new(ranges: impl IntoIterator<Item = (u16, u16)>) -> Markers {
        let bounds = ranges.into_iter().flat_map(<[u16; 2]>::from);
        let bounds = Vec::from_iter(bounds.flat_map(u16::to_le_bytes));
        let [begin, end] = [BEGIN, END].map(|prefix| {
            let mut ping = Vec::new();
            encode_command(&mut ping, &[b"PING", &[prefix, &bounds].concat()[..]]);
            ping
        });
        Markers { begin, end }
    }
}

fn slots_in(bounds: &[u8]) -> impl Iterator<Item = u16> {
    bounds.as_chunks().0.iter().flat_map(|&[a, b, c, d]| {
        u16::from_le_bytes([a, b])..=u16::from_le_bytes([c, d]).min(SLOTS - 1)
    })
}

/// On a replica, the slots whose keys are not its master's own at this point of the stream.
#[derive(Default)]
pub(crate) struct Copies {
    slots: Option<SlotSet>,
    /// The ranges of the end markers that wait for their transaction to run.
    ending: Vec<u8>,
}

impl Copies {
    /// Takes the next command of the stream, before it runs.
    #[inline]
    pub fn note(&mut self, args: &Args<'_>, in_transaction: bool) {
        if !self.ending.is_empty() && !in_transaction {
            self.end();
        }
        if args.len() == 2 && args.is(0, "ping") {
            self.take_marker(args.at(1));
        }
    }

    fn take_marker(&mut self, marker: &[u8]) {
        if let Some(bounds) = marker.strip_prefix(BEGIN) {
            let slots = self.slots.get_or_insert_default();
            slots_in(bounds).for_each(|slot| slots.insert(slot));
        } else if let Some(bounds) = marker.strip_prefix(END) {
            self.ending.extend(bounds.as_chunks::<4>().0.as_flattened());
        }
    }

    fn end(&mut self) {
        let ending = std::mem::take(&mut self.ending);
        if let Some(slots) = &mut self.slots {
            slots_in(&ending).for_each(|slot| slots.remove(slot));
        }
        self.slots.take_if(|slots| slots.is_empty());
    }

    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.slots.as_ref().is_some_and(|slots| slots.contains(keyspace::key_hash_slot(key)))
    }
}

/// For the fuzz target: an end marker undoes its beginning, whatever ranges they name.
#[doc(hidden)]
pub fn fuzz_copies(bounds: &[u8]) {
    let mut copies = Copies::default();
    copies.take_marker(&[BEGIN, bounds].concat());
    copies.take_marker(&[END, bounds].concat());
    copies.end();
    assert!(copies.slots.is_none());
}
