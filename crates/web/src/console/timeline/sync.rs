//! The election of a failover in sync mode, where a replica is the candidate and no sentinel leads.

use super::explain::list;
use super::{Entry, Event, Incident, Names};

pub struct Election<'a> {
    /// The first sentinel's report of the result.
    pub promoted: &'a Event,
    /// Why the master handed over; empty if no sentinel saw it do so.
    pub cause: &'static str,
    votes: Vec<Entry<'a>>,
    accepts_loss: bool,
}

impl<'a> Election<'a> {
    pub fn of(incident: &Incident<'a>) -> Option<Self> {
        let (_, promoted) = incident
            .all("+promoted-slave")
            .find(|(_, event)| event.fields.get("method") == "sync")?;
        let votes = incident.all("+sync-vote").filter(|(_, vote)| {
            vote.word(1) == promoted.word(1)
                && vote.fields.get("epoch") == promoted.fields.get("epoch")
        });
        let accepts_loss = incident.all("+possible-loss").next().is_some();
        let is_reported = |cause: &&str| {
            let is_own = |event: &Event| event.fields.get("epoch") == promoted.fields.get("epoch");
            incident.entries.iter().any(|(_, it)| is_own(it) && it.fields.get("cause") == *cause)
        };
        // A sentinel that lacks the master's last report takes each handover for an operator's.
        let cause = ["shutdown", "impaired", "operator"].into_iter().find(is_reported);
        Some(Election {
            promoted,
            cause: cause.unwrap_or_default(),
            votes: votes.collect(),
            accepts_loss,
        })
    }

    /// The last vote before the promotion.
    pub fn last_vote(&self) -> Option<&'a Event> {
        self.votes.iter().map(|(_, vote)| *vote).rfind(|vote| vote.time <= self.promoted.time)
    }

    pub fn voters(&self, names: Names<'_>) -> String {
        let (winner, epoch) = (names(self.promoted.word(1)), self.promoted.fields.get("epoch"));
        match list(self.votes.iter().map(|(voter, _)| *voter), names) {
            (0, _) => format!("{winner} won epoch {epoch}. No available history has the votes."),
            (_, voters) => format!("{winner} won epoch {epoch} with the votes of {voters}."),
        }
    }

    pub fn selection(&self, names: Names<'_>) -> String {
        let winner = names(self.promoted.word(1));
        if self.accepts_loss {
            return format!(
                "No intact member of the in-sync set was available. {winner} had the newest reachable data."
            );
        }
        let members = self.votes.first().map(|(_, vote)| vote.fields.get("members").split(' '));
        let members = members.map(|members| format!(" ({})", list(members, names).1));
        format!(
            "{winner} was in the in-sync set{}. Unless the master hands over, its members stand for election by offset, then priority.",
            members.unwrap_or_default()
        )
    }
}
