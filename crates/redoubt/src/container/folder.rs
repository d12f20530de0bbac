//! Which folder of a volume is this node's.
//!
//! One volume may be mounted into all services of a compose file. Every node locks a folder, the
//! volume's own (`/data`) or one in it (`/data/node-1`, …), and writes into it whose it is. On the
//! next start it takes the folder that has its name. Whoever can't be told from another node gets an
//! error that names the variable to set; nobody takes another node's data, and no master that once
//! had data starts empty beside it without a word.
//!
//! Identically configured sentinels need no names. Each locks the first free directory of its kind
//! and continues as the sentinel whose ID and votes are stored there.
//!
//! The lock is flock(2): it works across the containers of one machine and ends with the process.
//! A lock file with a process id in it would be meaningless there: every container has a process 1.
//! It needs no more than the right to read: services may run as different users, and who can't write
//! another one's files must still see that they are taken.

use os::fs::try_lock;
use rustix::fs::{Access, access};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The file that says whose a folder is; its lock is held as long as the node runs.
pub const OWNER_FILE: &str = "redoubt-node";
/// Its lock is held while a folder is chosen.
const VOLUME_FILE: &str = ".redoubt-volume";
/// Most folders of a volume.
const FOLDERS_MAX: usize = 1000;
/// How long others may take to choose theirs.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long a node that is just ending may keep a folder.
const ENDING: Duration = Duration::from_secs(2);

/// Who wants a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// `REDOUBT_NODE_NAME`, or role, port and master.
    pub name: String,
    /// Whether a person gave the name.
    pub given: bool,
    /// Whether it is configured as a master with data of its own.
    pub master: bool,
    /// Whether it is configured as a replica.
    pub replica: bool,
    /// Whether it may take any free directory that has its name.
    pub interchangeable: bool,
}

/// A folder with its lock.
#[derive(Debug)]
pub struct Claim {
    /// The folder.
    pub dir: PathBuf,
    /// A random number of the node whose folder it is: by it sentinels know the node at another address.
    pub id: String,
    /// Something that the log should say.
    pub note: Option<String>,
    /// Why nothing can be saved there, if that is so.
    pub unwritable: Option<io::Error>,
    /// Holds the lock; closing it lets the folder go. There is none where nobody could write one.
    pub lock: Option<File>,
}

impl Claim {
    /// A folder where this node can't even leave its name.
    fn unwritable(dir: PathBuf, error: io::Error) -> Claim {
        let id = server::data::random_hex(40);
        Claim { dir, id, note: None, unwritable: Some(error), lock: None }
    }
}

/// What a folder looks like before the choice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Folder {
    /// 0 is the volume's own folder, N is `node-N`.
    number: usize,
    owner: Option<Owner>,
    /// Whether a running node has it.
    locked: bool,
    /// Whether it has files of a data set.
    data: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Owner {
    name: String,
    given: bool,
}

/// What to do with the volume.
#[derive(Debug, PartialEq, Eq)]
enum Choice {
    /// This folder.
    Take(usize),
    /// The first number that is free.
    New,
    /// A running node with the same name has this folder.
    SameName(usize),
    /// The data in this folder may be ours.
    MayBeOurs(usize),
}

