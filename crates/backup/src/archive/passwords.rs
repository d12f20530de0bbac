//! Keeps the hashes of changed passwords out of an index that other local users can read.
//!
//! In an unencrypted directory, each change has a private object, and the index has it without its hashes.
//! So a user who only monitors the archive can still list it.

use anyhow::{Context, Result};
use group::wire::Rotation;

use super::{Archive, Index, object};

const DIRECTORY: &str = "passwords";

pub(super) fn without_hashes(rotation: &Rotation) -> Rotation {
    Rotation { old: Vec::new(), new: String::new(), ..rotation.clone() }
}

fn name_of(rotation: &Rotation) -> String {
    format!("{DIRECTORY}/{}-{}.json.lz4", rotation.until, rotation.serial)
}

impl Archive {
    /// Stores the hashes that must not be in this index, and then returns the index without them. `None` if it may stay as it is.
    pub(super) fn set_hashes_aside(&self, index: &Index) -> Result<Option<Index>> {
        let mut secret = index.rotations.iter().filter(|it| !it.new.is_empty()).peekable();
        if secret.peek().is_none() || self.key.is_some() || self.store.inode().is_none() {
            return Ok(None);
        }
        // A store that refuses this has refused it for the snapshots, with a warning.
        _ = self.store.make_private(DIRECTORY);
        let stored = self.store.list(DIRECTORY, None)?;
        for rotation in secret {
            let name = name_of(rotation);
            if stored.iter().all(|it| it.name != name) {
                let json = serde_json::to_vec(rotation)?;
                let bytes = object::pack(&json, None, object::FORMAT, &index.id, &name)?;
                self.store.create(&name, bytes)?;
            }
        }
        let rotations = index.rotations.iter().map(without_hashes).collect();
        Ok(Some(Index { rotations, ..index.clone() }))
    }

    /// A change from the index, with its hashes.
    pub fn read_rotation(&self, rotation: &Rotation) -> Result<Rotation> {
        if !rotation.new.is_empty() {
            return Ok(rotation.clone());
        }
        let name = name_of(rotation);
        let read = || -> Result<Rotation> {
            let bytes = self.store.get(&name)?.context("it is missing")?;
            Ok(serde_json::from_slice(&self.unpack_whole(&name, &bytes)?.1)?)
        };
        read().with_context(|| format!("cannot read {name}"))
    }
}
