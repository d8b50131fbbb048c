//! The table of topic settings.

use super::key::{Key, Synonym, int, key, long, same, scaled};
use super::kind::Kind;

const MINUTE_MS: i64 = 60_000;
pub(super) const HOUR_MS: i64 = 3_600_000;

/// Kafka's value for "no limit" in several settings.
pub(crate) const LONG_MAX: &str = "9223372036854775807";

pub(super) const TIMESTAMP_TYPE: Kind = Kind::Choice {
    supported: &["CreateTime", "LogAppendTime"],
};

pub(super) const RATIO: Kind = Kind::Double { is_ratio: true };

pub(super) const DURABILITY: Kind = Kind::Choice {
    supported: &["fsync", "replicated"],
};

pub(super) const COMPRESSION: Kind = Kind::Choice {
    supported: &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"],
};

pub(super) const SEGMENT_COMPRESSION: Kind = Kind::Choice {
    supported: &["producer", "zstd", "none"],
};

pub(super) const ZSTD_LEVEL: Kind = Kind::Int {
    min: -131_072,
    max: 22,
};

pub(super) const RETENTION_SYNONYMS: &[Synonym] = &[
    same("log.retention.ms"),
    scaled("log.retention.minutes", MINUTE_MS),
    scaled("log.retention.hours", HOUR_MS),
];

pub(super) const ROLL_SYNONYMS: &[Synonym] =
    &[same("log.roll.ms"), scaled("log.roll.hours", HOUR_MS)];

