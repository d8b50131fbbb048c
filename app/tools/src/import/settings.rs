//! Takes over the settings of Kafka's topics, so that the first startup deletes nothing that Kafka
//! would have kept.

use highwater_kafka_log::metadata::ClusterMetadata;
use highwater_metadata::settings::{
    BrokerConfigs, Configs, Layers, SettingError, SettingValue, Source, Support, TOPIC_KEYS,
    broker_key, topic_key,
};
use highwater_metadata::{SettingsLimits, StaticSettings, Topic};

use super::report::Report;

/// How much later than the import the first startup may be without a surprise, in ms.
const STARTUP_DELAY_MS: i64 = 24 * 3_600_000;

/// Returns Kafka's cluster-wide dynamic settings that are defaults of topic settings.
pub(super) fn cluster_defaults(kafka: Option<&ClusterMetadata>, report: &Report) -> Configs {
    let mut defaults = Configs::new();
    for (name, value) in kafka.iter().flat_map(|it| &it.cluster_configs) {
        // Kafka's controller sets this by itself (KIP-966). It would override the higher default of
        // a cluster of three.
        if name == "min.insync.replicas" && value == "1" {
            continue;
        }
        let mut synonyms = TOPIC_KEYS.iter().flat_map(|key| key.synonyms);
        let key = broker_key(name).ok();
        let key = key.filter(|_| synonyms.any(|it| it.key == name));
        match key.map(|key| (key.name, key.check(value, SettingsLimits::default()))) {
            Some((name, Ok(value))) => _ = defaults.insert(name.to_owned(), value),
            // The value may be a password.
            _ => report.note(name, "this dynamic broker setting is not imported"),
        }
    }
    defaults
}

/// Returns those of the `settings` of Kafka's topic `topic` that Highwater accepts.
pub(super) fn translate(topic: &str, settings: &Configs, report: &Report) -> Configs {
    let mut configs = Configs::new();
    for (name, value) in settings {
        let checked = topic_key(name).and_then(|key| {
            let value = key.check(value, SettingsLimits::default())?;
            Ok((key, value))
        });
        let text = match checked {
            _ if name == "remote.storage.enable" && value.eq_ignore_ascii_case("true") => {
                "the records in tiered storage are not imported, only the local ones".to_owned()
            }
            _ if name.ends_with(".replication.throttled.replicas") => {
                format!("{name} is not imported, because it names Kafka's brokers")
            }
            Ok((key, value)) => {
                configs.insert(key.name.to_owned(), value);
                if key.support != Support::NoEffect {
                    continue;
                }
                format!("{name} is imported, but has no effect")
            }
            Err(SettingError::UnknownKey { .. }) => {
                format!("{name} is not imported, because Highwater has no such setting")
            }
            Err(error) => format!("{name} is not imported: {error}"),
        };
        report.note(topic, &text);
    }
    configs
}

/// What was imported of a topic, as far as retention depends on it.
#[derive(Default)]
pub(super) struct Extent {
    /// The timestamp of the oldest batch.
    pub(super) oldest_ms: Option<i64>,
    /// The size of the largest partition, in bytes.
    pub(super) partition_len: u64,
}

/// The broker settings that imported topics start with.
pub(super) struct Defaults {
    statics: StaticSettings,
    cluster: BrokerConfigs,
}

impl Defaults {
    pub(super) fn new(cluster: &Configs) -> Self {
        let value =
            |(key, text): (&String, &String)| (key.clone(), SettingValue::of(key, text.clone()));
        Self {
            statics: StaticSettings::default(),
            cluster: cluster.iter().map(value).collect(),
        }
    }

    pub(super) fn layers(&self) -> Layers<'_> {
        Layers {
            cluster: &self.cluster,
            ..Layers::of_statics(&self.statics)
        }
    }

    /// Changes the `configs` of `topic` where retention would delete records that Kafka kept.
    /// `is_known` says whether Kafka's metadata has the topic. Even then, the defaults in Kafka's
    /// `server.properties` are unknown.
    pub(super) fn protect(
        &self,
        (topic, is_known): (&str, bool),
        configs: &mut Configs,
        (extent, now_ms): (&Extent, i64),
        report: &Report,
    ) {
        let settings = self
            .layers()
            .topic_settings(&Topic::with_configs(configs.clone()));
        if !settings.cleanup_policy.delete {
            return;
        }
        let expires_by = |at_ms: i64| {
            let age_ms = extent.oldest_ms.map(|it| at_ms.saturating_sub(it).max(0));
            let limit = settings.retention_ms.zip(age_ms);
            limit.is_some_and(|(limit_ms, age_ms)| age_ms as u64 > limit_ms)
        };
        let is_default =
            self.layers().topic_value("retention.ms", configs).source == Source::Default;
        if !is_known || is_default && expires_by(now_ms + STARTUP_DELAY_MS) {
            configs.insert("retention.ms".to_owned(), "-1".to_owned());
            let text = "retention.ms is set to -1, because Kafka's value is unknown and the \
                        default of 7 days could delete imported records. Set it with `highwater \
                        topic alter`";
            report.note(topic, text);
        } else if expires_by(now_ms) {
            let text = "some records are older than retention.ms; the broker deletes their \
                        segments, as Kafka would";
            report.note(topic, text);
        }
        let len = extent.partition_len;
        if let Some(limit) = settings.retention_bytes.filter(|limit| *limit < len) {
            configs.insert("retention.bytes".to_owned(), len.to_string());
            let text = format!(
                "retention.bytes is raised from {limit} to {len}, the size of the largest \
                 partition, so that no imported record is deleted"
            );
            report.note(topic, &text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * 3_600_000;

    /// The settings of a topic with `settings`, whose partition has 1000 bytes from `age_days` ago.
    fn imported(is_known: bool, settings: &[(&str, &str)], age_days: i64) -> String {
        let report = Report::new(std::rc::Rc::new(()), false);
        let settings = settings
            .iter()
            .map(|&(key, value)| (key.into(), value.into()));
        let mut configs = translate("t", &settings.collect(), &report);
        let defaults = Defaults::new(&Configs::new());
        let extent = Extent {
            oldest_ms: Some(0),
            partition_len: 1000,
        };
        let seen = (&extent, age_days * DAY_MS);
        defaults.protect(("t", is_known), &mut configs, seen, &report);
        let pairs: Vec<_> = configs.iter().map(|(k, v)| format!("{k}={v}")).collect();
        pairs.join(" ")
    }

    #[test]
    fn retention_is_unlimited_only_where_it_is_unknown_and_would_delete() {
        assert_eq!(imported(false, &[], 0), "retention.ms=-1");
        assert_eq!(imported(true, &[], 30), "retention.ms=-1");
        assert_eq!(imported(true, &[], 1), "");
        assert_eq!(
            imported(true, &[("retention.ms", "5")], 30),
            "retention.ms=5"
        );
        let compact = [("cleanup.policy", "compact")];
        assert_eq!(imported(true, &compact, 30), "cleanup.policy=compact");
    }

    #[test]
    fn retention_by_size_keeps_the_uncompressed_records() {
        let small = [("retention.bytes", "10")];
        assert_eq!(imported(true, &small, 0), "retention.bytes=1000");
    }
}
