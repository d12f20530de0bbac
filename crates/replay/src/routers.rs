//! Which routers have clients on a master, so that its successor can wait for them before it counts clients.
//!
//! A master logs its *roster* of routers whenever that changes. After a change of master, each router brings its clients to the new
//! master and then reports that. The record has a prefix of its own.
//!
//! Invariant: a count waits only for routers that were on the last roster and are not known to be gone, and for at most [`WAIT_MS`],
//! or with two sites [`DISTANT_WAIT_MS`].
//!
//! Lock order: a stripe, the state, the log.

use crate::lock;
use resp::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use stdx::MonoMs;

const MAGIC: &[u8] = b"\xffo";
/// The longest wait for a router.
pub const WAIT_MS: u64 = 250;
/// The same for one in another site, which needs several long round trips to return.
const DISTANT_WAIT_MS: u64 = 1500;
/// A router sends a heartbeat at least every 1.5 s, and a node looks at it every second.
const SILENT_MS: u64 = 3000;
/// A router may report this long before its new master serves.
const EARLY_MS: u64 = 1000;
/// Further routers count as [`UNNAMED`].
const ROSTER_MAX: usize = 1024;
/// Stands for all routers that cannot report: those without channels.
pub const UNNAMED: u64 = 0;

/// The routers of one master.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// The router in the master's own process, if it is listed.
    home: Option<u64>,
    others: BTreeSet<u64>,
}

impl Roster {
    /// The record in a command of the master's stream.
    #[inline]
    pub fn record_in<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
        args.get(1).filter(|word| args.len() == 2 && word.starts_with(MAGIC) && args.is(0, "ping"))
    }

    /// Reads a record: hexadecimal IDs after spaces, with `*` before the master's own. Other words are skipped.
    pub fn decode(record: &[u8]) -> Roster {
        let id = |word: &[u8]| u64::from_str_radix(str::from_utf8(word).ok()?, 16).ok();
        let words = || record.strip_prefix(MAGIC).unwrap_or_default().split(|byte| *byte == b' ');
        Roster {
            home: words().find_map(|word| id(word.strip_prefix(b"*")?)),
            others: words().filter_map(id).take(ROSTER_MAX + 1).collect(),
        }
    }

    /// The record.
    pub fn encode(&self) -> Vec<u8> {
        let home = self.home.map(|id| format!(" *{id:x}"));
        let words = home.into_iter().chain(self.others.iter().map(|id| format!(" {id:x}")));
        [MAGIC, words.collect::<String>().as_bytes()].concat()
    }

    fn all(&self) -> impl Iterator<Item = u64> {
        self.home.into_iter().chain(self.others.iter().copied())
    }
}

/// A router, as its master sees it.
#[derive(Default)]
struct Present {
    /// Its connections that have logged in.
    links: usize,
    /// The last sign of life on one of its trunks. While there is one, the router stays listed without clients.
    heard_at: Option<MonoMs>,
}

/// What a node knows of the master that it has replaced.
#[derive(Clone, Copy)]
pub struct Predecessor {
    /// Its process still runs, and so does the router in it.
    pub is_running: bool,
    /// Routers have used the group. That decides if the master has logged no roster.
    pub had_routers: bool,
    /// The group has two sites.
    pub has_distant_routers: bool,
}

struct Wait {
    awaited: BTreeSet<u64>,
    until: MonoMs,
    /// The awaited routers may have no subscriptions here, so PUBLISH waits too.
    lacks_subscribers: bool,
}

