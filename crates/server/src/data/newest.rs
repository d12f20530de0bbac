//! Which holds the newer data, where a directory has both an RDB and an AOF.
//!
//! The AOF's [list of RDBs](super::aof::covers) answers that for the files of one server. An RDB that it does not list was
//! saved without the AOF or was put there by somebody, and the files' times decide.

use super::aof::covers::{self, Digest};
use super::aof::{self, Files};
use config::Config;
use os::fs::{self, File, Metadata};
use persistence::aof::Manifest;
use persistence::rdb::{Event, RdbReader, ReadOptions};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// `chown -R` changes all files within this time.
const SAME_CHANGE: Duration = Duration::from_millis(100);

/// A Unix time, if the file system keeps it.
type Time = Option<Duration>;

/// One of the two forms of stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `dbfilename`
    Rdb,
    /// The parts in `appenddirname`, or the single file of Redis 6.
    Aof,
}

#[derive(Clone, Copy, Debug, Default)]
struct Rdb {
    /// When its snapshot began, at the latest. Unlike `written`, a copy keeps this.
    began: Time,
    written: Time,
    /// When it got its name or owner.
    placed: Time,
    has_keys: bool,
    /// The first base with which the AOF has its data, if the AOF lists it.
    covered_from: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Aof {
    written: Time,
    placed: Time,
    /// When its list of RDBs was written. An empty list is only this start's lock.
    listed: Time,
    base_seq: i64,
    /// It is only a base, which BGREWRITEAOF has written while the AOF was off.
    is_snapshot: bool,
}

/// The data files of a directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stored {
    rdb: Option<Rdb>,
    aof: Option<Aof>,
}

impl Stored {
    /// Looks at the files that `config` names in `dir`. A file that cannot be read counts as present.
    pub fn in_dir(dir: &Path, config: &Config) -> Stored {
        let files = files_in(dir, config);
        let single = dir.join(config.appendfilename.as_path());
        let rdb = look_at_rdb(&dir.join(config.dbfilename.as_path()), &files);
        Stored { rdb, aof: look_at_aof(&files, single) }
    }

    /// Whether there is such a file.
    pub fn has(&self, kind: Kind) -> bool {
        match kind {
            Kind::Rdb => self.rdb.is_some(),
            Kind::Aof => self.aof.is_some(),
        }
    }

    /// Whether the AOF is one that a server has appended to.
    pub fn has_log(&self) -> bool {
        self.aof.is_some_and(|aof| !aof.is_snapshot)
    }

    /// Whether the server of the AOF has written or loaded the RDB.
    pub fn lists_rdb(&self) -> bool {
        self.rdb.is_some_and(|rdb| rdb.covered_from.is_some())
    }

    /// Whether somebody has written a listed RDB again, as the restore of the latest backup does.
    pub fn has_rdb_put_back(&self) -> bool {
        let is_later = |(rdb, aof): (Rdb, Aof)| rdb.written > aof.written.max(aof.listed);
        self.lists_rdb() && self.rdb.zip(self.aof).is_some_and(is_later)
    }

    /// Whether the RDB may have writes that the AOF lacks.
    pub fn has_later_rdb(&self) -> bool {
        let is_later = |(rdb, aof): (Rdb, Aof)| rdb.has_keys && rdb.began > aof.written;
        !self.lists_rdb() && self.rdb.zip(self.aof).is_some_and(is_later)
    }

    /// Whether the AOF may have writes that the RDB lacks.
    pub fn has_later_aof(&self) -> bool {
        self.rdb.zip(self.aof).is_some_and(|(rdb, aof)| aof.written > rdb.began)
    }

    /// The newer one, for a server that was told `appendonly yes`. Its operator restores the AOF, so one that was put in place after
    /// the RDB wins.
    pub fn newest_with_aof(&self) -> Kind {
        let Some((rdb, aof)) = self.unlisted() else { return self.by_list() };
        let is_restored = aof.placed > rdb.placed.map(|at| at + SAME_CHANGE);
        if self.has_later_rdb() && !is_restored { Kind::Rdb } else { Kind::Aof }
    }

