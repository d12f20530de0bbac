//! The operations of all clients, and their audit against the final data.
//!
//! Each key is a list, and each append adds the number of its operation. The final list therefore gives
//! the order of all surviving writes, and no search for a linearization is needed. Queues and expiring
//! values get their order in the same way: the transaction that writes one also appends to its list.

pub(crate) mod documents;
mod expiry;
mod queue;
#[cfg(test)]
mod tests;
mod transactions;

use crate::{HostId, World};
use resp::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A read fetches this many elements from the end of the list.
const READ_LENGTH: usize = 8;

/// What a client asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// RPUSH of the operation's number.
    Append,
    /// LRANGE of the end of the list.
    Read,
    /// A pop from the list's queue, to which every append to the list also pushes.
    Pop,
    /// GET of the list's value, which every append to the list also sets, with a TTL.
    Get,
}

/// What a client learned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request may or may not have taken effect.
    Unknown,
    /// The error says that it had no effect.
    Refused,
    /// The list has this length after the append.
    Appended(usize),
    /// The list ends with these elements.
    Read(Vec<usize>),
    /// The result of a pop or GET.
    Found(Option<usize>),
}

/// The number of an operation in a reply. Anything else gives a number that no operation has.
pub(crate) fn number(item: &Value) -> usize {
    item.as_i64().map_or(usize::MAX, |number| number as usize)
}

/// The key of a list's queue or expiring value.
pub(crate) fn companion(list: &str) -> String {
    format!("{list}:data")
}

/// The TTL of the value that an operation sets; `None` for one that outlasts every run.
pub(crate) fn ttl_ms(id: usize) -> Option<usize> {
    (!id.is_multiple_of(4)).then_some(10 + id * 37 % 300)
}

/// The final lists and queues, by key.
pub type Data = BTreeMap<String, Vec<usize>>;

impl Outcome {
    /// Interprets a reply.
    pub fn of(reply: &Value) -> Outcome {
        const REFUSALS: [&str; 11] = [
            "ASK",
            "CLUSTERDOWN",
            "LOADING",
            "MASTERDOWN",
            "MISCONF",
            "MOVED",
            "NOAUTH",
            "NOREPLICAS",
            "OOM",
            "READONLY",
            "TRYAGAIN",
        ];
        match reply {
            Value::Int(_) => Outcome::Appended(number(reply)),
            Value::Array(items) => Outcome::Read(items.iter().map(number).collect()),
            _ if REFUSALS.iter().any(|code| reply.is_error(code)) => Outcome::Refused,
            _ => Outcome::Unknown,
        }
    }
}

/// One request and its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Where it was sent.
    pub server: SocketAddr,
    /// The list.
    pub key: String,
    /// What was asked.
    pub request: Request,
    /// The number of the first operation of its transaction or script; otherwise its own.
    pub transaction: usize,
    /// When it was sent.
    pub invoked_us: u64,
    /// When the reply arrived; `u64::MAX` without one.
    pub completed_us: u64,
    /// What the reply said.
    pub outcome: Outcome,
}

/// All operations, in the order of their invocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History(pub Vec<Operation>);

/// The findings of an audit. The history is linearizable if all lists here are empty.
#[derive(Debug, Default)]
pub struct Audit {
    /// The number of acknowledged appends.
    pub acknowledged: usize,
    /// Acknowledged appends that are not in the final data.
    pub lost: Vec<Operation>,
    /// Reads that missed something that a client had seen before they began.
    pub stale: Vec<Operation>,
    /// Reads that saw an append which did not survive.
    pub dirty: Vec<Operation>,
    /// Pops whose element was delivered again, or is still queued.
    pub doubled: Vec<Operation>,
    /// Operations that fit no single order of all keys. Only sought if nothing else is wrong.
    pub unordered: Vec<Operation>,
    /// What not even asynchronous replication allows: invented, refused, duplicated or reordered writes.
    pub corrupt: Vec<String>,
}

