//! Numbers a link's requests within a session of its node, so that [`super::resume`] can learn what became of them.
//!
//! A link *leases* a session before its first write. The router pools sessions between links, so a short-lived client costs the
//! node no record and itself no round trip.

use super::ending::Halt;
use super::link::{Expected, Link};
use super::queue::Queue;
use super::resume::Broken;
use super::setup::Setup;
use super::state::State;
use super::{Context, Session};
use crate::command::Kind;
use crate::{frame, lock, replay};
use std::collections::{BTreeMap, VecDeque};
use stdx::MonoMs;

/// A link that cannot get a session asks again after this time.
const RETRY_MS: u64 = 1000;
/// After a write and this many bytes of replies, an idle link lets its node free them.
const ACKNOWLEDGE_BYTES: usize = 4 << 10;

/// `--replay`
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Replay {
    /// On nodes in sync mode
    Auto,
    /// Also in async mode
    Yes,
    /// Never
    No,
}

/// The router's own commands about replay, by what their replies mean.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Offer,
    Open,
    /// Fences the last link of a pooled session.
    Reclaim,
    Resume,
    Watch,
    Id,
    /// Makes WAIT count the earlier writes to this slot's shard.
    Inherit(u16),
    /// The last ID of the stream whose `$` is this argument of XREAD.
    LastId(usize),
}

/// Why a [`Step`] has failed.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// It may succeed after a pause.
    Temporary,
    /// The session goes on without it, and logs this warning.
    Lasting(String),
}

impl Failure {
    pub fn check_temporary(reply: &[u8]) -> Result<(), Failure> {
        match replay::refusal(Kind::Plain, reply).is_some() || reply.starts_with(b"-BUSY ") {
            true => Err(Failure::Temporary),
            false => Ok(()),
        }
    }

    pub fn lasting(consequence: &str, reply: &[u8]) -> Failure {
        let why = String::from_utf8_lossy(frame::error(reply).unwrap_or_default());
        Failure::Lasting(format!("{consequence}: {why}"))
    }
}

/// What a node that keeps sessions has said about itself.
pub struct Offer {
    pub is_sync: bool,
    /// Sessions stay on their shard. Empty in a group.
    pub shard: Vec<u8>,
    /// The node's name for this connection.
    pub connection: Vec<u8>,
    /// Changes when acknowledged writes may have been lost. Empty if unknown.
    pub lineage: Vec<u8>,
    /// Its script cache has followed the group's since a SCRIPT FLUSH.
    pub has_flushed_scripts: bool,
    /// From a node that can send the messages since a time: its clock, and the router's when that reading arrived.
    pub clock: Option<(u64, MonoMs)>,
    /// After a change of master, its counts of clients wait until the routers have returned.
    pub awaits_routers: bool,
    /// It has `ROUTER TRY`, and lets no WATCH overtake a refused command.
    pub takes_barriers: bool,
    /// When the link may next ask for the offer or for a session.
    ask_at: MonoMs,
    /// A pooled session was unknown, so the others may be too.
    wants_new: bool,
    /// The session whose [`Step::Reclaim`] is under way.
    reclaimed: Option<Lease>,
}

impl Offer {
    /// Reads the reply to `ROUTER HELLO`.
    pub fn parse(cx: &Context, reply: &[u8]) -> Option<Offer> {
        let [mode, shard, connection, _, ..] = frame::elements(reply).collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let text = |frame| frame::string(frame).unwrap_or_default().to_vec();
        let is_sync = frame::string(mode) == Some(b"sync");
        let flushed = frame::elements(reply).nth(5).and_then(frame::integer);
        let mut offer = Offer {
            clock: frame::elements(reply)
                .nth(6)
                .and_then(frame::integer)
                .map(|ms| (ms.unsigned_abs(), cx.now)),
            has_flushed_scripts: is_sync && flushed == Some(1),
            awaits_routers: frame::elements(reply).nth(8).and_then(frame::integer) == Some(1),
            takes_barriers: frame::elements(reply).nth(9).and_then(frame::integer) == Some(1),
            is_sync,
            shard: text(shard),
            connection: text(connection),
            lineage: frame::elements(reply).nth(4).map(text).unwrap_or_default(),
            ask_at: cx.now,
            wants_new: false,
            reclaimed: None,
        };
        if !offer.allows(cx.settings.replay) {
            offer.ask_at = cx.now + RETRY_MS;
        }
        Some(offer)
    }

