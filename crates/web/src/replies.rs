//! Reads the replies that describe a server: INFO text and lists of names and values.

use std::collections::BTreeMap;

use resp::Value;
use serde::Serialize;

/// Named text values. A missing one reads as empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Record(pub BTreeMap<String, String>);

impl Record {
    /// From lines of `name:value`.
    pub fn from_info(text: &str) -> Record {
        text.lines().filter_map(|line| line.split_once(':')).collect()
    }

    /// From `name=value,name=value`.
    pub fn from_list(text: &str) -> Record {
        text.split(',').filter_map(|pair| pair.split_once('=')).collect()
    }

    /// From an array in which names and values alternate.
    pub fn from_pairs(reply: &Value) -> Record {
        items(reply).chunks_exact(2).map(|pair| (text(&pair[0]), text(&pair[1]))).collect()
    }

    /// One value.
    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// One value, if it is an integer.
    pub fn int(&self, name: &str) -> Option<i64> {
        self.get(name).parse().ok()
    }

    /// Whether the comma-separated `flags` include this one.
    pub fn has_flag(&self, flag: &str) -> bool {
        self.get("flags").split(',').any(|known| known == flag)
    }

    /// `ip` and `port`, joined.
    pub fn address(&self) -> String {
        format!("{}:{}", self.get("ip"), self.get("port"))
    }
}

impl<T: Into<String>> FromIterator<(T, T)> for Record {
    fn from_iter<I: IntoIterator<Item = (T, T)>>(pairs: I) -> Record {
        Record(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// The elements of an array; none for any other reply.
pub fn items(reply: &Value) -> &[Value] {
    reply.as_array().unwrap_or_default()
}

/// A string, error or integer as text.
pub fn text(reply: &Value) -> String {
    match reply {
        Value::Int(number) => number.to_string(),
        Value::Error(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or_default()).into_owned(),
    }
}
