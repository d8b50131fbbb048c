//! The value of `share.auto.offset.reset`. Source: KIP-932, KIP-1106.

use std::str::FromStr;

use super::error::BadValue;

/// Where a share group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareOffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the log.
    Latest,
    /// At the first record that is not older than a duration.
    ByDuration {
        /// The duration; at most `i64::MAX`.
        ms: u64,
    },
}

impl FromStr for ShareOffsetReset {
    type Err = BadValue;

    fn from_str(value: &str) -> Result<Self, BadValue> {
        match (
            value,
            value.strip_prefix("by_duration:").and_then(duration_ms),
        ) {
            ("earliest", _) => Ok(Self::Earliest),
            ("latest", _) => Ok(Self::Latest),
            (_, Some(ms)) => Ok(Self::ByDuration { ms }),
            _ => Err(BadValue::NotOneOf {
                supported: &["earliest", "latest", "by_duration:PnDTnHnMn.nS"],
            }),
        }
    }
}

/// The value is stored as given, and leading zeros could make it arbitrarily long.
const DURATION_BYTES_MAX: usize = 64;

/// Parses `PnDTnHnMn.nS`, in which at least one part must be present.
fn duration_ms(text: &str) -> Option<u64> {
    let text = (text.len() <= DURATION_BYTES_MAX).then(|| text.to_ascii_uppercase())?;
    let parts = text
        .strip_prefix('P')
        .filter(|_| !text.ends_with(['P', 'T']))?;
    let (date, mut time) = parts.split_once('T').unwrap_or((parts, ""));
    let number = |digits: &str| digits.parse::<u64>().ok().map(u128::from);
    let mut ms = match date {
        "" => 0,
        _ => number(date.strip_suffix('D')?)? * 86_400_000,
    };
    for (unit, unit_ms) in [('H', 3_600_000), ('M', 60_000)] {
        if let Some((count, rest)) = time.split_once(unit) {
            ms += number(count)? * unit_ms;
            time = rest;
        }
    }
    if !time.is_empty() {
        let seconds = time.strip_suffix('S')?;
        let (whole, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, ""));
        let nanos = number(&format!("0{fraction:0<9}")).filter(|_| fraction.len() <= 9)?;
        ms += number(whole)? * 1_000 + nanos / 1_000_000;
    }
    i64::try_from(ms).ok().map(i64::unsigned_abs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_days_hours_minutes_and_seconds_in_this_order() {
        let valid = ["PT0S", "p2d", "PT90M", "P1DT1H1M1.5S"].map(duration_ms);
        assert_eq!(valid, [0, 172_800_000, 5_400_000, 90_061_500].map(Some));
        for bad in "P PT P1DT 1D P1M PT1M1H PT1 -PT1S PT-1S PT.5S PT1.+5S P999999999999D".split(' ')
        {
            assert_eq!(duration_ms(bad), None, "{bad}");
        }
    }
}
