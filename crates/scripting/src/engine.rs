//! One interpreter: scripts compiled and run in it.

use crate::api::{self, About};
use crate::args::{as_bytes, as_number, to_integer};
use crate::convert;
use crate::current::{self, Ask, Asked};
use crate::memory::{MEMORY_MAX, UNCHECKED_BYTES};
use crate::raise::{self, Raise};
use crate::random::Random;
use crate::sandbox::{Sandbox, compile};
use crate::stack::{self, Item, Slot, Stack, whole};
use mlua::state::{GcIncParams, GcMode};
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, MultiValue, RegistryKey, StdLib, Value, VmState,
};
use resp::{NoMemory, OwnedArgs, Protocol, Quota, Reply};
use std::sync::{Arc, Mutex, PoisonError};

/// What a running script asks of the server.
pub trait Host {
    /// Runs a command and writes its reply. An error is the text of a refusal.
    fn call(&mut self, args: &OwnedArgs, reply: &mut Reply) -> Result<(), Vec<u8>>;
    /// Time has passed, a fraction of a millisecond or so. False if the script has to end.
    fn tick(&mut self) -> bool;
    /// A line for the log: level 0 debug, 1 verbose, 2 notice, 3 warning.
    fn log(&mut self, level: u8, line: &[u8]);
    /// Where the effects of further commands go, [`crate::REPL_AOF`] and [`crate::REPL_REPLICA`].
    fn set_repl(&mut self, bits: i64);
    /// Whether the user may run this command; `None` if there is no such command.
    fn may_run(&mut self, args: &OwnedArgs) -> Option<bool>;
    /// The script has to end now, whatever it says about errors: asked after everything that it did.
    fn is_over(&self) -> bool {
        false
    }
}

/// Why a script ended with an error: the reply's text, without `-`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The text, with its code.
    pub text: Vec<u8>,
    /// Statistics have counted this error already.
    pub counted: bool,
}

/// What an interpreter is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// EVAL and its relatives.
    Eval,
    /// Libraries of functions.
    Functions,
}

/// Instructions between two questions to the host.
const INSTRUCTIONS: u32 = 10_000;
/// Memory at which a round of the garbage collector begins, in percent of what the last one left. With rarer rounds the garbage
/// outgrows the processor's cache, which costs more than the rounds.
const PAUSE: i32 = 200;
/// So many bytes between two scripts are always worth a collection.
const SUSPICIOUS_MAX: usize = MEMORY_MAX / 2;

/// A compiled script or function. It lies in the registry: an interpreter has only 8000 handles.
pub struct Compiled(pub(crate) RegistryKey);

/// An error that ended a script: its text, whether statistics have counted it, and its place
/// (source, line).
struct Ended {
    text: Vec<u8>,
    counted: bool,
    place: Option<(String, usize)>,
}

/// What the error handler has seen last.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Option<Ended>>>);

impl Seen {
    fn put(&self, ended: Ended) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(ended);
    }

    fn take(&self) -> Option<Ended> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// One interpreter.
pub struct Engine {
    pub(crate) lua: Lua,
    pub(crate) about: About,
    pub(crate) sandbox: Sandbox,
    /// The table that holds `KEYS` and `ARGV`. Functions get them as arguments.
    globals: Option<RegistryKey>,
    /// Gets the errors that end a run.
    handler: RegistryKey,
    seen: Seen,
    /// Room for a run's replies and commands, kept for the next run.
    room: (Vec<u8>, OwnedArgs),
    /// Bytes that are in use only if a script has stopped the collector, slowed it down, or left very much.
    suspicious: usize,
    /// Bytes in use after the last run.
    memory: usize,
    /// The most that it may use.
    limit: usize,
}

// SAFETY: a Lua state is tied to no thread; mlua's handles are `!Send` only because they share
// non-atomic reference counts. Between calls, every handle of this state is inside the engine or the
// state itself: no method returns one (checked below), and `current` keeps none beyond a call. So
// they all move together. `Engine` is not `Sync`.
unsafe impl Send for Engine {}

const _: () = {
    const fn holds_no_handle<T: Send + Sync>() {}
    holds_no_handle::<(Compiled, Failure, crate::Library, Random)>();
};

