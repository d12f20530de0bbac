//! `redoubt check-config`: everything that is wrong with a configuration at once, without a start.
//!
//! It reads what a start would read, in the same way, and goes on after an error. Nothing is opened
//! for writing, no folder is entered, no port is taken.

use config::{Action, CommandLine, LoadError, Loaded, Problem};
use os::sys;
use server::data::config_file;
use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::process::ExitCode;
use stdx::plural;

const USAGE: &str = "\
Usage: redoubt check-config FILE|- [--sentinel] [--directive value ...]
       redoubt check-config FILE [--node] [--option value ...]

Reports every error in a configuration file (and options) that redis-server, or with
--sentinel redis-sentinel, would be started with. Nothing is started and nothing is changed.
With --node, `peers` or `expect`, it checks the file, the options and the variables as
`redoubt node` reads them.
Exit status: 0 valid, 1 errors found, 2 the file can't be read or the command line is wrong.
";

/// Runs the subcommand.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let (node_flags, given): (Vec<_>, Vec<_>) = args.into_iter().partition(|arg| arg == "--node");
    let args: Vec<Vec<u8>> = given.iter().cloned().map(OsStringExt::into_vec).collect();
    let line = CommandLine::parse(&args, false);
    if line.action == Action::Help {
        print!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    if line.action != Action::Run || args.is_empty() {
        eprint!("{USAGE}");
        return ExitCode::from(2);
    }
    let mut warnings = Vec::new();
    let (name, text) = match read(&line, &mut warnings) {
        Ok(read) => read,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::from(2);
        }
    };
    if !node_flags.is_empty() || (!line.sentinel && !line.stdin && names_machines(&text)) {
        return check_machine(&name, given);
    }
    let (loaded, problems) = check(&text, line.sentinel);
    for problem in &problems {
        println!("{}", shown(&name, problem));
    }
    for warning in warnings.iter().chain(&loaded.warnings) {
        println!("{name}: warning: {warning}");
    }
    for row in loaded.config.without_effect() {
        println!("{name}: note: '{}' is accepted but has no effect here", row.name);
    }
    summary(&name, problems.len())
}

fn summary(name: &str, errors: usize) -> ExitCode {
    match errors {
        0 => {
            println!("{name}: no errors");
            ExitCode::SUCCESS
        }
        count => {
            println!("{name}: {}", plural(count, "error"));
            ExitCode::FAILURE
        }
    }
}

/// Whether a text has a line that only `redoubt node` knows, and that nobody writes into a server's file by mistake.
fn names_machines(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text).to_ascii_lowercase();
    let mut names = text.lines().filter_map(|line| line.split_whitespace().next());
    names.any(|name| ["peers", "expect"].contains(&name))
}

fn check_machine(name: &str, args: Vec<OsString>) -> ExitCode {
    structures::hash::set_seed(server::data::random_seed());
    let mut options = match crate::machine_command::options(args) {
        Ok(options) => options,
        Err(why) => {
            println!("{why}");
            return ExitCode::FAILURE;
        }
    };
    for warning in options.resolve_bind().err().iter().chain(&options.warnings) {
        println!("{name}: warning: {warning}");
    }
    let problems = server::io::tls::problems(&options.config);
    problems.iter().for_each(|(directive, why)| println!("{name}: {directive}: {why}"));
    summary(name, problems.len())
}

/// The name to show, and the whole text: the file, the standard input, the options.
fn read(line: &CommandLine, warnings: &mut Vec<String>) -> Result<(String, Vec<u8>), String> {
    let mut file = Vec::new();
    let mut name = "(command line)".to_string();
    if let Some(path) = &line.file {
        let path = Path::new(OsStr::from_bytes(path));
        name = path.display().to_string();
        file = std::fs::read(path).map_err(|error| format!("{name}: {}", sys::reason(&error)))?;
    }
    let mut stdin = Vec::new();
    if line.stdin {
        if line.file.is_none() {
            name = "(standard input)".to_string();
        }
        std::io::stdin()
            .read_to_end(&mut stdin)
            .map_err(|error| format!("(standard input): {}", sys::reason(&error)))?;
    }
    let mut normalize =
        |text| config::normalize(text, warnings).map_err(|error| format!("{name}: {error}"));
    let text = line.config_text(&normalize(&file)?, &normalize(&stdin)?);
    Ok((name, text))
}