    pub fn allows(&self, replay: Replay) -> bool {
        replay == Replay::Yes || (replay == Replay::Auto && self.is_sync)
    }
}

pub struct Lease {
    pub shard: Vec<u8>,
    user: Vec<u8>,
    pub id: u64,
    pub attempt: u64,
    /// The number of the next command.
    pub next: u64,
    /// A write of this attempt may still run.
    pub needs_fence: bool,
    /// Since the last header: whether it has written, and the bytes of its replies.
    has_written: bool,
    pub received: usize,
}

impl Lease {
    /// The command that fences all earlier attempts, and asks for the replies after `answered`.
    pub fn resume(&mut self, answered: u64) -> Vec<u8> {
        self.attempt += 1;
        command("RESUME", &[self.id, self.attempt, answered])
    }
}

/// Encodes one of the router's own commands.
pub fn command(name: &str, numbers: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    push_command(&mut out, name, numbers);
    out
}

#[inline]
fn push_command(out: &mut Vec<u8>, name: &str, numbers: &[u64]) {
    resp::push_array_len(out, 2 + numbers.len());
    resp::push_bulk(out, b"ROUTER");
    resp::push_bulk(out, name.as_bytes());
    for number in numbers {
        out.push(b'$');
        stdx::push_u64(out, u64::from(number.checked_ilog10().unwrap_or(0)) + 1);
        out.extend_from_slice(b"\r\n");
        stdx::push_u64(out, *number);
        out.extend_from_slice(b"\r\n");
    }
}

/// How long a node keeps a session without a connection: well beyond the time for which the router tries to resume it.
fn keep_ms(cx: &Context) -> u64 {
    cx.settings.hold_timeout_ms.clamp(60_000, 3_600_000) * 2
}

type ShardAndUser = (Vec<u8>, Vec<u8>);

/// Unused sessions, oldest first, with the time until which their nodes surely keep them.
#[derive(Default)]
pub struct Pool(BTreeMap<ShardAndUser, VecDeque<(Lease, MonoMs)>>);

impl Pool {
    pub fn put(cx: &Context, lease: Lease) {
        let Pool(pool) = &mut *lock(&cx.common.pool);
        pool.retain(|_, leases| {
            while leases.pop_front_if(|(_, until)| *until <= cx.now).is_some() {}
            !leases.is_empty()
        });
        let leases = pool.entry((lease.shard.clone(), lease.user.clone())).or_default();
        leases.push_back((lease, cx.now + keep_ms(cx) / 2));
    }

    fn take(cx: &Context, key: &ShardAndUser) -> Option<Lease> {
        let (lease, until) = lock(&cx.common.pool).0.get_mut(key)?.pop_back()?;
        (cx.now < until).then_some(lease)
    }
}

impl Link {
    /// Whether it has a session, or expects to get one before its first write.
    pub(super) fn protects_writes(&self, cx: &Context) -> bool {
        let may_ask = |offer: &Offer| offer.allows(cx.settings.replay) && offer.ask_at <= cx.now;
        self.lease.is_some() || (self.has_served && self.offer.as_deref().is_some_and(may_ask))
    }

    /// Gives a request its number, or 0 without a session. It has this many commands.
    #[inline]
    pub(super) fn number(&mut self, commands: usize, is_write: bool) -> u64 {
        self.write_due_header();
        let Some(lease) = &mut self.lease else { return 0 };
        lease.has_written |= is_write;
        lease.next += commands as u64;
        lease.next - commands as u64
    }

    /// Tells the node which replies have arrived. After a refusal it runs no command on data until it knows that.
    #[inline]
    pub(super) fn write_due_header(&mut self) {
        if self.needs_header && self.lease.is_some() {
            self.write_header();
        }
    }

    fn write_header(&mut self) {
        let Some(lease) = &mut self.lease else { return };
        let oldest = self.expected.iter().find_map(|expected| match expected {
            Expected::Request { sent, .. } => Some(sent.number),
            Expected::Setup(_) => None,
        });
        (lease.has_written, lease.received) = (lease.has_written && oldest.is_some(), 0);
        let numbers = [lease.next, oldest.unwrap_or(lease.next) - 1];
        self.needs_header = false;
        self.output_end +=
            self.output.extend_with(|out| push_command(out, "BATCH", &numbers)) as u64;
    }

    /// Lets the node free large replies that would otherwise wait for the next request.
    pub(super) fn acknowledge(&mut self) {
        let is_due = |lease: &Lease| lease.has_written && lease.received >= ACKNOWLEDGE_BYTES;
        if self.lease.as_deref().is_some_and(is_due) && self.is_idle() {
            self.write_header();
        }
    }

