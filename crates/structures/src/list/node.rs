//! One node of a quicklist, and the limits that decide what goes into one.

use super::compress::Compressed;
use super::*;
use std::sync::Arc;

/// Byte limits for `list-max-listpack-size` -1 to -5.
/// Source: redis `quicklist.c:optimization_level`.
const BYTES: [usize; 5] = [4096, 8192, 16384, 32768, 65536];
/// A node limited by its count is limited to these bytes, too.
/// Source: redis `quicklist.c:SIZE_SAFETY_LIMIT`.
const SAFETY_BYTES: usize = 8192;
/// Up to this size the first node takes elements at its head.
const HEAD_BYTES: usize = 2048;
/// What Redis assumes an element to take beside its text. Overestimated on purpose.
/// Source: redis `quicklist.c:SIZE_ESTIMATE_OVERHEAD`.
const OVERHEAD: usize = 8;

/// How big a node may be.
#[derive(Clone, Copy)]
pub(super) struct NodeLimit {
    /// Bytes, or `usize::MAX` when the count decides.
    bytes: usize,
    count: usize,
    /// Size from which an element is not packed.
    large: usize,
    /// `list-compress-depth`.
    pub(super) depth: usize,
}

impl NodeLimit {
    /// Source: redis 7.2 `quicklist.c:quicklistNodeLimit`.
    pub(super) fn new(limits: &Limits) -> NodeLimit {
        let large = limits.quicklist_packed_threshold;
        let depth = limits.list_compress_depth as usize;
        let fill = limits.list_max_listpack_size;
        if fill >= 0 {
            NodeLimit { bytes: usize::MAX, count: (fill as usize).max(1), large, depth }
        } else {
            let level = (fill.unsigned_abs() as usize - 1).min(BYTES.len() - 1);
            NodeLimit { bytes: BYTES[level], count: usize::MAX, large, depth }
        }
    }

    /// The limit for shrinking to a listpack.
    pub(super) fn halved(self) -> NodeLimit {
        NodeLimit { bytes: self.bytes / 2, count: self.count / 2, ..self }
    }

    /// The limit for pushes to the head, each of which moves all that the node has.
    pub(super) fn of_head(self) -> NodeLimit {
        match self.bytes {
            usize::MAX => self,
            bytes => NodeLimit { bytes: bytes.min(HEAD_BYTES), ..self },
        }
    }

    /// Source: redis 7.2 `quicklist.c:quicklistNodeExceedsLimit`.
    pub(super) fn exceeded(self, bytes: usize, count: usize) -> bool {
        if self.bytes != usize::MAX {
            bytes > self.bytes
        } else {
            bytes > SAFETY_BYTES || count > self.count
        }
    }

    /// Whether an element of this size gets a node of its own.
    pub(super) fn is_large(self, len: usize) -> bool {
        len >= self.large
    }
}

/// Copies of a list share the bodies of its nodes; who changes one copies it first. Only the nodes at the
/// ends, which pushes fill, may have theirs for themselves: finding it takes one step less.
#[derive(Clone)]
enum Body {
    Own(Listpack),
    Shared(Arc<Listpack>),
    Compressed(Arc<Compressed>),
    Plain(Arc<[u8]>),
}

/// What an `Arc` has beside its value.
const COUNTS: usize = 2 * size_of::<usize>();

/// A node. Its length stands beside the body, so that walking over nodes does not touch them.
#[derive(Clone)]
pub(super) struct Node {
    body: Body,
    len: usize,
}

impl Node {
    pub(super) fn packed(pack: Listpack) -> Node {
        Node { len: pack.len(), body: Body::Shared(Arc::new(pack)) }
    }

    pub(super) fn plain(text: &[u8]) -> Node {
        Node { len: 1, body: Body::Plain(text.into()) }
    }

    /// A new node for one element.
    pub(super) fn of(text: &[u8], limit: NodeLimit) -> Node {
        let mut node = Node::at_end(text, limit);
        node.share();
        node
    }

