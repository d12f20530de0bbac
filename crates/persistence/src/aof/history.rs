//! Where the data set stands in its replication history: a line of our own behind each batch.
//!
//! `#REPL:<replication id> <offset> <database>[ =]` says: with everything before this line the data set
//! is what the history `id` makes of its first `offset` bytes, and its stream has `database`
//! selected there. It counts only while no command follows it, so that whatever another program
//! appends, or a torn tail leaves, takes it back without further ado.
//!
//! With `=` the commands since the line before it are the very bytes that the stream has between the
//! two offsets, if a line `#+<words>` is taken for the command that it names: keepalives and the like,
//! which are for replicas alone, and a line `#-<number>` for so many bytes of messages (PUBLISH), which
//! are not kept. Those of a transaction are told of before its EXEC.
//!
//! Redis 7 skips lines that begin with `#` (`aof.c:loadSingleAppendOnlyFile`), up to 127 bytes.

use super::padding::{data_len, read_range};
use std::io::{self, Read, Seek};

/// Far more than the annotations that follow the last such line.
const END_BYTES: u64 = 4096;
/// How the line begins.
pub const PREFIX: &[u8] = b"#REPL:";
/// Length of a replication id.
pub(super) const ID_LEN: usize = 40;
/// Above that the offsets of the stream would leave what INFO and ACK can say.
const OFFSET_MAX: u64 = i64::MAX as u64 / 2;

/// What such a line says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct History {
    /// The replication id: printable characters.
    pub id: [u8; ID_LEN],
    /// Bytes of the stream that the data set holds.
    pub offset: u64,
    /// The database that the stream has selected behind them.
    pub db: u32,
    /// The bytes since the line before are the stream's.
    pub verbatim: bool,
}

/// The command that the stream has in the place of such a line.
pub fn stream_command(line: &[u8]) -> Option<Vec<u8>> {
    let text = line.strip_prefix(b"#+")?.strip_suffix(b"\r\n")?;
    let words: Vec<&[u8]> = text.split(|&b| b == b' ').collect();
    let mut command = Vec::new();
    resp::encode_command(&mut command, &words);
    (text.is_ascii() && words.iter().all(|word| !word.is_empty())).then_some(command)
}

/// How many bytes of messages the stream has in the place of such a line.
pub fn stream_messages(line: &[u8]) -> Option<u64> {
    stdx::parse_u64(line.strip_prefix(b"#-")?.strip_suffix(b"\r\n")?)
}

/// How a replica's file differs from the stream. It has the form of a `#+` line, which older releases accept, and is never followed by `=`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// `#+~ <number>`: the next write or transaction is longer in the stream by so many bytes.
    Longer(u64),
    /// `#+~ own`: the stream lacks the next command, a SELECT.
    Own,
    /// `#+~ id <id>`: the history continues under this replication ID.
    Id([u8; ID_LEN]),
    /// `#+~ end <id> <offset>`: the history with this ID ends at this offset.
    End([u8; ID_LEN], u64),
}

impl Difference {
    /// Reads a whole line, its end included.
    pub fn parse(line: &[u8]) -> Option<Difference> {
        match line.strip_prefix(b"#+~ ")?.strip_suffix(b"\r\n")? {
            b"own" => Some(Difference::Own),
            [b'i', b'd', b' ', id @ ..] => id.try_into().ok().map(Difference::Id),
            [b'e', b'n', b'd', b' ', rest @ ..] => {
                parse_place(rest).map(|(id, offset)| Difference::End(id, offset))
            }
            number => stdx::parse_u64(number).map(Difference::Longer),
        }
    }
}

/// Reads `<id> <offset>`.
pub(super) fn parse_place(text: &[u8]) -> Option<([u8; ID_LEN], u64)> {
    let (id, offset) = text.split_first_chunk()?;
    let offset = stdx::parse_u64(offset.strip_prefix(b" ")?)?;
    (offset <= OFFSET_MAX).then_some((*id, offset))
}

/// Where a part ends, without reading all of it. `None` if it does not say so, or a command follows.
pub fn end_of(file: &mut (impl Read + Seek)) -> io::Result<Option<History>> {
    let len = data_len(file)?;
    let tail = read_range(file, len.saturating_sub(END_BYTES), len)?;
    let lines = tail.split_inclusive(|byte| *byte == b'\n').rev();
    Ok(lines.take_while(|line| line.starts_with(b"#")).find_map(History::parse))
}

impl History {
    /// Appends the line.
    pub fn push_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(PREFIX);
        out.extend_from_slice(&self.id);
        out.push(b' ');
        stdx::push_u64(out, self.offset);
        out.push(b' ');
        stdx::push_u64(out, u64::from(self.db));
        out.extend_from_slice(if self.verbatim { b" =\r\n" } else { b"\r\n" });
    }

    /// Reads a whole line, its end included. Only what [`History::push_to`] writes is one.
    pub fn parse(line: &[u8]) -> Option<History> {
        let text = line.strip_prefix(PREFIX)?.strip_suffix(b"\r\n")?;
        let (text, verbatim) = match text.strip_suffix(b" =") {
            Some(text) => (text, true),
            None => (text, false),
        };
        let mut words = text.split(|&b| b == b' ');
        let id: [u8; ID_LEN] = words.next()?.try_into().ok()?;
        let offset = stdx::parse_u64(words.next()?).filter(|offset| *offset <= OFFSET_MAX)?;
        let db = u32::try_from(stdx::parse_u64(words.next()?)?).ok()?;
        let history = History { id, offset, db, verbatim };
        let mut again = Vec::with_capacity(line.len());
        history.push_to(&mut again);
        (id.iter().all(u8::is_ascii_graphic) && again == line).then_some(history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back() {
        for (offset, db, verbatim) in [(0, 0, true), (17, 3, false), (OFFSET_MAX, u32::MAX, true)] {
            let history = History { id: [b'a'; ID_LEN], offset, db, verbatim };
            let mut line = Vec::new();
            history.push_to(&mut line);
            assert!(line.len() < 127, "Redis reads lines up to 127 bytes");
            assert_eq!(History::parse(&line), Some(history));
        }
        let id = "f".repeat(ID_LEN);
        for bad in [
            String::new(),
            "#REPL:\r\n".into(),
            format!("#REPL:{id} 1\r\n"),
            format!("#REPL:{id} 1 0 0\r\n"),
            format!("#REPL:{id} 1 0 = =\r\n"),
            format!("#REPL:{id} 01 0\r\n"),
            format!("#REPL:{id} -1 0\r\n"),
            format!("#REPL:{id}  1 0\r\n"),
            format!("#REPL:{id} {} 0\r\n", u64::MAX),
            format!("#REPL:{id} 1 4294967296\r\n"),
            format!("#REPL:{id}0 1 0\r\n"),
            format!("#REPL:{id} 1 0\n"),
            format!("#REPL:\u{7f}{} 1 0\r\n", &id[1..]),
        ] {
            assert_eq!(History::parse(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn commands_for_replicas_alone() {
        assert_eq!(stream_command(b"#+ping\r\n").unwrap(), b"*1\r\n$4\r\nping\r\n");
        assert!(stream_command(b"#+REPLCONF GETACK *\r\n").is_some());
        for bad in [&b"#+\r\n"[..], b"#+a  b\r\n", b"#+ping\n", b"#-ping\r\n", b"#+\xff\r\n"] {
            assert_eq!(stream_command(bad), None);
            assert_eq!(stream_messages(bad), None);
        }
        assert_eq!(stream_messages(b"#-120\r\n"), Some(120));
    }
}
