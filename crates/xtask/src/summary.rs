//! What a test run repeats at its end: the slowest tests, and everything that was skipped.

use std::sync::Mutex;

use anyhow::{Result, ensure};

use crate::paths;

/// The skips that CI accepts.
const EXPECTED_SKIPS: &str = "tests/expected-skips.tsv";

/// How many of the slowest tests are listed.
pub const SLOWEST: usize = 20;

static SKIPPED: Mutex<Vec<String>> = Mutex::new(Vec::new());
static DURATIONS: Mutex<Vec<(f64, String)>> = Mutex::new(Vec::new());

/// Records something that cannot run on this machine.
pub fn skip(what: &str, why: &str) {
    SKIPPED.lock().unwrap().push(format!("SKIPPED: {what}: {why}"));
}

/// Keeps a line of a test runner if it belongs in the summary; false if it does not.
pub fn keep(line: &str) -> bool {
    if line.starts_with("SKIPPED: ") {
        SKIPPED.lock().unwrap().push(line.to_owned());
        return true;
    }
    let Some((seconds, test)) = duration(line) else { return false };
    DURATIONS.lock().unwrap().push((seconds, test.to_owned()));
    true
}

/// Seconds and test name in a PASS line of nextest or a `--durations` line of pytest.
fn duration(line: &str) -> Option<(f64, &str)> {
    let (seconds, test) = match line.trim_start().strip_prefix("PASS [") {
        Some(rest) => {
            let (seconds, test) = rest.split_once("s]")?;
            (seconds, test.split_once(") ").map_or(test, |(_progress, test)| test))
        }
        None => line.split_once("s call ")?,
    };
    Some((seconds.trim().parse().ok()?, test.trim()))
}

/// Fails if something was skipped that CI should have run.
pub fn check_skips() -> Result<()> {
    let expected = std::fs::read_to_string(paths::root().join(EXPECTED_SKIPS))?;
    let mut skipped = SKIPPED.lock().unwrap().clone();
    skipped.retain(|line| !is_expected(line, &expected));
    ensure!(skipped.is_empty(), "{EXPECTED_SKIPS} does not list:\n  {}", skipped.join("\n  "));
    Ok(())
}

fn is_expected(skipped: &str, table: &str) -> bool {
    let rows = table.lines().filter(|row| !row.starts_with('#'));
    rows.filter_map(|row| row.split_once('\t'))
        .any(|(test, reason)| skipped.contains(test) && skipped.contains(reason))
}

/// Prints what has been recorded.
pub fn print() {
    let mut durations = DURATIONS.lock().unwrap();
    durations.sort_by(|a, b| b.0.total_cmp(&a.0));
    if !durations.is_empty() {
        println!("\nSlowest tests:");
    }
    for (seconds, test) in durations.iter().take(SLOWEST) {
        println!("{seconds:>7.1} s  {test}");
    }
    println!();
    for line in SKIPPED.lock().unwrap().iter() {
        println!("{line}");
    }
}

#[cfg(test)]
mod tests {
    use super::{duration, is_expected};

    #[test]
    fn a_skip_is_expected_only_for_its_test_and_reason() {
        let table = "# test\treason\n\ntest_a.py\tneeds cgroups\n";
        assert!(is_expected("SKIPPED: test_a.py::test_x: needs cgroups", table));
        assert!(!is_expected("SKIPPED: test_b.py::test_x: needs cgroups", table));
        assert!(!is_expected("SKIPPED: test_a.py::test_x: needs root", table));
    }

    #[test]
    fn durations_are_read_and_failures_are_not_swallowed() {
        assert_eq!(duration("        PASS [   1.500s] ( 3/20) cli a::b"), Some((1.5, "cli a::b")));
        assert_eq!(duration("        PASS [   1.500s] cli a::b"), Some((1.5, "cli a::b")));
        assert_eq!(duration("12.25s call     t.py::test[a b]"), Some((12.25, "t.py::test[a b]")));
        assert_eq!(duration("        FAIL [   1.500s] ( 3/20) cli a::b"), None);
        assert_eq!(duration("E  this call failed"), None);
    }
}
