//! Keeps a WATCH across links and masters.
//!
//! A node in sync mode answers WATCH with a *mark* for each key: a place in its log. From the marks, any later master can watch the
//! keys again and search its log for a change in between.
//!
//! Invariant: EXEC goes only to a link that watches every key as of its first WATCH. Where no link can, the router answers null.

use super::lease::{Failure, Step};
use super::link::Link;
use super::setup::Setup;
use super::state::ENTRY_BYTES;
use super::{Context, Session};
use crate::frame;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// A key's database, as its mark begins, and its stored name.
type Key = (Vec<u8>, Vec<u8>);

pub struct Watch {
    pub slot: Option<u16>,
    /// The node that watches all the keys, if any does.
    pub node: Option<SocketAddr>,
    /// The slot's owner according to the topology of that time, which lags behind a redirection.
    known_owner: Option<SocketAddr>,
    /// `None` if the watch cannot be restored.
    marks: Option<BTreeMap<Key, Vec<u8>>>,
    /// The node that is restoring it.
    asked: Option<SocketAddr>,
    pub bytes: usize,
}

impl Watch {
    /// The link to this node is gone.
    pub fn leave(&mut self, node: SocketAddr) {
        self.node.take_if(|it| *it == node);
        self.asked.take_if(|it| *it == node);
    }

    /// Whether EXEC has to fail, because a key may have changed unnoticed.
    pub fn is_lost(&mut self, cx: &Context) -> bool {
        let owner = cx.topology.owner(self.slot.unwrap_or(0));
        self.node.take_if(|node| Some(*node) != owner && self.known_owner != owner);
        self.node.is_none() && self.marks.is_none()
    }

    fn needs_restore(&self) -> bool {
        self.node.is_none() && self.asked.is_none() && self.marks.is_some()
    }

    fn settle_on(&mut self, cx: &Context, node: SocketAddr) {
        self.node = Some(node);
        self.known_owner = self.slot.map_or(self.node, |slot| cx.topology.owner(slot));
    }

    /// A watch without keys, for the first WATCH that has succeeded.
    pub fn new(cx: &Context, slot: Option<u16>, node: SocketAddr) -> Watch {
        let marks = Some(BTreeMap::new());
        let mut watch = Watch { slot, node: None, known_owner: None, marks, asked: None, bytes: 0 };
        watch.settle_on(cx, node);
        watch
    }

    /// The bytes of a WATCH that asks for marks, if this link's node has them.
    pub fn ask_for_marks(link: &Link, request: &[u8]) -> Option<Vec<u8>> {
        link.offer.as_ref()?;
        Some(frame::command([&b"ROUTER"[..], b"MARK"].into_iter().chain(strings(request))))
    }

    /// Adds the keys of a WATCH that has succeeded.
    pub fn add(&mut self, link: &mut Link, request: &[u8], reply: &[u8]) {
        link.is_watching = true;
        // A restore that is under way lacks these keys.
        self.asked = None;
        self.node.take_if(|node| *node != link.node);
        let (new, words) = (strings(reply), strings(request));
        self.marks.take_if(|_| new.len() + 1 != words.len());
        let Some(marks) = &mut self.marks else { return };
        for (mark, key) in new.into_iter().zip(&words[1..]) {
            let database = mark.split(|byte| *byte == b':').next().unwrap_or_default();
            marks.entry((database.to_vec(), key.to_vec())).or_insert_with(|| {
                self.bytes += key.len() + mark.len() + ENTRY_BYTES;
                mark.to_vec()
            });
        }
    }

    /// Whether EXEC may be sent on a link that is ready. If its node has to watch the keys first, this asks it once `may_ask` allows.
    pub fn move_to(&mut self, link: &mut Link, may_ask: impl FnOnce() -> bool) -> bool {
        if self.node == Some(link.node) {
            return true;
        }
        self.node = None;
        if self.needs_restore() && may_ask() {
            let pairs = self.marks.iter().flatten().flat_map(|((_, key), mark)| [&mark[..], key]);
            let command = frame::command([&b"ROUTER"[..], b"WATCH"].into_iter().chain(pairs));
            link.send_setup(Setup::Replay(Step::Watch), &command);
            (self.asked, link.is_watching) = (Some(link.node), true);
        }
        false
    }

