//! `redoubt group`: shows and steers a group of `redoubt node`. It talks to the Sentinel ports, which answer while the group is blocked.

mod password;
mod shards;
mod status;
mod target;
mod terminal;

use clap::{Args, Parser, Subcommand};
use group::ops::{AcceptLoss, ConfirmLoss, Cutover, Resize, Verify};
use group::wire::SHARDS_MAX;
use machine::operator::{Operator, start_empty};
use server::data::random_seed;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use topology::args::{secret, variable};

/// Show and steer a group of `redoubt node`.
#[derive(Parser)]
#[command(bin_name = "redoubt group", no_binary_name = true)]
#[command(
    after_help = "Name any machine with --host and set REDOUBT_PASSWORD. On a machine, --dir needs neither.\n\n\
    Examples:\n  \
    redoubt group status --dir /data\n  \
    REDOUBT_PASSWORD=secret redoubt group switchover --host 10.0.0.1"
)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    target: Target,
}

#[derive(Subcommand)]
enum Command {
    /// List the machines. Exits with 0 only if the group serves, and every machine can vote and take over
    Status {
        /// The same as --host
        #[arg(value_name = "HOST")]
        seed: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
        /// Exit with 1 on a warning too
        #[arg(long)]
        strict: bool,
    },
    /// Compare the data of all copies, beside the load. Exits with 0 only if every machine has the same
    Verify {
        /// The same as --host
        #[arg(value_name = "HOST")]
        seed: Option<String>,
    },
    /// Introduce the group to a running, empty machine, and wait until it counts as a copy
    Add {
        /// The new machine
        #[arg(value_name = "HOST[:PORT]")]
        machine: String,
    },
    /// Take a machine out of the group for good, and revoke its login
    Remove {
        /// Its address or ID
        #[arg(value_name = "HOST|ID")]
        machine: String,
    },
    /// Change the number of shards, beside the load. Shows its plan and asks
    Shards {
        /// The new number
        #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=SHARDS_MAX as i64))]
        count: u8,
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
    },
    /// Move whole databases to shards with free memory, without downtime. Prints the plan and asks for confirmation
    Rebalance {
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
    },
    /// Make another machine the master, without losing a write
    Switchover {
        /// The same as --host
        #[arg(value_name = "HOST")]
        seed: Option<String>,
        /// The next master [default: the best one]
        #[arg(long, value_name = "HOST|ID")]
        to: Option<String>,
    },
    /// End a move that began with --from: fence the source, and make a machine the master
    Cutover {
        /// The same as --host
        #[arg(value_name = "HOST")]
        seed: Option<String>,
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
    },
    /// End a block by going on with the machines that answer. Writes that only the others have, or only a dead --from server, are lost
    AcceptLoss {
        /// The same as --host
        #[arg(value_name = "HOST")]
        seed: Option<String>,
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
    },
    /// End the warning about a possible loss, once you have checked the data
    ConfirmLoss {
        /// The same as --host
        #[arg(value_name = "HOST")]
        seed: Option<String>,
    },
    /// Let empty machines found a new group although their --backup-to holds a backup, or cannot be read
    StartEmpty {
        /// The same as --host
        #[arg(value_name = "HOST")]
        seed: Option<String>,
    },
    /// Change the password to REDOUBT_NEW_PASSWORD, or to the first line of standard input
    Password {
        /// How long the old passwords stay valid, such as 0, 90s, 10m or 2d
        #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = password::parse_overlap)]
        overlap: Duration,
        /// Whose password
        #[arg(long = "of", value_name = "USER", default_value = "default")]
        of: String,
    },
    /// Set replication-mode or sync-min-copies, even while the group is blocked
    Set {
        /// replication-mode or sync-min-copies
        name: String,
        /// sync or async; auto or a number
        value: String,
    },
}

