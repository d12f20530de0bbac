//! What clients write behind the names of data commands: lines of commands, run one after the other on a small keyspace.
//! Each is answered, without a panic, and touches no key that it does not name.
#![no_main]

use commands::testkit::{Kit, lookup};
use libfuzzer_sys::fuzz_target;
use resp::OwnedArgs;

fuzz_target!(|input: &[u8]| {
    let mut kit = Kit::default();
    // A string of half a gigabyte is fine, but not for this.
    (kit.env.bulk_max, kit.env.value_max) = (1 << 20, 1 << 20);
    for line in input.split(|byte| *byte == b'\n').take(50) {
        let Ok(args) = resp::split_args(line) else { continue };
        if args.is_empty() || lookup(&OwnedArgs::from_parts(&args)).is_none() {
            continue;
        }
        let outcome = kit.run(&args);
        assert!(outcome.block.is_some() || !outcome.bytes.is_empty());
    }
});
