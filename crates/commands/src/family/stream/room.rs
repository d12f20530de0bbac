//! The memory for a delivery to a consumer, which is secured before the group changes.

use crate::size;
use resp::{NoMemory, Reply};
use structures::StreamEntry;

/// An ID in a reply, with the heads and numbers around it.
const ID_BYTES: usize = 64;
/// The XCLAIM that replicates one delivery, without its names.
const CLAIM_BYTES: usize = 200;
/// It is in the effect, its record, the log and the AOF's buffer.
const CLAIM_COPIES: usize = 4;

#[derive(Default)]
pub(super) struct Room {
    reply: usize,
    claims: usize,
}

impl Room {
    /// Counts an entry in the reply, or only an ID.
    pub fn show(&mut self, entry: Option<StreamEntry<'_>>) {
        let fields = entry.iter().flat_map(|entry| entry.iter());
        let bytes = fields.map(|(field, value)| size::in_reply(field) + size::in_reply(value));
        self.reply += ID_BYTES + bytes.sum::<usize>();
    }

    /// Counts a change of a pending entry, given the names of the key, the group and the consumer.
    pub fn claim(&mut self, names: [&[u8]; 3]) {
        self.claims += CLAIM_BYTES + names.iter().map(|name| name.len()).sum::<usize>();
    }

    pub fn secure(self, reply: &mut Reply) -> Result<(), NoMemory> {
        reply.make_room(|| self.reply)?;
        reply.quota().take(CLAIM_COPIES * self.claims)
    }
}
