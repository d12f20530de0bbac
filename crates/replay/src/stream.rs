//! Records and messages in the master's stream, on their way into a replica's table.

use crate::quotes::{Filled, Text};
use crate::record::MAGIC;
use crate::{HELLO_CHANNEL, Host, Replay};
use resp::{Args, Batch};
use std::ops::Range;
use std::sync::atomic::Ordering::Acquire;

/// The encoded command.
pub const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
/// Likewise.
pub const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

enum Arrival {
    Record,
    /// A record that a [template](crate::quotes) has stood for. It replaces the next one.
    Filled(Box<Filled>),
    Message,
    /// Bytes that a restarted master sends in place of records and messages that its AOF does not hold.
    Filler,
}

/// What the bytes that are not in the log yet hold for the table, with its place in them.
#[derive(Default)]
pub struct Arrivals(Vec<(Arrival, Range<usize>)>);

impl Arrivals {
    /// Takes a command that lies at `place`. True for a record, which is no command to run.
    #[inline]
    pub fn note(&mut self, replay: &Replay, args: &Args<'_>, place: Range<usize>) -> bool {
        if is_record(args) {
            let end = place.end - 2;
            self.note_record(end - args.at(1).len()..end);
            return true;
        }
        if args.len() == 3
            && replay.has_ring.load(Acquire)
            && (args.is(0, "publish") || args.is(0, "spublish"))
            && args.at(1) != HELLO_CHANNEL
        {
            self.0.push((Arrival::Message, place));
        }
        false
    }

    /// Takes a record that [`record_ahead`] has found.
    #[inline]
    pub fn note_record(&mut self, place: Range<usize>) {
        match self.0.last_mut() {
            Some((Arrival::Filled(_), replaced)) if Range::is_empty(replaced) => *replaced = place,
            _ => self.0.push((Arrival::Record, place)),
        }
    }

    /// Takes a template, before the write that follows it has run. `read` gives the string that a database has under a key.
    pub fn note_template(
        &mut self,
        template: &[u8],
        read: impl FnMut(usize, &[u8]) -> Option<Text>,
    ) {
        let record = crate::quotes::fill(template, read);
        self.0.extend(record.map(|record| (Arrival::Filled(record.into()), 0..0)));
    }

    /// Takes bytes that stand in for lost records.
    pub fn note_filler(&mut self) {
        if !matches!(self.0.last(), Some((Arrival::Filler, _))) {
            self.0.push((Arrival::Filler, 0..0));
        }
    }

    /// Whether nothing has arrived.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Forgets what has arrived.
    #[inline]
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

impl Replay {
    /// Applies what has arrived in `bytes`, together with `append`, which puts them in the log unless `tenure` has ended.
    pub fn apply_stream<B: AsRef<[u8]>>(
        &self,
        host: &impl Host,
        arrivals: &Arrivals,
        bytes: B,
        tenure: u64,
        append: impl FnOnce(B),
    ) {
        let mut table = self.lock();
        if host.log().tenure() != tenure {
            return;
        }
        let ring_bytes = host.ring_bytes();
        for (arrival, place) in &arrivals.0 {
            match arrival {
                Arrival::Record => table.apply(&bytes.as_ref()[place.clone()], ring_bytes),
                Arrival::Filled(filled) => {
                    table.apply(&filled.record, ring_bytes);
                    table.edit_replies(filled.session, |replies| replies.insert(&filled.inserts));
                }
                Arrival::Message => table.ring.push(&bytes.as_ref()[place.clone()], ring_bytes),
                Arrival::Filler => table.clear(),
            }
        }
        table.ring.stamp(host);
        append(bytes);
        // Without a stripe nothing excludes a promotion, after which it is unknown whether the log took the bytes.
        if host.log().tenure() != tenure {
            table.clear();
        }
        table.interrupt_listeners(host);
        self.publish(&table);
    }
}

/// If the MULTI at `index` begins a transaction of a record and one command, the length of its EXEC. A replica runs that command by
/// itself, which saves queueing it.
#[inline]
pub fn plain_write(batch: &Batch, index: usize, stream: &[u8]) -> Option<usize> {
    if index + 2 >= batch.len() {
        return None;
    }
    let (record, command) = (batch.args(index + 1, stream), batch.args(index + 2, stream));
    let fits = is_record(&record)
        && record.encoded().is_some()
        && command.encoded().is_some()
        && !["ping", "exec", "multi", "replconf"].iter().any(|name| command.is(0, name))
        && stream[batch.end(index + 2)..].starts_with(EXEC);
    fits.then_some(EXEC.len())
}

/// If MULTI and a record begin at `start`, the record's place and where the next command begins. It is quicker than decoding the two.
#[inline]
pub fn record_ahead(stream: &[u8], start: usize) -> Option<(Range<usize>, usize)> {
    const PING: &[u8] = b"*2\r\n$4\r\nPING\r\n$";
    let rest = stream.get(start..)?.strip_prefix(MULTI)?.strip_prefix(PING)?;
    let digits = rest.iter().take(7).position(|byte| *byte == b'\r')?;
    let len = usize::try_from(stdx::parse_i64(&rest[..digits])?).ok()?;
    let (record, after) = rest[digits..].strip_prefix(b"\r\n")?.split_at_checked(len)?;
    let end = stream.len() - after.len();
    (record.starts_with(MAGIC) && after.starts_with(b"\r\n")).then_some((end - len..end, end + 2))
}

/// Whatever [`record_ahead`] takes for a record, the decoder does too.
pub(crate) fn fuzz(data: &[u8]) {
    let stream = [MULTI, b"*2\r\n$4\r\nPING\r\n$", data].concat();
    let Some((place, next)) = record_ahead(&stream, 0) else { return };
    let (mut batch, limits) =
        (Batch::default(), resp::Limits { bulk_max: u64::MAX, authenticated: true });
    assert!(resp::Decoder::new().decode_ahead(&stream, &limits, 2, &mut batch).is_ok());
    let args = batch.args(1, &stream);
    assert!(is_record(&args) && args.at(1) == &stream[place] && batch.end(1) == next);
}

/// Whether a command of the stream carries a record.
#[inline]
pub fn is_record(args: &Args<'_>) -> bool {
    args.len() == 2 && args.at(1).starts_with(MAGIC) && args.is(0, "ping")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_recognized_only_when_it_is_whole() {
        let stream = [b"x", MULTI, b"*2\r\n$4\r\nPING\r\n$4\r\n\xffr\r\n\r\n"].concat();
        let end = stream.len();
        assert_eq!(record_ahead(&stream, 1), Some((end - 6..end - 2, end)));
        assert!((0..end).all(|cut| record_ahead(&stream[..cut], 1).is_none()));
        for other in [&b"4\r\n\xffs..\r\n"[..], b"04\r\n\xffr..\r\n", b"-1\r\n", b"4\r\n\xffr..xx"]
        {
            assert_eq!(record_ahead(&[MULTI, b"*2\r\n$4\r\nPING\r\n$", other].concat(), 0), None);
        }
        fuzz(b"3\r\n\xffra\r\n");
    }
}
