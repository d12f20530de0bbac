//! A byte vector behind one pointer: length and capacity stand before the bytes.
//!
//! For string values that are too big to stand inside their key's entry. `Vec<u8>` in a box would
//! cost one more allocation and 8 bytes more. Copies share the bytes until one of them is changed, so that
//! a snapshot takes a string by pointer.

use crate::size::class_size;
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error, realloc};
use std::ptr::{self, NonNull};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};

#[repr(C)]
struct Head {
    len: u32,
    /// Bytes that fit behind the head.
    capacity: u32,
    /// Handles that point here.
    owners: AtomicUsize,
}

const HEAD: usize = size_of::<Head>();

/// Bytes with room to grow, less than 4 GiB of them.
///
/// Invariant: points to a [`Head`] with `capacity` bytes behind it, allocated as
/// `layout(capacity)`, the first `len` of them initialised, `len <= capacity`. While there
/// are several owners, nothing but their number changes.
pub(crate) struct ThinStr(NonNull<Head>);

// SAFETY: plain bytes that only their sole owner changes or frees; owners are counted atomically.
unsafe impl Send for ThinStr {}
// SAFETY: as above; a shared handle gives read access only.
unsafe impl Sync for ThinStr {}

fn layout(capacity: u32) -> Layout {
    Layout::from_size_align(HEAD + capacity as usize, 8)
        .expect("a string in memory is below isize::MAX")
}

/// The capacity that comes with the size class for `n` bytes.
fn round(n: usize) -> u32 {
    u32::try_from(class_size(HEAD + n) - HEAD).expect("longer strings are in pages")
}

impl ThinStr {
    /// A string with room for at least `capacity` bytes.
    pub(crate) fn with_capacity(capacity: usize) -> ThinStr {
        let capacity = round(capacity);
        let layout = layout(capacity);
        // SAFETY: the layout holds at least the head, so it is not empty.
        let ptr = unsafe { alloc(layout) }.cast::<Head>();
        let Some(ptr) = NonNull::new(ptr) else { handle_alloc_error(layout) };
        // SAFETY: the allocation is big enough and aligned for a head.
        unsafe { ptr.write(Head { len: 0, capacity, owners: AtomicUsize::new(1) }) };
        ThinStr(ptr)
    }

    /// A copy of `bytes` with no room beyond the size class.
    pub(crate) fn from_slice(bytes: &[u8]) -> ThinStr {
        let mut new = ThinStr::with_capacity(bytes.len());
        new.extend(bytes);
        new
    }

    fn head(&self) -> &Head {
        // SAFETY: points to an initialised head (invariant).
        unsafe { self.0.as_ref() }
    }

    fn data(&self) -> *mut u8 {
        // SAFETY: the bytes start right behind the head, within the allocation.
        unsafe { self.0.as_ptr().cast::<u8>().add(HEAD) }
    }

    /// Number of bytes.
    pub(crate) fn len(&self) -> usize {
        self.head().len as usize
    }

    fn capacity(&self) -> usize {
        self.head().capacity as usize
    }

    /// A copy has the same bytes. If not, all that former copies have read lies before what is written now.
    fn is_shared(&self) -> bool {
        self.head().owners.load(Acquire) > 1
    }

    /// True if it can be changed, and have `len` bytes, without being copied.
    pub(crate) fn changes_in_place(&self, len: usize) -> bool {
        len <= self.capacity() && !self.is_shared()
    }

    /// The bytes.
    pub(crate) fn bytes(&self) -> &[u8] {
        // SAFETY: the first `len` bytes are initialised (invariant).
        unsafe { std::slice::from_raw_parts(self.data(), self.len()) }
    }

