//! Keeps a repeated run from undoing the application's deletions if the target has no [record](super::record) of the earlier one.
//!
//! A complete run without jobs makes the target equal to the source, and leaves only a [receipt](super::receipt). A restart loses
//! that, so the keys count as traces too: an unrecorded key with the source's value and expiry time, or as many equal keys as missing ones.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use stdx::plural;

use super::Mode;
use super::compare::Keys;
use super::digest::{Digest, Digests, key_id};
use super::naming::Place;
use super::pipeline::Pipeline;
use super::plan::Terms;
use super::receipt::Receipt;
use super::record::Notes;
use super::state::{Item, State, origin};

/// What each database of the target has of the source's unrecorded keys, apart from those of job libraries.
#[derive(Default)]
pub struct Traces<'a>(BTreeMap<Place, Database<'a>>);

struct Database<'a> {
    any: Item<'a>,
    equal: u64,
    has_equal_ttl: bool,
    missing: Keys,
}

impl<'a> Traces<'a> {
    /// The key is equal on the target, or else missing.
    pub fn add(&mut self, item: &Item<'a>, is_equal: bool) {
        let new = || Database {
            any: item.clone(),
            equal: 0,
            has_equal_ttl: false,
            missing: Keys::default(),
        };
        let database = self.0.entry(item.place).or_insert_with(new);
        if is_equal {
            database.equal += 1;
            database.has_equal_ttl |= item.entry.stamp().is_some();
        } else {
            database.missing.add_item(item, "is missing");
        }
    }

    pub fn has_missing(&self) -> bool {
        self.0.values().any(|it| it.missing.count > 0)
    }

    /// Fails at a trace beside missing keys. Returns the receipts that the run leaves.
    /// A run marks the record before its first write, because the last keys of an interrupted run are unrecorded too.
    pub fn check(
        &self,
        pipeline: &mut Pipeline,
        state: &State,
        (record, notes): (&Digests, &mut Notes),
        terms: Terms,
    ) -> Result<Vec<Receipt>> {
        let refuses = !(terms.is_resumed || terms.adds_deleted || terms.mode == Mode::Replace);
        let mut receipts = Vec::new();
        let selection = [b"\0match ", state.filter.pattern.as_deref().unwrap_or(b"*")].concat();
        for (place, Database { any, equal, has_equal_ttl, missing }) in &self.0 {
            let mark = Digest::differing(key_id(place.number(), &selection));
            let filter = &state.filter;
            let receipt = Receipt(origin(format_args!(
                "{} {} {:?} {:?}",
                terms.source, mark.id, filter.db, filter.slots
            )));
            receipts.push(receipt);
            if record.has(mark) {
                continue;
            }
            let lane = pipeline.lane_of(&any.key)?;
            ensure!(
                !refuses
                    || missing.count == 0
                    || !(*equal >= missing.count
                        || *has_equal_ttl
                        || receipt.is_on(&mut pipeline.lanes[lane])?),
                "the target shows an earlier run from this source. It lacks {}, which the application may have deleted since:\n{missing}\n\
                 --add-deleted adds them, and --match chooses among them. If the target is not in use yet, --replace makes it equal to the source.",
                plural(missing.count, "key"),
            );
            notes.of(pipeline, any)?.push(mark);
        }
        Ok(receipts)
    }
}
