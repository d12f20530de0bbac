//! A subscriber against model masters, under seeded schedules and lost links.

use super::*;
use std::collections::{BTreeMap, BTreeSet};
use stdx::Prng;

const CHANNELS: [&str; 3] = ["a", "b", "c"];

/// The messages of a group or shard, each with its channel and time. The time is also its payload.
type Log = Vec<(&'static str, u64)>;

/// A master's end of a link.
#[derive(Default)]
struct Connection {
    requests: VecDeque<String>,
    replies: VecDeque<Vec<u8>>,
    /// The subscriptions that get logged messages, each with the time from which LISTEN owes them.
    names: BTreeMap<String, u64>,
    is_listening: bool,
}

impl Connection {
    /// Runs the next request.
    fn run(&mut self, has_shards: bool, ring: u64, log: &Log) {
        let Some(line) = self.requests.pop_front() else { return };
        let number = |word: &str| word.parse::<u64>().unwrap();
        match Vec::from_iter(line.split(' '))[..] {
            ["ROUTER", "FEED", since, verb, ref names @ ..] => {
                self.change(verb, names, number(since), log);
                self.replies.push_back(frame::OK.into());
            }
            ["ROUTER", "LISTEN", ref start @ ..] => {
                let recent = start.get(2..).unwrap_or_default().chunks(3);
                self.names.extend(recent.map(|it| (it[2].into(), number(it[0]))));
                let (after, since) = match start {
                    [] => (log.len() as u64, 0),
                    [time] => (0, number(time)),
                    [_, after, ..] => (number(after), 0),
                };
                for ((channel, time), at) in log.iter().zip(1..).skip(after as usize) {
                    if self.names.get(*channel).is_some_and(|it| since.max(*it) <= *time) {
                        let mut push = position(at, &format!("message {channel} {time}"));
                        push[1] = b'4';
                        self.replies.push_back([push, format!(":{time}\r\n").into()].concat());
                    }
                }
                self.is_listening = true;
                self.replies.push_back(format!("*2\r\n:{ring}\r\n:{}\r\n", log.len()).into());
            }
            [verb @ ("subscribe" | "unsubscribe"), ref names @ ..] => {
                if !has_shards {
                    self.change(verb, names, 0, log);
                }
                let count = names.len().max(1);
                self.replies.extend(
                    (0..count)
                        .map(|at| encode(&format!("{verb} {} 0", names.get(at).unwrap_or(&"")))),
                );
            }
            _ => self.replies.push_back(frame::OK.into()),
        }
    }

    fn change(&mut self, verb: &str, names: &[&str], since: u64, log: &Log) {
        if self.is_listening {
            self.replies.push_back(position(log.len() as u64, ""));
        }
        for name in names {
            match verb {
                "subscribe" => _ = self.names.insert((*name).into(), since),
                _ => _ = self.names.remove(*name),
            }
        }
    }
}

struct World {
    rig: Rig,
    rng: Prng,
    logs: Vec<Log>,
    connections: BTreeMap<u32, Connection>,
    /// What the client has asked for, each with the number of the confirmation that says so.
    asked: BTreeMap<&'static str, usize>,
    /// The confirmations that one server would give.
    confirmations: Vec<String>,
    /// The times of the messages whose channel the client had neither asked for, nor was still leaving.
    unwanted: BTreeSet<u64>,
    /// The times of the messages that the client must get.
    owed: BTreeSet<u64>,
    heard: Vec<String>,
}

impl World {
    fn command(&mut self) {
        let channel = CHANNELS[self.rng.below(3) as usize];
        let (line, verb, names) = match self.rng.below(8) {
            0 if !self.asked.is_empty() => {
                ("unsubscribe".into(), "unsubscribe", Vec::from_iter(self.asked.keys().copied()))
            }
            0..4 => (format!("unsubscribe {channel}"), "unsubscribe", vec![channel]),
            _ => (format!("subscribe {channel}"), "subscribe", vec![channel]),
        };
        for name in names {
            match verb {
                "subscribe" => _ = self.asked.entry(name).or_insert(self.confirmations.len()),
                _ => _ = self.asked.remove(name),
            }
            self.confirmations.push(format!("{verb} {name} {}", self.asked.len()));
        }
        self.rig.client(&line);
    }

    /// A message is owed once its subscription is confirmed, or its master has run every change.
    fn publish(&mut self) {
        let (channel, time) = (CHANNELS[self.rng.below(3) as usize], self.rig.cx.now.0);
        let shard = self.rng.below(self.logs.len() as u64) as usize;
        self.logs[shard].push((channel, time));
        let confirmed = self.heard.iter().filter(|line| !line.starts_with("message")).count();
        let is_changing =
            self.confirmations[confirmed..].iter().any(|it| it.contains(&format!(" {channel} ")));
        self.unwanted.extend((!is_changing && !self.asked.contains_key(channel)).then_some(time));
        let mut is_owed = self.asked.get(channel).is_some_and(|number| *number < confirmed);
        let link = self.rig.links.iter().find(|link| usize::from(link.node.port()) == shard + 1);
        if let Some(it) = link.and_then(|link| self.connections.get_mut(&link.id))
            && it.is_listening
            && it.names.contains_key(channel)
        {
            is_owed |= it.requests.is_empty() && self.asked.contains_key(channel);
            it.replies.push_back(position(
                self.logs[shard].len() as u64,
                &format!("message {channel} {time}"),
            ));
        }
        self.owed.extend(is_owed.then_some(time));
    }

    fn step(&mut self, is_calm: bool) {
        self.rig.cx.now = self.rig.cx.now + 2;
        let at = self.rng.below(self.logs.len() as u64) as usize;
        let link = self.rig.links.get(at).map(|link| (link.id, link.node.port()));
        match (self.rng.below(100), link) {
            (0..8, _) if !is_calm => self.command(),
            (8..25, _) if !is_calm => self.publish(),
            (25, Some((_, port))) if !is_calm => self.rig.lose(port),
            (26..60, Some((id, port))) => {
                let (has_shards, log) = (self.logs.len() > 1, &self.logs[usize::from(port) - 1]);
                self.connections.entry(id).or_default().run(has_shards, port.into(), log);
            }
            (_, Some((id, port))) => {
                if let Some(reply) = self.connections.entry(id).or_default().replies.pop_front() {
                    self.rig.node(port, reply);
                }
            }
            _ => {}
        }
        for link in &mut self.rig.links {
            self.connections.entry(link.id).or_default().requests.extend(sent(link));
        }
        self.heard.extend(self.rig.heard());
    }

    fn is_busy(&self) -> bool {
        let mut open = self.rig.links.iter().map(|link| &self.connections[&link.id]);
        open.any(|it| !it.requests.is_empty() || !it.replies.is_empty())
    }

    fn check(mut self) -> usize {
        let (mut confirmations, mut channels) = (self.confirmations.iter(), BTreeSet::new());
        let (mut latest, count) = (vec![0; self.logs.len()], self.owed.len());
        for line in &self.heard {
            let [word, channel, last] = Vec::from_iter(line.split(' '))[..] else {
                panic!("{line}")
            };
            if word == "message" {
                let time = last.parse().unwrap();
                let shard =
                    self.logs.iter().position(|log| log.contains(&(channel, time))).unwrap();
                assert!(
                    channels.contains(channel) && !self.unwanted.contains(&time),
                    "false: {line} in {:?}",
                    self.heard
                );
                assert!(std::mem::replace(&mut latest[shard], time) < time, "out of order: {line}");
                self.owed.remove(&time);
                continue;
            }
            assert_eq!(Some(line), confirmations.next());
            match word {
                "subscribe" => _ = channels.insert(channel),
                _ => _ = channels.remove(channel),
            }
        }
        assert_eq!(confirmations.next(), None);
        assert!(
            self.owed.is_empty(),
            "missed {:?} of {:?} in {:?}",
            self.owed,
            self.logs,
            self.heard
        );
        assert_eq!(self.rig.cx.stats.subscriber_gaps.get(), 0);
        count
    }
}

#[test]
fn pipelined_changes_miss_no_message_whenever_a_link_is_lost() {
    for shape in [Shape::Group, shards()] {
        let mut owed = 0;
        for seed in 0..1500 {
            println!("{shape:?}, seed {seed}");
            let rig = Rig::new(shape.clone());
            let logs = vec![Log::new(); rig.cx.topology.masters().len()];
            let (connections, asked, confirmations, unwanted, owed_times, heard) =
                Default::default();
            let mut world = World {
                rig,
                rng: Prng::new(seed),
                logs,
                connections,
                asked,
                confirmations,
                unwanted,
                owed: owed_times,
                heard,
            };
            (0..500).for_each(|_| world.step(false));
            while world.is_busy() {
                world.step(true);
            }
            owed += world.check();
        }
        assert!(owed > 2000, "{owed}");
    }
}
