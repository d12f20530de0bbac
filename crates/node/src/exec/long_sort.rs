//! The second half of a long SORT. Its first half was an ordinary command: admitted, run under its locks, with what it read
//! noted for those who track keys. The second half holds no stripe and reads no key.

use super::Next;
use crate::exec::registry::CommandRef;
use crate::{Node, Session, Worker};
use commands::{CommandError, LongSort};
use resp::{Args, Reply};

/// What a connection keeps between the two halves.
pub struct HalfSorted {
    sort: Box<LongSort>,
    /// When the command began.
    start_us: u64,
}

impl HalfSorted {
    pub(super) fn new(sort: Box<LongSort>, start_us: u64) -> Box<HalfSorted> {
        Box::new(HalfSorted { sort, start_us })
    }
}

impl Node {
    /// Sorts what the first half has copied, and answers.
    pub(super) fn end_sort(
        &self,
        worker: &mut Worker,
        session: &mut Session,
        command: CommandRef,
        args: &Args<'_>,
        reply: &mut Reply,
    ) -> Next {
        let Some(half) = session.half_sorted.take() else { return Next::Continue };
        let mark = reply.mark();
        self.memory.begin_request(reply);
        let result = half.sort.run(args, reply);
        let result = reply.end_command(mark).map_err(CommandError::from).and(result);
        if let Err(error) = &result {
            reply.rewind(mark);
            self.base.stats.count_error(error.text());
            reply.error_bytes(error.bytes());
        }
        self.account(
            worker,
            session,
            command,
            args,
            half.start_us,
            (result.is_err(), reply.since(mark).len()),
        );
        Next::Continue
    }
}
