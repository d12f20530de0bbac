//! The state of one simulation: hosts, threads and the event queue.

use super::disk::Disk;
use super::network::{Network, SocketId};
use super::poll::Poller;
use super::task::TaskId;
use super::{HostId, Observation, Options};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use stdx::Prng;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    /// A thread runs, unless it has run since the given turn.
    Run(TaskId, u64),
    /// The oldest packet that this socket has sent reaches the other host, or is lost.
    Deliver(SocketId),
    /// A reset reaches this socket.
    Reset(SocketId),
}

pub(super) struct Task {
    pub host: HostId,
    pub name: String,
    /// Its code, until it first runs.
    pub body: Option<Box<dyn FnOnce()>>,
    /// How often it has run.
    pub turn: u64,
    /// The earliest queued [`Event::Run`] for this turn.
    pub due_us: u64,
    pub unparked: bool,
    pub context: Option<Arc<dyn crate::context::Context>>,
}

#[derive(Default)]
pub(super) struct Process {
    pub tasks: Vec<TaskId>,
    pub stopped: bool,
    /// The only thread that may run, because it waits while holding a lock.
    pub exclusive: Option<TaskId>,
    /// Threads that became runnable while they were not allowed to run.
    pub deferred: Vec<TaskId>,
    pub signals: VecDeque<i32>,
    pub signal_waiter: Option<TaskId>,
    pub retained: Vec<Arc<dyn Any + Send + Sync>>,
    pub exit_code: Option<i32>,
}

/// The oscillator behind all clocks of a host.
#[derive(Default)]
pub(super) struct Oscillator {
    /// The simulation's time and the host's when the rate last changed.
    base_us: (u64, u64),
    drift_ppm: i64,
}

impl Oscillator {
    pub fn read_us(&self, now_us: u64) -> u64 {
        let passed_us = now_us - self.base_us.0;
        (self.base_us.1 + passed_us)
            .saturating_add_signed(passed_us as i64 * self.drift_ppm / 1_000_000)
    }

    /// The simulated time in which it advances by `local_us`.
    pub fn duration_us(&self, local_us: u64) -> u64 {
        match self.drift_ppm {
            0 => local_us,
            ppm => local_us.saturating_mul(1_000_000).div_ceil((1_000_000 + ppm) as u64),
        }
    }

    pub fn set_drift(&mut self, now_us: u64, drift_ppm: i64) {
        assert!(drift_ppm > -1_000_000, "a clock must advance");
        *self = Oscillator { base_us: (now_us, self.read_us(now_us)), drift_ppm };
    }
}

pub(super) struct Host {
    pub name: String,
    pub ip: IpAddr,
    pub process: Option<Process>,
    pub disk: Disk,
    pub powered: bool,
    pub oscillator: Oscillator,
    /// A reading of the oscillator.
    pub suspended_at_us: Option<u64>,
    /// Total time in suspend, which the monotonic clock has missed.
    pub suspended_us: u64,
    pub wall_offset_us: i64,
    pub extra_delay_us: u64,
    pub tapped: bool,
    pub sent_bytes: u64,
}

pub(super) struct Kernel {
    pub options: Options,
    pub now_us: u64,
    pub prng: Prng,
    pub hosts: Vec<Host>,
    pub tasks: Vec<Task>,
    pub pollers: Vec<Poller>,
    pub network: Network,
    pub observations: VecDeque<Observation>,
    /// The host whose code is running.
    pub host: HostId,
    /// The running thread; `None` while the caller of the simulation acts on `host`, or a process unwinds.
    pub task: Option<TaskId>,
    pub fingerprint: u64,
    /// Ordered by time, then by creation.
    queue: BinaryHeap<Reverse<(u64, u64, Event)>>,
    sequence: u64,
}

impl Kernel {
    pub fn new(options: Options) -> Kernel {
        Kernel {
            prng: Prng::new(options.seed),
            options,
            now_us: 0,
            hosts: Vec::new(),
            tasks: Vec::new(),
            pollers: Vec::new(),
            network: Network::default(),
            observations: VecDeque::new(),
            host: 0,
            task: None,
            fingerprint: 0,
            queue: BinaryHeap::new(),
            sequence: 0,
        }
    }

