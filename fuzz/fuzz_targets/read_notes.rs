//! A master's notes of keys that were read: whatever they say, they change no data.
#![no_main]

use keyspace::{Keyspace, MemoryPolicy, StripeBy};
use libfuzzer_sys::fuzz_target;
use stdx::UnixMs;
use structures::Entry;

fuzz_target!(|notes: &[u8]| {
    let space = Keyspace::new(2, 2, StripeBy::Hash);
    assert!(space.add_loaded(0, Entry::new_str(b"k", b"v", None), 0).is_ok());
    for policy in [MemoryPolicy::Lru, MemoryPolicy::Lfu { log_factor: 10, decay_minutes: 1 }] {
        space.apply_read_notes(notes, policy, UnixMs(1_000_000));
    }
    assert_eq!(space.key_count(), 1);
});
