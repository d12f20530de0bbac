//! Carries out a plan, stage by stage. Each new key appears in one step.

use anyhow::{Context, Result, bail, ensure};
use indicatif::ProgressBar;
use keyspace::Database;
use persistence::dump::function_dump_payload;
use persistence::rdb::EncodeOptions;
use queues::Role;
use resp::Value;
use structures::ValueRef;
use topology::{items, printable, text};

use super::examine::Conflict;
use super::merge::Merge;
use super::naming::{Companion, Place};
use super::pipeline::{Interruption, Pipeline, Refused, check, is_redirection};
use super::plan::{PAGE_KEYS, Plan, Stage, Step, payload, show_key};
use super::record::{Lifetime, Name, Notes, Recorder};
use super::room::check_size;
use super::staged::{self, PIECE_BYTES};
use super::state::{Item, State};
use super::{End, Mode, walk};

/// The most keys in one transaction.
const GROUP_KEYS: usize = 256;

#[derive(Default)]
pub struct Outcome {
    pub written: u64,
    pub deleted: u64,
    /// The elements that were merged into lists, and into other keys.
    pub merged: [u64; 2],
    /// Keys that the target had by the time they were sent, although the plan found them missing.
    pub appeared: Vec<(Place, Vec<u8>)>,
}

/// One pass over a plan. After a failover a new plan is made, because the successor may lack what was acknowledged.
pub struct Writer<'a> {
    pub pipeline: &'a mut Pipeline,
    pub state: &'a State,
    pub plan: &'a Plan<'a>,
    pub recorder: Recorder,
    pub outcome: &'a mut Outcome,
    pub progress: &'a ProgressBar,
}

fn refused<T>(key: &[u8], reply: &Value) -> Result<T> {
    bail!("the target refuses the key {}: {}", show_key(key), printable(&text(reply)))
}

