//! `redoubt doctor`: looks at a running group and says in words what is wrong with it.
//!
//! It asks the members that it is told of, and whoever they name; it changes nothing, so it works on
//! Redis's own servers and sentinels, too. [`look`] gathers facts, [`judge`] makes findings of them.

mod backup;
mod facts;
mod judge;
mod look;
mod migration;
mod queues;
mod reported;
mod settings;
mod sharding;
mod sync;
mod verdict;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;
use group::verdict::State;
use topology::args::ConnectArgs;
use topology::{Address, Member, printable};

use facts::{Grade, Group};

/// How many keys of a Redis or Valkey master [`diagnose`] checks.
const QUICK_SCAN_KEYS: u64 = 10_000;

/// Diagnose a running Sentinel or replication group.
///
/// Pass a sentinel, or data nodes if there are no sentinels; the other members are discovered.
/// Nothing is changed. Exit code: 0 when nothing is wrong, 1 when there are risks or something is broken, 2
/// when nobody answered. Advice alone is 0.
#[derive(Parser)]
#[command(name = "redoubt doctor", bin_name = "redoubt doctor")]
pub(crate) struct Options {
    /// Sentinels, data nodes or any port of a machine, as HOST:PORT [default: 127.0.0.1:26379]
    #[arg(value_name = "ADDRESS")]
    addresses: Vec<Address>,
    /// How many keys of each Redis or Valkey master to check for types that Redoubt cannot load, and of each database for job queues and their leftovers; 0 checks all
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    scan_keys: u64,
    /// Instead, list what the applications use that `redoubt node --shards` lacks
    #[arg(long)]
    for_shards: bool,
    #[command(flatten)]
    connection: ConnectArgs,
}

/// Runs `redoubt doctor`.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let words = std::iter::once(OsString::from("redoubt doctor")).chain(args);
    let options: Options = topology::args::parse(words);
    let found = options.connection.clone().load().and_then(|connection| {
        let seeds = options.connection.seeds(options.addresses, &connection, false)?;
        Ok((Vec::from_iter(seeds.into_iter().map(Member::seed)), connection))
    });
    let groups = match found {
        Ok((seeds, connection)) if options.for_shards => {
            println!("With --shards:");
            return exit_code(list(&sharding::findings(&seeds, &connection), true));
        }
        Ok((seeds, connection)) => look::look(&seeds, &connection, options.scan_keys),
        Err(why) => {
            eprintln!("redoubt doctor: {why}");
            return ExitCode::from(2);
        }
    };
    let mut worst = None;
    for group in &groups {
        worst = worst.max(report(group));
    }
    let answered = |group: &Group| {
        group.status.is_some()
            || group.nodes.iter().any(|n| n.trouble.is_none())
            || group.sentinels.iter().any(|s| s.trouble.is_none())
    };
    if !groups.iter().any(answered) {
        return ExitCode::from(2);
    }
    exit_code(worst)
}

fn exit_code(worst: Option<Grade>) -> ExitCode {
    match worst {
        None | Some(Grade::Note | Grade::Advice) => ExitCode::SUCCESS,
        Some(Grade::Risk | Grade::Broken) => ExitCode::FAILURE,
    }
}

/// The findings, for the console.
pub fn diagnose(members: &[Member], options: &topology::Options) -> Vec<web::console::Finding> {
    let mut all = Vec::new();
    for group in look::look(members, options, QUICK_SCAN_KEYS) {
        for finding in judge::findings(&group) {
            let grade = match finding.grade {
                Grade::Broken => "broken",
                Grade::Risk => "risk",
                Grade::Advice | Grade::Note => "advice",
            };
            all.push(web::console::Finding {
                group: group.name.clone(),
                grade,
                text: finding.text,
            });
        }
    }
    all
}

/// Prints one group; returns its worst finding's grade.
fn report(group: &Group) -> Option<Grade> {
    let name = if group.name.is_empty() { "The nodes" } else { group.name.as_str() };
    let notes = [sync::summary(group), backup::summary(group)];
    let mode: String = notes.iter().flatten().map(|text| format!(", {text}")).collect();
    println!(
        "{}: {} data node(s), {} sentinel(s){}",
        printable(name),
        group.nodes.len(),
        group.sentinels.len(),
        printable(&mode)
    );
    let state = group.status.as_ref().map(|status| status.state);
    state.iter().for_each(|state| println!("  verdict {}", state.as_str()));
    list(&judge::findings(group), state.is_none_or(|state| state == State::Ok))
}

/// Prints findings; returns the worst grade. `is_ok`: no verdict objects.
fn list(findings: &[facts::Finding], is_ok: bool) -> Option<Grade> {
    for finding in findings {
        let grade = match finding.grade {
            Grade::Broken => "BROKEN",
            Grade::Risk => "RISK",
            Grade::Advice => "advice",
            Grade::Note => "note",
        };
        println!("  {grade:<7} {}", printable(&finding.text));
    }
    if is_ok && findings.iter().all(|finding| finding.grade == Grade::Note) {
        println!("  nothing is wrong");
    }
    findings.iter().map(|finding| finding.grade).max()
}
