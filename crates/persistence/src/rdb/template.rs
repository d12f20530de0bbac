//! The hashes of Redis 8.10 that share their field names through a *template*. They become ordinary hashes.
//!
//! | Record | Layout |
//! |---|---|
//! | Opcode 242 | ID, count, names |
//! | Type 30 | A listpack of the ID and the values |
//! | Type 32 | ID, values |
//! | Type 29, as DUMP writes it | Inline names, then as type 30, whose ID means nothing |
//! | Type 31, likewise | Inline names, values |
//!
//! Inline names are 0 and a listpack, or 1, a count and the names.
//!
//! Source: redis/librdb pull request 107, and the payloads in the hash template tests of Redis 8.10. No real server has been tested.

use std::collections::BTreeMap;
use std::io::Read;

use structures::{Elem, Hash, Limits, Listpack, Value};

use super::codes::*;
use super::decode::corrupt;
use super::error::{RdbError, RdbErrorKind};
use super::source::Source;

type Strings = Vec<Vec<u8>>;

/// The field names of a file's templates, by ID.
#[derive(Default)]
pub(crate) struct Templates(BTreeMap<u64, Strings>);

fn strings<R: Read>(src: &mut Source<R>, count: u64) -> Result<Strings, RdbError> {
    // The count may be a lie, so it reserves nothing.
    let mut all = Vec::new();
    for _ in 0..count {
        let mut text = Vec::new();
        src.string_into(&mut text)?;
        all.push(text);
    }
    Ok(all)
}

fn listpack<R: Read>(src: &mut Source<R>) -> Result<Listpack, RdbError> {
    let (at, mut bytes) = (src.offset(), Vec::new());
    src.string_into(&mut bytes)?;
    Listpack::from_bytes(bytes).map_err(|error| corrupt(at, error))
}

fn inline_names<R: Read>(src: &mut Source<R>) -> Result<Strings, RdbError> {
    let at = src.offset();
    match src.length()? {
        0 => Ok(listpack(src)?.iter().map(Elem::to_vec).collect()),
        1 => src.length().and_then(|count| strings(src, count)),
        other => Err(RdbError::malformed(at, "a form of field names, 0 or 1", other.to_string())),
    }
}

/// The ID and the values in a listpack.
fn packed_values<R: Read>(src: &mut Source<R>) -> Result<(u64, Strings), RdbError> {
    let (at, pack) = (src.offset(), listpack(src)?);
    let id = pack.get(0).and_then(|id| id.with(stdx::parse_u64));
    let id = id.ok_or_else(|| RdbError::malformed(at, "a template ID", "none"))?;
    Ok((id, pack.iter().skip(1).map(Elem::to_vec).collect()))
}

impl Templates {
    /// Reads what follows [`OP_HASH_TEMPLATE`].
    pub(crate) fn read<R: Read>(&mut self, src: &mut Source<R>) -> Result<(), RdbError> {
        let (at, id, count) = (src.offset(), src.length()?, src.length()?);
        match self.0.insert(id, strings(src, count)?) {
            None => Ok(()),
            Some(_) => Err(RdbError::malformed(at, "a new template ID", id.to_string())),
        }
    }

    /// Reads a value of one of the four types.
    pub(crate) fn hash<R: Read>(
        &self,
        src: &mut Source<R>,
        code: u8,
        limits: &Limits,
    ) -> Result<Value, RdbError> {
        let at = src.offset();
        let known = |id: u64| {
            let unknown =
                || RdbError::malformed(at, "the ID of an earlier template", id.to_string());
            self.0.get(&id).ok_or_else(unknown)
        };
        let is_inline = matches!(code, TYPE_TEMPLATE_LISTPACK | TYPE_TEMPLATE_ARRAY);
        let inline = if is_inline { inline_names(src)? } else { Vec::new() };
        let (names, values) = match code {
            TYPE_TEMPLATE_LISTPACK => (&inline, packed_values(src)?.1),
            TYPE_TEMPLATE_ARRAY => (&inline, strings(src, inline.len() as u64)?),
            TYPE_TEMPLATE_LISTPACK_REF => {
                let (id, values) = packed_values(src)?;
                (known(id)?, values)
            }
            _ => {
                let names = known(src.length()?)?;
                (names, strings(src, names.len() as u64)?)
            }
        };
        if names.is_empty() || names.len() != values.len() {
            let found = format!("{} fields and {} values", names.len(), values.len());
            return Err(RdbError::malformed(at, "fields with one value each", found));
        }
        let mut hash = Hash::new();
        if !names.iter().zip(values).all(|(name, value)| hash.set(name, &value, limits)) {
            return Err(RdbError::new(at, RdbErrorKind::DuplicateElement { code }));
        }
        Ok(Value::Hash(Box::new(hash)))
    }
}
