//! The table without a node.

use crate::numbering::NO_SESSION;
use crate::record::{MAGIC, Record, Strings};
use crate::*;
use replication::Log;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use stdx::{MonoMs, Prng};

#[test]
fn a_copy_of_the_table_equals_it_after_any_records() {
    let mut prng = Prng::new(1);
    for _ in 0..2000 {
        let mut data = Vec::new();
        for _ in 0..20 {
            let [id, a, b] = [3, 9, 9].map(|bound| prng.below(bound));
            let strings = Strings(&b"\x01a\x02bc"[..[0, 2, 5][prng.below(3) as usize]]);
            let mut record = match prng.below(8) {
                0 | 1 => Record::Open { id, keep_ms: a, user: b"user" },
                2 => Record::Fence { id, attempt: a },
                3 => Record::Busy { id, number: a },
                4 => Record::Close { id },
                5 => Record::Ring { id, position: a, messages: strings },
                _ => Record::Replies { id, answered: a, first: b, replies: strings },
            }
            .to_vec();
            if prng.chance(3) {
                record.truncate(prng.between(2, record.len() as u64) as usize);
            }
            data.extend_from_slice(&record[MAGIC.len()..]);
            data.push(b';');
        }
        super::fuzz(&data[..data.len() - 1]);
    }
}

/// A serving master with one listener.
struct Fake {
    log: Log,
    is_shard: bool,
    now: Cell<u64>,
    ring_bytes: usize,
    pushed: RefCell<Vec<Vec<u8>>>,
    delivered: RefCell<Vec<(u64, Vec<u8>)>>,
    client: Arc<Peer>,
}

#[derive(Default)]
struct Peer(RouterMarks);

impl Client for Peer {
    fn id(&self) -> u64 {
        1
    }
    fn worker(&self) -> usize {
        0
    }
    fn marks(&self) -> &RouterMarks {
        &self.0
    }
    fn is_subscribed(&self) -> bool {
        true
    }
    fn is_killed(&self) -> bool {
        false
    }
}

impl Host for Fake {
    fn log(&self) -> &Log {
        &self.log
    }
    fn log_grew(&self) {}
    fn ring_bytes(&self) -> usize {
        self.ring_bytes
    }
    fn is_replica(&self) -> bool {
        false
    }
    fn is_sync(&self) -> bool {
        true
    }
    fn is_shard(&self) -> bool {
        self.is_shard
    }
    fn has_slots(&self) -> bool {
        false
    }
    fn now(&self) -> MonoMs {
        MonoMs(self.now.get())
    }
    fn new_id(&self) -> u64 {
        7
    }
    fn is_serving(&self) -> bool {
        true
    }
    fn is_paused(&self) -> bool {
        false
    }
    fn if_writable(&self, work: impl FnOnce()) {
        work()
    }
    fn has_user(&self, _: &[u8]) -> bool {
        true
    }
    fn client(&self, _: u64) -> Option<Arc<dyn Client>> {
        None
    }
    fn deliver(&self, position: u64, message: Message<'_>) {
        self.delivered.borrow_mut().push((position, message.channel.to_vec()));
    }
    fn push(&self, _: &dyn Client, bytes: Vec<u8>) {
        self.pushed.borrow_mut().push(bytes);
    }
    fn close(&self, _: &dyn Client) {}
}

impl Fake {
    fn new(is_shard: bool) -> (Fake, Replay) {
        let (now, pushed, delivered, client) = Default::default();
        (
            Fake {
                log: Log::new(replication::ReplId::NONE, 0),
                is_shard,
                now,
                ring_bytes: 300,
                pushed,
                delivered,
                client,
            },
            Replay::default(),
        )
    }

    /// The table of a replica that has had a full sync.
    fn successor(&self, replay: &Replay) -> Replay {
        let next = Replay::default();
        next.install(self, replay.copy_at(|| ()).1.as_deref());
        next
    }

    fn write(
        &self,
        replay: &Replay,
        numbering: &mut Numbering,
        reply: &[u8],
    ) -> Result<(), &'static str> {
        let mut pending = PendingReplies::default();
        replay.permit(numbering)?.store(Some(numbering), reply, 8000, |_| true, &mut pending);
        replay.append(self, &[], &mut pending, std::iter::empty());
        numbering.count(Ending::Replied, reply, false);
        Ok(())
    }

    fn session(&self, replay: &Replay) -> Box<Numbering> {
        replay.open(self, 5, b"app", 2000, 10).unwrap();
        replay.attach(&*self.client, b"app", 5, 0).unwrap()
    }

    fn resume(&self, replay: &Replay, user: &str) -> Result<String, &'static str> {
        let mut reply = resp::Reply::default();
        replay.resume(
            self,
            user.as_bytes(),
            Resumed { id: 5, attempt: 1, answered: 0 },
            &mut reply,
        )?;
        Ok(String::from_utf8_lossy(reply.bytes()).replace("\r\n", " "))
    }

    fn publish(&self, replay: &Replay, channel: &[u8]) {
        self.now.set(self.now.get() + 10);
        let mut command = Vec::new();
        Message { shard: true, channel, message: b"1" }.encode_for_shard(&mut command);
        replay.append(self, &[], &mut PendingReplies::default(), [&command[..]].into_iter());
    }

    fn listen(&self, replay: &Replay, start: Start) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        replay
            .listen(self, self.client.clone(), start, |it, _| it.channel.to_vec(), &mut out)
            .map(|_| out)
    }

    fn wait(&self, replay: &Replay, seconds: u64) {
        for _ in 0..seconds * 10 {
            self.now.set(self.now.get() + 100);
            replay.tend(self, self.now());
        }
    }
}

