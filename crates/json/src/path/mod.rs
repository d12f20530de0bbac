//! Paths: JSONPath as Redis 8.8 reads it, and its legacy syntax.
//!
//! A path that is `$`, or begins with `$.` or `$[`, stands for all its matches. Any other is a *legacy* path. It has the same
//! selectors and begins at the root, but commands answer with one of its matches.

mod filter;
mod parse;
mod pattern;
mod select;

use crate::{Budget, Error, Kind, View};
use smallvec::SmallVec;
use std::borrow::Cow;

/// A parsed path.
pub struct Path<'a> {
    segments: Segments<'a>,
    is_legacy: bool,
    plain_text: Option<Box<[u8]>>,
}

type Segments<'a> = SmallVec<[Segment<'a>; 3]>;

struct Segment<'a> {
    /// `..`: the selector applies to the value and to everything below it.
    descends: bool,
    selector: Selector<'a>,
}

enum Selector<'a> {
    Name(Cow<'a, [u8]>),
    Index(i64),
    /// Names or indexes.
    Union(Vec<Selector<'a>>),
    All,
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        step: usize,
    },
    Filter(Box<filter::Test<'a>>),
}

/// From an array or object to one of its children.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// The member with this name.
    Member(&'a [u8]),
    /// The element at this index.
    Element(usize),
}

/// The steps from the root to one value.
pub(crate) type Location<'a> = SmallVec<[Step<'a>; 3]>;

impl Selector<'_> {
    /// The step of a name or an index. As in Redis, an index before the start of an array means its first element.
    #[inline]
    fn step(&self, parent: View<'_>) -> Option<Step<'_>> {
        match (self, parent.kind()) {
            (Selector::Name(name), Kind::Object(_)) => Some(Step::Member(name)),
            (Selector::Index(index), Kind::Array(len)) => {
                Some(Step::Element(from_either_end(*index, len)))
            }
            _ => None,
        }
    }
}

fn from_either_end(index: i64, len: usize) -> usize {
    usize::try_from(index).unwrap_or(len.saturating_sub(index.unsigned_abs() as usize))
}

impl<'a> Path<'a> {
    /// Reads a path in either syntax.
    pub fn parse(text: &'a [u8]) -> Result<Path<'a>, Error> {
        let is_legacy = Path::is_legacy_text(text);
        parse::path(text, is_legacy)
    }

    /// The same path without the rare forms that Redis allows and release 0.5.0 refuses: spaces around segments, a name or `*`
    /// directly after `@` or `$`, and the index `-0`. `None` if it has none of them.
    pub fn plain_text(&self) -> Option<&[u8]> {
        self.plain_text.as_deref()
    }

    /// Whether this text, if it is a path, has the legacy syntax.
    pub fn is_legacy_text(text: &[u8]) -> bool {
        !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..])
    }

    /// Whether it has the legacy syntax.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Whether it names the whole document.
    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether it has only names and single indexes, and so at most one match.
    pub(crate) fn is_definite(&self) -> bool {
        is_definite(&self.segments)
    }

    /// Its matches, in order. A union can repeat a value.
    #[inline]
    pub fn select<'v>(
        &self,
        root: View<'v>,
        budget: &mut Budget<'_>,
    ) -> Result<SmallVec<[View<'v>; 1]>, Error> {
        if self.is_definite() {
            return Ok(follow(&self.segments, root, |_, _| {}).into_iter().collect());
        }
        select::values(&self.segments, root, budget)
    }

    /// The locations of its matches, in order.
    pub(crate) fn locate<'v>(
        &self,
        root: View<'v>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Location<'v>>, Error> {
        select::locations(&self.segments, root, budget)
    }

    /// The match of a definite path.
    #[inline]
    pub(crate) fn locate_definite(&self, root: View<'_>) -> Option<Location<'_>> {
        let mut location = Location::new();
        follow(&self.segments, root, |_, step| location.push(step))?;
        Some(location)
    }

    /// The object to which a definite path without a match could add a member, and that member's name.
    pub(crate) fn locate_new(
        &self,
        root: View<'_>,
    ) -> Result<Option<(Location<'_>, &[u8])>, Error> {
        let Some((Segment { selector: Selector::Name(name), .. }, before)) =
            self.segments.split_last()
        else {
            return Err(Error::NoSuchElement);
        };
        let mut location = Location::new();
        let parent = follow(before, root, |_, step| location.push(step));
        Ok(matches!(parent.map(View::kind), Some(Kind::Object(_))).then_some((location, name)))
    }
}

fn is_definite(segments: &[Segment<'_>]) -> bool {
    segments
        .iter()
        .all(|it| !it.descends && matches!(it.selector, Selector::Name(_) | Selector::Index(_)))
}

/// Walks along definite segments, and shows each parent and step.
#[inline]
fn follow<'p, 'v>(
    segments: &'p [Segment<'_>],
    root: View<'v>,
    mut visit: impl FnMut(View<'v>, Step<'p>),
) -> Option<View<'v>> {
    segments.iter().try_fold(root, |parent, segment| {
        let step = segment.selector.step(parent)?;
        visit(parent, step);
        parent.child(step)
    })
}
