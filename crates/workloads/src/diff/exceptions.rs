//! Differences from redis-server that are on purpose: rows of `tests/exceptions.tsv`, each with its source.

use anyhow::{Result, bail};

use crate::wire::{Value, render};

/// One row: for a command, what the first and the second server may answer.
pub struct Exception {
    command: String,
    rule: Rule,
    /// The file and line.
    place: String,
    used: u64,
}

enum Rule {
    /// Both replies, as the report prints them, match these patterns (`*` stands for anything).
    Patterns(String, String),
    /// The replies are equal once every number with a fraction is read as a double.
    Doubles,
    /// The same replies, but messages before one of them here follow it there.
    MessagesFollow,
    /// One side refuses a cursor that is empty or starts with a minus sign, or the other one that starts with a blank.
    OddCursor,
    /// The same replies but for the values of these fields of maps. It never applies to a command on this key.
    ApartFrom(Vec<Value>, Vec<u8>),
}

/// All rows, with counts of their use.
#[derive(Default)]
pub struct Exceptions {
    rows: Vec<Exception>,
}

impl Exceptions {
    /// Reads a table; an error names its line.
    pub fn add(&mut self, file: &str, text: &str) -> Result<()> {
        for (at, line) in text.lines().enumerate() {
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            let columns: Vec<&str> = line.split('\t').collect();
            let [command, rule, a, b, source] = columns[..] else {
                bail!("{file}, line {}: {} columns instead of 5", at + 1, columns.len());
            };
            if source.trim().is_empty() {
                bail!("{file}, line {}: no source", at + 1);
            }
            let rule = match rule {
                "patterns" => Rule::Patterns(a.to_owned(), b.to_owned()),
                "odd-cursor" => Rule::OddCursor,
                "doubles" => Rule::Doubles,
                "messages-follow" => Rule::MessagesFollow,
                "apart-from" => Rule::ApartFrom(
                    a.split(' ').map(|name| Value::Bulk(name.into())).collect(),
                    b.into(),
                ),
                other => bail!("{file}, line {}: unknown rule {other:?}", at + 1),
            };
            let place = format!("{file} line {}", at + 1);
            self.rows.push(Exception { command: command.to_lowercase(), rule, place, used: 0 });
        }
        Ok(())
    }

    /// True when a row allows this difference; counts its use. `command` holds the words of the command.
    pub fn allow(&mut self, command: &[Vec<u8>], a: &Value, b: &Value) -> bool {
        let words: Vec<String> = command
            .iter()
            .take(2)
            .map(|word| String::from_utf8_lossy(word).to_lowercase())
            .collect();
        let (first, both) = (words.first().cloned().unwrap_or_default(), words.join(" "));
        let (shown_a, shown_b) = (render(a, 4000), render(b, 4000));
        for row in &mut self.rows {
            if row.command != "*" && row.command != first && row.command != both {
                continue;
            }
            let fits = match &row.rule {
                Rule::Patterns(left, right) => {
                    matches(left.as_bytes(), shown_a.as_bytes())
                        && matches(right.as_bytes(), shown_b.as_bytes())
                }
                Rule::OddCursor => {
                    odd_cursor(command.get(if first == "scan" { 1 } else { 2 }), a, b)
                }
                Rule::Doubles => same_doubles(a, b),
                Rule::MessagesFollow => messages_follow(a, b),
                Rule::ApartFrom(names, key) => {
                    (key.is_empty() || !command.contains(key))
                        && without(names, a) == without(names, b)
                }
            };
            if fits {
                row.used += 1;
                return true;
            }
        }
        false
    }

    /// How often each row was used, for the report.
    pub fn summary(&self) -> Vec<String> {
        self.rows
            .iter()
            .filter(|row| row.used > 0)
            .map(|row| format!("{} ({}): {} times", row.place, row.command, row.used))
            .collect()
    }
}

fn odd_cursor(cursor: Option<&Vec<u8>>, a: &Value, b: &Value) -> bool {
    let refusal = Value::Error(b"ERR invalid cursor".into());
    cursor.is_some_and(|cursor| match cursor.first() {
        None | Some(b'-' | 0) => *b == refusal,
        Some(byte) => byte.is_ascii_whitespace() && *a == refusal,
    })
}

/// A reply without these fields, at any depth.
fn without(names: &[Value], value: &Value) -> Value {
    match value {
        Value::Array(items) => {
            Value::Array(items.iter().map(|item| without(names, item)).collect())
        }
        Value::Map(pairs) => {
            let kept = pairs.iter().filter(|(name, _)| !names.contains(name));
            Value::Map(kept.map(|(name, item)| (name.clone(), without(names, item))).collect())
        }
        other => other.clone(),
    }
}

/// Equal up to the way in which numbers are written.
fn same_doubles(a: &Value, b: &Value) -> bool {
    if a == b {
        return true;
    }
    match (a, b) {
        (Value::Array(a), Value::Array(b)) | (Value::Set(a), Value::Set(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same_doubles(a, b))
        }
        (Value::Map(a), Value::Map(b)) => {
            a.len() == b.len()
                && a.iter()
                    .zip(b)
                    .all(|(a, b)| same_doubles(&a.0, &b.0) && same_doubles(&a.1, &b.1))
        }
        (Value::Double(a), Value::Double(b)) | (Value::Bulk(a), Value::Bulk(b)) => {
            let number = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<f64>().ok();
            match (number(a), number(b)) {
                (Some(a), Some(b)) => a.to_bits() == b.to_bits(),
                _ => false,
            }
        }
        _ => false,
    }
}

