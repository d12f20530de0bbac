//! Loading an RDB into the keyspace: at start, after a full synchronization, DEBUG RELOAD.

mod pool;

use super::breaks::delay_load;
use keyspace::{DbStripe, ExpireRule, KeyOptions, Keys, Keyspace, MemoryPolicy, StripeMask};
use node::Node;
use persistence::rdb::DecodeOptions;
use persistence::rdb::{Event, Loaded, RdbReader, ReadOptions};
use pool::{Found, Store, store_beside};
use std::io::Read;
use stdx::Routine;
use structures::Entry;

/// The access counter of a new key. Source: redis 7.0 `server.h:LFU_INIT_VAL`.
const NEW_FREQUENCY: u8 = 5;

/// What an RDB told beside its keys.
#[derive(Clone, Debug, Default)]
pub struct LoadReport {
    /// Keys loaded.
    pub keys: u64,
    /// Keys left out, since their time had passed.
    pub expired: u64,
    /// Keys left out, since they were empty.
    pub empty: u64,
    /// `repl-id`
    pub repl_id: Option<String>,
    /// `repl-offset`
    pub repl_offset: Option<u64>,
    /// `repl-stream-db`
    pub stream_db: Option<i64>,
    /// The end of the replication stream: see `aof/tail.rs`.
    pub stream_end: Option<Vec<u8>>,
    /// The notes about that end.
    pub stream_notes: Vec<u8>,
    /// Routers' sessions. They count only in a full sync: a file may be older than what has run since.
    pub sessions: Option<Vec<u8>>,
    /// The master's script cache, likewise.
    pub scripts: Option<Vec<u8>>,
    /// The group's settings. They too count only in a full sync, so a restored file brings no users back.
    pub settings: Option<Vec<u8>>,
    /// Redis has written the RDB, or the commands that follow it. See [`keyspace::LogOrigin`].
    pub is_log_of_redis: bool,
    /// The same, by the word of a Redoubt server.
    pub follows_redis: bool,
    /// Libraries of functions, if the data were loaded beside the node's own.
    pub functions: Vec<Vec<u8>>,
}

impl LoadReport {
    /// The database in which the replication stream goes on; an error if this node does not have it.
    pub fn selected_db(&self, node: &Node) -> Result<u32, String> {
        let (db, databases) = (self.stream_db.unwrap_or(0).max(0), node.keyspace.databases());
        u32::try_from(db).ok().filter(|db| (*db as usize) < databases).ok_or_else(|| {
            format!("the master writes in database {db}, but `databases` is {databases}: raise it")
        })
    }
}

/// What becomes of keys whose time has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expired {
    /// They stay: a replica keeps them until its master says so.
    Keep,
    /// They are left out, and their removal is written to the log: replicas that go on from where
    /// the file ends still have them.
    DropAndTell,
}

impl Expired {
    /// For DEBUG RELOAD. Redis tells nobody there: its replicas and its append-only file keep such keys.
    pub fn on_reload(node: &Node) -> Expired {
        if node.ha.is_replica() { Expired::Keep } else { Expired::DropAndTell }
    }
}

/// How a file is loaded.
#[derive(Clone, Copy)]
pub struct LoadHow<'a> {
    /// See [`Expired`].
    pub expired: Expired,
    /// A key that is there is replaced (DEBUG RELOAD MERGE); else it is an error.
    pub replace: bool,
    /// Bytes of other files that were loaded before, for the progress.
    pub done_before: u64,
    /// Called once, before the first key: the file has told what it is.
    pub header: Option<&'a dyn Fn(&LoadReport)>,
    /// Where the keys go, if not into the node's keyspace.
    pub beside: Option<&'a Keyspace>,
}

impl LoadHow<'_> {
    /// A master's data set, for a replica.
    pub const FROM_MASTER: LoadHow<'static> = LoadHow {
        expired: Expired::Keep,
        replace: false,
        done_before: 0,
        header: None,
        beside: None,
    };
}

/// Loads everything. Keys that were loaded before an error stay: the caller decides what then.
pub fn load(node: &Node, input: impl Read, how: LoadHow<'_>) -> Result<LoadReport, String> {
    load_front(node, input, how).map(|(report, _)| report)
}

/// As [`load`], for an RDB with something behind it: the reader comes back at its end.
pub fn load_front<R: Read>(
    node: &Node,
    input: R,
    how: LoadHow<'_>,
) -> Result<(LoadReport, RdbReader<R>), String> {
    let mut reader = open(node, input);
    let report = store_beside(how.beside.unwrap_or(&node.keyspace), |store| {
        read(node, &mut reader, how, store)
    })
    .map_err(|text| for_log(node, text))?;
    reader.refuse_module_data(node.base.settings().config.drop_module_data)?;
    node.keyspace.log_origin().set(report.is_log_of_redis);
    say_loaded(&report);
    if let Some(what) = reader.module_data() {
        crate::log::warning(&format!("The RDB has {what}. Only the keys are loaded."));
    }
    node.storage.persistence.note_loaded_keys(report.keys, report.expired);
    Ok((report, reader))
}

