//! How identically configured containers, such as the pods of a StatefulSet, find their roles.
//!
//! Each node knows itself by the host name that it announces. Everything here is an ordinary client
//! of the servers, so their own checks still apply to every role change.

pub mod group;
pub mod shard;

use config::{Config, HostPort};
use server::io::tls::Tls;
use server::log::{self, NOTICE};
use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const REPLY_BYTES_MAX: usize = 16 << 20;

/// Sends single commands to peers, with this node's certificates.
struct Dialer {
    tls: Option<Tls>,
    /// The arguments of AUTH; empty for no login.
    login: Vec<Vec<u8>>,
}

impl Dialer {
    fn new(config: &Config, use_tls: bool, login: Vec<Vec<u8>>) -> Result<Dialer, String> {
        let tls = use_tls.then(|| server::io::tls::at_start(config)).transpose()?;
        Ok(Dialer { tls, login })
    }

    /// The error names the peer.
    fn call(&self, peer: &HostPort, words: &[&str]) -> Result<resp::Value, String> {
        let reply = self.connect(peer).and_then(|mut client| client.call_ok(words));
        reply.map_err(|error| format!("{}: {error}", show(peer)))
    }

    fn connect(&self, peer: &HostPort) -> io::Result<net::Client> {
        let addresses = (peer.host.as_str(), peer.port).to_socket_addrs()?;
        let mut stream = net::Stream::connect(addresses, TIMEOUT)?;
        if let Some(tls) = &self.tls {
            stream.start_tls(tls.connect(&peer.host)?)?;
        }
        let mut client = net::Client::new(stream, REPLY_BYTES_MAX);
        if !self.login.is_empty() {
            client.call_ok(&[&[b"AUTH".to_vec()], &self.login[..]].concat())?;
        }
        Ok(client)
    }
}

fn show(peer: &HostPort) -> String {
    stdx::show_host_port(&peer.host, peer.port)
}

/// Asks all peers at once, so that their timeouts do not add up.
fn ask_all<T: Send>(peers: &[HostPort], ask: impl Fn(&HostPort) -> T + Sync) -> Vec<T> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = peers.iter().map(|peer| scope.spawn(|| ask(peer))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a query does not panic")).collect()
    })
}

/// Repeats `attempt` until it succeeds, and logs its reason for waiting whenever that changes.
fn retry<T>(variable: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let mut logged = String::new();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(reason) if reason != logged => {
                let line = reason.replace(char::is_control, " ");
                log::write(NOTICE, &format!("{variable}: {line}"));
                logged = reason;
            }
            Err(_) => {}
        }
        std::thread::sleep(RETRY_DELAY);
    }
}
