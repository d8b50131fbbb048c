//! Notices that a consumer has given up on its output, so that the next fault can wait.
//!
//! Such a record is lost only once the consumer commits beyond its input. An earlier kill or
//! eviction would make it process that input again, and hide the bug.

use std::collections::BTreeMap;
use std::time::Duration;

/// Without a fault, a write that has had no acknowledgement for this long is not retried.
const RETRY_TIME: Duration = Duration::from_secs(1);

/// The first commits after the failure may be those of other partitions.
const COMMITS_MAX: u32 = 3;

/// Times are the clients'.
#[derive(Default)]
pub(crate) struct AbandonedWrites {
    /// When each unacknowledged batch was last sent, by the content of its first record.
    unacknowledged: BTreeMap<u64, Duration>,
    has_aborted: bool,
    commit_count: u32,
}

impl AbandonedWrites {
    pub fn on_send(&mut self, content: u64, now: Duration) {
        self.unacknowledged.insert(content, now);
    }

    pub fn on_ack(&mut self, content: u64) {
        self.unacknowledged.remove(&content);
    }

    pub fn on_abort(&mut self) {
        (self.has_aborted, self.commit_count) = (true, 0);
    }

    pub fn on_commit(&mut self, now: Duration) {
        self.commit_count += u32::from(self.exist(now));
        if self.commit_count == COMMITS_MAX {
            self.clear();
        }
    }

    /// The consumer has returned to earlier input.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    pub fn exist(&self, now: Duration) -> bool {
        self.has_aborted
            || self
                .unacknowledged
                .values()
                .any(|sent| now >= *sent + RETRY_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_abandoned_until_it_is_acknowledged_or_some_commits_have_followed() {
        let mut writes = AbandonedWrites::default();
        writes.on_send(1, Duration::ZERO);
        assert_eq!(
            [Duration::ZERO, RETRY_TIME].map(|now| writes.exist(now)),
            [false, true]
        );
        writes.on_ack(1);
        assert!(!writes.exist(RETRY_TIME));
        writes.on_abort();
        for _ in 0..COMMITS_MAX {
            assert!(writes.exist(RETRY_TIME));
            writes.on_commit(RETRY_TIME);
        }
        assert!(!writes.exist(RETRY_TIME));
    }
}
