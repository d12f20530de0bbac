//! Loads the scripts that a client relies on into its new master.
//!
//! Libraries load scripts again when they reconnect, and the router hides that moment. So it remembers the sources that pass through
//! it, and each session the hashes that its client has loaded, run or asked about. One connection of a pool often loads what another runs.
//!
//! A sync group replicates its scripts itself. This store covers the rest: other servers, a group that has restarted
//! as a whole, and the other shards of a cluster. A source enters it, and SCRIPT FLUSH empties it, only once a node has accepted that.

use super::link::{Expected, Health, Link};
use super::setup::Setup;
use super::state::Transaction;
use super::{Alarm, Common, Context, Session};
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
    /// When a node last accepted or showed it. A SCRIPT FLUSH after that may have been meant for it.
    seen_at: MonoMs,
}

/// A session's part.
#[derive(Default)]
pub struct Scripts {
    hashes: Store,
    /// No request from this one on may change the store.
    pub settled_at: usize,
    /// The replies that are being delivered are a former master's, so the present one may lack their scripts.
    pub is_recovering: bool,
    /// For the next command in the input: since when it waits for sources, and the links that were asked.
    search: Option<(MonoMs, Vec<u32>)>,
}

/// A bounded set of scripts. The router's has their sources, a session's has none.
#[derive(Default)]
pub struct Store {
    entries: BTreeMap<Hash, Entry>,
    bytes: usize,
    uses: u64,
    /// See [`Common::unseen_scripts`].
    unseen: std::collections::BTreeSet<Hash>,
}

impl Store {
    fn note(&mut self, hash: Hash, is_named: bool, source: &[u8], count_max: usize) {
        self.uses += 1;
        let Entry { rank, .. } = self.entries.entry(hash).or_insert_with(|| {
            self.bytes += source.len();
            Entry {
                rank: Rank::default(),
                source: source.into(),
                is_logged: false,
                seen_at: MonoMs(0),
            }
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

    /// Adds a source that a node has just accepted or shown.
    fn learn(&mut self, now: MonoMs, source: &[u8], is_named: bool) -> Hash {
        let hash = Sha1::digest(source).into();
        self.note(hash, is_named, source, SOURCES_MAX);
        self.entries.entry(hash).and_modify(|entry| entry.seen_at = now);
        hash
    }

    /// Loads a script into a link's node, if the store has it.
    fn load(&self, now: MonoMs, hash: &Hash, link: &mut Link, setup: Setup) {
        if let Some(Entry { source, seen_at, .. }) = self.entries.get(hash) {
            let load = frame::command([&b"SCRIPT"[..], b"LOAD", source]);
            link.send_own(setup, &load, now.since(*seen_at));
        }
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
        let Store { entries, unseen, .. } = &mut *lock(&self.scripts);
        unseen.retain(|hash| !entries.contains_key(hash));
        unseen.iter().map(hex::encode).collect()
    }
}

fn parse_hash(text: &[u8]) -> Option<Hash> {
    hex::FromHex::from_hex(text).ok()
}

/// Takes a shard's reply to SCRIPT SHOW.
pub(super) fn on_source(cx: &Context, reply: &[u8]) {
    if let Some(source) = frame::string(reply).filter(|it| it.len() <= SOURCE_BYTES_MAX / 8) {
        lock(&cx.common.scripts).learn(cx.now, source, true);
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

impl Transaction {
    /// The source with this hexadecimal hash, among the queued commands.
    pub fn source(&self, hash: &[u8]) -> Option<&[u8]> {
        let hash = parse_hash(hash)?;
        let mut sources =
            self.queued.iter().filter_map(|(command, args)| source_in(command, &args.as_args()));
        sources.find(|source| Sha1::digest(source)[..] == hash)
    }
}

/// The hashes that a command names.
fn hashes_in<'a>(command: &Command, args: &Args<'a>) -> Option<Args<'a>> {
    match command.spec.name {
        "evalsha" | "evalsha_ro" => Some(args.head(2)?.tail(1)),
        "script|exists" => Some(args.tail(2)),
        _ => None,
    }
}

/// The hashes to search the shards for. A script that came through another router may be on any one of them.
fn unknown<'a>(cx: &Context, hashes: &Args<'a>) -> Vec<&'a [u8]> {
    let is_unknown = |hash: &&[u8]| {
        cx.settings.shape.has_shards() && lock(&cx.common.scripts).source(hash).is_none()
    };
    hashes.iter().filter(is_unknown).take(HASHES_MAX).collect()
}

/// What decides whether a session's links may lack a script, and how they can get it.
#[derive(Clone, Copy, Default)]
struct Connection {
    has_lost_link: bool,
    /// MULTI or CLIENT CACHING may be in force, so no command can be put in unnoticed. A new link loads its scripts first.
    is_open: bool,
    has_requests: bool,
}

impl Session {
    /// Sees to it that the links have the scripts that a command names. Returns whether its reply has to go to
    /// [`Scripts::settle`], or `None` if the command has to stay in the input for now.
    pub(super) fn prepare_scripts(
        &mut self,
        cx: &Context,
        command: &Command,
        args: &Args<'_>,
    ) -> Option<bool> {
        if self.needs_login() || args.len() < 2 {
            return Some(false);
        }
        let is_settled = self.queue.numbers().start >= self.scripts.settled_at;
        let Some(hashes) = hashes_in(command, args) else {
            return Some(self.scripts.may_change(cx, command, args, is_settled));
        };
        if cx.topology.guard.is_some() && command.kind == Kind::Script {
            let unseen = &mut lock(&cx.common.scripts).unseen;
            unseen.extend(parse_hash(&hashes[0]).filter(|_| unseen.len() < HASHES_MAX));
        }
        let unknown = is_settled.then(|| unknown(cx, &hashes))?;
        if !unknown.is_empty() && self.scripts.asks_more_shards(cx.now) {
            cx.topology.live_masters().for_each(|node| _ = self.link_to(cx, node));
        }
        let connection = Connection {
            has_lost_link: self.has_lost_link,
            is_open: self.state.transaction.is_some()
                || self.state.caching.is_some()
                || self.has_pending_state(),
            has_requests: !self.queue.is_empty(),
        };
        let is_ready = self.scripts.search(cx, &mut self.links, &unknown, &mut self.alarm)
            && hashes
                .iter()
                .all(|hash| self.scripts.provide(cx, &mut self.links, hash, connection));
        is_ready.then_some(false)
    }
}

impl Scripts {
    /// Whether a command that names no hash may change the store. Unless `is_settled`, an earlier one still may.
    fn may_change(
        &mut self,
        cx: &Context,
        command: &Command,
        args: &Args<'_>,
        is_settled: bool,
    ) -> bool {
        let is_new = |source| !is_settled || !self.touch_source(cx, source);
        matches!(command.spec.name, "script|load" | "script|flush")
            || source_in(command, args).is_some_and(is_new)
    }

