//! Reading a value, in whichever form it is stored.

use crate::value::{Repr, Size};
use crate::{Number, Step, Value, narrow, packed};

/// A borrowed value, which may lie within a packed one.
#[derive(Clone, Copy)]
pub struct View<'a>(Form<'a>);

#[derive(Clone, Copy)]
enum Form<'a> {
    Packed(&'a [u8]),
    /// A value that is not packed.
    Large(&'a Value),
}

/// A scalar, or the length of an array or object.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind<'a> {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string, in UTF-8.
    Text(&'a [u8]),
    /// An array of so many elements.
    Array(usize),
    /// An object of so many members.
    Object(usize),
}

impl Kind<'_> {
    /// As JSON.TYPE names it.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::Bool(_) => "boolean",
            Kind::Number(Number::Float(_)) => "number",
            Kind::Number(_) => "integer",
            Kind::Text(_) => "string",
            Kind::Array(_) => "array",
            Kind::Object(_) => "object",
        }
    }
}

impl<'a> View<'a> {
    #[inline]
    pub(crate) fn of(value: &'a Value) -> View<'a> {
        View(value.packed().map_or(Form::Large(value), Form::Packed))
    }

    /// What it is.
    #[inline]
    pub fn kind(self) -> Kind<'a> {
        match self.0 {
            Form::Packed(bytes) => packed::kind(bytes),
            Form::Large(Value(Repr::Array(array))) => Kind::Array(array.len),
            Form::Large(Value(Repr::Object(object))) => Kind::Object(object.len),
            Form::Large(text) => Kind::Text(text.name()),
        }
    }

    /// Its size as a value of its own.
    pub fn size(self) -> Size {
        match self.0 {
            Form::Packed(bytes) => Size::of_packed(bytes.len()),
            Form::Large(value) => value.size(),
        }
    }

    /// A value of its own. It copies at most one packed buffer.
    pub fn to_value(self) -> Value {
        match self.0 {
            Form::Packed(bytes) => Value::from_packed(bytes),
            Form::Large(value) => value.clone(),
        }
    }

    /// See [`Value::unshared`].
    pub(crate) fn to_unshared(self) -> Value {
        match self.0 {
            Form::Packed(bytes) => Value::from_packed(bytes),
            Form::Large(value) => value.unshared(),
        }
    }

    /// A member of an object, or an element of an array.
    #[inline]
    pub fn child(self, step: Step<'_>) -> Option<View<'a>> {
        match (self.0, step) {
            (Form::Packed(bytes), _) => {
                Some(View(Form::Packed(&bytes[packed::child(bytes, step)?])))
            }
            (Form::Large(Value(Repr::Array(array))), Step::Element(at)) if at < array.len => {
                Some(array.elements.get(at).view())
            }
            (Form::Large(Value(Repr::Object(object))), Step::Member(name)) => {
                Some(object.find(name)?.1.view())
            }
            _ => None,
        }
    }

    /// The same, with a step that borrows the document's name and not the path's.
    pub(crate) fn entry(self, step: Step<'_>) -> Option<(Step<'a>, View<'a>)> {
        let (name, value) = match (self.0, step) {
            (_, Step::Element(at)) => return Some((Step::Element(at), self.child(step)?)),
            (Form::Packed(bytes), Step::Member(name)) if bytes[0] == packed::OBJECT => {
                let (name, at) = packed::member(bytes, packed::count(bytes), name)?;
                (
                    packed::text(&bytes[name..]),
                    View(Form::Packed(&bytes[at..at + packed::len(&bytes[at..])])),
                )
            }
            (Form::Large(Value(Repr::Object(object))), Step::Member(name)) => {
                let (name, value) = object.members.get(object.find(name)?.0);
                (name.name(), value.view())
            }
            _ => return None,
        };
        Some((Step::Member(name), value))
    }

    /// The steps of a [`Budget`](crate::Budget) that [`View::child`] may take.
    pub(crate) fn lookup_steps(self, step: Step<'_>) -> usize {
        match (self.0, step, self.kind()) {
            (Form::Packed(_), Step::Element(at), Kind::Array(len)) => 1 + at.min(len) / 4,
            (Form::Packed(_), Step::Member(_), Kind::Object(len)) => 1 + len / 2,
            (Form::Large(_), Step::Member(name), _) => 4 + name.len() / 64,
            _ => 2,
        }
    }

    /// The members or elements in order. A scalar has none.
    pub fn children(self) -> Children<'a> {
        self.children_from(0)
    }

