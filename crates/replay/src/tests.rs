//! The table without a node.

use crate::record::{MAGIC, Record, Strings};
use stdx::Prng;

#[test]
fn a_copy_of_the_table_equals_it_after_any_records() {
    let mut prng = Prng::new(1);
    for _ in 0..2000 {
        let mut data = Vec::new();
        for _ in 0..20 {
            let [id, a, b] = [3, 9, 9].map(|bound| prng.below(bound));
            let strings = Strings(&b"\x01a\x02bc"[..[0, 2, 5][prng.below(3) as usize]]);
            let mut record = match prng.below(8) {
                0 | 1 => Record::Open { id, keep_ms: a, user: b"user" },
                2 => Record::Fence { id, attempt: a },
                3 => Record::Busy { id, number: a },
                4 => Record::Close { id },
                5 => Record::Ring { id, position: a, messages: strings },
                _ => Record::Replies { id, answered: a, first: b, replies: strings },
            }
            .to_vec();
            if prng.chance(3) {
                record.truncate(prng.between(2, record.len() as u64) as usize);
            }
            data.extend_from_slice(&record[MAGIC.len()..]);
            data.push(b';');
        }
        super::fuzz(&data[..data.len() - 1]);
    }
}
