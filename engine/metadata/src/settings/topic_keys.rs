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
        "How old records are removed. `delete` removes whole segments according to `retention.ms` and `retention.bytes`. `compact` keeps the newest record of each key, and rejects records without a key. `compact,delete` does both. An empty value keeps all records.",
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
        "The codec in which consumers receive batches. With `producer`, a batch keeps the codec that its producer chose. A consumer can still get a batch uncompressed: for example, if it lags and the batch is below 4 KiB, or if the codec is zstd and it uses a Fetch version below 10. For compression on disk, see `segment.compression`.",
    )
    .synonyms(&[same("compression.type")]),
    key(
        "compression.zstd.level",
        ZSTD_LEVEL,
        Some("3"),
        "The compression level with `compression.type=zstd`. High levels need much memory and CPU time, so a topic can exceed level 9 only as far as the broker setting of the same name does.",
    )
    .synonyms(&[same("compression.zstd.level")]),
    key(
        "delete.retention.ms",
        long(0),
        Some("86400000"),
        "How long a compacted topic keeps a tombstone or a transaction marker after compaction first reached it. It is kept longer if some replica has not compacted that far. A consumer that reads from the start must reach the end within this time, or it can miss a deletion.",
    )
    .synonyms(&[same("log.cleaner.delete.retention.ms")]),
    key(
        "durability",
        DURABILITY,
        Some("fsync"),
        "What an acknowledgement guarantees. With `fsync`, every in-sync replica has the record on disk. With `replicated`, every in-sync replica has it in the page cache, as in Kafka, and fsyncs it within `log.flush.interval.ms`. Consumers see a record only once the same guarantee holds. Specific to Highwater.",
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
        "The maximum size of a batch after decompression. A larger batch is rejected with MESSAGE_TOO_LARGE. So is a batch that would take more than twice this size, or more than 120 MiB, in the log's own format. A topic can lower the broker's value, but not raise it. Specific to Highwater.",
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
        "How many replicas must be in sync for a write with `acks=all` to succeed. With fewer, the write fails with NOT_ENOUGH_REPLICAS. If the topic has fewer replicas than this, all of them must be in sync.",
    )
    .synonyms(&[same("min.insync.replicas")]),
    key(
        "retention.budget.enable",
        super::key::bool(),
        Some("false"),
        "Whether the topic counts towards the retention budget, `mqtt.retention.bytes`, and loses its oldest records when that is exceeded. It is `true` for `mqtt.messages` and the other topics that MQTT creates. It has no effect if `retention.bytes` or `log.retention.bytes` is set, even to -1. Enabling it requires ALTER_CONFIGS on the cluster. Specific to Highwater.",
    ),
    key(
        "retention.bytes",
        long(-1),
        Some("-1"),
        "When a partition grows beyond this size, its oldest segments are deleted. Batches count with the size in which their producers sent them. -1 is no limit.",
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
        "The size at which the log starts a new segment file. Retention deletes only whole segments. If `segment.compression` will compress the segment, the log starts the next one earlier: when the segment has an eighth of the partition's size, and at least 8 MiB.",
    )
    .aliases(&["max_segment_size"])
    .synonyms(&[same("log.segment.bytes")]),
    key(
        "segment.compression",
        SEGMENT_COMPRESSION,
        Some("producer"),
        "Which segments are compressed on disk (packed) once they are no longer written to. `producer` packs a segment if over a quarter of its bytes arrived compressed, or if `compression.type` names a codec. `zstd` packs every segment, which takes the least space but is the slowest to fetch. `none` packs no further segments. Specific to Highwater.",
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
        "The time after which the log starts a new segment, even if the current one is not full or receives no writes. A partition with more than 100 segments keeps a segment below 1 MiB open for at least one second for each segment beyond 100. With 160 segments, that is a minute.",
    )
    .synonyms(ROLL_SYNONYMS),
    key(
        "unclean.leader.election.enable",
        super::key::bool(),
        Some("false"),
        "Whether a replica that may lack acknowledged records can become the leader when no replica that has all of them (the ISR and ELR) is available. The partition recovers sooner, but those records are lost.",
    )
    .synonyms(&[same("unclean.leader.election.enable")]),
];
