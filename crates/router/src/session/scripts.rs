//! Loads the scripts that a client relies on into its new master.
//!
//! Libraries load scripts again when they reconnect, and the router hides that moment. So it remembers the sources that pass through
//! it, and each session the hashes that its client has loaded, run or asked about. One connection of a pool often loads what another runs.

use super::setup::Setup;
use super::{Context, Session};
use crate::command::Command;
use crate::{frame, lock};
use resp::Args;
use sha1::{Digest, Sha1};
use std::collections::BTreeMap;

const SOURCES_MAX: usize = 4096;
const SOURCE_BYTES_MAX: usize = 32 << 20;
const HASHES_MAX: usize = 256;

type Hash = [u8; 20];

/// Scripts with the lowest rank are forgotten first: those never named by their hash, then those unused for longest.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_named: bool,
    used: u64,
}

/// A bounded set of scripts. The router's has their sources, a session's has none.
#[derive(Default)]
pub struct Scripts {
    entries: BTreeMap<Hash, (Rank, Box<[u8]>)>,
    bytes: usize,
    uses: u64,
}

impl Scripts {
    fn note(&mut self, hash: Hash, is_named: bool, source: &[u8], count_max: usize) {
        self.uses += 1;
        let (rank, _) = self.entries.entry(hash).or_insert_with(|| {
            self.bytes += source.len();
            (Rank::default(), source.into())
        });
        *rank = Rank { is_named: is_named || rank.is_named, used: self.uses };
        while self.entries.len() > count_max || self.bytes > SOURCE_BYTES_MAX {
            let mut ranks: Vec<_> = self.entries.values().map(|(rank, _)| *rank).collect();
            let quarter = ranks.len() / 4;
            let lowest = *ranks.select_nth_unstable(quarter).1;
            self.entries.retain(|_, (rank, _)| *rank > lowest);
            self.bytes = self.entries.values().map(|(_, source)| source.len()).sum();
        }
    }

    /// The source with this hexadecimal hash.
    pub(super) fn source(&self, hash: &[u8]) -> Option<&[u8]> {
        Some(&self.entries.get(&parse_hash(hash)?)?.1)
    }

    fn load_command(&self, hash: &Hash) -> Option<Vec<u8>> {
        Some(frame::command([&b"SCRIPT"[..], b"LOAD", &self.entries.get(hash)?.1]))
    }
}

fn parse_hash(text: &[u8]) -> Option<Hash> {
    let digit = |at: usize| char::from(text[at]).to_digit(16);
    let mut hash = Some([0; 20]).filter(|_| text.len() == 40)?;
    for (at, byte) in hash.iter_mut().enumerate() {
        *byte = (digit(2 * at)? << 4 | digit(2 * at + 1)?) as u8;
    }
    Some(hash)
}

impl Session {
    /// Notes the scripts that a command names. False if the command has to stay in the input for now.
    pub(super) fn note_scripts(
        &mut self,
        cx: &Context,
        command: &Command,
        args: &Args<'_>,
    ) -> bool {
        let (source, is_named) = match command.spec.name {
            _ if self.needs_login() || args.len() < 2 => return true,
            "eval" | "eval_ro" => (&args[1], false),
            "script|load" if args.len() == 3 => (&args[2], true),
            "evalsha" | "evalsha_ro" => return self.note_hash(cx, &args[1]),
            "script|exists" => return args.tail(2).iter().all(|hash| self.note_hash(cx, hash)),
            "script|flush" => {
                (self.scripts, *lock(&cx.common.scripts)) = Default::default();
                return true;
            }
            _ => return true,
        };
        if source.len() <= SOURCE_BYTES_MAX / 8 {
            let hash = Sha1::digest(source).into();
            lock(&cx.common.scripts).note(hash, is_named, source, SOURCES_MAX);
            self.scripts.note(hash, is_named, &[], HASHES_MAX);
        }
        true
    }

    fn note_hash(&mut self, cx: &Context, text: &[u8]) -> bool {
        let sources = &mut *lock(&cx.common.scripts);
        let Some(hash) = parse_hash(text).filter(|hash| sources.entries.contains_key(hash)) else {
            return true;
        };
        let rank = self.scripts.entries.get(&hash).map(|entry| entry.0);
        // On a cluster EVAL has reached one shard, and the slot may move to any that already has a link.
        let may_be_missing = match cx.settings.is_cluster {
            true => !rank.is_some_and(|rank| rank.is_named),
            false => self.has_lost_link && rank.is_none(),
        };
        if may_be_missing {
            // No command can be put in there unnoticed, but a new link loads the script first.
            let is_open = self.state.transaction.is_some() || self.state.caching.is_some();
            let needs_new_link = is_open && !cx.settings.is_cluster;
            if needs_new_link && !self.queue.is_empty() {
                return false;
            }
            for link in &mut self.links {
                match sources.load_command(&hash) {
                    Some(load) if link.has_served && !needs_new_link => {
                        link.send_setup(Setup::Ignore, &load)
                    }
                    _ => link.retire(cx),
                }
            }
        }
        sources.note(hash, true, &[], SOURCES_MAX);
        self.scripts.note(hash, true, &[], HASHES_MAX);
        true
    }

    /// Part of a link's setup, after the login.
    pub(super) fn load_scripts(&mut self, cx: &Context, at: usize) {
        let sources = lock(&cx.common.scripts);
        for load in self.scripts.entries.keys().filter_map(|hash| sources.load_command(hash)) {
            self.links[at].send_setup(Setup::Ignore, &load);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_scripts_do_not_displace_one_that_is_called_by_its_hash() {
        let mut scripts = Scripts::default();
        scripts.note([0; 20], true, b"kept", 8);
        for n in 1..=255 {
            scripts.note([n; 20], false, b"once", 8);
            assert!(scripts.entries.len() <= 8 && scripts.bytes == 4 * scripts.entries.len());
        }
        assert!([0, 255].iter().all(|n| scripts.load_command(&[*n; 20]).is_some()));
    }
}
