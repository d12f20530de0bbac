//! Defragmentation of one stripe, in steps between which the stripe is unlocked.

use crate::stripe::StripeData;
use structures::hash::hash_bytes;
use structures::{Defrag, DefragCursor, Entry};

/// How far the defragmentation of a stripe has come.
#[derive(Default)]
pub struct StripeDefrag {
    db: usize,
    table: DefragCursor,
    /// Keys of `db` whose values did not fit into a step, each with what [`StripeDefrag::visit`] needs.
    unfinished: Vec<(Box<[u8]>, DefragCursor, bool)>,
    /// Keys of which something was moved. The caller may reset it.
    pub key_hits: u64,
    /// Keys of which nothing was moved. The caller may reset it.
    pub key_misses: u64,
}

impl StripeDefrag {
    /// Goes on with a value from a cursor; `had_hit` says that some of it was moved already.
    fn visit(
        &mut self,
        entry: &mut Entry,
        (mut cursor, had_hit): (DefragCursor, bool),
        defrag: &mut Defrag<'_>,
    ) {
        let hits = defrag.hits;
        let is_done = entry.defrag(&mut cursor, defrag);
        match (is_done, had_hit || defrag.hits > hits) {
            (true, true) => self.key_hits += 1,
            (true, false) => self.key_misses += 1,
            (false, has_hit) => self.unfinished.push((entry.key().into(), cursor, has_hit)),
        }
    }
}

impl StripeData {
    /// One step. True when the stripe is finished.
    pub fn defrag_step(&mut self, at: &mut StripeDefrag, defrag: &mut Defrag<'_>) -> bool {
        while !defrag.is_spent() {
            let Some(db) = self.dbs.get_mut(at.db) else { return true };
            if let Some((key, cursor, had_hit)) = at.unfinished.pop() {
                if let Some(entry) = db.table.get_mut(hash_bytes(&key), &key) {
                    at.visit(entry, (cursor, had_hit), defrag);
                }
                continue;
            }
            let mut table = at.table;
            let is_done = db.table.defrag(&mut table, defrag, |entry, defrag| {
                at.visit(entry, Default::default(), defrag);
            });
            at.table = table;
            if is_done && at.unfinished.is_empty() {
                (at.db, at.table) = (at.db + 1, DefragCursor::default());
            }
        }
        false
    }
}
