//! The settings of consumer groups (KIP-848): those of the broker, and a group's overrides.

use super::error::{BadValue, SettingError};
use super::key::{Key, int, key, same};
use super::kind::Kind;
use super::layers::Layers;
use super::statics::Configs;

const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

/// The settings of one group, sorted by name.
pub static GROUP_KEYS: &[Key] = &[
    key(
        HEARTBEAT_INTERVAL,
        int(1),
        Some("5000"),
        "The interval at which the group's members send heartbeats. It must be within `group.consumer.min.heartbeat.interval.ms` and `group.consumer.max.heartbeat.interval.ms`.",
    )
    .synonyms(&[same("group.consumer.heartbeat.interval.ms")]),
    key(
        SESSION_TIMEOUT,
        int(1),
        Some("45000"),
        "A member that sends no heartbeat for this long is removed from the group. It must be within `group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms`.",
    )
    .synonyms(&[same("group.consumer.session.timeout.ms")]),
];

/// The broker keys, sorted by name.
pub(super) static BROKER: &[Key] = &[
    key(
        "group.consumer.assignors",
        Kind::Choices {
            supported: &["uniform", "range"],
        },
        Some("uniform,range"),
        "The assignors that a consumer can select with `group.remote.assignor`. The first is the default.",
    ),
    key(
        "group.consumer.heartbeat.interval.ms",
        int(1),
        Some("5000"),
        "Default of the group setting `consumer.heartbeat.interval.ms`.",
    ),
    key(
        "group.consumer.max.heartbeat.interval.ms",
        int(1),
        Some("15000"),
        "The maximum heartbeat interval of a consumer group.",
    ),
    key(
        "group.consumer.max.session.timeout.ms",
        int(1),
        Some("60000"),
        "The maximum session timeout of a consumer group.",
    ),
    key(
        "group.consumer.max.size",
        int(1),
        Some("2147483647"),
        "The maximum number of members in a consumer group. `group.max.size` applies to classic groups.",
    ),
    key(
        "group.consumer.migration.policy",
        Kind::Choice {
            supported: &["bidirectional", "upgrade", "downgrade", "disabled"],
        },
        Some("bidirectional"),
        "Whether a group that has members is converted from classic to consumer (`upgrade`) and back (`downgrade`).",
    ),
    key(
        "group.consumer.min.heartbeat.interval.ms",
        int(1),
        Some("5000"),
        "The minimum heartbeat interval of a consumer group.",
    ),
    key(
        "group.consumer.min.session.timeout.ms",
        int(1),
        Some("45000"),
        "The minimum session timeout of a consumer group.",
    ),
    key(
        "group.consumer.session.timeout.ms",
        int(1),
        Some("45000"),
        "Default of the group setting `consumer.session.timeout.ms`.",
    ),
    key(
        "group.coordinator.rebalance.protocols",
        Kind::Choices {
            supported: &["classic", "consumer", "share", "streams"],
        },
        Some("classic,consumer"),
        "Without `consumer`, clients with `group.protocol=consumer` are rejected. `classic` is always enabled, and `share` and `streams` have no effect.",
    ),
];

/// The settings of the broker for consumer groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupSettings {
    /// Whether `group.coordinator.rebalance.protocols` contains `consumer`.
    pub is_enabled: bool,
    /// `group.consumer.assignors`: `uniform` or `range`; not empty.
    pub assignors: Vec<String>,
    /// `group.consumer.max.size`.
    pub size_max: u32,
    /// Whether `group.consumer.migration.policy` allows a classic group to become a consumer group.
    pub may_upgrade: bool,
    /// Whether it allows the reverse.
    pub may_downgrade: bool,
    heartbeat_interval: Bounded,
    session_timeout: Bounded,
}

/// The effective settings of one consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// `consumer.heartbeat.interval.ms`; less than the session timeout.
    pub heartbeat_interval_ms: u32,
    /// `consumer.session.timeout.ms`.
    pub session_timeout_ms: u32,
}

/// The broker's default and inclusive bounds for a group setting, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounded {
    default: u32,
    min: u32,
    max: u32,
}

