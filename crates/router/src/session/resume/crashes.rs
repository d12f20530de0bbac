//! Keeps a request that crashes masters from crashing every successor.
//!
//! Once two masters have gone with the same request in flight, it is sent again only if its work is small by its nature. Any other
//! gets an error. It has not run, or else it would not be up for replay. A link that breaks while its master lives is no crash.
//!
//! A blocked consumer is in flight at every crash, and the router cannot see whether it only waited. So it is sent again with a COUNT
//! that makes it small. It loses nothing by that, because its next call gets the rest.

use crate::command::{self, Kind};
use crate::frame;
use crate::replay::Status;
use crate::session::state::Transaction;
use crate::session::{Context, Link, Session};
use resp::{Args, OwnedArgs};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

const CRASHES_MAX: usize = 2;
/// The most arguments or elements of a small command, and commands of a small transaction.
const ELEMENTS_MAX: usize = 1000;
const COUNT_MAX: &[u8] = b"1000";
/// The most bytes of a small request, and of a string that it creates.
const BYTES_MAX: usize = 1 << 20;
/// A node's name for a connection starts with so much of its run ID.
const RUN_ID_BYTES: usize = 12;

const REASON: &str = "Two masters failed while this request was in flight, so the router did not send it again. It was not executed.";

/// A node's address, and its run ID if it has told that.
type Process = (SocketAddr, Vec<u8>);

fn process(link: &Link) -> Process {
    let name = link.offer.iter().flat_map(|offer| &offer.connection);
    (link.node, name.take(RUN_ID_BYTES).copied().collect())
}

/// For each request that was in flight on a lost link, the processes that it was sent to.
#[derive(Default)]
pub struct Losses(BTreeMap<usize, BTreeSet<Process>>);

impl Losses {
    pub fn note(&mut self, number: usize, link: &Link) {
        self.0.entry(number).or_default().insert(process(link));
    }

    /// Whether the first request of the queue was lost on enough processes to be a suspect. Forgets those before it.
    #[inline]
    fn has_suspect(&mut self, first: usize) -> bool {
        while let Some(oldest) = self.0.first_entry().filter(|it| *it.key() < first) {
            oldest.remove();
        }
        self.0.get(&first).is_some_and(|lost| lost.len() >= CRASHES_MAX)
    }

    /// Whether it still is one, given that the process on the `next` link has not crashed.
    fn confirms(&self, number: usize, next: &Link) -> bool {
        let lost = &self.0[&number];
        lost.len() - usize::from(lost.contains(&process(next))) >= CRASHES_MAX
    }

    /// A suspect was refused. The rest of its pipeline was lost once, and is probably more of the same.
    fn pass_on(&mut self, number: usize) {
        let crashed = self.0.remove(&number).unwrap_or_default();
        self.0.values_mut().for_each(|lost| lost.extend(crashed.iter().cloned()));
    }
}

impl Session {
    /// Answers the next requests if they may have crashed two masters. Replays go one at a time, so each is first before it is sent.
    #[inline]
    pub(in crate::session) fn refuse_suspects(&mut self, cx: &Context) {
        while !self.is_closed && self.queue.losses.has_suspect(self.queue.numbers().start) {
            let number = self.queue.numbers().start;
            let request = &self.queue[number];
            let (traits, is_group) = (request.traits, !cx.settings.shape.is_cluster());
            let next = match request.redirect.as_ref().map(|redirect| redirect.node) {
                _ if request.status() != Status::Unsent => return,
                Some(node) => self.link_to(cx, node),
                None => self.link_for(cx, request.slot),
            };
            let next = next.map(|at| &self.links[at]).filter(|link| link.is_ready());
            let (bytes, is_exec) = (self.queue.bytes(number), traits.kind == Kind::Exec);
            let open = self.state.transaction.as_ref().filter(|_| is_group);
            if !next.is_some_and(|link| self.queue.losses.confirms(number, link))
                || is_small_request(bytes, is_exec, open)
            {
                return;
            }
            let mut words =
                frame::elements(bytes).filter_map(frame::string).map(Cow::from).collect();
            if traits.may_block && bound_count(&mut words) {
                self.blocking.is_bounded = true;
                return;
            }
            self.queue.losses.pass_on(number);
            if is_exec && is_group {
                // The link has restored the transaction that ends here.
                self.links.iter_mut().for_each(|link| link.retire(cx));
            }
            let code = if is_exec { "EXECABORT Transaction discarded because of:" } else { "ERR" };
            self.queue.settle(number, &frame::error_reply(format!("{code} {REASON}")));
            self.warning =
                Some("refused a request that was in flight when two masters failed".into());
            self.deliver(cx);
        }
    }
}

