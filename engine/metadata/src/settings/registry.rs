//! Looks up topic and broker keys by name or alias.

use super::broker_keys::BROKER_KEYS;
use super::error::SettingError;
use super::kafka_only;
use super::key::Key;
use super::nearest::nearest;
use super::topic_keys::TOPIC_KEYS;

/// Finds a topic key.
///
/// # Errors
/// [`SettingError::KafkaOnly`] for a key that only Kafka has, else [`SettingError::UnknownKey`]
/// with the nearest match.
pub fn topic_key(name: &str) -> Result<&'static Key, SettingError> {
    find(TOPIC_KEYS, "topic", kafka_only::topic, name)
}

/// Finds a broker key.
///
/// # Errors
/// [`SettingError::KafkaOnly`] for a key that only Kafka has, else [`SettingError::UnknownKey`]
/// with the nearest match.
pub fn broker_key(name: &str) -> Result<&'static Key, SettingError> {
    find(BROKER_KEYS, "broker", kafka_only::broker, name)
}

fn find(
    table: &'static [Key],
    level: &'static str,
    kafka_only: fn(&str) -> Option<&'static str>,
    name: &str,
) -> Result<&'static Key, SettingError> {
    table.iter().find(|key| key.has_name(name)).ok_or_else(|| {
        let key = name.chars().take(100).collect();
        match kafka_only(name) {
            Some(why) => SettingError::KafkaOnly { level, key, why },
            None => SettingError::UnknownKey {
                level,
                key,
                nearest: nearest(name, table.iter().map(|key| key.name)),
            },
        }
    })
}
