//! `redoubt completions`: shell completion scripts.
//!
//! Several subcommands parse Redis's command lines without clap, so their options are taken from their `--help`.

use crate::subcommands;
use clap::{Arg, ArgAction, Command, Parser, ValueHint};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

/// Print a shell completion script.
#[derive(Parser)]
#[command(bin_name = "redoubt completions", no_binary_name = true)]
#[command(after_help = "Example: source <(redoubt completions bash)")]
pub struct Options {
    /// The shell that will read the script
    shell: clap_complete::Shell,
}

/// Runs the subcommand.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let Options { shell } = Options::parse_from(args);
    match describe() {
        Ok(mut command) => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command, "redoubt", &mut script);
            subcommands::print(&script)
        }
        Err(error) => {
            eprintln!("redoubt completions: cannot run the subcommands for their help: {error}");
            ExitCode::FAILURE
        }
    }
}

fn describe() -> io::Result<Command> {
    let mut root = Command::new("redoubt").version(env!("CARGO_PKG_VERSION"));
    for row in subcommands::all() {
        if let Some(command) = row.definition() {
            root = root.subcommand(command);
            continue;
        }
        let mut names = long_options(row.help()?.leak());
        names.insert("help");
        if matches!(row.name, "node" | "server" | "sentinel" | "check-config" | "container") {
            names.extend(config::DIRECTIVES.iter().map(|directive| directive.name));
        }
        let options = names.iter().map(|name| Arg::new(name).long(name).action(ArgAction::Count));
        let command = Command::new(row.name).about(row.summary).disable_help_flag(true);
        let files = Arg::new("FILE").num_args(0..).value_hint(ValueHint::AnyPath);
        root = root.subcommand(command.args(options).arg(files));
    }
    Ok(root)
}

/// The long options on the lines of a help text that begin with an option.
fn long_options(help: &str) -> BTreeSet<&str> {
    help.lines()
        .filter(|line| line.trim_start().starts_with('-'))
        .flat_map(|line| line.split(|c| !matches!(c, 'a'..='z' | '0'..='9' | '-')))
        .filter_map(|word| word.strip_prefix("--"))
        .filter(|name| name.starts_with(char::is_alphabetic) && !name.ends_with('-'))
        .collect()
}
