//! Carries out the orders of one link or snapshot, on a thread of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Context, Result, anyhow, ensure};
use net::Stream;
use os::privacy::Holds;
use os::time::{Duration, Instant};
use persistence::transfer::TransferDecoder;
use topology::{Info, Master};

use super::Shared;
use super::link::{Answer, Order};
use super::source::{Facts, Source, acknowledge, receive};
use crate::archive::object::{FORMAT, Packer};
use crate::archive::{Id, Name, Snapshot};
use crate::servers::Access;

/// A read waits this long for its first bytes,
const READ_TIMEOUT: Duration = Duration::from_millis(100);
/// and this long for more, so that the term's thread is not woken for each write.
const GATHER: Duration = Duration::from_millis(50);
const READ_BYTES: usize = 256 << 10;
/// Redis starts the stream at an acknowledgement, and ignores those that come before its snapshot's process has ended. So
/// they are repeated this often until the stream has begun, for at most [`START`].
const START_PERIOD: Duration = Duration::from_millis(10);
const START: Duration = Duration::from_secs(5);

pub struct Connection {
    shared: Arc<Shared>,
    archive_id: String,
    cancel: Arc<AtomicBool>,
    source: Source,
    stream: Option<Stream>,
    buffer: Vec<u8>,
    /// Bytes of the stream that came with the end of the snapshot.
    rest: Vec<u8>,
    /// When a snapshot ended, until the stream after it begins.
    starting_since: Option<Instant>,
}

impl Connection {
    pub fn open(
        shared: Arc<Shared>,
        archive_id: String,
        (master, access): (Master, Access),
        cancel: Arc<AtomicBool>,
    ) -> Result<Connection> {
        let (source, buffer) = (Source::open(master, access)?, vec![0; READ_BYTES]);
        let (stream, rest, starting_since) = Default::default();
        Ok(Connection { shared, archive_id, cancel, source, stream, buffer, rest, starting_since })
    }

    pub fn perform(&mut self, order: Order) -> Result<Answer> {
        Ok(match order {
            Order::Sample(report) => {
                self.stream.iter_mut().try_for_each(acknowledge)?;
                let mut facts = self.source.ask()?;
                if let Some((Facts { info, .. }, report)) = facts.as_ref().zip(report) {
                    self.source.report(info, report)?;
                    // A master names its earlier histories only once it has heard of a backup.
                    if !info.has("backup_age_seconds") && self.stream.is_none() {
                        facts = self.source.ask()?;
                    }
                }
                Answer::Sample(facts)
            }
            Order::Machines => Answer::Machines(self.source.ask_machines()),
            Order::Sync { from, donor, is_rdb_only } => {
                let info = self.source.facts()?.info;
                self.protect_hashes(&info);
                let (stream, synced) =
                    self.source.psync(&info, from, donor, is_rdb_only, &self.cancel)?;
                self.stream = Some(stream);
                Answer::Sync(synced, self.source.facts()?)
            }
            Order::Store(id) => Answer::Store(self.store(id)?),
            Order::Read => Answer::Read(self.read()?),
            Order::Rotations => Answer::Rotations(self.source.rotations()),
        })
    }

    fn protect_hashes(&self, master: &Info) {
        let archive = &self.shared.archive;
        let has_replies = master.get("replication_mode") == "sync" || master.has("replay_sessions");
        let holds = Holds::Stream { has_users: master.has("group_settings"), has_replies };
        if holds.is_private()
            && archive.key.is_none()
            && archive.store.check_attached().is_ok()
            && let Err(error) =
                ["snapshots", "log"].iter().try_for_each(|it| archive.store.make_private(it))
        {
            self.shared.fail(&format!("Other users may be able to read password hashes in the archive; use --key-file: {error:#}"));
        }
    }

    fn read(&mut self) -> Result<Vec<(i64, Vec<u8>)>> {
        if !self.rest.is_empty() {
            return Ok(vec![(self.source.now(), std::mem::take(&mut self.rest))]);
        }
        let stream = self.stream.as_mut().context("it has no stream")?;
        let mut deadline = Instant::now() + READ_TIMEOUT;
        let (mut parts, mut total) = (Vec::<(i64, Vec<u8>)>::new(), 0);
        while total < READ_BYTES && Instant::now() < deadline {
            stream.set_timeout(deadline - Instant::now());
            if self.starting_since.is_some_and(|since| since.elapsed() < START) {
                stream.set_timeout(START_PERIOD);
                acknowledge(stream)?;
            }
            let bytes = match receive(stream, &mut self.buffer) {
                Ok([]) => continue,
                // The next read fails too.
                Err(_) if total > 0 => break,
                result => result?,
            };
            let arrival = self.source.now();
            match parts.last_mut() {
                Some((time, part)) if *time == arrival => part.extend_from_slice(bytes),
                _ => parts.push((arrival, bytes.to_vec())),
            }
            (total, self.starting_since) = (total + bytes.len(), None);
            deadline = deadline.min(Instant::now() + GATHER);
        }
        Ok(parts)
    }

    /// Copies the RDB into the archive as it arrives.
    fn store(&mut self, id: Id) -> Result<Snapshot> {
        let stream = self.stream.as_mut().context("it has no stream")?;
        let (archive, name) = (&self.shared.archive, Name::Snapshot(id).to_string());
        let upload = archive.store.upload(&name, self.shared.options.buffer_bytes / 4);
        let mut packer =
            Packer::new(upload, archive.key.as_ref(), FORMAT, &self.archive_id, &name)?;
        let mut decoder = TransferDecoder::new();
        loop {
            ensure!(!self.cancel.load(Relaxed), "cancelled");
            let bytes = receive(stream, &mut self.buffer)?;
            ensure!(!bytes.is_empty(), "its snapshot has stalled");
            let mut written = Ok(());
            let fed = decoder.feed(bytes, &mut |rdb| {
                if written.is_ok() {
                    written = packer.write(rdb);
                }
            });
            let fed = fed.map_err(|error| anyhow!("{error}"))?;
            written?;
            if fed.done {
                let stored_bytes = Some(packer.finish()?.finish()?);
                self.rest = bytes[fed.consumed..].to_vec();
                self.starting_since = Some(Instant::now());
                let rdb_bytes = decoder.payload_len();
                return Ok(Snapshot { id, rdb_bytes, stored_bytes, ..Snapshot::default() });
            }
        }
    }
}
