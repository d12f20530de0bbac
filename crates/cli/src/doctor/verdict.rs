//! The verdict that the machines of `redoubt node` show in SENTINEL MASTER.

use super::facts::{Finding, Grade, Group};
use topology::Instance;

/// `doctor` finds these by itself, in any kind of group.
const KNOWN: [&str; 6] = ["blocked", "absent", "few-machines", "no-copy", "min-copies", "backup"];

/// The entry of the machine that sees the most failures.
pub fn entry(group: &Group) -> Option<&Instance> {
    let entries = group.sentinels.iter().map(|it| &it.view.master);
    entries
        .filter(|it| !it.get("group-state").is_empty())
        .max_by_key(|it| ["group-failures", "group-warnings"].map(|name| it.get(name).len()))
}

/// Warnings are advice, which leaves the exit status alone.
pub fn findings(group: &Group) -> Vec<Finding> {
    // With shards the verdict is in INFO, and is listed with one of them.
    let first = group
        .first_master
        .as_ref()
        .filter(|first| group.nodes.iter().any(|it| it.addr == first.addr));
    let read = |name: &str, grade| {
        let text = entry(group)
            .map(|it| it.get(name))
            .or(first.map(|it| it.field(&name.replace('-', "_"))));
        let all = text.unwrap_or("").split('\t').filter_map(|it| it.split_once(": "));
        all.filter(|(code, _)| !KNOWN.contains(code))
            .map(move |(_, text)| Finding { grade, text: text.into() })
    };
    read("group-failures", Grade::Risk).chain(read("group-warnings", Grade::Advice)).collect()
}
