//! Where a log ends, and how far it once went, without reading all of it.

use highwater_types::{LeaderEpoch, Offset};

use super::{Partition, epoch_at};
use crate::segment_reader::{Entry, SegmentReader};
use crate::{FaultKind, ReadError, lookup};

/// The end of a log.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogEnd {
    /// The offset after the last valid batch; at least the base offset of the last segment.
    pub readable: Offset,
    /// The least offset that the log once reached: greater than `readable` if its end is corrupt.
    pub expected: Offset,
    /// The leader epoch of the last batch, or by the checkpoint if that batch is gone.
    pub epoch: Option<LeaderEpoch>,
    /// The leader epoch of the last valid batch, or by the checkpoint if the log is empty.
    pub readable_epoch: Option<LeaderEpoch>,
    /// The epoch by `leader-epoch-checkpoint`, if that contradicts the last valid batch. No
    /// checksum covers either.
    pub disputed_epoch: Option<LeaderEpoch>,
}

impl Partition {
    /// The offset that the log reached by the checkpoints of a clean shutdown; else 0.
    #[must_use]
    pub fn flushed_end(&self) -> Offset {
        if self.is_clean_shutdown {
            self.checkpointed_end
        } else {
            Offset::ZERO
        }
    }

    /// Where the log ends. Reads only from the last index entry on, so it does not see corruption
    /// before that.
    ///
    /// # Errors
    /// [`ReadError::Io`].
    pub fn end(&self) -> Result<LogEnd, ReadError> {
        let last_base = self.segments.last().map(|segment| segment.base_offset);
        let (mut last, mut lost_count) = (None, 0);
        for (nth, segment) in self.segments.iter().rev().enumerate() {
            let mut log = SegmentReader::open(&self.path.join(&segment.name))?;
            log.position = lookup::position_of_offset(self, segment, &mut log, Offset::MAX)?;
            let invalid_count;
            (last, invalid_count) = end_of(log, segment.base_offset, !self.is_clean_shutdown)?;
            if nth == 0 {
                lost_count = invalid_count;
            }
            if last.is_some() {
                break;
            }
        }
        let (end, epoch) = last.unwrap_or((Offset::ZERO, -1));
        let readable = end.max(self.log_start).max(last_base.unwrap_or_default());
        let expected = self.expected_end(readable, lost_count);
        let epochs = self.checkpointed_epochs()?.unwrap_or_default();
        let epoch = LeaderEpoch::from_wire(epoch);
        let listed = epoch.and_then(|_| epoch_at(&epochs, Offset(end.0 - 1)));
        let unseen = match epoch {
            // Retention may have deleted all records of a replica that is up to date.
            None => epoch_at(&epochs, expected),
            Some(_) if expected > end => epoch_at(&epochs, Offset(expected.0 - 1)),
            Some(_) => None,
        };
        Ok(LogEnd {
            readable,
            expected,
            epoch: epoch.max(unseen),
            readable_epoch: epoch.or(epoch_at(&epochs, readable).filter(|_| expected == readable)),
            disputed_epoch: listed
                .filter(|_| listed != epoch)
                .map(|it| unseen.unwrap_or(it)),
        })
    }

    /// The least offset that the log once reached, if `lost_count` offsets follow `readable`.
    pub(crate) fn expected_end(&self, readable: Offset, lost_count: u64) -> Offset {
        let end = readable.0.saturating_add(lost_count).min(i64::MAX as u64);
        Offset(end).max(self.flushed_end())
    }
}

/// The greatest end offset of the remaining valid batches with the leader epoch of that batch, and
/// the number of corrupt batches after it. `may_be_torn` says whether a crash can explain some.
pub(super) fn end_of(
    mut log: SegmentReader,
    base: Offset,
    may_be_torn: bool,
) -> Result<(Option<(Offset, i32)>, u64), ReadError> {
    let (mut greatest, mut lost_count) = (None, 0);
    loop {
        let position = log.position;
        match log.next_entry()? {
            Entry::Batch(batch) => {
                let end = Offset::from_wire(batch.last_offset() + 1);
                let found = end.map(|end| (end, batch.header.leader_epoch));
                lost_count = if found > greatest { 0 } else { lost_count + 1 };
                greatest = greatest.max(found);
            }
            Entry::Invalid(FaultKind::Zeros, _) => {}
            Entry::Invalid(FaultKind::Magic | FaultKind::Records, _) => lost_count += 1,
            Entry::Invalid(..) => {
                lost_count += u64::from(!may_be_torn);
                // A corrupt length must not hide how far the log went.
                let end = greatest.map_or(base, |(end, _)| end);
                match log.find_batch_after(position, end.wire())? {
                    Some(next) if log.may_search() => log.position = next,
                    _ => return Ok((greatest, lost_count)),
                }
            }
            Entry::End => return Ok((greatest, lost_count)),
        }
    }
}
