//! A whole node for tests: a host that only takes notes, a clock that stands still, and requests
//! given as lines.
//!
//! Replies are compared as readable text: the bytes with each line end shown as one blank, so `GET`
//! of `ab` is `$2 ab`.

use crate::{
    Answer, ClientInfo, DebugHost, Delivery, Export, Message, Next, Node, Parcel, PeerHost,
    Session, StateHost, StorageHost, Worker, lock,
};
use config::{Config, Text};
use keyspace::DbStripe;
use resp::{OwnedArgs, Protocol, Reply, ReplyParser, Value};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use structures::Entry;

pub use crate::base::testkit::START;
use crate::base::testkit::{FakeHost, Notes, install_replication, options};

struct FakeDataHost(FakeHost, Arc<Mutex<Vec<Arc<Export>>>>);

impl StorageHost for FakeDataHost {
    fn save(&self) -> Result<(), String> {
        self.0.note("save".into());
        Ok(())
    }
    fn save_without_keys(&self) {
        self.0.note("save without keys".into());
    }
    fn bgsave(&self, schedule: bool) -> Result<crate::Bgsave, String> {
        self.0.note(format!("bgsave schedule={schedule}"));
        Ok(crate::Bgsave::Started)
    }
    fn begin_digest(&self, round: u64) {
        self.0.note(format!("digest {round}"));
    }
    fn bgrewriteaof(&self, _: bool) -> Result<&'static str, String> {
        self.0.note("bgrewriteaof".into());
        Ok("Background append only file rewriting started")
    }
    fn wake_file(&self) {}
    fn write_file(&self) {}
    fn free(&self, _: Vec<Entry>, _: Vec<DbStripe>) {}
}

impl StateHost for FakeDataHost {
    fn read_config_file(&self) -> Result<Vec<u8>, String> {
        Ok(lock(&self.0.0).config_file.clone().into_bytes())
    }
    fn write_config_file(&self, text: &[u8]) -> Result<(), String> {
        lock(&self.0.0).config_file = String::from_utf8_lossy(text).into_owned();
        Ok(())
    }
    fn absolute(&self, dir: &Text) -> Result<Text, String> {
        Ok(dir.clone())
    }
    fn role_changed(&self, is_replica: bool) {
        self.0.note(format!("role is_replica={is_replica}"));
    }
    fn save_role(&self) {}
    fn save_group_settings(&self, text: &[u8]) -> Result<(), String> {
        let mut state = lock(&self.0.0);
        state.disk_error.clone().map_or(Ok(()), Err)?;
        state.group_settings = text.to_vec();
        Ok(())
    }
}

impl PeerHost for FakeDataHost {
    fn forward_change(&self, _: crate::command::group_settings::Forward) {
        self.0.note("forward".into());
    }
    fn send_keys(&self, parcel: Parcel, _: usize, ticket: u64) {
        lock(&self.0.0).parcels.push((Some(ticket), parcel));
    }
    fn send_keys_and_wait(&self, parcel: Parcel) -> Delivery {
        let answers = vec![Answer::Taken; parcel.commands.len()];
        lock(&self.0.0).parcels.push((None, parcel));
        Delivery { answers, broken: None }
    }
    fn export_slots(&self, export: Arc<Export>) {
        lock(&self.1).push(export);
    }
    fn announce_address(&self) {}
}

impl DebugHost for FakeDataHost {
    fn reload(&self, save: bool, flush: bool) -> Result<(), String> {
        self.0.note(format!("reload save={save} flush={flush}"));
        Ok(())
    }
    fn load_aof(&self) -> Result<(), String> {
        self.0.note("load_aof".into());
        Ok(())
    }
    fn sleep_all(&self, usec: u64) {
        let mut notes = lock(&self.0.0);
        notes.now.mono_us += usec;
        notes.now.unix_us += usec as i64;
        notes.calls.push(format!("sleep {usec}"));
    }
    fn set_active_workers(&self, _: usize) {}
    fn crash(&self, how: &str) {
        self.0.note(format!("crash {how}"));
    }
}

/// A node with one worker and one connection, and more connections on demand.
pub struct Kit {
    /// The node.
    pub node: Node,
    /// What its host knows and was asked for.
    pub notes: Arc<Mutex<Notes>>,
    /// The exports for which snapshots were asked.
    pub exports: Arc<Mutex<Vec<Arc<Export>>>>,
    /// The worker.
    pub worker: Worker,
    /// The connection that [`Kit::line`] uses.
    pub session: Session,
    /// What the last request of [`Kit::line`] did to the connection.
    pub next: Next,
}

impl Default for Kit {
    fn default() -> Kit {
        Kit::new(|_| {})
    }
}

