//! Units in the values of settings. Kafka's API and the broker only see plain numbers.

use super::{Unit, UnitError, VALUE_MAX};

/// The unit of the topic or broker setting `key`, which Kafka's naming convention gives.
fn unit_of(key: &str) -> Option<Unit> {
    let words: Vec<&str> = key.trim().split('.').collect();
    Some(match words[..] {
        [.., "ms"] => Unit::Milliseconds,
        [.., "seconds" | "secs"] => Unit::Seconds,
        [.., "minutes"] => Unit::Minutes,
        [.., "hours"] => Unit::Hours,
        [.., "throttled", "rate"] | [.., "bytes", "per", "second"] => Unit::BytesPerSecond,
        [.., "buffer" | "receive", "size"] | ["memory", "limit"] => Unit::Bytes,
        _ if words.contains(&"bytes") => Unit::Bytes,
        _ => return None,
    })
}

/// Converts a `value` with a unit to the number that the setting `key` expects. A plain number, an
/// empty value and the value of a setting without a unit are returned unchanged.
///
/// # Errors
/// See [`UnitError`].
pub fn to_plain(key: &str, value: &str) -> Result<String, UnitError> {
    let is_plain = value.trim().is_empty() || value.trim().parse::<f64>().is_ok();
    match unit_of(key) {
        Some(unit) if !is_plain => Ok(unit.parse(value, VALUE_MAX)?.to_string()),
        _ => Ok(value.to_owned()),
    }
}

/// The value of the setting `key` for a table: with a unit if that is short and exact.
#[must_use]
pub fn to_readable(key: &str, value: &str) -> String {
    let count = value.parse::<u64>().ok();
    let count = count.filter(|count| (1..VALUE_MAX).contains(count));
    let text = unit_of(key).and_then(|unit| unit.exact_text(count?));
    text.unwrap_or_else(|| value.to_owned())
}

#[cfg(test)]
mod tests {
    use highwater_metadata::settings::{Kind, effective_broker_keys};

    use super::*;

    #[test]
    fn a_value_is_converted_to_the_unit_of_its_setting_and_back() {
        for (key, readable, plain) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "1500", "1500"),
            ("log.retention.hours", "7d", "168"),
            ("quota.window.size.seconds", "1m30s", "90"),
            ("segment.bytes", "1GiB", "1073741824"),
            ("inflated.batch.bytes.max", "32MiB", "33554432"),
            ("log.cleaner.dedupe.buffer.size", "1MB", "1000000"),
            ("leader.replication.throttled.rate", "1KiB/s", "1024"),
            ("group.max.size", "1024", "1024"),
            ("broker.rack", "7d", "7d"),
        ] {
            assert_eq!(to_plain(key, readable).as_deref(), Ok(plain), "{key}");
            assert_eq!(to_readable(key, plain), readable, "{key}");
        }
    }

    #[test]
    fn only_numeric_settings_have_a_unit_and_their_defaults_are_shown_exactly() {
        for key in effective_broker_keys().filter(|key| unit_of(key.name).is_some()) {
            let is_number = matches!(key.kind, Kind::Int { .. } | Kind::Long { .. });
            assert!(is_number, "{}", key.name);
            let default = key.default.unwrap_or_default();
            let plain = to_plain(key.name, &to_readable(key.name, default));
            assert_eq!(plain.as_deref(), Ok(default), "{}", key.name);
        }
    }
}
