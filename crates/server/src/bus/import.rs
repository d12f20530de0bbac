//! Bringing slots of another node here: the driver of one move, on a thread of its own, at the target.
//!
//! It asks the source for one piece after the other and runs what is in them. What the two machines have to
//! say in between is listed at the head of `cluster/src/moves.rs`; the protocol is in `docs/internals/slot-migration.md`.

use crate::data::breaks::Breaks;
use crate::io::migrate;
use crate::io::worker::Shared;
use crate::log::{NOTICE, WARNING};
use cluster::{Cluster, ImportState, NodeId, Now, SlotSet};
use node::group_settings::shards;
use node::{AofState, ImportApplier, Node, Worker};
use os::thread::{Builder, sleep};
use os::time::{Duration, Instant};
use persistence::aof::encode_commands;
use persistence::dump::dump_payload;
use persistence::rdb::{DecodeOptions, Event, KeyRecord, Loaded, RdbReader, ReadOptions};
use replication::commit::Dependency;
use resp::{Value, encode_command};
use std::io::{self, Read};
use std::sync::Arc;
use structures::{Entry, Stream, StreamId, ValueRef};

/// For how long the source may be silent.
const PATIENCE: Duration = Duration::from_secs(10);
/// Bytes of commands that are run at one go, about: clients may want the core behind them.
const BATCH_BYTES: usize = 16 << 10;
/// Between two questions when there is nothing to do.
const LOOK: Duration = Duration::from_millis(2);
/// When so little of the source's log is missing, the rest can be waited for.
const LAG_BYTES: u64 = 256 << 10;
/// How long masters are asked whether they would agree, and how often.
const AGREE: Duration = Duration::from_secs(5);
const AGREE_AGAIN: Duration = Duration::from_millis(200);
/// How long replicas may take to get the last of it. The source holds the slots for 3 seconds.
const REPLICAS: Duration = Duration::from_millis(1500);
/// Replicas that lag less than this are ready for that.
const CAUGHT_UP: Duration = Duration::from_millis(300);
/// How long they may take to catch up without any progress. They acknowledge every second.
const NO_PROGRESS: Duration = Duration::from_secs(3);

/// Slots that the source measures in one request, during which its worker serves nobody else.
const SIZED_SLOTS: usize = 64;

/// What is to be brought, and from where.
pub struct Wanted {
    /// The move.
    pub id: NodeId,
    /// The slots.
    pub slots: SlotSet,
    /// The master that has them.
    pub from: NodeId,
    /// Its address.
    pub ip: String,
    /// Its port for clients.
    pub port: u16,
}

/// Begins to bring them.
pub fn spawn(shared: &Arc<Shared>, wanted: Wanted) {
    let (id, shared) = (wanted.id, Arc::clone(shared));
    let node = Arc::clone(&shared.node);
    let spawned = Builder::new().name("import".into()).spawn(move || {
        let result = bring(&shared, &wanted);
        end(&shared.node, &wanted, result);
    });
    if let Err(error) = spawned {
        node.slots.moves.end(&id, node.base.now().unix(), Err(&error.to_string()));
        node.slots.call_cluster(|machine, now| machine.end_import(now, &id));
    }
}

fn bring(shared: &Arc<Shared>, wanted: &Wanted) -> Result<(), String> {
    // A copy that came to nothing may have left something behind.
    delete_copy(&shared.node, &wanted.slots);
    let mut import = Import::new(Link::open(shared, wanted)?);
    let result = import.run();
    // Without it the source would notice the silence.
    let failed = result.is_err().then(|| "FAILED".to_string());
    let _ = import.link.ask("END", failed.as_slice());
    result
}

fn end(node: &Node, wanted: &Wanted, result: Result<(), String>) {
    let id = &wanted.id;
    if let Err(why) = &result {
        crate::log::write(WARNING, &format!("Slot import {id} failed: {why}"));
        // From now on nothing can make them this node's, so the copy can go.
        node.slots.call_cluster(|machine, now| machine.stop_import(now, id));
        delete_copy(node, &wanted.slots);
    } else {
        crate::log::write(NOTICE, &format!("Slot import {id} is complete"));
    }
    node.slots.call_cluster(|machine, now| machine.end_import(now, id));
    let result = match &result {
        Ok(()) => Ok(()),
        Err(why) => Err(why.as_str()),
    };
    node.slots.moves.end(id, node.base.now().unix(), result);
}

