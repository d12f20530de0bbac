//! The end of the replication stream, out of the append-only file: so that a master that was killed
//! has a backlog again, and replicas that were a little behind go on by partial synchronization.
//!
//! A line about the history says where the stream stands, and whether the commands since the line
//! before are the stream's very bytes. Only an unbroken run of such commands is kept.
//! A run continues through a restart, which gives the same data at the same offset a new ID.
//! On a machine with a backup it also continues through what a replica wrote, if each [`Difference`] is noted and the offsets add up.
//!
//! Messages are not in the file, only how long they were. A replica that lacks some gets so many
//! newlines instead, which mean nothing wherever it goes on among them: messages reach those who listen
//! or nobody, and after a full synchronization they would be gone as well. It counts newlines only with the
//! next command, so it never stops in the midst of a message that its next master may have; the last of them are a PING.
//!
//! A file that was edited by hand is at no place of its history. That shows by checksums that are gone, or by an offset
//! that the commands before it do not reach.
//!
//! A rewrite begins a new file. The stream's last bytes before it lie in the new base, in an AUX field
//! or in annotations, which other servers pass over. With them go the earlier histories and the archived offset, so that
//! **a restart knows the same about those bytes with a rewrite as without one.**

use persistence::aof::stream_end::Note;
use persistence::aof::{Difference, History, Seal, padding, stream_command, stream_messages};
use replication::{Archived, Mark};

/// The AUX field's name.
pub const AUX: &[u8] = b"redoubt-stream-end";
/// The name of the AUX field with the lines of the [`Note`]s.
pub const NOTES_AUX: &[u8] = b"redoubt-stream-notes";

/// What ends the newlines that stand for messages. Every message is longer, so nobody goes on from within it.
const PING: &[u8] = b"*1\r\n$4\r\nping\r\n";

/// The free memory is looked at again after so many bytes.
const REVIEW_BYTES: usize = 1 << 20;

/// What precedes the stream's bytes in the AUX field. It begins with a zero byte: redis-check-aof prints fields up to there.
pub fn aux_head(history: &History) -> Vec<u8> {
    let mut head = vec![0];
    history.push_to(&mut head);
    head
}

/// Where a file ends in its replication history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// What its last line says.
    pub history: History,
    /// The last bytes of the stream.
    pub tail: Vec<u8>,
    /// The ends of the earlier histories in the same run, oldest first.
    pub earlier: Vec<History>,
    /// See [`replication::Rebuilt::public_from`].
    pub public_from: u64,
    /// See [`replication::Rebuilt::archived`].
    pub archived: Option<Archived>,
    /// The last batch is incomplete, so the offset is an estimate. It shows whether a replica is ahead, but nobody may
    /// continue from it.
    pub is_torn: bool,
    /// Another program has appended commands after the padding that a crash left.
    pub is_extended: bool,
    /// The places since the last command: the first offset, and each history with its last one, oldest first.
    pub quiet: Option<Quiet>,
}

/// See [`Place::quiet`].
pub type Quiet = (u64, Vec<([u8; 40], u64)>);

/// How many histories of that are kept.
const QUIET_MAX: usize = 16;

/// Collects them while a file is read.
#[derive(Debug, Default)]
pub struct Tail {
    /// The machine has a backup, so more of the file is of use.
    pub has_backup: bool,
    /// How many bytes are always of use.
    most: usize,
    /// How many more may be kept for the archive, and the bytes until that is reviewed.
    extension: usize,
    until_review: usize,
    archived: Archived,
    public_from: u64,
    /// The changes of ID since the last line about the history, each with the open bytes before it.
    renames: Vec<([u8; 40], usize)>,
    /// See [`Difference::Own`].
    skips_command: bool,
    bytes: Vec<u8>,
    /// See [`Place::earlier`].
    earlier: Vec<History>,
    /// How many of the bytes no line about the history has confirmed yet.
    open: usize,
    /// The last such line.
    last: Option<History>,
    /// Something came behind it.
    behind: bool,
    /// Padding has followed it, and whether a command has followed that.
    padded: Option<bool>,
    /// No checksum has followed it.
    unsealed: bool,
    /// The file has checksums, so a missing one was torn off rather than removed by hand.
    has_seals: bool,
    /// The history of which commands are missing, or too many.
    edited: Option<[u8; 40]>,
    quiet: Option<Quiet>,
}

