//! Timestamps as text: RFC 3339, in UTC, with milliseconds.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

/// Formats milliseconds since the Unix epoch as `2026-11-30T20:17:27.123Z`. A value beyond the
/// year 9999, which a producer may send, is formatted as a plain number.
#[must_use]
pub fn rfc3339(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |time| format!("{time:.3}"))
}

/// Parses `2026-11-30` or `2026-11-30T20:17[:27[.123]][Z]` as UTC, into milliseconds since the Unix
/// epoch. Returns `None` for any other text, and for a time before 1970.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    let text = text.strip_suffix('Z').unwrap_or(text);
    // jiff also accepts a bare hour, and an offset or a time zone that it then ignores.
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    if !date.contains('-') || !time.contains(':') || time.contains(['+', '-', '[']) {
        return None;
    }
    let time: DateTime = text.parse().ok()?;
    let ms = Offset::UTC.to_timestamp(time).ok()?.as_millisecond();
    (ms >= 0).then_some(ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip() {
        for ms in [
            0,
            951_827_696_789,
            1_709_164_800_000,
            1_796_069_847_123,
            4_102_444_799_999,
        ] {
            assert_eq!(parse(&rfc3339(ms)), Some(ms), "{}", rfc3339(ms));
        }
        assert_eq!(rfc3339(1_709_164_800_000), "2024-02-29T00:00:00.000Z");
        assert_eq!(rfc3339(i64::MAX), i64::MAX.to_string());
        assert_eq!(rfc3339(-1), "1969-12-31T23:59:59.999Z");
    }

    #[test]
    fn short_forms_are_parsed_and_invalid_ones_rejected() {
        assert_eq!(parse("2026-11-30"), parse("2026-11-30T00:00:00.000Z"));
        assert_eq!(parse("2026-11-30T10:00Z"), parse("2026-11-30 10:00:00"));
        for bad in [
            "",
            "2026",
            "2026-02-30",
            "2026-11-30T25:00",
            "2026-11-30T10",
            "2026-11-30T10:00+02:00",
            "tomorrow",
        ] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
    }
}
