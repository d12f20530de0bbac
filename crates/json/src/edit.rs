//! Changing a value. A packed value that would outgrow its limits becomes a tree, one level at a time.
//!
//! A method for one kind of value does nothing to another kind. [`crate::Document`] checks depths and sizes.

use crate::index::Index;
use crate::seq::Seq;
use crate::value::{Array, Object, Repr, Size};
use crate::{Kind, Step, Value, View, packed};
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::Arc;

impl Value {
    /// Changes the value at the end of `steps`. `None` if there is none.
    pub(crate) fn update<R>(
        &mut self,
        steps: &[Step<'_>],
        change: impl FnOnce(&mut Value) -> R,
    ) -> Option<R> {
        let (mut change, mut result) = (Some(change), None);
        self.descend(steps, &mut |value| result = change.take().map(|change| change(value)));
        result
    }

    fn descend(&mut self, steps: &[Step<'_>], change: &mut dyn FnMut(&mut Value)) {
        let Some((&step, rest)) = steps.split_first() else { return change(self) };
        let (size, child) = match (&mut self.0, step) {
            (Repr::Array(array), Step::Element(at)) if at < array.len => {
                let Array { size, elements, .. } = Arc::make_mut(array);
                (size, elements.get_mut(at))
            }
            (Repr::Object(object), Step::Member(name)) => {
                let Some((at, _)) = object.find(name) else { return };
                let Object { size, members, .. } = Arc::make_mut(object);
                (size, &mut members.get_mut(at).1)
            }
            _ => return self.descend_packed(steps, change),
        };
        let before = child.size();
        child.descend(rest, change);
        *size = *size - before + child.size();
    }

    /// Takes the value out of the buffer, and puts it back after the change.
    fn descend_packed(&mut self, steps: &[Step<'_>], change: &mut dyn FnMut(&mut Value)) {
        let Some(bytes) = self.packed() else { return };
        let (mut heads, mut range) = (SmallVec::<[usize; 8]>::new(), 0..bytes.len());
        for &step in steps {
            let Some(child) = packed::child(&bytes[range.start..], step) else { return };
            heads.push(range.start);
            range = range.start + child.start..range.start + child.end;
        }
        let mut child = Value::from_packed(&bytes[range.clone()]);
        change(&mut child);
        if !child.packed().is_some_and(|new| self.splice(range, &[new], &heads, None)) {
            self.unpack();
            self.descend(steps, &mut |place| std::mem::swap(place, &mut child));
        }
    }

    /// See [`packed::splice`]. `count` is the outermost value's new count. False if the result cannot be packed.
    // Its buffer must stay out of the frames of recursive callers.
    #[inline(never)]
    fn splice(
        &mut self,
        range: Range<usize>,
        parts: &[&[u8]],
        heads: &[usize],
        count: Option<usize>,
    ) -> bool {
        let added: usize = parts.iter().map(|part| part.len()).sum();
        if let (Repr::Packed(bytes), [part], None) = (&mut self.0, parts, count)
            && added == range.len()
            && let Some(bytes) = Arc::get_mut(bytes)
        {
            bytes[range].copy_from_slice(part);
            return true;
        }
        let fits = |bytes: &&[u8]| bytes.len() - range.len() + added <= packed::BYTES_MAX;
        let Some(bytes) = self.packed().filter(fits) else { return false };
        let mut out = packed::Buffer::new();
        packed::splice(&mut out, bytes, range, parts, heads);
        if let Some(count) = count {
            packed::close(&mut out, count);
        }
        *self = Value::from_packed(&out);
        true
    }

    /// Turns a packed array or object into a tree of its packed children.
    pub(crate) fn unpack(&mut self) {
        if self.packed().is_some()
            && let Some(tree) = self.rebuilt_as_tree()
        {
            *self = tree;
        }
    }

    /// A copy that shares no memory. Each stored copy of a value must be one, or the data would grow when it is loaded again.
    pub fn unshared(&self) -> Value {
        match self.packed() {
            Some(bytes) => Value::from_packed(bytes),
            None => self.rebuilt_as_tree().unwrap_or_else(|| Value::text(&[self.name()])),
        }
    }

    /// `None` for a scalar.
    fn rebuilt_as_tree(&self) -> Option<Value> {
        let (len, size) = (0, Size::EMPTY_TREE);
        let mut tree = Value(match self.view().kind() {
            Kind::Array(_) => Repr::Array(Arc::new(Array { len, size, elements: Seq::new() })),
            Kind::Object(_) => Repr::Object(Arc::new(Object {
                len,
                size,
                members: Seq::new(),
                index: Index::new(),
            })),
            _ => return None,
        });
        for (step, child) in self.view().children() {
            match step {
                Step::Element(at) => tree.insert(at, child.to_unshared()),
                Step::Member(name) => tree.push_member(Value::text(&[name]), child.to_unshared()),
            }
        }
        Some(tree)
    }

    /// Inserts an element into an array, at most at its end.
    pub fn insert(&mut self, at: usize, value: Value) {
        if let Some((bytes, new)) = self.packed().zip(value.packed())
            && let Kind::Array(len) = packed::kind(bytes)
        {
            let place = if at == len { bytes.len() } else { packed::nth(bytes, at) };
            if self.splice(place..place, &[new], &[], Some(len + 1)) {
                return;
            }
        }
        self.unpack();
        if let Repr::Array(array) = &mut self.0 {
            let array = Arc::make_mut(array);
            (array.len, array.size) = (array.len + 1, array.size + Size::of_element(&value));
            array.elements.insert(at, value);
        }
    }

    /// Removes elements of an array. False if it lacks some of them.
    pub fn remove(&mut self, range: Range<usize>) -> bool {
        let Kind::Array(len) = self.view().kind() else { return false };
        if range.end > len {
            return false;
        }
        if range.len() == len {
            *self = Value::empty(packed::ARRAY);
        } else if let Some(bytes) = self.packed() {
            let gone = packed::nth(bytes, range.start)..packed::nth(bytes, range.end);
            self.splice(gone, &[], &[], Some(len - range.len()));
        } else {
            let gone = self.view().children_from(range.start).take(range.len());
            let size = gone.fold(Size::default(), |sum, (_, it)| sum + it.size());
            let Repr::Array(array) = &mut self.0 else { return false };
            let array = Arc::make_mut(array);
            let slots = Size { data: 0, memory: range.len() * crate::value::ELEMENT_BYTES };
            (array.len, array.size) = (len - range.len(), array.size - size - slots);
            array.elements.remove(range);
        }
        true
    }

    /// Adds a member that the object lacks.
    pub(crate) fn push_member(&mut self, name: Value, value: Value) {
        if let (Some(bytes), Some(name), Some(new)) = (self.packed(), name.packed(), value.packed())
            && let Kind::Object(len @ ..packed::MEMBERS_MAX) = packed::kind(bytes)
            && self.splice(bytes.len()..bytes.len(), &[name, new], &[], Some(len + 1))
        {
            return;
        }
        self.unpack();
        if let Repr::Object(object) = &mut self.0 {
            let object = Arc::make_mut(object);
            object.size = object.size + Size::of_member(&name, &value);
            object.index.moved(name.name(), None, Some(object.len));
            object.members.insert(object.len, (name, value));
            object.len += 1;
        }
    }

    /// Removes a member of an object. As in Redis, the last member takes its place.
    pub(crate) fn remove_member(&mut self, name: &[u8]) -> bool {
        let Kind::Object(len) = self.view().kind() else { return false };
        if let Repr::Object(object) = &mut self.0 {
            let Some((at, _)) = object.find(name) else { return false };
            let object = Arc::make_mut(object);
            let (mut gone, last) = (object.members.get(len - 1).clone(), len - 1);
            object.members.remove(last..len);
            object.index.moved(name, Some(at), None);
            if at != last {
                object.index.moved(gone.0.name(), Some(last), Some(at));
                std::mem::swap(object.members.get_mut(at), &mut gone);
            }
            (object.len, object.size) = (last, object.size - Size::of_member(&gone.0, &gone.1));
            return true;
        }
        let before = self.clone();
        let Some(bytes) = before.packed() else { return false };
        let Some((start, value)) = packed::member(bytes, len, name) else { return false };
        let (end, last) = (value + packed::len(&bytes[value..]), packed::nth(bytes, 2 * (len - 1)));
        let parts: &[&[u8]] =
            if start == last { &[] } else { &[&bytes[last..], &bytes[end..last]] };
        self.splice(start..bytes.len(), parts, &[], Some(len - 1))
    }

    /// Appends to a string. `more` comes from another JSON string.
    pub fn append_text(&mut self, more: &[u8]) {
        if let Repr::Text(text) = &mut self.0 {
            let text = Arc::make_mut(text);
            if text.capacity() - text.len() < more.len() {
                text.reserve_exact(more.len().max(text.len() / 8));
            }
            text.extend_from_slice(more);
        } else if let Kind::Text(text) = self.view().kind() {
            *self = Value::text(&[text, more]);
        }
    }

    /// Empties an array or object, or sets a number to zero. False if that changes nothing.
    pub(crate) fn clear(&mut self) -> bool {
        *self = match self.view().kind() {
            Kind::Array(1..) => Value::empty(packed::ARRAY),
            Kind::Object(1..) => Value::empty(packed::OBJECT),
            Kind::Number(number) if number.as_f64() != 0.0 => crate::Number::Int(0).into(),
            _ => return false,
        };
        true
    }

    /// Applies a merge patch (RFC 7396).
    pub(crate) fn merge(&mut self, patch: View<'_>) {
        if !matches!(patch.kind(), Kind::Object(_)) {
            return *self = patch.to_value();
        }
        if !matches!(self.view().kind(), Kind::Object(_)) {
            *self = Value::empty(packed::OBJECT);
        }
        for (step, child) in patch.children() {
            let Step::Member(name) = step else { continue };
            if child.kind() == Kind::Null {
                self.remove_member(name);
            } else if self.update(&[step], |member| member.merge(child)).is_none() {
                let mut member = Value::null();
                member.merge(child);
                self.push_member(Value::text(&[name]), member);
            }
        }
    }
}
