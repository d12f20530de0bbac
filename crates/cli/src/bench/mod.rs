//! `redoubt benchmark`: measures a server, in the form of redis-benchmark.
//!
//! Each thread drives its share of the connections with blocking sends and receives in turn: all
//! of its requests are sent first, then the replies are read. A latency is the time from sending a
//! batch to having its last reply in hand. Names of tests, options and the CSV form are
//! redis-benchmark's.

use std::ffi::OsString;
use std::process::ExitCode;

mod engine;
mod histogram;
mod options;
mod report;
mod suite;

use crate::shell::tool::Failure;
use options::{Options, Parsed};

/// Runs `redoubt benchmark` with the arguments after the subcommand.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let options = match options::parse(args) {
        Ok(Parsed::Run(options)) => *options,
        Ok(Parsed::Say(text)) => {
            return match crate::shell::emit(text.as_bytes()) {
                Ok(()) => ExitCode::SUCCESS,
                Err(_) => ExitCode::FAILURE,
            };
        }
        Err(text) => {
            eprintln!("{text}\n`redoubt benchmark --help` lists the options.");
            return ExitCode::FAILURE;
        }
    };
    match run(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            eprintln!("{}", crate::shell::render::harmless(text.as_bytes()));
            ExitCode::FAILURE
        }
    }
}

fn run(mut options: Options) -> Result<(), String> {
    let nodes = engine::nodes(&options).map_err(|Failure(text)| text)?;
    if options.cluster {
        let mut text = format!("Cluster has {} master nodes:\n\n", nodes.len());
        for (index, node) in nodes.iter().enumerate() {
            let (host, port) = (&node.server.host, node.server.port);
            text += &format!("Master {index}: {} {host}:{port}\n", node.id);
        }
        report::say(&(text + "\n"))?;
        // One thread for each master, unless something else was said.
        if options.threads == 0 {
            options.threads = nodes.len();
        }
    }
    if options.idle {
        return engine::idle(&options, &nodes).map_err(|Failure(text)| text);
    }
    if nodes.iter().any(|node| node.config.is_none()) {
        eprintln!("WARNING: Could not fetch server CONFIG");
    }
    let tests = suite::tests(&options)?;
    if options.csv {
        report::say(report::CSV_HEAD)?;
    }
    loop {
        for test in &tests {
            let result = engine::measure(&options, &nodes, test)?;
            report::show(&options, test, &result, &nodes)?;
        }
        if !options.forever {
            return Ok(());
        }
    }
}
