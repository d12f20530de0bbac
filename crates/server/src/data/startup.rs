//! Which file a data server starts from, and the place in the replication history that the file proves.

use super::aof::tail::Place;
use super::aof::{self, Files};
use super::damage::Damage;
use super::host::Tools;
use super::load::{self, Expired, LoadHow, LoadReport};
use super::{cache, random_seed};
use crate::io::leftovers;
use crate::log::{NOTICE, WARNING};
use config::Config;
use node::{DataFile, Node, SyncFile, Worker};
use os::fs::File;
use os::time::Instant;
use persistence::aof::link::{self, Chain};
use persistence::aof::{History, Manifest, history};
use replication::{Rebuilt, ReplId};
use stdx::Routine;

/// What was loaded.
#[derive(Default)]
pub struct Found {
    pub manifest: Manifest,
    /// Present if the data came from the AOF.
    pub chain: Option<Chain>,
    pub data: Option<DataFile>,
    pub restored: Option<Restored>,
}

/// Loads the data. An error is the last line of the log.
pub fn load(
    node: &Node,
    worker: &mut Worker,
    config: &Config,
    tools: &Tools,
    sync: &SyncFile,
) -> Result<Found, String> {
    // Elsewhere only the configured kind of file counts, as in Redis.
    let may_choose = node.in_sync().is_on() || tools.supervisor.is_some();
    let is_volatile = !config.appendonly && !super::shutdown::saves_by_default(tools);
    let sync = may_choose.then_some(sync);
    let staged = tools.supervisor.as_ref().and_then(|it| it.staged.as_ref());
    let moved = staged.map(|it| in_subdirectory(config, it.dir));
    let config = moved.as_ref().unwrap_or(config);
    let mut loader = Loader { node, worker, config, files: Files::new(config), sync, is_volatile };
    loop {
        let damage = match loader.load() {
            Ok(_) if staged.is_some_and(|it| !(it.settle)()) => {
                return Err("The loaded data is dropped, because no group has taken it.".into());
            }
            Ok(found) => return Ok(found),
            Err(damage) => damage,
        };
        let why = damage.why.clone();
        let supervisor = tools.supervisor.as_ref().filter(|_| !damage.files.is_empty());
        if !supervisor.is_some_and(|supervisor| (supervisor.repair)(damage)) {
            return Err(why);
        }
        tools.set_aside.refresh();
        loader.start_over();
    }
}

fn in_subdirectory(config: &Config, dir: &str) -> Config {
    let inside = |name: &config::Text| [dir.as_bytes(), b"/", name.as_bytes()].concat().into();
    let (appenddirname, dbfilename) = (inside(&config.appenddirname), inside(&config.dbfilename));
    Config { appenddirname, dbfilename, ..config.clone() }
}

struct Loader<'a> {
    node: &'a Node,
    worker: &'a mut Worker,
    config: &'a Config,
    files: Files,
    /// Present if the other kind of file may be loaded.
    sync: Option<&'a SyncFile>,
    /// The node is to have no persistence.
    is_volatile: bool,
}