impl Engine {
    /// A fresh interpreter.
    pub fn new(kind: Kind, about: About, random: &Random) -> Result<Engine, String> {
        Engine::build(kind, about, random).map_err(|error| error.to_string())
    }

    fn build(kind: Kind, about: About, random: &Random) -> mlua::Result<Engine> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::OS;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        let seen = Seen::default();
        let sandbox = Sandbox::new(&lua, random)?;
        let handler = lua.create_registry_value(error_handler(&lua, seen.clone())?)?;
        let globals = (kind == Kind::Eval).then(|| lua.create_registry_value(&sandbox.globals));
        let globals = globals.transpose()?;
        let redis = api::library(&lua, about, kind == Kind::Eval)?;
        let redis = sandbox.protect(&lua, &redis)?;
        sandbox.globals.raw_set("redis", &redis)?;
        sandbox.globals.raw_set("server", &redis)?;
        if kind == Kind::Eval {
            sandbox.globals.raw_set("__redis__err__handler", plain_handler(&lua)?)?;
        }
        lua.set_global_hook(HookTriggers::new().every_nth_instruction(INSTRUCTIONS), |lua, _| {
            current::fit_memory_limit(lua)?;
            current::go_on().map(|()| VmState::Continue)
        })?;
        lua.set_memory_limit(MEMORY_MAX)?;
        let room = Default::default();
        let mut engine = Engine {
            lua,
            about,
            sandbox,
            globals,
            handler,
            seen,
            room,
            suspicious: 0,
            memory: 0,
            limit: MEMORY_MAX,
        };
        engine.collect();
        Ok(engine)
    }

    /// Bytes that the interpreter uses.
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Lets the next run allocate only so many bytes, or as many as the interpreter's own limit allows.
    pub fn limit_growth(&mut self, bytes: Option<usize>) {
        let limit = bytes.map_or(MEMORY_MAX, |bytes| MEMORY_MAX.min(self.memory + bytes));
        if std::mem::replace(&mut self.limit, limit) != limit {
            // It fails only for an interpreter that mlua has not made.
            let _ = self.lua.set_memory_limit(limit);
        }
    }

    /// True if what is compiled takes so much that running scripts would lack memory: time for a fresh one.
    pub fn is_crowded(&self) -> bool {
        self.suspicious == SUSPICIOUS_MAX
    }

    /// Compiles a script; `source` has no first line with flags any more. The error is a reply's
    /// text.
    pub fn compile(&mut self, source: &[u8]) -> Result<Compiled, Vec<u8>> {
        self.clean_up();
        compile(&self.lua, source, "@user_script")
            .and_then(|code| {
                let kept = self.lua.create_registry_value(code);
                kept.map(Compiled).map_err(|error| raise::read(&error).to_string().into_bytes())
            })
            .map_err(|text| [b"ERR Error compiling script (new function): ", &text[..]].concat())
    }

    /// Runs a compiled script. `name` is what errors call it. Nothing is written on a failure.
    pub fn run(
        &mut self,
        script: &Compiled,
        name: &str,
        keys: &[&[u8]],
        argv: &[&[u8]],
        host: &mut dyn Host,
        reply: &mut Reply,
    ) -> Result<(), Failure> {
        let before = reply.mark();
        let (buffer, words) = std::mem::take(&mut self.room);
        let scratch = reply.for_script(buffer);
        let mut run =
            Run { host, scratch, words, killed: false, limit: self.limit, granted_text: 0..0 };
        let result = stack::scope(&self.lua, |stack| {
            let (value, is_done) = self.start(stack, script, [keys, argv], &mut run)?;
            reply.quota().join(std::mem::take(run.scratch.quota()));
            if !is_done {
                return Ok(Err(self.failure(name, &stack.value(value)?, run.killed)));
            }
            let resp3 = run.scratch.is_resp3();
            current::enter(&mut run, || convert::to_reply(stack, value, resp3, reply))
        });
        // A reply that the interpreter had no memory for is still here.
        let buffer = Some(run.scratch.into_bytes()).filter(|buffer| buffer.capacity() <= 1 << 20);
        self.room = (buffer.unwrap_or_default(), run.words);
        self.limit = run.limit;
        self.limit_growth(None);
        self.clean_up();
        match result {
            Ok(done) => done,
            Err(error) => {
                reply.rewind(before);
                let text = raise::read(&error).to_string();
                Err(Failure { text: running(name, text.as_bytes()), counted: false })
            }
        }
    }

    /// Calls a script. Returns its result and true, or its error and false.
    fn start(
        &self,
        stack: &mut Stack<'_>,
        script: &Compiled,
        [keys, argv]: [&[&[u8]]; 2],
        run: &mut Run<'_>,
    ) -> mlua::Result<(Slot, bool)> {
        stack.ignore_limit()?;
        let handler = stack.push_registered(&self.handler)?;
        let globals = self.globals.as_ref().map(|key| stack.push_registered(key)).transpose()?;
        let function = stack.push_registered(&script.0)?;
        for (name, words) in [(b"KEYS", keys), (b"ARGV", argv)] {
            if globals.is_some() {
                stack.push_text(name)?;
            }
            let list = stack.push_table(words.len() as i32, 0)?;
            for (word, index) in words.iter().zip(1..) {
                stack.push_text(word)?;
                stack.set_element(list, index)?;
            }
            if let Some(globals) = globals {
                stack.set(globals)?;
            }
        }
        Ok((function, current::enter(run, || stack.call(function, handler))))
    }

    fn failure(&self, name: &str, value: &Value, killed: bool) -> Failure {
        match self.seen.take() {
            Some(Ended { text, counted, place }) => {
                let mut text = convert::up_to_nul(&text).to_vec();
                if let Some((source, line)) = place {
                    let tail = format!(" script: {name}, on {source}:{line}.");
                    text.extend_from_slice(tail.as_bytes());
                }
                Failure { text, counted }
            }
            None if killed => Failure { text: running(name, KILLED.as_bytes()), counted: false },
            None => {
                let text = as_bytes(value).unwrap_or_else(|| b"execution failure".to_vec());
                Failure { text: running(name, &text), counted: false }
            }
        }
    }

    /// Between two scripts or libraries.
    pub fn clean_up(&mut self) {
        self.memory = self.lua.used_memory();
        if self.memory > self.suspicious {
            self.collect();
        }
    }

    /// Collects all garbage, and lets the collector work as it should, whatever a script has told it.
    fn collect(&mut self) {
        self.lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().pause(PAUSE)));
        self.lua.gc_restart();
        self.lua.expire_registry_values();
        // An error of the collector is an error of a finalizer; scripts have none.
        let _ = self.lua.gc_collect();
        self.memory = self.lua.used_memory();
        self.suspicious = (self.memory * 8).min(SUSPICIOUS_MAX);
    }
}