/// `open` is the transaction that the node has open.
fn is_small_request(bytes: &[u8], is_exec: bool, open: Option<&Transaction>) -> bool {
    match open {
        _ if bytes.len() > BYTES_MAX => false,
        Some(open) if is_exec => {
            let queued = || open.queued.iter().map(|(_, args)| args);
            queued().len() <= ELEMENTS_MAX
                && queued().map(OwnedArgs::mem_usage).sum::<usize>() <= BYTES_MAX
                && queued().all(|args| is_small(&args.as_args()))
        }
        // It is only queued.
        Some(_) => true,
        None => frame::frames(bytes).enumerate().all(|(index, command)| {
            let words: Vec<_> = frame::elements(command).filter_map(frame::string).collect();
            index < ELEMENTS_MAX && is_small(&OwnedArgs::from_parts(&words).as_args())
        }),
    }
}

/// Limits a blocking command to a few elements. False if it does not wait for new ones.
pub fn bound_count(words: &mut Vec<Cow<'_, [u8]>>) -> bool {
    let is = |at: usize, name: &str| {
        words.get(at).is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()))
    };
    let (mut at, mut count) = (1, None);
    if is(0, "xread") || is(0, "xreadgroup") {
        let mut blocks = false;
        while at + 1 < words.len() && !is(at, "streams") {
            blocks |= is(at, "block");
            count = is(at, "count").then_some(at + 1).or(count);
            at += if is(at, "group") { 3 } else { 2 - usize::from(is(at, "noack")) };
        }
        let mut ids = words.iter().skip((at + 1).midpoint(words.len()));
        if !blocks || !is(at, "streams") || (is(0, "xreadgroup") && ids.any(|id| **id != *b">")) {
            return false;
        }
        if count.is_none() {
            words.splice(at..at, [&b"COUNT"[..], COUNT_MAX].map(Cow::from));
        }
    } else if (is(0, "blmpop") || is(0, "bzmpop"))
        && words.len() > 2
        && is(words.len() - 2, "count")
    {
        count = Some(words.len() - 1);
    }
    let is_large = |number: i64| !(1..=ELEMENTS_MAX as i64).contains(&number);
    if let Some(at) = count.filter(|at| stdx::parse_i64(&words[*at]).is_some_and(is_large)) {
        words[at] = COUNT_MAX.into();
    }
    true
}

/// Whether a command's arguments bound its work to a few elements, whatever the keys hold.
fn is_small(args: &Args<'_>) -> bool {
    let command = command::find(args);
    let number = |at: usize| args.get(at).and_then(stdx::parse_i64);
    let is_within = |at, most: usize| number(at).is_none_or(|n| n.unsigned_abs() <= most as u64);
    let counts = || (1..args.len()).filter(|at| args.is(*at, "count")).map(|at| at + 1);
    let has_small_count = || counts().all(|at| is_within(at, ELEMENTS_MAX));
    match command.spec.name {
        _ if command.kind.changes_state() || command.kind == Kind::Wait => true,
        _ if args.len() > ELEMENTS_MAX => false,
        "set" | "setex" | "psetex" | "mset" | "msetnx" | "msetex" | "del" | "rename" | "blpop"
        | "brpop" | "lmove" | "blmove" | "rpoplpush" | "brpoplpush" | "geoadd" | "publish"
        | "spublish" | "ping" | "echo" | "time" | "role" | "info" | "script|load"
        | "script|exists" => true,
        "lpop" | "rpop" | "spop" | "zpopmin" | "zpopmax" | "srandmember" | "hrandfield"
        | "zrandmember" => is_within(2, ELEMENTS_MAX),
        "lmpop" | "blmpop" | "zmpop" | "bzmpop" | "xautoclaim" | "scan" | "hscan" | "sscan"
        | "zscan" => has_small_count(),
        "xread" | "xreadgroup" | "xrange" | "xrevrange" => {
            let streams = (1..args.len()).find(|at| args.is(*at, "streams"));
            let only_waits = streams.is_some_and(|at| {
                args.iter().skip((at + 1).midpoint(args.len())).all(|id| id == b"$")
            });
            only_waits || (has_small_count() && counts().any(|at| number(at) > Some(0)))
        }
        "setrange" => is_within(2, BYTES_MAX),
        "setbit" => is_within(2, 8 * BYTES_MAX),
        _ => command.spec.flags.contains(commands::Flags::FAST),
    }
}

#[cfg(test)]
mod tests;
