//! Durations, sizes and rates with units, such as `7d`, `1h30m`, `1GiB` and `500kB/s`.
//!
//! ```text
//! duration = (number ("d" | "h" | "m" | "s" | "ms"))+      largest unit first
//! size     = number ("B" | "kB" | "MB" | "GB" | "TB" | "KiB" | "MiB" | "GiB" | "TiB")
//! rate     = size ["/s"]
//! ```
//!
//! A number may have decimals. An integer without a unit is in the unit of its option or setting.

pub mod setting;
pub mod time;

use std::fmt;
use std::str::FromStr;

/// The units of time in milliseconds, largest first.
const TIME_UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// The units of size in bytes, largest first.
const SIZE_UNITS: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
    ("B", 1),
];

/// The largest value of Kafka's 64-bit settings and fields.
const VALUE_MAX: u64 = i64::MAX.unsigned_abs();

/// The largest rate that Kafka's protocol, which uses doubles, carries exactly.
const RATE_MAX: u64 = 1 << 53;

/// Numbers are computed in billionths, so that up to nine decimals are exact.
const SCALE: u128 = 1_000_000_000;

/// The unit in which an option or a setting counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the units")]
pub enum Unit {
    Milliseconds,
    Seconds,
    Minutes,
    Hours,
    Days,
    Bytes,
    BytesPerSecond,
}

/// Why a text is not a valid quantity.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum UnitError {
    #[error("expected a duration such as 500ms, 90s, 1h30m or 7d (units: d, h, m, s, ms)")]
    NotDuration,
    #[error("expected a size such as 500kB, 64MiB or 1.5GB (units: B, kB to TB, KiB to TiB)")]
    NotSize,
    #[error("the unit M is ambiguous: write m for minutes, or a number of days such as 30d")]
    AmbiguousDuration,
    #[error(
        "the unit {given} is ambiguous: write {prefix}iB for a power of 1024 bytes, or {prefix}B \
         for a power of 1000"
    )]
    AmbiguousSize { given: String, prefix: char },
    #[error("the value must be a whole number of {}", .0.name())]
    NotWhole(Unit),
    #[error("the value must not be zero")]
    Zero,
    #[error("the value is too large: the maximum is {max} {}", .unit.name())]
    TooLarge { max: u64, unit: Unit },
}

impl Unit {
    /// Converts `text` to a number of this unit, at most `max`. A size is rounded to whole bytes.
    ///
    /// # Errors
    /// [`UnitError`], whose message says what to write instead.
    pub fn parse(self, text: &str, max: u64) -> Result<u64, UnitError> {
        let text = text.trim();
        let count = match self.ms() {
            _ if is_integer(text) => text.parse().unwrap_or(u128::MAX),
            Some(unit_ms) => {
                let (scaled, unit) = (scaled_ms(text)?, u128::from(unit_ms) * SCALE);
                if scaled % unit != 0 && scaled / unit < max.into() {
                    return Err(UnitError::NotWhole(self));
                }
                scaled.div_ceil(unit)
            }
            None => {
                let size = text.strip_suffix("/s").filter(|_| self != Self::Bytes);
                scaled_bytes(size.unwrap_or(text))?.saturating_add(SCALE / 2) / SCALE
            }
        };
        let count = u64::try_from(count).ok().filter(|count| *count <= max);
        count.ok_or(UnitError::TooLarge { max, unit: self })
    }

    /// Formats `count` of this unit so that [`Unit::parse`] reads it back. Returns `None` if no
    /// short form is exact.
    #[must_use]
    pub fn exact_text(self, count: u64) -> Option<String> {
        let Some(unit_ms) = self.ms() else {
            let mut units = SIZE_UNITS.iter();
            let (name, size) = units.find(|(_, size)| count.is_multiple_of(*size))?;
            let per_second = if self == Self::Bytes { "" } else { "/s" };
            return Some(format!("{}{name}{per_second}", count / size));
        };
        let text = duration_text(count.checked_mul(unit_ms)?.try_into().ok()?);
        (self.parse(&text, VALUE_MAX) == Ok(count)).then_some(text)
    }

