//! `redoubt container`: the entrypoint of the image.
//!
//! This word is the switch of everything that a container does differently: configuration by
//! environment variables, the role from them, a folder of a shared volume. Without it nothing of that
//! happens, so a stray REDIS_PASSWORD on a developer's machine changes no server that is started as
//! `redis-server`; and a program that is started by hand in a container (`docker exec`) is what its
//! command line says.

mod cluster;
pub mod env;
mod existing;
pub mod folder;
pub mod health;
mod join;
pub mod privileges;
mod volume;
mod words;

use config::{Config, Loaded, ReplDisklessLoad};
use env::Environment;
use folder::Identity;
use server::data::config_file::Container;
use server::log::{NOTICE, WARNING};
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;
use std::sync::OnceLock;
use words::Plan;

pub const HELP: &str = "\
Usage: redoubt container [server|sentinel] [FILE] [--DIRECTIVE VALUE ...]
       redoubt container SUBCOMMAND|PROGRAM [ARGUMENT ...]

The image's entry point. Runs a data server or a sentinel that is also configured by environment
variables (see `redoubt variables`), another subcommand such as `router`, or any other program.
Without a command, the variables decide between a data server and a sentinel.
";

pub const VARIABLES_HELP: &str = "\
Usage: redoubt variables

Lists the environment variables that `redoubt container` reads.
";

/// Holds the lock of the data folder.
static FOLDER_LOCK: OnceLock<File> = OnceLock::new();

/// Runs `redoubt container WORDS`.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let words: Vec<Vec<u8>> = args.into_iter().map(OsStringExt::into_vec).collect();
    // A machine has options of its own, which are no directives.
    if let Plan::Own { name: name @ ("node" | "group"), args } = words::plan(&words, false) {
        return crate::subcommands::run(name, os_strings(args));
    }
    let environment = match own_environment() {
        Ok(environment) => environment,
        Err(why) => {
            eprintln!("Fatal error in the environment: {why}");
            return ExitCode::FAILURE;
        }
    };
    match words::plan(&words, environment.is_sentinel()) {
        Plan::Node { sentinel, args } => crate::program::node(&args, sentinel, Some(&environment)),
        Plan::Own { name, args } => {
            if let ("router" | "console", Some(user)) = (name, environment.run_as())
                && let Err(why) = privileges::drop_without_volume(user)
            {
                eprintln!("Fatal error: {why}");
                return ExitCode::FAILURE;
            }
            crate::subcommands::run(name, os_strings(args))
        }
        Plan::Other(words) => run_other(words),
    }
}

/// Runs `redoubt variables`: what a container can be told by its environment.
pub fn print_variables() -> ExitCode {
    for row in env::all_variables() {
        println!("{:<40} {}", row.name, row.doc.replace('`', ""));
    }
    println!("{:<40} Any directive of the configuration.", "REDOUBT_<DIRECTIVE>");
    println!("{:<40} The router's secrets; see `redoubt router --help`.", "REDOUBT_ROUTER_<NAME>");
    println!("{:<40} Any REDIS_ variable; PRIMARY may replace MASTER.", "VALKEY_<NAME>");
    println!("{:<40} A file that holds the variable's value.", "<VARIABLE>_FILE");
    ExitCode::SUCCESS
}

fn os_strings(words: Vec<Vec<u8>>) -> Vec<OsString> {
    words.into_iter().map(OsString::from_vec).collect()
}

/// Becomes another program of the image.
fn run_other(words: Vec<Vec<u8>>) -> ExitCode {
    let mut words = os_strings(words).into_iter();
    let Some(program) = words.next() else { return ExitCode::FAILURE };
    let error = std::process::Command::new(&program).args(words).exec();
    // A whole command line that was quoted as one word may hold a password.
    let shown = config::Text::from(config::redact(program.as_encoded_bytes()));
    eprintln!("redoubt container: starting {shown}: {}", os::sys::reason(&error));
    ExitCode::from(127)
}

/// The variables of this process.
fn own_environment() -> Result<Environment, String> {
    for (name, _) in std::env::vars_os().filter(|(_, value)| value.to_str().is_none()) {
        if name.to_str().is_some_and(env::is_ours) {
            return Err(format!("{}: its value is not UTF-8.", name.display()));
        }
    }
    let vars = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    Environment::read(vars, &|path| std::fs::read(path).map_err(|error| os::sys::reason(&error)))
        .map(Environment::with_mounted_files)
}