    /// Takes the reply to `ROUTER WATCH`. It has no new marks if a key has changed, and the node then fails EXEC itself.
    pub fn on_restored(
        &mut self,
        cx: &Context,
        node: SocketAddr,
        reply: &[u8],
    ) -> Result<(), Failure> {
        if self.asked.take_if(|asked| *asked == node).is_none() {
            return Ok(());
        }
        Failure::check_temporary(reply)?;
        if !reply.starts_with(b"*") {
            self.marks = None;
            return Err(Failure::lasting("its WATCH could not be restored", reply));
        }
        let marks = self.marks.iter_mut().flat_map(BTreeMap::values_mut);
        marks.zip(strings(reply)).for_each(|(mark, new)| *mark = new.to_vec());
        self.settle_on(cx, node);
        Ok(())
    }
}

fn strings(frame: &[u8]) -> Vec<&[u8]> {
    frame::elements(frame).filter_map(frame::string).collect()
}

impl Session {
    /// Restores the watch without waiting for EXEC, while the master's backlog still reaches back to the marks.
    #[inline]
    pub(super) fn restore_watch(&mut self, cx: &Context) {
        if let Some(&Watch { slot, .. }) = self.state.watch.as_ref().filter(|it| it.needs_restore())
            && self.queue.in_flight() == 0
            && !self.is_closed
            && let Some(at) = self.link_for(cx, slot)
            && self.links[at].is_ready()
            && let Some(watch) = &mut self.state.watch
        {
            watch.move_to(&mut self.links[at], || self.alarm.is_due(cx, self.backoff.until));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::context;
    use crate::session::testing::{encode, link, sent};

    /// A watch of `a` whose link is gone. The node has answered the second WATCH with `reply`.
    fn orphaned(cx: &Context, reply: &[u8]) -> Watch {
        let mut old = link(cx, 1);
        let mut watch = Watch::new(cx, None, old.node);
        watch.add(&mut old, &encode("WATCH a"), &encode("0:first"));
        watch.add(&mut old, &encode("WATCH a"), reply);
        assert!(watch.move_to(&mut old, || false));
        watch.leave(old.node);
        watch
    }

    #[test]
    fn exec_waits_until_the_successor_watches_from_the_first_mark() {
        let cx = context(&[2]);
        let (mut watch, mut new) = (orphaned(&cx, &encode("0:second")), link(&cx, 2));
        for (reply, result) in
            [(b"-LOADING wait\r\n".to_vec(), Err(Failure::Temporary)), (encode("0:third"), Ok(()))]
        {
            assert!(!watch.move_to(&mut new, || true) && !watch.move_to(&mut new, || true));
            assert_eq!(sent(&mut new), ["ROUTER WATCH 0:first a"]);
            assert_eq!(watch.on_restored(&cx, new.node, &reply), result);
        }
        assert!(watch.move_to(&mut new, || true) && !watch.is_lost(&cx));
        watch.leave(new.node);
        watch.move_to(&mut new, || true);
        assert_eq!(sent(&mut new), ["ROUTER WATCH 0:third a"]);
    }

    #[test]
    fn a_watch_is_lost_without_marks_or_after_a_gap() {
        let cx = context(&[2]);
        assert!(orphaned(&cx, frame::OK).is_lost(&cx));
        let (mut watch, mut new) = (orphaned(&cx, &encode("0:second")), link(&cx, 2));
        assert!(!watch.is_lost(&cx) && !watch.move_to(&mut new, || true));
        assert!(watch.on_restored(&cx, new.node, b"-GAP too old\r\n").is_err());
        assert!(watch.is_lost(&cx));
    }
}
