//! A replica that cannot apply the stream or load the RDB.

use replication::{ReplicaInput, ReplicaOptions, ReplicaOutput, Whom};

use crate::harness::{Replica, id, says};

fn receive_rdb(r: &mut Replica) -> String {
    let request = r.up_to_psync();
    r.hear(format!("+FULLRESYNC {} 100\r\n$5\r\nREDIS", id('b')).as_bytes());
    request
}

fn synced() -> Replica {
    let mut r = Replica::new(ReplicaOptions { timeout_ms: 1 << 40, ..ReplicaOptions::default() });
    r.replicaof();
    receive_rdb(&mut r);
    r.load();
    r
}

/// Passes the time until the next attempt and returns it in seconds.
fn await_retry(r: &mut Replica) -> u64 {
    let seconds = r.link.status(r.now).unwrap().fault_retry_seconds;
    assert!(matches!(r.pass(seconds * 1000)[..], [ReplicaOutput::Connect { .. }]));
    seconds
}

#[test]
fn a_fault_lasts_until_a_sync_succeeds() {
    let mut r = synced();
    let link = r.link.link();
    r.link.handle_input(r.now, ReplicaInput::AckRequested);
    r.link.handle_input(r.now, ReplicaInput::Data { link, bytes: b"later" });
    let outputs = r.input(ReplicaInput::ApplyFailed { reason: "X\r\n", unsupported: true });
    assert_eq!(outputs, [ReplicaOutput::Close { link }, ReplicaOutput::DropReplicas]);
    assert_eq!(r.link.fault(), Some("cannot apply the command at offset 100: X??"));
    assert!(r.pass(59_999).is_empty());
    r.follow(6380, Whom::Heir);
    assert!(receive_rdb(&mut r).contains('?'), "a partial sync would repeat the command");
    assert!(r.link.fault().is_some() && r.link.copy_age_ms(r.now).is_none());
    assert!(says(&r.load()).contains("ACK"));
    assert!(r.link.fault().is_none() && r.link.copy_age_ms(r.now).is_some());
}

#[test]
fn rejected_syncs_back_off() {
    let mut r = synced();
    r.lose();
    for expected in [0, 15, 60, 240, 960, 3600, 3600] {
        receive_rdb(&mut r);
        r.input(ReplicaInput::RdbRejected { link: r.link.link(), reason: "array" });
        assert_eq!(await_retry(&mut r), expected);
    }
    assert!(r.log.backlog_active(), "the data and its history are kept");
}

#[test]
fn only_a_lasting_recovery_resets_the_backoff() {
    let mut r = synced();
    for (healthy_ms, expected) in [(0, 0), (1000, 15), (1000, 60), (3_600_000, 0)] {
        r.pass(healthy_ms);
        r.input(ReplicaInput::ApplyFailed { reason: "WRONGTYPE", unsupported: false });
        assert_eq!(await_retry(&mut r), expected);
        receive_rdb(&mut r);
        r.load();
    }
}

#[test]
fn only_time_lengthens_the_pause_after_a_disk_failure() {
    let mut r = synced();
    r.lose();
    let fail = |r: &mut Replica| {
        receive_rdb(r);
        r.input(ReplicaInput::DiskFailed { link: r.link.link() });
    };
    let waits = |r: &mut Replica, ms: u64| {
        assert!(ms == 0 || r.pass(ms - 1).is_empty());
        assert!(matches!(r.pass(1)[..], [ReplicaOutput::Connect { .. }]), "after {ms} ms");
    };
    fail(&mut r);
    waits(&mut r, 0);
    for port in 6380..6385 {
        fail(&mut r);
        r.follow(port, Whom::Heir);
    }
    for ms in [2000, 8000, 30_000, 60_000, 60_000] {
        fail(&mut r);
        waits(&mut r, ms);
    }
}
