//! The router's driver: startup, the event loops, and the threads that discover masters. It reaches the system only through `os`.

mod client;
mod controls;
mod credentials;
mod discovery;
mod event_loop;
mod http;
mod layout;
mod listeners;
mod loops;
mod memory;
mod socket;
mod steering;
mod upstream;

use crate::options::Options;
use controls::Controls;
use credentials::Credentials;
use event_loop::{EventLoop, Parts};
use listeners::Listeners;
use loops::{Inbox, Loops, Message};
use runtime::descriptors::Descriptors;
use runtime::{Handle, Instance, Role, Signal, log};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::MonoMs;
pub use steering::{Detour, Steering};

/// A running router.
pub struct Router {
    options: Arc<Options>,
    credentials: Credentials,
    controls: Arc<Controls>,
    loops: Arc<Loops>,
    discovery: Arc<topology::Watcher>,
    endpoint: Arc<http::Endpoint>,
    common: Arc<crate::session::Common>,
}

/// Starts a router, and returns when it listens.
pub fn start(instance: Instance, options: Options) -> Result<Handle<Router>, String> {
    instance.start(move || {
        log::set_role(b'R');
        if options.port == 0 && options.tls_port == 0 && options.client_socket.is_none() {
            return Err("--port and --tls-port are both 0, so there is nothing to listen on".into());
        }
        let (credentials, options) = (Credentials::load(&options)?, Arc::new(options));
        let cores = os::thread::available_parallelism().map_or(1, usize::from);
        let count = options.threads.map_or((cores / 2).clamp(1, 16), usize::from);
        let (descriptors, explain) =
            (Descriptors::raise(), |error: std::io::Error| error.to_string());
        let (loops, inboxes) = Loops::new(count).map_err(explain)?;
        let listeners = Listeners::open(&options, inboxes[0].poll.registry()).map_err(explain)?;
        let all = Arc::clone(&loops);
        let publish = move |topology| {
            // Only the loops may hold these, because the one that lets go last has a duty.
            let mut shares = Vec::from_iter(std::iter::repeat_n(Arc::new(topology), all.all.len()));
            all.broadcast(|| Message::Topology(shares.pop().expect("each loop has one")));
        };
        let discovery =
            discovery::start(&options, credentials.clone(), publish).map_err(explain)?;
        let endpoint =
            http::start(&options, &credentials, Arc::clone(&discovery), Arc::clone(&loops))?;
        if options.shape() == crate::session::Shape::Cluster {
            let all = Arc::clone(&loops);
            let publish = move |layout: crate::cluster::Layout| {
                all.broadcast(|| Message::Layout(layout.clone()))
            };
            layout::start(options.pin_database_0, Arc::clone(&discovery), publish)?;
        }
        log::notice("Ready to accept connections");
        let (controls, common) = (Arc::<Controls>::default(), Arc::default());
        controls.set_login(credentials.login.clone());
        let id = options.local_node.as_ref().map_or_else(random_id, |node| node.router_id());
        let parts =
            Parts { options, credentials, controls, discovery, loops, common, descriptors, id };
        spawn_loops(&parts, inboxes, listeners)?;
        let Parts { options, credentials, controls, discovery, loops, common, .. } = parts;
        Instance::current().set_ready();
        Ok(Router { options, credentials, controls, loops, discovery, endpoint, common })
    })
}

/// Never 0, which stands for a router without an ID.
fn random_id() -> u64 {
    let mut bytes = [0; 8];
    os::sys::fill_random(&mut bytes);
    u64::from_le_bytes(bytes).max(1)
}

/// The router ends with its last loop, or with the first that fails.
fn spawn_loops(parts: &Parts, inboxes: Vec<Inbox>, mut listeners: Listeners) -> Result<(), String> {
    let running = Arc::new(std::sync::atomic::AtomicUsize::new(inboxes.len()));
    for inbox in inboxes {
        let (parts, running) = (parts.clone(), Arc::clone(&running));
        let listeners = std::mem::take(&mut listeners);
        runtime::spawn("router", move || {
            os::sys::ask_for_slices_of(os::sys::SERVING_SLICE_US);
            if parts.options.is_embedded {
                os::memory::stop_counting_thread();
            }
            let local_node = parts.options.local_node.clone();
            if let Err(error) = EventLoop::new(parts, inbox, listeners).run() {
                log::warning(&format!("Cannot poll: {error}"));
                runtime::end(1);
            } else if running.fetch_sub(1, Relaxed) == 1 {
                local_node.inspect(|node| node.note_end());
                runtime::end(0);
            }
        })?;
    }
    Ok(())
}

impl Router {
    /// See [`Options::is_moving_in`].
    pub fn set_moving_in(&self, is_moving_in: bool) {
        self.options.is_moving_in.store(is_moving_in, Relaxed);
    }

    /// Closes the TCP ports and their clients, so that those try another machine; or opens the ports again.
    pub fn set_isolated(&self, is_isolated: bool) {
        if self.controls.set_isolated(is_isolated) {
            self.loops.all[0].send(Message::Controls);
        }
    }

    /// Says whether the machine has lost contact with its group, which makes its clients' caches unreliable.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.controls.is_cut_off.store(is_cut_off, Relaxed);
    }

    /// For how long it has failed to reach a master that is not reported down, in milliseconds.
    pub fn unreachable_ms(&self) -> u64 {
        self.loops.all.iter().map(|it| it.stats.unreachable_ms.get()).max().unwrap_or(0)
    }

    /// The scripts that its clients have loaded, or run by their hashes.
    pub fn scripts(&self) -> Vec<Box<[u8]>> {
        self.common.named_scripts()
    }

    /// The hashes that its clients have run on the source of a move, and whose scripts it has never seen.
    pub fn unseen_scripts(&self) -> Vec<String> {
        self.common.unseen_scripts()
    }

    /// A function that has it ask the cluster's nodes for their routes at once. That function does not keep the router alive.
    pub fn refresher(&self) -> Box<dyn Fn() + Send + Sync> {
        let discovery = Arc::downgrade(&self.discovery);
        Box::new(move || discovery.upgrade().iter().for_each(|it| it.refresh()))
    }

    /// How to lead its clients elsewhere.
    pub fn steering(&self) -> &Steering {
        &self.credentials.steering
    }

    /// Replaces the login with which it asks the sentinels, and vouches for its clients' addresses.
    pub fn set_login(&self, login: topology::Login) {
        self.controls.set_login(Some(login.clone()));
        self.discovery.set_login(login);
    }

    /// Whether nodes and sentinels must prove that they know that login.
    pub fn proofs(&self) -> &topology::Proofs {
        &self.credentials.proofs
    }

    /// Its probes and metrics.
    pub fn endpoint(&self) -> Arc<dyn web::endpoint::Source> {
        self.endpoint.clone()
    }
}

impl Role for Router {
    fn signal(&self, signal: Signal) {
        match signal {
            Signal::Terminate | Signal::Interrupt => {
                self.controls.stop();
                self.loops.all[0].send(Message::Controls);
            }
            Signal::Reload => self.credentials.reload(&self.options),
            Signal::ChildExited => {}
        }
    }
}

fn now() -> MonoMs {
    MonoMs(os::sys::monotonic_us() / 1000)
}
