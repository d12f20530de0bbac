//! Keeps a script inside its numbered database on a node that does not know the router's databases.
//!
//! The router puts `guard.lua` in front of the source, which checks each call before the node runs it. A `#!lua` line would not
//! do: it lets FLUSHDB through, and changes what a script may do under `maxmemory`. The client keeps using the hash of its own
//! source, so EVALSHA is sent as EVAL. Functions are stored on the node, and cannot be guarded.

use crate::frame;
use commands::numbered::is_about_database;
use commands::{Begin, CommandSpec, Find, KeySpec};
use keyspace::Database;
use resp::OwnedArgs;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Rules for the commands whose key specs are absent or do not tell enough. The number after COPY's DB fails as a key.
const SPECIAL: &str = " echo info ping publish pubsub spublish time =; memory|usage =2,r,0,1,0; \
    sort sort_ro =1,r,0,1,0 2store,r,0,1,0; copy =1,r,1,1,0 3db,r,0,1,0;";

/// Makes the node answer as it does for any script that it lacks.
const UNKNOWN_HASH: &[u8] = &[b'0'; 40];

/// One line, so that the script's lines keep their numbers. It ends before the guard's last argument.
static PRELUDE: LazyLock<String> = LazyLock::new(|| {
    let lines = include_str!("guard.lua").lines().map(str::trim);
    let code: Vec<_> = lines.filter(|line| !line.starts_with("--")).collect();
    format!("local redis, __plain = (function(...) {} end)('{}', '", code.join(" "), rules())
});

/// Follows that argument, and hides every other way to the real `redis` table.
const OPENING: &[u8] = b"') local server, _G, getfenv, setfenv, load, loadstring = redis return __plain((function(...) ";

/// Where a command has its keys, in the notation of `guard.lua`. `None` if scripts may not call it.
fn rule_of(spec: &CommandSpec) -> Option<String> {
    let run = |key: &KeySpec| {
        let begin = match key.begin {
            Begin::Index(at) => at.to_string(),
            Begin::Keyword(word, from @ 0..) => format!("{from}{}", word.to_lowercase()),
            _ => return None,
        };
        match key.find {
            Find::Range { last, step, limit } => Some(format!("{begin},r,{last},{step},{limit}")),
            Find::KeyNum { at, first, step } => Some(format!("{begin},n,{at},{step},{first}")),
            Find::Unknown => None,
        }
    };
    let runs: Vec<_> = spec.keys.iter().map(run).collect::<Option<_>>()?;
    (!runs.is_empty() && spec.name != "move").then(|| runs.join(" "))
}

fn rules() -> String {
    let mut by_rule = BTreeMap::<String, Vec<&str>>::new();
    for command in commands::all() {
        for spec in command.subcommands.iter().map(|sub| &sub.spec).chain([&command.spec]) {
            if let Some(rule) = rule_of(spec) {
                by_rule.entry(rule).or_default().push(spec.name);
            }
        }
    }
    let groups = by_rule.iter().map(|(rule, names)| format!(" {} ={rule};", names.join(" ")));
    [SPECIAL.to_owned()].into_iter().chain(groups).collect()
}

fn guarded(database: Database, source: &[u8]) -> Vec<u8> {
    let code_at = match source.iter().position(|&byte| byte == b'\n') {
        Some(end) if source.starts_with(b"#!") => end + 1,
        _ => 0,
    };
    let (flags, code) = source.split_at(code_at);
    [flags, PRELUDE.as_bytes(), &database.stored(b""), OPENING, code, b"\nend)())"].concat()
}

/// The reply to a script that [`walks_database`].
pub const WALK_REFUSED: &str = "ERR Through the router, a script on a cluster cannot list or flush a database that spans the shards";

/// Whether encoded commands run a script that spells out a call of KEYS, FLUSHDB or the like. In the spread database, which has no
/// guard, that call would miss the other shards and reach the numbered databases of its own.
pub fn walks_database<'a>(bytes: &'a [u8], source_of: impl Fn(&[u8]) -> Option<&'a [u8]>) -> bool {
    frame::frames(bytes).any(|command| {
        let mut words = frame::elements(command).filter_map(frame::string);
        let (Some(name), Some(script)) = (words.next(), words.next()) else { return false };
        let source = match &name.to_ascii_lowercase()[..] {
            b"eval" | b"eval_ro" => Some(script),
            b"evalsha" | b"evalsha_ro" => source_of(script),
            _ => None,
        };
        source.is_some_and(calls_walk)
    })
}

fn calls_walk(source: &[u8]) -> bool {
    let first_argument = |at: usize| {
        let rest = source[at + "call".len()..].trim_ascii_start().strip_prefix(b"(")?;
        let (quote, rest) = rest.trim_ascii_start().split_first()?;
        rest.split(|byte| byte == quote).next().filter(|_| b"'\"".contains(quote))
    };
    let walks = ["keys", "scan", "dbsize", "randomkey", "flushdb", "flushall"];
    let mut called = memchr::memmem::find_iter(source, b"call").filter_map(first_argument);
    called.any(|name| walks.iter().any(|walk| name.eq_ignore_ascii_case(walk.as_bytes())))
}

/// Encoded commands with each script guarded. `None` if only the node could confine one of them.
pub fn rewrite<'a>(
    database: Database,
    bytes: &[u8],
    source_of: impl Fn(&[u8]) -> Option<&'a [u8]>,
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    for command in frame::frames(bytes) {
        let script;
        let mut words: Vec<_> = frame::elements(command).filter_map(frame::string).collect();
        let spec =
            &crate::command::find(&OwnedArgs::from_parts(&words[..words.len().min(2)]).as_args())
                .spec;
        match (spec.name, &mut words[..]) {
            ("eval" | "eval_ro", [_, source, ..]) => {
                script = guarded(database, source);
                *source = &script;
            }
            ("evalsha" | "evalsha_ro", [name, hash, ..]) => match source_of(hash) {
                Some(source) => {
                    script = guarded(database, source);
                    *name = if spec.name == "evalsha" { b"EVAL" } else { b"EVAL_RO" };
                    *hash = &script;
                }
                None => *hash = UNKNOWN_HASH,
            },
            ("script|exists", [_, _, hashes @ ..]) => {
                for hash in hashes.iter_mut().filter(|hash| source_of(hash).is_none()) {
                    *hash = UNKNOWN_HASH;
                }
            }
            ("fcall" | "fcall_ro", _) => return None,
            _ if is_about_database(spec) => return None,
            _ => {}
        }
        resp::encode_command(&mut out, &words);
    }
    Some(out)
}
