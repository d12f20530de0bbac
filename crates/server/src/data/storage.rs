//! What a machine of `redoubt node` knows about its disk: how much the AOF may take, and whether the RDB is its own.

use super::aof::Files;
use super::host::Tools;
use super::rdb_file::Finding;
use super::set_aside::size_of;
use super::snapshot::Job;
use node::AofState;
use std::path::PathBuf;

/// The result of one look at the disk.
#[derive(Clone, Debug, Default)]
pub struct Storage {
    /// The free bytes, and those of an unfinished rewrite.
    pub free_bytes: Option<u64>,
    /// The size of what is set aside.
    pub set_aside_bytes: u64,
    /// An RDB that another program has put in the directory.
    pub foreign_rdb: Option<PathBuf>,
    /// The RDB is the only persistence, and is gone or replaced.
    pub lacks_rdb: bool,
}

/// Looks at the disk, saves a lost RDB again, and deletes one that is no longer needed.
pub fn tend(tools: &Tools) -> Storage {
    let node = &tools.shared().node;
    let (config, saves) = (&node.base.shared_settings().config, &node.storage.persistence);
    let files = Files::new(config);
    let unfinished = size_of(&files.temp_base());
    let free_bytes = os::sys::free_bytes_at(&files.dir)
        .or_else(|_| os::sys::free_bytes_here())
        .ok()
        .map(|free| free.saturating_add(unfinished));
    free_bytes.into_iter().for_each(|free| node.storage.aof.note_free_space(free));

    let finding = tools.rdb.check();
    let lacks_rdb = !config.appendonly
        && !config.save.is_empty()
        && matches!(finding, Finding::Gone | Finding::Foreign(_));
    if lacks_rdb && !saves.is_saving() && !saves.is_loading() && !node.base.shutdown.is_running() {
        saves.schedule_bgsave();
    }
    // Until then, a restart may need the RDB to prove that this node has every write.
    let counts = || node.ha().status().in_sync_mode().is_none_or(|sync| sync.is_member);
    if finding == Finding::Spare
        && node.storage.aof.state() == AofState::On
        && config.save.is_empty()
        && counts()
    {
        tools.snapshot(Job::RemoveSpare);
    }

    tools.set_aside.refresh();
    Storage {
        free_bytes,
        set_aside_bytes: tools.set_aside.listed().iter().map(|path| size_of(path)).sum(),
        foreign_rdb: if let Finding::Foreign(path) = finding { Some(path) } else { None },
        lacks_rdb,
    }
}
