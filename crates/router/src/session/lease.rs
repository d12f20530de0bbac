//! Numbers a link's requests within a session of its node, so that [`super::resume`] can learn what became of them.
//!
//! A link *leases* a session before its first write. The router pools sessions between links, so a short-lived client costs the
//! node no record and itself no round trip.

use super::ending::Halt;
use super::link::{Expected, Link};
use super::setup::Setup;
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
    Listen,
    /// LISTEN on a shard.
    Follow,
    Feed,
    Missed,
    Watch,
    Id,
    /// Makes WAIT count the earlier writes to this slot's shard.
    Inherit(u16),
    /// The last ID of the stream whose `$` is this argument of XREAD.
    LastId(usize),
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
    /// In sync mode it logs scripts and keyspace events, and restores watches and client IDs. Releases before 0.4.0 do not.
    pub keeps_state: bool,
    /// Its script cache has followed the group's since a SCRIPT FLUSH.
    pub has_flushed_scripts: bool,
    /// From a shard that keeps messages: its clock, and the router's when that reading arrived.
    pub clock: Option<(u64, MonoMs)>,
    /// When the link may next ask for the offer or for a session.
    ask_at: MonoMs,
    /// A pooled session was unknown, so the others may be too.
    wants_new: bool,
    /// The session whose [`Step::Reclaim`] is under way.
    reclaimed: Option<Lease>,
}

impl Offer {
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
        if self.needs_header && self.lease.is_some() {
            self.write_header();
        }
        let Some(lease) = &mut self.lease else { return 0 };
        lease.has_written |= is_write;
        lease.next += commands as u64;
        lease.next - commands as u64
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
}

impl Session {
    /// Asks whether the node keeps sessions, and whether it has closed the previous link on purpose.
    pub(super) fn ask_for_offer(&mut self, cx: &Context, at: usize) {
        let link = &mut self.links[at];
        if cx.settings.replay != Replay::No {
            let earlier = self.broken.iter().find(|broken| broken.node == link.node);
            let words = [&b"ROUTER"[..], b"HELLO"].into_iter();
            let words = words.chain(earlier.map(|broken| &broken.connection[..]));
            link.send_setup(Setup::Replay(Step::Offer), &frame::command(words));
        }
    }

    fn user(&self) -> Vec<u8> {
        let login = self.state.login.as_deref().unwrap_or_default();
        match frame::elements(login).filter_map(frame::string).collect::<Vec<_>>()[..] {
            [_, user, _] => user.to_vec(),
            _ => b"default".to_vec(),
        }
    }

    /// Whether a write may be sent on a link that is ready. If it has to wait for a session, this sees to that.
    pub(super) fn lease_for_write(&mut self, cx: &Context, at: usize) -> bool {
        let needs_login = self.needs_login();
        let link = &mut self.links[at];
        let is_idle = link.is_idle();
        let Some(offer) = link.offer.as_mut().filter(|_| link.lease.is_none() && !needs_login)
        else {
            return true;
        };
        if !offer.allows(cx.settings.replay) {
            // The group may have changed to sync mode.
            if offer.ask_at <= cx.now {
                offer.ask_at = cx.now + RETRY_MS;
                self.ask_for_offer(cx, at);
            }
            return true;
        }
        if cx.now < offer.ask_at {
            cx.stats.unprotected_writes.increment();
            return true;
        }
        // A read without a number could not be told from a later write's view of the data.
        let (shard, wants_new) = (offer.shard.clone(), offer.wants_new);
        if !is_idle || !self.is_due(cx, self.backoff.until) {
            return false;
        }
        let pooled = if wants_new { None } else { Pool::take(cx, &(shard, self.user())) };
        let link = &mut self.links[at];
        match (pooled, &mut link.offer) {
            (Some(mut lease), Some(offer)) if lease.needs_fence => {
                let resume = lease.resume(lease.next - 1);
                offer.reclaimed = Some(lease);
                link.send_setup(Setup::Replay(Step::Reclaim), &resume);
            }
            (Some(lease), _) => link.use_session(lease),
            (None, _) => {
                link.send_setup(Setup::Replay(Step::Open), &command("OPEN", &[keep_ms(cx)]))
            }
        }
        link.lease.is_some()
    }

    /// A resume has returned this many bytes of replies. The node keeps them until the session's next header, so the link
    /// takes a session with large ones and acknowledges them at once.
    pub(super) fn release_resumed(&mut self, cx: &Context, at: usize, lease: Lease, bytes: usize) {
        let is_own = lease.user == self.user();
        let link = &mut self.links[at];
        if bytes >= ACKNOWLEDGE_BYTES && is_own && link.lease.is_none() && link.is_idle() {
            link.use_session(lease);
            link.write_header();
        } else {
            Pool::put(cx, lease);
        }
    }

