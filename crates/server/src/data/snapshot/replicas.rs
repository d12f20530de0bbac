//! Snapshots for replicas: into their queues while they are made, or by way of a file.
//!
//! A pass waits for its replicas, but not for one that takes nothing while others wait for that pass or the next one. The
//! rest of that replica's snapshot goes to a file, from which it is served at its own pace.

use super::sink::{CHUNK_BYTES, GLANCE, Outlet};
use super::{Aborted, RdbOf, write_rdb};
use crate::data::spill::Spill;
use crate::io::replica::SnapshotQueue;
use crate::io::worker::Shared;
use crate::log::{NOTICE, VERBOSE, WARNING};
use node::Node;
use os::fs::File;
use os::privacy::Holds;
use os::time::{Duration, Instant};
use persistence::rdb::VERSION_FIELD_TIMES;
use replication::{ConnId, JobId, MasterInput, RdbFilter, SnapshotMark, Transport};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

/// How long a replica that takes nothing may hold up others.
const STUCK: Duration = Duration::from_secs(1);

/// One replica that gets a snapshot.
struct Reader {
    conn: ConnId,
    queue: Arc<SnapshotQueue>,
    /// Since when its queue is full.
    stuck_since: Option<Instant>,
    /// What follows its queue, once the pass no longer waits for it.
    overflow: Option<Spill>,
}

impl Reader {
    /// Adds a chunk, if there is one, and refills the queue from the file. False if the replica is gone.
    fn take(&mut self, chunk: Option<&Arc<Vec<u8>>>) -> io::Result<bool> {
        let Some(overflow) = &mut self.overflow else {
            return Ok(chunk.is_none_or(|chunk| self.queue.push(chunk)));
        };
        if let Some(chunk) = chunk {
            // The RDB and the AOF need the disk too.
            if overflow.end() > os::sys::free_bytes_here()? {
                return Err(io::Error::other("half of the free disk space is used"));
            }
            overflow.push(0, chunk)?;
        }
        while self.queue.has_room(Duration::ZERO)
            && let Some((_, bytes)) = overflow.pop()?
        {
            if !self.queue.push(&Arc::new(bytes)) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Gives the same bytes to several replicas.
struct FanOut<'a> {
    node: &'a Node,
    readers: Vec<Reader>,
    /// It runs on the snapshot thread: other jobs wait while it does.
    is_in_pass: bool,
}

impl FanOut<'_> {
    fn give(&mut self, chunk: Vec<u8>) -> io::Result<()> {
        self.feed(Some(&Arc::new(chunk)))
    }

    fn feed(&mut self, chunk: Option<&Arc<Vec<u8>>>) -> io::Result<()> {
        self.readers.retain_mut(|reader| {
            let result = reader.take(chunk);
            wake_owner(self.node, reader.conn);
            result.inspect_err(|error| end_sending(self.node, reader.conn, error)).unwrap_or(false)
        });
        self.is_wanted()
    }

    /// Stops waiting for the replicas that hold up others.
    fn leave_stuck_behind(&mut self) {
        let is_stuck = |reader: &Reader| reader.stuck_since.is_some_and(|at| at.elapsed() >= STUCK);
        let others_wait = || {
            self.readers.iter().any(|reader| reader.stuck_since.is_none())
                || self.node.storage.persistence.has_queued_transfer()
                || self.node.ha.repl().master().has_waiting_replica()
        };
        if !self.readers.iter().any(is_stuck) || !others_wait() {
            return;
        }
        for reader in self.readers.iter_mut().filter(|reader| is_stuck(reader)) {
            (reader.stuck_since, reader.overflow) = (None, Some(Spill::new("replica")));
            let text =
                "A stalled full sync holds up others: spilling the rest of its snapshot to disk";
            crate::log::write(NOTICE, text);
        }
    }

    fn is_wanted(&self) -> io::Result<()> {
        match self.readers.is_empty() {
            true => Err(io::Error::other("the last replica disconnected")),
            false => Ok(()),
        }
    }
}

/// Sends the chunks that `next` gives and ends the snapshot, on a thread of its own and at the replica's pace.
fn send_rest(
    shared: &Shared,
    reader: Reader,
    mut next: impl FnMut() -> io::Result<Option<Vec<u8>>> + Send + 'static,
) {
    let (conn, queue, node) = (reader.conn, Arc::clone(&reader.queue), Arc::clone(&shared.node));
    let send = move || {
        let mut fan_out = FanOut { node: &node, readers: vec![reader], is_in_pass: false };
        let mut send_all = || {
            while let Some(chunk) = next()? {
                fan_out.give(chunk)?;
                while !fan_out.has_room(GLANCE)? {}
            }
            Ok(())
        };
        match send_all() {
            Ok(()) => end_snapshot(&node, conn, &queue),
            Err(error) => end_sending(&node, conn, &error),
        }
    };
    if let Err(error) = runtime::spawn("send-rdb", send) {
        end_sending(&shared.node, conn, &io::Error::other(error));
    }
}

fn end_snapshot(node: &Node, conn: ConnId, queue: &SnapshotQueue) {
    queue.end();
    wake_owner(node, conn);
}

fn end_pass(shared: &Shared, readers: Vec<Reader>) {
    for mut reader in readers {
        match reader.overflow.take() {
            Some(mut rest) => {
                send_rest(shared, reader, move || Ok(rest.pop()?.map(|(_, bytes)| bytes)))
            }
            None => end_snapshot(&shared.node, reader.conn, &reader.queue),
        }
    }
}

impl Outlet for FanOut<'_> {
    fn has_room(&mut self, mut wait: Duration) -> io::Result<bool> {
        if self.readers.iter().any(|reader| reader.overflow.is_some()) {
            self.feed(None)?;
        }
        for reader in self.readers.iter_mut().filter(|reader| reader.overflow.is_none()) {
            if reader.queue.has_room(wait) {
                reader.stuck_since = None;
            } else {
                reader.stuck_since.get_or_insert_with(Instant::now);
                if self.is_in_pass {
                    self.node.storage.persistence.note_reader_wait();
                }
                wait = Duration::ZERO;
            }
        }
        if self.is_in_pass {
            self.leave_stuck_behind();
        }
        Ok(self.readers.iter().all(|reader| reader.stuck_since.is_none()))
    }

