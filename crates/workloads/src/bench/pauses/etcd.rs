//! Three members of etcd on the loopback interface, used through its JSON gateway.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use super::{Store, Writer};
use crate::bench::retry;
use crate::paths::scratch_dir;
use crate::server::free_port;
use crate::{conda, paths};

pub use conda::ETCD_VERSION as VERSION;

/// etcd drops a write that it has passed to a silent leader, so a client does best to try again early.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

/// Fetches etcd if necessary, and returns its program.
pub fn install() -> Result<PathBuf> {
    let prefix = paths::target().join("tools/etcd");
    conda::install(&prefix, "etcd", VERSION).map(|()| prefix.join("bin/etcd"))
}

/// They are killed when dropped.
pub struct Etcd {
    dir: PathBuf,
    /// Each member's ports for clients and for peers.
    ports: Vec<[u16; 2]>,
    members: Vec<Child>,
}

impl Etcd {
    pub fn start() -> Result<Etcd> {
        let ports = (0..3).map(|_| Ok([free_port()?, free_port()?])).collect::<Result<_>>()?;
        let mut etcd = Etcd { dir: scratch_dir("etcd")?, ports, members: Vec::new() };
        for at in 0..3 {
            etcd.members.push(etcd.spawn(at)?);
        }
        Ok(etcd)
    }

    fn spawn(&self, at: usize) -> Result<Child> {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let all =
            Vec::from_iter(self.ports.iter().map(|[_, peer]| format!("{peer}={}", url(*peer))));
        let [client, peer] = self.ports[at];
        Command::new(install()?)
            .args(["--name", &peer.to_string(), "--initial-cluster", &all.join(",")])
            .args(["--listen-client-urls", &url(client), "--advertise-client-urls", &url(client)])
            .args(["--listen-peer-urls", &url(peer), "--initial-advertise-peer-urls", &url(peer)])
            .current_dir(&self.dir)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot start etcd")
    }
}

fn post(port: u16, path: &str, body: &str) -> Result<serde_json::Value> {
    let (mut stream, mut reply) = (TcpStream::connect(("127.0.0.1", port))?, String::new());
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let request =
        format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut reply)?;
    let (head, body) = reply.split_once("\r\n\r\n").context("the reply is cut off")?;
    ensure!(head.split(' ').nth(1) == Some("200"), "etcd says {body}");
    Ok(serde_json::from_str(body)?)
}

fn put(port: u16) -> Result<()> {
    post(port, "kv/put", r#"{"key":"bg==","value":"eA=="}"#).map(drop)
}

impl Store for Etcd {
    fn master(&self) -> Result<usize> {
        retry(Duration::from_millis(100), || {
            self.ports.iter().try_for_each(|[client, _]| put(*client))?;
            let leads = |[client, _]: &[u16; 2]| {
                let status = post(*client, "maintenance/status", "{}");
                status.is_ok_and(|it| it["leader"] == it["header"]["member_id"])
            };
            self.ports.iter().position(leads).context("etcd has no leader")
        })
    }

    fn writer(&self, at: usize) -> Result<Writer> {
        let [port, _] = self.ports[at];
        Ok(Box::new(move || Ok(put(port).is_ok())))
    }

    fn signal(&self, at: usize, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.members[at]), signal)?)
    }

    fn start_again(&mut self, at: usize) -> Result<()> {
        self.members[at].wait()?;
        self.members[at] = self.spawn(at)?;
        Ok(())
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        self.members.iter_mut().for_each(|member| _ = (member.kill(), member.wait()));
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
