//! A sentinel's signals, changed directives and shutdown.

use super::driver::{Inbox, News};
use crate::io::worker::Shared;
use crate::log;
use config::Config;
use node::{ControlHost, ShutdownHow};
use os::mpsc::channel;
use runtime::Signal;
use runtime::state_file::Writer;
use sentinel::PersistToken;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use stdx::Routine;

/// How long a shutdown waits for the driver, and for the disk.
const LAST_WRITE: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct Control {
    disk: Arc<Writer<PersistToken>>,
    driver: Inbox,
    /// Weak, because the node owns a clone of this.
    shared: Arc<OnceLock<Weak<Shared>>>,
    is_shutting_down: Arc<AtomicBool>,
}

impl Control {
    pub fn new(disk: Arc<Writer<PersistToken>>, driver: Inbox) -> Control {
        Control { disk, driver, shared: Arc::default(), is_shutting_down: Arc::default() }
    }

    pub fn attach(&self, shared: &Arc<Shared>) {
        self.shared.get_or_init(|| Arc::downgrade(shared));
    }

    fn shared(&self) -> Arc<Shared> {
        self.shared.get().and_then(Weak::upgrade).expect("attached before the first request")
    }

    /// SIGTERM and SIGINT begin a shutdown. A second SIGINT ends the sentinel at once.
    pub fn signal(&self, signal: Signal) {
        let is_repeated = self.is_shutting_down.load(Ordering::Acquire);
        let name = match signal {
            Signal::Reload => return self.shared().reload_certificates(),
            Signal::ChildExited => return self.driver.send(News::ChildEnded),
            Signal::Interrupt if is_repeated => {
                log::warning("You insist... exiting now.");
                return runtime::end(1);
            }
            Signal::Terminate if is_repeated => return,
            Signal::Interrupt => "SIGINT",
            Signal::Terminate => "SIGTERM",
        };
        log::routine(
            log::WARNING,
            Routine::Always,
            &format!("Received {name} scheduling shutdown..."),
        );
        self.shutdown(ShutdownHow::default());
    }

    fn finish(&self) {
        log::routine(log::WARNING, Routine::Always, "User requested shutdown...");
        runtime::process::notify_supervisor("STOPPING=1\n");
        // A vote is on disk before it leaves, but clients hear of a new master before the driver has asked for that write.
        let (done, is_done) = channel();
        self.driver.send(News::ShutDown(done));
        let _ = is_done.recv_timeout(LAST_WRITE);
        self.disk.settle(LAST_WRITE);
        let config = &self.shared().node.base.shared_settings().config;
        for (path, what) in [(&config.pidfile, "pid"), (&config.unixsocket, "unix socket")] {
            if let Some(path) = path.non_empty_path() {
                log::notice(&format!("Removing the {what} file."));
                let _ = os::fs::remove_file(path);
            }
        }
        log::routine(log::WARNING, Routine::Always, "Sentinel is now ready to exit, bye bye...");
        runtime::end(0);
    }
}

impl ControlHost for Control {
    fn shutdown(&self, _: ShutdownHow) {
        let this = self.clone();
        if !self.is_shutting_down.swap(true, Ordering::AcqRel)
            && runtime::spawn("shutdown", move || this.finish()).is_err()
        {
            self.finish();
        }
    }

    fn config_changed(&self, old: &Config, new: &Config, name: &str) -> Result<(), String> {
        self.shared().reconfigure(old, new, name)
    }
}
