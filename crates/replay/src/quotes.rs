//! Keeps a long string out of the log when a write replies with it, as GETEX does. Each replica has that string already.
//!
//! The master logs the record of the replies twice: as a *template* that names the key in place of the string, and then without any
//! reply. A replica fills in the template before it runs the write, and applies the result in place of the second record. If it lacks
//! the string, or knows no templates, the second record still tells that the write has run.

use crate::record::{Strings, push_number, push_string, take_number};
use crc_fast::CrcAlgorithm::Crc32Iscsi;
use resp::Args;
use std::ops::Range;

const MAGIC: &[u8] = b"\xffq";

/// A shorter string costs less to log than to look up.
pub const QUOTED_BYTES_MIN: usize = 8 << 10;

/// A part of a reply that is the value which a key had before the request.
pub struct Quote {
    /// The key's database.
    pub db: usize,
    /// The stored name.
    pub key: Box<[u8]>,
    /// Where the value is in the reply.
    pub place: Range<usize>,
}

fn checksum(bytes: &[u8]) -> u64 {
    crc_fast::checksum(Crc32Iscsi, bytes)
}

/// Encodes the template of a record, whose reply starts at `reply_at`. Its strings alternate between plain bytes and quotes.
pub(crate) fn template(record: &[u8], reply_at: usize, quotes: &[Quote]) -> Vec<u8> {
    let (mut out, mut done) = (MAGIC.to_vec(), 0);
    for Quote { db, key, place } in quotes {
        let (start, end, mut quote) = (reply_at + place.start, reply_at + place.end, Vec::new());
        push_string(&mut out, &record[done..start]);
        push_number(&mut quote, *db as u64);
        push_number(&mut quote, checksum(&record[start..end]));
        push_string(&mut out, &[&quote[..], key].concat());
        done = end;
    }
    push_string(&mut out, &record[done..]);
    out
}

/// The template in a command of the master's stream.
#[inline]
pub fn template_in<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
    args.get(1)?.strip_prefix(MAGIC).filter(|_| args.len() == 2 && args.is(0, "ping"))
}

/// The record that a template stands for. `read` appends the string that a database has under a key. `None` if that is not the master's.
pub(crate) fn fill(
    template: &[u8],
    mut read: impl FnMut(usize, &[u8], &mut Vec<u8>),
) -> Option<Vec<u8>> {
    let (mut parts, mut record) = (Strings(template), Vec::new());
    loop {
        record.extend_from_slice(parts.next()?);
        if parts.0.is_empty() {
            return Some(record);
        }
        let (mut quote, start) = (parts.next()?, record.len());
        let (db, expected) = (take_number(&mut quote)?, take_number(&mut quote)?);
        read(db.try_into().ok()?, quote, &mut record);
        (checksum(&record[start..]) == expected).then_some(())?;
    }
}

pub(crate) fn fuzz(data: &[u8]) {
    fill(data, |_, key, out| out.extend_from_slice(key));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_is_filled_only_with_the_masters_strings() {
        let quote = |db, key: &[u8], place| Quote { db, key: key.into(), place };
        let record = b"head<one,other>";
        let made = template(record, 4, &[quote(0, b"a", 1..4), quote(300, b"", 5..10)]);
        let filled = |second: &[u8]| {
            fill(&made[MAGIC.len()..], |db, key, out| match (db, key) {
                (0, b"a") => out.extend_from_slice(b"one"),
                (300, b"") => out.extend_from_slice(second),
                _ => {}
            })
        };
        assert_eq!(filled(b"other").as_deref(), Some(&record[..]));
        assert_eq!([filled(b"Other"), filled(b"")], [None, None]);
    }
}
