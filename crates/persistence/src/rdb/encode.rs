//! Lengths, strings, values and key records as RDB bytes.
//!
//! One encoder serves three kinds of callers through [`Sink`]: `DUMP` wants the bytes of one key in a
//! vector; a stream wants a collection of any size without holding its encoding in memory, and is
//! asked to take bytes away after every element; a snapshot wants that, too, and leaves compression
//! for later ([`super::draft`]).
//!
//! Forms: what is packed in memory is written packed, the rest element by element. Version 10, the
//! default, has no packed set, so that one is written element by element too; everything written
//! for version 10 loads in Redis 7.0. Hashes whose fields have times are the exception: no form before
//! version 12 holds them, so they are written in that form whatever version is asked for, and whoever
//! writes the header or footer has to say so ([`version_for`]). The same holds for version 14 and streams
//! with XNACK or IDMP state.
//!
//! Source: redis 7.0 `rdb.c:rdbSaveObject`, `rdbSaveRawString`, `rdbSaveKeyValuePair`.

use std::convert::Infallible;

use structures::{
    Elem, Hash, List, ListNode, Part, PartsFrame, Set, SetRepr, StrRef, ValueRef, Zset,
};

use super::codes::*;
use super::module_value::{put_bloom, put_json};
use super::stream_value::{put_stream, stream_type};
use crate::lzf;

/// How keys are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncodeOptions {
    /// Format version that the bytes are for: 10 (loads in Redis 7.0) to 14.
    pub version: u32,
    /// Compress strings where that saves at least four bytes (`rdbcompression`).
    pub compress: bool,
}

impl Default for EncodeOptions {
    fn default() -> EncodeOptions {
        EncodeOptions { version: VERSION_DEFAULT, compress: true }
    }
}

/// What of a key's access history goes with its record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// Nothing; Redis writes nothing unless the eviction policy keeps such data.
    #[default]
    None,
    /// Seconds since the last access; for the LRU policies.
    Idle(u64),
    /// Logarithmic access counter; for the LFU policies.
    Freq(u8),
}

/// Where encoded bytes go.
pub(crate) trait Sink {
    type Error;
    /// Compressed bytes of a long string that are kept until it is known how many they are.
    const KEPT_MAX: usize = 8 << 20;
    /// The place to append to.
    fn bytes(&mut self) -> &mut Vec<u8>;
    /// Called between elements: may take the bytes away.
    fn relieve(&mut self) -> Result<(), Self::Error>;
    /// Called between pieces of long work that makes no bytes.
    fn pause(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }
    /// Appends a string that may be long.
    #[inline]
    fn string(&mut self, text: &[u8], compress: bool) {
        push_string(self.bytes(), text, compress);
    }
}

