//! Kafka's settings that are accepted and described, so that its tools and configuration files
//! work, but that change nothing in Highwater.
//!
//! A key belongs here if it only tunes Kafka's implementation ([`no_effect`]), or if one of its
//! values describes what Highwater does, usually the value that turns a feature off ([`only`]).
//! Types and defaults are those of Kafka 4.4, except where [`only`] fixes another default.

use super::key::{Key, Support, Synonym, bool, int, key, long, same, scaled};
use super::kind::Kind;
use super::topic_keys::{HOUR_MS, LONG_MAX, RATIO};

const ASSIGNMENTS: &str =
    "a new target assignment is computed at the first heartbeat after a change";
const AUDIENCE: &str = "a token's audience must be in `sasl.oauthbearer.expected.audience`";
const CLEANER: &str = "the log cleaner compacts one partition at a time, without a throttle";
const CONNECTIONS: &str =
    "connection rates are limited per address, by the quota `connection_creation_rate`";
const DECOMPRESSED: &str = "`inflated.batch.bytes.max` limits the decompressed size of a batch";
const FILES: &str = "the broker decides how to allocate segment files, size indexes and time rolls";
const INTERNALS: &str = "it tunes a part of Kafka that Highwater implements differently";
const LZ4: &str = "the LZ4 compressor has one level";
const NO_METRICS: &str = "there are no metrics reporters";
const NO_PLUGINS: &str = "the broker cannot load Java classes";
const NO_MUTATION_QUOTA: &str = "the quota `controller_mutation_rate` is not enforced";
const ONE_DIRECTORY: &str = "a broker has one data directory";
const QUORUM: &str = "the metadata quorum has its own timeouts and log format";
const RACKS: &str = "consumers that set `client.rack` always fetch from a replica in their rack";
const REPLICATION: &str = "brokers replicate over their own protocol";
const ROLES: &str = "every node is a broker and can become the controller";
const SHARE_ASSIGNOR: &str = "share groups always use the assignor `simple`";
const SHARE_STATE: &str =
    "the group coordinator stores the state of share groups in `__consumer_offsets`";
const SHUTDOWN: &str = "a broker always hands over its leaderships when it stops";
const SOCKETS: &str = "the broker and the operating system size socket buffers and queues";
const STREAMS: &str = "streams groups are not implemented";
const THREADS: &str = "`num.threads` sets the number of threads";
const TIMERS: &str = "each transaction and transactional id has its own timer";
const TWO_PHASES: &str = "two-phase commit (KIP-939) is not implemented";
const UNSTABLE: &str = "there are no unstable APIs or features";
const UPLOADS: &str = "uploads start as soon as records are ready";
const VERIFICATION: &str = "a leader always verifies that a transaction includes the partition";
const VOTERS: &str = "the controller chooses the voters";

const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

const LZ4_LEVEL: Kind = Kind::Int { min: 1, max: 17 };

const JITTER_SYNONYMS: &[Synonym] = &[
    same("log.roll.jitter.ms"),
    scaled("log.roll.jitter.hours", HOUR_MS),
];

/// The topic keys, sorted by name.
#[rustfmt::skip]
pub(super) static TOPIC: &[Key] = &[
    no_effect("compression.lz4.level", LZ4_LEVEL, Some("9"), LZ4)
        .synonyms(&[same("compression.lz4.level")]),
    only("max.decompressed.message.bytes", int(1), "2147483639", DECOMPRESSED)
        .synonyms(&[same("max.decompressed.message.bytes")]),
    no_effect("preallocate", bool(), Some("false"), FILES).synonyms(&[same("log.preallocate")]),
    no_effect("remote.copy.lag.bytes", long(-1), Some("-1"), UPLOADS)
        .synonyms(&[same("log.remote.copy.lag.bytes")]),
    no_effect("remote.copy.lag.ms", long(-1), Some("0"), UPLOADS)
        .synonyms(&[same("log.remote.copy.lag.ms")]),
    no_effect("segment.index.bytes", int(4), Some("10485760"), FILES)
        .synonyms(&[same("log.index.size.max.bytes")]),
    no_effect("segment.jitter.ms", long(0), Some("0"), FILES).synonyms(JITTER_SYNONYMS),
];