    /// The same without the first `at`.
    pub fn children_from(self, at: usize) -> Children<'a> {
        let (len, is_object) = match self.kind() {
            Kind::Array(len) => (len, false),
            Kind::Object(len) => (len, true),
            _ => (0, false),
        };
        let rest = match self.0 {
            Form::Packed(bytes) if at < len => {
                Rest::Packed(&bytes[packed::nth(bytes, at << u8::from(is_object))..], is_object)
            }
            _ => Rest::Elements(&[]),
        };
        Children { parent: self, at, len, rest }
    }

    /// The most arrays and objects within each other. It visits every value.
    pub fn depth(self) -> usize {
        match self.kind() {
            Kind::Array(_) | Kind::Object(_) => {
                1 + self.children().map(|(_, child)| child.depth()).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Whether both are the same, in any order of members. 2 and 2.0 differ.
    pub fn equals(self, other: View<'_>) -> bool {
        self.agrees(other, false, |ours, theirs, _| ours == theirs)
    }

    /// The same for `theirs` as Redis shows it, whose floats may differ in ways that no client has asked for.
    pub fn is_shown_as(self, theirs: View<'_>) -> bool {
        self.agrees(theirs, false, narrow::is_same_float)
    }

    fn agrees(self, other: View<'_>, is_element: bool, floats: fn(f64, f64, bool) -> bool) -> bool {
        match (self.kind(), other.kind()) {
            (Kind::Number(Number::Float(ours)), Kind::Number(Number::Float(theirs))) => {
                floats(ours, theirs, is_element)
            }
            (ours, theirs) if ours != theirs => false,
            (Kind::Array(_), _) => {
                (self.children().zip(other.children())).all(|(a, b)| a.1.agrees(b.1, true, floats))
            }
            _ => self.children().all(|(step, ours)| {
                other.child(step).is_some_and(|theirs| ours.agrees(theirs, false, floats))
            }),
        }
    }
}

/// See [`View::children`].
pub struct Children<'a> {
    parent: View<'a>,
    at: usize,
    len: usize,
    rest: Rest<'a>,
}

/// What remains of the present buffer or leaf.
enum Rest<'a> {
    /// With whether the values have names.
    Packed(&'a [u8], bool),
    Elements(&'a [Value]),
    Members(&'a [(Value, Value)]),
}

impl<'a> Iterator for Children<'a> {
    type Item = (Step<'a>, View<'a>);

    #[inline]
    fn next(&mut self) -> Option<(Step<'a>, View<'a>)> {
        if self.at >= self.len {
            return None;
        }
        if let Rest::Elements([]) | Rest::Members([]) = self.rest {
            self.rest = match self.parent.0 {
                Form::Large(Value(Repr::Array(it))) => Rest::Elements(it.elements.run_at(self.at)),
                Form::Large(Value(Repr::Object(it))) => Rest::Members(it.members.run_at(self.at)),
                _ => return None,
            };
        }
        let element = Step::Element(self.at);
        self.at += 1;
        match &mut self.rest {
            Rest::Packed(rest, has_names) => {
                let mut take = || rest.split_off(..packed::len(rest));
                let step = if *has_names { Step::Member(packed::text(take()?)) } else { element };
                Some((step, View(Form::Packed(take()?))))
            }
            Rest::Elements(rest) => Some((element, rest.split_off_first()?.view())),
            Rest::Members(rest) => rest
                .split_off_first()
                .map(|(name, value)| (Step::Member(name.name()), value.view())),
        }
    }
}
