//! Compares the bitmaps of filters that are too large for DUMP, one chunk of BF.SCANDUMP at a time.
//!
//! Bits are only ever set, so the source need not stand still: its chunk has every bit that ours had before the request, and none
//! that ours lacks once it has caught up. Equal filters stay equal under the same commands, so each bitmap is read once.

use super::{Local, Name, ask, check_rights};
use os::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use structures::ValueRef;
use topology::{Failure, Link, items};

/// The most that BF.SCANDUMP returns.
const CHUNK_BYTES: usize = 16 << 20;

#[derive(Default)]
pub struct Bitmaps {
    /// The filters that are still to be read, and how many of their bytes have agreed.
    unread: BTreeMap<Name, usize>,
    read: BTreeSet<Name>,
    /// The unread filter whose next chunk differed at the last attempt.
    different: Option<Name>,
}

fn is_within(bits: &[u8], more: &[u8]) -> bool {
    bits.len() == more.len() && bits.iter().zip(more).all(|(bits, more)| bits & !more == 0)
}

/// Up to `most` bytes of this machine's filter. They are none at its end, or if the key is no filter any more.
fn chunk(local: &Local<'_>, name: &Name, at: usize, most: usize) -> Vec<u8> {
    match local.entry(name).as_ref().map(|entry| entry.value()) {
        Some(ValueRef::Bloom(filter)) => filter.chunk(at, most),
        _ => Vec::new(),
    }
}

impl Bitmaps {
    pub fn add(&mut self, name: &Name) {
        if !self.read.contains(name) {
            self.unread.entry(name.clone()).or_default();
        }
    }

    pub fn is_complete(&self) -> bool {
        self.unread.is_empty()
    }

    pub fn different(&self) -> Option<&Name> {
        self.different.as_ref()
    }

    /// Compares at least one chunk, and goes on until the time is over or a chunk does not agree.
    pub fn advance(
        &mut self,
        link: &mut Link,
        local: &Local<'_>,
        until: Instant,
    ) -> Result<(), Failure> {
        self.read.retain(|name| local.entry(name).is_some());
        self.different = None;
        while let Some(mut next) = self.unread.first_entry() {
            let (name, at) = (next.key().clone(), *next.get());
            let before = chunk(local, &name, at, CHUNK_BYTES);
            if before.is_empty() {
                self.read.insert(next.remove_entry().0);
                continue;
            }
            let (db, cursor) = (name.0.to_string(), (at + 1).to_string());
            let commands = [
                vec![b"SELECT", db.as_bytes()],
                vec![b"BF.SCANDUMP", &name.1, cursor.as_bytes()],
                vec![b"INFO", b"replication"],
            ];
            let replies = ask(link, &commands)?;
            check_rights(&replies)?;
            if !local.catch_up(&replies[2]) {
                return Ok(());
            }
            let theirs = items(&replies[1]).get(1).and_then(|it| it.as_bytes()).unwrap_or_default();
            // The source chooses the length of its chunk.
            let len = if theirs.is_empty() { before.len() } else { theirs.len().min(before.len()) };
            let (before, theirs) = (&before[..len], &theirs[..len.min(theirs.len())]);
            let after = chunk(local, &name, at, len);
            if !(is_within(before, theirs) && is_within(theirs, &after)) {
                // If ours has lost bits, the key was replaced meanwhile.
                self.different = is_within(before, &after).then_some(name);
                return Ok(());
            }
            *next.get_mut() += len;
            if Instant::now() >= until {
                break;
            }
        }
        Ok(())
    }
}