#[derive(Args)]
#[command(next_help_heading = "The group")]
struct Target {
    /// Machines to ask, with their Sentinel ports [default: REDOUBT_PEERS, or this machine]
    #[arg(
        long,
        visible_alias = "peers",
        value_name = "HOST[:PORT]",
        value_delimiter = ',',
        global = true
    )]
    host: Vec<String>,
    /// The directory of a machine that runs here; its own login is used [default: REDOUBT_DIR, or the working directory]
    #[arg(long, global = true, conflicts_with = "host")]
    dir: Option<PathBuf>,
    /// The group's password; REDOUBT_PASSWORD is safer
    #[arg(short = 'a', long = "pass", value_name = "PASSWORD", global = true)]
    pass: Option<String>,
    /// Its user
    #[arg(long, value_name = "USER", global = true)]
    user: Option<String>,
    /// How long to wait for the result, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60, global = true)]
    #[arg(value_parser = |text: &str| textfile::TimeUnit::Seconds.parse(text, 0..=u32::MAX.into()).map(|it| it as u32))]
    timeout: u32,
    /// Connect with TLS
    #[arg(long, global = true)]
    tls: bool,
    /// Check the host name with --cacert too
    #[arg(long, global = true)]
    check_name: bool,
    /// Trust these CA certificates; implies --tls
    #[arg(long, value_name = "FILE", global = true)]
    cacert: Option<String>,
    /// The client certificate, if the machines ask for one
    #[arg(long, value_name = "FILE", global = true)]
    cert: Option<String>,
    /// Its private key
    #[arg(long, value_name = "FILE", global = true)]
    key: Option<String>,
}

/// Runs the subcommand.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let Cli { command, mut target } = topology::args::parse(args);
    if let Command::Status { seed, .. }
    | Command::Verify { seed }
    | Command::ConfirmLoss { seed }
    | Command::StartEmpty { seed }
    | Command::Switchover { seed, .. }
    | Command::Cutover { seed, .. }
    | Command::AcceptLoss { seed, .. } = &command
    {
        target.host.extend(seed.iter().flat_map(|seed| seed.split(',')).map(String::from));
    }
    run(command, &target).unwrap_or_else(|why| {
        eprintln!("redoubt group: {why}");
        ExitCode::FAILURE
    })
}

fn print(text: &str) -> ExitCode {
    crate::subcommands::print(format!("{text}\n").as_bytes())
}

fn run(command: Command, target: &Target) -> Result<ExitCode, String> {
    let is_confirmed = matches!(
        command,
        Command::Shards { yes: true, .. }
            | Command::Rebalance { yes: true }
            | Command::Cutover { yes: true, .. }
            | Command::AcceptLoss { yes: true, .. }
    );
    let (seeds, access) = target::seeds(target)?;
    if matches!(command, Command::StartEmpty { .. }) {
        return start_empty(&seeds, &access, target.timeout.into()).map(|text| print(&text));
    }
    let find = |seeds| {
        Operator::find(
            seeds,
            access.clone(),
            target.timeout.into(),
            Box::new(terminal::Stdio::new(is_confirmed)),
        )
    };
    let mut operator = find(seeds.clone())
        .or_else(|why| find(target::past_data_nodes(&seeds, &access).ok_or(why)?))?;
    let outcome = match command {
        Command::Status { json, strict, .. } => return Ok(status::show(&operator, json, strict)),
        Command::Verify { .. } => return verify(&mut operator),
        Command::Add { machine } => operator.add(&machine, &target::parse_address(&machine)?),
        Command::Remove { machine } => operator.remove(&machine),
        Command::Shards { count, .. } => operator.run(Resize::new(count.into())),
        Command::Rebalance { .. } => operator.run(Resize::rebalance()),
        Command::Switchover { to, .. } => operator.switch_over(to.as_deref()),
        Command::Cutover { .. } => operator.run(Cutover::new(random_seed())),
        Command::AcceptLoss { .. } => operator.run(AcceptLoss::default()),
        Command::ConfirmLoss { .. } => operator.run(ConfirmLoss::default()),
        Command::Password { overlap, of } => {
            operator.change_password(&of, overlap.as_secs(), password::new_password)
        }
        Command::StartEmpty { .. } => unreachable!("it needs no group"),
        Command::Set { name, value } => operator.set(&name, &value),
    };
    // That clears the progress bar.
    drop(operator);
    outcome.map(|text| print(&text))
}

/// Compares each replica set, even if that fails for one.
fn verify(operator: &mut Operator) -> Result<ExitCode, String> {
    let shards = Vec::from_iter(operator.view().sets().iter().map(|set| set.shard));
    let results = shards.into_iter().map(|shard| {
        let name = shard.map(|shard| format!("Shard {shard}")).inspect(|name| _ = print(name));
        let result = operator.run(Verify::new(shard, random_seed()));
        let result =
            result.map_err(|why| name.map(|name| format!("{name}: {why}")).unwrap_or(why))?;
        Ok::<_, String>(print(&result.text) == ExitCode::SUCCESS && result.is_equal)
    });
    let passes =
        results.reduce(|all, next| Ok(all? & next?)).ok_or("The group has no shard yet.")??;
    Ok(if passes { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
