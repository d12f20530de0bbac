//! What a file costs on this machine, whoever writes it.
//!
//! A bare server has no keys, no log and no checksums, and copies nothing. It counts the bytes of requests, computes for a
//! while, has as many bytes written, and answers. What it loses by its file is the doing of kernel and disk: a real server that
//! is as fast without a file has that to pay, and its own work on top. It proves nothing of ways that it does not try, and little
//! at pipeline 1, where the order of wake-ups counts for more than the disk.

mod disk;

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::thread::{self, Thread};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};

use self::disk::Disk;
pub use self::disk::Way;
use super::load::{Kind, Load, Requests};

const WAKER: Token = Token(usize::MAX);
/// Connections that are answered before a worker reads again, so that the next sync can begin meanwhile.
const ANSWERED_AT_ONCE: usize = 8;
/// How long a group of writers is waited for.
const GROUP_WAIT: Duration = Duration::from_millis(1);
/// Pause of the file's thread where no reply waits for it.
const COLLECT: Duration = Duration::from_millis(10);
/// Runs in which [`Bare::as_fast_as`] comes closer.
const TRIES: usize = 8;

/// SETs of random keys, with values of 64 bytes.
#[derive(Clone, Copy)]
pub struct SetLoad {
    /// Connections.
    pub clients: usize,
    /// Requests that each sends before it waits.
    pub pipeline: usize,
    /// Requests in all.
    pub requests: u64,
}

/// A bare server.
#[derive(Clone, Copy)]
pub struct Bare {
    /// Threads that serve.
    pub workers: usize,
    /// Turns of a loop for each request.
    pub work: u64,
}

impl Bare {
    /// One with a worker for each core that, without a file, is about as fast as the server whose rate `rate_of` measures.
    pub fn as_fast_as(rate_of: impl Fn(SetLoad) -> Result<f64>, load: SetLoad) -> Result<Bare> {
        let mut bare = Bare { workers: thread::available_parallelism()?.get(), work: 500 };
        for _ in 0..TRIES {
            bare.work = (bare.work as f64 * bare.rate(None, load)? / rate_of(load)?).ceil() as u64;
        }
        Ok(bare)
    }

    /// Requests that it answers in a second, with a new file that is written in this way.
    pub fn rate(self, way: Option<Way>, load: SetLoad) -> Result<f64> {
        let mut source = Requests::new(Kind::Set, 1_000_000, 64);
        let mut request = Vec::new();
        source.make(&mut request);
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        let run = Run {
            bare: self,
            load,
            request_bytes: request.len(),
            disk: way.map(Disk::new).transpose()?,
            logged: AtomicU64::new(0),
            arrived: AtomicUsize::new(0),
            open_to: AtomicU64::new(0),
            ended: AtomicBool::new(false),
        };
        thread::scope(|scope| {
            let server = scope.spawn(|| run.serve(listener));
            let SetLoad { clients, pipeline, requests } = load;
            let make = &mut |out: &mut Vec<u8>| source.make(out);
            let outcome = Load { port, clients, pipeline, requests, make }.run();
            run.ended.store(true, SeqCst);
            joined(server).context("the bare server")?;
            Ok(requests as f64 / outcome?.seconds)
        })
    }
}

/// What the threads of a bare server share.
struct Run {
    bare: Bare,
    load: SetLoad,
    /// All requests have this length.
    request_bytes: usize,
    disk: Option<Disk>,
    /// Bytes that were read.
    logged: AtomicU64,
    /// Connections that have come to the gate since the last sync began.
    arrived: AtomicUsize,
    /// Bytes that the file's thread is through with.
    open_to: AtomicU64,
    ended: AtomicBool,
}

/// The way to a worker whose replies wait.
struct Door {
    waker: Waker,
    waits: AtomicBool,
}

/// Replies that wait until the file has so many bytes.
struct Due {
    conn: usize,
    replies: usize,
    position: u64,
}

impl Run {
    fn serve(&self, listener: TcpListener) -> Result<()> {
        let (mut workers, mut doors) = (Vec::new(), Vec::new());
        for _ in 0..self.bare.workers {
            let poll = Poll::new()?;
            doors.push(Door { waker: Waker::new(poll.registry(), WAKER)?, waits: false.into() });
            workers.push((poll, Vec::new()));
        }
        for (number, stream) in listener.incoming().take(self.load.clients).enumerate() {
            let (stream, (poll, conns)) = (stream?, &mut workers[number % self.bare.workers]);
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            let mut stream = TcpStream::from_std(stream);
            poll.registry().register(&mut stream, Token(conns.len()), Interest::READABLE)?;
            conns.push(stream);
        }
        thread::scope(|scope| {
            let mut threads = vec![scope.spawn(|| self.keep_file(&doors))];
            let file = threads[0].thread().clone();
            for ((poll, conns), door) in workers.into_iter().zip(&doors) {
                let file = file.clone();
                threads.push(scope.spawn(move || self.work(poll, &conns, door, &file)));
            }
            if let Some(disk) = &self.disk {
                threads.push(scope.spawn(|| disk.keep_room_ahead(&self.ended)));
            }
            threads.into_iter().try_for_each(joined)
        })
    }

