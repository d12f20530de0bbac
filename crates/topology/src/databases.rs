//! Finds the databases that have keys by asking each. INFO is only a hint, because hosted services shorten it.

use std::collections::BTreeMap;

use resp::Value;

use crate::{Info, printable, text};

/// Some proxies accept any SELECT.
const DATABASES_MAX: usize = 16_384;
/// A server is taken to have this many if it refuses SELECT for another reason than the number.
const DATABASES_USUAL: usize = 16;

/// The number of keys that INFO shows in each database.
pub fn listed(info: &Info) -> BTreeMap<usize, u64> {
    let size = |line: &str| crate::Record::from_list(line).number("keys").unwrap_or(0);
    let lines = info.0.0.iter();
    lines
        .filter_map(|(name, line)| Some((name.strip_prefix("db")?.parse().ok()?, size(line))))
        .collect()
}

/// The databases that may have keys, or why that cannot be told. `call` runs a command on a connection that is in database 0,
/// and is there again afterwards.
pub fn in_use<E>(
    mut call: impl FnMut(&[&[u8]]) -> Result<Value, E>,
) -> Result<Result<Vec<usize>, String>, E> {
    let info = text(&call(&[b"INFO", b"keyspace"])?);
    let (mut found, mut selected) = (listed(&Info::parse(&info)), 0);
    let is_listing = info.contains("# Keyspace");
    let mut refusal = None;
    for db in 0..DATABASES_MAX {
        if db > 0
            && let reply @ Value::Error(_) = call(&[b"SELECT", db.to_string().as_bytes()])?
        {
            if !reply.is_error("NOPERM") || db >= DATABASES_USUAL {
                break;
            }
            refusal.get_or_insert(format!("SELECT {db} is refused: {}", printable(&text(&reply))));
            continue;
        }
        selected = db;
        // Without DBSIZE, a page of SCAN tells. A server that refuses both has only INFO to offer.
        let has_keys = match call(&[b"DBSIZE"])? {
            Value::Int(size) => size > 0,
            _ => match crate::items(&call(&[b"SCAN", b"0"])?) {
                [cursor, keys] => cursor.as_bytes() != Some(b"0") || !crate::items(keys).is_empty(),
                _ => !is_listing,
            },
        };
        found.extend(has_keys.then_some((db, 0)));
    }
    if selected != 0 {
        call(&[b"SELECT", b"0"])?;
    }
    Ok(match refusal.filter(|_| !is_listing) {
        Some(why) => Err(format!("INFO does not list the databases, and {why}")),
        None => Ok(found.into_keys().collect()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks a server with four databases, of which the third has keys.
    fn ask(info: &str, forbidden: &str) -> Result<Vec<usize>, String> {
        let mut db = 0;
        let found = in_use(|words| {
            let error = |text: &str| Value::Error(text.into());
            Ok::<_, ()>(match words {
                [name, ..] if *name == forbidden.as_bytes() => error("NOPERM no"),
                [b"INFO", _] => Value::Bulk(info.into()),
                [b"SELECT", [digit @ b'0'..=b'3']] => {
                    db = digit - b'0';
                    Value::Simple("OK".into())
                }
                [b"DBSIZE"] => Value::Int((db == 2).into()),
                [b"SCAN", _] => {
                    let cursor = if db == 2 { "5" } else { "0" };
                    Value::Array(vec![Value::Bulk(cursor.into()), Value::Array(Vec::new())])
                }
                _ => error("ERR DB index is out of range"),
            })
        });
        assert_eq!(db, 0);
        found.unwrap()
    }

    #[test]
    fn info_adds_databases_and_hides_none() {
        assert_eq!(ask("", ""), Ok(vec![2]));
        assert_eq!(ask("# Keyspace\r\n", "DBSIZE"), Ok(vec![2]));
        assert_eq!(ask("# Keyspace\r\ndb1:keys=1,expires=0\r\n", ""), Ok(vec![1, 2]));
        assert_eq!(ask("# Keyspace\r\ndb2:keys=1,expires=0\r\n", "SELECT"), Ok(vec![2]));
        assert!(ask("", "SELECT").unwrap_err().contains("SELECT 1 is refused"));
    }
}
