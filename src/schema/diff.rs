//! Differences between the texts of two schemas.

use similar::TextDiff;
use std::time::Duration;

/// A unified diff of two [pretty](crate::Format::pretty) texts. It is empty if they are equal.
pub fn unified_diff(old: &str, new: &str) -> String {
    // After the timeout, the diff is correct but not minimal.
    let diff = TextDiff::configure().timeout(Duration::from_millis(200)).diff_lines(old, new);
    diff.unified_diff().context_radius(5).missing_newline_hint(false).to_string()
}
