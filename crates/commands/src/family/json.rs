//! The commands of JSON documents. The crate `json` has the documents and the paths; here are the arguments, replies and events.
//!
//! A JSONPath answers with one result for each match, and null for a match of the wrong kind. A legacy path answers with one result:
//! a read with that of its first match, and a write with that of its last.
//!
//! A write is logged as it came, unless a copy could refuse or misread it; see [`logged`], JSON.ARRPOP and JSON.MERGE.

mod arrays;
mod get;
mod inspect;
mod scalars;
mod store;
#[cfg(test)]
mod tests;

use crate::{Command, CommandError, CommandSpec, Ctx, DataFn, Effect, Env, Group};
use json::{Budget, Document, Error, Growth, Path, Step, Value, View};
use keyspace::{EventClass, Keys};
use resp::{Args, NoMemory, OwnedArgs, Reply};
use smallvec::SmallVec;
use structures::ValueRef;

/// The commands of this family.
pub const TABLE: &[&Command<DataFn>] = &[
    &store::SET,
    &store::MSET,
    &store::MERGE,
    &store::DEL,
    &store::FORGET,
    &store::CLEAR,
    &get::GET,
    &get::MGET,
    &get::RESP,
    &inspect::TYPE,
    &inspect::STRLEN,
    &inspect::ARRLEN,
    &inspect::ARRINDEX,
    &inspect::OBJLEN,
    &inspect::OBJKEYS,
    &inspect::DEBUG,
    &scalars::TOGGLE,
    &scalars::NUMINCRBY,
    &scalars::NUMMULTBY,
    &scalars::NUMPOWBY,
    &scalars::STRAPPEND,
    &arrays::ARRAPPEND,
    &arrays::ARRINSERT,
    &arrays::ARRPOP,
    &arrays::ARRTRIM,
];

// Libraries compare these texts, so they are those of Redis, with or without an error code.
const WRONG_TYPE: CommandError = CommandError::new("Existing key has wrong Redis type");
const NO_KEY: CommandError =
    CommandError::new("ERR could not perform this operation on a key that doesn't exist");
const NO_PATH: CommandError = CommandError::new("ERR Path does not exist");
const NO_ARRAY: CommandError = CommandError::new("ERR Path does not exist or not an array");
const NO_OBJECT: CommandError = CommandError::new("ERR Path does not exist or not an object");
const NO_STRING: CommandError =
    CommandError::new("WRONGTYPE wrong type of path value - expected string");

impl From<Error> for CommandError {
    fn from(error: Error) -> CommandError {
        let code = match error {
            Error::NoMemory => return NoMemory.into(),
            Error::Syntax(_) | Error::Encoding | Error::Path { .. } => "",
            Error::IndefinitePath => "Err ",
            _ => "ERR ",
        };
        CommandError::owned(format!("{code}{error}"))
    }
}

const fn spec(name: &'static str, arity: i32) -> CommandSpec {
    CommandSpec::new(name, arity, Group::Json).since("8.0.0")
}

/// The cost of most commands.
const BY_PATH: &str = "O(1) for a path of names and indexes, and otherwise O(n) for n values";

/// Runs `work` within the request's limits. A master's command has none.
#[inline]
fn limited<T>(env: &Env, reply: &mut Reply, work: impl FnOnce(&mut Budget<'_>) -> T) -> T {
    let mut memory = |bytes| reply.quota().take(bytes).is_ok();
    work(&mut match env.from_master {
        true => Budget::unlimited(),
        false => Budget::new(&mut memory).storing_at_most(env.value_max as usize),
    })
}

/// The effect of a write that has these paths, each with the index of its argument. The log has each path's
/// [plain form](Path::plain_text), which every release reads.
#[inline]
fn logged<'p>(
    ctx: &Ctx<'_, '_>,
    args: &Args<'_>,
    plain_paths: impl IntoIterator<Item = (usize, &'p [u8])>,
) -> Effect {
    let mut paths = plain_paths.into_iter().peekable();
    if paths.peek().is_none() || ctx.keys.changes.dirty == 0 {
        return Effect::Verbatim;
    }
    let mut command = OwnedArgs::default();
    for (at, arg) in args.iter().enumerate() {
        command.push(paths.next_if(|(place, _)| *place == at).map_or(arg, |(_, text)| text));
    }
    Effect::Replace(vec![command])
}

/// The same for a write whose path follows its key.
#[inline]
fn logged_with(ctx: &Ctx<'_, '_>, args: &Args<'_>, path: &Path<'_>) -> Effect {
    logged(ctx, args, path.plain_text().map(|text| (2, text)))
}

/// The path at this argument. Without one, it is the legacy root.
#[inline]
fn path_at<'a>(args: &Args<'a>, at: usize) -> Result<Path<'a>, Error> {
    Path::parse(args.get(at).unwrap_or(b"."))
}

