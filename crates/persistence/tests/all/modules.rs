//! JSON documents and Bloom filters in the records of Redis's modules.

use persistence::dump::{dump_payload, restore_payload};
use persistence::rdb::{DecodeOptions, EncodeOptions};
use structures::bloom::{Bloom, Settings};
use structures::crc64::crc64;
use structures::{Value, ValueRef};

const JSON_ID: &[u8] = b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c";

pub fn filter(capacity: u64, items: u32) -> Bloom {
    let mut filter =
        Bloom::new(Settings { capacity, ..Settings::default() }, &mut |_| true).unwrap();
    (0..items).for_each(|item| _ = filter.add(&item.to_le_bytes(), &mut |_| true));
    filter
}

pub fn document(text: &str) -> json::Document {
    json::Value::parse(text.as_bytes(), None, &mut json::Budget::unlimited()).unwrap().into()
}

fn restore(body: &[&[u8]]) -> Result<Value, String> {
    let mut payload = [&body.concat()[..], b"\x0a\0"].concat();
    payload.extend(crc64(&payload).to_le_bytes());
    restore_payload(&payload, &DecodeOptions::default()).map_err(|error| error.detail().unwrap())
}

#[test]
fn both_come_back_whatever_their_size() {
    let mut prng = stdx::Prng::new(1);
    let long = Vec::from_iter((0..200_000).map(|_| format!("\"{}\"", prng.hex(50)))).join(",");
    for compress in [false, true] {
        let again = |value| {
            restore_payload(
                &dump_payload(value, &EncodeOptions { compress, version: 10 }),
                &DecodeOptions::default(),
            )
        };
        for text in ["12", "{\"é\":[0.1,null]}", &format!("[{long}]")] {
            let original = document(text);
            let payload =
                dump_payload(ValueRef::Json(&original), &EncodeOptions { compress, version: 10 });
            let restored = restore_payload(&payload, &DecodeOptions::default());
            assert!(
                matches!(restored, Ok(Value::Json(it)) if it.view().to_text() == text.as_bytes())
            );
        }
        let all = [filter(10, 500), filter(500_000, 9000)];
        assert!(all.iter().all(|original| matches!(again(ValueRef::Bloom(original)), Ok(Value::Bloom(it)) if it == *original)));
    }
}

#[test]
fn a_document_is_written_as_text_and_read_as_cbor_too() {
    let payload = dump_payload(ValueRef::Json(&document("[ true ]")), &EncodeOptions::default());
    assert!(payload.starts_with(&[JSON_ID, b"\x03\x05\x06[true]\0\x0a\0"].concat()));
    let restored = restore(&[JSON_ID, b"\x04\x05\x02\x81\xf5\0"]);
    assert!(matches!(restored, Ok(Value::Json(it)) if it.view().to_text() == b"[true]"));
}

#[test]
fn other_encodings_are_refused_by_name() {
    let mut old_filter = dump_payload(ValueRef::Bloom(&filter(10, 1)), &EncodeOptions::default());
    old_filter[15] = 0;
    for (body, words) in [
        (&[JSON_ID, b"\x02\0"][..], "'ReJSON-RL' (its encoding 2 is not supported)"),
        (
            &[b"\x07\x81\x6e\x5a\x28\x99\xf9\x6d\xac\x01\0"],
            "'bloomfltr' (Valkey's Bloom filters are not supported)",
        ),
        (&[&old_filter], "(MBbloom--) with 64-bit hashes"),
        (&[JSON_ID, b"\x03\x05\x01[\0"], "a JSON document, found EOF"),
    ] {
        let error = restore(body).err().unwrap();
        assert!(error.contains(words), "{error}");
    }
}
