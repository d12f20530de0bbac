//! Commits the index, of which one follower at a time may write the next generation.
//!
//! A commit creates generation n + 1 on condition that it does not exist, and then checks that no higher one does, since
//! old generations are deleted. Of two followers only one succeeds, and the other becomes a standby. So safety rests on
//! the store's conditional write alone. The lease only keeps followers from taking turns needlessly.

use anyhow::{Result, ensure};

use crate::archive::{Archive, Index, Name};
use crate::refusal;

/// Generations that are kept, for readers that have just listed them.
pub const GENERATIONS_KEPT: usize = 3;
/// How many generations back a commit lists. A sweep deletes any that are older.
const GENERATIONS_LISTED: u64 = 10;

pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Whether the follower with this process ID on this host has ended.
pub fn has_ended(pid: u32) -> bool {
    let is_dead = |pid| rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::SRCH);
    // In a container, a restarted follower has its predecessor's PID.
    pid == os::process::id()
        || i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw).is_some_and(is_dead)
}

/// Writes `index` as the generation after its own, and updates that number. False if another follower has taken over.
pub fn commit(archive: &Archive, index: &mut Index) -> Result<bool> {
    loop {
        let mut next = Index { generation: index.generation + 1, ..index.clone() };
        next.writer.time = crate::time::now();
        if archive.create_index(&next)?
            && let mut all =
                archive.generations(next.generation.saturating_sub(GENERATIONS_LISTED))?
            && all.last() <= Some(&next.generation)
        {
            *index = next;
            all.truncate(all.len().saturating_sub(GENERATIONS_KEPT));
            let old: Vec<String> = all.into_iter().map(|n| Name::Index(n).to_string()).collect();
            // The next commit tries again.
            _ = archive.store.delete_all(&old);
            return Ok(true);
        }
        // An earlier attempt may have succeeded although its answer was lost, or a series was deleted.
        match archive.find_index(index.generation)? {
            Some(newest) if newest.writer.token == index.writer.token => {
                ensure!(newest.generation >= next.generation, "the store's listing is stale");
                (index.generation, index.earlier) = (newest.generation, newest.earlier);
            }
            _ => return Ok(false),
        }
    }
}

/// Refuses a store that would let two followers create the same generation.
pub fn check_conditional_writes(archive: &Archive, index: &Index) -> Result<()> {
    if archive.create_index(index)?
        && archive.generations(index.generation)?.last() == Some(&index.generation)
    {
        let location = archive.store.location();
        return Err(refusal(format!(
            "{location} ignores conditional writes (If-None-Match), so two followers could damage the archive"
        )));
    }
    Ok(())
}

/// Removes an earlier series and its objects. The new generation keeps the writer's token, so a running writer adopts it.
pub fn delete_series(archive: &Archive, series: &Index) -> Result<()> {
    loop {
        let mut index = archive.index()?;
        ensure!(
            index.id == series.id && index.number() != series.number(),
            "the series is being written again"
        );
        let Some(at) = index.earlier.iter().position(|it| it.number == series.number()) else {
            break;
        };
        index.earlier.remove(at);
        index.generation += 1;
        archive.create_index(&index)?;
    }
    archive.store.delete_all(&series.objects().map(|name| name.to_string()).collect::<Vec<_>>())
}
