//! A whole document, and the changes that paths make to it.
//!
//! A change of one value checks before it writes. Any other change keeps a clone, which it puts back if it fails.

use crate::path::Location;
use crate::{
    Budget, DEPTH_MAX, Error, Kind, Path, Printer, Size, Step, Stopped, Style, Value, View,
};
use smallvec::{SmallVec, smallvec};
use std::cmp::{Ordering, Reverse};

/// What a change may allocate besides its new values: a packed buffer, or its tree.
const CHANGE_BYTES: usize = 1024;

/// The value of a key. A clone shares its memory.
#[derive(Clone)]
pub struct Document(Box<Value>);

/// When JSON.SET writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// In any case.
    Always,
    /// Only if the path has no match.
    IfAbsent,
    /// Only if it has one.
    IfPresent,
}

/// What JSON.MERGE has changed.
#[derive(Debug, PartialEq, Eq)]
pub enum Merged {
    /// The path has no match.
    Nothing,
    /// No match lies within another, or the patch has replaced the outer ones.
    Separate,
    /// The result depends on whether inner matches count.
    Nested {
        /// The whole document afterwards.
        text: Vec<u8>,
    },
}

/// What a change adds to each match at most.
#[derive(Clone, Copy)]
pub struct Growth {
    /// For a match to which the change applies.
    pub size: Size,
    /// Whether it applies to a value of this kind.
    pub applies: fn(Kind<'_>) -> bool,
}

impl Growth {
    /// For a change that adds nothing.
    pub const NONE: Growth = Growth { size: Size { data: 0, memory: 0 }, applies: |_| false };
}

/// Where a value is to be written.
pub struct Target<'a> {
    /// The values to replace, or the object that gets a member.
    locations: SmallVec<[Location<'a>; 1]>,
    new_member: Option<&'a [u8]>,
}

impl<'a> Target<'a> {
    /// The whole document.
    pub fn root() -> Target<'a> {
        Target { locations: smallvec![Location::new()], new_member: None }
    }

    fn nowhere() -> Target<'a> {
        Target { locations: SmallVec::new(), new_member: None }
    }

    /// The matches of `path`. Without any, a definite path adds its last member.
    pub fn find(
        root: View<'a>,
        path: &'a Path<'_>,
        condition: Condition,
        budget: &mut Budget<'_>,
    ) -> Result<Target<'a>, Error> {
        if path.is_definite() {
            return Target::find_definite(root, path, condition);
        }
        let locations = outermost(path.locate(root, budget)?);
        match (condition, locations.is_empty()) {
            (Condition::IfAbsent, _) | (Condition::Always, true) => Err(Error::IndefinitePath),
            _ => Ok(Target { locations: locations.into(), new_member: None }),
        }
    }

    fn find_definite(
        root: View<'_>,
        path: &'a Path<'_>,
        condition: Condition,
    ) -> Result<Target<'a>, Error> {
        Ok(match (path.locate_definite(root), condition) {
            (Some(_), Condition::IfAbsent) | (None, Condition::IfPresent) => Target::nowhere(),
            (Some(location), _) => Target { locations: smallvec![location], new_member: None },
            (None, _) => path.locate_new(root)?.map_or_else(Target::nowhere, |(parent, name)| {
                Target { locations: smallvec![parent], new_member: Some(name) }
            }),
        })
    }
}

