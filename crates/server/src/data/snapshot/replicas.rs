//! Snapshots for replicas: into their queues while they are made, or by way of a file.

use super::sink::{CHUNK_BYTES, GLANCE, Outlet};
use super::{Aborted, RdbOf, write_rdb};
use crate::io::replica::SnapshotQueue;
use crate::io::worker::Shared;
use crate::log::{VERBOSE, WARNING};
use node::Node;
use os::fs::File;
use os::time::{Duration, Instant};
use persistence::rdb::VERSION_FIELD_TIMES;
use replication::{ConnId, JobId, MasterInput, RdbFilter, SnapshotMark, Transport};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

/// One replica that gets a snapshot.
struct Reader {
    conn: ConnId,
    queue: Arc<SnapshotQueue>,
    /// Since when its queue is full.
    stuck_since: Option<Instant>,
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
        let chunk = Arc::new(chunk);
        self.readers.retain(|reader| reader.queue.push(&chunk));
        self.readers.iter().for_each(|reader| wake_owner(self.node, reader.conn));
        self.is_wanted()
    }

    fn is_wanted(&self) -> io::Result<()> {
        match self.readers.is_empty() {
            true => Err(io::Error::other("the last replica disconnected")),
            false => Ok(()),
        }
    }

    /// Sends a whole file, at the replicas' pace.
    fn send_file(&mut self, mut file: File) -> io::Result<()> {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            if (&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)? == 0 {
                self.end();
                return Ok(());
            }
            self.give(chunk)?;
            while !self.has_room(GLANCE)? {}
        }
    }

    fn end(&self) {
        for reader in &self.readers {
            reader.queue.end();
            wake_owner(self.node, reader.conn);
        }
    }
}

impl Outlet for FanOut<'_> {
    fn has_room(&mut self, mut wait: Duration) -> io::Result<bool> {
        for reader in &mut self.readers {
            if reader.queue.has_room(wait) {
                reader.stuck_since = None;
            } else {
                reader.stuck_since.get_or_insert_with(Instant::now);
                if self.is_in_pass {
                    self.node.persistence().note_reader_wait();
                }
                wait = Duration::ZERO;
            }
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
    let Some(client) = node.clients().get(conn.0) else { return };
    let text = format!("Disconnecting slow replica (full sync): {}", client.addr);
    crate::log::write(WARNING, &text);
    node.kill_client(&client);
}

fn wake_owner(node: &Node, conn: ConnId) {
    if let Some(client) = node.clients().get(conn.0) {
        node.tell_worker(client.worker(), node::Message::PumpReplicas);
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
        node.master_input(node.now().mono(), refused, None);
        return;
    }
    let give_up = || aborted.has(job);
    let now = || node.now().mono();
    let mut started = |mark: SnapshotMark| {
        node.master_input(now(), MasterInput::SnapshotStarted { job, mark }, None);
    };
    let begun = Instant::now();
    let result = match transport {
        Transport::Diskless => {
            let fan_out =
                FanOut { node, readers: open_queues(shared, job, conns), is_in_pass: true };
            let how = RdbOf { for_replicas: true, filter, ..RdbOf::default() };
            write_rdb(node, fan_out, &how, &give_up, &mut started)
                .map(|fan_out| fan_out.end())
                .map(|()| 0)
        }
        Transport::Disk => by_file(shared, job, filter, &give_up, &mut started),
    };
    node.persistence().note_transfer_secs(begun.elapsed().as_secs());
    match result {
        Ok(length) => {
            crate::log::write(
                VERBOSE,
                &format!("Snapshot for replicas made in {:.3} s", begun.elapsed().as_secs_f64()),
            );
            if transport == Transport::Diskless {
                node.master_input(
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
        if shared.node.clients().get(conn.0).is_none() {
            // It has gone before it had a queue that could be closed.
            shared.queues.drop_conn(conn.0);
        }
        Reader { conn, queue, stuck_since: None }
    };
    conns.iter().map(open).collect()
}

fn fail_replicas(shared: &Shared, job: JobId, error: &io::Error) {
    crate::log::write(WARNING, &format!("Snapshot for replicas failed: {error}"));
    shared.queues.drop_job(job);
    let now = shared.node.now().mono();
    shared.node.master_input(now, MasterInput::SnapshotEnded { job, length: None }, None);
}

/// Why some of its replicas can't get the data set: no form that they read holds some key. The key, and
/// what goes to the log.
fn refusal(node: &Node, job: JobId, filter: RdbFilter) -> Option<(String, String)> {
    if !filter.no_field_times || filter.exclude_data {
        return None;
    }
    let (db, key) = node.keyspace().key_with_timed_fields()?;
    // A name may be as long as any string.
    let key = key[..key.len().min(128)].escape_ascii().to_string();
    let conns = node.repl().master().without_field_times(job);
    let peers: Vec<String> = conns
        .iter()
        .filter_map(|conn| node.clients().get(conn.0))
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
    let made = File::create(&temp).and_then(|file| {
        let how = RdbOf { for_replicas: true, filter, ..RdbOf::default() };
        write_rdb(node, file, &how, give_up, started)?;
        let conns = node.repl().master().close_job(job);
        let files = conns.iter().map(|_| File::open(&temp)).collect::<io::Result<Vec<_>>>()?;
        Ok((conns, files, os::fs::metadata(&temp)?.len()))
    });
    let _ = os::fs::remove_file(&temp);
    let (conns, files, length) = made?;
    let readers = open_queues(shared, job, &conns);
    let now = node.now().mono();
    node.master_input(now, MasterInput::SnapshotEnded { job, length: Some(length) }, None);
    for (reader, file) in readers.into_iter().zip(files) {
        let (conn, node) = (reader.conn, Arc::clone(&shared.node));
        let send = move || {
            let mut fan_out = FanOut { node: &node, readers: vec![reader], is_in_pass: false };
            fan_out.send_file(file).unwrap_or_else(|error| end_sending(&node, conn, &error));
        };
        if let Err(error) = runtime::spawn("send-rdb", send) {
            end_sending(&shared.node, conn, &io::Error::other(error));
        }
    }
    Ok(length)
}

fn end_sending(node: &Node, conn: ConnId, error: &io::Error) {
    crate::log::write(WARNING, &format!("Sending the snapshot to a replica failed: {error}"));
    if let Some(client) = node.clients().get(conn.0) {
        node.kill_client(&client);
    }
}
