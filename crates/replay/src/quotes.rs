//! Keeps a long string out of the log when a write replies with it, as GETEX does. Each replica has that string already.
//!
//! The master logs two records: a *template*, which names the key in place of the string, and then the usual record without any reply.
//! A replica looks the strings up before it runs the write, and applies the template in place of the second record. If it lacks
//! a string, or knows no templates, the second record still tells that the write has run.

use crate::record::{Record, Strings, push_number, push_string, take_number};
use resp::Args;
use std::sync::Arc;
use stdx::Pieces;

const MAGIC: &[u8] = b"\xffq";

/// A shorter string costs less to log than to look up.
pub const QUOTED_BYTES_MIN: usize = 8 << 10;

/// A string that may share its memory with a key's value.
pub type Text = Arc<dyn Pieces + Sync>;

/// A copy of a string that cannot be shared.
pub fn copied(bytes: &[u8]) -> Text {
    struct Copied(Box<[u8]>);
    impl Pieces for Copied {
        fn slices(&self) -> Vec<&[u8]> {
            Vec::from_iter(Some(&*self.0).filter(|it| !it.is_empty()))
        }
    }
    Arc::new(Copied(bytes.into()))
}

/// A part of a reply that is the value which a key had before the request.
pub struct Quote {
    /// The key's database.
    pub db: usize,
    /// The stored name.
    pub key: Box<[u8]>,
    /// Where the value begins in the reply.
    pub at: usize,
    /// The value.
    pub text: Text,
}

/// A string that belongs in a stored reply, before the byte `at`.
#[derive(Clone)]
pub(crate) struct Insert {
    pub at: usize,
    pub len: usize,
    pub text: Text,
}

impl Insert {
    fn new(at: usize, text: Text) -> Insert {
        Insert { at, len: text.slices().iter().map(|it| it.len()).sum(), text }
    }
}

impl std::fmt::Debug for Insert {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes at {}", self.len, self.at)
    }
}

/// Returns a reply without its quotes, and what has to be inserted in it.
pub(crate) fn cut(reply: &[u8], quotes: &[Quote]) -> (Vec<u8>, Vec<Insert>) {
    let (mut rest, mut inserts, mut done) = (Vec::new(), Vec::new(), 0);
    for Quote { at, text, .. } in quotes {
        rest.extend_from_slice(&reply[done..*at]);
        let insert = Insert::new(rest.len(), Arc::clone(text));
        done = at + insert.len;
        inserts.push(insert);
    }
    rest.extend_from_slice(&reply[done..]);
    (rest, inserts)
}

/// Undoes [`cut`].
pub(crate) fn join<'a>(rest: &[u8], inserts: impl Iterator<Item = &'a Insert>) -> Vec<u8> {
    let (mut reply, mut done) = (Vec::new(), 0);
    for Insert { at, text, .. } in inserts {
        stdx::extend_after(&mut reply, &[vec![&rest[done..*at]], text.slices()].concat(), 0);
        done = *at;
    }
    reply.extend_from_slice(&rest[done..]);
    reply
}

/// Encodes a template: the record, whose last reply lacks its quotes, and then a string for each of them.
pub(crate) fn template(record: &[u8], quotes: &[Quote], inserts: &[Insert]) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    push_string(&mut out, record);
    for (Quote { db, key, .. }, Insert { at, len, .. }) in quotes.iter().zip(inserts) {
        let mut numbers = Vec::new();
        [db, at, len].iter().for_each(|number| push_number(&mut numbers, **number as u64));
        push_string(&mut out, &[&numbers[..], key].concat());
    }
    out
}

/// The template in a command of the master's stream.
#[inline]
pub fn template_in<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
    args.get(1)?.strip_prefix(MAGIC).filter(|_| args.len() == 2 && args.is(0, "ping"))
}

/// A template's record, and what belongs in its last reply.
pub(crate) struct Filled {
    pub session: u64,
    pub record: Vec<u8>,
    pub inserts: Vec<Insert>,
}

/// `read` gives the string that a database has under a key. `None` if one is missing or has another length, or the template is malformed.
pub(crate) fn fill(
    template: &[u8],
    mut read: impl FnMut(usize, &[u8]) -> Option<Text>,
) -> Option<Filled> {
    let mut parts = Strings(template);
    let record = parts.next()?;
    let Record::Replies { id: session, replies, .. } = Record::decode(record)? else { return None };
    let (mut places, mut inserts) = (0..=replies.last()?.len(), Vec::new());
    for mut quote in parts {
        let mut number = || usize::try_from(take_number(&mut quote)?).ok();
        let (db, at, len) = (number()?, number()?, number()?);
        let insert = Insert::new(at, read(db, quote)?);
        (places.contains(&at) && insert.len == len).then_some(())?;
        places = at..=*places.end();
        inserts.push(insert);
    }
    Some(Filled { session, record: record.to_vec(), inserts })
}

pub(crate) fn fuzz(data: &[u8]) {
    let Some(filled) = fill(data, |_, key| Some(copied(key))) else { return };
    let Some(Record::Replies { replies, .. }) = Record::decode(&filled.record) else {
        unreachable!()
    };
    join(replies.last().expect("a template has a reply"), filled.inserts.iter());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_is_filled_only_with_strings_that_fit() {
        let text = copied;
        let quote =
            |db, key: &[u8], at, value| Quote { db, key: key.into(), at, text: text(value) };
        let (reply, quotes) =
            (b"<one,other>", [quote(0, b"a", 1, b"one"), quote(300, b"", 5, b"other")]);
        let ((rest, inserts), mut replies) = (cut(reply, &quotes), Vec::new());
        push_string(&mut replies, &rest);
        let record =
            Record::Replies { id: 7, answered: 0, first: 1, replies: Strings(&replies) }.to_vec();
        let made = template(&record, &quotes, &inserts);
        let filled = |second: Option<&[u8]>| {
            let read = |db, key: &[u8]| {
                if (db, key) == (0, b"a") { Some(text(b"one")) } else { second.map(text) }
            };
            fill(&made[MAGIC.len()..], read).map(|it| join(&rest, it.inserts.iter()))
        };
        assert_eq!((&rest[..], filled(Some(b"other"))), (&b"<,>"[..], Some(reply.to_vec())));
        assert_eq!([filled(Some(b"longer")), filled(None)], [None, None]);
    }
}
