//! Where things are: the project's root, the build folder, the product's binary.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result};

/// The root of the workspace.
pub fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().and_then(Path::parent).expect("crates/xtask lies two levels down").to_path_buf()
}

/// Cargo's build folder: `CARGO_TARGET_DIR`, or `target` at the root.
pub fn target() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(dir) => root().join(dir),
        None => root().join("target"),
    }
}

/// The binary that was built for this run.
static BUILT: OnceLock<PathBuf> = OnceLock::new();

/// From now on this is the product's binary, unless `REDOUBT_BIN` names one.
pub fn set_redoubt_binary(path: PathBuf) {
    BUILT.set(path).expect("one build for a run");
}

/// The product's binary, if it is there and need not be built: `REDOUBT_BIN`, or what was built for this run.
pub fn given_binary() -> Option<PathBuf> {
    let named = std::env::var_os("REDOUBT_BIN").map(|path| root().join(path));
    named.or_else(|| BUILT.get().cloned())
}

/// The product's binary; the release build unless another one was given.
pub fn redoubt_binary() -> PathBuf {
    given_binary().unwrap_or_else(|| target().join("release").join("redoubt"))
}

/// A new empty folder below the target folder.
pub fn scratch_dir(purpose: &str) -> Result<PathBuf> {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let dir = target().join("scratch").join(format!("{purpose}-{}-{number}", std::process::id()));
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
    Ok(dir)
}
