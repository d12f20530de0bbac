//! Lists the keys of running servers.

use anyhow::{Context, Result, anyhow, bail, ensure};
use resp::Value;
use stdx::hash::hash_bytes;
use stdx::plural;
use topology::{Info, databases, items, spread, text};

use super::naming::Companion;
use super::pipeline::{Lane, Pipeline};
use super::state::State;

/// Gets a real database and a page of stored names. A key may come twice.
pub type Visit<'a> = &'a mut dyn FnMut(&mut Pipeline, usize, Vec<&[u8]>) -> Result<()>;

/// Long enough for a server to remove expired keys, which DBSIZE counts and SCAN hides.
const EXPIRY_PAUSE: std::time::Duration = std::time::Duration::from_millis(300);

/// Visits the keys of the target that the filter covers, and the records of merges.
pub fn target(pipeline: &mut Pipeline, state: &State, visit: Visit<'_>) -> Result<()> {
    for at in 0..pipeline.lanes.len() {
        for db in databases(&mut pipeline.lanes[at], state.filter.db.map(|(_, into)| into))? {
            scan(pipeline, at, db, &mut |pipeline, db, mut keys| {
                keys.retain(|key| {
                    state.covers(db, key)
                        || matches!(Companion::parse(key), Some((Companion::Merged, _)))
                });
                visit(pipeline, db, keys)
            })?;
        }
    }
    Ok(())
}

/// Visits the keys of the real databases in which the database `only` may be, or of all. Fails if SCAN shows fewer keys than the
/// source says it has.
pub fn source(pipeline: &mut Pipeline, only: Option<usize>, visit: Visit<'_>) -> Result<()> {
    for at in 0..pipeline.lanes.len() {
        let lane = &mut pipeline.lanes[at];
        if let Some(db) = only.filter(|_| lane.master.report.cluster.is_empty()) {
            lane.select(db)?;
        }
        for db in databases(lane, only)? {
            let (mut seen, mut shortfall) = (Vec::new(), u64::MAX);
            let mut least = size(&mut pipeline.lanes[at], db)?;
            // Writers outside the selection make a single scan fall short. Each further one then narrows the gap.
            loop {
                scan(pipeline, at, db, &mut |pipeline, db, keys| {
                    seen.extend(keys.iter().map(|key| hash_bytes(key)));
                    visit(pipeline, db, keys)
                })?;
                seen.sort_unstable();
                seen.dedup();
                if least > seen.len() as u64 {
                    std::thread::sleep(EXPIRY_PAUSE);
                    least = least.min(size(&mut pipeline.lanes[at], db)?);
                }
                let now = least.saturating_sub(seen.len() as u64);
                if now == 0 {
                    break;
                }
                ensure!(
                    std::mem::replace(&mut shortfall, now) > now,
                    "{} counts {} in database {db}, but SCAN shows only {}",
                    pipeline.lanes[at].master.address,
                    plural(least, "key"),
                    seen.len()
                );
            }
        }
    }
    Ok(())
}

/// The real databases to walk on one master.
fn databases(lane: &mut Lane, only: Option<usize>) -> Result<Vec<usize>> {
    if lane.master.report.info.has(spread::INFO_FIELD) {
        lane.call(&spread::WALK_EVERYTHING.map(str::as_bytes))?;
    }
    let Some(db) = only else {
        lane.select(0)?;
        let found = databases::in_use(|words| lane.try_call(words))?;
        return found
            .map_err(|why| anyhow!("{}: {why}. --db names a database", lane.master.address));
    };
    // A cluster keeps the router's databases in database 0.
    let has_ranges = db != 0 && !lane.master.report.cluster.is_empty();
    let is_real = match lane.select(db) {
        Err(error) if error.is::<super::pipeline::Refused>() => false,
        selected => selected.map(|()| true)?,
    };
    Ok(has_ranges.then_some(0).into_iter().chain(is_real.then_some(db)).collect())
}

/// By DBSIZE, or by INFO for a user who may not ask.
fn size(lane: &mut Lane, db: usize) -> Result<u64> {
    lane.select(db)?;
    if let Value::Int(size) = lane.try_call(&[b"DBSIZE"])? {
        return Ok(size.unsigned_abs());
    }
    let info = Info::parse(&text(&lane.try_call(&[b"INFO", b"keyspace"])?));
    Ok(databases::listed(&info).get(&db).copied().unwrap_or(0))
}

fn scan(pipeline: &mut Pipeline, at: usize, db: usize, visit: Visit<'_>) -> Result<()> {
    let mut cursor = b"0".to_vec();
    loop {
        pipeline.lanes[at].select(db)?;
        let reply = pipeline.lanes[at].call(&[b"SCAN", &cursor, b"COUNT", b"2000"])?;
        let [next, keys] = items(&reply) else { bail!("the reply to SCAN is malformed") };
        visit(pipeline, db, items(keys).iter().filter_map(Value::as_bytes).collect())?;
        cursor = next.as_bytes().context("the reply to SCAN is malformed")?.to_vec();
        if cursor == b"0" {
            return Ok(());
        }
    }
}
