//! Short names for the flag combinations that most specs use, and how values are written into
//! replies.

use crate::{Flags, KeyFlags};
use resp::Reply;
use std::borrow::Cow;
use structures::{Elem, StrRef};

/// A read.
pub const READ: Flags = Flags::READONLY;
/// A read in constant or logarithmic time.
pub const READ_FAST: Flags = READ.union(Flags::FAST);
/// A write that never needs memory.
pub const WRITE: Flags = Flags::WRITE;
/// The same in constant or logarithmic time.
pub const WRITE_FAST: Flags = WRITE.union(Flags::FAST);
/// A write that may need memory.
pub const GROW: Flags = WRITE.union(Flags::DENYOOM);
/// The same in constant or logarithmic time.
pub const GROW_FAST: Flags = GROW.union(Flags::FAST);

/// Looks at facts about the value.
pub const RO: KeyFlags = KeyFlags::RO;
/// Returns or uses the value.
pub const RO_ACCESS: KeyFlags = KeyFlags::RO.union(KeyFlags::ACCESS);
/// Changes the value.
pub const RW_UPDATE: KeyFlags = KeyFlags::RW.union(KeyFlags::UPDATE);
/// Adds to the value.
pub const RW_INSERT: KeyFlags = KeyFlags::RW.union(KeyFlags::INSERT);
/// Removes from the value.
pub const RW_DELETE: KeyFlags = KeyFlags::RW.union(KeyFlags::DELETE);
/// Returns and changes the value.
pub const RW_ACCESS_UPDATE: KeyFlags = RW_UPDATE.union(KeyFlags::ACCESS);
/// Returns and removes from the value.
pub const RW_ACCESS_DELETE: KeyFlags = RW_DELETE.union(KeyFlags::ACCESS);
/// Overwrites the value.
pub const OW_UPDATE: KeyFlags = KeyFlags::OW.union(KeyFlags::UPDATE);
/// Makes the key.
pub const OW_INSERT: KeyFlags = KeyFlags::OW.union(KeyFlags::INSERT);
/// Removes the key.
pub const RM_DELETE: KeyFlags = KeyFlags::RM.union(KeyFlags::DELETE);

/// Writes an element as a bulk string.
#[inline]
pub fn bulk_elem(reply: &mut Reply, elem: Elem<'_>) {
    match elem {
        Elem::Bytes(bytes) => reply.bulk(bytes),
        Elem::Int(value) => reply.bulk_i64(value),
    }
}

/// Writes an element as a bulk string, or a null.
pub fn bulk_elem_or_null(reply: &mut Reply, elem: Option<Elem<'_>>) {
    match elem {
        Some(elem) => bulk_elem(reply, elem),
        None => reply.null(),
    }
}

/// Writes a string value as a bulk string.
#[inline]
pub fn bulk_str(reply: &mut Reply, text: StrRef<'_>) {
    match text {
        StrRef::Bytes(bytes) => reply.bulk(bytes),
        StrRef::Int(value) => reply.bulk_i64(value),
        StrRef::Paged(pages) => bulk_str_range(reply, text, 0, pages.len()),
    }
}

/// Writes the bytes `start..end` of a string value, which must lie in it, as a bulk string. A
/// string in pages is copied piece by piece into the reply, never as a whole beside it.
pub fn bulk_str_range(reply: &mut Reply, text: StrRef<'_>, start: usize, end: usize) {
    if !reply.reserve_string(end - start) {
        return;
    }
    let buffer = reply.buffer_mut();
    buffer.push(b'$');
    stdx::push_i64(buffer, (end - start) as i64);
    buffer.extend_from_slice(b"\r\n");
    text.read_range(start, end, buffer);
    buffer.extend_from_slice(b"\r\n");
}

/// Completes the reply of SCAN and its relatives, whose `len` items were written since `start`.
pub fn scan_reply(reply: &mut Reply, start: resp::ReplyMark, next: u64, len: usize) {
    let mut head = Reply::default();
    head.array(2);
    head.text(&next.to_string());
    head.array(len);
    reply.insert_at(start, head.bytes());
}

/// An element's text, copied only if it is stored as a number.
pub fn elem_text(elem: Elem<'_>) -> Cow<'_, [u8]> {
    match elem {
        Elem::Bytes(text) => Cow::Borrowed(text),
        Elem::Int(_) => Cow::Owned(elem.to_vec()),
    }
}

/// Writes a number that is already formatted: a double in RESP3, a bulk string in RESP2.
pub fn double_text(reply: &mut Reply, text: &[u8]) {
    let double = |reply: &mut Reply| {
        let buffer = reply.buffer_mut();
        buffer.push(b',');
        buffer.extend_from_slice(text);
        buffer.extend_from_slice(b"\r\n");
    };
    crate::protocol::either(reply, |reply| reply.bulk(text), double);
}
