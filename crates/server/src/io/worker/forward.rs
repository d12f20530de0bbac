//! The clients of a master that has handed its role over: their held commands are forwarded to the
//! new master, its replies back, and then, if a sentinel has led, they go.
//!
//! A client that lost its connection with a command under way would have to report an error, as
//! nobody can know whether the command was run. These were not run: so they are, where the master is
//! now. One short-lived thread per worker and round does it, over one connection, with the login (and
//! the TLS) of replication. A command that would block gets what is there, and is not waited for. Who
//! cannot be answered just loses the connection, as at every failover.

use super::{EventLoop, Shared};
use crate::io::conn::{Conn, Flush};
use net::{Client, Stream};
use node::connection::{BlockedOn, State};
use node::{ClientKind, Forwarded, Message, Next, Node};
use os::time::{Duration, Instant};
use replication::Position;
use resp::Protocol;
use std::sync::Arc;

/// How long the new master may take to be reached, and then for each command.
const CONNECT: Duration = Duration::from_millis(500);
const ANSWER: Duration = Duration::from_millis(1500);
/// How long forwarded writes may take to come back by replication, and how often that is looked at.
const COME_BACK: Duration = Duration::from_millis(100);
const LOOK: Duration = Duration::from_micros(100);
/// Clients that wait for that together, and so for each other. Nobody does with a script.
const TOGETHER: usize = 16;
/// Errors that speak of us or of that node, not of the client's command.
const REFUSALS: [&[u8]; 5] = [b"-NOPERM", b"-NOAUTH", b"-READONLY", b"-LOADING", b"-MASTERDOWN"];

/// The commands of one client.
struct Job {
    client: u64,
    db: usize,
    protocol: Protocol,
    forwarded: Forwarded,
}

impl EventLoop {
    /// Carries held commands to the new master; with `leaving` their clients go afterwards.
    pub(super) fn forward_held(&mut self, leaving: bool) {
        let node = self.node();
        let Some((host, port)) = target(&node) else { return };
        self.answer_held();
        let mut jobs = Vec::new();
        for (_, conn) in self.conns.iter_mut().filter(|(_, conn)| !is_router(conn)) {
            let session = &mut conn.session;
            let Some((reason, args)) = session.take_held() else { continue };
            let Some(forwarded) = node.take_to_forward(session, &args) else {
                session.defer(Next::Hold(reason), args);
                continue;
            };
            conn.leaving = leaving;
            let (client, db, protocol) = (session.id(), session.db, session.protocol);
            jobs.push(Job { client, db, protocol, forwarded });
        }
        if jobs.is_empty() {
            return;
        }
        jobs.sort_by_key(|job| job.forwarded.has_script);
        let worker = self.worker.index;
        let clients = jobs.iter().map(|job| self.by_client[&job.client]).collect();
        let spawned = os::thread::Builder::new().name("forward".into()).spawn({
            let shared = Arc::clone(&self.shared);
            move || carry(&shared, worker, &host, port, &jobs)
        });
        if let Err(error) = spawned {
            crate::log::write(crate::log::WARNING, &format!("starting a thread: {error}"));
            self.end(clients);
        }
    }

    /// Behind a FAILOVER that no sentinel has led: carries what held clients have under way, to the end of their pipelines and
    /// transactions. What cannot be forwarded is answered here, as by any replica.
    pub(super) fn carry_on(&mut self) {
        let (node, now) = (&self.shared.node, self.worker.now);
        if !self.is_carrying || node.ha.paused(now.unix(), true) {
            return;
        }
        let carries = node.ha.role().ask(|role| role.forwards_held(now.mono()));
        if carries {
            self.redirect_held();
            self.forward_held(false);
        }
        self.is_carrying = false;
        let mut done = Vec::new();
        for (at, conn) in self.conns.iter_mut().filter(|(_, conn)| conn.session.is_forwarded) {
            let has_more =
                conn.is_waiting() || conn.session.multi.is_some() || !conn.input.is_empty();
            if carries && has_more && !conn.session.is_held() {
                self.is_carrying = true;
            } else {
                conn.session.is_forwarded = false;
                done.push(at);
            }
        }
        done.into_iter().for_each(|at| self.retry(at));
    }

    /// A client that follows redirections gets one, even if this worker has seen the pause end before its `Resume` message.
    fn redirect_held(&mut self) {
        let follows = |conn: &Conn| {
            conn.session.info.capa_redirect.load(std::sync::atomic::Ordering::Relaxed)
        };
        let held = self.conns.iter().filter(|(_, conn)| conn.session.is_held() && follows(conn));
        let held: Vec<usize> = held.map(|(at, _)| at).collect();
        held.into_iter().for_each(|at| self.retry(at));
    }

