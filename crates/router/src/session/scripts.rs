//! Loads the scripts that a client relies on into its new master.
//!
//! Libraries load scripts again when they reconnect, and the router hides that moment. So it remembers the sources that pass through
//! it, and each session the hashes that its client has loaded, run or asked about. One connection of a pool often loads what another runs.
//!
//! A sync group replicates its scripts itself. This store covers the rest: other servers, older masters, a group that has restarted
//! as a whole, and the other shards of a cluster. A source enters it, and SCRIPT FLUSH empties it, only once a node has accepted that.

use super::link::{Expected, Health, Link};
use super::setup::Setup;
use super::{Common, Context, Session};
use crate::command::{Command, Kind};
use crate::{frame, lock};
use resp::Args;
use sha1::{Digest, Sha1};
use std::collections::BTreeMap;
use stdx::MonoMs;

const SOURCES_MAX: usize = 4096;
const SOURCE_BYTES_MAX: usize = 32 << 20;
const HASHES_MAX: usize = 256;
/// How long a search for a script tries a shard that is down or refuses. That outlasts the failover after a crash.
const SEARCH_MS: u64 = 1000;

/// How the errors start with which a node refuses EVAL before it has cached the script.
const REJECTIONS: [&str; 10] = [
    "NOPERM",
    "NOAUTH",
    "BUSY ",
    "MASTERDOWN",
    "ERR Error compiling",
    "ERR wrong number",
    "ERR Number of keys",
    "ERR value is not",
    "ERR unknown command",
    "ERR Can't execute",
];

type Hash = [u8; 20];

/// Scripts with the lowest rank are forgotten first: those never named by their hash, then those unused for longest.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_named: bool,
    used: u64,
}

struct Entry {
    rank: Rank,
    source: Box<[u8]>,
    /// The group has logged it. If the group lacks it after a SCRIPT FLUSH, it must stay away.
    is_logged: bool,
}

/// A session's part.
#[derive(Default)]
pub struct Used {
    hashes: Scripts,
    /// No request from this one on may change the store.
    pub settled_at: usize,
    /// The replies that are being delivered are a former master's, so the present one may lack their scripts.
    pub is_recovering: bool,
    /// For the next command in the input: since when it waits for sources, and the links that were asked.
    search: Option<(MonoMs, Vec<u32>)>,
}

/// A bounded set of scripts. The router's has their sources, a session's has none.
#[derive(Default)]
pub struct Scripts {
    entries: BTreeMap<Hash, Entry>,
    bytes: usize,
    uses: u64,
    /// See [`Common::unseen_scripts`].
    unseen: std::collections::BTreeSet<Hash>,
}

impl Scripts {
    fn note(&mut self, hash: Hash, is_named: bool, source: &[u8], count_max: usize) {
        self.uses += 1;
        let Entry { rank, .. } = self.entries.entry(hash).or_insert_with(|| {
            self.bytes += source.len();
            Entry { rank: Rank::default(), source: source.into(), is_logged: false }
        });
        *rank = Rank { is_named: is_named || rank.is_named, used: self.uses };
        while self.entries.len() > count_max || self.bytes > SOURCE_BYTES_MAX {
            let mut ranks: Vec<_> = self.entries.values().map(|entry| entry.rank).collect();
            let quarter = ranks.len() / 4;
            let lowest = *ranks.select_nth_unstable(quarter).1;
            self.entries.retain(|_, entry| entry.rank > lowest);
            self.bytes = self.entries.values().map(|entry| entry.source.len()).sum();
        }
    }

    /// The source with this hexadecimal hash.
    pub(super) fn source(&self, hash: &[u8]) -> Option<&[u8]> {
        Some(&self.entries.get(&parse_hash(hash)?)?.source)
    }

    fn load_command(&self, hash: &Hash) -> Option<Vec<u8>> {
        Some(frame::command([&b"SCRIPT"[..], b"LOAD", &self.entries.get(hash)?.source]))
    }
}

impl Common {
    pub fn named_scripts(&self) -> Vec<Box<[u8]>> {
        lock(&self.scripts)
            .entries
            .values()
            .filter(|it| it.rank.is_named)
            .map(|it| it.source.clone())
            .collect()
    }

