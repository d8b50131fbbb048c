//! Looks up topic, group and broker keys by name or alias.

use super::broker_keys::BROKER_KEYS;
use super::error::SettingError;
use super::http_keys::HTTP_KEYS;
use super::key::Key;
use super::listener_keys::{LISTENER_KEYS, split_override};
use super::metrics_keys::METRICS_KEYS;
use super::nearest::nearest;
use super::security_keys::SECURITY_KEYS;
use super::topic_keys::TOPIC_KEYS;
use super::value::shown_key;
use super::{compat_keys, dead_letters, kafka_only, level_keys, quota_keys, share_keys};

/// Finds a topic key.
///
/// # Errors
/// [`SettingError::KafkaOnly`] for a key that only Kafka has, else [`SettingError::UnknownKey`]
/// with the nearest match.
pub fn topic_key(name: &str) -> Result<&'static Key, SettingError> {
    find(topic_keys(), "topic", kafka_only::topic, name)
}

/// Finds a group key.
///
/// # Errors
/// As [`topic_key`].
pub fn group_key(name: &str) -> Result<&'static Key, SettingError> {
    if level_keys::TESTING_GROUP.has_name(name) {
        return Ok(&level_keys::TESTING_GROUP);
    }
    find(group_keys(), "group", kafka_only::group, name)
}

/// Finds a broker key. For a listener's override, finds the key that it overrides.
///
/// # Errors
/// [`SettingError::KafkaOnly`] for a key that only Kafka has, else [`SettingError::UnknownKey`]
/// with the nearest match.
pub fn broker_key(name: &str) -> Result<&'static Key, SettingError> {
    if let Some((_, key)) = split_override(name) {
        return Ok(key);
    }
    if level_keys::TESTING_BROKER.has_name(name) {
        return Ok(&level_keys::TESTING_BROKER);
    }
    if let Some(key) = super::memory_keys::TESTING
        .iter()
        .find(|key| key.has_name(name))
    {
        return Ok(key);
    }
    let mut found = find(broker_keys(), "broker", kafka_only::broker, name);
    // The name that is spelled most like a topic key is often not its broker default.
    if let Err(SettingError::UnknownKey { nearest, .. }) = &mut found
        && let Some(synonym) = topic_key(name).ok().and_then(|key| key.synonyms.first())
    {
        *nearest = Some(synonym.key);
    }
    found
}

/// The first broker key among `names` that is [privileged](Key::is_privileged).
pub fn privileged_key<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'static Key> {
    let privileged = Vec::from_iter(broker_keys().filter(|key| key.is_privileged));
    names.find_map(|name| privileged.iter().copied().find(|key| key.has_name(name)))
}

/// All accepted topic keys; those that have an effect come first.
pub fn topic_keys() -> impl Iterator<Item = &'static Key> + Clone {
    TOPIC_KEYS
        .iter()
        .chain(dead_letters::TOPIC)
        .chain(quota_keys::TOPIC)
        .chain(super::remote_keys::TOPIC)
        .chain(compat_keys::TOPIC)
}

/// All group keys, sorted by name.
pub fn group_keys() -> impl Iterator<Item = &'static Key> + Clone {
    super::group_keys::GROUP
        .iter()
        .chain(dead_letters::GROUP)
        .chain(share_keys::GROUP)
}

/// The broker keys that have an effect: general ones, then those of each feature.
pub fn effective_broker_keys() -> impl Iterator<Item = &'static Key> + Clone {
    [
        BROKER_KEYS,
        super::group_keys::BROKER,
        share_keys::BROKER,
        dead_letters::BROKER,
        LISTENER_KEYS,
        HTTP_KEYS,
        SECURITY_KEYS,
        quota_keys::BROKER,
        METRICS_KEYS,
        super::memory_keys::BROKER,
        super::remote_keys::BROKER,
        level_keys::BROKER,
    ]
    .into_iter()
    .flatten()
}

/// All accepted broker keys; those that have an effect come first.
pub fn broker_keys() -> impl Iterator<Item = &'static Key> + Clone {
    effective_broker_keys().chain(compat_keys::BROKER)
}

fn find(
    keys: impl Iterator<Item = &'static Key> + Clone,
    level: &'static str,
    kafka_only: fn(&str) -> Option<&'static str>,
    name: &str,
) -> Result<&'static Key, SettingError> {
    keys.clone().find(|key| key.has_name(name)).ok_or_else(|| {
        let key = shown_key(name).into_owned();
        match kafka_only(name) {
            Some(why) => SettingError::KafkaOnly { level, key, why },
            None => SettingError::UnknownKey {
                level,
                key,
                nearest: nearest(name, keys.map(|key| key.name)),
            },
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Kind, Support, Update};

    /// The dynamic settings with free text that names no destination, file or identity, or only
    /// a topic for which the rights of the setting's author are checked at each use.
    const UNPRIVILEGED_TEXTS: &[&str] = &[
        "errors.deadletterqueue.topic.name.prefix",
        "errors.deadletterqueue.topic.name",
    ];

    /// A new kind counts as free text until it is listed here.
    fn is_free_text(kind: Kind) -> bool {
        !matches!(
            kind,
            Kind::Bool
                | Kind::Int { .. }
                | Kind::Long { .. }
                | Kind::Double { .. }
                | Kind::GzipLevel
                | Kind::Choice { .. }
                | Kind::Choices { .. }
                | Kind::OffsetReset
                | Kind::CleanupPolicy
                | Kind::ThrottledReplicas
                | Kind::ConnectionCounts
        )
    }

    #[test]
    fn every_dynamic_setting_with_free_text_is_classified() {
        let unmarked = (broker_keys().chain(topic_keys()).chain(group_keys()))
            .filter(|key| key.update == Update::Dynamic && key.support == Support::Full)
            .filter(|key| is_free_text(key.kind) && !key.is_privileged);
        assert_eq!(
            Vec::from_iter(unmarked.map(|key| key.name)),
            UNPRIVILEGED_TEXTS,
            "add `.privileged()` if the value names a destination, a file or an identity"
        );
    }

    #[test]
    fn no_setting_is_marked_where_the_mark_is_not_enforced() {
        for key in topic_keys().chain(group_keys()).chain(LISTENER_KEYS) {
            assert!(!key.is_privileged, "{}", key.name);
        }
    }

    #[test]
    fn the_settings_of_logins_acls_and_the_audit_log_are_static() {
        for key in SECURITY_KEYS.iter().chain(LISTENER_KEYS).chain(HTTP_KEYS) {
            assert_eq!(key.update, Update::AtStart, "{}", key.name);
        }
    }
}
