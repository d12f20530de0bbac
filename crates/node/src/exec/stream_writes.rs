//! Runs several writes of the master's stream under one hold of their stripes.

use super::request::Request;
use crate::exec::registry::Run;
use crate::exec::session::Caller;
use crate::messages::tracking::Own;
use crate::{Node, Prepared, Session, Worker};
use commands::Flags;
use keyspace::{Keys, StripeMask};
use resp::{Args, Reply};
use std::sync::atomic::Ordering::Relaxed;

impl Prepared {
    /// Whether [`Node::run_stream_writes`] can run it.
    #[inline]
    pub(crate) fn is_write_to_one_key(&self, args: &Args<'_>) -> bool {
        self.place.is_some()
            && self.command.is_some_and(|it| {
                matches!(it.run, Run::Data(_))
                    && it.spec.flags.contains(Flags::WRITE)
                    && it.spec.arity_fits(args.len())
            })
    }
}

impl Node {
    /// Runs the writes until one fails, whose error stays in `reply`. Returns how many it has tried, which is 0 if they have to take the
    /// usual path. `append` gets that number before the stripes are released, so no snapshot or promotion comes between a write and the log.
    pub(crate) fn run_stream_writes<'a>(
        &'a self,
        worker: &mut Worker,
        session: &mut Session,
        writes: &[Prepared],
        args_of: impl Fn(usize) -> Args<'a>,
        reply: &mut Reply,
        append: impl FnOnce(&mut Worker, usize),
    ) -> usize {
        worker.follow_settings(self);
        if self.clients.monitors.any() || worker.settings.config.cluster_slot_stats_enabled {
            return 0;
        }
        let mut mask = StripeMask::default();
        writes.iter().filter_map(|write| write.place).for_each(|place| mask.add(place.stripe));
        let options = self.key_options(worker, session);
        let Ok(mut held) = self.lock_stripes(worker, mask, Caller::Master) else { return 0 };
        // Serving a blocked reader may need further stripes.
        if mask.iter().any(|stripe| held.stripe(stripe).has_waiters()) {
            return 0;
        }
        let (mut keys, empty, mut tried) = (Keys::new(held, session.db, options), reply.mark(), 0);
        let Some(first) = writes.first().and_then(|write| write.command) else { return 0 };
        let begun =
            Request::begin(self, worker, session, (first, &args_of(0)), None, &mut keys, reply);
        let Ok(request) = begun else { return 0 };
        for (command, place) in writes.iter().map_while(|write| write.command.zip(write.place)) {
            let (args, start_us) = (args_of(tried), worker.now.mono_us);
            keys.begin_next(args.at(command.single_key), place.hash);
            session.info.last_command.store(command.index as u32, Relaxed);
            let outcome = self.run_one(worker, session, command, &args, &mut keys, reply, true);
            reply.rewind(empty);
            self.account(worker, session, command, &args, start_us, (outcome.is_err(), 0));
            tried += 1;
            if let Err(error) = outcome {
                self.count_failure(worker, &error);
                reply.error_bytes(error.bytes());
                break;
            }
        }
        append(worker, tried);
        request.commit(self, worker, session, None, &mut keys, None);
        drop(keys);
        self.after_unlock(worker, &mut Own { id: session.info.id, after: &mut session.after });
        tried
    }
}
