//! A running server or cluster as the source of a restore. It gets only commands that read.
//!
//! A walk is no snapshot. So the source is read twice, and the result counts only if both walks agree.

use std::collections::HashSet;

use anyhow::{Context, Result, ensure};
use resp::Value;
use stdx::plural;
use structures::Entry;
use topology::{items, printable, spread, text};

use super::compare::{Clocks, Keys};
use super::naming::Place;
use super::pipeline::Pipeline;
use super::plan::{address, walk};
use super::reader::{Clock, Reader, Stored};
use super::state::{Filter, Rebuilt, State};
use super::{persist, progress};
use crate::dataset::{Build, Dataset};
use crate::report::say;
use crate::servers::Servers;

pub struct Live {
    servers: Servers,
    is_cluster: bool,
    clock: Clock,
    /// Its expiry times are by the target's clock.
    pub reader: Reader,
    skips_unsupported: bool,
}

impl Live {
    pub fn open(mut servers: Servers, target: Clock, skips_unsupported: bool) -> Result<Live> {
        let (clock, is_cluster) = persist(&mut servers, "source", |pipeline| {
            let is_cluster = !pipeline.lanes[0].master.report.cluster.is_empty();
            Ok((Clock::of(pipeline)?, is_cluster))
        })?;
        Ok(Live { servers, is_cluster, clock, reader: Reader::new(target), skips_unsupported })
    }

    pub fn clocks(&self) -> Clocks {
        Clocks { source: self.clock, target: self.reader.clock, slack_ms: self.reader.slack_ms() }
    }

    /// Passes the keys that the filter selects to `visit`. A key may come twice.
    fn read(
        &mut self,
        pipeline: &mut Pipeline,
        filter: &Filter,
        mut visit: impl FnMut(usize, &[u8], Stored, Clocks) -> Result<()>,
    ) -> Result<()> {
        let (is_cluster, only) = (self.is_cluster, filter.db.map(|(from, _)| from));
        let has_whole_databases = pipeline.lanes[0].master.report.info.has(spread::INFO_FIELD);
        let progress = progress("Reading the source: {human_pos} keys");
        let is_wanted = |db| only.is_none_or(|only| only == db || (is_cluster && db == 0));
        walk(pipeline, has_whole_databases, is_wanted, |pipeline, db, mut keys| {
            keys.retain(|stored| {
                let (place, key) = Place::of(is_cluster, db, stored);
                only.is_none_or(|only| only == place.number()) && filter.matches(place, key)
            });
            progress.inc(keys.len() as u64);
            let clocks = self.clocks();
            self.reader
                .fetch(pipeline, db, &keys, &mut |key, stored| visit(db, key, stored, clocks))
        })
    }

    pub fn rebuild(&mut self, filter: &Filter, build: Build) -> Result<Rebuilt> {
        let (mut servers, is_cluster) = (self.servers.clone(), self.is_cluster);
        let (dataset, unsupported, mut left) = persist(&mut servers, "source", |pipeline| {
            let (mut dataset, mut unsupported) = (Dataset::new(build), Keys::default());
            self.reader.options = dataset.decode_options();
            self.read(pipeline, filter, |db, key, stored, _| match stored {
                Stored::Value(value, at) => dataset.add(db, Entry::new(key, value, at)).map(drop),
                Stored::Unsupported(kind) => {
                    unsupported.add(is_cluster, db, key, &format!("({kind})"));
                    Ok(())
                }
                Stored::Nothing => Ok(()),
            })?;
            let left = read_libraries(pipeline, filter, &mut dataset)?;
            let indexes = search_indexes(pipeline)?;
            let masters = pipeline.lanes.iter().map(|lane| lane.master.address.to_string());
            say!("Source:  {}", Vec::from_iter(masters).join(", "));
            Ok((dataset, unsupported, Vec::from_iter(left.into_iter().chain(indexes))))
        })?;
        ensure!(
            unsupported.count == 0 || self.skips_unsupported,
            "the source has {} of types that Redoubt lacks. --skip-unsupported leaves them behind:\n{unsupported}",
            plural(unsupported.count, "key")
        );
        left.push("users, settings and cached scripts".into());
        left.iter().for_each(|what| say!("Leave:   {what}"));
        if unsupported.count > 0 {
            say!(
                "Leave:   {} of types that Redoubt lacks:\n{unsupported}",
                plural(unsupported.count, "key")
            );
        }
        Ok(Rebuilt {
            time: None,
            is_cluster: Some(is_cluster),
            shards: vec![dataset],
            holders: vec![(0, vec![0])],
            flushed_db: None,
            rotations: Vec::new(),
        })
    }

    /// The keys that have changed since [`Live::rebuild`], other than by expiry.
    pub fn changes(&mut self, state: &State) -> Result<Keys> {
        let (mut servers, is_cluster) = (self.servers.clone(), self.is_cluster);
        let skips_unsupported = self.skips_unsupported;
        persist(&mut servers, "source", |pipeline| {
            let (mut changes, mut seen) = (Keys::default(), HashSet::new());
            self.read(pipeline, &state.filter, |db, key, stored, clocks| {
                match (state.stored(db, key), stored) {
                    (_, Stored::Nothing) => {}
                    (None, Stored::Unsupported(_)) if skips_unsupported => {}
                    (None, _) => changes.add(is_cluster, db, key, "is new"),
                    (Some(entry), stored) => {
                        if seen.insert(address(entry)) && !clocks.horizon().is_same(entry, stored) {
                            changes.add(is_cluster, db, key, "has changed");
                        }
                    }
                }
                Ok(())
            })?;
            let horizon = self.clocks().horizon();
            for (db, entry) in state.all_stored() {
                if !seen.contains(&address(entry)) && !horizon.may_be_gone(entry) {
                    changes.add(is_cluster, db, entry.key(), "is gone");
                }
            }
            Ok(changes)
        })
    }
}

/// Adds the functions of all masters. Returns what it has to leave behind.
fn read_libraries(
    pipeline: &mut Pipeline,
    filter: &Filter,
    dataset: &mut Dataset,
) -> Result<Option<String>> {
    for lane in &mut pipeline.lanes {
        let reply = lane.try_call(&[b"FUNCTION", b"LIST", b"WITHCODE"])?;
        if matches!(reply, Value::Error(_)) {
            dataset.extras.has_unknown_libraries = true;
            return Ok(Some(format!("any functions: {}", printable(&text(&reply)))));
        }
        for library in items(&reply) {
            let mut fields = items(library).as_chunks().0.iter();
            let code = fields.find(|[name, _]| name.as_bytes() == Some(b"library_code"));
            let code = code.and_then(|[_, code]| code.as_bytes());
            dataset.add_library(code.context("the reply to FUNCTION LIST is malformed")?)?;
        }
    }
    let count = dataset.extras.libraries.len();
    let is_left = count > 0 && !filter.is_everything();
    Ok(is_left
        .then(|| format!("{}, because of --db or --match", plural(count, "function library"))))
}

fn search_indexes(pipeline: &mut Pipeline) -> Result<Option<String>> {
    let reply = pipeline.lanes[0].try_call(&[b"FT._LIST"])?;
    let names = Vec::from_iter(items(&reply).iter().map(|name| printable(&text(name))));
    Ok((!names.is_empty()).then(|| format!("the search indexes {}", names.join(", "))))
}
