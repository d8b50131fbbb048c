//! Points in time as users type them.

use jiff::civil::DateTime;
use jiff::tz::Offset;

use super::duration_ms;

/// Minimum digits of a timestamp in milliseconds. A shorter number would fall in the first 11 days
/// of 1970 and is rejected.
const MS_DIGITS_MIN: usize = 10;

/// What [`bound`] accepts, for an error message.
pub const BOUND_SYNTAX: &str = "an age such as 15m (s, m, h, d), a time such as 2026-11-30T10:00 (UTC) or \
    2026-11-30T12:00+02:00, or milliseconds since 1970 (at least 12 digits)";

/// The wall-clock time, in milliseconds since 1970.
#[must_use]
pub fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// Parses the start or the end of a range into milliseconds since 1970: see [`BOUND_SYNTAX`].
#[must_use]
pub fn bound(text: &str, now_ms: i64) -> Option<i64> {
    let with_offset = || Some(text.parse::<jiff::Timestamp>().ok()?.as_millisecond());
    let ms = match duration_ms(text) {
        Ok(age_ms) => Some(now_ms.saturating_sub_unsigned(age_ms.unsigned_abs()).max(0)),
        // Seconds since 1970 would select the whole log.
        Err(_) if text.len() < 12 && text.parse::<u64>().is_ok() => None,
        Err(_) => parse_time(text, now_ms).or_else(with_offset),
    };
    ms.filter(|ms| *ms >= 0)
}

/// Parses `text` into milliseconds since 1970. Accepts a date, such a number, or a duration before
/// `now_ms`.
#[must_use]
pub fn parse_time(text: &str, now_ms: i64) -> Option<i64> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return (text.len() >= MS_DIGITS_MIN).then(|| text.parse().ok())?;
    }
    let Some(ago) = text.strip_prefix('-') else {
        return parse(text);
    };
    Some(now_ms.checked_sub(duration_ms(ago).ok()?)?.max(0))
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

    #[test]
    fn a_time_is_a_date_epoch_milliseconds_or_relative_to_now() {
        const NOW: i64 = 1_796_069_847_123;
        for (text, ms) in [
            ("1796069847123", Some(NOW)),
            ("-1h", Some(NOW - 3_600_000)),
            ("-90s", Some(NOW - 90_000)),
            ("-2d", Some(NOW - 172_800_000)),
            ("-9999999999999999d", None),
            ("-99999d", Some(0)),
            ("2027", None),
            ("-h", None),
            ("-1w", None),
            ("", None),
        ] {
            assert_eq!(parse_time(text, NOW), ms, "{text}");
        }
    }
}
