//! Who tells whom what in a cluster, where every node can be a voter.
//!
//! A node reports to its shard's voters and to the other nodes of its shard, which is how a new replica learns the record.
//! Messages leave when their contents or a connection have changed, so a healthy cluster is nearly silent.

use crate::{Agent, Poll, Record, Report, Summary, VOTERS_MIN, Voters};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{MonoMs, Prng};

/// How many voters a shard has in a cluster that is large enough.
const VOTERS: usize = 5;
/// How often an unanswered or urgent message is repeated.
const RETRY_MS: u64 = 500;
/// How often an unchanged report is repeated.
const REFRESH_MS: u64 = 60_000;
/// A voter forgets a shard that has had no node for this long.
const FORGET_MS: u64 = 3_600_000;

/// A message on the bus. The text is the ID of the shard that it is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Envelope {
    /// To a voter.
    Report(String, Box<Report>),
    /// To a data node.
    Poll(String, Box<Poll>),
    /// A committed record, for the other side of a migration.
    Record(String, Box<Record>),
    /// Asks for that.
    Ask(String),
}

/// A node as the bus knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Its shard ID.
    pub shard: String,
    /// Its IP address.
    pub host: String,
    /// Its `availability-zone`, or else its IP address.
    pub zone: String,
    /// Changes when a connection with it is replaced; `None` while it does not answer.
    pub link: Option<u64>,
    /// Changes when it restarts.
    pub run: Option<u64>,
    /// It has been failed for long enough to lose its seats.
    pub is_gone: bool,
    /// Its address, if it is another make of server.
    pub foreign: Option<String>,
    /// It is a master that has slots.
    pub is_master: bool,
}

/// Something that nodes may share.
type Domain = fn(&Peer) -> &String;
/// What fails as a whole, the larger first.
const FAILURE_DOMAINS: [Domain; 2] = [|peer| &peer.zone, |peer| &peer.host];

#[derive(Debug)]
struct Sent {
    report: Report,
    link: u64,
    at: MonoMs,
    is_answered: bool,
}

#[derive(Debug)]
struct Client {
    shard: String,
    /// `None` for a node of another group, and after a restart.
    summary: Option<Summary>,
    /// The process that the summary's incarnation belongs to, once the table of nodes has shown it.
    run: Option<u64>,
    heard: MonoMs,
    told: Option<Poll>,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Exchange {
    /// This node's votes. Polls show only what has been saved.
    pub voters: Voters,
    prng: Prng,
    me: String,
    peers: BTreeMap<String, Peer>,
    sent: BTreeMap<String, Sent>,
    clients: BTreeMap<String, Client>,
    /// The record that the partners in migrations got last, and when.
    announced: Option<(crate::Stamp, MonoMs)>,
    /// The shards seen since the last time that votes were forgotten.
    seen: (BTreeSet<String>, MonoMs),
    outbox: Vec<(String, Envelope)>,
}

impl Exchange {
    /// A node that has just started.
    pub fn new(now: MonoMs, voters: Voters, prng: Prng) -> Exchange {
        Exchange {
            voters,
            prng,
            me: String::new(),
            peers: BTreeMap::new(),
            sent: BTreeMap::new(),
            clients: BTreeMap::new(),
            announced: None,
            seen: (BTreeSet::new(), now),
            outbox: Vec::new(),
        }
    }

    /// Takes the bus's table of nodes, which includes this one.
    pub fn set_peers(&mut self, now: MonoMs, me: String, peers: BTreeMap<String, Peer>) {
        if peers != self.peers || self.seen.0.is_empty() {
            self.seen.0.extend(peers.values().map(|peer| peer.shard.clone()));
        }
        if peers.get(&me).map(|peer| peer.shard.as_str()) != Some(self.shard()) {
            self.sent.clear();
        }
        for (name, client) in &mut self.clients {
            client.told.take_if(|_| peers.get(name) != self.peers.get(name));
            // A restarted node reports only once it has loaded.
            if let Some(run) = peers.get(name).and_then(|peer| peer.run) {
                let has_restarted = *client.run.get_or_insert(run) != run;
                client.summary.take_if(|_| has_restarted);
            }
        }
        self.sent
            .retain(|name, sent| peers.get(name).is_some_and(|peer| peer.link == Some(sent.link)));
        self.clients.retain(|_, client| now.since(client.heard) < 3 * REFRESH_MS);
        (self.me, self.peers) = (me, peers);
        if now.since(self.seen.1) > FORGET_MS {
            let (seen, _) = std::mem::replace(&mut self.seen, (BTreeSet::new(), now));
            self.voters.retain(|shard| seen.contains(shard));
        }
    }

    /// This node's ID.
    pub fn me(&self) -> &str {
        &self.me
    }

    /// This node's shard ID.
    pub fn shard(&self) -> &str {
        self.peers.get(&self.me).map_or("", |peer| &peer.shard)
    }

