//! Puts an incident into words. It states only what an event shows, and says so where the evidence is missing.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Entry, Event, Incident, Names, sync};
use topology::Record;

/// Two readings of one event differ by up to a round trip if the sentinel's clock is wrong.
const SAME_STEP_MS: u64 = 100;
pub const SYNC_NO_LOSS: &str =
    "No. In sync mode, every member of the in-sync set has every acknowledged write.";
pub const ASYNC_LOSS: &str = "Possibly. Replication was asynchronous, so the old master may have acknowledged writes that it had not yet sent.";
const NO_LEADER: &str = "Unknown: the leader's history is not available.";

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Failover,
    Switchover,
    /// No new master yet.
    Unfinished,
    /// The master stayed.
    Abandoned,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Loss {
    None,
    Possible,
    Likely,
    Unknown,
}

/// The console's history file stores these.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failover {
    pub group: String,
    pub started: i64,
    pub duration: i64,
    pub outcome: Outcome,
    pub old_master: String,
    pub new_master: Option<String>,
    pub detection: String,
    pub election: String,
    pub selection: String,
    pub loss: Loss,
    pub loss_reason: String,
    /// Names and milliseconds.
    pub phases: Vec<(String, i64)>,
    pub steps: Vec<Step>,
    pub omitted_steps: usize,
    /// It is a cluster's, and its times are those of the console's polls.
    pub is_polled: bool,
    /// The replicas that a shard was left with.
    pub aftermath: Option<String>,
    /// The sentinels whose part is unknown.
    #[serde(default)]
    pub missing: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    pub time: i64,
    /// Who took it. In a cluster that is a node, or the console.
    pub sentinel: String,
    pub event: String,
    pub text: String,
}

/// Orders the events of one millisecond.
pub fn causal_rank(name: &str) -> usize {
    let order = [
        "+sdown",
        "+odown",
        "+try-failover",
        "+vote-for-leader",
        "+sync-vote",
        "+possible-loss",
        "+elected-leader",
        "+selected-slave",
        "+failover-state-send-failover",
        "+promoted-slave",
        "+slave-reconf-done",
    ];
    order.iter().position(|known| *known == name).unwrap_or(order.len())
}

/// The events of the attempt that succeeded, or else of the last one.
struct Attempt<'a> {
    elected: Option<Entry<'a>>,
    selected: Option<&'a Event>,
    promoted: Option<&'a Event>,
    switched: Option<&'a Event>,
    sync: Option<sync::Election<'a>>,
}

impl<'a> Attempt<'a> {
    fn of(incident: &Incident<'a>) -> Self {
        let switched = incident.all("+switch-master").next().map(|(_, event)| event);
        if let Some(election) = sync::Election::of(incident) {
            let (promoted, sync) = (Some(election.promoted), Some(election));
            return Attempt { elected: None, selected: None, promoted, switched, sync };
        }
        let elected = incident.all("+elected-leader").rfind(|(_, event)| {
            switched.is_none_or(|switch| switch.fields.get("epoch") == event.fields.get("epoch"))
        });
        let of_leader = |name| {
            let (leader, election) = elected?;
            let found = incident
                .all(name)
                .rfind(|(sentinel, event)| *sentinel == leader && event.time >= election.time);
            found.map(|(_, event)| event)
        };
        Attempt {
            elected,
            selected: of_leader("+selected-slave"),
            promoted: of_leader("+promoted-slave"),
            switched,
            sync: None,
        }
    }

    fn cause(&self) -> &str {
        match &self.sync {
            Some(election) => election.cause,
            None => self.elected.map_or("", |(_, event)| event.fields.get("cause")),
        }
    }

    fn is_handover(&self) -> bool {
        self.promoted.is_some_and(|event| event.fields.get("method") == "handover")
    }

    fn chosen(&self) -> Option<&'a Record> {
        let selected = self.selected?;
        selected.replicas.iter().find(|replica| replica.get("address") == selected.word(1))
    }
}

impl Failover {
    /// Of a longer incident, only some steps are shown.
    pub(super) const STEPS_MAX: usize = 120;

    pub fn step_count(&self) -> usize {
        self.steps.len().saturating_add(self.omitted_steps)
    }

