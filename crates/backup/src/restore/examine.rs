//! Decides about a key that the target has, or has had from an earlier run.

use anyhow::Result;
use queues::Role;
use structures::{Entry, ValueRef};

use super::Mode;
use super::compare::Clocks;
use super::digest::{self, Digest, Digests};
use super::pipeline::Pipeline;
use super::reader::{Reader, Stored};
use super::state::{Item, State};

/// Why the source's value does not arrive in full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The target keeps its own value for the key, or for some elements.
    Differs,
    /// The target's queue lacks so many jobs, and the user has not asked for a merge.
    Refilled(usize),
    /// A stream lacks so many entries, and cannot take their IDs.
    Stuck(usize),
    /// The target has another job under this job's ID.
    Displaced,
}

/// What becomes of a key.
#[derive(Default)]
pub struct Finding {
    /// By position, the elements to add. Empty if there are none.
    pub wanted: Vec<bool>,
    pub conflict: Option<Conflict>,
    /// The target's key was compared, and has the source's value or all of its elements.
    pub is_equal: bool,
    /// What can be recorded without any write.
    pub notes: Vec<Digest>,
}

impl From<Conflict> for Finding {
    fn from(conflict: Conflict) -> Finding {
        Finding { conflict: Some(conflict), ..Finding::default() }
    }
}

#[derive(Clone, Copy)]
pub struct Examiner<'a> {
    pub state: &'a State,
    pub record: &'a Digests,
    pub mode: Mode,
    /// Jobs go into a queue that the target has, also without `--merge`. That queue has appeared since the user saw the plan.
    pub merges_jobs: bool,
    /// A restore compares the values that it leaves alone only to find [traces](super::traces). A copy always does.
    pub seeks_traces: bool,
    pub clocks: Clocks,
}

