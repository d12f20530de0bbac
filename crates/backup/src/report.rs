//! `redoubt backup list` and `verify`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use indicatif::HumanBytes;
use serde_json::json;
use stdx::plural;

use crate::archive::{Archive, Index, Name, Record, Span};
use crate::dataset::{Build, Dataset};
use crate::store::Unavailable;
use crate::time::{self, show, show_length};

const FLUSHES_SHOWN: usize = 10;

/// As `println!`, but a reader that has gone does not end a restore halfway.
macro_rules! say {
    ($($arg:tt)*) => {{
        use std::io::Write as _;
        _ = writeln!(std::io::stdout(), $($arg)*);
    }};
}
pub(crate) use say;

/// One line about an index of [`Index::each_series`].
pub fn show_series(series: &Index) -> String {
    let (spans, head) = (series.spans(), format!("{}, {}", series.number(), series.source));
    let Some((first, newest)) = spans.first().zip(series.newest()) else {
        return format!("{head}: no point yet");
    };
    format!("{head}: {} to {}", show(first.from), show(newest))
}

pub fn list(archive: &Archive) -> Result<()> {
    let index = archive.index()?;
    let objects = archive.store.list("", None)?;
    let bytes = objects.iter().map(|object| object.bytes).sum();
    let snapshots: usize = index.all_chains().map(|chain| chain.snapshots.len()).sum();
    let kind = if index.source.is_cluster { "cluster" } else { "group" };
    say!(
        "Archive:  {}, of a {kind}: {}, {}",
        archive.store.location(),
        plural(snapshots, "snapshot"),
        HumanBytes(bytes)
    );
    let (writer, now) = (&index.writer, time::now());
    let state = if writer.is_running(now) { "running" } else { "stopped, or unable to write" };
    let (host, age) =
        (topology::printable(&writer.host), show_length(now.saturating_sub(writer.time)));
    say!("Follower: {state}; process {} on {host} wrote {age} ago", writer.pid);
    let present: BTreeMap<&str, u64> = objects.iter().map(|it| (&*it.name, it.bytes)).collect();
    // Retention may have deleted objects since the index was read.
    let kept: BTreeSet<String> = archive
        .index()?
        .each_series()
        .iter()
        .flat_map(Index::objects)
        .map(|it| it.to_string())
        .collect();
    for series in index.each_series() {
        if !index.earlier.is_empty() {
            say!("\nSeries:   {}", show_series(&series));
        }
        let is_lost = |name: Name| {
            let path = name.to_string();
            kept.contains(&path)
                && present.get(&*path).is_none_or(|&bytes| !series.accepts_size(name, bytes))
        };
        let damaged: Vec<_> =
            series.chains.iter().flat_map(|chain| chain.damaged_spans(is_lost)).collect();
        list_points(&series, &damaged, now);
        let missing: Vec<_> = series.objects().filter(|&name| is_lost(name)).collect();
        if let Some(first) = missing.first() {
            say!(
                "missing   {}, wholly or in part, such as {first}; `redoubt backup verify` shows the points that need them",
                plural(missing.len(), "object")
            );
        }
    }
    Ok(())
}

/// A span, divided where damage begins or ends.
fn rows(span: Span, damaged: &[(i64, i64)]) -> Vec<(&'static str, i64, i64)> {
    let edges = damaged.iter().flat_map(|&(from, to)| [from, to + 1]);
    let mut starts: BTreeSet<i64> = edges.filter(|at| (span.from..=span.to).contains(at)).collect();
    starts.insert(span.from);
    let ends = starts.iter().skip(1).map(|next| next - 1).chain([span.to]);
    let intact = if span.exact { "exact" } else { "inexact" };
    let is_damaged = |at: i64| damaged.iter().any(|&(from, to)| (from..=to).contains(&at));
    starts
        .iter()
        .zip(ends)
        .map(|(&from, to)| (if is_damaged(from) { "damaged" } else { intact }, from, to))
        .collect()
}

