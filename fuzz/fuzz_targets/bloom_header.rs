//! The header that BF.LOADCHUNK takes. A filter that is made of it has the same header, and keeps what it is given.
#![no_main]

use structures::bloom::Bloom;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut may_allocate = |bytes| bytes < 1 << 22;
    let Ok(Some(mut filter)) = Bloom::from_header(input, &mut may_allocate) else { return };
    assert_eq!(filter.header(), input);
    for item in input.chunks(9).take(20) {
        assert_eq!(filter.add(item, &mut may_allocate).is_ok(), filter.contains(item));
    }
});
