//! The records that copy a master's script cache to its replicas.
//!
//! Like the table's records they are a PING's argument, but with another prefix, so releases before 0.4.0 ignore them and keep their
//! tables. A record is a list of changes. Each is a letter and a source, and an unknown letter is skipped.

use crate::record::{Strings, push_string};
use crate::{Flaw, Host, Replay};
use resp::Args;

const MAGIC: &[u8] = b"\xffl";
/// The RDB field that carries the cache in a full sync.
pub const SCRIPTS_AUX: &[u8] = b"redoubt-scripts";

/// One change of the script cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptChange<'a> {
    /// SCRIPT FLUSH.
    Flush,
    /// A source from SCRIPT LOAD.
    Load(&'a [u8]),
    /// A source from EVAL, which is evicted sooner.
    Eval(&'a [u8]),
}

impl<'a> ScriptChange<'a> {
    /// Encodes a record.
    pub fn encode(changes: impl IntoIterator<Item = ScriptChange<'a>>) -> Vec<u8> {
        // The empty string is a zero byte, which keeps file checkers from printing the value.
        let mut out = [MAGIC, b"\0"].concat();
        for change in changes {
            let parts: [&[u8]; 2] = match change {
                ScriptChange::Flush => [b"f", b""],
                ScriptChange::Load(source) => [b"l", source],
                ScriptChange::Eval(source) => [b"e", source],
            };
            push_string(&mut out, &parts.concat());
        }
        out
    }

    /// The changes in a record.
    pub fn decode(record: &'a [u8]) -> impl Iterator<Item = ScriptChange<'a>> {
        Strings(record.strip_prefix(MAGIC).unwrap_or_default()).filter_map(|change| match change {
            [b'f'] => Some(ScriptChange::Flush),
            [b'l', source @ ..] => Some(ScriptChange::Load(source)),
            [b'e', source @ ..] => Some(ScriptChange::Eval(source)),
            _ => None,
        })
    }

    /// The record in a command of the master's stream.
    #[inline]
    pub fn record_in(args: &Args<'a>) -> Option<&'a [u8]> {
        args.get(1).filter(|word| args.len() == 2 && word.starts_with(MAGIC) && args.is(0, "ping"))
    }
}

impl Replay {
    /// Logs such a record. The caller has a stripe of a master whose log may grow.
    pub fn log_scripts(&self, host: &impl Host, record: &[u8]) {
        if !self.has_flaw(Flaw::NoScripts) {
            crate::append(host, record);
        }
    }
}

pub(crate) fn fuzz(data: &[u8]) {
    let record = [MAGIC, data].concat();
    let changes: Vec<_> = ScriptChange::decode(&record).collect();
    assert!(ScriptChange::decode(&ScriptChange::encode(changes.clone())).eq(changes));
}
