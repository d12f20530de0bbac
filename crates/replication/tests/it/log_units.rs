//! The log's rules one by one.

use replication::{
    AppendRecord, AppliedPart, CursorLost, FileBatch, FileCut, Log, Origin, Part, PartialRefusal,
    Position, ReplIds, Targets,
};

use crate::harness::{command, drain, id};

fn active() -> Log {
    let log = Log::new(id('a'), 1 << 20);
    log.create_backlog(id('b')).unwrap();
    log
}

fn set(log: &Log, db: u32, key: &str) -> Position {
    log.append(&AppendRecord::new(&[Part::new(db, &command(&["SET", key, "1"]), 1)]))
}

fn concat(commands: &[&[&str]]) -> Vec<u8> {
    commands.iter().flat_map(|c| command(c)).collect()
}

#[test]
fn nothing_is_written_before_the_first_replica() {
    let log = Log::new(id('a'), 1 << 20);
    assert!(!log.wants_records());
    assert_eq!(set(&log, 0, "a"), Position::START);
    log.append_ping();
    log.append_getack();
    let stats = log.stats();
    assert_eq!((stats.offset, stats.active, stats.first_byte_offset), (0, false, 0));
    assert_eq!(stats.memory_bytes, 0);
    assert!(log.cursor_at(0).is_none());
    let ids = log.create_backlog(id('b')).unwrap();
    assert_eq!(ids, ReplIds { replid: id('b'), replid2: id('0'), second_repl_offset: -1 });
    assert_eq!(log.create_backlog(id('c')), None, "the second replica changes nothing");
    assert!(log.wants_records());
    assert_eq!(log.stats().first_byte_offset, 1);
}

#[test]
fn one_read_brings_a_whole_pipeline() {
    let log = active();
    let mut cursor = log.cursor_at(0).unwrap();
    let end = (0..1000).map(|key| set(&log, 0, &key.to_string())).last().unwrap();
    assert_eq!(
        log.read(&mut cursor, usize::MAX, &mut Vec::new()),
        Ok(end.stream_offset() as usize)
    );
}

#[test]
fn select_comes_when_the_database_changes() {
    let log = active();
    let mut cursor = log.cursor_at(0).unwrap();
    set(&log, 0, "a");
    set(&log, 0, "b");
    set(&log, 12, "c");
    let publish = command(&["publish", "ch", "m"]);
    let part = Part { db: None, ..Part::new(0, &publish, 1) };
    log.append(&AppendRecord::new(&[part]));
    let end = set(&log, 0, "d");
    let expected = concat(&[
        &["SELECT", "0"],
        &["SET", "a", "1"],
        &["SET", "b", "1"],
        &["SELECT", "12"],
        &["SET", "c", "1"],
        &["publish", "ch", "m"],
        &["SELECT", "0"],
        &["SET", "d", "1"],
    ]);
    assert_eq!(end.stream_offset(), expected.len() as u64);
    assert_eq!(drain(&log, &mut cursor), expected);
}

#[test]
fn several_commands_are_wrapped_and_select_may_sit_inside() {
    let log = active();
    let mut cursor = log.cursor_at(0).unwrap();
    let two = concat(&[&["SET", "a", "1"], &["DEL", "b"]]);
    let one = command(&["SET", "c", "1"]);
    log.append(&AppendRecord::new(&[Part::new(0, &two, 2), Part::new(3, &one, 1)]));
    log.append(&AppendRecord::new(&[Part::new(3, &one, 1)]));
    log.append(&AppendRecord::new(&[Part::new(3, b"", 0)]));
    let expected = concat(&[
        &["MULTI"],
        &["SELECT", "0"],
        &["SET", "a", "1"],
        &["DEL", "b"],
        &["SELECT", "3"],
        &["SET", "c", "1"],
        &["EXEC"],
        &["SET", "c", "1"],
    ]);
    assert_eq!(drain(&log, &mut cursor), expected);
}

#[test]
fn what_is_for_the_file_alone_moves_no_offset() {
    let log = active();
    let (shown, hidden) = (command(&["SET", "a", "1"]), command(&["SET", "h", "1"]));
    let hidden = Part { targets: Targets::AOF, ..Part::new(0, &hidden, 1) };
    assert_eq!(log.append(&AppendRecord::new(&[hidden])), Position::START);
    // One visible command beside a hidden one goes bare.
    let mut cursor = log.cursor_at(0).unwrap();
    log.append(&AppendRecord::new(&[hidden, Part::new(0, &shown, 1)]));
    assert_eq!(drain(&log, &mut cursor), concat(&[&["SELECT", "0"], &["SET", "a", "1"]]));
    let applied = AppendRecord { origin: Origin::Master, ..AppendRecord::new(&[]) };
    assert_eq!(log.append(&applied), log.position());
}

