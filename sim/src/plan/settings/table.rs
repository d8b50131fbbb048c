//! Every setting that has an effect, with the values that the swarm draws or why it draws none.

use super::Draw::{self, ForRepeater, Limit, Not, OneOf, Planned, Small};
use super::SettingsRow;

const BOOL: Draw = OneOf(&["true", "false"]);
const INDEX_INTERVAL: Draw = OneOf(&["0", "64", "4096"]);
const DELETE_DELAY: Draw = OneOf(&["0", "300"]);
const SEGMENT_MS: Draw = OneOf(&["2000", "6000"]);
const GZIP_LEVEL: Draw = OneOf(&["1", "9"]);
const ZSTD_LEVEL: Draw = OneOf(&["-5", "1"]);
/// Off, two sizes that wrap or fill up within a run, and one that grows.
pub(super) const JOURNAL_BYTES: &[&str] = &["0", "65536", "262144", "4194304"];
const BATCH_BYTES: Draw = Limit(&["100", "300", "1500"]);
const TIMESTAMP_MS: Draw = Limit(&["0", "300", "2000"]);

/// The broker settings.
pub const BROKER_SETTINGS: &[SettingsRow] = &[
    ("auto.leader.rebalance.enable", BOOL),
("auto.rebalance.enable", Planned),
("auto.rebalance.throttled.rate", Not("the rebalancer draws the throttle of the running rebalance")),
    (
        "leader.imbalance.check.interval.seconds",
        OneOf(&["2", "7"]),
    ),
    ("broker.slow.disk.timeout.ms", Planned),
    ("broker.slow.disk.latency.ms", Not("the latency of the disks is drawn instead")),
    ("compression.gzip.level", GZIP_LEVEL),
    ("compression.zstd.level", ZSTD_LEVEL),
    ("connection.authentication.timeout.ms", OneOf(&["5000"])),
    (
        "connection.failed.authentication.delay.ms",
        OneOf(&["0", "400"]),
    ),
    ("fetch.max.bytes", OneOf(&["65536", "262144"])),
    (
        "follower.replication.throttled.rate leader.replication.throttled.rate",
        OneOf(&["200000", "2000000"]),
    ),
    ("group.consumer.assignors", OneOf(&["range,uniform"])),
    ("group.initial.rebalance.delay.ms", OneOf(&["20", "200"])),
    ("journal.bytes", OneOf(JOURNAL_BYTES)),
    ("log.cleaner.max.compaction.lag.ms log.roll.ms", SEGMENT_MS),
    ("log.cleaner.min.cleanable.ratio", OneOf(&["0", "0.9"])),
    ("log.cleaner.min.compaction.lag.ms", OneOf(&["300"])),
    (
        "log.flush.interval.ms log.flush.offset.checkpoint.interval.ms",
        OneOf(&["100", "3000"]),
    ),
    ("log.index.interval.bytes", INDEX_INTERVAL),
    ("log.initial.task.delay.ms", OneOf(&["0", "2000"])),
    (
        "log.key.index.interval.bytes",
        OneOf(&["1", "4096", "2097152"]),
    ),
    ("log.retention.check.interval.ms", OneOf(&["1", "500"])),
    ("log.scrub.interval.seconds", OneOf(&["1", "3"])),
    (
        "log.segment.compression",
        OneOf(&["none", "producer", "zstd"]),
    ),
    ("log.segment.compression.delay.ms", OneOf(&["0", "1000"])),
    ("log.segment.delete.delay.ms", DELETE_DELAY),
    (
        "max.incremental.fetch.session.cache.slots",
        OneOf(&["0", "1", "3"]),
    ),
    ("mqtt.max.inflight.messages", OneOf(&["2", "16", "1024"])),
    ("mqtt.max.queued.bytes", OneOf(&["1048576"])),
    (
        "mqtt.sessions.topic.num.partitions offsets.topic.num.partitions
         transaction.state.log.num.partitions",
        OneOf(&["1", "3"]),
    ),
    (
        "mqtt.sessions.topic.segment.bytes log.segment.bytes",
        OneOf(&["4096", "32768"]),
    ),
    // With "false", the MQTT workload turns presence on and off.
    ("mqtt.presence.enable", BOOL),
    ("mqtt.will.skip.superseded", OneOf(&["false"])),
    ("offsets.commit.timeout.ms", OneOf(&["2000"])),
    (
        "peer.compression",
        OneOf(&["none", "producer", "lz4", "zstd"]),
    ),
    (
        "authorizer.enable broker.heartbeat.interval.ms broker.rack broker.session.timeout.ms
         connections.max.idle.ms connections.max.reauth.ms default.replication.factor forward_writes
         group.consumer.heartbeat.interval.ms group.consumer.session.timeout.ms
         listener.security.protocol.map log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size
         log.cleaner.delete.retention.ms log.message.timestamp.after.max.ms min.insync.replicas
         mqtt.mapping.rules offsets.retention.minutes offsets.topic.replication.factor
         offsets.topic.segment.bytes producer.id.expiration.ms quota.window.num
         replica.lag.time.max.ms sasl.initial.users super.users transaction.state.log.min.isr
         transaction.state.log.replication.factor transaction.state.log.segment.bytes
         mqtt.retention.bytes mqtt.max.unread.bytes
         transactional.id.expiration.ms mqtt.shared.by.name.groups mqtt.bridges
         mqtt.max.keep.alive.seconds broker.drained mqtt.drain.clients.per.second
         mqtt.drain.will.grace.seconds mqtt.queue.qos0.messages mqtt.reject.unmappable.records",
        Planned,
    ),
    (
        "compression.type durability log.cleanup.policy log.flush.interval.messages
         log.message.timestamp.type log.retention.bytes log.retention.hours log.retention.minutes
         log.retention.ms log.roll.hours mqtt.num.partitions num.partitions
         unclean.leader.election.enable",
        Not("it is only the default of a value that is drawn for each topic"),
    ),
    ("delete.topic.enable", Limit(&["false"])),
    ("group.consumer.max.size group.max.size group.share.max.size", Limit(&["1", "2"])),
    ("group.consumer.migration.policy", Limit(&["disabled", "upgrade", "downgrade"])),
    ("group.coordinator.rebalance.protocols", Limit(&["classic"])),
    ("group.max.session.timeout.ms transaction.max.timeout.ms", Limit(&["700", "2500"])),
    ("group.min.session.timeout.ms", Limit(&["650"])),
    ("group.share.max.share.sessions mqtt.max.sessions mqtt.max.subscriptions
         mqtt.receive.maximum", Limit(&["1", "2", "3"])),
    ("inflated.batch.bytes.max mqtt.max.packet.bytes socket.request.max.bytes", Limit(&["1024", "2000"])),
    ("log.message.timestamp.before.max.ms", TIMESTAMP_MS),
    ("max.connections max.connections.per.ip", Limit(&["4", "12"])),
    ("max.connections.per.ip.overrides", Limit(&["10.0.0.100:6"])),
    ("message.max.bytes", BATCH_BYTES),
    ("mqtt.max.retained.bytes mqtt.max.shared.member.bytes", Limit(&["1024", "3000"])),
    ("mqtt.max.topic.bytes", Limit(&["3", "5"])),
    ("offset.metadata.max.bytes", Limit(&["0", "1"])),
    ("sasl.server.max.receive.size", OneOf(&["1024"])),
    ("producer.eviction.min.idle.ms sasl.enabled.mechanisms", Planned),
    ("login.hook.allow.cache.ms login.hook.allow.super.users login.hook.deny.cache.ms
         login.hook.max.calls login.hook.outage.cache.ms login.hook.recheck.ms login.hook.timeout.ms
         login.hook.url", Planned),
    ("link.deletion.delay.ms", Not("only the seeds with links draw it")),
    ("login.hook.authorization login.hook.query login.hook.truststore.location", Not("the simulated login hook has neither HTTP nor TLS")),
    // The bounds of a group's own settings.
    ("group.consumer.max.heartbeat.interval.ms group.share.max.heartbeat.interval.ms
         group.share.max.assignment.interval.ms", OneOf(&["5000"])),
    ("group.share.max.session.timeout.ms
         group.share.max.record.lock.duration.ms", OneOf(&["45000"])),
    ("group.consumer.min.heartbeat.interval.ms group.consumer.min.session.timeout.ms
         group.share.min.heartbeat.interval.ms group.share.min.session.timeout.ms
         group.share.min.assignment.interval.ms", OneOf(&["5"])),
    ("group.consumer.max.session.timeout.ms", OneOf(&["60000", "90000"])),
    ("group.share.max.delivery.count.limit", OneOf(&["25"])),
    ("group.share.min.delivery.count.limit", OneOf(&["2"])),
    ("group.share.max.partition.max.record.locks", OneOf(&["2000"])),
    ("group.share.min.partition.max.record.locks", OneOf(&["100"])),
    ("group.share.min.record.lock.duration.ms", OneOf(&["1000"])),
    (
        "advertised.listeners cluster.nodes cluster.secret.file data_dir insecure internal.listener
         listeners mqtt.listeners node.id",
        Not("the simulator assigns the ids, addresses and disks"),
    ),
    (
        "console.mode http.allowed.hosts http.listeners http.metrics.anonymous metrics.detail
         http.max.connections metrics.max.series mqtt.sys.interval.ms mqtt.websocket.allowed.origins
         mqtt.websocket.listeners",
        Not("no simulated client uses HTTP, WebSocket or $SYS"),
    ),
    (
        "sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected.audience
         sasl.oauthbearer.allow.unverified.issuer
         sasl.oauthbearer.expected.issuer sasl.oauthbearer.jwks.endpoint.refresh.ms
         sasl.oauthbearer.jwks.endpoint.url sasl.oauthbearer.sub.claim.name
         security.inter.broker.protocol ssl.client.auth ssl.key.location ssl.keystore.location
         ssl.max.record.bytes ssl.openssl.ciphers ssl.openssl.min.version ssl.openssl.subject.format
         ssl.provider
         ssl.crl.location ssl.principal.mapping.rules ssl.truststore.location mqtt.bridge.files.dir
         link.token.files",
        Not("TLS, OAUTHBEARER and password files are not simulated"),
    ),
    (
        "allow.everyone.if.no.acl.found auto.create.topics.enable mqtt.client.id.header
         mqtt.replay.enable quota.state.min.bytes.per.second quota.window.size.seconds",
        Not("the checkers' models of ACLs, topics, headers and quotas assume one value"),
    ),
    ("mqtt.acl.mode mqtt.drop.denied.publishes", Planned),
    (
        "mqtt.allow.anonymous mqtt.trust.username mqtt.username.as.client.id",
        Not("it only selects the user and the client id of a CONNECT, which the checkers must know"),
    ),
    (
        "mqtt.max.outbound.topic.aliases mqtt.max.session.expiry.seconds",
        Not("simulated clients accept no topic aliases, and draw their own session expiry"),
    ),
    ("memory.limit", Planned),
    ("queued.max.request.bytes", Small("262144")),
    (
        "num.threads",
        Not("it follows from memory.limit, which is drawn"),
    ),
    (
        "backup.encryption.required",
        Not("the restore of an encrypted backup sets it"),
    ),
    (
        "proxy.protocol.trusted.addresses",
        Not("no simulated client is behind a proxy"),
    ),
    (
        "backup.encryption.key backup.storage.url backup.verify.interval.ms
         backup.interval.ms backup.retention.count log.local.retention.bytes log.local.retention.ms
         remote.log.manager.copier.thread.pool.size remote.storage.delete.delay.ms remote.storage.url",
        Planned,
    ),
    (
        "remote.storage.s3.access.key.id remote.storage.s3.endpoint remote.storage.s3.region
         remote.storage.s3.secret.access.key backup.storage.s3.access.key.id
         backup.storage.s3.endpoint backup.storage.s3.region backup.storage.s3.secret.access.key
         remote.storage.s3.addressing.style remote.storage.s3.sse.kms.key.id
         backup.storage.s3.addressing.style backup.storage.s3.sse.kms.key.id",
        Not("the simulated object store has no endpoint and no credentials"),
    ),
    (
        "group.share.assignment.interval.ms group.share.delivery.count.limit
         group.share.heartbeat.interval.ms group.share.partition.max.record.locks
         group.share.record.lock.duration.ms group.share.session.timeout.ms
         group.share.release.backoff.ms group.share.release.backoff.max.ms",
        Planned,
    ),
    (
        "errors.deadletterqueue.auto.create.topics.enable errors.deadletterqueue.topic.name.prefix",
        Not("the dead-letter topic is created first, with the durability that its checker needs"),
    ),
    ("initial.cluster.level", Planned),
    ("audit.topic.enable", Planned),
    ("audit.successful.logins.enable", Not("no checker reads the records of logins")),
    (
        "audit.topic.retention.bytes audit.topic.retention.ms",
        Not("no run fills a segment of the audit topic"),
    ),
    (
        "authorizer.class.name",
        Not("it is another name for authorizer.enable"),
    ),
    (
        "log.cleaner.enable",
        Not("the checks after the faults need every broker to compact"),
    ),
    (
        "mqtt.sessions.topic.replication.factor",
        Not("fewer replicas would rule out storage faults"),
    ),
];

/// The topic settings, and the group settings.
pub const TOPIC_SETTINGS: &[SettingsRow] = &[
    ("compression.gzip.level", GZIP_LEVEL),
    ("compression.zstd.level", ZSTD_LEVEL),
    ("file.delete.delay.ms", DELETE_DELAY),
    ("flush.ms", OneOf(&["0", "700"])),
    (
        "follower.replication.throttled.replicas leader.replication.throttled.replicas",
        OneOf(&["*", "0:1,0:2"]),
    ),
    ("index.interval.bytes", INDEX_INTERVAL),
    ("max.compaction.lag.ms segment.ms", SEGMENT_MS),
    // A segment must hold the largest batch of any producer.
    ("segment.bytes", OneOf(&["65536", "262144"])),
    ("segment.compression", OneOf(&["none", "producer", "zstd"])),
    ("segment.compression.delay.ms", OneOf(&["0", "1000"])),
    (
        "compression.type",
        ForRepeater(&["uncompressed", "gzip", "snappy", "lz4", "zstd"]),
    ),
    ("remote.storage.enable", Planned),
    (
        "remote.log.copy.disable remote.log.delete.on.disable",
        Planned,
    ),
    ("flush.messages", ForRepeater(&["1"])),
    ("message.timestamp.type", ForRepeater(&["LogAppendTime"])),
    (
        "cleanup.policy delete.retention.ms durability min.cleanable.dirty.ratio
         min.compaction.lag.ms min.insync.replicas retention.bytes retention.ms
         retention.budget.enable unclean.leader.election.enable
         share.auto.offset.reset share.isolation.level errors.deadletterqueue.copy.record.enable
         errors.deadletterqueue.group.enable errors.deadletterqueue.topic.name",
        Planned,
    ),
    ("max.message.bytes", BATCH_BYTES),
    (
        "message.timestamp.after.max.ms message.timestamp.before.max.ms",
        TIMESTAMP_MS,
    ),
    ("share.renew.acknowledge.enable", Planned),
    (
        "consumer.heartbeat.interval.ms consumer.session.timeout.ms inflated.batch.bytes.max
         local.retention.bytes
         local.retention.ms share.assignment.interval.ms share.delivery.count.limit
         share.heartbeat.interval.ms share.partition.max.record.locks
         share.record.lock.duration.ms share.session.timeout.ms
         share.release.backoff.ms share.release.backoff.max.ms",
        Not("the broker's default is drawn instead"),
    ),
];