impl Loader<'_> {
    fn load(&mut self) -> Result<Found, Damage> {
        let (config, files) = (self.config, &self.files);
        let mut manifest = files.read_manifest().map_err(|why| Damage::of_aof(files, why))?;
        if config.appendonly && manifest.is_empty() && aof::load::has_single_file(files) {
            return self.load_single_file(manifest);
        }
        if config.appendonly {
            let now = self.worker.now.unix().secs();
            leftovers::set_parts_aside(&files.dir, &files.filename, &manifest, now)
                .and_then(|()| aof::load::upgrade(files, &mut manifest))
                .map_err(|why| Damage { files: Vec::new(), why })?;
        }
        if self.prefers_other_kind(&manifest) {
            let [own, other] = if config.appendonly { ["AOF", "RDB"] } else { ["RDB", "AOF"] };
            crate::log::warning(&format!(
                "Loading the {other}, because the {own} is missing or older."
            ));
            match self.load_kind(!config.appendonly, manifest.clone()) {
                Ok(found) => return Ok(found),
                Err(Damage { why, .. }) => {
                    crate::log::warning(&format!(
                        "Going on without the {other}, after this error: {why}"
                    ));
                    self.start_over();
                }
            }
        }
        self.load_kind(config.appendonly, manifest)
    }

    /// The AOF of Redis 6 moves into the AOF's directory only once it has loaded, so that Redis still finds it after a refusal.
    fn load_single_file(&mut self, mut manifest: Manifest) -> Result<Found, Damage> {
        let fatal = |why| Damage { files: Vec::new(), why };
        let (now, files) = (self.worker.now.unix().secs(), self.files.clone());
        leftovers::set_parts_aside(&files.dir, &files.filename, &manifest, now).map_err(fatal)?;
        self.files.dir = ".".into();
        let found = self.load_aof(aof::load::single_file_manifest(&files));
        self.files = files;
        let path = os::folder().join(self.config.appendfilename.as_path());
        let found = found.map_err(|why| Damage { files: vec![path], why })?;
        aof::load::upgrade(&self.files, &mut manifest).map_err(fatal)?;
        Ok(Found { manifest, ..found })
    }

    fn start_over(&self) {
        load::flush_all(self.node);
        self.node.log().forget_restored();
    }

    fn prefers_other_kind(&self, manifest: &Manifest) -> bool {
        let Some(sync) = self.sync else { return false };
        // A cache must not go back to an AOF of long ago at each start.
        if self.is_volatile && !sync.last_complete().is_some_and(|file| file.is_aof) {
            return false;
        }
        let rdb = File::open(self.config.dbfilename.as_path()).ok().map(|file| {
            let head = load::read_head(self.node, file);
            rdb_end(restored_of(self.node, &head).as_ref())
        });
        let aof = (!manifest.is_empty()).then(|| {
            let mut parts =
                manifest.incrs.iter().rev().flat_map(|it| File::open(self.files.part(&it.name)));
            let last = parts.find(|file| file.metadata().is_ok_and(|it| it.len() > 0));
            aof_end(last.and_then(|mut file| history::end_of(&mut file).ok()?))
        });
        let (own, other) = if self.config.appendonly { (aof, rdb) } else { (rdb, aof) };
        other.is_some_and(|other| own.is_none_or(|own| sync.prefers(&other, &own)))
    }

    fn load_kind(&mut self, is_aof: bool, manifest: Manifest) -> Result<Found, Damage> {
        if is_aof {
            return self.load_aof(manifest).map_err(|why| Damage::of_aof(&self.files, why));
        }
        let files = vec![os::folder().join(self.config.dbfilename.as_path())];
        let restored = load_data(self.node, self.config).map_err(|why| Damage { files, why })?;
        let has_data = restored.is_some() || self.node.keyspace().key_count() > 0;
        Ok(Found {
            manifest,
            chain: None,
            data: has_data.then(|| rdb_end(restored.as_ref())),
            restored,
        })
    }

    fn load_aof(&mut self, manifest: Manifest) -> Result<Found, String> {
        let (node, files) = (self.node, &self.files);
        let aof::load::Found::Loaded(place) = aof::load::load(node, self.worker, files, &manifest)?
        else {
            warn_of_unused_rdb(self.config);
            return Ok(Found { manifest, ..Found::default() });
        };
        let chain =
            link::check(&manifest, |info| File::open(files.part(&info.name)), random_seed())?;
        if let Some(name) = &chain.replaced {
            crate::log::warning(&format!(
                "{name} was edited or replaced, so the data continues no replication history."
            ));
        }
        let place = place.filter(|_| chain.replaced.is_none());
        let data = DataFile {
            is_torn: place.as_ref().is_some_and(|place| place.is_torn),
            is_edited: place
                .as_ref()
                .map_or(node.keyspace().key_count() > 0, |place| place.is_extended),
            ..aof_end(place.as_ref().map(|place| place.history))
        };
        let restored = go_on_from_file(node, self.config, place);
        Ok(Found { manifest, chain: Some(chain), data: Some(data), restored })
    }
}

fn aof_end(end: Option<History>) -> DataFile {
    let end = end.map(|end| (String::from_utf8_lossy(&end.id).into_owned(), end.offset));
    let (history, offset) = end.unwrap_or_default();
    DataFile { is_aof: true, history, offset, ..DataFile::default() }
}

fn rdb_end(end: Option<&Restored>) -> DataFile {
    let (history, offset) = end.map(|end| (end.replid.to_string(), end.offset)).unwrap_or_default();
    DataFile { history, offset, ..DataFile::default() }
}

