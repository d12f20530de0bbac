//! The global allocator and its options.

use structures::SmallSteps;
use tikv_jemallocator::Jemalloc;

#[global_allocator]
static ALLOCATOR: SmallSteps<Jemalloc> = SmallSteps(Jemalloc);

/// jemalloc's options. They are linked in because `cargo install --git` ignores `.cargo/config.toml`.
///
/// - All threads share one arena behind their caches. Otherwise only the thread that allocated a key
///   could reuse its memory, and after loading no thread could.
/// - Full nodes of streams and lists take 4 and 8 KiB. By default each would be a slab with 128 bytes
///   of bookkeeping, so four share one.
// SAFETY: jemalloc defines this symbol as a weak `const char *` for programs to override. A reference
// to an array is such a pointer, and the array ends with a zero.
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &[u8; 45] = b"narenas:1,slab_sizes:4096-4096:4|8192-8192:8\0";

#[cfg(test)]
mod tests {
    #[test]
    fn size_classes_are_those_of_the_linked_jemalloc() {
        for size in 1..=20_000 {
            let block = Vec::<u8>::with_capacity(size);
            // SAFETY: the block is live and comes from the global allocator, which is jemalloc.
            let usable = unsafe { tikv_jemallocator::usable_size(block.as_ptr()) };
            assert_eq!(stdx::class_size(size), usable, "{size} bytes");
        }
    }
}
