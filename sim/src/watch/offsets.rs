//! Offset ordering on every replica: log start offset <= high watermark <= log end offset.

use crate::cluster::replica::{OffsetSnapshot, Replica};
use crate::history::Failure;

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