impl Audit {
    /// Describes the first finding, unless the history is linearizable.
    pub fn anomaly(&self) -> Option<String> {
        let kinds = [
            ("lost writes", &self.lost),
            ("stale reads", &self.stale),
            ("reads of writes that vanished", &self.dirty),
            ("doubled deliveries", &self.doubled),
            ("operations out of order", &self.unordered),
        ];
        self.corrupt.first().cloned().or_else(|| {
            let (kind, found) = kinds.into_iter().find(|(_, found)| !found.is_empty())?;
            Some(format!("{} {kind}, first {:?}", found.len(), found[0]))
        })
    }
}

/// The newest version that replies have shown to any client, as time passes.
#[derive(Default)]
struct Floor {
    /// Arrival times with versions.
    shown: BTreeSet<(u64, usize)>,
    version: usize,
}

impl Floor {
    fn show(&mut self, op: &Operation, version: usize) {
        self.shown.insert((op.completed_us, version));
    }

    /// The version that `op` must at least see. Call it in the order of invocation.
    fn before(&mut self, op: &Operation) -> usize {
        while let Some(&(at_us, version)) = self.shown.first()
            && at_us <= op.invoked_us
        {
            self.version = version.max(self.version);
            self.shown.pop_first();
        }
        self.version
    }
}

/// For each element, the length of the list that ends with it.
fn lengths(list: &[usize]) -> BTreeMap<usize, usize> {
    list.iter().copied().zip(1..).collect()
}

impl History {
    /// Records the start of an operation. Returns its number and its command.
    pub fn invoke(
        &mut self,
        now_us: u64,
        server: SocketAddr,
        key: &str,
        request: Request,
    ) -> (usize, Vec<String>) {
        let id = self.0.len();
        self.0.push(Operation {
            server,
            key: key.into(),
            request,
            transaction: id,
            invoked_us: now_us,
            completed_us: u64::MAX,
            outcome: Outcome::Unknown,
        });
        match request {
            Request::Append => (id, documents::append(key, id)),
            Request::Pop => (id, vec!["LPOP".into(), companion(key)]),
            Request::Get => (id, vec!["GET".into(), companion(key)]),
            Request::Read => (id, documents::read(key, -(READ_LENGTH as i64))),
        }
    }

    /// Records a reply.
    pub fn complete(&mut self, id: usize, now_us: u64, outcome: Outcome) {
        (self.0[id].completed_us, self.0[id].outcome) = (now_us, outcome);
    }

    /// True if an append that began after `since_us` was acknowledged.
    pub fn has_write_since(&self, since_us: u64) -> bool {
        let mut recent = self.0.iter().rev().take_while(|op| op.invoked_us >= since_us);
        recent.any(|op| matches!(op.outcome, Outcome::Appended(_)))
    }

    /// Accepts a loss at `at_us`: what began earlier may be undone. Refusals still bind.
    pub fn forgive(&mut self, at_us: u64) {
        for op in self.0.iter_mut().filter(|op| op.invoked_us < at_us) {
            if op.outcome != Outcome::Refused {
                (op.completed_us, op.outcome) = (u64::MAX, Outcome::Unknown);
            }
        }
    }

    /// The same for the operations that one server has run in a period.
    pub fn forgive_at(&mut self, ip: std::net::IpAddr, period_us: &std::ops::Range<u64>) {
        for op in self.0.iter_mut().filter(|op| op.server.ip() == ip) {
            let overlaps = op.invoked_us < period_us.end && op.completed_us >= period_us.start;
            if overlaps && op.outcome != Outcome::Refused {
                (op.completed_us, op.outcome) = (u64::MAX, Outcome::Unknown);
            }
        }
    }

    fn keys(&self) -> BTreeSet<&str> {
        self.0.iter().map(|op| op.key.as_str()).collect()
    }

    fn on_key(&self, key: &str) -> impl Iterator<Item = (usize, &Operation)> {
        self.0.iter().enumerate().filter(move |(_, op)| op.key == key)
    }

