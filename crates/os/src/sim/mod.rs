//! The simulated backend: hosts that each have an address, a disk, clocks and at most one process.
//!
//! All threads are coroutines on the caller's real thread. One runs at a time, until it waits, and the
//! seed alone decides which runs next. Races between two waits are therefore not explored.
//! A killed process is unwound to free its memory, so a simulation needs `panic = "unwind"`. Its
//! destructors cannot reach the disk or the network.

mod disk;
pub(crate) mod fs;
mod kernel;
mod network;
pub(crate) mod poll;
pub(crate) mod socket;
pub(crate) mod task;
#[cfg(test)]
mod tests;

use corosensei::CoroutineResult;
pub use disk::{Disk, DiskFaults};
pub(crate) use kernel::is_active;
use kernel::{Entered, Host, Kernel, Process};
use std::any::Any;
use std::cell::{RefCell, RefMut};
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use task::{Coroutine, TaskId};

/// Hosts are numbered in the order in which they were added.
pub type HostId = usize;

/// The seed and the speed of the hardware.
#[derive(Clone)]
pub struct Options {
    /// Decides everything that is random.
    pub seed: u64,
    /// Bounds on the one-way delay of a packet.
    pub delay_us: (u64, u64),
    /// The longest interval between retransmissions.
    pub retransmit_max_us: u64,
    /// How much one direction of a connection holds before the writer blocks.
    pub socket_buffer_bytes: usize,
    /// Bounds on the duration of an fsync.
    pub sync_us: (u64, u64),
    /// The most that [`crate::time::Instant::elapsed`] charges for computing.
    pub work_us: u64,
    /// Whether the rest of a process runs while the named thread waits for this file.
    /// It must not if the thread can hold a real lock at that point.
    pub is_concurrent_io: fn(&str, &Path) -> bool,
}

/// Leaves out the function, whose address differs from run to run.
impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("delay_us", &self.delay_us)
            .field("sync_us", &self.sync_us)
            .finish_non_exhaustive()
    }
}

impl Default for Options {
    fn default() -> Options {
        Options {
            seed: 1,
            delay_us: (30, 200),
            retransmit_max_us: 12_800_000,
            socket_buffer_bytes: 256 << 10,
            sync_us: (250, 1500),
            work_us: 1,
            is_concurrent_io: |_, _| false,
        }
    }
}

/// Something that a process did.
#[derive(Debug)]
#[expect(missing_docs)] // The variants describe their fields.
pub enum Observation {
    /// It wrote a log line.
    Log { host: HostId, level: u8, text: String },
    /// It wrote to a socket on a tapped host.
    Sent(Sent),
    /// It called `exit`.
    Exited { host: HostId, code: i32 },
    /// One of its threads panicked, which ended it.
    Panicked { host: HostId, message: String },
}

/// One write to a socket.
#[derive(Debug)]
pub struct Sent {
    /// Identifies one direction of one connection.
    pub stream: usize,
    /// The writer.
    pub from: HostId,
    /// The host at the other end.
    pub to: HostId,
    /// True if the writer opened the connection.
    pub by_client: bool,
    /// The port that accepted the connection.
    pub server_port: u16,
    /// The payload.
    pub bytes: Vec<u8>,
}

/// A connection that is open on at least one side.
#[derive(Clone, Copy, Debug)]
pub struct Connection {
    socket: network::SocketId,
    /// The host that opened it.
    pub client: HostId,
    /// The host that accepted it.
    pub server: HostId,
    /// True if both sides are open and no packet awaits retransmission.
    pub is_flowing: bool,
    /// True if both sides are open and a packet does.
    pub is_retransmitting: bool,
}

/// One simulation, controlled from outside its hosts.
pub struct Simulation {
    kernel: Rc<RefCell<Kernel>>,
    /// Indexed by task.
    coroutines: Vec<Option<Coroutine>>,
}

impl Simulation {
    /// A simulation without hosts.
    pub fn new(options: Options) -> Simulation {
        Simulation { kernel: Rc::new(RefCell::new(Kernel::new(options))), coroutines: Vec::new() }
    }