/// Removes the key that an error quotes, if `hide-user-data-from-log` is set.
fn for_log(node: &Node, mut error: String) -> String {
    if node.base.settings().config.hide_user_data_from_log
        && let (Some(start), Some(end)) = (error.find("key '"), error.rfind('\''))
    {
        error.replace_range(start..=end, "key *redacted*");
    }
    error
}

fn open<R: Read>(node: &Node, input: R) -> RdbReader<R> {
    let settings = node.base.settings();
    let options = ReadOptions {
        decode: DecodeOptions { limits: settings.env.limits },
        checksum: settings.config.rdbchecksum && !settings.env.skips_checksums,
    };
    let is_strict = settings.config.rdb_version_check == config::RdbVersionCheck::Strict;
    RdbReader::new(input, options).strict(is_strict)
}

/// Finds the errors that loading a master's RDB would meet, except duplicate keys. Changes nothing.
pub fn validate(node: &Node, input: impl Read) -> Result<(), String> {
    let (mut reader, mut report) = (open(node, input), LoadReport::default());
    loop {
        match reader.next_event().map_err(|error| for_log(node, error.to_string()))? {
            Event::Aux { name, value } => note_aux(&mut report, name, value),
            Event::SelectDb(index) => _ = database(node, index, reader.offset())?,
            Event::Function(source) => report.functions.push(source.to_vec()),
            Event::Eof { .. } => break,
            _ => {}
        }
    }
    report.selected_db(node)?;
    reader.refuse_module_data(node.base.settings().config.drop_module_data)?;
    node.scripts.validate_libraries(&report.functions).map_err(|why| {
        format!("Failed creating the functions library: {}", String::from_utf8_lossy(&why))
    })
}

/// What an RDB says before its data, as far as that can be read.
pub fn read_head(node: &Node, input: impl Read) -> LoadReport {
    let (mut reader, mut report) = (open(node, input), LoadReport::default());
    while let Ok(Event::Aux { name, value }) = reader.next_event() {
        note_aux(&mut report, name, value);
    }
    report
}

/// Checks a database number that the file names at `offset`.
fn database(node: &Node, index: u64, offset: u64) -> Result<usize, String> {
    let databases = node.keyspace.databases();
    usize::try_from(index).ok().filter(|db| *db < databases).ok_or_else(|| {
        format!("the file has keys in database {index}, but `databases` is {databases}: raise it (offset {offset})")
    })
}

/// Reads everything, and gives the keys to `store`.
fn read<R: Read>(
    node: &Node,
    reader: &mut RdbReader<R>,
    how: LoadHow<'_>,
    store: &mut Store<'_>,
) -> Result<LoadReport, String> {
    let settings = node.base.shared_settings();
    let key_options = KeyOptions {
        now: node.base.now().unix(),
        expire: ExpireRule::Ignore,
        notify: 0,
        touch: true,
        policy: settings.policy,
    };
    let (mut report, mut db) = (LoadReport::default(), 0usize);
    let mut header = how.header;
    node.storage.persistence.note_rdb_used_memory(0);
    loop {
        let offset = reader.offset();
        if report.keys % 1024 == 0 {
            node.storage.persistence.note_loaded_bytes(how.done_before + offset);
            node.storage.persistence.note_loaded_keys(report.keys, report.expired);
        }
        let event = reader.next_event().map_err(|error| error.to_string())?;
        if !matches!(event, Event::Aux { .. })
            && let Some(header) = header.take()
        {
            header(&report);
        }
        match event {
            Event::Aux { name: b"used-mem", value } => {
                node.storage.persistence.note_rdb_used_memory(stdx::parse_u64(value).unwrap_or(0));
            }
            Event::Aux { name, value } => note_aux(&mut report, name, value),
            Event::SelectDb(index) => db = database(node, index, reader.offset())?,
            Event::ResizeDb { .. } | Event::SlotInfo { .. } => {}
            Event::Function(source) if how.beside.is_some() => {
                report.functions.push(source.to_vec());
            }
            Event::Function(source) => {
                let _no_function_runs = node.keyspace.hold(node.keyspace.all());
                node.load_functions(source, how.replace, false).map_err(|text| {
                    let (text, at) = (String::from_utf8_lossy(&text), reader.offset());
                    format!("Failed creating the functions library: {text} (before offset {at})")
                })?;
            }
            Event::EmptyKey { key, .. } => {
                report.empty += 1;
                if report.empty <= 10 && !settings.config.hide_user_data_from_log {
                    crate::log::write(
                        crate::log::NOTICE,
                        &format!("Rdb load skipping empty key: {}", String::from_utf8_lossy(key)),
                    );
                }
            }
            Event::Key(record) => {
                if how.replace {
                    make_space(node, db, key_options, record.key);
                }
                let late = record.expire_at.is_some_and(|at| at <= key_options.now.0);
                if late && how.expired == Expired::DropAndTell {
                    node.log_expired_at_load(db, record.key);
                    report.expired += 1;
                    continue;
                }
                // Without a word about it: used just now, and as often as a new key.
                let (idle, freq) = (record.idle.or(Some(0)), record.freq.or(Some(NEW_FREQUENCY)));
                let access = key_options.policy.given(key_options.now, idle, freq).unwrap_or(0);
                let found = match record.value {
                    Loaded::Text(value) => {
                        Found::Text { key: record.key, value, expire_at: record.expire_at }
                    }
                    Loaded::Owned(value) => {
                        Found::Built(Entry::new(record.key, value, record.expire_at))
                    }
                };
                store.add(db, found, access, offset)?;
                report.keys += 1;
                if delay_load(node, report.keys) {
                    let done = how.done_before + reader.offset();
                    node.storage.persistence.note_loaded_bytes(done);
                }
            }
            Event::Eof { .. } => return Ok(report),
        }
    }
}

