//! `--merge`: puts the jobs of a list back beside those that were pushed since.
//!
//! Invariant: a marker key in the target, named by the list's contents, counts the elements that are done. It changes in one
//! transaction with the list, so no rerun, failover or concurrent run adds a job twice, even after workers have taken it.

use std::hash::{DefaultHasher, Hasher};

use anyhow::{Context, Result, ensure};
use resp::Value;
use ring::digest;
use structures::hash::hash_bytes;
use structures::{List, ListElem};
use topology::{items, text};

use super::naming::Companion;
use super::pipeline::{Lane, check};
use super::staged::PIECE_BYTES;
use super::state::{Item, State};

/// Where the restored jobs go.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum End {
    /// Opposite to where the log shows pushes, and otherwise the tail
    Auto,
    /// For queues that are filled with RPUSH
    Head,
    /// For queues that are filled with LPUSH
    Tail,
}

pub fn fingerprint(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

/// The same in every run and release.
fn identity(list: &List) -> u64 {
    let mut sum = digest::Context::new(&digest::SHA256);
    for element in list.iter() {
        sum.update(&(element.elem().len() as u64).to_le_bytes());
        element.elem().with(|bytes| sum.update(bytes));
    }
    sum.finish().as_ref()[..8].iter().fold(0, |id, &byte| id << 8 | u64::from(byte))
}

/// The sorted fingerprints of the jobs that the target's list still has. If equal values occur in the old list they identify
/// no job, and count only if all of it is there.
pub fn still_queued(lane: &mut Lane, key: &[u8], list: &List) -> Result<Vec<u64>> {
    let (mut present, mut page) = (Vec::new(), 1);
    loop {
        let [first, last] = [present.len(), present.len() + page - 1].map(|at| at.to_string());
        let reply = lane.call(&[b"LRANGE", key, first.as_bytes(), last.as_bytes()])?;
        let elements = || items(&reply).iter().filter_map(Value::as_bytes);
        present.extend(elements().map(fingerprint));
        if elements().count() < page {
            break;
        }
        let longest = elements().map(<[u8]>::len).max().unwrap_or(0);
        page = (4 * PIECE_BYTES / (longest + 64)).clamp(1, 16 * page);
    }
    let mut old: Vec<u64> = list.iter().map(|element| element.elem().with(fingerprint)).collect();
    old.sort_unstable();
    present.sort_unstable();
    let mut rest = present.iter();
    let is_contained = old.iter().all(|job| rest.any(|other| other == job));
    Ok(if is_contained || old.windows(2).all(|pair| pair[0] != pair[1]) {
        present
    } else {
        Vec::new()
    })
}

/// How many elements earlier runs have merged.
pub fn done(lane: &mut Lane, state: &State, item: &Item<'_>, list: &List) -> Result<u64> {
    let marker = Companion::Merged.name(&item.key, identity(list), state.target.is_cluster);
    Ok(lane.call(&[b"GET", &marker])?.as_i64().unwrap_or(0).unsigned_abs())
}

/// Returns the number of elements that it has added; `None` if the key now has another type.
pub fn merge(
    lane: &mut Lane,
    state: &State,
    item: &Item<'_>,
    list: &List,
    end: End,
) -> Result<Option<u64>> {
    let (key, kind) = (&item.key[..], text(&lane.call(&[b"TYPE", &item.key])?));
    if kind != "list" && kind != "none" {
        return Ok(None);
    }
    let pushes = state.extras.pushes.get(&(item.source.db, hash_bytes(item.entry.key())));
    let is_head = end == End::Head || (end == End::Auto && pushes > Some(&0));
    let marker = Companion::Merged.name(key, identity(list), state.target.is_cluster);
    let (queued, mut added) = (still_queued(lane, key, list)?, 0);
    let expire_at = item.entry.stamp().map(|at| at.to_string());
    loop {
        lane.call(&[b"WATCH", &marker])?;
        // Negative for the head, so that a rerun goes on at the same end.
        let count = match lane.call(&[b"GET", &marker])? {
            Value::Null => 0,
            value => value.as_i64().context("its marker is no number")?,
        };
        let (is_head, mut done) =
            (if count == 0 { is_head } else { count < 0 }, count.unsigned_abs() as usize);
        if done >= list.len() {
            lane.call(&[b"UNWATCH"])?;
            return Ok(Some(added));
        }
        let mut rest = list.range(if is_head { 0 } else { done }, list.len() - done);
        let (mut piece, mut bytes) = (Vec::new(), 0);
        while bytes < PIECE_BYTES
            && let Some(job) =
                if is_head { rest.next_back() } else { rest.next() }.map(ListElem::to_vec)
        {
            done += 1;
            if queued.binary_search(&fingerprint(&job)).is_err() {
                bytes += job.len() + 16;
                piece.push(job);
            }
        }
        let (name, sign) = if is_head { ("LPUSH", "-") } else { ("RPUSH", "") };
        let (next, push) = (
            format!("{sign}{done}"),
            [name.as_bytes(), key].into_iter().chain(piece.iter().map(Vec::as_slice)),
        );
        let mut commands: Vec<Vec<&[u8]>> = vec![vec![b"SET", &marker, next.as_bytes()]];
        commands.extend((!piece.is_empty()).then(|| push.collect()));
        if let Some(at) = expire_at.as_ref().filter(|_| kind == "none") {
            commands.push(vec![b"PEXPIREAT", key, at.as_bytes()]);
        }
        let reply = lane.transact(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        ensure!(reply != Value::Null, "a flush or another restore has interfered");
        if let Err(error) = items(&reply).iter().try_for_each(|it| check(it.clone()).map(drop)) {
            lane.call(&[b"SET", &marker, count.to_string().as_bytes()])?;
            return Err(error);
        }
        added += piece.len() as u64;
        lane.pace(bytes)?;
    }
}
