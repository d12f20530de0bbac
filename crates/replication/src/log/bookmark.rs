//! Places in the stream from which any node with the same history can read on. Unlike a cursor, a bookmark keeps no bytes.

use super::{Chunk, Log, let_go};
use crate::replid::ReplId;

/// A place between two commands of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bookmark {
    /// The history. An offset alone could name other bytes after a restart.
    pub replid: ReplId,
    /// The stream offset.
    pub offset: u64,
    /// The database of the commands that follow, up to the next SELECT.
    pub stream_db: u32,
}

impl Log {
    /// On a master, the first bookmark at or after `offset` whose database is known. `offset` must lie between two commands.
    pub fn bookmark(&self, offset: u64) -> Bookmark {
        let inner = self.lock_to_read();
        let end = inner.store.end();
        let (stream_db, since) = inner.selected_db.map_or((0, end), |db| (db, inner.selected_at));
        let replid = inner.ids.replid;
        let_go(inner);
        Bookmark { replid, offset: offset.max(since).min(end), stream_db }
    }

    /// The stream after the earliest bookmark. `None` if any bookmark belongs to another history, or has left the backlog.
    pub fn read_after(&self, bookmarks: &[Bookmark]) -> Option<Vec<Chunk>> {
        let mut from = bookmarks.iter().map(|it| it.offset).min()?;
        let inner = self.lock_to_read();
        let (start, end) = (inner.store.start().max(inner.public_from), inner.store.end());
        let is_kept = |it: &Bookmark| {
            let mut histories = inner.ancestors.iter().copied().chain([(inner.ids.replid, end)]);
            histories.any(|(replid, end)| replid == it.replid && (start..=end).contains(&it.offset))
        };
        let chunks = (inner.active && bookmarks.iter().all(is_kept)).then(|| {
            let mut chunks = Vec::new();
            while from < end {
                from += inner.store.read(from, (end - from) as usize, &mut chunks) as u64;
            }
            chunks
        });
        let_go(inner);
        chunks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AppendRecord, Part};

    fn id(digit: u8) -> ReplId {
        ReplId::parse(&[digit; 40]).unwrap()
    }

    fn master() -> Log {
        let log = Log::new(ReplId::NONE, 0);
        log.create_backlog(id(b'1'));
        log
    }

    fn write(log: &Log, db: u32, bytes: &[u8]) -> u64 {
        log.append(&AppendRecord::new(&[Part::new(db, bytes, 1)])).stream_offset()
    }

    #[test]
    fn a_bookmark_never_precedes_the_last_select() {
        let log = master();
        let first = write(&log, 1, b"a");
        write(&log, 1, b"b");
        assert_eq!((log.bookmark(first).offset, log.bookmark(first).stream_db), (first, 1));
        write(&log, 2, b"c");
        let bookmark = log.bookmark(first);
        assert_eq!((bookmark.stream_db, &*log.read_after(&[bookmark]).unwrap()[0]), (2, &b"c"[..]));
    }

    #[test]
    fn a_bookmark_outlives_promotions_but_not_the_backlog() {
        let log = master();
        let bookmark = log.bookmark(write(&log, 0, b"a"));
        for digit in *b"234" {
            log.follow();
            log.promote(id(digit));
            write(&log, 0, b"b");
        }
        assert!(log.read_after(&[bookmark]).is_some());
        let unreplicated = Bookmark { offset: bookmark.offset + 1, ..bookmark };
        for other in [unreplicated, Bookmark { replid: id(b'9'), ..bookmark }] {
            assert!(log.read_after(&[bookmark, other]).is_none());
        }
        write(&log, 0, &vec![0; 100_000]);
        assert!(log.read_after(&[bookmark]).is_none());
    }
}
