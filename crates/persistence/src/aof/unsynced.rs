//! What a power failure leaves of bytes that were appended and not synced.
//!
//! A file system may have the new length of a file on disk before its bytes. Those are zeros then: mostly up to the
//! end ([`written_len`]), now and then with sectors behind them that did arrive. Such a hole looks like a disk that has
//! lost old data, behind which nothing may be cut off unasked. So under `appendfsync everysec` a line
//! `#SYNCED:<offset>` says again and again how much of the part was on disk when it was written ([`hole`]). It
//! holds until the next one, or until [`seal::BEGIN`]: that is written where the file goes on in another way, or ends.

use super::padding::{self, SECTOR, read_range};
use super::reader::LINE_MAX;
use super::seal;
use std::io::{self, Read, Seek};
use std::ops::Range;

const PREFIX: &[u8] = b"#SYNCED:";
/// Every block of this size in which a batch ends has such a line.
pub const EVERY: u64 = 4096;
/// A line that is further from the end says nothing of the last seconds: somebody has gone on without them.
const WINDOW: u64 = 1 << 20;

/// Appends the line.
pub fn push_line(out: &mut Vec<u8>, synced: u64) {
    out.extend_from_slice(PREFIX);
    stdx::push_u64(out, synced);
    out.extend_from_slice(b"\r\n");
}

/// The offset that a whole line tells, its end included.
pub fn parse_line(line: &[u8]) -> Option<u64> {
    stdx::parse_u64(line.strip_prefix(PREFIX)?.strip_suffix(b"\r\n")?)
}

/// Length of a part without the zeros at its end, and the padding among them. Moves the file's cursor.
pub fn written_len(file: &mut (impl Read + Seek)) -> io::Result<u64> {
    padding::len_without(file, |byte| byte == b'#' || byte == 0)
}

/// A part of `len` bytes makes no sense at the end of `suspect`, and has no checksum that fits from its start on. Returns
/// where it is to be cut if a hole in what was not synced yet explains that. Moves the file's cursor.
pub fn hole(
    file: &mut (impl Read + Seek),
    len: u64,
    suspect: Range<u64>,
) -> io::Result<Option<u64>> {
    let end = read_range(file, len.saturating_sub(WINDOW), len)?;
    let lines = end.split_inclusive(|byte| *byte == b'\n').rev();
    let synced = lines.take_while(|line| *line != seal::BEGIN).find_map(parse_line);
    let Some(synced) = synced.filter(|synced| *synced <= suspect.end) else { return Ok(None) };
    // The zeros may begin in the line that begins there.
    let (from, to) = (synced.max(suspect.start), len.min(suspect.end + LINE_MAX as u64 + SECTOR));
    let is_blank = |_, sector: &[u8]| sector.iter().all(|byte| *byte == 0);
    Ok(padding::has_sector(file, from, to, is_blank)?.then_some(from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    /// 5000 bytes, of which the first `synced` were on disk when the last ones were written.
    fn part(synced: u64) -> Vec<u8> {
        let mut part = b"12345678\r\n".repeat(500);
        push_line(&mut part, synced);
        part
    }

    fn hole_of(mut part: Vec<u8>, zeros: Range<usize>, batch: u64) -> Option<u64> {
        let (len, wrong_at) = (part.len() as u64, zeros.start as u64);
        part[zeros].fill(0);
        hole(&mut Cursor::new(part), len, batch..wrong_at).unwrap()
    }

    #[test]
    fn zeros_behind_the_last_sync_are_a_hole() {
        assert_eq!(hole_of(part(1000), 1536..2048, 1400), Some(1400));
        // The sector was on disk when the file ended in it.
        assert_eq!(hole_of(part(1000), 1000..1024, 1000), Some(1000));
        // What was there before the first batch has no seal.
        assert_eq!(hole_of(part(1000), 1000..1024, 0), Some(1000));
    }

    #[test]
    fn other_damage_is_none() {
        assert_eq!(hole_of(part(2000), 1536..2048, 1400), None, "it was on disk");
        assert_eq!(hole_of(part(1000), 1537..2048, 1400), None, "no whole sector");
        let ended = [&part(1000), seal::BEGIN].concat();
        assert_eq!(hole_of(ended, 1536..2048, 1400), None, "it was synced at the end");
        let mut with_value = part(1000);
        with_value[3072..3584].fill(0);
        assert_eq!(hole_of(with_value, 1536..1537, 1400), None, "the zeros come later");
        let mut longer = part(1000);
        longer.resize(WINDOW as usize + 6000, b'x');
        assert_eq!(hole_of(longer, 1536..2048, 1400), None, "it may have been synced since");
    }

    #[test]
    fn zeros_and_padding_at_the_end_are_not_written() {
        let pad = |from, to| padding::between(from, to).flatten().copied().collect::<Vec<_>>();
        let part =
            [vec![b'x'; 100], pad(100, 512), vec![0; 70_144], pad(70_656, 71_168), vec![0; 9]];
        assert_eq!(written_len(&mut Cursor::new(part.concat())).unwrap(), 100);
    }
}
