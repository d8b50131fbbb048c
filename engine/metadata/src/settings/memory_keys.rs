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
    size("memory.audit.bytes", None, "The memory for audit records that are not yet in the audit topic."),
    size("memory.buffer.cache.bytes", Some("16777216"), "The memory for free buffers that are kept for later Kafka responses."),
    size("memory.compressed.cache.bytes", Some("67108864"), "The memory for compressed batches and blocks that further consumers and followers may need."),
    size("memory.fetch.sessions.bytes", None, "The memory for the partitions of fetch sessions."),
    size("memory.forwarded.bytes", None, "The memory for Produce requests in flight with `forward_writes`, and for the order of batches that producers must retry."),
    size("memory.http.bytes", None, "The memory for HTTP responses that clients have not read yet."),
    size("memory.journal.bytes", Some("33554432"), "The memory for appends that wait for the next write to the journal; further ones get an fsync of their segment."),
    size("memory.key.index.cache.bytes", Some("50331648"), "The memory for the results of key index searches."),
    size("memory.mqtt.cache.bytes", Some("16777216"), "The memory for the records that one thread has read for MQTT sessions that are catching up."),
    size("memory.mqtt.publish.bytes", None, "The memory for the uncommitted MQTT publishes of one thread."),
    size("memory.read.cache.bytes", Some("33554432"), "The memory for records that were read from other leaders."),
    size("memory.share.groups.bytes", None, "The memory for share sessions and loaded share partitions."),
    size("memory.tail.cache.bytes", Some("67108864"), "The memory for the newest batches as their producers sent them, which consumers get without conversion."),
    size("memory.tiered.cache.bytes", Some("46137344"), "The memory for data that was read from the object store."),
];

/// The memory limit and the sizes that follow from it, in bytes. They are fixed at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemorySettings {
    /// `memory.limit`.
    pub limit: usize,
    /// `num.threads`.
    pub threads: usize,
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
        MemorySettings {
            limit: size(LIMIT),
            threads: size(THREADS),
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
            read_cache_bytes: size("memory.read.cache.bytes"),
            share_group_bytes: size("memory.share.groups.bytes"),
            tail_cache_bytes: size("memory.tail.cache.bytes"),
            tiered_cache_bytes: size("memory.tiered.cache.bytes"),
        }
    }
}
