//! The audit across lists: transactions and scripts are atomic and strictly serializable.
//!
//! The final lists order the appends, and each read falls between two of them. That gives a graph of
//! transactions. It must have no cycle, and none may depend on one that began after it had ended.

use super::{Audit, Data, History, Outcome, Request, lengths};
use std::collections::BTreeSet;

impl History {
    pub(super) fn audit_transactions(&self, data: &Data, audit: &mut Audit) {
        let present: BTreeSet<usize> =
            self.keys().into_iter().flat_map(|key| &data[key]).copied().collect();
        let applied: BTreeSet<usize> = present.iter().map(|id| self.0[*id].transaction).collect();
        for (id, op) in self.0.iter().enumerate().filter(|(_, op)| op.request == Request::Append) {
            if applied.contains(&op.transaction) && !present.contains(&id) {
                audit.corrupt.push(format!("a transaction was applied without {op:?}"));
            }
        }
        if audit.anomaly().is_some() {
            return;
        }
        let successors = self.successors(data);
        let mut waits_for = vec![0; self.0.len()];
        successors.iter().flatten().for_each(|id| waits_for[*id] += 1);
        let mut earliest_us: Vec<u64> = self.0.iter().map(|op| op.invoked_us).collect();
        let mut ready: Vec<usize> = (0..self.0.len()).filter(|id| waits_for[*id] == 0).collect();
        while let Some(id) = ready.pop() {
            for &next in &successors[id] {
                earliest_us[next] = earliest_us[next].max(earliest_us[id]);
                waits_for[next] -= 1;
                if waits_for[next] == 0 {
                    ready.push(next);
                }
            }
        }
        for (id, op) in self.0.iter().enumerate() {
            if waits_for[id] > 0 || earliest_us[id] > op.completed_us {
                audit.unordered.push(op.clone());
            }
        }
    }

    /// For each transaction, those that must come after it.
    fn successors(&self, data: &Data) -> Vec<Vec<usize>> {
        let mut successors = vec![Vec::new(); self.0.len()];
        let mut order = |first: usize, second: usize| {
            let (first, second) = (self.0[first].transaction, self.0[second].transaction);
            if first != second {
                successors[first].push(second);
            }
        };
        for key in self.keys() {
            let (list, lengths) = (&data[key], lengths(&data[key]));
            list.windows(2).for_each(|pair| order(pair[0], pair[1]));
            for (id, op) in self.on_key(key) {
                let Outcome::Read(end) = &op.outcome else { continue };
                if let Some(last) = end.last() {
                    order(*last, id);
                }
                if let Some(next) = list.get(end.last().map_or(0, |last| lengths[last])) {
                    order(id, *next);
                }
            }
        }
        successors
    }
}
