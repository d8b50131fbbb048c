//! Typed views of the effective topic and broker settings.

use super::address::{self, Address};
use super::coordinators::{InternalTopicSettings, TransactionSettings};
use super::durability::Durability;
use super::group_keys::ConsumerGroupSettings;
use super::layers::Layers;
use super::metrics_keys::MetricsSettings;
use super::nodes::{self, ClusterNode};
use super::quota_keys::{QuotaSettings, ThrottledReplicas};
use super::security_keys::SecuritySettings;
use super::share_keys::ShareGroupSettings;
use super::topic_keys::LONG_MAX;
use crate::Topic;
use crate::mapping::{RULES_SETTING, Rules};

/// Ten years, which every timer can hold.
const UNLIMITED_IDLE_MS: u64 = 10 * 365 * 86_400_000;

/// The flush interval if `log.flush.interval.ms` is unset. The key has no default, as in Kafka,
/// because `flush.ms` would inherit it.
const FLUSH_INTERVAL_MS: u64 = 1_000;
/// Clients with random ids leave a tombstone for each connection, and a day of those can fill a
/// disk. Brokers need no delay: they pause the removal of tombstones while they load a partition.
const MQTT_DELETE_RETENTION_MS: u64 = 10_000;

/// The highest zstd level that a topic can choose regardless of the broker's level. Level 22 takes
/// hundreds of megabytes for one large batch.
const ZSTD_LEVEL_MAX: i64 = 9;

/// The codec in which consumers receive a topic's batches, or in which brokers store or send them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// The producer's codec while its batch is cached, then none.
    Producer,
    /// No codec.
    Uncompressed,
    /// gzip.
    Gzip {
        /// 1 to 9, or -1 for the default.
        level: i32,
    },
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd {
        /// -131072 to 22.
        level: i32,
    },
}

/// The source of a topic's record timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's.
    CreateTime,
    /// The broker's.
    LogAppendTime,
}

/// What happens to a topic's old records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Whole segments are deleted by age and size.
    pub delete: bool,
    /// Only the latest record of each key must be retained.
    pub compact: bool,
}

