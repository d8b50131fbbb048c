//! Counts the messages that subscribers do not get.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_runtime::Lock;

/// For how long health reports a topic after its last unmappable record.
const UNMAPPABLE_SHOWN_FOR: Duration = Duration::from_secs(60);

/// A broker's counters since startup.
#[derive(Debug, Default)]
pub struct MqttStats {
    /// Kafka records with a null value, or with a key that is not a topic name that maps to their
    /// topic. Each is counted once, by the leader that appends it.
    pub unmappable_records: AtomicU64,
    /// By topic: the number of recent unmappable records, and until when it is reported.
    recent_unmappable: Lock<BTreeMap<String, (u64, Duration)>>,
    /// Kafka headers that cannot be user properties, counted once per core that delivers the
    /// record.
    pub dropped_headers: AtomicU64,
    /// Messages that expired before they were sent, counted per subscriber.
    pub expired_messages: AtomicU64,
    /// Messages that a bridge did not forward, because they had already been on its other side.
    pub looped_messages: AtomicU64,
    /// Messages above the subscriber's maximum packet size, counted per subscriber.
    pub oversized_messages: AtomicU64,
    /// Denied publishes and wills that were dropped without an error to their client.
    pub denied_messages: AtomicU64,
    /// Offsets that were deleted before a tailer or a slow subscriber read them.
    pub deleted_offsets: AtomicU64,
    /// Messages that retention deleted before a stored session, a shared subscription or a bridge read
    /// them, counted per reader.
    pub unread_deleted: AtomicU64,
    /// The current number of stored sessions with unread messages that the budget deletes next.
    pub sessions_at_risk: AtomicU64,
    /// The current number of those that end next, because `mqtt.max.unread.bytes` is nearly reached.
    pub(crate) largest_at_risk: AtomicU64,
    /// The current size of the copies in `__mqtt_queued`, in bytes, if this broker leads it.
    pub unread_kept_bytes: AtomicU64,
    /// Subscriptions to `$replay` that were started.
    pub replays: AtomicU64,
    /// Messages of bridges that this broker or the remote one has rejected.
    pub refused_bridge_messages: AtomicU64,
}

impl MqttStats {
    /// The number of stored sessions that are about to lose unread messages.
    pub fn at_risk_count(&self) -> u64 {
        let counts = [&self.sessions_at_risk, &self.largest_at_risk];
        counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .sum()
    }

    /// The topics that got an unmappable record in the minute before the monotonic time `now`, each
    /// with the number since its last minute without one.
    pub fn recent_unmappable(&self, now: Duration) -> Vec<(String, u64)> {
        let all = self.recent_unmappable.lock();
        let recent = all.iter().filter(|(_, (_, until))| now < *until);
        recent.map(|(topic, it)| (topic.clone(), it.0)).collect()
    }

    /// Returns the total of all topics since startup.
    pub(crate) fn add_unmappable(&self, topic: &str, count: u64, now: Duration) -> u64 {
        let mut all = self.recent_unmappable.lock();
        all.retain(|_, (_, until)| now < *until);
        let recent = all.entry(topic.to_owned()).or_default();
        *recent = (recent.0 + count, now + UNMAPPABLE_SHOWN_FOR);
        self.unmappable_records.fetch_add(count, Ordering::Relaxed) + count
    }
}

/// Adds `count` to one of the counters.
pub(crate) fn add(counter: &AtomicU64, count: u64) {
    if count > 0 {
        counter.fetch_add(count, Ordering::Relaxed);
    }
}