    /// The same for any other server. Its operator restores the RDB, so `None` if that is the older file: it may be a backup.
    pub fn newest_otherwise(&self) -> Option<Kind> {
        let Some((rdb, aof)) = self.unlisted() else { return Some(self.by_list()) };
        // Without a list both may be one server's files, copied in any order.
        let time = if aof.listed.is_some() { rdb.written } else { rdb.began };
        (aof.is_snapshot || time >= aof.written).then_some(Kind::Rdb)
    }

    /// Both files, if the AOF does not list the RDB.
    fn unlisted(&self) -> Option<(Rdb, Aof)> {
        self.rdb.zip(self.aof).filter(|_| !self.lists_rdb())
    }

    /// The only file, or the one that the list names.
    fn by_list(&self) -> Kind {
        let Some(aof) = self.aof else { return Kind::Rdb };
        let is_ahead = self.rdb.and_then(|rdb| rdb.covered_from) > Some(aof.base_seq);
        if is_ahead && aof.written <= aof.listed { Kind::Rdb } else { Kind::Aof }
    }
}

fn files_in(dir: &Path, config: &Config) -> Files {
    Files { dir: dir.join(config.appenddirname.as_path()), ..Files::new(config) }
}

fn look_at_rdb(path: &Path, files: &Files) -> Option<Rdb> {
    let found = match fs::metadata(path) {
        Ok(found) if found.is_dir() => return None,
        Ok(found) => found,
        Err(error) => return (error.kind() != std::io::ErrorKind::NotFound).then(Rdb::default),
    };
    Some(Rdb {
        began: snapshot_began(path).into_iter().chain(found.modified()).min(),
        written: found.modified(),
        placed: found.changed(),
        has_keys: super::load::has_no_key(path) != Ok(true),
        covered_from: Digest::of(path).ok().and_then(|digest| covers::find(files, &digest)),
    })
}

/// The end of the second in the field `ctime`.
fn snapshot_began(rdb: &Path) -> Time {
    Some(Duration::from_secs(stdx::parse_u64(&aux_field(rdb, b"ctime")?)?.checked_add(1)?))
}

fn aux_field(rdb: &Path, wanted: &[u8]) -> Option<Vec<u8>> {
    let mut reader = RdbReader::new(File::open(rdb).ok()?, ReadOptions::default());
    loop {
        let Event::Aux { name, value } = reader.next_event().ok()? else { return None };
        if name == wanted {
            return Some(value.to_vec());
        }
    }
}

fn look_at_aof(files: &Files, single: PathBuf) -> Option<Aof> {
    let text = fs::read(files.manifest());
    let has_manifest = text.is_ok() || fs::metadata(files.manifest()).is_ok();
    let listed = text.ok().and_then(|text| Manifest::parse(&text).ok());
    let whole = aof::rebuild::complete(files, listed.clone().unwrap_or_default()).ok();
    let mut parts = files.parts();
    parts.extend(listed.iter().flat_map(|it| it.files()).map(|it| files.part(&it.name)));
    let mut found: Vec<Metadata> = parts.iter().flat_map(fs::metadata).collect();
    let is_single = found.iter().all(|it| it.len() == 0) && !has_manifest;
    if is_single {
        match fs::metadata(single) {
            Ok(file) => found = vec![Some(file).filter(Metadata::is_file)?],
            Err(error) => return (error.kind() != std::io::ErrorKind::NotFound).then(Aof::default),
        }
    }
    Some(Aof {
        written: found.iter().filter_map(Metadata::modified).max(),
        placed: found.iter().filter_map(Metadata::changed).min(),
        listed: fs::metadata(files.covers())
            .ok()
            .filter(|it| it.len() > 0)
            .and_then(|it| it.modified()),
        base_seq: whole.as_ref().map_or(0, |it| it.base_seq),
        is_snapshot: listed.is_some() && whole.is_some_and(|it| it.incrs.is_empty()),
    })
}

/// When a directory's data was last written.
pub fn last_write(dir: &Path, config: &Config) -> Option<Duration> {
    let Stored { rdb, aof } = Stored::in_dir(dir, config);
    rdb.and_then(|it| it.began).max(aof.and_then(|it| it.written))
}

