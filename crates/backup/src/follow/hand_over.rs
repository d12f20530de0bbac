//! `redoubt backup hand-over`: the only way in which an archive passes to another group.

use anyhow::{Context, Result, ensure};
use os::time::{Duration, Instant};

use super::writer;
use crate::archive::{Archive, Index, Writer};
use crate::report::{say, show_series};
use crate::restore::confirm;
use crate::servers::Servers;

const POLL: Duration = Duration::from_millis(500);

pub fn run(archive: &Archive, mut servers: Servers, is_confirmed: bool) -> Result<()> {
    let (first, location) = (archive.index()?, archive.store.location());
    let group = servers.sources().context("cannot find the master")?.identity;
    if group.is_same(&first.source) {
        say!("{location} already belongs to the {group}.");
        return Ok(());
    }
    say!("From:    series {}", show_series(&first));
    say!("To:      {group}");
    say!("The present owner can then no longer back itself up here. Its series stays restorable.");
    if !is_confirmed {
        confirm()?;
    }
    let mut index = wait_out_lease(archive, &first)?;
    index.switch_series(&group);
    // The new token deposes a writer that is still alive, and without a lease the group's follower begins at once.
    index.writer = Writer {
        token: crate::random_id(),
        term: index.generation + 1,
        host: writer::host_name(),
        pid: os::process::id(),
        ..Writer::default()
    };
    ensure!(
        writer::commit(archive, &mut index)?,
        "nothing was changed, because a follower has just written the archive"
    );
    say!("{location} now belongs to that group, as series {}.", index.number());
    Ok(())
}

/// The newest index, once the owner's writer has stopped, or has added nothing for as long as the lease of `first`.
fn wait_out_lease(archive: &Archive, first: &Index) -> Result<Index> {
    let (began, lease) = (Instant::now(), Duration::from_millis(first.writer.lease_ms));
    if !lease.is_zero() {
        say!("Waiting up to {} s to see whether the owner still backs itself up.", lease.as_secs());
    }
    loop {
        let index = archive.index()?;
        ensure!(
            (&index.id, index.number()) == (&first.id, first.number()),
            "nothing was changed, because the archive has just passed to the {}",
            index.source
        );
        // The last commit of a follower that stops has a new point too.
        let has_stopped = index.writer.lease_ms == 0;
        ensure!(
            has_stopped || index.newest() == first.newest(),
            "nothing was changed: the {} still backs itself up here. Stop that group, or take its backup's location away, first",
            index.source
        );
        if has_stopped || began.elapsed() >= lease {
            return Ok(index);
        }
        os::thread::sleep(POLL);
    }
}
