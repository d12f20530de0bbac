//! JSON documents and Bloom filters, in the records of the modules that hold them in Redis.
//!
//! A record is the module type's ID, tagged items, and a zero. The ID is a name of nine characters and ten bits of version.

use std::io::Read;

use json::{Budget, Document};
use structures::Value;
use structures::bloom::{Bloom, LAYERS_MAX, Layer, Shape};

use super::encode::{Sink, push_length, put_pieces, put_str};
use super::error::{RdbError, RdbErrorKind};
use super::source::Source;

pub(super) const ITEM_END: u64 = 0;
pub(super) const ITEM_SIGNED: u64 = 1;
pub(super) const ITEM_UNSIGNED: u64 = 2;
pub(super) const ITEM_FLOAT: u64 = 3;
pub(super) const ITEM_DOUBLE: u64 = 4;
pub(super) const ITEM_STRING: u64 = 5;

const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const VERSION_BITS: u32 = 10;

/// A document as JSON text, which Redis 8 and Valkey read.
const JSON_TEXT: u64 = id(structures::JSON_TYPE, 3);
/// A document as CBOR, which Redis writes from 8.8 on.
const JSON_CBOR: u64 = id(structures::JSON_TYPE, 4);
const BLOOM: u64 = id(structures::BLOOM_TYPE, 4);

const fn id(name: &str, version: u64) -> u64 {
    let (mut id, mut at) = (0, 0);
    while at < name.len() {
        let mut digit = 0;
        while DIGITS[digit] != name.as_bytes()[at] {
            digit += 1;
        }
        (id, at) = (id << 6 | digit as u64, at + 1);
    }
    id << VERSION_BITS | version
}

/// The name in a module type's ID.
pub(super) fn module_type_name(id: u64) -> String {
    (0..9).map(|at| char::from(DIGITS[(id >> (58 - 6 * at)) as usize & 63])).collect()
}

pub(super) fn put_json<S: Sink>(
    out: &mut S,
    document: &Document,
    compress: bool,
) -> Result<(), S::Error> {
    /// A smaller document is printed once, as a whole.
    const WHOLE_MAX: usize = 64 << 10;
    push_length(out.bytes(), JSON_TEXT);
    push_length(out.bytes(), ITEM_STRING);
    if document.root().size().data <= WHOLE_MAX {
        out.string(&document.view().to_text(), compress);
    } else {
        put_pieces(out, &|each| document.view().each_piece(each), compress)?;
    }
    push_length(out.bytes(), ITEM_END);
    out.relieve()
}

fn push_unsigned(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().flat_map(|number| [ITEM_UNSIGNED, *number]).for_each(|it| push_length(out, it));
}

fn push_double(out: &mut Vec<u8>, value: f64) {
    push_length(out, ITEM_DOUBLE);
    out.extend_from_slice(&value.to_le_bytes());
}

pub(super) fn put_bloom<S: Sink>(
    out: &mut S,
    filter: &Bloom,
    compress: bool,
) -> Result<(), S::Error> {
    push_length(out.bytes(), BLOOM);
    let head =
        [filter.items(), filter.layers().len() as u64, filter.options(), filter.growth().into()];
    push_unsigned(out.bytes(), &head);
    for Layer { shape, items, bitmap } in filter.layers() {
        let bytes = out.bytes();
        push_unsigned(bytes, &[shape.capacity]);
        push_double(bytes, shape.error);
        push_unsigned(bytes, &[shape.probes.into()]);
        push_double(bytes, shape.bits_per_item);
        // The zero says that the bits are not rounded to a power of two.
        push_unsigned(bytes, &[shape.bits, 0]);
        push_length(bytes, ITEM_STRING);
        put_str(out, bitmap.as_str(), compress)?;
        push_unsigned(out.bytes(), &[*items]);
    }
    push_length(out.bytes(), ITEM_END);
    out.relieve()
}

/// Reads a module's record, or refuses it by name.
pub(super) fn read<R: Read>(src: &mut Source<R>) -> Result<Value, RdbError> {
    let (at, id) = (src.offset(), src.length()?);
    let mut items = Items(src);
    let value = match id {
        JSON_TEXT | JSON_CBOR => Value::Json(items.document(id == JSON_CBOR)?),
        BLOOM => Value::Bloom(items.filter()?),
        _ => {
            let (name, version) = (module_type_name(id), (id % (1 << VERSION_BITS)) as u16);
            return Err(RdbError::new(at, RdbErrorKind::ModuleType { name, version }));
        }
    };
    items.tag(ITEM_END).map(|()| value)
}

struct Items<'a, R>(&'a mut Source<R>);

impl<R: Read> Items<'_, R> {
    fn tag(&mut self, expected: u64) -> Result<(), RdbError> {
        match (self.0.offset(), self.0.length()?) {
            (_, tag) if tag == expected => Ok(()),
            (at, tag) => {
                Err(RdbError::malformed(at, "another module item", format!("one of kind {tag}")))
            }
        }
    }

    fn unsigned(&mut self) -> Result<u64, RdbError> {
        self.tag(ITEM_UNSIGNED).and_then(|()| self.0.length())
    }

    fn double(&mut self) -> Result<f64, RdbError> {
        self.tag(ITEM_DOUBLE).and_then(|()| self.0.array()).map(f64::from_le_bytes)
    }

    fn string(&mut self) -> Result<Vec<u8>, RdbError> {
        let mut bytes = Vec::new();
        self.tag(ITEM_STRING).and_then(|()| self.0.string_into(&mut bytes)).map(|()| bytes)
    }

    fn document(&mut self, is_cbor: bool) -> Result<Document, RdbError> {
        let (at, bytes) = (self.0.offset(), self.string()?);
        let mut memory = |bytes| self.0.quota.take(bytes).is_ok();
        let budget = &mut Budget::for_stored(&mut memory);
        let value = match is_cbor {
            true => json::Value::from_cbor(&bytes, budget),
            false => json::Value::parse(&bytes, None, budget),
        };
        self.0.is_over_quota = matches!(value, Err(json::Error::NoMemory));
        value
            .map(Document::from)
            .map_err(|error| RdbError::malformed(at, "a JSON document", error.to_string()))
    }

    fn filter(&mut self) -> Result<Bloom, RdbError> {
        let at = self.0.offset();
        let malformed = |expected| RdbError::malformed(at, expected, "another one");
        let (items, count, options, growth) =
            (self.unsigned()?, self.unsigned()?, self.unsigned()?, self.unsigned()?);
        Bloom::scales_with(options).map_err(malformed)?;
        let layers = (0..count.min(LAYERS_MAX as u64 + 1))
            .map(|_| self.layer())
            .collect::<Result<_, _>>()?;
        Bloom::from_stored(items, options, growth, layers).map_err(malformed)
    }

    fn layer(&mut self) -> Result<Layer, RdbError> {
        let (capacity, error, probes) = (self.unsigned()?, self.double()?, self.unsigned()?);
        let (bits_per_item, bits) = (self.double()?, self.unsigned()?);
        if self.unsigned()? != 0 {
            return Err(RdbError::malformed(
                self.0.offset(),
                "a Bloom filter with unrounded sizes",
                "another one",
            ));
        }
        let shape =
            Shape { capacity, error, probes: probes.try_into().unwrap_or(0), bits_per_item, bits };
        Ok(Layer { shape, bitmap: self.string()?.into(), items: self.unsigned()? })
    }
}
