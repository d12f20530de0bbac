//! Files of Redis 8.10, Valkey 9.2 and later versions, laid out from their published formats.

use persistence::rdb::{RdbReader, ReadOptions};

use crate::model::{hash_of, read};
use crate::old::{file, listpack, record, string, valkey_file};

fn strings(texts: &[&str]) -> Vec<u8> {
    texts.iter().flat_map(|text| string(text.as_bytes())).collect()
}

fn packed(texts: &[&str]) -> Vec<u8> {
    string(&listpack(texts))
}

/// Template 7, with the fields `a` and `bb`.
fn template() -> Vec<u8> {
    [vec![242, 7, 2], strings(&["a", "bb"])].concat()
}

#[test]
fn hashes_with_templates_become_ordinary_ones() {
    let (packed_names, plain_names) =
        ([vec![0], packed(&["a", "bb"])].concat(), [vec![1, 2], strings(&["a", "bb"])].concat());
    let (packed_values, plain_values) = (packed(&["7", "1", "x"]), strings(&["1", "x"]));
    for (code, value) in [
        (29, [&packed_names[..], &packed_values].concat()),
        (29, [&plain_names[..], &packed_values].concat()),
        (30, packed_values.clone()),
        (31, [&packed_names[..], &plain_values].concat()),
        (31, [&plain_names[..], &plain_values].concat()),
        (32, [&[7][..], &plain_values].concat()),
    ] {
        let records = [template(), record(code, "k", &value), record(0, "next", &string(b"v"))];
        let content = read(&file(15, &records.concat())).unwrap();
        assert_eq!(content.key("k").value, hash_of([("a", "1"), ("bb", "x")]), "{code}");
        assert_eq!(content.keys.len(), 2);
        // In earlier versions these numbers mean nothing, or something else.
        assert!(read(&file(14, &record(code, "k", &value))).is_err());
    }
}

#[test]
fn what_cannot_be_read_is_named_with_its_position() {
    let redis = |code, value: Vec<u8>| file(15, &[template(), record(code, "k", &value)].concat());
    for (bytes, expected) in [
        (redis(30, packed(&["8", "1", "x"])), "earlier template, found 8 at offset 20, key 'k'"),
        (redis(30, packed(&["7", "1"])), "found 2 fields and 1 values at offset 20"),
        (redis(30, packed(&[])), "expected a template ID"),
        (redis(31, vec![1, 0]), "found 0 fields"),
        (redis(31, [vec![1, 2], strings(&["a", "a", "1", "2"])].concat()), "a duplicate"),
        (redis(31, vec![2]), "a form of field names"),
        (file(15, &[template(), template()].concat()), "a new template ID, found 7"),
        (redis(33, vec![]), "unknown type 33 of RDB format version 15 at offset 17, key 'k'"),
        (file(17, &[241]), "unknown opcode 241 of RDB format version 17 at offset 9"),
        (valkey_file(81, &record(23, "k", &[1])), "type 23 (path-hash) at offset 12, key 'k'"),
        (valkey_file(82, &record(24, "k", &[1])), "type 24 (set-with-member-expiry)"),
        (valkey_file(81, &template()), "unknown opcode 242 of RDB format version 81"),
        (b"VCS\x01\x01\0\x01 compressed".to_vec(), "Valkey has compressed as a whole"),
    ] {
        let text = read(&bytes).unwrap_err().to_string();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn later_versions_load_unless_the_check_is_strict() {
    let key = record(0, "k", &string(b"v"));
    let strictly =
        |bytes: &[u8]| RdbReader::new(bytes, ReadOptions::default()).strict(true).read_header();
    for bytes in [file(15, &key), file(16, &key), valkey_file(81, &key), valkey_file(82, &key)] {
        assert_eq!(read(&bytes).unwrap().keys.len(), 1);
        assert!(strictly(&bytes).unwrap_err().to_string().contains("rdb-version-check relaxed"));
    }
    assert!(strictly(&file(14, &key)).is_ok() && strictly(&valkey_file(80, &key)).is_ok());
}
