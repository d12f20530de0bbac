//! The simulated backend must behave like the real one, and its faults must have their stated effect.

use super::{Observation, Options, Simulation};
use crate::fs::{self, File};
use crate::mio::net::TcpListener;
use crate::net::{SocketAddr, TcpStream};
use crate::sync::{Condvar, Mutex};
use crate::thread::{Builder, sleep};
use crate::time::{Duration, SystemTime};
use crate::{mpsc, sys};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::sync::Arc;

const SECOND: Duration = Duration::from_secs(1);
const CLIENT: usize = 0;
const SERVER: usize = 1;

fn hosts(seed: u64) -> Simulation {
    let mut sim = Simulation::new(Options { seed, ..Options::default() });
    for number in 1..=3 {
        sim.add_host(&format!("host{number}"), [10, 0, 0, number].into());
    }
    sim
}

/// Runs `body` as a thread for a simulated minute.
fn run<R: 'static>(sim: &mut Simulation, host: usize, body: impl FnOnce() -> R + 'static) -> R {
    let (sender, result) = std::sync::mpsc::channel();
    sim.spawn(host, "test", move || drop(sender.send(body())));
    let observation = sim.run(sim.now_us() + 60_000_000);
    assert!(observation.is_none(), "{observation:?}");
    result.try_recv().expect("the thread has finished")
}

fn on_both_backends(body: fn()) {
    body();
    run(&mut hosts(1), CLIENT, body);
}

#[test]
fn files_behave_alike() {
    on_both_backends(|| {
        let dir = if super::is_active() { crate::folder() } else { std::env::temp_dir() };
        let old = dir.join(format!("redoubt-os-{}", std::process::id()));
        let new = old.with_extension("new");
        fs::write(&old, "hello").unwrap();
        File::options().append(true).open(&old).unwrap().write_all(b" world").unwrap();
        let mut file = File::options().read(true).write(true).open(&old).unwrap();
        fs::rename(&old, &new).unwrap();
        assert_eq!(fs::read(&old).unwrap_err().kind(), ErrorKind::NotFound);
        assert!(fs::read_dir(dir).unwrap().flatten().any(|entry| entry.path() == new));
        fs::remove_file(&new).unwrap();
        file.set_len(12).unwrap();
        file.try_clone().unwrap().seek(SeekFrom::End(-6)).unwrap();
        assert_eq!(std::io::read_to_string(&mut file).unwrap(), "world\0");
    });
}

#[test]
fn threads_behave_alike() {
    on_both_backends(|| {
        let (sender, receiver) = mpsc::channel();
        let shared = Arc::new((Mutex::new(false), Condvar::new()));
        let theirs = Arc::clone(&shared);
        let body = move || {
            drop(theirs.1.wait_while(theirs.0.lock().unwrap(), |go| !*go));
            sender.send(7).unwrap();
        };
        Builder::new().spawn(body).unwrap();
        assert_eq!(receiver.recv_timeout(SECOND / 100), Err(mpsc::RecvTimeoutError::Timeout));
        let mut go = shared.0.lock().unwrap();
        *go = true;
        shared.1.notify_all();
        sleep(SECOND / 100);
        drop(go);
        assert_eq!((&receiver).collect::<Vec<_>>(), [7]);
    });
}

fn connect() -> Result<TcpStream, ErrorKind> {
    TcpStream::connect_timeout(&SocketAddr::from(([10, 0, 0, 2], 80)), SECOND)
        .map_err(|error| error.kind())
}

/// What a client gets after `fault`, on an old connection and when it opens a new one.
fn after(fault: fn(&mut Simulation)) -> (Result<usize, ErrorKind>, Option<ErrorKind>) {
    let mut sim = hosts(1);
    let _listener = run(&mut sim, SERVER, || {
        TcpListener::bind(([0, 0, 0, 0], 80).into()).inspect(|listener| listener.listen(1).unwrap())
    });
    let mut stream = run(&mut sim, CLIENT, connect).unwrap();
    fault(&mut sim);
    run(&mut sim, CLIENT, move || {
        stream.set_read_timeout(Some(SECOND)).unwrap();
        let read = stream.write(b"x").and_then(|_| stream.read(&mut [0]));
        (read.map_err(|error| error.kind()), connect().err())
    })
}

