//! Compares a rebuilt moment with the target, orders the writes, and finds the reasons to refuse before anything is written.

use std::collections::HashSet;

use anyhow::{Context, Result, ensure};
use persistence::dump::dump_payload;
use persistence::rdb::EncodeOptions;
use queues::Role;
use stdx::counted;
use stdx::hash::BytesHasher;
use structures::{Entry, TableEntry, ValueRef};

use super::compare::{Clocks, Keys};
use super::digest::{self, Digest};
use super::examine::{Conflict, Examiner, Finding};
use super::naming::Companion;
use super::pipeline::Pipeline;
use super::receipt::Receipt;
use super::record::{Lifetime, Name, Notes, Record, Recorder};
use super::room::{Load, Room, check_room, check_values};
use super::state::{Item, State, is_alive};
use super::target::Target;
use super::traces::Traces;
use super::{Mode, walk};

/// So many keys are examined or written between two waits for all replies.
pub const PAGE_KEYS: usize = 4096;

/// The order of the writes. A stage begins once every master has acknowledged the one before, so whoever takes a job or an ID
/// finds all that belongs to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Strings, hashes and documents.
    Values,
    Sets,
    /// Sorted sets, streams and lists that hand out no work, as far as is known.
    Indexes,
    Queues,
    /// The sorted sets from which workers fill the queues, or that wake them.
    Schedules,
}

impl Stage {
    pub fn of(value: ValueRef<'_>, role: Role) -> Stage {
        match (value, role) {
            (ValueRef::Set(_), _) => Stage::Sets,
            (ValueRef::Zset(_), Role::Jobs | Role::Registry | Role::Transient) => Stage::Schedules,
            (ValueRef::List(_) | ValueRef::Stream(_), Role::Jobs) => Stage::Queues,
            (ValueRef::List(_) | ValueRef::Stream(_) | ValueRef::Zset(_), _) => Stage::Indexes,
            _ => Stage::Values,
        }
    }
}

/// One key to write.
pub struct Step<'a> {
    pub item: Item<'a>,
    pub role: Role,
    pub stage: Stage,
    /// `None` if the whole key is new.
    pub finding: Option<Box<Finding>>,
}

impl<'a> Step<'a> {
    pub fn new(state: &State, item: Item<'a>) -> Step<'a> {
        let role = state.role(&item);
        Step { stage: Stage::of(item.entry.value(), role), item, role, finding: None }
    }

    /// Whether it is one of the ordinary values, which are too many for the plan to list.
    pub fn is_bulk(&self) -> bool {
        self.stage == Stage::Values && !self.role.is_shared() && self.role != Role::Counter
    }
}

/// Entries of the source.
#[derive(Default)]
pub struct Entries(HashSet<u64, BytesHasher>);

impl Entries {
    /// False if it was there already.
    pub fn insert(&mut self, entry: &Entry) -> bool {
        self.0.insert(entry.address().addr() as u64)
    }

    pub fn has(&self, entry: &Entry) -> bool {
        !self.0.is_empty() && self.0.contains(&(entry.address().addr() as u64))
    }

    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }
}

/// What a plan is made for.
#[derive(Clone, Copy)]
pub struct Terms {
    /// Tells sources apart. Unlike [`State::origin`], it differs between running servers.
    pub source: u64,
    pub mode: Mode,
    /// Keys that expire before this are left out.
    pub now: i64,
    pub room: Room,
    pub clocks: Clocks,
    /// Missing keys are written even if the target shows [traces](super::traces) of an earlier run.
    pub adds_deleted: bool,
    /// It replaces a plan that the user has accepted, and that a failover has interrupted.
    pub is_resumed: bool,
}

pub struct Plan<'a> {
    pub terms: Terms,
    pub record: Record,
    pub recorder: Recorder,
    pub receipts: Vec<Receipt>,
    /// What the target has already.
    pub notes: Notes,
    /// By stage and database, without the [`Step::is_bulk`].
    pub steps: Vec<Step<'a>>,
    /// The keys that the target has, and those of them that gain elements.
    pub present: Entries,
    pub merged: Entries,
    pub missing: u64,
    pub expired: u64,
    /// Keys of the target that the moment lacks.
    pub extra: u64,
    /// Keys that an earlier run has brought, and that the target no longer has.
    pub deleted: u64,
    /// Keys whose value stays behind in part or in full, and streams whose jobs do.
    pub differing: Keys,
    pub stuck: Keys,
    /// Staged values that a killed restore has left.
    pub leftovers: Vec<Name>,
}

pub fn payload(value: ValueRef<'_>) -> Vec<u8> {
    dump_payload(value, &EncodeOptions { compress: false, ..EncodeOptions::default() })
}

pub fn show_key(key: &[u8]) -> String {
    let more = if key.len() > 100 { "..." } else { "" };
    format!("\"{}{more}\"", key[..key.len().min(100)].escape_ascii())
}