impl Tail {
    /// Nothing yet; `most` bytes are of use.
    pub fn new(most: usize) -> Tail {
        Tail { most, ..Tail::default() }
    }

    /// Call it before each item, and before the end. `allowed` turns the bytes that are held into those that may be kept beyond the usual ones.
    pub fn review_bound(&mut self, allowed: impl FnOnce(u64) -> u64) {
        if self.has_backup && self.until_review == 0 {
            self.extension = allowed(self.bytes.capacity() as u64) as usize;
            self.until_review = REVIEW_BYTES;
        }
    }

    /// Forgets everything: what comes next has nothing to do with it.
    pub fn clear(&mut self) {
        *self = Tail { has_backup: self.has_backup, ..Tail::new(self.most) };
    }

    /// Begins with what a base file tells in [`AUX`] and [`NOTES_AUX`].
    pub fn begin(&mut self, value: &[u8], notes: &[u8]) {
        self.clear();
        let end_of_line = value.iter().position(|&b| b == b'\n').map_or(0, |at| at + 1);
        let (line, bytes) = value.split_at(end_of_line);
        let history = line.strip_prefix(b"\0").and_then(History::parse);
        self.last = history.filter(|history| history.offset >= bytes.len() as u64);
        let Some(last @ History { id, offset, verbatim, .. }) = self.last else { return };
        self.note_place(id, offset);
        self.archived = Archived::unknown_before(offset - bytes.len() as u64);
        self.public_from = if verbatim { 0 } else { offset };
        self.bytes = bytes.to_vec();
        // The notes are taken a moment after the cut, and may reach beyond it.
        for note in notes.split_inclusive(|&b| b == b'\n').filter_map(Note::parse) {
            match note {
                Note::Earlier(id, end) if end <= offset => {
                    self.earlier.push(History { id, offset: end, ..last })
                }
                Note::Earlier(..) => {}
                Note::Archived(at) => self.note_report(at.min(offset)),
            }
        }
    }

    fn note_report(&mut self, offset: u64) {
        self.archived = self.archived.max(Archived::reported(offset));
    }

    /// A command, as it stands in the file.
    pub fn command(&mut self, bytes: &[u8]) {
        (self.behind, self.quiet) = (true, None);
        self.padded = self.padded.map(|_| true);
        if !std::mem::take(&mut self.skips_command) {
            self.push(bytes);
        }
    }

    /// A line that begins with `#`; if it is a checksum, it was found right.
    pub fn line(&mut self, line: &[u8]) {
        if padding::is_padding(line) && line != padding::FILLER {
            self.padded.get_or_insert(false);
        }
        match Difference::parse(line) {
            Some(Difference::Longer(count)) => return self.fill(count, |kept| vec![b'\n'; kept]),
            Some(Difference::Own) => return self.skips_command = true,
            Some(Difference::End(id, offset)) => return self.note_place(id, offset),
            Some(Difference::Id(id)) => return self.renames.push((id, self.open)),
            None => {}
        }
        if let Some(command) = stream_command(line) {
            if let Some(Mark::Archived(offset)) = Mark::of_command(&command) {
                self.note_report(offset);
            }
            return self.push(&command);
        }
        if let Some(count) = stream_messages(line) {
            return self.fill(count, in_place_of_messages);
        }
        let Some(history) = History::parse(line) else {
            let is_seal = Seal::parse(line).is_some_and(|seal| seal.length > 0);
            self.unsealed &= !is_seal;
            self.has_seals |= is_seal;
            return;
        };
        self.note_place(history.id, history.offset);
        let last = self.last.filter(|last| history.verbatim && last.id == history.id);
        let renamed = self.last.filter(|last| {
            self.open == 0
                && last.offset == history.offset
                && last.id != history.id
                && self.edited != Some(last.id)
        });
        match last.map(|last| last.offset.saturating_add(self.open as u64)) {
            _ if renamed.is_some() => self.earlier.extend(renamed),
            Some(reached) if reached == history.offset => {}
            // Earlier versions wrote such lines, without anything before them, for a replica's keepalives.
            Some(_) if self.open > 0 => self.edited = Some(history.id),
            _ => match self.ended_before(history) {
                Some(ended) => {
                    self.earlier.extend(ended);
                    self.public_from = history.offset;
                }
                None => {
                    self.bytes.clear();
                    self.earlier.clear();
                    (self.archived, self.public_from) =
                        (Archived::unknown_before(history.offset), 0);
                }
            },
        }
        self.renames.clear();
        (self.open, self.padded) = (0, None);
        self.last = Some(history);
        (self.behind, self.unsealed) = (false, true);
    }

