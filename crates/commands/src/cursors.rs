//! The cursors of SCAN, HSCAN, SSCAN and ZSCAN.
//!
//! A position depends on the process's hash secret, so in another process it would skip elements. Client libraries reconnect, follow
//! failovers and alternate between replicas in the middle of a walk. A cursor therefore has a *mark* that stands for its secret, and
//! [`ForeignCursor`] says what any other process does with it.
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

/// What a node does with a cursor that it has not returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ForeignCursor {
    /// It starts the walk again, which only repeats elements.
    #[default]
    Restart,
    /// It answers an error. Replicas do so, because a walk that alternates between servers would start again forever.
    Refuse,
    /// It takes the cursor for a position, and returns unmarked ones. This is for a router that adds a mark of its own.
    Trust,
}

/// How a connection's cursors stand for positions.
#[derive(Clone, Copy)]
pub(crate) struct Cursors {
    mark: u64,
    foreign: ForeignCursor,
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
        Cursors { mark: mark(secret, env.tenure), foreign: env.foreign_cursor }
    }

    /// Where the walk continues for this argument.
    pub fn position(self, arg: &[u8]) -> Result<u64, CommandError> {
        match (cursor(arg)?, self.foreign) {
            (own, _) if own >> POSITION_BITS == self.mark => Ok(reverse(own)),
            (0, _) | (_, ForeignCursor::Restart) => Ok(0),
            (position, ForeignCursor::Trust) => Ok(position),
            (_, ForeignCursor::Refuse) => Err(CommandError::new(
                "ERR invalid cursor: this replica has not returned it. Start the scan again, and keep it on one server",
            )),
        }
    }

    /// What the client is told. 0 ends the walk.
    pub fn cursor(self, position: u64) -> u64 {
        match self.foreign != ForeignCursor::Trust && position != 0 {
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
        let [own, other] = [MARKS, 1].map(|mark| Cursors { mark, foreign: ForeignCursor::Restart });
        let direct = Cursors { foreign: ForeignCursor::Trust, ..own };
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

    #[test]
    fn a_replica_takes_only_its_own_cursors() {
        let [own, other] = [2, 1].map(|mark| Cursors { mark, foreign: ForeignCursor::Refuse });
        let read = |cursor: u64| own.position(cursor.to_string().as_bytes()).ok();
        assert_eq!(
            [0, own.cursor(7), other.cursor(7), 7].map(read),
            [Some(0), Some(7), None, None]
        );
    }
}