/// The broker keys, sorted by name.
#[rustfmt::skip]
pub(super) static BROKER: &[Key] = &[
    no_effect("add.partitions.to.txn.retry.backoff.max.ms", int(0), Some("100"), INTERNALS)
        .at_start(),
    no_effect("add.partitions.to.txn.retry.backoff.ms", int(1), Some("20"), INTERNALS).at_start(),
    only("alter.config.policy.class.name", Kind::Text, "", NO_PLUGINS).without_default().at_start(),
    no_effect("alter.log.dirs.replication.quota.window.num", int(1), Some("11"), ONE_DIRECTORY)
        .at_start(),
    no_effect("alter.log.dirs.replication.quota.window.size.seconds", int(1), Some("1"), ONE_DIRECTORY)
        .at_start(),
    no_effect("background.threads", int(1), Some("10"), THREADS),
    only("client.quota.callback.class", Kind::Text, "", NO_PLUGINS).without_default().at_start(),
    no_effect("compression.lz4.level", LZ4_LEVEL, Some("9"), LZ4),
    only("config.providers", Kind::List, "", NO_PLUGINS),
    only("controlled.shutdown.enable", bool(), "true", SHUTDOWN).at_start(),
    no_effect("controller.quorum.append.linger.ms", int(0), Some("25"), QUORUM).at_start(),
    only("controller.quorum.auto.join.enable", bool(), "false", VOTERS).at_start(),
    no_effect("controller.quorum.election.backoff.max.ms", int(0), Some("1000"), QUORUM).at_start(),
    no_effect("controller.quorum.election.timeout.ms", int(0), Some("1000"), QUORUM).at_start(),
    no_effect("controller.quorum.fetch.max.bytes", int(1), Some("1048576"), QUORUM).at_start(),
    no_effect("controller.quorum.fetch.snapshot.max.bytes", int(1), Some("1048576"), QUORUM)
        .at_start(),
    no_effect("controller.quorum.fetch.timeout.ms", int(0), Some("2000"), QUORUM).at_start(),
    no_effect("controller.quorum.request.timeout.ms", int(0), Some("2000"), QUORUM).at_start(),
    no_effect("controller.quorum.retry.backoff.ms", int(0), Some("20"), QUORUM).at_start(),
    no_effect("controller.quota.window.num", int(1), Some("11"), NO_MUTATION_QUOTA).at_start(),
    no_effect("controller.quota.window.size.seconds", int(1), Some("1"), NO_MUTATION_QUOTA).at_start(),
    no_effect("controller.socket.timeout.ms", int(-1), Some("30000"), QUORUM).at_start(),
    only("cordoned.log.dirs", Kind::List, "", ONE_DIRECTORY),
    only("create.topic.policy.class.name", Kind::Text, "", NO_PLUGINS).without_default().at_start(),
    no_effect("delete.records.purgatory.purge.interval.requests", int(-1), Some("1"), INTERNALS)
        .at_start(),
    no_effect("fetch.purgatory.purge.interval.requests", int(-1), Some("1000"), INTERNALS)
        .at_start(),
    only("follower.fetch.last.tiered.offset.enable", bool(), "false", "a new replica copies the local log of its leader"),
    no_effect("group.consumer.assignment.interval.ms", int(0), Some("1000"), ASSIGNMENTS),
    no_effect("group.consumer.max.assignment.interval.ms", int(0), Some("15000"), ASSIGNMENTS)
        .at_start(),
    no_effect("group.consumer.min.assignment.interval.ms", int(0), Some("0"), ASSIGNMENTS)
        .at_start(),
    no_effect("group.coordinator.append.linger.ms", int(-1), Some("-1"), INTERNALS).at_start(),
    no_effect("group.coordinator.background.threads", int(1), Some("2"), THREADS).at_start(),
    no_effect("group.coordinator.cached.buffer.max.bytes", int(524288), Some("1048588"), INTERNALS),
    no_effect("group.coordinator.threads", int(1), Some("4"), THREADS).at_start(),
    no_effect("group.share.assignors", Kind::List, Some("simple"), SHARE_ASSIGNOR).at_start(),
    no_effect("group.streams.assignment.interval.ms", int(0), Some("1000"), STREAMS),
    no_effect("group.streams.assignors", Kind::List, Some("sticky"), STREAMS).at_start(),
    no_effect("group.streams.heartbeat.interval.ms", int(1), Some("5000"), STREAMS).at_start(),
    no_effect("group.streams.initial.rebalance.delay.ms", int(0), Some("3000"), STREAMS)
        .at_start(),
    no_effect("group.streams.max.assignment.interval.ms", int(0), Some("15000"), STREAMS)
        .at_start(),
    no_effect("group.streams.max.heartbeat.interval.ms", int(1), Some("15000"), STREAMS)
        .at_start(),
    no_effect("group.streams.max.session.timeout.ms", int(1), Some("60000"), STREAMS).at_start(),
    no_effect("group.streams.max.size", int(1), Some("2147483647"), STREAMS).at_start(),
    no_effect("group.streams.max.standby.replicas", int(0), Some("2"), STREAMS).at_start(),
    no_effect("group.streams.min.assignment.interval.ms", int(0), Some("0"), STREAMS).at_start(),
    no_effect("group.streams.min.heartbeat.interval.ms", int(1), Some("5000"), STREAMS)
        .at_start(),
    no_effect("group.streams.min.session.timeout.ms", int(1), Some("45000"), STREAMS).at_start(),
    no_effect("group.streams.num.standby.replicas", int(0), Some("0"), STREAMS).at_start(),
    no_effect("group.streams.rack.aware.assignment.tags", Kind::List, Some(""), STREAMS).at_start(),
    no_effect("group.streams.session.timeout.ms", int(1), Some("45000"), STREAMS).at_start(),
    no_effect("group.streams.topology.description.plugin.class", Kind::Text, None, STREAMS)
        .at_start(),
    no_effect("initial.broker.registration.timeout.ms", int(-1), Some("60000"), QUORUM).at_start(),
    no_effect("kafka.metrics.polling.interval.secs", int(1), Some("10"), NO_METRICS).at_start(),
    only("kafka.metrics.reporters", Kind::List, "", NO_METRICS).at_start(),
    no_effect("log.cleaner.io.buffer.load.factor", RATIO, Some("0.9"), INTERNALS),
    no_effect("log.cleaner.io.buffer.size", int(0), Some("524288"), INTERNALS),
    no_effect("log.cleaner.io.max.bytes.per.second", Kind::Double { is_ratio: false },
        Some("1.7976931348623157E308"), CLEANER),
    no_effect("log.cleaner.threads", int(1), Some("1"), CLEANER),
    no_effect("log.dir.failure.timeout.ms", long(1), Some("30000"), INTERNALS).at_start(),
    no_effect("log.flush.scheduler.interval.ms", long(-1), Some(LONG_MAX), INTERNALS).at_start(),
    no_effect("log.flush.start.offset.checkpoint.interval.ms", int(0), Some("60000"), INTERNALS)
        .at_start(),
    no_effect("log.index.size.max.bytes", int(4), Some("10485760"), FILES),
    no_effect("log.preallocate", bool(), Some("false"), FILES),
    no_effect("log.remote.copy.lag.bytes", long(-1), Some("-1"), UPLOADS),
    no_effect("log.remote.copy.lag.ms", long(-1), Some("0"), UPLOADS),
    no_effect("log.roll.jitter.hours", int(0), Some("0"), FILES)
        .at_start()
        .synonyms(JITTER_SYNONYMS),
    no_effect("log.roll.jitter.ms", long(-1), None, FILES).synonyms(JITTER_SYNONYMS),
    only("max.connection.creation.rate", int(0), "2147483647", CONNECTIONS),
    only("max.decompressed.message.bytes", int(1), "2147483639", DECOMPRESSED),
    no_effect("max.request.partition.size.limit", int(1), Some("2000"), INTERNALS).at_start(),
    no_effect("metadata.log.max.record.bytes.between.snapshots", long(1), Some("20971520"), QUORUM)
        .at_start(),
    no_effect("metadata.log.max.snapshot.interval.ms", long(0), Some("3600000"), QUORUM).at_start(),
    no_effect("metadata.log.segment.bytes", int(8388608), Some("1073741824"), QUORUM).at_start(),
    no_effect("metadata.log.segment.ms", long(-1), Some("604800000"), QUORUM).at_start(),
    no_effect("metadata.max.idle.interval.ms", int(0), Some("500"), QUORUM).at_start(),
    no_effect("metadata.max.retention.bytes", long(-1), Some("104857600"), QUORUM).at_start(),
    no_effect("metadata.max.retention.ms", long(-1), Some("604800000"), QUORUM).at_start(),
    only("metric.reporters", Kind::List, "", NO_METRICS),
    no_effect("metrics.num.samples", int(1), Some("2"), NO_METRICS).at_start(),
    no_effect("metrics.recording.level", Kind::Text, Some("INFO"), NO_METRICS).at_start(),
    no_effect("metrics.sample.window.ms", long(1), Some("30000"), NO_METRICS).at_start(),
    no_effect("num.io.threads", int(1), Some("8"), THREADS),
    no_effect("num.network.threads", int(1), Some("3"), THREADS),
    no_effect("num.recovery.threads.per.data.dir", int(1), Some("2"), THREADS),
    no_effect("num.replica.alter.log.dirs.threads", int(-1), None, THREADS).at_start(),
    no_effect("num.replica.fetchers", int(1), Some("1"), THREADS),
    no_effect("offsets.load.buffer.size", int(1), Some("5242880"), INTERNALS).at_start(),
    no_effect("offsets.retention.check.interval.ms", long(1), Some("600000"), INTERNALS).at_start(),
    no_effect("offsets.topic.compression.codec", int(-1), Some("0"), INTERNALS).at_start(),
    only("process.roles", Kind::List, "broker,controller", ROLES).at_start(),
    no_effect("producer.id.expiration.check.interval.ms", int(1), Some("600000"), INTERNALS)
        .at_start(),
    no_effect("producer.purgatory.purge.interval.requests", int(-1), Some("1000"), INTERNALS)
        .at_start(),
    no_effect("queued.max.requests", int(1), Some("500"), INTERNALS).at_start(),
    no_effect("remote.log.manager.task.interval.ms", long(1), Some("30000"), UPLOADS),
    no_effect("remote.log.storage.system.enable", bool(), Some("false"), "`remote.storage.url` enables tiered storage").at_start(),
    no_effect("replica.alter.log.dirs.io.max.bytes.per.second", long(0), None, ONE_DIRECTORY),
    no_effect("replica.fetch.backoff.ms", int(0), Some("1000"), REPLICATION).at_start(),
    no_effect("replica.fetch.max.bytes", int(0), Some("1048576"), REPLICATION).at_start(),
    no_effect("replica.fetch.min.bytes", int(-1), Some("1"), REPLICATION).at_start(),
    no_effect("replica.fetch.response.max.bytes", int(0), Some("10485760"), REPLICATION).at_start(),
    no_effect("replica.fetch.wait.max.ms", int(-1), Some("500"), REPLICATION).at_start(),
    no_effect("replica.high.watermark.checkpoint.interval.ms", long(-1), Some("5000"), REPLICATION)
        .at_start(),
    only("replica.selector.class", Kind::Text, RACK_AWARE_SELECTOR, RACKS).at_start(),
    no_effect("replica.socket.receive.buffer.bytes", int(-1), Some("65536"), REPLICATION)
        .at_start(),
    no_effect("replica.socket.timeout.ms", int(-1), Some("30000"), REPLICATION).at_start(),
    no_effect("replication.quota.window.num", int(1), Some("11"), REPLICATION).at_start(),
    no_effect("replication.quota.window.size.seconds", int(1), Some("1"), REPLICATION).at_start(),
    no_effect("request.timeout.ms", int(-1), Some("30000"), REPLICATION).at_start(),
    only("sasl.oauthbearer.allow.unverified.audience", bool(), "false", AUDIENCE).at_start(),
    no_effect("server.max.startup.time.ms", long(0), Some(LONG_MAX), INTERNALS).at_start(),
    no_effect("share.coordinator.append.linger.ms", int(-1), Some("-1"), SHARE_STATE).at_start(),
    no_effect("share.coordinator.cached.buffer.max.bytes", int(524288), Some("1048588"), SHARE_STATE),
    no_effect("share.coordinator.load.buffer.size", int(1), Some("5242880"), SHARE_STATE).at_start(),
    no_effect("share.coordinator.snapshot.update.records.per.snapshot", int(0), Some("500"), SHARE_STATE)
        .at_start(),
    no_effect("share.coordinator.state.topic.compression.codec", int(-1), Some("0"), SHARE_STATE)
        .at_start(),
    no_effect("share.coordinator.state.topic.min.isr", int(1), Some("2"), SHARE_STATE).at_start(),
    no_effect("share.coordinator.state.topic.num.partitions", int(1), Some("50"), SHARE_STATE)
        .at_start(),
    no_effect("share.coordinator.state.topic.replication.factor", int(1), Some("3"), SHARE_STATE)
        .at_start(),
    no_effect("share.coordinator.state.topic.segment.bytes", int(1), Some("104857600"), SHARE_STATE)
        .at_start(),
    no_effect("share.coordinator.threads", int(1), Some("1"), SHARE_STATE).at_start(),
    no_effect("share.coordinator.write.timeout.ms", int(1), Some("5000"), SHARE_STATE).at_start(),
    no_effect("share.fetch.purgatory.purge.interval.requests", int(-1), Some("1000"), INTERNALS)
        .at_start(),
    no_effect("socket.connection.setup.timeout.max.ms", long(-1), Some("30000"), REPLICATION)
        .at_start(),
    no_effect("socket.connection.setup.timeout.ms", long(-1), Some("10000"), REPLICATION)
        .at_start(),
    no_effect("socket.listen.backlog.size", int(1), Some("50"), SOCKETS).at_start(),
    no_effect("socket.receive.buffer.bytes", int(-1), Some("102400"), SOCKETS).at_start(),
    no_effect("socket.send.buffer.bytes", int(-1), Some("102400"), SOCKETS).at_start(),
    no_effect("ssl.key.password", Kind::Password, None, "private keys are read from unencrypted PEM files"),
    no_effect("ssl.keystore.password", Kind::Password, None, "private keys are read from unencrypted PEM files"),
    no_effect("telemetry.max.bytes", int(1), Some("1048576"), NO_METRICS).at_start(),
    no_effect("transaction.abort.timed.out.transaction.cleanup.interval.ms", int(1), Some("10000"),
        TIMERS).at_start(),
    only("transaction.partition.verification.enable", bool(), "true", VERIFICATION),
    no_effect("transaction.remove.expired.transaction.cleanup.interval.ms", int(1), Some("3600000"),
        TIMERS).at_start(),
    no_effect("transaction.state.log.load.buffer.size", int(1), Some("5242880"), INTERNALS)
        .at_start(),
    only("transaction.two.phase.commit.enable", bool(), "false", TWO_PHASES).at_start(),
    no_effect("unclean.leader.election.interval.ms", long(1), Some("300000"), INTERNALS).at_start(),
    only("unstable.api.versions.enable", bool(), "false", UNSTABLE).at_start(),
    only("unstable.feature.versions.enable", bool(), "false", UNSTABLE).at_start(),
];

/// Creates a row for a key that accepts any value of its type and has no effect, because of `why`.
const fn no_effect(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    why: &'static str,
) -> Key {
    Key {
        support: Support::NoEffect,
        ..key(name, kind, default, why)
    }
}

/// Creates a row for a key that accepts only `value`, its default, because of `why`.
const fn only(name: &'static str, kind: Kind, value: &'static str, why: &'static str) -> Key {
    Key {
        support: Support::Only(value),
        ..key(name, kind, Some(value), why)
    }
}
