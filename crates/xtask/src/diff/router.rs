//! `--router`: the server under test is reached through `redoubt router`.
//!
//! The sentinel ends once the router has learned the master from it. Its own commands would otherwise show up in MONITOR, PUBSUB and
//! pattern subscriptions on one side only. `tests/e2e/test_router.py` compares with a sentinel that keeps running.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::paths;
use crate::server::{Server, free_port};
use crate::wire::Client;

/// Killed when dropped.
pub struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        _ = (self.0.kill(), self.0.wait());
    }
}

/// Starts a router for `master`, and makes the router's port the server's.
pub fn interpose(master: &mut Server) -> Result<Process> {
    let dir = master.dir().join("sentinel");
    let (sentinel_port, port) = (free_port()?, free_port()?);
    let monitor = format!("sentinel monitor mymaster 127.0.0.1 {} 1", master.port);
    std::fs::create_dir(&dir)?;
    std::fs::write(dir.join("conf"), format!("bind 127.0.0.1\nport {sentinel_port}\n{monitor}\n"))?;
    let start = |line: &str| {
        let mut command = Command::new(paths::redoubt_binary());
        command.args(line.split(' ')).current_dir(&dir).stdout(Stdio::null()).spawn().map(Process)
    };
    let _sentinel = start("sentinel conf")?;
    let router = start(&format!(
        "router --bind 127.0.0.1 --port {port} --sentinel 127.0.0.1:{sentinel_port}"
    ))?;
    let (began, timeout) = (Instant::now(), Duration::from_secs(30));
    while let Err(error) =
        Client::connect(port, timeout).and_then(|mut client| client.expect_ok(&["PING"]))
    {
        if began.elapsed() > timeout {
            bail!("the router does not reach the master: {error}");
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    master.port = port;
    Ok(router)
}
