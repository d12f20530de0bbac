//! How identically configured containers, such as the pods of a StatefulSet, find their roles.
//!
//! Each node knows itself by the host name that it announces. Everything here is an ordinary client
//! of the servers, so their own checks still apply to every role change.

pub mod group;
pub mod shard;

use config::Config;
use server::log::{self, NOTICE};
use std::sync::Arc;
use std::time::Duration;
use topology::{Login, Options};

const TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How to reach peers, with this node's certificates.
fn connection(config: &Config, use_tls: bool, password: Option<&[u8]>) -> Result<Options, String> {
    let mut options =
        Options { login: password.map(Login::password), timeout: TIMEOUT, ..Options::default() };
    if use_tls {
        let tls = server::io::tls::at_start(config)?;
        options.tls = Some(Arc::new(move |host| tls.connect(host)));
    }
    Ok(options)
}

/// Repeats `attempt` until it succeeds, and logs its reason for waiting whenever that changes.
fn retry<T>(variable: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let mut logged = String::new();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(reason) if reason != logged => {
                let line = topology::printable(&reason);
                log::write(NOTICE, &format!("{variable}: {line}"));
                logged = reason;
            }
            Err(_) => {}
        }
        std::thread::sleep(RETRY_DELAY);
    }
}
