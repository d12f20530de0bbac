//! A running server or cluster as the source of a restore. It gets only commands that read.
//!
//! A walk is no snapshot. So the source is read twice, and the result counts only if both walks agree.

use std::collections::HashSet;

use anyhow::{Context, Result, ensure};
use queues::Role;
use resp::Value;
use stdx::hash::BytesHasher;
use stdx::plural;
use structures::{Entry, ValueRef};
use topology::{items, printable, text};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::compare::{Clocks, Keys};
use super::naming::Place;
use super::pipeline::Pipeline;
use super::plan::{Entries, Stage};
use super::reader::{Clock, Dumped, Reader, Stored};
use super::state::{Filter, Rebuilt, State, origin};
use super::{persist, progress, walk};
use crate::dataset::{Build, Dataset};
use crate::report::say;
use crate::servers::Servers;
use crate::settings::Settings;

const GONE: &str = "is gone";

/// How the second walk differs from the first.
#[derive(Default)]
pub struct Changes {
    pub keys: Keys,
    /// The first walk may lack the data of a job whose ID it has.
    pub has_newer_values: bool,
}

pub struct Live {
    pub servers: Servers,
    /// A hash of its first master's address.
    pub name: u64,
    is_cluster: bool,
    clock: Clock,
    /// Its expiry times are by the target's clock.
    pub reader: Reader,
    skips_unsupported: bool,
    /// See [`fingerprint`].
    payloads: HashSet<u64, BytesHasher>,
    /// The users and settings to bring, and the source's changes of passwords.
    pub settings: Option<(Settings, Vec<group::wire::Rotation>)>,
}

impl Live {
    pub fn open(mut servers: Servers, target: Clock, skips_unsupported: bool) -> Result<Live> {
        let (clock, is_cluster, name) = persist(&mut servers, "source", |pipeline| {
            let is_cluster = !pipeline.lanes[0].master.report.cluster.is_empty();
            let name = origin(format_args!("{}", pipeline.lanes[0].master.address));
            Ok((Clock::of(pipeline)?, is_cluster, name))
        })?;
        Ok(Live {
            servers,
            name,
            is_cluster,
            clock,
            reader: Reader::new(target),
            skips_unsupported,
            payloads: HashSet::default(),
            settings: None,
        })
    }

    pub fn clocks(&self) -> Clocks {
        Clocks { source: self.clock, target: self.reader.clock, slack_ms: self.reader.slack_ms() }
    }

    /// Passes the keys that the filter selects to `visit`. A key may come twice.
    fn read(
        &mut self,
        pipeline: &mut Pipeline,
        filter: &Filter,
        mut visit: impl FnMut(usize, &[u8], Dumped<'_>, Clocks) -> Result<()>,
    ) -> Result<()> {
        let (is_cluster, only) = (self.is_cluster, filter.db.map(|(from, _)| from));
        let progress = progress("Reading the source: {human_pos} keys");
        walk::source(pipeline, only, &mut |pipeline, db, mut keys| {
            keys.retain(|stored| {
                let (place, key) = Place::of(is_cluster, db, stored);
                only.is_none_or(|only| only == place.number()) && filter.matches(place, key)
            });
            progress.inc(keys.len() as u64);
            let clocks = self.clocks();
            self.reader.fetch(pipeline, db, &keys, &mut |at, it| visit(db, keys[at], it, clocks))
        })
    }

    pub fn rebuild(&mut self, filter: &Filter, build: Build) -> Result<Rebuilt> {
        let (mut servers, is_cluster) = (self.servers.clone(), self.is_cluster);
        let (dataset, unsupported, mut left) = persist(&mut servers, "source", |pipeline| {
            let (mut dataset, mut unsupported) = (Dataset::new(build), Keys::default());
            let mut payloads = HashSet::default();
            self.reader.options = dataset.decode_options();
            self.read(pipeline, filter, |db, key, dumped, _| {
                match dumped.decode(key)? {
                    Stored::Value(value, at) => {
                        if dataset.add(db, Entry::new(key, value, at))? {
                            payloads.extend(fingerprint(db, key, &dumped));
                        }
                    }
                    Stored::Unsupported(kind) => {
                        unsupported.add(is_cluster, db, key, &format!("({kind})"))
                    }
                    Stored::Nothing => {}
                }
                Ok(())
            })?;
            self.payloads = payloads;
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
        left.push(match self.settings {
            Some(_) => {
                "cached scripts, maxmemory, and the settings of persistence and replication".into()
            }
            None => "users, settings and cached scripts".into(),
        });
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
            rotations: self.settings.iter().flat_map(|it| it.1.clone()).collect(),
            // A server has no lasting name, so all copies share a record.
            origin: origin(format_args!("copy")),
            is_live: true,
            is_own_past: false,
            leaves_traces: true,
            undoes_last_flush: false,
        })
    }

    /// What has changed since [`Live::rebuild`], other than by expiry or in a library's own bookkeeping.
    pub fn changes(&mut self, state: &State) -> Result<Changes> {
        let (mut servers, is_cluster) = (self.servers.clone(), self.is_cluster);
        let (skips_unsupported, payloads) =
            (self.skips_unsupported, std::mem::take(&mut self.payloads));
        persist(&mut servers, "source", |pipeline| {
            let (mut changes, mut seen) = (Changes::default(), Entries::default());
            let mut note = |db, key: &[u8], value: Option<ValueRef<'_>>, remark| {
                let role = value.map_or(Role::Other, |it| state.role_of_stored(db, key, it));
                if !matches!(role, Role::Transient | Role::Registry) {
                    changes.keys.add(is_cluster, db, key, remark);
                    let is_value = value.is_some_and(|it| Stage::of(it, role) == Stage::Values);
                    changes.has_newer_values |= is_value && remark != GONE;
                }
            };
            self.read(pipeline, &state.filter, |db, key, dumped, clocks| {
                let Some(entry) = state.stored(db, key) else {
                    match dumped.decode(key)? {
                        Stored::Unsupported(_) if !skips_unsupported => {
                            note(db, key, None, "is new")
                        }
                        Stored::Value(value, _) => {
                            note(db, key, Some(Entry::new(key, value, None).value()), "is new");
                        }
                        _ => {}
                    }
                    return Ok(());
                };
                if dumped.payload.is_none() || !seen.insert(entry) {
                    return Ok(());
                }
                let horizon = clocks.horizon();
                let is_same =
                    match fingerprint(db, key, &dumped).is_some_and(|it| payloads.contains(&it)) {
                        true => horizon.has_ttl(entry, dumped.expire_at),
                        false => horizon.is_same(entry, dumped.decode(key)?),
                    };
                if !is_same {
                    note(db, key, Some(entry.value()), "has changed");
                }
                Ok(())
            })?;
            let horizon = self.clocks().horizon();
            for (db, entry) in state.all_stored() {
                if !seen.has(entry) && !horizon.may_be_gone(entry) {
                    note(db, entry.key(), Some(entry.value()), GONE);
                }
            }
            Ok(changes)
        })
    }
}

/// Spares the second walk from decoding a long payload that is the same again.
fn fingerprint(db: usize, key: &[u8], dumped: &Dumped<'_>) -> Option<u64> {
    let payload = dumped
        .payload
        .filter(|it| it.len() > 128 || !(dumped.is_string || it.first() == Some(&0)))?;
    Some(xxh3_64_with_seed(payload, super::digest::key_id(db, key)))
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
