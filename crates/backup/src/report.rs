//! `redoubt backup list` and `verify`.

use anyhow::{Result, ensure};
use indicatif::HumanBytes;
use serde_json::json;

use crate::archive::{Archive, Index, Name, Record};
use crate::dataset::Dataset;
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

pub fn list(archive: &Archive) -> Result<()> {
    let index = archive.index()?;
    let bytes = archive.store.list("")?.iter().map(|object| object.bytes).sum();
    let snapshots: usize = index.chains.iter().map(|chain| chain.snapshots.len()).sum();
    let kind = if index.is_cluster { "cluster" } else { "group" };
    say!(
        "Archive:  {}, of a {kind}: {snapshots} snapshots, {}",
        archive.store.location,
        HumanBytes(bytes)
    );
    let (writer, now) = (&index.writer, time::now());
    let state = if writer.is_running(now) { "running" } else { "stopped, or unable to write" };
    let (host, age) =
        (topology::printable(&writer.host), show_length(now.saturating_sub(writer.time)));
    say!("Follower: {state}; process {} on {host} wrote {age} ago", writer.pid);
    let Some(newest) = index.newest() else {
        say!("There is no restorable point yet.");
        return Ok(());
    };
    say!("Newest:   {} ({} ago)\n", show(newest), show_length(now - newest));
    let row = |kind, from, to| {
        say!("{kind:<10}{}  to  {}  {}", show(from), show(to), show_length(to - from))
    };
    let mut last = None;
    for span in index.spans() {
        if let Some(end) = last.replace(span.to).filter(|end| end + 1 < span.from) {
            row("gap", end + 1, span.from - 1);
        }
        row(if span.exact { "exact" } else { "inexact" }, span.from, span.to);
    }
    let flushes = index.flushes();
    for (at, event) in flushes.iter().enumerate().take(FLUSHES_SHOWN).rev() {
        say!("flush     {}  {}; --before-flush={}", show(event.time), event.name(), at + 1);
    }
    for cut in index.chains.iter().flat_map(|chain| &chain.cuts) {
        say!("failover  {}  discarded the last writes before this", show(cut.time));
    }
    Ok(())
}

/// Times are Unix milliseconds.
pub fn list_json(archive: &Archive) -> Result<()> {
    let index = archive.index()?;
    let snapshots = index.chains.iter().flat_map(|chain| &chain.snapshots).map(|snapshot| {
        json!({"name": Name::Snapshot(snapshot.id).to_string(), "time": snapshot.time, "rdb_bytes": snapshot.rdb_bytes})
    });
    let flushes = index.flushes();
    let flushes = flushes.iter().map(|event| json!({"time": event.time, "command": event.name()}));
    let writer = &index.writer;
    say!(
        "{:#}",
        json!({
            "cluster": index.is_cluster,
            "follower": {"running": writer.is_running(time::now()), "host": writer.host, "pid": writer.pid, "time": writer.time},
            "newest": index.newest(),
            "spans": index.spans(),
            "flushes": flushes.collect::<Vec<_>>(),
            "snapshots": snapshots.collect::<Vec<_>>(),
        })
    );
    Ok(())
}

/// Loads each snapshot and replays the log up to the next one, which reads every object that a restore could need.
pub fn verify(archive: &Archive) -> Result<()> {
    let index = archive.index()?;
    let mut failures = 0;
    for chain in &index.chains {
        for (at, snapshot) in chain.snapshots.iter().enumerate() {
            let next = chain.snapshots.get(at + 1);
            // A restore to just before the next snapshot's time may read a little beyond its offset.
            let is_beyond = |record: &Record<'_>| {
                next.is_some_and(|next| record.offset > next.offset && record.time >= next.time)
            };
            let progress =
                crate::restore::progress("{spinner} Reading the archive: {bytes}, {bytes_per_sec}");
            let result = Dataset::rebuild(archive, &index, (chain, snapshot), is_beyond, &progress);
            drop(progress);
            let span = format!(
                "{} to {}",
                show(snapshot.time),
                show(next.map_or(chain.end(), |next| next.time))
            );
            let is_kept =
                |index: Index| index.objects().any(|name| name == Name::Snapshot(snapshot.id));
            match result {
                Ok(_) => say!("ok       {span}"),
                Err(_) if !is_kept(archive.index()?) => say!("expired  {span}"),
                Err(error) => {
                    failures += 1;
                    say!("damaged  {span}: {error:#}");
                }
            }
        }
    }
    ensure!(
        failures == 0,
        "the archive is damaged; points after the next intact snapshot can still be restored"
    );
    let newest = index.newest().map(show);
    ensure!(newest.is_some(), "the archive has no restorable point yet");
    say!("The archive is intact. Its newest point is {}.", newest.unwrap_or_default());
    Ok(())
}