    fn use_session(&mut self, lease: Lease) {
        self.write(&command("USE", &[lease.id, lease.attempt]));
        (self.lease, self.needs_header) = (Some(Box::new(lease)), true);
    }

    /// Stops numbering requests.
    pub(super) fn end_lease(&mut self) -> Option<Lease> {
        let lease = self.lease.take()?;
        self.write(&command("USE", &[0, 0]));
        Some(*lease)
    }

    /// The node does not know the session.
    pub(super) fn abandon_lease(&mut self) {
        if let (Some(_), Some(offer)) = (self.end_lease(), &mut self.offer) {
            offer.wants_new = true;
        }
    }

    /// Asks whether the node keeps sessions, and whether it has closed the previous link on purpose.
    pub(super) fn ask_for_offer(&mut self, cx: &Context, broken: &[Broken]) {
        if cx.settings.replay != Replay::No {
            let earlier = broken.iter().find(|broken| broken.node == self.node);
            let words = [&b"ROUTER"[..], b"HELLO"].into_iter();
            let words = words.chain(earlier.map(|broken| &broken.connection[..]));
            self.send_setup(Setup::Replay(Step::Offer), &frame::command(words));
        }
    }

    /// Whether a write may be sent on a link that is ready and has no session. If it has to wait for one, this asks for it once
    /// `may_ask` allows.
    pub(super) fn lease_for_write(
        &mut self,
        cx: &Context,
        state: &State,
        broken: &[Broken],
        may_ask: impl FnOnce() -> bool,
    ) -> bool {
        let is_idle = self.is_idle();
        let Some(offer) = &mut self.offer else { return true };
        if !offer.allows(cx.settings.replay) {
            // The group may have changed to sync mode.
            if offer.ask_at <= cx.now {
                offer.ask_at = cx.now + RETRY_MS;
                self.ask_for_offer(cx, broken);
            }
            return true;
        }
        if cx.now < offer.ask_at {
            cx.stats.unprotected_writes.increment();
            return true;
        }
        // A read without a number could not be told from a later write's view of the data.
        let (shard, wants_new) = (offer.shard.clone(), offer.wants_new);
        if !is_idle || !may_ask() {
            return false;
        }
        let pooled = if wants_new { None } else { Pool::take(cx, &(shard, state.user().to_vec())) };
        match (pooled, &mut self.offer) {
            (Some(mut lease), Some(offer)) if lease.needs_fence => {
                let resume = lease.resume(lease.next - 1);
                offer.reclaimed = Some(lease);
                self.send_setup(Setup::Replay(Step::Reclaim), &resume);
            }
            (Some(lease), _) => self.use_session(lease),
            (None, _) => {
                self.send_setup(Setup::Replay(Step::Open), &command("OPEN", &[keep_ms(cx)]))
            }
        }
        self.lease.is_some()
    }

    /// A resume has returned this many bytes of replies. The node keeps them until the session's next header, so the link
    /// takes a session with large ones and acknowledges them at once.
    pub(super) fn release_resumed(
        &mut self,
        cx: &Context,
        user: &[u8],
        lease: Lease,
        bytes: usize,
    ) {
        let is_own = lease.user == user;
        if bytes >= ACKNOWLEDGE_BYTES && is_own && self.lease.is_none() && self.is_idle() {
            self.use_session(lease);
            self.write_header();
        } else {
            Pool::put(cx, lease);
        }
    }

    /// The client may have logged in as another user, who cannot use the same session. Nothing is in flight.
    pub(super) fn follow_user(&mut self, cx: &Context, user: &[u8]) {
        if self.lease.as_ref().is_some_and(|lease| lease.user != user) {
            self.end_lease().into_iter().for_each(|lease| Pool::put(cx, lease));
        }
    }

    /// The client is gone.
    pub(super) fn return_lease(&mut self, cx: &Context, queue: &Queue) {
        let needs_fence = self.requests().any(|number| queue[number].traits.is_write);
        if let Some(lease) = self.lease.take() {
            Pool::put(cx, Lease { needs_fence, ..*lease });
        }
    }

