//! Decides whether the source's compaction may have removed a tombstone before it was copied.
//!
//! A tombstone stays for `delete.retention.ms`. So a key can outlive its deletion here only if the
//! partition was incomplete for that long, and the source has meanwhile removed records after its position.

/// The stored time is renewed at most this often.
const STORE_INTERVAL_MS_MIN: u64 = 10_000;

/// During the first copy, a shorter pause is an outage only if a request has failed: on a slow link, two
/// responses can be this far apart.
const OUTAGE_MS_MIN: u64 = 60_000;

/// A response of the source for a compacted topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    /// This cluster's clock, in ms since the Unix epoch.
    pub(super) now_ms: i64,
    /// The topic's `delete.retention.ms`.
    pub(super) retention_ms: u64,
}

impl Contact {
    /// Whether a tombstone that was written after `complete_ms` may be gone. `is_steady_copy` says that
    /// this is the first copy, and no request has failed since then.
    pub(super) fn is_late(self, complete_ms: i64, is_steady_copy: bool) -> bool {
        let least_ms = if is_steady_copy { OUTAGE_MS_MIN } else { 0 };
        self.now_ms > complete_ms.saturating_add_unsigned(self.retention_ms.max(least_ms))
    }

    /// The time to store instead of `stored`, for a partition that is complete now. An older one only makes
    /// the next leader suspect a loss sooner.
    pub(super) fn time_to_store(self, stored: Option<i64>) -> i64 {
        let interval_ms = (self.retention_ms / 8).max(STORE_INTERVAL_MS_MIN);
        let is_recent = |stored: &i64| self.now_ms.abs_diff(*stored) < interval_ms;
        stored.filter(is_recent).unwrap_or(self.now_ms)
    }
}
