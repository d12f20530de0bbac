//! Which file a data server starts from, and the place in the replication history that the file proves.

use super::aof::tail::Place;
use super::aof::{self, Files};
use super::damage::Damage;
use super::host::Tools;
use super::load::{self, Expired, LoadHow, LoadReport};
use super::newest::{Kind, Stored};
use super::{cache, random_seed};
use crate::log::NOTICE;
use config::Config;
use node::{DataFile, Node, SyncFile, Worker};
use os::fs::File;
use os::time::Instant;
use persistence::aof::link::{self, Chain};
use persistence::aof::{History, Manifest};
use replication::{QuietEnd, Rebuilt, ReplId};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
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

/// What a server is configured to store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeps {
    /// It was told `appendonly yes`.
    Aof,
    /// Snapshots, and perhaps an AOF that nobody has asked for.
    Rdb,
    /// It has no save points, and was not told about the AOF.
    NoRdb,
    /// It has no save points, and was told `appendonly no`.
    Nothing,
}

impl Keeps {
    pub fn of(config: &Config, is_aof_given: bool) -> Keeps {
        match config {
            config if config.was_told_aof() => Keeps::Aof,
            config if !config.save.is_empty() => Keeps::Rdb,
            _ if is_aof_given => Keeps::Nothing,
            _ => Keeps::NoRdb,
        }
    }
}

/// Loads the data. An error is the last line of the log.
pub fn load(
    node: &Node,
    worker: &mut Worker,
    config: &Config,
    tools: &Tools,
    sync: &SyncFile,
    keeps: Keeps,
) -> Result<Found, String> {
    let Some(supervisor) = &tools.supervisor else {
        let mut loader =
            Loader { node, worker, config, files: Files::new(config), sync, is_machine: false };
        return loader.load_newest(tools, keeps).map_err(|damage| damage.why);
    };
    let is_volatile = !config.appendonly && !super::shutdown::saves_by_default(tools);
    let staged = supervisor.staged.as_ref();
    let moved = staged.map(|it| in_subdirectory(config, it.dir));
    let config = moved.as_ref().unwrap_or(config);
    let mut loader =
        Loader { node, worker, config, files: Files::new(config), sync, is_machine: true };
    loop {
        let damage = match loader.load_as_machine(is_volatile) {
            Ok(_) if staged.is_some_and(|it| !(it.settle)()) => {
                return Err("The loaded data is dropped, because no group has taken it.".into());
            }
            Ok(found) => return Ok(found),
            Err(damage) => damage,
        };
        let why = damage.why.clone();
        if damage.files.is_empty() || !(supervisor.repair)(damage) {
            return Err(why);
        }
        tools.set_aside.refresh();
        loader.start_over();
    }
}

/// An error that moving files away would not repair.
fn fatal(why: String) -> Damage {
    Damage { files: Vec::new(), why }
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
    sync: &'a SyncFile,
    is_machine: bool,
}

