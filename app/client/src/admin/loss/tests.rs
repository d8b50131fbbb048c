//! Requires a decision for every setting that can be changed at runtime.

use std::collections::BTreeSet;

use highwater_metadata::settings::{
    Support, Update, effective_broker_keys, group_keys, topic_keys,
};

use super::{cluster, retention};

/// No value of these keys, or of their broker defaults, deletes stored data that the checked keys
/// would keep. Some change when a deletion happens, or how durable later writes are.
const HARMLESS: &str = "
    auto.create.topics.enable auto.leader.rebalance.enable auto.rebalance.enable
    auto.rebalance.throttled.rate backup.interval.ms broker.drained broker.heartbeat.interval.ms
    backup.storage.s3.access.key.id backup.storage.s3.region backup.storage.s3.secret.access.key
    backup.storage.s3.addressing.style backup.storage.s3.sse.kms.key.id
    remote.storage.s3.addressing.style remote.storage.s3.sse.kms.key.id
    backup.encryption.required backup.verify.interval.ms
    broker.session.timeout.ms compression.gzip.level compression.type compression.zstd.level
    broker.slow.disk.latency.ms broker.slow.disk.timeout.ms
    connections.max.idle.ms consumer.heartbeat.interval.ms consumer.session.timeout.ms
    default.replication.factor delete.topic.enable durability
    errors.deadletterqueue.auto.create.topics.enable errors.deadletterqueue.copy.record.enable
    errors.deadletterqueue.group.enable errors.deadletterqueue.topic.name
    errors.deadletterqueue.topic.name.prefix fetch.max.bytes
    file.delete.delay.ms flush.messages flush.ms follower.replication.throttled.rate
    follower.replication.throttled.replicas forward_writes group.consumer.assignors
    group.consumer.max.heartbeat.interval.ms group.consumer.max.session.timeout.ms
    group.consumer.max.size group.consumer.migration.policy
    group.consumer.min.heartbeat.interval.ms group.consumer.min.session.timeout.ms
   
    group.coordinator.rebalance.protocols group.initial.rebalance.delay.ms
    group.max.session.timeout.ms group.max.size group.min.session.timeout.ms index.interval.bytes
    inflated.batch.bytes.max journal.bytes leader.imbalance.check.interval.seconds
    leader.replication.throttled.rate leader.replication.throttled.replicas local.retention.bytes
    local.retention.ms log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size log.cleaner.enable
    log.flush.offset.checkpoint.interval.ms log.key.index.interval.bytes
    log.retention.check.interval.ms log.scrub.interval.seconds max.compaction.lag.ms
    max.connections max.connections.per.ip max.connections.per.ip.overrides max.message.bytes
    message.timestamp.after.max.ms message.timestamp.before.max.ms message.timestamp.type
    metrics.detail metrics.max.series min.cleanable.dirty.ratio min.insync.replicas
    mqtt.drain.clients.per.second mqtt.drain.will.grace.seconds mqtt.mapping.rules
    mqtt.max.keep.alive.seconds mqtt.max.retained.bytes mqtt.num.partitions mqtt.presence.enable
    mqtt.sessions.topic.replication.factor mqtt.sys.interval.ms num.partitions
    offset.metadata.max.bytes offsets.topic.replication.factor peer.compression
    producer.id.expiration.ms remote.log.copy.disable
    remote.log.delete.on.disable remote.storage.delete.delay.ms remote.storage.s3.access.key.id
    remote.storage.s3.region remote.storage.s3.secret.access.key replica.lag.time.max.ms
    segment.bytes segment.compression segment.compression.delay.ms segment.ms
    share.assignment.interval.ms share.auto.offset.reset share.delivery.count.limit
    share.heartbeat.interval.ms share.isolation.level share.partition.max.record.locks
    share.record.lock.duration.ms share.renew.acknowledge.enable share.session.timeout.ms
    share.release.backoff.max.ms share.release.backoff.ms
    socket.request.max.bytes transaction.max.timeout.ms
    transaction.state.log.replication.factor transactional.id.expiration.ms";

#[test]
fn every_dynamic_setting_is_either_checked_for_losses_or_listed_as_harmless() {
    let own = topic_keys()
        .chain(group_keys())
        .filter(|it| it.support == Support::Full);
    let defaults = Vec::from_iter(own.clone().flat_map(|it| it.synonyms).map(|it| it.key));
    let broker = effective_broker_keys()
        .filter(|it| it.update == Update::Dynamic && !defaults.contains(&it.name));
    let all = BTreeSet::from_iter(own.chain(broker).map(|it| it.name));
    let decided = HARMLESS
        .split_whitespace()
        .chain(retention::KEYS)
        .chain(cluster::KEYS)
        .collect();
    let others = Vec::from_iter(all.symmetric_difference(&decided));
    assert!(
        others.is_empty(),
        "check {others:?} in admin/loss/, or update HARMLESS"
    );
}
