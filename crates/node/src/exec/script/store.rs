//! Scripts, the libraries of functions, and what runs at this moment.

use super::cache::{Cache, Origin};
use super::{ABOUT, BUSY_EVAL, BUSY_FUNCTION};
use crate::{CommandRef, lock};
use commands::CommandError;
use replay::ScriptChange;
use resp::{Args, OwnedArgs};
use scripting::{Engine, Flags, Function, Kind, Library, Random};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// One script of the cache.
#[derive(Debug)]
pub struct Script {
    /// Hexadecimal SHA1 of the whole body.
    pub sha: String,
    /// Its source, as it came.
    pub body: Vec<u8>,
    /// Where in it the line of flags ends: the rest is what the interpreter gets.
    pub code_at: usize,
    /// Its flags.
    pub flags: Flags,
    /// It was seen to need more than the stripes of its declared keys.
    pub beyond: AtomicBool,
    /// It was seen to change values whose changes are not taken back.
    pub heavy: AtomicBool,
    /// It was called since the cache last looked for one to evict.
    pub(super) is_used: AtomicBool,
    /// It has left the cache.
    pub(super) is_evicted: AtomicBool,
    /// It came by SCRIPT LOAD.
    pub(super) is_loaded: AtomicBool,
    /// This node has logged it, and its replicas are thought to have it still.
    pub(super) is_logged: AtomicBool,
}

impl Script {
    /// Reads a source's line of flags. Nothing is compiled.
    pub(super) fn new(body: &[u8], sha: String) -> Result<Arc<Script>, CommandError> {
        let (flags, source) =
            scripting::header::script(body).map_err(|text| CommandError::quoting(&[&text]))?;
        let [beyond, heavy, is_used, is_evicted, is_loaded, is_logged] = Default::default();
        let (body, code_at) = (body.to_vec(), body.len() - source.len());
        Ok(Arc::new(Script {
            sha,
            body,
            code_at,
            flags,
            beyond,
            heavy,
            is_used,
            is_evicted,
            is_loaded,
            is_logged,
        }))
    }

    pub(super) fn as_change(&self) -> ScriptChange<'_> {
        match self.is_loaded.load(Ordering::Relaxed) {
            true => ScriptChange::Load(&self.body),
            false => ScriptChange::Eval(&self.body),
        }
    }

    #[inline]
    pub(super) fn note_use(&self) {
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
    }
}

/// A running script has neither written nor been told to end.
const FRESH: u8 = 0;
/// It has called a command that writes.
const WROTE: u8 = 1;
/// It is to end.
const KILLED: u8 = 2;

/// Whether a script has written or is to end: one of both at most, for a script that has written must
/// be allowed to finish.
#[derive(Debug, Default)]
pub struct Fate(AtomicU8);

impl Fate {
    fn become_one(&self, new: u8) -> bool {
        match self.0.compare_exchange(FRESH, new, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => true,
            Err(old) => old == new,
        }
    }

    /// It is about to write. False if it is to end instead.
    pub(crate) fn write(&self) -> bool {
        self.become_one(WROTE)
    }

    /// It is to end. False if it has written.
    pub(crate) fn kill(&self) -> bool {
        self.become_one(KILLED)
    }

    /// It has called a command that writes.
    pub fn wrote(&self) -> bool {
        self.0.load(Ordering::Acquire) == WROTE
    }

    /// It is to end.
    pub fn killed(&self) -> bool {
        self.0.load(Ordering::Acquire) == KILLED
    }
}

/// A script that runs.
#[derive(Debug)]
pub struct Running {
    /// A function, not a script.
    pub is_function: bool,
    /// The function's name and the command that started it: set before [`Running::is_late`].
    pub called: OnceLock<(String, OwnedArgs)>,
    /// Monotonic microseconds of its start.
    pub started_us: u64,
    /// Whether it has written, or is to end.
    pub fate: Fate,
    /// It runs for longer than `busy-reply-threshold`.
    pub is_late: AtomicBool,
    /// It runs the master's commands, and is not to be killed.
    pub from_master: bool,
}

