//! Formatting that the banner and the command line share.

/// A count with its noun: `1 record`, `2 records`.
#[must_use]
pub fn count(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {what}{plural}")
}

/// Formats a byte count: `17 bytes`, `1.5 MiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    let (shift, unit) = match bytes {
        0..1024 => return format!("{bytes} bytes"),
        1024..1_048_576 => (10, "KiB"),
        1_048_576..1_073_741_824 => (20, "MiB"),
        _ => (30, "GiB"),
    };
    let tenths = (bytes % (1 << shift) * 10) >> shift;
    format!("{}.{tenths} {unit}", bytes >> shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_binary_units() {
        assert_eq!(size(17), "17 bytes");
        assert_eq!(size(3 * 1024 / 2), "1.5 KiB");
        assert_eq!(size(1_073_741_824), "1.0 GiB");
    }
}
