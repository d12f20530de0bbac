//! The heartbeat extension in which a Redoubt node reports on itself.
//!
//! It holds `run` and `open_slots` (8 bytes each, big-endian) and one byte of flags. Readers ignore further bytes and
//! unknown flags. It is sent only to nodes that set [`OURS`](super::OURS); those that predate it skip it.

use super::Extension;

const KIND: u16 = 0x5245;

/// What a node says about itself beyond Redis's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// Identifies the process. The node id only identifies its directory.
    pub run: u64,
    /// The version of the shard's list of open slots that the sender has; 0 for an empty list.
    pub open_slots: u64,
    /// The sender has been unable to serve for `cluster-node-timeout`.
    pub unable: bool,
    /// The sender is a replica whose replication link is up.
    pub linked: bool,
    /// The sender saw its master's connections close, and may replace it before the timeout.
    pub saw_crash: bool,
    /// The sender's master has stopped answering its probes.
    pub master_silent: bool,
    /// Another live process has the *receiver's* node id, and had it first.
    pub you_are_copy: bool,
    /// The sender joined its shard because its own had no slots left.
    pub is_guest: bool,
    /// See [`Facts::has_aof`](crate::Facts::has_aof).
    pub has_aof: bool,
}

impl Report {
    pub(crate) fn extension(self) -> Extension {
        let flags = [
            self.unable,
            self.linked,
            self.saw_crash,
            self.master_silent,
            self.you_are_copy,
            self.is_guest,
            // Without this bit, release 0.5.0 refuses the first JSON document or Bloom filter.
            true,
            self.has_aof,
        ];
        let mut data = [self.run.to_be_bytes(), self.open_slots.to_be_bytes()].concat();
        data.push(flags.iter().enumerate().map(|(bit, set)| u8::from(*set) << bit).sum());
        Extension::Unknown(KIND, data)
    }

    pub(crate) fn find(extensions: &[Extension]) -> Option<Report> {
        extensions.iter().find_map(|extension| {
            let Extension::Unknown(KIND, data) = extension else { return None };
            let (run, rest) = data.split_first_chunk()?;
            let (open_slots, rest) = rest.split_first_chunk()?;
            let flags = *rest.first()?;
            let [unable, linked, saw_crash, master_silent, you_are_copy, is_guest, _, has_aof] =
                std::array::from_fn(|bit| flags & (1 << bit) != 0);
            let (run, open_slots) = (u64::from_be_bytes(*run), u64::from_be_bytes(*open_slots));
            Some(Report {
                run,
                open_slots,
                unable,
                linked,
                saw_crash,
                master_silent,
                you_are_copy,
                is_guest,
                has_aof,
            })
        })
    }
}
