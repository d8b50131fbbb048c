//! The settings for cluster levels (ADR 45).

use highwater_types::{ClusterLevel, LevelRange};

use super::error::{BadValue, SettingError};
use super::key::{Key, key};
use super::kind::Kind;
use super::statics::StaticSettings;

const INITIAL: &str = "initial.cluster.level";
const TESTING_MAX: &str = "testing.cluster.level.max";

/// The broker keys.
pub(super) static BROKER: &[Key] = &[key(
    INITIAL,
    Kind::Int { min: 1, max: u8::MAX as i64 },
    None,
    "The cluster level at which this node creates a new cluster. By default, the highest that all nodes in `cluster.nodes` support.",
)
.at_start()];

/// The broker key for testing upgrades. It is accepted, but neither described nor suggested.
pub(super) static TESTING_BROKER: Key = key(
    TESTING_MAX,
    Kind::Int { min: ClusterLevel::FIRST.0 as i64, max: ClusterLevel::TESTING.0 as i64 },
    None,
    "The highest cluster level that this node supports. With the one after the released levels, the node acts as the next release.",
)
.at_start();

/// The group key that [`ClusterLevel::TESTING`] adds. It is accepted, but neither described nor suggested.
pub(super) static TESTING_GROUP: Key = Key {
    level_of: |_| ClusterLevel::TESTING,
    ..key(
        "testing.next.level.label",
        Kind::Text,
        None,
        "It has no effect.",
    )
};

impl StaticSettings {
    /// The cluster levels that this node supports.
    #[must_use]
    pub fn supported_levels(&self) -> LevelRange {
        self.level(TESTING_MAX)
            .map_or(LevelRange::RELEASED, LevelRange::up_to)
    }

    /// `initial.cluster.level`, which this node supports.
    #[must_use]
    pub fn initial_level(&self) -> Option<ClusterLevel> {
        self.level(INITIAL)
    }

    /// Returns an error if this node does not support `initial.cluster.level`.
    pub(super) fn find_unsupported_level(&self) -> Option<SettingError> {
        let supported = self.supported_levels();
        let level = self
            .initial_level()
            .filter(|level| !supported.contains(*level))?;
        Some(SettingError::BadValue {
            key: INITIAL,
            value: level.to_string(),
            why: BadValue::OutOfBounds {
                min: supported.min.0.into(),
                max: supported.max.0.into(),
            },
        })
    }

    fn level(&self, key: &str) -> Option<ClusterLevel> {
        Some(ClusterLevel(
            self.value(key)?.parse().expect("the bounds keep it small"),
        ))
    }
}
