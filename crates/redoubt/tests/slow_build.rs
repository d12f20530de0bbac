//! A build without optimisation says so when it starts.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // It runs the binary.

use std::process::Command;

#[test]
fn only_the_unoptimised_build_warns() {
    let (binary, directory) = (env!("CARGO_BIN_EXE_redoubt"), tempfile::tempdir().unwrap());
    // Both end at once, for want of a port and over the option.
    for words in [["server", "--port", "0"], ["up", "--node", "--no-such-option"]] {
        let done = Command::new(binary).args(words).current_dir(&directory).output().unwrap();
        let said = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        let warnings = said.matches("This build is not optimized").count();
        assert_eq!(warnings, usize::from(binary.ends_with("/debug/redoubt")), "{said}");
    }
}
