//! The stream of a replica goes out over a second connection while it gets its data over the first.

use replication::{
    ConnId, LinkState, MasterInput, MasterOptions, MasterOutput, ReplicaInput, ReplicaOptions,
    ReplicaOutput,
};

use crate::harness::{
    Master, Replica, closed, command, drain, id, sent, snapshot_asked, streamed, text,
};

/// A master whose replica 1 gets its data.
fn syncing() -> Master {
    let mut m =
        Master::new(MasterOptions { diskless_sync_delay_ms: 0, ..MasterOptions::default() });
    m.say(1, &["REPLCONF", "listening-port", "7000"]);
    m.say(1, &["REPLCONF", "capa", "eof", "capa", "psync2", "capa", "stream-beside"]);
    let outputs = m.say(1, &["PSYNC", "?", "-1"]);
    let (job, ..) = snapshot_asked(&outputs).unwrap();
    let answer = sent(&m.start_snapshot(job));
    assert!(answer.contains(" 0 stream-beside 1"), "{answer}");
    m
}

fn write(m: &Master, key: &str) {
    let bytes = command(&["SET", key, "1"]);
    let parts = [replication::Part::new(0, &bytes, 1)];
    m.log.append(&replication::AppendRecord::new(&parts));
}

#[test]
fn the_master_sends_both() {
    let mut m = syncing();
    write(&m, "early");
    m.say(2, &["REPLCONF", "listening-port", "7000", "stream-beside", "1"]);
    let replid = m.log.ids().replid.to_string();
    let outputs = m.say(2, &["PSYNC", &replid, "1"]);
    assert_eq!(sent(&outputs), "+CONTINUE\\r\\n");
    let mut cursor = streamed(outputs).expect("the stream begins at once");
    assert!(text(&drain(&m.log, &mut cursor)).contains("early"));
    // One replica, which does not count before it has its data.
    assert_eq!(m.side.replica_count(), 1);
    assert!(m.info().contains("port=7000,state=send_bulk,offset=0"), "{}", m.info());
    assert_eq!(m.side.watermarks().good_replicas(m.now, 10), 0);
    // The first connection has done its work when the data are out. Whether the snapshot has reported its end by then or
    // not, it is not called off.
    m.take_lines();
    let outputs = m.input(MasterInput::TransferDone { conn: ConnId(1) });
    assert_eq!(closed(&outputs), [1]);
    assert!(
        !outputs.iter().any(|output| matches!(output, MasterOutput::AbortSnapshot { .. })),
        "{outputs:?}"
    );
    let lines = m.take_lines();
    assert_eq!(lines[0], "# Diskless rdb transfer, done reading from pipe, 1 replicas still up.");
    assert_eq!(m.side.replica_count(), 1);
    m.say(2, &["REPLCONF", "ACK", "5"]);
    assert!(m.info().contains("port=7000,state=online,offset=5"), "{}", m.info());
    assert_eq!(m.side.watermarks().good_replicas(m.now, 10), 1);
}

#[test]
fn what_does_not_fit_is_refused() {
    let mut m = syncing();
    let replid = m.log.ids().replid.to_string();
    for (conn, beside, replid, offset) in
        [(2, "1", id('f').as_str(), "1"), (3, "1", &replid, "2"), (4, "9", &replid, "1")]
    {
        m.say(conn, &["REPLCONF", "stream-beside", beside]);
        let answer = sent(&m.say(conn, &["PSYNC", replid, offset]));
        assert!(answer.starts_with("-ERR there is no such synchronization"), "{answer}");
    }
    // The first connection still gets its stream behind the data.
    let outputs = m.input(MasterInput::TransferDone { conn: ConnId(1) });
    assert_eq!(closed(&outputs), Vec::<u64>::new());
    assert!(streamed(m.say(1, &["REPLCONF", "ACK", "0"])).is_some());
}

#[test]
fn a_stream_stays_with_its_data() {
    let mut m = syncing();
    m.say(2, &["REPLCONF", "stream-beside", "1"]);
    let replid = m.log.ids().replid.to_string();
    m.say(2, &["PSYNC", &replid, "1"]);
    m.say(2, &["REPLCONF", "stream-beside", "0"]);
    m.input(MasterInput::Closed { conn: ConnId(2) });
    assert_eq!(m.side.replica_count(), 1);
}

#[test]
fn a_lost_stream_leaves_the_data() {
    let mut m = syncing();
    m.say(2, &["REPLCONF", "stream-beside", "1"]);
    let replid = m.log.ids().replid.to_string();
    assert_eq!(sent(&m.say(2, &["PSYNC", &replid, "1"])), "+CONTINUE\\r\\n");
    m.input(MasterInput::Closed { conn: ConnId(2) });
    assert_eq!(m.side.replica_count(), 1);
    let outputs = m.input(MasterInput::TransferDone { conn: ConnId(1) });
    assert_eq!(closed(&outputs), [1], "it comes again for the stream");
    assert!(!outputs.iter().any(|output| matches!(output, MasterOutput::Stream { .. })));
}

#[test]
fn the_replica_asks_for_it() {
    let options = ReplicaOptions { masterauth: Some(b"secret".to_vec()), ..Default::default() };
    let mut r = Replica::new(options);
    r.replicaof();
    r.connected();
    r.hear(b"+PONG\r\n");
    r.hear(b"+OK\r\n+OK\r\n+OK\r\n");
    let answer = format!("+FULLRESYNC {} 100 stream-beside 17\r\n", id('b'));
    let outputs = r.hear(answer.as_bytes());
    let asked = outputs.iter().find_map(|output| match output {
        ReplicaOutput::Beside { hello, replies, ask, .. } => Some((hello, *replies, ask)),
        _ => None,
    });
    let (hello, replies, ask) = asked.expect("it takes the offer");
    assert_eq!(text(ask), text(&command(&["PSYNC", id('b').as_str(), "101"])));
    assert!(text(hello).contains("secret") && text(hello).contains("stream-beside"));
    assert_eq!(text(hello).matches('*').count(), replies);
    r.hear(b"$5\r\nREDIS");
    r.load();
    assert_eq!(r.link.link_state(), LinkState::Connected);
    let link = r.link.link();
    let outputs = r.input(ReplicaInput::Data { link, bytes: b"kept" });
    assert!(outputs.iter().any(|output| matches!(output, ReplicaOutput::Stream { .. })));
}
