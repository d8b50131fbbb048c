//! The settings of consumer groups (KIP-848): those of the broker, and a group's overrides.

use super::error::{BadValue, SettingError};
use super::key::{Key, int, key, same};
use super::kind::Kind;
use super::layers::Layers;
use super::statics::Configs;

const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

/// The settings of one group, sorted by name.
pub(super) static GROUP: &[Key] = &[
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
        "Without `consumer`, clients with `group.protocol=consumer` are rejected. `classic` and `share` are always enabled, and `streams` has no effect.",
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
    session: SessionBounds,
}

/// The effective settings of one consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// `consumer.heartbeat.interval.ms`; less than the session timeout.
    pub heartbeat_interval_ms: u32,
    /// `consumer.session.timeout.ms`.
    pub session_timeout_ms: u32,
}

/// The heartbeat interval and the session timeout of one group type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SessionBounds {
    pub(super) heartbeat_interval: Bounded,
    pub(super) session_timeout: Bounded,
}

/// The broker's default and inclusive bounds for the group setting `key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounded {
    key: &'static str,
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
        self.session.of_group(overrides)
    }

    /// Validates the `overrides` of a group against the broker's settings.
    pub(crate) fn check(&self, overrides: &Configs) -> Result<(), SettingError> {
        self.session.check(overrides)
    }
}

impl SessionBounds {
    pub(super) fn of_group(&self, overrides: &Configs) -> GroupSettings {
        let settings = self.clamped(overrides);
        if settings.heartbeat_interval_ms < settings.session_timeout_ms {
            return settings;
        }
        self.clamped(&Configs::new())
    }

    pub(super) fn check(&self, overrides: &Configs) -> Result<(), SettingError> {
        self.heartbeat_interval.check(overrides)?;
        self.session_timeout.check(overrides)?;
        let settings = self.clamped(overrides);
        if settings.heartbeat_interval_ms < settings.session_timeout_ms {
            return Ok(());
        }
        Err(SettingError::NotSmaller {
            low_key: self.heartbeat_interval.key,
            low: settings.heartbeat_interval_ms.into(),
            high_key: self.session_timeout.key,
            high: settings.session_timeout_ms.into(),
        })
    }

    fn clamped(&self, overrides: &Configs) -> GroupSettings {
        GroupSettings {
            heartbeat_interval_ms: self.heartbeat_interval.value(overrides),
            session_timeout_ms: self.session_timeout.value(overrides),
        }
    }
}

impl Bounded {
    pub(super) fn including_default(self) -> Self {
        Self {
            min: self.min.min(self.default),
            max: self.max.max(self.default),
            ..self
        }
    }

    pub(super) fn value(self, overrides: &Configs) -> u32 {
        let own = overrides.get(self.key).and_then(|value| value.parse().ok());
        own.unwrap_or(self.default).max(self.min).min(self.max)
    }

    pub(super) fn check(self, overrides: &Configs) -> Result<(), SettingError> {
        match overrides.get(self.key) {
            Some(value) if value.parse() != Ok(self.value(overrides)) => {
                Err(SettingError::BadValue {
                    key: self.key,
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
            is_enabled: protocols.split(',').any(|protocol| protocol == "consumer"),
            assignors: assignors.split(',').map(str::to_owned).collect(),
            size_max: count("group.consumer.max.size"),
            may_upgrade: matches!(&*policy, "bidirectional" | "upgrade"),
            may_downgrade: matches!(&*policy, "bidirectional" | "downgrade"),
            session: SessionBounds {
                heartbeat_interval: self.bounded(BROKER, HEARTBEAT_INTERVAL),
                session_timeout: self.bounded(BROKER, SESSION_TIMEOUT),
            },
        }
    }

    /// For the group key `TYPE.NAME`, reads `group.TYPE.NAME`, `group.TYPE.min.NAME` and
    /// `group.TYPE.max.NAME`, which must be in `table`.
    pub(super) fn bounded(&self, table: &[Key], key: &'static str) -> Bounded {
        let (group_type, name) = key.split_once('.').expect("a group key has a prefix");
        let [default, min, max] = ["", "min.", "max."].map(|bound| {
            let name = format!("group.{group_type}.{bound}{name}");
            let found = table.iter().find(|key| key.name == name);
            let number = self.number(found.expect("the key is in the table").name);
            u32::try_from(number).expect("the bounds keep it positive")
        });
        Bounded {
            key,
            default,
            min,
            max,
        }
    }

    /// Returns an error if a default session would expire between two heartbeats.
    pub(super) fn find_short_session(&self) -> Option<SettingError> {
        let pairs = [
            (
                "group.consumer.heartbeat.interval.ms",
                "group.consumer.session.timeout.ms",
            ),
            (
                "group.share.heartbeat.interval.ms",
                "group.share.session.timeout.ms",
            ),
        ];
        pairs.into_iter().find_map(|(low_key, high_key)| {
            let (low, high) = (self.number(low_key), self.number(high_key));
            (low >= high).then_some(SettingError::NotSmaller {
                low_key,
                low,
                high_key,
                high,
            })
        })
    }
}