#[test]
fn large_values_are_blocks_of_their_own() {
    let log = active();
    let mut cursor = log.cursor_at(0).unwrap();
    let big = "x".repeat(3 << 20);
    let big = command(&["SET", "big", &big]);
    let small = command(&["DEL", "big"]);
    log.append(&AppendRecord::new(&[Part::new(1, &big, 1), Part::new(1, &small, 1)]));
    let mut expected = concat(&[&["MULTI"], &["SELECT", "1"]]);
    expected.extend_from_slice(&big);
    expected.extend_from_slice(&concat(&[&["DEL", "big"], &["EXEC"]]));
    let mut chunks = Vec::new();
    log.read(&mut cursor, usize::MAX, &mut chunks).unwrap();
    assert_eq!(chunks.len(), 3, "the big part was not cut");
    assert_eq!(chunks.iter().flat_map(|c| c.to_vec()).collect::<Vec<u8>>(), expected);
    assert_eq!(drain(&log, &mut cursor), expected);
    assert!(chunks.iter().all(|c| c.tenure_epoch() == 0));
}

#[test]
fn a_snapshot_mark_makes_the_next_record_select() {
    let log = active();
    set(&log, 0, "a");
    let plain = log.mark_snapshot(false);
    assert_eq!(plain.stream_db, Some(0));
    let mark = log.mark_snapshot(true);
    assert_eq!((mark.stream_db, mark.offset, mark.ids), (None, log.offset(), log.ids()));
    let mut cursor = log.cursor_at(mark.offset).unwrap();
    set(&log, 0, "b");
    assert_eq!(drain(&log, &mut cursor), concat(&[&["SELECT", "0"], &["SET", "b", "1"]]));
}

#[test]
fn a_snapshot_mark_keeps_what_follows_it() {
    let log = active();
    log.set_backlog_size(1);
    let mark = log.mark_snapshot(true);
    for _ in 0..100 {
        set(&log, 0, &"k".repeat(10_000));
    }
    assert!(log.cursor_at(mark.offset).is_some());
    let offset = mark.offset;
    drop(mark);
    log.trim();
    assert!(log.cursor_at(offset).is_none());
    assert!(log.stats().histlen >= 16 * 1024);
    assert!(log.stats().histlen < 16 * 1024 + 64 * 1024);
}

#[test]
fn tenures_do_not_share_a_block() {
    let log = active();
    let mut cursor = log.cursor_at(0).unwrap();
    let one = command(&["PING"]);
    for tenure_epoch in [0, 0, 5, 5, 6] {
        let parts = [Part { db: None, ..Part::new(0, &one, 1) }];
        log.append(&AppendRecord { tenure_epoch, ..AppendRecord::new(&parts) });
    }
    let mut chunks = Vec::new();
    log.read(&mut cursor, usize::MAX, &mut chunks).unwrap();
    let seen: Vec<_> = chunks.iter().map(|c| (c.tenure_epoch(), c.len())).collect();
    assert_eq!(seen, [(0, 28), (5, 28), (6, 14)]);
}

#[test]
fn partial_requests_are_judged_as_redis_does() {
    let log = active();
    set(&log, 0, "a");
    let end = log.offset();
    let arg = |offset: u64| offset as i64 + 1;
    let b = id('b');
    assert_eq!(log.try_partial(b.as_bytes(), arg(end)).unwrap().position(), Some(end));
    assert_eq!(
        log.try_partial(b"BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB", 1).unwrap().position(),
        Some(0)
    );
    let refused = |id: &[u8], argument: i64| log.try_partial(id, argument).unwrap_err();
    assert_eq!(refused(b"?", -1), PartialRefusal::NoHistory);
    assert_eq!(refused(b"", 1), PartialRefusal::IdMismatch);
    assert_eq!(refused(id('c').as_bytes(), 1), PartialRefusal::IdMismatch);
    assert_eq!(refused(b.as_bytes(), arg(end) + 1), PartialRefusal::BeyondEnd);
    assert_eq!(refused(b.as_bytes(), i64::MAX), PartialRefusal::BeyondEnd);
    for argument in [0, -1, i64::MIN] {
        assert_eq!(refused(b.as_bytes(), argument), PartialRefusal::Trimmed);
    }
}

