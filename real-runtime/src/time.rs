//! Timestamps as text: RFC 3339, in UTC, with milliseconds.

use jiff::Timestamp;

/// Formats milliseconds since the Unix epoch as `2026-11-30T20:17:27.123Z`. A value beyond the
/// year 9999, which a producer may send, is formatted as a plain number.
#[must_use]
pub fn rfc3339(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |time| format!("{time:.3}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_is_formatted_in_utc_or_else_as_a_number() {
        assert_eq!(rfc3339(1_709_164_800_000), "2024-02-29T00:00:00.000Z");
        assert_eq!(rfc3339(i64::MAX), i64::MAX.to_string());
        assert_eq!(rfc3339(-1), "1969-12-31T23:59:59.999Z");
    }
}