    /// The data so far is that of this place.
    fn note_place(&mut self, id: [u8; 40], offset: u64) {
        self.quiet.take_if(|(_, ends)| ends.last().is_some_and(|(_, end)| *end > offset));
        let (_, ends) = self.quiet.get_or_insert((offset, Vec::new()));
        ends.pop_if(|(last, _)| *last == id);
        ends.push((id, offset));
        ends.drain(..ends.len().saturating_sub(QUIET_MAX));
    }

    /// The histories that have ended since the last line about one. `None` unless the open bytes lead to `next`.
    fn ended_before(&self, next: History) -> Option<Vec<History>> {
        let last = self.last.filter(|last| self.has_backup && self.edited != Some(last.id))?;
        let mut id = last.id;
        let ended = Vec::from_iter(self.renames.iter().map(|&(new, open)| History {
            id: std::mem::replace(&mut id, new),
            offset: last.offset.saturating_add(open as u64),
            ..last
        }));
        (id == next.id && self.end() == next.offset).then_some(ended)
    }

    /// The offset after the open bytes.
    fn end(&self) -> u64 {
        self.last.map_or(0, |last| last.offset).saturating_add(self.open as u64)
    }

    /// How many bytes are of use once `added` more have come. Part of what the archive lacks would be of none.
    fn useful(&self, added: usize) -> usize {
        let unarchived = self.end().saturating_sub(self.archived.offset) as usize;
        let wanted = unarchived.saturating_add(added);
        let fits = unarchived <= self.bytes.len() && wanted <= self.most + self.extension;
        self.most.max(if fits { wanted } else { 0 })
    }

    fn push(&mut self, bytes: &[u8]) {
        self.fill(bytes.len() as u64, |kept| &bytes[bytes.len() - kept..]);
    }

    /// Adds `count` bytes. `last` makes as many of them as are of use.
    fn fill<T: AsRef<[u8]>>(&mut self, count: u64, last: impl FnOnce(usize) -> T) {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let useful = self.useful(count);
        if count > useful {
            self.bytes.clear();
        }
        self.bytes.extend_from_slice(last(count.min(useful)).as_ref());
        self.open = self.open.saturating_add(count);
        self.until_review = self.until_review.saturating_sub(count);
        // Not too often: what is left is moved to the front.
        if self.bytes.len() > useful + self.most + (64 << 10) {
            self.bytes.drain(..self.bytes.len() - useful);
        }
    }