impl<'a> Plan<'a> {
    pub fn make(
        pipeline: &mut Pipeline,
        state: &'a State,
        target: &Target,
        terms: Terms,
    ) -> Result<Plan<'a>> {
        let mut plan = Plan::of_target(pipeline, state, terms)?;
        let mut loads = Vec::from_iter(pipeline.lanes.iter().map(|_| Load::default()));
        let mut traces = Traces::default();
        let has_known = plan.add_new(pipeline, state, target, &mut loads, &mut traces)?;
        if has_known {
            plan.add_known(pipeline, state, target, &mut loads, &mut traces)?;
        }
        plan.receipts =
            traces.check(pipeline, state, (&plan.record.digests, &mut plan.notes), terms)?;
        plan.steps.sort_by_key(|step| (step.stage, step.item.db));
        plan.missing = loads.iter().map(|load| load.missing.0).sum();
        plan.check(pipeline, state, &mut loads)?;
        Ok(plan)
    }

    /// Finds what the target has.
    fn of_target(pipeline: &mut Pipeline, state: &State, terms: Terms) -> Result<Plan<'a>> {
        let (mut present, mut extra) = (Entries::default(), 0);
        let (mut leftovers, mut records) = (Vec::new(), Vec::new());
        walk::target(pipeline, state, &mut |_, db, keys| {
            for key in keys {
                let entry = state.get(db, key).filter(|entry| is_alive(entry, terms.now));
                match (entry, Companion::parse(key)) {
                    (Some(entry), _) => _ = present.insert(entry),
                    (None, Some((Companion::Staged, _))) => leftovers.push((db, key.into())),
                    (None, Some((Companion::Merged, _))) if terms.mode != Mode::Replace => {
                        records.extend(state.goes_to(db, key).then(|| (db, key.into())));
                    }
                    (None, _) => extra += u64::from(state.covers(db, key)),
                }
            }
            Ok(())
        })?;
        Ok(Plan {
            terms,
            record: Record::load(pipeline, state, records)?,
            recorder: Recorder::default(),
            receipts: Vec::new(),
            notes: Notes::default(),
            steps: Vec::new(),
            present,
            merged: Entries::default(),
            missing: 0,
            expired: 0,
            extra,
            deleted: 0,
            differing: Keys::default(),
            stuck: Keys::default(),
            leftovers,
        })
    }

    /// Plans the keys that are written whole, and chooses what is recorded. Returns whether there are other keys.
    fn add_new(
        &mut self,
        pipeline: &Pipeline,
        state: &'a State,
        target: &Target,
        loads: &mut [Load<'a>],
        traces: &mut Traces<'a>,
    ) -> Result<bool> {
        let (mut has_known, mut has_jobs, mut has_library) = (false, false, false);
        for item in state.items() {
            if !self.is_alive(item.entry) {
                self.expired += 1;
                continue;
            }
            let step = Step::new(state, item);
            has_jobs |= step.role.is_shared();
            has_library |= step.role.shows_library(step.item.name, step.item.entry.value());
            if !self.is_new(&step.item) {
                has_known = true;
                // A counter is raised even so.
                self.steps.extend((step.role == Role::Counter).then_some(step));
                continue;
            }
            if step.role == Role::Other && state.is_traced(&step.item) {
                traces.add(&step.item, false);
            }
            let load = &mut loads[pipeline.lane_of(&step.item.key)?];
            load.add(&step.item, target.bytes(step.item.entry), self.present.has(step.item.entry));
            if !step.is_bulk() {
                self.steps.push(step);
            }
        }
        let is_merge = matches!(self.terms.mode, Mode::Merge(_));
        let lifetime = match () {
            () if self.replaces() => None,
            () if is_merge || self.record.is_kept || (has_jobs && has_library) => {
                Some(Lifetime::Kept)
            }
            () => {
                (has_jobs || state.is_live || traces.has_missing()).then_some(Lifetime::Temporary)
            }
        };
        self.recorder = Recorder::new(&self.record, lifetime, is_merge);
        Ok(has_known)
    }

    /// Plans the keys that the target has, or has had.
    fn add_known(
        &mut self,
        pipeline: &mut Pipeline,
        state: &'a State,
        target: &Target,
        loads: &mut [Load<'a>],
        traces: &mut Traces<'a>,
    ) -> Result<()> {
        let (mut refilled, mut displaced) = (Keys::default(), Keys::default());
        let seeks_traces = traces.has_missing();
        for db in state.databases() {
            let mut items = state.items_in(db);
            loop {
                let known = items.by_ref().filter(|it| self.is_alive(it.entry) && !self.is_new(it));
                let flagged =
                    known.map(|it| (self.present.has(it.entry), it)).map(|(has, it)| (it, has));
                let page = Vec::from_iter(flagged.take(PAGE_KEYS));
                if page.is_empty() {
                    break;
                }
                let examiner = self.examiner(state, self.terms.is_resumed);
                let findings = Examiner { seeks_traces, ..examiner }.all(pipeline, &page)?;
                for ((item, is_present), mut finding) in page.into_iter().zip(findings) {
                    let notes = std::mem::take(&mut finding.notes);
                    if self.recorder.lifetime.is_some() {
                        self.notes.of(pipeline, &item)?.extend(notes);
                    }
                    let lacks = |count: usize| format!("lacks {}", stdx::plural(count, "element"));
                    match finding.conflict {
                        Some(Conflict::Refilled(count)) => refilled.add_item(&item, &lacks(count)),
                        Some(Conflict::Displaced) => displaced.add_item(&item, "is taken"),
                        Some(Conflict::Stuck(count)) => self.stuck.add_item(&item, &lacks(count)),
                        Some(Conflict::Differs) => self.differing.add_item(&item, "differs"),
                        None => {}
                    }
                    if finding.wanted.is_empty() {
                        self.deleted += u64::from(!is_present);
                        let is_trace = finding.is_equal && state.is_traced(&item);
                        if is_trace && !self.record.knows(&item) && state.role(&item) == Role::Other
                        {
                            traces.add(&item, true);
                        }
                        continue;
                    }
                    let share = finding.wanted.iter().filter(|it| **it).count();
                    let load = &mut loads[pipeline.lane_of(&item.key)?];
                    load.missing.1 +=
                        (target.bytes(item.entry) / finding.wanted.len() * share) as u64;
                    load.missing.0 += u64::from(!is_present);
                    if is_present {
                        self.merged.insert(item.entry);
                    }
                    self.steps
                        .push(Step { finding: Some(finding.into()), ..Step::new(state, item) });
                }
            }
        }
        refuse_lost_jobs(state, &refilled, &displaced)
    }

    fn check(
        &mut self,
        pipeline: &mut Pipeline,
        state: &State,
        loads: &mut [Load<'_>],
    ) -> Result<()> {
        for (db, key) in &self.leftovers {
            let bytes =
                pipeline.lane_for(*db, key)?.try_call(&[b"MEMORY", b"USAGE", key])?.as_i64();
            let missing = &mut loads[pipeline.lane_of(key)?].missing;
            missing.1 = missing.1.saturating_sub(bytes.unwrap_or(0) as u64);
        }
        let mut digests = Vec::from_iter(loads.iter().map(|load| load.missing.0));
        for step in self.steps.iter().filter(|it| self.recorder.itemises(&it.item, it.role)) {
            digests[pipeline.lane_of(&step.item.key)?] += match &step.finding {
                Some(finding) => finding.wanted.iter().filter(|it| **it).count() as u64,
                None => digest::count(step.item.entry.value()),
            };
        }
        let replaces_all = self.replaces() && state.filter.is_everything();
        let is_merge = matches!(self.terms.mode, Mode::Merge(_));
        for ((lane, load), digests) in pipeline.lanes.iter_mut().zip(&*loads).zip(digests) {
            let mut check = |more| check_room(lane, load, more, self.terms.room, replaces_all);
            let record_bytes = digests * Digest::BYTES as u64;
            // Only a merge cannot do without the record.
            if self.recorder.lifetime.is_some() && !is_merge && check(record_bytes).is_err() {
                self.recorder.lifetime = None;
            }
            check(if is_merge { record_bytes } else { 0 })?;
            check_values(lane, load)?;
            if !state.extras.libraries.is_empty() {
                lane.call(&[b"FUNCTION", b"LIST"])
                    .context("the archive has functions; --match '*' leaves them out")?;
            }
        }
        if is_merge
            && let Some(name) =
                state.items().next().and_then(|it| self.recorder.name_beside(state, &it))
        {
            // No member is empty.
            pipeline
                .call(name.0, ("SREM", &name.1), &[b""])
                .context("a merge needs to write its record")?;
        }
        Ok(())
    }

    pub fn examiner<'b>(&'b self, state: &'b State, merges_jobs: bool) -> Examiner<'b> {
        let Terms { mode, clocks, .. } = self.terms;
        Examiner {
            state,
            record: &self.record.digests,
            mode,
            merges_jobs,
            seeks_traces: false,
            clocks,
        }
    }

    pub fn replaces(&self) -> bool {
        self.terms.mode == Mode::Replace
    }

    /// Whether the key is written whole, unless it has expired.
    pub fn is_new(&self, item: &Item<'_>) -> bool {
        self.replaces() || !(self.present.has(item.entry) || self.record.knows(item))
    }

    pub fn is_alive(&self, entry: &Entry) -> bool {
        is_alive(entry, self.terms.now)
    }
}

fn refuse_lost_jobs(state: &State, refilled: &Keys, displaced: &Keys) -> Result<()> {
    ensure!(
        displaced.count == 0,
        "BullMQ has given {} to another job on the target:\n{displaced}\n{OTHER_DATABASE}",
        counted(displaced.count, "ID of a waiting job", "IDs of waiting jobs")
    );
    let otherwise = match state.is_live {
        true => "--replace makes the target equal to the source",
        false => "--no-merge restores only the other keys",
    };
    ensure!(
        refilled.count == 0,
        "the target has {} already, without some of the jobs:\n{refilled}\n--merge adds those jobs, and {otherwise}.",
        counted(refilled.count, "queue or list", "queues or lists")
    );
    Ok(())
}

/// The remedy for jobs that cannot be merged.
pub const OTHER_DATABASE: &str =
    "Bring these jobs into an unused database with --db and --into-db, and run a worker there.";
