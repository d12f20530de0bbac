//! EVAL, EVALSHA, FCALL: from arguments to a run.
//! Source: redis 7.0 `eval.c:evalGenericCommand`, `functions.c:fcallCommandGeneric`.

use super::cache::Origin;
use super::host::{ScriptHost, may_start};
use super::share::Shared;
use super::store::Fate;
use super::{ABOUT, Running, Script};
use crate::{After, Node, NodeCtx, Scripts, Session, lock};
use commands::{CommandError, CommandSpec};
use resp::Args;
use scripting::{Compiled, Engine, Failure, Flags, Kind};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

type Result<T> = std::result::Result<T, CommandError>;

/// How a script is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvalBy {
    /// By its source.
    Source,
    /// By its SHA1.
    Sha,
}

/// The script that a command names.
pub(crate) enum Found {
    /// One of the cache.
    Cached(Arc<Script>),
    /// None; the SHA1 of a source that was given.
    Unknown(String),
}

/// The script that a worker looked up last: mostly the same one comes again and again.
pub(crate) struct Recent {
    script: Arc<Script>,
    epoch: u64,
}

/// The longest source that a worker remembers.
const RECENT_MAX: usize = 64 << 10;

impl Found {
    /// Looks it up. The arguments are at least three.
    pub(crate) fn look_up(
        node: &Node,
        recent: &mut Option<Recent>,
        args: &Args<'_>,
        by: EvalBy,
    ) -> Found {
        let name = args.at(1);
        let epoch = node.scripts.epoch.load(Ordering::Acquire);
        if let Some(Recent { script, .. }) = recent.as_ref().filter(|recent| recent.epoch == epoch)
            && name == if by == EvalBy::Sha { script.sha.as_bytes() } else { &script.body }
            && !script.is_evicted.load(Ordering::Relaxed)
        {
            script.note_use();
            return Found::Cached(Arc::clone(script));
        }
        let sha = (by == EvalBy::Source).then(|| scripting::sha1_hex(name));
        match node.scripts.get(sha.as_ref().map_or(name, String::as_bytes)) {
            None => Found::Unknown(sha.unwrap_or_default()),
            Some(script) => {
                script.note_use();
                if script.body.len() <= RECENT_MAX {
                    *recent = Some(Recent { script: Arc::clone(&script), epoch });
                }
                Found::Cached(script)
            }
        }
    }

    /// True if it is known to need more than the stripes of its declared keys.
    pub(crate) fn goes_beyond(&self) -> bool {
        matches!(self, Found::Cached(script) if script.beyond.load(Ordering::Relaxed))
    }

    /// True if it is known to change values whose changes are not taken back.
    pub(crate) fn is_heavy(&self) -> bool {
        matches!(self, Found::Cached(script) if script.heavy.load(Ordering::Relaxed))
    }
}

/// What the script or function that a command names says of itself; nothing for other commands, for what is not
/// known, and for scripts that say nothing.
pub(crate) fn declared(node: &Node, command: &CommandSpec, args: &Args<'_>) -> Option<Flags> {
    let flags = match command.name {
        "eval" | "eval_ro" => scripting::header::script(args.at(1)).ok()?.0,
        "evalsha" | "evalsha_ro" => node.scripts.get(args.at(1))?.flags,
        "fcall" | "fcall_ro" => {
            let functions = lock(&node.scripts.functions);
            functions.find(&String::from_utf8_lossy(args.at(1)))?.flags
        }
        _ => return None,
    };
    (!flags.compat).then_some(flags)
}

/// Whether a command runs a script or function whose source has this word, in any case.
pub(crate) fn mentions(node: &Node, command: &CommandSpec, args: &Args<'_>, word: &str) -> bool {
    let has =
        |text: &[u8]| text.windows(word.len()).any(|it| it.eq_ignore_ascii_case(word.as_bytes()));
    match command.name {
        "eval" | "eval_ro" => has(args.at(1)),
        "evalsha" | "evalsha_ro" => node.scripts.get(args.at(1)).is_some_and(|it| has(&it.body)),
        "fcall" | "fcall_ro" => node.scripts.function_sources().iter().any(|source| has(source)),
        _ => false,
    }
}

