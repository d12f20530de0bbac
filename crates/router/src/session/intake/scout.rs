//! Finds a SUBSCRIBE behind the requests that wait in a session's input because the client does not read its replies.

use crate::command::{self, Kind};
use resp::{Decoded, Decoder, Limits};

/// Decodes each waiting request at most once.
#[derive(Default)]
pub struct Scout {
    /// How many bytes at the start of the input are whole requests that subscribe to nothing.
    passed: usize,
    /// The request after them subscribes.
    is_found: bool,
    decoder: Decoder,
}

impl Scout {
    /// Whether a whole request in the input subscribes.
    pub fn finds(&mut self, input: &[u8]) -> bool {
        let limits = Limits { authenticated: true, ..Limits::default() };
        while let Some(rest) = input.get(self.passed..).filter(|_| !self.is_found) {
            match self.decoder.decode(rest, &limits) {
                Ok(Decoded::Request { consumed }) => {
                    let kind = command::find(&self.decoder.args(rest)).kind;
                    self.is_found = matches!(kind, Kind::Subscribe(_));
                    self.passed += if self.is_found { 0 } else { consumed };
                }
                Ok(Decoded::Nothing { consumed }) => self.passed += consumed,
                Ok(Decoded::Incomplete) => break,
                // The session ends at this request.
                Err(_) => self.passed = usize::MAX,
            }
        }
        self.is_found
    }

    /// The input has lost this many bytes at its start. False if the session has overtaken the scout, which is then of no use.
    pub fn keeps_ahead(&mut self, consumed: usize) -> bool {
        self.passed.checked_sub(consumed).map(|passed| self.passed = passed).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame;

    #[test]
    fn only_a_whole_subscribe_counts_wherever_the_input_is_cut() {
        let decoy = frame::command(["SET", "k", "*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\na\r\n"]);
        let subscribe = frame::command(["psubscribe", "a*"]);
        let input = [&decoy[..], b"PING\r\n\r\n", &subscribe].concat();
        for cut in decoy.len()..input.len() {
            let mut scout = Scout::default();
            assert!(!scout.finds(&input[..cut / 2]) && !scout.finds(&input[..cut]));
            assert!(scout.keeps_ahead(decoy.len()) && scout.finds(&input[decoy.len()..]));
            assert!(scout.keeps_ahead(8) && scout.finds(&subscribe));
            assert!(!scout.keeps_ahead(subscribe.len()));
        }
    }

    #[test]
    fn nothing_counts_after_a_protocol_error() {
        assert!(!Scout::default().finds(b"*x\r\nSUBSCRIBE a\r\n"));
    }
}
