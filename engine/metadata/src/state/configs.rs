//! Validates setting changes (AlterConfigs; IncrementalAlterConfigs, KIP-339) and produces their
//! records.

use std::collections::BTreeSet;

use highwater_types::BrokerId;

use super::MetadataState;
use super::apply::configure;
use super::create::default_durability_of;
use super::error::{AlterConfigError, UnknownTopic};
use super::record::{ConfigChange, MetadataRecord, Topic};
use crate::mapping::RULES_SETTING;
use crate::settings::{
    BadValue, Configs, Durability, Key, SettingError, SettingsLimits, StaticSettings, Update,
    broker_key, shown_configs, shown_key, topic_key,
};

/// The maximum length of a stored value, as in Kafka: older versions of DescribeConfigs cannot
/// return a longer one. APPEND can build a list that is longer than any request.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// The type of an IncrementalAlterConfigs operation. Source: KIP-339.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOpKind {
    /// Sets the value.
    Set,
    /// Removes the override, so that the next lower layer applies again.
    Delete,
    /// Adds items to a list.
    Append,
    /// Removes items from a list.
    Subtract,
}

/// One change that a client asks for. It has no `Debug`, because its value may be a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigOp {
    /// The key, in any accepted spelling.
    pub key: String,
    /// What to do.
    pub kind: ConfigOpKind,
    /// The value; may be `None` only for DELETE.
    pub value: Option<String>,
}

impl ConfigOp {
    /// Gives `key` the value `value`.
    #[must_use]
    pub fn set(key: &str, value: Option<&str>) -> Self {
        let value = value.map(str::to_owned);
        Self {
            key: key.to_owned(),
            kind: ConfigOpKind::Set,
            value,
        }
    }
}

/// What a set of overrides belongs to, as far as that affects their validation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConfigOwner {
    InternalTopic,
    /// Any other topic, a group, a broker or the cluster.
    Other,
}

impl ConfigOwner {
    pub(super) fn of_topic(is_internal: bool) -> Self {
        if is_internal {
            Self::InternalTopic
        } else {
            Self::Other
        }
    }

    /// Whether the override of `key` must not be deleted. Internal topics store committed offsets
    /// that may be old but still current, so they must keep their `compact` policy.
    fn protects(self, key: &str) -> bool {
        self == Self::InternalTopic && key == "cleanup.policy"
    }
}

impl MetadataState {
    /// The record that changes settings of the topic `name`.
    ///
    /// # Errors
    /// [`AlterConfigError`]; nothing changes.
    pub fn alter_topic_configs(
        &self,
        name: &str,
        ops: &[ConfigOp],
        limits: SettingsLimits,
        default_durability: Durability,
    ) -> Result<MetadataRecord, AlterConfigError> {
        let topic = self.topic(name).ok_or(UnknownTopic)?;
        let changes = checked_changes(
            &topic.configs,
            ops,
            limits.at_level(self.level),
            ConfigOwner::of_topic(topic.internal),
        )?;
        topic_configured(topic, changes, default_durability)
    }

    /// The record that gives the topic `name` exactly these settings: Kafka's old AlterConfigs.
    ///
    /// # Errors
    /// [`AlterConfigError`]; nothing changes.
    pub fn replace_topic_configs(
        &self,
        name: &str,
        configs: &[(String, Option<String>)],
        limits: SettingsLimits,
        default_durability: Durability,
    ) -> Result<MetadataRecord, AlterConfigError> {
        let topic = self.topic(name).ok_or(UnknownTopic)?;
        let ops: Vec<ConfigOp> = configs
            .iter()
            .map(|(key, value)| ConfigOp::set(key, value.as_deref()))
            .collect();
        let changes = checked_changes(
            &topic.configs,
            &ops,
            limits.at_level(self.level),
            ConfigOwner::of_topic(topic.internal),
        )?;
        let changes = with_others_deleted(
            &topic.configs,
            changes,
            ConfigOwner::of_topic(topic.internal),
        );
        topic_configured(topic, changes, default_durability)
    }

    /// The record that changes dynamic settings of one broker, or of all with `None`.
    ///
    /// # Errors
    /// [`AlterConfigError`]; nothing changes.
    pub fn alter_broker_configs(
        &self,
        broker: Option<BrokerId>,
        ops: &[ConfigOp],
        statics: &StaticSettings,
    ) -> Result<MetadataRecord, AlterConfigError> {
        let present = &self.dynamic_configs(broker);
        let changes = checked_broker_changes(present, ops, statics.limits().at_level(self.level))?;
        self.check_conflicts(broker, &changes, statics)?;
        Ok(MetadataRecord::BrokerConfigured { broker, changes })
    }

