//! Each scene is read twice: from the keyspace, and by commands.

use std::collections::BTreeMap;

use keyspace::{ExpireRule, KeyOptions, Keys, Keyspace, MemoryPolicy, StripeBy};
use resp::{OwnedArgs, Protocol, Reply, ReplyParser, Value};
use stdx::{Prng, UnixMs};

use crate::local::{self, Local};
use crate::remote::{self, Connection, Refused, Remote};
use crate::*;

const NOW: i64 = 1_800_000_000_000;

struct Data {
    space: Keyspace,
    forbidden: &'static str,
    refusals: usize,
}

impl Data {
    fn new(lines: &[&str]) -> Data {
        let mut data =
            Data { space: Keyspace::new(1, 4, StripeBy::Hash), forbidden: "", refusals: 0 };
        lines.iter().for_each(|line| data.line(line));
        data
    }

    fn line(&mut self, line: &str) {
        let words = resp::split_args(line.as_bytes()).unwrap();
        let reply = self.run(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    }

    fn run(&mut self, words: &[&[u8]]) -> Value {
        let owned = OwnedArgs::from_parts(words);
        let args = owned.as_args();
        let command = commands::all().find(|it| args.is(0, it.spec.name)).unwrap();
        let command = command
            .subcommands
            .iter()
            .find(|it| args.is(1, it.spec.short_name()))
            .unwrap_or(&command);
        if command.spec.name == self.forbidden {
            self.refusals += 1;
            return Value::Error(
                format!("NOPERM User u has no permissions to run the '{}' command", self.forbidden)
                    .into(),
            );
        }
        let now = UnixMs(NOW);
        let env = commands::Env { now, ..commands::Env::default() };
        let options = KeyOptions {
            now,
            expire: ExpireRule::Hide,
            notify: 0,
            touch: true,
            policy: MemoryPolicy::Lru,
        };
        let (mut keys, mut reply) =
            (Keys::new(self.space.hold(self.space.all()), 0, options), Reply::new(Protocol::Resp2));
        let mut ctx =
            commands::Ctx { keys: &mut keys, reply: &mut reply, rng: &mut Prng::new(1), env: &env };
        if let Err(error) = (command.run)(&mut ctx, &args) {
            return Value::Error(error.text().into());
        }
        let mut parser = ReplyParser::new();
        parser.feed(reply.buffer_mut());
        parser.next().unwrap().unwrap()
    }

    fn local(&self) -> Local<'_> {
        Local { space: &self.space, now: NOW, gives_up: &|| true }
    }

    fn pass(&self, detector: &mut Detector, now: i64) -> Vec<Reading> {
        let mut pass = local::Pass::default();
        while !pass.step(detector, &mut self.local(), 100).unwrap() {}
        detector.end_pass(now);
        detector.read(&mut self.local(), |_| true).unwrap()
    }

    fn pass_by_commands(&mut self, detector: &mut Detector, refused: &mut Refused) -> Vec<Reading> {
        let (mut pass, mut store) = (remote::Pass::new(0), Remote { connection: self, refused });
        while !pass.has_ended() {
            pass.step(detector, &mut store, 100).unwrap();
        }
        detector.end_pass(0);
        detector.read(&mut store, |_| true).unwrap()
    }

    /// Library, database, name, waiting jobs and age of each queue, on which both ways of reading must agree.
    fn queues(&mut self, is_cluster: bool, patterns: &[&str]) -> Vec<String> {
        let [mut first, mut second] = [(); 2].map(|()| Detector::new(is_cluster));
        first.set_patterns(patterns);
        second.set_patterns(patterns);
        let readings = self.pass(&mut first, 0);
        assert_eq!(readings, self.pass_by_commands(&mut second, &mut Refused::default()));
        readings.iter().map(show).collect()
    }
}

impl Connection for Data {
    type Error = Value;

