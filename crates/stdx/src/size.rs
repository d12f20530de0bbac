//! The allocator's size classes, so that requests name the size that they get anyway.
//!
//! jemalloc (with a quantum of 8 bytes) serves 8, 16, ... 64 and from there four classes per
//! doubling: 80, 96, 112, 128, 160, ... A buffer that always asks for a whole class needs no
//! capacity field (its class follows from its length) and grows within the class for nothing.
//! Other allocators lose nothing by it.

/// The step between jemalloc's smallest classes, read from the variable that configures its build.
/// `.cargo/config.toml` sets it, but `cargo install --git` ignores that file and gets the default.
const QUANTUM: usize = match option_env!("JEMALLOC_SYS_WITH_LG_QUANTUM") {
    None => 16,
    Some(exponent) => match exponent.as_bytes() {
        b"3" => 8,
        b"4" => 16,
        _ => panic!("JEMALLOC_SYS_WITH_LG_QUANTUM must be 3 or 4"),
    },
};

/// The smallest size class that holds `n` bytes.
#[inline]
pub const fn class_size(n: usize) -> usize {
    if n <= 64 {
        return if n <= 8 { 8 } else { (n + QUANTUM - 1) & !(QUANTUM - 1) };
    }
    let group = usize::BITS - 1 - (n - 1).leading_zeros();
    let step = 1usize << (group - 2);
    (n + step - 1) & !(step - 1)
}
