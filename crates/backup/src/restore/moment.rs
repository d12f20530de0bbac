//! Turns the user's choice of a moment into a point of the archive, or says why there is none.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::archive::{Archive, Index, Point};
use crate::time::{self, show};

#[derive(Clone, Copy)]
pub enum Moment {
    Newest,
    At(i64),
    /// Before the last flush (1), the one before that (2), and so on.
    BeforeFlush(usize),
}

impl Moment {
    /// The index, after a running follower has committed what happened until now. Otherwise a restore straight after
    /// an accident would find an earlier flush, or none.
    pub fn index(self, archive: &Archive) -> Result<Index> {
        let (began, mut index) = (Instant::now(), archive.index()?);
        let wanted = if let Moment::At(time) = self { time.min(time::now()) } else { time::now() };
        let (first, lease) = (index.generation, index.writer.lease_ms.min(60_000));
        // The next commit may have begun already, and the follower may be a sample behind in the one after it.
        while index.newest() < Some(wanted)
            && index.writer.is_running(time::now())
            && index.generation < first + 5
            && began.elapsed() < Duration::from_millis(lease)
        {
            std::thread::sleep(Duration::from_millis(200));
            index = archive.index()?;
        }
        Ok(index)
    }

    /// The point, and how to call it.
    pub fn point(self, index: &Index) -> Result<(Point<'_>, String)> {
        let newest = index.newest().context("the archive has no restorable point yet")?;
        let (time, note) = match self {
            Moment::Newest => (newest, ", the newest point"),
            Moment::At(time) => (time, ""),
            Moment::BeforeFlush(number) => return before_flush(index, number, newest),
        };
        if let Some(point) = index.point(time) {
            return Ok((point, format!("{}{note}", show(time))));
        }
        let spans = index.spans();
        let before = spans.iter().rfind(|span| span.to < time).map(|span| show(span.to));
        let after = spans.iter().find(|span| span.from > time).map(|span| show(span.from));
        match (before, after) {
            (Some(before), Some(after)) => {
                bail!(
                    "{} is in a gap of the archive; the nearest points are {before} and {after}",
                    show(time)
                )
            }
            (None, Some(oldest)) => {
                bail!("{} is before the archive's oldest point, {oldest}", show(time))
            }
            _ => bail!("{} is after the archive's newest point, {}", show(time), show(newest)),
        }
    }
}

fn before_flush(index: &Index, number: usize, newest: i64) -> Result<(Point<'_>, String)> {
    let flushes = index.flushes();
    let Some(event) = number.checked_sub(1).and_then(|at| flushes.get(at)) else {
        match flushes.len() {
            0 => bail!(
                "the archive has no FLUSHALL or FLUSHDB; its newest point is {}",
                show(newest)
            ),
            count => bail!("the archive has only {count} FLUSHALL or FLUSHDB"),
        }
    };
    let name = format!("the {} of {}", event.name(), show(event.time));
    let point = index.point_before(event);
    let point = point.with_context(|| {
        format!(
            "{name} is in a gap of the archive; `redoubt backup list` shows what can be restored"
        )
    })?;
    Ok((point, format!("just before {name}")))
}
