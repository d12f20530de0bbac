//! Carrying keys to other servers, for MIGRATE.
//!
//! Each server that is sent something has a thread here with one connection, and both stay for some seconds
//! in case there is more to come. So a server that does not answer holds up nobody but those who want to
//! send it something, and what it is sent arrives in order.

use super::worker::Shared;
use net::{Client, Stream};
use node::{Answer, Broken, Delivery, Parcel};
use os::mpsc::{Receiver, Sender, channel};
use os::time::Duration;
use replication::commit::Dependency;
use resp::{Value, encode_command};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, PoisonError};

/// Time that a connection is kept without use. Source: redis 7.0 `cluster.c`, MIGRATE_SOCKET_CACHE_TTL.
const IDLE: Duration = Duration::from_secs(10);
/// Bytes that are sent at one go, if there are so many.
const PIECE: usize = 64 * 1024;
/// No answer is longer than this.
const ANSWER_MAX: usize = 1 << 20;

/// Who wants to know what has become of a parcel.
pub type Back = Box<dyn FnOnce(Delivery) + Send>;

/// The value of `bind-source-addr`.
pub fn source_address(shared: &Shared) -> std::io::Result<Option<std::net::IpAddr>> {
    let config = &shared.node.base.settings().config;
    let parse = |text| String::from_utf8_lossy(text).parse().map_err(std::io::Error::other);
    config.bind_source_addr.non_empty().map(parse).transpose()
}

/// Connects to another server, with TLS if `tls-cluster` is set.
pub fn connect(
    shared: &Shared,
    host: &str,
    port: u16,
    timeout: Duration,
) -> Result<Client, Broken> {
    let addrs = os::net::resolve(host, port).map_err(|_| Broken::Connect)?;
    let source = source_address(shared).map_err(|_| Broken::Connect)?;
    let mut stream =
        Stream::connect_from(source, addrs, timeout).map_err(|error| match error.kind() {
            ErrorKind::TimedOut => Broken::Connect,
            // Redis notices a refusal when it writes.
            _ => Broken::Write,
        })?;
    if shared.node.base.settings().config.tls_cluster {
        shared
            .tls
            .connect(host)
            .and_then(|channel| stream.start_tls(channel))
            .map_err(|_| Broken::Connect)?;
    }
    Ok(Client::new(stream, ANSWER_MAX))
}

struct Errand {
    parcel: Parcel,
    back: Option<Back>,
}

impl Errand {
    fn done(mut self, delivery: Delivery) {
        if let Some(back) = self.back.take() {
            back(delivery);
        }
    }
}

impl Drop for Errand {
    /// Whatever becomes of the thread, nobody waits for ever.
    fn drop(&mut self) {
        if let Some(back) = self.back.take() {
            back(lost(Broken::Connect));
        }
    }
}

fn lost(broken: Broken) -> Delivery {
    Delivery { answers: Vec::new(), broken: Some(broken) }
}

type Target = (String, u16);

/// The ways to the threads.
#[derive(Default)]
pub struct MigrateClients {
    queues: Mutex<BTreeMap<Target, Sender<Errand>>>,
}

impl MigrateClients {
    /// Sends a parcel; `back` is told what has become of it, on another thread.
    pub fn send(shared: &Arc<Shared>, parcel: Parcel, back: Back) {
        let target = (parcel.host.clone(), parcel.port);
        let errand = Errand { parcel, back: Some(back) };
        let mut queues =
            shared.migrate_clients.queues.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = queues.get(&target) {
            // A thread ends only after it has left the table.
            let _ = queue.send(errand);
            return;
        }
        let (queue, errands) = channel();
        let _ = queue.send(errand);
        let client =
            MigrateClient { shared: Arc::clone(shared), target: target.clone(), connection: None };
        let spawned =
            os::thread::Builder::new().name("migrate".into()).spawn(move || client.run(&errands));
        // Without a thread the errand is dropped, and answered by that.
        if spawned.is_ok() {
            queues.insert(target, queue);
        }
    }
}

/// One thread.
struct MigrateClient {
    shared: Arc<Shared>,
    target: Target,
    connection: Option<Connection>,
}

