//! Reads JSON text. `serde_json` knows the syntax, and the [`Builder`] stores the values.

use crate::build::{Builder, Built};
use crate::{Budget, Error, Number, Value, Width, packed};
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

impl Value {
    /// Reads JSON text. With a `width`, the numbers that begin an array become floats of that precision.
    pub fn parse(
        text: &[u8],
        width: Option<Width>,
        budget: &mut Budget<'_>,
    ) -> Result<Value, Error> {
        let text = std::str::from_utf8(text).map_err(|_| Error::Encoding)?;
        // The parser copies a string that has escapes.
        budget.allocate(text.len())?;
        let mut reader = Reader { builder: Builder::new(text.len(), budget), width, refusal: None };
        let mut input = serde_json::Deserializer::from_str(text);
        let built = Seed { reader: &mut reader, width: &mut None }.deserialize(&mut input);
        match built.and_then(|built| input.end().map(|()| built)) {
            Ok(built) => reader.builder.take(built),
            Err(error) => Err(reader.refusal.unwrap_or(Error::Syntax(error.to_string().into()))),
        }
    }
}

struct Reader<'a, 'b> {
    builder: Builder<'a, 'b>,
    width: Option<Width>,
    /// The builder's error, which the parser can only pass on as text.
    refusal: Option<Error>,
}

impl Reader<'_, '_> {
    fn check<T, E: de::Error>(
        &mut self,
        step: impl FnOnce(&mut Builder<'_, '_>) -> Result<T, Error>,
    ) -> Result<T, E> {
        step(&mut self.builder).map_err(|error| E::custom(self.refusal.insert(error)))
    }
}

/// Reads one value.
struct Seed<'r, 'a, 'b> {
    reader: &'r mut Reader<'a, 'b>,
    /// What a number is narrowed to. Any other value ends that for the rest of its array.
    width: &'r mut Option<Width>,
}

impl Seed<'_, '_, '_> {
    fn number<E: de::Error>(self, mut number: Number) -> Result<Built, E> {
        if let Some(width) = *self.width {
            let out_of_range = || E::custom(format!("value out of range for {width:?}"));
            number = Number::Float(width.narrow(number.as_f64()).ok_or_else(out_of_range)?);
        }
        Ok(self.reader.builder.number(number))
    }

    fn constant<E>(self, tag: u8) -> Result<Built, E> {
        *self.width = None;
        Ok(self.reader.builder.scalar(&[tag]))
    }
}

impl<'de> DeserializeSeed<'de> for Seed<'_, '_, '_> {
    type Value = Built;

    fn deserialize<D: de::Deserializer<'de>>(self, input: D) -> Result<Built, D::Error> {
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_, '_, '_> {
    type Value = Built;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Built, E> {
        self.constant(packed::NULL)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Built, E> {
        self.constant(if flag { packed::TRUE } else { packed::FALSE })
    }

    fn visit_i64<E: de::Error>(self, int: i64) -> Result<Built, E> {
        self.number(Number::Int(int))
    }

    fn visit_u64<E: de::Error>(self, int: u64) -> Result<Built, E> {
        self.number(int.into())
    }

    fn visit_f64<E: de::Error>(self, float: f64) -> Result<Built, E> {
        self.number(Number::Float(float))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Built, E> {
        *self.width = None;
        self.reader.check(|builder| builder.text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Built, A::Error> {
        let Seed { reader, width } = self;
        *width = None;
        let mut width = reader.width;
        let mut open = reader.check(|builder| builder.open(packed::ARRAY))?;
        while let Some(value) = elements.next_element_seed(Seed { reader, width: &mut width })? {
            reader.check(|builder| builder.add_element(&mut open, value))?;
        }
        Ok(reader.builder.close(open))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Built, A::Error> {
        let Seed { reader, width } = self;
        *width = None;
        let mut open = reader.check(|builder| builder.open(packed::OBJECT))?;
        while let Some(name) = members.next_key_seed(Seed { reader, width })? {
            let value = members.next_value_seed(Seed { reader, width })?;
            reader.check(|builder| builder.add_member(&mut open, name, value))?;
        }
        Ok(reader.builder.close(open))
    }
}
