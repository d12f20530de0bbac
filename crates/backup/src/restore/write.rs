//! Carries out a plan. Each key is written by one command, and every step may be repeated.

use anyhow::{Result, bail};
use indicatif::ProgressBar;
use persistence::dump::function_dump_payload;
use persistence::rdb::EncodeOptions;
use resp::Value;
use structures::ValueRef;
use topology::{items, printable, text};

use super::pipeline::Pipeline;
use super::plan::{Plan, payload, scan, show_key};
use super::state::State;

#[derive(Default)]
pub struct Outcome {
    pub written: u64,
    pub deleted: u64,
    /// Keys that the target had by the time they were sent, although the plan found them missing.
    pub appeared: Vec<(usize, Vec<u8>)>,
}

fn refused(key: &[u8], reply: &Value) -> Result<()> {
    bail!("the target refuses the key {}: {}", show_key(key), printable(&text(reply)))
}

/// One pass over everything. After a failover it starts again, because the successor may lack what was acknowledged.
pub fn apply(
    pipeline: &mut Pipeline,
    state: &State,
    plan: &Plan,
    outcome: &mut Outcome,
    progress: &ProgressBar,
) -> Result<()> {
    (outcome.written, outcome.appeared) = (0, Vec::new());
    progress.reset();
    if plan.replaces {
        // First, to make room. Never with FLUSHALL, which a later --before-flush would take for the accident.
        delete_extra(pipeline, state, plan, outcome)?;
    }
    write_libraries(pipeline, state, plan.replaces)?;
    let mut value = Vec::new();
    for db in state.databases() {
        let mut answered = |key: &[u8], reply: Value| {
            match reply {
                Value::Simple(_) => outcome.written += 1,
                _ if reply == Value::Null || reply.is_error("BUSYKEY") => {
                    outcome.appeared.push((db, key.to_vec()))
                }
                _ => refused(key, &reply)?,
            }
            let done = outcome.written + outcome.appeared.len() as u64;
            if done.is_multiple_of(1024) {
                progress.set_position(done);
            }
            Ok(())
        };
        for entry in state.entries(db) {
            if !plan.is_alive(entry) || (!plan.replaces && plan.is_present(entry)) {
                continue;
            }
            if let (ValueRef::Str(string), None) = (entry.value(), entry.stamp()) {
                value.clear();
                string.push_to(&mut value);
                let arguments = [&value[..], b"NX"];
                let arguments = &arguments[..2 - usize::from(plan.replaces)];
                pipeline.send(db, ("SET", entry.key()), arguments, &mut answered)?;
            } else {
                let (expire_at, payload) = (entry.stamp().unwrap_or(0).to_string(), payload(entry));
                let arguments = [expire_at.as_bytes(), &payload, b"ABSTTL", b"REPLACE"];
                let arguments = &arguments[..3 + usize::from(plan.replaces)];
                pipeline.send(db, ("RESTORE", entry.key()), arguments, &mut answered)?;
            }
        }
        pipeline.finish(&mut answered)?;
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
    for lane in pipeline.lanes.iter_mut().filter(|_| state.filter.is_everything()) {
        if replaces {
            let has_some = !items(&lane.try_call(&[b"FUNCTION", b"LIST"])?).is_empty();
            if has_some || !state.libraries.is_empty() {
                let sources = state.libraries.values().map(Vec::as_slice);
                let payload = function_dump_payload(sources, &EncodeOptions::default());
                lane.call(&[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"])?;
            }
            continue;
        }
        for (name, source) in &state.libraries {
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
