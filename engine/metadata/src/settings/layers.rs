//! Resolves a setting's effective value from its configuration levels.
//!
//! ```text
//! topic override > per-broker dynamic > cluster-wide dynamic > file and command line > default
//! ```
//! Source: KIP-226 for the order, KIP-524 for synonyms.

use highwater_types::Secret;

use super::error::SettingError;
use super::key::{Key, SettingsLimits, Synonym};
use super::majority::MajorityDefaults;
use super::registry::{broker_key, topic_key};
use super::statics::{Configs, StaticSettings};
use super::value::{BrokerConfigs, SettingValue};

/// Where an effective value comes from; the numbers are those of Kafka's DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Set on the topic.
    DynamicTopic = 1,
    /// Set dynamically for this broker.
    DynamicBroker = 2,
    /// Set dynamically for all brokers.
    DynamicDefaultBroker = 3,
    /// From the file or the command line.
    Static = 4,
    /// Not set at any level.
    Default = 5,
    /// Set on the group.
    DynamicGroup = 8,
}

/// One value of a setting and where it comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcedValue {
    /// The key that holds it: the setting itself or a synonym.
    pub key: &'static str,
    /// The value, in that key's unit; a placeholder for a secret, which only [`Layers::secret`] returns.
    pub value: String,
    /// Where it comes from.
    pub source: Source,
}

/// All levels of broker settings. Topic overrides are passed as arguments.
#[derive(Clone, Copy, Debug)]
pub struct Layers<'a> {
    /// From the file and the command line.
    pub statics: &'a StaticSettings,
    /// What replaces `statics` where the brokers differ.
    pub majority: &'a MajorityDefaults,
    /// Dynamic, on all brokers.
    pub cluster: &'a BrokerConfigs,
    /// Dynamic, on this broker.
    pub broker: &'a BrokerConfigs,
}

/// The levels of broker settings, in order of precedence.
const LEVELS: [Source; 3] = [
    Source::DynamicBroker,
    Source::DynamicDefaultBroker,
    Source::Static,
];

static NO_CONFIGS: BrokerConfigs = BrokerConfigs::new();
static NO_MAJORITY: MajorityDefaults = MajorityDefaults::NONE;

impl<'a> Layers<'a> {
    /// Creates layers that hold only the static settings.
    #[must_use]
    pub fn of_statics(statics: &'a StaticSettings) -> Self {
        Self {
            statics,
            majority: &NO_MAJORITY,
            cluster: &NO_CONFIGS,
            broker: &NO_CONFIGS,
        }
    }

    /// Returns the effective value of the broker key `name`, or `None` if it is unset and has no
    /// default.
    ///
    /// # Panics
    /// If the key does not exist. Callers pass literal key names.
    #[must_use]
    pub fn broker_value(&self, name: &'static str) -> Option<SourcedValue> {
        self.chain_of(name).into_iter().next()
    }

    /// Returns the static settings that a dynamic setting overrides, each with its effective value.
    pub fn overridden(&self) -> impl Iterator<Item = SourcedValue> {
        let given = self.statics.values().iter();
        given.filter_map(|(name, value)| {
            let key = broker_key(name).ok().filter(|key| key.name == name)?;
            let is_overridden = self.given(key.name)? != value;
            let effective = self.broker_value(key.name)?;
            (is_overridden && effective.source < Source::Static).then_some(effective)
        })
    }

    /// Returns the effective value of the secret broker key `name`, if it is set.
    #[must_use]
    pub fn secret(&self, name: &'static str) -> Option<&'a Secret> {
        self.given(name)?.secret()
    }

    /// Returns the value of the broker key `name` at the highest level that sets it.
    #[must_use]
    pub fn given(&self, name: &str) -> Option<&'a SettingValue> {
        LEVELS.into_iter().find_map(|level| self.at(level, name))
    }

