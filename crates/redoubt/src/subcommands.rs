//! The table of subcommands, from which dispatch, `--help`, the shell completions and the manual pages follow.

use crate::{check, check_config, completions, container, group, machine_command, man, program};
use clap::CommandFactory;
use std::ffi::OsString;
use std::process::ExitCode;

type Main = fn(Vec<OsString>) -> ExitCode;

/// One subcommand of `redoubt`.
pub struct Subcommand {
    pub name: &'static str,
    pub summary: &'static str,
    /// `None` for those that [`cli::dispatch`] runs.
    main: Option<Main>,
    /// The `--help` text, unless the subcommand prints its own.
    usage: Option<fn() -> String>,
    /// Its options, if clap parses them and `main` is given.
    definition: Option<fn() -> clap::Command>,
}

const fn tool(name: &'static str, summary: &'static str) -> Subcommand {
    Subcommand { name, summary, main: None, usage: None, definition: None }
}

const fn own(name: &'static str, summary: &'static str, main: Main) -> Subcommand {
    Subcommand { name, summary, main: Some(main), usage: None, definition: None }
}

const SECTIONS: &[(&str, &[Subcommand])] = &[
    (
        "A group of machines",
        &[
            own(
                "node",
                "run one machine of a group that keeps itself available",
                machine_command::main,
            )
            .usage(|| machine::options::USAGE.into()),
            own("group", "show and steer such a group", group::main).defined(group::Cli::command),
        ],
    ),
    (
        "A local group",
        &[
            tool("up", "start one master, two replicas and three sentinels, with a live view"),
            tool("status", "show roles, replication lag and sentinel state"),
            tool("kill", "kill a node of the group"),
            tool("pause", "suspend a node"),
            tool("resume", "resume a suspended node"),
            tool("start", "start a node that has exited"),
            tool("down", "stop the group"),
            tool("drill", "inject faults into a throwaway group and count the lost writes"),
        ],
    ),
    (
        "Servers",
        &[
            own("server", "a data server, like redis-server", |args| program::server(args, false))
                .usage(|| config::usage().into()),
            own("sentinel", "a sentinel, like redis-sentinel", |args| program::server(args, true))
                .usage(|| config::usage().into()),
            own("router", "one address that always reaches the master", program::router)
                .defined(router::Options::command),
        ],
    ),
    (
        "Tools",
        &[
            tool("cli", "a client and cluster manager, like redis-cli"),
            tool("benchmark", "a load generator, like redis-benchmark"),
            tool("doctor", "diagnose a running group through its sentinels or nodes"),
            tool("console", "serve a web console for a running group or cluster"),
            own(
                "backup",
                "back up continuously, and restore any moment",
                crate::machine_command::backup_main,
            )
            .defined(backup::command),
            own("check-config", "report every error in a configuration", check_config::main),
            own("check-aof", "check or repair an AOF", |args| check::aof::main(&args))
                .usage(|| check::aof::HELP.into()),
            own("check-rdb", "check an RDB file", |args| check::rdb::main(&args))
                .usage(|| check::rdb::HELP.into()),
            own("completions", "print a shell completion script", completions::main)
                .defined(completions::Options::command),
            own("man", "write the manual pages into a directory", man::main)
                .defined(man::Options::command),
        ],
    ),
    (
        "In a container",
        &[
            own("container", "run a server configured by environment variables", container::main)
                .usage(|| container::HELP.into()),
            own("healthcheck", "check that the server responds", container::health::main)
                .usage(|| container::health::HELP.into()),
            own("variables", "list the environment variables", |_| container::print_variables())
                .usage(|| container::VARIABLES_HELP.into()),
        ],
    ),
];

impl Subcommand {
    const fn defined(self, definition: fn() -> clap::Command) -> Subcommand {
        Subcommand { definition: Some(definition), ..self }
    }

    /// Its options and subcommands. `None` if it parses one of Redis's command lines, which only [`Subcommand::help`] describes.
    pub fn definition(&self) -> Option<clap::Command> {
        let command = self.definition.map(|it| it()).or_else(|| cli::definition(self.name))?;
        Some(command.name(self.name).bin_name(format!("redoubt {}", self.name)).about(self.summary))
    }

    /// What its `--help` prints.
    pub fn help(&self) -> std::io::Result<String> {
        let output = std::process::Command::new(std::env::current_exe()?)
            .args([self.name, "--help"])
            .output()?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    const fn usage(self, usage: fn() -> String) -> Subcommand {
        Subcommand { usage: Some(usage), ..self }
    }
}

/// Every subcommand, in the order of `redoubt --help`.
pub fn all() -> impl Iterator<Item = &'static Subcommand> {
    SECTIONS.iter().flat_map(|(_, subcommands)| *subcommands)
}

/// Runs a subcommand with the arguments that follow its name.
pub fn run(name: &str, args: Vec<OsString>) -> ExitCode {
    let wants_help = args.first().is_some_and(|first| first == "--help" || first == "-h");
    // The servers that it starts say so only in their log files.
    if let Some(warning) = server::SLOW_BUILD.filter(|_| name == "up" && !wants_help) {
        eprintln!("{warning}");
    }
    match all().find(|subcommand| subcommand.name == name) {
        Some(Subcommand { usage: Some(usage), .. }) if wants_help => print(usage().as_bytes()),
        Some(Subcommand { main: Some(main), .. }) => main(args),
        _ => cli::dispatch(name, args).unwrap_or_else(|| {
            eprintln!("redoubt: there is no subcommand '{name}'. `redoubt --help` lists them.");
            ExitCode::from(2)
        }),
    }
}

/// Prints `redoubt --help`.
pub fn print_help() -> ExitCode {
    let mut text = String::from(
        "Redoubt: a Redis-compatible data store with built-in failover.\n\n\
         Usage: redoubt SUBCOMMAND [arguments]\n",
    );
    for (heading, subcommands) in SECTIONS {
        text += &format!("\n{heading}:\n");
        text.extend(subcommands.iter().map(|row| format!("  {:<14}{}\n", row.name, row.summary)));
    }
    text += "\nCalled through a link named redis-server, redis-sentinel, redis-cli, redis-benchmark,\n\
             redis-check-aof or redis-check-rdb it is that program. The same names with valkey- work too.\n\
             `redoubt SUBCOMMAND --help` shows details.\n";
    print(text.as_bytes())
}

/// Writes to standard output. Unlike `print!`, it does not panic when the reader has gone.
pub fn print(text: &[u8]) -> ExitCode {
    match std::io::Write::write_all(&mut std::io::stdout(), text) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            eprintln!("redoubt: writing to standard output: {error}");
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}