    /// The hashes that were sent to the source of a move, and are not in the store.
    pub fn unseen_scripts(&self) -> Vec<String> {
        let Scripts { entries, unseen, .. } = &mut *lock(&self.scripts);
        unseen.retain(|hash| !entries.contains_key(hash));
        unseen.iter().map(|hash| hash.map(|byte| format!("{byte:02x}")).concat()).collect()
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

/// Takes a shard's reply to SCRIPT SHOW.
pub(super) fn on_source(cx: &Context, reply: &[u8]) {
    if let Some(source) = frame::string(reply).filter(|it| it.len() <= SOURCE_BYTES_MAX / 8) {
        lock(&cx.common.scripts).note(Sha1::digest(source).into(), true, source, SOURCES_MAX);
    }
}

/// The source in a command, if the store would take it.
fn source_in<'a>(command: &Command, args: &Args<'a>) -> Option<&'a [u8]> {
    let source = match command.spec.name {
        "eval" | "eval_ro" => args.get(1),
        "script|load" => args.get(2),
        _ => None,
    };
    source.filter(|source| source.len() <= SOURCE_BYTES_MAX / 8)
}

impl Session {
    /// Sees to it that the links have the scripts that a command names. Returns whether its reply has to go to
    /// [`Session::settle_script`], or `None` if the command has to stay in the input for now.
    pub(super) fn prepare_scripts(
        &mut self,
        cx: &Context,
        command: &Command,
        args: &Args<'_>,
    ) -> Option<bool> {
        let is_settled = self.queue.numbers().start >= self.scripts.settled_at;
        let hashes = match command.spec.name {
            _ if self.needs_login() || args.len() < 2 => return Some(false),
            "evalsha" | "evalsha_ro" => args.head(2)?.tail(1),
            "script|exists" => args.tail(2),
            "script|load" | "script|flush" => return Some(true),
            _ => {
                let is_new = |source| !is_settled || !self.touch_source(cx, source);
                return Some(source_in(command, args).is_some_and(is_new));
            }
        };
        if cx.topology.guard.is_some() && command.kind == Kind::Script {
            let unseen = &mut lock(&cx.common.scripts).unseen;
            unseen.extend(parse_hash(&hashes[0]).filter(|_| unseen.len() < HASHES_MAX));
        }
        let is_ready = is_settled
            && self.search_shards(cx, &hashes)
            && hashes.iter().all(|hash| self.note_hash(cx, hash));
        is_ready.then_some(false)
    }

    /// Notes another use of a source. False if the store lacks it.
    fn touch_source(&mut self, cx: &Context, source: &[u8]) -> bool {
        let hash = Sha1::digest(source).into();
        let mut sources = lock(&cx.common.scripts);
        let is_known = sources.entries.contains_key(&hash);
        if is_known {
            sources.note(hash, false, &[], SOURCES_MAX);
            self.scripts.hashes.note(hash, false, &[], HASHES_MAX);
        }
        is_known
    }

    /// Changes the store as a command has changed the node's cache.
    pub(super) fn settle_script(
        &mut self,
        cx: &Context,
        command: &Command,
        args: &Args<'_>,
        reply: &[u8],
    ) {
        let is_eval = command.kind == Kind::Script;
        let is_rejection = |error| {
            let error = String::from_utf8_lossy(error);
            !is_eval
                || (REJECTIONS.iter().any(|it| error.starts_with(it))
                    && !error.contains(" script: "))
        };
        if frame::error(reply).is_some_and(is_rejection) {
            return;
        }
        if command.spec.name == "script|flush" {
            (self.scripts.hashes, *lock(&cx.common.scripts)) = Default::default();
        }
        let Some(source) = source_in(command, args) else { return };
        let hash = Sha1::digest(source).into();
        let offer = self.links.first().and_then(|link| link.offer.as_ref());
        let is_logged =
            !cx.settings.is_cluster && offer.is_some_and(|it| it.keeps_state && it.is_sync);
        let mut sources = lock(&cx.common.scripts);
        sources.note(hash, !is_eval, source, SOURCES_MAX);
        sources.entries.entry(hash).and_modify(|entry| entry.is_logged = is_logged);
        self.scripts.hashes.note(hash, !is_eval, &[], HASHES_MAX);
        // A shard that was skipped may have a link whose setup began before this script was known.
        let may_lack = |link: &&mut Link| {
            self.scripts.is_recovering
                || (cx.settings.is_cluster && link.health == Health::Connecting)
        };
        for link in self.links.iter_mut().filter(may_lack) {
            sources
                .load_command(&hash)
                .iter()
                .for_each(|load| link.send_setup(Setup::Script, load));
        }
    }