/// A worker's interpreter for scripts.
pub(crate) struct Evaluator {
    engine: Engine,
    /// By SHA1, each with the script that it was compiled from.
    compiled: BTreeMap<String, (Weak<Script>, Compiled)>,
    /// See [`super::Scripts::has_evicted_much`].
    evicted_seen: u64,
    epoch: u64,
    /// Its bytes, as told last.
    told: u64,
}

const NO_INTERPRETER: CommandError = CommandError::new("ERR no interpreter");

/// A change of an interpreter's bytes that is worth a lock.
const TELL_STEP: u64 = 1024;

impl Evaluator {
    fn of<'w>(cx: &'w mut NodeCtx<'_, '_>) -> Result<&'w mut Evaluator> {
        let epoch = cx.node.scripts.epoch.load(Ordering::Acquire);
        let stale = cx
            .worker
            .evaluator
            .as_ref()
            .is_none_or(|old| old.epoch != epoch || old.engine.is_crowded());
        if stale {
            let engine = Engine::new(Kind::Eval, ABOUT, &cx.node.scripts.random)
                .map_err(|text| CommandError::owned(format!("ERR {text}")))?;
            let fresh =
                Evaluator { engine, compiled: BTreeMap::new(), evicted_seen: 0, epoch, told: 0 };
            cx.worker.evaluator = Some(Box::new(fresh));
        }
        match &mut cx.worker.evaluator {
            Some(evaluator) => Ok(evaluator),
            None => Err(NO_INTERPRETER),
        }
    }

    /// The interpreter, and a script compiled for it.
    fn compiled(&mut self, node: &Node, script: &Arc<Script>) -> Result<(&mut Engine, &Compiled)> {
        if !self.compiled.contains_key(&script.sha) {
            if node.scripts.has_evicted_much(&mut self.evicted_seen) {
                self.compiled.retain(|_, (script, _)| script.strong_count() > 0);
            }
            let compiled = self.engine.compile(&script.body[script.code_at..]);
            let compiled = compiled.map_err(|text| CommandError::quoting(&[&text]))?;
            self.compiled.insert(script.sha.clone(), (Arc::downgrade(script), compiled));
        }
        match self.compiled.get(&script.sha) {
            Some((_, compiled)) => Ok((&mut self.engine, compiled)),
            None => Err(NO_INTERPRETER),
        }
    }
}

/// Compiles a script and keeps it in the cache.
fn keep(cx: &mut NodeCtx<'_, '_>, body: &[u8], sha: String, origin: Origin) -> Result<Arc<Script>> {
    let (node, script) = (cx.node, Script::new(body, sha)?);
    Evaluator::of(cx)?.compiled(node, &script)?;
    node.scripts.add(&script, origin, cache_bytes_max(node));
    Ok(script)
}

/// The cache's part of its share of `maxmemory`: each worker has the scripts once more, compiled.
pub(super) fn cache_bytes_max(node: &Node) -> u64 {
    let budget = &node.base.settings.load().memory;
    let share = budget.share().min(if budget.hard > 0 { budget.hard / 10 } else { u64::MAX });
    (share / (1 + node.base.workers() as u64)).max(2 << 20)
}

/// SCRIPT LOAD. Returns the script's SHA1.
pub(crate) fn load(cx: &mut NodeCtx<'_, '_>, body: &[u8]) -> Result<String> {
    let sha = scripting::sha1_hex(body);
    let script = match cx.node.scripts.get(sha.as_bytes()) {
        Some(known) => {
            cx.node.scripts.add(&known, Origin::Load, cache_bytes_max(cx.node));
            known
        }
        None => keep(cx, body, sha.clone(), Origin::Load)?,
    };
    super::group::share(cx, &script);
    Ok(sha)
}

type Words<'a> = SmallVec<[&'a [u8]; 6]>;

