//! Challenges and answers of any bytes: a machine survives each, and no answer that the fuzzer makes up proves a password.
#![no_main]

use libfuzzer_sys::fuzz_target;
use proof::{Challenge, Request};

fuzz_target!(|data: &[u8]| {
    let challenge = Challenge::new(b"app", b"secret", ([10, 0, 0, 3], 6380).into(), b"seed");
    for reply in [data, &[b"PROOF 1 ", data].concat()] {
        assert!(!challenge.check(reply).is_proven());
    }
    let words = Vec::from_iter(data.split(|byte| *byte == b' ')).try_into().ok();
    if let Some(request) = words.and_then(Request::parse) {
        let answer = request.answer(&[stdx::password_hash(b"other")], true, b"seed");
        assert!(answer.is_none_or(|answer| !challenge.check(answer.as_bytes()).is_proven()));
    }
});
