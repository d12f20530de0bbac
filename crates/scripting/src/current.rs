//! The script that runs at this moment, as the interpreter's functions reach it.
//!
//! A run puts its way to the server into the thread that it runs on, and takes it away at its end.

use crate::memory::MEMORY_MAX;
use crate::stack::Stack;
use mlua::{Lua, MultiValue};
use scoped_tls_hkt::{ReborrowMut, scoped_thread_local};
use std::cell::Cell;

/// What is asked of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ask {
    Log,
    SetRepl,
    SetResp,
}

/// A run in progress.
pub(crate) trait Asked {
    /// `redis.call`, which raises a command's error, or `redis.pcall`.
    fn call(&mut self, stack: &mut Stack<'_>, raises: bool) -> mlua::Result<()>;
    /// `redis.acl_check_cmd`.
    fn may_run(&mut self, stack: &Stack<'_>) -> mlua::Result<bool>;
    /// Another function of `redis` was called.
    fn answer(&mut self, lua: &Lua, what: Ask, args: MultiValue) -> mlua::Result<()>;
    /// Time has passed. False if the script has to end.
    fn tick(&mut self) -> bool;
    /// What a killed script says.
    fn kill_text(&self) -> &'static str;
    /// The most bytes that the interpreter may use.
    fn memory_limit(&self) -> usize {
        MEMORY_MAX
    }
    /// Whether the process has the memory for a text that has grown to this size outside the interpreter.
    fn has_memory_for_text(&mut self, _bytes: usize) -> bool {
        true
    }
    /// Lowers that limit if memory has become short since the run began, and returns it then.
    fn lower_memory_limit(&mut self, _lua: &Lua) -> Option<usize> {
        None
    }
}

struct Way<'a>(&'a mut (dyn Asked + 'a));

impl<'a, 'b: 'a> ReborrowMut<'a> for Way<'b> {
    type Result = Way<'a>;
    fn reborrow_mut(&'a mut self) -> Way<'a> {
        Way(&mut *self.0)
    }
}

scoped_thread_local!(static mut RUN: for<'a> Way<'a>);

/// Runs a script by `body`, with what its functions ask answered by `run`.
pub(crate) fn enter<R>(run: &mut dyn Asked, body: impl FnOnce() -> R) -> R {
    RUN.set(Way(run), body)
}

fn with<R>(f: impl FnOnce(&mut dyn Asked) -> R) -> Option<R> {
    // While the server answers one question no other can be asked: it is not there then.
    RUN.is_set().then(|| RUN.with(|way| f(&mut *way.0)))
}

/// Asks the server something.
pub(crate) fn ask<T>(question: impl FnOnce(&mut dyn Asked) -> mlua::Result<T>) -> mlua::Result<T> {
    with(question).unwrap_or_else(|| {
        Err(crate::raise::table("ERR redis API can only be called by a running script"))
    })
}

/// Tells the server that time passes. False if the script has to end.
pub(crate) fn tick() -> bool {
    with(|run| run.tick()).unwrap_or(true)
}

/// The same, with the error that ends the script.
pub(crate) fn go_on() -> mlua::Result<()> {
    if tick() { Ok(()) } else { Err(crate::raise::kill(kill_text())) }
}

/// One step of a loop of ours, in which the interpreter counts no instructions. A few tables that contain each other
/// are enough to make such a loop endless.
#[inline]
pub(crate) fn step() -> mlua::Result<()> {
    thread_local!(static STEPS: Cell<u32> = const { Cell::new(0) });
    STEPS.set(STEPS.get().wrapping_add(1));
    if STEPS.get().is_multiple_of(4096) { go_on() } else { Ok(()) }
}

/// What a killed script says.
pub(crate) fn kill_text() -> &'static str {
    with(|run| run.kill_text()).unwrap_or("Script killed")
}

/// See [`Asked::memory_limit`].
pub(crate) fn memory_limit() -> usize {
    with(|run| run.memory_limit()).unwrap_or(MEMORY_MAX)
}

/// Fits the interpreter's limit to the free memory. A script's code is running, so the limit is not lifted.
pub(crate) fn fit_memory_limit(lua: &Lua) -> mlua::Result<()> {
    let limit = with(|run| run.lower_memory_limit(lua)).flatten();
    limit.map_or(Ok(()), |limit| lua.set_memory_limit(limit).map(drop))
}

/// See [`Asked::has_memory_for_text`].
pub(crate) fn has_memory_for_text(bytes: usize) -> bool {
    with(|run| run.has_memory_for_text(bytes)).unwrap_or(true)
}