    /// Whether both tell of one incident: they share a step.
    pub fn is_same(&self, other: &Failover) -> bool {
        let is_shared = |own: &Step| {
            other.steps.iter().any(|step| {
                step.time.abs_diff(own.time) <= SAME_STEP_MS
                    && step.event == own.event
                    && step.sentinel == own.sentinel
            })
        };
        let span = |it: &Failover| Some((it.steps.first()?.time, it.steps.last()?.time));
        let overlap = span(self).zip(span(other)).is_some_and(|(a, b)| {
            a.0.max(b.0) <= a.1.min(b.1).saturating_add_unsigned(SAME_STEP_MS)
        });
        self.group == other.group && overlap && self.steps.iter().any(is_shared)
    }

    pub(super) fn new(group: &str, incident: &Incident<'_>, names: Names<'_>) -> Failover {
        let attempt = Attempt::of(incident);
        let (started, phases) = phases(incident, &attempt);
        let ended = attempt.switched.or(incident.entries.last().map(|(_, event)| *event));
        let is_fault = |(_, event): &Entry<'_>| matches!(event.name(), "+sdown" | "+possible-loss");
        let is_planned = attempt.sync.is_some() && !attempt.cause().is_empty();
        let was_requested = (is_planned || incident.all("requested").next().is_some())
            && !incident.entries.iter().any(is_fault);
        let outcome = match incident.new_master {
            Some(_) if attempt.is_handover() || was_requested => Outcome::Switchover,
            Some(_) => Outcome::Failover,
            None if incident.is_active() => Outcome::Unfinished,
            None => Outcome::Abandoned,
        };
        let (loss, loss_reason) = loss(incident, &attempt);
        let omitted_steps = incident.entries.len().saturating_sub(Self::STEPS_MAX);
        let entries = incident.entries.iter();
        let shown = entries
            .clone()
            .take(Self::STEPS_MAX / 2)
            .chain(entries.skip(Self::STEPS_MAX / 2 + omitted_steps));
        Failover {
            group: group.into(),
            started,
            duration: ended.map_or(0, |event| event.time - started),
            outcome,
            old_master: incident.old_master.clone(),
            new_master: incident.new_master.clone(),
            detection: detection(incident, &attempt, names),
            election: election(incident, &attempt, names),
            selection: selection(incident, &attempt, names),
            loss,
            loss_reason,
            phases,
            steps: shown.map(|entry| step(*entry, names)).collect(),
            omitted_steps,
            is_polled: false,
            aftermath: None,
            missing: Vec::new(),
        }
    }
}

/// The start, and the phases up to the first sentinel's switch.
fn phases(incident: &Incident<'_>, attempt: &Attempt<'_>) -> (i64, Vec<(String, i64)>) {
    let first = |name| incident.all(name).next().map(|(_, event)| event.time);
    let opened = incident.entries.first().map_or(0, |(_, event)| event.time);
    // The master was alive until the last reply that any sentinel got.
    let replies = incident
        .all("+sdown")
        .filter_map(|(_, event)| event.time.checked_sub(event.fields.int("silent-ms")?));
    let decided = first("requested")
        .or(first("+try-failover"))
        .or(first("+switch-master"))
        .unwrap_or(i64::MAX);
    let started = replies.filter(|time| (0..=decided).contains(time)).max().unwrap_or(opened);
    let time = |event: Option<&Event>| event.map(|event| event.time);
    let last_vote = attempt.sync.as_ref().and_then(sync::Election::last_vote);
    let ends = [
        ("Detection", first("+sdown").filter(|time| *time <= decided)),
        ("Quorum", first("+odown").filter(|time| *time <= decided)),
        ("Election", time(attempt.elected.map(|(_, event)| event).or(last_vote))),
        ("Selection", time(attempt.selected)),
        ("Promotion", time(attempt.promoted)),
        (
            if attempt.promoted.is_some() { "Announcement" } else { "Remainder" },
            time(attempt.switched),
        ),
    ];
    let (mut previous, limit) = (started, time(attempt.switched).unwrap_or(i64::MAX));
    let phases = ends.into_iter().filter_map(|(name, end)| {
        let end = end?.min(limit).max(previous);
        Some((name.into(), end - std::mem::replace(&mut previous, end)))
    });
    (started, phases.collect())
}