/// The replication ID and offset at which a directory's newest data ends, if its file says so.
fn end_of(dir: &Path, config: &Config) -> Option<(Vec<u8>, u64)> {
    if Stored::in_dir(dir, config).newest_with_aof() == Kind::Rdb {
        let rdb = dir.join(config.dbfilename.as_path());
        return aux_field(&rdb, b"repl-id").zip(stdx::parse_u64(&aux_field(&rdb, b"repl-offset")?));
    }
    let files = files_in(dir, config);
    let end = files.end(&Manifest::parse(&fs::read(files.manifest()).ok()?).ok()?)?;
    Some((end.id.to_vec(), end.offset))
}

/// Whether the data in `dir` is certain to include that in `other`.
pub fn has_all_of(dir: &Path, other: &Path, config: &Config) -> bool {
    let Stored { rdb, aof } = Stored::in_dir(other, config);
    let ends = end_of(dir, config).zip(end_of(other, config));
    (aof.is_none() && rdb.is_some_and(|rdb| !rdb.has_keys))
        || ends.is_some_and(|(own, other)| own.0 == other.0 && own.1 >= other.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Time {
        Some(Duration::from_secs(secs))
    }

    /// An RDB that was saved in place at one time, and an AOF that was last written at another.
    fn saved(rdb: u64, aof: u64) -> (Rdb, Aof) {
        let (began, written) = (at(rdb), at(aof));
        (
            Rdb { began, written: began, placed: began, has_keys: true, covered_from: None },
            Aof { written, placed: written, listed: None, base_seq: 3, is_snapshot: false },
        )
    }

    fn choices(rdb: Rdb, aof: Aof) -> (Kind, Option<Kind>) {
        let stored = Stored { rdb: Some(rdb), aof: Some(aof) };
        (stored.newest_with_aof(), stored.newest_otherwise())
    }

    const RDB: (Kind, Option<Kind>) = (Kind::Rdb, Some(Kind::Rdb));
    const AOF: (Kind, Option<Kind>) = (Kind::Aof, Some(Kind::Aof));

    #[test]
    fn a_listed_rdb_wins_only_until_the_aof_has_its_data() {
        let (rdb, aof) = saved(20, 10);
        assert_eq!(choices(Rdb { covered_from: Some(3), ..rdb }, aof), AOF);
        let ahead = Rdb { covered_from: Some(4), ..rdb };
        assert_eq!(choices(ahead, Aof { listed: at(20), ..aof }), RDB);
        assert_eq!(choices(ahead, Aof { listed: at(20), written: at(30), ..aof }), AOF);
    }

    #[test]
    fn times_decide_about_any_other_rdb() {
        let (rdb, aof) = saved(20, 10);
        assert_eq!(choices(rdb, aof), RDB);
        assert_eq!(choices(Rdb { has_keys: false, ..rdb }, aof), (Kind::Aof, Some(Kind::Rdb)));
        let (rdb, aof) = saved(10, 20);
        assert_eq!(choices(rdb, aof), (Kind::Aof, None));
        assert_eq!(choices(rdb, Aof { is_snapshot: true, ..aof }), (Kind::Aof, Some(Kind::Rdb)));
    }

    #[test]
    fn a_restored_file_wins_if_the_settings_select_it() {
        let (rdb, aof) = saved(10, 20);
        let copied = Rdb { written: at(30), placed: at(30), ..rdb };
        assert_eq!(choices(copied, Aof { listed: at(20), ..aof }), (Kind::Aof, Some(Kind::Rdb)));
        assert_eq!(choices(copied, aof), (Kind::Aof, None));
        let (rdb, aof) = saved(20, 10);
        assert_eq!(choices(rdb, Aof { placed: at(30), ..aof }), (Kind::Aof, Some(Kind::Rdb)));
        let given_away = (Rdb { placed: at(30), ..rdb }, Aof { placed: at(30), ..aof });
        assert_eq!(choices(given_away.0, given_away.1), RDB);
    }
}
