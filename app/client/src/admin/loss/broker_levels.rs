//! A broker's settings at each level, from which their values after a change follow.

use highwater_metadata::settings::{
    BrokerConfigs, ENCRYPTION_KEY, Layers, SettingValue, SettingsLimits, Source, StaticSettings,
};

use super::{Change, CheckError, is_checked};
use crate::kafka::Client;

/// The settings of one broker that can lose data.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct BrokerLevels {
    statics: StaticSettings,
    cluster: BrokerConfigs,
    broker: BrokerConfigs,
    /// A broker does not show the value.
    pub(super) has_encryption_key: bool,
}

impl BrokerLevels {
    /// The distinct settings of the live brokers, whose settings files may differ.
    pub(super) fn fetch(client: &mut Client) -> Result<Vec<Self>, CheckError> {
        let mut all = Vec::new();
        for mut configs in client.configs_of_brokers()? {
            configs.retain(|it| is_checked(&it.name));
            let at = |source: Source| {
                let pairs = configs.iter().filter_map(|config| {
                    let (_, value) = config.levels.iter().find(|it| it.0 == source as i8)?;
                    Some((config.name.as_str(), value.as_str()))
                });
                StaticSettings::parse(pairs, SettingsLimits::default())
                    .or(Err(CheckError::UnknownValue))
            };
            let levels = Self {
                has_encryption_key: configs
                    .iter()
                    .any(|it| it.name == ENCRYPTION_KEY && it.source != "default"),
                statics: at(Source::Static)?,
                cluster: at(Source::DynamicDefaultBroker)?.values().clone(),
                broker: at(Source::DynamicBroker)?.values().clone(),
            };
            if !all.contains(&levels) {
                all.push(levels);
            }
        }
        Ok(all)
    }

    /// These settings after the cluster-wide `changes`.
    pub(super) fn with(&self, changes: &[Change]) -> Self {
        let mut after = self.clone();
        for (key, value) in changes {
            match value {
                Some(value) => after
                    .cluster
                    .insert(key.clone(), SettingValue::of(key, value.clone())),
                None => after.cluster.remove(key),
            };
        }
        after
    }

    pub(super) fn layers(&self) -> Layers<'_> {
        Layers {
            cluster: &self.cluster,
            broker: &self.broker,
            ..Layers::of_statics(&self.statics)
        }
    }

    /// The effective value of a broker key; empty if it has none.
    pub(super) fn value(&self, key: &'static str) -> String {
        self.layers()
            .broker_value(key)
            .map(|it| it.value)
            .unwrap_or_default()
    }
}
