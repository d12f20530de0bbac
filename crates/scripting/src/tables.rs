//! `pairs`, `unpack`, `table.insert` and `table.remove`. Unlike Lua's own they know the protected tables, and a kill reaches them.

use crate::args::to_integer;
use crate::sandbox::READONLY;
use crate::stack::{self, Item, Slot, Stack};
use crate::{current, raise};
use mlua::{Lua, RegistryKey, Result, Table, Value};

/// Values that `unpack` may return: what the stack of a function in C holds, but for two places that the way there
/// takes. In Redis it is one more.
const UNPACK_MAX: i64 = 7998;

fn table_argument<'l>(stack: &mut Stack<'l>, name: &'l str) -> Result<Slot> {
    stack.first_table().map_or_else(|| Err(stack.argv(name)?.wrong_type(1, "table")), Ok)
}

/// An argument as C casts it to an `int`.
fn index_argument<'l>(
    stack: &mut Stack<'l>,
    name: &'l str,
    at: usize,
    default: Option<i32>,
) -> Result<i32> {
    match (stack.arg(at), default) {
        (Item::Number(number), _) => Ok(to_integer(number) as i32),
        (Item::Nil, Some(default)) => Ok(default),
        _ => Ok(stack.argv(name)?.integer(at)? as i32),
    }
}

/// Pushes the table behind a protected one, or nothing.
fn push_real(stack: &mut Stack<'_>, backing: &RegistryKey, table: Slot) -> Result<bool> {
    let (before, backing) = (stack.top(), stack.push_registered(backing)?);
    stack.push_copy(table)?;
    let real = stack.look_up(backing);
    let is_protected = stack.get(real).is_true();
    stack.insert(backing);
    stack.pop_to(if is_protected { backing } else { before });
    Ok(is_protected)
}

/// Lua's own writes beyond its stack if the number of elements overflows (CVE-2025-46817): it is never called.
fn unpack(stack: &mut Stack<'_>) -> Result<()> {
    let table = table_argument(stack, "unpack")?;
    let first = index_argument(stack, "unpack", 2, Some(1))?;
    let last = index_argument(stack, "unpack", 3, Some(stack.length(table)))?;
    let count = (i64::from(last) - i64::from(first) + 1).max(0);
    // The arguments stay on the stack.
    if count - 1 + stack.args().len() as i64 > UNPACK_MAX || !stack.reserve(count as i32) {
        return Err(raise::text(stack.lua, "too many results to unpack"));
    }
    (first..=last).try_for_each(|at| stack.push_element(table, at).map(drop))
}

fn insert(stack: &mut Stack<'_>, backing: &RegistryKey) -> Result<()> {
    let table = table_argument(stack, "insert")?;
    let (end, value) = (stack.length(table).saturating_add(1), stack.top());
    let at = match stack.args().len() {
        2 => end,
        3 => index_argument(stack, "insert", 2, None)?,
        _ => return Err(raise::text(stack.lua, "wrong number of arguments to 'insert'")),
    };
    // A protected table is empty.
    if end == 1 && push_real(stack, backing, table)? {
        return Err(raise::bare(READONLY));
    }
    for from in (at..end).rev() {
        current::step()?;
        stack.push_element(table, from)?;
        stack.set_element(table, from + 1)?;
    }
    stack.push_copy(value)?;
    stack.set_element(table, at)
}

/// A protected table is empty, and so stays as it is.
fn remove(stack: &mut Stack<'_>) -> Result<()> {
    let table = table_argument(stack, "remove")?;
    let end = stack.length(table);
    let at = index_argument(stack, "remove", 2, Some(end))?;
    if at < 1 || at > end {
        return Ok(());
    }
    stack.push_element(table, at)?;
    for to in at..end {
        current::step()?;
        stack.push_element(table, to + 1)?;
        stack.set_element(table, to)?;
    }
    stack.push_nil()?;
    stack.set_element(table, end)
}

/// Installs them. `globals` still has Lua's own `next`.
pub(crate) fn install(lua: &Lua, globals: &Table, table: &Table, backing: &Table) -> Result<()> {
    let next = lua.create_registry_value(globals.raw_get::<Value>("next")?)?;
    let known = lua.create_registry_value(backing)?;
    let pairs = stack::function(lua, move |stack| {
        let table = table_argument(stack, "pairs")?;
        stack.push_registered(&next)?;
        if !push_real(stack, &known, table)? {
            stack.push_copy(table)?;
        }
        stack.push_nil().map(drop)
    })?;
    globals.raw_set("pairs", pairs)?;
    globals.raw_set("unpack", stack::function(lua, unpack)?)?;
    let known = lua.create_registry_value(backing)?;
    table.raw_set("insert", stack::function(lua, move |stack| insert(stack, &known))?)?;
    table.raw_set("remove", stack::function(lua, remove)?)
}