    fn kernel(&self) -> RefMut<'_, Kernel> {
        self.kernel.borrow_mut()
    }

    fn host(&self, host: HostId) -> RefMut<'_, Host> {
        RefMut::map(self.kernel(), |kernel| &mut kernel.hosts[host])
    }

    fn process<R>(&self, host: HostId, f: impl FnOnce(&mut Process) -> R) -> Option<R> {
        self.host(host).process.as_mut().map(f)
    }

    /// Adds a host with an empty disk. Other hosts can resolve its name.
    pub fn add_host(&mut self, name: &str, ip: IpAddr) -> HostId {
        let hosts = &mut self.kernel().hosts;
        hosts.push(Host {
            name: name.into(),
            ip,
            process: None,
            disk: Disk::default(),
            powered: true,
            oscillator: Default::default(),
            suspended_at_us: None,
            suspended_us: 0,
            wall_offset_us: 0,
            extra_delay_us: 0,
            tapped: false,
            sent_bytes: 0,
        });
        hosts.len() - 1
    }

    /// Starts a thread, first powering the host on and creating its process if necessary.
    pub fn spawn(&mut self, host: HostId, name: &str, body: impl FnOnce() + 'static) {
        self.host(host).powered = true;
        self.kernel().spawn(host, name.into(), Box::new(body));
    }

    /// Runs until something is observed or the clock reaches `until_us`.
    pub fn run(&mut self, until_us: u64) -> Option<Observation> {
        loop {
            if let Some(observation) = self.kernel().observations.pop_front() {
                return Some(observation);
            }
            let task = self.kernel().next_task(until_us)?;
            self.run_task(task);
        }
    }

    fn run_task(&mut self, id: TaskId) {
        let (host, body) = {
            let task = &mut self.kernel().tasks[id.0];
            (task.host, task.body.take())
        };
        if let Some(body) = body {
            self.coroutines.resize_with(self.coroutines.len().max(id.0 + 1), || None);
            self.coroutines[id.0] = Some(task::coroutine(body));
        }
        let coroutine = self.coroutines[id.0].as_mut().expect("a live thread has a coroutine");
        let entered = Entered::new(&self.kernel, host, Some(id));
        let result = catch_unwind(AssertUnwindSafe(|| coroutine.resume(())));
        drop(entered);
        let end = match result {
            Ok(CoroutineResult::Yield(())) => {
                let Some(Some(code)) = self.process(host, |process| process.exit_code) else {
                    return;
                };
                Observation::Exited { host, code }
            }
            Ok(CoroutineResult::Return(())) => {
                self.coroutines[id.0] = None;
                self.process(host, |process| process.tasks.retain(|task| *task != id));
                return;
            }
            Err(payload) => {
                let text = payload.downcast_ref::<String>().map(String::as_str);
                let text = text.or(payload.downcast_ref::<&str>().copied()).unwrap_or_default();
                Observation::Panicked {
                    host,
                    message: format!("{}: {text}", self.kernel().tasks[id.0].name),
                }
            }
        };
        self.kernel().observations.push_back(end);
        self.kill(host);
    }

    /// Runs `f` on a host, outside its threads. Waits in `f` time out at once.
    pub fn on<R>(&self, host: HostId, f: impl FnOnce() -> R) -> R {
        let _entered = Entered::new(&self.kernel, host, None);
        f()
    }

    /// Runs `f` on the `T` that the process passed to [`crate::process::retain`].
    /// `f` must take no lock of the process while [`Self::may_hold_locks`] is true.
    pub fn inspect<T: Any + Send + Sync, R>(
        &self,
        host: HostId,
        f: impl FnOnce(&T) -> R,
    ) -> Option<R> {
        let find = |process: &mut Process| {
            process.retained.iter().find_map(|state| Arc::clone(state).downcast::<T>().ok())
        };
        let state = self.process(host, find)??;
        Some(self.on(host, || f(&state)))
    }

    /// True while a thread of the process waits at a point where it can hold real locks.
    pub fn may_hold_locks(&self, host: HostId) -> bool {
        self.process(host, |process| process.exclusive.is_some()) == Some(true)
    }

    /// Microseconds since the start.
    pub fn now_us(&self) -> u64 {
        self.kernel().now_us
    }

    /// A hash of every thread switch and every byte sent so far.
    pub fn fingerprint(&self) -> u64 {
        self.kernel().fingerprint
    }

    /// Reports the host's socket writes as [`Observation::Sent`].
    pub fn tap(&mut self, host: HostId) {
        self.host(host).tapped = true;
    }

    /// The host's name.
    pub fn name(&self, host: HostId) -> String {
        self.host(host).name.clone()
    }

    /// True if the host has a process, even a stopped one.
    pub fn is_alive(&self, host: HostId) -> bool {
        self.host(host).process.is_some()
    }

    /// True if the host has a process that is not stopped.
    pub fn is_running(&self, host: HostId) -> bool {
        self.process(host, |process| !process.stopped) == Some(true)
    }

    /// SIGKILL: the kernel closes the sockets and keeps unsynced writes.
    pub fn kill(&mut self, host: HostId) {
        self.resume(host);
        self.kernel().close_all(host);
        let Some(process) = self.host(host).process.take() else { return };
        let _entered = Entered::new(&self.kernel, host, None);
        // The holder of a lock goes first, because the destructors of other threads may take it.
        for id in process.exclusive.iter().chain(&process.tasks) {
            let body = self.kernel().tasks[id.0].body.take();
            drop((body, self.coroutines.get_mut(id.0).and_then(Option::take)));
        }
        drop(process);
        self.disk(host).close_files();
    }

    /// The host goes silent until the next [`Self::spawn`], and its disk may lose unsynced writes.
    pub fn power_off(&mut self, host: HostId) {
        self.host(host).powered = false;
        self.kill(host);
        let kernel = &mut *self.kernel();
        kernel.hosts[host].disk.lose_power(&mut kernel.prng);
    }

    /// Queues a signal for the process's signal thread.
    pub fn signal(&mut self, host: HostId, signal: i32) {
        self.process(host, |process| process.signals.push_back(signal));
        if let Some(Some(task)) = self.process(host, |process| process.signal_waiter) {
            self.kernel().wake(task);
        }
    }

    /// SIGSTOP: no thread runs, but the kernel still accepts connections and data.
    pub fn stop(&mut self, host: HostId) {
        self.process(host, |process| process.stopped = true);
    }

    /// Suspends the whole host: it drops packets, and its monotonic clock stops.
    pub fn suspend(&mut self, host: HostId) {
        if self.is_alive(host) {
            let now_us = self.kernel().local_us(host);
            self.stop(host);
            self.host(host).suspended_at_us.get_or_insert(now_us);
        }
    }

    /// Ends [`Self::stop`] and [`Self::suspend`].
    pub fn resume(&mut self, host: HostId) {
        self.process(host, |process| process.stopped = false);
        let kernel = &mut *self.kernel();
        if let Some(since_us) = kernel.hosts[host].suspended_at_us.take() {
            kernel.hosts[host].suspended_us += kernel.local_us(host) - since_us;
        }
        kernel.wake_deferred(host);
    }

    /// Steps the host's wall clock.
    pub fn step_clock(&mut self, host: HostId, by_us: i64) {
        self.host(host).wall_offset_us += by_us;
    }

    /// Makes all clocks of the host run fast or slow by this many parts per million.
    pub fn set_drift(&mut self, host: HostId, ppm: i64) {
        let now_us = self.now_us();
        self.host(host).oscillator.set_drift(now_us, ppm);
    }

    /// The payload that the host has written to sockets.
    pub fn sent_bytes(&self, host: HostId) -> u64 {
        self.host(host).sent_bytes
    }

    /// The host's disk. Release it before the next call to the simulation.
    pub fn disk(&self, host: HostId) -> RefMut<'_, Disk> {
        RefMut::map(self.host(host), |host| &mut host.disk)
    }

    /// The host's current address.
    pub fn ip(&self, host: HostId) -> IpAddr {
        self.host(host).ip
    }

    /// The host that has this address now.
    pub fn host_at(&self, ip: IpAddr) -> Option<HostId> {
        self.kernel().host_at(ip)
    }

    /// Changes the host's address. Its existing connections go silent.
    pub fn set_ip(&mut self, host: HostId, ip: IpAddr) {
        self.host(host).ip = ip;
    }

    /// Drops or passes packets in one direction.
    pub fn set_cut(&mut self, from: HostId, to: HostId, is_cut: bool) {
        let cuts = &mut self.kernel().network.cuts;
        if is_cut {
            cuts.insert((from, to))
        } else {
            cuts.remove(&(from, to))
        };
    }

    /// Refuses or allows new connections in one direction.
    pub fn set_rejecting(&mut self, from: HostId, to: HostId, rejects: bool) {
        let all = &mut self.kernel().network.rejects;
        if rejects {
            all.insert((from, to))
        } else {
            all.remove(&(from, to))
        };
    }

    /// Drops the packets of all connections from `client` to a port of `server`, as a firewall does.
    pub fn filter_port(&mut self, client: HostId, server: HostId, port: u16) {
        self.kernel().network.filters.insert((client, server, port));
    }

    /// Undoes every [`Self::filter_port`].
    pub fn clear_filters(&mut self) {
        self.kernel().network.filters.clear();
    }

    /// The directions that drop packets.
    pub fn cuts(&self) -> Vec<(HostId, HostId)> {
        self.kernel().network.cuts.iter().copied().collect()
    }

    /// True if both hosts are up and packets pass in both directions.
    pub fn can_talk(&self, a: HostId, b: HostId) -> bool {
        let kernel = self.kernel();
        kernel.passes(a, b) && kernel.passes(b, a)
    }

    /// Delays the packets between two hosts, in each direction.
    pub fn set_link_delay_us(&mut self, a: HostId, b: HostId, us: u64) {
        self.kernel().network.delays_us.extend([((a, b), us), ((b, a), us)]);
    }

    /// The bytes that such links have carried, and the number of writes.
    pub fn distant_traffic(&self) -> (u64, u64) {
        self.kernel().network.distant_traffic
    }

    /// The delay added to packets from and to the host.
    pub fn extra_delay_us(&self, host: HostId) -> u64 {
        self.host(host).extra_delay_us
    }

    /// Changes [`Self::extra_delay_us`].
    pub fn set_extra_delay_us(&mut self, host: HostId, us: u64) {
        self.host(host).extra_delay_us = us;
    }

    /// All connections that are open on at least one side.
    pub fn connections(&self) -> Vec<Connection> {
        let kernel = self.kernel();
        let sockets = &kernel.network.sockets;
        let describe = |socket: usize| {
            let (client, server) = (sockets[socket].host?, sockets[socket + 1].host?);
            let is_open = sockets[socket].state.open || sockets[socket + 1].state.open;
            is_open.then(|| Connection {
                socket,
                client,
                server,
                is_flowing: kernel.is_flowing(socket),
                is_retransmitting: sockets[socket].state.open
                    && sockets[socket + 1].state.open
                    && !kernel.is_flowing(socket),
            })
        };
        (0..sockets.len()).step_by(2).filter_map(describe).collect()
    }

    /// Both sides get `ECONNRESET`, as from a firewall or proxy.
    pub fn reset(&mut self, connection: Connection) {
        self.fail(connection, libc::ECONNRESET);
    }

    /// Both sides get `ETIMEDOUT`, as when TCP gives up.
    pub fn time_out(&mut self, connection: Connection) {
        self.fail(connection, libc::ETIMEDOUT);
    }

    /// Only the client gets `ETIMEDOUT`. Returns what it has sent and the server has not received.
    pub fn abandon(&mut self, connection: Connection) -> Vec<u8> {
        self.kernel().abandon(connection.socket)
    }

    /// Hands the result of [`Self::abandon`] to the server, as a proxy would that had kept it.
    pub fn deliver_late(&mut self, connection: Connection, bytes: &[u8]) {
        let (mut kernel, id) = (self.kernel(), connection.socket ^ 1);
        if kernel.socket(id).open && kernel.socket(id).errno.is_none() {
            kernel.socket(id).received.extend(bytes);
            kernel.notify(id);
        }
    }

    fn fail(&mut self, connection: Connection, errno: i32) {
        self.kernel().fail(connection.socket, errno);
        self.kernel().fail(connection.socket ^ 1, errno);
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // A failed test: unwinding the coroutines too could abort before its message is shown.
            return std::mem::forget((
                std::mem::take(&mut self.coroutines),
                Rc::clone(&self.kernel),
            ));
        }
        let hosts = self.kernel().hosts.len();
        (0..hosts).for_each(|host| self.kill(host));
    }
}
