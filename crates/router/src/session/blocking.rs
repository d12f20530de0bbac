//! Sends a blocking command late, or again, as if it had been waiting all along: with its deadline, and with its place in a stream.

use super::lease::Step;
use super::link::Link;
use super::queue::Request;
use super::setup::Setup;
use crate::frame;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use stdx::MonoMs;

/// A shorter delay leaves the timeout as it is.
const DELAY_MS_MIN: u64 = 10;

/// The blocking command in the queue. It runs alone.
#[derive(Default)]
pub struct Blocking {
    since: MonoMs,
    /// What `$` meant when the command was first sent, by argument.
    last_ids: BTreeMap<usize, Vec<u8>>,
    /// The user may not ask for a stream's last ID.
    is_denied: bool,
    /// Two masters have failed with the command in flight.
    pub is_bounded: bool,
}

impl Blocking {
    pub fn begin(&mut self, now: MonoMs) {
        (self.since, self.is_bounded) = (now, false);
        self.last_ids.clear();
    }

    /// Takes the reply to `XREVRANGE key + - COUNT 1`. Later entries have higher IDs than the last one that exists.
    pub fn on_last_id(&mut self, argument: usize, reply: &[u8]) {
        if frame::is_error(reply) {
            self.is_denied |= reply.starts_with(b"-NOPERM") || reply.starts_with(b"-ERR unknown");
            return;
        }
        let entry = frame::elements(reply).next();
        let id = entry.and_then(|entry| frame::string(frame::elements(entry).next()?));
        self.last_ids.insert(argument, id.unwrap_or(b"0-0").to_vec());
    }
}

/// Where a blocking command has its timeout and its stream IDs.
#[derive(Debug, Default, PartialEq, Eq)]
struct Layout {
    /// The argument, and whether it counts seconds and not milliseconds.
    timeout: Option<(usize, bool)>,
    ids: Range<usize>,
}