    /// Where the file ends, if it tells that.
    pub fn into_place(mut self) -> Option<Place> {
        let history = self
            .last
            .filter(|last| (self.has_seals || !self.unsealed) && self.edited != Some(last.id))?;
        if self.behind || self.unsealed {
            let offset = history.offset.saturating_add(self.open as u64).min(i64::MAX as u64 / 2);
            return Some(Place {
                history: History { offset, ..history },
                tail: Vec::new(),
                earlier: Vec::new(),
                public_from: 0,
                archived: None,
                is_torn: true,
                is_extended: self.padded == Some(true),
                quiet: None,
            });
        }
        let useful = self.useful(0);
        // Without a last word about them they are not the stream's.
        self.bytes.truncate(self.bytes.len().saturating_sub(self.open));
        let surplus = self.bytes.len().saturating_sub(useful);
        self.bytes.drain(..surplus);
        Some(Place {
            history,
            tail: self.bytes,
            earlier: self.earlier,
            public_from: self.public_from,
            archived: self.has_backup.then_some(self.archived),
            is_torn: false,
            is_extended: false,
            quiet: self
                .quiet
                .filter(|(_, ends)| ends.last() == Some(&(history.id, history.offset))),
        })
    }
}

impl Place {
    /// Lengthens the tail with filler, so that it begins where the last command ended, or has `most` bytes.
    pub fn fill_quiet_end(&mut self, most: u64) {
        let (end, bytes) = (self.history.offset, self.tail.len() as u64);
        let Some((from, _)) = &mut self.quiet else { return };
        *from = (*from).max(end.saturating_sub(most.max(bytes)));
        if let Some(missing) = (end - *from).checked_sub(bytes).filter(|it| *it > 0) {
            self.tail.splice(..0, in_place_of_messages(missing as usize));
            self.public_from = self.public_from.max(end - bytes);
        }
    }
}

