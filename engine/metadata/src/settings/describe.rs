//! Settings as DescribeConfigs reports them.

use super::broker_keys::BROKER_KEYS;
use super::key::{Key, Update};
use super::kind::ValueType;
use super::layers::{Layers, Source, SourcedValue};
use super::statics::Configs;
use super::topic_keys::TOPIC_KEYS;

/// A setting with its effective value and the source of that value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingDescription {
    /// The key.
    pub name: &'static str,
    /// The effective value; `None` when none is set and the key has no default.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: Source,
    /// Whether a change requires a restart.
    pub read_only: bool,
    /// Whether the value must be hidden. No Highwater setting is sensitive.
    pub sensitive: bool,
    /// Every value that is set at some level, the effective one first.
    pub synonyms: Vec<SourcedValue>,
    /// The type.
    pub value_type: ValueType,
    /// What the setting does.
    pub doc: &'static str,
}

impl Layers<'_> {
    /// Describes every setting of a topic with the given `overrides`, sorted by name.
    #[must_use]
    pub fn describe_topic(&self, overrides: &Configs) -> Vec<SettingDescription> {
        TOPIC_KEYS
            .iter()
            .map(|key| {
                let effective = self.topic_value(key.name, overrides);
                let mut synonyms = Vec::new();
                if effective.source == Source::DynamicTopic {
                    synonyms.push(effective.clone());
                }
                synonyms.extend(self.synonym_chain(key));
                described(key, Some(effective), synonyms)
            })
            .collect()
    }

    /// Describes every setting of this broker, sorted by name.
    #[must_use]
    pub fn describe_broker(&self) -> Vec<SettingDescription> {
        BROKER_KEYS
            .iter()
            .map(|key| {
                let synonyms = match key.synonyms {
                    [] => self.chain_of(key.name),
                    _ => self.synonym_chain(key),
                };
                described(key, self.broker_value(key.name), synonyms)
            })
            .collect()
    }

    /// Describes the cluster-wide dynamic defaults. Kafka reports them as the broker resource with
    /// an empty name.
    #[must_use]
    pub fn describe_cluster(&self) -> Vec<SettingDescription> {
        BROKER_KEYS
            .iter()
            .filter_map(|key| {
                let value = self.cluster.get(key.name)?.clone();
                let source = Source::DynamicDefaultBroker;
                let sourced = SourcedValue {
                    key: key.name,
                    value,
                    source,
                };
                Some(described(key, Some(sourced.clone()), vec![sourced]))
            })
            .collect()
    }

    /// Returns the values of the broker keys that are synonyms of `key`, in order of precedence.
    fn synonym_chain(&self, key: &'static Key) -> Vec<SourcedValue> {
        let mut chain: Vec<SourcedValue> = key
            .synonyms
            .iter()
            .flat_map(|synonym| self.chain_of(synonym.key))
            .collect();
        // Stable: within a level the synonyms keep their order.
        chain.sort_by_key(|sourced| sourced.source);
        chain
    }
}

fn described(
    key: &'static Key,
    effective: Option<SourcedValue>,
    synonyms: Vec<SourcedValue>,
) -> SettingDescription {
    let source = effective
        .as_ref()
        .map_or(Source::Default, |sourced| sourced.source);
    SettingDescription {
        name: key.name,
        value: effective.map(|sourced| sourced.value),
        source,
        read_only: key.update == Update::AtStart,
        sensitive: false,
        synonyms,
        value_type: key.kind.value_type(),
        doc: key.doc,
    }
}