    /// The source with this hexadecimal hash, among the commands of the open transaction.
    pub(super) fn queued_source(&self, hash: &[u8]) -> Option<&[u8]> {
        let (hash, queued) = (parse_hash(hash)?, &self.state.transaction.as_ref()?.queued);
        let mut sources =
            queued.iter().filter_map(|(command, args)| source_in(command, &args.as_args()));
        sources.find(|source| Sha1::digest(source)[..] == hash)
    }

    /// With shards, a script that came through another router may be on any one of them. False while they are asked for it.
    fn search_shards(&mut self, cx: &Context, hashes: &Args<'_>) -> bool {
        if cx.settings.spread.is_none() {
            return true;
        }
        let (since, mut asked) = self.scripts.search.take().unwrap_or((cx.now, Vec::new()));
        let is_unknown = |hash: &&[u8]| lock(&cx.common.scripts).source(hash).is_none();
        let unknown: Vec<_> = hashes.iter().filter(is_unknown).take(HASHES_MAX).collect();
        if unknown.is_empty() || self.is_due(cx, since + cx.settings.hold_timeout_ms) {
            return true;
        }
        let (mut is_done, is_late) = (true, self.is_due(cx, since + SEARCH_MS));
        for &(_, node) in cx.topology.masters().iter().filter(|_| !is_late) {
            let at = if cx.topology.is_down(node) { None } else { self.link_to(cx, node) };
            is_done &= at.is_some();
            if let Some(at) = at.filter(|at| !asked.contains(&self.links[*at].id)) {
                asked.push(self.links[at].id);
                for hash in &unknown {
                    let show = frame::command([&b"SCRIPT"[..], b"SHOW", hash]);
                    self.links[at].send_setup(Setup::ScriptSource, &show);
                }
            }
        }
        let may_answer = |link: &Link| {
            link.health == Health::Connecting
                || link.expected.iter().any(|it| matches!(it, Expected::Setup(_)))
        };
        is_done &= !self.links.iter().filter(|link| asked.contains(&link.id)).any(may_answer);
        self.scripts.search = (!is_done).then_some((since, asked));
        is_done
    }

    fn note_hash(&mut self, cx: &Context, text: &[u8]) -> bool {
        let sources = &mut *lock(&cx.common.scripts);
        let Some(hash) = parse_hash(text).filter(|hash| sources.entries.contains_key(hash)) else {
            return true;
        };
        let rank = self.scripts.hashes.entries.get(&hash).map(|entry| entry.rank);
        let group_decides = |link: &Link| {
            sources.entries[&hash].is_logged
                && link.offer.as_ref().is_some_and(|it| it.has_flushed_scripts)
        };
        // On a cluster EVAL has reached one shard, and the slot may move to any that already has a link.
        let may_be_missing = match cx.settings.is_cluster {
            true => !rank.is_some_and(|rank| rank.is_named),
            false => self.has_lost_link && rank.is_none() && !self.links.iter().any(group_decides),
        };
        if may_be_missing {
            // No command can be put in there unnoticed, but a new link loads the script first.
            let is_open = self.state.transaction.is_some()
                || self.state.caching.is_some()
                || self.has_pending_state();
            let needs_new_link = is_open && !cx.settings.is_cluster;
            if needs_new_link && !self.queue.is_empty() {
                return false;
            }
            for link in &mut self.links {
                match sources.load_command(&hash) {
                    Some(load) if link.has_served && !needs_new_link => {
                        link.send_setup(Setup::Script, &load)
                    }
                    _ => link.retire(cx),
                }
            }
        }
        sources.note(hash, true, &[], SOURCES_MAX);
        self.scripts.hashes.note(hash, true, &[], HASHES_MAX);
        true
    }

    /// Part of a link's setup, after the login.
    pub(super) fn load_scripts(&mut self, cx: &Context, at: usize) {
        let sources = lock(&cx.common.scripts);
        for hash in self.scripts.hashes.entries.keys() {
            let Some(load) = sources.load_command(hash) else { continue };
            let setup =
                if sources.entries[hash].is_logged { Setup::LoggedScript } else { Setup::Script };
            self.links[at].send_setup(setup, &load);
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