impl Writer<'_> {
    /// Everything up to the end of [`Stage::Values`].
    pub fn values(&mut self) -> Result<()> {
        let (state, plan) = (self.state, self.plan);
        self.outcome.appeared.clear();
        if plan.replaces() {
            // First, to make room. Never with FLUSHALL, which a later --before-flush would take for the accident.
            self.outcome.deleted += delete_extra(self.pipeline, state, plan)?;
        }
        write_libraries(self.pipeline, state, plan.replaces())?;
        for (db, key) in &plan.leftovers {
            // If that is refused, its TTL removes it.
            self.pipeline.lane_for(*db, key)?.try_call(&[b"UNLINK", key])?;
        }
        self.recorder.note(self.pipeline, state, &plan.notes)?;
        for step in plan.steps.iter().filter(|step| step.role == Role::Counter) {
            self.raise(step)?;
        }
        let mut page = Vec::with_capacity(PAGE_KEYS);
        for db in state.databases() {
            let items = state.items_in(db).filter(|it| plan.is_alive(it.entry) && plan.is_new(it));
            let mut steps = items.map(|it| Step::new(state, it)).filter(Step::is_bulk).peekable();
            while steps.peek().is_some() {
                page.clear();
                page.extend(steps.by_ref().take(PAGE_KEYS));
                self.create(&Vec::from_iter(&page))?;
            }
        }
        self.steps(|step| step.stage == Stage::Values && step.role != Role::Counter)
    }

    /// The later stages.
    pub fn jobs(&mut self) -> Result<()> {
        self.steps(|step| step.stage != Stage::Values)
    }

    fn steps(&mut self, is_due: impl Fn(&Step<'_>) -> bool) -> Result<()> {
        let (state, plan) = (self.state, self.plan);
        for steps in plan.steps.chunk_by(|a, b| (a.stage, a.item.db) == (b.stage, b.item.db)) {
            let (shared, whole): (Vec<_>, Vec<_>) =
                steps.iter().filter(|it| is_due(it)).partition(|it| self.is_transacted(it));
            whole.chunks(PAGE_KEYS).try_for_each(|page| self.create(page))?;
            let group =
                |it: &Step<'_>| (self.recorder.name_beside(state, &it.item), it.finding.is_some());
            let mut shared = Vec::from_iter(shared.into_iter().map(|it| (group(it), it)));
            shared.sort_by(|a, b| a.0.cmp(&b.0));
            for same in shared.chunk_by(|a, b| a.0 == b.0) {
                let mut rest = same;
                while let Some(((name, _), _)) = rest.first() {
                    let (mut group, mut bytes) = (Vec::new(), 0);
                    while bytes < PIECE_BYTES
                        && group.len() < GROUP_KEYS
                        && let Some((_, step)) = rest.split_off_first()
                    {
                        bytes += staged::plain_size(step.item.entry);
                        group.push(*step);
                    }
                    self.transact(name.as_ref(), &group)?;
                }
            }
        }
        Ok(())
    }

    /// Whether a key's elements go out in a transaction with the record.
    fn is_transacted(&self, step: &Step<'_>) -> bool {
        step.finding.is_some()
            || (self.is_recorded_at_once(step) && !staged::is_large(step.item.entry))
    }

    /// A transaction spans one slot. That is too slow for the lists of a spread database unless they are known to hold jobs.
    fn is_recorded_at_once(&self, step: &Step<'_>) -> bool {
        let is_spread = self.state.target.is_cluster && step.item.place.range == Database::Spread;
        step.role.is_shared()
            && self.recorder.lifetime.is_some_and(|it| it == Lifetime::Kept || !is_spread)
    }

    /// Either all of the steps are new keys, or none is.
    fn transact(&mut self, name: Option<&Name>, steps: &[&Step<'_>]) -> Result<()> {
        let first = steps[0];
        let attempt = match name {
            Some(name) => self.merge(name, steps),
            None => Err(Refused("the target does not take the record of a merge".into()).into()),
        };
        match attempt {
            Ok(appeared) => self.meet(appeared),
            // The user lacks a right, or the slot is moving. A single command can do with less.
            Err(error) if error.is::<Refused>() && first.finding.is_none() => {
                self.pipeline.lane_for(first.item.db, &first.item.key)?.try_call(&[b"UNWATCH"])?;
                self.create(steps)
            }
            Err(error)
                if error.is::<Refused>() && first.role == Role::Registry && name.is_none() =>
            {
                Ok(())
            }
            Err(error)
                if error.downcast_ref().is_some_and(|Refused(why)| why.starts_with("ASK ")) =>
            {
                bail!(Interruption("a slot is moving".into()))
            }
            Err(error) => Err(error.context(format!("cannot merge {}", show_key(&first.item.key)))),
        }
    }

    /// Returns the new keys that the target has by now, which it leaves out.
    fn merge<'s>(&mut self, name: &Name, steps: &[&'s Step<'s>]) -> Result<Vec<&'s Step<'s>>> {
        let lane = self.pipeline.lane_for(name.0, &name.1)?;
        let types =
            lane.call_each(&Vec::from_iter(steps.iter().map(|it| [&b"TYPE"[..], &it.item.key])))?;
        if let Some(moved) =
            types.iter().find(|it| is_redirection(it)).filter(|_| steps[0].finding.is_none())
        {
            bail!(Refused(text(moved)));
        }
        let end = if let Mode::Merge(end) = self.plan.terms.mode { end } else { End::Auto };
        let mut merge = Merge::new(lane, &mut self.recorder, name);
        let (mut appeared, mut merged) = (Vec::new(), [0; 2]);
        for (&step, kind) in steps.iter().zip(types) {
            let is_absent = check(kind)?.as_str() == Some("none");
            if is_absent || step.finding.is_some() {
                let is_list = matches!(step.item.entry.value(), ValueRef::List(_));
                merged[usize::from(!is_list)] += merge.add(self.state, step, end, is_absent)?;
            } else {
                appeared.push(step);
            }
        }
        merge.commit()?;
        self.outcome.merged = [0, 1].map(|at| self.outcome.merged[at] + merged[at]);
        self.count(steps.len() - appeared.len());
        Ok(appeared)
    }

    /// Deals with keys of one database that clients have created since the plan was made. Jobs join the new ones.
    fn meet(&mut self, appeared: Vec<&Step<'_>>) -> Result<()> {
        let (state, plan) = (self.state, self.plan);
        let (joined, left): (Vec<_>, Vec<_>) = appeared
            .into_iter()
            .partition(|it| it.role.is_shared() || it.role == Role::NumberedJob);
        self.leave(&left)?;
        for &Step { ref item, role, stage, .. } in joined {
            let examiner = plan.examiner(state, true);
            let mut finding = examiner.all(self.pipeline, &[(item.clone(), true)])?.remove(0);
            ensure!(
                !matches!(finding.conflict, Some(Conflict::Stuck(_) | Conflict::Displaced)),
                "a client has created {} meanwhile, and its jobs cannot be merged",
                show_key(&item.key)
            );
            let mut notes = Notes::default();
            notes.of(self.pipeline, item)?.append(&mut finding.notes);
            self.recorder.note(self.pipeline, state, &notes)?;
            if finding.conflict.is_some() || (finding.wanted.is_empty() && role != Role::Registry) {
                self.outcome.appeared.push((item.place, item.name.into()));
            }
            if !finding.wanted.is_empty() {
                let step = Step { item: item.clone(), role, stage, finding: Some(finding.into()) };
                self.transact(self.recorder.name_beside(state, item).as_ref(), &[&step])?;
            }
        }
        Ok(())
    }

    /// Leaves keys that clients have created as they are, and records them, so that no later run brings them back.
    fn leave(&mut self, steps: &[&Step<'_>]) -> Result<()> {
        let reported =
            steps.iter().filter(|it| !matches!(it.role, Role::Transient | Role::Counter));
        self.outcome.appeared.extend(reported.map(|it| (it.item.place, it.item.name.into())));
        if steps.is_empty() || self.recorder.lifetime.is_none() {
            return Ok(());
        }
        let items = Vec::from_iter(steps.iter().map(|it| (it.item.clone(), true)));
        let findings = self.plan.examiner(self.state, true).all(self.pipeline, &items)?;
        let mut notes = Notes::default();
        for ((item, _), finding) in items.iter().zip(findings) {
            // A later merge has to add the wanted elements.
            if finding.wanted.is_empty() {
                notes.of(self.pipeline, item)?.extend(finding.notes);
            }
        }
        self.recorder.note(self.pipeline, self.state, &notes)
    }

    /// Writes whole keys of one database, and then records them.
    fn create(&mut self, steps: &[&Step<'_>]) -> Result<()> {
        let (state, replaces) = (self.state, self.plan.replaces());
        let (mut written, mut buffer) = (vec![false; steps.len()], Vec::new());
        let mut large = Vec::new();
        let mut answered = |at: usize, reply: Value| {
            written[at] = matches!(reply, Value::Simple(_));
            if written[at] || reply == Value::Null || reply.is_error("BUSYKEY") {
                return Ok(());
            }
            refused(&steps[at].item.key, &reply)
        };
        for (at, step) in steps.iter().enumerate() {
            if staged::is_large(step.item.entry) {
                self.pipeline.finish(&mut answered)?;
                if let Some(is_written) = self.stage(step)? {
                    large.extend(is_written.then_some(at));
                    continue;
                }
            }
            send_whole(self.pipeline, (&step.item, at), replaces, &mut buffer, &mut answered)?;
        }
        self.pipeline.finish(&mut answered)?;
        large.into_iter().for_each(|at| written[at] = true);
        let (mut notes, mut appeared) = (Notes::default(), Vec::new());
        for (&step, is_written) in steps.iter().zip(written) {
            if !is_written {
                appeared.push(step);
            } else if self.recorder.lifetime.is_some() {
                self.recorder.describe(&step.item, step.role, notes.of(self.pipeline, &step.item)?);
            }
        }
        self.recorder.note(self.pipeline, state, &notes)?;
        self.count(steps.len() - appeared.len());
        self.meet(appeared)
    }

    /// See [`staged::send`].
    fn stage(&mut self, step: &Step<'_>) -> Result<Option<bool>> {
        let (state, item) = (self.state, &step.item);
        let id = u64::from_le_bytes(crate::random_bytes());
        let staged = Companion::Staged.name(&item.key, id, state.target.is_cluster);
        let mut name =
            self.recorder.name_beside(state, item).filter(|_| self.is_recorded_at_once(step));
        let lane = self.pipeline.lane_for(item.db, &item.key)?;
        if let Some((_, record)) = &name
            && matches!(lane.try_call(&[b"SCARD", record])?, Value::Error(_))
        {
            name = None;
        }
        let record = name.as_ref().map(|name| (&mut self.recorder, name));
        let sent = staged::send(lane, item, &staged, self.plan.replaces(), record)?;
        if sent.is_none() {
            lane.try_call(&[b"UNWATCH"])?;
            check_size(lane, &item.key, payload(item.entry.value()).len())?;
        }
        Ok(sent)
    }

    /// Before the jobs, so that no client takes the ID of one for a new job.
    fn raise(&mut self, step: &Step<'_>) -> Result<()> {
        let Item { db, key, entry, .. } = &step.item;
        let ValueRef::Str(ours) = entry.value() else { return Ok(()) };
        if self.plan.is_new(&step.item) {
            self.create(&[step])?;
        }
        if self.plan.replaces() {
            return Ok(());
        }
        let theirs = self.pipeline.call(*db, ("GET", key), &[])?.as_i64();
        let lead = ours
            .with(stdx::parse_i64)
            .zip(theirs)
            .map_or(0, |(ours, theirs)| ours.saturating_sub(theirs));
        if lead > 0 {
            let raised = self.pipeline.call(*db, ("INCRBY", key), &[lead.to_string().as_bytes()]);
            raised.context("new jobs would overwrite the old ones")?;
        }
        Ok(())
    }

    fn count(&mut self, keys: usize) {
        self.outcome.written += keys as u64;
        self.progress.inc(keys as u64);
    }
}

fn send_whole(
    pipeline: &mut Pipeline,
    (Item { db, key, entry, .. }, tag): (&Item<'_>, usize),
    replaces: bool,
    expire_at: &mut Vec<u8>,
    answered: super::pipeline::Answered<'_>,
) -> Result<()> {
    expire_at.clear();
    stdx::push_i64(expire_at, entry.stamp().unwrap_or(0));
    if let ValueRef::Str(string) = entry.value() {
        return string.with(|text| {
            let arguments: &[&[u8]] = match entry.stamp() {
                Some(_) => &[text, b"PXAT", expire_at, b"NX"],
                None => &[text, b"NX"],
            };
            let arguments = &arguments[..arguments.len() - usize::from(replaces)];
            pipeline.send(*db, ("SET", key), arguments, tag, answered)
        });
    }
    let payload = payload(entry.value());
    let arguments = [&expire_at[..], &payload, b"ABSTTL", b"REPLACE"];
    pipeline.send(*db, ("RESTORE", key), &arguments[..3 + usize::from(replaces)], tag, answered)
}

/// Returns the number of keys.
fn delete_extra(pipeline: &mut Pipeline, state: &State, plan: &Plan<'_>) -> Result<u64> {
    let mut deleted = 0;
    walk::target(pipeline, state, &mut |pipeline, db, keys| {
        let mut answered = |at: usize, reply: Value| match reply {
            Value::Int(count) => {
                deleted += count.unsigned_abs();
                Ok(())
            }
            _ => refused(keys[at], &reply),
        };
        for (at, key) in keys.iter().enumerate() {
            if state.covers(db, key) && !state.get(db, key).is_some_and(|it| plan.is_alive(it)) {
                pipeline.send(db, ("UNLINK", key), &[], at, &mut answered)?;
            }
        }
        pipeline.finish(&mut answered)
    })?;
    Ok(deleted)
}

/// Every master gets every library.
fn write_libraries(pipeline: &mut Pipeline, state: &State, replaces: bool) -> Result<()> {
    let is_wanted = state.filter.is_everything() && !state.extras.has_unknown_libraries;
    for lane in pipeline.lanes.iter_mut().filter(|_| is_wanted) {
        if replaces {
            let has_some = !items(&lane.try_call(&[b"FUNCTION", b"LIST"])?).is_empty();
            if has_some || !state.extras.libraries.is_empty() {
                let sources = state.extras.libraries.values().map(Vec::as_slice);
                let payload = function_dump_payload(sources, &EncodeOptions::default());
                lane.call(&[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"])?;
            }
            continue;
        }
        for (name, source) in &state.extras.libraries {
            let reply = lane.try_call(&[b"FUNCTION", b"LOAD", source])?;
            if matches!(reply, Value::Error(_)) && !text(&reply).contains("already exists") {
                bail!(
                    "{} refuses the library {name}: {}",
                    lane.master.address,
                    printable(&text(&reply))
                );
            }
        }
    }
    Ok(())
}
