//! Each trouble as a change of a healthy group.

use super::findings;
use crate::doctor::facts::{Grade, Group, NodeFacts, SentinelFacts, at, listed};
use topology::{Failure, Info, Instance, Record, View};

fn set(entry: &mut Instance, name: &str, value: &str) {
    entry.0.0.insert(name.into(), value.into());
}

fn node(addr: &str, info: &[(&str, &str)]) -> NodeFacts {
    let map = |pairs: &[(&str, &str)]| {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    };
    NodeFacts {
        addr: at(addr),
        info: Info(Record(map(info))),
        config: map(&[
            ("save", "3600 1"),
            ("appendonly", "no"),
            ("min-replicas-to-write", "1"),
            ("requirepass", "p"),
            ("masterauth", "p"),
        ]),
        ..NodeFacts::default()
    }
}

/// A group with nothing wrong.
fn healthy() -> Group {
    let follows = [
        ("role", "slave"),
        ("master_host", "10.0.0.1"),
        ("master_port", "6379"),
        ("master_link_status", "up"),
    ];
    let sentinel = |n: u8| SentinelFacts {
        addr: at(&format!("10.0.1.{n}:26379")),
        view: View {
            master: listed("10.0.0.1:6379", "master"),
            replicas: vec![listed("10.0.0.2:6379", "slave"), listed("10.0.0.3:6379", "slave")],
            sentinels: Vec::new(),
        },
        ckquorum: "OK 3 usable Sentinels.".into(),
        ..SentinelFacts::default()
    };
    Group {
        status: None,
        placement_risks: Vec::new(),
        first_master: None,
        name: "mymaster".into(),
        nodes: vec![
            node("10.0.0.1:6379", &[("role", "master"), ("config_file", "/c")]),
            node("10.0.0.2:6379", &follows),
            node("10.0.0.3:6379", &follows),
        ],
        sentinels: vec![sentinel(1), sentinel(2), sentinel(3)],
    }
}

#[test]
fn nothing_is_wrong_with_a_healthy_group() {
    assert_eq!(findings(&healthy()), []);
}

#[test]
fn slow_failure_detection_matters_behind_a_router() {
    for (has_router, ms, count) in [(true, "5000", 1), (true, "3000", 0), (false, "5000", 0)] {
        let mut group = healthy();
        set(&mut group.sentinels[1].view.master, "down-after-milliseconds", ms);
        if has_router {
            group.nodes[0].info.0.0.insert("replay_sessions".into(), "0".into());
        }
        let found = findings(&group);
        assert_eq!(found.len(), count, "{found:#?}");
        assert!(found.iter().all(|it| it.grade == Grade::Advice && it.text.contains("5000 ms")));
    }
}

/// Every first full sync was taken for a replica behind NAT.
#[test]
fn a_first_sync_is_no_trouble() {
    let mut group = healthy();
    let tell = |node: &mut NodeFacts, name: &str, value: &str| {
        node.info.0.0.insert(name.into(), value.into());
    };
    tell(&mut group.nodes[0], "slave0", "ip=10.0.0.2,port=6379,state=wait_bgsave,offset=0");
    tell(&mut group.nodes[0], "master_replid", "a");
    tell(&mut group.nodes[1], "master_replid", "b");
    tell(&mut group.nodes[1], "master_link_status", "down");
    let found = findings(&group);
    assert_eq!(found.len(), 1, "{found:#?}");
    assert_eq!(found[0].grade, Grade::Advice);
}

