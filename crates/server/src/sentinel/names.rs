//! Looking host names up, each on a thread of its own: name servers may take many seconds.

use super::driver::{Inbox, News};
use std::collections::{BTreeSet, VecDeque};

/// Look-ups at a time; more wait.
const LOOKUPS_MAX: usize = 16;

/// Look-ups that run or wait.
#[derive(Default)]
pub struct Names {
    running: BTreeSet<String>,
    waiting: VecDeque<String>,
}

impl Names {
    /// Looks a name up, unless that is being done.
    pub fn resolve(&mut self, host: String, inbox: &Inbox) {
        if self.running.contains(&host) || self.waiting.contains(&host) {
            return;
        }
        if self.running.len() >= LOOKUPS_MAX {
            self.waiting.push_back(host);
            return;
        }
        self.running.insert(host.clone());
        let (own_inbox, name) = (inbox.clone(), host.clone());
        let started = os::thread::Builder::new().name("resolve".into()).spawn(move || {
            let addr = os::net::resolve(name.as_str(), 0).ok().and_then(|mut found| found.next());
            let addr = addr.map(|addr| crate::io::addr::plain_ip(addr.ip()));
            own_inbox.send(News::Resolved(name, addr));
        });
        if started.is_err() {
            // No thread to be had: as if the name server were silent.
            inbox.send(News::Resolved(host, None));
        }
    }

    /// A look-up has ended.
    pub fn done(&mut self, host: &str, inbox: &Inbox) {
        self.running.remove(host);
        if let Some(next) = self.waiting.pop_front() {
            self.resolve(next, inbox);
        }
    }
}
