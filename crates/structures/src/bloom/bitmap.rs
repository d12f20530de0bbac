//! The bits of one layer. The lowest bit of a byte comes first.

use crate::{Defrag, PAGE_SIZE, PagedStr, StrRef, class_size};

/// Bytes that never change their number. Large ones lie in pages, which a snapshot shares.
#[derive(Clone)]
pub struct Bitmap(Form);

#[derive(Clone)]
enum Form {
    Whole(Box<[u8]>),
    Paged(PagedStr),
}

/// Longer bitmaps are paged. Less than a third of those pages is unused.
const WHOLE_MAX: usize = 2 * PAGE_SIZE;

impl From<Vec<u8>> for Bitmap {
    fn from(bytes: Vec<u8>) -> Bitmap {
        Bitmap(if bytes.len() > WHOLE_MAX {
            Form::Paged(PagedStr::from_vec(bytes).with_all_pages())
        } else {
            Form::Whole(bytes.into())
        })
    }
}

impl PartialEq for Bitmap {
    fn eq(&self, other: &Bitmap) -> bool {
        match (&self.0, &other.0) {
            (Form::Whole(ours), Form::Whole(theirs)) => ours == theirs,
            (Form::Paged(ours), Form::Paged(theirs)) => ours.pieces().eq(theirs.pieces()),
            _ => false,
        }
    }
}

impl Bitmap {
    /// All of it is allocated at once, so that it counts against the limits before items arrive.
    pub(super) fn zeroed(len: usize) -> Bitmap {
        Bitmap(if len > WHOLE_MAX {
            Form::Paged(PagedStr::zeroed(len))
        } else {
            Form::Whole(vec![0; len].into())
        })
    }

    pub(super) fn unshare(&mut self) {
        if let Form::Paged(pages) = &mut self.0 {
            let mut copy = PagedStr::new();
            pages.pieces().for_each(|piece| copy.append(piece));
            *pages = copy.with_all_pages();
        }
    }

    /// Its bytes.
    pub fn as_str(&self) -> StrRef<'_> {
        match &self.0 {
            Form::Whole(bytes) => StrRef::Bytes(bytes),
            Form::Paged(pages) => StrRef::Paged(pages),
        }
    }

    /// Calls `each` with its bytes, in order. Bitmaps of one length have the same pieces.
    pub fn each_piece<E>(&self, each: &mut dyn FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        match &self.0 {
            Form::Whole(bytes) => each(bytes),
            Form::Paged(pages) => pages.pieces().try_for_each(each),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.as_str().len()
    }

    #[inline]
    pub(super) fn has_all(&self, mut bits: impl Iterator<Item = usize>) -> bool {
        match &self.0 {
            Form::Whole(bytes) => bits.all(|bit| bytes[bit / 8] & (1 << (bit % 8)) != 0),
            Form::Paged(pages) => bits.all(|bit| is_set(pages, bit)),
        }
    }

    #[inline]
    pub(super) fn set_all(&mut self, bits: impl Iterator<Item = usize>) {
        match &mut self.0 {
            Form::Whole(bytes) => bits.for_each(|bit| bytes[bit / 8] |= 1 << (bit % 8)),
            Form::Paged(pages) => {
                // Reading them all first lets the cache misses overlap, and leaves more pages shared.
                let unset: smallvec::SmallVec<[usize; 24]> =
                    bits.filter(|bit| !is_set(pages, *bit)).collect();
                unset.into_iter().for_each(|bit| *pages.byte_mut(bit / 8) |= 1 << (bit % 8));
            }
        }
    }

    /// Overwrites bytes within it.
    pub(super) fn write_at(&mut self, at: usize, bytes: &[u8]) {
        match &mut self.0 {
            Form::Whole(all) => all[at..at + bytes.len()].copy_from_slice(bytes),
            Form::Paged(pages) => pages.write_at(at, bytes),
        }
    }

    pub(super) fn mem_usage(&self) -> usize {
        match &self.0 {
            Form::Whole(bytes) => class_size(bytes.len()),
            Form::Paged(pages) => pages.len().next_multiple_of(PAGE_SIZE),
        }
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        match &self.0 {
            Form::Whole(bytes) => bytes.len(),
            Form::Paged(pages) => pages.unshared_bytes(),
        }
    }

    pub(super) fn defrag(&mut self, defrag: &mut Defrag<'_>) {
        if let Form::Whole(bytes) = &mut self.0 {
            defrag.bytes(bytes);
        }
    }
}

#[inline]
fn is_set(pages: &PagedStr, bit: usize) -> bool {
    pages.byte_at(bit / 8).is_some_and(|byte| byte & (1 << (bit % 8)) != 0)
}