fn list_points(index: &Index, damaged: &[(i64, i64)], now: i64) {
    let Some(newest) = index.newest() else {
        say!("There is no restorable point yet.");
        return;
    };
    say!("Newest:   {} ({} ago)\n", show(newest), show_length(now - newest));
    let row = |kind, from, to| {
        say!("{kind:<10}{}  to  {}  {}", show(from), show(to), show_length(to - from))
    };
    let mut gaps = index.gaps().into_iter().peekable();
    for span in index.spans() {
        while let Some(gap) = gaps.next_if(|gap| gap.to < span.to) {
            match gap.from <= gap.to {
                true => row("gap", gap.from, gap.to),
                false => {
                    say!("gap       {}  to  {}  a clock was set back", show(gap.from), show(gap.to))
                }
            }
        }
        for (kind, from, to) in rows(span, damaged) {
            row(kind, from, to);
        }
    }
    for (from, to) in index.chains.iter().flat_map(|chain| chain.corrections()) {
        say!("clock     {}  a clock was set back to this time from {}", show(to), show(from));
    }
    let flushes = index.flushes();
    for (at, event) in flushes.iter().enumerate().take(FLUSHES_SHOWN).rev() {
        say!("flush     {}  {}; --before-flush={}", show(event.time), event.name(), at + 1);
    }
    for cut in index.chains.iter().flat_map(|chain| &chain.cuts) {
        say!(
            "failover  {}  discarded the last writes before this; --until with --with-discarded restores them",
            show(cut.time)
        );
    }
}

/// Times are Unix milliseconds. The top level is about the series that is being written.
pub fn list_json(archive: &Archive) -> Result<()> {
    let index = archive.index()?;
    let (writer, mut all) = (&index.writer, series_json(&index));
    all["follower"] = json!({"running": writer.is_running(time::now()), "host": writer.host, "pid": writer.pid, "time": writer.time});
    all["series"] = index.each_series().iter().map(series_json).collect();
    say!("{all:#}");
    Ok(())
}

fn series_json(index: &Index) -> serde_json::Value {
    let snapshots = index.chains.iter().flat_map(|chain| &chain.snapshots).map(|snapshot| {
        json!({"name": Name::Snapshot(snapshot.id).to_string(), "time": snapshot.time, "rdb_bytes": snapshot.rdb_bytes})
    });
    let flushes = index.flushes();
    let flushes = flushes.iter().map(|event| json!({"time": event.time, "command": event.name()}));
    json!({
        "number": index.number(),
        "group": index.source.group,
        "cluster": index.source.is_cluster,
        "newest": index.newest(),
        "spans": index.spans(),
        "gaps": index.gaps(),
        "flushes": flushes.collect::<Vec<_>>(),
        "snapshots": snapshots.collect::<Vec<_>>(),
    })
}

/// Loads each snapshot and replays the log up to the next one, which reads every object that a restore could need.
pub fn verify(archive: &Archive) -> Result<()> {
    let index = archive.index()?;
    let mut failures = 0;
    for chain in index.all_chains() {
        for (at, snapshot) in chain.snapshots.iter().enumerate() {
            let next = chain.snapshots.get(at + 1);
            // A restore to just before the next snapshot's time may read a little beyond its offset.
            let is_beyond = |record: &Record<'_>| {
                next.is_some_and(|next| record.offset > next.offset && record.time >= next.time)
            };
            let progress =
                crate::restore::progress("{spinner} Reading the archive: {bytes}, {bytes_per_sec}");
            let result =
                Dataset::of_snapshot(archive, &index, snapshot, Build::default(), &progress)
                    .and_then(|mut dataset| {
                        dataset.replay(archive, &index, (chain, snapshot), is_beyond, &progress)
                    });
            drop(progress);
            let span = format!(
                "{} to {}",
                show(snapshot.time),
                show(next.map_or(chain.end(), |next| next.time))
            );
            let is_kept = |index: Index| {
                index.all_chains().flat_map(|it| &it.snapshots).any(|it| it.id == snapshot.id)
            };
            match result {
                Ok(()) => say!("ok       {span}"),
                Err(error) if error.is::<Unavailable>() => return Err(error),
                Err(_) if !is_kept(archive.index()?) => say!("expired  {span}"),
                Err(error) => {
                    failures += 1;
                    say!("damaged  {span}: {error:#}");
                }
            }
        }
    }
    for gap in index.each_series().iter().flat_map(Index::gaps) {
        say!("gap      {} to {}", show(gap.from), show(gap.to));
    }
    ensure!(
        failures == 0,
        "the archive is damaged; points after the next intact snapshot can still be restored"
    );
    let newest = index.each_series().iter().filter_map(Index::newest).max().map(show);
    ensure!(newest.is_some(), "the archive has no restorable point yet");
    say!("The archive is intact. Its newest point is {}.", newest.unwrap_or_default());
    Ok(())
}
