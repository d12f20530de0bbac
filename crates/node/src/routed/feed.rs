//! The subscriptions by which a router follows a shard's ring for one client (`ROUTER FEED`).

use crate::messages::pubsub::{Event, Topic, WORDS};
use commands::CommandError;
use resp::{Args, Reply};
use std::collections::BTreeMap;
use stdx::MonoMs;

pub(crate) const TOPICS: [Topic; 3] = [Topic::Channel, Topic::Pattern, Topic::Shard];

/// For each topic, the names, and the time before which the client had not subscribed to them.
#[derive(Debug, Default)]
pub(crate) struct Feed(pub [BTreeMap<Vec<u8>, MonoMs>; 3]);

impl Feed {
    /// Reads triples of a time, a command that subscribes, and a name.
    pub fn parse(args: &Args<'_>) -> Result<Feed, CommandError> {
        let mut feed = Feed::default();
        for at in (0..args.len()).step_by(3) {
            let name = args.get(at + 2).ok_or(CommandError::SYNTAX)?;
            let topic =
                WORDS.iter().position(|it| args.is(at + 1, it.0)).ok_or(CommandError::SYNTAX)?;
            let since = stdx::parse_u64(args.at(at)).ok_or(CommandError::NOT_INTEGER)?;
            feed.0[topic].insert(name.to_vec(), MonoMs(since));
        }
        Ok(feed)
    }

    pub fn since(&self, topic: Topic, name: &[u8]) -> Option<MonoMs> {
        self.0[topic as usize].get(name).copied()
    }

    pub fn earliest(&self) -> Option<MonoMs> {
        self.0.iter().flat_map(BTreeMap::values).min().copied()
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(BTreeMap::is_empty)
    }

    pub fn names(&self) -> impl Iterator<Item = (Topic, &Vec<u8>)> {
        TOPICS
            .into_iter()
            .zip(&self.0)
            .flat_map(|(topic, names)| names.keys().map(move |name| (topic, name)))
    }

    /// Writes a missed message once for each subscription that was in place at its `time`.
    pub fn encode(&self, event: &Event<'_>, time: MonoMs, reply: &mut Reply) {
        let topic = if event.shard { Topic::Shard } else { Topic::Channel };
        if self.0[topic as usize].get(event.channel).is_some_and(|since| *since <= time) {
            event.encode(None, reply);
        }
        for (pattern, since) in self.0[Topic::Pattern as usize].iter().filter(|_| !event.shard) {
            if *since <= time && stdx::glob_match(pattern, event.channel, false) {
                event.encode(Some(pattern), reply);
            }
        }
    }
}
