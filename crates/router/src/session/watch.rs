//! Keeps a WATCH across links and masters.
//!
//! A node in sync mode answers WATCH with a *mark* for each key: a place in its log. From the marks, any later master can watch the
//! keys again and search its log for a change in between.
//!
//! Invariant: EXEC goes only to a link that watches every key as of its first WATCH. Where no link can, the router answers null.

use super::lease::Step;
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
}

fn strings(frame: &[u8]) -> Vec<&[u8]> {
    frame::elements(frame).filter_map(frame::string).collect()
}

impl Session {
    /// The bytes of a WATCH that asks for marks, if this link's node has them.
    pub(super) fn ask_for_marks(&self, number: usize, at: usize) -> Option<Vec<u8>> {
        self.links[at].offer.as_ref().filter(|offer| offer.keeps_state)?;
        let watch = strings(self.queue.bytes(number));
        Some(frame::command([&b"ROUTER"[..], b"MARK"].into_iter().chain(watch)))
    }

    /// A WATCH has succeeded.
    pub(super) fn on_watch(&mut self, cx: &Context, at: usize, number: usize) {
        let (link, reply) = (&mut self.links[at], self.queue.take_reply(number));
        self.queue.extend_reply(number, frame::OK);
        link.is_watching = true;
        let watch = self.state.watch.get_or_insert_with(|| {
            let (slot, marks) = (self.queue[number].slot, Some(BTreeMap::new()));
            let mut watch =
                Watch { slot, node: None, known_owner: None, marks, asked: None, bytes: 0 };
            watch.settle_on(cx, link.node);
            watch
        });
        // A restore that is under way lacks these keys.
        watch.asked = None;
        watch.node.take_if(|node| *node != link.node);
        let (new, words) = (strings(&reply), strings(self.queue.bytes(number)));
        watch.marks.take_if(|_| new.len() + 1 != words.len());
        let Some(marks) = &mut watch.marks else { return };
        for (mark, key) in new.into_iter().zip(&words[1..]) {
            let database = mark.split(|byte| *byte == b':').next().unwrap_or_default();
            marks.entry((database.to_vec(), key.to_vec())).or_insert_with(|| {
                watch.bytes += key.len() + mark.len() + ENTRY_BYTES;
                mark.to_vec()
            });
        }
    }

    /// Restores the watch without waiting for EXEC, while the master's backlog still reaches back to the marks.
    #[inline]
    pub(super) fn restore_watch(&mut self, cx: &Context) {
        if let Some(&Watch { slot, .. }) = self.state.watch.as_ref().filter(|it| it.needs_restore())
            && self.queue.in_flight() == 0
            && !self.is_closed
            && let Some(at) = self.link_for(cx, slot)
            && self.links[at].is_ready()
        {
            self.watches_on(cx, at);
        }
    }

    /// Whether EXEC may be sent on a link that is ready. If its node has to watch the keys first, this sees to that.
    pub(super) fn watches_on(&mut self, cx: &Context, at: usize) -> bool {
        let node = Some(self.links[at].node);
        let Some(watch) = self.state.watch.as_mut().filter(|it| it.node != node) else {
            return true;
        };
        watch.node = None;
        if watch.needs_restore()
            && self.is_due(cx, self.backoff.until)
            && let Some(Watch { marks: Some(marks), asked, .. }) = &mut self.state.watch
        {
            let pairs = marks.iter().flat_map(|((_, key), mark)| [&mark[..], key]);
            let command = frame::command([&b"ROUTER"[..], b"WATCH"].into_iter().chain(pairs));
            let link = &mut self.links[at];
            link.send_setup(Setup::Replay(Step::Watch), &command);
            (*asked, link.is_watching) = (Some(link.node), true);
        }
        false
    }

    /// Takes the reply to `ROUTER WATCH`. It has no new marks if a key has changed, and the node then fails EXEC itself.
    pub(super) fn on_watch_restored(
        &mut self,
        cx: &Context,
        at: usize,
        is_refused: bool,
        reply: &[u8],
    ) {
        let node = self.links[at].node;
        let Some(watch) = self.state.watch.as_mut().filter(|it| it.asked == Some(node)) else {
            return;
        };
        watch.asked = None;
        if is_refused || reply.starts_with(b"-BUSY ") {
            self.backoff.fail(cx.now);
        } else if reply.starts_with(b"*") {
            let marks = watch.marks.iter_mut().flat_map(BTreeMap::values_mut);
            marks.zip(strings(reply)).for_each(|(mark, new)| *mark = new.to_vec());
            watch.settle_on(cx, node);
        } else {
            watch.marks = None;
            let why = String::from_utf8_lossy(frame::error(reply).unwrap_or_default());
            self.warning = Some(format!("its WATCH could not be restored: {why}"));
        }
    }
}