/// Equal once the messages that stand right before a reply in `a` are put behind it.
fn messages_follow(a: &Value, b: &Value) -> bool {
    let (Value::Array(a), Value::Array(b)) = (a, b) else { return false };
    let is_message = |value: &&Value| {
        matches!(value, Value::Push(items)
            if items.first().and_then(Value::bytes).is_some_and(|kind| kind.ends_with(b"message")))
    };
    let (mut rest, mut other) = (a.as_slice(), b.as_slice());
    while let (Some(first), Some(there)) = (rest.first(), other.first()) {
        let early = if first == there { 0 } else { rest.iter().take_while(is_message).count() };
        let count = early + 1;
        if rest.len() < count || other.len() < count {
            return false;
        }
        let ((moved, left), (placed, others)) = (rest.split_at(count), other.split_at(count));
        if moved[early] != placed[0] || moved[..early] != placed[1..] {
            return false;
        }
        (rest, other) = (left, others);
    }
    rest.is_empty() && other.is_empty()
}

/// Glob match with `*` only.
fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let mut parts = pattern.split(|byte| *byte == b'*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    let parts: Vec<&[u8]> = parts.collect();
    let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
    for part in middle {
        if part.is_empty() {
            continue;
        }
        match rest.windows(part.len()).position(|window| window == *part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::{Exceptions, matches, messages_follow};
    use crate::wire::Value;

    #[test]
    fn patterns() {
        assert!(matches(b"a*c", b"abbc") && matches(b"*", b"") && matches(b"a*b*c", b"axbxc"));
        assert!(!matches(b"a*c", b"ab") && !matches(b"", b"a") && !matches(b"a*b*c", b"acb"));
    }

    #[test]
    fn a_row_allows_its_command_only() {
        let text = "object encoding\tpatterns\t\"hashtable\"\t\"listpack\"\tRedis 7.2 notes\n\
                    zscore\tdoubles\t\t\tRedis 7.2 notes\n";
        let mut rows = Exceptions::default();
        rows.add("table", text).unwrap();
        let words =
            |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
        let bulk = |text: &str| Value::Bulk(text.as_bytes().to_vec());
        assert!(rows.allow(&words("OBJECT encoding k"), &bulk("hashtable"), &bulk("listpack")));
        assert!(!rows.allow(&words("OBJECT encoding k"), &bulk("listpack"), &bulk("hashtable")));
        assert!(!rows.allow(&words("get encoding"), &bulk("hashtable"), &bulk("listpack")));
        assert!(rows.allow(&words("ZSCORE z a"), &bulk("0.10000000000000001"), &bulk("0.1")));
        assert!(!rows.allow(&words("ZSCORE z a"), &bulk("0.1"), &bulk("0.2")));
        assert_eq!(rows.summary().len(), 2);
    }

    #[test]
    fn cursors_and_lags_are_exempt_only_where_their_cause_is() {
        let mut rows = Exceptions::default();
        rows.add("table", "scan\todd-cursor\t\t\twhy\nxinfo\tapart-from\tlag\twhole\twhy\n")
            .unwrap();
        let mut allows = |line: &str, a, b| {
            rows.allow(&line.split(',').map(Vec::from).collect::<Vec<_>>(), a, b)
        };
        let (page, refusal) =
            (Value::Array(Vec::new()), Value::Error(b"ERR invalid cursor".into()));
        assert!(allows("SCAN,-1", &page, &refusal) && allows("SCAN, 1", &refusal, &page));
        assert!(!allows("SCAN,0", &page, &refusal) && !allows("SCAN,x", &refusal, &page));
        let [a, b] =
            [1, 2].map(|lag| Value::Map(vec![(Value::Bulk(b"lag".into()), Value::Int(lag))]));
        assert!(allows("XINFO,GROUPS,x", &a, &b) && !allows("XINFO,GROUPS,whole", &a, &b));
    }

    #[test]
    fn messages_before_a_reply_may_follow_it() {
        let message = |text: &str| {
            Value::Push(["smessage", text].map(|word| Value::Bulk(word.into())).to_vec())
        };
        let list = |values: &[Value]| Value::Array(values.to_vec());
        let (one, two, m, n) = (Value::Int(1), Value::Int(2), message("m"), message("n"));
        let old = list(&[one.clone(), m.clone(), n.clone(), two.clone(), m.clone()]);
        let new = list(&[one.clone(), two.clone(), m.clone(), n.clone(), m.clone()]);
        assert!(messages_follow(&old, &new) && messages_follow(&new, &new));
        assert!(!messages_follow(&new, &old), "the other way round is a fault");
        let swapped = list(&[one.clone(), two.clone(), n, m.clone(), m.clone()]);
        assert!(!messages_follow(&old, &swapped));
        assert!(!messages_follow(&old, &list(&[one, two, m])));
    }
}
