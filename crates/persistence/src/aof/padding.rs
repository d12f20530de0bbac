//! Room ahead of the log: lines of `#` behind the last batch, which the next ones overwrite.
//!
//! Under `appendfsync always` a file that grows with every batch makes the file system write its journal for
//! every sync, which takes longer than the batch itself. So a part is made longer seldom and by much, and batches
//! are written into that room. A line of the padding that a batch has begun to overwrite is still one: batches do not
//! end just before a line's last byte ([`needs_filler`]). Redis 7 skips such lines and may append behind them.
//!
//! When the power fails, some sectors of the batch that was being written may be there and others not. Nobody was
//! told that this batch is safe; [`torn_batch`] finds it.

use super::seal::{PREFIX, Seal};
use std::io::{self, Read, Seek, SeekFrom};
use structures::crc64::Crc64;

/// Bytes of a line. Lines begin at multiples of it.
const LINE: usize = 64;
/// What a disk writes as a whole, or not at all.
pub(super) const SECTOR: u64 = 512;
/// Bytes that are read at once.
const CHUNK: u64 = 64 << 10;

/// Padding; it fits a place that is a multiple of 64.
static LINES: [u8; CHUNK as usize] = {
    let mut lines = [b'#'; CHUNK as usize];
    let mut end = LINE;
    while end <= lines.len() {
        lines[end - 1] = b'\n';
        end += LINE;
    }
    lines
};

/// The padding that belongs between two offsets, in pieces.
pub fn between(mut from: u64, to: u64) -> impl Iterator<Item = &'static [u8]> {
    std::iter::from_fn(move || {
        let lines = &LINES[(from % CHUNK) as usize..];
        let piece = &lines[..to.saturating_sub(from).min(lines.len() as u64) as usize];
        from += piece.len() as u64;
        (!piece.is_empty()).then_some(piece)
    })
}

/// An empty line of padding.
pub const FILLER: &[u8] = b"#\n";

/// Whether a batch must not end here: what is left of the line would be its end alone, which is no line that Redis
/// skips. With [`FILLER`] in it, it may.
pub fn needs_filler(end: u64) -> bool {
    end % LINE as u64 == LINE as u64 - 1
}

/// Whether a line, its end included, is padding.
pub fn is_padding(line: &[u8]) -> bool {
    line.len() >= FILLER.len()
        && line.strip_suffix(b"\n").is_some_and(|rest| rest.iter().all(|b| *b == b'#'))
}

pub(super) fn read_range(file: &mut (impl Read + Seek), from: u64, to: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (to - from) as usize];
    file.seek(SeekFrom::Start(from))?;
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Length of a part without the padding at its end. Moves the file's cursor.
pub fn data_len(file: &mut (impl Read + Seek)) -> io::Result<u64> {
    len_without(file, |byte| byte == b'#')
}

/// Length without such bytes at the end, and without the ends of lines of padding among them.
pub(super) fn len_without(
    file: &mut (impl Read + Seek),
    is_blank: fn(u8) -> bool,
) -> io::Result<u64> {
    let mut end = file.seek(SeekFrom::End(0))?;
    while end > 0 {
        let from = end.saturating_sub(CHUNK);
        let bytes = read_range(file, from, end)?;
        let mut left = bytes.len();
        while left > 0 {
            let is_end = bytes[left - 1] == b'\n' && left > 1 && bytes[left - 2] == b'#';
            if !is_blank(bytes[left - 1]) && !is_end {
                break;
            }
            left -= 1;
        }
        end = from + left as u64;
        // The byte before a line's end may lie in the chunk before.
        let is_cut = left == 1 && from > 0 && bytes[0] == b'\n';
        if is_cut && read_range(file, from - 1, from)? == b"#" {
            end = from;
        } else if left > 0 {
            break;
        }
    }
    Ok(end)
}

/// Whether so many bytes of padding stand at this offset. Moves the file's cursor.
pub fn stands_at(file: &mut (impl Read + Seek), at: u64, bytes: u64) -> io::Result<bool> {
    let is_there = file.seek(SeekFrom::End(0))? >= at + bytes;
    Ok(is_there && read_range(file, at, at + bytes)?.iter().eq(between(at, at + bytes).flatten()))
}

/// Where the last batch begins, if parts of it never reached the disk: sectors in it still hold padding. `data_len` as
/// the function of that name gives it. Moves the file's cursor.
pub fn torn_batch(file: &mut (impl Read + Seek), data_len: u64) -> io::Result<Option<u64>> {
    let Some(from) = last_good_seal(file, data_len)? else { return Ok(None) };
    let is_padding = |at, sector: &[u8]| LINES[at as usize % LINE..].starts_with(sector);
    Ok(has_sector(file, from, data_len, is_padding)?.then_some(from))
}

/// Whether `is_one` holds for the offset and the bytes of a sector that ends up to `to`; the first one begins at `from`.
pub(super) fn has_sector(
    file: &mut (impl Read + Seek),
    mut from: u64,
    to: u64,
    is_one: impl Fn(u64, &[u8]) -> bool,
) -> io::Result<bool> {
    for end in (from / SECTOR + 1..=to / SECTOR).map(|sector| sector * SECTOR) {
        if is_one(from, &read_range(file, from, end)?) {
            return Ok(true);
        }
        from = end;
    }
    Ok(false)
}

