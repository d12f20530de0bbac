//! Merges the sentinels' histories and cuts them into incidents, one for each failover or attempt.

mod cluster;
mod explain;
mod sync;
#[cfg(test)]
mod tests;

pub use cluster::Observer;
pub use explain::{Failover, Outcome};

use topology::Record;

/// How long after an incident's last event a straggler still belongs to it.
const STRAGGLER_MS: i64 = 5000;
/// Times and ages are whole milliseconds.
const ROUNDING_MS: i64 = 2;

/// An entry of SENTINEL HISTORY.
pub struct Event {
    /// On the console's clock.
    time: i64,
    fields: Record,
    replicas: Vec<Record>,
}

impl Event {
    /// An event from a request that was `sent` and `received` at these times.
    ///
    /// Its age places it within one round trip on our clock. The sentinel's own timestamp is more precise, and is used
    /// as far as it agrees with that.
    pub fn new(fields: Record, replicas: Vec<Record>, sent: i64, received: i64) -> Event {
        let age = fields.int("age").unwrap_or(0).clamp(0, sent);
        let time = fields.int("time").unwrap_or(0);
        let time = time.max(sent - age - ROUNDING_MS).min(received - age + ROUNDING_MS);
        Event { time, fields, replicas }
    }

    fn name(&self) -> &str {
        self.fields.get("event")
    }

    fn word(&self, index: usize) -> &str {
        self.fields.get("text").split(' ').nth(index).unwrap_or_default()
    }

    /// The node that this event declares the master.
    fn new_master(&self) -> Option<String> {
        let mut words = self.fields.get("text").rsplit(' ');
        match self.name() {
            "+promoted-slave" => Some(self.word(1).into()),
            "+switch-master" => {
                words.next().zip(words.next()).map(|(port, host)| format!("{host}:{port}"))
            }
            _ => None,
        }
    }
}

/// An event with the address of the sentinel that reports it.
type Entry<'a> = (&'a str, &'a Event);

/// The display name for an address or a sentinel's ID.
type Names<'a> = &'a dyn Fn(&str) -> String;

#[derive(Default)]
struct Incident<'a> {
    old_master: String,
    new_master: Option<String>,
    /// A later incident made the old master the master again.
    is_superseded: bool,
    /// The sentinels that see the master as down, and those that attempt a failover.
    down_at: Vec<&'a str>,
    attempts: Vec<&'a str>,
    entries: Vec<Entry<'a>>,
}

impl<'a> Incident<'a> {
    fn all(&self, name: &str) -> impl DoubleEndedIterator<Item = Entry<'a>> {
        self.entries.iter().copied().filter(move |(_, event)| event.name() == name)
    }

    fn is_active(&self) -> bool {
        !self.down_at.is_empty() || !self.attempts.is_empty()
    }

    fn accepts(&self, (sentinel, event): Entry<'_>, master: &str) -> bool {
        let is_recent =
            self.entries.last().is_some_and(|(_, last)| event.time - last.time < STRAGGLER_MS);
        match (event.name(), self.all("+switch-master").next()) {
            // A sentinel that was away may switch much later, and from an older master.
            ("+switch-master", Some((_, first))) => ["epoch", "method"]
                .iter()
                .all(|name| first.fields.get(name) == event.fields.get(name)),
            ("+possible-loss", _) if self.new_master.as_deref() == Some(master) => is_recent,
            _ if self.old_master != master || self.is_superseded => false,
            (_, Some(_)) => self.all("+switch-master").all(|(other, _)| other != sentinel),
            _ if self.is_active() => true,
            // The announcement precedes the promotion, which may wait for a long load.
            ("+promoted-slave" | "+sync-vote", _)
                if self.all("+possible-loss").any(|(_, loss)| {
                    loss.fields.int("epoch").map(|epoch| epoch.saturating_add(1))
                        >= event.fields.int("epoch")
                }) =>
            {
                true
            }
            ("+sdown" | "+try-failover" | "requested", _) => false,
            _ => is_recent,
        }
    }

    fn add(&mut self, (sentinel, event): Entry<'a>) {
        match event.name() {
            "+sdown" | "+odown" => self.down_at.push(sentinel),
            // One report is enough, because a sentinel that died never retracts its own.
            "-sdown" => self.down_at.clear(),
            "+try-failover" => self.attempts.push(sentinel),
            name if name.starts_with("-failover-abort") => {
                self.attempts.retain(|other| *other != sentinel)
            }
            _ => {}
        }
        self.entries.push((sentinel, event));
    }
}

/// The failovers of one group, oldest first.
pub fn merge(group: &str, mut entries: Vec<Entry<'_>>, names: Names<'_>) -> Vec<Failover> {
    entries
        .retain(|(_, event)| event.name() != "+switch-master" || event.fields.get("epoch") != "0");
    entries.sort_by_key(|(_, event)| (event.time, explain::causal_rank(event.name())));
    let mut incidents: Vec<Incident<'_>> = Vec::new();
    for entry @ (_, event) in entries {
        let master = names(event.fields.get("master"));
        let at = incidents.iter().rposition(|incident| incident.accepts(entry, &master));
        let at = at.unwrap_or_else(|| {
            incidents.push(Incident { old_master: master, ..Incident::default() });
            incidents.len() - 1
        });
        incidents[at].add(entry);
        if let Some(promoted) = event.new_master().map(|address| names(&address)) {
            for earlier in &mut incidents[..at] {
                earlier.is_superseded |= earlier.old_master == promoted;
            }
            incidents[at].new_master = Some(promoted);
        }
    }
    // A lone retraction, or a group that waits for its first sync record, is no incident.
    incidents.retain(|incident| {
        incident
            .entries
            .iter()
            .any(|(_, event)| !matches!(event.name(), "-sdown" | "+sync-blocked"))
    });
    incidents.iter().map(|incident| Failover::new(group, incident, names)).collect()
}
