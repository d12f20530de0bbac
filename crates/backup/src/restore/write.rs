//! Carries out a plan. Each key appears in one step, and every step may be repeated.

use anyhow::{Context, Result, bail};
use indicatif::ProgressBar;
use persistence::dump::function_dump_payload;
use persistence::rdb::EncodeOptions;
use resp::Value;
use structures::{List, ValueRef};
use topology::{items, printable, text};

use super::naming::Companion;
use super::pipeline::{Lane, Pipeline};
use super::plan::{Plan, check_size, payload, scan, show_key};
use super::state::{Item, State};
use super::{End, staged};
use crate::settings::Settings;

/// One of the two ways to merge a list.
pub type Merge = fn(&mut Lane, &State, &Item<'_>, &List, End) -> Result<Option<u64>>;

#[derive(Default)]
pub struct Outcome {
    pub written: u64,
    pub deleted: u64,
    /// Elements that were merged into lists.
    pub merged: u64,
    /// Keys that the target had by the time they were sent, although the plan found them missing.
    pub appeared: Vec<(usize, Vec<u8>)>,
}

impl Outcome {
    fn count(&mut self, db: usize, key: &[u8], is_written: bool) {
        if is_written {
            self.written += 1;
        } else {
            self.appeared.push((db, key.to_vec()));
        }
    }

    fn note(&mut self, db: usize, key: &[u8], reply: &Value) -> Result<()> {
        let is_written = matches!(reply, Value::Simple(_));
        if !is_written && *reply != Value::Null && !reply.is_error("BUSYKEY") {
            return refused(key, reply);
        }
        self.count(db, key, is_written);
        Ok(())
    }
}

fn refused(key: &[u8], reply: &Value) -> Result<()> {
    bail!("the target refuses the key {}: {}", show_key(key), printable(&text(reply)))
}

/// One pass over everything. After a failover it starts again, because the successor may lack what was acknowledged.
pub fn apply(
    pipeline: &mut Pipeline,
    state: &State,
    plan: &Plan,
    (run_id, merge): (u64, Merge),
    outcome: &mut Outcome,
    progress: &ProgressBar,
) -> Result<()> {
    (outcome.written, outcome.appeared) = (0, Vec::new());
    progress.reset();
    if plan.replaces() {
        // First, to make room. Never with FLUSHALL, which a later --before-flush would take for the accident.
        delete_extra(pipeline, state, plan, outcome)?;
    }
    write_libraries(pipeline, state, plan.replaces())?;
    for (db, key) in &plan.leftovers {
        // If that is refused, its TTL removes it.
        pipeline.lane_for(*db, key)?.try_call(&[b"UNLINK", key])?;
    }
    let mut buffer = Vec::new();
    for db in state.databases() {
        for item in state.items_in(db).filter(|item| plan.is_alive(item.entry)) {
            if outcome.written.is_multiple_of(1024) {
                progress.set_position(outcome.written);
            }
            let (is_present, key) = (plan.is_present(item.entry), &item.key[..]);
            if let Some((list, end)) = plan.merges(state, &item) {
                pipeline.finish(&mut |key, reply| outcome.note(db, key, &reply))?;
                let added = merge(pipeline.lane_for(db, key)?, state, &item, list, end);
                let added = added.with_context(|| format!("cannot merge {}", show_key(key)))?;
                outcome.merged += added.unwrap_or(0);
                if added != Some(0) {
                    outcome.count(db, key, added.is_some());
                }
            } else if plan.replaces() || !is_present {
                if staged::is_large(item.entry) {
                    pipeline.finish(&mut |key, reply| outcome.note(db, key, &reply))?;
                    let name = Companion::Staged.name(key, run_id, state.target.is_cluster);
                    let lane = pipeline.lane_for(db, key)?;
                    if let Some(is_written) = staged::send(lane, &item, &name, plan.replaces())? {
                        outcome.count(db, key, is_written);
                        continue;
                    }
                    check_size(lane, key, payload(item.entry.value()).len())?;
                }
                send_whole(pipeline, &item, plan.replaces(), &mut buffer, outcome)?;
            }
        }
        pipeline.finish(&mut |key, reply| outcome.note(db, key, &reply))?;
    }
    Ok(())
}

fn send_whole(
    pipeline: &mut Pipeline,
    item: &Item<'_>,
    replaces: bool,
    buffer: &mut Vec<u8>,
    outcome: &mut Outcome,
) -> Result<()> {
    let Item { db, key, entry, .. } = item;
    let mut answered = |key: &[u8], reply: Value| outcome.note(*db, key, &reply);
    if let (ValueRef::Str(string), None) = (entry.value(), entry.stamp()) {
        buffer.clear();
        string.push_to(buffer);
        let arguments = [&buffer[..], b"NX"];
        return pipeline.send(
            *db,
            ("SET", key),
            &arguments[..2 - usize::from(replaces)],
            &mut answered,
        );
    }
    let (expire_at, payload) = (entry.stamp().unwrap_or(0).to_string(), payload(entry.value()));
    let arguments = [expire_at.as_bytes(), &payload, b"ABSTTL", b"REPLACE"];
    pipeline.send(*db, ("RESTORE", key), &arguments[..3 + usize::from(replaces)], &mut answered)
}

/// Before the keys, which may need the limits.
pub fn directives(pipeline: &mut Pipeline, settings: &Settings) -> Result<()> {
    let pairs = settings.directives.iter().flat_map(|(name, value)| [&name[..], value]);
    let words: Vec<&[u8]> = [&b"CONFIG"[..], b"SET"].into_iter().chain(pairs).collect();
    pipeline
        .lanes
        .iter_mut()
        .filter(|_| words.len() > 2)
        .try_for_each(|lane| lane.call(&words).map(drop))
}

/// After the keys, and the restore's `own` user last, since that may lose its password or its rights.
pub fn users(
    pipeline: &mut Pipeline,
    settings: &Settings,
    own: &[u8],
    replaces: bool,
) -> Result<()> {
    let mut users: Vec<_> = settings.users.iter().collect();
    users.sort_by_key(|(name, _)| *name == own);
    for lane in &mut pipeline.lanes {
        if replaces {
            let present = lane.call(&[b"ACL", b"USERS"])?;
            let names = items(&present).iter().filter_map(Value::as_bytes);
            for name in names.filter(|name| *name != own && !settings.users.contains_key(*name)) {
                lane.call(&[b"ACL", b"DELUSER", name])?;
            }
        }
        for (name, rules) in &users {
            let start = [&b"ACL"[..], b"SETUSER", name, b"reset"];
            lane.call(
                &start.into_iter().chain(rules.split(|byte| *byte == b' ')).collect::<Vec<_>>(),
            )?;
        }
    }
    Ok(())
}

fn delete_extra(
    pipeline: &mut Pipeline,
    state: &State,
    plan: &Plan,
    outcome: &mut Outcome,
) -> Result<()> {
    scan(pipeline, state, |pipeline, db, keys| {
        let mut answered = |key: &[u8], reply: Value| match reply {
            Value::Int(count) => {
                outcome.deleted += count.unsigned_abs();
                Ok(())
            }
            _ => refused(key, &reply),
        };
        for key in keys.into_iter().filter(|key| plan.wanted(state, db, key).is_none()) {
            pipeline.send(db, ("UNLINK", key), &[], &mut answered)?;
        }
        pipeline.finish(&mut answered)
    })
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