/// Libraries of functions, and the interpreter that they share.
#[derive(Default)]
pub struct Functions {
    /// Made when the first library is loaded.
    pub(crate) engine: Option<Box<Engine>>,
    /// By name.
    pub(crate) libraries: BTreeMap<String, Library>,
    /// In which of them each function is, by its name in small letters.
    homes: BTreeMap<String, String>,
    /// Functions, in small letters, that were seen to need more than the stripes of their declared keys.
    pub(crate) beyond: BTreeSet<Vec<u8>>,
    /// What loading a library may allocate.
    pub(crate) growth_max: Option<usize>,
}

/// What becomes of libraries that are there already when others are restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePolicy {
    /// They go.
    Flush,
    /// They stay; the same name is an error.
    Append,
    /// Those of the same name are replaced.
    Replace,
}

/// Numbers of scripts and their bytes, for INFO.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScriptMemory {
    /// Bytes of the interpreters for scripts.
    pub vm_eval: u64,
    /// Bytes of the functions' interpreter.
    pub vm_functions: u64,
    /// Scripts in the cache.
    pub cached: u64,
    /// Their bytes.
    pub cached_bytes: u64,
    /// Functions.
    pub functions: u64,
    /// Libraries.
    pub libraries: u64,
    /// Bytes of their sources.
    pub library_bytes: u64,
}

/// Everything about scripts that workers share.
#[derive(Default)]
pub struct Scripts {
    pub(super) cache: Mutex<Cache>,
    /// Grows when the cache is flushed: workers forget what they have compiled.
    pub(crate) epoch: AtomicU64,
    pub(crate) functions: Mutex<Functions>,
    pub(crate) random: Random,
    /// Scripts that run for too long, the oldest first. There may be several: those that keep to their declared
    /// keys run beside each other.
    late_ones: Mutex<Vec<Arc<Running>>>,
    /// Scripts that run.
    pub(crate) count: AtomicUsize,
    /// Scripts that had to start again, since the start.
    pub(crate) again: AtomicU64,
    /// Scripts that run for too long.
    pub(crate) late: AtomicUsize,
    /// Bytes of the interpreters of all workers, by worker.
    pub(crate) vm_eval: Mutex<BTreeMap<usize, u64>>,
    /// Bytes of the functions' interpreter.
    pub(crate) vm_functions: AtomicU64,
    /// Scripts may call DEBUG and blocking commands (DEBUG SET-DISABLE-DENY-SCRIPTS).
    pub(crate) may_debug: AtomicBool,
}

impl Scripts {
    /// Whether any function is loaded. A running function holds the lock, and is not waited for.
    pub fn has_functions(&self) -> bool {
        self.functions.try_lock().map_or(true, |functions| functions.count() > 0)
    }

    /// Checks that these libraries would load, without touching the loaded ones.
    pub fn validate_libraries(&self, sources: &[Vec<u8>]) -> Result<(), Vec<u8>> {
        let (random, policy) = (Random::default(), RestorePolicy::Flush);
        Functions::default().restore(&random, sources, policy, &mut || true, &mut |_, _| {})
    }

    /// One script.
    pub fn get(&self, sha: &[u8]) -> Option<Arc<Script>> {
        let sha = std::str::from_utf8(sha).ok()?;
        if sha.bytes().any(|b| b.is_ascii_uppercase()) {
            return lock(&self.cache).get(&sha.to_ascii_lowercase());
        }
        lock(&self.cache).get(sha)
    }

    /// Keeps a script, and evicts others to stay within `bytes_max`.
    pub(crate) fn add(&self, script: &Arc<Script>, origin: Origin, bytes_max: u64) {
        lock(&self.cache).add(script, origin, bytes_max);
    }

    /// Number of cached scripts, and their bytes.
    pub fn cached(&self) -> (usize, u64) {
        let cache = lock(&self.cache);
        (cache.len(), cache.bytes)
    }

    /// Scripts evicted since the counters were reset.
    pub(crate) fn evicted(&self) -> u64 {
        lock(&self.cache).evicted
    }

    pub(crate) fn reset_stats(&self) {
        lock(&self.cache).evicted = 0;
    }

    /// Whether enough was evicted since `seen` to be worth a look at each compiled script; `seen` is renewed then.
    pub(super) fn has_evicted_much(&self, seen: &mut u64) -> bool {
        let cache = lock(&self.cache);
        let is_much = cache.evicted_bytes - *seen > cache.bytes / 4;
        if is_much {
            *seen = cache.evicted_bytes;
        }
        is_much
    }

