//! The nodes' users and directives, read with the viewer's rights. Passwords and their hashes never reach the page.

use std::collections::BTreeMap;

use resp::Value;
use serde::Serialize;
use topology::{Failure, Kind, items};

use super::overview::Directory;
use super::report::quote;
use super::watch::{Members, Watch};

/// The nodes that have one value.
#[derive(Serialize)]
struct Variant {
    value: String,
    nodes: Vec<String>,
    /// The value as the nodes gave it.
    #[serde(skip)]
    exact: Vec<u8>,
}

#[derive(Default, Serialize)]
struct Table {
    rows: BTreeMap<String, Vec<Variant>>,
    /// The nodes that answered, and the others with the reason.
    nodes: Vec<String>,
    errors: Vec<(String, String)>,
}

#[derive(Default, Serialize)]
pub struct Settings {
    users: Table,
    directives: Table,
}

/// A name, the value to show, and the exact value.
type Row = (String, String, Vec<u8>);

impl Table {
    fn add(&mut self, node: &str, rows: Result<Vec<Row>, Failure>) {
        let rows = match rows {
            Ok(rows) => rows,
            Err(failure) => return self.errors.push((node.into(), failure.to_string())),
        };
        self.nodes.push(node.into());
        for (name, value, exact) in rows {
            let variants = self.rows.entry(name).or_default();
            match variants.iter_mut().find(|variant| variant.exact == exact) {
                Some(variant) => variant.nodes.push(node.into()),
                None => variants.push(Variant { value, nodes: vec![node.into()], exact }),
            }
        }
    }
}

/// Asks every running data node.
pub fn read(watch: &Watch, members: &Members) -> Settings {
    let directory = Directory::new(members);
    let nodes =
        directory.distinct().filter(|(_, it)| it.who.kind == Some(Kind::Node) && it.is_up());
    let mut settings = Settings::default();
    for (node, _) in nodes {
        let mut link = watch.connect(node);
        let mut ask = |words: &[&str]| link.as_mut().map_err(|why| why.clone())?.require(words);
        let users = ask(&["ACL", "LIST"]);
        settings
            .users
            .add(node, users.map(|lines| items(&lines).iter().filter_map(user).collect()));
        let pairs = ask(&["CONFIG", "GET", "*"]);
        let directives = |pairs| items(&pairs).chunks_exact(2).filter_map(directive).collect();
        settings.directives.add(node, pairs.map(directives));
    }
    settings
}

fn user(line: &Value) -> Option<Row> {
    let mut words = line.as_bytes()?.split(|byte| *byte == b' ').skip(1);
    let name = quote(words.next()?);
    // Redis adds `sanitize-payload` to some users only, and it has no effect on rights.
    let words = words.filter(|word| *word != b"sanitize-payload");
    let (mut hashes, rules): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with(b"#"));
    hashes.sort();
    let mut shown: Vec<_> = rules.iter().map(|rule| quote(rule)).collect();
    match hashes.len() {
        0 => {}
        1 => shown.push("(1 password)".into()),
        count => shown.push(format!("({count} passwords)")),
    }
    Some((name, shown.join(" "), [hashes, rules].concat().join(&b' ')))
}

fn directive(pair: &[Value]) -> Option<Row> {
    let (name, value) = (quote(pair[0].as_bytes()?), pair[1].as_bytes()?);
    let is_secret = ["pass", "secret", "token"].iter().any(|word| name.contains(word))
        || name.ends_with("auth");
    if is_secret && !value.is_empty() {
        return Some((name, "(hidden)".into(), b"(hidden)".into()));
    }
    let words: Vec<_> = value.split(|byte| *byte == b' ').map(quote).collect();
    Some((name, words.join(" "), value.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_compared_but_not_shown() {
        let bulk = |text: &str| Value::Bulk(text.into());
        let mut table = Table::default();
        for (node, hashes) in [("a", "#aa #bb"), ("b", "#bb #aa"), ("c", "#aa #cc")] {
            let rows = [
                user(&bulk(&format!("user shop on {hashes} ~* +get"))),
                directive(&[bulk("masterauth"), bulk("hunter2")]),
                directive(&[bulk("tls-key-file-pass"), bulk("hunter2")]),
            ];
            table.add(node, Ok(rows.into_iter().flatten().collect()));
        }
        let [same, other] = &table.rows["shop"][..] else { panic!() };
        assert_eq!((same.nodes.len(), other.value.as_str()), (2, "on ~* +get (2 passwords)"));
        let shown = serde_json::to_string(&table).unwrap();
        assert!(!shown.contains('#') && !shown.contains("hunter2"), "{shown}");
    }
}
