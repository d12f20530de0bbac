//! `redoubt cli --cluster`: makes, checks and changes a cluster, in the form of redis-cli.
//!
//! `plan` decides what is to be done, without any connection; `group` holds the connections to all
//! nodes, and the other files carry plans out, one command or two each. Texts, questions and exit
//! codes are redis-cli's, so that scripts written for it work. What is ours: a bar on a terminal, an
//! end without harm on Ctrl-C, and `--cluster-dry-run`.

use std::path::PathBuf;
use std::process::ExitCode;

use crate::shell::Options;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

mod check;
mod create;
mod every;
mod fix;
mod group;
mod import;
mod membership;
pub(crate) mod nodes;
mod options;
pub(crate) mod placement;
mod plan;
mod provision;
mod reshard;
pub(crate) mod say;
mod spread;
mod sync;
mod transfer;

use group::{Call, Group, Stop};
pub use options::ClusterOptions;

const HELP: &str = "\
redoubt cli --cluster COMMAND: manage a cluster, as redis-cli --cluster does

  HOST:PORT is any node of the cluster; HOST PORT means the same.

  create HOST:PORT ...           create a cluster from empty nodes
      --cluster-replicas N           replicas of each master (default 0)
  check HOST:PORT                check slot coverage, agreement between nodes, copies, zones and hosts
      --cluster-search-multiple-owners
  info HOST:PORT                 keys, slots and replicas of each master
  fix HOST:PORT                  finish interrupted migrations, assign uncovered slots
      --cluster-search-multiple-owners
      --cluster-fix-with-unreachable-masters
  reshard HOST:PORT              move slots; prompts for missing options
      --cluster-from ID,ID|all       source masters
      --cluster-to ID                target master
      --cluster-slots N
      --cluster-timeout MS           timeout per MIGRATE (default 60000)
      --cluster-pipeline N           keys per MIGRATE (default 10)
      --cluster-replace              moved keys replace those of the same name
  rebalance HOST:PORT            bring every master to its share of the slots
      --cluster-weight ID=W ...      relative weights (default 1); 0 drains a master
      --cluster-use-empty-masters    masters without slots get some
      --cluster-threshold PERCENT    tolerated imbalance (default 2)
      --cluster-simulate             show the moves only
      --cluster-timeout, --cluster-pipeline, --cluster-replace as for reshard
  spread HOST:PORT               spread the masters over zones and hosts, by switchovers
  add-node NEW EXISTING          both as HOST:PORT; the new one is a master without slots
      --cluster-slave                add a replica, to the master with the fewest
      --cluster-master-id ID         or to this master
  del-node HOST:PORT ID          remove a replica, or a master without slots
  call HOST:PORT COMMAND ...     send a command to every node
      --cluster-only-masters, --cluster-only-replicas
  set-timeout HOST:PORT MS       set cluster-node-timeout everywhere
  import HOST:PORT               import keys from a standalone server
      --cluster-from HOST:PORT       that server
      --cluster-from-user USER, --cluster-from-pass PASSWORD, --cluster-from-askpass
      --cluster-copy                 leave the keys there as well
      --cluster-replace              they replace those of the same name
  backup HOST:PORT DIR           save each master's RDB and the slot map

  --cluster-yes                  skip confirmations (fix still asks)
  --cluster-dry-run              print the plan without changing anything

Ctrl-C finishes the slots in progress and prints the command to resume.
";

/// How this program is called in advice.
fn program() -> String {
    crate::up::program()
}

fn no_address() -> Stop {
    Stop::Error(
        "[ERR] Invalid arguments: you need to pass either a valid address (ie. 120.0.0.1:7000) or space \
         separated IP and port (ie. 120.0.0.1 7000)"
            .into(),
    )
}

/// Runs the command that the options name.
pub fn run(options: &Options) -> ExitCode {
    let mut cluster = options.manager.clone();
    // What redis-cli takes from the environment.
    cluster.yes |= std::env::var_os("REDISCLI_CLUSTER_YES").is_some_and(|value| value == "1");
    let call = Call { client: options, cluster: &cluster };
    match dispatch(&call) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Stop::Said) => ExitCode::FAILURE,
        Err(Stop::Error(text)) => {
            eprintln!("{}", crate::shell::render::harmless(text.as_bytes()));
            ExitCode::FAILURE
        }
    }
}

fn dispatch(call: &Call<'_>) -> Result<(), Stop> {
    let Some((name, words)) = call.cluster.command.split_first() else { return Ok(()) };
    let name = String::from_utf8_lossy(name);
    // Least and greatest number of arguments.
    let (least, most) = match &*name {
        "create" | "check" | "info" | "fix" | "reshard" | "rebalance" | "spread" => (1, usize::MAX),
        "call" => (2, usize::MAX),
        "add-node" | "del-node" | "set-timeout" | "backup" => (2, 2),
        "import" => (1, 1),
        "help" => (0, 0),
        _ => return Err(Stop::Error("Unknown --cluster subcommand".into())),
    };
    if !(least..=most).contains(&words.len()) {
        let text = "[ERR] Wrong number of arguments for specified --cluster sub command";
        return Err(Stop::Error(text.into()));
    }
    match &*name {
        "help" => {
            say::plain(HELP);
            return Ok(());
        }
        "create" => return create::run(call, words),
        "add-node" => return membership::add(call, words),
        "del-node" => return membership::delete(call, words),
        "import" => return import::run(call, words),
        _ => {}
    }
    // In these, the second word is not a port.
    let has_more = matches!(&*name, "call" | "set-timeout" | "backup");
    let place = if has_more { &words[..1] } else { words };
    let (host, port) = options::address(place).ok_or_else(no_address)?;
    let timeout_ms = match &*name {
        "set-timeout" => timeout(&words[1])?,
        _ => 0,
    };
    let mut group = Group::connect(call, &host, port)?;
    match &*name {
        "check" => {
            check::info(&mut group)?;
            let search = call.cluster.search_multiple_owners;
            let is_well = check::check(&group, true, search).is_well() & sync::check(&group);
            check::placement(&group);
            match is_well {
                true => Ok(()),
                false => Err(Stop::Said),
            }
        }
        "info" => check::info(&mut group),
        "fix" => fix::run(call, &mut group),
        "reshard" => reshard::reshard(call, &mut group, words),
        "rebalance" => reshard::rebalance(call, &mut group, words),
        "spread" => spread::run(call, &mut group),
        "call" => every::call(call, &mut group, &words[1..]),
        "set-timeout" => every::set_timeout(call, &mut group, timeout_ms),
        _ => every::backup(call, &mut group, &PathBuf::from(OsString::from_vec(words[1].clone()))),
    }
}

fn timeout(word: &[u8]) -> Result<i64, Stop> {
    match stdx::parse_i64(word) {
        Some(timeout) if timeout >= 100 => Ok(timeout),
        _ => {
            let text = "Setting a node timeout of less than 100 milliseconds is a bad idea.";
            Err(Stop::Error(text.into()))
        }
    }
}
