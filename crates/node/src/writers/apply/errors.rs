//! Classifies the errors of replayed commands, from the master's stream or from an AOF.
//!
//! A replayed command succeeded where it first ran. If it fails here, either the data differs or this server does not
//! support the command. An unknown option can produce almost any parse error, so the data errors are listed and
//! everything else counts as unsupported.

use crate::Node;
use commands::CommandError;

/// Beginnings of errors that depend on the stored data and not on the arguments.
const DATA_ERRORS: &[&str] = &[
    "WRONGTYPE",
    "NOGROUP",
    "BUSYGROUP",
    "BUSYKEY",
    "INVALIDOBJ",
    "ERR no such key",
    "ERR index out of range",
    "ERR hash value is not",
    "ERR increment or decrement would overflow",
    "ERR increment would produce",
    "ERR resulting score is not a number",
    "ERR One or more scores can't be converted",
    "ERR could not decode requested zset member",
    "ERR The specified key does not exist",
    "ERR The ID specified in X",
    "ERR The entries_added specified in XSETID",
    "ERR The XGROUP subcommand requires the key",
    "ERR The stream has exhausted",
    "ERR Library ",
    "ERR Function ",
    "Existing key has wrong Redis type",
    "ERR could not perform this operation on a key",
    "ERR new objects must be created",
    "ERR Path does not exist",
    "Err wrong static path",
    "ERR array index out of range",
    "ERR index out of bounds",
    "ERR numeric overflow",
    "ERR result is not a number",
    "ERR item exists",
    "ERR not found",
    "ERR invalid offset - ",
];

/// Parts of script errors that mean the script needs something this server lacks.
const UNSUPPORTED_IN_SCRIPT: &[&str] =
    &["NOSCRIPT", "Unknown Redis command", "Wrong number of args", "ERR syntax error"];

/// Whether `error` of `command` is explained by the stored data.
pub(super) fn is_data_error(command: &str, error: &str) -> bool {
    let is_number_error =
        || error == CommandError::NOT_INTEGER.text() || error == CommandError::NOT_FLOAT.text();
    match command {
        // Redis before 7.0 logs a script as a whole, even one that ended with an error.
        "eval" | "evalsha" => !UNSUPPORTED_IN_SCRIPT.iter().any(|part| error.contains(part)),
        // These have no options, so the bad number is the stored value.
        "incr" | "decr" | "incrby" | "decrby" | "incrbyfloat" if is_number_error() => true,
        _ => DATA_ERRORS.iter().any(|start| error.starts_with(start)),
    }
}

/// Describes a failed command for INFO and the log, without the arguments that an unknown command's error quotes.
pub(super) fn describe(node: &Node, command: &str, error: &str) -> String {
    let error = match commands::unsupported_feature(command.as_bytes()) {
        Some(feature) => &format!("{feature} are not supported"),
        None => for_log(node, error.split(", with args beginning with").next().unwrap_or(error)),
    };
    format!("{}: {error}", command.to_ascii_uppercase()).replace(char::is_control, "?")
}

/// An error may cite keys, values and paths. With `hide-user-data-from-log`, it ends before its first quote, digit or symbol.
pub(super) fn for_log<'a>(node: &Node, error: &'a str) -> &'a str {
    let hides = node.base.settings.load().config.hide_user_data_from_log;
    let may_be_data = |c: char| hides && !c.is_ascii_alphabetic() && c != ' ';
    error.split(may_be_data).next().unwrap_or_default().trim_end()
}