/// Locks this node's folder of the volume `base`.
///
/// # Errors
/// When it is unclear which folder it is, or when there can be none; the text says what to do.
pub fn claim(base: &Path, who: &Identity) -> Result<Claim, String> {
    let volume = match open(&base.join(VOLUME_FILE)) {
        Ok(volume) => volume,
        // Nobody has left a name here, and this node can't either.
        Err(error) if !base.join(VOLUME_FILE).exists() => {
            return Ok(Claim::unwritable(base.to_path_buf(), error));
        }
        Err(error) => return Err(closed(&base.join(VOLUME_FILE), &error)),
    };
    let ending = Instant::now();
    let looking = |error| closed(base, &error);
    if !lock(&volume, PATIENCE).map_err(looking)? {
        return Err(format!(
            "Timed out waiting for another node's lock on {}.",
            base.join(VOLUME_FILE).display()
        ));
    }
    let (folders, choice) = loop {
        let folders = survey(base).map_err(looking)?;
        let choice = choose(&folders, who);
        // A node that is being replaced ends just now.
        if !matches!(choice, Choice::SameName(_)) || ending.elapsed() > ENDING {
            let is_sibling = who.interchangeable && matches!(choice, Choice::SameName(_));
            break (folders, if is_sibling { Choice::New } else { choice });
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    let number = match choice {
        Choice::Take(number) => number,
        Choice::New => new_folder(base)?,
        Choice::SameName(number) => return Err(same_name(&path_of(base, number), who)),
        Choice::MayBeOurs(number) => {
            let owner = folders.iter().find(|folder| folder.number == number);
            let owner = owner.and_then(|folder| folder.owner.clone()).unwrap_or_default();
            return Err(may_be_ours(&path_of(base, number), &owner, who));
        }
    };
    if choice == Choice::New && who.replica && folders[0].owner.is_none() {
        let dir = path_of(base, number);
        super::existing::copy_data(base, &dir).map_err(|error| {
            let _ = std::fs::remove_dir_all(&dir);
            format!("Cannot copy the data in {} for this replica: {error}", base.display())
        })?;
    }
    let note = note(base, &folders, &choice, number, who);
    take(path_of(base, number), who, note)
}

fn path_of(base: &Path, number: usize) -> PathBuf {
    if number == 0 { base.to_path_buf() } else { base.join(format!("node-{number}")) }
}

/// Decides by what was found; nothing is touched here.
fn choose(folders: &[Folder], who: &Identity) -> Choice {
    let owned_by_us =
        |folder: &&Folder| folder.owner.as_ref().is_some_and(|owner| owner.name == who.name);
    let mut own = folders.iter().filter(owned_by_us);
    if let Some(own) = if who.interchangeable { own.min_by_key(|f| f.locked) } else { own.next() } {
        return if own.locked { Choice::SameName(own.number) } else { Choice::Take(own.number) };
    }
    // Files without an owner come from another Redis image: they are the configured master's.
    if folders.iter().any(|f| f.number == 0 && f.owner.is_none() && (!f.data || who.master)) {
        return Choice::Take(0);
    }
    // A master by a description that nobody has: another service, or our own under new settings?
    let unclear = |folder: &&Folder| {
        folder.data
            && !folder.locked
            && folder.owner.as_ref().is_some_and(|o| !o.given && o.name.starts_with("server"))
    };
    match folders.iter().find(unclear) {
        Some(folder) if who.master && !who.given => Choice::MayBeOurs(folder.number),
        _ => Choice::New,
    }
}

/// Looks at all folders. Their locks are tried and let go: the volume's lock keeps others away.
fn survey(base: &Path) -> io::Result<Vec<Folder>> {
    let mut folders = vec![look(base, 0)?];
    for entry in std::fs::read_dir(base)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix("node-")?.parse().ok());
        match number {
            Some(number) if number > 0 && entry.path().join(OWNER_FILE).is_file() => {
                folders.push(look(base, number)?);
            }
            _ => {}
        }
    }
    folders.sort_by_key(|folder| folder.number);
    Ok(folders)
}

fn look(base: &Path, number: usize) -> io::Result<Folder> {
    let dir = path_of(base, number);
    let mut folder = Folder { number, data: has_data(&dir), ..Folder::default() };
    match File::open(dir.join(OWNER_FILE)) {
        Ok(mut file) => {
            let mut text = String::new();
            file.read_to_string(&mut text)?;
            folder.owner = parse_owner(&text);
            folder.locked = !try_lock(&file)?;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        // Whoever it is, it is somebody else: we read what we write.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            folder.owner = Some(Owner { name: String::new(), given: true });
        }
        Err(error) => return Err(error),
    }
    Ok(folder)
}

/// Whether a node has claimed this directory.
pub fn has_owner(dir: &Path) -> bool {
    dir.join(OWNER_FILE).exists()
}

/// Whether a node has stored data or sentinel state anywhere on this volume.
pub fn holds_own_files(base: &Path) -> bool {
    let entries = std::fs::read_dir(base).into_iter().flatten().flatten();
    let mut dirs = entries.map(|entry| entry.path()).chain([base.to_path_buf()]);
    let has_state =
        |dir: &Path| ["sentinel.conf", "nodes.conf"].iter().any(|name| dir.join(name).exists());
    dirs.any(|dir| has_owner(&dir) && (has_data(&dir) || has_state(&dir)))
}

/// Files that a data server leaves.
pub fn has_data(dir: &Path) -> bool {
    let is_data =
        |name: &str| name.ends_with(".rdb") || name.ends_with(".aof") || name == "appendonlydir";
    std::fs::read_dir(dir).is_ok_and(|entries| {
        entries.filter_map(Result::ok).any(|entry| entry.file_name().to_str().is_some_and(is_data))
    })
}

/// Makes the first folder whose number is free. Without one this node would have to share another's.
fn new_folder(base: &Path) -> Result<usize, String> {
    let number = (1..FOLDERS_MAX)
        .find(|&number| !path_of(base, number).exists())
        .ok_or_else(|| format!("{} already has {FOLDERS_MAX} node directories.", base.display()))?;
    std::fs::create_dir(path_of(base, number)).map_err(|error| {
        format!(
            "{} holds another node's data, and user {} can't create its own directory there ({}). \
             Give the volume to that user (chown), run all services that share it as one user \
             (`user:`), or give this node a volume of its own.",
            base.display(),
            own_user(),
            os::sys::reason(&error)
        )
    })?;
    Ok(number)
}