/// Deletes a copy that nobody goes on with.
pub fn drop_copy(node: &Node, id: &NodeId, slots: &SlotSet) {
    delete_copy(node, slots);
    node.slots.call_cluster(|machine, now| machine.end_import(now, id));
}

fn delete_copy(node: &Node, slots: &SlotSet) {
    let slots: Vec<u16> = slots.iter().collect();
    let mut breaks = Breaks::new();
    node.slots_lost(&slots, true, &mut || breaks.take(node));
}

/// The next bytes from the source.
struct Piece {
    /// The place in its log up to which everything is here; -1 as long as the snapshot is not.
    offset: i64,
    lag: u64,
    bytes: Vec<u8>,
}

/// The way to the source.
struct Link<'a> {
    shared: &'a Arc<Shared>,
    wanted: &'a Wanted,
    connection: net::Client,
    /// What came behind the snapshot.
    first: Option<Piece>,
}

/// One move.
struct Import<'a> {
    link: Link<'a>,
    worker: Worker,
    applier: ImportApplier,
    breaks: Breaks,
}

impl<'a> Link<'a> {
    fn open(shared: &'a Arc<Shared>, wanted: &'a Wanted) -> Result<Link<'a>, String> {
        let connection = migrate::connect(shared, &wanted.ip, wanted.port, PATIENCE);
        let connection =
            connection.map_err(|_| format!("no connection to {}:{}", wanted.ip, wanted.port))?;
        let mut link = Link { shared, wanted, connection, first: None };
        link.log_in()?;
        Ok(link)
    }

    /// As a replica would.
    fn log_in(&mut self) -> Result<(), String> {
        let config = &self.shared.node.base.shared_settings().config;
        let Some(words) = config.login() else { return Ok(()) };
        let reply = crate::io::peers::offer_login(self.node(), &mut self.connection, &words);
        match reply.map_err(link_failure)? {
            Value::Error(text) => Err(format!(
                "authentication at the source failed: {}",
                String::from_utf8_lossy(&text)
            )),
            _ => Ok(()),
        }
    }

    fn node(&self) -> &'a Node {
        &self.shared.node
    }

    fn machine<T>(&self, call: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        self.node().slots.call_cluster(call)
    }

    fn state(&self) -> ImportState {
        self.node().slots.drive_cluster(|machine, _| machine.import_state(&self.wanted.id))
    }

    fn say(&self, state: &'static str) {
        self.node().slots.moves.update(&self.wanted.id, |one| one.state = state);
    }

    /// CLUSTER SYNCSLOTS word id …
    fn ask(&mut self, word: &str, more: &[String]) -> Result<Value, String> {
        let mut words = vec!["CLUSTER", "SYNCSLOTS", word, self.wanted.id.as_str()];
        words.extend(more.iter().map(String::as_str));
        match self.connection.call(&words).map_err(link_failure)? {
            Value::Error(text) => Err(String::from_utf8_lossy(&text).into_owned()),
            answer => Ok(answer),
        }
    }

    /// With shards, asks for state that the slots' clients depend on.
    fn ask_shard(&mut self, word: &str) -> Result<Option<Vec<u8>>, String> {
        if !self.node().slots.shard_group.is_on() {
            return Ok(None);
        }
        match self.ask(word, &[])? {
            Value::Bulk(record) => Ok(Some(record)),
            _ => Err("unexpected reply from the source".into()),
        }
    }

    /// This node, and the ranges.
    fn particulars(&self, slots: &SlotSet) -> Vec<String> {
        let mut words = vec![self.machine(|machine, _| machine.myid()).to_string()];
        for (from, to) in slots.ranges() {
            words.extend([from.to_string(), to.to_string()]);
        }
        words
    }

    /// Refuses slots that would not fit, before anything is evicted for them.
    fn check_memory(&mut self) -> Result<(), String> {
        if !self.node().base.shared_settings().memory.is_limited() {
            return Ok(());
        }
        let mut needed = 0u64;
        for slots in self.wanted.slots.iter().collect::<Vec<_>>().chunks(SIZED_SLOTS) {
            let bytes = self.ask("SIZE", &self.particulars(&slots.iter().copied().collect()))?;
            needed = needed.saturating_add_signed(bytes.as_i64().unwrap_or(0));
        }
        ImportApplier::check_memory(self.node(), needed)
    }

    /// COPY or HOLD. Under `group-settings`, the source first hears which image this shard has.
    fn ask_for_slots(&mut self, word: &str, particulars: &[String]) -> Result<Value, String> {
        let node = self.node();
        shards::check_import(node).map_err(|why| format!("TRYAGAIN {why}"))?;
        if let Some(image) = node.access.group_settings.shards().committed()
            && let Some(source) = self.machine(|machine, _| machine.shard_of(&self.wanted.from))
        {
            self.connection
                .call(&shards::request(node, source, image.version()))
                .map_err(link_failure)?;
        }
        self.ask(word, particulars)
    }

    fn begin_copy(&mut self, particulars: &[String]) -> Result<(), String> {
        // The source lists a migration, and so its failure, only after COPY.
        let fits = self.check_memory();
        let begun = Instant::now();
        loop {
            match self.ask_for_slots("COPY", particulars) {
                Err(why) if why.starts_with("TRYAGAIN") && begun.elapsed() < AGREE => {
                    sleep(10 * LOOK)
                }
                result => return fits.and(result.map(drop)),
            }
        }
    }

    /// The next bytes; fails when the move has lost its sense.
    fn read(&mut self) -> Result<Piece, String> {
        let id = self.wanted.id;
        if self.node().slots.moves.is_cancelled(&id) {
            return Err("canceled".into());
        }
        if self.state() == ImportState::Gone {
            return Err(NOT_THERE.into());
        }
        let answer = self.ask("READ", &[])?;
        let Some([offset, lag, Value::Bulk(bytes)]) = answer.as_array() else {
            return Err("unexpected reply from the source".into());
        };
        let (offset, lag) = (offset.as_i64().unwrap_or(-1), lag.as_i64().unwrap_or(0) as u64);
        self.node().slots.moves.update(&id, |one| one.bytes += bytes.len() as u64);
        Ok(Piece { offset, lag, bytes: bytes.clone() })
    }
}