/// What is changed about the healthy group, the grade of the finding, part of its text.
type Case = (fn(&mut Group), Grade, &'static str);

#[test]
fn each_trouble_has_its_words() {
    let cases: &[Case] = &[
        (
            |g| g.nodes[1].trouble = Some(Failure::other("timed out")),
            Grade::Broken,
            "can't be reached from here (timed out)",
        ),
        (
            |g| {
                g.nodes[1].trouble = Some(Failure::other("refused"));
                g.sentinels
                    .iter_mut()
                    .for_each(|s| set(&mut s.view.replicas[0], "flags", "s_down,slave"));
            },
            Grade::Broken,
            "(refused). The sentinels can't reach it either: it is down.",
        ),
        (
            |g| {
                g.nodes[1].trouble = Some(Failure::other("timed out"));
                set(&mut g.sentinels[0].view.replicas[0], "flags", "s_down,slave");
            },
            Grade::Broken,
            "an address that only works inside its own network",
        ),
        (|g| g.nodes[1].trouble = Some(Failure::Protected), Grade::Broken, "protected mode"),
        (
            |g| {
                g.nodes[0].open = true;
                g.nodes[0].config.insert("requirepass".into(), String::new());
                g.nodes[0].config.insert("protected-mode".into(), "yes".into());
            },
            Grade::Broken,
            "10.0.0.1:6379 is in protected mode and has no password",
        ),
        (
            |g| {
                g.sentinels.clear();
                g.nodes.truncate(1);
                g.nodes[0].addr = at("127.0.0.1:6379");
                g.nodes[0].config.insert("bind".into(), "127.0.0.1 -::1".into());
            },
            Grade::Risk,
            "listens on loopback addresses only",
        ),
        (
            |g| {
                let lost = |n| listed(&format!("10.0.1.{n}:26379"), "s_down,sentinel");
                g.sentinels[0].view.sentinels = vec![lost(2), lost(3)];
            },
            Grade::Broken,
            "The sentinel at 10.0.1.1:26379 can't reach the one at 10.0.1.2:26379",
        ),
        (
            |g| {
                g.nodes[1].info.0.0.insert("master_link_status".into(), "down".into());
                g.nodes[1].info.0.0.insert("master_sync_in_progress".into(), "1".into());
            },
            Grade::Advice,
            "is doing a full sync",
        ),
        (
            |g| {
                g.nodes[1].info.0.0.insert("master_host".into(), "10.0.0.9".into());
                g.nodes[1].info.0.0.insert("master_replid".into(), "b".into());
            },
            Grade::Risk,
            "Replicas follow different masters",
        ),
        (
            |g| g.sentinels[1].trouble = Some(Failure::Denied("NOAUTH".into())),
            Grade::Risk,
            "rejected the password",
        ),
        (
            |g| drop(g.nodes[1].info.0.0.insert("role".into(), "master".into())),
            Grade::Broken,
            "2 nodes report the master role",
        ),
        (
            |g| drop(g.nodes[0].info.0.0.insert("role".into(), "slave".into())),
            Grade::Broken,
            "No node reports the master role",
        ),
        (
            |g| set(&mut g.sentinels[2].view.master, "ip", "10.0.0.9"),
            Grade::Broken,
            "report different masters",
        ),
        (
            |g| set(&mut g.sentinels[0].view.master, "flags", "s_down,master"),
            Grade::Broken,
            "compare `sentinel auth-pass`",
        ),
        (
            |g| {
                g.nodes[1].info.0.0.insert("master_link_status".into(), "down".into());
                g.nodes[1].config.insert("masterauth".into(), "other".into());
            },
            Grade::Broken,
            "Its `masterauth` is not the master's password",
        ),
        (
            |g| drop(g.nodes[1].info.0.0.insert("master_port".into(), "7000".into())),
            Grade::Risk,
            "Replicas follow different masters",
        ),
        (|g| g.nodes[2].clock_ahead_ms = 5000, Grade::Risk, "differ by 5000 ms"),
        (|g| g.sentinels.truncate(2), Grade::Risk, "2 sentinel(s)"),
        (
            |g| {
                g.sentinels.push(SentinelFacts { addr: at("10.0.1.4:1"), ..g.sentinels[0].clone() })
            },
            Grade::Advice,
            "use an odd number",
        ),
        (
            |g| g.sentinels.iter_mut().for_each(|s| set(&mut s.view.master, "quorum", "4")),
            Grade::Broken,
            "The quorum is 4, but 3 sentinel(s) answer",
        ),
        (
            |g| g.sentinels.iter_mut().for_each(|s| set(&mut s.view.master, "quorum", "1")),
            Grade::Advice,
            "below the majority",
        ),
        (
            |g| {
                let gone = || Some(Failure::other("refused"));
                g.sentinels[0].trouble = gone();
                g.sentinels[1].trouble = gone();
            },
            Grade::Broken,
            "Only 1 of 3 sentinels answer",
        ),
        (
            |g| g.sentinels[1].flushed = "ERR Failed to save config file. Please".into(),
            Grade::Risk,
            "can't write its configuration file",
        ),
        (
            |g| {
                let tell = |node: &mut NodeFacts, name: &str, value: &str| {
                    node.info.0.0.insert(name.into(), value.into());
                };
                tell(&mut g.nodes[0], "slave0", "ip=10.0.0.2,port=6379,state=online");
                tell(&mut g.nodes[0], "master_replid", "a");
                tell(&mut g.nodes[1], "master_replid", "b");
            },
            Grade::Broken,
            "sees a replica at 10.0.0.2:6379, where another node answers",
        ),
        (
            |g| g.sentinels[0].ckquorum = "NOQUORUM 1 usable Sentinels.".into(),
            Grade::Broken,
            "says: NOQUORUM",
        ),
        (
            |g| {
                for (n, s) in g.sentinels.iter_mut().enumerate() {
                    s.addr = at(&format!("10.0.0.1:{}", 26379 + n));
                }
            },
            Grade::Risk,
            "on one machine (10.0.0.1)",
        ),
        (
            |g| {
                g.sentinels[0].addr = at("10.0.0.1:1");
                g.sentinels[1].addr = at("10.0.0.1:2");
            },
            Grade::Risk,
            "The master and 2 of 3 sentinels are on one machine (10.0.0.1)",
        ),
        (
            |g| g.sentinels[0].addr = at("10.0.0.1:16379"),
            Grade::Risk,
            "the cluster bus port of 10.0.0.1:6379",
        ),
        (
            |g| drop(g.nodes[0].config.insert("save".into(), String::new())),
            Grade::Risk,
            "has no persistence",
        ),
        (
            |g| drop(g.nodes[0].config.insert("min-replicas-to-write".into(), "0".into())),
            Grade::Advice,
            "`min-replicas-to-write` is 0",
        ),
        (
            |g| drop(g.nodes[0].info.0.0.insert("config_file".into(), String::new())),
            Grade::Advice,
            "without a configuration file",
        ),
        (|g| g.sentinels.clear(), Grade::Advice, "No sentinel was queried"),
    ];
    for (change, grade, words) in cases {
        let mut group = healthy();
        change(&mut group);
        let found = findings(&group);
        let hit = found.iter().find(|finding| finding.text.contains(words));
        let hit = hit.unwrap_or_else(|| panic!("{words}: {found:#?}"));
        assert_eq!(hit.grade, *grade, "{words}");
        assert!(found.is_sorted_by_key(|finding| std::cmp::Reverse(finding.grade)));
    }
}

#[test]
fn problems_that_members_report_are_shown() {
    for (field, flags, words) in [
        ("last-error", "s_down", "gets an error from 10.0.0.1:6379 (why)"),
        ("stranger", "s_down", "another group at 10.0.0.1:6379 (why)"),
        ("copy-of", "master", "same ID as 10.0.0.1:6379 (why)"),
        ("disk-error", "master", "cannot vote on 10.0.0.1:6379 (why)"),
    ] {
        let mut group = healthy();
        set(&mut group.sentinels[0].view.master, field, "why");
        set(&mut group.sentinels[0].view.master, "flags", flags);
        let found = findings(&group);
        assert!(found.iter().any(|one| one.text.contains(words)), "{found:#?}");
        assert_eq!(found.iter().any(|one| one.text.contains("can't reach")), field == "last-error");
    }
    for (field, words) in [("master_stranger", "another group"), ("redoubt_replaced", "replaced")] {
        let mut group = healthy();
        group.nodes[1].info.0.0.insert(field.into(), "1".into());
        assert!(findings(&group)[0].text.contains(words));
    }
}
