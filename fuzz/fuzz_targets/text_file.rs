//! The text reader and the configuration loader above it: no panic, no zero byte in decoded text,
//! and nothing after `requirepass` in a diagnostic.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(text) = textfile::decode(bytes) {
        assert!(!text.contains(&0));
    }
    let _ = textfile::TimeUnit::Millis.convert(&String::from_utf8_lossy(bytes));
    let _ = textfile::decode_stream(bytes);
    assert_eq!(textfile::lookalike(bytes).is_none(), textfile::repair(bytes) == bytes);
    assert_eq!(textfile::redact(&[b"requirepass ", bytes].concat()), b"requirepass (redacted)");
    if let Err(error) = config::Loader::new(true).load(bytes, &mut |_, _| Ok(Vec::new())) {
        assert!(!error.message("7").is_empty());
        let _ = error.advice();
    }
    config::Rewrite::new(bytes).finish();
});
