//! The allocator's size classes, so that requests name the size that they get anyway.
//!
//! jemalloc (with a quantum of 8 bytes) serves 8, 16, ... 64 and from there four classes per
//! doubling: 80, 96, 112, 128, 160, ... A buffer that always asks for a whole class needs no
//! capacity field (its class follows from its length) and grows within the class for nothing.
//! Other allocators lose nothing by it.

/// The smallest size class that holds `n` bytes.
#[inline]
pub const fn class_size(n: usize) -> usize {
    if n <= 64 {
        return if n == 0 { 8 } else { (n + 7) & !7 };
    }
    let group = usize::BITS - 1 - (n - 1).leading_zeros();
    let step = 1usize << (group - 2);
    (n + step - 1) & !(step - 1)
}
