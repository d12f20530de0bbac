//! An archive as the source of a restore: rebuilds each shard of a moment from whatever is intact.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, ensure};
use indicatif::ProgressBar;
use topology::spread;

use super::state::{Rebuilt, origin};
use super::{Moment, present};
use crate::archive::{Archive, FlushEvent, Index, Part, Point, Ranges};
use crate::dataset::{Build, Dataset};
use crate::report::{say, show_series};
use crate::servers::{Layout, Servers, has_version};
use crate::settings::Settings;
use crate::store::Unavailable;
use crate::time::{self, show};

pub struct Archived {
    pub archive: Archive,
    /// The series that the user has chosen.
    pub series: Option<u32>,
    pub with_discarded: bool,
    /// The target's masters when the restore began.
    pub target: Option<Layout>,
    /// See [`Index::scope`].
    pub scope: Option<Ranges>,
}

impl Archived {
    /// If the target is the archive's own cluster, lets a restore of some slots or of a whole database do without the other shards.
    pub fn narrow(&mut self, servers: &mut Servers, db: Option<(usize, usize)>) -> Result<()> {
        let is_partial = self.scope.is_some() || db.is_some();
        let Some(target) = is_partial
            .then(|| servers.sources().ok())
            .flatten()
            .filter(|it| it.identity.is_cluster)
        else {
            return Ok(());
        };
        let index = self.archive.index()?;
        if !target.identity.is_same(&index.source)
            || !(index.earlier.is_empty() || self.series == Some(index.number()))
        {
            return Ok(());
        }
        let info = &target.masters[0].report.info;
        let spread = spread::parse(info.get(spread::INFO_FIELD))
            .ok()
            .filter(|_| info.has(spread::INFO_FIELD));
        let slot_of = |db: usize| {
            let number = u16::try_from(db)
                .ok()
                .filter(|it| spread.as_ref().is_some_and(|all| !all.contains(it)))?;
            Some(vec![(stdx::pinned_slot(number), stdx::pinned_slot(number))])
        };
        self.scope = self.scope.take().or_else(|| slot_of(db?.0));
        servers.scope = match db {
            Some((from, into)) if from != into => slot_of(into),
            _ => self.scope.clone(),
        };
        Ok(())
    }
    pub fn index(&self) -> Result<Index> {
        Ok(Index { scope: self.scope.clone(), ..self.archive.index()? })
    }
}

/// `db` is the only database that is wanted.
pub fn rebuild(
    source: &Archived,
    moment: Moment,
    db: Option<usize>,
    build: Build,
) -> Result<Rebuilt> {
    let archive = &source.archive;
    let (mut whole, present) = present::wait(source, moment)?;
    if let Moment::At(time) = moment
        && source.with_discarded
    {
        whole.undo_cuts_since(time);
    }
    let index = moment.series(&whole, source.series, db)?;
    let (is_cluster, is_flush) =
        (index.source.is_cluster, matches!(moment, Moment::BeforeFlush(_)));
    if !whole.earlier.is_empty() {
        say!("Series:  {}", show_series(&index));
    }
    let event = moment.flush(&index, db);
    let flush = event
        .as_ref()
        .map(|event| event.shards[0].1)
        .filter(|it| !is_cluster || it.routed.is_some());
    let marks_flushes = source
        .target
        .as_ref()
        .is_some_and(|it| it.masters.iter().all(|it| has_version(&it.report.info, [0, 4])));
    if is_flush && is_cluster && flush.is_none() && !marks_flushes {
        say!(
            "Warning: a FLUSHDB through the router is not recorded as a flush by other servers or before Redoubt 0.4.0; undo that with --until."
        );
    }
    let (point, name) = moment.point(&index, db)?;
    say!("Point:   {name} ({} ago)", time::show_length(time::now() - point.time));
    for time in event.iter().flat_map(FlushEvent::doubtful) {
        say!(
            "Warning: another shard was flushed at {}, and both flushes are undone. To leave the earlier one in effect, use --until {} instead.",
            show(time),
            show(time - 1)
        );
    }
    if let Some(newest) = index.newest().filter(|newest| *newest < present)
        && moment.time().is_none()
    {
        let has_follower = index.writer.is_running(time::now());
        ensure!(
            is_flush || !(has_follower || present::is_behind(&index, source.target.as_ref())),
            "the archive lags behind its group, and lacks any write after {0}. Let the follower catch up, or accept that with --before {0}",
            show(newest)
        );
        let what = if is_flush { "flush" } else { "write" };
        say!("Warning: the archive ends at {}, so it lacks any later {what}.", show(newest));
    }
    warn_of_time(&index, moment, &point);
    let progress = super::progress("{spinner} Reading the archive: {bytes}, {bytes_per_sec}");
    let (reader, mut shards) = (Reader { archive, index: &index, build, progress }, Vec::new());
    let is_needed = |at| point.holders.iter().any(|it| it.1.contains(&at)) || index.scope.is_none();
    let read =
        |&(at, part)| if is_needed(at) { reader.shard(part) } else { Ok(Dataset::new(build)) };
    let parts = Vec::from_iter(point.parts.iter().enumerate());
    for parts in parts.chunks(std::thread::available_parallelism().map_or(1, usize::from)) {
        shards.extend(std::thread::scope(|scope| {
            let threads: Vec<_> = parts.iter().map(|part| scope.spawn(|| read(part))).collect();
            let joined = threads
                .into_iter()
                .map(|thread| thread.join().map_err(|_| anyhow!("the replay has panicked"))?);
            joined.collect::<Result<Vec<_>>>()
        })?);
    }
    for &time in shards.iter().flat_map(|shard: &Dataset| &shard.cuts) {
        say!(
            "Warning: writes that a failover discarded are left out; --until {} --with-discarded has them.",
            show(time)
        );
    }
    let read_rotation = |rotation| {
        let warn = |error: &anyhow::Error| {
            say!("Warning: a restored user may keep a replaced password: {error:#}.")
        };
        archive.read_rotation(rotation).inspect_err(warn).ok()
    };
    // Another group's newest point moves on like a running server. The group's own is what the group has, less any loss.
    let is_own = source.target.as_ref().is_some_and(|it| it.identity.is_same(&index.source));
    let time = if matches!(moment, Moment::Newest) && !is_own { 0 } else { point.time };
    let flushed_db = flush.and_then(|it| it.db);
    Ok(Rebuilt {
        time: Some(point.time),
        is_cluster: Some(is_cluster),
        shards,
        holders: point.holders,
        rotations: whole.rotations.iter().filter_map(read_rotation).collect(),
        flushed_db,
        origin: origin(format_args!("archive {} {} {time}", index.id, index.number())),
        is_live: false,
        is_own_past: is_own && !is_flush && source.scope.is_none(),
        leaves_traces: !is_own || flush.is_some(),
        undoes_last_flush: is_own && matches!(moment, Moment::BeforeFlush(None | Some(1))),
    })
}