impl Loader<'_> {
    /// A separate server loads the newest data, or refuses. It sets the other file aside if it would overwrite data that only
    /// that file may have.
    fn load_newest(&mut self, tools: &Tools, keeps: Keeps) -> Result<Found, Damage> {
        let (config, stored) = (self.config, Stored::in_dir(Path::new(""), self.config));
        let [rdb, aof] =
            [config.dbfilename.as_path(), &self.files.dir].map(|it| os::folder().join(it));
        let [rdb_name, aof_name] = [&rdb, &aof].map(|path| path.display());
        let may_be_anothers = !config.appendonly
            && tools.file.container.is_none()
            && aof::default::may_be_anothers(config)
            && !stored.lists_rdb();
        let is_taken = tools.shares_dir.load(Relaxed);
        let is_volatile =
            matches!(keeps, Keeps::NoRdb | Keeps::Nothing) && !self.has_complete_aof();
        let is_unwanted = is_volatile && (keeps == Keeps::Nothing || !stored.has_log());
        if is_taken || may_be_anothers || is_unwanted {
            if stored.has_log() && !is_taken {
                crate::log::warning(&format!(
                    "The AOF in {aof_name} is not loaded, because `appendonly` is off."
                ));
            }
            return self.load_rdb_beside_aof();
        }
        let kind = self.choose(&stored, keeps).ok_or_else(|| {
            fatal(format!(
                "The AOF in {aof_name} is newer than {rdb_name}, which may be a restored backup. To keep the latest writes, move \
                 the RDB away or set `appendonly yes`. To load the RDB, move the AOF away."
            ))
        })?;
        let report = |moved: std::io::Result<PathBuf>, loaded: &str, other: &str| {
            let dir = moved.map_err(|error| {
                fatal(format!("Can't set the {other} aside: {}.", os::sys::reason(&error)))
            })?;
            crate::log::warning(&format!(
                "The {loaded} is loaded, because it is the newer file. The {other} is now in {}: delete it once the data proves right.",
                dir.display()
            ));
            Ok(())
        };
        match kind {
            Kind::Rdb if config.appendonly && stored.has(Kind::Aof) => {
                let found = self.load_rdb(Manifest::default())?;
                let mut files = Damage::of_aof(&self.files, String::new()).files;
                files.push(os::folder().join(config.appendfilename.as_path()));
                files.retain(|path| os::fs::metadata(path).is_ok_and(|it| it.is_file()));
                let moved = match aof::covers::is_saved(&self.files) {
                    true => tools.set_aside.keep_saved(&files),
                    false => tools.set_aside.keep_unloaded(&files),
                };
                report(moved, "RDB", "AOF").map(|()| found)
            }
            Kind::Rdb => self.load_rdb_beside_aof(),
            Kind::Aof => {
                let manifest = self.open_aof()?;
                let found = self.load_aof(manifest)?;
                let has_keys = self.node.keyspace.key_count() > 0;
                if is_volatile && has_keys && !stored.has(Kind::Rdb) {
                    return Err(fatal(format!(
                        "{aof_name} holds an AOF with data, but this server is set to store nothing. Set `appendonly yes` to keep \
                         that data. To start empty, set `appendonly no` or move the AOF away."
                    )));
                }
                let hides_keys =
                    !has_keys && !stored.lists_rdb() && load::has_no_key(&rdb) == Ok(false);
                if hides_keys || (stored.has_later_rdb() && !self.aof_reaches_rdb()) {
                    report(
                        tools.set_aside.keep_unloaded(std::slice::from_ref(&rdb)),
                        "AOF",
                        "RDB",
                    )?;
                } else if keeps != Keeps::Aof && stored.has_rdb_put_back() {
                    crate::log::warning(&format!(
                        "The AOF is loaded, because it has the data of {rdb_name} and all later writes. To restore the RDB, stop \
                         the server, put that file back, and move {aof_name} away."
                    ));
                }
                Ok(found)
            }
        }
    }

    /// Replication offsets correct the files' times, unless the RDB may have been restored.
    fn choose(&self, stored: &Stored, keeps: Keeps) -> Option<Kind> {
        let kind = match keeps {
            Keeps::Aof => Some(stored.newest_with_aof()),
            _ => stored.newest_otherwise(),
        };
        let is_member = self.node.ha.in_sync().is_on() && !aof::is_implied(self.node);
        match kind {
            Some(Kind::Rdb) if (keeps == Keeps::Aof || is_member) && self.aof_reaches_rdb() => {
                Some(Kind::Aof)
            }
            None if is_member && self.has_complete_aof() => Some(Kind::Aof),
            kind => kind,
        }
    }

    fn has_complete_aof(&self) -> bool {
        self.node.ha.in_sync().is_on() && self.sync.last_complete().is_some_and(|file| file.is_aof)
    }

    fn aof_reaches_rdb(&self) -> bool {
        let manifest = self.files.read_manifest().unwrap_or_default();
        self.end_of_aof(&manifest).zip(self.end_of_rdb()).is_some_and(|(aof, rdb)| {
            !aof.history.is_empty() && aof.history == rdb.history && aof.offset >= rdb.offset
        })
    }

    /// A machine loads the configured kind of file, unless its sync state proves the other one newer. The group judges the rest.
    fn load_as_machine(&mut self, is_volatile: bool) -> Result<Found, Damage> {
        let wants_aof = self.config.appendonly;
        let manifest = match wants_aof {
            true => self.open_aof()?,
            false => self.read_manifest()?,
        };
        let is_single_file = wants_aof && self.is_single_file(&manifest);
        // A cache must not go back to an AOF of long ago at each start.
        let may_choose = !is_volatile || self.sync.last_complete().is_some_and(|file| file.is_aof);
        let (aof, rdb) = (self.end_of_aof(&manifest), self.end_of_rdb());
        let (own, other) = if wants_aof { (aof, rdb) } else { (rdb, aof) };
        let prefers_other =
            other.is_some_and(|other| own.is_none_or(|own| self.sync.prefers(&other, &own)));
        if may_choose && prefers_other && !is_single_file {
            let [own, other] = if wants_aof { ["AOF", "RDB"] } else { ["RDB", "AOF"] };
            crate::log::warning(&format!(
                "Loading the {other}, because the {own} is missing or older."
            ));
            match self.load_kind(!wants_aof, manifest.clone()) {
                Ok(found) => return Ok(found),
                Err(Damage { why, .. }) => {
                    crate::log::warning(&format!(
                        "Going on without the {other}, after this error: {why}"
                    ));
                    self.start_over();
                }
            }
        }
        self.load_kind(wants_aof, manifest)
    }

    fn load_kind(&mut self, is_aof: bool, manifest: Manifest) -> Result<Found, Damage> {
        if is_aof { self.load_aof(manifest) } else { self.load_rdb(manifest) }
    }

    fn start_over(&self) {
        load::flush_all(self.node);
        self.node.log.forget_restored();
    }

    fn end_of_rdb(&self) -> Option<DataFile> {
        let head = load::read_head(self.node, File::open(self.config.dbfilename.as_path()).ok()?);
        Some(rdb_end(restored_of(self.node, &head).as_ref()))
    }

    fn end_of_aof(&self, manifest: &Manifest) -> Option<DataFile> {
        (!manifest.is_empty()).then(|| aof_end(self.files.end(manifest)))
    }

    fn read_manifest(&self) -> Result<Manifest, Damage> {
        self.files.read_manifest().map_err(|why| Damage::of_aof(&self.files, why))
    }

    /// The manifest with every part that belongs to it.
    fn open_aof(&self) -> Result<Manifest, Damage> {
        let (files, listed) = (&self.files, self.read_manifest()?);
        let mut manifest = aof::rebuild::complete(files, listed.clone())
            .map_err(|why| Damage::of_aof(files, why))?;
        if manifest != listed {
            let path = files.manifest();
            crate::log::warning(&format!(
                "{} is missing or incomplete, so the AOF files beside it are loaded by their names.",
                path.display()
            ));
            files.write_manifest(&manifest).map_err(|error| {
                fatal(format!("Can't write {}: {}.", path.display(), os::sys::reason(&error)))
            })?;
        }
        if !self.is_single_file(&manifest) {
            aof::load::upgrade(files, &mut manifest).map_err(fatal)?;
        }
        Ok(manifest)
    }

    fn is_single_file(&self, manifest: &Manifest) -> bool {
        manifest.is_empty() && aof::load::has_single_file(&self.files)
    }

    /// The AOF of Redis 6 moves into the AOF's directory only once it has loaded, so that Redis still finds it after a refusal.
    fn load_aof(&mut self, mut manifest: Manifest) -> Result<Found, Damage> {
        if !self.is_single_file(&manifest) {
            return self.load_parts(manifest).map_err(|why| Damage::of_aof(&self.files, why));
        }
        let files = self.files.clone();
        self.files.dir = ".".into();
        let found = self.load_parts(aof::load::single_file_manifest(&files));
        self.files = files;
        let path = os::folder().join(self.config.appendfilename.as_path());
        let found = found.map_err(|why| Damage { files: vec![path], why })?;
        if self.config.appendonly {
            aof::load::upgrade(&self.files, &mut manifest).map_err(fatal)?;
        }
        Ok(Found { manifest, ..found })
    }

    /// The AOF stays as it is, and a later rewrite continues its manifest.
    fn load_rdb_beside_aof(&self) -> Result<Found, Damage> {
        self.load_rdb(self.read_manifest()?)
    }

    fn load_rdb(&self, manifest: Manifest) -> Result<Found, Damage> {
        let files = vec![os::folder().join(self.config.dbfilename.as_path())];
        let restored = load_data(self.node, self.config, self.is_machine)
            .map_err(|why| Damage { files, why })?;
        let has_data = restored.is_some() || self.node.keyspace.key_count() > 0;
        Ok(Found {
            manifest,
            chain: None,
            data: has_data.then(|| rdb_end(restored.as_ref())),
            restored,
        })
    }

    fn load_parts(&mut self, manifest: Manifest) -> Result<Found, String> {
        let (node, files) = (self.node, &self.files);
        let aof::load::Found::Loaded(place) = aof::load::load(node, self.worker, files, &manifest)?
        else {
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
                .map_or(node.keyspace.key_count() > 0, |place| place.is_extended),
            ..aof_end(place.as_ref().map(|place| place.history))
        };
        let restored = go_on_from_file(node, self.config, place, self.is_machine);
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
fn go_on_from_file(
    node: &Node,
    config: &Config,
    place: Option<Place>,
    is_machine: bool,
) -> Option<Restored> {
    let mut place =
        place.filter(|place| (place.history.db as usize) < node.keyspace.databases())?;
    if config.replicaof.is_some() && !node.log.expects_backup() {
        (place.tail, place.earlier) = Default::default();
    }
    place.quiet.take_if(|_| !is_machine);
    place.fill_quiet_end(config.repl_backlog_size);
    let Place { history, tail, earlier, public_from, archived, is_torn, quiet, .. } = place;
    let quiet = quiet.map(|(from, ends)| {
        let known = ends.iter().filter_map(|(id, end)| Some((ReplId::parse(id)?, *end)));
        QuietEnd { from, histories: known.collect() }
    });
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
    let rebuilt = Rebuilt { tail, earlier, public_from, archived, quiet };
    let mut restored =
        Restored { replid, offset: history.offset, stream_db: history.db, is_torn, rebuilt };
    if config.replicaof.is_none() {
        restored.apply(node, false);
    }
    (!is_torn).then_some(restored)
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
        let has_only_foreign_keys = is_replica && node.slots.has_only_foreign_keys();
        let facts = role::HistoryFacts { is_replica, is_torn, has_only_foreign_keys };
        match node.ha.role().ask(|role| role.restore_history(facts)) {
            role::Restore::Nothing => {}
            role::Restore::AsMaster => {
                node.log.restore_as_master(replid, offset, stream_db);
                node.log.inherit(rebuilt);
            }
            role::Restore::AsAncestor => node.log.restore_near(replid, offset),
            role::Restore::AsReplica { keeps_data } => {
                node.log.restore_as_replica(replid, offset, stream_db);
                node.log.inherit(rebuilt);
                node.ha.repl().link().note_restored();
                if keeps_data {
                    node.ha().keep_data();
                }
            }
        }
    }
}

/// A machine's clock may be wrong until it is compared, so it drops no key here.
fn load_data(node: &Node, config: &Config, is_machine: bool) -> Result<Option<Restored>, String> {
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
    node.storage
        .persistence
        .note_load_size(node.base.now().unix(), file.metadata().map_or(0, |meta| meta.len()));
    // A master's history goes on from where the file ends, and the removals of expired keys are the
    // first that happens in it.
    let restore = |report: &LoadReport| {
        if let Some(mut restored) = restored_of(node, report) {
            restored.apply(node, false);
        }
    };
    let is_master = config.replicaof.is_none();
    let how = LoadHow {
        expired: if is_master && !is_machine { Expired::DropAndTell } else { Expired::Keep },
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
