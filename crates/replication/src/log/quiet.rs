//! The end of a restored stream in which nothing was written: it has only keepalives, messages and changes of ID.
//!
//! Nodes that stop with the same data end at different places in it. **Every such place stands for the same data,** so a master
//! lets a replica continue from any of them, and sends filler for the rest.

use crate::replid::ReplId;

/// That end, as a restart has found it in the AOF.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuietEnd {
    /// Where it begins. The backlog has bytes from here on.
    pub from: u64,
    /// The histories that have ended in it, oldest first, each with the last offset that it is known to have reached.
    pub histories: Vec<(ReplId, u64)>,
}

impl QuietEnd {
    /// Whether a replica that has reached this place has the restored data.
    pub(super) fn has(&self, id: &[u8], offset: u64) -> bool {
        offset >= self.from
            && self.histories.iter().any(|(own, end)| own.matches(id) && offset <= *end)
    }

    /// The oldest history that has reached `end`. The later ones are empty, so other nodes may never have heard of them.
    pub(super) fn best_known(&self, end: u64) -> Option<ReplId> {
        self.histories.iter().find(|(_, reached)| *reached == end).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Log, Rebuilt};

    fn id(digit: u8) -> ReplId {
        ReplId::parse(&[digit; 40]).unwrap()
    }

    /// A replica whose last write ended at 100. History `1` ended at 150, and `2` at `end`.
    fn restored(end: u64) -> Log {
        let log = Log::new(id(b'0'), 1 << 20);
        log.restore_as_replica(id(b'2'), end, 0);
        let quiet = Some(QuietEnd { from: 100, histories: vec![(id(b'1'), 150), (id(b'2'), end)] });
        log.inherit(Rebuilt { tail: vec![b'\n'; end as usize - 100], quiet, ..Rebuilt::default() });
        log
    }

    fn continues(log: &Log, digit: u8, offset: i64) -> bool {
        log.try_partial(&[digit; 40], offset + 1).is_ok()
    }

    #[test]
    fn a_new_master_continues_every_place_after_the_last_write() {
        let log = restored(200);
        assert!(!continues(&log, b'2', 180), "its own master's stream would follow the filler");
        log.promote(id(b'3'));
        for (digit, offset, is_known) in [
            (b'1', 99, false),
            (b'1', 100, true),
            (b'1', 150, true),
            (b'1', 151, false),
            (b'2', 180, true),
            (b'9', 150, false),
        ] {
            assert_eq!(continues(&log, digit, offset), is_known, "{digit} {offset}");
        }
    }

    #[test]
    fn no_filler_is_sent_once_a_masters_stream_has_followed_it() {
        let log = restored(200);
        log.resume(None);
        log.promote(id(b'3'));
        assert!(continues(&log, b'2', 200) && !continues(&log, b'2', 180));
    }

    #[test]
    fn a_replica_does_not_ask_for_an_empty_history() {
        assert_eq!([150, 200].map(|end| restored(end).ids().replid), [id(b'1'), id(b'2')]);
    }
}