    /// Held commands inside MULTI that need no master.
    fn answer_held(&mut self) {
        let node = self.node();
        let held =
            self.conns.iter().filter(|(_, c)| c.session.is_held() && c.session.multi.is_some());
        let held: Vec<usize> = held.map(|(at, _)| at).collect();
        for at in held {
            while let Some(conn) = self.conns.get_mut(at)
                && let Some((reason, args)) = conn.session.take_held()
            {
                let Some(reply) = node.answer_held(&mut conn.session, &args) else {
                    conn.session.defer(Next::Hold(reason), args);
                    break;
                };
                if conn.send(&reply) == Flush::Broken {
                    self.close(at);
                    break;
                }
                self.go_on(at);
            }
        }
    }

    /// All clients go with their next reply; those that listen or block, at once.
    pub(super) fn clients_leave(&mut self) {
        self.forward_held(true);
        let mut victims = Vec::new();
        for (at, conn) in &mut self.conns {
            if !is_client(conn) {
                continue;
            }
            conn.leaving = true;
            let blocks = !matches!(conn.session.blocked_on(), None | Some(BlockedOn::Forward));
            if blocks || conn.session.subscriptions() > 0 || conn.session.is_monitor {
                victims.push(at);
            }
        }
        self.end(victims);
    }

    /// All clients go that are still here, and have been told to.
    pub(super) fn cut_clients(&mut self) {
        self.forward_held(true);
        let mut victims = Vec::new();
        for (at, conn) in &mut self.conns {
            // Who waits for a reply from the new master goes when it has it.
            if is_client(conn)
                && conn.leaving
                && !matches!(conn.session.blocked_on(), Some(BlockedOn::Forward))
            {
                victims.push(at);
            }
        }
        self.end(victims);
    }

    /// Closes connections, after their output if they have any.
    fn end(&mut self, victims: Vec<usize>) {
        for at in victims {
            let conn = &mut self.conns[at];
            conn.closing = true;
            let is_lent = matches!(conn.session.state(), State::Lent);
            if conn.session.blocked_on().is_some() || (conn.pending_output() == 0 && !is_lent) {
                self.close(at);
            }
        }
    }
}

/// A router's held commands are refused when they are retried, and it leaves by itself.
fn is_router(conn: &Conn) -> bool {
    conn.session.info.is_router.load(std::sync::atomic::Ordering::Relaxed)
}

/// An ordinary client or a listener; no sentinel or router, and not who waits for this process to end.
fn is_client(conn: &Conn) -> bool {
    let info = &conn.session.info;
    matches!(info.kind(), ClientKind::Normal | ClientKind::Pubsub)
        && !info.is_sentinel()
        && !is_router(conn)
        && !matches!(conn.session.blocked_on(), Some(BlockedOn::Shutdown))
}

/// Where the master is now.
fn target(node: &Node) -> Option<(String, u16)> {
    node.ha.repl().link().master().filter(|_| node.ha.is_replica())
}

/// Runs the commands at the new master. Whoever cannot be answered is closed.
fn carry(shared: &Shared, worker: usize, host: &str, port: u16, jobs: &[Job]) {
    let mailbox = shared.node.base.mailbox(worker);
    let confirm = |mut far: Far| far.confirm_role(&shared.node).map(|()| far);
    let mut far = Far::connect(shared, host, port).and_then(confirm);
    let alike = jobs.chunk_by(|_, next| !next.forwarded.has_script);
    for jobs in alike.flat_map(|jobs| jobs.chunks(TOGETHER)) {
        let mut answers = Vec::new();
        for job in jobs {
            let answer = far.as_mut().map_or(Ok(None), |far| far.run(job));
            answers.push(answer.unwrap_or_else(|error| {
                far = Err(error);
                None
            }));
        }
        far = far.and_then(confirm);
        if far.is_err() && shared.node.ha.in_sync().is_on() {
            answers.fill(None);
        }
        far = far.and_then(|mut far| far.wait_for_stream(&shared.node).map(|()| far));
        for (job, answer) in jobs.iter().zip(answers) {
            let (client, ticket, position) = (job.client, job.forwarded.ticket, Position::START);
            mailbox.send(match answer {
                Some(bytes) => Message::Unblock { client, ticket, bytes, position, refused: false },
                None => Message::Close { client, flush: false },
            });
        }
    }
}

