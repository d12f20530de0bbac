//! The records that change the table, and their encoding.
//!
//! A record travels as the argument of a PING: [`MAGIC`], a letter for its kind, then its fields. A number is an unsigned LEB128, and
//! a string is its length and its bytes. Servers that do not know it answer the PING and keep their offsets right.

use resp::push_bulk;

pub(crate) const MAGIC: &[u8] = b"\xffr";
pub(crate) const PING: &[u8] = b"*2\r\n$4\r\nPING\r\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Record<'a> {
    /// A session begins. It ends when it has been without a connection for `keep_ms`.
    Open {
        id: u64,
        keep_ms: u64,
        user: &'a [u8],
    },
    /// The replies from `first` on. If the stored ones end before `first`, those in between were answered or too large.
    Replies {
        id: u64,
        answered: u64,
        first: u64,
        replies: Strings<'a>,
    },
    /// Earlier attempts may no longer write.
    Fence {
        id: u64,
        attempt: u64,
    },
    /// This command has been running for long, and may be why its master is replaced.
    Busy {
        id: u64,
        number: u64,
    },
    Close {
        id: u64,
    },
    /// The ring of messages begins anew, with these messages after `position`. An `id` of 0 ends it.
    Ring {
        id: u64,
        position: u64,
        messages: Strings<'a>,
    },
    /// The whole table, as the records that build it.
    Image {
        records: Strings<'a>,
    },
}

/// Encoded strings up to the end of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Strings<'a>(pub &'a [u8]);

impl<'a> Iterator for Strings<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(take_number(&mut self.0)?).ok()?;
        self.0.split_off(..len)
    }
}

impl<'a> Strings<'a> {
    fn checked(bytes: &'a [u8]) -> Option<Strings<'a>> {
        let mut rest = Strings(bytes);
        while !rest.0.is_empty() {
            rest.next()?;
        }
        Some(Strings(bytes))
    }
}

/// Numbers stay far enough below the maximum that counting on never overflows.
const NUMBER_BYTES_MAX: usize = 9;

pub(crate) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for at in 0..NUMBER_BYTES_MAX {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return (number < 1 << 62).then_some(number);
        }
    }
    None
}

pub(crate) fn push_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(crate) fn push_string(out: &mut Vec<u8>, bytes: &[u8]) {
    push_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Encodes the command that carries a record.
pub(crate) fn carry(out: &mut Vec<u8>, payload: &[u8]) {
    out.extend_from_slice(PING);
    push_bulk(out, payload);
}

impl<'a> Record<'a> {
    /// Strings may be appended to a record that ends with [`Strings`].
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (kind, numbers, rest): (u8, &[u64], &[u8]) = match *self {
            Record::Open { id, keep_ms, user } => (b'o', &[id, keep_ms], user),
            Record::Replies { id, answered, first, replies } => {
                (b'r', &[id, answered, first], replies.0)
            }
            Record::Fence { id, attempt } => (b'f', &[id, attempt], &[]),
            Record::Busy { id, number } => (b'b', &[id, number], &[]),
            Record::Close { id } => (b'c', &[id], &[]),
            Record::Ring { id, position, messages } => (b'm', &[id, position], messages.0),
            Record::Image { records } => (b'i', &[], records.0),
        };
        out.extend_from_slice(MAGIC);
        out.push(kind);
        numbers.iter().for_each(|number| push_number(out, *number));
        out.extend_from_slice(rest);
    }

    pub fn to_vec(self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        out
    }

    pub fn decode(payload: &'a [u8]) -> Option<Record<'a>> {
        let (kind, mut rest) = payload.strip_prefix(MAGIC)?.split_first()?;
        let rest = &mut rest;
        Some(match kind {
            b'o' => {
                Record::Open { id: take_number(rest)?, keep_ms: take_number(rest)?, user: rest }
            }
            b'r' => Record::Replies {
                id: take_number(rest)?,
                answered: take_number(rest)?,
                first: take_number(rest)?,
                replies: Strings::checked(rest)?,
            },
            b'f' => Record::Fence { id: take_number(rest)?, attempt: take_number(rest)? },
            b'b' => Record::Busy { id: take_number(rest)?, number: take_number(rest)? },
            b'c' => Record::Close { id: take_number(rest)? },
            b'm' => Record::Ring {
                id: take_number(rest)?,
                position: take_number(rest)?,
                messages: Strings::checked(rest)?,
            },
            b'i' => Record::Image { records: Strings::checked(rest)? },
            _ => return None,
        })
    }
}