/// Keys and arguments behind the number of keys.
fn split<'a>(args: &Args<'a>) -> Result<(Words<'a>, Words<'a>)> {
    let rest = args.tail(3);
    let number = stdx::parse_i64(args.at(2))
        .ok_or(CommandError::new("ERR value is not an integer or out of range"))?;
    if number > rest.len() as i64 {
        return Err(CommandError::new("ERR Number of keys can't be greater than number of args"));
    }
    if number < 0 {
        return Err(CommandError::new("ERR Number of keys can't be negative"));
    }
    let (mut keys, mut argv) = (Words::new(), Words::new());
    for (at, word) in rest.iter().enumerate() {
        if (at as i64) < number { keys.push(word) } else { argv.push(word) }
    }
    Ok((keys, argv))
}

/// EVAL and its relatives.
pub(crate) fn eval(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    by: EvalBy,
    read_only: bool,
) -> Result<After> {
    let found = cx.worker.script.take();
    const NO_SCRIPT: CommandError =
        CommandError::new("NOSCRIPT No matching script. Please use EVAL.");
    if by == EvalBy::Sha && args.at(1).len() != 40 {
        // No SHA1: nothing else is looked at.
        return Err(NO_SCRIPT);
    }
    let (keys, argv) = split(args)?;
    let script = match found
        .unwrap_or_else(|| Found::look_up(cx.node, &mut cx.worker.recent_script, args, by))
    {
        Found::Cached(script) => script,
        Found::Unknown(_) if by == EvalBy::Sha => return Err(NO_SCRIPT),
        Found::Unknown(sha) => keep(cx, args.at(1), sha, Origin::Eval)?,
    };
    super::group::share(cx, &script);
    Evaluator::of(cx)?;
    let Some(mut evaluator) = cx.worker.evaluator.take() else { return Err(NO_INTERPRETER) };
    let start = Start { name: &script.sha, flags: script.flags, read_only, script: Some(&script) };
    let result = evaluator
        .compiled(cx.node, &script)
        .and_then(|(engine, code)| run(cx, args, &start, engine, code, &keys, &argv));
    let memory = evaluator.engine.memory() as u64;
    if memory.abs_diff(evaluator.told) >= TELL_STEP {
        evaluator.told = memory;
        lock(&cx.node.scripts.vm_eval).insert(cx.worker.index, memory);
    }
    cx.worker.evaluator = Some(evaluator);
    result
}

/// FCALL, FCALL_RO.
pub(crate) fn fcall(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>, read_only: bool) -> Result<After> {
    let name = String::from_utf8_lossy(args.at(1));
    let (mut engine, function) = {
        let mut functions = lock(&cx.node.scripts.functions);
        let Some(function) = functions.find(&name).cloned() else {
            return Err(CommandError::new("ERR Function not found"));
        };
        // Nobody else wants the interpreter meanwhile: either all stripes are held, or some of them and
        // the right to wait for the others, which one at a time has.
        let Some(engine) = functions.engine.take() else {
            return Err(CommandError::new("ERR functions cannot call functions"));
        };
        (engine, function)
    };
    let result = split(args)
        .map_err(|error| match error.text() {
            "ERR value is not an integer or out of range" => {
                CommandError::new("ERR Bad number of keys provided")
            }
            _ => error,
        })
        .and_then(|(keys, argv)| {
            let start =
                Start { name: &function.name, flags: function.flags, read_only, script: None };
            run(cx, args, &start, &mut engine, &function.code, &keys, &argv)
        });
    cx.node.scripts.vm_functions.store(engine.memory() as u64, Ordering::Relaxed);
    lock(&cx.node.scripts.functions).engine = Some(engine);
    result
}

struct Start<'a> {
    name: &'a str,
    flags: Flags,
    read_only: bool,
    /// None for a function.
    script: Option<&'a Arc<Script>>,
}

