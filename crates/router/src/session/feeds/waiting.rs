//! Subscribes the feeds for SUBSCRIBE commands that still wait in the input, as they do while one shard is silent.
//!
//! Invariant: a subscription begins when its command reaches the router. Clients rely on that without reading the confirmation. Celery
//! subscribes to a result, and at once checks on another connection that the result is not there yet.

use super::{Link, Listening};
use crate::command::{self, Kind, Topic};
use crate::session::setup::Setup;
use crate::session::{Context, Session};
use resp::{Decoded, Decoder, Limits};
use std::collections::VecDeque;
use stdx::MonoMs;

pub struct Subscribe {
    topic: Topic,
    names: Vec<Vec<u8>>,
    pub arrived: MonoMs,
}

impl Subscribe {
    /// A refusal counts only when the command has its turn.
    pub fn send(&self, link: &mut Link, since: u64) {
        link.send_feed(Setup::Ignore, since, self.topic.verb(true), &self.names);
    }
}

/// The run of subscription changes and PINGs at the start of the input. None of these changes the meaning of a later one.
#[derive(Default)]
pub struct Waiting {
    /// With the size of each command.
    commands: VecDeque<(usize, Option<Subscribe>)>,
    bytes: usize,
}

impl Waiting {
    pub fn subscribes(&self) -> impl Iterator<Item = &Subscribe> {
        self.commands.iter().filter_map(|it| it.1.as_ref())
    }

    pub fn has(&self, topic: Topic, name: &[u8]) -> bool {
        self.subscribes().any(|it| it.topic == topic && it.names.iter().any(|it| it == name))
    }

    /// When the first command arrived, if it subscribes.
    pub fn arrival(&self) -> Option<MonoMs> {
        Some(self.commands.front()?.1.as_ref()?.arrived)
    }

    /// The first command has left the input.
    #[inline]
    pub fn advance(&mut self) {
        self.bytes -= self.commands.pop_front().map_or(0, |it| it.0);
    }
}

impl Session {
    #[inline]
    pub(in crate::session) fn subscribe_ahead(&mut self, cx: &Context) {
        let feeds = &mut self.feeds;
        let is_harmless = |number| self.queue[number].traits.kind == Kind::Plain;
        if !feeds.is_on
            || self.state.transaction.is_some()
            || (feeds.change.is_none()
                && (feeds.names.is_empty()
                    || self.queue.numbers().len() > 1
                    || !self.queue.numbers().all(is_harmless)))
        {
            return;
        }
        let (mut decoder, limits) =
            (Decoder::new(), Limits { authenticated: true, ..Limits::default() });
        while let Some(rest) = self.input.get(feeds.waiting.bytes..).filter(|it| !it.is_empty())
            && let Ok(Decoded::Request { consumed }) = decoder.decode(rest, &limits)
        {
            let args = decoder.args(rest);
            let command = command::find(&args);
            let subscribe = match command.kind {
                Kind::Subscribe(topic) => {
                    let names = args.tail(1).iter().map(<[u8]>::to_vec).collect();
                    Some(Subscribe { topic, names, arrived: cx.now })
                }
                _ if command.is_for_subscribers() => None,
                _ => return,
            };
            let has_turn = feeds.waiting.bytes == 0 && self.queue.is_empty();
            for (link, subscribe) in self.links.iter_mut().zip(subscribe.iter().cycle()) {
                match link.listening {
                    Listening::No => {}
                    Listening::Yes if has_turn => {}
                    _ => subscribe.send(link, 0),
                }
            }
            feeds.waiting.commands.push_back((consumed, subscribe));
            feeds.waiting.bytes += consumed;
        }
    }
}
