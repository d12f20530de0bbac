//! Commits the index, of which one follower at a time may write the next generation.
//!
//! A commit creates generation n + 1 on condition that it does not exist, and then checks that no higher one does, since
//! old generations are deleted. Of two followers only one succeeds, and the other becomes a standby. So safety rests on
//! the store's conditional write alone. The lease only keeps followers from taking turns needlessly.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::archive::{Archive, Id, Index, Name, Writer};
use crate::refusal;

/// Generations that are kept, for readers that have just listed them.
const GENERATIONS_KEPT: usize = 3;

pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Whether a follower that starts need not wait for this writer's lease to run out.
pub fn is_gone(writer: &Writer) -> bool {
    let pid = i32::try_from(writer.pid).ok().and_then(rustix::process::Pid::from_raw);
    let is_dead = |pid| rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::SRCH);
    // In a container, a restarted follower has its predecessor's PID.
    let was_here = writer.pid == std::process::id() || pid.is_some_and(is_dead);
    (writer.host == host_name() && was_here) || !writer.is_running(crate::time::now())
}

/// Writes `index` as the generation after its own, and updates that number. False if another follower has taken over.
pub fn commit(archive: &Archive, index: &mut Index) -> Result<bool> {
    loop {
        let mut next = Index { generation: index.generation + 1, ..index.clone() };
        next.writer.time = crate::time::now();
        let json = serde_json::to_vec(&next)?;
        let (name, bytes) = archive.pack(&next.id, Name::Index(next.generation), &json)?;
        if archive.store.create(&name, bytes)? {
            let mut all = archive.generations()?;
            if all.last() > Some(&next.generation) {
                return Ok(false);
            }
            *index = next;
            all.truncate(all.len().saturating_sub(GENERATIONS_KEPT));
            let old: Vec<String> = all.into_iter().map(|n| Name::Index(n).to_string()).collect();
            // The next commit tries again.
            _ = archive.store.delete_all(&old);
            return Ok(true);
        }
        // An earlier attempt may have succeeded although its answer was lost.
        match archive.find_index()? {
            Some(newest) if newest.writer.token == index.writer.token => {
                anyhow::ensure!(
                    newest.generation >= next.generation,
                    "the store's listing is stale"
                );
                index.generation = newest.generation;
            }
            _ => return Ok(false),
        }
    }
}

/// Refuses a store that would let two followers create the same generation.
pub fn check_conditional_writes(archive: &Archive, index: &Index) -> Result<()> {
    let json = serde_json::to_vec(index)?;
    let (name, bytes) = archive.pack(&index.id, Name::Index(index.generation), &json)?;
    if archive.store.create(&name, bytes)?
        && archive.generations()?.last() == Some(&index.generation)
    {
        let location = &archive.store.location;
        return Err(refusal(format!(
            "{location} ignores conditional writes (If-None-Match), so two followers could damage the archive"
        )));
    }
    Ok(())
}

/// What a committed index allows to delete.
///
/// Every later index descends from this one, and adds only objects that are numbered beyond it. So even a writer that has
/// been deposed meanwhile deletes nothing that is needed.
pub struct Sweep {
    pub index: Index,
    /// Snapshots that were being written when the index was taken.
    pub uploading: BTreeSet<Id>,
    pub next_id: Id,
}

impl Sweep {
    pub fn is_garbage(&self, name: &str) -> bool {
        let is_settled = |id: Id| id < self.next_id && !self.uploading.contains(&id);
        match Name::parse(name) {
            Some(Name::Snapshot(id)) => {
                let mut kept = self.index.chains.iter().flat_map(|chain| &chain.snapshots);
                is_settled(id) && kept.all(|snapshot| snapshot.id != id)
            }
            Some(name @ Name::Segment { chain, number, term }) => match self.index.chain(chain) {
                None => is_settled(chain),
                Some(chain) if number >= chain.next_segment => term < self.next_id.0,
                Some(chain) => number < chain.first_segment() || chain.segment(number) != name,
            },
            Some(Name::Index(_)) | None => false,
        }
    }

    pub fn run(&self, archive: &Archive) -> Result<()> {
        for directory in ["snapshots", "log"] {
            let names = archive.store.list(directory)?.into_iter().map(|found| found.name);
            archive
                .store
                .delete_all(&names.filter(|name| self.is_garbage(name)).collect::<Vec<_>>())?;
            archive.store.remove_unfinished(directory, |name| self.is_garbage(name));
        }
        let is_old = |name: &str| matches!(Name::parse(name), Some(Name::Index(n)) if n < self.index.generation);
        archive.store.remove_unfinished("index", is_old);
        Ok(())
    }
}