/// Brings a loaded configuration into the shape that a container needs, and takes the data folder.
/// `alone` is what the command and the environment say without the file, `file` the file's name in
/// the command, and `basic` the configuration without imported settings.
///
/// # Errors
/// A text to be printed.
pub fn settle(
    loaded: &mut Loaded,
    basic: &Config,
    alone: &Config,
    sentinel: bool,
    file: Option<&[u8]>,
    environment: &Environment,
) -> Result<Container, String> {
    if loaded.config.daemonize {
        loaded.config.daemonize = false;
        let why = "`daemonize yes` has no effect here: a container exits with its first process.";
        loaded.warnings.push(why.into());
    }
    // The health check reads from the command line what runs here.
    loaded.config.set_proc_title = false;
    loaded.password_wins = environment.gives_password(sentinel);
    loaded.warnings.extend(environment.warnings());
    let has_mounted_file = file.is_none() && environment.mounted_file(sentinel).is_some();
    let base = volume::choose(loaded, basic, sentinel, has_mounted_file)?;
    if let Some(user) = environment.run_as() {
        privileges::drop_to(user, &base, &loaded.config)?;
    }
    // A folder that is missing altogether can be made; that one is wrong shows below.
    let _ = std::fs::create_dir_all(&base);
    let identity = Identity {
        name: match environment.node_name() {
            Some(name) => name.to_string(),
            None => describe(alone, sentinel, file, environment),
        },
        given: environment.node_name().is_some(),
        interchangeable: sentinel && environment.node_name().is_none(),
        replica: !sentinel && loaded.config.replicaof.is_some(),
        master: !sentinel && loaded.config.replicaof.is_none(),
    };
    if identity.name.contains(['\n', '\r']) {
        return Err("REDOUBT_NODE_NAME must be one line.".into());
    }
    let claim = folder::claim(&base, &identity)?;
    if !sentinel {
        existing::keep_existing_files(loaded, basic, &claim.dir);
    }
    loaded.notices.extend(claim.note);
    if let Some(error) = &claim.unwritable {
        let trouble = format!(
            "The data directory {} can't be written by user {} ({})",
            claim.dir.display(),
            rustix::process::geteuid().as_raw(),
            os::sys::reason(error)
        );
        save_nothing(loaded, sentinel, &trouble)?;
    }

    if claim.dir != base {
        loaded.shared_dir = Some(config::Text::from(base.into_os_string().into_vec()));
    }
    loaded.config.dir = config::Text::from(claim.dir.into_os_string().into_vec());
    if let Some(lock) = claim.lock {
        // Once in a process.
        let _ = FOLDER_LOCK.set(lock);
    }
    if loaded.config.cluster_enabled
        && let Some((nodes, replicas)) = environment.cluster_to_create()?
    {
        cluster::create(loaded.config.clone(), nodes, replicas);
    }
    Ok(Container { node_id: (!sentinel).then_some(claim.id) })
}

/// Takes a data node's initial role from its sentinels or its cluster, if the variables ask for that.
pub fn find_role(config: &mut Config, environment: &Environment) -> Result<(), String> {
    if let Some(sentinels) = environment.sentinels_to_ask()? {
        config.replicaof = join::group::find_master(&sentinels, config)?;
    }
    match environment.cluster_to_join()? {
        Some((nodes, replicas)) => join::shard::join(config, nodes, replicas),
        None => Ok(()),
    }
}

/// A node that can't write to its folder. Left with its save points it would fail at each of them, and
/// then refuse every write and PING: sentinels would take it for dead. A replica would never get its data.
fn save_nothing(loaded: &mut Loaded, sentinel: bool, trouble: &str) -> Result<(), String> {
    const REMEDY: &str = "Give the directory to that user (chown), or run the container as the \
         user that owns it (`user:`).";
    let asked = match &loaded.config {
        _ if sentinel => None,
        config if config.appendonly => Some("`appendonly yes`"),
        config if !config.save.is_empty() && loaded.given.contains_key("save") => Some("`save`"),
        _ => None,
    };
    if let Some(asked) = asked {
        return Err(format!(
            "{trouble}, but {asked} needs to write there. {REMEDY} To run without saving, set \
             `save \"\"` and `appendonly no`."
        ));
    }
    let config = &mut loaded.config;
    config.save.clear();
    // A full sync must not need a file either, at whichever end this node is.
    config.repl_diskless_sync = true;
    config.repl_diskless_load = ReplDisklessLoad::Swapdb;
    let outcome = if sentinel { "" } else { ": this node runs with `save \"\"` and keeps nothing" };
    loaded.warnings.push(format!("{trouble}{outcome}. {REMEDY}"));
    Ok(())
}

/// A node's description by what tells it from others: role, port and master.
fn describe(
    alone: &Config,
    sentinel: bool,
    file: Option<&[u8]>,
    environment: &Environment,
) -> String {
    let mut text = format!("{} port {}", if sentinel { "sentinel" } else { "server" }, alone.port);
    let extra = alone.extra_ports.to_str();
    if !extra.is_empty() {
        text.push_str(&format!(" and {extra}"));
    }
    if sentinel {
        text.push_str(&format!(" of {}", environment.master_set(b"")));
    } else if let Some(master) = &alone.replicaof {
        text.push_str(&format!(" replica of {} {}", master.host, master.port));
    }
    if let Some(file) = file {
        text.push_str(&format!(" by {}", String::from_utf8_lossy(file).escape_debug()));
    }
    text
}

/// Says what protected mode means for a container, while it is in the way.
pub fn explain_protected_mode(loaded: &Loaded) {
    let config = &loaded.config;
    let may_have_users = !loaded.users.is_empty() || config.aclfile.non_empty().is_some();
    if config.protected_mode && config.requirepass.is_empty() && !may_have_users {
        server::log::write(
            WARNING,
            "Protected mode is on because no password is set: clients outside this container are \
             refused. Set a password with REDIS_PASSWORD, or ALLOW_EMPTY_PASSWORD=yes if \
             everybody who can reach the container may use it.",
        );
    }
}

/// Logs what was noted while the configuration was read.
pub fn log_notes(loaded: &Loaded) {
    for warning in &loaded.warnings {
        server::log::write(WARNING, warning);
    }
    for note in &loaded.notices {
        server::log::write(NOTICE, note);
    }
}
