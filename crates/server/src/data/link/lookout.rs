//! Notices that the master's name has moved on while the link still leads to its old address.
//!
//! A host that vanishes closes no connection, and an idle link is silent too. Silence therefore only starts a check. The link
//! is closed if the name no longer has its address and nothing accepts a connection there. A link that is merely partitioned
//! stays, because the backlog may be too small to resume it.

use super::{Helped, LinkDriver};
use crate::log::WARNING;
use node::Node;
use os::time::Duration;
use replication::LinkId;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use stdx::MonoMs;

/// The silence before each check.
const SILENT_MS: u64 = 2000;
/// Allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// See the module's documentation.
#[derive(Default)]
pub struct Lookout {
    /// When bytes last came, or a check ended.
    silent_since: MonoMs,
    /// When the running check began.
    checking_since: Option<MonoMs>,
}

impl Lookout {
    /// The master has been heard.
    pub fn note_heard(&mut self, now: MonoMs) {
        self.silent_since = now;
    }
}

fn has_left(host: &str, old: SocketAddr, source: Option<IpAddr>) -> bool {
    let resolved = os::net::resolve(host, old.port());
    resolved.is_ok_and(|mut addrs| addrs.all(|addr| addr.ip() != old.ip()))
        && os::sys::connect(&old, source, CONNECT_TIMEOUT).is_err()
}

impl LinkDriver {
    /// Starts a check if one is due.
    pub(super) fn look_for_master(&mut self, node: &Node) {
        let now = self.worker.now.mono();
        let Some(connection) = self.connection.as_ref().filter(|_| self.wants_read(node)) else {
            return self.lookout.note_heard(now);
        };
        if now.since(self.lookout.silent_since) < SILENT_MS || self.lookout.checking_since.is_some()
        {
            return;
        }
        self.lookout.silent_since = now;
        let host = node.ha.repl().link().master().map(|(host, _)| host);
        let name = host.filter(|host| host.parse::<IpAddr>().is_err());
        let Some((name, old)) =
            name.zip(connection.stream.tcp().and_then(|tcp| tcp.peer_addr().ok()))
        else {
            return;
        };
        let source = node.base.settings().config.bind_source_addr.to_str().parse().ok();
        let (link, helper, waker) = (connection.link, self.helper.clone(), Arc::clone(&self.waker));
        let spawned = runtime::spawn("connect", move || {
            // The driver lives as long as the process.
            let _ = helper.send(Helped::Checked(link, has_left(&name, old, source).then_some(old)));
            let _ = waker.wake();
        });
        self.lookout.checking_since = spawned.ok().map(|()| now);
    }

    /// A check has ended. `left` is the link's address, if the master is no longer there.
    pub(super) fn take_checked(&mut self, node: &Node, link: LinkId, left: Option<SocketAddr>) {
        let is_silent = self.lookout.checking_since.take() == Some(self.lookout.silent_since);
        self.lookout.silent_since = self.worker.now.mono();
        let is_current = self.connection.as_ref().is_some_and(|connection| connection.link == link);
        if let Some(old) = left.filter(|_| is_silent && is_current) {
            let text = format!("The master has left {old}: its name has another address now.");
            crate::log::write(WARNING, &text);
            self.lose_connection(node, link, "the master has moved");
        }
    }
}
