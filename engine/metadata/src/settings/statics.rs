//! Static settings from the config file and the command line, fixed until the next restart.

use std::collections::BTreeMap;

use super::error::SettingError;
use super::key::{Key, SettingsLimits};
use super::layers::Layers;
use super::listener_keys::split_override;
use super::memory_budget::Machine;
use super::registry::broker_key;
use super::value::{BrokerConfigs, SettingValue};

/// Validated settings without secrets, by canonical name.
pub type Configs = BTreeMap<String, String>;

/// The settings that a broker was started with.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct StaticSettings {
    values: BrokerConfigs,
    limits: SettingsLimits,
    machine: Machine,
}

impl StaticSettings {
    /// Validates key-value `pairs`. A later pair replaces an earlier one with the same key.
    ///
    /// # Errors
    /// One error for each invalid pair, in order.
    pub fn parse<'p>(
        pairs: impl IntoIterator<Item = (&'p str, &'p str)>,
        limits: SettingsLimits,
    ) -> Result<Self, Vec<SettingError>> {
        Self {
            limits,
            ..Self::default()
        }
        .overridden_by(pairs)
    }

    /// These settings overridden by `pairs`, as the command line overrides the file. A key in
    /// `pairs` also removes its synonyms here. An empty value of a key without a default removes
    /// the value that is set here.
    ///
    /// # Errors
    /// One error for each invalid pair, in order.
    pub fn overridden_by<'p>(
        mut self,
        pairs: impl IntoIterator<Item = (&'p str, &'p str)>,
    ) -> Result<Self, Vec<SettingError>> {
        let mut errors = Vec::new();
        let mut added = BrokerConfigs::new();
        for (name, value) in pairs {
            let checked = broker_key(name.trim()).and_then(|key| {
                key.check_static(value, self.limits)
                    .map(|value| (key, value))
            });
            let stored_name = |key: &Key| match split_override(name.trim()) {
                Some(_) => name.trim().to_ascii_lowercase(),
                None => key.name.to_owned(),
            };
            match checked {
                Ok((key, None)) => {
                    self.values.remove(&stored_name(key));
                    added.remove(&stored_name(key));
                }
                Ok((key, Some(value))) => {
                    for synonym in key.synonyms {
                        self.values.remove(synonym.key);
                    }
                    added.insert(stored_name(key), SettingValue::of(key.name, value));
                }
                Err(error) => errors.push(error),
            }
        }
        self.values.extend(added);
        if errors.is_empty() {
            errors.extend(self.find_conflict());
        }
        if errors.is_empty() {
            Ok(self)
        } else {
            Err(errors)
        }
    }

    /// Fills in the defaults of `default.replication.factor` and `min.insync.replicas` for a cluster
    /// of `nodes` nodes; 0 for a broker that no other can join.
    #[must_use]
    pub fn with_replicas(self, nodes: usize) -> Self {
        let defaults: &[(&str, &str)] = match nodes {
            0 => &[],
            // Capped by the replication factor, so it applies once the cluster and its topics have grown.
            1 => &[("min.insync.replicas", "2")],
            2 => &[("default.replication.factor", "2")],
            _ => &[
                ("default.replication.factor", "3"),
                ("min.insync.replicas", "2"),
            ],
        };
        let missing = defaults.iter().filter(|(key, _)| self.value(key).is_none());
        let missing: Vec<(&str, &str)> = missing.copied().collect();
        self.overridden_by(missing)
            .expect("both defaults are valid with any other setting")
    }

    /// These settings with the defaults that follow from `machine`.
    #[must_use]
    pub fn on_machine(self, machine: Machine) -> Self {
        Self { machine, ..self }
    }

    /// What the defaults of `memory.limit` and `num.threads` follow from.
    #[must_use]
    pub fn machine(&self) -> Machine {
        self.machine
    }

    /// The value of `key`, when the operator set one; a placeholder for a secret.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(SettingValue::shown)
    }

    /// All static settings, by canonical name.
    #[must_use]
    pub fn values(&self) -> &BrokerConfigs {
        &self.values
    }

    /// The bounds that values are checked against.
    #[must_use]
    pub fn limits(&self) -> SettingsLimits {
        self.limits
    }

    fn find_conflict(&self) -> Option<SettingError> {
        self.find_unsupported_level()
            .or_else(|| Layers::of_statics(self).find_conflict())
    }
}