    /// Notes another use of a source. False if the store lacks it.
    fn touch_source(&mut self, cx: &Context, source: &[u8]) -> bool {
        let hash = Sha1::digest(source).into();
        let mut sources = lock(&cx.common.scripts);
        let is_known = sources.entries.contains_key(&hash);
        if is_known {
            sources.note(hash, false, &[], SOURCES_MAX);
            self.hashes.note(hash, false, &[], HASHES_MAX);
        }
        is_known
    }

    /// Changes the store as a command has changed the node's cache.
    pub fn settle(
        &mut self,
        cx: &Context,
        links: &mut [Link],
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
            (self.hashes, *lock(&cx.common.scripts)) = Default::default();
        }
        let Some(source) = source_in(command, args) else { return };
        let offer = links.first().and_then(|link| link.offer.as_ref());
        let is_logged = !cx.settings.shape.is_cluster() && offer.is_some_and(|it| it.is_sync);
        let mut sources = lock(&cx.common.scripts);
        let hash = sources.learn(cx.now, source, !is_eval);
        sources.entries.entry(hash).and_modify(|entry| entry.is_logged = is_logged);
        self.hashes.note(hash, !is_eval, &[], HASHES_MAX);
        // A shard that was skipped may have a link whose setup began before this script was known.
        let may_lack = |link: &&mut Link| {
            self.is_recovering
                || (cx.settings.shape.is_cluster() && link.health == Health::Connecting)
        };
        for link in links.iter_mut().filter(may_lack) {
            sources.load(cx.now, &hash, link, Setup::Script);
        }
    }

    fn asks_more_shards(&self, now: MonoMs) -> bool {
        self.search.as_ref().is_none_or(|(since, _)| now < *since + SEARCH_MS)
    }

    /// Asks each shard for the sources of these hashes. False while one may still answer.
    fn search(
        &mut self,
        cx: &Context,
        links: &mut [Link],
        unknown: &[&[u8]],
        alarm: &mut Alarm,
    ) -> bool {
        let (since, mut asked) = self.search.take().unwrap_or((cx.now, Vec::new()));
        if unknown.is_empty() || alarm.is_due(cx, since + cx.settings.hold_timeout_ms) {
            return true;
        }
        let (mut is_done, is_late) = (true, alarm.is_due(cx, since + SEARCH_MS));
        for &(_, node) in cx.topology.masters().iter().filter(|_| !is_late) {
            let link =
                links.iter_mut().find(|link| link.node == node && !cx.topology.is_down(node));
            is_done &= link.is_some();
            if let Some(link) = link.filter(|link| !asked.contains(&link.id)) {
                asked.push(link.id);
                for hash in unknown {
                    let show = frame::command([&b"SCRIPT"[..], b"SHOW", hash]);
                    link.send_own(Setup::ScriptSource, &show, 0);
                }
            }
        }
        let may_answer = |link: &Link| {
            link.health == Health::Connecting
                || link.expected.iter().any(|it| matches!(it, Expected::Setup(_)))
        };
        is_done &= !links.iter().filter(|link| asked.contains(&link.id)).any(may_answer);
        self.search = (!is_done).then_some((since, asked));
        is_done
    }