/// Drops the locations within others. The rest are in an order in which deleting one moves no later one.
fn outermost(mut locations: Vec<Location<'_>>) -> Vec<Location<'_>> {
    let order = |(left, right): (&Step<'_>, &Step<'_>)| match (left, right) {
        (Step::Member(left), Step::Member(right)) => left.cmp(right),
        (Step::Element(left), Step::Element(right)) => right.cmp(left),
        // Siblings are all members or all elements.
        _ => Ordering::Equal,
    };
    locations.sort_unstable_by(|left, right| {
        left.iter()
            .zip(right)
            .map(order)
            .find(|it| it.is_ne())
            .unwrap_or(left.len().cmp(&right.len()))
    });
    locations.dedup_by(|later, kept| later.len() > kept.len() && later.starts_with(kept));
    locations
}

/// The text for a log, which copies it a few times.
fn text_within(root: View<'_>, budget: &mut Budget<'_>) -> Result<Vec<u8>, Error> {
    let mut text = Vec::new();
    let mut on_piece = |text: &mut Vec<u8>| budget.allocate(4 * text.len()).map_err(|_| Stopped);
    let result = Printer::new(&mut text, Style::default(), &mut on_piece).value(root);
    result.map(|()| text).map_err(|Stopped| Error::NoMemory)
}

impl From<Value> for Document {
    fn from(root: Value) -> Document {
        Document(Box::new(root))
    }
}

impl Document {
    /// Its outermost value.
    #[inline]
    pub fn root(&self) -> &Value {
        &self.0
    }

    /// For reading.
    #[inline]
    pub fn view(&self) -> View<'_> {
        self.0.view()
    }

    /// See [`Value::relocate`].
    pub fn relocate(
        &mut self,
        cursor: &mut [u32],
        should_move: &mut dyn FnMut(&[u8]) -> Option<bool>,
    ) -> bool {
        self.0.relocate(cursor, should_move)
    }

    /// Whether a change could make it too large.
    fn may_outgrow(&self, growth: usize, budget: &Budget<'_>) -> bool {
        self.0.size().data.saturating_add(growth) > budget.size_max()
    }

    /// A document that has come from elsewhere may be too large already. It must not grow then.
    fn check_size(&self, before: usize, budget: &Budget<'_>) -> Result<(), Error> {
        if self.0.size().data > budget.size_max().max(before) {
            Err(Error::TooLarge)
        } else {
            Ok(())
        }
    }

    /// No estimate shows which packed values become trees.
    fn check_memory(&self, before: Size, budget: &Budget<'_>) -> Result<(), Error> {
        budget.may_store(self.0.size().memory.saturating_sub(before.memory))
    }

    /// `change` also gets the value as it was before.
    fn atomically<T>(
        &mut self,
        change: impl FnOnce(&mut Document, View<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let before = Value::clone(&self.0);
        let result = change(self, before.view());
        if result.is_err() {
            *self.0 = before;
        }
        result
    }

    /// JSON.SET. False if it has written nothing.
    pub fn set(
        &mut self,
        path: &Path<'_>,
        value: &Value,
        condition: Condition,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        self.write(path, value, condition, false, budget)
    }

    /// JSON.MERGE. With `merges_inner` it also patches the matches within other matches, as far as the earlier patches leave them.
    pub fn merge(
        &mut self,
        path: &Path<'_>,
        patch: &Value,
        merges_inner: bool,
        budget: &mut Budget<'_>,
    ) -> Result<Merged, Error> {
        if path.is_definite() || !matches!(patch.view().kind(), Kind::Object(_)) {
            let has_written = self.write(path, patch, Condition::Always, true, budget)?;
            return Ok(if has_written { Merged::Separate } else { Merged::Nothing });
        }
        self.atomically(|document, before| {
            let all = path.locate(before, budget)?;
            budget.allocate(all.iter().map(|it| size_of_val(it) + size_of_val(&it[..])).sum())?;
            let outer = outermost(all.clone());
            let is_nested = outer.len() < all.len();
            let locations = if is_nested && merges_inner { all } else { outer }.into();
            if !document.write_at(&Target { locations, new_member: None }, patch, true, budget)? {
                return Err(Error::IndefinitePath);
            }
            Ok(match is_nested {
                true => Merged::Nested { text: text_within(document.view(), budget)? },
                false => Merged::Separate,
            })
        })
    }

    /// Writes at a target that was found in an earlier state. What has gone since, or has come since, is left alone.
    pub fn set_at(
        &mut self,
        target: &Target<'_>,
        value: &Value,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        self.atomically(|document, _| document.write_at(target, value, false, budget))
    }

    fn write(
        &mut self,
        path: &Path<'_>,
        value: &Value,
        condition: Condition,
        merges: bool,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        if path.is_definite() {
            let target = Target::find_definite(self.view(), path, condition)?;
            let name = target.new_member.map_or(0, |name| name.len() + 3);
            if !self.may_outgrow(value.size().data + name, budget) {
                return self.write_at(&target, value, merges, budget);
            }
        }
        self.atomically(|document, before| {
            let target = Target::find(before, path, condition, budget)?;
            document.write_at(&target, value, merges, budget)
        })
    }

    fn write_at(
        &mut self,
        target: &Target<'_>,
        value: &Value,
        merges: bool,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        let Some(deepest) = target.locations.iter().map(|it| it.len()).max() else {
            return Ok(false);
        };
        let above = deepest + usize::from(target.new_member.is_some());
        if above > 0 && above + value.view().depth() > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        let (copies, size, before) = (target.locations.len() - 1, value.size(), self.0.size());
        if !merges && size.data.saturating_mul(copies) > budget.size_max().max(before.data) {
            return Err(Error::TooLarge);
        }
        budget.may_store(size.memory.saturating_mul(copies + 1))?;
        budget
            .allocate((size.memory + CHANGE_BYTES).saturating_mul(copies + usize::from(merges)))?;
        budget.spend(if merges { size.data.saturating_mul(4 * copies) } else { 0 })?;
        let mut has_written = false;
        for (at, location) in target.locations.iter().enumerate() {
            let copy = (at > 0).then(|| value.unshared());
            let value = copy.as_ref().unwrap_or(value);
            let written = self.0.update(location, |place| {
                match target.new_member {
                    Some(name) => {
                        let is_object = matches!(place.view().kind(), Kind::Object(_));
                        if !is_object || place.view().child(Step::Member(name)).is_some() {
                            return false;
                        }
                        place.push_member(Value::text(&[name]), value.clone());
                    }
                    None if merges => place.merge(value.view()),
                    None => *place = value.clone(),
                }
                true
            });
            has_written |= written == Some(true);
            self.check_size(before.data, budget)?;
            // One location may have been written in place, so it is too late to refuse it.
            if copies > 0 {
                self.check_memory(before, budget)?;
            }
        }
        Ok(has_written)
    }

    /// JSON.DEL below the root. Returns how many values have gone. As in Redis, an index that a union repeats deletes again.
    pub fn delete(&mut self, path: &Path<'_>, budget: &mut Budget<'_>) -> Result<usize, Error> {
        self.count_changes(path, budget, |root, location| {
            let Some((last, parent)) = location.split_last() else { return false };
            let deleted = root.update(parent, |parent| match *last {
                Step::Member(name) => parent.remove_member(name),
                Step::Element(at) => parent.remove(at..at + 1),
            });
            deleted == Some(true)
        })
    }

    /// JSON.CLEAR. Returns how many values have changed.
    pub fn clear(&mut self, path: &Path<'_>, budget: &mut Budget<'_>) -> Result<usize, Error> {
        self.count_changes(path, budget, |root, location| {
            root.update(location, Value::clear) == Some(true)
        })
    }

    fn count_changes(
        &mut self,
        path: &Path<'_>,
        budget: &mut Budget<'_>,
        change: fn(&mut Value, &[Step<'_>]) -> bool,
    ) -> Result<usize, Error> {
        if path.is_definite() {
            let location = path.locate_definite(self.view());
            return Ok(location.is_some_and(|location| change(&mut self.0, &location)).into());
        }
        self.atomically(|document, before| {
            let mut count = 0;
            for location in outermost(path.locate(before, budget)?) {
                budget.allocate(CHANGE_BYTES)?;
                count += usize::from(change(&mut document.0, &location));
            }
            Ok(count)
        })
    }

    /// Calls `change` for each match with its location, and returns the results in the order of the matches.
    ///
    /// `change` adds at most `growth`, checks the depth of what it adds, and changes nothing if it fails. It answers
    /// `None` for a value of the wrong kind. Inner values come first, because a change of an array moves its elements.
    pub fn change_each<T>(
        &mut self,
        path: &Path<'_>,
        growth: Growth,
        budget: &mut Budget<'_>,
        mut change: impl FnMut(&mut Value, &[Step<'_>], &mut Budget<'_>) -> Result<Option<T>, Error>,
    ) -> Result<SmallVec<[Option<T>; 1]>, Error> {
        if path.is_definite() && !self.may_outgrow(growth.size.data, budget) {
            let Some(location) = path.locate_definite(self.view()) else {
                return Ok(SmallVec::new());
            };
            budget.may_store(growth.size.memory)?;
            budget.allocate(growth.size.memory)?;
            let result = self.0.update(&location, |value| change(value, &location, budget));
            return Ok(smallvec![result.transpose()?.flatten()]);
        }
        self.atomically(|document, before| {
            let mut locations =
                Vec::from_iter(path.locate(before, budget)?.into_iter().enumerate());
            locations.sort_by_key(|(_, location)| Reverse(location.len()));
            if growth.size.memory > 0 {
                let values = locations.iter().filter_map(|(_, location)| {
                    location.iter().try_fold(before, |parent, step| parent.child(*step))
                });
                let count = values.filter(|value| (growth.applies)(value.kind())).count();
                let bytes = growth.size.memory.saturating_mul(count);
                budget.may_store(bytes)?;
                budget.allocate(bytes)?;
            }
            let mut results = SmallVec::from_iter(locations.iter().map(|_| None));
            for (index, location) in &locations {
                budget.allocate(CHANGE_BYTES)?;
                let result = document.0.update(location, |value| change(value, location, budget));
                results[*index] = result.transpose()?.flatten();
                document.check_size(before.size().data, budget)?;
                document.check_memory(before.size(), budget)?;
            }
            Ok(results)
        })
    }
}
