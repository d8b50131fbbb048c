//! Tells the operator about settings that are accepted but have no effect.

use std::collections::BTreeSet;

use highwater_metadata::settings::{Key, StaticSettings, Support, broker_key, topic_key};
use highwater_metadata::state::{ConfigChange, MetadataRecord};
use highwater_runtime::{Lock, Runtime, info};

/// Logs each setting without effect once per process, however many topics set it.
#[derive(Debug, Default)]
pub(crate) struct NoEffectLog {
    logged: Lock<BTreeSet<&'static str>>,
}

impl NoEffectLog {
    /// Logs the settings without effect in the config file and on the command line.
    pub(crate) fn log_statics(&self, runtime: &Runtime, statics: &StaticSettings) {
        let names = statics.values().keys();
        self.log(runtime, "broker", names.flat_map(|name| broker_key(name)));
    }

    /// Logs the settings without effect that `record` sets.
    pub(crate) fn log_record(&self, runtime: &Runtime, record: &MetadataRecord) {
        match record {
            MetadataRecord::TopicCreated { topic } => {
                let names = topic.configs.keys();
                self.log(runtime, "topic", names.flat_map(|name| topic_key(name)));
            }
            MetadataRecord::TopicConfigured { changes, .. } => {
                self.log(runtime, "topic", names_set(changes).flat_map(topic_key));
            }
            MetadataRecord::BrokerConfigured { changes, .. } => {
                self.log(runtime, "broker", names_set(changes).flat_map(broker_key));
            }
            MetadataRecord::QuotasChanged { values, .. } => {
                let keys = values.iter().filter(|(key, _)| !key.is_enforced());
                for name in keys.map(|(key, _)| key.name()) {
                    if self.is_first(name) {
                        info!(runtime, "the quota {name} is stored but has no effect");
                    }
                }
            }
            _ => {}
        }
    }

    fn log(&self, runtime: &Runtime, level: &str, keys: impl Iterator<Item = &'static Key>) {
        for key in keys.filter(|key| key.support == Support::NoEffect) {
            if self.is_first(key.name) {
                let (name, why) = (key.name, key.doc);
                info!(runtime, "the {level} setting {name} has no effect: {why}");
            }
        }
    }

    fn is_first(&self, name: &'static str) -> bool {
        let mut logged = self.logged.lock();
        logged.insert(name)
    }
}

fn names_set(changes: &[ConfigChange]) -> impl Iterator<Item = &str> {
    let set = changes.iter().filter(|change| change.value.is_some());
    set.map(|change| change.key.as_str())
}
