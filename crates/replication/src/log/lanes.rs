//! Appending from several cores at once without taking turns at the log's lock.
//!
//! With that lock some cache lines go from core to core for every write. Nearly all records need none of what it
//! guards: they are one small command in the database that is selected. So while such records come from several threads,
//! each gets a [`Pass`]. With it a record takes its position by one addition and waits in its thread's lane.
//! Whoever takes the log's lock first merges the lanes by position; who is going to change anything takes the passes back.

use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::sync::{Mutex, MutexGuard};

use smallvec::SmallVec;

use super::{AppendRecord, Inner, LARGE, Log, Part, Position};

/// Threads beyond so many share lanes.
pub(super) const LANES: usize = u64::BITS as usize;
/// A lane with so many bytes is merged.
const FULL_BYTES: usize = 64 << 10;
/// Changes from one thread to another, with plain commands alone in between, from which on passes are given.
const TURNS: u32 = 4;

/// What holds for as long as nobody changes the log.
#[derive(Clone, Copy, Debug)]
struct Pass {
    db: u32,
    for_stream: bool,
    for_file: bool,
    /// A position since which stream and file, where they are written, have got the same.
    since: Position,
}

/// Records that have their position and are not in the log yet.
#[derive(Debug, Default)]
pub(super) struct Lane {
    pass: Option<Pass>,
    waiting: Records,
}

#[derive(Debug, Default)]
struct Records {
    bytes: Vec<u8>,
    /// Start and end of each run of them: file positions, or stream offsets without a file.
    runs: Vec<(u64, u64)>,
}

/// What the log knows of its lanes.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// A bit for each lane that has a pass.
    passes: u64,
    last_lane: usize,
    /// See [`TURNS`].
    turns: u32,
    /// Empty; exchanged for what waits.
    spare: Vec<Records>,
    /// Where the lanes are put in order.
    merged: Vec<u8>,
}

fn lock(lane: &Mutex<Lane>) -> MutexGuard<'_, Lane> {
    lane.lock().expect("nothing panics while it holds a lane")
}

impl Log {
    /// As [`Log::append`], for what nearly every record is: one local command, in multibulk form, for everybody, of tenure 0.
    /// `thread` is a small number that threads which append at the same time had better not share.
    #[inline]
    pub fn append_command(&self, thread: usize, db: u32, command: &[u8]) -> Position {
        let part = Part::new(db, command, 1);
        if command.len() >= LARGE || !self.wants_records() {
            return self.append(&AppendRecord::new(&[part]));
        }
        let lane = thread % LANES;
        if self.has_passes.load(Relaxed)
            && let Some(position) = self.append_to_lane(lane, db, command)
        {
            return position;
        }
        self.append_in_turn(lane, db, &part)
    }

    /// Nothing without a pass for this database.
    #[inline]
    fn append_to_lane(&self, lane: usize, db: u32, command: &[u8]) -> Option<Position> {
        let mut lane = lock(&self.lanes[lane]);
        let pass = lane.pass.filter(|pass| pass.db == db)?;
        let Records { bytes, runs } = &mut lane.waiting;
        if bytes.len() >= FULL_BYTES {
            return None;
        }
        bytes.extend_from_slice(command);
        let counter = if pass.for_file { &self.ends.file } else { &self.ends.stream };
        let start = counter.fetch_add(command.len() as u64, AcqRel);
        let end = start + command.len() as u64;
        match runs.last_mut() {
            Some(run) if run.1 == start => run.1 = end,
            _ => runs.push((start, end)),
        }
        Some(match (pass.for_stream, pass.for_file) {
            (_, false) => Position { stream: end, ..pass.since },
            (false, true) => Position { file: end, ..pass.since },
            (true, true) => {
                let stream = pass.since.stream + (end - pass.since.file);
                self.ends.stream.fetch_max(stream, AcqRel);
                Position { stream, file: end }
            }
        })
    }

