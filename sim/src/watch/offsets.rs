//! Offset ordering on every replica: log start offset <= high watermark <= log end offset.

use super::Replica;
use crate::history::Failure;

/// A snapshot of a replica's offsets. The fields must be in non-decreasing order.
#[derive(Clone, Copy, Debug)]
pub struct OffsetSnapshot {
    /// The log start offset according to the log.
    pub log_start: u64,
    /// The first offset that is served.
    pub start: u64,
    /// The last stable offset.
    pub last_stable: u64,
    /// The high watermark, as far as this replica knows.
    pub high_watermark: u64,
    /// The log end offset according to the log.
    pub end: u64,
}

impl OffsetSnapshot {
    fn is_ordered(self) -> bool {
        let Self {
            log_start,
            start,
            last_stable,
            high_watermark,
            end,
        } = self;
        [log_start, start, last_stable, high_watermark, end].is_sorted()
    }
}

/// Checks one replica.
///
/// # Errors
/// The replica's offsets are out of order.
pub fn check(replica: &Replica<'_>) -> Result<(), Failure> {
    if replica.offsets.is_ordered() {
        return Ok(());
    }
    let (name, node) = (replica.partition.name(), replica.node.number());
    Err(Failure::safety(
        "offset ordering: log start offset <= high watermark <= log end offset",
        format!("{name} on broker {node} has {}", replica.offsets),
    )
    .about(replica))
}

impl std::fmt::Display for OffsetSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the log start offset {} (served from {}), the LSO {}, the high watermark {} \
             and the log end offset {}",
            self.log_start, self.start, self.last_stable, self.high_watermark, self.end
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watermarks_outside_the_log_are_detected() {
        let stand = OffsetSnapshot {
            log_start: 3,
            start: 3,
            last_stable: 7,
            high_watermark: 7,
            end: 9,
        };
        assert!(stand.is_ordered());
        let past_the_end = OffsetSnapshot { end: 6, ..stand };
        let before_the_start = OffsetSnapshot {
            last_stable: 2,
            high_watermark: 2,
            ..stand
        };
        let start_was_not_followed = OffsetSnapshot {
            log_start: 4,
            ..stand
        };
        for broken in [past_the_end, before_the_start, start_was_not_followed] {
            assert!(!broken.is_ordered(), "{broken:?}");
        }
    }
}
