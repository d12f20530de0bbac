//! The machine, shared by the worker that runs clients' commands and by the driver.
//!
//! Every call takes the outputs out at once and in order; the driver alone carries them out. Replies
//! that promise something stay here until the disk has it, under the same lock as the machine, so
//! that no [`sentinel::Input::Persisted`] can slip in between.

use super::certificates;
use crate::data::host_level;
use crate::io::listen::extra_listeners;
use config::{AnnounceViews, Config, LogLevel, Rewrite};
use node::{ClientInfo, Message, Node, SentinelMode};
use os::mio::Waker;
use replication::Position;
use resp::{Args, OwnedArgs, Reply};
use sentinel::{CommandOutcome, Input, Now, Output, PersistToken, Question, Sentinel, ViewPayload};
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use stdx::MonoMs;

/// A reply that waits for the disk.
struct Held {
    token: PersistToken,
    client: u64,
    worker: usize,
    ticket: u64,
    bytes: Vec<u8>,
    /// What is said instead when the disk has failed; a vote just waits for the next try.
    on_failure: Option<&'static str>,
    protocol: resp::Protocol,
}

/// A client that asks for a master, and waits until the answer is certain.
struct Asker {
    question: Question,
    client: u64,
    worker: usize,
    ticket: u64,
    /// It is answered then at the latest.
    until: MonoMs,
    args: OwnedArgs,
    view: Option<String>,
    protocol: resp::Protocol,
}

struct Inner {
    machine: Sentinel,
    /// What is to be done, in order.
    outputs: VecDeque<Output>,
    held: Vec<Held>,
    askers: Vec<Asker>,
    last_ticket: u64,
}

impl Inner {
    fn collect(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            self.outputs.push_back(output);
        }
    }
}

/// What the configuration file says beside the machine's own lines.
#[derive(PartialEq)]
struct Beside {
    users: Vec<Vec<u8>>,
    log_level: LogLevel,
    tls: Vec<(&'static str, Vec<u8>)>,
}

/// The machine with what belongs to it.
pub struct SharedMachine {
    inner: Mutex<Inner>,
    node: Arc<Node>,
    waker: Arc<Waker>,
    /// What the file says of things that are no business of the machine's.
    at_start: OnceLock<Beside>,
    group: OnceLock<GroupHandler>,
}

/// Answers SENTINEL GROUP, given the user and the argument, with a text or an error. It runs on the event loop.
pub type GroupHandler = Box<dyn Fn(&[u8], &[u8]) -> Result<String, String> + Send + Sync>;

/// A node's time as the machine takes it.
pub fn machine_time(now: node::Now) -> Now {
    Now { mono: now.mono(), unix: now.unix() }
}

impl SharedMachine {
    /// A machine whose driver is woken by `waker`.
    pub fn new(machine: Sentinel, node: Arc<Node>, waker: Arc<Waker>) -> SharedMachine {
        let (outputs, held, askers) = (VecDeque::new(), Vec::new(), Vec::new());
        let mut inner = Inner { machine, outputs, held, askers, last_ticket: 0 };
        inner.collect();
        let (at_start, group) = Default::default();
        SharedMachine { inner: Mutex::new(inner), node, waker, at_start, group }
    }

    /// The node that serves the sentinel's clients.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Makes this a machine's sentinel, and sets who answers SENTINEL GROUP.
    pub(super) fn answer_group_with(&self, handler: GroupHandler) {
        self.node.access.become_machine();
        self.lock().machine.hide_password();
        let _ = self.group.set(handler);
    }

    /// See [`Sentinel::require_proofs`].
    pub fn require_proofs(&self, user: &str) {
        if !self.node.access.needs_proof(user.as_bytes()) {
            self.lock().machine.require_proofs(user, &crate::data::random_hex(64));
            self.node.access.require_proofs();
        }
    }

    /// Changes the machine from another thread, and has the driver carry out what follows.
    pub fn act<R>(&self, change: impl FnOnce(&mut Sentinel, Now) -> R) -> R {
        let mut inner = self.lock();
        let result = change(&mut inner.machine, self.now());
        inner.collect();
        drop(inner);
        let _ = self.waker.wake();
        result
    }

