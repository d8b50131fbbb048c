//! Translates Kafka's topic setting `flush.messages` to `durability`.
//!
//! A limit on unflushed records is met by `durability=fsync`. The translation happens when the
//! setting changes, so `durability` alone says what an acknowledgement guarantees.

use super::error::AlterConfigError;
use super::record::ConfigChange;
use crate::settings::{BadValue, Configs, LONG_MAX, SettingError};

const FLUSH_MESSAGES: &str = "flush.messages";
const DURABILITY: &str = "durability";

/// Whether a topic with these `overrides` limits the number of unflushed records.
pub(super) fn requires_fsync(overrides: &Configs) -> bool {
    is_limit(overrides.get(FLUSH_MESSAGES))
}

/// Completes `changes` to a topic with the `present` overrides: if the topic ends up with a
/// `flush.messages` limit, its `durability=replicated` is removed.
///
/// # Errors
/// [`AlterConfigError::Setting`] if `changes` set `durability=replicated` on such a topic.
pub(super) fn translate_flush_messages(
    present: &Configs,
    mut changes: Vec<ConfigChange>,
) -> Result<Vec<ConfigChange>, AlterConfigError> {
    let change_of = |key| changes.iter().find(|change| change.key == key);
    let after = |key| change_of(key).map_or(present.get(key), |change| change.value.as_ref());
    let is_replicated = after(DURABILITY).is_some_and(|value| value == "replicated");
    if !is_replicated || !is_limit(after(FLUSH_MESSAGES)) {
        return Ok(changes);
    }
    if change_of(DURABILITY).is_some() {
        return Err(AlterConfigError::Setting(SettingError::BadValue {
            key: DURABILITY,
            value: "replicated".to_owned(),
            why: BadValue::Excluded { by: FLUSH_MESSAGES },
        }));
    }
    changes.push(ConfigChange {
        key: DURABILITY.to_owned(),
        value: None,
    });
    Ok(changes)
}

fn is_limit(flush_messages: Option<&String>) -> bool {
    flush_messages.is_some_and(|value| value != LONG_MAX)
}