    /// The record that replaces all dynamic settings of a broker, or of all with `None`, by these.
    ///
    /// # Errors
    /// [`AlterConfigError`]; nothing changes.
    pub fn replace_broker_configs(
        &self,
        broker: Option<BrokerId>,
        configs: &[(String, Option<String>)],
        statics: &StaticSettings,
    ) -> Result<MetadataRecord, AlterConfigError> {
        let present = &self.dynamic_configs(broker);
        let ops: Vec<ConfigOp> = configs
            .iter()
            .map(|(key, value)| ConfigOp::set(key, value.as_deref()))
            .collect();
        let changes = checked_broker_changes(present, &ops, statics.limits().at_level(self.level))?;
        let changes = with_others_deleted(present, changes, ConfigOwner::Other);
        self.check_conflicts(broker, &changes, statics)?;
        Ok(MetadataRecord::BrokerConfigured { broker, changes })
    }

    /// The dynamic settings of one broker, or of all with `None`, with placeholders for secrets.
    pub(crate) fn dynamic_configs(&self, broker: Option<BrokerId>) -> Configs {
        shown_configs(broker.map_or(&self.cluster_configs, |broker| self.broker_configs(broker)))
    }

    /// Returns the records that remove a broker and its dynamic settings, since its id may be
    /// reused.
    #[must_use]
    pub fn unregister_broker(&self, broker: BrokerId) -> Vec<MetadataRecord> {
        let changes = with_others_deleted(
            &self.dynamic_configs(Some(broker)),
            Vec::new(),
            ConfigOwner::Other,
        );
        let configured = (!changes.is_empty()).then_some(MetadataRecord::BrokerConfigured {
            broker: Some(broker),
            changes,
        });
        let removed = MetadataRecord::BrokerRemoved { broker };
        configured.into_iter().chain([removed]).collect()
    }

