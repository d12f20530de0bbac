//! What must hold for the crate as a whole.
#![allow(clippy::disallowed_methods)] // These tests read the repository.

use group::wire::{Card, Saved};
use serde_json::Value;
use std::path::{Path, PathBuf};

const LAYERS: [&str; 9] =
    ["wire", "view", "verdict", "ops", "formation", "cutover", "verify", "planner", "controller"];

fn files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.into()],
    }
}

#[test]
fn a_module_imports_only_earlier_ones() {
    let rank = |path: &str| LAYERS.iter().position(|layer| path.starts_with(layer));
    for path in files(Path::new("src")).iter().filter(|path| !path.ends_with("lib.rs")) {
        let own = rank(&path.to_str().unwrap()["src/".len()..])
            .expect("a new module needs a place in LAYERS");
        let text = std::fs::read_to_string(path).unwrap();
        for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
            for import in line.split("crate::").skip(1) {
                assert!(rank(import).is_some_and(|rank| rank <= own), "{path:?}: {line}");
            }
        }
    }
}

#[test]
fn it_depends_on_no_server() {
    let lines = include_str!("../Cargo.toml").lines().skip_while(|line| *line != "[dependencies]");
    let names: Vec<&str> = lines
        .filter(|line| line.contains('='))
        .filter_map(|line| line.split(['.', ' ']).next())
        .collect();
    assert_eq!(names, ["membership", "serde", "stdx", "serde_json"]);
}

fn assert_kept(old: &Value, new: &Value, at: &str) {
    match old.as_object() {
        Some(fields) => fields
            .iter()
            .for_each(|(name, old)| assert_kept(old, &new[name], &format!("{at}.{name}"))),
        None if old.is_null() => {}
        None => assert_eq!(old, new, "{at}"),
    }
}

#[test]
fn released_cards_and_files_keep_every_field() {
    let mut paths = files(Path::new("../../tests/cards"));
    paths.retain(|path| path.extension().is_some_and(|it| it == "json"));
    assert!(!paths.is_empty());
    for path in paths {
        let (text, name) = (std::fs::read(&path).unwrap(), path.to_str().unwrap());
        let mut old: Value = serde_json::from_slice(&text).unwrap();
        // Release 0.5.0 reads `remarks` instead of `advice`.
        old.as_object_mut().unwrap().retain(|name, _| !["checksum", "advice"].contains(&&**name));
        let new = match name.ends_with(".card.json") {
            true => serde_json::to_value(Card::parse(&text).unwrap()),
            false => serde_json::to_value(Saved::parse(&text).unwrap()),
        };
        assert_kept(&old, &new.unwrap(), name);
    }
}