fn layout(words: &[Cow<'_, [u8]>]) -> Layout {
    let is = |at: usize, name: &str| words[at].eq_ignore_ascii_case(name.as_bytes());
    let last = words.len() - 1;
    if !is(0, "xread") && !is(0, "xreadgroup") {
        let at = if is(0, "blmpop") || is(0, "bzmpop") { 1 } else { last };
        let timeout = (last > 1).then_some((at, !is(0, "wait") && !is(0, "waitaof")));
        return Layout { timeout, ids: 0..0 };
    }
    let (mut at, mut timeout) = (1, None);
    while at < last && !is(at, "streams") {
        timeout = is(at, "block").then_some((at + 1, false)).or(timeout);
        at += if is(at, "group") { 3 } else { 2 - usize::from(is(at, "noack")) };
    }
    let count = last.saturating_sub(at);
    let has_ids = is(0, "xread") && timeout.is_some() && count.is_multiple_of(2);
    Layout { timeout, ids: if has_ids { words.len() - count / 2..words.len() } else { 0..0 } }
}

/// What is left of a timeout. `None` if it is endless or invalid, and so stays.
fn remaining(timeout: &[u8], in_seconds: bool, elapsed_ms: u64) -> Option<Vec<u8>> {
    let ms = match in_seconds {
        true => stdx::parse_f64(timeout).filter(|seconds| *seconds < 1e12)? * 1000.0,
        false => stdx::parse_i64(timeout).filter(|ms| *ms < 1 << 50)? as f64,
    };
    // Servers read 0 as no timeout, and some round down to it.
    let left = (ms as u64).saturating_sub(elapsed_ms).max(2);
    let text =
        if in_seconds { format!("{}.{:03}", left / 1000, left % 1000) } else { left.to_string() };
    (ms >= 2.0).then(|| text.into_bytes())
}

impl Blocking {
    /// Prepares the request for a link, and returns its bytes if they have to differ. The error is a reason to disconnect the client.
    /// Nothing may be sent ahead of a request that `follows_caching`, because CLIENT CACHING applies to the very next command.
    pub fn prepare(
        &self,
        now: MonoMs,
        link: &mut Link,
        request: &Request,
        bytes: &[u8],
        follows_caching: bool,
    ) -> Result<Option<Vec<u8>>, &'static str> {
        let elapsed_ms = now.since(self.since);
        let is_late = elapsed_ms >= DELAY_MS_MIN;
        let mut words: Vec<_> =
            frame::elements(bytes).filter_map(frame::string).map(Cow::from).collect();
        let Layout { timeout, ids } = layout(&words);
        let mut has_changed = false;
        if let Some((at, in_seconds)) = timeout.filter(|_| is_late)
            && let Some(left) = remaining(&words[at], in_seconds, elapsed_ms)
        {
            (words[at], has_changed) = (left.into(), true);
        }
        let may_ask = !self.is_denied && !follows_caching;
        for argument in ids.clone() {
            match self.last_ids.get(&argument) {
                _ if *words[argument] != *b"$" => {}
                Some(id) => (words[argument], has_changed) = (id.into(), true),
                None if may_ask => {
                    let key = &*words[argument - ids.len()];
                    link.write_due_header();
                    if request.redirect.as_ref().is_some_and(|redirect| redirect.is_ask) {
                        link.send_own(Setup::Ignore, &frame::command(["ASKING"]), 0);
                    }
                    let ask = frame::command([&b"XREVRANGE"[..], key, b"+", b"-", b"COUNT", b"1"]);
                    link.send_own(Setup::Replay(Step::LastId(argument)), &ask, 0);
                }
                None if request.is_replay => {
                    return Err("XREAD cannot keep its place without the permission for XREVRANGE");
                }
                None => {}
            }
        }
        has_changed |= self.is_bounded && super::resume::bound_count(&mut words);
        Ok(has_changed.then(|| frame::command(words)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::context;
    use crate::session::queue::{Finish, Queue, Traits};
    use crate::session::testing::{encode, link, sent};

    #[test]
    fn timeouts_and_ids_are_found() {
        for (line, timeout, ids) in [
            ("BRPOP a b 5", Some((3, true)), 0..0),
            ("BLMPOP 5 1 a LEFT", Some((1, true)), 0..0),
            ("WAIT 1 100", Some((2, false)), 0..0),
            ("BLPOP", None, 0..0),
            ("XREAD COUNT 1 BLOCK 9 STREAMS block b $ 0", Some((4, false)), 8..10),
            ("XREAD STREAMS block $", None, 0..0),
            ("XREAD BLOCK 9 STREAMS a", Some((2, false)), 0..0),
            ("XREADGROUP GROUP block streams NOACK BLOCK 9 STREAMS a >", Some((6, false)), 0..0),
        ] {
            let words: Vec<_> = line.split(' ').map(|word| word.as_bytes().into()).collect();
            assert_eq!(layout(&words), Layout { timeout, ids }, "{line}");
        }
    }

    #[test]
    fn a_timeout_shrinks_but_never_becomes_endless() {
        let left = |timeout: &str, in_seconds| {
            remaining(timeout.as_bytes(), in_seconds, 1500).map(|it| String::from_utf8(it).unwrap())
        };
        assert_eq!(left("5", true).as_deref(), Some("3.500"));
        assert_eq!(left("0.25", true).as_deref(), Some("0.002"));
        assert_eq!(left("1500", false).as_deref(), Some("2"));
        for unchanged in ["0", "-1", "soon", "inf"] {
            assert_eq!((left(unchanged, true), left(unchanged, false)), (None, None));
        }
    }

    #[test]
    fn a_replayed_xread_keeps_its_place_and_its_deadline() {
        let (mut blocking, mut queue) = (Blocking::default(), Queue::default());
        let (mut link, xread) = (link(&context(&[1]), 1), encode("XREAD BLOCK 900 STREAMS s $"));
        queue.push(Traits::LOCAL, None, &xread, 1, Finish::Relay);
        assert_eq!(blocking.prepare(MonoMs(0), &mut link, &queue[0], &xread, false), Ok(None));
        assert_eq!(sent(&mut link), ["ROUTER OWN 0", "XREVRANGE s + - COUNT 1"]);
        queue[0].is_replay = true;
        assert!(blocking.prepare(MonoMs(400), &mut link, &queue[0], &xread, true).is_err());
        blocking.on_last_id(5, b"*1\r\n*2\r\n$3\r\n7-1\r\n*0\r\n");
        let again = blocking.prepare(MonoMs(400), &mut link, &queue[0], &xread, false);
        assert_eq!(again, Ok(Some(encode("XREAD BLOCK 500 STREAMS s 7-1"))));
    }
}
