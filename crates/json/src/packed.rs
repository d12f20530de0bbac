//! A small value in one buffer. The form exists only in memory.
//!
//! | First byte | Value | Then |
//! |---|---|---|
//! | 0 to 127 | A string of that length | Its bytes |
//! | 128 to 191 | An integer from 0 to 63 | |
//! | [`INT`] plus n | Another integer | n + 1 bytes |
//! | [`TEXT`] | A longer string | Two bytes of total length; its bytes |
//! | [`ARRAY`], [`OBJECT`] | | Two bytes of total length, two of count; the elements, or each name and value |
//!
//! Only this crate writes the form, so the readers trust it.

use crate::{Kind, Number, Step};
use smallvec::SmallVec;
use std::ops::Range;

/// The longest packed value. A change copies it.
pub(crate) const BYTES_MAX: usize = 4096;
/// The most members of a packed object. A lookup compares their names in turn.
pub(crate) const MEMBERS_MAX: usize = 128;
/// The longest string that can be packed.
pub(crate) const TEXT_MAX: usize = BYTES_MAX - 3;
/// The bytes before the children of an array or object.
pub(crate) const HEAD: usize = 5;

const SMALL_INT: u8 = 0x80;
pub(crate) const NULL: u8 = 0xc0;
pub(crate) const FALSE: u8 = 0xc1;
pub(crate) const TRUE: u8 = 0xc2;
const FLOAT: u8 = 0xc3;
const UNSIGNED: u8 = 0xc4;
const TEXT: u8 = 0xc5;
pub(crate) const ARRAY: u8 = 0xc6;
pub(crate) const OBJECT: u8 = 0xc7;
const INT: u8 = 0xc8;

#[inline]
fn word(bytes: &[u8], at: usize) -> usize {
    u16::from_le_bytes([bytes[at], bytes[at + 1]]).into()
}

fn set_word(bytes: &mut [u8], at: usize, value: usize) {
    bytes[at..at + 2].copy_from_slice(&(value as u16).to_le_bytes());
}

/// The length of the value that begins `bytes`.
#[inline]
pub(crate) fn len(bytes: &[u8]) -> usize {
    match bytes[0] {
        short @ ..SMALL_INT => 1 + usize::from(short),
        SMALL_INT..=TRUE => 1,
        FLOAT | UNSIGNED => 9,
        TEXT | ARRAY | OBJECT => word(bytes, 1),
        int => 2 + usize::from(int - INT),
    }
}

/// The children of an array or object.
pub(crate) fn count(bytes: &[u8]) -> usize {
    word(bytes, 3)
}

/// The string that begins `bytes`.
#[inline]
pub(crate) fn text(bytes: &[u8]) -> &[u8] {
    &bytes[if bytes[0] == TEXT { 3 } else { 1 }..len(bytes)]
}

#[inline]
pub(crate) fn kind(bytes: &[u8]) -> Kind<'_> {
    // The bytes fill the high end, so that a shift extends the sign.
    let high = || {
        let (mut all, own) = ([0; 8], &bytes[1..len(bytes)]);
        all[8 - own.len()..].copy_from_slice(own);
        u64::from_le_bytes(all)
    };
    match bytes[0] {
        ..SMALL_INT | TEXT => Kind::Text(text(bytes)),
        small @ SMALL_INT..NULL => Kind::Number(Number::Int((small - SMALL_INT).into())),
        NULL => Kind::Null,
        FALSE | TRUE => Kind::Bool(bytes[0] == TRUE),
        FLOAT => Kind::Number(Number::Float(f64::from_bits(high()))),
        UNSIGNED => Kind::Number(Number::Unsigned(high())),
        ARRAY => Kind::Array(count(bytes)),
        OBJECT => Kind::Object(count(bytes)),
        int => Kind::Number(Number::Int(high().cast_signed() >> (8 * (7 - (int - INT))))),
    }
}

/// A packed number, and its length.
#[inline]
pub(crate) fn number(number: Number) -> ([u8; 9], usize) {
    let (tag, bits, len) = match number {
        Number::Int(small @ 0..64) => (SMALL_INT + small as u8, 0, 0),
        Number::Int(int) => {
            let len = (64 - (int ^ (int >> 63)).leading_zeros()) as u8 / 8 + 1;
            (INT + len - 1, int.cast_unsigned(), len)
        }
        Number::Unsigned(int) => (UNSIGNED, int, 8),
        Number::Float(float) => (FLOAT, float.to_bits(), 8),
    };
    let mut bytes = [tag; 9];
    bytes[1..].copy_from_slice(&bits.to_le_bytes());
    (bytes, 1 + usize::from(len))
}

/// What precedes a string of at most [`TEXT_MAX`] bytes, and the length of that.
#[inline]
pub(crate) fn text_head(len: usize) -> ([u8; 3], usize) {
    let [low, high] = (len as u16 + 3).to_le_bytes();
    if len < SMALL_INT.into() { ([len as u8, 0, 0], 1) } else { ([TEXT, low, high], 3) }
}

pub(crate) const fn empty(tag: u8) -> [u8; HEAD] {
    [tag, HEAD as u8, 0, 0, 0]
}

/// Completes the head of an array or object that is all of `bytes`.
pub(crate) fn close(bytes: &mut [u8], count: usize) {
    set_word(bytes, 1, bytes.len());
    set_word(bytes, 3, count);
}

/// Where the nth value after the head begins. In an object, names count too.
pub(crate) fn nth(bytes: &[u8], n: usize) -> usize {
    (0..n).fold(HEAD, |at, _| at + len(&bytes[at..]))
}

/// Where a member's name and its value begin, among the first `count` members of an object.
#[inline]
pub(crate) fn member(bytes: &[u8], count: usize, name: &[u8]) -> Option<(usize, usize)> {
    let mut at = HEAD;
    for _ in 0..count {
        let (found, value) = (text(&bytes[at..]), at + len(&bytes[at..]));
        if found.len() == name.len() && found.last() == name.last() && found == name {
            return Some((at, value));
        }
        at = value + len(&bytes[value..]);
    }
    None
}

/// Where a child lies within the value that begins `bytes`.
#[inline]
pub(crate) fn child(bytes: &[u8], step: Step<'_>) -> Option<Range<usize>> {
    let at = match (bytes[0], step) {
        (ARRAY, Step::Element(index)) if index < count(bytes) => nth(bytes, index),
        (OBJECT, Step::Member(name)) => member(bytes, count(bytes), name)?.1,
        _ => return None,
    };
    Some(at..at + len(&bytes[at..]))
}

/// Space for any packed value.
pub(crate) type Buffer = SmallVec<[u8; BYTES_MAX]>;

/// Writes `bytes` with `parts` in place of `range`. `heads` are the places of the arrays and objects around the range.
pub(crate) fn splice(
    out: &mut Buffer,
    bytes: &[u8],
    range: Range<usize>,
    parts: &[&[u8]],
    heads: &[usize],
) {
    out.extend_from_slice(&bytes[..range.start]);
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out.extend_from_slice(&bytes[range.end..]);
    for &head in heads {
        let total = word(bytes, head + 1) + out.len() - bytes.len();
        set_word(out, head + 1, total);
    }
}