    /// The value of the broker key `name` at one of [`LEVELS`].
    fn at(&self, level: Source, name: &str) -> Option<&'a SettingValue> {
        match level {
            Source::DynamicBroker => self.broker.get(name),
            Source::DynamicDefaultBroker => self.cluster.get(name),
            _ => self.majority.value(name, self.statics),
        }
    }

    /// These layers without the dynamic settings.
    pub(super) fn without_dynamic(&self) -> Self {
        Self {
            majority: self.majority,
            ..Self::of_statics(self.statics)
        }
    }

    /// Returns the effective value of the topic key `name`, in that key's unit.
    ///
    /// # Panics
    /// If the key does not exist. Callers pass literal key names.
    #[must_use]
    pub fn topic_value(&self, name: &'static str, overrides: &Configs) -> SourcedValue {
        let key = topic_key(name).expect("the key is in the table");
        if let Some(value) = overrides.get(name) {
            return SourcedValue {
                key: name,
                value: value.clone(),
                source: Source::DynamicTopic,
            };
        }
        let below = self.broker_default(key);
        below.unwrap_or_else(|| SourcedValue {
            key: key.name,
            value: key.default.expect("a topic key has a default").to_owned(),
            source: Source::Default,
        })
    }

    /// Returns a topic key's default from the broker settings, in the topic key's unit.
    fn broker_default(&self, key: &'static Key) -> Option<SourcedValue> {
        LEVELS.into_iter().find_map(|source| {
            key.synonyms.iter().find_map(|synonym| {
                let value = converted(self.at(source, synonym.key)?.shown(), *synonym);
                Some(SourcedValue {
                    key: key.name,
                    value,
                    source,
                })
            })
        })
    }

    /// Returns a broker key's values at all levels where it is set, the effective one first.
    pub(super) fn chain_of(&self, name: &'static str) -> Vec<SourcedValue> {
        let key = broker_key(name).expect("the key is in the table");
        let at = |value: &str, source| SourcedValue {
            key: key.name,
            value: value.to_owned(),
            source,
        };
        let given = |source| Some(at(self.at(source, key.name)?.shown(), source));
        let mut chain = Vec::from_iter(LEVELS.into_iter().filter_map(given));
        let derived = self.derived_default(key).map(|value| value.to_string());
        let default = derived.or_else(|| key.default.map(str::to_owned));
        chain.extend(default.map(|value| at(&value, Source::Default)));
        chain
    }

    /// Validates stored values, except for the minimum of `segment.bytes`, which may have changed
    /// since they were stored.
    ///
    /// # Errors
    /// The first setting that this version rejects.
    pub(crate) fn check_stored(
        configs: &Configs,
        find: fn(&str) -> Result<&'static Key, SettingError>,
    ) -> Result<(), SettingError> {
        configs
            .iter()
            .try_for_each(|(name, value)| find(name)?.check(value, SettingsLimits::TINY).map(drop))
    }

    /// Returns the first conflict between two effective settings.
    pub(crate) fn find_conflict(&self) -> Option<SettingError> {
        const ORDERED: &[(&str, &str)] = &[
            (
                "group.consumer.min.heartbeat.interval.ms",
                "group.consumer.heartbeat.interval.ms",
            ),
            (
                "group.consumer.heartbeat.interval.ms",
                "group.consumer.max.heartbeat.interval.ms",
            ),
            (
                "group.consumer.min.session.timeout.ms",
                "group.consumer.session.timeout.ms",
            ),
            (
                "group.consumer.session.timeout.ms",
                "group.consumer.max.session.timeout.ms",
            ),
            (
                "group.min.session.timeout.ms",
                "group.max.session.timeout.ms",
            ),
            (
                "log.cleaner.min.compaction.lag.ms",
                "log.cleaner.max.compaction.lag.ms",
            ),
        ];
        let misordered = ORDERED.iter().find_map(|(low_key, high_key)| {
            let (low, high) = (self.number(low_key), self.number(high_key));
            (low > high).then_some(SettingError::Conflict {
                low_key,
                low,
                high_key,
                high,
            })
        });
        misordered
            .or_else(|| self.find_short_session())
            .or_else(|| self.find_lockout())
    }

    /// Returns the effective value of a numeric broker key.
    ///
    /// # Panics
    /// If the value is not a number. Values are validated when they are set.
    pub(super) fn number(&self, name: &'static str) -> i64 {
        let sourced = self.broker_value(name).expect("a number has a default");
        sourced
            .value
            .parse()
            .expect("values are checked when they are set")
    }
}

/// Converts a synonym's value to the unit of the topic key. A negative value means no limit.
fn converted(value: &str, synonym: Synonym) -> String {
    if synonym.factor == 1 {
        return value.to_owned();
    }
    let number: i64 = value.parse().expect("values are checked when they are set");
    if number < 0 {
        "-1".to_owned()
    } else {
        number.saturating_mul(synonym.factor).to_string()
    }
}
