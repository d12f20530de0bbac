//! MIGRATE with a host that only takes notes; the other server's answers are given by hand.

use crate::exec::connection::{HoldReason, State};
use crate::testkit::{Kit, readable};
use crate::{Answer, Broken, Delivery, Message, Next, Parcel, lock};
use keyspace::{EventClass, Keys, SetTtl};

fn parcels(kit: &Kit) -> Vec<(Option<u64>, Parcel)> {
    std::mem::take(&mut lock(&kit.notes).parcels)
}

/// Starts a MIGRATE; returns its ticket and the commands that go out.
fn send_off(kit: &mut Kit, line: &str) -> (u64, Vec<String>) {
    assert_eq!(kit.line(line), "");
    assert_eq!(kit.next, Next::Blocked);
    kit.session.enter(State::Ready);
    let mut parcels = parcels(kit);
    assert_eq!(parcels.len(), 1);
    let (ticket, parcel) = parcels.remove(0);
    let commands = parcel.commands.iter().map(|command| readable(command)).collect();
    (ticket.expect("somebody waits"), commands)
}

/// The other server answers; returns the client's reply, if there is one now, and whether those who were
/// held back are told.
fn arrive(
    kit: &mut Kit,
    ticket: u64,
    answers: &[Answer],
    broken: Option<Broken>,
) -> (Option<String>, bool) {
    let delivery = Delivery { answers: answers.to_vec(), broken };
    kit.worker.now = lock(&kit.notes).now;
    kit.node.end_migration(&mut kit.worker, ticket, delivery);
    told(kit, ticket)
}

fn told(kit: &Kit, ticket: u64) -> (Option<String>, bool) {
    let (mut reply, mut resumed) = (None, false);
    for message in kit.messages() {
        match message {
            Message::Unblock { ticket: of, bytes, .. } if of == ticket => {
                reply = Some(readable(&bytes));
            }
            Message::Resume => resumed = true,
            other => panic!("{other:?}"),
        }
    }
    (reply, resumed)
}

fn ok() -> Option<String> {
    Some("+OK".to_string())
}

#[test]
fn arguments() {
    let integer = "-ERR value is not an integer or out of range";
    let syntax = "-ERR syntax error";
    Kit::default().check(&[
        ("set k v", "+OK"),
        ("migrate h 1 k 0", "-ERR wrong number of arguments for 'migrate' command"),
        ("migrate h 1 k x 5", integer),
        ("migrate h 1 k 0 x", integer),
        ("migrate h 1 k x 5 bogus", syntax),
        ("migrate h 1 k 0 5 copy auth", syntax),
        ("migrate h 1 k 0 5 auth2 u", syntax),
        (
            "migrate h 1 k 0 5 keys k",
            "-ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
        ),
        ("migrate h 1 none 0 5", "+NOKEY"),
        ("migrate h 1 \"\" 0 5", "+NOKEY"),
        ("migrate h 1 \"\" 0 5 keys", "+NOKEY"),
        ("migrate h 1 \"\" 0 5 keys a b", "+NOKEY"),
        ("command getkeys migrate h 1 k 0 5", "*1 $1 k"),
        ("command getkeys migrate h 1 \"\" 0 5 keys a b", "*2 $1 a $1 b"),
        ("command getkeys migrate h 1 \"\" 0 5 copy auth keys keys a b", "*2 $1 a $1 b"),
        (
            "command getkeys migrate h 1 k 0 5 keys a b",
            "-ERR Invalid arguments specified for command",
        ),
    ]);
}

#[test]
fn a_key_goes_when_it_was_taken_and_nobody_changes_it_meanwhile() {
    let mut kit = Kit::default();
    let mut other = kit.connect();
    kit.check(&[("mset a 1 b 2", "+OK"), ("pexpire b 5000", ":1")]);
    let line = "migrate h 7 \"\" 3 0 replace auth2 u p keys a none b";
    assert_eq!(kit.line(line), "");
    kit.session.enter(State::Ready);
    let (ticket, parcel) = parcels(&kit).remove(0);
    let shown = |bytes: &[u8]| readable(bytes);
    assert_eq!((&*parcel.host, parcel.port, parcel.db, parcel.timeout_ms), ("h", 7, 3, 1000));
    assert_eq!(parcel.auth.as_deref().map(shown).as_deref(), Some("*3 $4 AUTH $1 u $1 p"));
    assert!(shown(&parcel.commands[0]).starts_with("*5 $7 RESTORE $1 a $1 0 "));
    assert!(shown(&parcel.commands[1]).starts_with("*5 $7 RESTORE $1 b $4 5000 "));
    assert!(parcel.commands.iter().all(|command| command.ends_with(b"$7\r\nREPLACE\r\n")));

    for (request, next) in [
        ("get a", Next::Continue),
        ("set c 3", Next::Continue),
        ("set a 3", Next::Hold(HoldReason::KeyMigration)),
        ("flushall", Next::Hold(HoldReason::KeyMigration)),
        ("eval \"return 1\" 1 b", Next::Hold(HoldReason::KeyMigration)),
        ("migrate h 7 a 0 5", Next::Hold(HoldReason::KeyMigration)),
        ("multi", Next::Continue),
        ("set b 3", Next::Continue),
        ("exec", Next::Hold(HoldReason::KeyMigration)),
    ] {
        kit.line_of(&mut other, request);
        assert_eq!(kit.next, next, "{request}");
    }
    assert!(parcels(&kit).is_empty());
    let both = [Answer::Taken, Answer::Taken];
    assert_eq!(arrive(&mut kit, ticket.unwrap(), &both, None), (ok(), true));
    assert_eq!(kit.line_of(&mut other, "exec"), "*1 +OK");
    kit.check(&[("mget a b c", "*3 $-1 $1 3 $1 3"), ("set a 4", "+OK")]);
    let stats = kit.text("info commandstats");
    assert!(stats.contains("cmdstat_migrate:calls=1,"), "{stats}");
}