    /// Takes the reply to [`Step::Open`] or [`Step::Reclaim`].
    fn on_session(&mut self, cx: &Context, user: &[u8], reply: &[u8]) -> Result<(), Failure> {
        let Some(offer) = &mut self.offer else { return Ok(()) };
        let id = frame::integer(reply).and_then(|id| u64::try_from(id).ok());
        match (offer.reclaimed.take(), id) {
            (reclaimed, _) if replay::refusal(Kind::Plain, reply).is_some() => {
                reclaimed.into_iter().for_each(|lease| Pool::put(cx, lease));
                return Err(Failure::Temporary);
            }
            (Some(_), _) if frame::is_error(reply) => offer.wants_new = true,
            (Some(lease), _) => self.use_session(Lease { needs_fence: false, ..lease }),
            (None, Some(id)) => {
                offer.wants_new = false;
                let shard = offer.shard.clone();
                self.use_session(Lease {
                    shard,
                    user: user.to_vec(),
                    id,
                    attempt: 0,
                    next: 1,
                    needs_fence: false,
                    has_written: false,
                    received: 0,
                });
            }
            (None, None) => {
                offer.ask_at = cx.now + RETRY_MS;
                return Err(Failure::lasting("its writes cannot be replayed for now", reply));
            }
        }
        Ok(())
    }
}

impl Session {
    /// False if the link is unusable.
    pub(super) fn on_replay_reply(
        &mut self,
        cx: &Context,
        at: usize,
        step: Step,
        reply: &[u8],
    ) -> bool {
        let refusal = replay::refusal(Kind::Plain, reply);
        let is_master = refusal != Some(replay::Refusal::NotMaster);
        let (link, mut result) = (&mut self.links[at], Ok(()));
        match step {
            Step::Offer => self.on_offer(cx, at, reply),
            Step::Open | Step::Reclaim => {
                result = link.on_session(cx, self.state.user(), reply);
                // The client learns the reason if it times out.
                if result == Err(Failure::Temporary)
                    && let Some(number) = self.queue.next_unsent()
                {
                    self.queue.take_reply(number);
                    self.queue.extend_reply(number, reply);
                }
            }
            Step::Resume => self.on_resume(cx, at, refusal.is_some(), reply),
            Step::Watch => {
                if let Some(watch) = &mut self.state.watch {
                    result = watch.on_restored(cx, link.node, reply);
                }
            }
            Step::Id => {
                if let Err(why) = self.identity.on_claimed(self.state.cache(), reply) {
                    self.halt(cx, why);
                }
            }
            Step::Inherit(slot) => result = self.state.writes.on_inherit(link, slot, reply),
            Step::LastId(argument) => {
                self.blocking.on_last_id(argument, reply);
                return true;
            }
        }
        match result {
            Ok(()) => {}
            Err(Failure::Temporary) => self.backoff.fail(cx.now),
            Err(Failure::Lasting(warning)) => self.warning = Some(warning),
        }
        is_master
    }

    fn on_offer(&mut self, cx: &Context, at: usize, reply: &[u8]) {
        let link = &mut self.links[at];
        let broken = self.broken.extract_if(.., |broken| broken.node == link.node).next();
        let Some(offer) = Offer::parse(cx, reply) else { return };
        self.orphans.iter_mut().for_each(|orphan| orphan.note_shard(cx, link.node, &offer.shard));
        if !self.identity.note_offer(cx, &offer, link.has_claimed_id) {
            link.retire(cx);
        }
        if offer.has_flushed_scripts {
            link.gate.cancel(Setup::LoggedScript);
        }
        link.offer = Some(Box::new(offer));
        let [was_dismissed, was_killed] =
            [3, 7].map(|at| frame::elements(reply).nth(at).and_then(frame::integer) == Some(1));
        if was_dismissed && broken.is_some_and(|broken| broken.was_in_use || was_killed) {
            self.halt(cx, Halt::Disconnect("the node has closed its connection on purpose"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::context;
    use crate::session::testing::{encode, link, sent};

    #[test]
    fn a_pooled_session_serves_only_its_user() {
        let cx = context(&[1]);
        let (mut link, mut state) = (link(&cx, 1), State::default());
        assert_eq!(link.on_session(&cx, b"app", b":5\r\n"), Ok(()));
        link.follow_user(&cx, state.user());
        assert!(!link.lease_for_write(&cx, &state, &[], || true));
        assert_eq!(sent(&mut link), ["ROUTER USE 5 0", "ROUTER USE 0 0", "ROUTER OPEN 120000"]);
        state.login = Some(encode("AUTH app secret"));
        assert!(link.lease_for_write(&cx, &state, &[], || true));
        assert_eq!(sent(&mut link), ["ROUTER USE 5 0"]);
    }
}
