//! Finds users and settings that a failover or a restart would change.

use std::collections::{BTreeMap, BTreeSet};

use config::Directive;
use topology::{Address, Failure, Link, items, text};

use super::facts::{Finding, Grade, Group, NodeFacts};

/// Applications fail or lose data when one of these changes under them.
const VITAL: [&str; 4] =
    ["eviction-databases", "maxmemory", "maxmemory-policy", "notify-keyspace-events"];
/// Nodes lock each other out when one of these is undone.
const LOGINS: [&str; 3] = ["masterauth", "masteruser", "requirepass"];
const NAMES_MAX: usize = 8;

/// What a node shows of its users and settings. A part is empty if the login may not read it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Each user's rules, with the passwords sorted and first.
    users: BTreeMap<String, Vec<String>>,
    /// The directives that `group-settings` would share.
    directives: BTreeMap<String, String>,
}

/// Asks a node.
pub fn inspect(link: &mut Link) -> Result<Settings, Failure> {
    let lines = items(&link.client.call(&["ACL", "LIST"])?).iter().map(text).collect::<Vec<_>>();
    let values = link.client.call(&["CONFIG", "GET", "*"])?;
    let pairs = items(&values).chunks_exact(2).map(|pair| (text(&pair[0]), text(&pair[1])));
    Ok(Settings::new(&lines, pairs))
}

impl Settings {
    fn new(acl_list: &[String], directives: impl Iterator<Item = (String, String)>) -> Settings {
        let user = |line: &String| {
            let mut words = line.split(' ').skip(1).map(str::to_owned);
            let name = words.next()?;
            let (mut rules, rights): (Vec<_>, Vec<_>) = words.partition(|word| is_login(word));
            rules.sort();
            rules.extend(rights);
            Some((name, rules))
        };
        let is_shared = |(name, _): &(String, String)| {
            Directive::find(name.as_bytes()).is_some_and(|row| row.is_shared() && row.name == name)
        };
        Settings {
            users: acl_list.iter().filter_map(user).collect(),
            directives: directives.filter(is_shared).collect(),
        }
    }
}

fn is_login(rule: &str) -> bool {
    matches!(rule, "on" | "off" | "nopass") || rule.starts_with('#')
}

fn list<T: AsRef<str>>(names: &[T]) -> String {
    let shown: Vec<&str> = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// The names of the users that differ. Each make and version words permissions in its own way, so between two only logins count.
fn different_users<'a>(a: &'a NodeFacts, b: &'a NodeFacts) -> Vec<&'a str> {
    let versions = ["redis_version", "redoubt_version", "valkey_version"];
    let is_alike = versions.iter().all(|field| a.field(field) == b.field(field));
    let rules = |node: &'a NodeFacts, name: &str| {
        let rules = node.settings.users.get(name)?.iter();
        Some(rules.filter(|rule| is_alike || is_login(rule)).collect::<Vec<_>>())
    };
    if a.settings.users.is_empty() || b.settings.users.is_empty() {
        return Vec::new();
    }
    let names: BTreeSet<_> = a.settings.users.keys().chain(b.settings.users.keys()).collect();
    names.into_iter().filter(|name| rules(a, name) != rules(b, name)).map(String::as_str).collect()
}

fn compare(node: &NodeFacts, model: &NodeFacts, is_own_master: bool, found: &mut Vec<Finding>) {
    let (addr, other) = (&node.addr, &model.addr);
    let is_cluster = node.field("cluster_enabled") == "1";
    let remedy = |command: &str| match model.field("group_settings") {
        _ if [node, model].iter().any(|it| it.field("group_settings") == "unsaved") => {
            "Repair the disk first.".to_owned()
        }
        "" if is_cluster => format!("Run the same {command} on every node."),
        "" => {
            format!("Run the same {command} on every node, or use Redoubt's `group-settings yes`.")
        }
        _ => format!("One {command} on the master changes every node with `group-settings yes`."),
    };
    let users = different_users(node, model);
    if !users.is_empty() {
        let text = format!(
            "These ACL users differ between {other} and {addr}: {}. A login that works on one may fail on the other. {}",
            list(&users),
            remedy("ACL SETUSER or ACL DELUSER")
        );
        found.push(Finding { grade: Grade::Risk, text });
    }
    // CONFIG GET shows a percentage of memory in bytes, and the digest does not.
    let digest = node.field("settings_digest");
    if !digest.is_empty() && digest == model.field("settings_digest") {
        return;
    }
    let theirs = |name: &String| model.settings.directives.get(name);
    let differing = node
        .settings
        .directives
        .iter()
        .filter_map(|(name, own)| Some((name, theirs(name).filter(|it| *it != own)?, own)));
    let (vital, others): (Vec<_>, Vec<_>) =
        differing.partition(|(name, ..)| VITAL.contains(&name.as_str()));
    let shown: Vec<_> = vital
        .iter()
        .chain(&others)
        .map(|(name, a, b)| format!("{name} ('{a}' and '{b}')"))
        .collect();
    if !shown.is_empty() {
        let text = format!(
            "These settings differ between {other} and {addr}: {}. {}",
            list(&shown),
            remedy("CONFIG SET")
        );
        let grade = if is_own_master && !vital.is_empty() { Grade::Risk } else { Grade::Advice };
        found.push(Finding { grade, text });
    }
}