    /// Loads a script into the nodes that may lack it. False if that has to wait for the replies to earlier requests.
    fn provide(
        &mut self,
        cx: &Context,
        links: &mut [Link],
        text: &[u8],
        connection: Connection,
    ) -> bool {
        let sources = &mut *lock(&cx.common.scripts);
        let Some(hash) = parse_hash(text).filter(|hash| sources.entries.contains_key(hash)) else {
            return true;
        };
        let rank = self.hashes.entries.get(&hash).map(|entry| entry.rank);
        let group_decides = |link: &Link| {
            sources.entries[&hash].is_logged
                && link.offer.as_ref().is_some_and(|it| it.has_flushed_scripts)
        };
        // On a cluster EVAL has reached one shard, and the slot may move to any that already has a link.
        let may_be_missing = match cx.settings.shape.is_cluster() {
            true => !rank.is_some_and(|rank| rank.is_named),
            false => connection.has_lost_link && rank.is_none() && !links.iter().any(group_decides),
        };
        if may_be_missing {
            let needs_new_link = connection.is_open && !cx.settings.shape.is_cluster();
            if needs_new_link && connection.has_requests {
                return false;
            }
            for link in links {
                match link.has_served && !needs_new_link {
                    true => sources.load(cx.now, &hash, link, Setup::Script),
                    false => link.retire(cx),
                }
            }
        }
        sources.note(hash, true, &[], SOURCES_MAX);
        self.hashes.note(hash, true, &[], HASHES_MAX);
        true
    }

    /// Part of a link's setup, after the login.
    pub fn restore(&self, cx: &Context, link: &mut Link) {
        let sources = lock(&cx.common.scripts);
        for hash in self.hashes.entries.keys() {
            let is_logged = sources.entries.get(hash).is_some_and(|entry| entry.is_logged);
            let setup = if is_logged { Setup::LoggedScript } else { Setup::Script };
            sources.load(cx.now, hash, link, setup);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::context;
    use crate::session::testing::{link, sent};

    #[test]
    fn generated_scripts_do_not_displace_one_that_is_called_by_its_hash() {
        let mut scripts = Store::default();
        scripts.note([0; 20], true, b"kept", 8);
        for n in 1..=255 {
            scripts.note([n; 20], false, b"once", 8);
            assert!(scripts.entries.len() <= 8 && scripts.bytes == 4 * scripts.entries.len());
        }
        assert!([0, 255].iter().all(|n| scripts.entries.contains_key(&[*n; 20])));
    }

    const HASH: &[u8] = b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

    fn settle(cx: &Context, scripts: &mut Scripts, words: &[&str], reply: &[u8]) {
        let args = resp::OwnedArgs::from_parts(words);
        scripts.settle(cx, &mut [], crate::command::find(&args.as_args()), &args.as_args(), reply);
    }

    #[test]
    fn a_new_link_gets_what_a_node_has_accepted_and_not_flushed() {
        let mut cx = context(&[1]);
        let (mut scripts, mut link) = (Scripts::default(), link(&cx, 1));
        settle(&cx, &mut scripts, &["EVAL", "return 1", "0"], b":1\r\n");
        settle(&cx, &mut scripts, &["EVAL", "return 2", "0"], b"-NOPERM no\r\n");
        settle(&cx, &mut scripts, &["SCRIPT", "FLUSH"], b"-NOPERM no\r\n");
        cx.now = cx.now + 70;
        scripts.restore(&cx, &mut link);
        assert_eq!(sent(&mut link), ["ROUTER OWN 70", "SCRIPT LOAD return 1"]);
        settle(&cx, &mut Scripts::default(), &["SCRIPT", "FLUSH"], frame::OK);
        scripts.restore(&cx, &mut link);
        assert!(sent(&mut link).is_empty());
    }

    #[test]
    fn a_script_from_one_shard_reaches_all_once() {
        let (cx, mut scripts) = (context(&[1, 2]), Scripts::default());
        let mut links = [link(&cx, 1), link(&cx, 2)];
        assert!(!scripts.search(&cx, &mut links, &[HASH], &mut Alarm::default()));
        assert!(links.iter_mut().all(|link| sent(link)[1].starts_with("SCRIPT SHOW e0e1")));
        on_source(&cx, b"$8\r\nreturn 1\r\n");
        for _ in 0..2 {
            assert!(scripts.provide(&cx, &mut links, HASH, Connection::default()));
        }
        assert!(
            links.iter_mut().all(|link| sent(link) == ["ROUTER OWN 0", "SCRIPT LOAD return 1"])
        );
    }
}
