//! Translates the properties that need no knowledge of listeners or of the cluster.

use highwater_metadata::settings::{
    Key, SettingError, SettingsLimits, Support, broker_key, effective_broker_keys, is_misspelling,
    topic_key,
};

use super::{Property, Translator, cluster, security};

/// Groups of keys that set the same thing. In Kafka, the first one that is set applies.
const SYNONYMS: &[&[&str]] = &[
    &["node.id", "broker.id"],
    &["data_dir", "log.dirs", "log.dir"],
    &[
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ],
    &["log.roll.ms", "log.roll.hours"],
];

/// The keys for which Highwater accepts one value, and for which ignoring another one neither
/// exposes nor loses data.
const HARMLESS: &[&str] = &[
    "controlled.shutdown.enable",
    "controller.quorum.auto.join.enable",
    "kafka.metrics.reporters",
    "metric.reporters",
    "replica.selector.class",
    "transaction.partition.verification.enable",
    "unstable.api.versions.enable",
    "unstable.feature.versions.enable",
];

/// The keys that `listeners` and `advertised.listeners` replaced.
const OLD_ADDRESS_KEYS: [&str; 4] = [
    "advertised.host.name",
    "advertised.port",
    "host.name",
    "port",
];

/// The prefixes of the keys of features that Highwater lacks, beyond those in the registry.
const MISSING_FEATURES: &[(&str, &str)] = &[
    ("confluent.", "it belongs to Confluent Platform"),
    (
        "group.share.",
        "it configures Kafka's implementation of share groups",
    ),
    ("group.streams.", "streams groups are not implemented"),
    (
        "share.",
        "the group coordinator stores the state of share groups",
    ),
];

/// Keeps one key of each group of synonyms, and completes the pairs of timeouts.
pub(super) fn resolve_synonyms(translator: &mut Translator<'_>) {
    if translator.value("broker.id") == "-1" {
        let property = translator.take("broker.id").expect("it has a value");
        translator.no_effect(&property, "ids are not generated; node.id defaults to 1");
    }
    for keys in SYNONYMS {
        let mut set = keys.iter().filter_map(|key| translator.get(key));
        let Some(winner) = set.find(|it| !it.value.is_empty()).cloned() else {
            continue;
        };
        for key in keys.iter().filter(|key| **key != winner.key) {
            match translator.take(key) {
                Some(id) if id.key == "broker.id" && id.value != winner.value => {
                    let what = format!("differs from node.id ({}); remove one", winner.place);
                    translator.reject(&id, &what);
                }
                Some(other) => {
                    translator.no_effect(&other, &format!("{} takes precedence", winner.key));
                }
                None => {}
            }
        }
    }
    // An interval that suits Kafka's session timeout could exceed Highwater's.
    let (interval, timeout) = ("broker.heartbeat.interval.ms", "broker.session.timeout.ms");
    let has_timeout = translator.get(timeout).is_some() || translator.explicit(timeout).is_some();
    if let Some(property) = translator.get(interval).filter(|_| !has_timeout).cloned() {
        translator.translated(&property, timeout, "9000", "it assumes Kafka's default");
    }
}

/// Applies `property`, reports that it has no effect, or rejects it.
pub(super) fn translate(translator: &mut Translator<'_>, property: Property) {
    let key = property.key.as_str();
    match broker_key(key) {
        Ok(known) => translate_known(translator, property, known),
        Err(_) if misspelled(key).is_some() => translate_unknown(translator, &property),
        Err(SettingError::KafkaOnly { why, .. }) if security::is_security_key(key) => {
            security::translate_unsupported(translator, &property, why);
        }
        Err(SettingError::KafkaOnly { why: "", .. }) => {
            translator.no_effect(&property, "Highwater does not have it");
        }
        Err(SettingError::KafkaOnly { why, .. }) => translator.no_effect(&property, why),
        Err(_) => translate_unknown(translator, &property),
    }
}

