//! Following a leader's log start, and starting over where a leader's log begins.

use highwater_runtime::{DiskError, DiskErrorKind, Runtime};
use highwater_types::{Offset, SegmentNo};

use super::{Left, Leftover, Log};
use crate::epochs::Epochs;
use crate::error::LogError;
use crate::producer_state::Producers;

impl<R: Runtime> Log<R> {
    /// Starts over, empty, at `start`, because the leader's log starts past this log's end
    /// (kafka rule 39). Epochs and producers are forgotten. A crash before the next sync job has
    /// succeeded leaves the old log, the front of it, or an empty one: so nothing is appended
    /// before that.
    ///
    /// # Errors
    /// `Full`: nothing changed. Others: the log is offline, reopen it.
    pub fn restart(&mut self, start: Offset, now_ms: i64) -> Result<(), LogError> {
        self.may_change("restart")?;
        let is_there = self.segments.len() == 1 && self.start == start && self.end() == start;
        if !is_there {
            let done = self.restart_at(self.next_segment, start, now_ms);
            self.offline_unless_full(done.map_err(LogError::Disk))?;
            self.awaits_sync = true;
        }
        self.forget_everything();
        self.check();
        Ok(())
    }

    /// Raises the log start to the leader's `start`; answers the log start. Only if the log is
    /// empty may `start` lie past its end: then the log starts over there. Durable with the next
    /// sync job. Segments that end below the log start go with the next
    /// [`Log::retain_below_start`].
    ///
    /// # Errors
    /// [`LogError::PastEnd`]: nothing changed; [`Log::restart`] there. Others as for that.
    pub fn follow_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        let end = self.end();
        if start <= end {
            self.move_start(start);
        } else if self.start == end {
            let created_ms = self.last().created_ms;
            self.restart(start, created_ms)?;
        } else {
            return Err(LogError::PastEnd { asked: start, end });
        }
        self.check();
        Ok(self.start)
    }

    /// Opens segment `no` at `start` and takes every other one out of the log.
    ///
    /// # Errors
    /// `Full` left everything as it was.
    pub(super) fn restart_at(
        &mut self,
        no: SegmentNo,
        start: Offset,
        created_ms: i64,
    ) -> Result<(), DiskError> {
        self.add_segment(no, start, created_ms)?;
        let next = self.segments.pop().expect("a segment was added");
        for old in std::mem::take(&mut self.segments) {
            self.leave(&old);
        }
        self.segments.push(next);
        // These files wait for a log start that may never come now: they go with the leftovers.
        let doomed = std::mem::take(&mut self.doomed).into_iter();
        self.leftovers.extend(doomed.map(|doomed| Leftover {
            what: Left::Segment { path: doomed.path },
            has_records: true,
        }));
        self.truncations += 1;
        if self.start_published != start {
            self.restarted.get_or_insert(self.synced);
        }
        (self.start, self.front_lost) = (start, None);
        self.synced = self.start_of_segment(0);
        self.epochs.truncate_end(start);
        self.meta_dirty = true;
        Ok(())
    }

    /// Forgets epochs, producers and snapshots: they belong to another history, or end before this
    /// log starts. Old producer state would refuse valid batches.
    pub(super) fn forget_everything(&mut self) {
        self.epochs = Epochs::default();
        self.producers = match self.start {
            Offset::ZERO => Producers::default(),
            _ => Producers::unknown(),
        };
        self.drop_snapshots(|_| true);
        self.active.last_print = 0;
        self.meta_dirty |= !self.meta_is_default();
    }

    /// Refuses changes of a log that is offline, or whose tail no sync can make durable.
    pub(super) fn may_change(&self, op: &'static str) -> Result<(), LogError> {
        if let Some(error) = &self.failed {
            return Err(LogError::Failed(error.clone()));
        }
        if self.tail_in_doubt {
            return Err(LogError::Disk(self.no_space(op)));
        }
        Ok(())
    }

    /// Takes the log offline after a step that failed halfway; `Full` changed nothing.
    pub(super) fn offline_unless_full<T>(
        &mut self,
        done: Result<T, LogError>,
    ) -> Result<T, LogError> {
        if let Err(LogError::Disk(error)) = &done
            && error.kind != DiskErrorKind::Full
        {
            self.fail(error.clone());
        }
        done
    }
}