#[test]
fn the_second_id_is_good_up_to_the_promotion() {
    let log = active();
    set(&log, 0, "a");
    log.follow();
    assert!(!log.wants_records());
    let before = log.position();
    assert_eq!(set(&log, 0, "local write of a replica"), before);
    log.append_ping();
    assert_eq!(log.position(), before);
    let end = log.offset();
    let ids = log.promote(id('c'));
    assert_eq!(
        ids,
        ReplIds { replid: id('c'), replid2: id('b'), second_repl_offset: end as i64 + 1 }
    );
    let mut cursor = log.cursor_at(end).unwrap();
    set(&log, 0, "x");
    assert_eq!(drain(&log, &mut cursor), concat(&[&["SELECT", "0"], &["SET", "x", "1"]]));
    assert!(log.try_partial(id('b').as_bytes(), end as i64 + 1).is_ok());
    assert_eq!(
        log.try_partial(id('b').as_bytes(), end as i64 + 2).unwrap_err(),
        PartialRefusal::BeyondSecondId { limit: end as i64 + 1 }
    );
}

#[test]
fn a_replica_adopts_its_masters_history_and_copies_its_bytes() {
    let log = active();
    set(&log, 0, "old");
    let mut old = log.cursor_at(0).unwrap();
    log.follow();
    log.adopt(id('d'), 500, 7);
    assert_eq!(log.mark_snapshot(true).stream_db, Some(7));
    assert_eq!(log.ids(), ReplIds { replid: id('d'), replid2: id('0'), second_repl_offset: -1 });
    let mut chunks = Vec::new();
    assert_eq!(log.read(&mut old, 10, &mut chunks), Err(CursorLost));
    assert_eq!(old.position(), None);
    let mut cursor = log.cursor_at(500).unwrap();
    log.append_applied(&mut b"any bytes".to_vec(), 4, log.tenure(), &[]);
    log.append_applied(&mut vec![b'z'; 100_000], 4, log.tenure(), &[]);
    assert_eq!(log.offset(), 500 + 9 + 100_000);
    assert_eq!(drain(&log, &mut cursor).len(), 100_009);
    assert_eq!(log.mark_snapshot(true).stream_db, Some(4), "the RDB has to tell the database");
    assert_eq!(log.stats().first_byte_offset, 501);
    assert!(!log.resume(None));
    assert!(!log.resume(Some(id('d'))));
    assert!(log.resume(Some(id('f'))));
    let second_repl_offset = 500 + 9 + 100_000 + 1;
    assert_eq!(log.ids(), ReplIds { replid: id('f'), replid2: id('d'), second_repl_offset });
}

#[test]
fn data_that_is_being_replaced_has_no_history() {
    let log = active();
    set(&log, 0, "a");
    let end = log.offset() as i64;
    log.follow();
    log.discard_history();
    let ids = log.promote(id('c'));
    assert_eq!(ids.replid2, id('b'));
    // The ids alone would allow it.
    assert!(log.try_partial(id('b').as_bytes(), end + 1).is_err());
    assert_eq!(log.create_backlog(id('d')).unwrap().replid2, id('0'));
}

#[test]
fn an_idle_backlog_ends_its_history() {
    let log = active();
    set(&log, 0, "a");
    let (end, mut cursor) = (log.offset(), log.cursor_at(0).unwrap());
    log.free_backlog(id('c'));
    assert_eq!(log.ids(), ReplIds { replid: id('c'), replid2: id('0'), second_repl_offset: -1 });
    assert_eq!(set(&log, 0, "b").stream_offset(), end, "the offset stands still");
    assert_eq!(log.read(&mut cursor, 1, &mut Vec::new()), Err(CursorLost));
    assert_eq!(log.stats().memory_bytes, 0);
}

