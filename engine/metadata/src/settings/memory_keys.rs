//! `memory.limit`, the thread count, and the sizes of the pools and caches that no other setting
//! covers. `memory_budget.rs` derives their defaults.

use super::key::{Key, key, long};
use super::kind::Kind;
use super::layers::Layers;
use super::memory_budget::{LIMIT, LIMIT_MIN, THREADS};

/// The size of a pool or cache. Its default stops growing at `default_max`.
const fn size(name: &'static str, default_max: Option<&'static str>, doc: &'static str) -> Key {
    key(name, long(1 << 16), default_max, doc).at_start()
}

#[rustfmt::skip]
pub(super) static BROKER: &[Key] = &[
    key(LIMIT, long(LIMIT_MIN.cast_signed()), None, "The memory of the broker in bytes, without the page cache. Every pool, cache and table gets its default size from it. By default, three quarters of the container's memory limit, or half of the machine's memory if that is less.").at_start(),
    key(THREADS, Kind::Int { min: 1, max: 1_024 }, None, "The number of threads that serve clients. By default, one for each core within the CPU quota, and at most one for each 32 MiB of `memory.limit`.").at_start(),
    key("http.max.connections", Kind::Int { min: 16, max: 768 }, Some("256"), "The maximum number of HTTP connections, of which a quarter may have an API request in progress. A low file descriptor limit reduces it.").at_start(),
    size("memory.audit.bytes", None, "The memory for audit records that are not yet in the audit topic."),
    size("memory.block.cache.bytes", Some("67108864"), "The memory for unpacked blocks of compressed segments."),
    size("memory.buffer.cache.bytes", Some("16777216"), "The memory for free buffers that are kept for later Kafka responses."),
    size("memory.compressed.cache.bytes", Some("67108864"), "The memory for compressed batches and blocks that further consumers and followers may need."),
    size("memory.fetch.sessions.bytes", None, "The memory for the partitions of fetch sessions."),
    size("memory.forwarded.bytes", Some("8388608"), "The memory for Produce requests in flight with `forward_writes`. Heartbeats queue behind them."),
    size("memory.http.bytes", None, "The memory for HTTP responses that clients have not read yet."),
    size("memory.logins.bytes", None, "The memory for what clients send before they have logged in, beyond 8 KiB each."),
    size("memory.journal.bytes", Some("33554432"), "The memory for appends that wait for the next write to the journal; further ones get an fsync of their segment."),
    size("memory.key.index.cache.bytes", Some("50331648"), "The memory for the results of key index searches."),
    size("memory.mqtt.cache.bytes", Some("16777216"), "The memory for the records that one thread has read for MQTT sessions that are catching up."),
    size("memory.mqtt.publish.bytes", None, "The memory for the uncommitted MQTT publishes of one thread."),
    size("memory.mqtt.retained.bytes", None, "The memory for the topic names of all retained MQTT messages, on the leader of `__mqtt_retained`. Each takes 160 bytes and twice its length."),
    size("memory.read.cache.bytes", Some("33554432"), "The memory for records that were read from other leaders."),
    size("memory.share.groups.bytes", None, "The memory for share sessions and loaded share partitions."),
    size("memory.tail.cache.bytes", Some("67108864"), "The memory for the newest batches as their producers sent them, which consumers get without conversion."),
    key("memory.tiered.cache.bytes", long(4 << 20), Some("46137344"), "The memory for data that was read from the object store.").at_start(),
    key("producer.retry.max.entries", long(1_024), None, "The number of rejected or forwarded idempotent batches that the broker tracks, to keep their retries in order.").at_start(),
    key("socket.request.max.elements", Kind::Int { min: 1_024, max: 500_000 }, None, "The maximum number of partitions, topics and other array elements in a request. The broker closes a connection that sends more.").at_start(),
];

/// The memory limit and the sizes that follow from it. They are fixed at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemorySettings {
    /// `memory.limit`.
    pub limit: usize,
    /// The bytes that the container, or else the machine, has for this broker.
    pub available: u64,
    /// `num.threads`.
    pub threads: usize,
    /// `http.max.connections`.
    pub http_connections: usize,
    /// `memory.block.cache.bytes`.
    pub block_cache_bytes: usize,
    /// `memory.logins.bytes`.
    pub login_bytes: usize,
    /// `producer.retry.max.entries`.
    pub retry_entries: usize,
    /// `socket.request.max.elements`.
    pub request_elements: usize,
    /// `memory.audit.bytes`.
    pub audit_bytes: usize,
    /// `memory.buffer.cache.bytes`.
    pub buffer_cache_bytes: usize,
    /// `memory.compressed.cache.bytes`.
    pub compressed_cache_bytes: usize,
    /// `memory.fetch.sessions.bytes`.
    pub fetch_session_bytes: usize,
    /// `memory.forwarded.bytes`.
    pub forwarded_bytes: usize,
    /// `memory.http.bytes`.
    pub http_bytes: usize,
    /// `memory.journal.bytes`.
    pub journal_bytes: usize,
    /// `memory.key.index.cache.bytes`.
    pub key_index_cache_bytes: usize,
    /// `memory.mqtt.cache.bytes`.
    pub mqtt_cache_bytes: usize,
    /// `memory.mqtt.publish.bytes`.
    pub mqtt_publish_bytes: usize,
    /// `memory.mqtt.retained.bytes`.
    pub mqtt_retained_bytes: usize,
    /// `memory.read.cache.bytes`.
    pub read_cache_bytes: usize,
    /// `memory.share.groups.bytes`.
    pub share_group_bytes: usize,
    /// `memory.tail.cache.bytes`.
    pub tail_cache_bytes: usize,
    /// `memory.tiered.cache.bytes`.
    pub tiered_cache_bytes: usize,
}

impl Layers<'_> {
    /// The effective memory settings.
    #[must_use]
    pub fn memory_settings(&self) -> MemorySettings {
        let size = |name| usize::try_from(self.number(name)).unwrap_or(usize::MAX);
        let machine = self.statics.machine();
        MemorySettings {
            limit: size(LIMIT),
            available: machine
                .memory
                .min(machine.container_memory.unwrap_or(u64::MAX)),
            threads: size(THREADS),
            http_connections: size("http.max.connections"),
            block_cache_bytes: size("memory.block.cache.bytes"),
            login_bytes: size("memory.logins.bytes"),
            retry_entries: size("producer.retry.max.entries"),
            request_elements: size("socket.request.max.elements"),
            audit_bytes: size("memory.audit.bytes"),
            buffer_cache_bytes: size("memory.buffer.cache.bytes"),
            compressed_cache_bytes: size("memory.compressed.cache.bytes"),
            fetch_session_bytes: size("memory.fetch.sessions.bytes"),
            forwarded_bytes: size("memory.forwarded.bytes"),
            http_bytes: size("memory.http.bytes"),
            journal_bytes: size("memory.journal.bytes"),
            key_index_cache_bytes: size("memory.key.index.cache.bytes"),
            mqtt_cache_bytes: size("memory.mqtt.cache.bytes"),
            mqtt_publish_bytes: size("memory.mqtt.publish.bytes"),
            mqtt_retained_bytes: size("memory.mqtt.retained.bytes"),
            read_cache_bytes: size("memory.read.cache.bytes"),
            share_group_bytes: size("memory.share.groups.bytes"),
            tail_cache_bytes: size("memory.tail.cache.bytes"),
            tiered_cache_bytes: size("memory.tiered.cache.bytes"),
        }
    }
}
