//! Builds a value from the outside in, for the readers of text and CBOR.
//!
//! Values are packed into one buffer as they come. An array or object that outgrows the packed form leaves the buffer as a tree.

use crate::value::{ELEMENT_BYTES, MEMBER_BYTES};
use crate::{Budget, DEPTH_MAX, Error, Number, Step, Value, packed};

pub(crate) struct Builder<'a, 'b> {
    bytes: Vec<u8>,
    depth: usize,
    /// The data that has left the buffer.
    taken: usize,
    budget: &'a mut Budget<'b>,
}

/// A finished value.
pub(crate) enum Built {
    /// It lies in the buffer from here on.
    Packed(usize),
    Large(Value),
}

/// An array or object that is being filled.
pub(crate) struct Open {
    start: usize,
    count: usize,
    tree: Option<Value>,
    /// One bit for each name so far, so that few names need a search for a duplicate.
    names: u128,
}

impl<'a, 'b> Builder<'a, 'b> {
    /// `input` is the length of what is read.
    pub(crate) fn new(input: usize, budget: &'a mut Budget<'b>) -> Builder<'a, 'b> {
        let bytes = Vec::with_capacity((input + input / 4 + 16).min(2 * packed::BYTES_MAX));
        Builder { bytes, depth: 0, taken: 0, budget }
    }

    #[inline]
    pub(crate) fn scalar(&mut self, bytes: &[u8]) -> Built {
        self.bytes.extend_from_slice(bytes);
        Built::Packed(self.bytes.len() - bytes.len())
    }

    #[inline]
    pub(crate) fn number(&mut self, number: Number) -> Built {
        let (bytes, len) = packed::number(number);
        self.scalar(&bytes[..len])
    }

    #[inline]
    pub(crate) fn text(&mut self, text: &str) -> Result<Built, Error> {
        if text.len() > packed::TEXT_MAX {
            self.account(text.len())?;
            return Ok(Built::Large(Value::text(&[text.as_bytes()])));
        }
        let (head, len) = packed::text_head(text.len());
        let built = self.scalar(&head[..len]);
        self.bytes.extend_from_slice(text.as_bytes());
        Ok(built)
    }

    /// Begins a [`packed::ARRAY`] or [`packed::OBJECT`].
    pub(crate) fn open(&mut self, tag: u8) -> Result<Open, Error> {
        self.depth += 1;
        let open = Open { start: self.bytes.len(), count: 0, tree: None, names: 0 };
        self.bytes.extend_from_slice(&packed::empty(tag));
        if self.depth > DEPTH_MAX { Err(Error::TooDeep) } else { Ok(open) }
    }

    fn fits(&self, open: &Open) -> bool {
        open.tree.is_none() && self.bytes.len() - open.start <= packed::BYTES_MAX
    }

    #[inline]
    pub(crate) fn add_element(&mut self, open: &mut Open, value: Built) -> Result<(), Error> {
        if !(matches!(value, Built::Packed(_)) && self.fits(open)) {
            let (value, at) = (self.take(value)?, open.count);
            self.budget.allocate(ELEMENT_BYTES)?;
            let tree = self.tree(open)?;
            tree.insert(at, value);
            self.budget.may_store(tree.size().memory)?;
        }
        open.count += 1;
        Ok(())
    }

    /// A name that occurs again keeps its place and gets the new value.
    pub(crate) fn add_member(
        &mut self,
        open: &mut Open,
        name: Built,
        value: Built,
    ) -> Result<(), Error> {
        if let (&Built::Packed(at), Built::Packed(_)) = (&name, &value)
            && self.fits(open)
            && open.count < packed::MEMBERS_MAX
        {
            let name = packed::text(&self.bytes[at..]);
            let bit = 1 << (stdx::hash::hash_bytes(name) % 128);
            if open.names & bit == 0
                || packed::member(&self.bytes[open.start..], open.count, name).is_none()
            {
                (open.count, open.names) = (open.count + 1, open.names | bit);
                return Ok(());
            }
        }
        let (mut value, name) = (self.take(value)?, self.take(name)?);
        self.budget.allocate(MEMBER_BYTES)?;
        let tree = self.tree(open)?;
        if tree
            .update(&[Step::Member(name.name())], |old| std::mem::swap(old, &mut value))
            .is_none()
        {
            tree.push_member(name, value);
        }
        self.budget.may_store(tree.size().memory)
    }

    /// Moves the array or object out of the buffer, at whose end it lies.
    fn tree<'o>(&mut self, open: &'o mut Open) -> Result<&'o mut Value, Error> {
        let tree = match open.tree.take() {
            Some(tree) => tree,
            None => {
                packed::close(&mut self.bytes[open.start..], open.count);
                self.budget.allocate((open.count + 4) * MEMBER_BYTES)?;
                let mut tree = self.take(Built::Packed(open.start))?;
                tree.unpack();
                tree
            }
        };
        Ok(open.tree.insert(tree))
    }

    pub(crate) fn close(&mut self, open: Open) -> Built {
        self.depth -= 1;
        open.tree.map(Built::Large).unwrap_or_else(|| {
            packed::close(&mut self.bytes[open.start..], open.count);
            Built::Packed(open.start)
        })
    }

    /// Makes the latest value one of its own.
    pub(crate) fn take(&mut self, built: Built) -> Result<Value, Error> {
        let at = match built {
            Built::Large(value) => return Ok(value),
            Built::Packed(at) => at,
        };
        self.account(self.bytes.len() - at)?;
        let value = Value::from_packed(&self.bytes[at..]);
        self.bytes.truncate(at);
        Ok(value)
    }

    fn account(&mut self, bytes: usize) -> Result<(), Error> {
        self.taken += bytes;
        if self.taken > self.budget.size_max() {
            return Err(Error::TooLarge);
        }
        self.budget.allocate(bytes + bytes / 4)
    }
}
