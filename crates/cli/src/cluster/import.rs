//! `import`: brings the data of a server that is no cluster node into a cluster.
//!
//! As in redis-cli, the source itself sends each key of its database 0 by MIGRATE.

use resp::Value;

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
    import.refuse_other_databases()?;
    import.warn_of_losses()?;
    import.database(&Interrupt::watch())
}

/// The replies that tell which databases have keys.
fn value(answer: Answer) -> Value {
    match answer {
        Answer::Error(text) => Value::Error(text),
        Answer::Integer(number) => Value::Int(number),
        Answer::List(_, items) => Value::Array(items.into_iter().map(value).collect()),
        other => other.text().map_or(Value::Null, |text| Value::Bulk(text.to_vec())),
    }
}

/// Which member owns which slot.
fn owners(group: &Group) -> Vec<usize> {
    let mut owners = vec![0; usize::from(SLOTS)];
    for (index, member) in group.members.iter().enumerate() {
        member.node.slots.iter().for_each(|slot| owners[usize::from(*slot)] = index);
    }
    owners
}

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

    /// A cluster has only database 0, so the keys of any other would stay behind.
    fn refuse_other_databases(&mut self) -> Result<(), Stop> {
        let found = topology::databases::in_use(|words| self.tool.ask(words).map(value))?;
        let others = found.map_err(|why| stop(format!("[ERR] {why}")))?;
        let others = Vec::from_iter(others.iter().filter(|db| **db != 0).map(usize::to_string));
        if others.is_empty() {
            return Ok(());
        }
        Err(stop(format!(
            "[ERR] Nothing was imported: the source also has keys in database {}, and import takes only database 0. \
             `redoubt backup copy` copies all databases, or with --db 0 only that one.",
            others.join(", ")
        )))
    }

    /// Says what the application will not find where it was.
    fn warn_of_losses(&mut self) -> Result<(), Stop> {
        const REMEDY: &str =
            "`redoubt backup restore FILE.rdb --to HOST:PORT` keeps databases and functions.";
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

    /// Imports database 0.
    fn database(&mut self, interrupt: &Interrupt) -> Result<(), Stop> {
        let size = match self.tool.ask(&[b"DBSIZE"])? {
            Answer::Integer(size) => usize::try_from(size).unwrap_or(0),
            Answer::Error(text) => return Err(self.refused(&text)),
            _ => 0,
        };
        say::warning(&format!("*** Importing {size} keys from DB 0"));
        if self.call.cluster.dry_run {
            say::plain("Dry run: nothing has been changed.\n");
            return Ok(());
        }
        let mut progress = Progress::new("keys", size);
        let mut cursor = b"0".to_vec();
        loop {
            let (next, keys) = scan(&mut self.tool, &self.options, &cursor)?;
            for key in &keys {
                if interrupt.has_come() {
                    drop(progress);
                    return Err(Stop::Error(format!(
                        "Interrupted. Imported keys are kept; run the same command to import the \
                         rest{}.",
                        if self.call.cluster.copy { " (with --cluster-replace)" } else { "" }
                    )));
                }
                self.migrate(key, !progress.has_bar())?;
                progress.add(1, 0);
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
}