impl Kit {
    /// A node; `change` makes its configuration out of the default one with DEBUG allowed.
    pub fn new(change: impl FnOnce(&mut Config)) -> Kit {
        Kit::with_workers(1, change)
    }

    /// Makes the node a replica as its configuration would.
    pub fn start_as_replica(&self) {
        let configured = Some(role::Endpoint { host: "10.0.0.1".into(), port: 6379 });
        self.node.ha().start_role(role::Boot { configured, ..role::Boot::default() });
    }

    /// As [`Kit::new`], for so many workers; the kit has the first of them.
    pub fn with_workers(workers: usize, change: impl FnOnce(&mut Config)) -> Kit {
        let (options, notes) = options(workers, change);
        let exports = Arc::default();
        let data_host = FakeDataHost(FakeHost(Arc::clone(&notes)), Arc::clone(&exports));
        let node = Node::new(options, Some(Arc::new(data_host)));
        install_replication(&node.base);
        let worker = Worker::new(&node, 0, 7);
        let session = new_session(&node);
        Kit { node, notes, exports, worker, session, next: Next::Continue }
    }

    /// A kit whose connection speaks RESP3.
    pub fn resp3() -> Kit {
        let mut kit = Kit::default();
        kit.session.set_protocol(Protocol::Resp3);
        kit
    }

    /// Another connection.
    pub fn connect(&self) -> Session {
        new_session(&self.node)
    }

    /// Lets time pass.
    pub fn advance(&mut self, ms: u64) {
        lock(&self.notes).advance(ms);
    }

    /// Runs a request of a connection; returns the bytes of its reply.
    pub fn run<T: AsRef<[u8]>>(&mut self, session: &mut Session, argv: &[T]) -> Vec<u8> {
        self.worker.now = lock(&self.notes).now;
        let args = OwnedArgs::from_parts(argv);
        let mut reply = Reply::new(session.protocol);
        self.next = self.node.handle(&mut self.worker, session, &args.as_args(), &mut reply);
        reply.into_bytes()
    }

    /// Runs a request given as one line, split as an inline request is; returns the readable reply.
    pub fn line(&mut self, line: &str) -> String {
        readable(&self.bytes(line))
    }

    /// As [`Kit::line`], for another connection.
    pub fn line_of(&mut self, session: &mut Session, line: &str) -> String {
        let parts = resp::split_args(line.as_bytes()).expect("quotes are balanced");
        readable(&self.run(session, &parts))
    }

    /// The reply's bytes.
    pub fn bytes(&mut self, line: &str) -> Vec<u8> {
        let parts = resp::split_args(line.as_bytes()).expect("quotes are balanced");
        let other = new_session(&self.node);
        self.node.clients.remove(other.id());
        let mut session = std::mem::replace(&mut self.session, other);
        let bytes = self.run(&mut session, &parts);
        self.session = session;
        bytes
    }

    /// The reply as a client's parser sees it.
    pub fn value(&mut self, line: &str) -> Value {
        let bytes = self.bytes(line);
        let mut parser = ReplyParser::new();
        parser.feed(&bytes);
        let value = parser.next().expect("a well-formed reply").expect("a whole reply");
        assert!(parser.pending().is_empty(), "one reply to {line}");
        value
    }

    /// The text of a bulk or verbatim reply.
    pub fn text(&mut self, line: &str) -> String {
        let value = self.value(line);
        value.as_str().unwrap_or_else(|| panic!("{line}: {value:?}")).to_string()
    }

    /// Runs lines in turn and compares each reply with the readable text beside it.
    #[track_caller]
    pub fn check(&mut self, table: &[(&str, &str)]) {
        for (line, expected) in table {
            assert_eq!(self.line(line), *expected, "reply of {line}");
        }
    }

    /// What was left in the worker's mailbox.
    pub fn messages(&self) -> Vec<Message> {
        self.node.base.mailboxes[0].take()
    }

    /// What the host was asked for since the last time.
    pub fn calls(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.notes).calls)
    }
}

fn new_session(node: &Node) -> Session {
    let now = node.base.host.now().mono().0;
    let id = node.clients.next_id();
    let info = ClientInfo::new(
        id,
        0,
        format!("127.0.0.1:{}", 40_000 + id),
        "127.0.0.1:6379".into(),
        8,
        false,
        now,
    );
    let info = Arc::new(info);
    node.clients.add(&info);
    info.last_active.store(now, Relaxed);
    Session::new(info, &node.access)
}

/// Bytes as readable text: line ends become blanks.
pub fn readable(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace("\r\n", " ");
    text.strip_suffix(' ').map(str::to_owned).unwrap_or(text)
}
