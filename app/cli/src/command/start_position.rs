//! Parsing of positions in a partition: `start`, `end`, `OFFSET`, `-COUNT` or `@TIME`, and of the
//! start of an MQTT replay.

pub use highwater_client::admin::reset::StartPosition;
use highwater_client::kafka::OffsetSpec;
pub use highwater_client::units::time::now_ms;
use highwater_client::units::time::{BOUND_SYNTAX, bound, parse_time};
use highwater_real_runtime::time;

use crate::units;

const TIME_HINT: &str = "expected a time such as @2026-11-30T10:00 (UTC), @-1h (an hour ago; s, m, \
    h, d) or @1796069847123 (milliseconds since 1970, at least 10 digits)";

/// Parses a position.
///
/// # Errors
/// A message that describes the accepted syntax.
pub fn parse(text: &str) -> Result<StartPosition, String> {
    Ok(match text {
        "start" | "beginning" | "earliest" => StartPosition::Named(OffsetSpec::Start),
        "end" | "latest" => StartPosition::Named(OffsetSpec::End),
        _ => {
            if let Some(at) = text.strip_prefix('@') {
                let ms = parse_time(at, now_ms()).ok_or(TIME_HINT)?;
                return Ok(StartPosition::Named(OffsetSpec::AtTime(ms)));
            }
            let number: i64 = text
                .parse()
                .map_err(|_| "expected start, end, OFFSET, -COUNT or @TIME".to_owned())?;
            if number < 0 || text.starts_with('-') {
                StartPosition::BeforeEnd(number.saturating_neg())
            } else {
                StartPosition::At(number)
            }
        }
    })
}

/// Converts `text` to the level FROM of `$replay/FROM/FILTER`. An age remains an age, so that the
/// broker's clock applies. A time is converted to UTC, because a level cannot contain `+`.
///
/// # Errors
/// A message that describes the accepted syntax.
pub fn replay_start(text: &str) -> Result<String, String> {
    Ok(match (since(text)?, units::duration_ms(text)) {
        (_, Ok(age_ms)) => format!("{}s", age_ms.unsigned_abs().div_ceil(1_000)),
        (StartPosition::Named(OffsetSpec::AtTime(ms)), _) => time::rfc3339(ms),
        _ => "earliest".to_owned(),
    })
}

/// Parses the value of `--since`: `earliest`, an age or a time.
///
/// # Errors
/// A message that describes the accepted syntax.
pub fn since(text: &str) -> Result<StartPosition, String> {
    if let Ok(start @ StartPosition::Named(OffsetSpec::Start)) = parse(text) {
        return Ok(start);
    }
    let ms = bound(text, now_ms()).ok_or_else(|| format!("expected earliest, {BOUND_SYNTAX}"))?;
    Ok(StartPosition::Named(OffsetSpec::AtTime(ms)))
}

/// Parses the value of `--until` into milliseconds since 1970.
///
/// # Errors
/// A message that describes the accepted syntax.
pub fn until(text: &str) -> Result<i64, String> {
    bound(text, now_ms()).ok_or_else(|| format!("expected {BOUND_SYNTAX}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_parsed() {
        assert_eq!(parse("start"), Ok(StartPosition::Named(OffsetSpec::Start)));
        assert_eq!(parse("42"), Ok(StartPosition::At(42)));
        assert_eq!(parse("-10"), Ok(StartPosition::BeforeEnd(10)));
        let at = parse("@1970-01-01T00:01");
        assert_eq!(at, Ok(StartPosition::Named(OffsetSpec::AtTime(60_000))));
        assert!(parse("yesterday").is_err());
    }

    #[test]
    fn a_replay_starts_at_the_earliest_message_an_age_or_a_time_in_any_offset() {
        for (text, from) in [
            ("earliest", Some("earliest")),
            ("1h", Some("3600s")),
            ("1500ms", Some("2s")),
            ("1767323045000", Some("2026-01-02T03:04:05.000Z")),
            ("2026-01-02T03:04:05Z", Some("2026-01-02T03:04:05.000Z")),
            (
                "2026-01-02T05:04:05+02:00",
                Some("2026-01-02T03:04:05.000Z"),
            ),
            ("2026-01-01T22:04-05:00", Some("2026-01-02T03:04:00.000Z")),
            ("1969-01-01T00:00:00Z", None),
            ("60", None),
            ("1767323045", None),
            ("latest", None),
            ("", None),
        ] {
            assert_eq!(replay_start(text).ok().as_deref(), from, "{text}");
        }
    }
}
