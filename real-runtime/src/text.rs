//! Formatting that the banner and the command line share.

/// A count with its noun: `1 record`, `2 records`.
#[must_use]
pub fn count(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {what}{plural}")
}
