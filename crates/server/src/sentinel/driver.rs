//! The driver's loop: brings the machine what has happened, carries out what it wants done.
//!
//! It never waits for anything but events: names, the disk and scripts have helpers, which leave
//! their news in a channel and wake it. Outputs are carried out one by one in the machine's order;
//! what a step brings about at once (a connection refused on the spot) is kept as an event of its
//! own, so that the machine is never called from within its own outputs.

use super::machine::SharedMachine;
use super::names::Names;
use super::scripts::Scripts;
use os::mio::{Events, Poll, Token, Waker};
use os::mpsc::{Receiver, Sender};
use runtime::links::{self, Links, Seen, conn_of};
use runtime::state_file::Writer;
use sentinel::{CloseReason, ConnId, ConnectError, Input, LogLevel, Output, PersistToken};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Token of the waker; connections have their numbers, which begin with 1.
pub const WAKE: Token = Token(0);
/// Bytes that one read takes.
const READ_BYTES: usize = 64 * 1024;
/// Reads of one connection before the others get their turn.
const READS_PER_TURN: usize = 16;

/// What a helper has brought about.
pub enum News {
    /// A text is in the file, or could not be written.
    Written(PersistToken, Result<(), String>),
    /// The votes are in their file, or are not.
    VotesSaved(bool),
    /// The address of a name, if it has one.
    Resolved(String, Option<IpAddr>),
    /// A child process may have ended.
    ChildEnded,
    /// The sentinel shuts down, and waits until the machine's last outputs are carried out.
    ShutDown(Sender<()>),
}

/// How other threads reach the driver.
#[derive(Clone)]
pub struct Inbox(pub Sender<News>, pub Arc<Waker>);

impl Inbox {
    pub fn send(&self, news: News) {
        // Both fail only after the driver has ended.
        _ = (self.0.send(news), self.1.wake());
    }
}

/// What an output has brought about at once.
enum Happened {
    Refused(ConnId, links::ConnectError),
    Look(ConnId),
    ScriptStarted(sentinel::ScriptId, Option<i64>),
}

/// The driver.
pub struct Driver {
    machine: Arc<SharedMachine>,
    poll: Poll,
    disk: Arc<Writer<PersistToken>>,
    /// To the thread that writes the votes.
    votes: Sender<String>,
    news: Receiver<News>,
    inbox: Inbox,
    source: Option<IpAddr>,
    links: Links,
    names: Names,
    scripts: Scripts,
    happened: VecDeque<Happened>,
    buffer: Vec<u8>,
}

impl Driver {
    /// A driver with its own poll, which `inbox` wakes.
    pub fn new(
        machine: Arc<SharedMachine>,
        poll: Poll,
        (disk, votes): (Arc<Writer<PersistToken>>, Sender<String>),
        (inbox, news): (Inbox, Receiver<News>),
        source: Option<IpAddr>,
        links: Links,
    ) -> Driver {
        Driver {
            machine,
            poll,
            disk,
            votes,
            news,
            inbox,
            source,
            links,
            names: Names::default(),
            scripts: Scripts::default(),
            happened: VecDeque::new(),
            buffer: vec![0; READ_BYTES],
        }
    }

    /// Runs until the instance ends.
    pub fn run(mut self) {
        let mut events = Events::with_capacity(256);
        while !runtime::has_ended() {
            self.carry_out();
            // Turns that were cut short go on without waiting.
            let wait = if self.happened.is_empty() { self.time_left() } else { Duration::ZERO };
            if let Err(error) = self.poll.poll(&mut events, Some(wait))
                && error.kind() != ErrorKind::Interrupted
            {
                panic!("epoll_wait failed: {error}");
            }
            for _ in 0..self.happened.len() {
                self.take_happened();
            }
            for event in &events {
                if event.token() == WAKE {
                    continue;
                }
                let conn = ConnId(conn_of(event.token()));
                if event.is_writable() {
                    self.links.flush(conn.0);
                }
                self.look(conn);
            }
            while let Ok(news) = self.news.try_recv() {
                self.take_news(news);
            }
            self.carry_out();
            self.machine.timeout();
        }
    }

    fn time_left(&self) -> Duration {
        let until = self.machine.next_timeout();
        Duration::from_millis(until.since(self.machine.now().mono))
    }

    fn input(&mut self, input: Input<'_>) {
        self.machine.input(input);
        self.carry_out();
    }

    // ---- what happens --------------------------------------------------------------------

