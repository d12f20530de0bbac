//! Active defragmentation: moves small allocations out of sparse slabs, so that the allocator can release those.
//!
//! The caller asks the allocator which blocks should move. A move changes no value, so snapshots and WATCH do not
//! notice it. What a snapshot shares with the keyspace stays where it is.

use std::alloc::{Layout, alloc, dealloc};
use std::marker::PhantomData;
use std::ptr::{self, NonNull};
use std::sync::Arc;

/// jemalloc's largest size class with slabs. Larger blocks have pages of their own.
const SMALL_MAX: usize = 14 << 10;

/// An address within a live block of the global allocator that has at most 14 KiB.
pub struct SmallBlock<'a>(*const u8, PhantomData<&'a u8>);

impl SmallBlock<'_> {
    /// The address.
    pub fn address(&self) -> *const u8 {
        self.0
    }
}

/// How far the defragmentation of one value has come. The value may change between two steps: then some blocks are
/// missed or examined twice.
#[derive(Clone, Copy, Debug)]
pub struct DefragCursor {
    /// The scan cursor of the value's table; `None` after its end.
    pub(crate) bucket: Option<u64>,
    /// The next node or rank.
    pub(crate) index: usize,
    /// The place at each of the first levels of a JSON document.
    levels: [u32; 6],
}

impl Default for DefragCursor {
    fn default() -> DefragCursor {
        DefragCursor { bucket: Some(0), index: 0, levels: [0; 6] }
    }
}

/// One step of defragmentation, which examines a limited number of blocks.
pub struct Defrag<'a> {
    should_move: &'a dyn Fn(SmallBlock<'_>) -> bool,
    left: usize,
    /// Blocks that were moved.
    pub hits: u64,
    /// Blocks that were examined and stayed.
    pub misses: u64,
}

impl<'a> Defrag<'a> {
    /// A step over about `blocks` blocks.
    pub fn new(should_move: &'a dyn Fn(SmallBlock<'_>) -> bool, blocks: usize) -> Defrag<'a> {
        Defrag { should_move, left: blocks.max(1), hits: 0, misses: 0 }
    }

    /// Whether the step has to end.
    pub fn is_spent(&self) -> bool {
        self.left == 0
    }

    /// Counts work that may examine no block.
    pub(crate) fn spend(&mut self) {
        self.left = self.left.saturating_sub(1);
    }

    /// # Safety
    /// Unless `size` is 0, `address` must lie in a live block of the global allocator that has `size` bytes.
    unsafe fn wants(&mut self, address: *const u8, size: usize) -> bool {
        self.spend();
        let moves =
            (1..=SMALL_MAX).contains(&size) && (self.should_move)(SmallBlock(address, PhantomData));
        *(if moves { &mut self.hits } else { &mut self.misses }) += 1;
        moves
    }

    /// Returns the block's address from now on.
    ///
    /// # Safety
    /// `block` must come from the global allocator with `layout`, and the caller must replace every pointer to it.
    #[must_use]
    pub(crate) unsafe fn block<T>(&mut self, block: NonNull<T>, layout: Layout) -> NonNull<T> {
        // SAFETY: the block is live and has this layout (caller).
        if unsafe { self.wants(block.as_ptr().cast(), layout.size()) } {
            // SAFETY: `wants` refuses empty layouts; the rest is the caller's promise.
            return unsafe { relocate(block.cast(), layout) }.cast();
        }
        block
    }

    pub(crate) fn boxed<T>(&mut self, boxed: &mut Box<T>) {
        let layout = Layout::new::<T>();
        // SAFETY: a box with a size owns a block of the global allocator with its value's layout. Between `read` and
        // `write` nothing can panic, so the box is dropped once, and it was the only pointer.
        unsafe {
            if self.wants(ptr::from_ref::<T>(boxed).cast(), layout.size()) {
                let old = NonNull::new_unchecked(Box::into_raw(ptr::read(boxed)));
                ptr::write(boxed, Box::from_raw(relocate(old.cast(), layout).as_ptr().cast()));
            }
        }
    }

    pub(crate) fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        // SAFETY: a boxed slice that is not empty is a block of its length.
        if unsafe { self.wants(bytes.as_ptr(), bytes.len()) } {
            *bytes = bytes.clone();
        }
    }

    pub(crate) fn vec<T>(&mut self, vec: &mut Vec<T>) {
        // SAFETY: a vector's capacity is a block, if it has any bytes.
        if unsafe { self.wants(vec.as_ptr().cast(), vec.capacity() * size_of::<T>()) } {
            let mut moved = Vec::with_capacity(vec.capacity());
            moved.append(vec);
            *vec = moved;
        }
    }

    /// Moves the block of an `Arc` that nobody shares, and returns its value for further moves.
    pub(crate) fn unshared<'v, T: Default>(&mut self, arc: &'v mut Arc<T>) -> Option<&'v mut T> {
        const { assert!(size_of::<T>() > 0 && align_of::<T>() <= 8) };
        let Some(value) = Arc::get_mut(arc) else {
            self.spend();
            return None;
        };
        // SAFETY: the value lies in the block of its `Arc`, after the two counts.
        if unsafe { self.wants(ptr::from_mut(value).cast(), size_of::<(usize, usize, T)>()) } {
            *arc = Arc::new(std::mem::take(value));
        }
        Arc::get_mut(arc)
    }

    /// Visits the buffers of a JSON document from the cursor on. True after the last one.
    pub(crate) fn document(
        &mut self,
        document: &mut json::Document,
        cursor: &mut DefragCursor,
    ) -> bool {
        let mut is_first = true;
        document.relocate(&mut cursor.levels, &mut |bytes| {
            let size = if bytes.is_empty() { 0 } else { size_of::<[usize; 2]>() + bytes.len() };
            let may_continue = std::mem::take(&mut is_first) || !self.is_spent();
            // SAFETY: `relocate` shows the contents of an `Arc`, which lie in its block after the two counts.
            may_continue.then(|| unsafe { self.wants(bytes.as_ptr(), size) })
        })
    }

    /// Visits the nodes from the cursor on. True after the last one.
    pub(crate) fn nodes<T>(
        &mut self,
        nodes: &mut std::collections::VecDeque<T>,
        cursor: &mut DefragCursor,
        visit: impl Fn(&mut T, &mut Self),
    ) -> bool {
        while let Some(node) = nodes.get_mut(cursor.index) {
            if self.is_spent() {
                return false;
            }
            visit(node, self);
            cursor.index += 1;
        }
        true
    }
}

/// Copies a block to a new one and frees it. Without memory it stays.
///
/// # Safety
/// As for [`Defrag::block`], and the layout must not be empty.
unsafe fn relocate(old: NonNull<u8>, layout: Layout) -> NonNull<u8> {
    // SAFETY: both blocks have this layout and are distinct, as the old one is still live. The copy is untyped, so it
    // keeps pointers and uninitialized bytes as they are.
    unsafe {
        let Some(new) = NonNull::new(alloc(layout)) else { return old };
        ptr::copy_nonoverlapping(old.as_ptr(), new.as_ptr(), layout.size());
        dealloc(old.as_ptr(), layout);
        new
    }
}