    fn all(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Value>, Value> {
        Ok(commands.iter().map(|words| self.run(words)).collect())
    }

    fn check(reply: Value) -> Result<Value, Value> {
        if matches!(reply, Value::Error(_)) { Err(reply) } else { Ok(reply) }
    }
}

fn show(reading: &Reading) -> String {
    let queue = &reading.queue;
    let group = queue.group().map(|it| format!("/{}", it.escape_ascii())).unwrap_or_default();
    let age = reading.age(NOW).map_or("-".into(), |it| it.to_string());
    let (library, name) = (queue.library.title(), queue.name().escape_ascii());
    format!("{library} {} {name}{group} {} {age}", queue.db(), reading.waiting)
}

fn key(name: &str) -> Key {
    Key { db: 0, name: name.into() }
}

#[test]
fn celery_is_counted_with_any_priorities_separator_and_prefix() {
    let mut data = Data::new(&[
        r#"SADD _kombu.binding.celery "celery\x06\x16\x06\x16celery" "k\x06\x16\x06\x16idle""#,
        "LPUSH celery a b",
        r#"LPUSH "celery\x06\x163" c"#,
        r#"LPUSH "celery\x06\x167" d"#,
        "SADD app:_kombu.binding.mail mail::mail a.*:^a\\..*?$:topic",
        "LPUSH app:mail:9 a",
        "LPUSH app:topic a b",
        "SADD _kombu.binding.reply.celery.pidbox u::u.reply.celery.pidbox",
        "SADD _kombu.binding.celeryev w::celeryev.1",
    ]);
    assert_eq!(
        data.queues(false, &[]),
        [
            "Celery 0 app:mail 1 -",
            "Celery 0 app:topic 2 -",
            "Celery 0 celery 4 -",
            "Celery 0 idle 0 -"
        ]
    );
}

#[test]
fn celerys_separator_comes_from_evidence() {
    let mut data = Data::new(&[
        "SADD _kombu.binding.x billing__invoices::billing__invoices celery::::celery r-p--p-r",
        "LPUSH billing__invoices:3 a",
        "LPUSH celery::9 a b",
        "LPUSH r-p-6 a",
        // Only the keys tell where these queues' names begin.
        "SADD _kombu.binding.y key::one__job key::no__job key::::both",
        "LPUSH one__job:3 a",
        "LPUSH both a",
        "LPUSH both::3 a b",
    ]);
    assert_eq!(
        data.queues(false, &[]),
        [
            "Celery 0 billing__invoices 1 -",
            "Celery 0 both 1 -",
            "Celery 0 both::3 2 -",
            "Celery 0 celery 2 -",
            "Celery 0 one__job 1 -",
            "Celery 0 r 1 -",
        ]
    );
}

#[test]
fn no_job_is_missed_under_any_separator() {
    let mut prng = Prng::new(7);
    let mut word = |letters: &str, most: u64| -> String {
        let mut below = |bound: u64| (prng.next_u64() % bound) as usize;
        let length = 1 + below(most);
        (0..length).map(|_| letters.as_bytes()[below(letters.len() as u64)] as char).collect()
    };
    for round in 0..500 {
        let (queue, separator) = (word("ab:_", 6), word(":_-", 3));
        let key = if round % 2 == 0 { queue.clone() } else { word("cd:_", 4) };
        let pattern = if round % 3 == 0 { "^c$" } else { "" };
        let binding = [&key, pattern, &queue].join(&separator);
        let data = Data::new(&[
            &format!("SADD _kombu.binding.x {binding}"),
            &format!("LPUSH {queue} a"),
            &format!("LPUSH {queue}{separator}3 a b"),
        ]);
        let readings = data.pass(&mut Detector::new(false), 0);
        assert_eq!(readings.iter().map(|it| it.waiting).sum::<u64>(), 3, "{binding}");
    }
}

#[test]
fn rqs_prefix_comes_from_its_set_of_queues() {
    let mut data = Data::new(&[
        "SADD shop:queues shop:queue:low",
        "RPUSH shop:queue:low first",
        "HSET shop:job:first enqueued_at 2027-01-15T07:59:58Z",
        "SADD airport:queues gate",
    ]);
    assert_eq!(data.queues(false, &[]), ["RQ 0 shop:queue:low 1 2"]);
}

#[test]
fn empty_queues_give_way() {
    let bind = |name: &str| format!(r#"SADD _kombu.binding.x "\x06\x16\x06\x16{name}""#);
    let mut data = Data::new(&[&bind("z"), r#"LPUSH "z\x06\x163" a"#, "XADD s 1-1 a b"]);
    data.line("XGROUP CREATE s z 0");
    for number in 0..2 * QUEUES_MAX {
        data.line(&bind(&format!("bcast.{number}")));
        data.line(&format!("XGROUP CREATE s g{number} $"));
    }
    let mut detector = Detector::new(false);
    let readings = data.pass(&mut detector, 0);
    let filled = readings.iter().filter(|it| it.waiting > 0);
    assert_eq!(
        Vec::from_iter(filled.map(|it| it.queue.library)),
        [Library::Celery, Library::Stream]
    );
    assert!(readings.len() == 2 * QUEUES_MAX && detector.is_overfull(Library::Celery));
    data.line(r#"DEL "z\x06\x163""#);
    assert!(data.pass(&mut detector, 0).iter().any(|it| show(it) == "Celery 0 z 0 -"));
}

#[test]
fn the_other_libraries_tell_how_long_the_oldest_job_has_waited() {
    let mut data = Data::new(&[
        "SADD rq:queues rq:queue:low rq:queue:none",
        "RPUSH rq:queue:low first second",
        "HSET rq:job:first enqueued_at 2027-01-15T07:59:58.500000Z",
        "SADD queues old new odd",
        r#"LPUSH queue:old '{"args":[{"enqueued_at":1}],"enqueued_at":1799999997.0}' {}"#,
        r#"LPUSH queue:new '{"enqueued_at":1799999996000}'"#,
        "LPUSH queue:odd garbage",
        "HSET bull:mail:meta version 5",
        "LPUSH bull:mail:wait 1 2",
        "ZADD bull:mail:prioritized 1 3",
        "HSET bull:mail:1 timestamp 1799999990000 delay 5000",
        "HSET {app}:urgent:meta opts.maxLenEvents 10000",
        "ZADD {app}:urgent:prioritized 2 late 1 soon",
        "HSET {app}:urgent:soon timestamp 1 processedOn 1799999994000",
        "HSET user:1:meta name Ada",
    ]);
    assert_eq!(
        data.queues(false, &[]),
        [
            "BullMQ 0 mail 3 5",
            "BullMQ 0 {app}:urgent 2 6",
            "RQ 0 low 2 1.5",
            "RQ 0 none 0 0",
            "Sidekiq 0 new 1 4",
            "Sidekiq 0 odd 1 -",
            "Sidekiq 0 old 2 3",
        ]
    );
}

#[test]
fn bullmq_tells_the_age_of_overtaken_and_overdue_jobs() {
    let mut data = Data::new(&[
        "HSET bull:a:meta version 5",
        "LPUSH bull:a:wait plain",
        "ZADD bull:a:prioritized 21474836481 overtaken 4294967298 urgent",
        "HSET bull:a:overtaken timestamp 1799999991000",
        "HSET bull:a:urgent timestamp 1799999999000",
        "HSET bull:a:plain timestamp 1799999998000",
    ]);
    for (queue, due) in [("due", NOW - 4500), ("later", NOW + 1000)] {
        data.line(&format!("HSET bull:{queue}:meta version 5"));
        data.line(&format!("ZADD bull:{queue}:delayed {} job", due * 4096 + 7));
    }
    assert_eq!(
        data.queues(false, &[]),
        ["BullMQ 0 a 3 9", "BullMQ 0 due 0 4.5", "BullMQ 0 later 0 0"]
    );
}

#[test]
fn a_celery_queue_outlasts_a_flush_until_its_place_is_needed() {
    let bind = |name: &str| format!(r#"SADD _kombu.binding.{name} "k\x06\x16\x06\x16{name}""#);
    let (mut data, mut detector) = (Data::new(&[&bind("mail")]), Detector::new(false));
    data.pass(&mut detector, 0);
    data.line("FLUSHDB");
    data.pass(&mut detector, 1);
    data.line("LPUSH mail a b");
    assert_eq!(show(&data.pass(&mut detector, i64::MAX)[0]), "Celery 0 mail 2 -");
    (0..QUEUES_MAX).for_each(|number| data.line(&bind(&format!("z{number:03}"))));
    assert_eq!(show(&data.pass(&mut detector, i64::MAX)[0]), "Celery 0 mail 2 -");
    data.line("DEL mail");
    data.pass(&mut detector, i64::MAX);
    let readings = data.pass(&mut detector, i64::MAX);
    assert_eq!((readings.len(), readings[0].queue.name()), (QUEUES_MAX, &b"z000"[..]));
    assert!(!detector.is_overfull(Library::Celery));
}

#[test]
fn a_stream_group_waits_for_its_unread_entries_even_after_deletions() {
    let mut data = Data::new(&["XADD plain 1-1 a b"]);
    (1..=4).for_each(|second| data.line(&format!("XADD s {}-0 a b", NOW - 5000 + second * 1000)));
    data.line("XGROUP CREATE s behind 0");
    data.line("XGROUP CREATE s current $");
    data.line("XREADGROUP GROUP behind c COUNT 1 STREAMS s >");
    assert_eq!(data.queues(false, &[]), ["stream 0 s/behind 3 3", "stream 0 s/current 0 0"]);
    data.line(&format!("XDEL s {}-0", NOW - 3000));
    assert_eq!(data.queues(false, &[]), ["stream 0 s/behind 2 2", "stream 0 s/current 0 0"]);
}

#[test]
fn a_whole_database_has_the_names_and_ids_of_a_plain_one() {
    let lines = |start: &str| {
        [
            "SADD @rq:queues rq:queue:q",
            "RPUSH @rq:queue:q j",
            "HSET @rq:job:j enqueued_at 2027-01-15T07:59:59Z",
            "RPUSH @jobs a",
        ]
        .map(|line| line.replace('@', start))
    };
    let data = |start| Data::new(&lines(start).each_ref().map(String::as_str));
    assert_eq!(data("{redoubt-db3}").queues(true, &["jobs"]), ["RQ 3 q 1 1", "other 3 jobs 1 -"]);
    let id = |start, is_cluster| data(start).pass(&mut Detector::new(is_cluster), 0)[0].queue.id();
    // Dashboards and silences depend on this value.
    assert_eq!([id("", false), id("{redoubt-pin0}", true)], ["fb27e0659051"; 2]);
    assert_ne!(id("", false), id("{redoubt-db3}", true));
}

#[test]
fn a_named_queue_reads_zero_for_a_day_and_is_never_counted_twice() {
    let mut data = Data::new(&[
        "RPUSH jobs a",
        "ZADD later 1 a 2 b",
        "SET text a",
        "SADD queues q",
        "RPUSH queue:q {}",
    ]);
    assert_eq!(
        data.queues(false, &["*"]),
        ["Sidekiq 0 q 1 -", "other 0 jobs 1 -", "other 0 later 2 -"]
    );
    let mut detector = Detector::new(false);
    detector.set_patterns(["j*", "later"]);
    data.line("DEL queues");
    assert_eq!(data.pass(&mut detector, 0).len(), 2);
    data.line("DEL jobs");
    detector.set_patterns(["j*"]);
    assert_eq!(
        data.pass(&mut detector, 86_399_999).iter().map(show).collect::<Vec<_>>(),
        ["other 0 jobs 0 -"]
    );
    assert_eq!(data.pass(&mut detector, 86_400_000), []);
}

#[test]
fn waiters_reveal_their_queues_without_a_pass() {
    let data = Data::new(&[
        r#"SADD _kombu.binding.mail "mail\x06\x16\x06\x16mail""#,
        "HSET bull:b:meta opts.maxLenEvents 1",
        "XGROUP CREATE s g $ MKSTREAM",
    ]);
    let waiter = |name, group: Option<&str>| Waiter { key: key(name), group: group.map(Vec::from) };
    let waiters = BTreeMap::from([
        (waiter("mail", None), 2),
        (waiter("mail\x06\x163", None), 2),
        (waiter("bull:b:marker", None), 3),
        (waiter("bull:none:marker", None), 1),
        (waiter("s", Some("g")), 4),
        (waiter("s", Some("other")), 9),
        (waiter("jobs", None), 5),
        (waiter("rq:queue:unused", None), 6),
    ]);
    let mut detector = Detector::new(false);
    detector.set_patterns(["jobs"]);
    detector.see_waiters(&mut data.local(), waiters.keys()).unwrap();
    let readings = detector.read(&mut data.local(), |_| true).unwrap();
    assert_eq!(readings.iter().map(|it| it.workers(&waiters)).collect::<Vec<_>>(), [3, 2, 6, 4, 5]);
}

#[test]
fn default_names_are_found_in_the_first_step_and_the_number_is_bounded() {
    let mut data = Data::new(&["SADD queues q"]);
    (0..QUEUES_MAX + 50)
        .for_each(|number| data.line(&format!("XGROUP CREATE s{number:03} g $ MKSTREAM")));
    let mut detector = Detector::new(false);
    assert_eq!(local::Pass::default().step(&mut detector, &mut data.local(), 0), Ok(false));
    assert_eq!(detector.queues().count(), 1);
    let readings = data.pass(&mut detector, 0);
    assert_eq!(
        (readings.len(), show(&readings[QUEUES_MAX])),
        (QUEUES_MAX + 1, "stream 0 s199/g 0 0".into())
    );
    assert!(detector.is_overfull(Library::Stream) && !detector.is_overfull(Library::Sidekiq));
    data.line("FLUSHDB");
    assert!(data.pass(&mut detector, 0).is_empty() && !detector.is_overfull(Library::Stream));
}

#[test]
fn a_forbidden_command_is_sent_once_and_costs_only_its_figure() {
    let mut data = Data::new(&["SADD queues q", r#"RPUSH queue:q '{"enqueued_at":1}'"#]);
    data.forbidden = "lindex";
    let (mut detector, mut refused) = (Detector::new(false), Refused::default());
    for _ in 0..3 {
        assert_eq!(show(&data.pass_by_commands(&mut detector, &mut refused)[0]), "Sidekiq 0 q 1 -");
    }
    assert_eq!(data.refusals, 1);
}