    /// The same for an end of the list.
    pub(super) fn at_end(text: &[u8], limit: NodeLimit) -> Node {
        if limit.is_large(text.len()) {
            return Node::plain(text);
        }
        let mut pack = Listpack::new();
        pack.push_back(text);
        // Nothing is pushed beside so long an element, and a snapshot must not have to copy it.
        if text.len() > BYTES[BYTES.len() - 1] {
            return Node::packed(pack);
        }
        Node { len: 1, body: Body::Own(pack) }
    }

    /// Makes a node ready to be no end any more.
    pub(super) fn share(&mut self) {
        if let Body::Own(pack) = &mut self.body {
            self.body = Body::Shared(Arc::new(std::mem::take(pack)));
        }
    }

    /// A copy of the list has it, too.
    pub(super) fn is_shared(&self) -> bool {
        match &self.body {
            Body::Own(_) => false,
            Body::Shared(pack) => Arc::strong_count(pack) > 1,
            Body::Compressed(node) => Arc::strong_count(node) > 1,
            Body::Plain(text) => Arc::strong_count(text) > 1,
        }
    }

    #[cfg(test)]
    pub(super) fn is_own(&self) -> bool {
        matches!(self.body, Body::Own(_))
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_plain(&self) -> bool {
        matches!(self.body, Body::Plain(_))
    }

    pub(super) fn is_compressed(&self) -> bool {
        matches!(self.body, Body::Compressed(_))
    }

    #[inline]
    pub(super) fn content(&self) -> ListNode<'_> {
        match &self.body {
            Body::Own(pack) => ListNode::Packed(Cow::Borrowed(pack)),
            Body::Shared(pack) => ListNode::Packed(Cow::Borrowed(pack)),
            Body::Compressed(node) => ListNode::Packed(Cow::Owned(node.decompress())),
            Body::Plain(text) => ListNode::Plain(text),
        }
    }

    /// Length of the node's listpack when it is not compressed; `None` for a plain node.
    #[inline]
    pub(super) fn packed_len(&self) -> Option<usize> {
        match &self.body {
            Body::Own(pack) => Some(pack.byte_len()),
            Body::Shared(pack) => Some(pack.byte_len()),
            Body::Compressed(node) => Some(node.byte_len),
            Body::Plain(_) => None,
        }
    }

    /// Compresses a packed node between others, if that saves memory.
    pub(super) fn compress(&mut self, compressor: &mut Compressor) {
        if let Body::Shared(pack) = &self.body
            && let Some(compressed) = compressor.compress(pack)
        {
            self.body = Body::Compressed(Arc::new(compressed));
        }
    }

    #[inline]
    pub(super) fn decompress(&mut self) {
        if let Body::Compressed(node) = &self.body {
            self.body = Body::Shared(Arc::new(node.decompress()));
        }
    }

    pub(super) fn mem_usage(&self) -> usize {
        match &self.body {
            Body::Own(pack) => pack.mem_usage(),
            Body::Shared(pack) => COUNTS + size_of::<Listpack>() + pack.mem_usage(),
            Body::Compressed(node) => COUNTS + node.mem_usage(),
            Body::Plain(text) => COUNTS + text.len(),
        }
    }

    /// The node's listpack, if it is one within `limit`.
    /// Source: redis 7.2 `t_list.c:listTypeTryConvertQuicklist`.
    pub(super) fn take_pack_within(&mut self, limit: NodeLimit) -> Option<Listpack> {
        if self.packed_len()? > limit.bytes || self.len > limit.count {
            return None;
        }
        self.len = 0;
        Some(std::mem::take(self.pack()))
    }

    /// Whether one more element may be packed into this node.
    /// Source: redis 7.2 `quicklist.c:_quicklistNodeAllowInsert`.
    pub(super) fn has_room(&self, text: &[u8], limit: NodeLimit) -> bool {
        self.packed_len().is_some_and(|bytes| {
            !limit.is_large(text.len())
                && !limit.exceeded(bytes + text.len() + OVERHEAD, self.len + 1)
        })
    }

