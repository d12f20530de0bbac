//! Data nodes, a sentinel and a router share this test's process, each with its own directory, log and end.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // The test uses the real system.

use clap::Parser;
use net::{Client, Stream};
use runtime::{Handle, Instance, Signal};
use server::data::config_file::{self, Composed, ConfigFile};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Where one role runs.
struct Site {
    dir: PathBuf,
    addr: SocketAddr,
}

impl Site {
    fn new(root: &Path, name: &str) -> Site {
        std::fs::create_dir(root.join(name)).unwrap();
        // An address of this process alone, so that no other test can take the port.
        let [_, b, c, d] = std::process::id().to_be_bytes();
        static NEXT_PORT: AtomicU16 = AtomicU16::new(10_500);
        let port = NEXT_PORT.fetch_add(1, Relaxed);
        Site { dir: root.join(name), addr: SocketAddr::from(([127, b + 64, c, d], port)) }
    }

    fn instance(&self) -> Instance {
        let instance = Instance::new(&self.dir);
        instance.within(|| runtime::log::set_file(Path::new("log"))).unwrap();
        instance
    }

    fn options(&self, is_sentinel: bool, lines: &str) -> server::Options {
        let (ip, port, dir) = (self.addr.ip(), self.addr.port(), self.dir.display());
        let text = format!(
            "bind {ip}\nbind-source-addr {ip}\nport {port}\ndir {dir}\nprotected-mode no\nset-proc-title no\n{lines}\n"
        );
        let path = self.dir.join("conf");
        std::fs::write(&path, &text).unwrap();
        let loaded = config_file::load(text.as_bytes(), is_sentinel).unwrap();
        let composed = Composed { text: text.into_bytes(), ..Composed::default() };
        server::Options { loaded, file: ConfigFile::new(Some(path), composed, false) }
    }

    fn data(&self, lines: &str) -> Result<Handle<server::data::Server>, server::Refusal> {
        let lines = format!("threads 2\nrepl-diskless-sync-delay 0\n{lines}");
        server::data::start(self.instance(), self.options(false, &lines))
    }

    fn connect(&self) -> std::io::Result<Client> {
        Ok(Client::new(Stream::connect([self.addr], TIMEOUT)?, 1 << 20))
    }

    fn call(&self, line: &str) -> String {
        call(&mut self.connect().unwrap(), line)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap()
    }
}

fn call(client: &mut Client, line: &str) -> String {
    client.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
    String::from_utf8(client.receive_raw().unwrap()).unwrap()
}

#[track_caller]
fn wait_until(mut is_done: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < TIMEOUT, "timed out");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_group_and_its_router_fail_over_within_one_process() {
    let (root, working_dir) = (tempfile::tempdir().unwrap(), std::env::current_dir().unwrap());
    let sites = ["a", "b", "sentinel", "router"].map(|name| Site::new(root.path(), name));
    let [a, b, watcher, front] = &sites;
    let first = format!("{} {}", a.addr.ip(), a.addr.port());
    let master = a.data("appendonly yes").unwrap();
    let replica = b.data(&format!("replicaof {first}\nappendonly no")).unwrap();
    wait_until(|| a.call("INFO replication").contains("state=online"));
    let lines = format!("sentinel myid {}\nsentinel monitor mymaster {first} 1", "a".repeat(40));
    let options =
        watcher.options(true, &(lines + "\nsentinel down-after-milliseconds mymaster 3000"));
    let sentinel = server::sentinel::start(watcher.instance(), options).unwrap();
    let (ip, port, source) = (front.addr.ip(), front.addr.port(), watcher.addr);
    let arguments = format!("--bind {ip} --port {port} --sentinel {source}");
    let options = router::Options::parse_from(arguments.split(' '));
    let router = router::start(front.instance(), options).unwrap();
    assert!(master.wait_until_ready() && sentinel.wait_until_ready() && router.wait_until_ready());

    let (mut client, mut direct) = (front.connect().unwrap(), a.connect().unwrap());
    assert_eq!(call(&mut client, "INCR n"), ":1\r\n");
    assert_eq!(call(&mut direct, "GET n"), "$1\r\n1\r\n");
    wait_until(|| {
        watcher.call("SENTINEL REPLICAS mymaster").contains("master-link-status\r\n$2\r\nok")
    });

    master.signal(Signal::Terminate);
    assert_eq!(master.wait(), 0);
    wait_until(|| direct.call(&["PING"]).is_err());
    assert!(a.connect().is_err());
    wait_until(|| front.log().contains(&format!("Routing to the master {}", b.addr)));
    assert_eq!(call(&mut client, "INCR n"), ":2\r\n");
    assert_eq!(b.call("GET n"), "$1\r\n2\r\n");

    wait_until(|| watcher.log().contains("+switch-master"));
    router.signal(Signal::Terminate);
    assert_eq!(router.wait(), 0);
    assert!(watcher.connect().unwrap().call(&["SHUTDOWN"]).is_err());
    assert_eq!(sentinel.wait(), 0);
    assert!(b.connect().unwrap().call(&["SHUTDOWN", "SAVE"]).is_err());
    assert_eq!(replica.wait(), 0);
    wait_until(|| sites.iter().all(|site| site.connect().is_err()));

    assert!(a.dir.join("appendonlydir/appendonly.aof.manifest").is_file());
    assert!(b.dir.join("dump.rdb").is_file() && !b.dir.join("appendonlydir").exists());
    assert_eq!(std::env::current_dir().unwrap(), working_dir);
    let letters = |site: &Site, letters: &str| {
        site.log()
            .lines()
            .all(|line| line.split_once(':').unwrap().1.starts_with(|c| letters.contains(c)))
    };
    assert!(letters(a, "CMS") && letters(b, "CMS") && letters(watcher, "X") && letters(front, "R"));
    assert!(a.log().contains("Received SIGTERM") && !b.log().contains("Received SIGTERM"));
}

#[test]
fn a_failing_node_and_a_new_directory_concern_no_other_node() {
    let root = tempfile::tempdir().unwrap();
    let [a, b, broken, new] = ["a", "b", "broken", "new"].map(|name| Site::new(root.path(), name));
    let nodes =
        [a.data("enable-protected-configs yes\nappendonly no").unwrap(), b.data("").unwrap()];
    assert!(nodes.iter().all(Handle::wait_until_ready));

    std::fs::write(broken.dir.join("dump.rdb"), "no RDB").unwrap();
    let node = broken.data("").unwrap();
    assert!(!node.wait_until_ready());
    assert_eq!(node.wait(), 1);
    let Err(refusal) = Site { dir: new.dir.clone(), addr: a.addr }.data("") else { panic!() };
    assert!(format!("{refusal:?}").contains("Address already in use"));

    assert!(a.call("CONFIG SET dir conf").contains("Not a directory"));
    assert_eq!(a.call("CONFIG SET dir ../new"), "+OK\r\n");
    assert_eq!([a.call("SAVE"), b.call("SAVE")], ["+OK\r\n"; 2]);
    assert_eq!([&a, &new, &b].map(|site| site.dir.join("dump.rdb").exists()), [false, true, true]);
    for node in nodes {
        node.signal(Signal::Interrupt);
        assert_eq!(node.wait(), 0);
    }
}
