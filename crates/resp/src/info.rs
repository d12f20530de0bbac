//! Typed status fields, and their text form in an INFO reply.
//!
//! Invariant: each field is one line, and each field of a record is one pair, whatever their names and values hold.

use std::borrow::Cow;
use std::fmt::{self, Display};
use stdx::within_line;

/// A name as INFO shows it. Readers split a line at its first `:`, and take `#` for a section's title.
pub fn shown_name(name: &str) -> Cow<'_, str> {
    within_line(name, &[':', '#', ' ', '\t'])
}

/// The name of a field.
pub type Name = Cow<'static, str>;

/// The value of a field.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A counter, size or time.
    Integer(i128),
    /// Shown as `1` or `0`.
    Flag(bool),
    /// Shown as `ok` or `err`.
    Outcome(bool),
    /// A number and the decimals to show.
    Float(f64, usize),
    /// Shown with two decimals and `%`.
    Percent(f64),
    /// Free text.
    Text(String),
    /// Shown as `name=value,name=value`.
    Record(Fields),
}

macro_rules! value_from {
    ($variant:ident, $convert:expr, $($from:ty),+) => {$(
        impl From<$from> for Value {
            fn from(value: $from) -> Value {
                Value::$variant($convert(value))
            }
        }
    )+};
}
value_from!(Integer, |n| n as i128, u16, u32, u64, usize, i32, i64);
value_from!(Text, String::from, &str, &String, String);
value_from!(Flag, bool::from, bool);
value_from!(Record, Fields::from, Fields);

impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Integer(n) => f.write_str(itoa::Buffer::new().format(*n)),
            Value::Flag(set) => f.write_str(if *set { "1" } else { "0" }),
            Value::Outcome(ok) => f.write_str(if *ok { "ok" } else { "err" }),
            Value::Float(n, decimals) => write!(f, "{n:.decimals$}"),
            Value::Percent(n) => write!(f, "{n:.2}%"),
            Value::Text(text) => f.write_str(&within_line(text, &[])),
            Value::Record(fields) => {
                fields.0.iter().enumerate().try_for_each(|(at, (name, value))| {
                    let (name, value) = (within_line(name, &[',', '=']), value.to_string());
                    let value = within_line(&value, &[',']);
                    write!(f, "{}{name}={value}", if at == 0 { "" } else { "," })
                })
            }
        }
    }
}

/// Fields in order. They display as the lines of an INFO section.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Fields(pub Vec<(Name, Value)>);

impl Fields {
    /// Appends a field.
    pub fn add(&mut self, name: impl Into<Name>, value: impl Into<Value>) {
        self.0.push((name.into(), value.into()));
    }

    /// The same, for building a record.
    #[must_use]
    pub fn with(mut self, name: impl Into<Name>, value: impl Into<Value>) -> Fields {
        self.add(name, value);
        self
    }

    /// Appends integer fields.
    pub fn integers(&mut self, fields: &[(&'static str, u64)]) {
        fields.iter().for_each(|&(name, value)| self.add(name, value));
    }

    /// Appends fields that are always zero.
    pub fn zeroes(&mut self, names: &[&'static str]) {
        names.iter().for_each(|&name| self.add(name, 0));
    }

    /// The field with this name.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value)
    }
}

impl Display for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, value)| {
            f.write_str(&shown_name(name))?;
            f.write_str(":")?;
            value.fmt(f)?;
            f.write_str("\r\n")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Fields;

    #[test]
    fn no_character_adds_a_line_a_field_or_a_pair() {
        let text = "a\r\n# b:c,d=e\u{85}\u{2028}\x1c\tf";
        let fields =
            Fields::default().with(text, text).with("r", Fields::default().with(text, text));
        assert_eq!(
            fields.to_string(),
            "a____b_c,d=e____f:a__# b:c,d=e___\tf\r\nr:a__# b:c_d_e___\tf=a__# b:c_d=e___\tf\r\n"
        );
    }
}
