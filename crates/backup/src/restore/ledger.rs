//! `--merge` for a copy, whose source may have gained or lost jobs between two runs.
//!
//! Invariant: a set in the target, the *ledger*, has a digest of each element that was ever merged into a list. It changes in one
//! transaction with the list, so no later run adds a job again, even after workers have taken it.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use resp::Value;
use ring::digest;
use structures::{List, ListElem};
use topology::{items, text};

use super::merge::{End, fingerprint, still_queued};
use super::naming::Companion;
use super::pipeline::{Lane, check};
use super::staged::PIECE_BYTES;
use super::state::{Item, State};

const PIECE_JOBS: usize = 1000;

/// The elements in the order of their pushes, each with its digest. Equal ones are told apart by their number.
fn jobs(list: &List, is_head: bool) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    let (mut rest, mut seen) = (list.range(0, list.len()), HashMap::<[u8; 12], u32>::new());
    std::iter::from_fn(move || {
        let job = if is_head { rest.next_back() } else { rest.next() }.map(ListElem::to_vec)?;
        let sum = *digest::digest(&digest::SHA256, &job).as_ref().first_chunk()?;
        let number = seen.entry(sum).and_modify(|it| *it += 1).or_default();
        Some((job, [&sum[..], &number.to_le_bytes()].concat()))
    })
}

/// Returns the number of elements that it has added; `None` if the key has another type.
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
    let ledger = Companion::Merged.name(key, 0, state.target.is_cluster);
    // Jobs may have come with a plain copy, which keeps no ledger.
    let queued = still_queued(lane, key, list)?;
    let expire_at = item.entry.stamp().filter(|_| kind == "none").map(|at| at.to_string());
    let (mut rest, mut added) = (jobs(list, end == End::Head).peekable(), 0);
    while rest.peek().is_some() {
        let (mut piece, mut bytes) = (Vec::new(), 0);
        while bytes < PIECE_BYTES
            && piece.len() < PIECE_JOBS
            && let Some(job) = rest.next()
        {
            bytes += job.0.len();
            piece.push(job);
        }
        let with_digests = |name: &'static [u8]| {
            Vec::from_iter([name, &ledger].into_iter().chain(piece.iter().map(|it| &it.1[..])))
        };
        lane.call(&[b"WATCH", &ledger])?;
        let known = lane.call(&with_digests(b"SMISMEMBER"))?;
        let new = piece.iter().zip(items(&known)).filter(|(_, known)| known.as_i64() == Some(0));
        let new = new
            .map(|(job, _)| &job.0[..])
            .filter(|it| queued.binary_search(&fingerprint(it)).is_err());
        let name: &[u8] = if end == End::Head { b"LPUSH" } else { b"RPUSH" };
        let push = Vec::from_iter([name, key].into_iter().chain(new));
        added += push.len() as u64 - 2;
        let mut commands = vec![with_digests(b"SADD")];
        commands.extend((push.len() > 2).then_some(push));
        commands.extend(expire_at.iter().map(|at| vec![&b"PEXPIREAT"[..], key, at.as_bytes()]));
        let reply = lane.transact(&Vec::from_iter(commands.iter().map(Vec::as_slice)))?;
        ensure!(reply != Value::Null, "a flush or another copy has interfered");
        if let Err(error) = items(&reply).iter().try_for_each(|it| check(it.clone()).map(drop)) {
            let added =
                piece.iter().zip(items(&known)).filter(|(_, known)| known.as_i64() == Some(0));
            lane.call(&Vec::from_iter(
                [&b"SREM"[..], &ledger].into_iter().chain(added.map(|(it, _)| &it.1[..])),
            ))?;
            return Err(error);
        }
        lane.pace(bytes)?;
    }
    Ok(Some(added))
}
