//! Loops over the bytes of bitmaps. The compiler vectorises each for several processors, and the first call picks the version.

use multiversion::multiversion;

/// The number of set bits.
#[multiversion(targets("x86_64+avx2+popcnt", "x86_64+ssse3+popcnt"))]
pub fn ones(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let mut count = 0;
    for word in words {
        count += u64::from(u64::from_ne_bytes(*word).count_ones());
    }
    count + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
}

/// The index of the first byte that is not `skip`.
#[multiversion(targets("x86_64+avx2"))]
pub fn first_other_than(bytes: &[u8], skip: u8) -> Option<usize> {
    let mut same = 0;
    for block in bytes.as_chunks::<128>().0 {
        if block.iter().fold(0, |differing, byte| differing | (byte ^ skip)) != 0 {
            break;
        }
        same += block.len();
    }
    Some(same + bytes[same..].iter().position(|byte| *byte != skip)?)
}

/// Replaces each byte of `result` that `other` has too.
#[multiversion(targets("x86_64+avx2"))]
pub fn combine<F: Fn(u8, u8) -> u8>(result: &mut [u8], other: &[u8], with: F) {
    for (own, other) in result.iter_mut().zip(other) {
        *own = with(*own, *other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bit_is_found_at_every_place_and_length() {
        for (len, at) in (1..300).flat_map(|len| (0..len).map(move |at| (len, at))) {
            let mut bytes = vec![0; len];
            assert_eq!(first_other_than(&bytes, 0), None);
            bytes[at] = 1 << (at % 8);
            assert_eq!((ones(&bytes), first_other_than(&bytes, 0)), (1, Some(at)));
            combine(&mut bytes, &[0xff; 300], |own, other| own ^ other);
            assert_eq!(
                (ones(&bytes), first_other_than(&bytes, 0xff)),
                (8 * len as u64 - 1, Some(at))
            );
        }
    }
}
