//! Decides which segments do not fit into the retention budget, and when segments roll.

use std::collections::BinaryHeap;

use highwater_types::{Offset, plant};

/// A segment rolls at its partition's share divided by this.
const SEGMENTS_PER_SHARE: u64 = 8;
/// A partition keeps at least an equal share divided by this, so that one large segment does not
/// take the newest records with it.
const KEPT_DIVISOR: u64 = 4;

/// The disk space that one replica takes.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogUsage {
    /// The end offset and size of each sealed and committed segment, oldest first.
    pub(crate) sealed: Vec<(Offset, u64)>,
    /// The size of the later segments.
    pub(crate) tail_bytes: u64,
    /// The size of the indexes and snapshots, which shrink with the log.
    pub(crate) index_bytes: u64,
    /// The plain size of the segments that await packing, and count as empty above.
    pub(crate) uncounted_bytes: u64,
}

impl LogUsage {
    pub(crate) fn bytes(&self) -> u64 {
        self.sealed_bytes() + self.tail_bytes + self.index_bytes
    }

    pub(crate) fn sealed_bytes(&self) -> u64 {
        self.sealed.iter().map(|(_, bytes)| bytes).sum()
    }

    /// The size at which the active segment rolls, if `count` replicas share `budget`. A replica's
    /// share is an equal one, or its size if the others leave it more.
    pub(crate) fn segment_bytes(&self, budget: u64, count: usize) -> u64 {
        self.sealed_bytes().clamp(budget / count as u64, budget) / SEGMENTS_PER_SHARE
    }
}

/// For each of `logs`, the offset below which it must be deleted so that all fit into `budget`; 0
/// if it keeps everything. The largest log loses its oldest segment first.
pub(crate) fn deletions(budget: u64, logs: &[&LogUsage]) -> Vec<Offset> {
    let mut offsets = vec![Offset::ZERO; logs.len()];
    let share = budget / logs.len().max(1) as u64;
    let mut total: u64 = logs.iter().map(|log| log.bytes()).sum();
    let entries = logs.iter().enumerate();
    let mut largest: BinaryHeap<_> = entries
        .map(|(at, log)| (log.bytes(), at, log.sealed_bytes(), &log.sealed[..]))
        .collect();
    while total > budget
        && let Some((bytes, at, sealed_bytes, sealed)) = largest.pop()
    {
        plant!("budget-deletes-all" => if let Some((end, _)) = sealed.last() { offsets[at] = *end; break; });
        match sealed {
            [(end, len), rest @ ..] if sealed_bytes - len >= (share / KEPT_DIVISOR).max(1) => {
                // The segment takes its proportion of the indexes with it.
                let with_indexes = u128::from(bytes - logs[at].tail_bytes);
                let freed = (with_indexes * u128::from(*len) / u128::from(sealed_bytes)) as u64;
                (offsets[at], total) = (*end, total - freed);
                largest.push((bytes - freed, at, sealed_bytes - len, rest));
            }
            // The others do not lose records because this log cannot shrink yet.
            _ => total -= bytes.saturating_sub(share),
        }
    }
    offsets
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log whose segments hold one offset each.
    fn log(sizes: &[u64]) -> LogUsage {
        LogUsage {
            sealed: (1..).map(Offset).zip(sizes.iter().copied()).collect(),
            ..LogUsage::default()
        }
    }

    fn deleted(budget: u64, logs: &[LogUsage]) -> Vec<u64> {
        deletions(budget, &Vec::from_iter(logs))
            .iter()
            .map(|offset| offset.0)
            .collect()
    }

    #[test]
    fn the_largest_log_is_trimmed_first_and_only_until_all_fit() {
        let logs = [log(&[10; 2]), log(&[10; 12]), log(&[10; 8])];
        assert_eq!(deleted(220, &logs), [0, 0, 0]);
        assert_eq!(deleted(219, &logs), [0, 1, 0]);
        assert_eq!(deleted(180, &logs), [0, 4, 0]);
        assert_eq!(deleted(120, &logs), [0, 7, 3]);
    }

    #[test]
    fn active_segments_and_indexes_count() {
        let usage = LogUsage {
            tail_bytes: 20,
            index_bytes: 100,
            ..log(&[10; 10])
        };
        assert_eq!(deleted(100, &[usage]), [6]);
    }

    #[test]
    fn an_oversized_segment_stays_until_newer_records_follow_it() {
        let other = || log(&[10; 8]);
        assert_eq!(deleted(160, &[log(&[900, 10]), other()]), [0, 0]);
        assert_eq!(deleted(160, &[log(&[900, 10, 10]), other()]), [1, 0]);
        assert_eq!(deleted(0, &[log(&[]), other()]), [0, 7]);
    }

    #[test]
    fn a_segment_rolls_at_an_eighth_of_its_share() {
        let sizes = [0, 400, 8_000].map(|bytes| log(&[bytes]).segment_bytes(800, 10));
        assert_eq!(sizes, [10, 50, 100]);
    }
}