/// What a start would look at, in the same order, all of it; sorted by the place.
fn check(text: &[u8], sentinel: bool) -> (Loaded, Vec<Problem>) {
    structures::hash::set_seed(server::data::random_seed());
    let (mut loaded, mut problems) = config_file::check(text, sentinel);
    crate::program::install_renames(&loaded);
    let config = &loaded.config;
    let mut add = |error: LoadError| problems.push(Problem { via: Vec::new(), error });
    loaded.modules.iter().map(config::refuse_module).for_each(&mut add);
    loaded.module_settings.iter().map(config::refuse_module_setting).for_each(&mut add);
    let acl_file = match config.aclfile.non_empty_path() {
        None => None,
        // Relative to `dir`, where the server works.
        Some(path) => match std::fs::read(config.dir.as_path().join(path)) {
            Ok(text) => Some(text),
            Err(error) => {
                let why = format!("{}: {}", path.display(), sys::reason(&error));
                add(loaded.error_at("aclfile", why));
                None
            }
        },
    };
    node::check_users(&loaded.users, acl_file.as_deref(), config, sentinel)
        .into_iter()
        .for_each(&mut add);
    if let Some(dir) = config.dir.non_empty_path()
        && let Err(error) = std::fs::read_dir(dir)
    {
        add(loaded.error_at("dir", sys::reason(&error)));
    }
    if let Some(logfile) = config.logfile.non_empty_path() {
        let path = config.dir.as_path().join(logfile);
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        if path.is_dir() || folder.is_some_and(|folder| !folder.is_dir()) {
            add(loaded.error_at("logfile", "a file can't be created at this path"));
        }
    }
    for (name, why) in server::io::tls::problems(config) {
        add(loaded.error_at(name, why));
    }
    if let Some(socket) = config.unixsocket.non_empty_path() {
        let path = config.dir.as_path().join(socket);
        if path.is_dir() || path.parent().is_some_and(|folder| !folder.is_dir()) {
            add(loaded.error_at("unixsocket", "a socket can't be created at this path"));
        }
    }
    if sentinel {
        if let Ok(conf) = sentinel::SentinelConf::parse(text) {
            loaded.warnings.extend_from_slice(conf.warnings());
        }
        server::sentinel::check_lines(text, &loaded).into_iter().for_each(&mut add);
    } else if config.cluster_enabled
        && let Err(why) = server::bus::port(config)
    {
        add(loaded.error_at("port", why));
    }
    // The same line is not complained about twice, and lines come in their order.
    problems.sort_by_key(place);
    problems.dedup_by_key(|problem| (place(problem), problem.error.to_string()));
    (loaded, problems)
}

/// Where a problem stands: lines of the main text first, what is about no line last.
fn place(problem: &Problem) -> (usize, usize) {
    let own = match &problem.error {
        LoadError::Line { number, .. } => *number,
        LoadError::Unreadable { .. } | LoadError::General(_) => usize::MAX,
    };
    match problem.via.first() {
        Some(line) => (line.number, own),
        None => (own, 0),
    }
}

/// `FILE:LINE: reason: 'the line' (advice)`.
fn shown(name: &str, problem: &Problem) -> String {
    let mut out = name.to_string();
    for line in &problem.via {
        let path = line.words.get(1).map(|path| String::from_utf8_lossy(path)).unwrap_or_default();
        out.push_str(&format!(":{}: {path}", line.number));
    }
    match &problem.error {
        LoadError::Line { number, line, reason, .. } => {
            out.push_str(&format!(":{number}: {reason}: '{}'", line.to_str()));
        }
        error => out.push_str(&format!(": {error}")),
    }
    if let Some(advice) = problem.error.advice() {
        out.push_str(&format!(" ({advice})"));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    // Names of commands can be changed once in a process: one test for all.
    #[test]
    fn everything_at_once() {
        let text = "port x\nmaxmemroy 1gb\nloadmodule /a/own.so\nrename-command GET SET\n\
                    user a on +nosuchcommand\nuser b on >x +get\ncluster-enabled yes\n\ndir /no/such\n\
                    own.size 5\nrename-command CONFIG \"\"\nhz 20\n\
                    tls-port 6380\ntls-cert-file /no/cert\ntls-key-file key\nunixsocket /no/folder/s\n";
        let (loaded, problems) = check(text.as_bytes(), false);
        let lines: Vec<String> = problems.iter().map(|problem| shown("f", problem)).collect();
        let starts = [
            "f:1: argument couldn't be parsed into an integer: 'port x'",
            "f:2: Bad directive or wrong number of arguments: 'maxmemroy 1gb' (did you mean 'maxmemory'?)",
            "f:3: Redoubt loads no modules: 'own.so' is machine code for redis-server.",
            "f:4: Target command name already exists: 'rename-command GET SET'",
            "f:5: Error loading ACL rule '+nosuchcommand' for the user named 'a': Unknown command",
            "f:9: No such file or directory: 'dir /no/such'",
            "f:10: Redoubt loads no modules, so 'own' has no settings.",
            "f:14: No such file or directory: 'tls-cert-file /no/cert'",
            "f:15: No such file or directory: 'tls-key-file key'",
            "f:16: a socket can't be created at this path: 'unixsocket /no/folder/s'",
        ];
        let fits = |(line, start): (&String, &&str)| line.starts_with(*start);
        assert!(lines.len() == starts.len() && lines.iter().zip(&starts).all(fits), "{lines:#?}");
        let idle: Vec<_> = loaded.config.without_effect().into_iter().map(|row| row.name).collect();
        assert_eq!(idle, ["hz"]);
        assert!(node::registry().find(b"config").is_none());

        let config = config::Config { tls_port: 6380, ..config::Config::default() };
        let lacks = ("tls-port", "No tls-cert-file configured!".to_string());
        assert_eq!(server::io::tls::problems(&config), [lacks]);
    }
}
