//! Scans the batch headers in a range of offsets, across segments.

use highwater_record::BatchHead;
use highwater_runtime::FileBackend;
use highwater_types::Offset;

use super::LocalLog;
use crate::error::LogError;
use crate::scan::{BatchScanner, ScanError, fingerprint};

/// An item produced by a scan of the log.
pub(crate) enum Step<'a> {
    /// A batch.
    Batch(&'a BatchHead),
    /// Records are missing before this offset, below the log start: a power loss restored a deleted
    /// segment but not its successor. The producer state of that range is unknown, and older state
    /// would reject the producers' next batches.
    Gap(Offset),
    /// Corruption hides the batches from the first offset up to the second.
    Unreadable(Offset, Offset),
}

impl LocalLog {
    /// Calls `visit` for each batch in `[from, end)`. Corruption hides the rest of its segment; the
    /// scan continues with the next segment.
    pub(crate) fn walk(
        &self,
        from: Offset,
        end: Offset,
        mut visit: impl FnMut(Step<'_>),
    ) -> Result<(), LogError> {
        for segment in &self.segments[self.segments.index_at(from)..] {
            if segment.start >= end {
                return Ok(());
            }
            if segment.end <= from {
                continue;
            }
            let mut reached = from.max(segment.start);
            let file = segment.file()?;
            let start = match self.seek(segment, reached) {
                Ok(found) => found.at,
                Err(crate::ReadError::Disk(error)) => return Err(error.into()),
                // The file ends before this offset, or is corrupt.
                Err(_) => segment.len,
            };
            let mut scanner =
                BatchScanner::new(&file, start, segment.len, self.dir.crc_seed).until(segment.end);
            loop {
                let head = match scanner
                    .next()
                    .map_err(|error| error.in_file(&segment.path()))
                {
                    Ok(Some((_, head))) => head,
                    // A device error may be transient: it must not hide any batch.
                    Err(ScanError::Disk(error)) => return Err(error.into()),
                    Ok(None) | Err(ScanError::Corrupt(_)) => break,
                };
                if head.end_offset() > segment.end {
                    // The log was reset to an offset inside this batch.
                    reached = segment.end;
                    break;
                }
                if head.end_offset() > end {
                    return Ok(());
                }
                reached = head.end_offset();
                visit(Step::Batch(&head));
            }
            if reached < segment.end && segment.end <= self.start {
                visit(Step::Gap(segment.end));
            } else if reached < segment.end {
                visit(Step::Unreadable(reached, segment.end.min(end)));
            }
        }
        Ok(())
    }

    /// The fingerprint of the last batch, or 0 if that batch is no longer in the log.
    pub(crate) fn fingerprint_at_end(&self) -> u32 {
        let Some(last) = self.end().0.checked_sub(1).map(Offset) else {
            return 0;
        };
        let Some(segment) = self
            .segments
            .iter()
            .rev()
            .find(|segment| segment.start <= last)
        else {
            return 0;
        };
        let Ok(found) = self.seek(segment, last) else {
            return 0;
        };
        let view = found.file.view(found.at, found.head.len().min(64));
        view.map_or(0, |bytes| fingerprint(&bytes))
    }
}
