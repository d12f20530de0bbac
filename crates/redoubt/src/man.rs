//! `redoubt man`: a manual page for each subcommand, from the definition of its options.

use crate::subcommands;
use clap::{Command, Parser};
use clap_mangen::Man;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Write the manual pages into a directory.
#[derive(Parser)]
#[command(bin_name = "redoubt man", no_binary_name = true)]
#[command(after_help = "Example: redoubt man /usr/local/share/man/man1")]
pub struct Options {
    /// It is created if needed
    dir: PathBuf,
}

/// Runs the subcommand.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let Options { dir } = Options::parse_from(args);
    write_all(&dir).map_or_else(
        |error| {
            eprintln!("redoubt man: {}: {error}", dir.display());
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn write_all(dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    let commands = subcommands::all()
        .map(|row| row.definition().unwrap_or_else(|| Command::new(row.name).about(row.summary)));
    let mut root = Command::new("redoubt")
        .about("a Redis-compatible data store with built-in failover")
        .disable_help_subcommand(true)
        .subcommands(commands);
    root.build();
    page(&root).generate_to(dir)?;
    for (row, command) in subcommands::all().zip(root.get_subcommands()) {
        if row.definition().is_none() {
            write_help(dir, command, &row.help()?)?;
            continue;
        }
        for command in [command].into_iter().chain(command.get_subcommands()) {
            page(command).generate_to(dir)?;
        }
    }
    Ok(())
}

fn page(command: &Command) -> Man {
    Man::new(command.clone()).source(concat!("Redoubt ", env!("CARGO_PKG_VERSION")))
}

/// A page whose description is a help text with its own layout.
fn write_help(dir: &Path, command: &Command, help: &str) -> io::Result<()> {
    let (page, mut out) = (page(command), Vec::new());
    page.render_title(&mut out)?;
    page.render_name_section(&mut out)?;
    let lines: String = help
        .lines()
        .map(|line| format!("\\&{}\n", line.replace('\\', "\\e").replace('-', "\\-")))
        .collect();
    out.extend(format!(".SH DESCRIPTION\n.nf\n{lines}.fi\n").bytes());
    std::fs::write(dir.join(page.get_filename()), out)
}