fn run(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    start: &Start<'_>,
    engine: &mut Engine,
    code: &Compiled,
    keys: &[&[u8]],
    argv: &[&[u8]],
) -> Result<After> {
    may_start(cx.node, cx.worker, start.flags, start.read_only, cx.session.caller)?;
    let budget = &cx.worker.settings.memory;
    let spare = cx.reply.quota().spare();
    engine.limit_growth(spare.map(|spare| cx.node.memory.script_growth_max(budget, spare)));
    let running = Arc::new(Running {
        is_function: start.script.is_none(),
        called: OnceLock::new(),
        started_us: cx.node.base.host.mono_us(),
        fate: Fate::default(),
        is_late: AtomicBool::new(false),
        from_master: cx.session.caller.is_replay(),
    });
    let threshold = cx.worker.settings.config.busy_reply_threshold;
    // The script has the connection's session. What its commands may change there is put back.
    let Session { db, protocol, caching, asking, .. } = *cx.session;
    let (pushes, after) = (cx.session.pushes.len(), cx.session.after.len());
    // Without all stripes, and without the right to wait for them, it may come to nothing.
    let held = cx.keys.held();
    let is_sure = held.may_wait() || held.mask().covers(cx.node.keyspace.all());
    assert!(is_sure || start.script.is_some(), "a function runs once");
    let shared = (!is_sure).then(|| Shared::new(cx.worker));
    if shared.is_some() {
        cx.keys.begin_undo();
    }
    cx.node.scripts.begin();
    let slot = cx.worker.routes.as_ref().and(keys.first()).map(|key| keyspace::key_hash_slot(key));
    let plain: Option<Words<'_>> = (cx.session.info.databases.pinned())
        .map(|database| keys.iter().map(|key| database.visible(key).unwrap_or(key)).collect());
    let keys = plain.as_deref().unwrap_or(keys);
    let mut host = ScriptHost {
        node: cx.node,
        worker: cx.worker,
        session: &mut *cx.session,
        keys: cx.keys,
        running: &running,
        called: (start.name, args),
        script: start.script,
        flags: start.flags,
        read_only: start.read_only || start.flags.no_writes,
        slot,
        repl: scripting::REPL_AOF | scripting::REPL_REPLICA,
        threshold_us: if threshold == 0 { u64::MAX } else { threshold.saturating_mul(1000) },
        shared,
        has_effect: false,
        was_refused: false,
        over: false,
        again: false,
    };
    let start_of_reply = cx.reply.mark();
    let result = engine.run(code, start.name, keys, argv, &mut host, cx.reply);
    if let Some(shared) = host.shared.take() {
        host.keep_changes(shared);
    }
    let (again, may_be_resent) = (host.again, host.was_refused && !host.has_effect);
    cx.node.scripts.end(&running);
    cx.worker.was_busy |= running.is_late.load(Ordering::Relaxed);
    cx.keys.db = db;
    cx.session.select(db);
    (cx.session.protocol, cx.session.caching, cx.session.asking) = (protocol, caching, asking);
    if again {
        cx.session.pushes.truncate(pushes);
        cx.session.after.truncate(after);
        return Ok(After::Again);
    }
    // A router sends a refused command again, so the error of a script that has run must not look like a refusal.
    let is_read_by_router = cx.session.info.is_router.load(Ordering::Relaxed)
        && !(cx.in_exec || cx.session.routed.is_plain || may_be_resent);
    let escape = |text: &[u8]| ::replay::escape_script_error(text).filter(|_| is_read_by_router);
    match result {
        Ok(()) => {
            let error = cx.reply.since(start_of_reply).strip_prefix(b"-");
            if let Some(text) = error.and_then(|line| escape(line.strip_suffix(b"\r\n")?)) {
                cx.reply.rewind(start_of_reply);
                cx.reply.error_bytes(&text);
            }
            Ok(After::Done)
        }
        Err(Failure { text, counted }) => {
            cx.worker.error_counted = counted;
            Err(CommandError::quoting(&[&escape(&text).unwrap_or(text)]))
        }
    }
}

impl Scripts {
    /// Frees what the worker has compiled before a SCRIPT FLUSH. Call it from time to time.
    pub fn forget_flushed_scripts(&self, worker: &mut crate::Worker) {
        let epoch = self.epoch.load(Ordering::Acquire);
        if worker.evaluator.take_if(|old| old.epoch != epoch).is_some() {
            lock(&self.vm_eval).remove(&worker.index);
        }
    }
}
