//! Gives a router the marks of its client's watched keys, and restores a watch from them.

use crate::command::router::lineage;
use crate::{Buffer, Mode, Node, NodeCtx, Session, Worker};
use commands::{CommandError, Flags, Group, KeyFlags, keys_of};
use keyspace::Keys;
use replay::{Flaw, WatchMark};
use resp::{Args, OwnedArgs, Reply};
use structures::hash::hash_bytes;

/// The most bytes of the log that are searched for one watch.
const SEARCH_BYTES_MAX: u64 = 64 << 20;
/// A longer search leaves the event loop.
const LONG_BYTES: u64 = 64 << 10;

const GAP: CommandError = CommandError::new("GAP The log does not reach back to the WATCH.");

/// Writes the reply to `ROUTER MARK WATCH`: a mark for each key. Like a read, it waits only for the last change of these keys.
pub(crate) fn mark(cx: &mut NodeCtx<'_, '_>, names: &Args<'_>) -> Result<(), CommandError> {
    let (node, gate) = (cx.node, cx.node.ha.in_sync());
    if !gate.is_on() {
        cx.reply.ok();
        return Ok(());
    }
    let lineage = node.ha.appointment().map(lineage).ok_or(crate::exec::NOT_APPOINTED)?;
    let changes = names.iter().map(|key| gate.stamps().of(hash_bytes(key)));
    let since = node.log.bookmark(changes.fold(gate.commit_offset(&node.log), u64::max));
    cx.worker.needs.copies.reveal(since.offset);
    cx.reply.array(names.len());
    for key in names.iter() {
        let (db, existed) = (cx.session.db as u32, cx.keys.view(key).is_some());
        cx.reply.text(&WatchMark { db, existed, since, lineage: &lineage }.to_string());
    }
    Ok(())
}

/// The arguments of `ROUTER WATCH`.
pub(crate) struct Watched<'a>(Vec<(WatchMark<'a>, &'a [u8])>);

impl<'a> Watched<'a> {
    /// Reads pairs of mark and key. Unless the router is trusted, the user must still be allowed to watch each key.
    pub fn parse(node: &Node, session: &Session, pairs: &Args<'a>) -> Result<Self, CommandError> {
        let pair = |at: usize| {
            let (mark, key) = (WatchMark::parse(pairs.get(at)?)?, pairs.get(at + 1)?);
            let db = Some(mark.db as usize).filter(|db| *db < node.keyspace.databases())?;
            let watch = OwnedArgs::from_parts(&[&b"watch"[..], key]);
            let command = node.find_command(&watch.as_args())?;
            let check =
                node.check_client(&session.info, &session.user, db, command, &watch.as_args());
            (check.is_ok() || super::own::is_trusted(session)).then_some((mark, key))
        };
        let pairs: Option<_> = (0..pairs.len()).step_by(2).map(pair).collect();
        pairs
            .map(Watched)
            .ok_or(CommandError::new("ERR Invalid mark, or no permission to watch its key"))
    }

    pub fn stripes(&self, node: &Node) -> keyspace::StripeMask {
        let mut mask = keyspace::StripeMask::default();
        self.0.iter().for_each(|(_, key)| mask.add(node.keyspace.stripe_of(key)));
        mask
    }

    fn search_bytes(&self, node: &Node) -> u64 {
        let first = self.0.iter().map(|(mark, _)| mark.since.offset).min();
        node.log.offset().saturating_sub(first.unwrap_or(0))
    }

    pub fn is_long(&self, node: &Node) -> bool {
        self.search_bytes(node) > LONG_BYTES
    }

    /// Watches the keys, whose stripes `keys` holds on a serving master. Answers their new marks, or no marks if one has changed.
    pub fn restore(
        &self,
        node: &Node,
        worker: &Worker,
        session: &mut Session,
        mut keys: Keys<'_>,
        reply: &mut Reply,
    ) -> Result<(), CommandError> {
        if !node.ha.in_sync().is_on() || node.routed.replay.has_flaw(Flaw::NoWatch) {
            return Err(GAP);
        }
        let lineage =
            node.ha.appointment().map(lineage).ok_or(crate::command::router::BEGINNING)?;
        if self.0.iter().any(|(mark, _)| mark.lineage != lineage)
            || self.search_bytes(node) > SEARCH_BYTES_MAX
        {
            return Err(GAP);
        }
        let bookmarks: Vec<_> = self.0.iter().map(|(mark, _)| mark.since).collect();
        let stream = node.log.read_after(&bookmarks).ok_or(GAP)?;
        let (since, tenure) = (node.log.bookmark(u64::MAX), node.log.tenure());
        let names = self.0.iter().map(|(mark, key)| (mark.db as usize, *key));
        let flag =
            crate::command::transactions::add_watches(node, worker, session, &mut keys, names)?;
        // The log does not show an expiry until the key is removed.
        let differs = self.0.iter().any(|(mark, key)| {
            keys.db = mark.db as usize;
            keys.view(key).is_some() != mark.existed
        });
        // Later changes set the flag, so the search needs no stripe.
        drop(keys);
        let (stream, written) =
            (Vec::from_iter(stream.iter().map(|it| &**it)), |args: &Args<'_>| written(node, args));
        let found = match worker.mode {
            _ if node.routed.replay.has_flaw(Flaw::NoWatchSearch) => Some(false),
            Mode::EventLoop => replay::has_changed(&self.0, &stream, &written),
            _ => {
                let bytes_max =
                    node.memory.allowance(Buffer::Elastic, 0).min(SEARCH_BYTES_MAX) as usize;
                node.routed.replay.changes.has_changed(
                    &self.0,
                    &stream,
                    &written,
                    (tenure, bytes_max),
                )
            }
        };
        if differs || found != Some(false) {
            flag.set();
            return found.map(|_| reply.array(0)).ok_or(GAP);
        }
        reply.array(self.0.len());
        self.0.iter().for_each(|(mark, _)| reply.text(&WatchMark { since, ..*mark }.to_string()));
        Ok(())
    }
}

/// The positions of the keys that a logged command writes; `None` if it may write others.
fn written(node: &Node, args: &Args<'_>) -> Option<Vec<usize>> {
    let command = node.prepare_logged(0, args).command?;
    let spec = command.spec;
    if command.runs_script() || !spec.arity_fits(args.len()) {
        return None;
    }
    if spec.keys.is_empty() {
        return (!spec.flags.contains(Flags::WRITE) || spec.group == Group::Scripting)
            .then(Vec::new);
    }
    let keys = keys_of(spec, args)?.into_iter();
    Some(keys.filter(|(_, flags)| !flags.contains(KeyFlags::RO)).map(|(at, _)| at).collect())
}
