//! Reports tests that cannot run here, because they need root or a kernel feature.

use std::fs::File;
use std::io::Write;

/// Set by CI. Nodes inherit it, and would warn about an unknown `ROOKERY_` variable.
const NO_SKIP: &str = "TEST_NO_SKIP";

/// Reports that the current test lacks `requirement`, or fails it if [`NO_SKIP`] is set. The caller
/// then returns. Rust's test harness cannot skip at run time, so it counts the test as passed.
pub fn skip(requirement: &str) {
    let test = std::thread::current();
    let reason = format!("{} needs {}", test.name().unwrap_or("a test"), requirement.trim());
    assert!(std::env::var_os(NO_SKIP).is_none(), "{reason}, and {NO_SKIP} forbids skipping it");
    let line = format!("SKIPPED: {reason}\n");
    match std::env::var_os("TEST_SKIP_LOG") {
        // `scripts/test` prints this file at its end.
        Some(path) => File::options().append(true).open(path).unwrap().write_all(line.as_bytes()).unwrap(),
        // The harness would hide `eprintln!` in a test that passes.
        None => std::io::stderr().write_all(line.as_bytes()).unwrap(),
    }
}