/// The topic keys that have an effect, sorted by name.
pub static TOPIC_KEYS: &[Key] = &[
    key(
        "cleanup.policy",
        Kind::CleanupPolicy,
        Some("delete"),
        "The retention policy. `delete` removes whole segments according to `retention.ms` and `retention.bytes`. `compact` keeps the newest record of each key, and rejects records without a key. `compact,delete` does both; an empty value keeps all records.",
    )
    .synonyms(&[same("log.cleanup.policy")]),
    key(
        "compression.gzip.level",
        Kind::GzipLevel,
        Some("-1"),
        "The compression level with `compression.type=gzip`; -1 is level 6.",
    )
    .synonyms(&[same("compression.gzip.level")]),
    key(
        "compression.type",
        COMPRESSION,
        Some("producer"),
        "The codec in which consumers receive batches; for the disk, see `segment.compression`. `producer` keeps each batch's codec. The broker compresses a batch at most once; a lagging consumer gets batches below 4 KiB uncompressed. Clients below Fetch version 10 get uncompressed batches instead of zstd.",
    )
    .synonyms(&[same("compression.type")]),
    key(
        "compression.zstd.level",
        ZSTD_LEVEL,
        Some("3"),
        "The compression level with `compression.type=zstd`. A level above 9 takes effect only up to the broker's level, because it needs much memory and CPU time.",
    )
    .synonyms(&[same("compression.zstd.level")]),
    key(
        "delete.retention.ms",
        long(0),
        Some("86400000"),
        "How long a tombstone or transaction marker stays in a compacted topic after it was first cleaned. It also stays until every replica has cleaned past it. A consumer that reads from the start must finish within this time.",
    )
    .synonyms(&[same("log.cleaner.delete.retention.ms")]),
    key(
        "durability",
        DURABILITY,
        Some("fsync"),
        "What an acknowledgement guarantees. `fsync`: the records are on disk. `replicated`: the records are in the page cache of the in-sync replicas and are fsynced within `log.flush.interval.ms`. Consumers see a record once the same guarantee holds. Specific to Highwater.",
    ),
    key(
        "file.delete.delay.ms",
        long(0),
        Some("60000"),
        "How long the files of a deleted segment stay on disk, so that reads in progress can finish.",
    )
    .synonyms(&[same("log.segment.delete.delay.ms")]),
    key(
        "flush.messages",
        long(1),
        Some(LONG_MAX),
        "Kafka's way to request fsync. Setting any value below the default switches the topic to `durability=fsync`, which fsyncs every record before it is acknowledged. It cannot be combined with `durability=replicated`.",
    )
    .synonyms(&[same("log.flush.interval.messages")]),
    key(
        "flush.ms",
        long(0),
        Some(LONG_MAX),
        "With `durability=replicated`: fsync this topic at least this often, even if `log.flush.interval.ms` is longer. The broker checks four times per second.",
    )
    .synonyms(&[same("log.flush.interval.ms")]),
    key(
        "index.interval.bytes",
        int(0),
        Some("4096"),
        "The number of log bytes between two entries of the position index. A smaller value gives faster seeks and a larger index.",
    )
    .synonyms(&[same("log.index.interval.bytes")]),
    key(
        "inflated.batch.bytes.max",
        int(1024),
        Some("67108864"),
        "The maximum size of a batch after decompression. In the log it may take twice as much, up to 120 MiB. A larger batch is rejected with MESSAGE_TOO_LARGE. A topic can only lower the broker's value. Specific to Highwater.",
    )
    .synonyms(&[same("inflated.batch.bytes.max")]),
    key(
        "max.compaction.lag.ms",
        long(1),
        Some(LONG_MAX),
        "The age at which a record is compacted regardless of `min.cleanable.dirty.ratio`. Also an upper bound for `segment.ms` on a compacted topic.",
    )
    .synonyms(&[same("log.cleaner.max.compaction.lag.ms")]),
    key(
        "max.message.bytes",
        int(0),
        Some("1048588"),
        "The maximum size of a batch as the producer sent it. A larger batch is rejected with MESSAGE_TOO_LARGE.",
    )
    .synonyms(&[same("message.max.bytes")]),
    key(
        "message.timestamp.after.max.ms",
        long(0),
        Some("3600000"),
        "How far a record's timestamp can be ahead of the broker's clock before the record is rejected with INVALID_TIMESTAMP. Applies to `CreateTime` only.",
    )
    .synonyms(&[same("log.message.timestamp.after.max.ms")]),
    key(
        "message.timestamp.before.max.ms",
        long(0),
        Some("9223372036854775807"),
        "How far a record's timestamp can be behind the broker's clock before the record is rejected with INVALID_TIMESTAMP. Applies to `CreateTime` only.",
    )
    .synonyms(&[same("log.message.timestamp.before.max.ms")]),
    key(
        "message.timestamp.type",
        TIMESTAMP_TYPE,
        Some("CreateTime"),
        "The source of record timestamps. `CreateTime` keeps the producer's timestamps; `LogAppendTime` replaces them with the broker's time.",
    )
    .synonyms(&[same("log.message.timestamp.type")]),
    key(
        "min.cleanable.dirty.ratio",
        RATIO,
        Some("0.5"),
        "A partition is compacted when more than this share of its sealed segments has not been compacted yet.",
    )
    .synonyms(&[same("log.cleaner.min.cleanable.ratio")]),
    key(
        "min.compaction.lag.ms",
        long(0),
        Some("0"),
        "A segment is not compacted before its newest record reaches this age.",
    )
    .synonyms(&[same("log.cleaner.min.compaction.lag.ms")]),
    key(
        "min.insync.replicas",
        int(1),
        Some("1"),
        "The minimum ISR size for a Produce request with `acks=all`; below it, the request fails with NOT_ENOUGH_REPLICAS. A topic with fewer replicas requires all of them.",
    )
    .synonyms(&[same("min.insync.replicas")]),
    key(
        "retention.budget.enable",
        super::key::bool(),
        Some("false"),
        "Whether the topic shares the retention budget, `mqtt.retention.bytes`. `mqtt.messages` and the topics that MQTT creates start with `true`. It has no effect if `retention.bytes` or `log.retention.bytes` is set, even to -1. Enabling it requires ALTER_CONFIGS on the cluster. Specific to Highwater.",
    ),
    key(
        "retention.bytes",
        long(-1),
        Some("-1"),
        "The size of a partition, in the bytes that its producers sent, above which the oldest segments are deleted; -1 for no limit.",
    )
    .synonyms(&[same("log.retention.bytes")]),
    key(
        "retention.ms",
        long(-1),
        Some("604800000"),
        "A segment is deleted when its newest record reaches this age; -1 for no limit.",
    )
    .synonyms(RETENTION_SYNONYMS),
    key(
        "segment.bytes",
        int(1 << 20),
        Some("1073741824"),
        "The size at which the log rolls to a new segment. Retention deletes whole segments. A segment that will be packed (`segment.compression`) rolls earlier: at an eighth of the size of the partition, but at least 8 MiB.",
    )
    .aliases(&["max_segment_size"])
    .synonyms(&[same("log.segment.bytes")]),
    key(
        "segment.compression",
        SEGMENT_COMPRESSION,
        Some("producer"),
        "Which sealed segments are packed, that is, compressed on disk. `producer`: those in which over a quarter of the bytes arrived in compressed batches, or all if `compression.type` names a codec. `zstd`: all, with zstd, in the form that is smallest and slowest to fetch. `none`: no further ones. The active segment is never compressed. Specific to Highwater.",
    )
    .synonyms(&[same("log.segment.compression")]),
    key(
        "segment.compression.delay.ms",
        long(0),
        Some("60000"),
        "How long a sealed segment keeps its uncompressed file, so that followers and MQTT subscribers that lag a little need no decompression. Specific to Highwater.",
    )
    .synonyms(&[same("log.segment.compression.delay.ms")]),
    key(
        "segment.ms",
        long(1),
        Some("604800000"),
        "The time after which the log rolls to a new segment even if the active one is not full or receives no writes. In a partition with more than 100 segments, a segment below 1 MiB stays active for at least one second per further segment.",
    )
    .synonyms(ROLL_SYNONYMS),
    key(
        "unclean.leader.election.enable",
        super::key::bool(),
        Some("false"),
        "Whether a replica that may lack acknowledged records can be elected when no replica in the ISR or ELR is available. The partition recovers sooner, but those records are lost.",
    )
    .synonyms(&[same("unclean.leader.election.enable")]),
];
