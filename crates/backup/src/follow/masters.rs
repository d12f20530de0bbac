//! Keeps one link to each master, as they come and go. It does no I/O.

use std::collections::BTreeMap;

use anyhow::Result;
use stdx::MonoMs;
use topology::Master;

use super::link::{Answer, Link};
use super::term::{ConnId, Context, Output};
use crate::servers::Layout;

/// How often the masters are looked up while all links work.
const CALM_MS: u64 = 5000;
/// The first pause after a link has ended. A successor's backlog may be short, so this is too.
const RETRY_MIN_MS: u64 = 100;
/// The pause while a master is missing.
const SEARCH_MS: u64 = 250;
/// A link that fails again and again, perhaps after a snapshot each time, waits up to this long.
const RETRY_MAX_MS: u64 = 30_000;

/// A master's process.
fn identity(master: &Master) -> String {
    master.report.info.get("run_id").to_owned()
}

/// Whether some slot has no master in the layout.
fn is_incomplete(layout: &Layout) -> bool {
    let tables = layout.masters.iter().flat_map(|master| &master.report.cluster);
    let mut owners = tables.filter(|node| !node.slots.is_empty());
    owners.any(|node| layout.masters.iter().all(|master| master.name != node.id))
}

#[derive(Default)]
pub struct Masters {
    links: BTreeMap<String, Link>,
    /// The length and the end of the pause after each master's last link.
    pauses: BTreeMap<String, (u64, MonoMs)>,
    /// `None` during a lookup.
    look_at: Option<MonoMs>,
    /// Sentinels or a cluster say who is master.
    has_authority: bool,
}

impl Masters {
    pub fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    pub fn look_if_due(&mut self, cx: &mut Context) {
        // Without an authority, a seed that returns as a master has no better claim than the present one.
        if (self.has_authority || self.is_empty())
            && self.look_at.take_if(|at| cx.wants_lookup || cx.now.mono >= *at).is_some()
        {
            cx.wants_lookup = false;
            cx.outputs.push_back(Output::FindMasters);
        }
    }

    pub fn note_lookup(&mut self, cx: &mut Context, found: Result<Layout>) {
        let soon = cx.now.mono + SEARCH_MS;
        let layout = match found {
            Ok(layout) => layout,
            Err(error) => {
                self.look_at = Some(soon);
                return cx.fail(format!("Cannot find the master: {error:#}"));
            }
        };
        self.has_authority = layout.masters.iter().any(|master| !master.name.is_empty());
        let is_wanted = |id: &String| layout.masters.iter().any(|master| identity(master) == *id);
        self.pauses.retain(|id, _| is_wanted(id));
        self.links.extract_if(.., |id, _| !is_wanted(id)).for_each(|(_, link)| link.close(cx));
        let mut look_at = if is_incomplete(&layout) { soon } else { cx.now.mono + CALM_MS };
        cx.draft.index.source.update(&layout.identity);
        for master in layout.masters {
            let id = identity(&master);
            let pause = self.pauses.get(&id).map(|it| it.1).filter(|until| cx.now.mono < *until);
            match pause.or((!cx.has_room()).then_some(soon)) {
                _ if self.links.contains_key(&id) => {}
                Some(until) => look_at = look_at.min(until),
                None => _ = self.links.insert(id, Link::open(cx, master)),
            }
        }
        self.look_at = Some(look_at);
    }

    pub fn answer(&mut self, cx: &mut Context, conn: ConnId, answer: Result<Answer>) {
        if let Some(link) = self.links.values_mut().find(|link| link.owns(conn)) {
            link.answer(cx, conn, answer);
        }
    }

    /// Gives each link its next order, and removes those that have ended.
    pub fn advance(&mut self, cx: &mut Context) {
        self.links.values_mut().for_each(|link| link.advance(cx));
        for (id, link) in self.links.extract_if(.., |_, link| link.has_ended()) {
            let last = self.pauses.get(&id).filter(|_| link.has_failed(cx));
            let pause_ms = last.map_or(RETRY_MIN_MS, |(ms, _)| (ms * 2).min(RETRY_MAX_MS));
            self.pauses.insert(id, (pause_ms, cx.now.mono + pause_ms));
            cx.wants_lookup = true;
            link.close(cx);
        }
    }

    /// Has each link read up to the present, and then end.
    pub fn finish_all(&mut self, cx: &mut Context) {
        self.links.values_mut().for_each(|link| link.finish(cx));
    }

    pub fn close_all(&mut self, cx: &mut Context) {
        std::mem::take(&mut self.links).into_values().for_each(|link| link.close(cx));
    }
}
