//! When an expired retained message is deleted.
//!
//! The deadline is a wall-clock time, but a deletion cannot be undone when a clock is corrected. So
//! the expiry interval must also pass on the monotonic clock of the leader of `__mqtt_retained`.

use highwater_types::plant;

/// A new leader starts the intervals again, but waits at most this long after a deadline.
const GRACE_MS: u64 = 3_600_000;

/// The two deadlines of a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expiry {
    /// In ms since the Unix epoch.
    pub(super) wall_ms: i64,
    /// In monotonic ms.
    pub(super) due_ms: u64,
}

impl Expiry {
    /// The deadlines of a message with this `timestamp` and `expiry_ms` that is indexed now.
    pub(super) fn new((timestamp, expiry_ms): (i64, i64), mono_ms: u64, wall_ms: i64) -> Self {
        plant!("retained-expires-early" => let expiry_ms = timestamp);
        let wait_ms = until(expiry_ms, timestamp).min(until(expiry_ms, wall_ms) + GRACE_MS);
        Self {
            wall_ms: expiry_ms,
            due_ms: mono_ms + wait_ms,
        }
    }

    /// When to look again at a message that is due before the wall clock has reached `expiry_ms`.
    pub(super) fn postponed(expiry_ms: i64, mono_ms: u64, wall_ms: i64) -> u64 {
        mono_ms + until(expiry_ms, wall_ms).min(GRACE_MS)
    }
}

fn until(deadline_ms: i64, from_ms: i64) -> u64 {
    deadline_ms.saturating_sub(from_ms).max(0).cast_unsigned()
}
