//! The table of broker settings, which come from the config file, the command line or dynamic
//! configuration.

use super::key::{Key, bool, int, key, long};
use super::kind::Kind;
use super::topic_keys::{
    COMPRESSION, DURABILITY, LONG_MAX, RATIO, RETENTION_SYNONYMS, ROLL_SYNONYMS,
    SEGMENT_COMPRESSION, TIMESTAMP_TYPE, ZSTD_LEVEL,
};

/// The broker keys that have an effect, sorted by name.
pub(super) static BROKER_KEYS: &[Key] = &[
    key(
        "advertised.listeners",
        Kind::Listeners,
        None,
        "The addresses that the broker tells Kafka clients to connect to, one for each listener. Set it when clients reach the broker under another name, as with Docker or NAT. By default, it is the address in `listeners`, with `0.0.0.0` replaced by the host name. An entry without a name is for the first listener, and port 0 means the port that was bound.",
    )
    .at_start(),
    key(
        "auto.create.topics.enable",
        bool(),
        Some("true"),
        "Whether the broker creates a missing topic, with `num.partitions` partitions, when a client requests it.",
    ),
    key(
        "auto.leader.rebalance.enable",
        bool(),
        Some("true"),
        "Whether leadership returns to each partition's preferred (first) replica when that replica is in the ISR. Checked every `leader.imbalance.check.interval.seconds`.",
    ),
    key("auto.rebalance.enable", bool(), Some("false"), "Whether the controller moves replicas by itself to even out the brokers, for example after one was added. It does so when all brokers are up, and one has over 10 % more or fewer replicas or leaders than its even share. It checks every `leader.imbalance.check.interval.seconds`. Specific to Highwater."),
    key("auto.rebalance.throttled.rate", long(0), Some("52428800"), "The bytes per second that each broker may send, and receive, for an automatic rebalance; 0 is no limit. Specific to Highwater."),
    key(
        "broker.drained",
        bool(),
        Some("false"),
        "Whether this broker of a cluster is drained, for example before maintenance. A drained broker hands over each partition that another broker can lead, fails the `/ready` check, and disconnects its MQTT clients so that they move to other brokers. `highwater cluster drain` sets it.",
    ),
    key(
        "broker.heartbeat.interval.ms",
        int(10),
        Some("300"),
        "How often a broker sends a heartbeat to the controller. Kafka's default is 2000.",
    ),
    key(
        "broker.rack",
        Kind::Text,
        None,
        "The broker's rack. A partition's replicas are spread across racks, and consumers that set `client.rack` fetch from a replica in their rack.",
    )
    .at_start(),
    key(
        "broker.session.timeout.ms",
        int(50),
        Some("1500"),
        "The controller fences a broker that sends no heartbeat for this long, and elects new leaders for its partitions. Kafka's default is 9000.",
    ),
    key("broker.slow.disk.latency.ms", int(1), Some("100"), "A broker's disk counts as slow while its fsyncs take at least this long, and also five times as long as those of most other brokers. Specific to Highwater."),
    key("broker.slow.disk.timeout.ms", int(0), Some("6000"), "A broker whose disk has been slow for this long gives up its leaderships, and leaves the ISR of each partition that has enough other in-sync replicas. It returns once its disk has been fast for four times this long. 0 turns the detection off. Specific to Highwater."),
    key(
        "cluster.nodes",
        Kind::Nodes,
        None,
        "The cluster's initial nodes, including this one, with their inter-broker addresses. With three or more nodes, `default.replication.factor` defaults to 3 and `min.insync.replicas` to 2; with two nodes, `default.replication.factor` defaults to 2.",
    )
    .at_start(),
    key(
        "cluster.secret.file",
        Kind::Text,
        None,
        "The file with the shared secret by which the nodes authenticate each other. While the secret is being changed, the file has two secrets, one on each line. Two nodes connect if they have a secret in common. A cluster needs this file unless its nodes use only loopback addresses, and neither TLS nor `authorizer.enable`.",
    )
    .at_start(),
    key("compression.gzip.level", Kind::GzipLevel, Some("-1"), "Default of the topic setting `compression.gzip.level`."),
    key("compression.type", COMPRESSION, Some("producer"), "Default of the topic setting `compression.type`."),
    key("compression.zstd.level", ZSTD_LEVEL, Some("3"), "Default of the topic setting `compression.zstd.level`, and its upper bound if it is above 9."),
    key(
        "connections.max.idle.ms",
        long(-1),
        Some("600000"),
        "The broker closes a connection that sends no request for this long. -1 and 0 are no limit.",
    )
    .level_of(|value| match value {
        "-1" | "0" => highwater_types::ClusterLevel::OTHER_SYSTEMS,
        _ => highwater_types::ClusterLevel::FIRST,
    }),
    key(
        "data_dir",
        Kind::Directory,
        Some("./highwater-data"),
        "The directory that holds all of the broker's data.",
    )
    .aliases(&["data_fold", "log.dirs", "log.dir"])
    .at_start(),
    key(
        "default.replication.factor",
        int(1),
        Some("1"),
        "The replication factor of a topic that is created without one.",
    ),
    key(
        "delete.topic.enable",
        bool(),
        Some("true"),
        "Whether topics can be deleted. If false, DeleteTopics fails with TOPIC_DELETION_DISABLED.",
    ),
    key(
        "durability",
        DURABILITY,
        Some("fsync"),
        "The `durability` of new topics that do not set their own. A topic also gets this value when its own is removed. Changing it does not affect existing topics. If brokers have different values, the controller's is used.",
    ),
    key(
        "fetch.max.bytes",
        int(1024),
        Some("57671680"),
        "The maximum size of a Fetch response, regardless of the client's limit. The first batch is always returned in full.",
    ),
    key(
        "forward_writes",
        bool(),
        Some("false"),
        "Whether a broker that does not lead a partition forwards Produce requests to the leader instead of returning NOT_LEADER_OR_FOLLOWER. Use it when clients reach all brokers through one address. Specific to Highwater.",
    ),
    key(
        "group.initial.rebalance.delay.ms",
        int(0),
        Some("3000"),
        "How long the coordinator waits for more members to join an empty group before the first rebalance.",
    ),
    key(
        "group.max.session.timeout.ms",
        int(1),
        Some("1800000"),
        "The maximum session timeout that a group member can request.",
    ),
    key("group.max.size", int(1), Some("2147483647"), "The maximum number of members in a group."),
    key(
        "group.min.session.timeout.ms",
        int(1),
        Some("6000"),
        "The minimum session timeout that a group member can request.",
    ),
    key(
        "inflated.batch.bytes.max",
        int(1024),
        Some("67108864"),
        "Default and upper bound of the topic setting `inflated.batch.bytes.max`.",
    ),
    key(
        "internal.listener",
        Kind::Address,
        None,
        "The address to listen on for inter-broker connections. Defaults to this node's entry in `cluster.nodes`. Set it without `cluster.nodes` to let other brokers join a single-node broker.",
    )
    .at_start(),
    key(
        "journal.bytes",
        long(0),
        Some("268435456"),
        "The maximum size of the write-ahead journal. The journal makes small batches for many partitions durable with a single write. It grows with the load, and takes at most 2 % of the file system. A value below 65536 turns it off: each partition is then fsynced separately, which is as safe but slower.",
    ),
    key(
        "leader.imbalance.check.interval.seconds",
        int(1),
        Some("300"),
        "How often the preferred leader check of `auto.leader.rebalance.enable` runs.",
    ),
    key("link.deletion.delay.ms", long(0), Some("3600000"), "For at least how long a mirrored topic keeps the records that its source has deleted, so that you can notice a mistake there. They are deleted within twice this time, and at once if the disk is nearly full.").level_of(|_| highwater_types::ClusterLevel::MIRRORED_DELETIONS),
    key("link.token.files", Kind::List, None, "The files from which links may read an OAuth token. Anyone who may add a link can make the broker send them to any address.").at_start(),
    key(
        "listeners",
        Kind::Listeners,
        Some("PLAINTEXT://127.0.0.1:9092"),
        "The listeners for Kafka clients; the default name is `PLAINTEXT`. Port 0 picks a free port.",
    )
    .at_start(),
    key("log.cleaner.backoff.ms", long(0), Some("15000"), "How long the log cleaner sleeps when no partition needs compaction."),
    key(
        "log.cleaner.dedupe.buffer.size",
        long(48),
        Some("33554432"),
        "The maximum size of the log cleaner's offset map, which takes about 27 bytes per key. A partition with more new keys is compacted in several passes. Kafka's default is 134217728.",
    ),
    key("log.cleaner.delete.retention.ms", long(0), Some("86400000"), "Default of the topic setting `delete.retention.ms`."),
    key(
        "log.cleaner.enable",
        bool(),
        Some("true"),
        "Whether this broker compacts its replicas. If not, compacted topics, including the internal ones, grow without bound, and the other replicas keep their tombstones.",
    ),
    key("log.cleaner.max.compaction.lag.ms", long(1), Some(LONG_MAX), "Default of the topic setting `max.compaction.lag.ms`."),
    key("log.cleaner.min.cleanable.ratio", RATIO, Some("0.5"), "Default of the topic setting `min.cleanable.dirty.ratio`."),
    key("log.cleaner.min.compaction.lag.ms", long(0), Some("0"), "Default of the topic setting `min.compaction.lag.ms`."),
    key("log.cleanup.policy", Kind::CleanupPolicy, Some("delete"), "Default of the topic setting `cleanup.policy`."),
    key(
        "log.flush.interval.messages",
        long(1),
        Some(LONG_MAX),
        "Kafka's way to request fsync. With any value below the default, new topics that do not set their own `durability` get `durability=fsync`, even if the broker's default is `replicated`. Existing topics are not affected.",
    ),
    key(
        "log.flush.interval.ms",
        long(0),
        None,
        "For topics with `durability=replicated`: how long appended records can stay in the page cache before they are fsynced. Defaults to 1000.",
    ),
    key(
        "log.flush.offset.checkpoint.interval.ms",
        int(1),
        Some("2000"),
        "How often the broker writes a checkpoint, which records how far each log is fsynced. After a crash, recovery scans each log from there. Records that are durable in the journal are fsynced in their log within three minutes.",
    ),
    key("log.index.interval.bytes", int(0), Some("4096"), "Default of the topic setting `index.interval.bytes`."),
    key(
        "log.initial.task.delay.ms",
        long(0),
        None,
        "How long after startup the broker first checks for segments to delete. Defaults to `log.retention.check.interval.ms`.",
    )
    .at_start(),
    key(
        "log.key.index.interval.bytes",
        int(1),
        Some("2097152"),
        "The key index lets a returning MQTT session find its messages without reading the whole partition. New records are added to the index after a partition has grown by this many bytes, so a session scans at most about this much. A partition gets its first index at four times this size. Specific to Highwater.",
    ),
    key("log.message.timestamp.after.max.ms", long(0), Some("3600000"), "Default of the topic setting `message.timestamp.after.max.ms`."),
    key("log.message.timestamp.before.max.ms", long(0), Some("9223372036854775807"), "Default of the topic setting `message.timestamp.before.max.ms`."),
    key("log.message.timestamp.type", TIMESTAMP_TYPE, Some("CreateTime"), "Default of the topic setting `message.timestamp.type`."),
    key("log.retention.bytes", long(-1), Some("-1"), "Default of the topic setting `retention.bytes`."),
    key(
        "log.retention.check.interval.ms",
        long(1),
        Some("300000"),
        "How often the broker checks for segments to delete under `retention.ms` or `retention.bytes`.",
    ),
    key("log.retention.hours", int(-1), Some("168"), "Default of the topic setting `retention.ms`, in hours; `log.retention.minutes` and `log.retention.ms` take precedence.").synonyms(RETENTION_SYNONYMS),
    key("log.retention.minutes", int(-1), None, "Default of the topic setting `retention.ms`, in minutes; `log.retention.ms` takes precedence.").synonyms(RETENTION_SYNONYMS),
    key("log.retention.ms", long(-1), None, "Default of the topic setting `retention.ms`.").synonyms(RETENTION_SYNONYMS),
    key("log.roll.hours", int(1), Some("168"), "Default of the topic setting `segment.ms`, in hours; `log.roll.ms` takes precedence.").synonyms(ROLL_SYNONYMS),
    key("log.roll.ms", long(1), None, "Default of the topic setting `segment.ms`.").synonyms(ROLL_SYNONYMS),
    key(
        "log.scrub.interval.seconds",
        long(0),
        Some("604800"),
        "How often a broker reads all its sealed segments to find corruption, at up to 20 MiB/s. After a restart, it continues where it stopped. It replaces a corrupt segment with the copy of another in-sync replica; a single broker can only report it. With 0, a segment is checked only when a read finds corruption. Specific to Highwater.",
    ),
    key("log.segment.bytes", int(1 << 20), Some("1073741824"), "Default of the topic setting `segment.bytes`.").aliases(&["max_segment_size"]),
    key("log.segment.compression", SEGMENT_COMPRESSION, Some("producer"), "Default of the topic setting `segment.compression`."),
    key("log.segment.compression.delay.ms", long(0), Some("60000"), "Default of the topic setting `segment.compression.delay.ms`."),
    key("log.segment.delete.delay.ms", long(0), Some("60000"), "Default of the topic setting `file.delete.delay.ms`."),
    key(
        "max.connections",
        int(1),
        Some("2147483647"),
        "The maximum number of client connections. At the limit, a new connection is closed, unless its user has fewer connections than another user. In that case, the user with the most connections loses one instead.",
    ),
    key(
        "max.incremental.fetch.session.cache.slots",
        int(0),
        Some("1000"),
        "The maximum number of cached fetch sessions. A consumer without a session lists all its partitions in every Fetch request.",
    )
    .at_start(),
    key("message.max.bytes", int(0), Some("1048588"), "Default of the topic setting `max.message.bytes`."),
    key("min.insync.replicas", int(1), Some("1"), "Default of the topic setting `min.insync.replicas`. Use the same value on all brokers: both the leader and the controller apply it."),
    key("mqtt.bridge.files.dir", Kind::Directory, None, "The directory with the passwords and certificates that `mqtt.bridges` may name. Keep nothing else there: anyone who may change `mqtt.bridges` can make the broker send these files to any address.").at_start(),
    key("mqtt.bridges", Kind::Bridges, Some(""), "The bridges, which exchange messages with other MQTT brokers. Each bridge runs on one broker of the cluster. Use the same value on all brokers.").privileged().level_of(crate::bridges::level_of),
    key(
        "mqtt.client.id.header",
        bool(),
        Some("true"),
        "Whether Kafka consumers see the publisher's client id, in the header `mqtt.client-id`, on records that are published through this broker.",
    )
    .at_start(),
    key("mqtt.drain.clients.per.second", int(1), Some("1000"), "How many MQTT clients a drained or stopping broker of a cluster disconnects per second. A stopping broker exceeds this rate if it would take longer than 20 seconds."),
    key("mqtt.drain.will.grace.seconds", Kind::Int { min: 0, max: 3_600 }, Some("10"), "When a broker of a cluster is drained or stopped, it disconnects its MQTT clients. The will of such a client is not published if the client reconnects within this time. With 0, wills do not wait, as MQTT-3.1.2-8 requires."),
    key(
        "mqtt.listeners",
        Kind::Listeners,
        None,
        "The listeners for MQTT clients; the default name is `MQTT`, and `MQTT_TLS` has TLS. Port 0 picks a free port. If neither this nor `listeners` is set, the broker serves MQTT on 127.0.0.1:1883 when that port is free.",
    )
    .at_start(),
    key(
        "mqtt.mapping.rules",
        Kind::MappingRules,
        Some(""),
        "The rules that choose the Kafka topic for each MQTT topic name. They are tried in order, and a name that matches no rule goes to `mqtt.messages`. `highwater map` changes them. If brokers have different values, the controller's is used.",
    )
    .privileged(),
    key("mqtt.max.inflight.messages", Kind::Int { min: 1, max: 65_535 }, None, "How many QoS 1 and 2 messages the broker sends to one client before it waits for an acknowledgement. By default, the Receive Maximum that an MQTT 5 client announces, and 128 for other clients.").at_start(),
    key("mqtt.max.keep.alive.seconds", Kind::Int { min: 0, max: 65_535 }, Some("0"), "The longest keep alive for MQTT 5 clients. A client that asks for a longer one, or for none, is told to use this value (Server Keep Alive). MQTT 3 has no way to tell a client, so those clients keep their own value. 0 is no limit."),
    key("mqtt.max.outbound.topic.aliases", Kind::Int { min: 0, max: 64 }, Some("64"), "How many topic aliases the broker uses for an MQTT 5 client that announces a Topic Alias Maximum. Set it to 0 if such a client cannot resolve them.").at_start(),
    key(
        "mqtt.max.packet.bytes",
        Kind::Int { min: 1024, max: 48 << 20 },
        Some("50331648"),
        "The maximum size of a packet from an MQTT client. `max.message.bytes` does not apply to MQTT.",
    )
    .at_start(),
    key("mqtt.max.queued.bytes", int(1 << 19), None, "An optional limit on the memory, for each core, of the messages that wait to be sent to MQTT subscribers. By default only `memory.limit` applies.").at_start(),
    key("mqtt.max.retained.bytes", long(0), None, "The maximum total size of the cluster's retained messages. Each message counts as at least 1 KiB. The default is an eighth of the data directory's volume, and at least 1 GiB. At the limit, the user with the most retained bytes can only clear messages, or replace them with ones that are no larger."),
    key("mqtt.max.session.expiry.seconds", int(0), Some("0"), "A stored MQTT session ends, with its unread messages, when its client has been offline for this long, even if the client asked for more. It applies to a session from its next connection on. 0 is no limit.").at_start(),
    key("mqtt.max.sessions", int(0), Some("2147483647"), "The maximum number of stored MQTT sessions that this broker coordinates. At the limit, the user with the most sessions cannot create another. By default only `memory.limit` limits them.").at_start(),
    key("mqtt.max.shared.member.bytes", Kind::Int { min: 1_024, max: 64 << 20 }, Some("8388608"), "Limits the number of members of one shared subscription, because all of them are written each time that the group is saved. A member counts as 1 KiB plus its client id and user name, so 8 MiB allows about 8,000. At the limit, a SUBSCRIBE gets the reason code 0x97 (Quota exceeded).").at_start(),
    key("mqtt.max.subscriptions", int(0), Some("2147483647"), "The maximum number of subscriptions of one MQTT session. By default only `memory.limit` limits them.").at_start(),
    key(
        "mqtt.max.topic.bytes",
        Kind::Int { min: 1, max: 65_535 },
        Some("65535"),
        "The maximum length of the topic name that an MQTT client publishes to.",
    )
    .at_start(),
    key("mqtt.max.unread.bytes", long(-1), None, "The maximum total size of the unread messages that stored sessions and shared subscriptions keep beyond the default retention limits. Above it, the session with the most such bytes ends. The default is an eighth of the data directory's volume, and less while that is nearly full. -1 is no limit.").level_of(|_| highwater_types::ClusterLevel::KNOWN_READERS),
    key("mqtt.num.partitions", int(1), Some("1"), "The number of partitions with which MQTT creates `mqtt.messages` and the topics of mapping rules."),
    key("mqtt.presence.enable", bool(), Some("false"), "Whether each MQTT connection of this broker gets a connect and a disconnect record in `__mqtt_presence`, which subscribers read as `$presence/CLIENT_ID`. Every CONNECT then waits for an fsync. Use the same value on all brokers."),
    key("mqtt.queue.qos0.messages", bool(), Some("false"), "Whether a client with a stored session also gets the QoS 0 messages that were published while it was offline. Shared subscriptions are excluded. Such messages must never be delivered twice, so the broker then waits for an fsync each time that it sends QoS 0 messages to a stored session. Use the same value on all brokers.").at_start(),
    key("mqtt.receive.maximum", Kind::Int { min: 1, max: 1_024 }, Some("1024"), "How many QoS 1 and 2 publishes an MQTT 5 client may send before it must wait for an acknowledgement.").at_start(),
    key("mqtt.reject.unmappable.records", bool(), Some("true"), "Whether `mqtt.messages` rejects a Kafka record that no MQTT subscriber could get, with INVALID_RECORD. That is one without a valid topic name as its key, with a null value, or with a key that a mapping rule maps to another topic. If false, such a record is stored for Kafka consumers and counted.").at_start(),
    key("mqtt.replay.enable", bool(), Some("true"), "Whether MQTT clients may read past messages by subscribing to `$replay/FROM/FILTER`. If false, the console also hides the history of a topic name from every user to whom ACLs apply. Use the same value on all brokers.").at_start(),
    key("mqtt.retention.bytes", long(-1), None, "The retention budget: the disk space that the topics with `retention.budget.enable` may take together on one broker. These include `mqtt.messages`. When they take more, the oldest segments of the largest partition are deleted. The default is a quarter of the data directory's volume, and keeps what stored sessions, bridges and push links wait for. A value that you set also deletes unread messages. -1 is no limit."),
    key("mqtt.sessions.topic.num.partitions", int(1), Some("4"), "The number of partitions with which `__mqtt_sessions` is created; later changes have no effect.").at_start(),
    key("mqtt.sessions.topic.replication.factor", int(1), Some("3"), "The replication factor of `__mqtt_sessions`. A smaller cluster starts with the brokers it has and adds replicas as brokers join."),
    key("mqtt.sessions.topic.segment.bytes", int(1 << 20), Some("4194304"), "The `segment.bytes` with which `__mqtt_sessions` is created.").at_start(),
    key("mqtt.shared.by.name.groups", Kind::List, None, "The shared subscription groups in which all messages of one topic name go to the same member, in order. An entry that ends with `*` matches every group name with that prefix.").at_start(),
    key(
        "mqtt.sys.interval.ms",
        int(100),
        Some("10000"),
        "How often subscribers of `$SYS` topics get the values that have changed.",
    ),
    key(
        "mqtt.websocket.listeners",
        Kind::Listeners,
        None,
        "The listeners for MQTT over WebSocket; the default name is `MQTT_WS`, and `MQTT_WSS` has TLS. Port 0 picks a free port.",
    )
    .at_start(),
    key("mqtt.will.skip.superseded", bool(), Some("true"), "Whether the broker drops an outdated will after a broker of a cluster has failed. If true, a retained will is not published when another client has set the retained message of the same topic name since the failure. That keeps a late `offline` from replacing a newer `online`. Use the same value on all brokers.").at_start(),
    key("node.id", int(0), Some("1"), "The broker's id in its cluster. It must not change.")
        .aliases(&["broker.id"])
        .at_start(),
    key(
        "num.partitions",
        int(1),
        Some("1"),
        "The number of partitions of a topic that is created without a partition count.",
    ),
    key(
        "offset.metadata.max.bytes",
        int(0),
        Some("4096"),
        "The maximum size of the metadata string in an offset commit.",
    ),
    key("offsets.commit.timeout.ms", int(1), Some("5000"), "How long an offset commit or a change of a group may take to be replicated before the client has to retry.").at_start(),
    key(
        "offsets.retention.minutes",
        int(1),
        Some("10080"),
        "How long committed offsets are retained after their group becomes empty.",
    ),
    key(
        "offsets.topic.num.partitions",
        int(1),
        Some("4"),
        "The number of partitions with which `__consumer_offsets` is created; later changes have no effect. Kafka's default is 50. Fewer partitions start faster and use less memory, and a single broker gains nothing from more.",
    )
    .at_start(),
    key(
        "offsets.topic.replication.factor",
        int(1),
        Some("3"),
        "The replication factor of `__consumer_offsets`. A smaller cluster starts with the brokers it has and adds replicas as brokers join.",
    ),
    key("offsets.topic.segment.bytes", int(1 << 20), Some("16777216"), "The `segment.bytes` with which `__consumer_offsets` is created. The active segment is not compacted, so a small one shortens coordinator failover. Kafka's default is 104857600.").at_start(),
    key(
        "peer.compression",
        Kind::Choice { supported: &["producer", "lz4", "zstd", "none"] },
        Some("producer"),
        "How a leader compresses the records that it sends to followers. With `producer`, it compresses them only if most of them arrived compressed. It then uses lz4, or zstd if lz4 would take more than twice the bytes that the producer sent. `none` saves CPU time where network traffic is free. Less than 1 KiB of a partition is never compressed. Specific to Highwater.",
    ),
    key("producer.eviction.min.idle.ms", long(1), Some("900000"), "When its memory is full, the broker makes room for new producers by evicting transactional ids and producer state that have been idle for at least this long. Keep it above the clients' `delivery.timeout.ms`, because a retry after an eviction can be stored twice. Specific to Highwater.").at_start(),
    key(
        "producer.id.expiration.ms",
        int(1),
        Some("86400000"),
        "How long the broker keeps the state of an idempotent producer that has stopped writing.",
    ),
    key("queued.max.request.bytes", long(-1), Some("-1"), "An optional limit on the memory for Kafka requests and MQTT packets. At the limit, the broker stops reading from the user whose requests take the most. With -1 or 0, only `memory.limit` applies.").at_start(),
    key(
        "replica.lag.time.max.ms",
        int(10),
        Some("10000"),
        "A follower that lags for this long is removed from the ISR, so that acknowledgements do not wait for it. Kafka's default is 30000.",
    ),
    key(
        "socket.request.max.bytes",
        int(1024),
        Some("104857600"),
        "The maximum request size. The broker closes a connection that announces a larger request.",
    ),
    key("transaction.max.timeout.ms", int(1), Some("900000"), "The largest `transaction.timeout.ms` that a producer may request. An open transaction holds back `read_committed` consumers and MQTT subscribers until it ends or times out."),
    key("transaction.state.log.min.isr", int(1), Some("2"), "The `min.insync.replicas` with which `__transaction_state` is created.").at_start(),
    key("transaction.state.log.num.partitions", int(1), Some("4"), "The number of partitions with which `__transaction_state` is created; later changes have no effect. Kafka's default is 50.").at_start(),
    key("transaction.state.log.replication.factor", int(1), Some("3"), "The replication factor of `__transaction_state`. A smaller cluster starts with the brokers it has and adds replicas as brokers join."),
    key("transaction.state.log.segment.bytes", int(1 << 20), Some("16777216"), "The `segment.bytes` with which `__transaction_state` is created. Kafka's default is 104857600.").at_start(),
    key("transactional.id.expiration.ms", int(1), Some("604800000"), "How long the coordinator keeps a transactional id that has no open transaction and is not used."),
    key("unclean.leader.election.enable", bool(), Some("false"), "Default of the topic setting `unclean.leader.election.enable`."),
];
