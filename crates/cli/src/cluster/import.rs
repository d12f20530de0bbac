//! `import`: brings the data of a server that is no cluster node into a cluster.
//!
//! As in redis-cli, the source itself sends each key of its database 0 by MIGRATE. With
//! `--cluster-db`, keys come from several databases and get a new beginning each. MIGRATE cannot
//! rename, so they go through here: by DUMP and RESTORE, and the source deletes a key only if it has
//! not changed meanwhile.

use std::collections::BTreeMap;

use super::check;
use super::group::{Call, Group, Stop, contains, stop};
use super::options::host_and_port;
use super::plan::SLOTS;
use super::say::{self, Progress};
use super::transfer::{Interrupt, migrate_words};
use crate::shell::answer::Answer;
use crate::shell::tool::{Failure, Tool, scan};
use crate::shell::{Options, ask_password};

/// Keys asked for at a time.
const SCAN_COUNT: i64 = 1000;
/// Keys on their way at a time: few enough to fit into memory when they are big.
const BATCH: usize = 50;

/// Runs the command.
pub fn run(call: &Call<'_>, words: &[Vec<u8>]) -> Result<(), Stop> {
    let (host, port) = super::options::address(words).ok_or_else(super::no_address)?;
    let Some(from) = &call.cluster.from else {
        let text = "[ERR] Option '--cluster-from' is required for subcommand 'import'.";
        return Err(Stop::Error(text.into()));
    };
    let Some((source_host, source_port)) = host_and_port(from) else {
        let text = "[ERR] Invalid --cluster-from host. You need to pass a valid address (ie. \
                    120.0.0.1:7000).";
        return Err(Stop::Error(text.into()));
    };
    say::heading(&format!(">>> Importing data from {from} to cluster {host}:{port}"));
    let mut group = Group::connect(call, &host, port)?;
    if !check::check(&group, true, false).is_well() {
        return Err(Stop::Said);
    }
    let password = match call.cluster.from_askpass {
        true => Some(ask_password().map_err(Failure::from)?),
        false => call.cluster.from_password.clone(),
    };
    let options = Options {
        user: call.cluster.from_user.clone(),
        password,
        count: call.client.count.or(Some(SCAN_COUNT)),
        ..call.client_for(&source_host, source_port)
    };
    let mut tool = Tool::connect(&options).map_err(|Failure(text)| Stop::Error(text + "."))?;
    let info = tool.ask(&[b"INFO", b"cluster"])?;
    if info.text().is_some_and(|text| contains(text, b"cluster_enabled:1")) {
        return Err(stop("[ERR] The source node should not be a cluster node."));
    }
    let owners = owners(&group);
    let mut import = Import { call, tool, name: from, options, owners, group: &mut group };
    import.warn_of_losses()?;
    let interrupt = Interrupt::watch();
    if call.cluster.databases.is_empty() {
        return import.database(0, None, &interrupt);
    }
    for (db, prefix) in &call.cluster.databases {
        let number = db.to_string();
        if let Answer::Error(text) = import.tool.ask(&[b"SELECT", number.as_bytes()])? {
            return Err(import.refused(&text));
        }
        import.database(*db, Some(prefix), &interrupt)?;
    }
    Ok(())
}

/// Which member owns which slot.
fn owners(group: &Group) -> Vec<usize> {
    let mut owners = vec![0; usize::from(SLOTS)];
    for (index, member) in group.members.iter().enumerate() {
        member.node.slots.iter().for_each(|slot| owners[usize::from(*slot)] = index);
    }
    owners
}

/// A key that was sent to a node, and its value.
type Sent = (Vec<u8>, Vec<u8>);

struct Import<'a> {
    call: &'a Call<'a>,
    /// The source.
    tool: Tool,
    /// Its address, as typed.
    name: &'a str,
    options: Options,
    owners: Vec<usize>,
    group: &'a mut Group,
}

