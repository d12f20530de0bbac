//! The JSON commands: their replies, what they log, and their limits.

use crate::testkit::Kit;

fn with_order(mut kit: Kit) -> Kit {
    kit.check(&[(
        r#"JSON.SET o $ '{"n":2,"paid":false,"note":"é","items":[{"n":1.5},7]}'"#,
        "+OK",
    )]);
    kit
}

#[test]
fn a_jsonpath_answers_for_each_match_and_a_legacy_path_for_one() {
    with_order(Kit::default()).check(&[
        ("JSON.GET o $..n", "$7 [2,1.5]"),
        ("JSON.GET o ..n", "$1 2"),
        ("JSON.GET o .gone", "-ERR Path does not exist"),
        ("JSON.GET o n paid", r#"$20 {"n":2,"paid":false}"#),
        ("JSON.GET o INDENT _ NEWLINE / SPACE ~ items", r#"$24 [/_{/__"n":~1.5/_},/_7/]"#),
        ("JSON.MGET o none $.n", "*2 $3 [2] $-1"),
        ("JSON.STRLEN o $.*", "*4 $-1 $-1 :2 $-1"),
        ("JSON.NUMMULTBY o $..n 2", "$7 [4,3.0]"),
        ("JSON.NUMINCRBY o ..n 1", "$3 4.0"),
        ("JSON.TOGGLE o paid", "$4 true"),
        ("JSON.TOGGLE o $.paid", "*1 :0"),
        ("JSON.ARRINSERT o items -1 null true", ":4"),
        ("JSON.ARRINDEX o $.items true", "*1 :2"),
        ("JSON.ARRPOP o $.items 0", r#"*1 $9 {"n":4.0}"#),
        ("JSON.ARRTRIM o items 1 99", ":2"),
        ("JSON.RESP o items", "*3 +[ +true :7"),
        ("JSON.CLEAR o $.*", ":2"),
        ("JSON.OBJKEYS o", "*4 $1 n $4 paid $4 note $5 items"),
        ("JSON.DEL o $.*", ":4"),
        ("EXISTS o", ":0"),
    ]);
    with_order(Kit::resp3()).check(&[
        ("JSON.TYPE o n", "*1 $7 integer"),
        ("JSON.NUMINCRBY o ..n 1", "*2 :3 ,2.5"),
        ("JSON.GET o FORMAT EXPAND $.items[0] paid", "*2 *1 %1 $1 n ,2.5 *1 #f"),
    ]);
}

#[test]
fn a_refused_write_changes_and_logs_nothing() {
    let mut kit = with_order(Kit::default());
    kit.check(&[("JSON.SET p $ [1,9223372036854775807,[],[1]]", "+OK"), ("SET text x", "+OK")]);
    let (before, deep) = (kit.line("JSON.MGET o p $").reply, "[".repeat(127) + &"]".repeat(127));
    for line in [
        "JSON.NUMMULTBY p $[*] 3",
        "JSON.ARRINSERT p $[3,2] 1 0",
        "JSON.ARRAPPEND p $ 1 oops",
        "JSON.MSET o $.n 5 p $[9] 1",
        "JSON.MSET new $ 1 o $.n 5 text $ 1",
        "JSON.SET new $.a 1",
        "JSON.SET o $..new 1",
        "JSON.SET o $ [1e9] FPHA FP16",
        &format!("JSON.MSET o $.n 5 o $.deep {deep}"),
        &format!("JSON.MERGE o $.items {deep}"),
        &format!("JSON.ARRAPPEND p $ {deep}"),
    ] {
        let outcome = kit.line(line);
        assert!(outcome.reply.starts_with('-') && outcome.changes.dirty == 0, "{line}");
    }
    kit.check(&[("JSON.MGET o p $", &before), ("EXISTS new", ":0")]);
}

#[test]
fn only_a_change_is_logged_and_announced() {
    let mut kit = with_order(Kit::default());
    kit.check_events(&[
        ("JSON.SET o $.n 3 NX", "", 0),
        ("JSON.SET o $.n 3", "json.set o", 1),
        ("JSON.MERGE o $ {}", "json.merge o", 1),
        ("JSON.MSET o $.n 4 p $ []", "json.mset o, json.mset p", 2),
        ("JSON.ARRPOP p", "", 0),
        ("JSON.STRAPPEND o $.n '\"x\"'", "", 0),
        ("JSON.ARRAPPEND p $ 1", "json.arrappend p", 1),
        ("JSON.FORGET p", "json.del p", 1),
    ]);
    kit.check_effects(&[
        ("JSON.NUMINCRBY o n 1", "JSON.NUMINCRBY o n 1"),
        ("JSON.DEL o $.gone", ""),
    ]);
    kit.check(&[
        ("PEXPIRE o 5000", ":1"),
        ("JSON.SET o $ 1", "+OK"),
        ("JSON.MSET o $ 2", "+OK"),
        ("PTTL o", ":5000"),
    ]);
}

#[test]
fn a_short_request_cannot_make_a_huge_reply() {
    let mut kit = Kit::resp3();
    kit.env.bulk_max = 1 << 20;
    kit.check(&[(&format!("JSON.SET d $ '[[{{\"{}\":[[[[0]]]]}}]]'", "x".repeat(100_000)), "+OK")]);
    let (repeated, indent) = ("$[0,0,0,0][0,0,0,0]", " ".repeat(100_000));
    for line in
        ["JSON.GET d", "JSON.RESP d", "JSON.OBJKEYS d", "JSON.GET d FORMAT EXPAND", "JSON.MGET d"]
    {
        kit.check(&[(
            &format!("{line} {repeated}"),
            "-ERR the reply would exceed proto-max-bulk-len",
        )]);
    }
    assert!(
        kit.run(&["JSON.GET", "d", "INDENT", &indent]).reply.starts_with("-ERR the reply would")
    );
}

fn as_replica(mut kit: Kit) -> Kit {
    kit.env.from_master = true;
    kit
}

#[test]
fn the_format_of_a_pop_stays_out_of_the_log_and_is_accepted_in_one() {
    let create = (r#"JSON.SET d $ '{"a":[1,2,3],"format":[4]}'"#, "+OK");
    let (mut master, mut replica) = (Kit::resp3(), as_replica(Kit::default()));
    master.check(&[create, ("JSON.SET root $ [1]", "+OK")]);
    master.check_effects(&[
        ("JSON.ARRPOP d FORMAT EXPAND $.a", "JSON.ARRPOP d $.a -1"),
        ("JSON.ARRPOP d FORMAT EXPAND1 'a ' 0", "JSON.ARRPOP d .a 0"),
        ("JSON.ARRPOP d FORMAT STRING format 0", "JSON.ARRPOP d .format 0"),
        ("JSON.ARRPOP d FORMAT STRING format", ""),
        ("JSON.ARRPOP root FORMAT EXPAND", "JSON.ARRPOP root . -1"),
    ]);
    replica.check(&[create]);
    replica.line("JSON.ARRPOP d FORMAT EXPAND $.a");
    replica.check(&[("JSON.GET d a", "$5 [1,2]")]);
    replica.env.from_master = false;
    replica.check(&[(
        "JSON.ARRPOP d FORMAT EXPAND $.a",
        "-ERR FORMAT argument is not supported on RESP2",
    )]);
}

#[test]
fn the_log_has_the_plain_text_of_each_path() {
    with_order(Kit::default()).check_effects(&[
        ("JSON.SET o '$.n ' 1 XX", "JSON.SET o $.n 1 XX"),
        ("JSON.MERGE o '$. n' 2", "JSON.MERGE o $.n 2"),
        ("JSON.MSET o 'n ' 3 p $ 1 o ' m' 4", "JSON.MSET o .n 3 p $ 1 o .m 4"),
        ("JSON.NUMINCRBY o $.items[?@n>1].n 1", "JSON.NUMINCRBY o $.items[?@.n>1].n 1"),
        ("JSON.TOGGLE o 'paid '", "JSON.TOGGLE o .paid"),
        ("JSON.STRAPPEND o 'note ' '\"x\"'", "JSON.STRAPPEND o .note \"x\""),
        ("JSON.ARRAPPEND o 'items ' 1", "JSON.ARRAPPEND o .items 1"),
        ("JSON.ARRPOP o 'items '", "JSON.ARRPOP o .items"),
        ("JSON.ARRTRIM o 'items ' 0 0", "JSON.ARRTRIM o .items 0 0"),
        ("JSON.CLEAR o items[-0]", "JSON.CLEAR o .items[0]"),
        ("JSON.DEL o 'n '", "JSON.DEL o .n"),
        ("JSON.DEL o 'n '", ""),
    ]);
}

#[test]
fn a_merge_reaches_nested_matches_and_a_log_keeps_its_meaning() {
    let (create, merge) = (r#"JSON.SET d $ '{"r":{"r":{}}}'"#, r#"JSON.MERGE d $..r '{"h":1}'"#);
    let (all, outer) = (r#"{"r":{"r":{"h":1},"h":1}}"#, r#"{"r":{"r":{},"h":1}}"#);
    let of_redis = as_replica(Kit::default());
    of_redis.space.log_origin().set(true);
    for (mut kit, result) in
        [(Kit::default(), all), (of_redis, all), (as_replica(Kit::default()), outer)]
    {
        kit.line(create);
        kit.check_effects(&[(merge, &format!("JSON.SET d $ {result}"))]);
        kit.check(&[("JSON.GET d", &format!("${} {result}", result.len()))]);
    }
    let mut kit = Kit::default();
    kit.line(create);
    kit.check_effects(&[
        (r#"JSON.MERGE d $..r '{"r":null}'"#, r#"JSON.SET d $ {"r":{}}"#),
        (merge, r#"JSON.MERGE d $..r {"h":1}"#),
    ]);
}

#[test]
fn a_mistake_is_an_error_for_a_client_and_still_applies_from_a_log() {
    let mut kit = with_order(Kit::default());
    let writes = [
        "JSON.MSET o $.no.parent 1 new $ 1",
        "JSON.MSET o $.added 1 o $.added 2",
        "JSON.MSET o $.items 1 o $.items[0] 2",
        "JSON.DEL o $[?(@=~'(')]",
    ];
    let reads =
        ["JSON.MGET o $[", "JSON.GET o $.n $[", "JSON.GET none $[", "JSON.GET o $[?@=~'(']"];
    for line in writes.into_iter().chain(reads) {
        let outcome = kit.run(&Vec::from_iter(line.split(' ')));
        assert!(outcome.reply.starts_with('-') && outcome.changes.dirty == 0, "{line}");
    }
    let mut replica = as_replica(kit);
    for line in writes {
        assert!(!replica.run(&Vec::from_iter(line.split(' '))).reply.starts_with('-'), "{line}");
    }
    replica.check(&[("JSON.MGET o new $.added", "*2 $3 [1] $2 []")]);
}
