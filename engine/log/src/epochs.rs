//! The leader epoch cache: the start offset of each leader epoch in a log (KIP-101).
//!
//! Kafka: `LeaderEpochFileCache` (KIP-101, KAFKA-7415, KIP-279). Epochs and offsets both increase
//! strictly. The list is stored in `partition.meta`, which is written before offsets of a new epoch
//! count as synced.

use bytes::{BufMut, BytesMut};
use highwater_codec::{BadReason, Input};
use highwater_types::{EpochEnd, LeaderEpoch, Offset};

/// A leader epoch and the offset at which it starts. Kafka: `EpochEntry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EpochEntry {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The first offset of that epoch in the log, or in the segment that was read.
    pub start: Offset,
}

impl EpochEntry {
    fn precedes(&self, next: &Self) -> bool {
        self.epoch < next.epoch && self.start < next.start
    }
}

/// The leader epochs of a log, oldest first.
///
/// Invariant: both the epochs and their start offsets increase strictly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaderEpochCache {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochCache {
    /// The newest epoch.
    #[must_use]
    pub fn newest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// All entries, oldest first.
    pub(crate) fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// Records that `epoch` begins at `start` and drops conflicting entries (KIP-101). Returns
    /// whether the list changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if let Some(newest) = self.entries.last()
            && newest.epoch == epoch
            && start >= newest.start
        {
            return false;
        }
        let new = EpochEntry { epoch, start };
        self.entries.retain(|entry| entry.precedes(&new));
        self.entries.push(new);
        self.check();
        true
    }

    /// Records that the log has a batch of `epoch` at `[base, last]`. The log is authoritative:
    /// conflicting entries predate a truncation and are dropped.
    pub(crate) fn observe_batch(&mut self, epoch: LeaderEpoch, base: Offset, last: Offset) {
        let known = (self.epoch_at(base), self.epoch_at(last));
        if known == (Some(epoch), Some(epoch)) {
            return;
        }
        self.truncate_end(base);
        if self.newest() != Some(epoch) {
            self.assign(epoch, base);
        }
    }

    /// Merges the epochs `found` in the segment `[start, end)`, each with its first offset in that
    /// segment. Returns whether the list changed. The list lacks them if it was rebuilt while the
    /// segment was unreadable.
    ///
    /// Epochs that do not fit between their neighbours are ignored. The segment came from the
    /// leader, and this log may have diverged without being truncated yet; adding those epochs
    /// would hide the divergence.
    pub(crate) fn merge_segment(
        &mut self,
        found: &[EpochEntry],
        start: Offset,
        end: Offset,
    ) -> bool {
        let (Some(oldest), Some(newest)) = (found.first(), found.last()) else {
            return false;
        };
        if !found.is_sorted_by(EpochEntry::precedes) {
            return false;
        }
        let before_count = self.entries.partition_point(|entry| entry.start < start);
        let (before, rest) = self.entries.split_at(before_count);
        let after = &rest[rest.partition_point(|entry| entry.start <= end)..];
        // The epoch at `end` may have begun before `end`.
        let Some(next_epoch) = self.epoch_at(end) else {
            return false;
        };
        let previous_epoch = before.last().map(|entry| entry.epoch);
        if previous_epoch > Some(oldest.epoch) || next_epoch < newest.epoch {
            return false;
        }
        // If the segment continues the epoch before it, the start of that epoch stays.
        let continues_epoch = previous_epoch == Some(oldest.epoch);
        let mut entries = before.to_vec();
        entries.extend(&found[usize::from(continues_epoch)..]);
        if next_epoch > newest.epoch {
            entries.push(EpochEntry {
                epoch: next_epoch,
                start: end,
            });
        }
        entries.extend(after);
        if entries == self.entries {
            return false;
        }
        self.entries = entries;
        self.check();
        true
    }

    /// Takes the epochs `found` in the segment with the log's last records, if the list was rebuilt while
    /// no record was readable. Returns whether the list changed.
    pub(crate) fn fill_if_empty(&mut self, found: &[EpochEntry]) -> bool {
        if !self.entries.is_empty() {
            return false;
        }
        for entry in found {
            self.assign(entry.epoch, entry.start);
        }
        !found.is_empty()
    }

    /// Removes the entries that start at or after the new log end `end` (KIP-101). Returns whether
    /// the list changed.
    ///
    /// An entry that starts exactly at `end` is removed because no record has its epoch.
    pub fn truncate_end(&mut self, end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.start < end);
        self.check();
        self.entries.len() != before
    }

    /// Removes the entries that start after `end`, when recovery finds a shorter log. An entry at
    /// `end` is kept: its leader has not appended yet (KAFKA-7415).
    pub fn clamp_end(&mut self, end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.start <= end);
        self.check();
        self.entries.len() != before
    }

    /// Removes the entries before the new log start `start` (KIP-101). Returns whether the list
    /// changed.
    ///
    /// The epoch of the record before `start` is kept. Another replica's log may end at `start`
    /// with a different last record. That divergence must be detected, because its producer state
    /// differs.
    pub(crate) fn truncate_start(&mut self, start: Offset) -> bool {
        let before = Offset(start.0.saturating_sub(1));
        let after = self.entries.partition_point(|entry| entry.start <= before);
        let Some(kept) = after.checked_sub(1) else {
            return false;
        };
        if kept == 0 && self.entries[0].start == before {
            return false;
        }
        self.entries.drain(..kept);
        self.entries[0].start = before;
        self.check();
        true
    }

    /// Returns the end offset of the largest epoch `<= requested` (KIP-279). The newest epoch ends at
    /// `log_end`.
    ///
    /// Returns `None` if `requested` is newer than all entries or the list is empty. If `requested`
    /// is older than all entries, returns `requested` with the start offset of the oldest entry.
    #[must_use]
    pub fn end_offset_for(&self, requested: LeaderEpoch, log_end: Offset) -> Option<EpochEnd> {
        if requested > self.newest()? {
            return None;
        }
        let after = self
            .entries
            .partition_point(|entry| entry.epoch <= requested);
        let end_offset = self.entries.get(after).map_or(log_end, |entry| entry.start);
        let epoch = after
            .checked_sub(1)
            .map_or(requested, |at| self.entries[at].epoch);
        Some(EpochEnd { epoch, end_offset })
    }

    /// The leader epoch of the record at `offset`, or the newest epoch for the log end offset.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|entry| entry.start <= offset);
        after.checked_sub(1).map(|at| self.entries[at].epoch)
    }

    /// `end` with the leader epoch of the record before it.
    pub(crate) fn epoch_end_at(&self, end: Offset) -> EpochEnd {
        let epoch = self.epoch_at(Offset(end.0.saturating_sub(1)));
        EpochEnd {
            epoch: epoch.unwrap_or_default(),
            end_offset: end,
        }
    }

    /// `count u32 | (epoch u32 | start u64)*`
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u32(u32::try_from(self.entries.len()).expect("fewer epochs than 2^32"));
        for EpochEntry { epoch, start } in &self.entries {
            out.put_u32(epoch.0);
            out.put_u64(start.0);
        }
    }

    /// Fails if the input is too short, or the epochs or offsets do not increase.
    pub(crate) fn decode(input: &mut Input<&[u8]>) -> Result<Self, BadReason> {
        let entries: Vec<_> = input.list(|input| {
            Ok(EpochEntry {
                epoch: LeaderEpoch(input.u32()?),
                start: input.offset()?,
            })
        })?;
        if !entries.is_sorted_by(EpochEntry::precedes) {
            return Err(BadReason::Invalid("epoch order"));
        }
        Ok(Self { entries })
    }

    #[track_caller]
    fn check(&self) {
        for pair in self.entries.windows(2) {
            assert!(
                pair[0].epoch < pair[1].epoch,
                "epochs do not increase: {pair:?}"
            );
            assert!(
                pair[0].start < pair[1].start,
                "offsets do not increase: {pair:?}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(u32, u64)]) -> LeaderEpochCache {
        let entries = entries
            .iter()
            .map(|&(epoch, start)| EpochEntry {
                epoch: LeaderEpoch(epoch),
                start: Offset(start),
            })
            .collect();
        LeaderEpochCache { entries }
    }

    fn end_of(epochs: &LeaderEpochCache, requested: u32) -> Option<(u32, u64)> {
        let end = epochs.end_offset_for(LeaderEpoch(requested), Offset(100));
        end.map(|end| (end.epoch.0, end.end_offset.0))
    }

    #[test]
    fn assign_drops_conflicting_entries() {
        let mut list = epochs(&[(1, 0), (3, 10), (5, 20)]);
        assert!(!list.assign(LeaderEpoch(5), Offset(25)));
        assert!(list.assign(LeaderEpoch(6), Offset(20)));
        assert_eq!(list, epochs(&[(1, 0), (3, 10), (6, 20)]));
        assert!(list.assign(LeaderEpoch(7), Offset(5)));
        assert_eq!(list, epochs(&[(1, 0), (7, 5)]));
        assert!(list.assign(LeaderEpoch(7), Offset(4)));
        assert_eq!(list, epochs(&[(1, 0), (7, 4)]));
    }

    #[test]
    fn a_batch_in_the_log_drops_entries_of_a_truncated_tail() {
        let list = epochs(&[(1, 0), (3, 15), (4, 30)]);
        let found = |epoch, base, last| {
            let mut list = list.clone();
            list.observe_batch(LeaderEpoch(epoch), Offset(base), Offset(last));
            list
        };
        assert_eq!(found(1, 5, 9), list);
        assert_eq!(found(1, 10, 19), epochs(&[(1, 0)]), "an entry inside");
        assert_eq!(found(1, 15, 19), epochs(&[(1, 0)]));
        assert_eq!(found(2, 15, 19), epochs(&[(1, 0), (2, 15)]));
        assert_eq!(
            found(5, 35, 39),
            epochs(&[(1, 0), (3, 15), (4, 30), (5, 35)])
        );
    }

    #[test]
    fn a_repaired_segment_adds_its_missing_epochs() {
        let whole = &[(1, 0), (3, 10), (5, 20)][..];
        // The list before, the segment's offsets and epochs, and the list after.
        let cases = [
            (
                "before the list",
                &[(5, 20)][..],
                (0, 20),
                &[(1, 0), (3, 10)][..],
                whole,
            ),
            (
                "an epoch continues",
                &[(5, 25)],
                (0, 25),
                &[(1, 0), (3, 10), (5, 20)],
                whole,
            ),
            (
                "a gap",
                &[(1, 0), (5, 20)],
                (5, 20),
                &[(1, 5), (3, 10)],
                whole,
            ),
            (
                "a gap up to a boundary",
                &[(1, 0), (5, 25)],
                (5, 25),
                &[(1, 5), (3, 10), (5, 20)],
                whole,
            ),
            ("none missing", whole, (5, 15), &[(1, 5), (3, 10)], whole),
            ("no appends since", whole, (15, 20), &[(3, 15)], whole),
            (
                "the first offsets",
                &[(3, 10), (5, 20)],
                (0, 10),
                &[(1, 0)],
                whole,
            ),
            // This log diverged after the segment, which now holds the leader's bytes.
            (
                "a newer branch",
                &[(0, 0), (2, 18)],
                (16, 24),
                &[(0, 16), (1, 20)],
                &[(0, 0), (1, 20), (2, 24)],
            ),
            (
                "an older branch",
                &[(0, 0)],
                (16, 24),
                &[(0, 16), (1, 20)],
                &[(0, 0)],
            ),
            (
                "an older one before",
                &[(0, 9)],
                (4, 9),
                &[(1, 4)],
                &[(0, 9)],
            ),
            ("an empty list", &[], (4, 9), &[(1, 4)], &[]),
        ];
        for (what, before, (start, end), found, after) in cases {
            let mut list = epochs(before);
            let changed = list.merge_segment(epochs(found).entries(), Offset(start), Offset(end));
            assert_eq!((list, changed), (epochs(after), before != after), "{what}");
        }
    }

    #[test]
    fn only_an_empty_list_takes_the_epochs_of_the_last_records() {
        let (mut list, found) = (epochs(&[]), epochs(&[(1, 4), (2, 6)]));
        assert!(list.fill_if_empty(found.entries()));
        assert!(!list.fill_if_empty(epochs(&[(3, 4)]).entries()));
        assert_eq!(list, found);
    }

    #[test]
    fn end_offset_for_matches_kafka_in_every_case() {
        let list = epochs(&[(2, 0), (4, 10), (5, 20)]);
        assert_eq!(end_of(&LeaderEpochCache::default(), 1), None);
        assert_eq!(end_of(&list, 5), Some((5, 100)));
        assert_eq!(end_of(&list, 6), None);
        assert_eq!(end_of(&list, 1), Some((1, 0)));
        assert_eq!(end_of(&list, 2), Some((2, 10)));
        assert_eq!(end_of(&list, 3), Some((2, 10)));
        assert_eq!(end_of(&list, 4), Some((4, 20)));
    }

    #[test]
    fn advancing_the_log_start_keeps_the_epoch_of_the_previous_record() {
        let mut list = epochs(&[(2, 0), (4, 10), (5, 20)]);
        assert!(list.truncate_start(Offset(15)));
        assert_eq!(list, epochs(&[(4, 14), (5, 20)]));
        assert_eq!(end_of(&list, 2), Some((2, 14)), "another record is there");
        assert!(!list.truncate_start(Offset(15)));
        assert!(list.truncate_start(Offset(20)));
        assert_eq!(list, epochs(&[(4, 19), (5, 20)]));
        assert!(list.truncate_start(Offset(21)));
        assert_eq!(list, epochs(&[(5, 20)]));
    }

    #[test]
    fn truncation_at_the_end_drops_an_epoch_without_records() {
        let mut list = epochs(&[(2, 0), (4, 10)]);
        assert!(!list.clone().clamp_end(Offset(10)));
        assert!(list.truncate_end(Offset(10)));
        assert_eq!(list, epochs(&[(2, 0)]));
    }

    #[test]
    fn decode_rejects_unordered_entries_and_truncated_input() {
        let list = epochs(&[(2, 0), (4, 10)]);
        let mut out = BytesMut::new();
        list.encode(&mut out);
        assert_eq!(
            LeaderEpochCache::decode(&mut Input::new(&out[..])).ok(),
            Some(list)
        );
        for cut in 0..out.len() {
            assert_eq!(
                LeaderEpochCache::decode(&mut Input::new(&out[..cut])).ok(),
                None,
                "{cut} bytes"
            );
        }
        let mut out = BytesMut::new();
        epochs(&[(4, 0), (2, 10)]).encode(&mut out);
        assert_eq!(
            LeaderEpochCache::decode(&mut Input::new(&out[..])).ok(),
            None
        );
    }
}
