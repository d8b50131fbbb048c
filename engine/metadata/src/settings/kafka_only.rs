//! Kafka settings that Highwater does not have, with the reason or an alternative.
//!
//! These keys are rejected with a specific message. The "did you mean" suggestion that a mistyped
//! key gets would be misleading for them.

/// The reason why a setting is absent, or an alternative; may be empty.
type Reason = &'static str;

const NO_ZOOKEEPER: Reason = "metadata is stored in the data directory, not in ZooKeeper";
const NO_CONTROLLER: Reason = "any broker can become the controller without configuration";
const NO_AUTH: Reason = "authentication and TLS are not implemented yet";
const NO_ACLS: Reason = "there are no ACLs yet";
const NO_COMPACTION: Reason = "compaction is not implemented";
const NO_TRANSACTIONS: Reason = "transactions are not implemented";
const NO_REPLICATION: Reason = "replication does not need it";
const NO_QUOTAS: Reason = "there are no quotas";
const NO_TIERS: Reason = "there is no tiered storage";
const NEW_GROUPS: Reason = "KIP-848 consumer groups and share groups are not implemented";
const THREADS: Reason = "the broker runs one thread per core";
const OFFSETS: Reason = "for `__consumer_offsets`, only `offsets.topic.num.partitions` and `offsets.topic.replication.factor` can be set";
const FLUSH: Reason = "use `durability` and `log.flush.interval.ms`";

/// Broker keys, sorted.
const BROKER: &[(&str, Reason)] = &[
    ("alter.config.policy.class.name", ""),
    ("auto.include.jmx.reporter", ""),
    ("background.threads", THREADS),
    ("broker.id.generation.enable", "set `node.id`"),
    ("client.quota.callback.class", NO_QUOTAS),
    ("compression.gzip.level", "the broker never recompresses"),
    ("compression.lz4.level", "the broker never recompresses"),
    ("compression.zstd.level", "the broker never recompresses"),
    ("connection.failed.authentication.delay.ms", NO_AUTH),
    ("connections.max.reauth.ms", NO_AUTH),
    ("control.plane.listener.name", NO_CONTROLLER),
    ("controlled.shutdown.enable", NO_REPLICATION),
    ("controlled.shutdown.max.retries", NO_REPLICATION),
    ("controller.quorum.bootstrap.servers", "use `cluster.nodes`"),
    ("controller.quorum.voters", "use `cluster.nodes`"),
    ("create.topic.policy.class.name", ""),
    ("early.start.listeners", NO_CONTROLLER),
    ("fetch.purgatory.purge.interval.requests", ""),
    ("initial.broker.registration.timeout.ms", NO_CONTROLLER),
    ("inter.broker.listener.name", NO_REPLICATION),
    ("inter.broker.protocol.version", NO_REPLICATION),
    ("leader.imbalance.per.broker.percentage", NO_REPLICATION),
    ("listener.security.protocol.map", NO_AUTH),
    ("log.dir.failure.timeout.ms", ""),
    ("log.flush.interval.messages", FLUSH),
    ("log.flush.scheduler.interval.ms", FLUSH),
    (
        "log.flush.start.offset.checkpoint.interval.ms",
        "log start offsets are stored in the metadata",
    ),
    ("log.index.size.max.bytes", "the index has no fixed size"),
    ("log.initial.task.delay.ms", ""),
    ("log.local.retention.bytes", NO_TIERS),
    ("log.local.retention.ms", NO_TIERS),
    (
        "log.message.downconversion.enable",
        "old formats are converted on demand",
    ),
    ("log.message.format.version", "there is one format on disk"),
    (
        "log.message.timestamp.difference.max.ms",
        "use `log.message.timestamp.before.max.ms` and `log.message.timestamp.after.max.ms`",
    ),
    ("log.preallocate", ""),
    ("log.roll.jitter.hours", ""),
    ("log.roll.jitter.ms", ""),
    ("max.connection.creation.rate", "use `max.connections`"),
    ("max.connections.per.ip", "use `max.connections`"),
    ("max.connections.per.ip.overrides", "use `max.connections`"),
    ("max.request.partition.size.limit", ""),
    ("metadata.max.idle.interval.ms", NO_CONTROLLER),
    ("metric.reporters", "there are no metrics yet"),
    ("num.io.threads", THREADS),
    ("num.network.threads", THREADS),
    ("num.recovery.threads.per.data.dir", THREADS),
    ("num.replica.alter.log.dirs.threads", THREADS),
    ("num.replica.fetchers", NO_REPLICATION),
    ("offsets.commit.required.acks", OFFSETS),
    ("offsets.commit.timeout.ms", OFFSETS),
    ("offsets.load.buffer.size", OFFSETS),
    (
        "offsets.retention.check.interval.ms",
        "use `offsets.retention.minutes`",
    ),
    ("offsets.topic.compression.codec", OFFSETS),
    ("offsets.topic.segment.bytes", OFFSETS),
    ("principal.builder.class", NO_AUTH),
    ("process.roles", NO_CONTROLLER),
    (
        "producer.id.expiration.check.interval.ms",
        "use `producer.id.expiration.ms`",
    ),
    ("queued.max.request.bytes", "use `socket.request.max.bytes`"),
    ("queued.max.requests", ""),
    ("request.timeout.ms", "it is a client setting"),
    ("reserved.broker.max.id", "set `node.id`"),
    ("security.inter.broker.protocol", NO_REPLICATION),
    ("security.providers", NO_AUTH),
    ("server.max.startup.time.ms", ""),
    ("socket.connection.setup.timeout.max.ms", NO_REPLICATION),
    ("socket.connection.setup.timeout.ms", NO_REPLICATION),
    ("socket.listen.backlog.size", ""),
    ("socket.receive.buffer.bytes", "the OS sizes the buffer"),
    ("socket.send.buffer.bytes", "the OS sizes the buffer"),
    ("super.users", NO_ACLS),
    ("telemetry.max.bytes", ""),
    ("unstable.api.versions.enable", ""),
    ("unstable.feature.versions.enable", ""),
];

