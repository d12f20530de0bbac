//! The driver of a [`Term`]. Each connection, lookup and job of the store has a thread, so the term itself never waits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::Result;
use os::mpsc::{Sender, channel};
use os::time::{Duration, Instant};
use parking_lot::Mutex;
use topology::Master;

use super::commits::{Done, Job, Objects};
use super::connection::Connection;
use super::link::Order;
use super::term::{ConnId, Input, Output, TICK_MS, Term};
use super::upkeep::find_missing;
use super::{Now, Shared, writer};
use crate::archive::{Archive, Index};
use crate::servers::{Layout, Servers};

/// After a term, its threads get this long to discard their unfinished uploads.
const CLEAN_UP: Duration = Duration::from_secs(1);

/// A connection's thread, which ends soon after this is dropped.
struct Handle {
    orders: Sender<Order>,
    cancel: Arc<AtomicBool>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.cancel.store(true, Relaxed);
    }
}

struct Driver {
    shared: Arc<Shared>,
    archive_id: String,
    /// As of the last lookup.
    servers: Arc<Mutex<Servers>>,
    inputs: Sender<Input>,
    connections: BTreeMap<ConnId, Handle>,
}

/// Runs a term to its end. Fails if the last commit of a stopped follower does.
pub fn run(
    shared: &Arc<Shared>,
    servers: &mut Servers,
    index: Index,
    layout: Layout,
) -> Result<()> {
    let (inputs, received) = channel();
    let mut driver = Driver {
        shared: Arc::clone(shared),
        archive_id: index.id.clone(),
        servers: Arc::new(Mutex::new(servers.clone())),
        inputs,
        connections: BTreeMap::new(),
    };
    let mut term = Term::new(Now::read(), shared.options.clone(), index, layout);
    let result = 'term: loop {
        if shared.is_stopped() {
            term.handle_input(Now::read(), Input::Stop);
        }
        while let Some(output) = term.poll_output() {
            if let Some(result) = driver.execute(output)? {
                break 'term result;
            }
        }
        match received.recv_timeout(Duration::from_millis(TICK_MS)) {
            Ok(input) => term.handle_input(Now::read(), input),
            Err(_) => term.handle_timeout(Now::read()),
        }
    };
    servers.clone_from(&driver.servers.lock());
    drop(driver);
    let deadline = Instant::now() + CLEAN_UP;
    while received.recv_timeout(deadline - Instant::now()).is_ok() {}
    result
}

impl Driver {
    /// Returns the term's result when it has ended.
    fn execute(&mut self, output: Output) -> Result<Option<Result<()>>> {
        match output {
            Output::FindMasters => {
                let known = Arc::clone(&self.servers);
                self.spawn("backup-find", move |inputs| {
                    let mut servers = known.lock().clone();
                    let found = servers.sources();
                    *known.lock() = servers;
                    _ = inputs.send(Input::Masters(found));
                })?;
            }
            Output::Connect(conn, master) => self.connect(conn, *master)?,
            Output::Order(conn, order) => _ = self.connections[&conn].orders.send(order),
            Output::Close(conn) => _ = self.connections.remove(&conn),
            Output::Store(job) => {
                let (archive, id) = (self.shared.archive.clone(), self.archive_id.clone());
                self.spawn("backup-job", move |inputs| {
                    _ = inputs.send(Input::Done(perform(&archive, &id, job)));
                })?;
            }
            Output::Log(line) => self.shared.log(&line),
            Output::Fail(problem) => self.shared.fail(&problem),
            Output::Newest(newest) => self.shared.committed(newest),
            Output::OwesCommit(owes) => self.shared.owes_commit.store(owes, Relaxed),
            Output::End(result) => return Ok(Some(result)),
        }
        Ok(None)
    }

    fn spawn(&self, name: &str, work: impl FnOnce(Sender<Input>) + Send + 'static) -> Result<()> {
        let inputs = self.inputs.clone();
        Ok(os::thread::Builder::new().name(name.into()).spawn(|| work(inputs))?)
    }

    fn connect(&mut self, conn: ConnId, master: Master) -> Result<()> {
        let ((orders, received), cancel) = (channel(), Arc::new(AtomicBool::new(false)));
        self.connections.insert(conn, Handle { orders, cancel: Arc::clone(&cancel) });
        let (shared, id) = (Arc::clone(&self.shared), self.archive_id.clone());
        let target = (master, self.servers.lock().access());
        self.spawn("backup-link", move |inputs| {
            let answer = |result| _ = inputs.send(Input::Answer(conn, result));
            match Connection::open(shared, id, target, cancel) {
                Ok(mut connection) => (&received).for_each(|it| answer(connection.perform(it))),
                Err(error) => answer(Err(error)),
            }
        })
    }
}

fn perform(archive: &Archive, id: &str, job: Job) -> Done {
    match job {
        Job::Pack(segments) => {
            let pack = |(name, records): (_, Vec<u8>)| {
                let packed = archive.pack(id, name, &records);
                (name, packed.expect("compressing into memory does not fail"))
            };
            Done::Pack(segments.into_iter().map(pack).collect())
        }
        Job::Upload(mut objects) => {
            let result = upload(archive, id, &mut objects);
            Done::Upload(objects, result)
        }
        Job::Commit(mut index) => {
            Done::Commit(writer::commit(archive, &mut index).map(|is_own| is_own.then_some(index)))
        }
        Job::Check(index, in_use, sizes) => {
            Done::Check(find_missing(archive, &index, &in_use, &sizes))
        }
        Job::Sweep(sweep) => Done::Sweep(sweep.run(archive)),
    }
}

/// Accepts a directory that was mounted anew. False if it holds another archive.
fn upload(archive: &Archive, id: &str, objects: &mut Objects) -> Result<bool> {
    let (store, inode) = (&archive.store, archive.store.inode());
    if store.check_attached().is_err()
        && let Some(found) = archive.find_index(0)?
    {
        if found.id != id {
            return Ok(false);
        }
        store.attach(inode);
    }
    store.put_all(objects).map(|()| true)
}
