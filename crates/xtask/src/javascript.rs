//! ESLint and TypeScript's checker on the console's JavaScript, and ESLint on the tests' scripts.

use std::process::Command;

use anyhow::Result;

use crate::{paths, run};

/// The scripts of release 2eb4707 are exempt. Remove entries; never add any.
const EXEMPT: [&str; 5] = [
    "bullmq.test.mjs",
    "cluster-work.mjs",
    "common.mjs",
    "ioredis.test.mjs",
    "node-redis.test.mjs",
];

/// Checks a copy of the sources under `target`, which keeps `node_modules` out of the source tree.
pub fn lint() -> Result<()> {
    let (sources, copy) = (paths::root().join("crates/web"), paths::target().join("lint-node"));
    let scripts = paths::root().join("tests/e2e/libs/js");
    for (from, to) in [(sources.join("assets"), copy.join("assets")), (scripts, copy.join("tests"))]
    {
        let _ = std::fs::remove_dir_all(&to);
        std::fs::create_dir_all(&to)?;
        for entry in std::fs::read_dir(from)? {
            let entry = entry?;
            if EXEMPT.iter().all(|name| entry.file_name() != *name) {
                std::fs::copy(entry.path(), to.join(entry.file_name()))?;
            }
        }
    }
    for name in ["package.json", "tsconfig.json", "eslint.config.js"] {
        std::fs::copy(sources.join(name), copy.join(name))?;
    }
    let npm = |words: &[&str]| run::must(Command::new("npm").args(words).current_dir(&copy));
    npm(&["install", "--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"])?;
    npm(&["run", "--silent", "check"])
}
