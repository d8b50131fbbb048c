//! The name, type, labels and meaning of every metric. `docs/operators/monitoring.md` has the same table.

/// A Prometheus metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only increases while the process runs.
    Counter,
    /// A current value.
    Gauge,
    /// A distribution of durations.
    Histogram,
}

/// The description of one metric.
#[derive(Debug)]
pub struct Family {
    /// The full name.
    pub name: &'static str,
    /// The type.
    pub kind: Kind,
    /// The names of the labels.
    pub labels: &'static [&'static str],
    /// What the metric means.
    pub help: &'static str,
}

macro_rules! metrics {
    ($($metric:ident: $kind:ident $name:literal [$($label:ident)*] $help:literal;)*) => {
        /// A metric, as an index into [`FAMILIES`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Metric {
            $(#[doc = $help] $metric,)*
        }

        /// All metrics, in the order of [`Metric`].
        pub static FAMILIES: &[Family] = &[$(Family {
            name: concat!("highwater_", $name),
            kind: Kind::$kind,
            labels: &[$(stringify!($label)),*],
            help: $help,
        },)*];
    };
}

metrics! {
    BuildInfo: Gauge "build_info" [version node_id cluster_id]
        "Always 1. The labels identify the broker.";
    Level: Gauge "level" []
        "The cluster level at which this broker writes.";
    LevelMax: Gauge "level_supported_max" []
        "The highest cluster level that this broker supports. It is above `level` until an upgrade is finalized.";
    Healthy: Gauge "healthy" []
        "1 if `/health` of this broker reports `ok` or `warning`, else 0.";
    HealthReason: Gauge "health_reason" [code broker]
        "1 for each reason that `/health` of this broker gives, and each broker that it applies to.";
    ToleratedFailures: Gauge "tolerated_failures" [scope]
        "How many more brokers may fail, for `quorum` and for `writes` with `acks=all`. Every broker reports it.";
    DroppedSeries: Gauge "metrics_dropped_series" [kind]
        "Series of a `group`, `topic` or `partition` that this scrape left out because of `metrics.max.series`, and of `lag` because the value is unknown.";
    ProcessCpu: Counter "process_cpu_seconds_total" []
        "User and system CPU time of the process.";
    ProcessMemory: Gauge "process_resident_memory_bytes" []
        "Resident memory, including mapped pages of log segments.";
    ProcessAnonymousMemory: Gauge "process_anonymous_memory_bytes" []
        "Resident memory that the kernel cannot reclaim: without mapped files.";
    MemoryLimit: Gauge "memory_limit_bytes" []
        "`memory.limit`.";
    MemoryStateLimit: Gauge "memory_state_limit_bytes" []
        "The memory for client state. Once it is used, the user who holds the most cannot add any.";
    MemoryUsed: Gauge "memory_used_bytes" [class kind]
        "The memory that is held for clients. The classes are `state`, `buffers` and `caches`.";
    ProcessFds: Gauge "process_open_fds" []
        "Open file descriptors.";
    ProcessFdsMax: Gauge "process_max_fds" []
        "The limit on open file descriptors.";
    ProcessStart: Gauge "process_start_time_seconds" []
        "When the process started, as Unix time.";
    LongestPoll: Gauge "core_longest_poll_seconds" [core]
        "The longest time for which one task kept the event loop of a core busy, in the last one to two minutes. All connections of the core waited that long. It includes time in which the thread was blocked or descheduled. Core `main` also runs the background tasks.";

    Connections: Gauge "connections" [protocol listener]
        "Open connections of Kafka and MQTT clients.";
    ConnectionsAccepted: Counter "connections_accepted_total" [protocol listener]
        "Client connections that were accepted.";
    ConnectionsRejected: Counter "connections_rejected_total" [protocol listener]
        "Client connections that were closed at once because of a connection limit.";
    TlsHandshakeFailures: Counter "tls_handshake_failures_total" [protocol listener]
        "Connections that ended before their TLS handshake was complete, including TCP health checks.";
    CertificateExpiry: Gauge "tls_certificate_expiry_time_seconds" [listener]
        "When the certificate in use expires, as Unix time. Inter-broker connections are the listener `inter-broker`.";
    CertificateReload: Gauge "tls_reload_success" [listener]
        "0 if the last attempt to reload the certificate files failed, else 1.";
    LoginFailures: Counter "login_failures_total" [protocol mechanism]
        "Failed logins. The mechanism is `none` for a timeout or a protocol violation.";
    LoginHookLogins: Counter "login_hook_logins_total" [result]
        "Logins that were for the login hook, also those with a cached decision: `allowed`, `denied`, or `unavailable` if there was no decision.";
    LoginHookFailures: Counter "login_hook_call_failures_total" []
        "Calls of the login hook that failed, timed out or got an invalid response.";
    LoginHookLatency: Histogram "login_hook_call_duration_seconds" []
        "The duration of the calls of the login hook, without their wait for `login.hook.max.calls`.";
    Denials: Counter "acl_denials_total" []
        "Operations that the ACLs denied.";
    LimitExceeded: Counter "share_exceeded_total" [resource principal]
        "Rejections, delays and reclaims of a principal that holds too much of a shared resource; for the last 8 principals of each resource.";
    Evicted: Counter "evicted_total" [resource]
        "Idle transactional ids and producer state entries that were evicted to make room for new ones.";
    Throttled: Counter "quota_throttled_seconds_total" [quota]
        "The time for which connections were paused by `producer_byte_rate`, `consumer_byte_rate` or `request_percentage`.";
    RecordsIn: Counter "received_records_total" [protocol]
        "Kafka records that this broker appended as the leader, and PUBLISH packets that it received.";
    BytesIn: Counter "received_bytes_total" [protocol]
        "The size of those record batches and PUBLISH packets on the wire.";
    RecordsOut: Counter "sent_records_total" [protocol]
        "Records in Fetch responses, and PUBLISH packets sent to subscribers. Replication is not included.";
    BytesOut: Counter "sent_bytes_total" [protocol]
        "The size of those record batches and PUBLISH packets on the wire.";
    CrossProtocol: Counter "cross_protocol_records_total" [from to]
        "Records sent to a client of the other protocol than the one that wrote them. Retained messages are not included.";

    KafkaRequests: Counter "kafka_requests_total" [api version]
        "Requests from clients, without those of a SASL login.";
    KafkaErrors: Counter "kafka_request_errors_total" [api error]
        "Responses with an error, by their first error code, at any level of the response.";
    KafkaLatency: Histogram "kafka_request_duration_seconds" [api]
        "The time from reading a request until its response is written to the socket, including the waits of Produce, Fetch and JoinGroup.";

    MqttSessions: Gauge "mqtt_sessions" [state]
        "Sessions that are `connected` to this broker, and stored sessions that it coordinates and that are `offline`.";
    MqttSubscriptions: Gauge "mqtt_subscriptions" []
        "Subscriptions of the connected sessions, without shared subscriptions.";
    MqttInFlight: Gauge "mqtt_inflight_messages" []
        "Messages with QoS 1 or 2 that connected subscribers have not acknowledged yet.";
    MqttSessionsAtRisk: Gauge "mqtt_sessions_at_risk" []
        "Stored sessions that are about to lose unread messages to `mqtt.max.unread.bytes`, or to a retention budget that you have set.";
    MqttUnreadKept: Gauge "mqtt_unread_kept_bytes" []
        "Size of the unread messages that are kept beyond retention. 0 on all brokers but the leader of `__mqtt_queued`.";
    MqttUnreadDeleted: Counter "mqtt_unread_deleted_messages_total" []
        "Messages with QoS 1 or 2 that retention deleted before a stored session, a shared subscription or a bridge read them, counted per reader.";
    MqttRetained: Gauge "mqtt_retained_messages" []
        "Retained messages of the cluster. 0 on all brokers but the leader of `__mqtt_retained`.";
    MqttPresenceRecords: Counter "mqtt_presence_records_total" []
        "Presence records that the coordinators of this broker have published.";
    MqttPresenceQueued: Gauge "mqtt_presence_queued_records" []
        "Presence records that wait for `__mqtt_presence`.";
    MqttPresenceSkipped: Counter "mqtt_presence_skipped_total" []
        "Times that the connect record of a connection was postponed, because too many records were queued.";
    MqttWillsSuperseded: Counter "mqtt_superseded_wills_total" []
        "Late wills that were dropped, because another client had set the retained message.";
    MqttPublishes: Counter "mqtt_publishes_total" [direction qos]
        "PUBLISH packets that were `received` or `sent`, including retransmissions.";
    MqttDropped: Counter "mqtt_dropped_messages_total" [reason]
        "Messages that subscribers did not get: `denied` without an error to the publisher, `expired`, `looped` at a bridge, `oversized` for the client, `deleted` by retention, or Kafka records that are `unmappable`.";
    MqttDroppedHeaders: Counter "mqtt_dropped_headers_total" []
        "Kafka headers that could not be delivered as user properties.";
    MqttReplays: Counter "mqtt_replays_total" []
        "Subscriptions to `$replay` that were started.";
    MqttBridgeConnected: Gauge "mqtt_bridge_connected" [bridge]
        "1 while a bridge of this broker is connected, else 0.";
    MqttBridgeBacklog: Gauge "mqtt_bridge_backlog_messages" [bridge]
        "Messages with QoS 1 or 2 that the remote broker has not acknowledged. A lower bound if there are millions.";
    MqttBridgeMessages: Counter "mqtt_bridge_messages_total" [bridge direction]
        "Messages that a bridge has taken `in` or sent `out`, without retransmissions.";
    MqttBridgeRejected: Counter "mqtt_bridge_rejected_messages_total" []
        "Messages that bridges dropped, because this broker or the remote one rejected them.";

    LinkConnected: Gauge "link_connected" [link]
        "0 while the requests of this broker to the other cluster fail, else 1.";
    LinkLag: Gauge "link_lag_records" [link]
        "Offsets that are not copied yet, in the partitions that this broker leads. A pull link knows only what the source last reported.";
    LinkLagTime: Gauge "link_lag_seconds" [link]
        "How long the oldest record of those partitions that is not copied may have waited. For a pull link it also grows while the source is unreachable.";
    LinkStopped: Gauge "link_stopped_partitions" [link]
        "Those of the partitions that do not advance until an operator acts.";
    LinkRecords: Counter "link_records_total" [link]
        "Records that this broker has pushed or mirrored.";
    LinkBytes: Counter "link_bytes_total" [link]
        "The size of their batches on the wire.";
    LinkLooped: Counter "link_looped_records_total" [link]
        "Records that this broker did not push, because they had already been in the other cluster.";
    LinkPossibleRepeats: Counter "link_possibly_repeated_records_total" [link]
        "Records that this broker pushed again without being able to look up whether an earlier attempt had stored them.";
    LinkMissed: Gauge "link_missed_offsets" [link]
        "Offsets of the link's current topics that were deleted before they were copied. Every broker reports the total, and the leader first.";
    LinkSkipped: Gauge "link_skipped_records" [link]
        "Rejected records of those topics that an operator has skipped. Every broker reports the total.";
    SiteContactAge: Gauge "site_contact_age_seconds" [site cluster_id link]
        "The time since a site has last reported. `site` is the user of its link. Only the controller reports sites.";
    SiteInfo: Gauge "site_info" [site cluster_id link version]
        "Always 1. The labels have the site's release.";
    SiteLag: Gauge "site_lag_records" [site cluster_id link]
        "Offsets that a site has not pushed yet, by its last report. Absent while it is silent.";
    SiteLagTime: Gauge "site_lag_seconds" [site cluster_id link]
        "How long the oldest of those records may have waited. Absent while the site is silent.";
    SiteCommands: Gauge "site_backlog_commands" [site cluster_id link]
        "Commands that wait for a site with `--down`. A lower bound if there are millions.";

    Controller: Gauge "controller_active" []
        "1 on the controller, else 0.";
    ControllerKnown: Gauge "controller_reachable" []
        "1 if this broker is the controller or has heard from it in the last 3 seconds, else 0.";
    QuorumTerm: Gauge "quorum_term" []
        "The Raft term of the metadata quorum. It increases with each controller election.";
    QuorumApplied: Gauge "quorum_applied_index" []
        "The last entry of the metadata log that this broker has applied.";
    QuorumVoters: Gauge "quorum_voters" []
        "Voters of the metadata quorum. Controller only.";
    QuorumLag: Gauge "quorum_member_lag_entries" [broker]
        "Entries of the metadata log that a member lacks. Controller only.";
    BrokerUp: Gauge "cluster_broker_up" [broker]
        "1 for each registered broker, or 0 if it is fenced. Controller only.";
    ClusterTopics: Gauge "cluster_topics" []
        "Topics, including internal ones. Controller only.";
    ClusterPartitions: Gauge "cluster_partitions" []
        "Partitions. Controller only.";
    PartitionsOffline: Gauge "partitions_offline" []
        "Partitions without a leader. Controller only.";
    UnderReplicated: Gauge "partitions_under_replicated" []
        "Partitions that this broker leads whose ISR is smaller than their replication factor.";
    UnderMinIsr: Gauge "partitions_under_min_isr" []
        "Partitions that this broker leads whose ISR is smaller than `min.insync.replicas`. They commit no records.";
    Replicas: Gauge "replicas" [state]
        "Replicas on this broker: `leader`, `follower`, or `offline` after a disk failure.";
    IsrChanges: Counter "isr_changes_total" [direction]
        "Replicas that left (`shrink`) or joined (`expand`) an ISR while this broker was the leader.";
    Elections: Counter "leader_elections_total" [reason]
        "Partitions whose leadership this broker took over: as the `preferred` replica, as any `other` complete replica, or `unclean`.";
    ReplicaLagMax: Gauge "replica_lag_max_records" []
        "The largest lag of a follower, over the partitions that this broker leads.";

    DiskFree: Gauge "disk_free_bytes" []
        "Free space of the data directory's file system.";
    DiskTotal: Gauge "disk_total_bytes" []
        "The size of the data directory's file system.";
    BudgetBytes: Gauge "retention_budget_bytes" []
        "The retention budget of this broker (`mqtt.retention.bytes`); 0 if there is no limit.";
    BudgetUsed: Gauge "retention_budget_used_bytes" []
        "Bytes of the local replicas that count against the retention budget.";
    DiskFull: Gauge "disk_full" []
        "1 while writes are rejected for lack of space or inodes, else 0.";
    DiskFailures: Counter "disk_failures_total" []
        "Failed writes and fsyncs that took a replica offline.";
    LogBytes: Gauge "log_size_bytes" []
        "The size of all logs on this broker.";
    Fsyncs: Histogram "log_fsync_duration_seconds" []
        "The duration of a partition's group commit, including the wait for a thread.";
    JournalBytes: Gauge "journal_size_bytes" []
        "The size of the write-ahead journal.";
    JournalCommits: Counter "journal_commits_total" []
        "Writes to the journal, each of which replaces the fsyncs of one or more partitions.";
    JournalRejected: Counter "journal_fallbacks_total" []
        "Fsyncs of a partition that were needed because the journal was full or not created yet.";
    JournalErrors: Counter "journal_failures_total" []
        "Failed writes to the journal. They take no replica offline.";
    Recovery: Gauge "log_recovery_seconds" []
        "How long opening and recovering the logs took at startup.";
    RecoveryTruncated: Gauge "log_recovery_truncated_bytes" []
        "Bytes of torn writes that were truncated at startup.";
    ScrubRemaining: Gauge "log_scrub_remaining_bytes" []
        "Bytes of sealed segments that the scrub in progress has yet to verify.";
    ScrubEnded: Gauge "log_scrub_last_completed_seconds" []
        "When the last complete scrub ended, since the Unix epoch; 0 if none has.";
    LeaderReadBytes: Counter "log_leader_read_bytes_total" []
        "Bytes of records that this broker read from leaders for MQTT, because it has no in-sync replica.";
    Truncated: Counter "log_truncated_records_total" []
        "Records that followers on this broker truncated because they diverged from the leader.";
    CompactionPasses: Counter "compaction_passes_total" []
        "Completed passes of the log cleaner.";
    CompactionFailures: Counter "compaction_failures_total" []
        "Failed passes of the log cleaner.";
    CompactionRead: Counter "compaction_read_bytes_total" []
        "The size of the segments that the passes processed.";
    CompactionWritten: Counter "compaction_written_bytes_total" []
        "The size of those segments afterwards.";
    CompactionBusy: Counter "compaction_busy_seconds_total" []
        "The duration of the completed passes.";
    DirtyRatio: Gauge "compaction_dirty_ratio_max" []
        "The largest share of a compacted log's sealed segments that the cleaner has not processed.";
    PackingRead: Counter "packing_read_bytes_total" []
        "The size of the sealed segments that were packed (compressed).";
    PackingWritten: Counter "packing_written_bytes_total" []
        "The size of those segments afterwards.";
    PackingFailures: Counter "packing_failures_total" []
        "Attempts to pack a segment that ended with corruption or an I/O error.";
    KeyIndexSize: Gauge "key_index_size_bytes" []
        "The size of the key index files.";
    KeyIndexRead: Counter "key_index_read_bytes_total" []
        "The size of the batches whose keys were indexed.";
    KeyIndexWritten: Counter "key_index_written_bytes_total" []
        "The size of the key index files that were written, including merges.";
    KeyIndexLookups: Counter "key_index_lookups_total" []
        "Searches of key index files.";
    KeyIndexScanned: Counter "key_index_scanned_bytes_total" []
        "The size of the batches that readers scanned because no key index file covered them.";
    KeyIndexFailures: Counter "key_index_failures_total" []
        "Key index files that were corrupt, or could not be read or written. They are rebuilt.";

    RemoteUploaded: Counter "remote_uploaded_bytes_total" []
        "The size of the chunks that were written to the object store, for tiered topics and backups.";
    RemoteDownloaded: Counter "remote_downloaded_bytes_total" []
        "The size of the blocks and key indexes that were read from the object store.";
    RemoteDeleted: Counter "remote_deleted_objects_total" []
        "Unreferenced objects that this broker deleted as the controller.";
    RemoteErrors: Counter "remote_errors_total" [activity]
        "Failed attempts of a `check` of the object store, an `upload`, a `read`, a `backup`, a `verification`, a `cleanup` or a `backup_cleanup`.";
    RemoteUploadLag: Gauge "remote_upload_lag_bytes" []
        "Bytes that are due for upload, in the tiered partitions that this broker leads.";
    TieredBytes: Gauge "cluster_tiered_bytes" []
        "The size of all tiered topics in the object store. Controller only.";
    BackupAge: Gauge "backup_age_seconds" []
        "The time since the newest complete backup began; absent without one. Controller only.";
    BackupSize: Gauge "backup_size_bytes" []
        "The size of that backup, including the chunks that it shares. Controller only.";
    BackupVerificationAge: Gauge "backup_verification_age_seconds" []
        "The time since a backup was last verified; absent before that. Controller only.";
    BackupDamaged: Gauge "backup_damaged_partitions" []
        "The partitions in which that verification found damaged objects. Controller only.";

    Groups: Gauge "groups" [state group_type]
        "Groups that this broker coordinates. The type is `classic`, `consumer` (KIP-848) or `share` (KIP-932).";
    ShareGroupSessions: Gauge "share_group_sessions" []
        "Share sessions on this broker.";
    ShareGroupPartitions: Gauge "share_group_partitions" []
        "Share partitions that this broker has loaded as their leader.";
    ShareGroupAcknowledged: Counter "share_group_acknowledged_records_total" [type]
        "Records that members of share groups acknowledged with `accept`, `release`, `reject` or `renew`.";
    ShareGroupLockTimeouts: Counter "share_group_lock_timeouts_total" []
        "Records whose acquisition lock expired.";
    ShareGroupDeliveryLimit: Counter "share_group_delivery_limit_records_total" []
        "Records that reached the delivery count limit.";
    ShareGroupDeadLetters: Counter "share_group_dead_letter_records_total" []
        "Records that were written to dead-letter topics.";
    TransactionalIds: Gauge "transactional_ids" []
        "Transactional ids that this broker coordinates.";
    TransactionsOpen: Gauge "transactions_open" []
        "Their transactions that are open, or whose markers are being written.";
    TransactionOldest: Gauge "transaction_oldest_open_seconds" []
        "The age of the oldest of those transactions; 0 if there is none.";
    Transactions: Counter "transactions_total" [outcome]
        "Transactions that were `committed`, `aborted` or `timed_out`.";

    GroupLag: Gauge "group_lag_records" [group topic]
        "Records between the group's committed offsets and the high watermarks; for a share group, those that remain to be processed. Absent while a leader does not respond.";
    GroupLagSeconds: Gauge "group_lag_seconds" [group topic]
        "The age of the oldest of those records, by its timestamp.";
    GroupMembers: Gauge "group_members" [group]
        "Members of the group.";
    GroupRebalances: Counter "group_rebalances_total" [group reason]
        "Rebalances, by their cause: `join`, `rejoin`, `leave`, `timeout` or `write_failure`.";
    TopicRecords: Counter "topic_appended_records_total" [topic protocol]
        "Records that this broker appended as a leader. Not for internal topics.";
    TopicBytes: Counter "topic_appended_bytes_total" [topic protocol]
        "The size of those records in the log.";
    TopicSize: Gauge "topic_size_bytes" [topic]
        "The size of the topic's replicas on this broker.";
    TopicTiered: Gauge "topic_tiered_bytes" [topic]
        "For a tiered topic, the size in the object store of the partitions that this broker leads.";
    LogStart: Gauge "partition_log_start_offset" [topic partition]
        "The log start offset. Leader only.";
    LastStable: Gauge "partition_last_stable_offset" [topic partition]
        "The last stable offset. Leader only.";
    HighWatermark: Gauge "partition_high_watermark" [topic partition]
        "The high watermark. Leader only.";
    LogEnd: Gauge "partition_log_end_offset" [topic partition]
        "The log end offset. Leader only.";
    LeaderEpoch: Gauge "partition_leader_epoch" [topic partition]
        "The leader epoch. Leader only.";
    IsrSize: Gauge "partition_isr_size" [topic partition]
        "Replicas in the ISR. Leader only.";
    ReplicaLag: Gauge "replica_lag_records" [topic partition replica]
        "How far a follower's log ends before the leader's. Leader only.";
}