/// Parses a value that is compared or appended to a scalar. Only these syntax errors have a code.
fn operand(ctx: &mut Ctx<'_, '_>, text: &[u8]) -> Result<Value, CommandError> {
    limited(ctx.env, ctx.reply, |budget| Value::parse(text, None, budget)).map_err(|error| {
        match error {
            Error::Syntax(message) => CommandError::owned(format!("ERR {message}")),
            other => other.into(),
        }
    })
}

fn integer(arg: &[u8]) -> Result<i64, CommandError> {
    stdx::parse_i64(arg).ok_or(CommandError::new("Couldn't parse as integer"))
}

/// An index that counts from the end if it is negative, and stops at the start.
fn from_either_end(index: i64, len: usize) -> usize {
    usize::try_from(index).unwrap_or(len.saturating_sub(index.unsigned_abs() as usize))
}

#[inline]
fn document<'k>(keys: &'k mut Keys<'_>, key: &[u8]) -> Result<Option<&'k Document>, CommandError> {
    match keys.value(key) {
        Some(ValueRef::Json(document)) => Ok(Some(document)),
        Some(_) => Err(WRONG_TYPE),
        None => Ok(None),
    }
}

#[inline]
fn document_mut<'k>(
    keys: &'k mut Keys<'_>,
    key: &[u8],
) -> Result<Option<&'k mut Document>, CommandError> {
    keys.note_module_write(key);
    keys.write(key).map(|entry| entry.json_mut().ok_or(WRONG_TYPE)).transpose()
}

type Matches<'a> = SmallVec<[View<'a>; 1]>;

/// The matches in one document.
#[inline]
fn select<'d>(
    env: &Env,
    reply: &mut Reply,
    document: &'d Document,
    path: &Path<'_>,
) -> Result<Matches<'d>, Error> {
    limited(env, reply, |budget| {
        budget.allow_for(document.view());
        path.select(document.view(), budget)
    })
}

/// Runs `work` on a document that must exist.
#[inline]
fn with_document<T>(
    ctx: &mut Ctx<'_, '_>,
    key: &[u8],
    work: impl FnOnce(&mut Document, &mut Budget<'_>) -> Result<T, Error>,
) -> Result<T, CommandError> {
    let document = document_mut(ctx.keys, key)?.ok_or(NO_KEY)?;
    let result = limited(ctx.env, ctx.reply, |budget| {
        budget.allow_for(document.view());
        work(document, budget)
    });
    Ok(result?)
}

/// The results of a write, in the order of the matches. `None` stands for a match of the wrong kind.
struct Changed<T> {
    results: SmallVec<[Option<T>; 1]>,
    is_legacy: bool,
}

/// Changes each match of the path in the key at argument 1; see [`Document::change_each`].
#[inline]
fn change_each<T>(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    (path, growth): (&Path<'_>, Growth),
    change: impl FnMut(&mut Value, &[Step<'_>], &mut Budget<'_>) -> Result<Option<T>, Error>,
) -> Result<Changed<T>, CommandError> {
    let results = with_document(ctx, args.at(1), |document, budget| {
        document.change_each(path, growth, budget, change)
    })?;
    Ok(Changed { results, is_legacy: path.is_legacy() })
}

impl<T> Changed<T> {
    /// Raises the event if any match had the right kind.
    fn announce(self, ctx: &mut Ctx<'_, '_>, args: &Args<'_>, event: &'static str) -> Changed<T> {
        if self.results.iter().any(Option::is_some) {
            ctx.keys.modified(EventClass::MODULE, event, args.at(1));
        }
        self
    }

    /// A legacy path without a result gets the error `none`.
    fn answer(
        &self,
        reply: &mut Reply,
        none: CommandError,
        write: impl Fn(&mut Reply, &T),
    ) -> Result<(), CommandError> {
        if self.is_legacy {
            write(reply, self.last().ok_or(none)?);
        } else {
            self.write_all(reply, write);
        }
        Ok(())
    }

    fn last(&self) -> Option<&T> {
        self.results.iter().flatten().next_back()
    }

    fn write_all(&self, reply: &mut Reply, write: impl Fn(&mut Reply, &T)) {
        reply.array(self.results.len());
        for result in &self.results {
            match result {
                Some(result) => write(reply, result),
                None => reply.null(),
            }
        }
    }
}

fn count(reply: &mut Reply, count: &usize) {
    reply.count(*count);
}
