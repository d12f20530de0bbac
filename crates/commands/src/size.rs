//! What elements take in a reply or in a new collection, for the request's [`resp::Quota`].

use structures::{Elem, class_size};

/// The head and the line ends of a bulk string, at most.
pub const FRAME: usize = 16;
/// A score in a reply, with the head of its pair.
pub const SCORE: usize = 36;
/// An element's place among those that a random sample has drawn.
pub const DRAWN: usize = 48;

pub fn in_reply(element: Elem<'_>) -> usize {
    element.len() + FRAME
}

/// A member and its share of a table that is growing.
pub fn in_set(member: Elem<'_>) -> usize {
    class_size(member.len() + 5) + 20
}

/// The same with the score and a share of the tree.
pub fn in_zset(member: Elem<'_>) -> usize {
    in_set(member) + 36
}