    /// The node has the users of the configuration file; call it once, at start.
    pub fn users_loaded(&self) {
        let _ = self.at_start.set(self.beside());
    }

    fn beside(&self) -> Beside {
        // With an `aclfile` users have no place in the configuration file.
        let config = &self.node.base.settings().config;
        let has_file = config.aclfile.non_empty().is_some();
        let users = if has_file { Vec::new() } else { self.node.access.lines() };
        Beside { users, log_level: config.loglevel, tls: certificates::lines(config) }
    }

    /// The text of the configuration file with users, log level and TLS settings of now, where they are not those of the
    /// start any more.
    /// Source: redis 7.0 `config.c:rewriteConfigUserOption`.
    pub fn with_rest(&self, text: Vec<u8>) -> Vec<u8> {
        let (now, Some(old)) = (self.beside(), self.at_start.get()) else { return text };
        if now == *old {
            return text;
        }
        let mut rewrite = Rewrite::new(text.strip_suffix(b"\n").unwrap_or(&text));
        if now.log_level != old.log_level {
            rewrite.put("loglevel", format!("loglevel {}", now.log_level).into_bytes(), true);
        }
        for (name, line) in now.tls.into_iter().filter(|line| !old.tls.contains(line)) {
            rewrite.put(name, line, true);
        }
        if now.users != old.users {
            rewrite.put_users(&now.users);
        }
        rewrite.finish()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the simulator access to the machine. Outputs wait for the driver's next call.
    pub fn with_machine<R>(&self, f: impl FnOnce(&mut Sentinel) -> R) -> R {
        f(&mut self.lock().machine)
    }

    /// The time, as the machine takes it.
    pub fn now(&self) -> Now {
        machine_time(self.node.base.now())
    }

    /// Something has happened.
    pub fn input(&self, input: Input<'_>) {
        let ended = match &input {
            Input::Persisted { token } => Some((*token, false)),
            Input::PersistFailed { token, .. } => Some((*token, true)),
            _ => None,
        };
        let mut inner = self.lock();
        // The time is read under the lock, so that it never runs backwards for the machine.
        let now = self.now();
        inner.machine.handle_input(now, input);
        inner.collect();
        if let Some((token, failed)) = ended {
            self.release(&mut inner, token, failed);
        }
        self.answer_askers(&mut inner, now);
    }

    /// The machine's time has come, if it has.
    pub fn timeout(&self) {
        let mut inner = self.lock();
        let now = self.now();
        if now.mono >= inner.machine.poll_timeout() {
            inner.machine.handle_timeout(now);
            inner.collect();
        }
        inner.machine.sample_work(now.mono, || os::sys::is_thread_runnable("worker"));
        self.answer_askers(&mut inner, now);
    }

    /// When [`SharedMachine::timeout`] is due.
    pub fn next_timeout(&self) -> MonoMs {
        let inner = self.lock();
        let askers = inner.askers.iter().map(|asker| asker.until);
        askers.fold(inner.machine.poll_timeout(), MonoMs::min)
    }

    /// Answers those whose answer is certain now, or has been waited for long enough.
    fn answer_askers(&self, inner: &mut Inner, now: Now) {
        for mut asker in std::mem::take(&mut inner.askers) {
            if let Some(until) = inner.machine.uncertain_until(now.mono, &asker.question) {
                asker.until = until;
                inner.askers.push(asker);
                continue;
            }
            let argv: Vec<&[u8]> = asker.args.as_args().iter().collect();
            let mut reply = Reply::new(asker.protocol);
            let view = asker.view.as_deref();
            // It changes nothing, so the disk has no part in it.
            let _ = inner.machine.command_in_view(now, view, &argv, &mut reply);
            inner.collect();
            self.node.base.tell_worker(
                asker.worker,
                Message::Unblock {
                    client: asker.client,
                    ticket: asker.ticket,
                    bytes: reply.into_bytes(),
                    position: Position::START,
                    refused: false,
                },
            );
        }
    }

    /// The next thing to be done.
    pub fn next_output(&self) -> Option<Output> {
        self.lock().outputs.pop_front()
    }

    /// Sends an event to the subscribers of its channel, to each with the addresses that it sees.
    pub fn publish(&self, channel: &str, payload: &str, views: &[ViewPayload]) {
        let node = &self.node;
        if views.is_empty() {
            // Nobody asks from here: every subscriber has a mailbox.
            let (channel, payload, mut own) = (channel.as_bytes(), payload.as_bytes(), Vec::new());
            node.messages.pubsub.publish(false, channel, payload, 0, &mut own);
            return;
        }
        node.messages.pubsub.publish_each(channel.as_bytes(), &|client| {
            let named = {
                let names = client.names.lock().unwrap_or_else(PoisonError::into_inner);
                names.named_view.clone()
            };
            let suffixed = named.is_some();
            let seen = named.or_else(|| node.access.view_of(client));
            let fits = |other: &&ViewPayload| {
                other.suffixed == suffixed && seen.as_deref() == Some(other.view.as_str())
            };
            views.iter().find(fits).map_or(payload, |other| other.payload.as_str()).as_bytes()
        });
    }

    /// Sends the replies that have waited for this state of the disk.
    fn release(&self, inner: &mut Inner, token: PersistToken, failed: bool) {
        let mut still = Vec::new();
        for held in std::mem::take(&mut inner.held) {
            if held.token > token || (failed && held.on_failure.is_none()) {
                still.push(held);
                continue;
            }
            let bytes = match held.on_failure.filter(|_| failed) {
                Some(error) => {
                    let mut reply = Reply::new(held.protocol);
                    reply.error(error);
                    reply.into_bytes()
                }
                None => held.bytes,
            };
            self.node.base.tell_worker(
                held.worker,
                Message::Unblock {
                    client: held.client,
                    ticket: held.ticket,
                    bytes,
                    position: Position::START,
                    refused: false,
                },
            );
        }
        inner.held = still;
    }

    /// SENTINEL CONFIG SET may have changed the log level.
    fn follow_log_level(&self, level: &str) {
        let old = self.node.base.shared_settings();
        let Some(level) = LogLevel::from_word(level.as_bytes()) else { return };
        if level != old.config.loglevel {
            crate::log::set_level(host_level(level));
            self.node.set_config(Config { loglevel: level, ..old.config.clone() });
        }
    }

    /// SENTINEL CONFIG SET may have changed the rules by which clients see the nodes.
    fn follow_rules(&self, rules: &str) {
        let old = self.node.base.shared_settings();
        let Ok(views) = AnnounceViews::read(rules) else { return };
        if views == old.config.announce_view {
            return;
        }
        let mut config = old.config.clone();
        config.announce_view = views;
        if extra_listeners(&config) != extra_listeners(&old.config) {
            let later = "Changes to announce-view listeners take effect at the next start.";
            crate::log::write(crate::log::NOTICE, later);
        }
        self.node.set_config(config);
    }

    fn command(&self, client: &ClientInfo, args: &Args<'_>, reply: &mut Reply) -> Option<u64> {
        let mut argv: Vec<&[u8]> = args.iter().collect();
        if let Some(handler) = self.group.get().filter(|_| args.is(0, "sentinel"))
            && args.is(1, "group")
        {
            let user = client.names.lock().unwrap_or_else(PoisonError::into_inner).user.clone();
            match handler(&user, args.at(2)) {
                Ok(text) => reply.bulk(text.as_bytes()),
                Err(error) => reply.error(&error),
            }
            return None;
        }
        if certificates::is_request(args, "get") {
            certificates::get(&self.node.base.settings().config, &argv[3..], reply);
            return None;
        }
        if certificates::is_request(args, "set") {
            if let Err(error) = certificates::set(&self.node, &argv[3..]) {
                reply.error(&error);
                return None;
            }
            // The machine only has to save the file and then reply.
            argv = vec![b"sentinel", b"flushconfig"];
        }
        let mark = reply.mark();
        let is_vote = args.is(1, "is-master-down-by-addr") || args.is(1, "is-primary-down-by-addr");
        if is_vote || args.is(0, "publish") {
            client.sentinel.store(true, Relaxed);
        }
        let view = self.node.access.view_of(client);
        let mut inner = self.lock();
        if let Some(named) = inner.machine.view_in_name(&argv) {
            let mut names = client.names.lock().unwrap_or_else(PoisonError::into_inner);
            names.named_view = Some(named);
        }
        let before = inner.machine.poll_timeout();
        let now = self.now();
        if let Some(question) = inner.machine.question(now, &argv)
            && let Some(until) = inner.machine.uncertain_until(now.mono, &question)
        {
            inner.collect();
            inner.last_ticket += 1;
            let (ticket, protocol) = (inner.last_ticket, reply.protocol());
            let (client, worker, args) = (client.id, client.worker(), args.to_owned_args());
            let asker = Asker { question, client, worker, ticket, until, args, view, protocol };
            inner.askers.push(asker);
            drop(inner);
            let _ = self.waker.wake();
            return Some(ticket);
        }
        let outcome = inner.machine.command_in_view(now, view.as_deref(), &argv, reply);
        inner.collect();
        if args.is(1, "config") {
            self.follow_rules(inner.machine.view_rules());
            self.follow_log_level(inner.machine.log_level());
        }
        let ticket = match outcome {
            CommandOutcome::Done => None,
            CommandOutcome::AfterPersist(token) => {
                inner.last_ticket += 1;
                let ticket = inner.last_ticket;
                let held = Held {
                    token,
                    client: client.id,
                    worker: client.worker(),
                    ticket,
                    bytes: reply.since(mark).to_vec(),
                    on_failure: (!is_vote)
                        .then_some("ERR Failed to save config file. Check server logs."),
                    protocol: reply.protocol(),
                };
                reply.rewind(mark);
                inner.held.push(held);
                Some(ticket)
            }
        };
        let wake = !inner.outputs.is_empty() || inner.machine.poll_timeout() < before;
        drop(inner);
        if wake {
            // Fails only if the counter is full: then the driver is being woken already.
            let _ = self.waker.wake();
        }
        ticket
    }
}

/// What the node asks. Weak, because the machine owns the node: a simulation has to free both.
pub struct Mode {
    pub machine: Weak<SharedMachine>,
    /// The configuration says nothing of `protected-mode`, and the sentinel is no machine's.
    pub is_protected: bool,
}

impl Mode {
    fn machine(&self) -> Arc<SharedMachine> {
        self.machine.upgrade().expect("retained until the process ends")
    }
}

impl SentinelMode for Mode {
    fn command(&self, client: &ClientInfo, args: &Args<'_>, reply: &mut Reply) -> Option<u64> {
        self.machine().command(client, args, reply)
    }

