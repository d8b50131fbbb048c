//! What a broker keeps in memory for its clients, by kind (ADR 54).

use crate::Resource;

/// What happens to a kind of memory when the broker has too little.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryClass {
    /// What clients make the broker keep. New entries are rejected.
    State,
    /// Work in progress. Clients wait.
    Buffers,
    /// What can be read or computed again. It shrinks.
    Caches,
}

impl MemoryClass {
    /// The label in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Buffers => "buffers",
            Self::Caches => "caches",
        }
    }
}

macro_rules! kinds {
    ($($class:ident { $($kind:ident $name:literal $description:literal,)* })*) => {
        /// One row of the memory account.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum MemoryKind {
            $($(#[doc = $description] $kind,)*)*
        }

        impl MemoryKind {
            /// All kinds, in the order of their discriminants.
            pub const ALL: &[Self] = &[$($(Self::$kind,)*)*];

            /// Its class.
            #[inline]
            #[must_use]
            pub const fn class(self) -> MemoryClass {
                match self {
                    $($(Self::$kind)|* => MemoryClass::$class,)*
                }
            }

            /// The label in metrics and log lines.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $($(Self::$kind => $name,)*)*
                }
            }

            /// What it holds, for users.
            #[must_use]
            pub const fn description(self) -> &'static str {
                match self {
                    $($(Self::$kind => $description,)*)*
                }
            }
        }
    };
}

kinds! {
    State {
        Connections "connection_bytes" "Connections",
        Metadata "metadata_bytes" "Topics, partitions, users and ACLs",
        Producers "producer_state_bytes" "Idempotent producers",
        TransactionalIds "transactional_id_bytes" "Transactional ids",
        TransactionPartitions "transaction_partition_bytes" "Open transactions",
        GroupMembers "group_member_bytes" "Group members",
        GroupOffsets "group_offset_bytes" "Groups and committed offsets",
        ShareGroups "share_group_bytes" "Share sessions and share partitions",
        MqttSessions "mqtt_session_bytes" "Stored MQTT sessions and wills",
        MqttSubscriptions "mqtt_subscription_bytes" "Subscriptions of connected MQTT clients",
        MqttUnreleased "mqtt_unreleased_bytes" "QoS 2 publishes that await PUBREL",
        MqttSharedGroups "mqtt_shared_group_bytes" "MQTT shared subscriptions",
        MqttRetained "mqtt_retained_name_bytes" "Names of retained MQTT messages",
        MqttQueueIndex "mqtt_queue_index_bytes" "Index of the unread MQTT messages beyond retention",
        Schemas "schema_bytes" "Registered schemas",
    }
    Buffers {
        ConnectionInput "connection_input_bytes" "Logins and TLS records in progress",
        RequestStarts "request_start_bytes" "First bytes of requests and MQTT packets",
        Requests "request_bytes" "Requests and MQTT packets",
        LargeRequest "large_request_work_bytes" "Handling of large requests",
        LargeBatches "large_batch_bytes" "Copies of large batches",
        FetchResponses "fetch_response_bytes" "Unread Fetch responses",
        Responses "response_bytes" "Other unread responses",
        Forwarded "forwarded_bytes" "Forwarded Produce requests",
        Journal "journal_bytes" "Appends that wait for the journal",
        MqttPublishes "mqtt_publish_bytes" "Uncommitted MQTT publishes",
        MqttPipelined "mqtt_pipelined_bytes" "Pipelined MQTT packets and their responses",
        MqttQueued "mqtt_queued_bytes" "Messages that wait for MQTT subscribers",
        MqttUnsent "mqtt_unsent_bytes" "Unread MQTT packets",
        MqttInFlight "mqtt_in_flight_bytes" "Unacknowledged MQTT messages",
        MqttSharedBacklog "mqtt_shared_backlog_bytes" "Backlogs of MQTT shared subscriptions",
        MqttPresence "mqtt_presence_bytes" "Unpublished MQTT presence records",
        HttpResponses "http_unsent_bytes" "Unread HTTP responses",
        Audit "audit_queue_bytes" "Unwritten audit records",
        Links "link_bytes" "Records that links are copying",
    }
    Caches {
        TailCache "tail_cache_bytes" "Cache of the newest batches",
        BlockCache "block_cache_bytes" "Cache of unpacked blocks",
        CompressedCache "compressed_cache_bytes" "Cache of blocks for followers",
        BufferCache "buffer_cache_bytes" "Free response buffers",
        ReadCache "read_cache_bytes" "Cache of other leaders' records",
        KeyIndexCache "key_index_cache_bytes" "Cache of key index searches",
        TieredCache "tiered_cache_bytes" "Cache of the object store",
        MqttCache "mqtt_cache_bytes" "Cache for MQTT sessions that catch up",
        MqttDisconnects "mqtt_disconnect_bytes" "Last disconnects of MQTT clients",
        FetchSessions "fetch_session_bytes" "Fetch sessions",
        Retries "producer_retry_bytes" "Order of producers' retries",
        LoginCache "login_cache_bytes" "Decisions of the login hook",
        TopicTree "topic_tree_bytes" "MQTT topic names for the console",
    }
}

impl MemoryKind {
    /// The number of kinds.
    pub const COUNT: usize = Self::ALL.len();

    /// How reports of a limit name it.
    #[must_use]
    pub const fn resource(self) -> Resource {
        Resource {
            name: self.name(),
            limit: "memory.limit",
        }
    }
}
