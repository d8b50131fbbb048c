//! Subscriptions that start in the past: `$replay/FROM/FILTER`.
//!
//! A replay is an ordinary subscription with earlier start offsets. The session's cursors move back
//! to them, so it catches up and joins the tailer as a returning session does.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::topic;
use highwater_protocol_peer::{SeekQuery, SeekTarget};
use highwater_runtime::interval;
use highwater_types::Offset;
use highwater_types::plant;

use super::{DeliveryHub, Subscriber};
use crate::filter::{is_replay, topic_filter};
use crate::mapping::offsets::StartOffsets;
use crate::mapping::topics;
use crate::session::Subscription;

/// How long a leader may take to look up a time.
const SEEK_TIMEOUT: Duration = Duration::from_secs(10);
/// A smaller number is more likely in seconds, or an age without its unit, than a time before 1973.
const EPOCH_MS_MIN: i64 = 100_000_000_000;
/// The limits on the memory of a core count only the filter after it.
const FROM_BYTES_MAX: usize = 40;

/// After FROM, asks for a message at the end of the history.
const NOTIFY: &str = ",notify";

/// For the log, if [`start_of`] fails.
pub(crate) const SYNTAX: &str = "a replay must be $replay/FROM[,notify]/FILTER, where FROM is \
    earliest, an age such as 15m, a time such as 2026-01-02T03:04:05Z, or milliseconds since \
    1970, and FILTER is neither shared nor a replay";

/// Where the replay `filter` starts at the wall-clock time `now_ms`; `None` if it is invalid.
pub(crate) fn start_of(filter: &str, now_ms: i64) -> Option<SeekTarget> {
    let (from, inner) = filter.strip_prefix("$replay/")?.split_once('/')?;
    let from = from.strip_suffix(NOTIFY).unwrap_or(from);
    if from.len() > FROM_BYTES_MAX
        || !topic::is_valid_filter(inner)
        || topic::is_shared(inner)
        || is_replay(inner)
    {
        return None;
    }
    let (number, unit) = from.split_at(
        from.find(|it: char| !it.is_ascii_digit())
            .unwrap_or(from.len()),
    );
    let age = |unit_ms: i64| now_ms.checked_sub(number.parse::<i64>().ok()?.checked_mul(unit_ms)?);
    let time_ms = match unit {
        _ if from == "earliest" => return Some(SeekTarget::Offset(Offset::ZERO)),
        "" => number.parse().ok().filter(|ms| *ms >= EPOCH_MS_MIN)?,
        "s" => age(1_000)?,
        "m" => age(60_000)?,
        "h" => age(3_600_000)?,
        "d" => age(86_400_000)?,
        _ => from.parse::<jiff::Timestamp>().ok()?.as_millisecond(),
    };
    Some(SeekTarget::Time(time_ms.max(0)))
}

/// The later of `target`, which is from [`start_of`], and the time `earliest_ms`.
pub(crate) fn not_before(target: SeekTarget, earliest_ms: Option<i64>) -> SeekTarget {
    match (target, earliest_ms) {
        (_, None) => target,
        (SeekTarget::Time(ms), Some(earliest_ms)) => SeekTarget::Time(ms.max(earliest_ms)),
        (_, Some(earliest_ms)) => SeekTarget::Time(earliest_ms),
    }
}

/// Whether the replay `filter` asks for a message at the end of its history.
pub(crate) fn notifies(filter: &str) -> bool {
    filter
        .split('/')
        .nth(1)
        .is_some_and(|it| it.ends_with(NOTIFY))
}

/// Asks the leaders of the partitions that `filter` can match for the offsets of `target`. Retries
/// until they have responded; the caller limits the time. The other partitions keep their `ends`.
pub(crate) async fn seek(
    hub: &DeliveryHub,
    filter: &str,
    target: SeekTarget,
    ends: &StartOffsets,
) -> StartOffsets {
    let mut found = ends.clone();
    for (partition, history) in topics::mapped_partitions(&hub.ctx.broker) {
        while history.may_match(topic_filter(filter))
            && hub.ctx.broker.catalog().with_id(partition.topic).is_some()
        {
            let query = SeekQuery {
                topic: partition.topic,
                partitions: vec![(partition.partition, target)],
                is_backward: false,
                wait_ms: 0,
            };
            if let Ok([Some(result)]) = hub
                .router
                .call_leader(partition, query, SEEK_TIMEOUT)
                .await
                .as_deref()
            {
                found.set(partition, result.offset);
                break;
            }
            hub.runtime().sleep(interval::RETRY).await;
        }
    }
    found
}

