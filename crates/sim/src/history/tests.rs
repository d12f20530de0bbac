//! The audit accepts linearizable histories and finds each kind of anomaly.

use super::Outcome::{Appended, Found, Read, Refused, Unknown};
use super::{Audit, Data, History, Outcome, Request};

/// Lost, stale, dirty and corrupt, for operations that start 10 µs apart and take `duration_us`.
fn findings(duration_us: u64, outcomes: &[Outcome], list: &[usize]) -> [usize; 4] {
    let (mut history, mut audit) = (History::default(), Audit::default());
    for (at_us, outcome) in (0..).step_by(10).zip(outcomes) {
        let request = if matches!(outcome, Read(_)) { Request::Read } else { Request::Append };
        let (id, _) = history.invoke(at_us, ([10, 0, 0, 1], 1).into(), "k", request);
        history.complete(id, at_us + duration_us, outcome.clone());
    }
    history.audit_list("k", list, &mut audit);
    [audit.lost.len(), audit.stale.len(), audit.dirty.len(), audit.corrupt.len()]
}

#[test]
fn linearizable_histories_pass() {
    assert_eq!(
        findings(5, &[Appended(1), Unknown, Unknown, Refused, Read(vec![0])], &[0, 2]),
        [0; 4]
    );
    assert_eq!(findings(50, &[Appended(2), Appended(1), Read(vec![])], &[1, 0]), [0; 4]);
}

#[test]
fn each_anomaly_is_found() {
    assert_eq!(findings(5, &[Appended(1), Appended(1)], &[1]), [1, 0, 0, 0]);
    assert_eq!(findings(5, &[Appended(1), Read(vec![])], &[0]), [0, 1, 0, 0]);
    assert_eq!(findings(5, &[Unknown, Read(vec![0]), Read(vec![])], &[0]), [0, 1, 0, 0]);
    assert_eq!(findings(5, &[Unknown, Read(vec![0])], &[]), [0, 0, 1, 0]);
    assert_eq!(findings(5, &[Refused], &[0]), [0, 0, 0, 1]);
    assert_eq!(findings(5, &[Unknown], &[0, 0]), [0, 0, 0, 1]);
    assert_eq!(findings(5, &[], &[7]), [0, 0, 0, 1]);
    assert_eq!(findings(5, &[Appended(2), Appended(1)], &[1, 0]), [0, 0, 0, 1]);
}

/// Start, end, key, request and outcome. Operations with the same start are one transaction.
type Row = (u64, u64, &'static str, Request, Outcome);

fn history(rows: &[Row]) -> History {
    let mut history = History::default();
    for (start_us, end_us, key, request, outcome) in rows {
        let (id, _) = history.invoke(*start_us, ([10, 0, 0, 1], 1).into(), key, *request);
        history.0[id].transaction = rows.iter().position(|row| row.0 == *start_us).unwrap();
        if *outcome != Unknown {
            history.complete(id, *end_us, outcome.clone());
        }
    }
    history
}

/// Operations on the key `a`, one after the other.
fn serial(ops: &[(Request, Outcome)]) -> History {
    let row = |(at_us, (request, outcome))| (at_us, at_us + 5, "a", request, outcome);
    history(&(0..).step_by(10).zip(ops.to_vec()).map(row).collect::<Vec<_>>())
}

fn kinds(history: &History, data: &[(&str, &[usize])]) -> String {
    let data: Data = data.iter().map(|(key, list)| (key.to_string(), list.to_vec())).collect();
    let audit = history.audit(&data);
    let counts = [
        ("lost", audit.lost.len()),
        ("stale", audit.stale.len()),
        ("dirty", audit.dirty.len()),
        ("doubled", audit.doubled.len()),
        ("unordered", audit.unordered.len()),
        ("corrupt", audit.corrupt.len()),
    ];
    let found: Vec<_> = counts.iter().filter(|kind| kind.1 > 0).map(|kind| kind.0).collect();
    assert_eq!(found.is_empty(), audit.anomaly().is_none());
    found.join(" ")
}

#[test]
fn a_queue_delivers_each_element_once_and_in_order() {
    let check = |pops: &[Outcome], queue| {
        let mut ops = vec![(Request::Append, Appended(1)), (Request::Append, Appended(2))];
        ops.extend(pops.iter().map(|outcome| (Request::Pop, outcome.clone())));
        kinds(&serial(&ops), &[("a", &[0, 1]), ("a:data", queue)])
    };
    let got = |id| Found(Some(id));
    assert_eq!(check(&[got(0), Refused, Unknown], &[1]), "");
    assert_eq!(check(&[Unknown, got(1), Found(None)], &[]), "");
    assert_eq!(check(&[got(0), got(0)], &[1]), "doubled");
    assert_eq!(check(&[got(0)], &[0, 1]), "doubled");
    assert_eq!(check(&[Refused], &[1]), "lost");
    assert_eq!(check(&[got(7)], &[0, 1]), "dirty");
    assert_eq!(check(&[got(1), got(0)], &[]), "stale");
    assert_eq!(check(&[got(1), Unknown], &[]), "stale");
    assert_eq!(check(&[got(0), Found(None)], &[1]), "stale");
    assert_eq!(check(&[got(0), Found(None), got(1)], &[]), "stale");
    assert_eq!(check(&[Unknown], &[0]), "corrupt");
}

#[test]
fn an_expired_value_stays_expired() {
    let set = |length| (Request::Append, Appended(length));
    let get = |value| (Request::Get, Found(value));
    let check = |ops: &[_], list| kinds(&serial(ops), &[("a", list)]);
    assert_eq!(check(&[get(None), set(1), get(Some(1)), get(None), set(2)], &[1, 4]), "");
    assert_eq!(check(&[get(None), set(1), get(None), get(Some(1))], &[1]), "stale");
    assert_eq!(check(&[set(1), set(2), get(Some(0))], &[0, 1]), "stale");
    assert_eq!(check(&[(Request::Append, Unknown), get(Some(0))], &[]), "dirty");
    // The value of operation 0 outlasts the run.
    assert_eq!(check(&[set(1), get(None), set(2)], &[0, 2]), "stale");
}

#[test]
fn transactions_are_atomic_and_isolated() {
    let both = |at_us| ["a", "b"].map(|key| (at_us, 99, key, Request::Append, Unknown));
    let check = |rows: &[[Row; 2]], a, b| kinds(&history(&rows.concat()), &[("a", a), ("b", b)]);
    assert_eq!(check(&[both(0), both(1)], &[2, 0], &[3, 1]), "");
    assert_eq!(check(&[both(0), both(1)], &[2, 0], &[1, 3]), "unordered");
    assert_eq!(check(&[both(0)], &[0], &[]), "corrupt");
    let read = |at_us, key, end: &[usize]| (at_us, at_us + 5, key, Request::Read, Read(end.into()));
    for (b_at_us, found) in [(10, "unordered"), (12, ""), (20, "unordered")] {
        let reads = [read(10, "a", &[0]), read(b_at_us, "b", &[])];
        assert_eq!(check(&[both(0), reads], &[0], &[1]), found);
    }
}

#[test]
fn an_accepted_loss_excuses_only_earlier_acknowledgements() {
    let mut history =
        serial(&[Appended(1), Refused, Appended(1)].map(|end| (Request::Append, end)));
    history.forgive(15);
    assert_eq!(kinds(&history, &[("a", &[2])]), "");
    assert_eq!(kinds(&history, &[("a", &[])]), "lost");
    assert_eq!(kinds(&history, &[("a", &[2, 1])]), "corrupt");
}