    /// The length of a unit of time in milliseconds.
    fn ms(self) -> Option<u64> {
        match self {
            Self::Milliseconds => Some(1),
            Self::Seconds => Some(1_000),
            Self::Minutes => Some(60_000),
            Self::Hours => Some(3_600_000),
            Self::Days => Some(86_400_000),
            Self::Bytes | Self::BytesPerSecond => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Milliseconds => "milliseconds",
            Self::Seconds => "seconds",
            Self::Minutes => "minutes",
            Self::Hours => "hours",
            Self::Days => "days",
            Self::Bytes => "bytes",
            Self::BytesPerSecond => "bytes per second",
        }
    }
}

/// Parses an option that counts seconds in the unsigned integer type `T`.
///
/// # Errors
/// See [`UnitError`].
pub fn seconds<T: TryFrom<u64>>(text: &str) -> Result<T, UnitError> {
    let unit = Unit::Seconds;
    // Longer waits, over 136 years, could overflow a deadline.
    let max = u64::from(u32::MAX).min(u64::MAX >> (64 - 8 * size_of::<T>()));
    T::try_from(unit.parse(text, max)?).map_err(|_| UnitError::TooLarge { max, unit })
}

/// Parses a duration that must have a unit into milliseconds.
///
/// # Errors
/// See [`UnitError`].
pub fn duration_ms(text: &str) -> Result<i64, UnitError> {
    if is_integer(text.trim()) {
        return Err(UnitError::NotDuration);
    }
    Ok(Unit::Milliseconds.parse(text, VALUE_MAX)?.cast_signed())
}

/// Rejects zero.
///
/// # Errors
/// [`UnitError::Zero`].
pub fn positive(count: u64) -> Result<u64, UnitError> {
    (count > 0).then_some(count).ok_or(UnitError::Zero)
}

/// Formats a duration with at most two units, rounded down: `250ms`, `42s`, `5m3s`, `2h`.
#[must_use]
pub fn duration_text(ms: i64) -> String {
    let (mut text, mut rest) = (String::new(), ms.max(0).unsigned_abs());
    let units = &TIME_UNITS[..4];
    let Some(first) = units.iter().position(|(_, unit_ms)| rest >= *unit_ms) else {
        return format!("{ms}ms");
    };
    for (unit, unit_ms) in units.iter().skip(first).take(2) {
        if rest >= *unit_ms {
            text.push_str(&format!("{}{unit}", rest / unit_ms));
        }
        rest %= unit_ms;
    }
    text
}

/// A positive number of bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteRate(pub u64);

impl FromStr for ByteRate {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        positive(Unit::BytesPerSecond.parse(text, RATE_MAX)?).map(Self)
    }
}

/// Uses the largest unit in which the rate is a whole number.
impl fmt::Display for ByteRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = Unit::BytesPerSecond.exact_text(self.0);
        f.write_str(&text.expect("every rate is a multiple of one byte"))
    }
}

fn is_integer(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Takes a number and the letters after it off the front of `text`. The number is multiplied by
/// [`SCALE`], and saturates.
fn take_term<'a>(text: &mut &'a str) -> Option<(u128, &'a str)> {
    let rest = text.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
    let number = &text[..text.len() - rest.len()];
    let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
    if !is_integer(whole) || !is_integer(decimals) || decimals.len() > 9 {
        return None;
    }
    let rest = rest.trim_start();
    let after = rest.trim_start_matches(|it: char| it.is_ascii_alphabetic());
    *text = after.trim_start();
    let scaled = format!("{whole}{decimals:0<9}").parse();
    Some((
        scaled.unwrap_or(u128::MAX),
        &rest[..rest.len() - after.len()],
    ))
}

fn scaled_ms(mut text: &str) -> Result<u128, UnitError> {
    // Each search continues after the previous unit, which enforces the order.
    let mut units = TIME_UNITS.iter();
    let mut sum: u128 = 0;
    loop {
        let (number, given) = take_term(&mut text).ok_or(UnitError::NotDuration)?;
        if given == "M" {
            return Err(UnitError::AmbiguousDuration);
        }
        let unit = units.find(|(name, _)| *name == given);
        let (_, unit_ms) = unit.ok_or(UnitError::NotDuration)?;
        sum = sum.saturating_add(number.saturating_mul((*unit_ms).into()));
        if text.is_empty() {
            return Ok(sum);
        }
    }
}

