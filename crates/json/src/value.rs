//! An owned JSON value, and its size.

use crate::index::Index;
use crate::seq::Seq;
use crate::{Number, View, packed};
use std::ops::{Add, Sub};
use std::sync::Arc;
use stdx::class_size;

/// The longest packed value that needs no allocation.
const INLINE_MAX: usize = 22;
/// The reference counts of an `Arc`.
const COUNTS: usize = 16;
/// What an element takes in a tree, and a member in a tree and its index.
pub(crate) const ELEMENT_BYTES: usize = 26;
pub(crate) const MEMBER_BYTES: usize = 66;

/// Any JSON value. A clone shares its memory.
#[derive(Clone)]
pub struct Value(pub(crate) Repr);

#[derive(Clone)]
pub(crate) enum Repr {
    Inline(u8, [u8; INLINE_MAX]),
    Packed(Arc<[u8]>),
    Text(Arc<Vec<u8>>),
    Array(Arc<Array>),
    Object(Arc<Object>),
}

const _: () = assert!(size_of::<Value>() == 24);

/// An array that has outgrown the packed form.
#[derive(Clone)]
pub(crate) struct Array {
    pub(crate) len: usize,
    pub(crate) size: Size,
    pub(crate) elements: Seq<Value>,
}

/// The same for an object.
#[derive(Clone)]
pub(crate) struct Object {
    pub(crate) len: usize,
    pub(crate) size: Size,
    /// Names and values, in order.
    pub(crate) members: Seq<(Value, Value)>,
    pub(crate) index: Index,
}

impl Object {
    /// A member's place and value.
    pub(crate) fn find(&self, name: &[u8]) -> Option<(usize, &Value)> {
        self.index.candidates(name).find_map(|at| {
            let (found, value) = self.members.get(at);
            (found.name() == name).then_some((at, value))
        })
    }
}

/// The size of a value with everything in it. It is kept up to date, so asking costs nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Its bytes if all of it were packed: about the length of its compact text.
    pub data: usize,
    /// About the bytes that it has allocated. Shared ones count in full.
    pub memory: usize,
}

impl Size {
    pub(crate) const EMPTY_TREE: Size = Size { data: packed::HEAD, memory: 128 };

    pub(crate) fn of_packed(len: usize) -> Size {
        Size { data: len, memory: if len > INLINE_MAX { class_size(COUNTS + len) } else { 0 } }
    }

    /// What a value adds to an array at most.
    pub fn of_element(value: &Value) -> Size {
        value.size() + Size { data: 0, memory: ELEMENT_BYTES }
    }

    pub(crate) fn of_member(name: &Value, value: &Value) -> Size {
        name.size() + value.size() + Size { data: 0, memory: MEMBER_BYTES }
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { data: self.data + other.data, memory: self.memory + other.memory }
    }
}

impl Sub for Size {
    type Output = Size;

    fn sub(self, other: Size) -> Size {
        Size { data: self.data - other.data, memory: self.memory - other.memory }
    }
}

impl From<Number> for Value {
    fn from(number: Number) -> Value {
        let (bytes, len) = packed::number(number);
        Value::from_packed(&bytes[..len])
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Value {
        Value::from_packed(&[if flag { packed::TRUE } else { packed::FALSE }])
    }
}

impl Value {
    pub(crate) fn null() -> Value {
        Value::from_packed(&[packed::NULL])
    }

    /// An empty [`packed::ARRAY`] or [`packed::OBJECT`].
    pub(crate) fn empty(tag: u8) -> Value {
        Value::from_packed(&packed::empty(tag))
    }

    /// A string of these parts, which are UTF-8.
    #[inline(never)]
    pub(crate) fn text(parts: &[&[u8]]) -> Value {
        let len = parts.iter().map(|part| part.len()).sum();
        if len > packed::TEXT_MAX {
            return Value(Repr::Text(Arc::new(parts.concat())));
        }
        let ((head, head_len), mut bytes) = (packed::text_head(len), packed::Buffer::new());
        bytes.extend_from_slice(&head[..head_len]);
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        Value::from_packed(&bytes)
    }

    #[inline]
    pub(crate) fn from_packed(bytes: &[u8]) -> Value {
        if bytes.len() > INLINE_MAX {
            return Value(Repr::Packed(bytes.into()));
        }
        let mut inline = [0; INLINE_MAX];
        inline[..bytes.len()].copy_from_slice(bytes);
        Value(Repr::Inline(bytes.len() as u8, inline))
    }

    #[inline]
    pub(crate) fn packed(&self) -> Option<&[u8]> {
        match &self.0 {
            Repr::Inline(len, bytes) => Some(&bytes[..usize::from(*len)]),
            Repr::Packed(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The text of a value that is a member's name.
    pub(crate) fn name(&self) -> &[u8] {
        match &self.0 {
            Repr::Text(text) => text,
            _ => packed::text(self.packed().expect("a name is a string")),
        }
    }

    /// For reading.
    #[inline]
    pub fn view(&self) -> View<'_> {
        View::of(self)
    }

    /// Its size.
    #[inline]
    pub fn size(&self) -> Size {
        match &self.0 {
            Repr::Inline(len, _) => Size::of_packed(usize::from(*len)),
            Repr::Packed(bytes) => Size::of_packed(bytes.len()),
            Repr::Text(text) => Size { data: text.len() + 3, memory: text.len() + 48 },
            Repr::Array(array) => array.size,
            Repr::Object(object) => object.size,
        }
    }
}