    /// Rejects changes that would make two effective settings conflict, or two brokers' mapping
    /// rules.
    fn check_conflicts(
        &self,
        broker: Option<BrokerId>,
        changes: &[ConfigChange],
        statics: &StaticSettings,
    ) -> Result<(), AlterConfigError> {
        let rules = changes.iter().find(|change| change.key == RULES_SETTING);
        if let Some(value) = rules
            .and_then(|change| Some(change.value.as_ref()?.shown().to_owned()))
            .filter(|_| broker.is_some())
        {
            let why = "the rules apply to the whole cluster, so they cannot be set for one broker";
            return Err(AlterConfigError::Setting(SettingError::BadValue {
                key: RULES_SETTING,
                value,
                why: BadValue::Unsupported { why },
            }));
        }
        let mut after = self.clone();
        after.configure_broker(broker, changes);
        let brokers = broker
            .into_iter()
            .chain(after.broker_configs.keys().copied());
        let affected = brokers.chain([BrokerId(1)]).collect::<BTreeSet<_>>();
        match affected
            .into_iter()
            .find_map(|broker| after.layers(broker, statics).find_conflict())
        {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }
}

/// Validates operations on a topic's settings, given its `present` overrides.
pub(super) fn checked_changes(
    present: &Configs,
    ops: &[ConfigOp],
    limits: SettingsLimits,
    owner: ConfigOwner,
) -> Result<Vec<ConfigChange>, AlterConfigError> {
    changes_of_ops(
        ops,
        |name| topic_key(name).map_err(Into::into),
        |key, op| value_after(key, op, present, limits, owner),
    )
}

/// The record that applies `changes` to `topic`. `default` is the broker's default durability.
fn topic_configured(
    topic: &Topic,
    changes: Vec<ConfigChange>,
    default: Durability,
) -> Result<MetadataRecord, AlterConfigError> {
    if &*topic.name == super::AUDIT_TOPIC {
        return Err(AlterConfigError::AuditTopic);
    }
    overrides_after(topic.configs.clone(), &changes)?;
    // Removing an override selects the current default. No other change may alter the durability.
    let is_overridden = Durability::of_overrides(&topic.configs).is_some();
    Ok(MetadataRecord::TopicConfigured {
        id: topic.id,
        changes,
        default_durability: if is_overridden {
            default_durability_of(&topic.name, default)
        } else {
            topic.default_durability
        },
    })
}

/// Applies `changes` to a topic's `overrides`, and rejects a result in which two of them conflict.
/// As in Kafka, broker defaults are not compared.
pub(super) fn overrides_after(
    mut overrides: Configs,
    changes: &[ConfigChange],
) -> Result<Configs, AlterConfigError> {
    configure(&mut overrides, changes);
    Durability::check_overrides(&overrides)?;
    let number = |key: &str| overrides.get(key)?.parse::<i64>().ok();
    let (low_key, high_key) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
    match number(low_key).zip(number(high_key)) {
        Some((low, high)) if low > high => Err(AlterConfigError::Setting(SettingError::Conflict {
            low_key,
            low,
            high_key,
            high,
        })),
        _ => Ok(overrides),
    }
}

fn checked_broker_changes(
    present: &Configs,
    ops: &[ConfigOp],
    limits: SettingsLimits,
) -> Result<Vec<ConfigChange>, AlterConfigError> {
    changes_of_ops(
        ops,
        |name| broker_key(name).map_err(Into::into),
        |key, op| {
            if key.update == Update::AtStart {
                return Err(AlterConfigError::AtStart { key: key.name });
            }
            value_after(key, op, present, limits, ConfigOwner::Other)
        },
    )
}

/// Converts each operation to a change. Rejects a key that appears twice, under any alias.
pub(super) fn changes_of_ops(
    ops: &[ConfigOp],
    find: impl Fn(&str) -> Result<&'static Key, AlterConfigError>,
    change: impl Fn(&'static Key, &ConfigOp) -> Result<Option<String>, AlterConfigError>,
) -> Result<Vec<ConfigChange>, AlterConfigError> {
    let mut seen = BTreeSet::new();
    let mut changes = Vec::with_capacity(ops.len());
    for op in ops {
        if op.value.is_none() && op.kind != ConfigOpKind::Delete {
            return Err(AlterConfigError::NullValue {
                key: shown_key(&op.key).into_owned(),
            });
        }
        let key = match find(&op.key) {
            Ok(key) => key,
            // An unknown key has no value, so deleting it changes nothing, as in Kafka.
            Err(_) if op.kind == ConfigOpKind::Delete => continue,
            Err(error) => return Err(error),
        };
        if !seen.insert(key.name) {
            return Err(AlterConfigError::Twice {
                key: key.name.to_owned(),
            });
        }
        let value = change(key, op)?;
        changes.push(ConfigChange::new(key.name, value));
    }
    Ok(changes)
}

/// The key's value after `op`; `None` when it has none.
pub(super) fn value_after(
    key: &'static Key,
    op: &ConfigOp,
    present: &Configs,
    limits: SettingsLimits,
    owner: ConfigOwner,
) -> Result<Option<String>, AlterConfigError> {
    let given = op.value.as_deref().unwrap_or_default();
    let is_protected = owner.protects(key.name);
    let value = match op.kind {
        ConfigOpKind::Delete if is_protected => return Ok(present.get(key.name).cloned()),
        ConfigOpKind::Delete => return Ok(None),
        ConfigOpKind::Set => key.check(given, limits)?,
        ConfigOpKind::Append | ConfigOpKind::Subtract if !key.kind.is_list() => {
            let op = if op.kind == ConfigOpKind::Append {
                "APPEND"
            } else {
                "SUBTRACT"
            };
            return Err(AlterConfigError::NotList { op, key: key.name });
        }
        ConfigOpKind::Append | ConfigOpKind::Subtract => {
            let current = present
                .get(key.name)
                .map(String::as_str)
                .or(key.default)
                .unwrap_or_default();
            let checked = key.check(given, limits)?;
            let appends = op.kind == ConfigOpKind::Append;
            key.check(&combined(current, &checked, appends), limits)?
        }
    };
    if value.len() > VALUE_BYTES_MAX {
        return Err(AlterConfigError::Setting(SettingError::BadValue {
            key: key.name,
            value: key.kind.shown(&value).chars().take(100).collect(),
            why: BadValue::TooLong {
                max: VALUE_BYTES_MAX,
            },
        }));
    }
    if is_protected && value.split(',').any(|word| word == "delete") {
        return Err(AlterConfigError::Internal {
            key: key.name,
            value,
        });
    }
    Ok(Some(value))
}

/// The list `current` with the words of `given` added or removed.
fn combined(current: &str, given: &str, appends: bool) -> String {
    let given: Vec<&str> = given.split(',').collect();
    let mut words: Vec<&str> = current.split(',').filter(|word| !word.is_empty()).collect();
    if appends {
        words.extend(
            given
                .into_iter()
                .filter(|word| !current.split(',').any(|item| item == *word)),
        );
    } else {
        words.retain(|word| !given.contains(word));
    }
    words.join(",")
}

/// Adds to `changes` the deletion of each `present` override that they do not name.
pub(super) fn with_others_deleted(
    present: &Configs,
    mut changes: Vec<ConfigChange>,
    owner: ConfigOwner,
) -> Vec<ConfigChange> {
    let deletions: Vec<ConfigChange> = present
        .keys()
        .filter(|key| !owner.protects(key))
        .filter(|key| !changes.iter().any(|change| change.key == **key))
        .map(|key| ConfigChange {
            key: key.clone(),
            value: None,
        })
        .collect();
    changes.extend(deletions);
    changes
}