#[derive(Default)]
struct State {
    present: BTreeMap<u64, Present>,
    /// The router in this process has ended.
    is_home_gone: bool,
    /// The last roster in this node's log; `None` if that is unknown.
    logged: Option<Roster>,
    /// A replica may lack that roster.
    owes_record: bool,
    /// The node has followed a master since it last served.
    has_followed: bool,
    /// When the routers of `logged` have last reported.
    reports: BTreeMap<u64, MonoMs>,
    wait: Option<Wait>,
    /// A migration has begun this wait, and its end renews it.
    handover: Option<Wait>,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Routers {
    state: Mutex<State>,
    /// When the wait ends; 0 without one, and [`u64::MAX`] before it has begun. The path of a command reads only this.
    until: AtomicU64,
}

impl Routers {
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.state);
        let result = change(&mut state);
        state.wait.take_if(|wait| wait.awaited.is_empty());
        let until = state.wait.as_ref().map_or(0, |wait| wait.until.0);
        self.until.store(if state.has_followed { u64::MAX } else { until }, Release);
        result
    }

    /// A connection of this router has logged in. True if the roster may have changed.
    pub fn arrive(&self, id: u64) -> bool {
        let mut state = lock(&self.state);
        let is_new = !state.present.contains_key(&id);
        state.present.entry(id).or_default().links += 1;
        is_new
    }

    /// Such a connection has ended.
    pub fn leave(&self, id: u64) {
        lock(&self.state).present.entry(id).and_modify(|it| it.links -= 1);
    }

    /// One of a router's trunks last had input at this time. `None` says that one has closed.
    pub fn hear(&self, id: u64, time: Option<MonoMs>) {
        if let Some(router) = lock(&self.state).present.get_mut(&id).filter(|_| id != UNNAMED) {
            router.heard_at = time.and(time.max(router.heard_at));
        }
    }

    /// The router in this process has ended.
    pub fn end_home(&self) {
        lock(&self.state).is_home_gone = true;
    }

    /// The routers that a successor should wait for. `home` is the ID of the one in this process.
    pub fn roster(&self, home: u64, now: MonoMs) -> Roster {
        lock(&self.state).roster(home, now)
    }

    /// Whether [`Routers::log`] would log a record. A group that has never had a router needs none.
    pub fn is_due(&self, home: u64, now: MonoMs, is_in_use: bool) -> bool {
        lock(&self.state).due(home, now, is_in_use).is_some()
    }

    /// Gives the roster's record to `append` if the log lacks it. The caller has a stripe of a master whose log may grow.
    pub fn log(&self, home: u64, now: MonoMs, is_in_use: bool, append: impl FnOnce(&[u8])) {
        let mut state = lock(&self.state);
        if let Some(roster) = state.due(home, now, is_in_use) {
            append(&roster.encode());
            (state.logged, state.owes_record) = (Some(roster), false);
        }
    }

    /// A replica begins to follow without the last record.
    pub fn owe_record(&self) {
        lock(&self.state).owes_record = true;
    }

    /// This node follows a master.
    pub fn follow(&self) {
        self.change(|state| (state.has_followed, state.wait, state.handover) = (true, None, None));
    }

    /// Takes the master's roster. `None` says that this node's data no longer comes from the log that had the last one.
    pub fn apply(&self, roster: Option<Roster>) {
        let mut state = lock(&self.state);
        state.reports.clear();
        state.logged = roster;
    }

    /// Whether [`Routers::holds`] can be true.
    #[inline]
    pub fn may_hold(&self) -> bool {
        self.until.load(Acquire) != 0
    }

    /// When the present wait ends.
    #[inline]
    pub fn deadline(&self) -> Option<MonoMs> {
        Some(self.until.load(Acquire)).filter(|it| !matches!(*it, 0 | u64::MAX)).map(MonoMs)
    }

    /// This node serves as a master. Begins the wait, unless the node has served since it last followed.
    pub fn serve(&self, now: MonoMs, predecessor: impl FnOnce() -> Predecessor) {
        if self.until.load(Acquire) != u64::MAX {
            return;
        }
        let predecessor = predecessor();
        self.change(|state| {
            if !std::mem::take(&mut state.has_followed) {
                return;
            }
            let mut awaited: BTreeSet<u64> = match &state.logged {
                Some(roster) if predecessor.is_running => roster.all().collect(),
                Some(roster) => roster.others.clone(),
                None => predecessor.had_routers.then_some(UNNAMED).into_iter().collect(),
            };
            let reports = std::mem::take(&mut state.reports);
            awaited.retain(|id| reports.get(id).is_none_or(|at| now.since(*at) > EARLY_MS));
            let ms = if predecessor.has_distant_routers { DISTANT_WAIT_MS } else { WAIT_MS };
            state.wait = Some(Wait { awaited, until: now + ms, lacks_subscribers: true });
        });
    }

    /// Slots are about to move from or to this master. Waits for the routers on these rosters, which will report once they know.
    pub fn expect(&self, now: MonoMs, rosters: &[Roster], lacks_subscribers: bool) {
        let awaited: BTreeSet<u64> = rosters.iter().flat_map(Roster::all).collect();
        self.change(|state| {
            state.handover = Some(Wait { awaited, until: now + WAIT_MS, lacks_subscribers });
            state.add_handover(now);
        });
    }

    /// The slots have moved, and the routers get their full time from now on.
    pub fn renew_wait(&self, now: MonoMs) {
        self.change(|state| {
            state.add_handover(now);
            state.handover = None;
        });
    }

    /// Whether a command that counts clients has to wait. PUBLISH `counts_only_subscribers`.
    pub fn holds(&self, now: MonoMs, counts_only_subscribers: bool) -> bool {
        let applies = |wait: &Wait| wait.lacks_subscribers || !counts_only_subscribers;
        lock(&self.state).wait.as_ref().is_some_and(|wait| now < wait.until && applies(wait))
    }

    /// A router has brought all its clients here. True if that ends the wait.
    pub fn report(&self, id: u64, now: MonoMs) -> bool {
        self.change(|state| {
            if id == UNNAMED {
                return false;
            }
            if state.has_followed && state.logged.iter().flat_map(Roster::all).any(|it| it == id) {
                state.reports.insert(id, now);
            }
            state.handover.iter_mut().for_each(|wait| _ = wait.awaited.remove(&id));
            state.wait.as_mut().is_some_and(|it| it.awaited.remove(&id) && it.awaited.is_empty())
        })
    }

    /// Ends a wait whose time is up. True if it has.
    #[inline]
    pub fn expire(&self, now: MonoMs) -> bool {
        self.deadline().is_some_and(|until| until <= now)
            && self.change(|state| state.wait.take_if(|wait| wait.until <= now).is_some())
    }
}

