//! Waits for a reason to ask a sentinel again.
//!
//! Invariant: questions become rare only while the master is up, nothing has happened lately, and the subscription is known to work.

use std::io::{self, ErrorKind};

use net::Client;
use os::time::{Duration, Instant};
use resp::Value;

use super::POLL;
use crate::{items, text};

const FAILOVERS: [&str; 5] = ["SUBSCRIBE", "+switch-master", "+promoted-slave", "+odown", "-odown"];
/// The other events that change an answer. They have their own command, because a user may be limited to the channels above.
const CHANGES: [&str; 11] = [
    "SUBSCRIBE",
    "+sdown",
    "-sdown",
    "+reboot",
    "+slave",
    "-slave",
    "+sentinel",
    "-sentinel",
    "+reset-master",
    "-monitor",
    HEARTBEAT[1],
];
/// Subscribing again changes nothing, and unlike PING it needs no further permission.
const HEARTBEAT: [&str; 2] = ["SUBSCRIBE", "+monitor"];
const HEARTBEAT_PERIOD: Duration = Duration::from_millis(1500);
/// How long questions stay frequent after any news.
const ALERT: Duration = Duration::from_secs(3);

/// How a wait has ended.
pub enum Heard {
    /// An event about the group, with its channel and payload.
    Event(String, String),
    /// The sentinel is alive and has announced nothing, so its last answer stands.
    NoChange,
    Nothing,
}

/// A subscription to a sentinel's events about one group.
pub struct Events<'a> {
    client: Client,
    group: &'a str,
    is_confirmed: bool,
    is_denied: bool,
    news_at: Instant,
}

impl<'a> Events<'a> {
    pub fn subscribe(mut client: Client, group: &'a str) -> io::Result<Events<'a>> {
        client.send(&FAILOVERS)?;
        client.send(&CHANGES)?;
        Ok(Events { client, group, is_confirmed: false, is_denied: false, news_at: Instant::now() })
    }

    /// Keeps the waits short for a while.
    pub fn stay_alert(&mut self) {
        self.news_at = Instant::now();
    }

    pub fn wait(&mut self) -> io::Result<Heard> {
        if self.is_denied || !self.is_confirmed || self.news_at.elapsed() < ALERT {
            return self.receive(POLL).map(|heard| match heard {
                Heard::NoChange => Heard::Nothing,
                heard => heard,
            });
        }
        if let event @ Heard::Event(..) = self.receive(HEARTBEAT_PERIOD)? {
            return Ok(event);
        }
        self.is_confirmed = false;
        self.client.send(&HEARTBEAT)?;
        self.receive(POLL)
    }

    fn receive(&mut self, limit: Duration) -> io::Result<Heard> {
        let began = Instant::now();
        while let Some(left) = limit.checked_sub(began.elapsed()) {
            self.client.set_timeout(left);
            let reply = match self.client.receive() {
                Err(error) if error.kind() == ErrorKind::TimedOut => break,
                reply => reply?,
            };
            self.is_denied |= matches!(reply, Value::Error(_));
            let [kind, channel, payload] = items(&reply) else { continue };
            let [kind, channel, payload] = [kind, channel, payload].map(text);
            if kind == "subscribe" && channel == HEARTBEAT[1] {
                self.is_confirmed = true;
                return Ok(Heard::NoChange);
            }
            // A group's name may have the suffix of a view, which events can lack.
            if kind == "message" && payload.split(' ').any(|word| self.group.starts_with(word)) {
                self.stay_alert();
                return Ok(Heard::Event(channel, payload));
            }
        }
        Ok(Heard::Nothing)
    }
}