#[test]
fn a_peer_can_tell_faults_apart() {
    use ErrorKind::{ConnectionRefused, ConnectionReset, TimedOut, WouldBlock};
    let silence = (Err(WouldBlock), Some(TimedOut));
    assert_eq!(after(|sim| sim.kill(SERVER)), (Ok(0), Some(ConnectionRefused)));
    assert_eq!(after(|sim| sim.stop(SERVER)), (Err(WouldBlock), None));
    assert_eq!(after(|sim| sim.reset(sim.connections()[0])), (Err(ConnectionReset), None));
    assert_eq!(after(|sim| sim.power_off(SERVER)), silence);
    assert_eq!(after(|sim| sim.suspend(SERVER)), silence);
    assert_eq!(after(|sim| sim.set_cut(SERVER, CLIENT, true)), silence);
    let reuse_address = |sim: &mut Simulation| {
        sim.set_ip(2, sim.ip(SERVER));
        sim.set_ip(SERVER, [10, 0, 0, 9].into());
    };
    assert_eq!(after(reuse_address), (Err(ConnectionReset), Some(ConnectionRefused)));
}

#[test]
fn only_synced_writes_are_certain_to_survive_a_power_cut() {
    let survivor = |seed| {
        let mut sim = hosts(seed);
        run(&mut sim, SERVER, || {
            let mut file = File::create("file").unwrap();
            file.write_all(b"synced").and_then(|()| file.sync_all()).unwrap();
            File::open(".").unwrap().sync_all().unwrap();
            file.write_all(b" cached").unwrap();
        });
        sim.power_off(SERVER);
        run(&mut sim, SERVER, || fs::read_to_string("file").unwrap())
    };
    let survivors: Vec<String> = (1..20).map(survivor).collect();
    assert!(survivors.iter().all(|text| text.starts_with("synced")));
    assert!(survivors.contains(&"synced".into()) && survivors.contains(&"synced cached".into()));
}

#[test]
fn a_killed_process_flushes_nothing() {
    let mut sim = hosts(1);
    sim.spawn(SERVER, "main", || {
        let mut file = std::io::BufWriter::new(File::create("file").unwrap());
        file.write_all(b"buffered").unwrap();
        crate::process::exit(3);
    });
    assert!(matches!(sim.run(1000), Some(Observation::Exited { host: SERVER, code: 3 })));
    assert_eq!(run(&mut sim, SERVER, || fs::read("file").unwrap()), b"");
}

#[test]
fn drift_changes_the_rate_of_a_clock_without_a_jump() {
    let mut sim = hosts(1);
    let lead_us = |sim: &Simulation| {
        sim.on(SERVER, sys::boottime_us) as i64 - sim.on(CLIENT, sys::boottime_us) as i64
    };
    sim.set_drift(SERVER, 10_000);
    sim.run(1_000_000);
    sim.set_drift(SERVER, -20_000);
    assert_eq!(lead_us(&sim), 10_000);
    sim.run(2_000_000);
    assert_eq!(lead_us(&sim), -10_000);
}

#[test]
fn each_clock_reacts_to_its_own_faults() {
    let mut sim = hosts(1);
    let clocks = || (sys::monotonic_us(), sys::boottime_us(), SystemTime::now());
    sim.spawn(SERVER, "main", || {});
    let before = sim.on(SERVER, clocks);
    sim.suspend(SERVER);
    sim.run(5_000_000);
    sim.resume(SERVER);
    sim.step_clock(SERVER, -4_000_000);
    let after = sim.on(SERVER, clocks);
    assert_eq!((after.0 - before.0, after.1 - before.1), (0, 5_000_000));
    assert_eq!(after.2.duration_since(before.2).unwrap(), SECOND);
}