/// What a script that was killed says.
pub(crate) const KILLED: &str = "ERR Script killed by user with SCRIPT KILL...";

fn running(name: &str, text: &[u8]) -> Vec<u8> {
    let text = &text[..text.len().min(100)];
    [b"ERR Error running script ", name.as_bytes(), b", ", text].concat()
}

/// The text of an error value: of `error("x")`, of `error({err = "x"})`, of one of our own.
fn describe(value: &Value) -> (Vec<u8>, bool) {
    match value {
        Value::Error(error) => match raise::read(error) {
            Raise::Text(text) => ([b"ERR ", &text[..]].concat(), false),
            Raise::Table(text, counted) => (text, counted),
            Raise::Kill(text) => (text.as_bytes().to_vec(), false),
        },
        Value::Table(table) => match table.raw_get::<Value>("err").ok().as_ref().and_then(as_bytes)
        {
            Some(text) => {
                (text, table.raw_get::<bool>("ignore_error_stats_update").unwrap_or(false))
            }
            None => (b"ERR unknown error".to_vec(), false),
        },
        Value::Nil => (b"ERR nil".to_vec(), false),
        Value::Boolean(value) => (format!("ERR {value}").into_bytes(), false),
        other => match as_bytes(other) {
            Some(text) => ([b"ERR ", &text[..]].concat(), false),
            None => (format!("ERR {}", crate::args::type_name(other)).into_bytes(), false),
        },
    }
}

