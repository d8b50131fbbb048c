//! Reads the `KAFKA_*` variables of the images apache/kafka and confluentinc/cp-kafka, and the
//! `KAFKA_CFG_*` variables of bitnami/kafka.
//!
//! Clients, scripts and Kubernetes use the same prefix. So the variables are read only if at least
//! one of them is a setting that only a broker has.

use highwater_metadata::settings::broker_key;

use super::{Property, Translator, is_setting, keys, security};
use crate::settings_environment::{Variables, is_service_link};

const PREFIX: &str = "KAFKA_";
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// Highwater's own settings whose `KAFKA_*` variable probably belongs to an application.
/// `KAFKA_INSECURE`, for example, must not open the broker.
const NEVER_READ: &[&str] = &["insecure", "cluster.nodes", "durability"];

/// The prefixes of broker settings that clients or scripts have too.
const SHARED_WITH_CLIENTS: &[&str] = &[
    "compression.",
    "config.providers",
    "connections.max.idle.ms",
    "fetch.max.bytes",
    "metric.reporters",
    "metrics.",
    "request.timeout.ms",
    "sasl.client.",
    "sasl.jaas.",
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.mechanism.",
    "sasl.oauthbearer.",
    "security.providers",
    "socket.connection.",
    "ssl.",
    "zookeeper.",
];

/// The properties in `variables`, which include variables that turn out to be no settings.
/// `file` has the properties that they override.
pub(super) fn read(
    variables: &Variables,
    file: &[Property],
    translator: &mut Translator<'_>,
) -> Vec<Property> {
    let mut properties: Vec<Property> = Vec::new();
    let mut problems = Vec::new();
    for (name, value) in variables {
        let bitnami = name.strip_prefix(BITNAMI_PREFIX);
        let Some(key) = bitnami.or(name.strip_prefix(PREFIX)).map(key_of) else {
            continue;
        };
        if is_service_link(name, variables) {
            continue;
        }
        let property = Property {
            place: format!("environment variable {name}"),
            value: value.to_string_lossy().trim().to_owned(),
            may_be_other_variable: bitnami.is_none(),
            key,
        };
        // An empty cleanup policy retains everything; the default would delete records.
        if value.is_empty() && property.key != "log.cleanup.policy" {
            let kept = file.iter().rfind(|it| it.key == property.key);
            if let Some(kept) = kept.filter(|it| !it.value.is_empty()) {
                let what = format!("is empty and counts as unset, so {} applies", kept.place);
                translator.warn(&property, &what);
            }
            continue;
        }
        let twin = properties.iter().find(|it| it.key == property.key);
        if let Some(twin) = twin {
            if twin.value != property.value {
                let other = &twin.place;
                problems.push(property.line(&format!("differs from {other}; unset one of them")));
            }
            continue;
        }
        if value.to_str().is_none() && broker_key(&property.key).is_ok() {
            problems.push(property.line("is not UTF-8"));
        }
        properties.push(property);
    }
    if !properties.iter().any(is_only_for_brokers) {
        for property in &properties {
            if let Some(meant) = keys::misspelled(&property.key) {
                let what = format!("is not a setting; did you mean {meant}?");
                translator.warn(property, &what);
            } else if translator.has_file
                && is_setting(&property.key)
                && security::is_security_key(&property.key)
            {
                let what = "is not applied, because clients use this variable too. If it is meant \
                            for the broker, move it to the file or use the prefix KAFKA_CFG_";
                translator.warn(property, what);
            } else if is_setting(&property.key) {
                translator.no_effect(property, "no KAFKA_* variable is specific to a broker");
            }
        }
        return Vec::new();
    }
    translator.errors.extend(problems);
    properties.retain(|property| {
        let is_read = !NEVER_READ.contains(&property.key.as_str());
        if !is_read {
            let why = "it is not a setting of Kafka; use the HIGHWATER_* variable";
            translator.no_effect(property, why);
        }
        is_read
    });
    security::check_image_variables(translator, &mut properties);
    properties
}

/// The key that a variable's name stands for, without its prefix.
fn key_of(name: &str) -> String {
    let dotted = name.to_ascii_lowercase().replace('_', ".");
    dotted.replace("...", "-").replace("..", "_")
}

fn is_only_for_brokers(property: &Property) -> bool {
    let key = property.key.as_str();
    let is_shared = match key {
        "ssl.client.auth" | "ssl.principal.mapping.rules" => false,
        // Scripts use KAFKA_LOG_DIR for the directory of log4j's files.
        "log.dir" => true,
        _ => SHARED_WITH_CLIENTS.iter().any(|it| key.starts_with(it)),
    };
    let is_meant = is_setting(key)
        || key == super::wurstmeister::ADVERTISED_HOST
        || keys::misspelled(key).is_some_and(keys::is_critical);
    let is_ambiguous = !is_meant || is_shared || NEVER_READ.contains(&key);
    !property.may_be_other_variable || !is_ambiguous
}
