//! The settings that most installations use, which the page lists first.

/// A heading, and the settings under it, each with its purpose in a few words.
pub(super) struct Area {
    pub(super) title: &'static str,
    pub(super) settings: &'static [(&'static str, &'static str)],
}

/// A name that is both a topic setting and a broker setting means the topic setting.
#[rustfmt::skip]
pub(super) static COMMON: &[Area] = &[
    Area {
        title: "Addresses",
        settings: &[
            ("listeners", "Where Kafka clients connect."),
            ("advertised.listeners", "The address that Kafka clients are told to use, as behind Docker or NAT."),
            ("mqtt.listeners", "Where MQTT clients connect. If neither this nor `listeners` is set: 127.0.0.1:1883."),
            ("mqtt.websocket.listeners", "Where browsers connect with MQTT over WebSocket."),
            ("http.listeners", "Where the console and the metrics are. If neither this nor `listeners` is set: 127.0.0.1:9640."),
        ],
    },
    Area {
        title: "Disk and memory",
        settings: &[
            ("data_dir", "Where the broker stores everything."),
            ("memory.limit", "How much memory the broker may use."),
            ("log.retention.hours", "How long records are kept, in topics without their own `retention.ms`."),
            ("mqtt.retention.bytes", "How much disk space MQTT messages may take. If not set: a quarter of the volume."),
            ("remote.storage.url", "The object store for backups and tiered storage."),
        ],
    },
    Area {
        title: "Each topic",
        settings: &[
            ("retention.ms", "How long the topic keeps records."),
            ("retention.bytes", "How much each partition keeps. -1 is no limit."),
            ("cleanup.policy", "Whether to delete old records, or to keep the newest record of each key."),
            ("durability", "Whether an acknowledgement waits for an fsync."),
            ("min.insync.replicas", "How many replicas must have a write. In a cluster of three or more, the default is 2."),
            ("max.message.bytes", "The largest batch that a Kafka producer may send."),
        ],
    },
    Area {
        title: "New topics",
        settings: &[
            ("auto.create.topics.enable", "Whether a topic is created when a client first uses it."),
            ("num.partitions", "How many partitions a new topic gets."),
            ("default.replication.factor", "How many replicas a new topic gets. In a cluster of three or more, the default is 3."),
            ("mqtt.mapping.rules", "Which Kafka topic stores which MQTT messages. Without a rule: `mqtt.messages`."),
        ],
    },
    Area {
        title: "A cluster",
        settings: &[
            ("node.id", "The number of this broker."),
            ("cluster.nodes", "The brokers that form a new cluster."),
            ("cluster.secret.file", "The secret by which the brokers authenticate each other."),
        ],
    },
    Area {
        title: "TLS, logins and ACLs",
        settings: &[
            ("listener.security.protocol.map", "Which listeners use TLS, and which require a login."),
            ("ssl.keystore.location", "The broker's certificate and private key."),
            ("ssl.truststore.location", "The CAs that sign client certificates."),
            ("ssl.client.auth", "Whether clients must present a certificate."),
            ("authorizer.enable", "Whether ACLs are enforced."),
            ("super.users", "The users to whom ACLs do not apply."),
            ("insecure", "Allows clients on other machines to connect without authentication."),
        ],
    },
];
