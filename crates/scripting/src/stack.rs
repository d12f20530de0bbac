//! Safe access to the interpreter's stack, for the code that moves many values. An mlua handle costs several times as much.
//!
//! Lua reports errors with `longjmp`, which must not cross Rust frames. So no operation here can raise one:
//! - Each uses raw access, checks its indexes and types, and makes room on the stack first.
//! - The allocator's limit is lifted, and each operation that allocates is checked against it beforehand.
//! - The collector postpones finalizers when there is no room to call them (`build.rs`).

use crate::args::{Argv, to_integer};
use crate::raise;
use mlua::state::RawLua;
use mlua::{
    Error, FromLuaMulti, Function, IntoLuaMulti, Lua, MultiValue, RegistryKey, Result, Value, ffi,
};
use std::borrow::Cow;
use std::ffi::c_int;

unsafe extern "C" {
    /// In `lua/all.c`.
    fn redoubt_may_have_fields(state: *mut ffi::lua_State, index: c_int) -> c_int;
    /// In `lua/all.c`.
    fn redoubt_bytes_to_store(
        state: *mut ffi::lua_State,
        index: c_int,
        element: Option<&c_int>,
    ) -> usize;
}

/// Slots that stay free for mlua, which builds the errors.
const HEADROOM: c_int = 8;
/// Upper bounds on the interpreter's sizes, in bytes.
const HEADER_BYTES: usize = 64;
const ELEMENT_BYTES: usize = 16;
const FIELD_BYTES: usize = 40;

/// A position on the stack.
#[derive(Clone, Copy)]
pub(crate) struct Slot(c_int);

/// A value on the stack.
#[derive(Clone, Copy)]
pub(crate) enum Item<'s> {
    Nil,
    Boolean(bool),
    Number(f64),
    Text(&'s [u8]),
    Table,
    /// `cjson.null`.
    Null,
    /// With the name of its type.
    Other(&'static str),
}

impl Item<'_> {
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Item::Nil => "nil",
            Item::Boolean(_) => "boolean",
            Item::Number(_) => "number",
            Item::Text(_) => "string",
            Item::Table => "table",
            Item::Null => "userdata",
            Item::Other(name) => name,
        }
    }

    pub(crate) fn is_true(self) -> bool {
        !matches!(self, Item::Nil | Item::Boolean(false))
    }
}

/// The integer that a number equals. Minus zero is none.
pub(crate) fn whole(number: f64) -> Option<i64> {
    let integer = to_integer(number);
    ((integer as f64).to_bits() == number.to_bits()).then_some(integer)
}

/// The arguments of a call, and what has been pushed above them.
///
/// Invariant: `base <= floor <= top <= end`, where `top` is the interpreter's own and slots up to `end` exist. Slots up to
/// `floor`, which include the arguments, do not change.
pub(crate) struct Stack<'l> {
    pub(crate) lua: &'l Lua,
    state: *mut ffi::lua_State,
    /// The slot below the first argument.
    base: c_int,
    args: c_int,
    floor: c_int,
    top: c_int,
    end: c_int,
    /// The allocator's limit while it is lifted.
    limit: Option<usize>,
    /// Bytes that are known to fit under the limit.
    spare: usize,
}

/// The state and the number of arguments, which stay on its stack.
struct Arguments(*mut ffi::lua_State, c_int);

impl FromLuaMulti for Arguments {
    fn from_lua_multi(_: MultiValue, _: &Lua) -> Result<Arguments> {
        Err(raise::bare("arguments are not on the stack"))
    }

    unsafe fn from_stack_multi(count: c_int, lua: &RawLua) -> Result<Arguments> {
        Ok(Arguments(lua.state(), count))
    }
}

/// The number of results on top of the stack.
struct Results(c_int);

impl IntoLuaMulti for Results {
    fn into_lua_multi(self, _: &Lua) -> Result<MultiValue> {
        Err(raise::bare("results are on the stack"))
    }

    unsafe fn push_into_stack_multi(self, _: &RawLua) -> Result<c_int> {
        Ok(self.0)
    }
}