/// Where the replay `filter` starts, given the result of [`seek`] and the start of a `live`
/// subscription. Its topic names may have moved to other partitions, or to new ones, since the seek
/// began.
pub(crate) fn starts(
    hub: &DeliveryHub,
    filter: &str,
    found: &StartOffsets,
    live: &StartOffsets,
) -> StartOffsets {
    let matching = topics::mapped_partitions(&hub.ctx.broker)
        .into_iter()
        .filter(|(_, history)| history.may_match(topic_filter(filter)));
    live.lowered(&matching.map(|(it, _)| (it, found.of(it))).collect())
}

/// Moves `subscriber` back to `starts`. Its subscriptions then start where it was, so that they get
/// nothing twice. One snapshot saves both changes.
pub(crate) fn rewind(hub: &DeliveryHub, subscriber: &Rc<Subscriber>, starts: &StartOffsets) {
    hub.runtime().mark("mqtt.replay");

    let (positions, mut session) = (
        subscriber.positions(&hub.tailer),
        subscriber.session.borrow_mut(),
    );
    let others = session.subscriptions().of_log();
    let others: Vec<_> = others
        .map(|(filter, it)| (filter.to_owned(), Rc::clone(it)))
        .collect();
    // The filters of one SUBSCRIBE keep sharing their offsets.
    let mut raised = BTreeMap::new();
    let mut raise = |old: &Rc<StartOffsets>| {
        Rc::clone(
            raised
                .entry(Rc::as_ptr(old))
                .or_insert_with(|| Rc::new(old.raised(&positions))),
        )
    };
    for (filter, old) in &others {
        plant!("replay-rewinds-others" => continue);
        let new = Subscription {
            starts: raise(&old.starts),
            qos0_starts: raise(&old.qos0_starts),
            stored_offset_count: starts.iter().count(),
            ..Subscription::clone(old)
        };
        subscriber.add_to(
            &mut hub.trie.borrow_mut(),
            filter,
            &session.subscribe(filter, new),
        );
        // Its record lacks the offsets that the old positions had reached.
        session.filter_changed(filter);
    }
    if let Some(stored) = &mut session.stored {
        plant!("replay-position-not-saved" => let starts = &positions);
        stored.positions = stored.positions.lowered(starts);
    }
    let mut queue = subscriber.queue.borrow_mut();
    queue.release();
    queue.rewind_count += 1;
    drop(queue);
    subscriber.read_from(starts, &hub.tailer);
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    #[test]
    fn a_replay_starts_at_the_earliest_offset_an_age_or_a_time() {
        for (from, target) in [
            ("earliest", SeekTarget::Offset(Offset::ZERO)),
            ("90s", SeekTarget::Time(NOW_MS - 90_000)),
            ("2d", SeekTarget::Time(NOW_MS - 172_800_000)),
            ("99999d", SeekTarget::Time(0)),
            ("1700000000000", SeekTarget::Time(1_700_000_000_000)),
            ("1970-01-01T00:00:01-01:00", SeekTarget::Time(3_601_000)),
        ] {
            assert_eq!(
                start_of(&format!("$replay/{from}/a/#"), NOW_MS),
                Some(target),
                "{from}"
            );
        }
    }

    #[test]
    fn a_bad_time_or_filter_is_rejected() {
        for rest in [
            "1h",
            "1h/",
            "/a",
            "+/a",
            "h/a",
            "-1h/a",
            "60/a",
            "1w/a",
            "999999999999999d/a",
            "2026-13-01T00:00:00Z/a",
            "1h/$share/g/a",
            "1h/$replay/1h/a",
        ] {
            assert_eq!(start_of(&format!("$replay/{rest}"), NOW_MS), None, "{rest}");
        }
    }
}