    /// Source: redis 7.2 `quicklist.c:_quicklistNodeAllowMerge`.
    pub(super) fn may_merge(a: &Node, b: &Node, limit: NodeLimit) -> bool {
        let (Some(a_bytes), Some(b_bytes)) = (a.packed_len(), b.packed_len()) else { return false };
        !limit.exceeded(a_bytes + b_bytes - HEADER - 1, a.len + b.len)
    }

    pub(super) fn append(&mut self, right: Node) {
        let ListNode::Packed(pack) = right.content() else {
            unreachable!("only packed nodes are merged")
        };
        self.pack().append(&pack);
        self.len += right.len;
    }

    pub(super) fn find(&self, text: &[u8]) -> Option<usize> {
        match self.content() {
            ListNode::Packed(pack) => pack.find(text, 0),
            ListNode::Plain(own) => (*own == *text).then_some(0),
        }
    }

    /// The listpack of a node that was found to have room, or is otherwise known to be packed.
    fn pack(&mut self) -> &mut Listpack {
        self.decompress();
        match &mut self.body {
            Body::Own(pack) => pack,
            Body::Shared(pack) => Arc::make_mut(pack),
            Body::Compressed(_) | Body::Plain(_) => {
                unreachable!("a plain node has no room and no parts")
            }
        }
    }

    pub(super) fn push_front(&mut self, text: &[u8]) {
        self.pack().push_front(text);
        self.len += 1;
    }

    pub(super) fn push_back(&mut self, text: &[u8]) {
        self.pack().push_back(text);
        self.len += 1;
    }

    /// Inserts into a packed node.
    pub(super) fn insert(&mut self, inside: usize, text: &[u8]) {
        self.pack().insert_at(inside, text);
        self.len += 1;
    }

    /// Replaces an element of a packed node.
    pub(super) fn replace(&mut self, inside: usize, text: &[u8]) {
        self.pack().replace_at(inside, text);
    }

    /// Cuts a packed node; the new one takes the elements from `inside` on.
    pub(super) fn split_off(&mut self, inside: usize) -> Node {
        self.share();
        let pack = self.pack();
        let at = pack.seek(inside).unwrap_or(pack.end());
        let right = Node::packed(pack.split_off(at));
        self.len -= right.len;
        right
    }

    /// Removes a part of a packed node.
    pub(super) fn delete_range(&mut self, inside: usize, n: usize) {
        self.len -= self.pack().delete_range(inside, n);
    }

    /// Removes up to `most` elements equal to `text`; the node may be empty afterwards.
    pub(super) fn remove(&mut self, text: &[u8], most: usize, from_tail: bool) -> usize {
        // A look first: what does not change is not copied.
        let removed = match self.find(text) {
            None => 0,
            Some(_) if self.is_plain() => usize::from(most > 0),
            Some(_) => remove_from_pack(self.pack(), text, most, from_tail),
        };
        self.len -= removed;
        removed
    }

    pub(super) fn defrag(&mut self, defrag: &mut Defrag<'_>) {
        match &mut self.body {
            Body::Own(pack) => pack.defrag(defrag),
            Body::Shared(pack) => {
                defrag.unshared(pack).into_iter().for_each(|pack| pack.defrag(defrag))
            }
            Body::Compressed(node) => {
                defrag.unshared(node).into_iter().for_each(|node| node.defrag(defrag))
            }
            Body::Plain(_) => defrag.spend(),
        }
    }
}

/// Removes up to `most` elements equal to `text`, from the tail or the head.
pub(super) fn remove_from_pack(
    pack: &mut Listpack,
    text: &[u8],
    most: usize,
    from_tail: bool,
) -> usize {
    let mut removed = 0;
    if !from_tail {
        let mut from = HEADER;
        while removed < most
            && let Some((at, _)) = pack.search(from, text, 0)
        {
            pack.delete_from(at, 1);
            from = at;
            removed += 1;
        }
        return removed;
    }
    let mut at = pack.end();
    while removed < most && at > HEADER {
        at = pack.before(at);
        if pack.elem_at(at).eq_bytes(text) {
            pack.delete_from(at, 1);
            removed += 1;
        }
    }
    removed
}
