//! Both ends of channels on one thread, in memory and over a socket pair.

use super::handshake::Welcome;
use super::*;
use crate::stream::Stream;
use os::mio::net::UnixStream;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use stdx::Prng;

struct Pair {
    selector: Arc<Selector>,
    /// The router's end and the node's, or none in memory.
    trunks: Vec<Trunk>,
    now: MonoMs,
    pool: Arc<Pool>,
}

impl Pair {
    fn new(has_trunk: bool) -> Pair {
        Pair::with_pool(has_trunk, None)
    }

    fn with_pool(has_trunk: bool, pool_bytes: Option<usize>) -> Pair {
        let pool = Arc::<Pool>::default();
        pool.set_size(pool_bytes.unwrap_or(0));
        let (selector, now, mut trunks) = (Selector::new(|| {}), MonoMs(0), Vec::new());
        if has_trunk {
            let (mut near, far) = UnixStream::pair().unwrap();
            let welcome =
                Welcome { run_id: "abc", shares_login: true, pool_bytes: pool_bytes.unwrap_or(0) };
            trunks.push(Trunk::for_router(&selector));
            trunks.push(Trunk::accept(&selector, now, Stream::Unix(far), welcome));
            selector.flush();
            let mut line = [0; 64];
            let count = near.read(&mut line).unwrap();
            assert_eq!(Welcome::parse(&line[..count]), Some(welcome));
            pool_bytes.into_iter().for_each(|bytes| trunks[0].agree_on_pools(bytes, bytes));
            trunks[0].start(now, Stream::Unix(near), None, None);
        }
        Pair { selector, trunks, now, pool }
    }

    fn exchange(&mut self) -> Vec<Arrival> {
        let (mut scratch, mut arrivals) = (vec![0; SCRATCH_BYTES], Vec::new());
        for trunk in &mut self.trunks {
            self.selector.flush();
            trunk.receive(self.now, &mut scratch, &mut arrivals).unwrap();
            trunk.flush_later();
        }
        arrivals
    }

    fn open(&mut self) -> [Channel; 2] {
        let Some(trunk) = self.trunks.first_mut() else {
            let mut node = None;
            return [
                Channel::in_memory(&self.selector, &self.pool, |end| node = Some(end)),
                node.unwrap(),
            ];
        };
        let router = trunk.open(self.now, "client:1");
        let Some(Arrival::Channel(node, address)) = self.exchange().pop() else { panic!() };
        assert_eq!(address, "client:1");
        [router, node]
    }
}

/// Each end acts only after an event, so a lost one leaves bytes undelivered.
#[test]
fn streams_arrive_whole_beside_one_that_is_never_read() {
    let source: Vec<u8> = (0..3 * WINDOW).map(|at| (at % 251) as u8).collect();
    for seed in 0..8 {
        let (mut pair, mut rng) =
            (Pair::with_pool(seed > 1, (seed % 2 == 1).then_some(WINDOW)), Prng::new(seed));
        let mut ends: Vec<_> = (0..4).flat_map(|_| pair.open()).collect();
        ends.iter_mut().enumerate().for_each(|(at, end)| end.register(&pair.selector, at));
        let (mut sent, mut received) = ([0; 8], [0; 8]);
        let (mut can_write, mut can_read, mut events) = ([true; 8], [false; 8], Vec::new());
        for _ in 0..6000 {
            let at = rng.below(8) as usize;
            let size = 1 << rng.between(8, 17);
            let rest = &source[at + sent[at]..];
            if can_write[at] && !rest.is_empty() {
                let result = ends[at].write(&rest[..size.min(rest.len())]);
                can_write[at] = result.map(|count| sent[at] += count).is_ok();
            }
            if can_read[at] && at != 0 {
                let mut buffer = vec![0; size];
                let count = ends[at].read(&mut buffer).unwrap_or(0);
                assert!(source[(at ^ 1) + received[at]..].starts_with(&buffer[..count]));
                received[at] += count;
                can_read[at] = ends[at].has_more();
            }
            if rng.chance(5) {
                pair.exchange();
            }
            pair.selector.take(&mut events);
            for &(at, ready) in &events {
                can_read[at] |= ready == Ready::Read;
                can_write[at] |= ready == Ready::Write;
            }
        }
        assert!((1..8).all(|at| received[at] == source.len() - (at ^ 1)), "{seed}: {received:?}");
        assert_eq!(sent[1], ends[0].unread());
        assert!((WINDOW..=WINDOW + seed as usize % 2 * WINDOW / 2).contains(&sent[1]));
    }
}