/// Prefixes of broker keys, sorted.
const BROKER_PREFIXES: &[(&str, Reason)] = &[
    ("allow.everyone.if.no.acl.found", NO_ACLS),
    ("alter.log.dirs.replication.quota.", NO_QUOTAS),
    ("authorizer.", NO_ACLS),
    ("controller.", NO_CONTROLLER),
    ("delegation.token.", NO_AUTH),
    ("follower.replication.", NO_QUOTAS),
    ("group.consumer.", NEW_GROUPS),
    ("group.coordinator.", NEW_GROUPS),
    ("group.share.", NEW_GROUPS),
    ("kafka.metrics.", "there are no metrics yet"),
    ("leader.replication.", NO_QUOTAS),
    ("log.cleaner.", NO_COMPACTION),
    ("metadata.log.", NO_CONTROLLER),
    ("metadata.max.", NO_CONTROLLER),
    ("metrics.", "there are no metrics yet"),
    ("password.encoder.", NO_AUTH),
    ("quota.", NO_QUOTAS),
    ("remote.", NO_TIERS),
    ("replica.", NO_REPLICATION),
    ("replication.quota.", NO_QUOTAS),
    ("sasl.", NO_AUTH),
    ("share.coordinator.", NEW_GROUPS),
    ("ssl.", NO_AUTH),
    ("transaction.", NO_TRANSACTIONS),
    ("transactional.", NO_TRANSACTIONS),
    ("zookeeper.", NO_ZOOKEEPER),
];

/// Topic keys, sorted.
const TOPIC: &[(&str, Reason)] = &[
    ("compression.gzip.level", "the broker never recompresses"),
    ("compression.lz4.level", "the broker never recompresses"),
    ("compression.zstd.level", "the broker never recompresses"),
    ("delete.retention.ms", NO_COMPACTION),
    ("flush.messages", "use `durability`"),
    ("flush.ms", "use `durability`"),
    ("follower.replication.throttled.replicas", NO_QUOTAS),
    ("leader.replication.throttled.replicas", NO_QUOTAS),
    ("local.retention.bytes", NO_TIERS),
    ("local.retention.ms", NO_TIERS),
    ("max.compaction.lag.ms", NO_COMPACTION),
    (
        "message.downconversion.enable",
        "old formats are converted on demand",
    ),
    ("message.format.version", "there is one format on disk"),
    (
        "message.timestamp.difference.max.ms",
        "use `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`",
    ),
    ("min.cleanable.dirty.ratio", NO_COMPACTION),
    ("min.compaction.lag.ms", NO_COMPACTION),
    ("preallocate", ""),
    ("remote.log.copy.disable", NO_TIERS),
    ("remote.log.delete.on.disable", NO_TIERS),
    ("remote.storage.enable", NO_TIERS),
    ("segment.index.bytes", "the index has no fixed size"),
    ("segment.jitter.ms", ""),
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

fn find_exact(table: &'static [(&str, Reason)], name: &str) -> Option<Reason> {
    let found = table.iter().find(|(key, _)| *key == name);
    found.map(|(_, why)| *why)
}

#[cfg(test)]
mod tests {
    use super::super::{BROKER_KEYS, Key, TOPIC_KEYS};
    use super::*;

    #[test]
    fn tables_are_sorted_and_contain_no_highwater_setting() {
        for table in [BROKER, BROKER_PREFIXES, TOPIC] {
            assert!(table.is_sorted_by_key(|(key, _)| *key), "sorted by name");
        }
        let names = |keys: &'static [Key]| {
            keys.iter()
                .flat_map(|key| std::iter::once(&key.name).chain(key.aliases))
        };
        for name in names(BROKER_KEYS) {
            assert_eq!(find_exact(BROKER, name), None, "{name}");
        }
        for name in names(TOPIC_KEYS) {
            assert_eq!(topic(name), None, "{name}");
        }
    }

    #[test]
    fn prefixes_do_not_match_typos_of_highwater_settings() {
        assert_eq!(broker("zookeeper.connect"), Some(NO_ZOOKEEPER));
        assert_eq!(
            broker("transaction.state.log.min.isr"),
            Some(NO_TRANSACTIONS)
        );
        assert_eq!(broker("log.retenion.ms"), None);
        assert_eq!(broker("offset.metadata.max.byte"), None);
    }
}