fn symptom(event: &Event) -> String {
    match event.fields.get("symptom") {
        "crash" => "it closed its connections and accepted no new ones".into(),
        "errors" => "it answered PING only with errors".into(),
        "lost-data" => "it restarted with less data than a replica".into(),
        "stranger" => "a node from outside the group took its address".into(),
        "not-master" => "it no longer acted as a master".into(),
        _ => format!("it did not answer for {} ms", event.fields.get("silent-ms")),
    }
}

/// How many distinct members there are, and their names.
pub fn list<'a>(sentinels: impl Iterator<Item = &'a str>, names: Names<'_>) -> (usize, String) {
    let all: Vec<_> = sentinels.map(names).collect::<BTreeSet<_>>().into_iter().collect();
    (all.len(), all.join(", "))
}

fn detection(incident: &Incident<'_>, attempt: &Attempt<'_>, names: Names<'_>) -> String {
    let master = &incident.old_master;
    match (attempt.cause(), incident.all("+sdown").next()) {
        ("shutdown", _) => format!("{master} was shutting down and asked for a switchover."),
        ("operator", _) if attempt.sync.is_none() => {
            "An operator requested it with SENTINEL FAILOVER.".into()
        }
        ("impaired", None) => format!(
            "{master} handed over while it had trouble with its disk, clock, memory or speed. Its log has the details."
        ),
        ("operator", None) => format!("No fault. {master} was told to hand over."),
        (_, Some((_, event))) => {
            let (_, witnesses) = list(incident.all("+sdown").map(|(sentinel, _)| sentinel), names);
            format!("{master} was marked down because {}. Seen by {witnesses}.", symptom(event))
        }
        _ if incident.all("requested").next().is_some() => {
            "No fault. An operator, or the master at its shutdown, requested it.".into()
        }
        _ => "Unknown: no available history shows the master as down, or a handover.".into(),
    }
}

fn election(incident: &Incident<'_>, attempt: &Attempt<'_>, names: Names<'_>) -> String {
    if let Some(election) = &attempt.sync {
        return election.voters(names);
    }
    let Some((leader, event)) = attempt.elected else {
        return match (&incident.new_master, incident.all("+vote-for-leader").next_back()) {
            (None, _) => "No leader was elected.".into(),
            (_, None) => NO_LEADER.into(),
            (_, Some((_, last))) => {
                let votes = incident
                    .all("+vote-for-leader")
                    .filter(|(_, vote)| vote.fields.get("text") == last.fields.get("text"));
                let (_, voters) = list(votes.map(|(voter, _)| voter), names);
                format!(
                    "{voters} voted for {} in epoch {}. The leader's history is not available.",
                    names(last.word(0)),
                    last.word(1)
                )
            }
        };
    };
    let (epoch, needed) = (event.fields.get("epoch"), event.fields.get("votes-needed"));
    // The leader stops counting at a majority, and a Redis sentinel keeps no history.
    let votes = incident
        .all("+vote-for-leader")
        .filter(|(_, vote)| vote.word(1) == epoch && names(vote.word(0)) == names(leader));
    let counted = event.fields.get("voters").split_whitespace().chain([leader]);
    let (count, voters) = list(votes.map(|(voter, _)| voter).chain(counted), names);
    let votes = if count == 1 { "vote" } else { "votes" };
    format!("{} led epoch {epoch} with {count} {votes} ({needed} needed): {voters}.", names(leader))
}

