//! The limit on an interpreter's memory, and where it is lifted.
//!
//! While there is a limit, every string and table that Rust makes, and every field that it sets, is a protected call,
//! which costs four times as much as the thing itself.

use crate::current;
use mlua::Lua;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Bytes that one interpreter may have.
pub(crate) const MEMORY_MAX: usize = 1 << 30;
/// What is made of a text up to this size is far below the limit: a table for each byte takes some 100 MB.
const SOURCE_MAX: usize = 1 << 20;

/// Texts up to this size are built without a look at the limit.
pub(crate) const UNCHECKED_BYTES: usize = 64 << 10;

/// Fails if a text that is being built outside the interpreter would not fit into it.
#[inline]
pub(crate) fn check_text(lua: &Lua, bytes: usize) -> mlua::Result<()> {
    if bytes > UNCHECKED_BYTES
        && (lua.used_memory() + bytes > current::memory_limit()
            || !current::has_memory_for_text(bytes))
    {
        return Err(crate::raise::bare("not enough memory"));
    }
    Ok(())
}

/// Makes values without the limit. A script that has too much then ends where it wants more.
/// `make` must not run a script's code.
fn unlimited<T>(lua: &Lua, make: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    let limit = lua.set_memory_limit(0)?;
    let made = make();
    lua.set_memory_limit(limit)?;
    made
}

/// Makes values that a script has asked for, of `source` bytes: as [`unlimited`] where the limit is out of reach, even
/// if a table doubles.
pub(crate) fn making<T>(
    lua: &Lua,
    source: usize,
    make: impl FnOnce() -> mlua::Result<T>,
) -> mlua::Result<T> {
    if source <= SOURCE_MAX && lua.used_memory() < current::memory_limit() / 4 {
        unlimited(lua, make)
    } else {
        make()
    }
}

/// Bytes of the texts that functions of ours keep for scripts, and that the interpreter does not count.
#[derive(Clone, Default)]
pub(crate) struct Copies(Arc<AtomicUsize>);

/// One such text.
pub(crate) struct Kept(Vec<u8>, Copies);

impl Copies {
    /// Counts a text until it is dropped. All of them have a limit of their own.
    pub(crate) fn keep(&self, lua: &Lua, text: Vec<u8>) -> mlua::Result<Kept> {
        // The collector does not know what their garbage weighs.
        const COLLECT_EACH: usize = 16 << 20;
        let before = self.0.fetch_add(text.len(), Relaxed);
        let kept = Kept(text, self.clone());
        let is_over = || self.0.load(Relaxed) > current::memory_limit();
        if self.0.load(Relaxed) / COLLECT_EACH > before / COLLECT_EACH || is_over() {
            lua.gc_collect()?;
        }
        if is_over() {
            return Err(crate::raise::bare("not enough memory"));
        }
        Ok(kept)
    }
}

impl Kept {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.1.0.fetch_sub(self.0.len(), Relaxed);
    }
}
