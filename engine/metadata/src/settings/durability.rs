//! The durability of a topic, and how it follows from `durability` and Kafka's `flush.messages`.
//!
//! The leader acknowledges by this setting, and the controller derives from it what a replica may
//! have lost in a power loss. They must agree, so it never depends on one broker's settings: a
//! topic without an override uses [`crate::Topic::default_durability`], which is in the metadata.

use super::{BadValue, Configs, LONG_MAX, SettingError};

/// The key of both the topic setting and the broker's default.
pub(super) const KEY: &str = "durability";
const FLUSH_MESSAGES: &str = "flush.messages";

/// The guarantee that an acknowledgement gives on a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// The records are on disk.
    #[default]
    Fsync,
    /// The records are in the page cache of the in-sync replicas.
    Replicated,
}

impl Durability {
    /// The durability that a topic's `overrides` ask for, if any. Every limit on unflushed records
    /// is met by `fsync`.
    pub(crate) fn of_overrides(overrides: &Configs) -> Option<Self> {
        if limits_unflushed(overrides) {
            Some(Self::Fsync)
        } else {
            overrides.get(KEY).map(|value| Self::parse(value))
        }
    }

    /// Rejects `overrides` that have both `durability=replicated` and a `flush.messages` limit.
    pub(crate) fn check_overrides(overrides: &Configs) -> Result<(), SettingError> {
        match overrides.get(KEY) {
            Some(value)
                if Self::parse(value) == Self::Replicated && limits_unflushed(overrides) =>
            {
                Err(SettingError::BadValue {
                    key: KEY,
                    value: value.clone(),
                    why: BadValue::Excluded { by: FLUSH_MESSAGES },
                })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Parses a value that was validated when it was set.
    pub(super) fn parse(value: &str) -> Self {
        match value {
            "replicated" => Self::Replicated,
            _ => Self::Fsync,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Fsync => "fsync",
            Self::Replicated => "replicated",
        }
    }
}

fn limits_unflushed(overrides: &Configs) -> bool {
    overrides
        .get(FLUSH_MESSAGES)
        .is_some_and(|value| value != LONG_MAX)
}
