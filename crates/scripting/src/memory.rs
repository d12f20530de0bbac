//! The limit on an interpreter's memory, and where it is lifted.
//!
//! While there is a limit, every string and table that Rust makes, and every field that it sets, is a protected call,
//! which costs four times as much as the thing itself.

use mlua::Lua;

/// Bytes that one interpreter may have.
pub(crate) const MEMORY_MAX: usize = 1 << 30;
/// What is made of a text up to this size is far below the limit: a table for each byte takes some 100 MB.
const SOURCE_MAX: usize = 1 << 20;

/// Makes values of the server's own, without the limit. A script that has too much then ends where it wants more.
/// `make` must not run a script's code.
pub(crate) fn unlimited<T>(lua: &Lua, make: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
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
    if source <= SOURCE_MAX && lua.used_memory() < MEMORY_MAX / 4 {
        unlimited(lua, make)
    } else {
        make()
    }
}
