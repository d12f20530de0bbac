//! The only place where a data command meets its connection's protocol.
//!
//! The log does not record that protocol, so it may shape a reply but must not decide what a write does. Nothing here returns
//! the protocol to a command, and a test keeps the rest of this crate from asking for it.

use crate::{CommandError, Env};
use resp::Reply;

/// Writes one of two forms. Both can change only the reply.
#[inline]
pub fn either(reply: &mut Reply, resp2: impl Fn(&mut Reply), resp3: impl Fn(&mut Reply)) {
    if reply.is_resp3() { resp3(reply) } else { resp2(reply) }
}

/// The head of a list of pairs, which RESP2 flattens.
#[inline]
pub fn pairs(reply: &mut Reply, len: usize) {
    reply.array(if reply.is_resp3() { len } else { len.saturating_mul(2) });
}

/// Begins one item of [`pairs`].
#[inline]
pub fn pair(reply: &mut Reply) {
    either(reply, |_| (), |reply| reply.array(2));
}

/// A buffer for a part of this reply.
pub fn empty_like(reply: &Reply) -> Reply {
    Reply::new(reply.protocol())
}

/// Refuses a RESP2 client a reply that only RESP3 can give. A logged command is never refused.
///
/// A write must still leave the cause out of its effect, because Redis would refuse it in a log.
pub fn refuse_resp2(
    env: &Env,
    reply: &Reply,
    error: impl FnOnce() -> CommandError,
) -> Result<(), CommandError> {
    if reply.is_resp3() || env.from_master { Ok(()) } else { Err(error()) }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn no_other_module_asks_for_the_protocol() {
        let mut open = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
        while let Some(path) = open.pop() {
            if path.is_dir() {
                open.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else if !path.ends_with("src/protocol.rs") {
                let source = std::fs::read_to_string(&path).unwrap();
                let asks = ["is_resp3", ".protocol()"].iter().any(|call| source.contains(call));
                assert!(!asks, "{} must use crate::protocol", path.display());
            }
        }
    }
}
