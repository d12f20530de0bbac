//! JSON text, CBOR and paths. The first line is a path, and the rest a document in either form. What is read prints as text that reads
//! the same, and stays so through the path's changes.
#![no_main]

use json::{Budget, Condition, DEPTH_MAX, Document, Merged, Path, Value, Width};

fn check(document: &Document) {
    let text = document.view().to_text();
    let again = Value::parse(&text, None, &mut Budget::unlimited()).expect("our own text is read");
    assert!(again.view().to_text() == text && again.view().equals(document.view()));
    assert_eq!(again.size().data, document.root().size().data);
    assert!(document.view().depth() <= DEPTH_MAX);
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let (path, rest) =
        input.split_at(input.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    let mut memory = |bytes| bytes < 1 << 22;
    let budget = &mut Budget::new(&mut memory);
    let width = (input.len() % 8 == 0).then_some(Width::Bf16);
    let Ok(value) = Value::parse(rest, width, budget).or_else(|_| Value::from_cbor(rest, budget))
    else {
        return;
    };
    let original = Document::from(value.clone());
    check(&original);
    let Ok(path) = Path::parse(path.strip_suffix(b"\n").unwrap_or(path)) else { return };
    if let Some(text) = path.plain_text() {
        let plain = Path::parse(text).expect("a plain text is a path");
        assert!(plain.plain_text().is_none() && plain.is_legacy() == path.is_legacy());
        if let (Ok(ours), Ok(theirs)) =
            (path.select(value.view(), budget), plain.select(value.view(), budget))
        {
            assert!(
                ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(a, b)| a.equals(b))
            );
        }
    }
    for change in 0..4 {
        let mut document = original.clone();
        let result = match change {
            0 => document.set(&path, &value, Condition::Always, budget),
            1 => document.merge(&path, &value, true, budget).map(|it| it != Merged::Nothing),
            2 => document.delete(&path, budget).map(|count| count > 0),
            _ => document.clear(&path, budget).map(|count| count > 0),
        };
        check(&document);
        assert!(result == Ok(true) || document.view().equals(original.view()));
    }
});
