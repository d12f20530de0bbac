//! Filters. A comparison holds if it does for any pair of the values that its two sides select, and `!=` is the opposite of `==`.

use super::select::Search;
use super::{Segment, follow, is_definite};
use crate::{Error, Kind, Value, View};
use smallvec::{SmallVec, smallvec};
use std::cmp::Ordering;

pub(super) enum Test<'a> {
    Any(Vec<Test<'a>>),
    All(Vec<Test<'a>>),
    /// Any literal exists, even `false`.
    Exists(Term<'a>),
    Compare(Term<'a>, Comparison, Term<'a>),
}

pub(super) enum Term<'a> {
    Literal(Value),
    /// A path from `$`, or else from `@`.
    Query {
        is_absolute: bool,
        segments: Vec<Segment<'a>>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Matches,
}

impl<'v> Search<'v, '_, '_> {
    pub(super) fn passes(&mut self, test: &Test<'_>, current: View<'v>) -> Result<bool, Error> {
        self.budget.spend(2)?;
        match test {
            Test::Any(tests) | Test::All(tests) => {
                let decisive = matches!(test, Test::Any(_));
                for test in tests {
                    if self.passes(test, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Test::Exists(term) => Ok(!self.values(term, current)?.is_empty()),
            Test::Compare(left, comparison, right) => {
                let (left, right) = (self.values(left, current)?, self.values(right, current)?);
                let is_negated = *comparison == Comparison::Unequal;
                for (left, right) in
                    left.iter().flat_map(|left| right.iter().map(move |it| (*left, *it)))
                {
                    if self.holds(left, *comparison, right)? {
                        return Ok(!is_negated);
                    }
                }
                Ok(is_negated)
            }
        }
    }

    fn values<'t>(
        &mut self,
        term: &'t Term<'_>,
        current: View<'v>,
    ) -> Result<SmallVec<[View<'t>; 1]>, Error>
    where
        'v: 't,
    {
        let (start, segments) = match term {
            Term::Literal(value) => return Ok(smallvec![value.view()]),
            Term::Query { is_absolute, segments } => {
                (if *is_absolute { self.root } else { current }, segments)
            }
        };
        if is_definite(segments) {
            let mut steps = segments.len() / 8;
            let found: Option<View<'t>> =
                follow(segments, start, |parent, step| steps += parent.lookup_steps(step));
            return self.budget.spend(steps).map(|()| found.into_iter().collect());
        }
        let trails = self.trails.take();
        let matches = self.run(segments, start);
        self.trails = trails;
        Ok(matches?.into_iter().map(|(value, _)| -> View<'t> { value }).collect())
    }

    /// For `!=`, whether the values are equal.
    fn holds(
        &mut self,
        left: View<'_>,
        comparison: Comparison,
        right: View<'_>,
    ) -> Result<bool, Error> {
        let order = match (left.kind(), right.kind()) {
            (Kind::Text(text), Kind::Text(pattern)) if comparison == Comparison::Matches => {
                return self.patterns.is_match(pattern, text, self.budget);
            }
            (Kind::Number(left), Kind::Number(right)) => left.compare(right),
            (Kind::Text(left), Kind::Text(right)) => {
                self.budget.spend(left.len().min(right.len()) / 64)?;
                Some(left.cmp(right))
            }
            (Kind::Bool(left), Kind::Bool(right)) => Some(left.cmp(&right)),
            (ours, theirs) if ours == theirs => {
                self.budget.spend(left.size().data.min(right.size().data))?;
                left.equals(right).then_some(Ordering::Equal)
            }
            _ => None,
        };
        self.budget.spend(1)?;
        Ok(order.is_some_and(|order| match comparison {
            Comparison::Equal | Comparison::Unequal => order.is_eq(),
            Comparison::Less => order.is_lt(),
            Comparison::AtMost => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::AtLeast => order.is_ge(),
            Comparison::Matches => false,
        }))
    }
}