fn error_handler(lua: &Lua, seen: Seen) -> mlua::Result<Function> {
    lua.create_function(move |lua, value: Value| {
        let (text, counted) = describe(&value);
        let place = raise::place(lua, 1).map(|place| {
            let source = place.source.strip_prefix('=').unwrap_or(&place.source);
            (source.to_string(), place.line)
        });
        seen.put(Ended { text, counted, place });
        Ok(Value::Nil)
    })
}

/// `__redis__err__handler`, which scripts can call: an error as a table.
fn plain_handler(lua: &Lua) -> mlua::Result<Function> {
    lua.create_function(|lua, value: Value| {
        let table = match value {
            Value::Table(table) => table,
            other => raise::error_table(lua, &describe(&other).0, false)?,
        };
        Ok(table)
    })
}

/// A run in progress.
struct Run<'h> {
    host: &'h mut dyn Host,
    /// Replies of commands; its protocol is what the script asked for.
    scratch: Reply,
    /// Words of the command that is being called.
    words: OwnedArgs,
    killed: bool,
    /// The interpreter's memory limit.
    limit: usize,
    /// The sizes of a text that the last claim for one covers.
    granted_text: std::ops::Range<usize>,
}

impl Asked for Run<'_> {
    fn call(&mut self, stack: &mut Stack<'_>, raises: bool) -> mlua::Result<()> {
        self.scratch.buffer_mut().clear();
        let outcome = match read_command(stack, &mut self.words, self.scratch.quota()) {
            Err(text) => Err((text.as_bytes().to_vec(), false)),
            Ok(()) => match self.host.call(&self.words, &mut self.scratch) {
                Ok(()) => {
                    convert::to_lua(stack, self.scratch.bytes())?.map_err(|text| (text, true))
                }
                Err(text) => {
                    self.end_if_over()?;
                    Err((text, true))
                }
            },
        };
        if self.words.mem_usage() > 1 << 20 {
            self.words = OwnedArgs::default();
        }
        if self.scratch.buffer_mut().capacity() > 1 << 20 {
            self.scratch.buffer_mut().clear();
            self.scratch.shrink();
        }
        if self.scratch.quota().has_claim()
            && let Some(limit) = self.lower_memory_limit(stack.lua)
        {
            stack.set_limit(limit)?;
        }
        match outcome {
            Ok(()) => Ok(()),
            Err((text, counted)) if raises => Err(raise::of_command(text, counted)),
            Err((text, counted)) => convert::push_error(stack, &text, counted),
        }
    }

    fn may_run(&mut self, stack: &Stack<'_>) -> mlua::Result<bool> {
        read_command(stack, &mut self.words, self.scratch.quota()).map_err(raise::table)?;
        let unknown = || raise::table("ERR Invalid command passed to redis.acl_check_cmd()");
        self.host.may_run(&self.words).ok_or_else(unknown)
    }

    fn answer(&mut self, lua: &Lua, what: Ask, args: MultiValue) -> mlua::Result<()> {
        answer(lua, self, what, args)
    }

    fn tick(&mut self) -> bool {
        let go_on = self.host.tick();
        self.killed |= !go_on;
        go_on
    }

    fn kill_text(&self) -> &'static str {
        KILLED
    }

    fn memory_limit(&self) -> usize {
        self.limit
    }

    fn has_memory_for_text(&mut self, bytes: usize) -> bool {
        if !self.granted_text.contains(&bytes) {
            // It grows on, and is copied.
            if self.scratch.quota().take(2 * bytes).is_err() {
                return false;
            }
            self.granted_text = bytes..bytes + bytes / 4;
        }
        true
    }

    fn lower_memory_limit(&mut self, lua: &Lua) -> Option<usize> {
        let limit = self.scratch.quota().spare()? + lua.used_memory();
        self.limit = self.limit.min(limit);
        (self.limit == limit).then_some(limit)
    }
}

impl Run<'_> {
    /// An end that the script cannot hold up, if the host wants it to end.
    fn end_if_over(&mut self) -> mlua::Result<()> {
        if self.host.is_over() {
            self.killed = true;
            return Err(raise::kill(KILLED));
        }
        Ok(())
    }
}