    /// The client may have logged in as another user, who cannot use the same sessions. Nothing is in flight.
    pub(super) fn follow_user(&mut self, cx: &Context) {
        let user = self.user();
        for link in &mut self.links {
            if link.lease.as_ref().is_some_and(|lease| lease.user != user) {
                link.end_lease().into_iter().for_each(|lease| Pool::put(cx, lease));
            }
        }
    }

    /// The client is gone.
    pub(super) fn return_leases(&mut self, cx: &Context) {
        for link in &mut self.links {
            let needs_fence = link.requests().any(|number| self.queue[number].traits.is_write);
            if let Some(lease) = link.lease.take() {
                Pool::put(cx, Lease { needs_fence, ..*lease });
            }
        }
        self.orphans.drain(..).for_each(|orphan| Pool::put(cx, orphan.lease));
    }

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
        match step {
            Step::Offer => self.on_offer(cx, at, reply),
            Step::Open | Step::Reclaim => self.on_session(cx, at, refusal.is_some(), reply),
            Step::Resume => self.on_resume(cx, at, refusal.is_some(), reply),
            Step::Watch => self.on_watch_restored(cx, at, refusal.is_some(), reply),
            Step::Id => self.on_id(cx, reply),
            Step::Listen => return self.on_listen(cx, at, refusal.is_some(), reply),
            Step::Follow => return self.on_follow(cx, at, reply),
            Step::Missed => return self.on_missed(cx, reply),
            Step::Feed => return self.on_feed_changed(at, reply),
            Step::Inherit(_) if refusal.is_some() || reply.starts_with(b"-BUSY ") => {
                self.backoff.fail(cx.now)
            }
            Step::Inherit(slot) => self.on_inherit(at, slot, reply),
            Step::LastId(argument) => {
                self.blocking.on_last_id(argument, reply);
                return true;
            }
        }
        is_master
    }

    fn on_offer(&mut self, cx: &Context, at: usize, reply: &[u8]) {
        let link = &mut self.links[at];
        let broken = self.broken.extract_if(.., |broken| broken.node == link.node).next();
        let [mode, shard, connection, was_dismissed, ..] =
            frame::elements(reply).collect::<Vec<_>>()[..]
        else {
            return;
        };
        let text = |frame| frame::string(frame).unwrap_or_default().to_vec();
        let is_sync = frame::string(mode) == Some(b"sync");
        let flushed = frame::elements(reply).nth(5).and_then(frame::integer);
        let mut offer = Offer {
            keeps_state: flushed.is_some(),
            clock: frame::elements(reply)
                .nth(6)
                .and_then(frame::integer)
                .map(|ms| (ms.unsigned_abs(), cx.now)),
            has_flushed_scripts: is_sync && flushed == Some(1),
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
        if !self.identity.note_offer(cx, &offer, link.has_claimed_id) {
            link.retire(cx);
        }
        if offer.has_flushed_scripts {
            link.gate.cancel(Setup::LoggedScript);
        }
        link.offer = Some(Box::new(offer));
        let was_killed = || frame::elements(reply).nth(7).and_then(frame::integer) == Some(1);
        if frame::integer(was_dismissed) == Some(1)
            && broken.is_some_and(|broken| broken.was_in_use || was_killed())
        {
            self.halt(cx, Halt::Disconnect("the node has closed its connection on purpose"));
        }
    }

    fn on_session(&mut self, cx: &Context, at: usize, is_refused: bool, reply: &[u8]) {
        let user = self.user();
        let link = &mut self.links[at];
        let Some(offer) = &mut link.offer else { return };
        let id = frame::integer(reply).and_then(|id| u64::try_from(id).ok());
        match (offer.reclaimed.take(), id) {
            (reclaimed, _) if is_refused => {
                reclaimed.into_iter().for_each(|lease| Pool::put(cx, lease));
                self.backoff.fail(cx.now);
                // The client learns the reason if it times out.
                if let Some(number) = self.queue.next_unsent() {
                    self.queue.take_reply(number);
                    self.queue.extend_reply(number, reply);
                }
            }
            (Some(_), _) if frame::is_error(reply) => offer.wants_new = true,
            (Some(lease), _) => link.use_session(Lease { needs_fence: false, ..lease }),
            (None, Some(id)) => {
                offer.wants_new = false;
                let shard = offer.shard.clone();
                link.use_session(Lease {
                    shard,
                    user,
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
                let why = String::from_utf8_lossy(frame::error(reply).unwrap_or_default());
                self.warning = Some(format!("its writes cannot be replayed for now: {why}"));
            }
        }
    }
}