fn link_failure(error: io::Error) -> String {
    format!("the connection to the other node failed: {error}")
}

const NOT_THERE: &str = "the slots changed owner, or the imported keys were flushed";

impl<'a> Import<'a> {
    fn new(link: Link<'a>) -> Import<'a> {
        let node = link.node();
        // The counters of the link's worker are borrowed: a master has no link.
        let mut worker = Worker::new(node, node.base.workers(), node.base.host.mono_us());
        worker.now = node.base.now();
        let applier = ImportApplier::new(node, &worker, &link.wanted.slots);
        Import { link, worker, applier, breaks: Breaks::new() }
    }

    fn run(&mut self) -> Result<(), String> {
        let particulars = self.link.particulars(&self.link.wanted.slots);
        self.link.begin_copy(&particulars)?;
        self.link.say("snapshot");
        self.copy_snapshot()?;
        self.link.say("streaming");
        while self.take_log(true)?.lag > LAG_BYTES {}
        if let Some(scripts) = self.link.ask_shard("SCRIPTS")? {
            self.link.node().adopt_scripts(&scripts);
        }
        self.let_replicas_catch_up()?;
        self.check_file()?;
        self.wait_for_agreement()?;
        self.agree_on_mode()?;
        self.link.say("handover");
        let (last, begun) = self.hold(&particulars)?;
        // Clients wait for the end of this.
        while self.take_log(false)?.offset < last {}
        self.order_messages()?;
        if let Some(routers) = self.link.ask_shard("ROUTERS")? {
            self.link.node().slots.expect_routers(Some(&routers));
        }
        if self.link.node().ha.in_sync().is_on() {
            self.hand_over_by_record()?
        } else {
            self.claim()?
        }
        let result = self.wait_for_slots();
        let pause_ms = begun.elapsed().as_millis() as u64;
        self.link.node().slots.moves.update(&self.link.wanted.id, |one| one.pause_ms = pause_ms);
        result
    }

    /// Under `auto` the two shards may differ in their mode. The one in sync mode then leaves it for the handover.
    fn agree_on_mode(&mut self) -> Result<(), String> {
        let (node, begun) = (self.link.node(), Instant::now());
        let is_sync = |answer: Result<Value, String>| answer.is_ok_and(|it| it.as_i64() == Some(1));
        if node.base.settings().config.replication_mode == config::ReplicationMode::Sync
            || (node.ha().has_sync_record() && self.link.ask("MODE", &[])?.as_i64() == Some(1))
        {
            return Ok(());
        }
        while (node.ha().suspend_sync() | is_sync(self.link.ask("ASYNC", &[])))
            && begun.elapsed() < AGREE
        {
            self.take_log(true)?;
            sleep(LOOK);
        }
        Ok(())
    }

    /// Waits for this node's replicas while the source still serves, for as long as their lag shrinks.
    fn let_replicas_catch_up(&mut self) -> Result<(), String> {
        let (node, mut last_lag) = (self.link.node(), Duration::MAX);
        loop {
            let (offset, begun) = (node.log.offset(), Instant::now());
            let missing = || {
                let silent_ms = NO_PROGRESS.as_millis() as u64;
                node.ha.commit().replicas().bytes_missing(offset, node.base.now().mono(), silent_ms)
            };
            let (mut left, mut progress_at) = (missing(), begun);
            if left > 0 {
                node.log.append_getack();
                node.storage.wake_streams(usize::MAX);
            }
            while left > 0 {
                if progress_at.elapsed() > NO_PROGRESS {
                    return Ok(());
                }
                self.take_log(true)?;
                if std::mem::replace(&mut left, missing()) > left {
                    progress_at = Instant::now();
                }
            }
            let lag = begun.elapsed();
            if lag < CAUGHT_UP || lag >= std::mem::replace(&mut last_lag, lag) {
                return Ok(());
            }
        }
    }

    /// With shards, puts the messages that the slots will cause here after those that they have caused at the source.
    fn order_messages(&mut self) -> Result<(), String> {
        let (node, begun) = (self.link.node(), Instant::now());
        if !node.slots.shard_group.is_on() {
            return Ok(());
        }
        let answer = self.link.ask("RING", &[])?;
        let Some(&[Value::Int(ring), Value::Int(position)]) = answer.as_array() else {
            return Err("no place in the ring of messages".into());
        };
        let after = node::replay::Place { ring: ring as u64, position: position as u64 };
        node.routed.replay.prepare_ring(node);
        while position > 0 && !node.routed.replay.log_barrier(node, after) {
            if begun.elapsed() > REPLICAS {
                return Err("the target node does not accept writes".into());
            }
            sleep(LOOK / 4);
        }
        Ok(())
    }

    fn claim(&mut self) -> Result<(), String> {
        self.wait_for_replicas()?;
        if !self.link.node().slots.may_hand_over_slots() {
            return Err("the target node does not accept writes".into());
        }
        let given = self.link.ask("GIVE", &[])?;
        let base = given.as_str().and_then(|text| text.parse().ok()).ok_or("no config epoch")?;
        self.link.say("claiming");
        self.link.machine(|machine, now| machine.claim_import(now, &self.link.wanted.id, base))?;
        Ok(())
    }

    /// In sync mode: commits the copy, and waits until the source's record has given the slots up.
    fn hand_over_by_record(&mut self) -> Result<(), String> {
        let (node, id, begun) = (self.link.node(), self.link.wanted.id, Instant::now());
        let mut needs = Dependency {
            write: node.log.file_position(),
            copies: node.ha.in_sync().for_push(),
            ..Dependency::default()
        };
        while !node.ha().may_send(&mut needs) {
            if begun.elapsed() > REPLICAS {
                return Err("the replicas or the disk of this node are too slow".into());
            }
            node.storage.write_file();
            sleep(LOOK / 4);
        }
        self.link.say("claiming");
        self.link.machine(|machine, _| machine.open_import(&id))?;
        node.ha().wake_sync();
        while matches!(self.link.state(), ImportState::Copying { .. }) {
            if begun.elapsed() > AGREE {
                self.link.machine(|machine, now| machine.stop_import(now, &id));
            }
            sleep(LOOK);
        }
        match self.link.state() {
            ImportState::Gone => Err("the handover was not committed: both shards must be in sync mode and reach their voters".into()),
            _ => Ok(()),
        }
    }

    /// The source holds the slots. Returns the place in its log behind which there is nothing about them, and
    /// since when.
    fn hold(&mut self, particulars: &[String]) -> Result<(i64, Instant), String> {
        let begun = Instant::now();
        loop {
            let asked = Instant::now();
            match self.link.ask_for_slots("HOLD", particulars) {
                Ok(answer) => {
                    let last = answer.as_i64().ok_or("no log offset")?;
                    return Ok((last, asked));
                }
                // Its hands are full with another move.
                Err(why) if why.starts_with("TRYAGAIN") && begun.elapsed() < AGREE => {
                    self.take_log(true)?;
                }
                Err(why) => return Err(why),
            }
        }
    }

    /// Runs the next commands of the source's log, with breaks or without.
    fn take_log(&mut self, breaks: bool) -> Result<Piece, String> {
        let piece = match self.link.first.take() {
            Some(first) => first,
            None => self.link.read()?,
        };
        if piece.bytes.is_empty() {
            sleep(LOOK);
        } else if piece.offset >= 0 {
            for batch in piece.bytes.chunks(BATCH_BYTES) {
                self.applier.feed(self.link.node(), &mut self.worker, batch)?;
                if breaks {
                    self.breaks.take(self.link.node());
                }
            }
        }
        Ok(piece)
    }

    fn copy_snapshot(&mut self) -> Result<(), String> {
        let Import { link, worker, applier, breaks } = self;
        let (node, id) = (link.node(), link.wanted.id);
        let limits = node.base.settings().env.limits;
        let options = ReadOptions { decode: DecodeOptions { limits }, checksum: true };
        let mut reader = RdbReader::new(Snapshot { link, piece: Vec::new(), at: 0 }, options);
        let (mut commands, mut keys) = (Vec::new(), 0);
        loop {
            let event = reader.next_event().map_err(|error| error.to_string())?;
            let (db, is_last) = match event {
                Event::SelectDb(db) => (Some(db), false),
                Event::Eof { .. } => (None, true),
                Event::Key(record) => {
                    encode_record(
                        &mut commands,
                        record,
                        node.base.settings().config.proto_max_bulk_len,
                    )?;
                    keys += 1;
                    (None, false)
                }
                _ => (None, false),
            };
            if commands.len() >= BATCH_BYTES || db.is_some() || is_last {
                for batch in commands.chunks(4 * BATCH_BYTES) {
                    applier.feed(node, worker, batch)?;
                    breaks.take(node);
                }
                commands.clear();
                node.slots.moves.update(&id, |one| one.keys += std::mem::take(&mut keys));
            }
            if let Some(db) = db {
                applier.select(node, db)?;
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Until a majority of masters would agree to the claim; the log goes on meanwhile.
    fn wait_for_agreement(&mut self) -> Result<(), String> {
        let (id, begun) = (self.link.wanted.id, Instant::now());
        let mut asked: Option<Instant> = None;
        loop {
            match self.link.state() {
                ImportState::Copying { agreed: true }
                    if self.link.machine(|machine, now| machine.close_import(now, &id)) =>
                {
                    return Ok(());
                }
                ImportState::Copying { .. } => {}
                _ => return Err(NOT_THERE.into()),
            }
            if begun.elapsed() > AGREE {
                return Err("no majority of masters would agree".into());
            }
            if asked.is_none_or(|at| at.elapsed() > AGREE_AGAIN) {
                asked = Some(Instant::now());
                self.link.machine(|machine, now| machine.ask_masters(now, &id));
            }
            self.take_log(true)?;
        }
    }

    /// The source is going to delete its keys: where there is to be an append-only file, it has to hold them.
    fn check_file(&self) -> Result<(), String> {
        let node = self.link.node();
        let is_in_order =
            node.storage.aof.state() == AofState::On && node.storage.aof.error().is_none();
        match is_in_order || !node.base.settings().config.appendonly {
            true => Ok(()),
            false => {
                Err("the append-only file of this node can't be written, or has no base yet".into())
            }
        }
    }

    /// The replicas have what this node has, and the append-only file as far as a reply would need that.
    fn wait_for_replicas(&mut self) -> Result<(), String> {
        let node = self.link.node();
        let (offset, file) = (node.log.offset(), node.log.file_position());
        node.log.append_getack();
        node.storage.wake_streams(usize::MAX);
        let synced = || {
            node.data_host().write_file();
            self.check_file().is_ok() && node.ha.commit().committed() >= file
        };
        let begun = Instant::now();
        loop {
            let [online, have] = [0, offset].map(|at| node.ha.commit().replicas().count_acked(at));
            if have >= online && synced() {
                return Ok(());
            }
            if begun.elapsed() > REPLICAS {
                // One that is slow is no reason, if another one could take this node's place.
                let why = "the replicas or the disk of this node are too slow";
                return if have > 0 && synced() { Ok(()) } else { Err(why.into()) };
            }
            sleep(LOOK / 4);
        }
    }

    fn wait_for_slots(&self) -> Result<(), String> {
        loop {
            match self.link.state() {
                ImportState::Won => return Ok(()),
                ImportState::Gone => return Err("no majority of masters has agreed".into()),
                _ => sleep(LOOK / 4),
            }
        }
    }
}

/// A key as the commands that make it.
fn encode_record(
    commands: &mut Vec<u8>,
    record: KeyRecord<'_>,
    bulk_max: u64,
) -> Result<(), String> {
    let key = record.key;
    match record.value {
        Loaded::Text(text) => encode_command(commands, &[b"SET", key, text]),
        Loaded::Owned(value) => {
            let entry = Entry::new(key, value, None);
            match dump_of_stream(entry.value(), bulk_max)? {
                Some(payload) => encode_command(commands, &[b"RESTORE", key, b"0", &payload]),
                None => encode_commands(commands, key, entry.value(), None),
            }
        }
    }
    if let Some(at) = record.expire_at {
        encode_command(commands, &[b"PEXPIREAT", key, at.to_string().as_bytes()]);
    }
    Ok(())
}

/// Only RESTORE recreates consumers' idle times, and pending entries whose items were deleted.
fn dump_of_stream(value: ValueRef<'_>, bulk_max: u64) -> Result<Option<Vec<u8>>, String> {
    let ValueRef::Stream(stream) = value else { return Ok(None) };
    let payload = (stream.group_count() > 0).then(|| dump_payload(value, &Default::default()));
    match payload.filter(|payload| payload.len() as u64 <= bulk_max) {
        None if has_deleted_pending(stream) => {
            Err("a stream with pending entries for deleted items exceeds the target's proto-max-bulk-len".into())
        }
        payload => Ok(payload),
    }
}

fn has_deleted_pending(stream: &Stream) -> bool {
    let mut pending =
        stream.groups().flat_map(|(_, group)| group.pending_range(StreamId::ZERO, StreamId::MAX));
    pending.any(|(id, _)| stream.get(id).is_none())
}

/// The snapshot as a file.
struct Snapshot<'i, 'a> {
    link: &'i mut Link<'a>,
    piece: Vec<u8>,
    at: usize,
}

impl Read for Snapshot<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.at == self.piece.len() {
            if self.link.first.is_some() {
                return Ok(0);
            }
            let piece = self.link.read().map_err(io::Error::other)?;
            if piece.offset >= 0 {
                self.link.first = Some(piece);
                return Ok(0);
            }
            if piece.bytes.is_empty() {
                sleep(LOOK);
            }
            (self.piece, self.at) = (piece.bytes, 0);
        }
        let count = buffer.len().min(self.piece.len() - self.at);
        buffer[..count].copy_from_slice(&self.piece[self.at..self.at + count]);
        self.at += count;
        Ok(count)
    }
}