    pub fn here(&mut self) -> &mut Host {
        &mut self.hosts[self.host]
    }

    pub fn local_us(&self, host: HostId) -> u64 {
        self.hosts[host].oscillator.read_us(self.now_us)
    }

    pub fn process(&mut self) -> Option<&mut Process> {
        self.here().process.as_mut()
    }

    pub fn schedule(&mut self, at_us: u64, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse((at_us.max(self.now_us), self.sequence, event)));
    }

    pub fn wake_at(&mut self, id: TaskId, at_us: u64) {
        let task = &mut self.tasks[id.0];
        if at_us < task.due_us {
            task.due_us = at_us;
            let event = Event::Run(id, task.turn);
            self.schedule(at_us, event);
        }
    }

    /// The random latency varies the order of threads from seed to seed.
    pub fn wake(&mut self, id: TaskId) {
        let at_us = self.now_us + self.prng.between(1, 30);
        self.wake_at(id, at_us);
    }

    pub fn wake_deferred(&mut self, host: HostId) {
        let Some(process) = &mut self.hosts[host].process else { return };
        for task in std::mem::take(&mut process.deferred) {
            self.wake(task);
        }
    }

    pub fn spawn(&mut self, host: HostId, name: String, body: Box<dyn FnOnce()>) {
        let id = TaskId(self.tasks.len());
        self.hosts[host].process.get_or_insert_default().tasks.push(id);
        self.tasks.push(Task {
            host,
            name,
            body: Some(body),
            turn: 0,
            due_us: u64::MAX,
            unparked: false,
            context: None,
        });
        self.wake(id);
    }

    pub fn add_to_fingerprint(&mut self, value: u64) {
        self.fingerprint =
            (self.fingerprint.rotate_left(5) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    /// Handles events up to `until_us`, stopping at the first thread that is to run.
    pub fn next_task(&mut self, until_us: u64) -> Option<TaskId> {
        while let Some(&Reverse((at_us, _, event))) = self.queue.peek()
            && at_us <= until_us
        {
            self.queue.pop();
            self.now_us = self.now_us.max(at_us);
            match event {
                Event::Deliver(socket) => self.deliver(socket),
                Event::Reset(socket) => self.receive_reset(socket),
                Event::Run(id, turn) if self.begin_turn(id, turn) => return Some(id),
                Event::Run(..) => {}
            }
        }
        self.now_us = self.now_us.max(until_us);
        None
    }

    fn begin_turn(&mut self, id: TaskId, turn: u64) -> bool {
        let task = &mut self.tasks[id.0];
        let Some(process) = &mut self.hosts[task.host].process else { return false };
        if task.turn != turn || !process.tasks.contains(&id) {
            return false;
        }
        task.turn += 1;
        task.due_us = u64::MAX;
        if process.stopped || process.exclusive.is_some_and(|holder| holder != id) {
            if !process.deferred.contains(&id) {
                process.deferred.push(id);
            }
            return false;
        }
        self.add_to_fingerprint(self.now_us ^ ((id.0 as u64) << 40));
        true
    }
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<RefCell<Kernel>>>> = const { RefCell::new(None) };
    /// Mirrors `CURRENT.is_some()`. It has no destructor, so signal handlers can read it.
    static ACTIVE: Cell<bool> = const { Cell::new(false) };
}

#[inline]
pub(crate) fn is_active() -> bool {
    ACTIVE.get()
}

/// Gives simulated code its kernel. `f` must not wait.
pub(super) fn with<R>(f: impl FnOnce(&mut Kernel) -> R) -> R {
    CURRENT.with_borrow(|kernel| {
        f(&mut kernel.as_ref().expect("a simulated handle is used on its host").borrow_mut())
    })
}

/// While this exists, the real thread acts as part of a simulated host.
pub(super) struct Entered(());

impl Entered {
    pub fn new(kernel: &Rc<RefCell<Kernel>>, host: HostId, task: Option<TaskId>) -> Entered {
        assert!(!ACTIVE.replace(true), "simulated code cannot control the simulation");
        CURRENT.set(Some(Rc::clone(kernel)));
        let mut kernel = kernel.borrow_mut();
        (kernel.host, kernel.task) = (host, task);
        Entered(())
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        ACTIVE.set(false);
        CURRENT.set(None);
    }
}