/// The users at the end of the series that has the moment, if it has any. The map is empty if the target's own are newer.
pub fn newest_users(
    source: &Archived,
    moment: Moment,
    db: Option<usize>,
) -> Result<Option<BTreeMap<Vec<u8>, Vec<u8>>>> {
    let (whole, present) = present::wait(source, Moment::Newest)?;
    let index = moment.series(&whole, source.series, db)?;
    let point = index.newest_point().context("the archive has no restorable point")?;
    if point.time < present && present::is_behind(&index, source.target.as_ref()) {
        say!("Users:   the target keeps its own, which are newer than the archive's");
        return Ok(Some(BTreeMap::new()));
    }
    // Every shard has the users.
    let part = point.parts.iter().max_by_key(|part| part.time).context("it has no shard")?;
    let build = Build { skips_keys: true, ..Build::default() };
    let reader =
        Reader { archive: &source.archive, index: &index, build, progress: ProgressBar::hidden() };
    let Some(image) = reader.shard(part)?.extras.settings else { return Ok(None) };
    say!("Users:   those of {}, the newest point", show(point.time));
    Ok(Some(Settings::parse(&image)?.users))
}

fn warn_of_time(index: &Index, moment: Moment, point: &Point<'_>) {
    if point.parts.iter().any(|part| part.time != point.time) {
        say!(
            "Warning: the shards end at different times, because their clocks differ or the follower lags. Each is restored to its own end."
        );
    } else if moment.time().is_some() && index.newest() < Some(point.time) {
        say!(
            "Warning: this time is from a clock that was set back later, so the archive has newer data."
        );
    } else if moment.time().is_some_and(|time| super::moment::was_ahead(index, time)) {
        say!(
            "Warning: a clock has been set back from a later time than the given one. This point has everything that was written while that clock was ahead."
        );
    } else if point.is_repeated && moment.time().is_some() {
        say!(
            "Warning: this time is inexact: it occurred twice, because a clock was set back. This is its second occurrence."
        );
    } else if !point.is_exact && !point.is_repeated {
        say!(
            "Warning: this time is inexact: the follower was catching up, or slots were moving, or a clock was set."
        );
    }
}

struct Reader<'a> {
    archive: &'a Archive,
    index: &'a Index,
    build: Build,
    progress: ProgressBar,
}

impl Reader<'_> {
    /// Begins with the last intact snapshot before the point. Any earlier one would need the same segments.
    fn shard(&self, part: &Part<'_>) -> Result<Dataset> {
        let (Reader { archive, index, build, progress }, chain) = (self, part.chain);
        for snapshot in part.bases() {
            let mut dataset = match Dataset::of_snapshot(archive, index, snapshot, *build, progress)
            {
                Err(error) if !error.is::<Unavailable>() => {
                    say!("Warning: {error:#}. Trying an earlier snapshot.");
                    continue;
                }
                loaded => loaded?,
            };
            match dataset.replay(archive, index, (chain, snapshot), part.is_beyond(), progress) {
                Ok(()) => {}
                Err(error) if error.is::<Unavailable>() => return Err(error),
                Err(error) if dataset.reached == part.time && part.before_offset.is_none() => {
                    say!(
                        "Warning: {error:#}. Writes of the point's last millisecond may be missing."
                    );
                }
                Err(error) => {
                    return Err(anyhow!(
                        "{error:#}; the last good time is {}",
                        show(dataset.reached)
                    ));
                }
            }
            return Ok(dataset);
        }
        let spans = index.spans().into_iter().filter(|span| span.from < chain.start());
        Err(match spans.map(|span| span.to.min(chain.start() - 1)).max() {
            Some(last) => anyhow!(
                "no intact snapshot leads to that point; the last good time is {}",
                show(last)
            ),
            None => anyhow!("no intact snapshot precedes that point"),
        })
    }
}
