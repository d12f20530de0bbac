//! Reads what `--merge` stored beside a list up to release 0.5.0, so that a merge which began then adds no job twice.
//!
//! A restore stored the number of merged elements, negative if it began at the tail, under a name with the list's checksum.
//! A copy stored a set, under a name with zero, with a checksum and a running number for each element.

use std::collections::HashMap;

use anyhow::Result;
use ring::digest::{Context, SHA256, digest};
use structures::{List, ValueRef};
use topology::items;

use super::digest::{Digest, key_id, of_elements};
use super::naming::{Companion, Place};
use super::pipeline::Pipeline;
use super::state::State;

/// The digests of the source's elements that this key of the target counts as merged.
pub fn read(pipeline: &mut Pipeline, state: &State, db: usize, name: &[u8]) -> Result<Vec<Digest>> {
    let key = Companion::parse(name).map_or(name, |(_, key)| key);
    let Some(value @ ValueRef::List(list)) = state.get(db, key).map(|it| it.value()) else {
        return Ok(Vec::new());
    };
    let mut merged = Vec::new();
    if state.is_live && Companion::id(name) == Some(0) {
        for page in members(list).chunks(1000) {
            let page = Vec::from_iter(page.iter().map(Vec::as_slice));
            let known = pipeline.call(db, ("SMISMEMBER", name), &page)?;
            merged.extend(items(&known).iter().map(|it| it.as_i64() == Some(1)));
        }
    } else if !state.is_live && Companion::id(name) == Some(checksum(list)) {
        let count = pipeline.call(db, ("GET", name), &[])?.as_i64().unwrap_or(0);
        let rank = |at| if count < 0 { list.len() - 1 - at } else { at };
        merged.extend((0..list.len()).map(|at| (rank(at) as u64) < count.unsigned_abs()));
    } else {
        return Ok(Vec::new());
    }
    let (place, key) = Place::of(state.target.is_cluster, db, key);
    let id = key_id(place.number(), key);
    let elements = of_elements(id, value).0.into_iter().zip(merged);
    let elements = elements.filter_map(|(digest, is_merged)| is_merged.then_some(digest));
    Ok(elements.chain([Digest::itemised(id)]).collect())
}

fn checksum(list: &List) -> u64 {
    let mut sum = Context::new(&SHA256);
    for element in list.iter() {
        sum.update(&(element.elem().len() as u64).to_le_bytes());
        element.elem().with(|bytes| sum.update(bytes));
    }
    sum.finish().as_ref()[..8].iter().fold(0, |id, &byte| id << 8 | u64::from(byte))
}

fn members(list: &List) -> Vec<Vec<u8>> {
    let mut seen = HashMap::<Vec<u8>, u32>::new();
    let member = |element: structures::ListElem<'_>| {
        let sum = element.elem().with(|bytes| digest(&SHA256, bytes)).as_ref()[..12].to_vec();
        let number = seen.entry(sum.clone()).and_modify(|it| *it += 1).or_default();
        [&sum[..], &number.to_le_bytes()].concat()
    };
    list.iter().map(member).collect()
}
