//! What the client port of a group with shards does with commands about the server itself.
//!
//! The router and `doctor --for-shards` read this table, and a test holds the manual to it.

use Combine::*;
use Treatment::*;
use resp::Args;

/// Where a command goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// To every master.
    Every(Combine),
    /// To every master, except that a blocked shard is skipped.
    Serving(Combine),
    /// To any master.
    One,
    /// As on any cluster, and it may be part of a transaction too.
    Queued,
    /// Nowhere.
    Refused,
}

/// How the masters' replies become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Combine {
    /// The first stands for all.
    First,
    /// Integers are added.
    Sum,
    /// The lowest integer counts.
    Lowest,
    /// The highest integer counts.
    Highest,
    /// Different client IDs are counted.
    Killed,
    /// Each client keeps one line.
    Clients,
    /// Texts follow one another.
    Texts,
    /// The newest entries of the logs are kept.
    Newest,
    /// Each second keeps its highest sample.
    Samples,
    /// Each latency event keeps one entry.
    Events,
    /// Buckets are added.
    Histograms,
    /// The first that is not null counts.
    Any,
    /// The reports of HOTKEYS become one.
    Hottest,
}

/// Commands, their treatment, and what the manual says. For a refusal, that is what to do instead.
pub const TABLE: &[(&str, Treatment, &str)] = &[
    ("CLIENT LIST", Serving(Clients), "Lists the clients of all masters, each once"),
    (
        "CLIENT KILL",
        Serving(Killed),
        "Closes matching clients on all masters, and counts each once",
    ),
    (
        "CLIENT UNBLOCK, LATENCY RESET",
        Serving(Highest),
        "Runs on all masters, and answers the highest count",
    ),
    (
        "CLIENT UNPAUSE, CONFIG RESETSTAT, SLOWLOG RESET, COMMANDLOG RESET, MEMORY PURGE",
        Serving(First),
        "Runs on all masters",
    ),
    (
        "CLIENT PAUSE, SAVE, BGSAVE, BGREWRITEAOF, CONFIG REWRITE, ACL SAVE",
        Every(First),
        "Runs on all masters, and waits for a blocked shard",
    ),
    ("LASTSAVE", Every(Lowest), "Answers the oldest time, and waits for a blocked shard"),
    (
        "ACL LOG, SLOWLOG GET, COMMANDLOG GET",
        Serving(Newest),
        "Merges the masters' entries, newest first. Each master numbers its own entries",
    ),
    ("SLOWLOG LEN, COMMANDLOG LEN", Serving(Sum), "Adds up the masters' counts"),
    (
        "HOTKEYS START, HOTKEYS STOP, HOTKEYS RESET",
        Serving(Any),
        "Runs on all masters. START refuses SLOTS",
    ),
    (
        "HOTKEYS GET",
        Serving(Hottest),
        "Merges the masters' lists. `selected-slots` shows which shards have measured",
    ),
    ("LATENCY LATEST", Serving(Events), "Shows each event's newest sample and highest maximum"),
    ("LATENCY HISTORY", Serving(Samples), "Merges the masters' samples"),
    ("LATENCY HISTOGRAM", Serving(Histograms), "Adds up the masters' histograms"),
    (
        "LATENCY DOCTOR, LATENCY GRAPH, MEMORY DOCTOR, MEMORY MALLOC-STATS",
        Serving(Texts),
        "Joins the masters' reports",
    ),
    ("CONFIG GET, MEMORY STATS, ROLE", One, "Describes one master"),
    (
        "INFO, WAIT, WAITAOF",
        Queued,
        "Also works inside MULTI. There, WAIT and WAITAOF cover the transaction's shard, and INFO asks the other shards after EXEC",
    ),
    ("SWAPDB", Refused, "Switch between key prefixes, or RENAME within one database"),
    ("MOVE, MIGRATE", Refused, "Use DUMP, RESTORE and DEL"),
    ("MONITOR, DEBUG, SCRIPT DEBUG, ACL LOAD", Refused, "Send it to a machine's data port"),
];

/// Each command of [`TABLE`] by itself.
pub fn commands() -> impl Iterator<Item = (&'static str, Treatment, &'static str)> {
    TABLE.iter().flat_map(|&(names, treatment, text)| {
        names.split(", ").map(move |name| (name, treatment, text))
    })
}

/// The treatment of a request, if the table has it. Any master can give the HELP of a listed command.
pub fn treatment(args: &Args<'_>) -> Option<Treatment> {
    let is =
        |at, word: &str| args.get(at).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
    commands().find_map(|(name, treatment, _)| match name.split_once(' ') {
        Some((container, _)) if is(0, container) && is(1, "help") => Some(One),
        Some((container, sub)) => (is(0, container) && is(1, sub)).then_some(treatment),
        None => is(0, name).then_some(treatment),
    })
}

/// Whether a command with this name may be part of a transaction, although a plain cluster's router refuses that.
pub fn may_be_queued(name: &str) -> bool {
    commands().any(|it| it.1 == Queued && it.0.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_table() {
        let row = |&(names, treatment, text)| {
            format!("| {names} | {}{text} |\n", if Refused == treatment { "Refused. " } else { "" })
        };
        let rows: String = TABLE.iter().map(row).collect();
        assert!(
            include_str!("../../../docs/guide/shards.md").contains(&format!("|---|\n{rows}\n")),
            "it should have:\n{rows}"
        );
    }
}