    fn guarded_passwords(&self) -> Vec<String> {
        let shared = self.machine();
        let state = shared.lock();
        let passwords = state.machine.data_passwords().filter(|_| self.is_protected);
        passwords.map(|it| stdx::password_hash(it.as_bytes())).collect()
    }

    fn info(&self, client: &ClientInfo, names: &[&[u8]], sections: &[(&str, String)]) -> String {
        let view = self.machine().node.access.view_of(client);
        self.machine().lock().machine.info(view.as_deref(), names, sections)
    }
}

#[cfg(test)]
mod tests {
    use super::{Mode, SharedMachine, machine_time};
    use crate::sentinel::control::Control;
    use crate::sentinel::driver::Inbox;
    use config::Config;
    use node::{ClientInfo, Host, Mailbox, Message, SentinelMode};
    use os::mio::{Poll, Token, Waker};
    use resp::{OwnedArgs, Protocol, Reply};
    use sentinel::{Input, Output, PersistToken, SentinelConf};
    use std::sync::Arc;

    const CLIENT: u64 = 5;

    fn machine() -> Arc<SharedMachine> {
        let poll = Poll::new().expect("epoll");
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("eventfd"));
        let config = Config::default();
        let disk = runtime::state_file::Writer::new("unused".into());
        let control = Control::new(disk, Inbox(os::mpsc::channel().0, Arc::clone(&waker)));
        let host = Arc::new(crate::system::System::new(String::new()));
        let text =
            format!("sentinel myid {}\nsentinel monitor mymaster 127.0.0.1 1 2\n", "b".repeat(40));
        let conf = SentinelConf::parse(text.as_bytes()).expect("a good file");
        let options = crate::sentinel::machine_options(&config);
        let machine = sentinel::Sentinel::new(machine_time(host.now()), conf, options);
        let node = crate::sentinel::node(&config, Mailbox::new(Box::new(|| {})), host, control);
        Arc::new(SharedMachine::new(machine, Arc::new(node), waker))
    }