impl Examiner<'_> {
    /// The items are in one database. Each has a flag that says whether the target has its key.
    pub fn all(&self, pipeline: &mut Pipeline, items: &[(Item<'_>, bool)]) -> Result<Vec<Finding>> {
        let mut findings = Vec::from_iter(items.iter().map(|_| Finding::default()));
        let mut open = Vec::new();
        for (at, (item, is_present)) in items.iter().enumerate() {
            let (role, whole) = (self.state.role(item), digest::of_key(item.id(), item.entry));
            let is_compared = self.state.is_live || self.seeks_traces || role == Role::NumberedJob;
            if self.record.has(whole) {
                continue;
            } else if matches!(role, Role::Transient | Role::Counter) {
                findings[at].notes.push(whole);
            } else if !is_present {
                findings[at] = self.one(item, role, whole, None);
            } else if is_compared || self.may_add(item, role, true) {
                open.push((at, role, whole));
            } else {
                findings[at] = self.leave(item, role, whole, None);
            }
        }
        let Some((first, _)) = items.first() else { return Ok(findings) };
        let keys = Vec::from_iter(open.iter().map(|(at, ..)| &*items[*at].0.key));
        let mut reader = Reader::new(self.clocks.target);
        reader.fetch(pipeline, first.db, &keys, &mut |number, dumped| {
            let ((at, role, whole), key) = (open[number], keys[number]);
            findings[at] = match dumped.decode(key)? {
                Stored::Nothing => self.one(&items[at].0, role, whole, None),
                Stored::Unsupported(_) => self.leave(&items[at].0, role, whole, None),
                Stored::Value(value, expire_at) => {
                    self.one(&items[at].0, role, whole, Some(Entry::new(key, value, expire_at)))
                }
            };
            Ok(())
        })?;
        Ok(findings)
    }

    /// Whether elements may go into the target's key, or the run has to stop for them.
    fn may_add(&self, item: &Item<'_>, role: Role, is_present: bool) -> bool {
        let (value, is_itemised) =
            (item.entry.value(), self.record.has(Digest::itemised(item.id())));
        // After a FLUSHDB, the other databases have lost nothing.
        let has_lost = self.state.flushed_db.is_none_or(|db| db as usize == item.source.number());
        match role {
            _ if !digest::is_collection(value) => false,
            Role::Registry => true,
            Role::NumberedJob | Role::Transient => false,
            _ if role.holds_jobs() => !is_present || (has_lost && self.mode != Mode::Skip),
            _ if !is_present => is_itemised,
            _ if !has_lost || self.state.is_own_past || !matches!(self.mode, Mode::Merge(_)) => {
                false
            }
            _ => is_itemised || (is_mergeable(value, role) && !self.record.has_id(item.id())),
        }
    }

    /// `found` is what the target has.
    fn one(&self, item: &Item<'_>, role: Role, whole: Digest, found: Option<Entry>) -> Finding {
        if role == Role::NumberedJob
            && let Some(found) = &found
        {
            return match queues::is_displaced(item.entry.value(), found.value()) {
                true => Conflict::Displaced.into(),
                false => Finding { notes: vec![whole], ..Finding::default() },
            };
        }
        let is_other_type =
            found.as_ref().is_some_and(|it| it.type_name() != item.entry.type_name());
        if is_other_type || !self.may_add(item, role, found.is_some()) {
            return self.leave(item, role, whole, found);
        }
        let mut finding = self.elements(item, found.as_ref());
        let count = finding.wanted.iter().filter(|it| **it).count();
        let is_merge = self.merges_jobs || matches!(self.mode, Mode::Merge(_));
        if role == Role::Registry {
            finding.conflict = None;
        } else if count > 0 && found.is_some() && !is_merge {
            return Conflict::Refilled(count).into();
        } else if count > 0 && !self.can_append(item, &finding.wanted, found.as_ref()) {
            return if role.holds_jobs() { Conflict::Stuck(count) } else { Conflict::Differs }
                .into();
        } else if count == 0
            && !is_merge
            && self.state.is_live
            && !self.record.has(Digest::itemised(whole.id))
        {
            // A plain copy promises equal keys.
            finding.conflict = self.leave(item, role, whole, found).conflict;
        }
        if count == 0 {
            finding.wanted.clear();
            finding.notes.extend(finding.conflict.is_none().then_some(whole));
        }
        finding
    }

    /// For a key that stays as it is. Elements that a later merge could add are not recorded.
    fn leave(&self, item: &Item<'_>, role: Role, whole: Digest, found: Option<Entry>) -> Finding {
        let is_equal = found.is_some_and(|it| self.clocks.horizon().is_equal(item.entry, it));
        let differs = self.state.is_live && !is_equal;
        let note = if differs { Digest::differing(whole.id) } else { whole };
        Finding {
            wanted: Vec::new(),
            conflict: differs.then_some(Conflict::Differs),
            is_equal,
            notes: Vec::from_iter(
                (is_equal || !is_mergeable(item.entry.value(), role)).then_some(note),
            ),
        }
    }

    /// An element is wanted if neither the record nor the target has it.
    fn elements(&self, item: &Item<'_>, found: Option<&Entry>) -> Finding {
        let (ours, has_equal) = digest::of_elements(item.id(), item.entry.value());
        let theirs = found.map(|it| digest::of_elements(item.id(), it.value()).0);
        let mut theirs = Digests::new(theirs.unwrap_or_default());
        // Equal values identify no job, so they count only if the target has all of the list.
        if has_equal && !ours.iter().all(|it| theirs.has(*it)) {
            theirs = Digests::default();
        }
        let is_equal = found.is_some() && ours.iter().all(|it| theirs.has(*it));
        let mut finding = Finding { is_equal, ..Finding::default() };
        for digest in ours {
            let is_known = self.record.has_id(digest.id) || theirs.has_id(digest.id);
            finding.wanted.push(!is_known);
            if !is_known || self.record.has(digest) {
                continue;
            } else if theirs.has(digest) {
                finding.notes.push(digest);
            } else {
                finding.notes.push(Digest::differing(digest.id));
                finding.conflict = Some(Conflict::Differs);
            }
        }
        finding.notes.push(Digest::itemised(item.id()));
        finding
    }

    /// A stream takes entries only at its end. Their consumer groups are there only if an earlier run has brought the stream.
    fn can_append(&self, item: &Item<'_>, wanted: &[bool], found: Option<&Entry>) -> bool {
        let ValueRef::Stream(ours) = item.entry.value() else { return true };
        let Some(ValueRef::Stream(theirs)) = found.map(Entry::value) else { return false };
        let first = ours.iter().zip(wanted).find(|(_, is_wanted)| **is_wanted);
        self.record.has(Digest::itemised(item.id()))
            && first.is_some_and(|(entry, _)| entry.id > theirs.last_id())
    }
}

/// Whether two values that share only their name can be joined. The fields of a hash belong together, unless each is a job.
fn is_mergeable(value: ValueRef<'_>, role: Role) -> bool {
    digest::is_collection(value) && (role.holds_jobs() || !matches!(value, ValueRef::Hash(_)))
}