fn say_loaded(report: &LoadReport) {
    let LoadReport { keys, expired, empty, .. } = report;
    let text = format!("Done loading RDB, keys loaded: {keys}, keys expired: {expired}");
    if *empty > 0 {
        let text = format!("{text}, empty keys skipped: {empty}.");
        crate::log::write(crate::log::WARNING, &text);
    } else {
        crate::log::routine(crate::log::NOTICE, Routine::AtStart, &format!("{text}."));
    }
}

/// Whether an RDB file holds no key at all.
pub fn has_no_key(path: &std::path::Path) -> Result<bool, String> {
    let file = os::fs::File::open(path).map_err(|error| error.to_string())?;
    let options = ReadOptions {
        decode: DecodeOptions { limits: structures::Limits::default() },
        checksum: false,
    };
    let mut reader = RdbReader::new(std::io::BufReader::new(file), options);
    loop {
        // A database is named only if something is in it.
        match reader.next_event().map_err(|error| error.to_string())? {
            Event::Eof { .. } => return Ok(true),
            Event::SelectDb(_) | Event::Key(_) | Event::EmptyKey { .. } => return Ok(false),
            _ => {}
        }
    }
}

/// Takes the key out that one of the file is to replace (DEBUG RELOAD MERGE).
fn make_space(node: &Node, db: usize, options: KeyOptions, key: &[u8]) {
    let mut mask = StripeMask::default();
    mask.add(node.keyspace.stripe_of(key));
    Keys::new(node.keyspace.hold(mask), db, options).remove(key);
}

fn note_aux(report: &mut LoadReport, name: &[u8], value: &[u8]) {
    report.is_log_of_redis |= keyspace::LogOrigin::is_shown_by(name, value);
    match name {
        keyspace::LogOrigin::AUX => report.follows_redis = true,
        b"repl-id" => report.repl_id = Some(String::from_utf8_lossy(value).into_owned()),
        b"repl-offset" => report.repl_offset = stdx::parse_u64(value),
        crate::data::aof::tail::AUX => report.stream_end = Some(value.to_vec()),
        crate::data::aof::tail::NOTES_AUX => report.stream_notes = value.to_vec(),
        node::replay::AUX => report.sessions = Some(value.to_vec()),
        node::replay::SCRIPTS_AUX => report.scripts = Some(value.to_vec()),
        node::group_settings::AUX => report.settings = Some(value.to_vec()),
        b"repl-stream-db" => report.stream_db = stdx::parse_i64(value),
        _ => {}
    }
}

/// Empties all databases; the tables are freed elsewhere.
pub fn flush_all(node: &Node) {
    node.storage.free(Vec::new(), take_all(node));
}

/// Empties all databases, and returns their tables.
pub fn take_all(node: &Node) -> Vec<DbStripe> {
    take_all_after(node, || {})
}

/// The same; `first` is called under the same hold of all stripes.
pub fn take_all_after(node: &Node, first: impl FnOnce()) -> Vec<DbStripe> {
    let options = KeyOptions {
        now: node.base.now().unix(),
        expire: ExpireRule::Ignore,
        notify: 0,
        touch: false,
        policy: MemoryPolicy::Lru,
    };
    let mut keys = Keys::new(node.keyspace.hold(node.keyspace.all()), 0, options);
    first();
    let (_, tables) = keys.flush(None);
    node.scripts.flush_functions();
    node.data_set_emptied();
    tables
}
