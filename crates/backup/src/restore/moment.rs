//! Turns the user's choice of a moment into a point of the archive, or says why there is none.

use anyhow::{Context, Result, bail};

use crate::archive::{Flush, FlushEvent, Index, Point};
use crate::report::show_series;
use crate::time::show;

#[derive(Clone, Copy)]
pub enum Moment {
    Newest,
    At(i64),
    /// The newest point up to this time.
    Before(i64),
    /// Before the last flush (1), the one before that (2), and so on. Without a number, the last of the wanted database.
    BeforeFlush(Option<usize>),
}

impl Moment {
    /// The time that the user has given.
    pub fn time(self) -> Option<i64> {
        if let Moment::At(time) | Moment::Before(time) = self { Some(time) } else { None }
    }

    /// The series with this number, or else the only one that has the moment.
    pub fn series(self, index: &Index, number: Option<u32>, db: Option<usize>) -> Result<Index> {
        let mut all = index.each_series();
        all.iter_mut().for_each(|one| one.scope.clone_from(&index.scope));
        let listed: String = all.iter().map(|one| format!("\n  {}", show_series(one))).collect();
        if let Some(number) = number {
            let found = all.into_iter().find(|one| one.number() == number);
            return found
                .with_context(|| format!("the archive has no series {number}, but:{listed}"));
        }
        if all.len() > 1 {
            all.retain(|one| self.point(one, db).is_ok());
        }
        match all.len() {
            0 => bail!("no series of the archive has that moment:{listed}"),
            1 => Ok(all.remove(0)),
            _ => bail!(
                "the archive holds the data of several groups; choose one with --series N:{listed}"
            ),
        }
    }

    /// The flush that it names. In a cluster, a node's FLUSHDB empties all of the router's databases.
    pub fn flush(self, index: &Index, db: Option<usize>) -> Option<FlushEvent> {
        let Moment::BeforeFlush(number) = self else { return None };
        let concerns = |flush: &Flush| {
            number.is_some()
                || (index.source.is_cluster && flush.routed.is_none())
                || flush.concerns(db)
        };
        let mut wanted = index.flushes().into_iter().filter(|event| concerns(&event.shards[0].1));
        match number {
            Some(number) => wanted.nth(number - 1),
            // A database that was never flushed is restored to the moment of another's flush.
            None => wanted.next().or_else(|| index.flushes().into_iter().next()),
        }
    }

    /// The point, and how to call it. `db` is the only database that is wanted.
    pub fn point(self, index: &Index, db: Option<usize>) -> Result<(Point<'_>, String)> {
        let last = index.newest_point().context("the archive has no restorable point yet")?;
        let newest = last.time;
        let time = match self {
            Moment::Newest => return Ok((last, format!("{}, the newest point", show(newest)))),
            Moment::At(time) if was_ahead(index, time) && index.point(time).is_none() => bail!(
                "{} is after the archive's newest point, {}. A clock has been set back from a later time, and what was written \
                 while it was ahead cannot be chosen by time. `redoubt backup list` shows the correction, and any flush in that period",
                show(time),
                show(newest)
            ),
            Moment::At(time) => time,
            Moment::Before(time) => index.newest_until(time.min(newest)).unwrap_or(time),
            Moment::BeforeFlush(_) => return before_flush(index, self.flush(index, db), newest),
        };
        if let Some(point) = index.point(time) {
            return Ok((point, show(time)));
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

/// Whether a time lies between the newest point and what a clock showed before it was set back.
pub fn was_ahead(index: &Index, time: i64) -> bool {
    let mut corrections = index.chains.iter().flat_map(|chain| chain.corrections());
    index.newest() < Some(time) && corrections.any(|(from, _)| time <= from)
}

fn before_flush(
    index: &Index,
    event: Option<FlushEvent>,
    newest: i64,
) -> Result<(Point<'_>, String)> {
    let Some(event) = &event else {
        match index.flushes().len() {
            0 => bail!(
                "the archive has no FLUSHALL or FLUSHDB; its newest point is {}",
                show(newest)
            ),
            count => bail!(
                "the archive has only {count} FLUSHALL or FLUSHDB, and not that one; `redoubt backup list` shows them"
            ),
        }
    };
    let name = format!("the {} of {}", event.name(), show(event.time));
    let point = index.point_before(event);
    let hint = if index.source.is_cluster && index.scope.is_none() {
        ". If a shard is down, --db or --slots chooses keys of the other shards"
    } else {
        ""
    };
    let point = point.with_context(|| {
        format!(
            "{name} is in a gap of the archive; `redoubt backup list` shows what can be restored{hint}"
        )
    })?;
    Ok((point, format!("just before {name}")))
}
