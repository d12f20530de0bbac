//! Waits for an archive to reach the present. Otherwise a restore straight after an accident would find an earlier flush.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use topology::Info;

use super::{Archived, Moment};
use crate::archive::Index;
use crate::servers::Layout;
use crate::time::{self, show};

/// The least time that a follower gets before a restore is refused.
const CATCH_UP: Duration = Duration::from_secs(15);
/// How long after an archive's end a standby may still take over from a follower that was shut down.
const HANDOVER_MS: i64 = 10_000;
/// A time that is no further ahead than this does not count as the future.
const CLOCKS_AGREE_MS: i64 = 1000;

/// Returns the index, and the time at which the restore began: by the masters' clocks if they are the target.
pub fn wait(source: &Archived, moment: Moment) -> Result<(Index, i64)> {
    let (began, mut index) = (Instant::now(), source.index()?);
    if source.series.is_some_and(|number| number != index.number()) {
        return Ok((index, time::now()));
    }
    let own = source.target.as_ref().filter(|target| target.identity.is_same(&index.source));
    let present = own.and_then(clock).unwrap_or_else(time::now);
    let wanted = moment.time().map_or(present, |time| time.min(present));
    let first = index.generation;
    let lease = Duration::from_millis(index.writer.lease_ms.min(60_000));
    loop {
        let now = present + began.elapsed().as_millis() as i64;
        let mut masters = own.iter().flat_map(|own| &own.masters);
        let is_behind = masters.any(|it| is_ahead(&it.report.info, &index));
        if has_reached(&index, wanted, now, is_behind) {
            break;
        }
        // The next commit may have begun already, and the follower may be a sample behind in the one after it.
        let is_coming = index.writer.is_running(time::now())
            && index.generation < first + 5
            && began.elapsed() < lease;
        // An archive that no standby takes over is expected to be behind, and gets only a warning.
        let has_follower = index.writer.lease_ms > 0 || index.newest() > Some(now - HANDOVER_MS);
        let may_mistake_flush =
            matches!(moment, Moment::BeforeFlush(None)) && has_follower && is_behind;
        let may_lack_writes = matches!(moment, Moment::Newest)
            && index.writer.is_running(time::now())
            && began.elapsed() < CATCH_UP;
        if !is_coming && !may_mistake_flush && !may_lack_writes {
            break;
        }
        ensure!(
            is_coming || !may_mistake_flush || began.elapsed() < CATCH_UP,
            "the target is ahead of its archive (newest point: {}), which may lack the last flush. Let the follower catch up, or choose a flush from `redoubt backup list` with --before-flush=N",
            index.newest().map_or("none".into(), show)
        );
        std::thread::sleep(Duration::from_millis(200));
        index = source.index()?;
    }
    Ok((index, present))
}

/// Whether the target is the group of this series, and has gone on beyond its end. A server that only has the same address has not.
pub fn is_behind(index: &Index, target: Option<&Layout>) -> bool {
    let Some(own) = target.filter(|target| target.identity.is_same(&index.source)) else {
        return false;
    };
    own.masters.iter().map(|it| &it.report.info).any(|info| {
        let ids = [info.get("master_replid"), info.get("master_replid2")];
        let continues = index.chains.iter().any(|chain| ids.contains(&&*chain.position.replid));
        is_ahead(info, index) && (continues || own.identity.is_durable())
    })
}

/// An end in the future comes from a clock that is wrong or has just been corrected, and shows nothing. The target's offsets decide then.
fn has_reached(index: &Index, wanted: i64, now: i64, is_behind_target: bool) -> bool {
    index.ends_within(wanted..=now + CLOCKS_AGREE_MS)
        || (index.newest() >= Some(wanted) && !is_behind_target)
}

/// The slowest master's time, which also bounds the archive's newest point.
fn clock(layout: &Layout) -> Option<i64> {
    let times = layout.masters.iter().filter_map(|it| it.report.info.int("server_time_usec"));
    times.min().map(|micros| micros / 1000)
}

fn is_ahead(master: &Info, index: &Index) -> bool {
    let (replid, offset) = (master.get("master_replid"), master.number("master_repl_offset"));
    let mut ends = index.chains.iter().map(|chain| &chain.position);
    !ends.any(|end| end.replid == replid && Some(end.offset) >= offset)
}
