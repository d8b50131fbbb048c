//! The settings of share groups (KIP-932): those of the broker, and a group's overrides.

use std::time::Duration;

use highwater_types::ClusterLevel;

use super::dead_letters::{DeadLetterConfig, DeadLetterSettings};
use super::error::SettingError;
use super::group_keys::{Bounded, SessionBounds};
use super::key::{Key, bool, int, key, same};
use super::kind::Kind;
use super::layers::Layers;
use super::offset_reset::ShareOffsetReset;
use super::statics::Configs;
use super::topic_keys::HOUR_MS;

const ASSIGNMENT_INTERVAL: &str = "share.assignment.interval.ms";
const DELIVERY_COUNT_LIMIT: &str = "share.delivery.count.limit";
const HEARTBEAT_INTERVAL: &str = "share.heartbeat.interval.ms";
const ISOLATION_LEVEL: &str = "share.isolation.level";
const LOCK_DURATION: &str = "share.record.lock.duration.ms";
const OFFSET_RESET: &str = "share.auto.offset.reset";
const RECORD_LOCKS: &str = "share.partition.max.record.locks";
const BACKOFF: &str = "share.release.backoff.ms";
const BACKOFF_MAX: &str = "share.release.backoff.max.ms";
const RENEW: &str = "share.renew.acknowledge.enable";
const SESSION_TIMEOUT: &str = "share.session.timeout.ms";

const DELIVERIES_MAX: i64 = 25;
const LOCKS_MAX: i64 = 10_000;

/// The settings of one group, sorted by name. The broker's settings give the bounds of the numbers.
#[rustfmt::skip]
pub(super) static GROUP: &[Key] = &[
    dynamic_key(ASSIGNMENT_INTERVAL, int(0), "1000",
        "The minimum time between two computations of the group's assignment.")
        .synonyms(&[same("group.share.assignment.interval.ms")]),
    dynamic_key(OFFSET_RESET, Kind::OffsetReset, "latest",
        "Where the group starts in a partition for which it has no start offset."),
    dynamic_key(DELIVERY_COUNT_LIMIT, int(1), "5",
        "A record that has been delivered this often without being accepted is archived.")
        .synonyms(&[same("group.share.delivery.count.limit")]),
    dynamic_key(HEARTBEAT_INTERVAL, int(1), "5000",
        "The interval at which the group's members send heartbeats.")
        .synonyms(&[same("group.share.heartbeat.interval.ms")]),
    dynamic_key(ISOLATION_LEVEL, Kind::Choice { supported: &["read_committed", "read_uncommitted"] }, "read_uncommitted",
        "With `read_committed`, the group receives no records of open or aborted transactions."),
    dynamic_key(RECORD_LOCKS, int(1), "2000",
        "How many offsets of one partition can be in flight, counted from the group's start offset.")
        .synonyms(&[same("group.share.partition.max.record.locks")]),
    dynamic_key(LOCK_DURATION, int(1), "30000",
        "An acquired record that is not acknowledged for this long is delivered again.")
        .synonyms(&[same("group.share.record.lock.duration.ms")]),
    dynamic_key(BACKOFF_MAX, between(0, HOUR_MS), "30000",
        "The longest time for which a released record waits.")
        .synonyms(&[same("group.share.release.backoff.max.ms")])
        .level_of(|_| ClusterLevel::SITES),
    dynamic_key(BACKOFF, between(0, HOUR_MS), "1000",
        "How long a record that a member has released waits for its second delivery. The time doubles with each further one. With 0, it does not wait.")
        .synonyms(&[same("group.share.release.backoff.ms")])
        .level_of(|_| ClusterLevel::SITES),
    dynamic_key(RENEW, bool(), "true",
        "Whether members may renew the locks of acquired records."),
    dynamic_key(SESSION_TIMEOUT, int(1), "45000",
        "A member that sends no heartbeat for this long is removed from the group.")
        .synonyms(&[same("group.share.session.timeout.ms")]),
];

