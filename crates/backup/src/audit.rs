//! Reads an archive for the simulator's checker, with the code that a restore uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use indicatif::ProgressBar;
use resp::Value;

use crate::archive::Archive;
pub use crate::archive::{Chain, Gap, Index, Span};
use crate::dataset::{Build, Dataset};
use crate::restore::naming::Place;
use crate::store::Store;

/// The newest index, if there is one.
pub fn index(store: Arc<dyn Store>) -> Result<Option<Index>> {
    Archive { store, key: None }.find_index(0)
}

/// The lists of the first three databases at a time, or at the newest point, under the names that a router's clients use.
pub fn lists(store: Arc<dyn Store>, time: Option<i64>) -> Result<BTreeMap<String, Value>> {
    let (archive, progress) = (Archive { store, key: None }, ProgressBar::hidden());
    let (index, mut found) = (archive.index()?, BTreeMap::new());
    let point = time.map_or_else(|| index.newest_point(), |time| index.point(time));
    let point = point.context("it is not restorable")?;
    for (at, part) in point.parts.iter().enumerate() {
        let base = part.bases().next().context("no snapshot precedes it")?;
        let mut data = Dataset::of_snapshot(&archive, &index, base, Build::default(), &progress)?;
        data.replay(&archive, &index, (part.chain, base), part.is_beyond(), &progress)?;
        for db in 0..3 {
            for key in topology::items(&data.query(db, &["KEYS", "*"])?).iter().map(topology::text)
            {
                let slot = stdx::key_hash_slot(key.as_bytes());
                let holders = point.holders.iter().rfind(|(first, _)| *first <= slot);
                let rank = holders.and_then(|(_, parts)| parts.iter().position(|it| *it == at));
                if let Some((rank, list)) = rank.zip(elements(&mut data, db, &key)) {
                    let (_, name) = Place::of(index.source.is_cluster, db as usize, key.as_bytes());
                    found.insert((std::cmp::Reverse(rank), name.escape_ascii().to_string()), list);
                }
            }
        }
    }
    Ok(found.into_iter().map(|((_, key), list)| (key, list)).collect())
}

/// Those of a list, or of a JSON document that is an array.
fn elements(data: &mut Dataset, db: u32, key: &str) -> Option<Value> {
    data.query(db, &["LRANGE", key, "0", "-1"]).ok().or_else(|| {
        let nested = data.query(db, &["JSON.RESP", key]).ok()?;
        Some(Value::Array(nested.as_array()?.get(1..)?.to_vec()))
    })
}
