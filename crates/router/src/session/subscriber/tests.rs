//! The subscriber by itself, on links whose replies the tests supply.

mod model;

use super::*;
use crate::buffer::Buffer;
use crate::session::link::Link;
use crate::session::queue::Traits;
use crate::session::testing::{self, encode, sent};
use crate::session::{Alarm, Shape};
use crate::{command, frame, fuzz};
use resp::{OwnedArgs, Protocol};

/// The replies to `ROUTER SUBSCRIBER` and `ROUTER LISTEN`, for ring 7 at position 3.
const LISTENING: &str = "+OK\r\n*2\r\n:7\r\n:3\r\n";

fn shards() -> Shape {
    Shape::Shards { spread: Default::default() }
}

fn position(position: u64, message: &str) -> Vec<u8> {
    frame::reply(Protocol::Resp3, |push| {
        push.push(3);
        push.bulk(b"position");
        push.integer(position as i64);
        push.bulk(&if message.is_empty() { Vec::new() } else { encode(message) });
    })
}

/// Runs the actions. Links serve at once, and masters are named by their ports.
struct Rig {
    cx: Context,
    subscriber: Subscriber,
    links: Vec<Link>,
    opened: u32,
    /// Changes each new link.
    adapt: fn(&mut Link),
    output: Buffer,
    is_halted: bool,
}

impl Rig {
    fn new(shape: Shape) -> Rig {
        let mut cx = fuzz::context(if shape.is_cluster() { &[1, 2] } else { &[1] });
        cx.settings.shape = shape;
        let (subscriber, links, opened, output, is_halted) = Default::default();
        Rig { cx, subscriber, links, opened, adapt: |_| {}, output, is_halted }
    }

    fn link(&mut self, port: u16) -> &mut Link {
        if self.links.iter().all(|link| link.node.port() != port) {
            let mut link = testing::link(&self.cx, port);
            self.opened += 1;
            (link.id, link.knows_databases) = (self.opened, true);
            let offer = link.offer.as_mut().unwrap();
            offer.clock = Some((self.cx.now.0, self.cx.now));
            offer.shard.extend(self.cx.settings.shape.is_cluster().then_some(port as u8));
            (self.adapt)(&mut link);
            self.links.push(link);
        }
        self.links.iter_mut().find(|link| link.node.port() == port).unwrap()
    }

    fn step(&mut self) {
        let home = self.subscriber.needs_home().then(|| self.link(1).id);
        self.subscriber.advance(&self.cx, &self.links, home, true, &mut Alarm::default());
        self.subscriber.deliver(&self.cx, 0, Protocol::Resp2, &mut self.output);
        let mut actions = std::mem::take(&mut self.subscriber.actions);
        // The subscriber keeps asking for a link that is still connecting.
        let is_open = |node| self.links.iter().any(|link| link.node == node);
        actions.retain(|action| !matches!(action, Action::Open(node) if is_open(*node)));
        let has_acted = !actions.is_empty();
        for action in actions {
            match action {
                Action::Open(node) => _ = self.link(node.port()),
                Action::Send(id, _, bytes) => {
                    self.links.iter_mut().filter(|it| it.id == id).for_each(|it| it.write(&bytes))
                }
                Action::Retire(id) => self.drop_link(id),
                Action::Halt(_) => self.is_halted = true,
                Action::BackOff | Action::Refresh => {}
            }
        }
        if has_acted {
            self.step();
        }
    }

    fn drop_link(&mut self, id: u32) {
        self.links.retain(|link| link.id != id);
        self.subscriber.link_lost(&self.cx, id, false);
    }

    fn lose(&mut self, port: u16) {
        let id = self.link(port).id;
        self.drop_link(id);
        self.step();
    }

    fn wait(&mut self, ms: u64) {
        self.cx.now = self.cx.now + ms;
        self.step();
    }