/// The broker keys, sorted by name.
#[rustfmt::skip]
pub(super) static BROKER: &[Key] = &[
    key("group.share.assignment.interval.ms", int(0), Some("1000"),
        "Default of the group setting `share.assignment.interval.ms`."),
    static_key("group.share.delivery.count.limit", between(2, DELIVERIES_MAX), "5",
        "Default of the group setting `share.delivery.count.limit`."),
    static_key("group.share.heartbeat.interval.ms", int(1), "5000",
        "Default of the group setting `share.heartbeat.interval.ms`."),
    static_key("group.share.max.assignment.interval.ms", int(0), "15000",
        "The highest `share.assignment.interval.ms` that a group can set."),
    static_key("group.share.max.delivery.count.limit", between(5, DELIVERIES_MAX), "10",
        "The highest `share.delivery.count.limit` that a group can set."),
    static_key("group.share.max.heartbeat.interval.ms", int(1), "15000",
        "The highest `share.heartbeat.interval.ms` that a group can set."),
    static_key("group.share.max.partition.max.record.locks", between(2000, LOCKS_MAX), "4000",
        "The highest `share.partition.max.record.locks` that a group can set."),
    static_key("group.share.max.record.lock.duration.ms", between(30000, HOUR_MS), "60000",
        "The highest `share.record.lock.duration.ms` that a group can set."),
    static_key("group.share.max.session.timeout.ms", int(1), "60000",
        "The highest `share.session.timeout.ms` that a group can set."),
    static_key("group.share.max.share.sessions", int(1), "2000",
        "The maximum number of share sessions on this broker."),
    static_key("group.share.max.size", between(1, 1000), "200",
        "The maximum number of members in a share group."),
    static_key("group.share.min.assignment.interval.ms", int(0), "0",
        "The lowest `share.assignment.interval.ms` that a group can set."),
    static_key("group.share.min.delivery.count.limit", between(2, DELIVERIES_MAX), "2",
        "The lowest `share.delivery.count.limit` that a group can set."),
    static_key("group.share.min.heartbeat.interval.ms", int(1), "5000",
        "The lowest `share.heartbeat.interval.ms` that a group can set."),
    static_key("group.share.min.partition.max.record.locks", between(100, LOCKS_MAX), "100",
        "The lowest `share.partition.max.record.locks` that a group can set."),
    static_key("group.share.min.record.lock.duration.ms", between(1000, HOUR_MS), "15000",
        "The lowest `share.record.lock.duration.ms` that a group can set."),
    static_key("group.share.min.session.timeout.ms", int(1), "45000",
        "The lowest `share.session.timeout.ms` that a group can set."),
    static_key("group.share.partition.max.record.locks", between(100, LOCKS_MAX), "2000",
        "Default of the group setting `share.partition.max.record.locks`."),
    static_key("group.share.record.lock.duration.ms", between(1000, HOUR_MS), "30000",
        "Default of the group setting `share.record.lock.duration.ms`."),
    static_key("group.share.release.backoff.max.ms", between(0, HOUR_MS), "30000",
        "Default of the group setting `share.release.backoff.max.ms`."),
    static_key("group.share.release.backoff.ms", between(0, HOUR_MS), "1000",
        "Default of the group setting `share.release.backoff.ms`."),
    static_key("group.share.session.timeout.ms", int(1), "45000",
        "Default of the group setting `share.session.timeout.ms`."),
];

/// The settings of the broker for share groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupSettings {
    /// `group.share.max.size`.
    pub size_max: u32,
    /// `group.share.max.share.sessions`.
    pub sessions_max: u32,
    /// `errors.deadletterqueue.*`.
    pub dead_letters: DeadLetterSettings,
    session: SessionBounds,
    assignment_interval: Bounded,
    lock_duration: Bounded,
    delivery_count_limit: Bounded,
    record_locks: Bounded,
    backoff_ms: u32,
    backoff_ms_max: u32,
}