impl MigrateClient {
    fn run(mut self, errands: &Receiver<Errand>) {
        loop {
            let errand = match errands.recv_timeout(IDLE) {
                Ok(errand) => errand,
                Err(_) => {
                    let queues = &self.shared.migrate_clients.queues;
                    let mut queues = queues.lock().unwrap_or_else(PoisonError::into_inner);
                    match errands.try_recv() {
                        // It came at the last moment.
                        Ok(errand) => errand,
                        Err(_) => {
                            queues.remove(&self.target);
                            return;
                        }
                    }
                }
            };
            let delivery = self.carry(&errand.parcel);
            errand.done(delivery);
        }
    }

    /// Tries a second time if the connection ended before anything was answered: the other side may
    /// have closed one that was kept.
    /// False if the parcel's values are not committed within its timeout.
    fn await_commit(&self, parcel: &Parcel) -> bool {
        let node = &self.shared.node;
        let mut needs = Dependency { copies: parcel.copies, ..Dependency::default() };
        let began = node.base.now().mono();
        while !node.ha().may_send(&mut needs) {
            if node.ha.in_sync().discards(needs.copies)
                || node.base.now().mono().since(began) >= parcel.timeout_ms
            {
                return false;
            }
            os::thread::sleep(Duration::from_millis(1));
        }
        true
    }

    fn carry(&mut self, parcel: &Parcel) -> Delivery {
        if !self.await_commit(parcel) {
            return lost(Broken::Write);
        }
        for last_try in [false, true] {
            let connection = match &mut self.connection {
                Some(connection) => connection,
                none => match Connection::open(&self.shared, parcel) {
                    Ok(connection) => none.insert(connection),
                    Err(broken) => return lost(broken),
                },
            };
            let mut answers = Vec::new();
            let Err(failure) = connection.exchange(parcel, &mut answers) else {
                return Delivery { answers, broken: None };
            };
            self.connection = None;
            if last_try || failure.timed_out || !answers.is_empty() {
                return Delivery { answers, broken: Some(failure.broken) };
            }
        }
        lost(Broken::Connect)
    }
}

struct Failure {
    broken: Broken,
    timed_out: bool,
}

fn failed(broken: Broken) -> impl Fn(std::io::Error) -> Failure {
    move |error| Failure { broken, timed_out: error.kind() == ErrorKind::TimedOut }
}

/// A cached connection to the target of MIGRATE.
struct Connection {
    shared: Arc<Shared>,
    client: Client,
    /// The database that is selected there, if that is known.
    db: Option<i64>,
}

impl Connection {
    fn open(shared: &Arc<Shared>, parcel: &Parcel) -> Result<Connection, Broken> {
        let client =
            connect(shared, &parcel.host, parcel.port, Duration::from_millis(parcel.timeout_ms))?;
        shared.node.blocking.migrations.connection_opened();
        Ok(Connection { shared: Arc::clone(shared), client, db: None })
    }

    /// Sends the commands and puts the answers to them into `answers`.
    fn exchange(&mut self, parcel: &Parcel, answers: &mut Vec<Answer>) -> Result<(), Failure> {
        self.client.set_timeout(Duration::from_millis(parcel.timeout_ms));
        let (mut piece, mut before) = (Vec::new(), 0);
        if let Some(auth) = &parcel.auth {
            piece.extend_from_slice(auth);
            before += 1;
        }
        if self.db != Some(parcel.db) {
            encode_command(&mut piece, &[b"SELECT", parcel.db.to_string().as_bytes()]);
            before += 1;
        }
        self.db = None;
        for command in &parcel.commands {
            if piece.len() + command.len() > PIECE {
                self.client.send_raw(&piece).map_err(failed(Broken::Write))?;
                piece.clear();
            }
            if command.len() > PIECE {
                self.client.send_raw(command).map_err(failed(Broken::Write))?;
            } else {
                piece.extend_from_slice(command);
            }
        }
        self.client.send_raw(&piece).map_err(failed(Broken::Write))?;
        // Without the right user or database, nothing that follows counts as done.
        let mut refusal = None;
        for _ in 0..before {
            if let Value::Error(text) = self.client.receive().map_err(failed(Broken::Read))? {
                refusal.get_or_insert(text);
            }
        }
        for _ in &parcel.commands {
            let answer = self.client.receive().map_err(failed(Broken::Read))?;
            answers.push(match (&refusal, answer) {
                (Some(text), _) => Answer::Refused(text.clone()),
                (None, Value::Error(text)) => Answer::Refused(text),
                (None, _) => Answer::Taken,
            });
        }
        if answers.iter().all(|answer| *answer == Answer::Taken) {
            self.db = Some(parcel.db);
        }
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.node.blocking.migrations.connection_closed();
    }
}