/// The connection to the new master.
struct Far {
    client: Client,
    db: usize,
    protocol: Protocol,
    /// What is left of [`COME_BACK`].
    patience: Duration,
}

impl Far {
    fn connect(shared: &Shared, host: &str, port: u16) -> std::io::Result<Far> {
        let config = &shared.node.base.shared_settings().config;
        let source = crate::io::migrate::source_address(shared)?;
        let mut stream = Stream::connect_from(source, os::net::resolve(host, port)?, CONNECT)?;
        if config.tls_replication {
            stream.start_tls(shared.tls.connect(host)?)?;
        }
        stream.set_timeout(ANSWER);
        let mut client = Client::new(stream, usize::MAX);
        if let Some(words) = config.login() {
            crate::io::peers::log_in(&shared.node, &mut client, &words)?;
        }
        Ok(Far { client, db: 0, protocol: Protocol::Resp2, patience: COME_BACK })
    }

    /// A new master may restart as a replica with old data, which answers reads. So in sync mode an answer counts only if
    /// its node was a master both before and after it. HELLO tells that to any user.
    fn confirm_role(&mut self, node: &Node) -> std::io::Result<()> {
        const MASTER: &[u8] = b"$4\r\nrole\r\n$6\r\nmaster\r\n";
        if !node.ha.in_sync().is_on() {
            return Ok(());
        }
        self.client.send_raw(b"*1\r\n$5\r\nHELLO\r\n")?;
        let is_master = self.client.receive_raw()?.windows(MASTER.len()).any(|part| part == MASTER);
        if is_master { Ok(()) } else { Err(std::io::Error::other("it is no master")) }
    }

    /// Until what was forwarded is back here, where its clients read next; at once if the new master does not tell its offset.
    fn wait_for_stream(&mut self, node: &Node) -> std::io::Result<()> {
        let role = self.client.call(&["ROLE"])?;
        let offset = role.as_array().and_then(|role| role.get(1)?.as_i64()).unwrap_or(0);
        let begun = Instant::now();
        while (node.log.offset() as i64) < offset && begun.elapsed() < self.patience {
            os::thread::sleep(LOOK);
        }
        self.patience = self.patience.saturating_sub(begun.elapsed());
        Ok(())
    }

    /// The client's answer; none if its commands have not been run, or would have to wait.
    fn run(&mut self, job: &Job) -> std::io::Result<Option<Vec<u8>>> {
        if job.protocol != self.protocol {
            let version: &[u8] = if job.protocol == Protocol::Resp3 { b"3" } else { b"2" };
            self.client.call_ok(&[&b"HELLO"[..], version])?;
            self.protocol = job.protocol;
        }
        if job.db != self.db {
            self.client.call_ok(&["SELECT", &job.db.to_string()])?;
            self.db = job.db;
        }
        let mut bytes = Vec::new();
        for command in &job.forwarded.commands {
            let args = command.as_args();
            let words: Vec<&[u8]> = (0..args.len()).map(|at| args.at(at)).collect();
            resp::encode_command(&mut bytes, &words);
        }
        self.client.send_raw(&bytes)?;
        let (mut last, mut refused) = (Vec::new(), false);
        for _ in &job.forwarded.commands {
            last = self.client.receive_raw()?;
            refused |= REFUSALS.iter().any(|code| last.starts_with(code));
        }
        if refused {
            return Ok(None);
        }
        Ok(if job.forwarded.blocks { only_element(&last) } else { Some(last) })
    }
}

/// What stands in an array of one, unless it is nothing.
fn only_element(reply: &[u8]) -> Option<Vec<u8>> {
    let element = reply.strip_prefix(b"*1\r\n")?;
    let nothing: [&[u8]; 3] = [b"*-1", b"$-1", b"_"];
    (!nothing.iter().any(|nil| element.starts_with(nil))).then(|| element.to_vec())
}

#[cfg(test)]
mod tests {
    use super::only_element;

    #[test]
    fn an_answer_without_anything_is_none() {
        for nothing in
            ["*1\r\n*-1\r\n", "*1\r\n$-1\r\n", "*1\r\n_\r\n", "-EXECABORT\r\n", "*-1\r\n"]
        {
            assert_eq!(only_element(nothing.as_bytes()), None, "{nothing}");
        }
        let item = b"*1\r\n*2\r\n$1\r\nk\r\n$1\r\nv\r\n";
        assert_eq!(only_element(item).as_deref(), Some(&item[4..]));
    }
}
