//! The command line of `redoubt backup`.

mod copy;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{ArgGroup, Args, Parser, Subcommand};
use parking_lot::Mutex;
use signal_hook::consts::{SIGINT, SIGTERM};
use topology::args::ConnectArgs;
use topology::{Address, Login};

use crate::archive::{Archive, Key, Ranges};
use crate::follow::{FollowOptions, Follower, Phase, hand_over, writer};
use crate::restore::local::Files;
use crate::restore::{
    Archived, End, Filter, Mode, Moment, ReadSettings, Restore, Source, Users, confirm,
};
use crate::servers::Servers;
use crate::store::{self, Location, check_mounted};
use crate::{report, time};

/// A follower that has found no master for so long after its start has a wrong address or login.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a silent server may delay the stop of a machine's follower.
const MACHINE_STOP: Duration = Duration::from_secs(1);

/// Reads the present login of a `redoubt node` from its directory.
pub type MachineLogin = fn(&Path) -> Option<Login>;

/// Back a group or cluster up continuously, and restore any moment of it.
#[derive(Parser)]
#[command(bin_name = "redoubt backup", no_binary_name = true)]
#[command(
    after_help = "An archive is a directory or s3://BUCKET/PREFIX. S3 takes AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,\n\
    AWS_REGION and AWS_ENDPOINT_URL from the environment.\n\n\
    Examples:\n  \
    redoubt backup follow 10.0.0.1:26379 --to s3://backups/orders\n  \
    redoubt backup restore s3://backups/orders --to 10.0.0.1:26379 --before-flush"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Write snapshots and the log between them to an archive, until stopped
    Follow(FollowArgs),
    /// Show which moments an archive can restore, its gaps and its flushes
    List {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// Print JSON, with times in Unix milliseconds
        #[arg(long)]
        json: bool,
    },
    /// Read and replay a whole archive
    Verify(ArchiveArgs),
    /// Write one moment of an archive, an RDB or an AOF into a running group or cluster, or to an RDB file
    Restore(RestoreArgs),
    /// Copy a running server or cluster into a group or cluster, with commands that any server allows
    Copy(copy::CopyArgs),
    /// Give an archive to the group that replaces its owner
    HandOver {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// Any sentinels or nodes of the new owner, separated by commas
        #[arg(
            long,
            value_name = "HOST:PORT",
            required_unless_present = "dir",
            value_delimiter = ','
        )]
        to: Vec<Address>,
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        group: GroupArgs,
    },
    /// Delete the series of an earlier group
    Delete {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// Its number, as `list` shows it
        #[arg(long, value_name = "N")]
        series: u32,
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Args)]
struct ArchiveArgs {
    /// A directory or s3://BUCKET/PREFIX; for a restore also an RDB file or an AOF directory
    archive: Location,
    /// The key of an encrypted archive
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

#[derive(Args)]
struct FollowArgs {
    /// Any sentinels or nodes, separated by commas
    #[arg(value_name = "HOST:PORT", required_unless_present = "dir", value_delimiter = ',')]
    seeds: Vec<Address>,
    /// The archive: a directory or s3://BUCKET/PREFIX
    #[arg(long, value_name = "ARCHIVE")]
    to: Location,
    /// How long points stay restorable [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration)]
    keep: Option<Duration>,
    /// The time between snapshots [default: 6h]
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration)]
    snapshot_every: Option<Duration>,
    /// The time between writes to the archive [default: 3s]
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration)]
    interval: Option<Duration>,
    /// Memory for the stream while the archive cannot be written [default: 256]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..))]
    buffer: Option<u32>,
    /// Encrypt the archive with this key; `openssl rand -hex 32` makes one
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    group: GroupArgs,
}

#[derive(Args)]
struct GroupArgs {
    /// The group's name, if the sentinels monitor several
    #[arg(long, value_name = "NAME")]
    master: Option<String>,
    /// A file with the password, which is read again for each connection
    #[arg(long, value_name = "FILE", conflicts_with = "password")]
    pass_file: Option<PathBuf>,
    #[arg(long, hide = true)]
    machine_dir: Option<PathBuf>,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Args)]