fn scaled_bytes(mut text: &str) -> Result<u128, UnitError> {
    let term = take_term(&mut text).filter(|_| text.is_empty());
    let (number, given) = term.ok_or(UnitError::NotSize)?;
    let upper = given.to_ascii_uppercase();
    // `M` is a power of 1024 in some tools and of 1000 in others, and `Mb` may mean megabits.
    if let Some(prefix @ ('K' | 'M' | 'G' | 'T')) = upper.chars().next()
        && matches!(&given[1..], "" | "b")
    {
        let given = given.to_owned();
        return Err(UnitError::AmbiguousSize { given, prefix });
    }
    let is_given = |name: &str| name.eq_ignore_ascii_case(given) && given != "b";
    let size = match SIZE_UNITS.iter().find(|(name, _)| is_given(name)) {
        Some((_, size)) => *size,
        None if given.is_empty() && number % SCALE == 0 => 1,
        None => return Err(UnitError::NotSize),
    };
    Ok(number.saturating_mul(size.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_converted_exactly() {
        for (unit, text, count) in [
            (Unit::Milliseconds, "7d", 604_800_000),
            (Unit::Milliseconds, "1h30m", 5_400_000),
            (Unit::Milliseconds, "1s 5ms", 1_005),
            (Unit::Milliseconds, "9223372036854775807ms", VALUE_MAX),
            (Unit::Seconds, "90", 90),
            (Unit::Seconds, "0.1h", 360),
            (Unit::Hours, "2d", 48),
            (Unit::Bytes, "1GiB", 1 << 30),
            (Unit::Bytes, "1.5 GB", 1_500_000_000),
            (Unit::Bytes, "0.1kib", 102),
            (Unit::BytesPerSecond, "500 KB/s", 500_000),
        ] {
            assert_eq!(unit.parse(text, VALUE_MAX), Ok(count), "{text}");
        }
    }

    #[test]
    fn errors_say_what_to_write() {
        let huge = "9".repeat(50) + "d";
        for (unit, text, advice) in [
            (Unit::Seconds, "", "expected a duration"),
            (Unit::Seconds, "1GiB", "expected a duration"),
            (Unit::Seconds, "1h30", "expected a duration"),
            (Unit::Seconds, "30m1h", "expected a duration"),
            (Unit::Seconds, "-5s", "expected a duration"),
            (Unit::Seconds, "1.2.3s", "expected a duration"),
            (Unit::Seconds, "1M", "write m for minutes"),
            (Unit::Seconds, &huge, "too large"),
            (Unit::Hours, "90m", "whole number of hours"),
            (Unit::Bytes, "7d", "expected a size"),
            (Unit::Bytes, "1MiB/s", "expected a size"),
            (Unit::Bytes, "1µB", "expected a size"),
            (Unit::Bytes, "1G", "write GiB"),
            (Unit::Bytes, "10Mb", "write MiB"),
            (Unit::Bytes, "8388608TiB", "too large"),
        ] {
            let message = unit.parse(text, VALUE_MAX).expect_err(text).to_string();
            assert!(message.contains(advice), "{text}: {message}");
        }
    }

    #[test]
    fn seconds_are_bounded_by_their_type() {
        assert_eq!(seconds::<u16>("18h"), Ok(64_800));
        let (max, unit) = (65_535, Unit::Seconds);
        assert_eq!(seconds::<u16>("1d"), Err(UnitError::TooLarge { max, unit }));
    }

    #[test]
    fn a_duration_has_at_most_two_units() {
        let shown = [0, 999, 42_500, 303_000, 7_205_000, 90_061_000].map(duration_text);
        assert_eq!(shown, ["0ms", "999ms", "42s", "5m3s", "2h", "1d1h"]);
    }

    #[test]
    fn a_rate_is_positive_and_is_shown_exactly() {
        for (text, shown) in [("1234/s", "1234B/s"), ("1.5GiB", "1536MiB/s")] {
            let rate: ByteRate = text.parse().expect(text);
            assert_eq!((rate.to_string(), shown.parse()), (shown.into(), Ok(rate)));
        }
        for text in ["", "0", "-5", "0.2", "10M", "MiB", "NaN", "1e30"] {
            assert!(text.parse::<ByteRate>().is_err(), "{text}");
        }
    }
}