/// The effective settings of one share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `share.session.timeout.ms`.
    pub session_timeout_ms: u32,
    /// `share.heartbeat.interval.ms`; less than the session timeout.
    pub heartbeat_interval_ms: u32,
    /// `share.assignment.interval.ms`; may be 0.
    pub assignment_interval_ms: u32,
    /// `share.record.lock.duration.ms`; at most an hour.
    pub lock_duration_ms: u32,
    /// `share.delivery.count.limit`; 1 to 25.
    pub delivery_count_limit: u16,
    /// `share.partition.max.record.locks`; 1 to 10,000.
    pub record_locks_max: u32,
    /// `share.release.backoff.ms`; at most an hour.
    pub backoff_ms: u32,
    /// `share.release.backoff.max.ms`; at most an hour.
    pub backoff_ms_max: u32,
    /// `share.renew.acknowledge.enable`.
    pub may_renew: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_read_committed: bool,
    /// `share.auto.offset.reset`.
    pub offset_reset: ShareOffsetReset,
    /// Whether the group has a [`DeadLetterConfig`].
    pub has_dead_letter_topic: bool,
}

impl ShareGroupConfig {
    /// How long a record waits after a member has released its delivery number `count`, which is at least 1.
    #[must_use]
    pub fn backoff(&self, count: u16) -> Duration {
        let factor = 1_u32.checked_shl((count - 1).into()).unwrap_or(u32::MAX);
        Duration::from_millis(
            self.backoff_ms
                .saturating_mul(factor)
                .min(self.backoff_ms_max)
                .into(),
        )
    }
}

impl ShareGroupSettings {
    /// The settings of a group that has `overrides`, which are clamped to the current bounds.
    #[must_use]
    pub fn of_group(&self, overrides: &Configs) -> ShareGroupConfig {
        let session = self.session.of_group(overrides);
        let text = |key: &str| overrides.get(key).map(String::as_str);
        let number = |key| text(key).and_then(|value| value.parse().ok());
        let limit = self.delivery_count_limit.value(overrides);
        ShareGroupConfig {
            session_timeout_ms: session.session_timeout_ms,
            heartbeat_interval_ms: session.heartbeat_interval_ms,
            assignment_interval_ms: self.assignment_interval.value(overrides),
            lock_duration_ms: self.lock_duration.value(overrides),
            delivery_count_limit: u16::try_from(limit).expect("the bounds keep it small"),
            record_locks_max: self.record_locks.value(overrides),
            backoff_ms: number(BACKOFF).unwrap_or(self.backoff_ms),
            backoff_ms_max: number(BACKOFF_MAX).unwrap_or(self.backoff_ms_max),
            may_renew: text(RENEW) != Some("false"),
            is_read_committed: text(ISOLATION_LEVEL) == Some("read_committed"),
            offset_reset: text(OFFSET_RESET)
                .and_then(|value| value.parse().ok())
                .unwrap_or(ShareOffsetReset::Latest),
            has_dead_letter_topic: DeadLetterConfig::of_group(overrides).is_some(),
        }
    }

    /// Validates the `overrides` of a group against the broker's settings.
    pub(crate) fn check(&self, overrides: &Configs) -> Result<(), SettingError> {
        self.assignment_interval.check(overrides)?;
        self.lock_duration.check(overrides)?;
        self.delivery_count_limit.check(overrides)?;
        self.record_locks.check(overrides)?;
        self.session.check(overrides)
    }
}

