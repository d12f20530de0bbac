//! Whether this log has writes that another node lacks.

use super::Log;
use crate::replid::ReplId;
use resp::{Decoded, Decoder, Limits};

/// A longer tail counts as writes without being read. Sentinels' hellos take hours to fill it.
const TAIL_BYTES_MAX: u64 = 4 << 20;
/// The commands of the stream that change no data.
const KEEPALIVES: [&str; 5] = ["ping", "select", "replconf", "publish", "spublish"];

impl Log {
    /// False only if it is certain that a node has every write of this log. `histories` are that node's replication IDs, each with
    /// the offset up to which it has that history.
    pub fn has_writes_beyond(&self, histories: &[(ReplId, u64)]) -> bool {
        let (ids, end) = (self.ids(), self.offset());
        let shared = |(id, offset): (ReplId, u64)| {
            histories.iter().filter(move |it| it.0 == id).map(move |it| it.1.min(offset))
        };
        match [(ids.replid, end)].into_iter().chain(ids.fork()).flat_map(shared).max() {
            Some(common) if common == end => false,
            Some(common) if end - common <= TAIL_BYTES_MAX => {
                !self.tail(common).is_some_and(|tail| has_only_keepalives(&tail))
            }
            _ => true,
        }
    }

    /// The stream from this offset on, if the backlog still has it.
    fn tail(&self, from: u64) -> Option<Vec<u8>> {
        let (mut cursor, mut tail) = (self.cursor_at(from)?, Vec::new());
        loop {
            let mut chunks = Vec::new();
            let bytes = self.read(&mut cursor, TAIL_BYTES_MAX as usize, &mut chunks).ok()?;
            if bytes == 0 {
                return Some(tail);
            }
            chunks.iter().for_each(|chunk| tail.extend_from_slice(chunk));
            cursor.advance(bytes);
        }
    }
}

fn has_only_keepalives(mut stream: &[u8]) -> bool {
    let (mut decoder, limits) =
        (Decoder::new(), Limits { authenticated: true, ..Limits::default() });
    while !stream.is_empty() {
        let Ok(Decoded::Request { consumed }) = decoder.decode(stream, &limits) else {
            return false;
        };
        if !KEEPALIVES.iter().any(|name| decoder.args(stream).is(0, name)) {
            return false;
        }
        stream = &stream[consumed..];
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{AppendRecord, Part};

    #[test]
    fn only_writes_after_the_common_history_count() {
        let [old, own, other] = [b'a', b'b', b'c'].map(|it| ReplId::parse(&[it; 40]).unwrap());
        let log = Log::new(own, 1 << 20);
        log.restore_as_master(old, 100, 0);
        let append = |words: &[&[u8]]| {
            let mut command = Vec::new();
            resp::encode_command(&mut command, words);
            log.append(&AppendRecord::new(&[Part::new(0, &command, 1)]));
        };
        append(&[b"PUBLISH", b"__sentinel__:hello", b"text"]);
        log.append_ping();
        let successor = |fork| [(other, 5000), (old, fork)];
        assert!(!log.has_writes_beyond(&successor(100)));
        assert!(!log.has_writes_beyond(&successor(300)));
        assert!(log.has_writes_beyond(&successor(99)), "the backlog cannot tell");
        assert!(log.has_writes_beyond(&[(other, 5000)]), "an unrelated history");

        append(&[b"SET", b"key", b"value"]);
        assert!(log.has_writes_beyond(&successor(100)));
        assert!(!log.has_writes_beyond(&[(own, log.offset() + 5000)]), "it is merely behind");
    }
}