    fn ask(machine: &Arc<SharedMachine>, words: &[&str]) -> (Option<u64>, String) {
        let client =
            ClientInfo::new(CLIENT, 0, "127.0.0.1:9".into(), "127.0.0.1:1".into(), 9, false, 0);
        let mut reply = Reply::new(Protocol::Resp2);
        let args = OwnedArgs::from_parts(words);
        let mode = Mode { machine: Arc::downgrade(machine), is_protected: false };
        let ticket = mode.command(&client, &args.as_args(), &mut reply);
        (ticket, String::from_utf8_lossy(reply.bytes()).into_owned())
    }

    fn last_token(machine: &SharedMachine) -> PersistToken {
        let outputs = std::iter::from_fn(|| machine.next_output());
        let tokens = outputs.filter_map(|output| match output {
            Output::Persist { token, .. } => Some(token),
            _ => None,
        });
        tokens.last().expect("something was to be written")
    }

    fn answers(machine: &SharedMachine) -> Vec<(u64, String)> {
        let messages = machine.node.base.mailbox(0).take().into_iter();
        messages
            .filter_map(|message| match message {
                Message::Unblock { client: CLIENT, ticket, bytes, .. } => {
                    Some((ticket, String::from_utf8_lossy(&bytes).into_owned()))
                }
                _ => None,
            })
            .collect()
    }