/// What the script's functions without a result ask.
fn answer(lua: &Lua, run: &mut Run<'_>, what: Ask, args: MultiValue) -> mlua::Result<()> {
    match what {
        Ask::Log => {
            let (level, line) = log_line(&args)?;
            run.host.log(level, &line);
            run.end_if_over()?;
        }
        Ask::SetRepl => {
            let bits = match (args.len(), args.front()) {
                (1, Some(value)) => as_number(lua, value).map_or(0, to_integer),
                _ => return Err(raise::table("ERR redis.set_repl() requires one argument.")),
            };
            if bits & !(api::REPL_AOF | api::REPL_REPLICA) != 0 {
                return Err(raise::table(
                    "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
                ));
            }
            run.host.set_repl(bits);
        }
        Ask::SetResp => {
            let version = match (args.len(), args.front()) {
                (1, Some(value)) => as_number(lua, value).map_or(0, to_integer),
                _ => return Err(raise::table("ERR redis.setresp() requires one argument.")),
            };
            run.scratch.set_protocol(match version {
                2 => Protocol::Resp2,
                3 => Protocol::Resp3,
                _ => return Err(raise::table("ERR RESP version must be 2 or 3.")),
            });
        }
    }
    Ok(())
}

const NO_ARGUMENT: &str = "ERR Please specify at least one argument for this redis lib call";
const NO_TEXT: &str = "ERR Lua redis lib command arguments must be strings or integers";

/// More than a command's words may have together, far above what the interpreter's memory is for.
const WORDS_MAX: usize = 2 << 30;

/// Makes a command of a call's arguments, which must be text or numbers and not too large together.
fn read_command(
    stack: &Stack<'_>,
    out: &mut OwnedArgs,
    quota: &mut Quota,
) -> Result<(), &'static str> {
    if stack.args().len() == 0 {
        return Err(NO_ARGUMENT);
    }
    out.clear();
    let (mut room, mut granted) = (WORDS_MAX, UNCHECKED_BYTES);
    for slot in stack.args() {
        match stack.get(slot) {
            Item::Text(text) => {
                room = room.checked_sub(text.len()).ok_or(NO_TEXT)?;
                if WORDS_MAX - room > granted {
                    // All of them, because a growing buffer is copied.
                    granted = (WORDS_MAX - room).max(granted + granted / 2);
                    quota.take(granted).map_err(|_| NoMemory::TEXT)?;
                }
                out.push(text);
            }
            // Adding zero turns minus zero into zero.
            Item::Number(number) => {
                match whole(number + 0.0).filter(|it| it.unsigned_abs() <= 1 << 62) {
                    Some(number) => out.push(itoa::Buffer::new().format(number).as_bytes()),
                    None if number.is_nan() && number.is_sign_negative() => out.push(b"-nan"),
                    None => {
                        let mut text = Vec::new();
                        stdx::format_f64(&mut text, number);
                        out.push(&text);
                    }
                }
            }
            _ => return Err(NO_TEXT),
        }
    }
    Ok(())
}

/// Bytes at which a line for the log is cut.
const LINE_MAX: usize = 1 << 20;

/// Level and text of a call of `redis.log`.
pub(crate) fn log_line(args: &MultiValue) -> mlua::Result<(u8, Vec<u8>)> {
    if args.len() < 2 {
        return Err(raise::table("ERR redis.log() requires two arguments or more."));
    }
    let level = match args.front() {
        Some(Value::Integer(level)) => *level,
        Some(Value::Number(level)) => to_integer(*level),
        _ => return Err(raise::table("ERR First argument must be a number (log level).")),
    };
    let Some(level) = u8::try_from(level).ok().filter(|level| *level <= 3) else {
        return Err(raise::table("ERR Invalid debug level."));
    };
    let mut line = Vec::new();
    for word in args.iter().skip(1).filter_map(as_bytes) {
        line.extend(word.iter().take(LINE_MAX - line.len()));
        line.push(b' ');
        if line.len() >= LINE_MAX {
            break;
        }
    }
    line.pop();
    Ok((level, line))
}