    /// The queues share their chunks.
    fn waiting_bytes(&self) -> usize {
        self.readers.iter().map(|reader| reader.queue.bytes()).max().unwrap_or(0)
    }

    fn drop_slowest(&mut self) -> io::Result<()> {
        let longest = self.readers.iter().filter_map(|reader| reader.stuck_since).min();
        let is_slowest = |reader: &mut Reader| longest.is_some() && reader.stuck_since == longest;
        self.readers
            .extract_if(.., is_slowest)
            .for_each(|reader| drop_replica(self.node, reader.conn));
        self.is_wanted()
    }
}

/// An `RdbStream` writes large pieces.
impl Write for FanOut<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.give(bytes.to_vec()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Without the rest of the data the connection is of no use.
fn drop_replica(node: &Node, conn: ConnId) {
    let Some(client) = node.clients.get(conn.0) else { return };
    let text = format!("Disconnecting slow replica (full sync): {}", client.addr);
    crate::log::write(WARNING, &text);
    node.clients.kill(&client);
}

fn wake_owner(node: &Node, conn: ConnId) {
    if let Some(client) = node.clients.get(conn.0) {
        node.base.tell_worker(client.worker(), node::Message::PumpReplicas);
    }
}

/// Makes one for these replicas.
pub fn run(
    shared: &Arc<Shared>,
    job: JobId,
    transport: Transport,
    filter: RdbFilter,
    conns: &[ConnId],
    aborted: &Aborted,
) {
    let node = &*shared.node;
    if let Some((key, why)) = refusal(node, job, filter) {
        crate::log::write(WARNING, &format!("Full sync with replica {why}"));
        let why = format!("Can't SYNC while fields of key '{key}' have expiry times");
        let refused = MasterInput::SnapshotRefused { job, why: &why };
        node.ha().master_input(node.base.now().mono(), refused, None);
        return;
    }
    let give_up = || aborted.has(job);
    let now = || node.base.now().mono();
    let mut started = |mark: SnapshotMark| {
        node.ha().master_input(now(), MasterInput::SnapshotStarted { job, mark }, None);
    };
    let begun = Instant::now();
    let result = match transport {
        Transport::Diskless => {
            let fan_out =
                FanOut { node, readers: open_queues(shared, job, conns), is_in_pass: true };
            let how = RdbOf { for_replicas: true, filter, ..RdbOf::default() };
            write_rdb(node, fan_out, &how, &give_up, &mut started)
                .map(|fan_out| end_pass(shared, fan_out.readers))
                .map(|()| 0)
        }
        Transport::Disk => by_file(shared, job, filter, &give_up, &mut started),
    };
    node.storage.persistence.note_transfer_secs(begun.elapsed().as_secs());
    match result {
        Ok(length) => {
            crate::log::write(
                VERBOSE,
                &format!("Snapshot for replicas made in {:.3} s", begun.elapsed().as_secs_f64()),
            );
            if transport == Transport::Diskless {
                node.ha().master_input(
                    now(),
                    MasterInput::SnapshotEnded { job, length: Some(length) },
                    None,
                );
            }
        }
        Err(error) => fail_replicas(shared, job, &error),
    }
}

fn open_queues(shared: &Shared, job: JobId, conns: &[ConnId]) -> Vec<Reader> {
    let open = |&conn: &ConnId| {
        let queue = shared.queues.open(job, conn.0);
        if shared.node.clients.get(conn.0).is_none() {
            // It has gone before it had a queue that could be closed.
            shared.queues.drop_conn(conn.0);
        }
        Reader { conn, queue, stuck_since: None, overflow: None }
    };
    conns.iter().map(open).collect()
}

fn fail_replicas(shared: &Shared, job: JobId, error: &io::Error) {
    crate::log::write(WARNING, &format!("Snapshot for replicas failed: {error}"));
    shared.queues.drop_job(job);
    let now = shared.node.base.now().mono();
    shared.node.ha().master_input(now, MasterInput::SnapshotEnded { job, length: None }, None);
}

/// Why some of its replicas can't get the data set: no form that they read holds some key. The key, and
/// what goes to the log.
fn refusal(node: &Node, job: JobId, filter: RdbFilter) -> Option<(String, String)> {
    if !filter.no_field_times || filter.exclude_data {
        return None;
    }
    let (db, key) = node.keyspace.key_with_timed_fields()?;
    // A name may be as long as any string.
    let key = key[..key.len().min(128)].escape_ascii().to_string();
    let conns = node.ha.repl().master().without_field_times(job);
    let peers: Vec<String> = conns
        .iter()
        .filter_map(|conn| node.clients.get(conn.0))
        .map(|client| client.addr.clone())
        .collect();
    let why = format!(
        "{} refused: fields of key '{key}' in DB {db} have expiry times, which need RDB version \
         {VERSION_FIELD_TIMES}, and it did not announce that it reads that (REPLCONF capa {})",
        peers.join(", "),
        replication::RDB_CAPA,
    );
    Some((key, why))
}

/// The form with a length: a whole file first, which is then sent to each replica at its own pace.
fn by_file(
    shared: &Arc<Shared>,
    job: JobId,
    filter: RdbFilter,
    give_up: &dyn Fn() -> bool,
    started: &mut dyn FnMut(SnapshotMark),
) -> io::Result<u64> {
    let node = &*shared.node;
    let temp = PathBuf::from(format!("temp-repl-{}.rdb", os::process::id()));
    let file = Holds::Secrets.create(&temp);
    let made = file.and_then(|file| {
        let how = RdbOf { for_replicas: true, filter, ..RdbOf::default() };
        write_rdb(node, file, &how, give_up, started)?;
        let conns = node.ha.repl().master().close_job(job);
        let files = conns.iter().map(|_| File::open(&temp)).collect::<io::Result<Vec<_>>>()?;
        Ok((conns, files, os::fs::metadata(&temp)?.len()))
    });
    let _ = os::fs::remove_file(&temp);
    let (conns, files, length) = made?;
    let readers = open_queues(shared, job, &conns);
    let now = node.base.now().mono();
    node.ha().master_input(now, MasterInput::SnapshotEnded { job, length: Some(length) }, None);
    for (reader, mut file) in readers.into_iter().zip(files) {
        send_rest(shared, reader, move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let length = (&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
            Ok((length > 0).then_some(chunk))
        });
    }
    Ok(length)
}

fn end_sending(node: &Node, conn: ConnId, error: &io::Error) {
    crate::log::write(WARNING, &format!("Sending the snapshot to a replica failed: {error}"));
    if let Some(client) = node.clients.get(conn.0) {
        node.clients.kill(&client);
    }
}