    /// The bytes, writable.
    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        self.reserve(self.len());
        // SAFETY: as in `bytes`; `self` is the sole owner now, and borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.data(), self.len()) }
    }

    /// Makes room for `capacity` bytes in all, of which this handle is the sole owner.
    fn reserve(&mut self, capacity: usize) {
        if self.is_shared() {
            let mut own = ThinStr::with_capacity(capacity.max(self.len()));
            own.extend(self.bytes());
            *self = own;
            return;
        }
        if capacity <= self.capacity() {
            return;
        }
        let (old, capacity) = (self.head().capacity, round(capacity));
        let layout_new = layout(capacity);
        // SAFETY: allocated with `layout(old)` (invariant), and nobody else's; the new size is not zero.
        let ptr = unsafe { realloc(self.0.as_ptr().cast(), layout(old), layout_new.size()) };
        self.0 = NonNull::new(ptr.cast()).unwrap_or_else(|| handle_alloc_error(layout_new));
        // SAFETY: the head was moved along and is ours.
        unsafe { self.0.as_mut() }.capacity = capacity;
    }

    /// Makes room for `len` bytes and, if that takes an allocation, for as many again, up to `most`.
    pub(crate) fn make_room(&mut self, len: usize, most: usize) {
        if len > self.capacity() {
            self.reserve((2 * len).min(most).max(len));
        }
    }

    /// Appends `bytes`.
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        let len = self.len();
        self.reserve(len + bytes.len());
        // SAFETY: `len + bytes.len()` bytes fit and are ours (reserved); `bytes` is borrowed from elsewhere, as
        // `self` is borrowed exclusively.
        unsafe {
            ptr::copy_nonoverlapping(bytes.as_ptr(), self.data().add(len), bytes.len());
            self.0.as_mut().len = (len + bytes.len()) as u32;
        }
    }

    /// Makes the string at least `len` bytes long, with zeros.
    pub(crate) fn grow_to(&mut self, len: usize) {
        let old = self.len();
        if len <= old {
            return;
        }
        self.reserve(len);
        // SAFETY: `len` bytes fit and are ours (reserved); those behind the old length are overwritten by zeros
        // before they count as initialised.
        unsafe {
            ptr::write_bytes(self.data().add(old), 0, len - old);
            self.0.as_mut().len = len as u32;
        }
    }

    /// Replaces the content if it fits without wasting more than half, and no copy has it; false if not.
    pub(crate) fn replace(&mut self, bytes: &[u8]) -> bool {
        if !self.changes_in_place(bytes.len()) || bytes.len() < self.capacity() / 2 {
            return false;
        }
        // SAFETY: `bytes` fits, and is borrowed from elsewhere (`self` is the sole owner, and borrowed exclusively).
        unsafe {
            ptr::copy_nonoverlapping(bytes.as_ptr(), self.data(), bytes.len());
            self.0.as_mut().len = bytes.len() as u32;
        }
        true
    }

    pub(crate) fn defrag(&mut self, defrag: &mut crate::Defrag<'_>) {
        if !self.is_shared() {
            // SAFETY: allocated with this layout (invariant); this is the sole owner.
            self.0 = unsafe { defrag.block(self.0, layout(self.head().capacity)) };
        }
    }

    /// Bytes requested from the allocator; shared ones count in full.
    pub(crate) fn mem_usage(&self) -> usize {
        HEAD + self.capacity()
    }
}

impl Clone for ThinStr {
    fn clone(&self) -> ThinStr {
        // Each owner takes memory, so their number can't overflow.
        self.head().owners.fetch_add(1, Relaxed);
        ThinStr(self.0)
    }
}

impl Drop for ThinStr {
    fn drop(&mut self) {
        if self.is_shared() && self.head().owners.fetch_sub(1, AcqRel) > 1 {
            return;
        }
        // SAFETY: allocated with this layout (invariant); this was the last owner.
        unsafe { dealloc(self.0.as_ptr().cast(), layout(self.head().capacity)) };
    }
}

#[cfg(test)]
mod tests {
    use super::ThinStr;

    #[test]
    fn grows_and_keeps_its_bytes() {
        let mut text = ThinStr::from_slice(b"abc");
        let mut model = b"abc".to_vec();
        for i in 0..300usize {
            let piece = vec![i as u8; i % 7];
            text.extend(&piece);
            model.extend_from_slice(&piece);
            if i % 50 == 0 {
                model.resize(model.len() + 3, 0);
                text.grow_to(model.len());
            }
            assert_eq!(text.bytes(), model);
        }
        text.bytes_mut()[0] = b'z';
        assert_eq!(text.bytes()[0], b'z');
        assert!(!text.replace(b"x"));
        let same = vec![7; text.len()];
        assert!(text.replace(&same));
        assert_eq!(text.bytes(), same);
    }

    #[test]
    fn no_change_reaches_a_copy_that_another_thread_reads_and_drops() {
        let changes: [fn(&mut ThinStr); 4] = [
            |text| text.bytes_mut()[0] ^= 1,
            |text| text.extend(b"x"),
            |text| text.grow_to(text.len() + 1),
            |text| _ = text.replace(&vec![text.bytes()[0] ^ 1; text.len()]),
        ];
        let mut text = ThinStr::from_slice(&[0; 100]);
        let (copies, to_check) = std::sync::mpsc::sync_channel::<(ThinStr, Vec<u8>)>(1);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                to_check.into_iter().for_each(|(copy, was)| assert!(copy.bytes() == was))
            });
            for change in changes.iter().cycle().take(10_000) {
                let copy = text.clone();
                assert!(std::ptr::eq(copy.bytes(), text.bytes()));
                copies.send((copy, text.bytes().to_vec())).unwrap();
                change(&mut text);
            }
            drop(copies);
        });
        assert!(text.len() == 5100 && !text.is_shared());
    }
}