#[test]
fn restarts_continue_what_the_file_tells() {
    let master = Log::new(id('a'), 1 << 20);
    master.restore_as_master(id('d'), 4071, 0);
    master.inherit(replication::Rebuilt { tail: b"the end".into(), ..Default::default() });
    let ids = ReplIds { replid: id('a'), replid2: id('d'), second_repl_offset: 4072 };
    assert_eq!((master.ids(), master.offset()), (ids, 4071));
    assert!(master.try_partial(id('d').as_bytes(), 4072).is_ok());
    let mut behind = master.try_partial(id('d').as_bytes(), 4072 - 7).unwrap();
    assert_eq!(drain(&master, &mut behind), b"the end");
    let trimmed = master.try_partial(id('d').as_bytes(), 4072 - 8);
    assert_eq!(trimmed.unwrap_err(), PartialRefusal::Trimmed);
    assert!(master.wants_records());
    let replica = Log::new(id('a'), 1 << 20);
    replica.restore_as_replica(id('d'), 4071, 0);
    assert_eq!((replica.ids().replid, replica.offset()), (id('d'), 4071));
    assert!(!replica.wants_records());
}

#[test]
fn a_restarted_master_that_has_added_nothing_follows_with_the_history_of_its_file() {
    let ids_after = |meanwhile: &dyn Fn(&Log)| {
        let log = Log::new(id('a'), 1 << 20);
        log.restore_as_master(id('d'), 4071, 5);
        let hello = command(&["PUBLISH", "__sentinel__:hello", "..."]);
        let hello = Part { db: None, targets: Targets::REPLICAS, ..Part::new(0, &hello, 1) };
        meanwhile(&log);
        log.append(&AppendRecord::new(&[hello]));
        log.follow();
        (log.ids().replid, log.offset() > 4071)
    };
    assert_eq!(ids_after(&|_| {}), (id('d'), false));
    assert_eq!(ids_after(&|log| _ = set(log, 0, "a")), (id('a'), true));
    assert_eq!(ids_after(&|log| _ = log.try_partial(id('d').as_bytes(), 4072)), (id('a'), true));
    assert_eq!(ids_after(&|log| log.change_replid(id('e'))), (id('e'), true));
}

#[test]
fn small_backlogs_count_as_16_kib() {
    let log = active();
    log.set_backlog_size(100);
    assert_eq!(log.stats().size, 16 * 1024);
    log.set_backlog_size(1 << 21);
    assert_eq!(log.stats().size, 1 << 21);
}

#[test]
fn a_lag_is_seen_from_outside() {
    let log = active();
    let mut cursor = log.cursor_at(0).unwrap();
    let watch = cursor.watch();
    set(&log, 0, "a");
    assert_eq!(log.cursor_lag(&watch), log.offset());
    drain(&log, &mut cursor);
    assert_eq!(log.cursor_lag(&watch), 0);
    drop(cursor);
    assert_eq!((watch.position(), log.cursor_lag(&watch)), (None, 0));
}

/// Everything that the file got since the last look.
fn file_bytes(log: &Log) -> Vec<u8> {
    let mut batch = FileBatch::default();
    log.take_file(&mut batch, Vec::new(), true);
    assert_eq!(log.file_pending_bytes(), 0);
    batch.pieces.iter().flat_map(|piece| piece.to_vec()).collect()
}

#[test]
fn the_file_has_its_own_bytes_and_positions() {
    let log = Log::new(id('a'), 1 << 20);
    log.open_file();
    assert!(log.wants_records() && log.wants_file() && !log.wants_stream());
    let first = set(&log, 2, "a");
    assert_eq!((first.stream_offset(), log.offset()), (0, 0), "no replica, no offset");
    let (hidden, shown) = (command(&["SET", "h", "1"]), command(&["SET", "s", "1"]));
    let hidden = Part { targets: Targets::AOF, ..Part::new(2, &hidden, 1) };
    let shown = Part { targets: Targets::REPLICAS, ..Part::new(2, &shown, 1) };
    log.create_backlog(id('b')).unwrap();
    log.append(&AppendRecord::new(&[hidden, shown]));
    log.append_ping();
    let last = set(&log, 2, "b");
    let select: &[&str] = &["SELECT", "2"];
    // It selects anew where the stream has to.
    let before = concat(&[select, &["SET", "a", "1"], select, &["SET", "h", "1"]]);
    let behind = concat(&[&["SET", "b", "1"]]);
    assert_eq!(file_bytes(&log), [&before, &b"#+ping\r\n"[..], &behind].concat());
    assert_eq!(last.file_position(), (before.len() + behind.len()) as u64);
    let mut cursor = log.cursor_at(0).unwrap();
    let stream = concat(&[&["SELECT", "2"], &["SET", "s", "1"], &["ping"], &["SET", "b", "1"]]);
    assert_eq!(drain(&log, &mut cursor), stream);
    log.close_file();
    assert!(!log.wants_file());
    assert_eq!(set(&log, 2, "c").file_position(), last.file_position());
    assert_eq!(file_bytes(&log), b"");
}

