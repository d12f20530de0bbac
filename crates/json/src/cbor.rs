//! Reads the CBOR in which Redis 8.8 saves a document. An array of like numbers is a tagged byte string, as in RFC 8746.

use crate::build::{Builder, Built};
use crate::{Budget, Error, Number, Value, Width, packed};
use ciborium_ll::{Decoder, Header, simple};
use half::{bf16, f16};

impl Value {
    /// Reads one CBOR item that fills `bytes`.
    pub fn from_cbor(bytes: &[u8], budget: &mut Budget<'_>) -> Result<Value, Error> {
        let mut reader = Reader { rest: bytes, builder: Builder::new(bytes.len(), budget) };
        let built = reader.value()?;
        if reader.rest.is_empty() {
            reader.builder.take(built)
        } else {
            Err(malformed("bytes after the value"))
        }
    }
}

fn malformed(found: &str) -> Error {
    Error::Syntax(format!("CBOR with {found}").into())
}

fn float(value: f64, width: Width) -> Result<Number, Error> {
    width.narrow(value).map(Number::Float).ok_or_else(|| malformed("a float that is not finite"))
}

#[derive(Clone, Copy)]
enum Element {
    Unsigned,
    Signed,
    Float(Width),
}

/// The kind and size of a typed array's elements.
fn elements(tag: u64) -> Option<(Element, usize)> {
    Some(match tag {
        64 => (Element::Unsigned, 1),
        69..=71 => (Element::Unsigned, 1 << (tag - 68)),
        72 => (Element::Signed, 1),
        77..=79 => (Element::Signed, 1 << (tag - 76)),
        84 => (Element::Float(Width::F16), 2),
        85 => (Element::Float(Width::F32), 4),
        86 => (Element::Float(Width::F64), 8),
        65536 => (Element::Float(Width::Bf16), 2),
        _ => return None,
    })
}

impl Element {
    fn read(self, bytes: &[u8]) -> Result<Number, Error> {
        let bits = bytes.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
        let unused = 64 - 8 * bytes.len();
        match self {
            Element::Unsigned => Ok(bits.into()),
            Element::Signed => Ok(Number::Int((bits << unused).cast_signed() >> unused)),
            Element::Float(width) => {
                let value = match width {
                    Width::F16 => f16::from_bits(bits as u16).to_f64_const(),
                    Width::Bf16 => bf16::from_bits(bits as u16).to_f64_const(),
                    Width::F32 => f32::from_bits(bits as u32).into(),
                    Width::F64 => f64::from_bits(bits),
                };
                float(value, width)
            }
        }
    }
}

struct Reader<'i, 'a, 'b> {
    rest: &'i [u8],
    builder: Builder<'a, 'b>,
}

impl<'i> Reader<'i, '_, '_> {
    fn header(&mut self) -> Result<Header, Error> {
        Decoder::from(&mut self.rest).pull().map_err(|_| malformed("a missing or invalid item"))
    }

    fn bytes(&mut self, len: usize) -> Result<&'i [u8], Error> {
        self.rest.split_off(..len).ok_or_else(|| malformed("a string beyond its end"))
    }

    fn text(&mut self, len: usize) -> Result<Built, Error> {
        let text = std::str::from_utf8(self.bytes(len)?).map_err(|_| Error::Encoding)?;
        self.builder.text(text)
    }

    fn value(&mut self) -> Result<Built, Error> {
        let number = match self.header()? {
            Header::Positive(int) => int.into(),
            Header::Negative(inverse) => Number::Int(
                !i64::try_from(inverse).map_err(|_| malformed("an integer out of range"))?,
            ),
            Header::Float(value) => float(value, Width::F64)?,
            Header::Simple(simple::NULL) => return Ok(self.builder.scalar(&[packed::NULL])),
            Header::Simple(simple::FALSE) => return Ok(self.builder.scalar(&[packed::FALSE])),
            Header::Simple(simple::TRUE) => return Ok(self.builder.scalar(&[packed::TRUE])),
            Header::Text(Some(len)) => return self.text(len),
            Header::Array(Some(len)) => return self.array(len),
            Header::Map(Some(len)) => return self.object(len),
            Header::Tag(tag) => return self.typed_array(tag),
            _ => return Err(malformed("an item that JSON lacks")),
        };
        Ok(self.builder.number(number))
    }

    fn array(&mut self, len: usize) -> Result<Built, Error> {
        let mut open = self.builder.open(packed::ARRAY)?;
        for _ in 0..len {
            let value = self.value()?;
            self.builder.add_element(&mut open, value)?;
        }
        Ok(self.builder.close(open))
    }

    fn object(&mut self, len: usize) -> Result<Built, Error> {
        let mut open = self.builder.open(packed::OBJECT)?;
        for _ in 0..len {
            let Header::Text(Some(len)) = self.header()? else {
                return Err(malformed("a name that is no string"));
            };
            let (name, value) = (self.text(len)?, self.value()?);
            self.builder.add_member(&mut open, name, value)?;
        }
        Ok(self.builder.close(open))
    }

    fn typed_array(&mut self, tag: u64) -> Result<Built, Error> {
        let (element, size) =
            elements(tag).ok_or_else(|| malformed(&format!("the unknown tag {tag}")))?;
        let bytes = match self.header()? {
            Header::Bytes(Some(len)) if len % size == 0 => self.bytes(len)?,
            _ => return Err(malformed("an invalid typed array")),
        };
        let mut open = self.builder.open(packed::ARRAY)?;
        for bytes in bytes.chunks_exact(size) {
            let value = self.builder.number(element.read(bytes)?);
            self.builder.add_element(&mut open, value)?;
        }
        Ok(self.builder.close(open))
    }
}
