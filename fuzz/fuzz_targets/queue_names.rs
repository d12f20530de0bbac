//! The names of keys, Celery's bindings and the times in jobs, as the queue detector reads them.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| queues::fuzz(input));
