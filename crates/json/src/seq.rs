//! A long sequence whose clones share their nodes: a B-tree that counts the items below each child.

use std::ops::Range;
use std::sync::Arc;

/// The most items of a leaf, and children of an inner node.
const WIDTH: usize = 64;

/// All leaves have the same depth, and only the root may be empty.
#[derive(Clone)]
pub(crate) enum Seq<T> {
    Leaf(Vec<T>),
    Inner(Vec<(usize, Arc<Seq<T>>)>),
}

/// The child that has the item `at`, and the item's place in it. The end belongs to the last child.
#[inline]
fn place<C>(children: &[(usize, C)], mut at: usize) -> (usize, usize) {
    let mut child = 0;
    while child + 1 < children.len() && at >= children[child].0 {
        at -= children[child].0;
        child += 1;
    }
    (child, at)
}

/// Inserts into a node, and returns what no longer fits. Appending leaves the node full.
fn insert_or_split<T>(node: &mut Vec<T>, at: usize, item: T) -> Option<Vec<T>> {
    if node.len() < WIDTH {
        if node.len() == node.capacity() {
            node.reserve_exact(node.len().clamp(1, WIDTH - node.len()));
        }
        node.insert(at, item);
        return None;
    }
    let mut right = node.split_off(if at == WIDTH { WIDTH } else { WIDTH / 2 });
    match at.checked_sub(node.len()) {
        Some(at) => right.insert(at, item),
        None => node.insert(at, item),
    }
    Some(right)
}

impl<T: Clone> Seq<T> {
    pub(crate) fn new() -> Seq<T> {
        Seq::Leaf(Vec::new())
    }

    fn count(&self) -> usize {
        match self {
            Seq::Leaf(items) => items.len(),
            Seq::Inner(children) => children.iter().map(|child| child.0).sum(),
        }
    }

    fn width(&self) -> usize {
        match self {
            Seq::Leaf(items) => items.len(),
            Seq::Inner(children) => children.len(),
        }
    }

    /// The items from `at` to the end of their leaf. There are none if `at` is the length.
    #[inline]
    pub(crate) fn run_at(&self, mut at: usize) -> &[T] {
        let mut node = self;
        loop {
            match node {
                Seq::Leaf(items) => return &items[at..],
                Seq::Inner(children) => {
                    let (child, inside) = place(children, at);
                    (node, at) = (&children[child].1, inside);
                }
            }
        }
    }

    pub(crate) fn get(&self, at: usize) -> &T {
        &self.run_at(at)[0]
    }

    /// Copies the shared nodes on the way.
    pub(crate) fn get_mut(&mut self, at: usize) -> &mut T {
        match self {
            Seq::Leaf(items) => &mut items[at],
            Seq::Inner(children) => {
                let (child, at) = place(children, at);
                Arc::make_mut(&mut children[child].1).get_mut(at)
            }
        }
    }

    /// `None` if a node on the way is shared.
    pub(crate) fn get_unshared(&mut self, at: usize) -> Option<&mut T> {
        match self {
            Seq::Leaf(items) => items.get_mut(at),
            Seq::Inner(children) => {
                let (child, at) = place(children, at);
                Arc::get_mut(&mut children[child].1)?.get_unshared(at)
            }
        }
    }

    /// The sum of `bytes` over the items in nodes that no clone has.
    pub(crate) fn sum_unshared(&self, bytes: &dyn Fn(&T) -> usize) -> usize {
        match self {
            Seq::Leaf(items) => items.iter().map(bytes).sum(),
            Seq::Inner(children) => {
                let own = children.iter().filter(|child| Arc::strong_count(&child.1) == 1);
                own.map(|child| child.1.sum_unshared(bytes)).sum()
            }
        }
    }

    pub(crate) fn insert(&mut self, at: usize, item: T) {
        if let Some(right) = self.insert_below(at, item) {
            let left = std::mem::replace(self, Seq::new());
            *self = Seq::Inner([left, right].map(|node| (node.count(), Arc::new(node))).into());
        }
    }

    /// Returns a new right sibling if this node was full.
    fn insert_below(&mut self, at: usize, item: T) -> Option<Seq<T>> {
        match self {
            Seq::Leaf(items) => insert_or_split(items, at, item).map(Seq::Leaf),
            Seq::Inner(children) => {
                let (child, at) = place(children, at);
                children[child].0 += 1;
                let right = Arc::make_mut(&mut children[child].1).insert_below(at, item)?;
                let count = right.count();
                children[child].0 -= count;
                insert_or_split(children, child + 1, (count, Arc::new(right))).map(Seq::Inner)
            }
        }
    }

    pub(crate) fn remove(&mut self, range: Range<usize>) {
        self.remove_below(range);
        while let Seq::Inner(children) = self
            && children.len() < 2
        {
            *self = children.pop().map_or_else(Seq::new, |only| Arc::unwrap_or_clone(only.1));
        }
    }

    fn remove_below(&mut self, range: Range<usize>) {
        let children = match self {
            Seq::Leaf(items) => return drop(items.drain(range)),
            Seq::Inner(children) => children,
        };
        let (first, mut at) = place(children, range.start);
        let (mut child, mut left) = (first, range.len());
        while left > 0 {
            let gone = left.min(children[child].0 - at);
            if gone == children[child].0 {
                children.remove(child);
            } else {
                Arc::make_mut(&mut children[child].1).remove_below(at..at + gone);
                children[child].0 -= gone;
                child += 1;
            }
            (at, left) = (0, left - gone);
        }
        for right in (first.max(1)..children.len().min(first + 3)).rev() {
            if children[right - 1].1.width() + children[right].1.width() <= WIDTH / 2 {
                let (count, node) = children.remove(right);
                children[right - 1].0 += count;
                Arc::make_mut(&mut children[right - 1].1).append(Arc::unwrap_or_clone(node));
            }
        }
    }

    fn append(&mut self, sibling: Seq<T>) {
        match (self, sibling) {
            (Seq::Leaf(items), Seq::Leaf(more)) => items.extend(more),
            (Seq::Inner(children), Seq::Inner(more)) => children.extend(more),
            _ => unreachable!("all leaves have the same depth"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Prng;

    fn items(seq: &Seq<u64>) -> Vec<u64> {
        Vec::from_iter((0..seq.count()).map(|at| *seq.get(at)))
    }

    #[test]
    fn it_behaves_as_a_vector_and_clones_keep_their_items() {
        let (mut prng, mut seq, mut model) = (Prng::new(1), Seq::new(), Vec::new());
        let mut clones = Vec::new();
        for round in 0..40_000 {
            let at = prng.below(model.len() as u64 + 1) as usize;
            match prng.below(20) {
                0 | 1 => {
                    let most = if round > 30_000 && prng.chance(2) { 6000 } else { 3 };
                    let range = at..model.len().min(at + prng.below(most) as usize);
                    seq.remove(range.clone());
                    model.drain(range);
                }
                2 if at < model.len() => (*seq.get_mut(at), model[at]) = (round, round),
                kind => {
                    let at = if kind < 10 { model.len() } else { at };
                    seq.insert(at, round);
                    model.insert(at, round);
                }
            }
            if round % 4000 == 0 {
                clones.push((seq.clone(), model.clone()));
            }
        }
        clones.push((seq.clone(), model.clone()));
        seq.remove(0..model.len());
        assert!(matches!(seq, Seq::Leaf(items) if items.is_empty()));
        assert!(clones.iter().any(|(_, model)| model.len() > WIDTH * WIDTH));
        assert!(clones.iter().all(|(seq, model)| items(seq) == *model));
    }
}
