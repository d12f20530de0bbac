//! The allocator's small size classes by number, and sizes told by samples.

pub use stdx::class_size;

/// Number of classes that have an index: 8 to 2048 bytes.
pub(crate) const CLASS_COUNT: usize = 28;

/// Sizes of the indexed classes. The first eight indexes step by 8 bytes, so with an allocator that steps by 16, two
/// of them share a size.
pub(crate) const CLASSES: [u16; CLASS_COUNT] = {
    let mut sizes = [0u16; CLASS_COUNT];
    let (mut i, mut n) = (0, 1);
    while i < CLASS_COUNT {
        sizes[i] = class_size(n) as u16;
        n = if n < 64 { n + 8 } else { sizes[i] as usize + 1 };
        i += 1;
    }
    sizes
};

/// Index of the smallest class that holds `n` bytes, `n` at most 2048.
#[inline]
pub(crate) const fn class_index(n: usize) -> usize {
    if n <= 64 {
        return if n == 0 { 0 } else { (n - 1) / 8 };
    }
    let group = (usize::BITS - 1 - (n - 1).leading_zeros()) as usize;
    8 + (group - 6) * 4 + ((n - 1 - (1 << group)) >> (group - 2))
}

/// Elements that an estimate of a size looks at.
pub(crate) const SAMPLES: usize = 8;

/// About the sum of `count` sizes, of which these are some.
pub(crate) fn sum_by_samples(count: usize, some: impl Iterator<Item = usize>) -> usize {
    let (seen, sum) = some.fold((0, 0), |(seen, sum), bytes| (seen + 1, sum + bytes));
    if seen == count { sum } else { (sum / seen.max(1)).saturating_mul(count) }
}

/// The same for things in a row, by some of them that are spread over it.
pub(crate) fn sum_of_row<T>(row: &std::collections::VecDeque<T>, bytes: fn(&T) -> usize) -> usize {
    sum_by_samples(row.len(), row.iter().step_by((row.len() / SAMPLES).max(1)).map(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_those_of_jemalloc() {
        let known =
            [8, 16, 24, 32, 40, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320, 384, 448];
        assert_eq!(&CLASSES[..known.len()], &known);
        assert_eq!(CLASSES[CLASS_COUNT - 1], 2048);
        assert_eq!(class_size(8193), 10240);
        for n in 0..=2048 {
            assert_eq!(usize::from(CLASSES[class_index(n)]), class_size(n), "{n}");
            assert!(class_size(n) >= n);
        }
    }
}