impl ConsumerGroupSettings {
    /// The settings of a group that has `overrides`.
    ///
    /// The broker's settings may have changed since the overrides were validated. An override is
    /// then clamped to the bounds, and the defaults apply if sessions would expire between
    /// heartbeats.
    #[must_use]
    pub fn of_group(&self, overrides: &Configs) -> GroupSettings {
        let settings = self.clamped(overrides);
        if settings.heartbeat_interval_ms < settings.session_timeout_ms {
            return settings;
        }
        self.clamped(&Configs::new())
    }

    /// Validates the `overrides` of a group against the broker's settings.
    pub(crate) fn check(&self, overrides: &Configs) -> Result<(), SettingError> {
        self.heartbeat_interval
            .check(HEARTBEAT_INTERVAL, overrides)?;
        self.session_timeout.check(SESSION_TIMEOUT, overrides)?;
        let settings = self.clamped(overrides);
        if settings.heartbeat_interval_ms < settings.session_timeout_ms {
            return Ok(());
        }
        Err(SettingError::NotSmaller {
            low_key: HEARTBEAT_INTERVAL,
            low: settings.heartbeat_interval_ms.into(),
            high_key: SESSION_TIMEOUT,
            high: settings.session_timeout_ms.into(),
        })
    }

    fn clamped(&self, overrides: &Configs) -> GroupSettings {
        GroupSettings {
            heartbeat_interval_ms: self.heartbeat_interval.value(HEARTBEAT_INTERVAL, overrides),
            session_timeout_ms: self.session_timeout.value(SESSION_TIMEOUT, overrides),
        }
    }
}

impl Bounded {
    fn value(self, key: &str, overrides: &Configs) -> u32 {
        let own = overrides.get(key).and_then(|value| value.parse().ok());
        own.unwrap_or(self.default).max(self.min).min(self.max)
    }

    fn check(self, key: &'static str, overrides: &Configs) -> Result<(), SettingError> {
        match overrides.get(key) {
            Some(value) if value.parse() != Ok(self.value(key, overrides)) => {
                Err(SettingError::BadValue {
                    key,
                    value: value.clone(),
                    why: BadValue::OutOfBounds {
                        min: self.min.into(),
                        max: self.max.into(),
                    },
                })
            }
            _ => Ok(()),
        }
    }
}

impl Layers<'_> {
    /// The broker's effective settings for consumer groups.
    #[must_use]
    pub fn consumer_group_settings(&self) -> ConsumerGroupSettings {
        let text = |name| self.broker_value(name).expect("it has a default").value;
        let count = |name| u32::try_from(self.number(name)).expect("the bounds keep it positive");
        let policy = text("group.consumer.migration.policy");
        let protocols = text("group.coordinator.rebalance.protocols");
        let assignors = text("group.consumer.assignors");
        ConsumerGroupSettings {
            is_enabled: protocols.split(',').any(|it| it == "consumer"),
            assignors: assignors.split(',').map(str::to_owned).collect(),
            size_max: count("group.consumer.max.size"),
            may_upgrade: matches!(&*policy, "bidirectional" | "upgrade"),
            may_downgrade: matches!(&*policy, "bidirectional" | "downgrade"),
            heartbeat_interval: Bounded {
                default: count("group.consumer.heartbeat.interval.ms"),
                min: count("group.consumer.min.heartbeat.interval.ms"),
                max: count("group.consumer.max.heartbeat.interval.ms"),
            },
            session_timeout: Bounded {
                default: count("group.consumer.session.timeout.ms"),
                min: count("group.consumer.min.session.timeout.ms"),
                max: count("group.consumer.max.session.timeout.ms"),
            },
        }
    }

    /// Returns an error if the default session would expire between two heartbeats.
    pub(super) fn find_short_session(&self) -> Option<SettingError> {
        let low_key = "group.consumer.heartbeat.interval.ms";
        let high_key = "group.consumer.session.timeout.ms";
        let (low, high) = (self.number(low_key), self.number(high_key));
        (low >= high).then_some(SettingError::NotSmaller {
            low_key,
            low,
            high_key,
            high,
        })
    }
}
