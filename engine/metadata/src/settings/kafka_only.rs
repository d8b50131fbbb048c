//! Kafka settings that Highwater rejects, with the reason or an alternative: those of missing
//! features, and those that Kafka 4.0 removed.
//!
//! These keys are rejected with a specific message. The "did you mean" suggestion that a mistyped
//! key gets would be misleading for them.

/// The reason why a setting is absent, or an alternative; may be empty.
type Reason = &'static str;

const NO_ZOOKEEPER: Reason = "metadata is stored in the data directory, not in ZooKeeper";
const NO_CONTROLLER: Reason = "any broker can become the controller without configuration";
const NO_REPLICATION: Reason = "replication does not need it";
const NO_JAAS: Reason = "the SASL mechanisms are built in; `highwater user` manages users";
const BUILT_IN_TIERING: Reason = "tiered storage is built in: set remote.storage.url";

/// Broker keys, sorted.
const BROKER: &[(&str, Reason)] = &[
    ("auto.include.jmx.reporter", ""),
    ("broker.id.generation.enable", "set `node.id`"),
    ("control.plane.listener.name", NO_CONTROLLER),
    ("controlled.shutdown.max.retries", NO_REPLICATION),
    ("controller.quorum.bootstrap.servers", "use `cluster.nodes`"),
    ("controller.quorum.voters", "use `cluster.nodes`"),
    ("early.start.listeners", NO_CONTROLLER),
    (
        "inter.broker.listener.name",
        "brokers connect to the addresses in `cluster.nodes`; see `security.inter.broker.protocol`",
    ),
    ("inter.broker.protocol.version", NO_REPLICATION),
    ("leader.imbalance.per.broker.percentage", NO_REPLICATION),
    (
        "log.message.downconversion.enable",
        "old formats are converted on demand",
    ),
    ("log.message.format.version", "there is one format on disk"),
    (
        "log.message.timestamp.difference.max.ms",
        "use `log.message.timestamp.before.max.ms` and `log.message.timestamp.after.max.ms`",
    ),
    (
        "offsets.commit.required.acks",
        "a commit always waits for the ISR",
    ),
    (
        "principal.builder.class",
        "use `ssl.principal.mapping.rules`",
    ),
    ("reserved.broker.max.id", "set `node.id`"),
    ("security.providers", "there are no Java plugins"),
];

/// Prefixes of broker keys, sorted.
const BROKER_PREFIXES: &[(&str, Reason)] = &[
    ("controller.", NO_CONTROLLER),
    (
        "delegation.token.",
        "there are no delegation tokens; use OAUTHBEARER",
    ),
    (
        "listener.name.",
        "a listener can override `sasl.enabled.mechanisms` and the `ssl.` settings only",
    ),
    (
        "metadata.log.dir",
        "metadata is stored in the data directory",
    ),
    ("password.encoder.", NO_ZOOKEEPER),
    ("remote.", BUILT_IN_TIERING),
    ("sasl.client.", NO_JAAS),
    ("sasl.jaas.", NO_JAAS),
    ("sasl.kerberos.", "Kerberos is not supported"),
    ("sasl.login.", NO_JAAS),
    (
        "sasl.mechanism.",
        "brokers authenticate each other with `cluster.secret.file`",
    ),
    ("sasl.server.callback.", NO_JAAS),
    (
        "ssl.",
        "TLS 1.2 and 1.3 are served from PEM files: see docs/operators/security.md",
    ),
    ("zookeeper.", NO_ZOOKEEPER),
];

/// Topic keys, sorted.
const TOPIC: &[(&str, Reason)] = &[
    (
        "message.downconversion.enable",
        "old formats are converted on demand",
    ),
    ("message.format.version", "there is one format on disk"),
    (
        "message.timestamp.difference.max.ms",
        "use `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`",
    ),
];

/// Returns why Highwater lacks the Kafka broker key `name`, or `None` if Kafka has no such key.
pub(super) fn broker(name: &str) -> Option<Reason> {
    find_exact(BROKER, name).or_else(|| {
        let mut beginnings = BROKER_PREFIXES.iter();
        let found = beginnings.find(|(beginning, _)| name.starts_with(beginning));
        found.map(|(_, why)| *why)
    })
}

/// Returns why Highwater lacks the Kafka topic key `name`, or `None` if Kafka has no such key.
pub(super) fn topic(name: &str) -> Option<Reason> {
    find_exact(TOPIC, name)
}

/// Returns why Highwater lacks the Kafka group key `name`, or `None` if Kafka has no such key.
pub(super) fn group(name: &str) -> Option<Reason> {
    match name.split_once('.')? {
        ("share", "assignor.offload.enable") => Some("assignments are computed during a heartbeat"),
        ("streams", _) => Some("there are no streams groups"),
        ("consumer", "assignment.interval.ms" | "assignor.offload.enable") => {
            Some("a new target assignment is computed at the first heartbeat after a change")
        }
        _ => None,
    }
}

fn find_exact(table: &'static [(&str, Reason)], name: &str) -> Option<Reason> {
    let found = table.iter().find(|(key, _)| *key == name);
    found.map(|(_, why)| *why)
}

#[cfg(test)]
mod tests {
    use super::super::Key;
    use super::super::registry::{broker_keys, topic_keys};
    use super::*;

    #[test]
    fn tables_are_sorted_and_contain_no_highwater_setting() {
        for table in [BROKER, BROKER_PREFIXES, TOPIC] {
            assert!(table.is_sorted_by_key(|(key, _)| *key), "sorted by name");
        }
        let names = |key: &'static Key| std::iter::once(&key.name).chain(key.aliases);
        for name in broker_keys().flat_map(names) {
            assert_eq!(find_exact(BROKER, name), None, "{name}");
        }
        for name in topic_keys().flat_map(names) {
            assert_eq!(topic(name), None, "{name}");
        }
    }

    #[test]
    fn prefixes_do_not_match_typos_of_highwater_settings() {
        assert_eq!(broker("zookeeper.connect"), Some(NO_ZOOKEEPER));
        assert_eq!(broker("log.retenion.ms"), None);
        assert_eq!(broker("offset.metadata.max.byte"), None);
    }
}