#[test]
fn replies_outlive_a_close_and_requests_do_not() {
    for mut pair in [false, true].map(Pair::new) {
        for (closer, expected) in [(0, 0), (1, 4)] {
            let mut ends = Vec::from(pair.open());
            ends.remove(closer).write(b"last").unwrap();
            pair.exchange();
            assert_eq!([(); 2].map(|()| ends[0].read(&mut [0; 9]).unwrap()), [expected, 0]);
            assert_eq!(ends[0].write(b"x").unwrap_err().kind(), ErrorKind::BrokenPipe);
        }
        for (recalls, expected) in [(true, 0), (false, 4)] {
            let [mut router, mut node] = pair.open();
            router.write(b"last").unwrap();
            router.end_output(recalls);
            pair.exchange();
            assert_eq!([(); 2].map(|()| node.read(&mut [0; 9]).unwrap()), [expected, 0]);
            node.write(b"reply").unwrap();
            pair.exchange();
            assert_eq!(router.read(&mut [0; 9]).unwrap(), 5);
        }
    }
}

#[test]
fn only_an_unanswered_heartbeat_makes_a_peer_silent() {
    let mut pair = Pair::new(true);
    let [_router, node] = pair.open();
    let is_silent = |ms| node.is_peer_silent(MonoMs(ms), 1000);
    assert_eq!([9000, 9499, 9500].map(is_silent), [false, false, true]);
    pair.now = MonoMs(9600);
    pair.exchange();
    assert!(!is_silent(9600));
    pair.trunks.clear();
    assert!(node.is_closed());
}

#[test]
fn a_turn_wakes_a_sleeping_loop_once() {
    let (mut pair, wakes) = (Pair::new(false), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&wakes);
    let worker = Selector::new(move || _ = counter.fetch_add(1, Relaxed));
    let mut channels = [pair.open(), pair.open()];
    channels.iter_mut().enumerate().for_each(|(at, ends)| ends[1].register(&worker, at));
    worker.sleep(|has_events| {
        channels.iter_mut().for_each(|ends| _ = ends[0].write(b"x"));
        assert_eq!((has_events, wakes.load(Relaxed)), (false, 0));
        pair.selector.flush();
    });
    assert_eq!((worker.sleep(|has_events| has_events), wakes.load(Relaxed)), (true, 1));
}

#[test]
fn bad_frames_are_errors() {
    for mut bytes in
        [&b"D\0\0\0\0\xff\xff"[..], b"X\0\0\0\0\0\0", b"O\0\0\0\0\x03\0a b", b"W\0\0\0\0\0\0"]
    {
        assert!(Frame::parse(&mut bytes).is_err(), "{bytes:?}");
    }
    for frame in [Frame::Credit(1), Frame::Data(&vec![0; WINDOW + 1]), Frame::Open("a")] {
        assert!(
            lock(&Endpoint::shared(Side::Node, Some(&Arc::default()), &Arc::default()))
                .apply(frame, &Selector::new(|| {}))
                .is_err()
        );
    }
    let login = Frame::Login { user: b"u", password: b"p" };
    let frames = [
        Frame::Open("a"),
        Frame::Data(b"abc"),
        Frame::Credit(0),
        Frame::End,
        Frame::Recall,
        Frame::Close,
        Frame::Ping,
        login,
    ];
    let mut rng = Prng::new(1);
    for _ in 0..2000 {
        let mut bytes = Vec::new();
        (0..8).for_each(|_| frames[rng.below(8) as usize].encode(rng.below(4) as u32, &mut bytes));
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << rng.below(8);
        fuzz(&bytes);
    }
}

#[test]
fn busy_channels_share_a_pool_and_repay_it() {
    for mut pair in [false, true].map(|it| Pair::with_pool(it, Some(4 * WINDOW))) {
        let [mut read, mut closed, mut third, mut fourth] = [(); 4].map(|()| pair.open());
        let mut windows = |[router, node]: &mut [Channel; 2]| {
            for _ in 0..50 {
                pair.exchange();
                _ = node.write(&[0; WINDOW / 4]);
            }
            router.unread() / WINDOW
        };
        assert_eq!([&mut read, &mut closed, &mut third].map(&mut windows), [3, 3, 1]);
        read[0].read_to(&mut Vec::new(), usize::MAX).unwrap();
        drop(closed);
        assert_eq!([&mut third, &mut fourth].map(windows), [3, 3]);
    }
}

#[test]
fn a_large_buffer_changes_hands_in_memory() {
    let [mut router, mut node] = Pair::with_pool(false, Some(8 * WINDOW)).open();
    let (mut reply, mut input) = (vec![7; 4 * WINDOW], Vec::new());
    let address = reply.as_ptr();
    assert!(node.hand_over(&mut reply) && !node.hand_over(&mut vec![8; LARGE_BYTES]));
    assert_eq!(
        (router.read_to(&mut input, usize::MAX).unwrap(), input.as_ptr()),
        (4 * WINDOW, address)
    );
}