/// Locks a folder and writes into it whose it is. The lock of the volume is held.
fn take(dir: PathBuf, who: &Identity, note: Option<String>) -> Result<Claim, String> {
    let path = dir.join(OWNER_FILE);
    let mut file = match open(&path) {
        Ok(file) => file,
        Err(error) if !path.exists() => return Ok(Claim::unwritable(dir, error)),
        Err(error) => return Err(closed(&path, &error)),
    };
    if !try_lock(&file).map_err(|error| closed(&path, &error))? {
        return Err(same_name(&dir, who));
    }
    let mut old = String::new();
    // A file that is no text is replaced.
    let _ = file.read_to_string(&mut old);
    let id = parse_id(&old).unwrap_or_else(|| server::data::random_hex(40));
    let text = owner_text(who, &id);
    let written = if old == text { Ok(()) } else { write_owner(&mut file, &dir, &text) };
    // The file of another user, for this node ran as that one: it has our name already, and data are
    // written beside it.
    let unwritable = match access(&dir, Access::WRITE_OK | Access::EXEC_OK) {
        Ok(()) if access(&path, Access::WRITE_OK).is_ok() => written.err(),
        Ok(()) => None,
        Err(error) => Some(error.into()),
    };
    Ok(Claim { dir, id, note, unwritable, lock: Some(file) })
}

/// It is never empty in between: after a crash the node would leave its folder, and start without data in a new one.
fn write_owner(file: &mut File, dir: &Path, text: &str) -> io::Result<()> {
    file.rewind()?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)?;
    file.sync_all()?;
    // File and folder may be new. One that can't be read is not ours to sync.
    for folder in dir.ancestors().take(2) {
        let _ = File::open(folder).and_then(|folder| folder.sync_all());
    }
    Ok(())
}

/// Opens a file to lock it; makes it if there is none. One that belongs to another user is opened for
/// reading.
fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let made = options.read(true).write(true).create(true).truncate(false).open(path);
    made.or_else(|error| {
        // In a sticky folder others' files can't be opened by who would also make them.
        let there = options.create(false).open(path);
        there.or_else(|_| File::open(path)).map_err(|_| error)
    })
}

fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// What is said about a file or folder of another user that keeps us out.
fn closed(path: &Path, error: &io::Error) -> String {
    format!(
        "{} can't be opened by user {} ({}), so it is unclear which data are this node's. Run all services \
         that share the volume as one user (`user:`), or give this node a volume of its own.",
        path.display(),
        own_user(),
        os::sys::reason(error)
    )
}

fn lock(file: &File, patience: Duration) -> io::Result<bool> {
    let begun = Instant::now();
    loop {
        if try_lock(file)? {
            return Ok(true);
        }
        if begun.elapsed() > patience {
            return Ok(false);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn owner_text(who: &Identity, id: &str) -> String {
    let kind = if who.given { "name" } else { "service" };
    format!(
        "# Whose data this folder holds. Set REDOUBT_NODE_NAME to this text to take it over.\n{kind} {}\n\
         id {id}\n",
        who.name
    )
}

fn parse_id(text: &str) -> Option<String> {
    let id = text.lines().find_map(|line| line.strip_prefix("id "))?;
    (id.len() == 40 && id.bytes().all(|b| b.is_ascii_hexdigit())).then(|| id.to_string())
}

/// Reads [`owner_text`]. A file that was cut short says nothing.
fn parse_owner(text: &str) -> Option<Owner> {
    let line = text.lines().find(|line| !line.starts_with('#'))?;
    let (kind, name) = line.split_once(' ')?;
    let given = match kind {
        "name" => true,
        "service" => false,
        _ => return None,
    };
    Some(Owner { name: name.to_string(), given })
}

fn same_name(dir: &Path, who: &Identity) -> String {
    let what = if who.given {
        format!("another running node has the name REDOUBT_NODE_NAME={}", who.name)
    } else {
        format!("another running node has the same settings ({})", who.name)
    };
    format!(
        "The data directory {} is in use: {what}. Nodes that share a volume need distinct names: \
         set REDOUBT_NODE_NAME for each of them, or give each a volume of its own.",
        dir.display()
    )
}

fn may_be_ours(dir: &Path, owner: &Owner, who: &Identity) -> String {
    format!(
        "The data directory {} holds the data of a stopped node with different settings ({}; this \
         one: {}). If it is this node with new settings, set REDOUBT_NODE_NAME=\"{}\" to use that \
         data; if it is another node, set REDOUBT_NODE_NAME to a new name to start empty.",
        dir.display(),
        owner.name,
        who.name,
        owner.name
    )
}

/// What the log should say about the choice.
fn note(
    base: &Path,
    folders: &[Folder],
    choice: &Choice,
    number: usize,
    who: &Identity,
) -> Option<String> {
    let dir = path_of(base, number);
    match choice {
        Choice::New => Some(format!(
            "The volume {} has other nodes' directories; this node ({}) has {}.",
            base.display(),
            who.name,
            dir.display()
        )),
        Choice::Take(0) if folders.iter().any(|f| f.number == 0 && f.owner.is_none() && f.data) => {
            Some(format!(
                "{} holds files of an earlier server; this node adopts them ({}).",
                dir.display(),
                who.name
            ))
        }
        _ if number > 0 => Some(format!("This node's data directory is {}.", dir.display())),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
