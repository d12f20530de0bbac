//! The way to an allocator that serves steps of 8 bytes.
//!
//! With a quantum of 8 an entry of 56 bytes takes 56, not 64. The allocator then aligns a request
//! without an alignment of its own to 8 only, while its Rust binding believes in the platform's 16.
//! So every request aligned to 16 is rounded up to a multiple of 16 here: all classes of that form
//! begin at multiples of 16, since regions of one class stand side by side from the start of a page.

mod count;

use crate::size::class_size;
use std::alloc::{GlobalAlloc, Layout};

pub use count::{Counting, bytes_in_use, settle_thread, settled_bytes, stop_counting_thread};

/// Hands requests on to `A`, an allocator whose size classes step by 8 bytes, and counts them: [`bytes_in_use`].
pub struct SmallSteps<A>(pub A);

/// Up to so many bytes a block that grows is moved here. It would move anyway, to its new size class,
/// and the allocator has fast paths for taking and releasing, and none for that.
const MOVED_MAX: usize = 4096;

/// What is asked for in place of `layout`.
#[inline]
fn stepped(layout: Layout) -> Layout {
    if layout.align() <= 8 { layout } else { layout.pad_to_align() }
}

/// Counts a block that was asked for with `size` bytes, if there is one, in place of `old` bytes.
#[inline]
fn counted(block: *mut u8, size: usize, old: usize) -> *mut u8 {
    if !block.is_null() {
        count::add(class_size(size).wrapping_sub(old));
    }
    block
}

// SAFETY: every request goes to `A`, which is an allocator, with a layout that depends on the
// caller's layout alone (so that allocation and release agree), has its alignment and at least its
// size.
unsafe impl<A: GlobalAlloc> GlobalAlloc for SmallSteps<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise (a size above 0) holds for the rounded size too.
        counted(unsafe { self.0.alloc(stepped(layout)) }, stepped(layout).size(), 0)
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        counted(unsafe { self.0.alloc_zeroed(stepped(layout)) }, stepped(layout).size(), 0)
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count::add(class_size(stepped(layout).size()).wrapping_neg());
        // SAFETY: `block` was allocated by `A` with this very layout, see `stepped`.
        unsafe { self.0.dealloc(block, stepped(layout)) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let size = if layout.align() <= 8 { size } else { size.next_multiple_of(layout.align()) };
        if layout.size() < size && size <= MOVED_MAX {
            // SAFETY: the alignment is a layout's, and `size` is small, above 0 and what `stepped` gives.
            // The new block is another one and larger, so it takes the old one's bytes; that is
            // released as the caller has described it, and only if there is a new one.
            unsafe {
                let new = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                if !new.is_null() {
                    new.copy_from_nonoverlapping(block, layout.size());
                    self.dealloc(block, layout);
                }
                return new;
            }
        }
        // SAFETY: as in `dealloc`; the caller promises that `size` rounded up to the alignment
        // does not overflow, and the new block's layout is what `stepped` gives for it.
        let new = unsafe { self.0.realloc(block, stepped(layout), size) };
        counted(new, size, class_size(stepped(layout).size()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::alloc::System;

    #[test]
    fn blocks_aligned_to_sixteen_are_asked_for_in_multiples_of_it() {
        for (size, align, wanted) in [(52, 16, 64), (56, 8, 56), (64, 16, 64), (100, 64, 128)] {
            let layout = Layout::from_size_align(size, align).unwrap();
            assert_eq!(stepped(layout), Layout::from_size_align(wanted, align).unwrap());
        }
    }

    /// One test, for the count is the whole process's.
    #[test]
    fn blocks_keep_their_bytes_and_are_counted_by_any_number_of_threads() {
        grow_blocks(|bytes| assert_eq!(bytes_in_use(), bytes));
        for _ in 0..100 {
            std::thread::scope(|scope| {
                for _ in 0..4 {
                    scope.spawn(|| (0..200).for_each(|_| grow_blocks(|_| ())));
                }
            });
        }
        grow_blocks(|bytes| assert_eq!(bytes_in_use(), bytes));
    }

    fn grow_blocks(in_use: impl Fn(usize)) {
        let allocator = SmallSteps(System);
        for (align, size) in [(1, 53), (8, 1000), (16, 1000), (64, 60), (1, 9000), (64, 9000)] {
            let layout = Layout::from_size_align(52, align).unwrap();
            // SAFETY: the sizes are not 0, and each block is released with its own layout.
            unsafe {
                let block = allocator.alloc_zeroed(layout);
                block.add(51).write(7);
                let grown = allocator.realloc(block, layout, size);
                assert_eq!((grown.add(51).read(), grown.addr() % align), (7, 0));
                in_use(class_size(size.next_multiple_of(align)));
                allocator.dealloc(grown, Layout::from_size_align(size, align).unwrap());
            }
        }
    }
}