    /// What all of this takes.
    pub fn memory(&self) -> ScriptMemory {
        let (cached, cached_bytes) = self.cached();
        let functions = lock(&self.functions);
        ScriptMemory {
            vm_eval: lock(&self.vm_eval).values().sum(),
            vm_functions: self.vm_functions.load(Ordering::Relaxed),
            cached: cached as u64,
            cached_bytes,
            functions: functions.count() as u64,
            libraries: functions.libraries.len() as u64,
            library_bytes: functions.bytes(),
        }
    }

    /// A script begins.
    pub(crate) fn begin(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    /// It has ended.
    pub(crate) fn end(&self, running: &Arc<Running>) {
        self.count.fetch_sub(1, Ordering::AcqRel);
        if running.is_late.load(Ordering::Acquire) {
            lock(&self.late_ones).retain(|other| !Arc::ptr_eq(other, running));
            self.late.fetch_sub(1, Ordering::AcqRel);
        }
    }

    /// It runs for too long.
    pub(crate) fn set_late(&self, running: &Arc<Running>) {
        if !running.is_late.swap(true, Ordering::AcqRel) {
            lock(&self.late_ones).push(Arc::clone(running));
            self.late.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// True while a script runs for too long.
    pub fn is_busy(&self) -> bool {
        self.late.load(Ordering::Acquire) > 0
    }

    /// The first of the scripts that everybody waits for.
    pub fn late_one(&self) -> Option<Arc<Running>> {
        lock(&self.late_ones).first().cloned()
    }

    /// What everybody hears meanwhile.
    pub fn busy_error(&self) -> CommandError {
        let function = self.late_one().is_some_and(|one| one.is_function);
        CommandError::new(if function { BUSY_FUNCTION } else { BUSY_EVAL })
    }

    /// SCRIPT KILL, FUNCTION KILL: ends every late script that may be ended. Only if there is none
    /// the error tells why, of the one that is late for the longest time.
    /// Source: redis 7.0 `script.c:scriptKill`.
    pub(crate) fn kill(&self, function: bool) -> Result<(), CommandError> {
        let late = lock(&self.late_ones).clone();
        let Some(first) = late.first() else {
            return Err(CommandError::new("NOTBUSY No scripts in execution right now."));
        };
        let mut ended = false;
        for one in late.iter().filter(|one| one.is_function == function && !one.from_master) {
            ended |= one.fate.kill();
        }
        if ended {
            return Ok(());
        }
        if first.from_master {
            return Err(CommandError::new(
                "UNKILLABLE The busy script was sent by a master instance in the context of replication and cannot be killed.",
            ));
        }
        if first.fate.wrote() {
            return Err(CommandError::new(
                "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the \
                 script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
            ));
        }
        Err(self.busy_error())
    }

    /// The sources of all libraries.
    pub fn function_sources(&self) -> Vec<Vec<u8>> {
        let functions = lock(&self.functions);
        functions.libraries.values().map(|library| library.source.clone()).collect()
    }

    /// Removes all libraries.
    pub fn flush_functions(&self) {
        lock(&self.functions).flush();
    }

    /// A script whose first line does not say `no-writes` counts as a write.
    /// Source: redis 7.0 `eval.c:evalGetCommandFlags`.
    pub(crate) fn runs_writing_script(&self, command: CommandRef, args: &Args<'_>) -> bool {
        let flags = match command.spec.name {
            "eval" => scripting::header::script(args.at(1)).ok().map(|(flags, _)| flags),
            "evalsha" => self.get(args.at(1)).map(|script| script.flags),
            "fcall" => {
                let functions = crate::lock(&self.functions);
                functions.find(&String::from_utf8_lossy(args.at(1))).map(|function| function.flags)
            }
            _ => None,
        };
        flags.is_some_and(|flags| !flags.compat && !flags.no_writes)
    }
}

impl Functions {
    /// One function: of that very name, or else of one that differs in case.
    pub fn find(&self, name: &str) -> Option<&Arc<Function>> {
        let home = self.homes.get(name).or_else(|| self.homes.get(&name.to_ascii_lowercase()))?;
        let functions = &self.libraries.get(home)?.functions;
        let alike = || functions.values().find(|other| other.name.eq_ignore_ascii_case(name));
        functions.get(name).or_else(alike)
    }

    /// True if the function is known to need more than the stripes of its declared keys.
    pub(crate) fn goes_beyond(&self, name: &[u8]) -> bool {
        !self.beyond.is_empty() && self.beyond.contains(&name.to_ascii_lowercase())
    }

    /// Number of functions.
    pub fn count(&self) -> usize {
        self.libraries.values().map(|library| library.functions.len()).sum()
    }

    /// Bytes of the libraries' sources.
    pub fn bytes(&self) -> u64 {
        self.libraries.values().map(|library| library.source.len() as u64 + 200).sum()
    }

    /// Loads a library; returns its name. The error is a reply's text.
    pub(crate) fn load(
        &mut self,
        random: &Random,
        source: &[u8],
        replace: bool,
        go_on: &mut dyn FnMut() -> bool,
        log: &mut dyn FnMut(u8, &[u8]),
    ) -> Result<String, Vec<u8>> {
        let (name, _) = scripting::header::library(source)?;
        if self.libraries.contains_key(&name) && !replace {
            return Err(format!("ERR Library '{name}' already exists").into_bytes());
        }
        if self.engine.is_none() {
            let engine = Engine::new(Kind::Functions, ABOUT, random)
                .map_err(|text| format!("ERR {text}").into_bytes())?;
            self.engine = Some(Box::new(engine));
        }
        let Some(engine) = &mut self.engine else { return Err(b"ERR no interpreter".to_vec()) };
        engine.limit_growth(self.growth_max);
        let library = engine.load_library(source, go_on, log);
        engine.clean_up();
        let library = library?;
        let taken = library.functions.keys().find(|function| {
            self.homes.get(&function.to_ascii_lowercase()).is_some_and(|home| *home != name)
        });
        if let Some(function) = taken {
            return Err(format!("ERR Function {function} already exists").into_bytes());
        }
        self.delete(name.as_bytes());
        for function in library.functions.keys() {
            self.homes.insert(function.to_ascii_lowercase(), name.clone());
        }
        self.libraries.insert(name.clone(), library);
        self.beyond.clear();
        Ok(name)
    }

    /// Removes a library.
    pub(crate) fn delete(&mut self, name: &[u8]) -> bool {
        let removed = std::str::from_utf8(name).ok().and_then(|name| self.libraries.remove(name));
        for function in removed.iter().flat_map(|library| library.functions.keys()) {
            self.homes.remove(&function.to_ascii_lowercase());
        }
        removed.is_some()
    }

    /// Removes everything.
    pub(crate) fn flush(&mut self) {
        *self = Functions::default();
    }

    /// Adds libraries: all of them, or none.
    pub(crate) fn restore(
        &mut self,
        random: &Random,
        sources: &[Vec<u8>],
        policy: RestorePolicy,
        go_on: &mut dyn FnMut() -> bool,
        log: &mut dyn FnMut(u8, &[u8]),
    ) -> Result<(), Vec<u8>> {
        let before = (self.libraries.clone(), self.homes.clone());
        let result = self.add_all(random, sources, policy, go_on, log);
        if result.is_err() {
            (self.libraries, self.homes) = before;
        }
        result
    }

    fn add_all(
        &mut self,
        random: &Random,
        sources: &[Vec<u8>],
        policy: RestorePolicy,
        go_on: &mut dyn FnMut() -> bool,
        log: &mut dyn FnMut(u8, &[u8]),
    ) -> Result<(), Vec<u8>> {
        if policy == RestorePolicy::Flush {
            self.libraries.clear();
            self.homes.clear();
        }
        if policy == RestorePolicy::Replace {
            // All at once: a function may have moved from one to another.
            for source in sources {
                self.delete(scripting::header::library(source)?.0.as_bytes());
            }
        }
        for source in sources {
            let (name, _) = scripting::header::library(source)?;
            if self.libraries.contains_key(&name) {
                return Err(format!("ERR Library {name} already exists").into_bytes());
            }
            self.load(random, source, false, go_on, log)?;
        }
        Ok(())
    }
}
