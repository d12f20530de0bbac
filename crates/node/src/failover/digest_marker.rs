//! The place in the replication stream at which every copy computes a digest. It is a PING, which other servers ignore.

use crate::Node;
use resp::Args;

const PREFIX: &str = "redoubt-digest-1 ";

/// The round of a marker in the master's stream.
#[inline]
pub(crate) fn round_in(args: &Args<'_>) -> Option<u64> {
    let round = args.get(1).filter(|_| args.len() == 2)?.strip_prefix(PREFIX.as_bytes())?;
    stdx::parse_u64(round).filter(|_| args.is(0, "ping"))
}

impl Node {
    /// Logs a marker. All stripes are held. False if this node's log must not grow now.
    pub fn log_digest_marker(&self, round: u64) -> bool {
        if self.ha.is_replica() || self.ha.paused(self.base.now().unix(), true) {
            return false;
        }
        let (mut ping, before) = (Vec::new(), self.log.offset());
        resp::encode_command(&mut ping, &[b"PING", format!("{PREFIX}{round}").as_bytes()]);
        self.ha.repl().master().append_message(&ping);
        self.storage.wake_streams(usize::MAX);
        self.log.offset() > before
    }
}