impl Import<'_> {
    fn refused(&self, text: &[u8]) -> Stop {
        let text = String::from_utf8_lossy(text);
        stop(format!("Source {} replied with error:\n{}", self.name, text.trim_end()))
    }

    /// Says what the application will not find where it was.
    fn warn_of_losses(&mut self) -> Result<(), Stop> {
        const REMEDY: &str =
            "`redoubt backup restore FILE.rdb --to HOST:PORT` keeps databases and functions.";
        for (db, prefix) in &self.call.cluster.databases {
            if *db != 0 && !prefix.starts_with(b"{redoubt-db") {
                eprintln!("Warning: database {db} is merged into database 0. {REMEDY}");
            }
        }
        // A dump without libraries has only its version and checksum.
        if matches!(self.tool.ask(&[b"FUNCTION", b"DUMP"])?, Answer::Bulk(dump) if dump.len() > 10)
        {
            eprintln!("Warning: the source's functions are not imported. {REMEDY}");
        }
        Ok(())
    }

    fn owner(&self, key: &[u8]) -> usize {
        self.owners[usize::from(stdx::key_hash_slot(key))]
    }

    /// Imports one database: as it is, or with a prefix before each key.
    fn database(
        &mut self,
        db: u32,
        prefix: Option<&Vec<u8>>,
        interrupt: &Interrupt,
    ) -> Result<(), Stop> {
        let size = match self.tool.ask(&[b"DBSIZE"])? {
            Answer::Integer(size) => usize::try_from(size).unwrap_or(0),
            Answer::Error(text) => return Err(self.refused(&text)),
            _ => 0,
        };
        say::warning(&format!("*** Importing {size} keys from DB {db}"));
        if self.call.cluster.dry_run {
            say::plain("Dry run: nothing has been changed.\n");
            return Ok(());
        }
        let mut progress = Progress::new("keys", size);
        let mut cursor = b"0".to_vec();
        loop {
            let (next, keys) = scan(&mut self.tool, &self.options, &cursor)?;
            for batch in keys.chunks(if prefix.is_some() { BATCH } else { 1 }) {
                if interrupt.has_come() {
                    drop(progress);
                    return Err(Stop::Error(format!(
                        "Interrupted. Imported keys are kept; run the same command to import the \
                         rest{}.",
                        if self.call.cluster.copy { " (with --cluster-replace)" } else { "" }
                    )));
                }
                match prefix {
                    Some(prefix) => self.carry(batch, prefix, !progress.has_bar())?,
                    None => self.migrate(&batch[0], !progress.has_bar())?,
                }
                progress.add(batch.len(), 0);
            }
            if next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Lets the source send a key.
    fn migrate(&mut self, key: &[u8], shown: bool) -> Result<(), Stop> {
        let node = &self.group.members[self.owner(key)].node;
        if shown {
            let name = String::from_utf8_lossy(key);
            say::plain(&format!("Migrating {name} to {}: ", node.address()));
        }
        let cluster = self.call.cluster;
        let wanted = [(cluster.copy, "COPY"), (cluster.replace, "REPLACE")];
        let options: Vec<&str> = wanted.iter().filter(|(yes, _)| *yes).map(|(_, o)| *o).collect();
        let mut words = migrate_words(self.call, (&node.host, node.port), &options);
        words.push(key.to_vec());
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        if let Answer::Error(text) = self.tool.ask(&words)? {
            return Err(self.refused(&text));
        }
        if shown {
            say::good("OK");
        }
        Ok(())
    }

    /// Copies keys under new names and then deletes them in the source, unless they are to stay.
    fn carry(&mut self, keys: &[Vec<u8>], prefix: &[u8], shown: bool) -> Result<(), Stop> {
        let mut again = false;
        let words = |name: &'static [u8]| -> Vec<&[u8]> {
            std::iter::once(name).chain(keys.iter().map(Vec::as_slice)).collect()
        };
        loop {
            if !self.call.cluster.copy {
                self.tool.ask(&words(b"WATCH"))?;
            }
            self.copy(keys, prefix, again)?;
            if self.call.cluster.copy {
                break;
            }
            self.tool.ask(&[b"MULTI"])?;
            self.tool.ask(&words(b"DEL"))?;
            match self.tool.ask(&[b"EXEC"])? {
                // One of them has changed since it was read: the copies are made anew.
                Answer::Nil => again = true,
                Answer::Error(text) => return Err(self.refused(&text)),
                _ => break,
            }
        }
        for key in keys.iter().filter(|_| shown) {
            let new = [prefix, key].concat();
            let address = self.group.address(self.owner(&new));
            let (key, new) = (String::from_utf8_lossy(key), String::from_utf8_lossy(&new));
            say::plain(&format!("Migrating {key} to {address} as {new}: "));
            say::good("OK");
        }
        Ok(())
    }

    /// Copies keys as they are now; `again` if there are copies of ours, which have no say.
    fn copy(&mut self, keys: &[Vec<u8>], prefix: &[u8], again: bool) -> Result<(), Stop> {
        let replace = again || self.call.cluster.replace;
        for key in keys {
            self.tool.send(&[b"PTTL", key])?;
            self.tool.send(&[b"DUMP", key])?;
        }
        // By member, so that each is sent all of its keys before it is listened to.
        let mut waiting: BTreeMap<usize, Vec<Sent>> = BTreeMap::new();
        let (mut refusal, mut gone) = (None, Vec::new());
        for key in keys {
            let (ttl, value) = (self.tool.receive()?, self.tool.receive()?);
            let (ttl, value) = match (ttl, value) {
                // Gone since it was listed.
                (_, Answer::Nil) => {
                    gone.push([prefix, key].concat());
                    continue;
                }
                (Answer::Integer(ttl), Answer::Bulk(value)) => (ttl, value),
                (Answer::Error(text), _) | (_, Answer::Error(text)) => {
                    refusal.get_or_insert(text);
                    continue;
                }
                _ => continue,
            };
            let new = [prefix, key].concat();
            let ttl = if ttl < 0 { 0 } else { ttl.max(1) }.to_string();
            let mut words: Vec<&[u8]> = vec![b"RESTORE", &new, ttl.as_bytes(), &value];
            if replace {
                words.push(b"REPLACE");
            }
            let owner = self.owner(&new);
            self.group.members[owner].tool.send(&words)?;
            waiting.entry(owner).or_default().push((new, value));
        }
        for (owner, sent) in waiting {
            let member = &mut self.group.members[owner];
            let mut busy = Vec::new();
            for (key, value) in sent {
                match member.tool.receive()? {
                    Answer::Error(text) if text.starts_with(b"BUSYKEY") => busy.push((key, value)),
                    Answer::Error(text) => return Err(member.refused(&text)),
                    _ => {}
                }
            }
            for (key, value) in busy {
                // SCAN may name a key twice, and an import may be the second one.
                if member.tool.ask(&[b"DUMP", &key])? != Answer::Bulk(value) {
                    return Err(stop(format!(
                        "*** {} already has the key {} with a different value. Use \
                         --cluster-replace to overwrite it.",
                        member.node.address(),
                        resp::quote(&key)
                    )));
                }
            }
        }
        for key in gone.iter().filter(|_| again) {
            let owner = self.owner(key);
            self.group.members[owner].tool.ask(&[b"DEL", key])?;
        }
        refusal.map_or(Ok(()), |text| Err(self.refused(&text)))
    }
}