    fn nodes_of(&self, shard: &str) -> impl Iterator<Item = &String> {
        self.peers.iter().filter(move |(_, peer)| peer.shard == shard).map(|(name, _)| name)
    }

    /// Whether some node reports to this one.
    pub fn is_in_use(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Whether a voter has answered on its present connection.
    pub fn hears(&self, name: &str) -> bool {
        self.sent.get(name).is_some_and(|sent| sent.is_answered)
    }

    /// The nodes of this shard that have not said whether they know a record.
    pub fn silent_siblings(&self) -> Vec<&str> {
        self.nodes_of(self.shard()).map(String::as_str).filter(|name| !self.hears(name)).collect()
    }

    /// The other nodes of this shard that answer on the bus.
    pub fn linked_siblings(&self) -> Vec<String> {
        let is_linked = |name: &&String| **name != self.me && self.peers[*name].link.is_some();
        self.nodes_of(self.shard()).filter(is_linked).cloned().collect()
    }

    /// The addresses of nodes that are another make of server.
    pub fn foreign_nodes(&self) -> Vec<&str> {
        self.peers.values().filter_map(|peer| peer.foreign.as_deref()).collect()
    }

    /// How many masters have slots.
    pub fn masters(&self) -> usize {
        self.peers.values().filter(|peer| peer.is_master).count()
    }

    /// The nodes that should vote for this shard: in as many zones, hosts and shards as possible, and then those that do.
    /// Under `auto` only masters do, so that the shard survives whatever the cluster does.
    pub fn wanted_voters(&self, record: Option<&Record>, is_auto: bool) -> Vec<String> {
        let is_seated = |name: &String| {
            record.is_some_and(|record| record.seats().any(|seat| seat.name == *name))
        };
        let mut pool: Vec<(&String, &Peer)> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.is_master || !is_auto)
            .filter(|(name, peer)| {
                !peer.is_gone && peer.foreign.is_none() && (peer.link.is_some() || is_seated(name))
            })
            .collect();
        // Starting at the shard's ID spreads the seats over the cluster.
        let start = pool.partition_point(|(name, _)| name.as_str() < self.shard());
        pool.rotate_left(start);
        let mut chosen: Vec<(&String, &Peer)> = Vec::new();
        for _ in 0..if pool.len() >= VOTERS { VOTERS } else { VOTERS_MIN } {
            let cost = |at: &usize| {
                let (name, peer) = pool[*at];
                let sharing =
                    |of: Domain| chosen.iter().filter(|(_, other)| of(other) == of(peer)).count();
                (FAILURE_DOMAINS.map(sharing), sharing(|peer| &peer.shard), !is_seated(name))
            };
            let Some(best) = (0..pool.len()).min_by_key(cost) else { break };
            chosen.push(pool.remove(best));
        }
        // Three voters in three zones outlast any zone. Five do not if three of them share one.
        let has_majority = |voters: &[(&String, &Peer)]| {
            FAILURE_DOMAINS.map(|of| {
                let sharing =
                    |peer| voters.iter().filter(|(_, other)| of(other) == of(peer)).count();
                voters.iter().any(|(_, peer)| sharing(peer) > voters.len() / 2)
            })
        };
        if chosen.get(..VOTERS_MIN).is_some_and(|few| has_majority(few) < has_majority(&chosen)) {
            chosen.truncate(VOTERS_MIN);
        }
        chosen.into_iter().map(|(name, _)| name.clone()).collect()
    }

    /// Takes a message. Returns the record of another shard, if it was one.
    pub fn receive(
        &mut self,
        now: MonoMs,
        from: &str,
        envelope: Envelope,
        agent: &mut Agent,
    ) -> Option<(String, Record)> {
        match envelope {
            Envelope::Report(shard, report) => {
                self.voters.open(&shard, || self.prng.next_u64());
                let summary = self.voters.handle_report(&shard, &report).then_some(report.summary);
                let incarnation = |of: &Option<Summary>| Some(of.as_ref()?.member.incarnation);
                let run = (self.clients.get(from))
                    .filter(|known| incarnation(&known.summary) == incarnation(&summary))
                    .and_then(|known| known.run);
                let client = Client { shard, summary, run, heard: now, told: None };
                self.clients.insert(from.to_owned(), client);
            }
            Envelope::Poll(shard, poll) if shard == self.shard() => {
                self.sent.get_mut(from)?.is_answered = true;
                agent.handle_poll(*poll);
            }
            Envelope::Poll(..) => {}
            Envelope::Record(shard, record) => return Some((shard, *record)),
            Envelope::Ask(shard) => {
                let record = self.voters.get(&shard)?.committed()?.clone();
                self.outbox.push((from.to_owned(), Envelope::Record(shard, Box::new(record))));
            }
        }
        None
    }

