//! Histories that are hard to produce with real processes.

use super::explain::{Loss, Outcome};
use super::{Event, Failover, merge};
use topology::Record;

/// Each line is `time sentinel master event fields`, with a selection's replicas after `|`.
fn explain(history: &str) -> Vec<Failover> {
    let parse = |line: &str| {
        let words: Vec<_> = line.trim().splitn(5, ' ').collect();
        let mut parts = words.get(4).unwrap_or(&"").split('|').map(Record::from_list);
        let mut fields = parts.next().unwrap();
        fields.0.extend([("master".into(), words[2].into()), ("event".into(), words[3].into())]);
        (
            words[1].to_owned(),
            Event { time: words[0].parse().unwrap(), fields, replicas: parts.collect() },
        )
    };
    let events: Vec<_> = history.trim().lines().map(parse).collect();
    merge(
        "g",
        events.iter().map(|(sentinel, event)| (sentinel.as_str(), event)).collect(),
        &str::to_owned,
    )
}

const CRASH: &str = "
    1200 s1 a:1 +sdown symptom=crash,silent-ms=300
    1210 s2 a:1 +sdown symptom=crash,silent-ms=210
    1215 s1 a:1 +odown
    1216 s1 a:1 +try-failover
    1218 s2 a:1 +vote-for-leader text=s1 1
    1220 s1 a:1 +elected-leader epoch=1,cause=down,voters=s3,votes-needed=2
    1222 s1 a:1 +selected-slave text=slave b:1|address=b:1,offset=90,priority=100,behind=0|address=c:1,offset=50,priority=100
    1230 s1 a:1 +promoted-slave text=slave b:1,method=promotion
    1233 s2 a:1 +switch-master text=g a 1 b 1,epoch=1
    1300 s1 a:1 +switch-master text=g a 1 b 1,epoch=1";

#[test]
fn a_crash_is_timed_from_the_last_reply_to_the_first_switch() {
    let [failover] = &explain(CRASH)[..] else { panic!() };
    assert_eq!((failover.started, failover.duration), (1000, 233));
    assert_eq!(
        failover.phases.iter().map(|(_, ms)| *ms).collect::<Vec<_>>(),
        [200, 15, 5, 2, 8, 3]
    );
    assert_eq!(failover.election, "s1 led epoch 1 with 3 votes (2 needed): s1, s2, s3.");
    assert_eq!(
        failover.selection,
        "b:1 had offset 90 and priority 100. c:1 was 40 bytes behind it."
    );
}

#[test]
fn no_loss_is_claimed_only_with_evidence() {
    let sync = "9000 s1 a:1 +promoted-slave text=slave b:1,method=sync,epoch=4";
    let without_leader: Vec<_> = CRASH.lines().filter(|line| line.contains(" s2 ")).collect();
    for (history, loss) in [
        (CRASH.to_owned(), Loss::Possible),
        (CRASH.replace("behind=0", "behind=7"), Loss::Likely),
        (CRASH.replace("=promotion", "=handover"), Loss::None),
        (sync.to_owned(), Loss::None),
        (format!("{sync}\n9001 s1 b:1 +possible-loss"), Loss::Possible),
        (format!("1 s1 a:1 +possible-loss epoch=3\n{sync}"), Loss::Possible),
        (format!("1 s1 a:1 +possible-loss epoch=1\n{sync}"), Loss::None),
        (without_leader.join("\n"), Loss::Unknown),
    ] {
        assert_eq!(explain(&history).pop().unwrap().loss, loss, "{history}");
    }
}

#[test]
fn incidents_stay_apart_and_late_sentinels_join_theirs() {
    let history = format!(
        "100 s1 a:1 +sdown\n200 s1 a:1 -sdown{CRASH}
        2000 s1 b:1 +switch-master text=g b 1 a 1,epoch=2
        50000 s4 b:1 +switch-master text=g b 1 a 1,epoch=2
        60000 s3 a:1 +sdown"
    );
    let found: Vec<_> =
        explain(&history).iter().map(|one| (one.outcome, one.steps.len())).collect();
    use Outcome::*;
    assert_eq!(found, [(Abandoned, 2), (Failover, 10), (Failover, 2), (Unfinished, 1)]);
}

#[test]
fn the_fullest_account_of_a_failover_is_kept() {
    let partial: Vec<_> = CRASH.lines().filter(|line| line.contains(" s2 ")).collect();
    let (partial, next) = (partial.join("\n"), "9000 s1 b:1 +switch-master text=g b 1 a 1,epoch=2");
    let mut known = Vec::new();
    for history in [&partial, CRASH, &partial, next, CRASH] {
        crate::console::history::merge(&mut known, explain(history));
    }
    assert_eq!(known.iter().map(Failover::step_count).collect::<Vec<_>>(), [1, 10]);
}

#[test]
fn a_wrong_clock_is_corrected_to_within_a_round_trip() {
    for (stamp, expected) in [(4005, 4005), (900_000, 4012), (7, 3998)] {
        let fields = Record::from_list(&format!("time={stamp},age=1000"));
        assert_eq!(Event::new(fields, Vec::new(), 5000, 5010).time, expected);
    }
}