    /// Appends under the log's lock, and gives a pass if that is worth it.
    fn append_in_turn(&self, lane: usize, db: u32, part: &Part<'_>) -> Position {
        let mut inner = self.lock_to_read();
        let Some(pass) = inner.pass_for(db) else {
            self.take_passes(&mut inner);
            inner.put_command(part);
            return self.finish_append(inner);
        };
        let traffic = &mut inner.traffic;
        if traffic.turns < TURNS {
            traffic.turns += u32::from(std::mem::replace(&mut traffic.last_lane, lane) != lane);
        } else {
            traffic.passes |= 1 << lane;
            self.has_passes.store(true, Relaxed);
            lock(&self.lanes[lane]).pass = Some(pass);
            if let Some(position) = self.append_to_lane(lane, db, part.commands) {
                super::let_go(inner);
                return position;
            }
            // A thread that shares the lane has filled it.
            self.take_passes(&mut inner);
        }
        inner.put_command(part);
        self.finish_append(inner)
    }

    /// From here on every record comes by the log's lock, and all earlier ones are in the log.
    #[inline]
    pub(super) fn take_passes(&self, inner: &mut Inner) {
        inner.traffic.turns = 0;
        if inner.traffic.passes != 0 {
            self.merge(inner, true);
            inner.traffic.passes = 0;
            self.has_passes.store(false, Relaxed);
        }
    }

    /// All records that have a position by now are in the log.
    #[inline]
    pub(super) fn merge_lanes(&self, inner: &mut Inner) {
        if inner.traffic.passes != 0 {
            self.merge(inner, false);
        }
    }

    fn merge(&self, inner: &mut Inner, takes_passes: bool) {
        let passes = inner.traffic.passes;
        let numbers =
            (0..LANES - passes.leading_zeros() as usize).filter(|lane| passes >> lane & 1 == 1);
        // All at one moment, so that no position is missing between those that are taken.
        let lanes: SmallVec<[_; 16]> = numbers.map(|lane| lock(&self.lanes[lane])).collect();
        let mut taken = std::mem::take(&mut inner.traffic.spare);
        taken.resize_with(taken.len().max(lanes.len()), Records::default);
        for (mut lane, records) in lanes.into_iter().zip(&mut taken) {
            std::mem::swap(&mut lane.waiting, records);
            lane.pass.take_if(|_| takes_passes);
        }
        inner.put_in_order(&taken);
        for records in &mut taken {
            records.bytes.clear();
            records.runs.clear();
        }
        inner.traffic.spare = taken;
    }
}

impl Inner {
    /// Nothing if a command in this database needs more than its own bytes.
    fn pass_for(&self, db: u32) -> Option<Pass> {
        let (for_stream, for_file) = (self.feeds_stream(), self.file.wanted);
        let fits = (for_stream || for_file)
            && (!for_stream || self.selected_db == Some(db))
            && (!for_file || self.file.selected_db() == Some(db));
        let since = Position { stream: self.store.end(), file: self.file.end };
        fits.then_some(Pass { db, for_stream, for_file, since })
    }

