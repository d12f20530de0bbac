//! The audit of a value that is overwritten and expires.
//!
//! The value of the `n`th append is version `2n - 1`, and its expiry is version `2n`. Versions must not
//! go back, so a value that a client saw expired stays expired. Clocks step, so the moment of an
//! expiry is not checked.

use super::{Audit, Floor, History, Outcome, Request, lengths, ttl_ms};

impl History {
    pub(super) fn audit_expiry(&self, key: &str, list: &[usize], audit: &mut Audit) {
        let (lengths, mut shown) = (lengths(list), Floor::default());
        let live = |id: usize| lengths.get(&id).map(|length| 2 * length - 1);
        for (id, op) in self.on_key(key) {
            let floor = shown.before(op);
            let version = match (op.request, &op.outcome) {
                (Request::Append, Outcome::Appended(_)) => {
                    shown.show(op, live(id).unwrap_or(0));
                    continue;
                }
                (Request::Get, Outcome::Found(Some(value))) if live(*value).is_none() => {
                    audit.dirty.push(op.clone());
                    continue;
                }
                (Request::Get, Outcome::Found(Some(value))) => live(*value),
                // The earliest expiry that fits leaves the most freedom to later reads.
                (Request::Get, Outcome::Found(None)) => (floor.div_ceil(2)..=list.len())
                    .find(|n| *n == 0 || ttl_ms(list[n - 1]).is_some())
                    .map(|n| 2 * n),
                _ => continue,
            };
            let had_begun = |version: usize| {
                version == 0 || self.0[list[(version - 1) / 2]].invoked_us < op.completed_us
            };
            match version.filter(|version| *version >= floor && had_begun(*version)) {
                Some(version) => shown.show(op, version),
                None => audit.stale.push(op.clone()),
            }
        }
    }
}