fn translate_known(translator: &mut Translator<'_>, property: Property, known: &Key) {
    if let Some(place) = translator.override_of(&property.key) {
        // Data in an unexpected directory may not be on the intended volume.
        let is_implicit = known.name == "data_dir" && !place.starts_with('-');
        return if is_implicit {
            translator.warn(&property, &format!("is overridden by {place}"))
        } else {
            translator.overridden(&property, place)
        };
    }
    if security::translate_value(translator, &property) {
        return;
    }
    let checked = known.check_static(&property.value, SettingsLimits::default());
    match known.support {
        Support::Only(_) if HARMLESS.contains(&known.name) && checked.is_err() => {
            return translator.no_effect(&property, known.doc);
        }
        Support::NoEffect => {
            let line = property.line(&format!("has no effect: {}", known.doc));
            translator.report.kept.push(line);
        }
        Support::Full | Support::Only(_) => translator.applied.push(property.key.clone()),
    }
    let setting = (property.place, property.key, property.value);
    translator.settings.push(setting);
}

/// Kafka ignores an unknown key, so files that work have some. It is rejected if the operator
/// evidently meant a setting, and otherwise reported.
fn translate_unknown(translator: &mut Translator<'_>, property: &Property) {
    let key = property.key.as_str();
    let mut features = MISSING_FEATURES.iter();
    let feature = features.find(|(prefix, _)| key.starts_with(prefix));
    let topic_default = topic_key(key).ok().and_then(|it| it.synonyms.first());
    if let Some(meant) = misspelled(key) {
        let what = format!("is not a setting; did you mean {meant}?");
        if property.may_be_other_variable && !is_critical(meant) {
            translator.warn(property, &what)
        } else {
            translator.reject(property, &what)
        }
    } else if let Some(default) = topic_default {
        let meant = default.key;
        let what = format!("has no effect: it is a topic setting; its broker default is {meant}");
        translator.warn(property, &what);
    } else if security::is_security_key(key) && !property.may_be_other_variable {
        security::translate_unsupported(translator, property, "");
    } else if let Some((_, why)) = feature {
        translator.no_effect(property, why);
    } else if OLD_ADDRESS_KEYS.contains(&key) && !(key == "port" && property.may_be_other_variable)
    {
        let what = "has no effect: Kafka 3.0 removed it; use listeners and advertised.listeners";
        translator.warn(property, what);
    } else if property.may_be_other_variable && !security::is_security_key(key) {
        translator.no_effect(property, "it is not a broker setting");
    } else {
        translator.warn(property, "has no effect: Highwater has no such setting");
    }
}

/// The setting that the unknown `key` is probably a misspelling of.
pub(super) fn misspelled(key: &str) -> Option<&'static str> {
    if broker_key(key).is_ok() || cluster::KEYS.contains(&key) {
        return None;
    }
    let key = key.to_ascii_lowercase();
    let names = effective_broker_keys().flat_map(|it| it.aliases.iter().chain([&it.name]));
    // KAFKA_DATA_DIR and KAFKA_SECURE are close to Highwater's own names by coincidence.
    let names = names.filter(|name| !name.contains('_') && **name != "insecure");
    let mut names = names.copied().chain(cluster::KEYS);
    names.find(|name| is_misspelling(&key, name))
}

/// Whether dropping the setting `key` could open the broker or split the cluster.
pub(super) fn is_critical(key: &str) -> bool {
    security::is_security_key(key) || cluster::KEYS.contains(&key)
}

/// Replaces the class names of Kafka's own assignors in `group.consumer.assignors`.
pub(super) fn translate_assignors(translator: &mut Translator<'_>) {
    const KEY: &str = "group.consumer.assignors";
    fn short_name(name: &str) -> &str {
        match name.strip_prefix("org.apache.kafka.coordinator.group.assignor.") {
            Some("UniformAssignor") => "uniform",
            Some("RangeAssignor") => "range",
            _ => name,
        }
    }
    let names = || super::items(translator.value(KEY));
    let value = names().map(short_name).collect::<Vec<_>>().join(",");
    if names().any(|name| short_name(name) != name)
        && let Some(property) = translator.take(KEY)
    {
        translator.translated(&property, KEY, &value, "these assignors are built in");
    }
}
