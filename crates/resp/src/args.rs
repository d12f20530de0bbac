//! The arguments of a request: borrowed from a read buffer, or owned.

use crate::encode::head_len;

/// A request's arguments, as ranges of one buffer.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    pub(crate) buffer: &'a [u8],
    pub(crate) ranges: &'a [(u32, u32)],
    /// Where [`Args::encoded`] begins.
    pub(crate) encoded_at: Option<u32>,
}

impl<'a> Args<'a> {
    /// Arguments that lie at `ranges` (start, end) of `buffer`.
    pub fn new(buffer: &'a [u8], ranges: &'a [(u32, u32)]) -> Args<'a> {
        Args { buffer, ranges, encoded_at: None }
    }

    /// How many arguments there are, the command's name included.
    #[inline]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// True for a request without any argument (it is never handed out by the decoder).
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The argument at `index`, if there is one.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        let &(start, end) = self.ranges.get(index)?;
        self.buffer.get(start as usize..end as usize)
    }

    /// The argument at `index`; the caller has checked the arity.
    #[inline]
    pub fn at(&self, index: usize) -> &'a [u8] {
        let (start, end) = self.ranges[index];
        &self.buffer[start as usize..end as usize]
    }

    /// All arguments in order.
    pub fn iter(&self) -> ArgsIter<'a> {
        ArgsIter { args: *self, next: 0 }
    }

    /// The arguments from `from` on.
    pub fn tail(&self, from: usize) -> Args<'a> {
        Args::new(self.buffer, &self.ranges[from.min(self.ranges.len())..])
    }

    /// True if argument `index` is there and equals `word`, letters of either case.
    #[inline]
    pub fn is(&self, index: usize, word: &str) -> bool {
        self.get(index).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// The whole request as [`encode_command`](crate::encode_command) writes it, if the decoder has found it so: nearly
    /// every client sends these very bytes.
    #[inline]
    pub fn encoded(&self) -> Option<&'a [u8]> {
        self.buffer.get(self.encoded_at? as usize..self.ranges.last()?.1 as usize + 2)
    }

    /// How many bytes the request has as [`encode_command`](crate::encode_command) writes it.
    pub fn encoded_len(&self) -> usize {
        let words = self.iter().map(|arg| head_len(arg.len()) + arg.len() + 2);
        head_len(self.len()) + words.sum::<usize>()
    }

    /// [`Args::encoded_len`], if that reaches `bytes`. For a small request it costs no walk over the arguments.
    #[inline]
    pub fn encoded_len_from(&self, bytes: usize) -> Option<usize> {
        // An argument's head and line ends take at most 15 bytes.
        let bound = self.buffer.len() + 15 * (self.len() + 1);
        (bound >= bytes).then(|| self.encoded_len()).filter(|len| *len >= bytes)
    }

    /// The first `count` arguments, if there are so many.
    pub fn head(&self, count: usize) -> Option<Args<'a>> {
        Some(Args::new(self.buffer, self.ranges.get(..count)?))
    }

    /// A copy that owns its bytes.
    pub fn to_owned_args(&self) -> OwnedArgs {
        let total = self.iter().map(<[u8]>::len).sum();
        let mut owned =
            OwnedArgs { buffer: Vec::with_capacity(total), ranges: Vec::with_capacity(self.len()) };
        for arg in self.iter() {
            owned.push(arg);
        }
        owned
    }
}

impl std::ops::Index<usize> for Args<'_> {
    type Output = [u8];
    fn index(&self, index: usize) -> &[u8] {
        self.at(index)
    }
}

impl std::fmt::Debug for Args<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter().map(String::from_utf8_lossy)).finish()
    }
}

/// Iterator over the arguments of a request.
#[derive(Clone)]
pub struct ArgsIter<'a> {
    args: Args<'a>,
    next: usize,
}

impl<'a> Iterator for ArgsIter<'a> {
    type Item = &'a [u8];
    fn next(&mut self) -> Option<&'a [u8]> {
        let item = self.args.get(self.next)?;
        self.next += 1;
        Some(item)
    }
    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.args.len() - self.next.min(self.args.len());
        (left, Some(left))
    }
}

impl ExactSizeIterator for ArgsIter<'_> {}

/// Arguments that own their bytes: a command queued by MULTI, or one that blocks.
#[derive(Clone, Default)]
pub struct OwnedArgs {
    buffer: Vec<u8>,
    ranges: Vec<(u32, u32)>,
}

impl OwnedArgs {
    /// Builds the arguments of a command from its parts.
    pub fn from_parts<T: AsRef<[u8]>>(parts: &[T]) -> OwnedArgs {
        let mut owned = OwnedArgs {
            buffer: Vec::with_capacity(parts.iter().map(|part| part.as_ref().len()).sum()),
            ranges: Vec::with_capacity(parts.len()),
        };
        for part in parts {
            owned.push(part.as_ref());
        }
        owned
    }

    /// Forgets the arguments, and keeps the room that they had.
    pub fn clear(&mut self) {
        self.buffer.clear();
        self.ranges.clear();
    }

    /// Adds one argument at the end. Panics beyond 4 GiB in all, which the decoder's limits exclude.
    pub fn push(&mut self, arg: &[u8]) {
        let start = u32::try_from(self.buffer.len()).expect("arguments of one command fit 4 GiB");
        let end = u32::try_from(self.buffer.len() + arg.len())
            .expect("arguments of one command fit 4 GiB");
        self.buffer.extend_from_slice(arg);
        self.ranges.push((start, end));
    }

    /// The same arguments, borrowed.
    pub fn as_args(&self) -> Args<'_> {
        Args::new(&self.buffer, &self.ranges)
    }

    /// Bytes held on the heap.
    pub fn mem_usage(&self) -> usize {
        self.buffer.capacity() + self.ranges.capacity() * size_of::<(u32, u32)>()
    }
}

impl std::fmt::Debug for OwnedArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.as_args().fmt(f)
    }
}