#[command(group(ArgGroup::new("target").required(true).args(["to", "dir", "output"])))]
#[command(
    after_help = "A restore is not atomic: clients see keys arrive one by one. Jobs that have finished since the moment\n\
    may return. Keys that have expired since are left out. In a cluster each shard is cut by its own master's\n\
    clock. An interrupted restore can be run again."
)]
struct RestoreArgs {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Any sentinels or nodes of the target, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    to: Vec<Address>,
    /// Write an RDB file instead
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The moment: ISO 8601, a local time, "10m ago" or @UNIX-SECONDS [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    until: Option<i64>,
    /// The newest moment that is not after this time, also if the time itself is in a gap
    #[arg(long, value_name = "TIME", value_parser = time::parse, conflicts_with_all = ["until", "before_flush"])]
    before: Option<i64>,
    /// The moment before the last FLUSHALL or FLUSHDB (of --db), or before the one that `list` numbers N
    #[arg(long, value_name = "N", num_args = 0..=1, require_equals = true)]
    #[arg(conflicts_with = "until", value_parser = clap::value_parser!(u32).range(1..))]
    before_flush: Option<Option<u32>>,
    /// Include the writes that the master had at that time, and that a failover discarded afterwards
    #[arg(long, requires = "until", conflicts_with = "before_flush")]
    with_discarded: bool,
    /// Whose data to restore, if several groups have written the archive
    #[arg(long, value_name = "N")]
    series: Option<u32>,
    /// Make the target equal to the moment: also overwrite and delete keys [default: only add missing keys]
    #[arg(long)]
    replace: bool,
    /// Put jobs and other elements back beside those that the target has, once [default: refuse if a queue lacks jobs]
    #[arg(long, value_name = "END", num_args = 0..=1, require_equals = true, default_missing_value = "auto")]
    #[arg(conflicts_with_all = ["output", "replace"])]
    merge: Option<End>,
    /// Leave out the old jobs of queues that the target has
    #[arg(long, conflicts_with_all = ["output", "replace", "merge"])]
    no_merge: bool,
    /// Add missing keys even if the target has had the source's keys, and may have deleted them
    #[arg(long, conflicts_with_all = ["output", "replace"])]
    add_deleted: bool,
    /// Also restore the group's shared directives, and the newest users of the archive
    #[arg(long, conflicts_with = "output")]
    with_settings: bool,
    /// Restore the users of the moment instead, including passwords that have been revoked since
    #[arg(long, requires = "with_settings")]
    with_old_users: bool,
    /// Restore even if the data seems not to fit
    #[arg(long, conflicts_with = "output")]
    skip_memory_check: bool,
    /// Restore the keys of a file that also has data of a module, such as search indexes
    #[arg(long)]
    drop_module_data: bool,
    /// The target's routers will pin database 0 [default: as its keys or running routers show]
    #[arg(long, conflicts_with = "output")]
    pin_database_0: bool,
    /// In the file, make real databases of the router's, which a cluster stores in database 0 with prefixes
    #[arg(long, conflicts_with_all = ["to", "dir"])]
    real_databases: bool,
    /// Only this database
    #[arg(long, value_name = "N")]
    db: Option<usize>,
    /// Restore that database into this one
    #[arg(long, value_name = "N", requires = "db")]
    into_db: Option<usize>,
    /// Only keys in these hash slots, such as those of a lost shard: 0-99,512
    #[arg(long, value_name = "RANGES", value_parser = parse_slots)]
    slots: Option<Ranges>,
    /// Only keys that match this glob pattern
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// List all skipped keys in this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["output", "replace"])]
    skipped: Option<PathBuf>,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    group: GroupArgs,
}

impl ArchiveArgs {
    fn open(&self) -> Result<Archive> {
        let key = self.key_file.as_deref().map(Key::read).transpose()?;
        Ok(Archive { store: store::open(&self.archive, false)?, key })
    }
}

impl GroupArgs {
    /// Each connection reads the files again. While one is unreadable, as in the middle of a renewal, the last contents count.
    fn servers(self, seeds: Vec<Address>, machine_login: MachineLogin) -> Result<Servers> {
        let GroupArgs { master, pass_file, machine_dir, connect } = self;
        let finder = connect.clone();
        let proofs = topology::Proofs::default();
        let load = move || {
            let password = pass_file.as_deref().map(read_password).transpose()?;
            let mut options =
                connect.clone().with_password(password).load().map_err(|why| anyhow!(why))?;
            options.login = machine_dir.as_deref().and_then(machine_login).or(options.login);
            anyhow::Ok(topology::Options { proofs: proofs.clone(), ..options })
        };
        let first = load()?;
        // Without shards, the client port serves these commands itself.
        let seeds = finder.seeds(seeds, &first, true).map_err(|why| anyhow!(why))?;
        let last = Mutex::new(first);
        let access = move || match load() {
            Ok(options) => {
                last.lock().clone_from(&options);
                options
            }
            Err(_) => last.lock().clone(),
        };
        Ok(Servers::new(seeds, master, Arc::new(access)))
    }
}

pub(crate) fn parse_slots(text: &str) -> Result<Ranges> {
    let slot = |word: &str| word.trim().parse().ok().filter(|slot| *slot < stdx::SLOTS);
    let ranges = text.split(',').map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        slot(first).zip(slot(last)).filter(|(first, last)| first <= last)
    });
    ranges
        .collect::<Option<_>>()
        .map(crate::archive::merged)
        .context("expected slots from 0 to 16383, such as 0-99,512")
}

