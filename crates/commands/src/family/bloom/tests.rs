//! The Bloom commands: their replies, what they log, and their limits.

use crate::testkit::Kit;
use structures::bloom::Settings;

#[test]
fn items_are_added_and_found() {
    Kit::default().check(&[
        ("BF.MADD f a b a", "*3 :1 :1 :0"),
        ("BF.MEXISTS f a c", "*2 :1 :0"),
        ("BF.CARD f", ":2"),
        ("BF.INFO f filters", "*1 :1"),
        ("BF.RESERVE f 0.1 9", "-ERR item exists"),
        ("BF.INSERT g NOCREATE ITEMS a", "-ERR not found"),
        (
            "BF.INSERT g CAP 2 ERR 0.00001 NONSCALING ITEMS a b c d",
            "*3 :1 :1 -ERR non scaling filter is full",
        ),
        (
            "BF.DEBUG g",
            "*2 $6 size:2 $68 bytes:8 bits:64 hashes:17 hashwidth:64 capacity:2 size:2 ratio:1e-05",
        ),
        ("COPY g h", ":1"),
        ("BF.EXISTS h b", ":1"),
    ]);
    Kit::resp3()
        .check(&[("BF.ADD f a", "#t"), ("BF.INFO f items", "%1 +Number of items inserted :1")]);
}

#[test]
fn the_log_depends_on_no_default_and_has_no_refused_item() {
    let mut kit = Kit::default();
    kit.env.bloom = Settings { error: 0.001, capacity: 7, growth: 3, scales: true };
    kit.check_effects(&[
        ("BF.ADD f a", "BF.RESERVE f 0.001 7 EXPANSION 3; BF.MADD f a"),
        ("BF.ADD f b", "BF.ADD f b"),
        ("BF.ADD f b", ""),
        ("BF.RESERVE g 0.5 2", "BF.RESERVE g 0.5 2 EXPANSION 3"),
        (
            "BF.INSERT h CAPACITY 2 NONSCALING ITEMS a b c",
            "BF.RESERVE h 0.001 2 NONSCALING; BF.MADD h a b",
        ),
        ("BF.ADD h c", ""),
    ]);
    kit.env.from_master = true;
    assert!(!kit.line("BF.ADD h c").reply.starts_with('-'), "Redis logs that too");
}

#[test]
fn a_layer_must_fit_the_memory_and_the_limits() {
    let mut kit = Kit::default();
    kit.env.value_max = 1000;
    let refused = format!("-{}", resp::NoMemory::TEXT);
    kit.check(&[
        ("BF.RESERVE f 0.01 100000", &refused),
        ("BF.INSERT f CAPACITY 1 EXPANSION 32768 ITEMS a b", &format!("*2 :1 {refused}")),
        ("BF.CARD f", ":1"),
    ]);
    assert!(
        kit.line("BF.RESERVE g 1e-300 1073741824")
            .reply
            .starts_with("-ERR the filter would be too large")
    );
}

#[test]
fn a_replica_without_these_types_stops_every_way_to_the_first_key() {
    let (mut source, mut kit) = (Kit::default(), Kit::default());
    source.check(&[("BF.ADD f a", ":1"), ("JSON.SET j $ 1", "+OK")]);
    let mut last_string = |line| {
        let mut parser = resp::ReplyParser::new();
        parser.feed(&source.line(line).bytes);
        let reply = parser.next().unwrap().unwrap();
        reply.as_array().map_or(&reply, |all| &all[1]).as_bytes().unwrap().to_vec()
    };
    let [filter, document, header] = ["DUMP f", "DUMP j", "BF.SCANDUMP f 0"].map(&mut last_string);
    let all: [&[&[u8]]; 8] = [
        &[b"BF.ADD", b"a", b"x"],
        &[b"BF.RESERVE", b"b", b"0.1", b"9"],
        &[b"BF.LOADCHUNK", b"c", b"1", &header],
        &[b"RESTORE", b"d", b"0", &filter],
        &[b"RESTORE", b"e", b"0", &document],
        &[b"JSON.SET", b"f", b"$", b"1"],
        &[b"JSON.MERGE", b"g", b"$", b"1"],
        &[b"JSON.MSET", b"h", b"$", b"1"],
    ];
    assert!(kit.space.type_gate().admit_obstacle(7, "the replica X".into()));
    for is_import in [false, true] {
        (kit.env.from_master, kit.env.is_import) = (is_import, is_import);
        assert!(
            all.iter().all(|words| kit.run(words).reply.contains("because the replica X does not"))
        );
    }
    assert_eq!(kit.space.key_count(), 0);
    kit.env.is_import = false;
    kit.check(&[("JSON.SET first $ 1", "+OK")]);
    kit.env.from_master = false;
    assert!(all.iter().all(|words| !kit.run(words).reply.starts_with('-')));
    kit.check(&[
        ("DEL first a b c d", ":5"),
        ("SET e x", "+OK"),
        ("JSON.DEL f", ":1"),
        ("RENAME g h", "+OK"),
    ]);
    kit.space.close_unused_gate(|| panic!("one key is left"));
    kit.check(&[("PEXPIREAT h 1", ":1")]);
    kit.space.close_unused_gate(|| ());
    assert!(kit.line("BF.ADD a x").reply.contains("the replica X"));
}
