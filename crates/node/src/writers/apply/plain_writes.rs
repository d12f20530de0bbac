//! The quick path for most writes through a router: a transaction of one record and one small write to one key.
//!
//! Up to [`Ahead::COMMANDS`] of them are cut by their prefix, run under one hold of their stripes, and appended together. The log,
//! the AOF and the table of routers' sessions get the same as if each had been applied alone.

use super::{Ahead, LIMITS, StreamApplier, check_errors, stops_stream};
use crate::{Node, Worker};
use std::ops::Range;

/// Bytes that are looked at. A longer write takes the usual path, which does not copy it into the log.
const BYTES_MAX: usize = 32 << 10;

/// Where the parts of one transaction lie in the stream.
pub(super) struct Places {
    whole: Range<usize>,
    record: Range<usize>,
    command: Range<usize>,
}

impl StreamApplier {
    /// Applies the plain writes that come next. False if there are none, or if they have to take the usual path.
    pub(super) fn run_plain_writes(
        &mut self,
        node: &Node,
        worker: &mut Worker,
        ahead: &mut Ahead,
    ) -> bool {
        let is_between_commands =
            self.session.multi.is_none() && !self.held && !self.decoder.in_progress();
        if !(is_between_commands
            && worker.verbatim.is_empty()
            && self.cut_plain_writes(node, ahead))
        {
            return false;
        }
        let Ahead { batch, prepared, places } = &*ahead;
        if prepared.len() > 1 {
            node.prefetch(prepared.iter());
        }
        let (stream, db) = (&self.buffer[self.start..], self.session.db as u32);
        let args_of = |index| batch.args(index, stream);
        worker.applied.copies.note(&args_of(0), false);
        node.make_room_for_stream(worker);
        let append = |worker: &mut Worker, tried: usize| {
            let stops =
                worker.replay_errors.iter().any(|(name, error)| stops_stream(worker, name, error));
            let (places, arrivals) =
                (&places[..tried - usize::from(stops)], &mut worker.applied.for_routers);
            places.iter().for_each(|it| arrivals.note_record(it.record.clone()));
            let writes = places.iter().map(|Places { whole, command, .. }| {
                (&stream[whole.clone()], command.start - whole.start..command.end - whole.start)
            });
            let tenure = worker.tenure;
            node.routed.replay.apply_stream(node, arrivals, stream, tenure, |_| {
                node.log.append_writes(db, tenure, writes)
            });
            arrivals.clear();
            worker.log_grew = true;
        };
        let tried = node.run_stream_writes(
            worker,
            &mut self.session,
            prepared,
            args_of,
            &mut self.reply,
            append,
        );
        let Some(last) = tried.checked_sub(1) else { return false };
        worker.applied.is_compound = false;
        self.failure = check_errors(node, worker, &self.session, &mut self.reply, &args_of(last));
        self.start += places[last].whole.end;
        true
    }

    /// False if it has found none.
    fn cut_plain_writes(
        &mut self,
        node: &Node,
        Ahead { batch, prepared, places }: &mut Ahead,
    ) -> bool {
        let stream = &self.buffer[self.start..self.buffer.len().min(self.start + BYTES_MAX)];
        let (mut start, mut last) = (0, self.session.last_command());
        batch.clear();
        prepared.clear();
        places.clear();
        while places.len() < Ahead::COMMANDS
            && let Some((record, next)) = ::replay::record_ahead(stream, start)
            && let Some(end) = self.decoder.decode_at(stream, next, &LIMITS, batch)
            && stream[end..].starts_with(::replay::EXEC)
        {
            let args = batch.args(places.len(), stream);
            let write = node.prepare_ahead(self.session.db, &args, last);
            if !write.is_write_to_one_key(&args) {
                break;
            }
            let whole = start..end + ::replay::EXEC.len();
            (start, last) = (whole.end, write.command);
            places.push(Places { whole, record, command: next..end });
            prepared.push(write);
        }
        !places.is_empty()
    }
}