fn read_password(path: &Path) -> Result<OsString> {
    let mut bytes =
        std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    while bytes.pop_if(|byte| b"\r\n".contains(byte)).is_some() {}
    ensure!(!bytes.is_empty(), "{} is empty", path.display());
    Ok(OsString::from_vec(bytes))
}

/// The definition of the command line.
pub fn command() -> clap::Command {
    <Cli as clap::CommandFactory>::command()
}

/// Runs `redoubt backup` with the arguments that follow that word. `open_log` gives the follower a way to write lines that
/// does not wait for their reader.
pub fn main(
    args: Vec<OsString>,
    open_log: fn() -> fn(&[u8]),
    machine_login: MachineLogin,
    read_settings: ReadSettings,
) -> ExitCode {
    let Cli { command } = topology::args::parse(args);
    structures::hash::set_seed(u64::from_le_bytes(crate::random_bytes()));
    let result = match command {
        Command::Follow(args) => follow(args, open_log(), machine_login),
        Command::List { archive, json: false } => {
            archive.open().and_then(|archive| report::list(&archive))
        }
        Command::List { archive, json: true } => {
            archive.open().and_then(|archive| report::list_json(&archive))
        }
        Command::Verify(archive) => archive.open().and_then(|archive| report::verify(&archive)),
        Command::Restore(args) => restore(args, machine_login),
        Command::Copy(args) => args.run(machine_login, read_settings),
        Command::HandOver { archive, to, yes, group } => archive
            .open()
            .and_then(|archive| hand_over::run(&archive, group.servers(to, machine_login)?, yes)),
        Command::Delete { archive, series, yes } => {
            archive.open().and_then(|archive| delete(&archive, series, yes))
        }
    };
    result.map_or_else(
        |error| {
            eprintln!("redoubt backup: {error:#}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn follow(args: FollowArgs, write_log: fn(&[u8]), machine_login: MachineLogin) -> Result<()> {
    if let (Location::Directory(archive), Some(dir)) = (&args.to, &args.group.machine_dir) {
        check_mounted(archive, &dir.join("redoubt-backup-mount"))?;
    }
    let defaults = FollowOptions::new(args.to);
    let is_of_machine = args.group.machine_dir.is_some();
    let options = FollowOptions {
        is_of_machine,
        key: args.key_file.as_deref().map(Key::read).transpose()?,
        keep: args.keep.unwrap_or(defaults.keep),
        snapshot_every: args.snapshot_every.unwrap_or(defaults.snapshot_every),
        interval: args.interval.unwrap_or(defaults.interval),
        buffer_bytes: args.buffer.map_or(defaults.buffer_bytes, |mib| (mib as usize) << 20),
        ..defaults
    };
    let is_signalled = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // A second signal does not wait for the last commit. But a machine repeats a signal that went to all its processes.
        if !is_of_machine {
            signal_hook::flag::register_conditional_shutdown(signal, 1, Arc::clone(&is_signalled))?;
        }
        signal_hook::flag::register(signal, Arc::clone(&is_signalled))?;
    }
    let log =
        move |line: &str| write_log(format!("{} {line}\n", time::show(time::now())).as_bytes());
    let servers = args.group.servers(args.seeds, machine_login)?;
    let store = store::open(&options.location, true)?;
    let (follower, started) = (Follower::start(servers, store, options, log)?, Instant::now());
    while !is_signalled.load(Relaxed) {
        let status = follower.status();
        if status.phase == Phase::Ended {
            break;
        }
        if !status.has_found_masters && started.elapsed() > START_TIMEOUT {
            bail!(status.problem.unwrap_or("no seed answers".into()));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    if is_of_machine { follower.stop_within(MACHINE_STOP) } else { follower.stop() }
}

fn restore(args: RestoreArgs, machine_login: MachineLogin) -> Result<()> {
    let before_flush =
        args.before_flush.map(|number| Moment::BeforeFlush(number.map(|n| n as usize)));
    let files = match &args.archive.archive {
        Location::Directory(path) => Files::find(path)?,
        Location::S3 { .. } => None,
    };
    let source = match files {
        Some(_) if args.series.is_some() => bail!("only an archive has series"),
        Some(_) if args.with_discarded => bail!("only an archive records failovers"),
        Some(files) => Source::Files(files),
        None => Source::Archive(Box::new(Archived {
            archive: args.archive.open()?,
            series: args.series,
            with_discarded: args.with_discarded,
            target: None,
            scope: args.slots.clone(),
        })),
    };
    let users = if args.with_old_users { Users::OfTheMoment } else { Users::Newest };
    let restore = Restore {
        source,
        moment: args
            .until
            .map(Moment::At)
            .or(args.before.map(Moment::Before))
            .or(before_flush)
            .unwrap_or(Moment::Newest),
        filter: Filter {
            db: args.db.map(|db| (db, args.into_db.unwrap_or(db))),
            slots: args.slots,
            pattern: args.pattern.map(OsString::into_vec),
        },
        mode: if args.no_merge { Mode::Skip } else { Mode::new(args.replace, args.merge) },
        settings: args.with_settings.then_some(users),
        adds_deleted: args.add_deleted,
        checks_memory: !args.skip_memory_check,
        drops_module_data: args.drop_module_data,
        pins_database_0: args.pin_database_0,
        is_confirmed: args.yes,
        skipped: args.skipped,
    };
    match args.output {
        Some(path) => restore.into_file(&path, args.real_databases),
        None => restore.into_servers(args.group.servers(args.to, machine_login)?),
    }
}

fn delete(archive: &Archive, number: u32, is_confirmed: bool) -> Result<()> {
    let index = archive.index()?;
    ensure!(
        number != index.number(),
        "series {number} is the archive's present one; only earlier ones can be deleted"
    );
    let series = Moment::Newest.series(&index, Some(number), None)?;
    report::say!("Delete:  series {}", report::show_series(&series));
    if !is_confirmed {
        confirm()?;
    }
    writer::delete_series(archive, &series)?;
    report::say!("Deleted series {number}.");
    Ok(())
}

/// Checks the options that `follow` would be given, without reaching the archive.
pub fn check_follow(options: &[String]) -> Result<(), String> {
    let words = ["follow", "seed:1"].into_iter().chain(options.iter().map(String::as_str));
    // The parser's own text would repeat the value, which may be a URL with a password.
    let parsed = Cli::try_parse_from(words).map_err(|error| {
        let option = error
            .get(clap::error::ContextKind::InvalidArg)
            .map(ToString::to_string)
            .unwrap_or_default();
        let why =
            std::error::Error::source(&error).map_or(error.kind().to_string(), ToString::to_string);
        format!("{}: {why}", option.replacen("--", "backup-", 1))
    })?;
    let Command::Follow(args) = parsed.command else { unreachable!("the first word is `follow`") };
    let key = args.key_file.as_deref().map(Key::read).transpose();
    key.map(drop).map_err(|why| format!("{why:#}"))
}

/// Whether the location of `--to` holds a backup. It changes nothing there.
pub fn holds_backup(location: &str) -> Result<bool, String> {
    let look = || {
        let location: Location = location.parse().map_err(|why| anyhow!("{why}"))?;
        if matches!(&location, Location::Directory(path) if !path.try_exists()?) {
            return Ok(false);
        }
        let archive = Archive { store: store::open(&location, false)?, key: None };
        anyhow::Ok(!archive.generations(0)?.is_empty())
    };
    look().map_err(|error| format!("{error:#}"))
}