    /// Checks all operations against data that was read after the last reply.
    pub fn audit(&self, data: &Data) -> Audit {
        let mut audit = Audit::default();
        for key in self.keys() {
            self.audit_list(key, &data[key], &mut audit);
            if !audit.corrupt.is_empty() {
                return audit;
            }
            self.audit_expiry(key, &data[key], &mut audit);
            if let Some(queue) = data.get(&companion(key)) {
                self.audit_queue(key, &data[key], queue, &mut audit);
            }
        }
        self.audit_transactions(data, &mut audit);
        audit
    }

    /// Checks the appends and reads of one key against its final list.
    fn audit_list(&self, key: &str, list: &[usize], audit: &mut Audit) {
        // For each element, the length of the list that ends with it.
        let mut lengths = BTreeMap::new();
        for (at, id) in list.iter().enumerate() {
            let op = self.0.get(*id).filter(|op| op.key == key && op.request == Request::Append);
            let fits = op.is_some_and(|op| {
                [Outcome::Unknown, Outcome::Appended(at + 1)].contains(&op.outcome)
            });
            if lengths.insert(*id, at + 1).is_some() || !fits {
                audit.corrupt.push(format!("{key} has {id} at index {at}: {op:?}"));
            }
        }
        let mut shown = Floor::default();
        for (id, op) in self.on_key(key) {
            let floor = shown.before(op);
            if lengths.get(&id).is_some_and(|length| *length <= floor) {
                audit.corrupt.push(format!("{key} has {id} before an earlier write"));
            }
            let length = match &op.outcome {
                Outcome::Unknown | Outcome::Refused | Outcome::Found(_) => continue,
                Outcome::Appended(_) => {
                    audit.acknowledged += 1;
                    lengths.get(&id).copied()
                }
                Outcome::Read(end) => {
                    let length = end.last().map_or(Some(0), |last| lengths.get(last).copied());
                    length.filter(|length| {
                        list[length.saturating_sub(READ_LENGTH)..*length] == end[..]
                    })
                }
            };
            match (op.request, length) {
                (Request::Append, None) => audit.lost.push(op.clone()),
                (_, None) => audit.dirty.push(op.clone()),
                (Request::Read, Some(length)) if length < floor => audit.stale.push(op.clone()),
                (_, Some(length)) => shown.show(op, length),
            }
        }
    }
}

impl World {
    /// Stops the clients, reads every list from its master and audits the history. Call it once the
    /// servers agree. Corruption is a violation; the caller decides which losses are.
    pub fn audit(&mut self) -> Audit {
        self.stop_clients();
        let keys: BTreeSet<String> =
            self.history.borrow().keys().into_iter().map(String::from).collect();
        let mut data = Data::new();
        for key in keys {
            let master = self.master_of(&key);
            match master.map(|master| Outcome::of(&self.must(master, &["LRANGE", &key, "0", "-1"])))
            {
                Some(Outcome::Read(list)) => drop(data.insert(key, list)),
                _ => {
                    self.violation(format!("no master serves {key}"));
                    return Audit::default();
                }
            }
        }
        self.audit_against(&data)
    }

    /// The node that should serve a key, once the servers agree.
    pub(crate) fn master_of(&self, key: &str) -> Option<HostId> {
        let named =
            || self.sentinels().into_iter().find_map(|host| crate::group::named_master(self, host));
        let mut owners = crate::cluster::serving(self, stdx::key_hash_slot(key.as_bytes()));
        // A master that is stuck on its disk never hears of its successor, and answers nobody.
        owners.sort_by_key(|node| !crate::sync::recovery::field(self, *node, "role").is_empty());
        owners.pop().or_else(named).or_else(|| self.masters().pop())
    }

    /// Like [`Self::audit`], with data that the caller has read.
    pub(crate) fn audit_against(&mut self, data: &Data) -> Audit {
        let audit = self.history.borrow().audit(data);
        self.report.count("acknowledged writes", audit.acknowledged as u64);
        self.report.count("acknowledged writes lost", audit.lost.len() as u64);
        self.report.count("reads that were stale", audit.stale.len() as u64);
        self.report.count("reads of writes later lost", audit.dirty.len() as u64);
        if let Some(first) = audit.corrupt.first() {
            self.violation(first.clone());
        }
        audit
    }
}
