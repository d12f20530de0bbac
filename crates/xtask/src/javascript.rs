//! ESLint and TypeScript's checker on the console's JavaScript.

use std::process::Command;

use anyhow::Result;

use crate::{paths, run};

/// Checks a copy of the sources under `target`, which keeps `node_modules` out of the source tree.
pub fn lint() -> Result<()> {
    let (sources, copy) = (paths::root().join("crates/web"), paths::target().join("lint-node"));
    let _ = std::fs::remove_dir_all(copy.join("assets"));
    std::fs::create_dir_all(copy.join("assets"))?;
    for name in ["package.json", "tsconfig.json", "eslint.config.js"] {
        std::fs::copy(sources.join(name), copy.join(name))?;
    }
    for entry in std::fs::read_dir(sources.join("assets"))? {
        let entry = entry?;
        std::fs::copy(entry.path(), copy.join("assets").join(entry.file_name()))?;
    }
    let npm = |words: &[&str]| run::must(Command::new("npm").args(words).current_dir(&copy));
    npm(&["install", "--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"])?;
    npm(&["run", "--silent", "check"])
}
