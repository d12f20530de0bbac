//! The texts that the HTTP endpoint parses, and the escaping of metric labels.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    let _ = web::endpoint::Login::parse(data);
    let mut metrics = web::metrics::Metrics::default();
    metrics.gauge("name", "Help.", &[("label", &text)], 1.0);
    assert_eq!(metrics.finish().lines().count(), 3);
});
