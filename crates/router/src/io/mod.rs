//! The router's driver: startup, the event loop, and the threads that discover masters. It reaches the system only through `os`.

mod client;
mod controls;
mod credentials;
mod discovery;
mod event_loop;
mod http;
mod layout;
mod memory;
mod socket;

use crate::options::Options;
use controls::Controls;
use credentials::Credentials;
use event_loop::{EventLoop, Mailbox, Message};
use runtime::{Handle, Instance, Role, Signal, log};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stdx::MonoMs;

/// A running router.
pub struct Router {
    options: Arc<Options>,
    credentials: Credentials,
    controls: Arc<Controls>,
    mailbox: Mailbox,
    discovery: Arc<topology::Watcher>,
    endpoint: Arc<http::Endpoint>,
}

/// Starts a router, and returns when it listens.
pub fn start(instance: Instance, options: Options) -> Result<Handle<Router>, String> {
    instance.start(move || {
        log::set_role(b'R');
        if options.port == 0 && options.tls_port == 0 {
            return Err("--port and --tls-port are both 0, so there is nothing to listen on".into());
        }
        let (credentials, options) = (Credentials::load(&options)?, Arc::new(options));
        let (mut event_loop, mailbox) = EventLoop::new(Arc::clone(&options), credentials.clone())
            .map_err(|error| error.to_string())?;
        let (discovery, stats) = (&event_loop.discovery, &event_loop.cx.stats);
        let endpoint =
            http::start(&options, &credentials, Arc::clone(discovery), Arc::clone(stats))?;
        if !options.cluster.is_empty() {
            let mailbox = mailbox.clone();
            let publish = move |layout| mailbox.send(Message::Layout(layout));
            layout::start(options.pin_database_0, Arc::clone(discovery), publish)?;
        }
        log::notice("Ready to accept connections");
        let (is_embedded, discovery) = (options.is_embedded, Arc::clone(discovery));
        let controls = Arc::clone(&event_loop.controls);
        runtime::spawn("router", move || {
            if is_embedded {
                os::memory::stop_counting_thread();
            }
            let result = event_loop.run();
            drop(event_loop);
            let result = result.inspect_err(|error| log::warning(&format!("Cannot poll: {error}")));
            runtime::end(result.is_err().into());
        })?;
        Instance::current().set_ready();
        Ok(Router { options, credentials, controls, mailbox, discovery, endpoint })
    })
}

impl Router {
    /// See [`Options::is_moving_in`].
    pub fn set_moving_in(&self, is_moving_in: bool) {
        self.options.is_moving_in.store(is_moving_in, Relaxed);
    }

    /// Closes the TCP ports and their clients, so that those try another machine; or opens the ports again.
    pub fn set_isolated(&self, is_isolated: bool) {
        if self.controls.set_isolated(is_isolated) {
            self.mailbox.send(Message::Controls);
        }
    }

    /// Replaces the login with which it asks the sentinels.
    pub fn set_login(&self, login: topology::Login) {
        self.discovery.set_login(login);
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
                self.mailbox.send(Message::Controls);
            }
            Signal::Reload => self.credentials.reload(&self.options),
            Signal::ChildExited => {}
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now() -> MonoMs {
    MonoMs(os::sys::monotonic_us() / 1000)
}
