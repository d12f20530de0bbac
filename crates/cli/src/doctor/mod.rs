//! `redoubt doctor`: looks at a running group and says in words what is wrong with it.
//!
//! It asks the members that it is told of, and whoever they name; it changes nothing, so it works on
//! Redis's own servers and sentinels, too. [`look`] gathers facts, [`judge`] makes findings of them.

mod facts;
mod judge;
mod look;
mod migration;
mod reported;
mod sync;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

use facts::{Grade, Group};
pub use look::Login;

/// How many keys of a Redis or Valkey master [`diagnose`] checks.
const QUICK_SCAN_KEYS: u64 = 10_000;

/// Diagnose a running Sentinel or replication group.
///
/// Pass a sentinel, or data nodes if there are no sentinels; the other members are discovered.
/// Nothing is changed. Exit code: 0 when nothing is wrong, 1 when there are risks or something is broken, 2
/// when nobody answered. Advice alone is 0.
#[derive(Debug, Parser)]
#[command(name = "redoubt doctor", bin_name = "redoubt doctor")]
struct Options {
    /// Members, as HOST:PORT
    #[arg(value_name = "ADDRESS", default_value = "127.0.0.1:26379")]
    addresses: Vec<String>,
    /// Password of the data nodes; also read from REDISCLI_AUTH
    #[arg(short = 'a', long = "pass", value_name = "PASSWORD")]
    password: Option<String>,
    /// User of the data nodes
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Password of the sentinels
    #[arg(long, value_name = "PASSWORD")]
    sentinel_pass: Option<String>,
    /// How many keys of each Redis or Valkey master to check for types that Redoubt cannot load; 0 checks all
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    scan_keys: u64,
}

/// Runs `redoubt doctor`.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let words = std::iter::once(OsString::from("redoubt doctor")).chain(args);
    let options = match Options::try_parse_from(words) {
        Ok(options) => options,
        Err(error) => {
            // Help and version are no errors; clap knows which stream is right.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::from(2) } else { ExitCode::SUCCESS };
        }
    };
    let login = Login {
        user: options.user,
        password: options.password.or_else(|| std::env::var("REDISCLI_AUTH").ok()),
        sentinel_password: options.sentinel_pass,
        ..Login::default()
    };
    let groups = look::look(&options.addresses, &login, options.scan_keys);
    let mut worst = None;
    for group in &groups {
        worst = worst.max(report(group));
    }
    let answered = |group: &Group| {
        group.nodes.iter().any(|n| n.trouble.is_none())
            || group.sentinels.iter().any(|s| s.trouble.is_none())
    };
    if !groups.iter().any(answered) {
        return ExitCode::from(2);
    }
    match worst {
        None | Some(Grade::Advice) => ExitCode::SUCCESS,
        Some(Grade::Risk | Grade::Broken) => ExitCode::FAILURE,
    }
}

/// The findings as data: the group's name, `broken`, `risk` or `advice`, and the text.
pub fn diagnose(addresses: &[String], login: &Login) -> Vec<(String, &'static str, String)> {
    let mut all = Vec::new();
    for group in look::look(addresses, login, QUICK_SCAN_KEYS) {
        for finding in judge::findings(&group) {
            let grade = match finding.grade {
                Grade::Broken => "broken",
                Grade::Risk => "risk",
                Grade::Advice => "advice",
            };
            all.push((group.name.clone(), grade, finding.text));
        }
    }
    all
}

/// Prints one group; returns its worst finding's grade.
fn report(group: &Group) -> Option<Grade> {
    let name = if group.name.is_empty() { "The nodes" } else { group.name.as_str() };
    let mode = sync::summary(group).map(|text| format!(", {text}")).unwrap_or_default();
    println!(
        "{name}: {} data node(s), {} sentinel(s){mode}",
        group.nodes.len(),
        group.sentinels.len()
    );
    let findings = judge::findings(group);
    for finding in &findings {
        let grade = match finding.grade {
            Grade::Broken => "BROKEN",
            Grade::Risk => "RISK",
            Grade::Advice => "advice",
        };
        println!("  {grade:<7} {}", finding.text);
    }
    if findings.is_empty() {
        println!("  nothing is wrong");
    }
    findings.first().map(|finding| finding.grade)
}
