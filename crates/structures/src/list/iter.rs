//! Reading a list. A compressed node is decompressed for the reader, and stays compressed in the list.

use super::node::Node;
use super::{List, ListNode, Repr};
use crate::Elem;
use crate::listpack::{HEADER, Listpack, ListpackIter};
use std::borrow::Cow;
use std::rc::Rc;

/// An element of a list. It may keep a decompressed node alive.
#[derive(Clone)]
pub struct ListElem<'a>(Source<'a>);

#[derive(Clone)]
enum Source<'a> {
    List(Elem<'a>),
    /// A decompressed node and the element's offset in it.
    Copy(Rc<Listpack>, usize),
}

impl ListElem<'_> {
    /// The element itself.
    #[inline]
    pub fn elem(&self) -> Elem<'_> {
        match &self.0 {
            Source::List(elem) => *elem,
            Source::Copy(pack, at) => pack.elem_at(*at),
        }
    }

    /// The element's text in a vector of its own.
    pub fn to_vec(self) -> Vec<u8> {
        self.elem().to_vec()
    }
}

/// Walks the elements of one node.
enum NodeIter<'a> {
    Packed(ListpackIter<'a>),
    Plain(Option<&'a [u8]>),
    /// A decompressed node, and the offsets between which elements are left.
    Copy(Rc<Listpack>, usize, usize),
}

/// Which elements of a node are wanted, by their number in it.
#[derive(Clone, Copy)]
enum Span {
    All,
    From(usize),
    Through(usize),
}

impl<'a> NodeIter<'a> {
    fn new(content: ListNode<'a>, span: Span) -> NodeIter<'a> {
        let pack = match content {
            ListNode::Plain(text) => return NodeIter::Plain(Some(text)),
            ListNode::Packed(pack) => pack,
        };
        let offset = |number: usize| pack.seek(number).unwrap_or(pack.end());
        let (front, back) = match span {
            Span::All => (HEADER, pack.end()),
            Span::From(first) => (offset(first), pack.end()),
            Span::Through(last) => (HEADER, offset(last + 1)),
        };
        match pack {
            Cow::Borrowed(pack) => NodeIter::Packed(ListpackIter::between(pack, front, back)),
            Cow::Owned(pack) => NodeIter::Copy(Rc::new(pack), front, back),
        }
    }

    #[inline]
    fn next(&mut self) -> Option<ListElem<'a>> {
        Some(ListElem(match self {
            NodeIter::Packed(iter) => Source::List(iter.next()?),
            NodeIter::Plain(text) => Source::List(Elem::Bytes(text.take()?)),
            NodeIter::Copy(_, front, back) if front == back => return None,
            NodeIter::Copy(pack, front, _) => {
                let at = std::mem::replace(front, pack.decode_at(*front).1);
                Source::Copy(Rc::clone(pack), at)
            }
        }))
    }

    #[inline]
    fn next_back(&mut self) -> Option<ListElem<'a>> {
        Some(ListElem(match self {
            NodeIter::Packed(iter) => Source::List(iter.next_back()?),
            NodeIter::Plain(text) => Source::List(Elem::Bytes(text.take()?)),
            NodeIter::Copy(_, front, back) if front == back => return None,
            NodeIter::Copy(pack, _, back) => {
                *back = pack.before(*back);
                Source::Copy(Rc::clone(pack), *back)
            }
        }))
    }
}

impl List {
    /// The element with this index; negative ones count from the end.
    #[inline]
    pub fn get(&self, index: i64) -> Option<ListElem<'_>> {
        let (_, content, inside) = self.locate(self.position(index)?);
        Some(ListElem(match content {
            ListNode::Plain(text) => Source::List(Elem::Bytes(text)),
            ListNode::Packed(Cow::Borrowed(pack)) => Source::List(pack.get(inside)?),
            ListNode::Packed(Cow::Owned(pack)) => {
                let at = pack.seek(inside)?;
                Source::Copy(Rc::new(pack), at)
            }
        }))
    }

    /// All elements.
    pub fn iter(&self) -> ListIter<'_> {
        self.range(0, usize::MAX)
    }

    /// The `len` elements from position `start` on (or as many as there are).
    pub fn range(&self, start: usize, len: usize) -> ListIter<'_> {
        let total = self.len();
        let start = start.min(total);
        let left = len.min(total - start);
        ListIter { list: self, start, left, front: None, back: None }
    }

    /// The `len` elements from position `start` from the tail (0: the last) on, towards the head.
    pub fn range_rev(&self, start: usize, len: usize) -> std::iter::Rev<ListIter<'_>> {
        let total = self.len();
        let end = total - start.min(total);
        let len = len.min(end);
        self.range(end - len, len).rev()
    }

    /// The number and content of the node that holds `position`, and the element's number in it.
    #[inline]
    fn locate(&self, position: usize) -> (usize, ListNode<'_>, usize) {
        match &self.0 {
            Repr::Packed(pack) => (0, ListNode::Packed(Cow::Borrowed(pack)), position),
            Repr::Quick(quick) => {
                let (n, inside) = quick.locate(position);
                (n, quick.nodes[n].content(), inside)
            }
        }
    }

    /// The number of the node that holds `position`, and an iterator over a part of it.
    fn enter(&self, position: usize, span: fn(usize) -> Span) -> (usize, NodeIter<'_>) {
        let (n, content, inside) = self.locate(position);
        (n, NodeIter::new(content, span(inside)))
    }

    /// Node `n` of a quicklist.
    fn node(&self, n: usize) -> Option<NodeIter<'_>> {
        let Repr::Quick(quick) = &self.0 else { return None };
        Some(NodeIter::new(quick.nodes.get(n).map(Node::content)?, Span::All))
    }
}

/// Walks a range of a [`List`] from either end.
pub struct ListIter<'a> {
    list: &'a List,
    /// Position of the next element from the front.
    start: usize,
    left: usize,
    front: Option<(usize, NodeIter<'a>)>,
    back: Option<(usize, NodeIter<'a>)>,
}

impl<'a> Iterator for ListIter<'a> {
    type Item = ListElem<'a>;

    #[inline]
    fn next(&mut self) -> Option<ListElem<'a>> {
        if self.left == 0 {
            return None;
        }
        let list = self.list;
        let (n, iter) = self.front.get_or_insert_with(|| list.enter(self.start, Span::From));
        loop {
            if let Some(elem) = iter.next() {
                self.start += 1;
                self.left -= 1;
                return Some(elem);
            }
            *n += 1;
            *iter = list.node(*n)?;
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<'a> DoubleEndedIterator for ListIter<'a> {
    #[inline]
    fn next_back(&mut self) -> Option<ListElem<'a>> {
        if self.left == 0 {
            return None;
        }
        let list = self.list;
        let last = self.start + self.left - 1;
        let (n, iter) = self.back.get_or_insert_with(|| list.enter(last, Span::Through));
        loop {
            if let Some(elem) = iter.next_back() {
                self.left -= 1;
                return Some(elem);
            }
            *n = n.checked_sub(1)?;
            *iter = list.node(*n)?;
        }
    }
}

impl ExactSizeIterator for ListIter<'_> {}
