//! Finds the matches of a path, one segment at a time, so that only filters within filters recurse.

use super::pattern::Patterns;
use super::{Location, Segment, Selector, Step, from_either_end};
use crate::{Budget, Error, Kind, View};
use smallvec::{SmallVec, smallvec};

/// What keeping a match costs, in steps and in bytes. Growing lists are included.
const KEPT_STEPS: usize = 4;
const KEPT_BYTES: usize = 112;
/// The trail of the root, and of every value if no locations are wanted.
const NO_TRAIL: usize = usize::MAX;

/// A match, and the index of its last step among the trails.
pub(super) type Found<'v> = (View<'v>, usize);
pub(super) type Matches<'v> = SmallVec<[Found<'v>; 1]>;

/// Steps, each with the index of the step before it.
type Trails<'v> = Vec<(usize, Step<'v>)>;

pub(super) struct Search<'v, 'a, 'b> {
    pub(super) root: View<'v>,
    pub(super) budget: &'a mut Budget<'b>,
    pub(super) patterns: Patterns,
    /// Present while locations are wanted.
    pub(super) trails: Option<Trails<'v>>,
}

pub(super) fn values<'v>(
    segments: &[Segment<'_>],
    root: View<'v>,
    budget: &mut Budget<'_>,
) -> Result<SmallVec<[View<'v>; 1]>, Error> {
    let mut search = Search { root, budget, patterns: Patterns::default(), trails: None };
    Ok(search.run(segments, root)?.into_iter().map(|(value, _)| value).collect())
}

pub(super) fn locations<'v>(
    segments: &[Segment<'_>],
    root: View<'v>,
    budget: &mut Budget<'_>,
) -> Result<Vec<Location<'v>>, Error> {
    let mut search =
        Search { root, budget, patterns: Patterns::default(), trails: Some(Vec::new()) };
    let matches = search.run(segments, root)?;
    let trails = search.trails.unwrap_or_default();
    let mut locate = |(_, last): Found<'v>| {
        let backwards = std::iter::successors(trails.get(last), |(before, _)| trails.get(*before));
        let mut location = Location::from_iter(backwards.map(|(_, step)| *step));
        location.reverse();
        budget.spend(location.len())?;
        budget.allocate(KEPT_BYTES + size_of_val(&location[..])).map(|()| location)
    };
    matches.into_iter().map(&mut locate).collect()
}

impl<'v> Search<'v, '_, '_> {
    pub(super) fn run(
        &mut self,
        segments: &[Segment<'_>],
        start: View<'v>,
    ) -> Result<Matches<'v>, Error> {
        let mut matches: Matches<'v> = smallvec![(start, NO_TRAIL)];
        for segment in segments {
            if matches.is_empty() {
                break;
            }
            for parent in std::mem::take(&mut matches) {
                self.select(&segment.selector, parent, &mut matches)?;
                if segment.descends {
                    self.select_below(&segment.selector, parent, &mut matches)?;
                }
            }
        }
        Ok(matches)
    }

    fn select_below(
        &mut self,
        selector: &Selector<'_>,
        top: Found<'v>,
        out: &mut Matches<'v>,
    ) -> Result<(), Error> {
        let mut open = vec![(top.0.children(), top.1)];
        while let Some((children, trail)) = open.last_mut() {
            self.budget.spend(1)?;
            let Some((step, child)) = children.next() else {
                open.pop();
                continue;
            };
            if let Kind::Array(1..) | Kind::Object(1..) = child.kind() {
                let found = self.found(*trail, step, child)?;
                self.select(selector, found, out)?;
                open.push((child.children(), found.1));
            }
        }
        Ok(())
    }

    fn found(
        &mut self,
        before: usize,
        step: Step<'v>,
        value: View<'v>,
    ) -> Result<Found<'v>, Error> {
        self.budget.spend(KEPT_STEPS)?;
        self.budget.allocate(KEPT_BYTES)?;
        let Some(trails) = &mut self.trails else { return Ok((value, NO_TRAIL)) };
        trails.push((before, step));
        Ok((value, trails.len() - 1))
    }

    fn select(
        &mut self,
        selector: &Selector<'_>,
        (parent, trail): Found<'v>,
        out: &mut Matches<'v>,
    ) -> Result<(), Error> {
        self.budget.spend(1)?;
        match selector {
            Selector::Name(_) | Selector::Index(_) => {
                let Some(step) = selector.step(parent) else { return Ok(()) };
                self.budget.spend(parent.lookup_steps(step))?;
                if let Some((step, child)) = parent.entry(step) {
                    out.push(self.found(trail, step, child)?);
                }
            }
            Selector::Union(all) => {
                all.iter().try_for_each(|selector| self.select(selector, (parent, trail), out))?;
            }
            Selector::All => {
                for (step, child) in parent.children() {
                    out.push(self.found(trail, step, child)?);
                }
            }
            &Selector::Slice { start, end, step } => {
                let Kind::Array(len) = parent.kind() else { return Ok(()) };
                let start = start.map_or(0, |start| from_either_end(start, len));
                let count =
                    end.map_or(len, |end| from_either_end(end, len)).min(len).saturating_sub(start);
                self.budget.spend(count + parent.lookup_steps(Step::Element(start)))?;
                for (step, child) in parent.children_from(start).take(count).step_by(step) {
                    out.push(self.found(trail, step, child)?);
                }
            }
            Selector::Filter(test) => {
                for (step, child) in parent.children() {
                    if self.passes(test, child)? {
                        out.push(self.found(trail, step, child)?);
                    }
                }
            }
        }
        Ok(())
    }
}