    fn take_happened(&mut self) {
        match self.happened.pop_front() {
            None => {}
            Some(Happened::Refused(conn, error)) => self.input(connect_failed(conn, error)),
            Some(Happened::Look(conn)) => self.look(conn),
            Some(Happened::ScriptStarted(id, Some(pid))) => {
                self.input(Input::ScriptStarted { id, pid })
            }
            Some(Happened::ScriptStarted(id, None)) => self.input(Input::ScriptNotStarted { id }),
        }
    }

    fn look(&mut self, conn: ConnId) {
        let mut buffer = std::mem::take(&mut self.buffer);
        let mut turns = READS_PER_TURN;
        while self.links.has(conn.0) {
            if turns == 0 {
                self.happened.push_back(Happened::Look(conn));
                break;
            }
            turns -= 1;
            match self.links.look(self.poll.registry(), conn.0, &mut buffer) {
                Seen::Nothing => break,
                Seen::Connected(local) => self.input(Input::Connected { conn, local }),
                Seen::Failed(error) => self.input(connect_failed(conn, error)),
                Seen::Bytes(n) => self.input(Input::Received { conn, bytes: &buffer[..n] }),
                Seen::Closed(how) => self.input(closed(conn, how)),
            }
        }
        self.buffer = buffer;
    }

    fn take_news(&mut self, news: News) {
        match news {
            News::Written(token, Ok(())) => self.input(Input::Persisted { token }),
            News::Written(token, Err(error)) => {
                self.input(Input::PersistFailed { token, error: &error })
            }
            News::VotesSaved(is_ok) => self.input(Input::VotesSaved { is_ok }),
            News::Resolved(host, addr) => {
                self.names.done(&host, &self.inbox);
                self.input(Input::Resolved { host: &host, addr });
            }
            News::ShutDown(done) => {
                self.machine.with_machine(sentinel::Sentinel::say_goodbye);
                self.carry_out();
                // Its wait has a limit.
                let _ = done.send(());
            }
            News::ChildEnded => {
                for (id, exit) in self.scripts.ended() {
                    self.input(Input::ScriptExited { id, exit });
                }
            }
        }
    }

    // ---- what is to be done --------------------------------------------------------------

    fn carry_out(&mut self) {
        while let Some(output) = self.machine.next_output() {
            self.act(output);
        }
    }

    fn act(&mut self, output: Output) {
        match output {
            Output::Connect { conn, addr, .. } => {
                if let Err(error) =
                    self.links.connect(self.poll.registry(), conn.0, addr, self.source)
                {
                    self.happened.push_back(Happened::Refused(conn, error));
                }
            }
            Output::Send { conn, bytes } => {
                if self.links.send(conn.0, &bytes) {
                    self.happened.push_back(Happened::Look(conn));
                }
            }
            Output::Close { conn } => {
                self.links.close(self.poll.registry(), conn.0);
                self.happened.retain(|h| !matches!(h, Happened::Refused(c, _) if *c == conn));
            }
            Output::Persist { token, text } => {
                self.disk.write(token, self.machine.with_rest(text));
            }
            // The thread lives as long as the process.
            Output::SaveVotes { text } => _ = self.votes.send(text),
            Output::Publish { channel, payload, views } => {
                self.machine.publish(&channel, &payload, &views);
            }
            Output::Log { level, routine, line } => {
                crate::log::routine(log_level(level), routine, &line)
            }
            Output::RunScript { id, argv } => {
                let pid = self.scripts.start(id, &argv);
                self.happened.push_back(Happened::ScriptStarted(id, pid));
            }
            Output::KillScript { id } => self.scripts.kill(id),
            Output::Resolve { host } => self.names.resolve(host, &self.inbox),
            Output::Exit { status } => runtime::end_and_park(status as u8),
        }
    }
}

fn connect_failed(conn: ConnId, error: links::ConnectError) -> Input<'static> {
    let error = match error {
        links::ConnectError::Refused => ConnectError::Refused,
        links::ConnectError::TimedOut => ConnectError::TimedOut,
        links::ConnectError::Unreachable => ConnectError::Unreachable,
    };
    Input::ConnectFailed { conn, error }
}

fn closed(conn: ConnId, how: links::CloseReason) -> Input<'static> {
    let how = match how {
        links::CloseReason::Fin => CloseReason::Fin,
        links::CloseReason::Reset => CloseReason::Reset,
        links::CloseReason::Error => CloseReason::Error,
    };
    Input::Closed { conn, how }
}

fn log_level(level: LogLevel) -> u8 {
    match level {
        LogLevel::Debug => crate::log::DEBUG,
        LogLevel::Verbose => crate::log::VERBOSE,
        LogLevel::Notice => crate::log::NOTICE,
        LogLevel::Warning => crate::log::WARNING,
    }
}