impl State {
    fn roster(&mut self, home: u64, now: MonoMs) -> Roster {
        let is_silent = |it: &Present| it.heard_at.is_some_and(|at| now.since(at) >= SILENT_MS);
        self.present.retain(|id, it| {
            *id == home || it.links > 0 || (it.heard_at.is_some() && !is_silent(it))
        });
        let mut others = self.present.iter().filter(|(id, it)| **id != home && !is_silent(it));
        let mut listed: BTreeSet<u64> = others.by_ref().take(ROSTER_MAX).map(|it| *it.0).collect();
        listed.extend(others.next().map(|_| UNNAMED));
        let has_home = self.present.contains_key(&home) && !self.is_home_gone;
        Roster { home: has_home.then_some(home), others: listed }
    }

    fn due(&mut self, home: u64, now: MonoMs, is_in_use: bool) -> Option<Roster> {
        if self.has_followed {
            return None;
        }
        let mut roster = self.roster(home, now);
        // If this master fails too, its successor waits for the routers that are still on their way.
        roster.others.extend(self.wait.iter().flat_map(|it| &it.awaited).filter(|id| **id != home));
        let is_known = match &self.logged {
            Some(logged) => *logged == roster && !self.owes_record,
            None => roster == Roster::default() && !is_in_use,
        };
        (!is_known).then_some(roster)
    }

    fn add_handover(&mut self, now: MonoMs) {
        let Some(handover) = &self.handover else { return };
        let (awaited, until) = (BTreeSet::new(), now + WAIT_MS);
        let wait = self.wait.get_or_insert(Wait { awaited, until, lacks_subscribers: false });
        wait.awaited.extend(&handover.awaited);
        wait.until = until;
        wait.lacks_subscribers |= handover.lacks_subscribers;
    }
}

pub(crate) fn fuzz(data: &[u8]) {
    let roster = Roster::decode(&[MAGIC, data].concat());
    assert_eq!(Roster::decode(&roster.encode()), roster);
}

#[cfg(test)]
mod tests;
