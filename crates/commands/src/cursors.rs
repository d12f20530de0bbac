//! The cursors of SCAN, HSCAN, SSCAN and ZSCAN for clients whose server can change unnoticed.
//!
//! A position depends on the process's hash secret, so in another process it would skip elements. A *marked* cursor names its secret,
//! and any other process starts the walk again. Direct connections get plain positions: their clients see a change of server, and a
//! walk that alternates between replicas would never end.
//!
//! In sync mode the mark also counts the group's elections, so that two masters do not share one by chance.
//!
//! The position's bits are reversed, below the mark.

use crate::args::cursor;
use crate::{CommandError, Env};

/// Enough for about ten billion elements.
const POSITION_BITS: u32 = 31;
/// Cursors have at most 14 digits, which even Lua's `tostring` keeps.
const MARKS: u64 = (10_u64.pow(14) >> POSITION_BITS) - 1;
/// The marks that one tenure chooses from.
const MARKS_PER_TENURE: u64 = 16;

/// How a connection's cursors stand for positions.
#[derive(Clone, Copy)]
pub(crate) struct Cursors {
    mark: u64,
    is_marked: bool,
}

fn reverse(bits: u64) -> u64 {
    bits.reverse_bits() >> (u64::BITS - POSITION_BITS)
}

fn mark(secret: u64, tenure: u64) -> u64 {
    match tenure {
        0 => 1 + secret % MARKS,
        _ => 1 + (tenure % MARKS * MARKS_PER_TENURE + secret % MARKS_PER_TENURE) % MARKS,
    }
}

impl Cursors {
    pub fn new(env: &Env) -> Cursors {
        let secret = structures::hash::hash_bytes(b"cursor");
        Cursors { mark: mark(secret, env.tenure), is_marked: env.marks_cursors }
    }

    /// Where the walk continues for this argument.
    pub fn position(self, arg: &[u8]) -> Result<u64, CommandError> {
        Ok(match cursor(arg)? {
            own if own >> POSITION_BITS == self.mark => reverse(own),
            _ if self.is_marked => 0,
            plain => plain,
        })
    }

    /// What the client is told. 0 ends the walk.
    pub fn cursor(self, position: u64) -> u64 {
        match self.is_marked && position != 0 {
            true => self.mark << POSITION_BITS | reverse(position),
            false => position,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successive_tenures_never_share_a_mark() {
        let mut owners = std::collections::BTreeMap::new();
        for tenure in (1 << 62..).take(2900) {
            for secret in 0..2 * MARKS_PER_TENURE {
                assert_eq!(*owners.entry(mark(secret, tenure)).or_insert(tenure), tenure);
            }
        }
    }

    #[test]
    fn a_marked_cursor_continues_only_in_its_own_process() {
        let [own, other] = [MARKS, 1].map(|mark| Cursors { mark, is_marked: true });
        let direct = Cursors { is_marked: false, ..own };
        let read = |by: Cursors, cursor: u64| by.position(cursor.to_string().as_bytes()).unwrap();
        for position in [1, 64, 12_345, (1 << 15) - 1, (1 << POSITION_BITS) - 1] {
            let cursor = own.cursor(position);
            assert!(cursor < 10_u64.pow(14));
            assert_eq!([own, direct, other].map(|by| read(by, cursor)), [position, position, 0]);
            assert_eq!([own, direct].map(|by| read(by, direct.cursor(position))), [0, position]);
            assert!(position >= 1 << 15 || cursor.trailing_zeros() >= 15);
        }
        assert_eq!((own.cursor(0), read(own, 0)), (0, 0));
    }
}