    /// Copies each run straight to its position, so that the cost per record does not grow with the number of lanes.
    fn put_in_order(&mut self, taken: &[Records]) {
        let total: usize = taken.iter().map(|records| records.bytes.len()).sum();
        if total == 0 {
            return;
        }
        let (for_stream, for_file) = (self.feeds_stream(), self.file.wanted);
        let base = if for_file { self.file.end } else { self.store.end() };
        let merged = &mut self.traffic.merged;
        merged.resize(merged.len().max(total), 0);
        let merged = &mut merged[..total];
        for Records { bytes, runs } in taken {
            let mut rest = &bytes[..];
            for (start, end) in runs {
                // Runs never overlap, so they fill `merged` if each lies within it.
                let place = merged
                    .get_mut((start - base) as usize..(end - base) as usize)
                    .expect("positions have no gaps");
                place.copy_from_slice(&rest[..place.len()]);
                rest = &rest[place.len()..];
            }
        }
        if for_stream {
            self.store.push(merged, 0);
        }
        if for_file {
            self.file.push(merged);
            self.file.differs |= !for_stream;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cursor, FileBatch, ReplId};
    use stdx::Prng;

    /// All that the readers of a log have got.
    struct Read {
        cursor: Option<Cursor>,
        stream: Vec<u8>,
        file: Vec<u8>,
    }

    fn log_for(stream: bool, file: bool) -> (Log, Read) {
        let log = Log::new(ReplId::NONE, 0);
        if stream {
            log.create_backlog(ReplId::NONE);
        }
        if file {
            log.open_file();
        }
        let cursor = log.cursor_at(0);
        (log, Read { cursor, stream: Vec::new(), file: Vec::new() })
    }

    impl Read {
        /// Returns what the file is told beside its bytes.
        fn go_on(&mut self, log: &Log) -> String {
            let (mut chunks, mut batch) = (Vec::new(), FileBatch::default());
            log.take_file(&mut batch, Vec::new(), true);
            batch.pieces.drain(..).for_each(|piece| self.file.extend_from_slice(&piece));
            while let Some(cursor) = &mut self.cursor
                && let Ok(bytes @ 1..) = log.read(cursor, 1 << 20, &mut chunks)
            {
                cursor.advance(bytes);
            }
            chunks.iter().for_each(|chunk| self.stream.extend_from_slice(chunk));
            format!("{batch:?}")
        }
    }

    const READERS: [(bool, bool); 3] = [(true, true), (true, false), (false, true)];

    #[test]
    fn lanes_change_no_byte_and_no_position() {
        for (stream, file) in READERS {
            let [(log, mut read), (model, mut expected)] = [(); 2].map(|()| log_for(stream, file));
            let (mut prng, mut db, mut with_passes) = (Prng::new(1), 0, 0);
            for step in 0..30_000 {
                let both = |act: fn(&Log)| [&log, &model].into_iter().for_each(act);
                match prng.below(600) {
                    0 => db = 1 - db,
                    1 => both(|log| _ = log.append_ping()),
                    2 => both(|log| _ = log.mark_snapshot(true)),
                    3 if file => both(|log| drop(log.cut_file())),
                    4..12 => assert_eq!(read.go_on(&log), expected.go_on(&model)),
                    _ => {}
                }
                let length = if prng.below(30) == 0 { prng.below(40_000) } else { prng.below(50) };
                let command = vec![step as u8; 1 + length as usize];
                let position = model.append(&AppendRecord::new(&[Part::new(db, &command, 1)]));
                assert_eq!(log.append_command(prng.below(3) as usize, db, &command), position);
                assert_eq!(log.position(), position);
                with_passes += u32::from(log.has_passes.load(Relaxed));
            }
            assert_eq!(read.go_on(&log), expected.go_on(&model));
            assert!(read.stream == expected.stream && read.file == expected.file);
            assert!(with_passes > 20_000);
        }
    }

    #[test]
    fn every_record_lies_where_its_thread_was_told() {
        for (stream, file) in READERS {
            let (log, mut read) = log_for(stream, file);
            let write = |thread: usize| -> Vec<(String, Position)> {
                let one = |number| {
                    let command = format!("{thread}:{number};");
                    let position = log.append_command(
                        thread,
                        u32::from(number % 5000 == 0),
                        command.as_bytes(),
                    );
                    assert!(
                        log.offset() >= position.stream && log.file_position() >= position.file
                    );
                    (command, position)
                };
                (0..100_000).map(one).collect()
            };
            let written = std::thread::scope(|scope| {
                let threads = [0, 1, 2, LANES].map(|thread| scope.spawn(move || write(thread)));
                while !threads.iter().all(|thread| thread.is_finished()) {
                    read.go_on(&log);
                }
                threads.map(|thread| thread.join().unwrap())
            });
            read.go_on(&log);
            for (command, at) in written.iter().flatten() {
                assert_eq!(read.stream[..at.stream as usize].ends_with(command.as_bytes()), stream);
                assert_eq!(read.file[..at.file as usize].ends_with(command.as_bytes()), file);
            }
        }
    }
}
