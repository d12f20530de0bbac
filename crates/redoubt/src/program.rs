//! Which program this is called as, and its command line.

use crate::container;
use crate::container::env::Environment;
use crate::subcommands;
use config::{Action, CommandLine, Loaded, Supervised};
use os::sys;
use server::data::config_file::{self, Composed, ConfigFile};
use std::io::{Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The version text that start-up errors name.
const VERSION: &str = node::command::REDIS_VERSION;

/// Runs the program that the name of the executable or the first argument asks for.
pub fn main() -> ExitCode {
    let mut args = std::env::args_os();
    let own = args.next().map(PathBuf::from).unwrap_or_default();
    let name = own.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let args: Vec<_> = args.collect();
    crate::secrets::hide();
    match name.replacen("valkey-", "redis-", 1).as_str() {
        "redis-server" => return server(args, false),
        "redis-sentinel" => return server(args, true),
        "redis-cli" => return cli::main_cli(args),
        "redis-benchmark" => return cli::main_benchmark(args),
        "redis-check-aof" => return crate::check::aof::main(&args),
        "redis-check-rdb" => return crate::check::rdb::main(&args),
        _ => {}
    }
    let (first, rest) = match args.split_first() {
        Some((first, rest)) => (first.to_string_lossy().into_owned(), rest.to_vec()),
        None => (String::new(), Vec::new()),
    };
    match first.as_str() {
        "--version" | "-v" | "-V" | "version" => {
            println!("redoubt {} (Redis {VERSION})", env!("CARGO_PKG_VERSION"));
            ExitCode::SUCCESS
        }
        "help" if rest.len() == 1 && !rest[0].as_bytes().starts_with(b"-") => {
            subcommands::run(&rest[0].to_string_lossy(), vec!["--help".into()])
        }
        "--help" | "-h" | "help" => subcommands::print_help(),
        "" => {
            subcommands::print_help();
            ExitCode::FAILURE
        }
        name => subcommands::run(name, rest),
    }
}

/// Runs a data server or a sentinel outside a container.
pub fn server(args: Vec<std::ffi::OsString>, sentinel: bool) -> ExitCode {
    let args: Vec<Vec<u8>> = args.into_iter().map(OsStringExt::into_vec).collect();
    node(&args, sentinel, None)
}

/// Runs `redoubt router`.
pub fn router(args: Vec<std::ffi::OsString>) -> ExitCode {
    let options: router::Options = topology::args::parse(args);
    structures::hash::set_seed(server::data::random_seed());
    begin_serving();
    let start = || router::start(runtime::Instance::new(""), options.with_environment()?);
    runtime::process::run(start).map(ExitCode::from).unwrap_or_else(|why| {
        runtime::log::flush();
        eprintln!("redoubt router: {why}");
        ExitCode::FAILURE
    })
}

/// Runs a data server or a sentinel by its command line, and in a container by its environment.
pub fn node(args: &[Vec<u8>], sentinel: bool, environment: Option<&Environment>) -> ExitCode {
    let line = CommandLine::parse(args, sentinel);
    match &line.action {
        Action::Run => {}
        Action::Version => {
            println!(
                "Redis server v={VERSION} sha=00000000:0 malloc=jemalloc-5.3.1 bits=64 build=0"
            );
            return ExitCode::SUCCESS;
        }
        Action::Help => {
            eprint!("{}", config::usage());
            return ExitCode::FAILURE;
        }
        Action::TestMemory(_) => {
            eprintln!(
                "This server has no memory test. Use memtest86, or `memtester` from your distribution."
            );
            return ExitCode::FAILURE;
        }
        Action::CheckSystem => {
            eprintln!("This server has no system check: it needs no kernel tuning.");
            return ExitCode::SUCCESS;
        }
    }
    // The process itself changes to `dir`, so that core dumps go there.
    let instance = runtime::Instance::new("");
    instance.enter();
    if line.sentinel {
        server::log::set_role(b'X');
    }
    match prepare(&line, environment) {
        Ok(options) => {
            begin_serving();
            let code = if line.sentinel {
                runtime::process::run(|| server::sentinel::start(instance, options))
            } else {
                runtime::process::run(|| server::data::start(instance, options))
            };
            code.unwrap_or_else(server::Refusal::report).into()
        }
        Err(message) => {
            // Nothing more can be done if even the standard error is gone.
            let _ = std::io::stderr().write_all(&message);
            ExitCode::FAILURE
        }
    }
}

/// From now on no thread waits for the log, and a panic or a fatal signal leaves a report there and ends the process.
pub fn begin_serving() {
    os::memory::use_one_libc_arena();
    // Without that thread, each writes its own lines.
    runtime::log::write_in_background().unwrap_or_else(|why| runtime::log::warning(&why));
    server::SLOW_BUILD.into_iter().for_each(runtime::log::warning);
    std::panic::set_hook(Box::new(|info| {
        if server::crash::on_panic(info) {
            std::process::exit(1);
        }
        std::process::abort();
    }));
    // This thread gets the signals that other processes send.
    sys::large_signal_stack();
    sys::on_crash_signals(server::crash::on_signal);
}

/// Puts the environment's lines behind the file's.
///
/// # Errors
/// A variable whose value can't be understood.
pub fn compose(
    line: &CommandLine,
    file: Option<&[u8]>,
    environment: Option<&Environment>,
) -> Result<Composed, String> {
    let normalize =
        |file| config::normalize(file, &mut Vec::new()).map_err(|error| error.to_string());
    let mounted = environment
        .filter(|_| line.file.is_none())
        .and_then(|environment| environment.mounted_file(line.sentinel));
    let read =
        |path| std::fs::read(path).map_err(|error| format!("{path}: {}", sys::reason(&error)));
    let mounted = mounted.map(read).transpose()?;
    let file = file.or(mounted.as_deref()).map(normalize).transpose()?;
    let text = file.clone().unwrap_or_default();
    let Some(environment) = environment else {
        return Ok(Composed { text, ..Composed::default() });
    };
    let (mut text, variables) = if line.sentinel {
        environment.sentinel_lines(file.as_deref())?
    } else {
        (text, environment.data_lines()?)
    };
    if !text.is_empty() && !text.ends_with(b"\n") {
        text.push(b'\n');
    }
    let first = text.iter().filter(|&&b| b == b'\n').count() + 1;
    for given in &variables {
        text.extend_from_slice(&given.line);
        text.push(b'\n');
    }
    Ok(Composed { text, variables, first })
}

/// Reads the configuration and does what has to be done before there are threads.
fn prepare(
    line: &CommandLine,
    environment: Option<&Environment>,
) -> Result<server::Options, Vec<u8>> {
    let in_environment = |why: String| {
        let hints = environment.into_iter().flat_map(Environment::warnings);
        let hints: String = hints.map(|hint| hint + "\n").collect();
        format!("Fatal error in the environment: {why}\n{hints}").into_bytes()
    };
    // Each source has its own encoding, so each is decoded before they are joined.
    let mut repairs = Vec::new();
    let mut normalize =
        |text: &[u8]| config::normalize(text, &mut repairs).map_err(|error| refuse(&error));
    let mut path = None;
    let mut file_text = None;
    if let Some(file) = &line.file {
        let given = PathBuf::from(std::ffi::OsStr::from_bytes(file));
        let bytes = std::fs::read(&given).map_err(|error| {
            refuse(&config::LoadError::Unreadable {
                path: config::Text::from(given.as_os_str().as_bytes()),
                reason: sys::reason(&error),
            })
        })?;
        file_text = Some(normalize(&bytes)?);
        path = Some(std::path::absolute(&given).unwrap_or(given));
    }
    let composed = compose(line, file_text.as_deref(), environment).map_err(in_environment)?;
    let mut stdin_text = Vec::new();
    if line.stdin {
        std::io::stdin()
            .read_to_end(&mut stdin_text)
            .map_err(|error| format!("reading the standard input: {error}\n").into_bytes())?;
    }
    let stdin_text = normalize(&stdin_text)?;
    let text = line.config_text(&composed.text, &stdin_text);
    let mut loaded =
        config_file::load(&text, line.sentinel).map_err(|error| {
            match of_variable(&composed, &error) {
                Some(why) => in_environment(why),
                None => refuse(&error),
            }
        })?;
    loaded.warnings.append(&mut repairs);
    if let Some(module) = loaded.modules.first() {
        return Err(config::refuse_module(module).message(VERSION));
    }
    if let Some(setting) = loaded.module_settings.first() {
        return Err(config::refuse_module_setting(setting).message(VERSION));
    }
    // Tables of names are made from here on; all must hash alike.
    structures::hash::set_seed(server::data::random_seed());
    if let Some(environment) = environment.filter(|_| !line.sentinel) {
        environment.disable_commands(&mut loaded);
    }
    install_renames(&loaded);
    node::check_user_lines(&loaded.users, &loaded.config).map_err(|error| refuse(&error))?;
    let mut in_container = None;
    if let Some(environment) = environment {
        let load_basic = |file, stdin| {
            let composed = compose(line, file, Some(&environment.without_imported()))
                .map_err(in_environment)?;
            config_file::load(&line.config_text(&composed.text, stdin), line.sentinel)
                .map_err(|error| refuse(&error))
        };
        let basic = load_basic(file_text.as_deref(), &stdin_text)?;
        // What the command and the environment say without the file tells this node from others.
        let alone = load_basic(None, b"")?;
        let file = line.file.as_deref();
        in_container = Some(
            container::settle(
                &mut loaded,
                &basic.config,
                &alone.config,
                line.sentinel,
                file,
                environment,
            )
            .map_err(|why| format!("Fatal error: {why}\n").into_bytes())?,
        );
    }
    if !loaded.config.dir.is_empty()
        && let Err(error) = std::env::set_current_dir(loaded.config.dir.as_path())
    {
        return Err(loaded.error_at("dir", sys::reason(&error)).message(VERSION));
    }
    if let Ok(absolute) = std::env::current_dir() {
        loaded.config.dir = config::Text::from(absolute.into_os_string().into_vec());
    }
    if let Err(error) = server::data::configure_log(&loaded.config) {
        return Err(config::LoadError::General(format!(
            "Can't open the log file: {}",
            sys::reason(&error)
        ))
        .message(VERSION));
    }
    container::log_notes(&loaded);
    if let Some(environment) = environment.filter(|_| !line.sentinel) {
        container::explain_protected_mode(&loaded);
        container::find_role(&mut loaded.config, environment).map_err(in_environment)?;
    }
    // systemd would take the parent's exit for the end of the service.
    let is_supervised = matches!(loaded.config.supervised, Supervised::Systemd | Supervised::Auto)
        && runtime::process::is_supervised();
    let daemonizes = loaded.config.daemonize && !is_supervised;
    if daemonizes && let Err(error) = os::sys::daemonize() {
        return Err(format!("daemonizing: {error}\n").into_bytes());
    }
    write_pid_file(&loaded.config, daemonizes);
    let options = !line.options.is_empty() || line.stdin || !composed.variables.is_empty();
    let mut file = ConfigFile::new(path, composed, options);
    file.container = in_container;
    file.holds_role = file.path.as_deref().is_some_and(|path| holds_role(path, line));
    Ok(server::Options { loaded, file })
}

/// See [`ConfigFile::holds_role`].
fn holds_role(file: &Path, line: &CommandLine) -> bool {
    let may_write = |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    let names_master =
        |line: &[u8]| line.starts_with(b"replicaof ") || line.starts_with(b"slaveof ");
    (may_write(file) || file.parent().is_some_and(may_write))
        && !line.options.to_ascii_lowercase().split(|&byte| byte == b'\n').any(names_master)
}

/// The complaint about a line that comes from the environment. It does not show the value, which
/// may be a secret.
fn of_variable(composed: &Composed, error: &config::LoadError) -> Option<String> {
    let config::LoadError::Line { number, line, reason, .. } = error else { return None };
    composed.variable_of(*number, line).map(|variable| format!("{variable}: {reason}"))
}

/// What is printed about a configuration that can't be used. A file that can't be read is a line of
/// the log instead, as with Redis.
fn refuse(error: &config::LoadError) -> Vec<u8> {
    let mut message = error.message(VERSION);
    if matches!(error, config::LoadError::Unreadable { .. }) {
        server::log::write(server::log::WARNING, String::from_utf8_lossy(&message).trim_end());
        return Vec::new();
    }
    if let Some(advice) = error.advice() {
        let (first, rest) = advice.split_at(1);
        message.extend_from_slice(format!("{}{rest}\n", first.to_uppercase()).as_bytes());
    }
    message
}

/// Names of commands as the file wants them, before anything looks one up.
pub fn install_renames(loaded: &Loaded) {
    let renames = loaded.renames.iter().filter_map(|line| match line.words.as_slice() {
        [_, old, new] => Some((old.clone(), new.clone())),
        _ => None,
    });
    let in_time = node::rename_commands(renames.collect());
    assert!(in_time, "commands are renamed before they are looked up");
}

fn write_pid_file(config: &config::Config, is_daemon: bool) {
    let path = match config.pidfile.non_empty_path() {
        Some(path) => path,
        None if is_daemon => Path::new("/var/run/redis.pid"),
        None => return,
    };
    if let Err(error) = std::fs::write(path, format!("{}\n", std::process::id())) {
        server::log::write(
            server::log::WARNING,
            &format!("Failed to write PID file {}: {error}", path.display()),
        );
    }
}
