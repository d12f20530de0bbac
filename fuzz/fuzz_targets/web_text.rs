//! The texts that the HTTP endpoint and the console parse, and the escaping of metric labels.
#![no_main]

use web::replies::Record;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    let _ = web::endpoint::Login::parse(data);
    let _ = web::console::ClusterNode::parse(&text);
    let _ = web::console::split_address(&text);
    let _ = (Record::from_info(&text), Record::from_list(&text));
    let mut metrics = web::metrics::Metrics::default();
    metrics.gauge("name", "Help.", &[("label", &text)], 1.0);
    assert_eq!(metrics.finish().lines().count(), 3);
});
