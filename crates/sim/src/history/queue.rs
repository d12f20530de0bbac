//! The audit of a queue. Its list holds everything that was ever pushed, in order.

use super::{Audit, Floor, History, Outcome, Request, lengths};

impl History {
    pub(super) fn audit_queue(
        &self,
        key: &str,
        list: &[usize],
        queue: &[usize],
        audit: &mut Audit,
    ) {
        let Some(gone) = list.strip_suffix(queue) else {
            return audit.corrupt.push(format!("the queue of {key} is not the end of its list"));
        };
        let lengths = lengths(list);
        let pops = || self.on_key(key).map(|(_, op)| op).filter(|op| op.request == Request::Pop);
        // For each element that is gone, when the pop that took it began.
        let mut taken_us = vec![None; gone.len()];
        for op in pops() {
            let Outcome::Found(Some(element)) = &op.outcome else { continue };
            match lengths.get(element).map(|length| taken_us.get_mut(length - 1)) {
                None => audit.dirty.push(op.clone()),
                Some(Some(slot @ None)) => *slot = Some(op.invoked_us),
                Some(_) => audit.doubled.push(op.clone()),
            }
        }
        // Each pop without a reply explains one element that nobody received.
        let mut unknown = pops().filter(|op| op.outcome == Outcome::Unknown);
        let mut empty_from_us = vec![0];
        for (id, taken_us) in gone.iter().zip(taken_us) {
            let taken_us = taken_us.or_else(|| unknown.next().map(|op| op.invoked_us));
            if taken_us.is_none() {
                audit.lost.push(self.0[*id].clone());
            }
            empty_from_us.push(taken_us.max(empty_from_us.last().copied()).unwrap_or(0));
        }
        let mut pushed = Floor::default();
        for (id, op) in self.on_key(key) {
            let floor = pushed.before(op);
            // This many elements must be gone by the time of the reply.
            let count = match (op.request, &op.outcome) {
                (Request::Append, Outcome::Appended(_)) => {
                    pushed.show(op, lengths.get(&id).copied().unwrap_or(0));
                    continue;
                }
                (Request::Pop, Outcome::Found(None)) => floor,
                (Request::Pop, Outcome::Found(Some(element))) => {
                    lengths.get(element).map_or(0, |length| gone.len().min(*length))
                }
                _ => continue,
            };
            if empty_from_us.get(count).is_none_or(|from_us| *from_us >= op.completed_us) {
                audit.stale.push(op.clone());
            }
        }
    }
}