#[test]
fn a_masters_file_has_the_streams_bytes() {
    let log = active();
    let mut cursor = log.cursor_at(0).unwrap();
    set(&log, 1, "before");
    drain(&log, &mut cursor);
    log.open_file();
    let two = concat(&[&["SET", "a", "1"], &["DEL", "b"]]);
    let mut batch = FileBatch::default();
    let mut file = Vec::new();
    for step in 0..6 {
        match step {
            0 => drop(set(&log, 1, "a")),
            1 => drop(log.append(&AppendRecord::new(&[Part::new(3, &two, 2)]))),
            2 => drop(log.append_ping()),
            3 => assert_eq!(log.cut_file().offset, log.offset()),
            4 => drop(log.mark_snapshot(true)),
            _ => drop(log.append_getack()),
        }
        set(&log, 3, "b");
        log.take_file(&mut batch, Vec::new(), true);
        assert!(batch.verbatim, "step {step}");
        batch.pieces.iter().for_each(|piece| file.extend_from_slice(piece));
    }
    let stream = drain(&log, &mut cursor);
    let replace = |bytes: Vec<u8>, note: &[u8], command: &[u8]| {
        let at = bytes.windows(note.len()).position(|w| w == note).unwrap();
        [&bytes[..at], command, &bytes[at + note.len()..]].concat()
    };
    let file = replace(file, b"#+ping\r\n", &command(&["ping"]));
    let getack = ["REPLCONF", "GETACK", "*"];
    assert_eq!(replace(file, b"#+REPLCONF GETACK *\r\n", &command(&getack)), stream);
    // Messages are for replicas alone: the file has their length.
    let publish = command(&["publish", "ch", "m"]);
    let message = Part { db: None, targets: Targets::REPLICAS, ..Part::new(0, &publish, 1) };
    let write = concat(&[&["SET", "c", "1"]]);
    log.append(&AppendRecord::new(&[message]));
    log.append(&AppendRecord::new(&[message]));
    log.append(&AppendRecord::new(&[Part::new(3, &write, 1), message]));
    log.append_ping();
    log.take_file(&mut batch, Vec::new(), true);
    assert!(batch.verbatim);
    let notes = [2, 1].map(|messages| format!("#-{}\r\n", messages * publish.len()).into_bytes());
    let [multi, exec] = ["MULTI", "EXEC"].map(|name| command(&[name]));
    let expected = [&notes[0][..], &multi, &write, &notes[1], &exec, b"#+ping\r\n"].concat();
    assert_eq!(batch.pieces.iter().flat_map(|piece| piece.to_vec()).collect::<Vec<_>>(), expected);
    // A write for replicas alone is no message.
    let alone = Part { targets: Targets::REPLICAS, ..Part::new(3, &write, 1) };
    log.append(&AppendRecord::new(&[alone]));
    log.take_file(&mut batch, Vec::new(), true);
    assert!(!batch.verbatim);
}

#[test]
fn transactions_and_large_parts_in_the_file() {
    let log = Log::new(id('a'), 1 << 20);
    log.open_file();
    let big = command(&["SET", "big", &"x".repeat(1 << 20)]);
    let small = command(&["DEL", "big"]);
    log.append(&AppendRecord::new(&[Part::new(1, &big, 1), Part::new(1, &small, 1)]));
    let mut expected = concat(&[&["MULTI"], &["SELECT", "1"]]);
    expected.extend_from_slice(&big);
    expected.extend_from_slice(&concat(&[&["DEL", "big"], &["EXEC"]]));
    assert_eq!(file_bytes(&log), expected);
}