#[test]
fn a_resume_returns_the_replies_up_to_the_last_write_and_fences_the_old_link() {
    let (host, replay) = Fake::new(false);
    let mut link = host.session(&replay);
    link.count(Ending::Replied, b"before", false);
    host.write(&replay, &mut link, b"write").unwrap();
    link.count(Ending::Replied, b"after", false);
    assert_eq!(host.resume(&replay, "other"), Err(NO_SESSION));
    for master in [&host.successor(&replay), &replay] {
        assert_eq!(host.resume(master, "app").unwrap(), "*2 $6 before $5 write ");
    }
    assert_eq!(host.write(&replay, &mut link, b"late"), Err(NO_SESSION));
}

#[test]
fn a_reply_that_was_not_kept_is_a_doubt() {
    let (host, replay) = Fake::new(false);
    host.write(&replay, &mut host.session(&replay), &[b'x'; 3000]).unwrap();
    assert!(host.resume(&replay, "app").unwrap_err().starts_with("DOUBT"));
}

#[test]
fn a_long_command_delays_a_resume_and_is_a_doubt_for_the_successor() {
    let (host, replay) = Fake::new(false);
    let _running = replay.permit(&mut host.session(&replay)).unwrap();
    host.wait(&replay, 1);
    assert!(host.resume(&replay, "app").unwrap_err().starts_with("TRYAGAIN"));
    assert!(host.resume(&host.successor(&replay), "app").unwrap_err().starts_with("DOUBT"));
}

#[test]
fn an_unused_session_ends_after_its_time() {
    let (host, replay) = Fake::new(false);
    host.session(&replay);
    host.wait(&replay, 2);
    assert!(host.resume(&host.successor(&replay), "app").is_ok());
    host.wait(&replay, 2);
    assert_eq!(host.resume(&replay, "app"), Err(NO_SESSION));
}

#[test]
fn a_subscriber_catches_up_by_position_or_time_or_learns_of_the_gap() {
    let (host, replay) = Fake::new(true);
    host.listen(&replay, Start::Now).unwrap();
    [b"a", b"b"].iter().for_each(|channel| host.publish(&replay, *channel));
    let starts = [Start::After(Place { ring: 7, position: 1 }), Start::Since(MonoMs(11))];
    let missed = Some(crate::messages::wrap_missed(2, b"b", host.now()));
    starts.iter().for_each(|it| assert_eq!(host.listen(&replay, *it), missed));
    assert_eq!(host.listen(&host.successor(&replay), starts[0]), missed);
    assert_eq!(host.listen(&replay, Start::After(Place { ring: 8, position: 1 })), None);
    (0..10).for_each(|_| host.publish(&replay, b"c"));
    for master in [&host.successor(&replay), &replay] {
        assert!(starts.iter().all(|it| host.listen(master, *it).is_none()));
    }
}

#[test]
fn a_ring_tells_whether_an_ended_subscription_missed_a_message() {
    let (host, replay) = Fake::new(true);
    host.listen(&replay, Start::Now).unwrap();
    [b"a", b"b"].iter().for_each(|channel| host.publish(&replay, *channel));
    let missed = |position, since, until, name: &[u8]| {
        let times = MonoMs(since)..=MonoMs(until);
        replay.may_have_logged(Place { ring: 7, position }, times, |it| it.channel == name)
    };
    assert!(missed(0, 0, 99, b"a") && missed(1, 0, 99, b"b"));
    assert!(!missed(1, 0, 99, b"a") && !missed(0, 11, 99, b"a") && !missed(0, 0, 10, b"b"));
    (0..10).for_each(|_| host.publish(&replay, b"c"));
    assert!(missed(0, 0, 99, b"x") && !missed(12, 0, 99, b"x"));
}

#[test]
fn a_quiet_subscriber_is_rarely_told_and_can_always_resume_on_a_new_replica() {
    let (mut host, replay) = Fake::new(true);
    host.ring_bytes = 4 << 20;
    host.listen(&replay, Start::Now).unwrap();
    let mut told = Vec::new();
    for position in 1..=40 {
        host.publish(&replay, &vec![b'x'; 100_000]);
        assert!(host.pushed.borrow().is_empty(), "PUBLISH visits no other subscriber");
        let start = Start::After(Place { ring: 7, position: told.last().copied().unwrap_or(0) });
        assert!(host.listen(&host.successor(&replay), start).is_some());
        host.wait(&replay, 1);
        told.extend((host.pushed.take() == [wrap(position, b"")]).then_some(position));
    }
    assert_eq!(told, [8, 16, 24, 32, 40]);
}

#[test]
fn no_client_can_publish_a_barrier() {
    let (host, replay) = Fake::new(true);
    assert!(replay.log_barrier(&host, Place { ring: 9, position: 1 }));
    host.publish(&replay, b"\xffb9");
    assert_eq!(*host.delivered.borrow(), [(2, b"\xffb9".to_vec())]);
}

#[test]
fn only_a_shard_keeps_its_ring_without_subscribers() {
    for is_shard in [false, true] {
        let (host, replay) = Fake::new(is_shard);
        host.listen(&replay, Start::Now).unwrap();
        replay.note_closed(&*host.client);
        host.wait(&replay, crate::messages::IDLE_SECS + 2);
        assert_eq!((replay.has_ring(), replay.logs_events()), (is_shard, is_shard));
    }
}