fn in_place_of_messages(bytes: usize) -> Vec<u8> {
    match bytes.checked_sub(PING.len()) {
        Some(newlines) => [&vec![b'\n'; newlines], PING].concat(),
        None => vec![b'\n'; bytes],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aux_value(history: &History, tail: &[u8]) -> Vec<u8> {
        [&aux_head(history), tail].concat()
    }

    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n";

    fn say(tail: &mut Tail, id: u8, offset: usize, verbatim: bool) {
        let mut line = Vec::new();
        History { id: [id; 40], offset: offset as u64, db: 0, verbatim }.push_to(&mut line);
        tail.line(&line);
        let mut seal = Vec::new();
        Seal::of(&line).push_to(&mut seal);
        tail.line(&seal);
    }

    #[test]
    fn a_replicas_file_gives_filler_for_what_follows_its_last_write() {
        let mut tail = Tail::new(1000);
        say(&mut tail, b'a', 10, false);
        tail.command(SET);
        say(&mut tail, b'a', 100, false);
        tail.line(format!("#+~ end {} 150\r\n", "a".repeat(40)).as_bytes());
        say(&mut tail, b'b', 200, false);
        let place = tail.into_place().unwrap();
        for (most, from) in [(1000, 100), (60, 140)] {
            let mut place = place.clone();
            place.fill_quiet_end(most);
            assert_eq!(place.quiet, Some((from, vec![([b'a'; 40], 150), ([b'b'; 40], 200)])));
            assert_eq!(
                (place.tail, place.public_from),
                (in_place_of_messages(200 - from as usize), 200)
            );
        }
    }

    #[test]
    fn an_unbroken_run_is_kept() {
        let mut tail = Tail::new(1 << 20);
        tail.command(SET);
        say(&mut tail, b'a', 100, true);
        tail.command(SET);
        tail.line(b"#+ping\r\n");
        tail.line(b"#TS:1700000000\r\n");
        let end = 100 + SET.len() + PING.len();
        say(&mut tail, b'a', end, true);
        tail.command(SET);
        say(&mut tail, b'a', end + SET.len(), true);
        let place = tail.into_place().unwrap();
        assert_eq!(place.history.offset, (end + SET.len()) as u64);
        assert_eq!(place.tail, [SET, PING, SET].concat());
    }

    #[test]
    fn a_run_continues_through_a_restart_with_the_same_data_and_offset() {
        let end = 100 + SET.len();
        for (reached, between, restart, continues) in [
            (end, &b""[..], end, true),
            (end, b"", end + 1, false),
            (end, SET, end, false),
            (end + 1, b"", end + 1, false),
        ] {
            let mut tail = Tail::new(1000);
            say(&mut tail, b'z', 100, false);
            say(&mut tail, b'a', 100, false);
            tail.command(SET);
            say(&mut tail, b'a', reached, true);
            between.chunks(SET.len()).for_each(|command| tail.command(command));
            say(&mut tail, b'b', restart, false);
            tail.command(SET);
            say(&mut tail, b'b', restart + SET.len(), true);
            let place = tail.into_place().unwrap();
            let ends = Vec::from_iter(place.earlier.iter().map(|it| (it.id[0], it.offset)));
            let expected = match continues {
                true => (vec![(b'z', 100), (b'a', end as u64)], SET.repeat(2)),
                false => (Vec::new(), SET.to_vec()),
            };
            assert_eq!((ends, place.tail), expected, "{reached} {restart}");
        }
    }

    #[test]
    fn whatever_breaks_it_is_seen() {
        let end = 100 + SET.len();
        for (id, offset, verbatim) in [(b'a', end, false), (b'b', end, true)] {
            let mut tail = Tail::new(1 << 20);
            say(&mut tail, b'a', 100, true);
            tail.command(SET);
            say(&mut tail, id, offset, verbatim);
            assert_eq!(tail.into_place().unwrap().tail, b"", "{id} {offset} {verbatim}");
        }
        let mut tail = Tail::new(1 << 20);
        say(&mut tail, b'a', 100, true);
        tail.command(SET);
        let torn = tail.into_place().unwrap();
        assert_eq!((torn.is_torn, torn.history.offset), (true, 100 + SET.len() as u64));
        let mut tail = Tail::new(1 << 20);
        for offset in [100, end + SET.len(), end + 2 * SET.len()] {
            tail.command(SET);
            say(&mut tail, b'a', offset, true);
        }
        assert_eq!(tail.into_place(), None, "a command is gone");
    }

    #[test]
    fn newlines_stand_for_messages() {
        let mut tail = Tail::new(1000);
        say(&mut tail, b'a', 100, true);
        tail.command(SET);
        tail.line(b"#-40\r\n");
        tail.command(SET);
        say(&mut tail, b'a', 100 + 2 * SET.len() + 40, true);
        let whole = [SET, &[b'\n'; 26], PING, SET].concat();
        assert_eq!(tail.into_place().unwrap().tail, whole);
        // More than is of use, and more than there can be.
        for (count, follows) in [("5000", true), ("18446744073709551615", false)] {
            let mut tail = Tail::new(1000);
            say(&mut tail, b'a', 100, true);
            tail.line(format!("#-{count}\r\n").as_bytes());
            say(&mut tail, b'a', 5100, true);
            let kept = tail.into_place().map(|place| place.tail);
            assert_eq!(kept, follows.then(|| in_place_of_messages(1000)));
        }
    }

    #[test]
    fn messages_behind_the_last_word_shift_nothing() {
        let mut tail = Tail::new(1000);
        let history = History { id: [b'a'; 40], offset: 10_000, db: 0, verbatim: true };
        tail.begin(&aux_value(&history, &SET.repeat(20)), b"");
        tail.line(b"#-1010\r\n");
        assert!(SET.repeat(20).ends_with(&tail.into_place().unwrap().tail));
    }

    #[test]
    fn a_rewritten_file_goes_on_from_its_base() {
        let history = History { id: [b'a'; 40], offset: 100, db: 3, verbatim: true };
        let mut tail = Tail::new(1000);
        tail.command(SET);
        tail.begin(&aux_value(&history, SET), b"");
        assert_eq!(
            tail.into_place(),
            Some(Place {
                history,
                tail: SET.to_vec(),
                earlier: Vec::new(),
                public_from: 0,
                archived: None,
                is_torn: false,
                is_extended: false,
                quiet: Some((100, vec![(history.id, 100)])),
            })
        );
        let mut tail = Tail::new(1000);
        tail.begin(&aux_value(&history, SET), b"");
        tail.command(SET);
        say(&mut tail, b'a', 100 + SET.len(), true);
        assert_eq!(tail.into_place().unwrap().tail, SET.repeat(2));
        // A longer end than there can be, and no line at all.
        let long = aux_value(&History { offset: 3, ..history }, SET);
        for bad in [&long[..], b"", b"\0", b"x\n"] {
            let mut tail = Tail::new(1000);
            tail.begin(bad, b"");
            assert_eq!(tail.into_place(), None);
        }
    }

    #[test]
    fn a_base_passes_on_the_earlier_histories_and_what_the_archive_lacks() {
        let history = History { id: [b'c'; 40], offset: 10_000, db: 0, verbatim: true };
        let bytes = SET.repeat(100);
        let start = 10_000 - bytes.len() as u64;
        for (report, archived) in
            [(8000, Archived::reported(8000)), (start - 1, Archived::unknown_before(start))]
        {
            let ends = [(b'a', 8500), (b'b', 9000), (b'c', 10_001)];
            let notes = ends.map(|(id, end)| Note::Earlier([id; 40], end).line()).concat();
            let mut tail = Tail { has_backup: true, ..Tail::new(1000) };
            tail.begin(
                &aux_value(&history, &bytes),
                &[notes, Note::Archived(report).line()].concat(),
            );
            tail.review_bound(|_| 1 << 20);
            let place = tail.into_place().unwrap();
            assert_eq!(
                Vec::from_iter(place.earlier.iter().map(|it| (it.id[0], it.offset))),
                ends[..2]
            );
            assert_eq!(place.archived, Some(archived));
            assert_eq!(place.tail.len() as u64, 10_000 - archived.offset);
        }
    }

    #[test]
    fn a_replicas_writes_keep_their_offsets_through_a_failover() {
        let end = 100 + 2 * SET.len() + 7;
        for (has_backup, offset, continues) in
            [(true, end, true), (true, end + 1, false), (false, end, false)]
        {
            let mut tail = Tail { has_backup, ..Tail::new(1000) };
            say(&mut tail, b'a', 100, false);
            [&b"#+~ own\r\n"[..], b"#+~ 7\r\n"].into_iter().for_each(|line| tail.line(line));
            tail.command(b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n");
            tail.command(SET);
            tail.line(format!("#+~ id {}\r\n", "b".repeat(40)).as_bytes());
            tail.command(SET);
            say(&mut tail, b'b', offset, false);
            let place = tail.into_place().unwrap();
            let ends =
                Vec::from_iter(place.earlier.iter().map(|it| (it.id[0], it.offset as usize)));
            let expected = match continues {
                true => {
                    ([&[b'\n'; 7], SET, SET].concat(), vec![(b'a', end - SET.len())], end as u64)
                }
                false => Default::default(),
            };
            assert_eq!((place.tail, ends, place.public_from), expected);
        }
    }

    #[test]
    fn what_the_archive_lacks_is_kept_while_all_of_it_fits() {
        let line = b"#+ping redoubt-archived:270\r\n";
        let end = 10_000 * SET.len() + stream_command(line).unwrap().len();
        for (extension, kept) in [(1 << 20, end - 270), (100_000, 1000)] {
            let mut tail = Tail { has_backup: true, ..Tail::new(1000) };
            say(&mut tail, b'a', 0, true);
            for count in 0..10_000 {
                tail.review_bound(|_| extension);
                tail.command(SET);
                (count == 20).then(|| tail.line(line));
            }
            say(&mut tail, b'a', end, true);
            assert_eq!(tail.into_place().unwrap().tail.len(), kept);
        }
    }

    #[test]
    fn no_more_than_is_of_use() {
        let mut tail = Tail::new(1000);
        let mut offset = 0;
        say(&mut tail, b'a', 0, true);
        for _ in 0..10_000 {
            tail.command(SET);
            offset += SET.len();
            say(&mut tail, b'a', offset, true);
            assert!(tail.bytes.len() < 100_000);
        }
        let all = SET.repeat(100);
        assert_eq!(tail.into_place().unwrap().tail, all[all.len() - 1000..]);
    }
}
