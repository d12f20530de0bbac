//! KEYS, DBSIZE and FLUSHDB of the spread database, slot by slot.
//!
//! Asking every master at once would count a migrating slot twice or not at all. Each step of a sweep is routed like a key
//! instead, so it follows the slot. Other servers refuse the step, and are asked all at once.

use super::merge::{Merge, Merged, partial};
use super::scan::{Purpose, Scan};
use super::{Part, Plan, Scope, UNCONFINED, coverage, global};
use crate::frame;
use commands::numbered::Sweep;
use resp::OwnedArgs;
use std::collections::BTreeSet;

pub enum Goal {
    Keys { pattern: Vec<u8> },
    Size,
    Flush,
}

/// A sweep between two steps.
pub struct Sweeper {
    goal: Goal,
    /// 0 after the last step.
    cursor: u64,
    names: BTreeSet<Vec<u8>>,
    /// The size of the replies that the names came in.
    pub held_bytes: usize,
    /// Keys that were counted instead of named. For FLUSHDB, the UNLINKs that have run.
    count: usize,
    /// The replies are those to FLUSHDB's UNLINKs.
    is_deleting: bool,
}

impl Sweeper {
    pub fn plan(scope: Scope<'_>, goal: Goal) -> Plan {
        let slot = scope.topology.masters().first().map_or(0, |master| master.0);
        let cursor = Sweep { slot, ..Sweep::default() }.cursor();
        Sweeper {
            goal,
            cursor,
            names: BTreeSet::new(),
            held_bytes: 0,
            count: 0,
            is_deleting: false,
        }
        .step()
    }

    fn step(self) -> Plan {
        let cursor = format!("{}{}", Sweep::MARK, self.cursor);
        let words: &[&[u8]] = match &self.goal {
            Goal::Keys { pattern } => &[b"KEYS", pattern, cursor.as_bytes()],
            Goal::Size => &[b"DBSIZE", cursor.as_bytes()],
            Goal::Flush => &[b"SCAN", cursor.as_bytes()],
        };
        let part = Part { needs_help: true, ..Part::new(Some(Sweep::of(self.cursor).slot), words) };
        Plan { parts: vec![part], merge: Merge::Sweep(self) }
    }

    /// `None` if a reply has an unexpected shape.
    pub fn merge(mut self, scope: Scope<'_>, replies: &[Vec<u8>]) -> Option<Merged> {
        let was_deleting = std::mem::take(&mut self.is_deleting);
        if was_deleting {
            self.count += replies.iter().filter(|reply| !frame::is_error(reply)).count();
        }
        if let Some(error) = replies.iter().find_map(|reply| frame::error(reply)) {
            return Some(self.fail(scope, error));
        }
        if !was_deleting {
            self.held_bytes += replies[0].len();
            let mut elements = frame::elements(&replies[0]);
            let mut page = frame::elements(elements.next()?);
            self.cursor = stdx::parse_u64(frame::string(page.next()?)?)?;
            self.names.extend(
                frame::elements(page.next()?).filter_map(frame::string).map(<[u8]>::to_vec),
            );
            self.count =
                self.count.checked_add(frame::integer(elements.next()?)?.try_into().ok()?)?;
        }
        Some(match self.goal {
            Goal::Flush if !self.names.is_empty() => {
                let mut unlink = OwnedArgs::from_parts(&["UNLINK"]);
                std::mem::take(&mut self.names).iter().for_each(|name| unlink.push(name));
                let (parts, _) = super::split(&unlink.as_args(), 1, 0);
                Merged::Continue(Plan {
                    parts,
                    merge: Merge::Sweep(Sweeper { is_deleting: true, held_bytes: 0, ..self }),
                })
            }
            _ if self.cursor != 0 => Merged::Continue(self.step()),
            Goal::Keys { .. } => Merged::Reply(frame::command(self.names)),
            Goal::Size => {
                Merged::Reply(format!(":{}\r\n", self.count + self.names.len()).into_bytes())
            }
            Goal::Flush => Merged::Reply(frame::OK.to_vec()),
        })
    }

    fn fail(self, scope: Scope<'_>, error: &[u8]) -> Merged {
        let refusals = [UNCONFINED, "ERR wrong number of arguments", "ERR invalid cursor"];
        let has_deleted = matches!(self.goal, Goal::Flush) && self.count > 0;
        if !refusals.iter().any(|refusal| error.starts_with(refusal.as_bytes())) {
            return Merged::Reply(if has_deleted {
                partial(error)
            } else {
                frame::error_reply(error)
            });
        }
        Merged::Continue(match self.goal {
            Goal::Keys { pattern } => {
                let parts = global::to_each(scope, &[b"KEYS", &pattern[..]]);
                coverage::of_walk(scope, Plan { parts, merge: Merge::Keys })
            }
            Goal::Size => global::without_help(scope, "dbsize"),
            Goal::Flush => Scan::own(scope, Purpose::Flush { has_deleted }, 0),
        })
    }
}