    /// The client sends commands, which commas separate.
    fn client(&mut self, lines: &str) {
        for line in lines.split(", ") {
            let args = OwnedArgs::from_parts(&Vec::from_iter(line.split(' ')));
            let verb = Verb::of(command::find(&args.as_args()), &args.as_args()).unwrap();
            self.subscriber.change(Change::new(verb, &args.as_args(), 0, false, self.cx.now));
        }
        self.step();
    }

    fn node(&mut self, port: u16, frames: impl AsRef<[u8]>) {
        let now = self.cx.now;
        let link = self.link(port);
        link.heard_at = now;
        let id = link.id;
        for frame in frame::frames(frames.as_ref()) {
            let word = frame::elements(frame).next().and_then(frame::string).unwrap_or_default();
            if self.subscriber.is_confirmation(id, word, frame)
                || !self.subscriber.on_push(&self.cx, id, word, frame)
            {
                self.subscriber.on_answer(&self.cx, id, frame);
            }
            self.step();
        }
    }

    fn sent(&mut self, port: u16) -> Vec<String> {
        sent(self.link(port))
    }

    /// Takes what the client has got.
    fn heard(&mut self) -> Vec<String> {
        let text = |frame: &[u8]| {
            String::from_utf8_lossy(frame::string(frame).unwrap_or(&frame[1..])).trim().to_owned()
        };
        let line = |frame: &[u8]| match frame[0] {
            b'*' => Vec::from_iter(frame::elements(frame).map(text)).join(" "),
            _ => text(frame),
        };
        frame::frames(&std::mem::take(&mut self.output)).map(line).collect()
    }

    /// A client with a confirmed subscription to `news`.
    fn subscribed(shape: Shape) -> Rig {
        let mut rig = Rig::new(shape);
        rig.client("subscribe news");
        for port in 1..=rig.links.len() as u16 {
            rig.node(port, [LISTENING.as_bytes(), &position(3, "")].concat());
            rig.node(port, if rig.cx.settings.shape.has_shards() { "+OK\r\n" } else { "" });
            rig.sent(port);
        }
        rig.node(1, encode("subscribe news 1"));
        assert_eq!(rig.heard(), ["subscribe news 1"]);
        rig
    }
}

#[test]
fn changes_leave_at_once_and_their_replies_keep_their_order() {
    let mut rig = Rig::subscribed(Shape::Group);
    rig.client("ping, subscribe secret, unsubscribe, ping, unsubscribe");
    assert_eq!(rig.sent(1)[..4], ["ping", "subscribe secret", "unsubscribe news secret", "ping"]);
    let ended = encode("unsubscribe news 0").repeat(2);
    rig.node(1, [&encode("pong ")[..], b"-NOPERM\r\n", &ended, b"+PONG\r\n", &ended].concat());
    assert_eq!(rig.heard(), ["pong ", "NOPERM", "unsubscribe news 0", "PONG", "unsubscribe -1 0"]);
    assert_eq!((rig.sent(1).len(), rig.subscriber.request_bytes()), (0, 0));
}

#[test]
fn a_subscription_whose_confirmation_was_lost_counts_from_its_arrival() {
    let mut rig = Rig::subscribed(Shape::Group);
    rig.client("subscribe result");
    rig.wait(300);
    rig.lose(1);
    assert_eq!(rig.sent(1)[3], "ROUTER LISTEN 7 3 9999 subscribe result");
}

#[test]
fn a_gap_disconnects_the_client_in_every_shape() {
    for shape in [Shape::Group, shards()] {
        let mut rig = Rig::subscribed(shape);
        rig.lose(1);
        assert!(!rig.is_halted);
        rig.node(1, "+OK\r\n+OK\r\n-GAP The missed messages are no longer kept.\r\n");
        assert_eq!((rig.cx.stats.subscriber_gaps.get(), rig.is_halted), (1, true));
    }
}

#[test]
fn a_successor_without_positions_is_a_gap() {
    let mut rig = Rig::subscribed(Shape::Group);
    rig.adapt = |link| link.offer = None;
    rig.lose(1);
    assert_eq!(rig.sent(1), ["subscribe news"]);
    rig.node(1, [encode("subscribe news 1"), encode("message news x")].concat());
    assert!(rig.is_halted && rig.heard().is_empty());
}