/// Every effective setting of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSettings {
    /// `cleanup.policy`.
    pub cleanup_policy: CleanupPolicy,
    /// `compression.type`, with the level of that codec.
    pub compression: Compression,
    /// `max.compaction.lag.ms`; `None` for no limit.
    pub compaction_lag_ms_max: Option<u64>,
    /// `min.compaction.lag.ms`.
    pub compaction_lag_ms_min: u64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: u64,
    /// `min.cleanable.dirty.ratio`, in parts per million.
    pub dirty_ppm_min: u32,
    /// `durability`.
    pub durability: Durability,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: u64,
    /// `flush.ms`, if it is set on the topic. The broker's `log.flush.interval.ms` applies as well.
    pub flush_ms: Option<u64>,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u64,
    /// `inflated.batch.bytes.max`: the lower of the topic's and the broker's.
    pub inflated_batch_bytes_max: u64,
    /// `max.message.bytes`: the largest batch as the producer sent it.
    pub batch_bytes_max: u64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: u64,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: u64,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `min.insync.replicas`.
    pub min_insync_replicas: u32,
    /// Whether `retention.budget.enable` is set and takes effect.
    pub is_in_budget: bool,
    /// `retention.bytes`; `None` for no limit, as on a topic that does not delete.
    pub retention_bytes: Option<u64>,
    /// `retention.ms`; `None` for no limit, as on a topic that does not delete.
    pub retention_ms: Option<u64>,
    /// Whether neither the topic nor a broker setting sets that time.
    pub has_default_retention_ms: bool,
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.compression`: `Producer`, `Zstd` or `Uncompressed`.
    pub segment_compression: Compression,
    /// `segment.compression.delay.ms`.
    pub segment_compression_delay_ms: u64,
    /// `segment.ms`.
    pub segment_ms: u64,
    /// `None` unless `remote.storage.enable` is set.
    pub tiering: Option<super::TierSettings>,
    /// `follower.replication.throttled.replicas`.
    pub throttled_followers: ThrottledReplicas,
    /// `leader.replication.throttled.replicas`.
    pub throttled_leaders: ThrottledReplicas,
    /// `unclean.leader.election.enable`.
    pub unclean_leader_election: bool,
}

/// The effective settings of a broker, excluding the topic defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerSettings {
    /// `connection.authentication.timeout.ms`.
    pub authentication_timeout_ms: u64,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `auto.leader.rebalance.enable`.
    pub leader_rebalance: bool,
    /// `auto.rebalance.enable`.
    pub auto_rebalance: bool,
    /// `auto.rebalance.throttled.rate`.
    pub auto_rebalance_rate: u64,
    /// `leader.imbalance.check.interval.seconds`.
    pub leader_check_interval_s: u64,
    /// `forward_writes`.
    pub forward_writes: bool,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u64,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// The settings of the log cleaner.
    pub cleaner: CleanerSettings,
    /// `cluster.nodes`, sorted by id; empty if the setting is absent.
    pub cluster_nodes: Vec<ClusterNode>,
    /// `cluster.secret.file`.
    pub cluster_secret_file: Option<String>,
    /// `connections.max.idle.ms`.
    pub connections_max_idle_ms: u64,
    /// The settings of consumer groups (KIP-848).
    pub consumer_groups: ConsumerGroupSettings,
    /// `group.share.*`.
    pub share_groups: ShareGroupSettings,
    /// `data_dir`.
    pub data_dir: String,
    /// `default.replication.factor`.
    pub default_replication_factor: u32,
    /// `delete.topic.enable`.
    pub delete_topic: bool,
    /// `durability` and `log.flush.interval.messages`: the default for new topics.
    pub durability_default: Durability,
    /// `fetch.max.bytes`.
    pub fetch_bytes_max: u64,
    /// The settings of `/metrics`.
    pub metrics: MetricsSettings,
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay_ms: u64,
    /// `group.max.session.timeout.ms`.
    pub group_session_timeout_ms_max: u64,
    /// `group.min.session.timeout.ms`.
    pub group_session_timeout_ms_min: u64,
    /// `group.max.size`.
    pub group_size_max: u32,
    /// `internal.listener`.
    pub internal_listener: Option<Address>,
    /// `journal.bytes`.
    pub journal_bytes: u64,
    /// `log.flush.interval.ms`.
    pub flush_interval_ms: u64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub checkpoint_interval_ms: u64,
    /// `log.initial.task.delay.ms`.
    pub initial_task_delay_ms: Option<u64>,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval_ms: u64,
    /// `log.scrub.interval.seconds`; 0 for never.
    pub scrub_interval_s: u64,
    /// `log.key.index.interval.bytes`.
    pub key_index_interval_bytes: u64,
    /// `max.connections`.
    pub connections_max: u32,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_session_slots: u32,
    /// The idle time after which a fetch session may be evicted (KIP-227).
    pub fetch_session_eviction_ms: u64,
    /// The settings of the MQTT front end.
    pub mqtt: MqttSettings,
    /// The settings of `__mqtt_sessions`.
    pub mqtt_sessions_topic: InternalTopicSettings,
    /// `mqtt.mapping.rules`. They apply once they are in [`crate::MetadataState::mapping`].
    pub mqtt_mapping_rules: Rules,
    /// `mqtt.bridges`.
    pub mqtt_bridges: Vec<crate::bridges::BridgeDefinition>,
    /// `mqtt.bridge.files.dir`.
    pub mqtt_bridge_files_dir: Option<String>,
    /// `mqtt.shared.by.name.groups`, separated by commas.
    pub mqtt_shared_by_name_groups: String,
    /// `mqtt.retention.bytes`, if it is set; `u64::MAX` for no limit.
    pub retention_budget_bytes: Option<u64>,
    /// The `delete.retention.ms` with which the internal topics of MQTT are created.
    pub mqtt_delete_retention_ms: u64,
    /// `mqtt.sys.interval.ms`.
    pub mqtt_sys_interval_ms: u64,
    /// `mqtt.presence.enable`.
    pub mqtt_has_presence: bool,
    /// `mqtt.max.keep.alive.seconds`; 0 is no limit.
    pub mqtt_keep_alive_s_max: u16,
    /// `mqtt.drain.clients.per.second`.
    pub mqtt_drain_rate: u64,
    /// `mqtt.drain.will.grace.seconds`.
    pub mqtt_will_grace_s: u16,
    /// `mqtt.max.retained.bytes`, if it is set.
    pub mqtt_retained_bytes_max: Option<u64>,
    /// `node.id`.
    pub node_id: u32,
    /// `mqtt.num.partitions`.
    pub mqtt_partitions_default: u32,
    /// `num.partitions`.
    pub partitions_default: u32,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: u64,
    /// `offsets.commit.timeout.ms`.
    pub offsets_commit_timeout_ms: u64,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: u64,
    /// The settings of `__consumer_offsets`.
    pub offsets_topic: InternalTopicSettings,
    /// The settings of the transaction coordinator.
    pub transactions: TransactionSettings,
    /// The settings of quotas, connection limits by address and replication throttles.
    pub quotas: QuotaSettings,
    /// `peer.compression`: `Producer`, `Lz4`, `Zstd` or `Uncompressed`.
    pub peer_compression: Compression,
    /// `replica.lag.time.max.ms`.
    pub replica_lag_ms_max: u64,
    /// `broker.slow.disk.latency.ms`.
    pub slow_disk_latency_ms: u64,
    /// `broker.slow.disk.timeout.ms`.
    pub slow_disk_timeout_ms: u64,
    /// The object store and backups.
    pub remote: super::RemoteSettings,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: u64,
    /// `link.token.files`.
    pub link_token_files: Vec<String>,
    /// `link.deletion.delay.ms`.
    pub link_deletion_delay_ms: u64,
    /// `producer.eviction.min.idle.ms`.
    pub producer_eviction_idle_ms_min: u64,
    /// `socket.request.max.bytes`.
    pub request_bytes_max: u64,
    /// `memory.limit` and the thread count.
    pub memory: super::MemorySettings,
    /// `queued.max.request.bytes`; `usize::MAX` for no cap.
    pub queued_request_bytes_max: usize,
    /// The settings of authentication and authorization.
    pub security: SecuritySettings,
}

/// The settings of a broker's log cleaner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanerSettings {
    /// `log.cleaner.enable`.
    pub is_enabled: bool,
    /// `log.cleaner.backoff.ms`.
    pub backoff_ms: u64,
    /// `log.cleaner.dedupe.buffer.size`.
    pub map_bytes_max: u64,
}

/// The settings of the MQTT front end. All but `expiry_s_max` are fixed at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MqttSettings {
    /// `mqtt.client.id.header`.
    pub client_id_header: bool,
    /// `mqtt.will.skip.superseded`.
    pub skips_superseded_wills: bool,
    /// `mqtt.max.queued.bytes`; `usize::MAX` if it is not set.
    pub queued_bytes_max: usize,
    /// `mqtt.max.shared.member.bytes`.
    pub shared_member_bytes_max: usize,
    /// `mqtt.max.packet.bytes`.
    pub packet_bytes_max: usize,
    /// `mqtt.max.topic.bytes`.
    pub topic_bytes_max: usize,
    /// `mqtt.max.inflight.messages`, if it is set.
    pub in_flight_max: Option<u16>,
    /// `mqtt.max.sessions`.
    pub sessions_max: usize,
    /// `mqtt.max.subscriptions`.
    pub subscriptions_max: usize,
    /// `mqtt.max.outbound.topic.aliases`.
    pub outbound_aliases_max: u16,
    /// `mqtt.max.session.expiry.seconds`; `u32::MAX` if there is no limit.
    pub expiry_s_max: u32,
    /// `mqtt.queue.qos0.messages`.
    pub queues_qos0: bool,
    /// `mqtt.receive.maximum`.
    pub receive_maximum: u16,
    /// `mqtt.replay.enable`.
    pub allows_replays: bool,
    /// `mqtt.reject.unmappable.records`.
    pub rejects_unmappable: bool,
}

impl Layers<'_> {
    /// Returns the effective settings of `topic`.
    #[must_use]
    pub fn topic_settings(&self, topic: &Topic) -> TopicSettings {
        let overrides = &*self.overrides_of(topic);
        let text = |name| self.topic_value(name, overrides).value;
        let number = |name| -> i64 {
            text(name)
                .parse()
                .expect("values are checked when they are set")
        };
        let count = |name| u64::try_from(number(name)).expect("the bounds keep it positive");
        let limit = |name| u64::try_from(number(name)).ok();
        let level = |name| i32::try_from(number(name)).expect("a level has 32 bits");
        let policy = text("cleanup.policy");
        let cleanup_policy = CleanupPolicy {
            delete: policy.split(',').any(|word| word == "delete"),
            compact: policy.split(',').any(|word| word == "compact"),
        };
        let deletes = cleanup_policy.delete;
        let tiering = topic.is_tiered().then(|| super::TierSettings {
            uploads: !cleanup_policy.compact && text("remote.log.copy.disable") != "true",
            local_retention_bytes: limit("local.retention.bytes"),
            local_retention_ms: limit("local.retention.ms"),
        });
        let dirty_ratio = text("min.cleanable.dirty.ratio").parse::<f64>();
        let dirty_ratio = dirty_ratio.expect("values are checked when they are set");
        TopicSettings {
            cleanup_policy,
            compression: match text("compression.type").as_str() {
                "uncompressed" => Compression::Uncompressed,
                "gzip" => Compression::Gzip {
                    level: level("compression.gzip.level"),
                },
                "snappy" => Compression::Snappy,
                "lz4" => Compression::Lz4,
                "zstd" => Compression::Zstd {
                    level: level("compression.zstd.level")
                        .min(self.number("compression.zstd.level").max(ZSTD_LEVEL_MAX) as i32),
                },
                _ => Compression::Producer,
            },
            compaction_lag_ms_max: limit("max.compaction.lag.ms")
                .filter(|ms| *ms < i64::MAX as u64),
            compaction_lag_ms_min: count("min.compaction.lag.ms"),
            delete_retention_ms: count("delete.retention.ms"),
            dirty_ppm_min: (dirty_ratio * 1e6).round() as u32,
            durability: topic.durability(),
            file_delete_delay_ms: count("file.delete.delay.ms"),
            flush_ms: overrides
                .contains_key("flush.ms")
                .then(|| count("flush.ms")),
            index_interval_bytes: count("index.interval.bytes"),
            inflated_batch_bytes_max: count("inflated.batch.bytes.max")
                .min(self.number("inflated.batch.bytes.max").cast_unsigned()),
            batch_bytes_max: count("max.message.bytes"),
            timestamp_after_max_ms: count("message.timestamp.after.max.ms"),
            timestamp_before_max_ms: count("message.timestamp.before.max.ms"),
            timestamp_type: match text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            min_insync_replicas: narrow(number("min.insync.replicas")),
            is_in_budget: deletes
                && text("retention.budget.enable") == "true"
                && self.topic_value("retention.bytes", overrides).source == super::Source::Default,
            retention_bytes: limit("retention.bytes").filter(|_| deletes),
            retention_ms: limit("retention.ms").filter(|_| deletes),
            has_default_retention_ms: self.topic_value("retention.ms", overrides).source
                == super::Source::Default,
            segment_bytes: count("segment.bytes").min(
                tiering
                    .and_then(|limits| limits.segment_bytes_max())
                    // Produce rejects a batch that is larger than a segment.
                    .map_or(u64::MAX, |bytes| bytes.max(count("max.message.bytes"))),
            ),
            segment_compression: block_compression(&text("segment.compression")),
            segment_compression_delay_ms: count("segment.compression.delay.ms"),
            segment_ms: count("segment.ms"),
            tiering,
            throttled_followers: self
                .throttled_replicas("follower.replication.throttled.replicas", overrides),
            throttled_leaders: self
                .throttled_replicas("leader.replication.throttled.replicas", overrides),
            unclean_leader_election: text("unclean.leader.election.enable") == "true",
        }
    }

    /// [`BrokerSettings::durability_default`], without the cost of all other settings.
    #[must_use]
    pub fn durability_default(&self) -> Durability {
        let text = |name| self.broker_value(name).expect("it has a default").value;
        match text("log.flush.interval.messages").as_str() {
            LONG_MAX => Durability::parse(&text("durability")),
            _ => Durability::Fsync,
        }
    }

    /// The effective settings of this broker.
    #[must_use]
    pub fn broker_settings(&self) -> BrokerSettings {
        let text = |name| self.broker_value(name).expect("it has a default").value;
        let flag = |name| text(name) == "true";
        let count = |name| u64::try_from(self.number(name)).expect("the bounds keep it positive");
        let optional = |name| self.broker_value(name).map(|_| count(name));
        let internal_listener = self.broker_value("internal.listener").map(|sourced| {
            address::parse_one(&sourced.value).expect("values are checked when they are set")
        });
        let cluster_nodes = self.broker_value("cluster.nodes").map(|sourced| {
            nodes::parse(&sourced.value).expect("values are checked when they are set")
        });
        let mqtt_delete_retention_ms =
            count("log.cleaner.delete.retention.ms").min(MQTT_DELETE_RETENTION_MS);
        let secret_file = self.broker_value("cluster.secret.file");
        BrokerSettings {
            authentication_timeout_ms: count("connection.authentication.timeout.ms"),
            auto_create_topics: flag("auto.create.topics.enable"),
            leader_rebalance: flag("auto.leader.rebalance.enable"),
            auto_rebalance: flag("auto.rebalance.enable"),
            auto_rebalance_rate: count("auto.rebalance.throttled.rate"),
            leader_check_interval_s: count("leader.imbalance.check.interval.seconds"),
            metrics: self.metrics_settings(),
            forward_writes: flag("forward_writes"),
            heartbeat_interval_ms: count("broker.heartbeat.interval.ms"),
            rack: self.broker_value("broker.rack").map(|rack| rack.value),
            session_timeout_ms: count("broker.session.timeout.ms"),
            cleaner: CleanerSettings {
                is_enabled: flag("log.cleaner.enable"),
                backoff_ms: count("log.cleaner.backoff.ms"),
                map_bytes_max: count("log.cleaner.dedupe.buffer.size"),
            },
            cluster_nodes: cluster_nodes.unwrap_or_default(),
            cluster_secret_file: secret_file.map(|file| file.value),
            connections_max_idle_ms: match self.number("connections.max.idle.ms") {
                ..=0 => UNLIMITED_IDLE_MS,
                ms => ms.cast_unsigned(),
            },
            consumer_groups: self.consumer_group_settings(),
            share_groups: self.share_group_settings(),
            data_dir: text("data_dir"),
            default_replication_factor: narrow(self.number("default.replication.factor")),
            delete_topic: flag("delete.topic.enable"),
            durability_default: self.durability_default(),
            fetch_bytes_max: count("fetch.max.bytes"),
            group_initial_rebalance_delay_ms: count("group.initial.rebalance.delay.ms"),
            group_session_timeout_ms_max: count("group.max.session.timeout.ms"),
            group_session_timeout_ms_min: count("group.min.session.timeout.ms"),
            group_size_max: narrow(self.number("group.max.size")),
            internal_listener,
            mqtt: MqttSettings {
                skips_superseded_wills: flag("mqtt.will.skip.superseded"),
                client_id_header: flag("mqtt.client.id.header"),
                queued_bytes_max: optional("mqtt.max.queued.bytes")
                    .map_or(usize::MAX, |bytes| bytes as usize),
                shared_member_bytes_max: count("mqtt.max.shared.member.bytes") as usize,
                packet_bytes_max: count("mqtt.max.packet.bytes") as usize,
                topic_bytes_max: count("mqtt.max.topic.bytes") as usize,
                in_flight_max: optional("mqtt.max.inflight.messages").map(|count| count as u16),
                sessions_max: count("mqtt.max.sessions") as usize,
                subscriptions_max: count("mqtt.max.subscriptions") as usize,
                outbound_aliases_max: count("mqtt.max.outbound.topic.aliases") as u16,
                expiry_s_max: match count("mqtt.max.session.expiry.seconds") {
                    0 => u32::MAX,
                    seconds => seconds as u32,
                },
                queues_qos0: flag("mqtt.queue.qos0.messages"),
                receive_maximum: count("mqtt.receive.maximum") as u16,
                allows_replays: flag("mqtt.replay.enable"),
                rejects_unmappable: flag("mqtt.reject.unmappable.records"),
            },
            mqtt_sessions_topic: InternalTopicSettings {
                partitions: narrow(self.number("mqtt.sessions.topic.num.partitions")),
                replication: narrow(self.number("mqtt.sessions.topic.replication.factor")),
                configs: vec![
                    ("segment.bytes", text("mqtt.sessions.topic.segment.bytes")),
                    // Tombstones are too small to fill a segment or to reach the dirty ratio.
                    (
                        "max.compaction.lag.ms",
                        count("log.cleaner.max.compaction.lag.ms")
                            .min(3_600_000)
                            .max(count("log.cleaner.min.compaction.lag.ms"))
                            .to_string(),
                    ),
                    ("delete.retention.ms", mqtt_delete_retention_ms.to_string()),
                    // A QoS 2 step that its coordinator forgot would repeat a message.
                    ("durability", "fsync".to_owned()),
                ],
            },
            mqtt_bridges: crate::bridges::parse(&text("mqtt.bridges")).expect("it was validated"),
            mqtt_bridge_files_dir: self
                .broker_value("mqtt.bridge.files.dir")
                .map(|setting| setting.value),
            mqtt_mapping_rules: text(RULES_SETTING)
                .parse()
                .expect("values are checked when they are set"),
            mqtt_shared_by_name_groups: self
                .broker_value("mqtt.shared.by.name.groups")
                .map(|setting| setting.value)
                .unwrap_or_default(),
            retention_budget_bytes: self
                .broker_value(super::BUDGET_SETTING)
                .map(|setting| setting.value.parse().unwrap_or(u64::MAX)),
            mqtt_delete_retention_ms,
            mqtt_has_presence: flag("mqtt.presence.enable"),
            mqtt_sys_interval_ms: count("mqtt.sys.interval.ms"),
            mqtt_retained_bytes_max: optional("mqtt.max.retained.bytes"),
            mqtt_keep_alive_s_max: count("mqtt.max.keep.alive.seconds") as u16,
            mqtt_drain_rate: count("mqtt.drain.clients.per.second"),
            mqtt_will_grace_s: count("mqtt.drain.will.grace.seconds") as u16,
            journal_bytes: count("journal.bytes"),
            flush_interval_ms: optional("log.flush.interval.ms").unwrap_or(FLUSH_INTERVAL_MS),
            initial_task_delay_ms: optional("log.initial.task.delay.ms"),
            checkpoint_interval_ms: count("log.flush.offset.checkpoint.interval.ms"),
            retention_check_interval_ms: count("log.retention.check.interval.ms"),
            scrub_interval_s: count("log.scrub.interval.seconds"),
            key_index_interval_bytes: count("log.key.index.interval.bytes"),
            connections_max: narrow(self.number("max.connections")),
            fetch_session_eviction_ms: 2 * self.statics.limits().minute_ms,
            fetch_session_slots: narrow(self.number("max.incremental.fetch.session.cache.slots")),
            node_id: narrow(self.number("node.id")),
            mqtt_partitions_default: narrow(self.number("mqtt.num.partitions")),
            partitions_default: narrow(self.number("num.partitions")),
            offset_metadata_bytes_max: count("offset.metadata.max.bytes"),
            offsets_commit_timeout_ms: count("offsets.commit.timeout.ms"),
            offsets_retention_ms: count("offsets.retention.minutes")
                .saturating_mul(self.statics.limits().minute_ms),
            offsets_topic: InternalTopicSettings {
                partitions: narrow(self.number("offsets.topic.num.partitions")),
                replication: narrow(self.number("offsets.topic.replication.factor")),
                configs: vec![("segment.bytes", text("offsets.topic.segment.bytes"))],
            },
            transactions: TransactionSettings {
                timeout_ms_max: narrow(self.number("transaction.max.timeout.ms")),
                id_expiration_ms: count("transactional.id.expiration.ms"),
                topic: InternalTopicSettings {
                    partitions: narrow(self.number("transaction.state.log.num.partitions")),
                    replication: narrow(self.number("transaction.state.log.replication.factor")),
                    configs: vec![
                        ("segment.bytes", text("transaction.state.log.segment.bytes")),
                        ("min.insync.replicas", text("transaction.state.log.min.isr")),
                        // A transaction that its coordinator forgot would stay open forever.
                        ("durability", "fsync".to_owned()),
                    ],
                },
            },
            quotas: self.quota_settings(),
            remote: self.remote_settings(),
            peer_compression: block_compression(&text("peer.compression")),
            replica_lag_ms_max: count("replica.lag.time.max.ms"),
            slow_disk_latency_ms: count("broker.slow.disk.latency.ms"),
            slow_disk_timeout_ms: count("broker.slow.disk.timeout.ms"),
            producer_id_expiration_ms: count("producer.id.expiration.ms"),
            link_token_files: self.broker_value("link.token.files").map_or_else(
                Vec::new,
                |files| {
                    super::kind::items(&files.value)
                        .map(str::to_owned)
                        .collect()
                },
            ),
            link_deletion_delay_ms: count("link.deletion.delay.ms"),
            producer_eviction_idle_ms_min: count("producer.eviction.min.idle.ms"),
            request_bytes_max: count("socket.request.max.bytes"),
            queued_request_bytes_max: match self.number("queued.max.request.bytes") {
                ..=0 => usize::MAX,
                bytes => bytes as usize,
            },
            memory: self.memory_settings(),
            security: self.security_settings(),
        }
    }
}

/// Parses `segment.compression` or `peer.compression`. Neither has a setting for the level.
fn block_compression(text: &str) -> Compression {
    match text {
        "producer" => Compression::Producer,
        "lz4" => Compression::Lz4,
        "zstd" => Compression::Zstd { level: 0 },
        _ => Compression::Uncompressed,
    }
}

fn narrow(number: i64) -> u32 {
    u32::try_from(number).expect("the bounds keep it within 31 bits")
}