/// The checksum of a range, whose length only a line of the file tells.
fn checksum(file: &mut (impl Read + Seek), from: u64, to: u64) -> io::Result<u64> {
    let (mut crc, mut at) = (Crc64::new(), from);
    while at < to {
        let end = to.min(at + CHUNK);
        crc.update(&read_range(file, at, end)?);
        at = end;
    }
    Ok(crc.value())
}

/// The end of the last seal whose bytes are whole. There is at most one batch behind it, and with that one seal: so no
/// more than two are looked at, and nothing is found where no seals are.
fn last_good_seal(file: &mut (impl Read + Seek), data_len: u64) -> io::Result<Option<u64>> {
    let (mut window, mut tried) = (CHUNK, 0);
    loop {
        let from = data_len.saturating_sub(window);
        let bytes = read_range(file, from, data_len)?;
        let lines = memchr::memmem::rfind_iter(&bytes, PREFIX);
        for (number, at) in lines.filter(|at| *at == 0 || bytes[at - 1] == b'\n').enumerate() {
            let line = &bytes[at..];
            let length = memchr::memchr(b'\n', line).map_or(line.len(), |end| end + 1);
            let Some(seal) = Seal::parse(&line[..length]).filter(|_| number >= tried) else {
                continue;
            };
            tried = number + 1;
            let start = from + at as u64;
            let Some(begin) = start.checked_sub(seal.length) else { continue };
            if seal.length == 0 || checksum(file, begin, start)? == seal.checksum {
                return Ok(Some(start + length as u64));
            }
        }
        if from == 0 || tried >= 2 {
            return Ok(None);
        }
        window = window.saturating_mul(2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aof::seal;
    use std::io::Cursor;

    fn batch(out: &mut Vec<u8>, bytes: &[u8]) {
        let bytes = [bytes, b"\r\n"].concat();
        out.extend_from_slice(&bytes);
        Seal::of(&bytes).push_to(out);
    }

    fn pad(out: &mut Vec<u8>, lines: usize) {
        let phase = out.len() % LINE;
        out.extend_from_slice(&LINES[phase..LINE * lines]);
    }

    #[test]
    fn the_end_of_the_data_is_found() {
        for data in [0, 1, 62, 64, 100, CHUNK as usize - 2, CHUNK as usize, CHUNK as usize + 1] {
            for lines in [0, 2, 1023, 1024] {
                let mut part = vec![b'x'; data];
                if lines > 0 {
                    pad(&mut part, lines);
                    part.extend_from_slice(&LINES);
                }
                assert_eq!(data_len(&mut Cursor::new(&part)).unwrap(), data as u64, "{lines}");
            }
        }
        let part = b"*1\r\n$4\r\nPING\r\n";
        assert_eq!(data_len(&mut Cursor::new(part)).unwrap(), part.len() as u64);
    }

    #[test]
    fn what_a_batch_leaves_of_a_line_is_a_line() {
        for at in 0..LINE {
            let end = if needs_filler(at as u64) { at + FILLER.len() } else { at };
            let rest = &LINES[end..];
            let line = &rest[..=memchr::memchr(b'\n', rest).unwrap()];
            assert!(is_padding(line), "{at}");
        }
        assert!(!is_padding(b"\n") && !is_padding(b"#TS:1\r\n") && !is_padding(b"##"));
    }

    /// Any sectors of the last batch may be missing: it is found, and what was synced before is not touched.
    #[test]
    fn a_batch_with_holes_is_found() {
        let mut part = seal::BEGIN.to_vec();
        (0..5).for_each(|n| batch(&mut part, &vec![b'a' + n; 700 * usize::from(n + 1)]));
        let synced = part.len();
        let mut before = part.clone();
        pad(&mut before, 1);
        before.resize(64 << 10, 0);
        let from = before.iter().position(|b| *b == 0).unwrap();
        let phase = from % LINE;
        let room = before.len() - from;
        before[from..].copy_from_slice(&LINES.repeat(2)[phase..phase + room]);
        let mut after = part;
        batch(&mut after, &[b'z'; 3000]);
        let whole = after.len();
        after.extend_from_slice(&before[whole..]);
        let found = |bytes: &[u8]| {
            let mut file = Cursor::new(bytes);
            let end = data_len(&mut file).unwrap();
            (end, torn_batch(&mut file, end).unwrap())
        };
        assert_eq!(found(&before), (synced as u64, None));
        assert_eq!(found(&after), (whole as u64, None));
        let sectors = synced / 512..=(whole - 1) / 512;
        for lost in 1u32..1 << sectors.clone().count() {
            let mut torn = after.clone();
            for (number, sector) in sectors.clone().enumerate() {
                if lost >> number & 1 == 1 {
                    let range = sector * 512..(sector + 1) * 512;
                    torn[range.clone()].copy_from_slice(&before[range]);
                }
            }
            let (end, torn) = found(&torn);
            // What is left may be its first sectors: then it just ends too early.
            let is_prefix = lost.leading_zeros() + lost.count_ones() + lost.trailing_zeros() == 32
                && lost >> (sectors.clone().count() - 1) == 1;
            let expected = (!is_prefix).then_some(synced as u64);
            assert_eq!(torn, expected, "{lost:b}, {end} of {whole}");
        }
    }

    #[test]
    fn files_without_seals_are_left_alone() {
        let mut part = b"*1\r\n$4\r\nPING\r\n".repeat(20_000);
        let end = part.len() as u64;
        pad(&mut part, 3);
        assert_eq!(torn_batch(&mut Cursor::new(&part), end).unwrap(), None);
    }
}
