//! Subscriptions that ended while a shard was silent.
//!
//! UNSUBSCRIBE cannot wait for a blocked shard, and no message may follow its confirmation. So the router later asks that shard whether
//! it still owed a message. Invariant: a message that was logged during a subscription is delivered, or the client has a gap.

use crate::command::Topic;
use crate::frame;
use stdx::MonoMs;

/// Beyond this size, the last entry stands for all further ones, and any message of its time counts as missed.
const BYTES_MAX: usize = 256 << 10;

/// What the router had of one shard's messages at an UNSUBSCRIBE.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Seen {
    All,
    /// A ring and a position.
    UpTo(u64, u64),
}

/// One command of the UNSUBSCRIBE family.
pub struct Unsubscribed {
    pub topic: Topic,
    /// Empty for any channel.
    pub names: Vec<Vec<u8>>,
    pub since: MonoMs,
    pub until: MonoMs,
    /// By shard ID. The router had nothing of a shard that is not listed.
    pub seen: Vec<(Vec<u8>, Seen)>,
}

impl Unsubscribed {
    fn seen(&self, shard: &[u8]) -> Seen {
        self.seen.iter().find(|it| it.0 == shard).map_or(Seen::UpTo(0, 0), |it| it.1)
    }

    fn bytes(&self) -> usize {
        let strings = self.names.iter().chain(self.seen.iter().map(|it| &it.0));
        size_of::<Self>() + strings.map(|it| size_of::<Vec<u8>>() + it.len()).sum::<usize>()
    }
}

#[derive(Default)]
pub struct Ended {
    entries: Vec<Unsubscribed>,
    bytes: usize,
}

impl Ended {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn add(&mut self, new: Unsubscribed) {
        let Some(last) = self.entries.last_mut().filter(|_| self.bytes > BYTES_MAX) else {
            self.bytes += new.bytes();
            return self.entries.push(new);
        };
        (last.names, last.since, last.until) = (Vec::new(), last.since.min(new.since), new.until);
        for (shard, seen) in last.seen.iter_mut().filter(|it| it.1 == Seen::All) {
            *seen = new.seen(shard);
        }
    }

    /// The MISSED commands for a shard that is in reach again. `node_time` converts to its master's clock.
    pub fn questions(&self, shard: &[u8], node_time: impl Fn(MonoMs) -> u64) -> Vec<Vec<u8>> {
        let question = |it: &Unsubscribed| {
            let Seen::UpTo(ring, position) = it.seen(shard) else { return None };
            let numbers = [ring, position, node_time(it.since), node_time(it.until + 1)];
            let numbers = numbers.map(|number| number.to_string());
            let mut words = vec![&b"ROUTER"[..], b"MISSED"];
            words.extend(numbers.iter().map(String::as_bytes));
            words.push(it.topic.verb(true).as_bytes());
            words.extend(it.names.iter().map(Vec::as_slice));
            Some(frame::command(words))
        };
        self.entries.iter().filter_map(question).collect()
    }

    /// The shard has answered its questions.
    pub fn settle(&mut self, shard: &[u8]) {
        for entry in &mut self.entries {
            entry.seen.retain(|it| it.0 != shard);
            entry.seen.push((shard.to_vec(), Seen::All));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(time: u64, near: Seen) -> Unsubscribed {
        Unsubscribed {
            topic: Topic::Channel,
            names: vec![b"news".to_vec()],
            since: MonoMs(time),
            until: MonoMs(time + 4),
            seen: vec![(b"near".to_vec(), near), (b"far".to_vec(), Seen::UpTo(7, 3))],
        }
    }

    fn asked(ended: &Ended, shard: &str) -> Vec<String> {
        let line = |command: &Vec<u8>| {
            let words = Vec::from_iter(frame::elements(command).skip(2).filter_map(frame::string));
            String::from_utf8(words.join(&b' ')).unwrap()
        };
        ended.questions(shard.as_bytes(), |time| time.0).iter().map(line).collect()
    }

    #[test]
    fn only_a_shard_that_did_not_answer_is_asked_and_only_once() {
        let mut ended = Ended::default();
        ended.add(entry(10, Seen::All));
        assert!(asked(&ended, "near").is_empty());
        assert_eq!(asked(&ended, "far"), ["7 3 10 15 subscribe news"]);
        ended.settle(b"far");
        assert!(asked(&ended, "far").is_empty());
        assert_eq!(asked(&ended, "new"), ["0 0 10 15 subscribe news"]);
    }

    #[test]
    fn a_long_silence_takes_bounded_memory_and_leaves_no_time_out() {
        let mut ended = Ended::default();
        (0..20_000).for_each(|time| ended.add(entry(time, Seen::All)));
        ended.add(entry(20_000, Seen::UpTo(8, 1)));
        let last = ended.entries.len() - 1;
        assert!(last < 2000);
        assert_eq!(asked(&ended, "far")[last], format!("7 3 {last} 20005 subscribe"));
        assert_eq!(asked(&ended, "near"), [format!("8 1 {last} 20005 subscribe")]);
    }
}