    #[test]
    fn a_plain_question_is_answered_at_once() {
        let machine = machine();
        let (ticket, text) = ask(&machine, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
        assert_eq!((ticket, text.as_str()), (None, "*2\r\n$9\r\n127.0.0.1\r\n$1\r\n1\r\n"));
    }

    #[test]
    fn a_promise_waits_for_its_own_state_of_the_disk() {
        let machine = machine();
        let first = last_token(&machine);
        let (ticket, text) = ask(&machine, &["SENTINEL", "SET", "mymaster", "quorum", "1"]);
        let ticket = ticket.expect("it has to be kept first");
        assert_eq!(text, "", "nothing is said before");
        machine.input(Input::Persisted { token: first });
        assert!(answers(&machine).is_empty(), "an older state does not hold it");
        machine.input(Input::Persisted { token: last_token(&machine) });
        assert_eq!(answers(&machine), [(ticket, "+OK\r\n".to_string())]);
    }

    #[test]
    fn the_log_level_goes_into_the_file_once_it_has_changed() {
        let machine = machine();
        machine.users_loaded();
        let old = b"port 1\nloglevel notice # by default\n".to_vec();
        assert_eq!(machine.with_rest(old.clone()), old);
        let _ = ask(&machine, &["SENTINEL", "CONFIG", "SET", "loglevel", "verbose"]);
        assert_eq!(machine.with_rest(old.clone()), b"port 1\nloglevel verbose\n");
        let _ = ask(&machine, &["SENTINEL", "CONFIG", "SET", "loglevel", "notice"]);
        assert_eq!(machine.with_rest(old.clone()), old);
    }

    #[test]
    fn a_disk_that_fails_is_told_to_operators_and_keeps_votes_back() {
        let machine = machine();
        let (operator, _) = ask(&machine, &["SENTINEL", "FLUSHCONFIG"]);
        let runid = "a".repeat(40);
        let vote = ["SENTINEL", "IS-MASTER-DOWN-BY-ADDR", "127.0.0.1", "1", "7", &runid];
        let (voter, _) = ask(&machine, &vote);
        let voter = voter.expect("a vote reaches the disk before the wire");
        let token = last_token(&machine);
        machine.input(Input::PersistFailed { token, error: "No space left on device" });
        let told = answers(&machine);
        assert_eq!(told.len(), 1);
        assert_eq!(Some(told[0].0), operator);
        assert!(told[0].1.starts_with("-ERR Failed to save config file"), "{told:?}");
        machine.input(Input::Persisted { token });
        let told = answers(&machine);
        assert_eq!(told.len(), 1);
        assert_eq!(told[0].0, voter);
        assert!(told[0].1.contains(&runid), "{told:?}");
    }
}
