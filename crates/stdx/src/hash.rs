//! The one hash of the process: rapidhash v3 under a secret that is set once at start.
//!
//! A secret keeps clients from choosing keys that share a bucket; setting it from outside keeps
//! simulations and tests repeatable. Hashes never leave the process (only SCAN cursors reveal
//! their order), so the function may change between versions.

use rapidhash::v3::{RapidSecrets, rapidhash_v3_inline};
use std::sync::OnceLock;

static SECRETS: OnceLock<RapidSecrets> = OnceLock::new();
static DEFAULT: RapidSecrets = RapidSecrets::seed(0x5ca1_ab1e_0ddb_a115);

/// Sets the process's hash secret. Call it at most once, before anything is hashed: tables built
/// under another secret would lose their keys. A second call changes nothing.
pub fn set_seed(seed: u64) {
    let _ = SECRETS.set(RapidSecrets::seed(seed));
}

/// The 64-bit hash of `bytes` under the process's secret.
#[inline]
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    let secrets = SECRETS.get().unwrap_or(&DEFAULT);
    rapidhash_v3_inline::<true, false, false>(bytes, secrets)
}

/// Builds hashers for tables whose keys are byte strings that clients choose.
#[derive(Clone, Copy, Debug, Default)]
pub struct BytesHasher(u64);

impl std::hash::BuildHasher for BytesHasher {
    type Hasher = BytesHasher;

    #[inline]
    fn build_hasher(&self) -> BytesHasher {
        BytesHasher(0)
    }
}

impl std::hash::Hasher for BytesHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 = self.0.rotate_left(23) ^ hash_bytes(bytes);
    }

    /// A slice's length, which the hash of its bytes already includes.
    #[inline]
    fn write_usize(&mut self, len: usize) {
        self.0 ^= len as u64;
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}
