//! The second half of a long SORT. Its first half was an ordinary command: admitted, run under its locks, with what it read
//! noted for those who track keys. Now it holds stripes for moments only, and between these others have their turn.

use super::Next;
use crate::registry::CommandRef;
use crate::{Node, Session, Worker};
use commands::{CommandError, KeysInTurns, LongSort};
use keyspace::{ExpireRule, KeyOptions, Keys};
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

struct Turns<'a> {
    node: &'a Node,
    db: usize,
    options: KeyOptions,
    /// The connection's number, and messages to it.
    own: (u64, &'a mut Vec<u8>),
}

impl KeysInTurns for Turns<'_> {
    fn with_keys(&mut self, look: &mut dyn FnMut(&mut Keys<'_>)) -> Result<(), CommandError> {
        let (space, scripts) = (&self.node.keyspace, &self.node.scripts);
        let held = space.hold_unless(space.all(), &|| scripts.is_busy());
        let mut keys = Keys::new(held.ok_or_else(|| scripts.busy_error())?, self.db, self.options);
        look(&mut keys);
        let changes = keys.finish();
        if !changes.events.is_empty() {
            // Keys that were not there.
            let (id, out) = &mut self.own;
            self.node.publish_events(
                self.options.notify,
                &changes.events,
                false,
                |_| false,
                *id,
                out,
            );
        }
        Ok(())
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
        let mut options = self.key_options(worker, session, false);
        if options.expire == ExpireRule::Remove {
            // A removal would have to go on the log; whoever comes next sees to it.
            options.expire = ExpireRule::Hide;
        }
        let mark = reply.mark();
        let mut turns = Turns {
            node: self,
            db: session.db,
            options,
            own: (session.info.id, &mut session.after),
        };
        self.memory.begin_request(&worker.settings.memory, reply);
        let result = half.sort.run(args, &mut turns, reply);
        let result = reply.end_command(mark).map_err(CommandError::from).and(result);
        if let Err(error) = &result {
            reply.rewind(mark);
            self.stats.count_error(error.text());
            reply.error_bytes(error.bytes());
        }
        if worker.gates_reads {
            // It may have been in every stripe.
            worker.needs.read = worker.needs.read.max(self.log.file_position());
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
