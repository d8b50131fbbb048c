//! Counts the messages that subscribers do not get.

use std::sync::atomic::{AtomicU64, Ordering};

/// A broker's counters since startup.
#[derive(Debug, Default)]
pub struct MqttStats {
    /// Kafka records with a null value, or with a key that is not a valid topic name. Each is
    /// counted once, on the broker that leads `__mqtt_retained`.
    pub unmappable_records: AtomicU64,
    /// Kafka headers that cannot be user properties, counted once per core that delivers the
    /// record.
    pub dropped_headers: AtomicU64,
    /// Messages that expired before they were sent, counted per subscriber.
    pub expired_messages: AtomicU64,
    /// Messages above the subscriber's maximum packet size, counted per subscriber.
    pub oversized_messages: AtomicU64,
    /// Offsets that were deleted before a tailer or a slow subscriber read them.
    pub deleted_offsets: AtomicU64,
    /// Messages that the retention budget deleted before a stored session read them, counted per
    /// session.
    pub unread_deleted: AtomicU64,
    /// The current number of stored sessions with unread messages that the budget deletes next.
    pub sessions_at_risk: AtomicU64,
    /// Subscriptions to `$replay` that were started.
    pub replays: AtomicU64,
    /// Messages of bridges that this broker or the remote one has rejected.
    pub refused_bridge_messages: AtomicU64,
}

/// Adds `count` to one of the counters.
pub(crate) fn add(counter: &AtomicU64, count: u64) {
    if count > 0 {
        counter.fetch_add(count, Ordering::Relaxed);
    }
}