#[test]
fn what_was_refused_or_lost_stays() {
    let mut kit = Kit::default();
    kit.line("mset a 1 b 2 c 3 d 4");
    let refused = Answer::Refused(b"BUSYKEY Target key name already exists.".to_vec());
    let (ticket, _) = send_off(&mut kit, "migrate h 7 \"\" 0 5 keys a b c d");
    let answers = [Answer::Taken, refused, Answer::Taken];
    let text = "-ERR Target instance replied with error: BUSYKEY Target key name already exists.";
    let told = arrive(&mut kit, ticket, &answers, Some(Broken::Read));
    assert_eq!(told, (Some(text.into()), false));
    kit.check(&[("mget a b c d", "*4 $-1 $1 2 $-1 $1 4")]);
    for (broken, text) in [
        (Broken::Connect, "-IOERR error or timeout connecting to the client"),
        (Broken::Write, "-IOERR error or timeout writing to target instance"),
        (Broken::Read, "-IOERR error or timeout reading to target instance"),
    ] {
        let (ticket, _) = send_off(&mut kit, "migrate h 7 b 0 5");
        assert_eq!(arrive(&mut kit, ticket, &[], Some(broken)).0.as_deref(), Some(text));
    }
    kit.check(&[("mget a b c d", "*4 $-1 $1 2 $-1 $1 4")]);
}

#[test]
fn a_copy_holds_nobody_back() {
    let mut kit = Kit::default();
    kit.line("set a 1");
    let (copy, _) = send_off(&mut kit, "migrate h 7 a 0 5 copy");
    assert_eq!(kit.line("set a 2"), "+OK");
    let (ticket, _) = send_off(&mut kit, "migrate h 7 a 0 5");
    // The copy's end leaves the other's keys alone.
    assert_eq!(arrive(&mut kit, copy, &[Answer::Taken], None), (ok(), false));
    kit.line("set a 3");
    assert_eq!(kit.next, Next::Hold(HoldReason::KeyMigration));
    assert_eq!(arrive(&mut kit, ticket, &[Answer::Taken], None), (ok(), true));
    kit.check(&[("get a", "$-1")]);
}

#[test]
fn what_changed_all_the_same_is_sent_again() {
    let mut kit = Kit::default();
    kit.line("mset a 1 b 2 c 3");
    let (ticket, _) = send_off(&mut kit, "migrate h 7 \"\" 0 5 keys a b c");
    let session = kit.connect();
    let options = kit.node.key_options(&kit.worker, &session);
    let mut keys = Keys::new(kit.node.keyspace.hold(kit.node.keyspace.all()), 0, options);
    keys.set_string(b"a", b"new", SetTtl::Clear);
    keys.modified(EventClass::STRING, "set", b"a");
    assert!(keys.remove(b"b"));
    keys.modified(EventClass::GENERIC, "del", b"b");
    drop(keys);
    let taken = [Answer::Taken, Answer::Taken, Answer::Taken];
    assert_eq!(arrive(&mut kit, ticket, &taken, None), (ok(), false));
    let (waits, parcel) = parcels(&kit).remove(0);
    assert_eq!(waits, None);
    let again: Vec<String> = parcel.commands.iter().map(|command| readable(command)).collect();
    assert!(again[0].starts_with("*5 $7 RESTORE $1 a ") && again[0].contains("new"), "{again:?}");
    assert_eq!(again[1..], ["*2 $3 DEL $1 b"]);
    kit.check(&[("mget a b c", "*3 $-1 $-1 $-1")]);
}

#[test]
fn a_transaction_waits_for_the_answers() {
    let mut kit = Kit::default();
    kit.check(&[
        ("multi", "+OK"),
        ("set a 1", "+QUEUED"),
        ("migrate h 7 a 0 5", "+QUEUED"),
        ("get a", "+QUEUED"),
        ("exec", "*3 +OK +OK $-1"),
        ("eval \"redis.call('set','b',1) return redis.call('migrate','h',7,'b',0,5)\" 1 b", "+OK"),
        ("get b", "$-1"),
    ]);
    assert_eq!(parcels(&kit).len(), 2);
}

#[test]
fn the_end_waits_for_a_pause_and_asks_for_the_role() {
    let mut kit = Kit::default();
    kit.line("mset a 1 b 2");
    let (ticket, _) = send_off(&mut kit, "migrate h 7 a 0 5");
    kit.line("client pause 100 write");
    assert_eq!(arrive(&mut kit, ticket, &[Answer::Taken], None), (None, false));
    kit.check(&[("get a", "$1 1")]);
    kit.advance(200);
    kit.worker.now = lock(&kit.notes).now;
    kit.node.resume_migrations(&mut kit.worker);
    assert_eq!(told(&kit, ticket), (ok(), false));
    kit.check(&[("get a", "$-1")]);

    let (ticket, _) = send_off(&mut kit, "migrate h 7 b 0 5");
    kit.start_as_replica();
    let (reply, _) = arrive(&mut kit, ticket, &[Answer::Taken], None);
    assert!(reply.is_some_and(|reply| reply.starts_with("-READONLY ")));
    kit.check(&[("get b", "$1 2")]);
}