impl Layers<'_> {
    /// The broker's effective settings for share groups.
    #[must_use]
    pub fn share_group_settings(&self) -> ShareGroupSettings {
        let count = |name| u32::try_from(self.number(name)).expect("the bounds keep it positive");
        // Kafka rejects a default outside its bounds, but a cluster that began at level 1 may have one.
        let bounded = |key| self.bounded(BROKER, key).including_default();
        ShareGroupSettings {
            size_max: count("group.share.max.size"),
            sessions_max: count("group.share.max.share.sessions"),
            dead_letters: self.dead_letter_settings(),
            session: SessionBounds {
                heartbeat_interval: bounded(HEARTBEAT_INTERVAL),
                session_timeout: bounded(SESSION_TIMEOUT),
            },
            assignment_interval: bounded(ASSIGNMENT_INTERVAL),
            lock_duration: bounded(LOCK_DURATION),
            delivery_count_limit: bounded(DELIVERY_COUNT_LIMIT),
            record_locks: bounded(RECORD_LOCKS),
            backoff_ms: count("group.share.release.backoff.ms"),
            backoff_ms_max: count("group.share.release.backoff.max.ms"),
        }
    }
}

/// A dynamic key with a default.
pub(super) const fn dynamic_key(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    doc: &'static str,
) -> Key {
    key(name, kind, Some(default), doc)
}

const fn static_key(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    doc: &'static str,
) -> Key {
    key(name, kind, Some(default), doc).at_start()
}

const fn between(min: i64, max: i64) -> Kind {
    Kind::Int { min, max }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{SettingsLimits, StaticSettings};

    fn configs(pairs: &[(&str, &str)]) -> Configs {
        Configs::from_iter(
            pairs
                .iter()
                .map(|pair| (pair.0.to_owned(), pair.1.to_owned())),
        )
    }

    #[test]
    fn every_override_takes_effect() {
        let settings = Layers::of_statics(&StaticSettings::default()).share_group_settings();
        let overrides = configs(&[
            (SESSION_TIMEOUT, "50000"),
            (HEARTBEAT_INTERVAL, "6000"),
            (ASSIGNMENT_INTERVAL, "0"),
            (LOCK_DURATION, "20000"),
            (DELIVERY_COUNT_LIMIT, "3"),
            (RECORD_LOCKS, "100"),
            (BACKOFF, "7"),
            (BACKOFF_MAX, "8"),
            (RENEW, "false"),
            (ISOLATION_LEVEL, "read_committed"),
            (OFFSET_RESET, "earliest"),
            (crate::settings::DEAD_LETTER_TOPIC_KEY, "dlq.t"),
        ]);
        assert_eq!(settings.check(&overrides), Ok(()));
        let expected = ShareGroupConfig {
            session_timeout_ms: 50_000,
            heartbeat_interval_ms: 6_000,
            assignment_interval_ms: 0,
            lock_duration_ms: 20_000,
            delivery_count_limit: 3,
            record_locks_max: 100,
            backoff_ms: 7,
            backoff_ms_max: 8,
            may_renew: false,
            is_read_committed: true,
            offset_reset: ShareOffsetReset::Earliest,
            has_dead_letter_topic: true,
        };
        assert_eq!(settings.of_group(&overrides), expected);
    }

    #[test]
    fn every_number_without_a_limit_of_its_own_is_bounded_by_the_broker() {
        let settings = Layers::of_statics(&StaticSettings::default()).share_group_settings();
        for key in GROUP
            .iter()
            .filter(|key| matches!(key.kind, Kind::Int { max, .. } if max > HOUR_MS))
        {
            assert!(
                settings.check(&configs(&[(key.name, "60001")])).is_err(),
                "{}",
                key.name
            );
        }
    }

    #[test]
    fn a_default_applies_outside_the_bounds_but_only_tests_may_have_tiny_ones() {
        let parse =
            |limits| StaticSettings::parse([("group.share.record.lock.duration.ms", "50")], limits);
        assert!(parse(SettingsLimits::default()).is_err());
        let settings =
            Layers::of_statics(&parse(SettingsLimits::TINY).unwrap()).share_group_settings();
        assert_eq!(settings.of_group(&Configs::new()).lock_duration_ms, 50);
    }
}