fn unsaved(node: &NodeFacts) -> Option<Finding> {
    let mut names: Vec<&str> = node.field("settings_unsaved_names").split_terminator(',').collect();
    let has_users = node.field("users_unsaved") == "1";
    let is_risk =
        has_users || names.iter().any(|name| VITAL.contains(name) || LOGINS.contains(name));
    let remedy = match node.field("config_file") {
        "" => "It has no file for CONFIG REWRITE, so change its arguments or variables too.",
        _ => "Run CONFIG REWRITE on it.",
    };
    let has_acl_file = node.config.get("aclfile").is_some_and(|path| !path.is_empty());
    let remedy = match (has_users && has_acl_file, names.is_empty()) {
        (true, true) => "Run ACL SAVE on it.".into(),
        (true, false) => format!("{remedy} Run ACL SAVE for the users."),
        (false, _) => remedy.to_owned(),
    };
    names.splice(..0, has_users.then_some("ACL users"));
    (!names.is_empty()).then(|| Finding {
        grade: if is_risk { Grade::Risk } else { Grade::Advice },
        text: format!(
            "A restart of the node at {} would undo changes to {}. {remedy}",
            node.addr,
            list(&names)
        ),
    })
}

/// Compares each node with its master, and a shard's master with the cluster's first.
pub fn findings(group: &Group) -> Vec<Finding> {
    let nodes = || group.nodes.iter().filter(|node| node.trouble.is_none());
    let mut found: Vec<_> = nodes().filter_map(unsaved).collect();
    let Some(master) = nodes().find(|node| node.is_master()).or(nodes().next()) else {
        return found;
    };
    nodes()
        .filter(|node| node.addr != master.addr)
        .for_each(|node| compare(node, master, true, &mut found));
    group.first_master.iter().for_each(|first| compare(master, first, false, &mut found));
    let config = |name: &str| master.config.get(name).map(String::as_str);
    let is_first = group.first_master.as_ref().is_some_and(|it| it.addr == master.addr);
    if is_first
        && !master.field("group_settings").is_empty()
        && !master.info.has(topology::spread::INFO_FIELD)
        && (config("tls-cluster"), config("tls-auth-clients")) != (Some("yes"), Some("yes"))
    {
        found.push(Finding { grade: Grade::Advice, text: config::OPEN_BUS.into() });
    }
    let having = |state: &str| -> Vec<String> {
        nodes()
            .filter(|node| node.field("group_settings") == state)
            .map(|node| &node.addr)
            .map(Address::to_string)
            .collect()
    };
    let (without, waiting) = (having(""), having("waiting"));
    if !without.is_empty() && without.len() < nodes().count() {
        let text = format!(
            "Some nodes have `group-settings yes`, but not {}: a failover there would undo changes to users and settings.",
            list(&without)
        );
        found.push(Finding { grade: Grade::Risk, text });
    }
    for addr in having("unsaved") {
        let text = format!(
            "{addr} cannot save the cluster's settings, and has only their users, in memory. Free or repair its disk."
        );
        found.push(Finding { grade: Grade::Risk, text });
    }
    if !waiting.is_empty() {
        let text = format!(
            "Waiting for the group's users and settings, and refusing new clients until then: {}.",
            list(&waiting)
        );
        found.push(Finding { grade: Grade::Advice, text });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::at;
    use topology::Info;

    fn node(addr: &str, info: &str, users: &[&str], maxmemory: &str) -> NodeFacts {
        let users: Vec<String> = users.iter().map(|line| format!("user {line}")).collect();
        let directives =
            [("maxmemory", maxmemory), ("port", addr)].map(|(a, b)| (a.into(), b.into()));
        let (info, settings) =
            (Info::parse(&info.replace(' ', "\n")), Settings::new(&users, directives.into_iter()));
        NodeFacts { addr: at(addr), info, settings, ..NodeFacts::default() }
    }

    fn judged(nodes: &[NodeFacts]) -> Vec<(Grade, String)> {
        let group = Group { nodes: nodes.to_vec(), ..Group::default() };
        findings(&group).into_iter().map(|found| (found.grade, found.text)).collect()
    }

    #[test]
    fn differences_are_named_without_hashes() {
        let master =
            node("m:1", "role:master", &["a on #11 #22 +get", "b on #33", "c on +get"], "5");
        let replica = node(
            "r:1",
            "role:slave",
            &["a on #22 #11 +get", "b on #44", "c on +set", "d off"],
            "6",
        );
        let found = judged(&[replica, master]);
        assert!(
            found[0].1.starts_with("These ACL users differ between m:1 and r:1: b, c, d."),
            "{found:?}"
        );
        assert!(found[1].1.contains(": maxmemory ('5' and '6'). "), "{found:?}");
        assert!(
            found.len() == 2
                && found.iter().all(|(grade, text)| *grade == Grade::Risk && !text.contains('#'))
        );
    }

    #[test]
    fn other_wording_and_a_shared_percentage_are_no_difference() {
        let master = node(
            "m:1",
            "role:master redis_version:7.0 settings_digest:1",
            &["a on #11 +@all"],
            "5",
        );
        let replica =
            node("r:1", "role:slave settings_digest:1", &["a on sanitize-payload #11 +@all"], "6");
        assert_eq!(judged(&[master, replica]), []);
    }

    #[test]
    fn unsaved_logins_are_a_risk_and_other_settings_advice() {
        let grade = |info| judged(&[node("m:1", info, &[], "0")])[0].0;
        assert_eq!(grade("users_unsaved:1"), Grade::Risk);
        assert_eq!(grade("settings_unsaved_names:loglevel,masterauth"), Grade::Risk);
        assert_eq!(grade("settings_unsaved_names:loglevel"), Grade::Advice);
    }
}
