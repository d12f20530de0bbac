//! The order of the crate's parts, which `ARCHITECTURE.md` explains.
#![allow(clippy::disallowed_methods)] // These tests read the repository.

use std::path::{Path, PathBuf};

/// Each may import only those before it.
const PARTS: [&str; 8] =
    ["base", "storage", "clients", "memory", "access", "messages", "routed", "slots"];
const FLOWS: [&str; 4] = ["exec", "writers", "failover", "command"];
const OTHERS: [&str; 6] = ["lib.rs", "data_host.rs", "node.rs", "testkit.rs", "tests.rs", "tests"];
const TYPES_OF_FLOWS: [&str; 4] = ["Node", "NodeCtx", "Session", "Worker"];

fn files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.into()],
    }
}

fn breaks_rules(line: &str, parts: &[&str]) -> bool {
    let is_allowed = |path: &str| path.split("::").next().is_some_and(|it| parts.contains(&it));
    let outside_strings = line.split('"').step_by(2);
    let mut words = outside_strings.flat_map(|code| code.split(|it: char| !it.is_alphanumeric()));
    !line.split("crate::").skip(1).all(is_allowed) || words.any(|it| TYPES_OF_FLOWS.contains(&it))
}

#[test]
fn a_part_and_its_tests_know_only_earlier_parts() {
    for (rank, part) in PARTS.iter().enumerate() {
        for path in files(&Path::new("src").join(part)) {
            let text = std::fs::read_to_string(&path).unwrap();
            let mut code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            let broken = code.find(|line| breaks_rules(line, &PARTS[..=rank]));
            assert_eq!(broken, None, "{path:?}");
        }
    }
}

#[test]
fn every_module_is_in_a_part_or_a_flow() {
    for entry in std::fs::read_dir("src").unwrap() {
        let name = entry.unwrap().file_name();
        assert!(PARTS.iter().chain(&FLOWS).chain(&OTHERS).any(|it| name == *it), "{name:?}");
    }
}