    /// A worker's loop.
    fn work(&self, mut poll: Poll, conns: &[TcpStream], door: &Door, file: &Thread) -> Result<()> {
        let (mut events, mut buffer) = (Events::with_capacity(1024), vec![0; 64 << 10]);
        let (mut begun, mut gate) = (vec![0; conns.len()], VecDeque::<Due>::new());
        let ok = b"+OK\r\n".repeat(self.load.pipeline);
        let answer = |due: &Due| (&conns[due.conn]).write_all(&ok[..5 * due.replies]);
        let way = self.disk.as_ref().map(Disk::way);
        let may_go = |due: &Due| due.position <= self.open_to.load(SeqCst);
        while !self.ended.load(SeqCst) {
            door.waits.store(!gate.is_empty(), SeqCst);
            let has_work = gate.front().is_some_and(may_go);
            poll.poll(&mut events, Some(if has_work { Duration::ZERO } else { COLLECT }))?;
            let mut bytes = 0;
            for conn in events.iter().filter(|event| event.token() != WAKER) {
                let conn = conn.token().0;
                let read = match (&conns[conn]).read(&mut buffer) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                    Ok(0) => continue,
                    read => read?,
                };
                let replies = (begun[conn] + read) / self.request_bytes;
                begun[conn] = (begun[conn] + read) % self.request_bytes;
                compute(replies as u64 * self.bare.work);
                bytes += read;
                let position = way.map_or(0, |way| self.log(read, way, file));
                let due = Due { conn, replies, position };
                match way {
                    None | Some(Way::Behind) => answer(&due)?,
                    Some(_) => gate.push_back(due),
                }
            }
            if let Some(disk) = self.disk.as_ref().filter(|disk| disk.way() == Way::Cached) {
                disk.append(bytes)?;
                gate.drain(..).try_for_each(|due| answer(&due))?;
            }
            let leaving = gate.iter().take(ANSWERED_AT_ONCE).take_while(|due| may_go(due)).count();
            gate.drain(..leaving).try_for_each(|due| answer(&due))?;
        }
        Ok(())
    }

    /// Counts bytes that a connection has sent; returns the position behind them.
    fn log(&self, bytes: usize, way: Way, file: &Thread) -> u64 {
        let position = self.logged.fetch_add(bytes as u64, SeqCst) + bytes as u64;
        if way.is_always() && self.arrived.fetch_add(1, SeqCst) + 1 == self.group() {
            file.unpark();
        }
        position
    }

    /// Half of the clients share a sync, so that the others can be served during it. Three or seven tenths did no better.
    fn group(&self) -> usize {
        self.load.clients / 2
    }

    /// The loop of the file's thread.
    fn keep_file(&self, doors: &[Door]) -> Result<()> {
        let Some(disk) = &self.disk else { return Ok(()) };
        let mut pen = disk.pen();
        while !self.ended.load(SeqCst) {
            if !disk.way().is_always() {
                thread::sleep(COLLECT);
            } else if self.arrived.load(SeqCst) < self.group() {
                thread::park_timeout(GROUP_WAIT);
            }
            self.arrived.store(0, SeqCst);
            // The wake-up of a group that was whole before the last sync had ended.
            thread::park_timeout(Duration::ZERO);
            let logged = self.logged.load(SeqCst);
            pen.follow(logged)?;
            self.open_to.store(logged, SeqCst);
            for door in doors.iter().filter(|door| door.waits.swap(false, SeqCst)) {
                door.waker.wake()?;
            }
        }
        Ok(())
    }
}

/// Keeps a core busy. Turns are counted and not time, which would pass also while another thread has the core.
fn compute(turns: u64) {
    (0..turns).fold(1u64, |number, _| std::hint::black_box(number.wrapping_mul(3)));
}

fn joined(thread: thread::ScopedJoinHandle<'_, Result<()>>) -> Result<()> {
    thread.join().map_err(|_| anyhow!("a panic"))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_answers_all_requests() {
        let load = SetLoad { clients: 4, pipeline: 16, requests: 3000 };
        for way in [None].into_iter().chain(Way::ALL.map(|(way, _)| Some(way))) {
            assert!(Bare { workers: 2, work: 1 }.rate(way, load).unwrap() > 0.0, "{way:?}");
        }
    }
}