    /// The messages that are due, with their receivers. Some are for this node itself.
    pub fn take_messages(
        &mut self,
        now: MonoMs,
        agent: &Agent,
        report: &Report,
        down_after_ms: u64,
    ) -> Vec<(String, Envelope)> {
        if report.is_active || self.voters.get(self.shard()).is_some() {
            self.send_reports(now, agent, report);
        }
        if let Some(record) = report.committed.as_ref().filter(|_| report.summary.tenure.is_some())
        {
            self.announce(now, record);
        }
        self.send_polls(down_after_ms, !report.summary.is_master);
        std::mem::take(&mut self.outbox)
    }

    fn send_reports(&mut self, now: MonoMs, agent: &Agent, report: &Report) {
        let records = agent.proposer().newest().into_iter().chain(&report.committed);
        let seated = records.flat_map(Record::seats).map(|seat| &seat.name);
        let mut names: BTreeSet<String> =
            seated.chain(self.nodes_of(self.shard())).cloned().collect();
        names.extend(self.wanted_voters(agent.record(), agent.is_auto()));
        // A former voter would relay an outdated summary, so it is kept informed until its connection ends.
        names.extend(self.sent.keys().cloned());
        for name in names {
            let Some(link) = self
                .peers
                .get(&name)
                .filter(|peer| peer.foreign.is_none())
                .and_then(|peer| peer.link)
            else {
                continue;
            };
            let is_answered = self.hears(&name);
            let period = if is_answered && report.request.is_none() && report.trouble.is_none() {
                REFRESH_MS
            } else {
                RETRY_MS
            };
            if self
                .sent
                .get(&name)
                .is_none_or(|sent| sent.report != *report || now.since(sent.at) >= period)
            {
                self.sent.insert(
                    name.clone(),
                    Sent { report: report.clone(), link, at: now, is_answered },
                );
                self.outbox.push((
                    name,
                    Envelope::Report(self.shard().to_owned(), Box::new(report.clone())),
                ));
            }
        }
    }

    fn send_polls(&mut self, down_after_ms: u64, is_replica: bool) {
        let is_heard = |name: &String, client: &Client| {
            self.peers
                .get(name)
                .is_some_and(|peer| peer.link.is_some() && peer.shard == client.shard)
        };
        let mut due = Vec::new();
        for (name, client) in self
            .clients
            .iter()
            .filter(|(name, client)| client.told.is_none() || is_heard(name, client))
        {
            let others = self.clients.iter().filter(|(other, its)| {
                *other != name && its.shard == client.shard && is_heard(other, its)
            });
            let roster = others.filter_map(|(_, other)| other.summary.clone()).collect();
            let Some(poll) = self.voters.poll(&client.shard, roster) else { continue };
            let is_settled = is_replica && client.shard == self.shard();
            let poll =
                Poll { from: self.me.clone(), to: name.clone(), down_after_ms, is_settled, ..poll };
            if client.told.as_ref() != Some(&poll) {
                due.push(poll);
            }
        }
        for poll in due {
            let Some(client) = self.clients.get_mut(&poll.to) else { continue };
            client.told = Some(poll.clone());
            self.outbox
                .push((poll.to.clone(), Envelope::Poll(client.shard.clone(), Box::new(poll))));
        }
    }

    /// Swaps committed records with the other side of each unfinished migration.
    fn announce(&mut self, now: MonoMs, record: &Record) {
        if self
            .announced
            .is_some_and(|(stamp, at)| stamp == record.stamp() && now.since(at) < RETRY_MS)
        {
            return;
        }
        self.announced = Some((record.stamp(), now));
        for shard in record.ledger.partners() {
            let contacts = record
                .ledger
                .export
                .iter()
                .filter(|export| export.to == *shard)
                .flat_map(|export| &export.contacts);
            for name in self.nodes_of(shard).chain(contacts).cloned().collect::<BTreeSet<_>>() {
                self.outbox.push((
                    name.clone(),
                    Envelope::Record(self.shard().to_owned(), Box::new(record.clone())),
                ));
                self.outbox.push((name, Envelope::Ask(shard.clone())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_of_three_zones_has_most_voters() {
        let mut prng = Prng::new(1);
        for _ in 0..500 {
            let mut peers = BTreeMap::new();
            for node in 0..prng.between(3, 12) {
                let zone = if node < 3 { node } else { prng.below(3).min(prng.below(3)) };
                let peer = Peer {
                    shard: prng.below(4).to_string(),
                    host: format!("{zone}.{}", prng.below(3)),
                    zone: zone.to_string(),
                    link: Some(0),
                    ..Peer::default()
                };
                peers.insert(prng.next_u64().to_string(), peer);
            }
            let mut exchange = Exchange::new(MonoMs(0), Voters::default(), Prng::new(1));
            exchange.set_peers(MonoMs(0), peers.keys().next().unwrap().clone(), peers.clone());
            let voters = exchange.wanted_voters(None, false);
            for zone in ["0", "1", "2"] {
                let lost = voters.iter().filter(|name| peers[*name].zone == zone).count();
                assert!(2 * lost < voters.len(), "{voters:?} of {peers:?}");
            }
        }
    }
}