/// A Lua function whose results are what `body` leaves above the arguments.
pub(crate) fn function(
    lua: &Lua,
    body: impl Fn(&mut Stack<'_>) -> Result<()> + 'static,
) -> Result<Function> {
    lua.create_function(move |lua, Arguments(state, args)| {
        // SAFETY: mlua has just passed the running state, with its arguments on top.
        let mut stack = unsafe { Stack::new(lua, state, args) };
        // Lua gives each C function this many slots.
        stack.end += ffi::LUA_MINSTACK - HEADROOM;
        body(&mut stack)?;
        Ok(Results(stack.top - stack.floor))
    })
}

/// Runs `body` on an empty stack, and drops what it leaves there.
pub(crate) fn scope<T>(lua: &Lua, body: impl FnOnce(&mut Stack<'_>) -> T) -> T {
    // SAFETY: this is the current state of `lua`, and no argument is claimed.
    let mut stack = unsafe { Stack::new(lua, lua.exec_raw_lua(RawLua::state), 0) };
    let result = body(&mut stack);
    // SAFETY: `base` is not above the top.
    unsafe { ffi::lua_settop(stack.state, stack.base) };
    result
}

impl Drop for Stack<'_> {
    fn drop(&mut self) {
        self.restore_limit();
    }
}

impl<'l> Stack<'l> {
    /// # Safety
    /// `state` is the running state of `lua`, with at least `args` values, and only this `Stack` changes its top.
    #[inline]
    unsafe fn new(lua: &'l Lua, state: *mut ffi::lua_State, args: c_int) -> Stack<'l> {
        // SAFETY: the caller vouches for the state.
        let top = unsafe { ffi::lua_gettop(state) };
        let base = top - args;
        Stack { lua, state, base, args, floor: top, top, end: top, limit: None, spare: 0 }
    }

    #[inline]
    fn restore_limit(&mut self) {
        if let Some(limit) = self.limit.take() {
            // It fails only for an interpreter that mlua has not made.
            let _ = self.lua.set_memory_limit(limit);
            self.spare = 0;
        }
    }

    fn lift_limit(&mut self) -> Result<usize> {
        let limit = self.limit.map_or_else(|| self.lua.set_memory_limit(0), Ok)?;
        Ok(*self.limit.insert(limit))
    }

    /// Replaces the memory limit.
    pub(crate) fn set_limit(&mut self, limit: usize) -> Result<()> {
        self.lift_limit()?;
        (self.limit, self.spare) = (Some(limit), 0);
        Ok(())
    }

    /// Exempts what is pushed until the next [`Stack::call`] from the memory limit. It is for the server's own values.
    pub(crate) fn ignore_limit(&mut self) -> Result<()> {
        self.lift_limit()?;
        self.spare = usize::MAX;
        Ok(())
    }

    /// Precedes each operation that may allocate. Afterwards the limit is lifted.
    #[inline]
    fn charge(&mut self, bytes: usize) -> Result<()> {
        if bytes >= self.spare {
            self.measure(bytes)?;
        }
        self.spare -= bytes;
        Ok(())
    }

    fn measure(&mut self, bytes: usize) -> Result<()> {
        self.spare = match self.lift_limit()? {
            0 => usize::MAX,
            limit => limit.saturating_sub(self.lua.used_memory()),
        };
        if bytes >= self.spare {
            return Err(Error::MemoryError("not enough memory".into()));
        }
        Ok(())
    }

    /// Makes room for this many more values. False if the interpreter has none.
    pub(crate) fn reserve(&mut self, count: c_int) -> bool {
        if count <= self.end - self.top {
            return true;
        }
        // SAFETY: it reports a failure, also of the allocator, by its result.
        let has_grown = unsafe { ffi::lua_checkstack(self.state, count) } != 0;
        if has_grown {
            self.end = self.top + count;
        }
        has_grown
    }

    #[cold]
    fn grow(&mut self) -> Result<()> {
        self.lift_limit()?;
        if !self.reserve(2 * HEADROOM) {
            return Err(raise::bare("stack overflow"));
        }
        self.end -= HEADROOM;
        Ok(())
    }

    /// Counts a value that the caller pushes next.
    #[inline]
    fn next_slot(&mut self) -> Result<Slot> {
        if self.top == self.end {
            self.grow()?;
        }
        self.top += 1;
        Ok(Slot(self.top))
    }

    #[inline]
    fn index(&self, Slot(index): Slot) -> c_int {
        assert!(self.base < index && index <= self.top, "the slot has been popped");
        index
    }

    #[inline]
    fn table(&self, slot: Slot) -> c_int {
        let index = self.index(slot);
        // SAFETY: the index is valid.
        assert!(unsafe { ffi::lua_type(self.state, index) } == ffi::LUA_TTABLE);
        index
    }

    /// Counts values that the caller pops next.
    #[inline]
    fn give_up(&mut self, count: c_int) {
        assert!(self.top - count >= self.floor, "the value is still in use");
        self.top -= count;
    }

    // ---- reading -------------------------------------------------------------------------

    pub(crate) fn top(&self) -> Slot {
        Slot(self.top)
    }

    /// The slots of the arguments.
    pub(crate) fn args(&self) -> impl ExactSizeIterator<Item = Slot> + use<> {
        (self.base + 1..self.base + 1 + self.args).map(Slot)
    }

    /// An argument, counted from 1; nil if there is none.
    #[inline]
    pub(crate) fn arg(&self, number: usize) -> Item<'l> {
        // SAFETY: arguments stay in their slots until the function returns, and `body` cannot keep a borrow of `'l`.
        self.args().nth(number - 1).map_or(Item::Nil, |slot| unsafe { self.read(slot) })
    }

    /// An argument of the function `name` that is a string, or a number as one.
    pub(crate) fn text_arg(&mut self, name: &'l str, number: usize) -> Result<Cow<'l, [u8]>> {
        match self.arg(number) {
            Item::Text(text) => Ok(Cow::Borrowed(text)),
            _ => self.argv(name)?.bytes(number).map(Cow::Owned),
        }
    }

    /// The slot of the first argument, if that is a table.
    pub(crate) fn first_table(&self) -> Option<Slot> {
        self.args().next().filter(|_| matches!(self.arg(1), Item::Table))
    }

    /// The arguments as handles, for conversions and error messages.
    #[cold]
    pub(crate) fn argv(&mut self, name: &'l str) -> Result<Argv<'l>> {
        let values = self.args().map(|slot| self.value(slot)).collect::<Result<_>>()?;
        Ok(Argv::new(self.lua, name, values))
    }

    /// A handle for a value.
    pub(crate) fn value(&mut self, slot: Slot) -> Result<Value> {
        self.push_copy(slot)?;
        self.give_up(1);
        // SAFETY: it pops the copy, from the running state.
        self.lua.exec_raw_lua(|raw| unsafe { raw.pop() })
    }

    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> Item<'_> {
        // SAFETY: nothing is popped while `self` is borrowed.
        unsafe { self.read(slot) }
    }

    /// # Safety
    /// The value stays on the stack for `'s`, which keeps a string from the collector.
    #[inline]
    unsafe fn read<'s>(&self, slot: Slot) -> Item<'s> {
        let (state, index) = (self.state, self.index(slot));
        // SAFETY: the index is valid, and each accessor fits the type, so that nothing is converted.
        unsafe {
            match ffi::lua_type(state, index) {
                ffi::LUA_TNIL => Item::Nil,
                ffi::LUA_TBOOLEAN => Item::Boolean(ffi::lua_toboolean(state, index) != 0),
                ffi::LUA_TNUMBER => Item::Number(ffi::lua_tonumber(state, index)),
                ffi::LUA_TSTRING => {
                    let mut length = 0;
                    let start = ffi::lua_tolstring(state, index, &mut length);
                    Item::Text(std::slice::from_raw_parts(start.cast(), length))
                }
                ffi::LUA_TTABLE => Item::Table,
                ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, index).is_null() => {
                    Item::Null
                }
                ffi::LUA_TFUNCTION => Item::Other("function"),
                ffi::LUA_TTHREAD => Item::Other("thread"),
                _ => Item::Other("userdata"),
            }
        }
    }

    /// `#table`.
    pub(crate) fn length(&self, table: Slot) -> c_int {
        // SAFETY: it is a table.
        unsafe { ffi::lua_objlen(self.state, self.table(table)) as c_int }
    }

    /// False if the table has no key other than array indexes.
    pub(crate) fn may_have_fields(&self, table: Slot) -> bool {
        // SAFETY: it is a table.
        unsafe { redoubt_may_have_fields(self.state, self.table(table)) != 0 }
    }

    /// Calls `each` with the key and value of each entry, until it returns false. It must not change the table.
    pub(crate) fn for_each(
        &mut self,
        table: Slot,
        mut each: impl FnMut(&mut Self, Slot, Slot) -> Result<bool>,
    ) -> Result<()> {
        let (table, before, floor) = (self.table(table), self.top(), self.floor);
        let key = self.push_nil()?;
        let value = self.push_nil()?;
        let result = loop {
            self.pop_to(key);
            // SAFETY: the value's slot exists. The key is nil or the previous one, which is still in the table: `each` cannot
            // pop it, and the setters refuse to work above a raised floor.
            if unsafe { ffi::lua_next(self.state, table) } == 0 {
                self.top -= 1;
                break Ok(());
            }
            (self.top, self.floor) = (value.0, value.0);
            let goes_on = each(self, key, value);
            self.floor = floor;
            if !matches!(goes_on, Ok(true)) {
                break goes_on.map(drop);
            }
        };
        self.pop_to(before);
        result
    }

    // ---- pushing and popping -------------------------------------------------------------

    /// Pops everything above `slot`.
    #[inline]
    pub(crate) fn pop_to(&mut self, slot: Slot) {
        assert!(slot.0 <= self.top);
        self.give_up(self.top - slot.0);
        // SAFETY: the new top is between the floor and the old one.
        unsafe { ffi::lua_settop(self.state, self.top) };
    }

    #[inline]
    pub(crate) fn pop(&mut self) {
        self.pop_to(Slot(self.top - 1));
    }

    /// Moves the top value down to `slot`, and the values from there on up.
    pub(crate) fn insert(&mut self, slot: Slot) {
        assert!(slot.0 > self.floor);
        // SAFETY: the index is valid, and no slot up to the floor moves.
        unsafe { ffi::lua_insert(self.state, self.index(slot)) };
    }

    #[inline]
    pub(crate) fn push_nil(&mut self) -> Result<Slot> {
        // SAFETY: there is a free slot.
        self.next_slot().inspect(|_| unsafe { ffi::lua_pushnil(self.state) })
    }

    pub(crate) fn push_null(&mut self) -> Result<Slot> {
        let null = std::ptr::null_mut();
        // SAFETY: there is a free slot.
        self.next_slot().inspect(|_| unsafe { ffi::lua_pushlightuserdata(self.state, null) })
    }

    #[inline]
    pub(crate) fn push_boolean(&mut self, value: bool) -> Result<Slot> {
        // SAFETY: there is a free slot.
        self.next_slot().inspect(|_| unsafe { ffi::lua_pushboolean(self.state, value.into()) })
    }

    #[inline]
    pub(crate) fn push_number(&mut self, value: f64) -> Result<Slot> {
        // SAFETY: there is a free slot.
        self.next_slot().inspect(|_| unsafe { ffi::lua_pushnumber(self.state, value) })
    }

    #[inline]
    pub(crate) fn push_text(&mut self, text: &[u8]) -> Result<Slot> {
        self.charge(HEADER_BYTES + text.len())?;
        let slot = self.next_slot()?;
        // SAFETY: there is a free slot, and the limit is lifted. Lua copies the bytes.
        unsafe { ffi::lua_pushlstring(self.state, text.as_ptr().cast(), text.len()) };
        Ok(slot)
    }

    /// Pushes a table with room for so many elements and fields.
    #[inline]
    pub(crate) fn push_table(&mut self, elements: c_int, fields: u8) -> Result<Slot> {
        let elements = elements.max(0);
        let fields_bytes = usize::from(fields) * 2 * FIELD_BYTES;
        self.charge(HEADER_BYTES + elements as usize * ELEMENT_BYTES + fields_bytes)?;
        let slot = self.next_slot()?;
        // SAFETY: there is a free slot, and the limit is lifted.
        unsafe { ffi::lua_createtable(self.state, elements, fields.into()) };
        Ok(slot)
    }

    #[inline]
    pub(crate) fn push_copy(&mut self, slot: Slot) -> Result<Slot> {
        let index = self.index(slot);
        // SAFETY: the index is valid, and there is a free slot.
        self.next_slot().inspect(|_| unsafe { ffi::lua_pushvalue(self.state, index) })
    }

    #[inline]
    pub(crate) fn push_registered(&mut self, key: &RegistryKey) -> Result<Slot> {
        let slot = self.next_slot()?;
        // SAFETY: there is a free slot, and the registry is a table.
        unsafe { ffi::lua_rawgeti_(self.state, ffi::LUA_REGISTRYINDEX, key.id()) };
        Ok(slot)
    }

    #[inline]
    pub(crate) fn push_element(&mut self, table: Slot, index: c_int) -> Result<Slot> {
        let table = self.table(table);
        // SAFETY: it is a table, and there is a free slot.
        self.next_slot().inspect(|_| unsafe { ffi::lua_rawgeti_(self.state, table, index) })
    }

    /// Replaces the key on top with its value in the table.
    #[inline]
    pub(crate) fn look_up(&mut self, table: Slot) -> Slot {
        assert!(self.top > self.floor);
        // SAFETY: it is a table, and the key's slot may change.
        unsafe { ffi::lua_rawget_(self.state, self.table(table)) };
        self.top()
    }

    pub(crate) fn push_field(&mut self, table: Slot, name: &str) -> Result<Slot> {
        self.push_text(name.as_bytes())?;
        Ok(self.look_up(table))
    }

    /// Pushes the table's metatable, if it has one.
    pub(crate) fn push_metatable(&mut self, table: Slot) -> Result<Option<Slot>> {
        let (table, slot) = (self.table(table), self.next_slot()?);
        // SAFETY: the index is valid, and there is a free slot.
        let has_one = unsafe { ffi::lua_getmetatable(self.state, table) } != 0;
        self.top -= c_int::from(!has_one);
        Ok(has_one.then_some(slot))
    }

    // ---- changing tables -----------------------------------------------------------------

    /// Precedes a store into a table. The memory limit is too low for the 2^26 entries at which its growth fails.
    #[inline]
    fn prepare_store(&mut self, table: Slot, element: Option<&c_int>) -> Result<c_int> {
        assert!(self.floor == self.base + self.args, "a table changes during a walk");
        let table = self.table(table);
        // SAFETY: it is a table, and `element` is a valid pointer or null.
        self.charge(unsafe { redoubt_bytes_to_store(self.state, table, element) })?;
        Ok(table)
    }

    /// Pops a value into the table.
    #[inline]
    pub(crate) fn set_element(&mut self, table: Slot, index: c_int) -> Result<()> {
        let table = self.prepare_store(table, Some(&index))?;
        self.give_up(1);
        // SAFETY: it is a table, the value is on top, and the limit is lifted.
        unsafe { ffi::lua_rawseti_(self.state, table, index) };
        Ok(())
    }

    /// Pops a key and its value into the table.
    #[inline]
    pub(crate) fn set(&mut self, table: Slot) -> Result<()> {
        match self.get(Slot(self.top - 1)) {
            Item::Nil => return Err(raise::text(self.lua, "table index is nil")),
            Item::Number(key) if key.is_nan() => {
                return Err(raise::text(self.lua, "table index is NaN"));
            }
            _ => {}
        }
        let table = self.prepare_store(table, None)?;
        self.give_up(2);
        // SAFETY: it is a table, a valid key and a value are on top, and the limit is lifted.
        unsafe { ffi::lua_rawset(self.state, table) };
        Ok(())
    }

    /// Pops a table, and makes it the metatable of another.
    pub(crate) fn set_metatable(&mut self, table: Slot) {
        let (table, _) = (self.table(table), self.table(self.top()));
        self.give_up(1);
        // SAFETY: both are tables.
        unsafe { ffi::lua_setmetatable(self.state, table) };
    }

    /// Calls the function in `function` with the values above it, under the memory limit. Its result or its error, after
    /// `handler` has seen that, takes the function's place. False after an error.
    pub(crate) fn call(&mut self, function: Slot, handler: Slot) -> bool {
        assert!(self.floor == self.base && handler.0 < function.0);
        let (args, handler) = (self.top - self.index(function), self.index(handler));
        self.restore_limit();
        self.top = function.0;
        // SAFETY: the call is protected, and leaves one value in either case. No walk is in progress and there are no
        // arguments, so nothing is borrowed from the stack.
        unsafe { ffi::lua_pcall(self.state, args, 1, handler) == ffi::LUA_OK }
    }
}
