//! Settings as DescribeConfigs reports them.

use std::borrow::Cow;

use super::durability;
use super::key::{Key, Update};
use super::kind::ValueType;
use super::layers::{Layers, Source, SourcedValue};
use super::registry::{broker_keys, group_keys, topic_keys};
use super::statics::Configs;
use crate::Topic;

/// A setting with its effective value and the source of that value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingDescription {
    /// The key.
    pub name: &'static str,
    /// The effective value; `None` when none is set and the key has no default.
    pub value: Option<String>,
    /// The source of the first synonym; [`Source::Default`] if there is none.
    pub source: Source,
    /// Whether a change requires a restart.
    pub read_only: bool,
    /// Whether the value is secret. Then `value` is `None`, and the values of `synonyms` are empty.
    pub sensitive: bool,
    /// The values that are set at some level, in order of precedence.
    pub synonyms: Vec<SourcedValue>,
    /// The type.
    pub value_type: ValueType,
    /// What the setting does.
    pub doc: Cow<'static, str>,
}

impl Layers<'_> {
    /// Describes every setting of `topic`, sorted by name.
    #[must_use]
    pub fn describe_topic(&self, topic: &Topic) -> Vec<SettingDescription> {
        self.describe_topic_keys(topic, |_| true)
    }

    /// Like [`Layers::describe_topic`], for the settings whose names are wanted.
    #[must_use]
    pub fn describe_topic_keys(
        &self,
        topic: &Topic,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<SettingDescription> {
        let overrides = self.overrides_of(topic);
        sorted(topic_keys().filter(|key| is_wanted(key.name)))
            .map(|key| {
                let mut effective = self.topic_value(key.name, &overrides);
                let mut synonyms = Vec::new();
                if effective.source == Source::DynamicTopic {
                    synonyms.push(effective.clone());
                } else if key.name == durability::KEY {
                    topic.durability().name().clone_into(&mut effective.value);
                    // The broker's default may have changed since the topic took it.
                    let default = self.broker_value(key.name);
                    synonyms.extend(default.filter(|default| default.value == effective.value));
                }
                if let Some(first) = key.synonyms.first() {
                    synonyms.extend(self.synonym_chain(key, first.key));
                }
                described(key, Some(effective.value), synonyms)
            })
            .collect()
    }

    /// Describes every setting of a group with the given `overrides`, sorted by name.
    #[must_use]
    pub fn describe_group(&self, overrides: &Configs) -> Vec<SettingDescription> {
        let describe = |key: &'static Key| {
            let own = overrides.get(key.name).map(|value| SourcedValue {
                key: key.name,
                value: value.clone(),
                source: Source::DynamicGroup,
            });
            let mut synonyms = Vec::from_iter(own);
            synonyms.extend(
                key.synonyms
                    .iter()
                    .flat_map(|synonym| self.chain_of(synonym.key)),
            );
            let value = synonyms
                .first()
                .map(|synonym| &*synonym.value)
                .or(key.default);
            described(key, value.map(str::to_owned), synonyms)
        };
        group_keys().map(describe).collect()
    }

    /// Describes every setting of this broker, sorted by name. A key is also listed under each of
    /// its aliases, because Kafka's tools look for `log.dirs` and `broker.id`.
    #[must_use]
    pub fn describe_broker(&self) -> Vec<SettingDescription> {
        let mut all = Vec::new();
        for key in broker_keys() {
            let synonyms = match key.synonyms {
                [] => self.chain_of(key.name),
                _ => self.synonym_chain(key, key.name),
            };
            let value = self.broker_value(key.name).map(|sourced| sourced.value);
            let one = described(key, value, synonyms);
            let alias = |&name| SettingDescription {
                name,
                ..one.clone()
            };
            all.extend(key.aliases.iter().map(alias));
            all.push(one);
        }
        all.sort_by_key(|one| one.name);
        all
    }

    /// Describes the cluster-wide dynamic defaults. Kafka reports them as the broker resource with
    /// an empty name.
    #[must_use]
    pub fn describe_cluster(&self) -> Vec<SettingDescription> {
        sorted(broker_keys())
            .filter_map(|key| {
                let value = self.cluster.get(key.name)?.shown().to_owned();
                let source = Source::DynamicDefaultBroker;
                let sourced = SourcedValue {
                    key: key.name,
                    value,
                    source,
                };
                Some(described(key, Some(sourced.value.clone()), vec![sourced]))
            })
            .collect()
    }

    /// Returns the values of the broker keys that are synonyms of `key`, in order of precedence.
    ///
    /// As in Kafka, the list starts at the first value of the broker key `described`. So with only
    /// `log.retention.hours` in the file, `retention.ms` has that value, no synonyms and the source
    /// [`Source::Default`]. Dynamic values of such keys, which Kafka rejects, are always listed.
    fn synonym_chain(&self, key: &'static Key, described: &str) -> Vec<SourcedValue> {
        let mut chain: Vec<SourcedValue> = key
            .synonyms
            .iter()
            .flat_map(|synonym| self.chain_of(synonym.key))
            .collect();
        // Stable: within a level the synonyms keep their order.
        chain.sort_by_key(|sourced| sourced.source);
        let is_skipped = |one: &SourcedValue| one.key != described && one.source >= Source::Static;
        chain.into_iter().skip_while(is_skipped).collect()
    }
}

fn sorted(keys: impl Iterator<Item = &'static Key>) -> impl Iterator<Item = &'static Key> {
    let mut keys: Vec<&Key> = keys.collect();
    keys.sort_by_key(|key| key.name);
    keys.into_iter()
}

fn described(
    key: &'static Key,
    value: Option<String>,
    mut synonyms: Vec<SourcedValue>,
) -> SettingDescription {
    let sensitive = key.kind.is_secret();
    if sensitive {
        synonyms
            .iter_mut()
            .for_each(|synonym| synonym.value.clear());
    }
    let source = synonyms
        .first()
        .map_or(Source::Default, |sourced| sourced.source);
    SettingDescription {
        name: key.name,
        value: value.filter(|_| !sensitive),
        source,
        read_only: key.update == Update::AtStart,
        sensitive,
        synonyms,
        value_type: key.kind.value_type(),
        doc: key.description(),
    }
}