#[test]
fn a_silent_shard_delays_a_whole_pipeline_by_one_second() {
    let mut rig = Rig::subscribed(shards());
    rig.client("unsubscribe news, subscribe result");
    let answers = [frame::OK, frame::OK, &encode("unsubscribe news 0")].concat();
    rig.node(1, [answers, position(4, "message result x")].concat());
    rig.wait(999);
    assert!(rig.heard().is_empty());
    rig.adapt = |link| link.health = crate::session::link::Health::Connecting;
    rig.wait(1);
    rig.node(1, encode("subscribe result 1"));
    assert_eq!(rig.heard(), ["unsubscribe news 0", "subscribe result 1", "message result x"]);
    rig.link(2).health = crate::session::link::Health::Serving;
    rig.step();
    let asked = [
        "ROUTER MISSED 7 3 9999 11000 subscribe news",
        "ROUTER FEED 9999 subscribe result",
        "ROUTER LISTEN 9999",
    ];
    assert_eq!(rig.sent(2)[1..], asked);
}

#[test]
fn no_master_counts_a_subscriber_before_every_shard_sends_it_messages() {
    let mut rig = Rig::subscribed(shards());
    rig.sent(1);
    rig.client("subscribe result");
    rig.node(1, frame::OK);
    assert_eq!(rig.sent(1), ["ROUTER FEED 0 subscribe result"]);
    assert!(!rig.subscriber.is_held(&rig.cx, &rig.links));
    rig.node(2, frame::OK);
    assert_eq!(rig.sent(1), ["subscribe result"]);
    rig.node(1, encode("subscribe result 2"));
    assert_eq!(rig.heard(), ["subscribe result 2"]);
}

#[test]
fn notifications_that_one_master_refuses_leave_no_subscription() {
    let mut rig = Rig::new(Shape::Cluster);
    rig.client("subscribe __keyevent@0__:del");
    rig.node(1, [frame::OK, &encode("subscribe __keyevent@0__:del 1")].concat());
    rig.sent(1);
    rig.node(2, "-NOPERM\r\n");
    assert_eq!(rig.heard(), ["NOPERM"]);
    assert_eq!(
        rig.sent(1),
        ["unsubscribe __keyevent@0__:del", "ROUTER EVENTS unsubscribe __keyevent@0__:del"]
    );
}

#[test]
fn a_slot_that_leaves_during_a_sunsubscribe_shifts_no_reply() {
    let mut rig = Rig::new(Shape::Cluster);
    rig.client("ssubscribe b, sunsubscribe b, subscribe news");
    let (notice, fence) = (encode("sunsubscribe b 0"), fuzz::OFFER.as_bytes());
    rig.node(
        1,
        [&encode("ssubscribe b 1")[..], &notice, b"-MOVED 3300 :2\r\n", fence, b"-NOPERM\r\n"]
            .concat(),
    );
    assert_eq!(rig.heard(), ["ssubscribe b 1", "sunsubscribe b 0", "NOPERM"]);
}

#[test]
fn only_a_later_publish_to_a_changed_channel_waits_and_not_for_long() {
    let holds = |rig: &Rig, since, line| {
        let traits = Traits { is_write: true, publishes: true, ..Traits::LOCAL };
        rig.cx.common.precedence.holds(&rig.cx, MonoMs(since), traits, &encode(line), true)
    };
    let mut rig = Rig::subscribed(Shape::Group);
    assert!(!rig.cx.common.precedence.is_in_use());
    rig.client("subscribe result");
    assert!(holds(&rig, 10_000, "PUBLISH result x"));
    assert!(!holds(&rig, 10_000, "PUBLISH news x") && !holds(&rig, 9999, "PUBLISH result x"));
    rig.wait(precedence::PUBLISH_MS);
    assert!(!holds(&rig, 10_000, "PUBLISH result x"));
}