impl Sink for Vec<u8> {
    type Error = Infallible;
    const KEPT_MAX: usize = usize::MAX;
    #[inline]
    fn bytes(&mut self) -> &mut Vec<u8> {
        self
    }
    #[inline]
    fn relieve(&mut self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Appends the record of one key: expiry, access data, type, key and value. The bytes stand for
/// themselves; records of one database may be concatenated in any order.
///
/// `expire_at` is absolute, in milliseconds of Unix time.
pub fn encode_key_record(
    out: &mut Vec<u8>,
    key: &[u8],
    value: ValueRef<'_>,
    expire_at: Option<i64>,
    access: Access,
    options: &EncodeOptions,
) {
    match put_key_record(out, key, value, expire_at, access, options) {
        Ok(()) => {}
        Err(never) => match never {},
    }
}

/// What stands before the elements in the record of a big set, hash or sorted set, which
/// [`super::draft_parts`] goes on with: together the bytes that [`encode_key_record`] makes.
pub fn encode_frame(
    key: &[u8],
    value: ValueRef<'_>,
    expire_at: Option<i64>,
    access: Access,
    options: &EncodeOptions,
) -> PartsFrame {
    let mut before = Vec::new();
    push_key(&mut before, key, value, expire_at, access, options);
    let (len, base) = match value {
        ValueRef::Set(set) => (set.len(), None),
        ValueRef::Zset(zset) => (zset.len(), None),
        ValueRef::Hash(hash) => {
            (hash.len(), hash.has_times().then(|| push_first_time(&mut before, hash)))
        }
        ValueRef::Str(_)
        | ValueRef::List(_)
        | ValueRef::Stream(_)
        | ValueRef::Json(_)
        | ValueRef::Bloom(_) => {
            unreachable!("no value of elements in any order")
        }
    };
    push_length(&mut before, len as u64);
    PartsFrame { before, base, ..PartsFrame::default() }
}

/// Appends one element of a record that [`encode_frame`] began.
pub(super) fn push_part(out: &mut impl Sink, part: Part<'_>, base: Option<i64>, compress: bool) {
    match part {
        Part::Member(member) => out.string(member, compress),
        Part::Scored { member, score } => {
            out.string(member, compress);
            out.bytes().extend_from_slice(&score.to_le_bytes());
        }
        Part::Field { field, value, time } => {
            if let Some(first) = base {
                push_time(out.bytes(), time, first);
            }
            out.string(field, compress);
            out.string(value, compress);
        }
    }
}

/// Appends type and value without a key, as a `DUMP` payload begins.
pub(crate) fn encode_value(out: &mut Vec<u8>, value: ValueRef<'_>, options: &EncodeOptions) {
    match put_typed_value(out, value, options) {
        Ok(()) => {}
        Err(never) => match never {},
    }
}

pub(crate) fn put_typed_value<S: Sink>(
    out: &mut S,
    value: ValueRef<'_>,
    options: &EncodeOptions,
) -> Result<(), S::Error> {
    out.bytes().push(type_code(value, options));
    put_value(out, value, options)
}

pub(crate) fn put_key_record<S: Sink>(
    out: &mut S,
    key: &[u8],
    value: ValueRef<'_>,
    expire_at: Option<i64>,
    access: Access,
    options: &EncodeOptions,
) -> Result<(), S::Error> {
    push_key(out, key, value, expire_at, access, options);
    put_value(out, value, options)
}

/// What stands before a value: expiry, access data, type and key.
fn push_key(
    out: &mut impl Sink,
    key: &[u8],
    value: ValueRef<'_>,
    expire_at: Option<i64>,
    access: Access,
    options: &EncodeOptions,
) {
    let bytes = out.bytes();
    if let Some(at) = expire_at {
        bytes.push(OP_EXPIRETIME_MS);
        bytes.extend_from_slice(&at.to_le_bytes());
    }
    match access {
        Access::None => {}
        Access::Idle(seconds) => {
            bytes.push(OP_IDLE);
            push_length(bytes, seconds);
        }
        Access::Freq(counter) => bytes.extend_from_slice(&[OP_FREQ, counter]),
    }
    bytes.push(type_code(value, options));
    out.string(key, options.compress);
}

/// The number of the type under which `value` is written.
fn type_code(value: ValueRef<'_>, options: &EncodeOptions) -> u8 {
    match value {
        ValueRef::Str(_) => TYPE_STRING,
        ValueRef::List(_) => TYPE_LIST_QUICKLIST_2,
        ValueRef::Set(set) => match set.repr() {
            SetRepr::Intset(_) => TYPE_SET_INTSET,
            SetRepr::Listpack(_) if options.version >= VERSION_SET_LISTPACK => TYPE_SET_LISTPACK,
            _ => TYPE_SET,
        },
        ValueRef::Hash(hash) => hash_type(hash),
        ValueRef::Zset(zset) if zset.as_listpack().is_some() => TYPE_ZSET_LISTPACK,
        ValueRef::Zset(_) => TYPE_ZSET_2,
        ValueRef::Stream(stream) => stream_type(stream, options),
        ValueRef::Json(_) | ValueRef::Bloom(_) => TYPE_MODULE_2,
    }
}

fn hash_type(hash: &Hash) -> u8 {
    match (hash.has_times(), hash.encoding()) {
        (false, "hashtable") => TYPE_HASH,
        (false, _) => TYPE_HASH_LISTPACK,
        (true, "hashtable") => TYPE_HASH_METADATA,
        (true, _) => TYPE_HASH_LISTPACK_EX,
    }
}

/// The lowest version that has a form for this value.
pub fn version_for(value: ValueRef<'_>) -> u32 {
    match value {
        ValueRef::Hash(hash) if hash.has_times() => VERSION_FIELD_TIMES,
        ValueRef::Stream(stream) if stream.is_extended() => VERSION_EXTENDED_STREAMS,
        _ => VERSION_DEFAULT,
    }
}

fn put_value<S: Sink>(
    out: &mut S,
    value: ValueRef<'_>,
    options: &EncodeOptions,
) -> Result<(), S::Error> {
    let compress = options.compress;
    match value {
        ValueRef::Str(text) => put_str(out, text, compress),
        ValueRef::List(list) => put_list(out, list, compress),
        ValueRef::Set(set) => put_set(out, set, options),
        ValueRef::Hash(hash) => put_hash(out, hash, compress),
        ValueRef::Zset(zset) => put_zset(out, zset, compress),
        ValueRef::Stream(stream) => put_stream(out, stream, options),
        ValueRef::Json(document) => put_json(out, document, compress),
        ValueRef::Bloom(filter) => put_bloom(out, filter, compress),
    }
}

pub(super) fn put_str<S: Sink>(
    out: &mut S,
    text: StrRef<'_>,
    compress: bool,
) -> Result<(), S::Error> {
    match text {
        StrRef::Int(value) => push_int(out.bytes(), value),
        StrRef::Bytes(bytes) => out.string(bytes, compress),
        StrRef::Paged(pages) => {
            return put_pieces(out, &|each| pages.pieces().try_for_each(each), compress);
        }
    }
    out.relieve()
}

/// Takes one piece of a long string.
type EachPiece<'a, E> = &'a mut dyn FnMut(&[u8]) -> Result<(), E>;

/// A string whose `pieces` are walked twice, because its lengths stand before it. Pieces that do not fit [`Sink::KEPT_MAX`] are also
/// compressed twice.
pub(super) fn put_pieces<S: Sink>(
    out: &mut S,
    pieces: &impl Fn(EachPiece<'_, S::Error>) -> Result<(), S::Error>,
    compress: bool,
) -> Result<(), S::Error> {
    let (mut kept, mut kept_pieces, mut packed, mut len) = (Vec::new(), 0, 0, 0);
    pieces(&mut |piece| {
        len += piece.len();
        if compress {
            let before = kept.len();
            lzf::compress(piece, &mut kept, usize::MAX);
            packed += kept.len() - before;
            if before < S::KEPT_MAX {
                kept_pieces += 1;
            } else {
                kept.truncate(before);
            }
        }
        out.pause()
    })?;
    let compress = compress && packed + SAVED_MIN <= len;
    if compress {
        push_lzf_head(out.bytes(), packed, len);
        let is_complete = kept.len() == packed;
        out.bytes().append(&mut kept);
        if is_complete {
            return out.relieve();
        }
    } else {
        push_length(out.bytes(), len as u64);
        kept_pieces = 0;
    }
    drop(kept);
    pieces(&mut |piece| {
        if kept_pieces > 0 {
            kept_pieces -= 1;
        } else if compress {
            lzf::compress(piece, out.bytes(), usize::MAX);
            out.pause()?;
        } else {
            out.bytes().extend_from_slice(piece);
        }
        out.relieve()
    })?;
    out.relieve()
}

fn put_list<S: Sink>(out: &mut S, list: &List, compress: bool) -> Result<(), S::Error> {
    push_length(out.bytes(), list.node_count() as u64);
    for node in list.nodes() {
        let (container, bytes) = match &node {
            ListNode::Plain(bytes) => (NODE_PLAIN, *bytes),
            ListNode::Packed(pack) => (NODE_PACKED, pack.as_bytes()),
        };
        push_length(out.bytes(), container);
        out.string(bytes, compress);
        out.relieve()?;
    }
    Ok(())
}

fn put_set<S: Sink>(out: &mut S, set: &Set, options: &EncodeOptions) -> Result<(), S::Error> {
    match set.repr() {
        SetRepr::Intset(ints) => out.string(ints.as_bytes(), options.compress),
        SetRepr::Listpack(pack) if options.version >= VERSION_SET_LISTPACK => {
            out.string(pack.as_bytes(), options.compress);
        }
        _ => {
            push_length(out.bytes(), set.len() as u64);
            for member in set.iter() {
                push_elem(out, member, options.compress);
                out.relieve()?;
            }
        }
    }
    out.relieve()
}

fn put_hash<S: Sink>(out: &mut S, hash: &Hash, compress: bool) -> Result<(), S::Error> {
    if hash.has_times() {
        return put_timed_hash(out, hash, compress);
    }
    if let Some(pack) = hash.as_listpack() {
        out.string(pack.as_bytes(), compress);
        return out.relieve();
    }
    if let Some(pack) = hash.to_plain_listpack() {
        out.string(pack.as_bytes(), compress);
        return out.relieve();
    }
    push_length(out.bytes(), hash.len() as u64);
    for (field, value) in hash.iter() {
        push_elem(out, field, compress);
        push_elem(out, value, compress);
        out.relieve()?;
    }
    Ok(())
}

/// A hash whose fields have times: first a time that no field is due before. Source: redis 7.4
/// `rdb.c:rdbSaveObject`.
fn put_timed_hash<S: Sink>(out: &mut S, hash: &Hash, compress: bool) -> Result<(), S::Error> {
    let first = push_first_time(out.bytes(), hash);
    if let Some(pack) = hash.as_timed_listpack() {
        out.string(pack.as_bytes(), compress);
        return out.relieve();
    }
    push_length(out.bytes(), hash.len() as u64);
    let mut fields = hash.iter();
    while let Some((field, value, time)) = fields.next_timed() {
        push_time(out.bytes(), time, first);
        push_elem(out, field, compress);
        push_elem(out, value, compress);
        out.relieve()?;
    }
    Ok(())
}

/// Appends the time that no field is due before.
fn push_first_time(out: &mut Vec<u8>, hash: &Hash) -> i64 {
    let first = hash.next_due().unwrap_or(0).max(0);
    out.extend_from_slice(&first.to_le_bytes());
    first
}

/// Appends a field's time: counted from the first time, and from 1; 0 is none.
fn push_time(out: &mut Vec<u8>, time: Option<i64>, first: i64) {
    push_length(out, time.map_or(0, |time| time.abs_diff(first).saturating_add(1)));
}

/// Highest score first, so that a reader that builds a tree from the right end always inserts at
/// the left one.
fn put_zset<S: Sink>(out: &mut S, zset: &Zset, compress: bool) -> Result<(), S::Error> {
    if let Some(pack) = zset.as_listpack() {
        out.string(pack.as_bytes(), compress);
        return out.relieve();
    }
    push_length(out.bytes(), zset.len() as u64);
    for (member, score) in zset.iter().rev() {
        push_elem(out, member, compress);
        out.bytes().extend_from_slice(&score.to_le_bytes());
        out.relieve()?;
    }
    Ok(())
}

/// Appends a length in its shortest form.
#[inline]
pub(crate) fn push_length(out: &mut Vec<u8>, n: u64) {
    if n < 1 << 6 {
        out.push(n as u8);
    } else if n < 1 << 14 {
        out.extend_from_slice(&[0x40 | (n >> 8) as u8, n as u8]);
    } else if let Ok(n) = u32::try_from(n) {
        out.push(0x80);
        out.extend_from_slice(&n.to_be_bytes());
    } else {
        out.push(0x81);
        out.extend_from_slice(&n.to_be_bytes());
    }
}

/// Bytes that [`push_length`] takes.
pub(super) fn length_size(n: u64) -> usize {
    match n {
        0..=0x3f => 1,
        0x40..=0x3fff => 2,
        0x4000..=0xffff_ffff => 5,
        _ => 9,
    }
}

#[inline]
fn push_elem(out: &mut impl Sink, elem: Elem<'_>, compress: bool) {
    match elem {
        Elem::Bytes(bytes) => out.string(bytes, compress),
        Elem::Int(value) => push_int(out.bytes(), value),
    }
}

/// Appends the decimal text of `value` as a string: as an integer if it fits 32 bits.
pub(crate) fn push_int(out: &mut Vec<u8>, value: i64) {
    if let Ok(v) = i8::try_from(value) {
        out.extend_from_slice(&[0xc0 | ENC_INT8, v as u8]);
    } else if let Ok(v) = i16::try_from(value) {
        out.push(0xc0 | ENC_INT16);
        out.extend_from_slice(&v.to_le_bytes());
    } else if let Ok(v) = i32::try_from(value) {
        out.push(0xc0 | ENC_INT32);
        out.extend_from_slice(&v.to_le_bytes());
    } else {
        let at = out.len();
        out.push(0); // Replaced by the length: at most 20.
        stdx::push_i64(out, value);
        out[at] = (out.len() - at - 1) as u8;
    }
}

/// Strings up to this length may be integers of 32 bits.
const INT_TEXT_MAX: usize = 11;
/// Strings up to this length are not compressed.
pub(super) const PLAIN_MAX: usize = 20;
/// Bytes that compression has to save.
const SAVED_MIN: usize = 4;

/// Appends a string: as an integer, compressed or as it is.
#[inline]
pub(crate) fn push_string(out: &mut Vec<u8>, text: &[u8], compress: bool) {
    if text.len() <= INT_TEXT_MAX {
        if let Some(&first) = text.first()
            && (first.is_ascii_digit() || first == b'-')
            && let Some(value) = stdx::parse_i64(text)
            && i32::try_from(value).is_ok()
        {
            return push_int(out, value);
        }
    } else if compress && text.len() > PLAIN_MAX && push_compressed(out, text) {
        return;
    }
    push_length(out, text.len() as u64);
    out.extend_from_slice(text);
}

fn push_lzf_head(out: &mut Vec<u8>, packed: usize, len: usize) {
    out.push(0xc0 | ENC_LZF);
    push_length(out, packed as u64);
    push_length(out, len as u64);
}

/// Appends a compressed string. Leaves `out` as it was and returns false unless that saves enough.
fn push_compressed(out: &mut Vec<u8>, text: &[u8]) -> bool {
    let (start, max) = (out.len(), text.len() - SAVED_MIN);
    // Room for the longest length that can come; the data moves up if it takes less.
    push_lzf_head(out, max, text.len());
    let packed_at = out.len();
    if !lzf::compress(text, out, max) {
        out.truncate(start);
        return false;
    }
    let end = out.len();
    push_lzf_head(out, end - packed_at, text.len());
    let head_end = start + (out.len() - end);
    out.copy_within(end.., start);
    out.truncate(end);
    out.drain(head_end..packed_at);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string(text: &[u8], compress: bool) -> Vec<u8> {
        let mut out = Vec::new();
        push_string(&mut out, text, compress);
        out
    }

    /// Source: the sheet's section 3, seen from 7.0.15.
    #[test]
    fn lengths_in_their_shortest_form() {
        for (n, bytes) in [
            (0u64, &[0u8][..]),
            (63, &[63]),
            (64, &[0x40, 64]),
            (100, &[0x40, 0x64]),
            (16383, &[0x7f, 0xff]),
            (16384, &[0x80, 0, 0, 0x40, 0]),
            (u64::from(u32::MAX), &[0x80, 255, 255, 255, 255]),
            (1 << 32, &[0x81, 0, 0, 0, 1, 0, 0, 0, 0]),
        ] {
            let mut out = Vec::new();
            push_length(&mut out, n);
            assert_eq!(out, bytes);
            assert_eq!(length_size(n), bytes.len());
        }
    }

    #[test]
    fn integers_take_their_encodings() {
        assert_eq!(string(b"64", true), [0xc0, 64]);
        assert_eq!(string(b"-128", true), [0xc0, 0x80]);
        assert_eq!(string(b"128", true), [0xc1, 0x80, 0]);
        assert_eq!(string(b"-32769", true), [0xc2, 0xff, 0x7f, 0xff, 0xff]);
        assert_eq!(string(b"2147483647", true), [0xc2, 0xff, 0xff, 0xff, 0x7f]);
        assert_eq!(string(b"2147483648", true), b"\x0a2147483648");
        for text in [&b"007"[..], b"+1", b"-0", b"1a", b"-", b""] {
            assert_eq!(string(text, true), [&[text.len() as u8], text].concat());
        }
        let mut out = Vec::new();
        push_int(&mut out, i64::MIN);
        assert_eq!(out, b"\x14-9223372036854775808");
        push_int(&mut out, 5);
        assert_eq!(out[21..], [0xc0, 5]);
    }

    #[test]
    fn compression_only_when_it_saves_four_bytes() {
        assert_eq!(string(&[b'a'; 20], true)[0], 20);
        assert_eq!(string(&[b'a'; 21], true)[0], 0xc3);
        assert_eq!(string(&[b'a'; 21], false)[0], 21);
        assert_eq!(string(b"abcdefghijklmnopqrstuvwxyz", true)[0], 26);
        // A long text whose compressed length has a shorter form than its limit has.
        let packed = string(&[b'a'; 20_000], true);
        assert_eq!(packed[..2], [0xc3, 0x40]);
        assert_eq!(packed[3..8], [0x80, 0, 0, 0x4e, 0x20]);
    }
}