/// Where the AOF ends in a history. A master takes that history up here, with the AOF's tail as its backlog.
fn go_on_from_file(node: &Node, config: &Config, place: Option<Place>) -> Option<Restored> {
    let Place { history, tail, earlier, public_from, archived, is_torn, .. } =
        place.filter(|place| (place.history.db as usize) < node.keyspace().databases())?;
    let replid = ReplId::parse(&history.id)?;
    let earlier =
        earlier.iter().rev().filter_map(|it| Some((ReplId::parse(&it.id)?, it.offset))).collect();
    if !is_torn {
        crate::log::routine(
            crate::log::NOTICE,
            Routine::AtStart,
            &format!(
                "The AOF ends at offset {} of replication ID {replid} and provides {} bytes of backlog",
                history.offset,
                tail.len()
            ),
        );
    }
    let rebuilt = Rebuilt { tail, earlier, public_from, archived };
    let mut restored =
        Restored { replid, offset: history.offset, stream_db: history.db, is_torn, rebuilt };
    if config.replicaof.is_none() {
        restored.apply(node, false);
    }
    (!is_torn).then_some(restored)
}

/// As in Redis, the RDB is not looked at when the append-only file is on.
fn warn_of_unused_rdb(config: &Config) {
    let path = config.dbfilename.as_path();
    if os::fs::metadata(path).is_ok_and(|m| m.is_file()) {
        crate::log::write(
            WARNING,
            &format!(
                "There is no append-only file yet, so the server starts empty although there is {}. To keep its data, stop this server (SHUTDOWN NOSAVE), start with `appendonly no`, and turn the append-only file on with CONFIG SET appendonly yes.",
                path.display()
            ),
        );
    }
}

/// Where a data set that was loaded had come in its history.
pub struct Restored {
    replid: ReplId,
    offset: u64,
    pub stream_db: u32,
    is_torn: bool,
    rebuilt: Rebuilt,
}

impl Restored {
    /// Does with the history what the role machine decides.
    pub fn apply(&mut self, node: &Node, is_replica: bool) {
        let rebuilt = std::mem::take(&mut self.rebuilt);
        let Restored { replid, offset, stream_db, is_torn, .. } = *self;
        let has_only_foreign_keys = is_replica && node.has_only_foreign_keys();
        let facts = role::HistoryFacts { is_replica, is_torn, has_only_foreign_keys };
        match node.role().ask(|role| role.restore_history(facts)) {
            role::Restore::Nothing => {}
            role::Restore::AsMaster => {
                node.log().restore_as_master(replid, offset, stream_db);
                node.log().inherit(rebuilt);
            }
            role::Restore::AsAncestor => node.log().restore_near(replid, offset),
            role::Restore::AsReplica { keeps_data } => {
                node.log().restore_as_replica(replid, offset, stream_db);
                if node.log().expects_backup() {
                    node.log().inherit(rebuilt);
                }
                node.repl().link().note_restored();
                if keeps_data {
                    node.ha().keep_data();
                }
            }
        }
    }
}

fn load_data(node: &Node, config: &Config) -> Result<Option<Restored>, String> {
    let path = config.dbfilename.as_path();
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(format!(
                "Fatal error loading the DB {}: {error}. Exiting.",
                path.display()
            ));
        }
    };
    let started = Instant::now();
    node.persistence()
        .note_load_size(node.now().unix(), file.metadata().map_or(0, |meta| meta.len()));
    // A master's history goes on from where the file ends, and the removals of expired keys are the
    // first that happens in it.
    let restore = |report: &LoadReport| {
        if let Some(mut restored) = restored_of(node, report) {
            restored.apply(node, false);
        }
    };
    let is_master = config.replicaof.is_none();
    let how = LoadHow {
        expired: if is_master { Expired::DropAndTell } else { Expired::Keep },
        replace: false,
        done_before: 0,
        header: is_master.then_some(&restore as &dyn Fn(&LoadReport)),
        beside: None,
    };
    crate::log::write(NOTICE, "Loading RDB produced by an earlier run");
    let report = load::load(node, cache::ReadOnce::buffered(file), how).map_err(|why| {
        format!(
            "Fatal error loading the DB, check server logs. Exiting. {}: {why}. Restore a good copy of the file, or move it away to start empty.",
            path.display()
        )
    })?;
    crate::log::write(
        NOTICE,
        &format!("DB loaded from disk: {:.3} seconds", started.elapsed().as_secs_f64()),
    );
    Ok(restored_of(node, &report))
}

/// The place in a history that a file tells.
fn restored_of(node: &Node, report: &LoadReport) -> Option<Restored> {
    let replid = ReplId::parse(report.repl_id.as_ref()?.as_bytes())?;
    // Above that the offsets of the stream would leave what INFO and ACK can say.
    let offset = report.repl_offset.filter(|&offset| offset <= i64::MAX as u64 / 2)?;
    let stream_db = report.selected_db(node).ok()?;
    Some(Restored { replid, offset, stream_db, is_torn: false, rebuilt: Rebuilt::default() })
}
