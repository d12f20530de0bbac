//! What snapshots and defragmentation need to know about a value's memory.

use crate::Value;
use crate::value::{ELEMENT_BYTES, MEMBER_BYTES, Repr};
use std::sync::Arc;

impl Value {
    /// About the bytes that no clone shares. It visits all of them.
    pub fn unshared_bytes(&self) -> usize {
        match &self.0 {
            Repr::Packed(bytes) if Arc::strong_count(bytes) == 1 => self.size().memory,
            Repr::Text(text) if Arc::strong_count(text) == 1 => self.size().memory,
            Repr::Array(array) if Arc::strong_count(array) == 1 => {
                array.elements.sum_unshared(&|element| ELEMENT_BYTES + element.unshared_bytes())
            }
            Repr::Object(object) if Arc::strong_count(object) == 1 => object
                .members
                .sum_unshared(&|it| MEMBER_BYTES + it.0.unshared_bytes() + it.1.unshared_bytes()),
            _ => 0,
        }
    }

    /// Offers each unshared packed buffer, which is all that an `Arc` holds, for a move to a new allocation. `should_move` gets no bytes for any other value, and
    /// answers `None` to end the step.
    ///
    /// `cursor` has the place at each level, and trees below its last level are left out. True at the end of the value.
    pub fn relocate(
        &mut self,
        cursor: &mut [u32],
        should_move: &mut dyn FnMut(&[u8]) -> Option<bool>,
    ) -> bool {
        if let Repr::Packed(bytes) = &mut self.0
            && Arc::strong_count(bytes) == 1
        {
            let answer = should_move(bytes);
            if answer == Some(true) {
                *bytes = Arc::from(&**bytes);
            }
            return answer.is_some();
        }
        let len = match &self.0 {
            Repr::Array(array) => array.len,
            Repr::Object(object) => object.len,
            _ => 0,
        };
        let Some((at, below)) = cursor.split_first_mut().filter(|_| len > 0) else {
            return should_move(&[]).is_some();
        };
        while (*at as usize) < len {
            let is_done = match self.unshared_child(*at as usize) {
                Some(child) => child.relocate(below, should_move),
                None => should_move(&[]).is_some(),
            };
            if !is_done {
                return false;
            }
            *at += 1;
            below.fill(0);
        }
        true
    }

    fn unshared_child(&mut self, at: usize) -> Option<&mut Value> {
        match &mut self.0 {
            Repr::Array(array) => Arc::get_mut(array)?.elements.get_unshared(at),
            Repr::Object(object) => Some(&mut Arc::get_mut(object)?.members.get_unshared(at)?.1),
            _ => None,
        }
    }
}
