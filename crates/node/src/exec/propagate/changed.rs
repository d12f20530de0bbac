//! The keys that a record changes, for the [`Stamps`] of sync mode.

use crate::{CommandEntry, Run};
use commands::{Flags, keys_of};
use replication::commit::Stamps;
use resp::Args;
use structures::hash::hash_bytes;

/// A record with more keys counts as a change of all.
const KEYS_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct ChangedKeys {
    hashes: Vec<u64>,
    is_all: bool,
}

/// Whether a command reaches no data but the keys that it names.
#[inline]
pub(crate) fn names_its_keys(command: &CommandEntry, args: &Args<'_>) -> bool {
    matches!(command.run, Run::Data(_))
        && !command.spec.keys.is_empty()
        && !command.spec.flags.intersects(Flags::ALL_STRIPES | Flags::WALKS)
        && !command.spec.reaches_everywhere(args)
}

impl ChangedKeys {
    pub fn add(&mut self, key: &[u8]) {
        self.is_all |= self.hashes.len() == KEYS_MAX;
        if !self.is_all {
            self.hashes.push(hash_bytes(key));
        }
    }

    pub fn add_all(&mut self) {
        self.is_all = true;
    }

    /// Adds whatever a command may have changed. It could lock no other keys.
    pub fn add_command(&mut self, command: &CommandEntry, args: &Args<'_>) {
        if !names_its_keys(command, args) {
            self.add_all();
        } else if command.single_key != 0 {
            self.add(args.at(command.single_key));
        } else if let Some(keys) = keys_of(command.spec, args) {
            keys.iter().for_each(|(at, _)| self.add(args.at(*at)));
        } else {
            self.add_all();
        }
    }

    /// The record ends at `offset`, and its stripes are still held.
    #[inline]
    pub fn stamp(&mut self, stamps: &Stamps, offset: u64) {
        if std::mem::take(&mut self.is_all) {
            stamps.raise_all(offset);
        }
        while let Some(hash) = self.hashes.pop() {
            stamps.raise(hash, offset);
        }
    }
}