fn selection(incident: &Incident<'_>, attempt: &Attempt<'_>, names: Names<'_>) -> String {
    if let Some(election) = &attempt.sync {
        return election.selection(names);
    }
    let Some((selected, chosen)) = attempt.selected.zip(attempt.chosen()) else {
        return match (&incident.new_master, incident.all("declined").next_back()) {
            (Some(_), _) => NO_LEADER.into(),
            (None, Some((_, event))) => format!("None was chosen: {}.", event.fields.get("text")),
            (None, None) => "None was chosen.".into(),
        };
    };
    let mut text = format!(
        "{} had offset {} and priority {}.",
        names(chosen.get("address")),
        chosen.get("offset"),
        chosen.get("priority")
    );
    if selected.replicas.len() == 1 {
        text.push_str(" It was the only replica.");
    }
    for other in selected.replicas.iter().filter(|other| *other != chosen) {
        let lead =
            |field| chosen.int(field).unwrap_or(0).saturating_sub(other.int(field).unwrap_or(0));
        let why = match (other.get("unfit"), lead("priority"), lead("offset")) {
            ("", ..0, _) => format!("had the less preferred priority {}", other.get("priority")),
            ("", _, bytes @ 1..) => format!("was {bytes} bytes behind it"),
            ("", 0, 0) => "had the same, and lost the tie-break".into(),
            ("", ..) => "ranked lower for its history: it had diverged, lost its link or refused a promotion".into(),
            (unfit, ..) => format!("was not eligible: {unfit}"),
        };
        text.push_str(&format!(" {} {why}.", names(other.get("address"))));
    }
    text
}

fn loss(incident: &Incident<'_>, attempt: &Attempt<'_>) -> (Loss, String) {
    let method = attempt.promoted.map(|event| event.fields.get("method"));
    let behind = attempt.chosen().and_then(|chosen| chosen.int("behind")).unwrap_or(0);
    let (loss, why) = match method {
        _ if incident.all("+possible-loss").next().is_some() => (
            Loss::Possible,
            "Possibly. The sentinels announced that no available copy was known to be complete.",
        ),
        _ if incident.new_master.is_none() => (Loss::Unknown, "No replica was promoted."),
        None => (Loss::Unknown, NO_LEADER),
        Some("handover") => {
            (Loss::None, "No. The old master paused writes until the replica had all of them.")
        }
        Some("sync") => (Loss::None, SYNC_NO_LOSS),
        // A master that still runs is drained after the selection.
        Some(_) if behind > 0 && attempt.cause() == "down" => {
            return (
                Loss::Likely,
                format!(
                    "Probably. When it was chosen, the replica lacked at least {behind} bytes of the old master's stream."
                ),
            );
        }
        Some(_) => (Loss::Possible, ASYNC_LOSS),
    };
    (loss, why.into())
}

fn step((sentinel, event): Entry<'_>, names: Names<'_>) -> Step {
    let (raw, replica) = (event.fields.get("text"), names(event.word(1)));
    let text = match event.name() {
        "+sdown" => format!("Marks the master down: {}", symptom(event)),
        "-sdown" => "Sees the master up again".into(),
        "+odown" => "Finds that a quorum agrees".into(),
        "+try-failover" => "Starts an election".into(),
        "+vote-for-leader" => {
            format!("Votes for {} in epoch {}", names(event.word(0)), event.word(1))
        }
        "+sync-vote" => format!("Votes for {replica} in epoch {}", event.fields.get("epoch")),
        "+sync-blocked" => format!("Reports {}", raw.split_once(" #").map_or(raw, |(_, why)| why)),
        "+possible-loss" => "Announces possible data loss".into(),
        "requested" => "Passes on a request for a new master".into(),
        "+elected-leader" => "Becomes the leader".into(),
        "+selected-slave" => format!("Selects {replica}"),
        "+failover-state-send-failover" => format!("Tells the master to hand over to {replica}"),
        "+promoted-slave" => format!("Sees {replica} report the master role"),
        "+slave-reconf-done" => format!("Sees {replica} follow the new master"),
        "+failover-end-for-timeout" => "Stops waiting for the other replicas".into(),
        "+switch-master" => {
            format!("Sends clients to {}", names(&event.new_master().unwrap_or_default()))
        }
        "-failover-abort-not-elected" => "Gives up: it was not elected".into(),
        "-failover-abort-no-good-slave" => "Gives up: no replica is eligible".into(),
        "-failover-abort-slave-timeout" => "Gives up: the promotion timed out".into(),
        "-failover-abort-refused" => "Gives up: the node refused".into(),
        "declined" => format!("Does not fail over: {raw}"),
        _ => raw.into(),
    };
    Step { time: event.time, sentinel: names(sentinel), event: event.name().into(), text }
}