#[test]
fn a_cut_begins_a_new_file_that_selects_anew() {
    let log = Log::new(id('a'), 1 << 20);
    log.create_backlog(id('b'));
    log.open_file();
    set(&log, 0, "a");
    let (end, stream_offset) = (log.file_position(), log.offset());
    log.cut_file();
    set(&log, 0, "b");
    let mut batch = FileBatch::default();
    log.take_file(&mut batch, Vec::new(), true);
    assert_eq!(batch.cut, Some(FileCut { pieces_before: 1, end, stream_offset, is_whole: false }));
    assert!(
        batch.stream_offset > stream_offset,
        "a sync of the old file does not speak for the new one"
    );
    let one = |key: &str| concat(&[&["SELECT", "0"], &["SET", key, "1"]]);
    let found: Vec<Vec<u8>> = batch.pieces.iter().map(|piece| piece.to_vec()).collect();
    assert_eq!(found, [one("a"), one("b")]);
    log.take_file(&mut batch, Vec::new(), true);
    assert_eq!((batch.pieces.len(), batch.cut), (0, None), "a cut is told once");
}

#[test]
fn what_a_file_cannot_take_is_dropped_and_a_new_one_begins() {
    let log = Log::new(id('a'), 1 << 20);
    log.open_file();
    set(&log, 2, "in the old one");
    let mut batch = FileBatch::default();
    log.take_file(&mut batch, Vec::new(), true);
    let position = set(&log, 2, "dropped").file_position();
    log.cut_file();
    set(&log, 2, "dropped, too");
    log.restart_file();
    assert_eq!(log.file_pending_bytes(), 0);
    assert!(set(&log, 2, "behind the gap").file_position() > position, "positions never go back");
    log.cut_file();
    set(&log, 2, "new");
    log.take_file(&mut batch, Vec::new(), true);
    assert!(matches!(batch.cut, Some(FileCut { pieces_before: 0, .. })) && !batch.verbatim);
    let bytes: Vec<u8> = batch.pieces.iter().flat_map(|piece| piece.to_vec()).collect();
    assert_eq!(bytes, concat(&[&["SELECT", "2"], &["SET", "new", "1"]]));
}

#[test]
fn a_replica_writes_what_it_applies_and_tells_what_is_synced() {
    let log = Log::new(id('a'), 1 << 20);
    log.follow();
    log.adopt(id('b'), 100, 3);
    assert_eq!(log.synced_stream_offset(), None);
    log.open_file();
    assert_eq!(log.synced_stream_offset(), None, "its first base is not there yet");
    log.set_file_whole(true);
    assert_eq!(log.synced_stream_offset(), Some(100), "nothing is missing on disk");
    let mut write = command(&["SET", "a", "1"]);
    let part = AppliedPart { db: 3, db_after: 3, place: 0..write.len() };
    log.append_applied(&mut write, 3, log.tenure(), &[part]);
    log.append_applied(&mut command(&["ping"]), 3, log.tenure(), &[]);
    let offset = log.offset();
    assert_eq!(log.synced_stream_offset(), Some(0));
    let mut batch = FileBatch::default();
    log.take_file(&mut batch, Vec::new(), true);
    assert_eq!(batch.stream_offset, offset);
    let bytes: Vec<u8> = batch.pieces.iter().flat_map(|piece| piece.to_vec()).collect();
    assert_eq!(bytes, concat(&[&["SELECT", "3"], &["SET", "a", "1"]]));
    log.note_synced(batch.end, batch.stream_offset);
    log.append_applied(&mut command(&["ping"]), 3, log.tenure(), &[]);
    assert_eq!(log.synced_stream_offset(), Some(log.offset()));
    // A local write of a writable replica goes to the file alone.
    assert!(log.wants_records() && !log.wants_stream());
    set(&log, 3, "own");
    assert_eq!(file_bytes(&log), command(&["SET", "own", "1"]));
    log.close_file();
    log.open_file();
    assert_eq!(log.synced_stream_offset(), None, "another file, another base");
}

#[test]
fn a_reader_gets_no_byte_of_the_next_history() {
    let id = |seed| replication::ReplId::generate(&mut stdx::Prng::new(seed));
    let log = Log::new(id(1), 1 << 20);
    log.restore_as_master(id(2), 3, 0);
    log.inherit(replication::Rebuilt { tail: b"old".into(), ..Default::default() });
    let mut cursor = log.cursor_at(0).unwrap();
    log.follow();
    log.promote(id(3));
    log.append_getack();
    assert_eq!(log.read(&mut cursor, 1000, &mut Vec::new()), Ok(3));
    cursor.advance(3);
    assert!(log.read(&mut cursor, 1000, &mut Vec::new()).is_err());
}
