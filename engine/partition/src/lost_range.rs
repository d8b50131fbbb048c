//! Synced records that the disk lost all the same.
//!
//! ```text
//!  a start misses them --> in a sealed segment: it is copied from another replica (see `scrub`)
//!                      --> at the front of the log: the leader says whether it still has them
//! ```
//! Until they are back, this replica leads only if no other one can. While the front of its log is
//! missing, it does not even count as complete: a replica that is away may still have the front
//! (see the broker's `tell_lost`).

use std::sync::Arc;

use highwater_log::RecoveryReport;
use highwater_runtime::Runtime;
use highwater_types::{Offset, SegmentNo};

use crate::partition::State;
use crate::role::Role;
use crate::{Partition, Status};

impl<R: Runtime> Partition<R> {
    /// Notes which synced records the disk lost, as the recovery of the log reports it. Other
    /// replicas give them back. Until then this replica does not lead if another one can.
    pub fn lacks(&self, report: &RecoveryReport) {
        self.lock().note_lost(report);
    }

    /// Whether synced records are gone from the front of the log.
    pub fn lacks_front(&self) -> bool {
        let state = self.lock();
        state.lost_from.is_some_and(|hole| hole < state.log.start())
    }

    /// The log end, unless the log is offline or lacks records that it had.
    pub fn whole_end(&self) -> Option<Offset> {
        let state = self.lock();
        (state.status == Status::Online && !state.lacks_any()).then(|| state.log.end())
    }

    /// Has the lost records copied again from another replica. The records after them stay: the
    /// cluster may rely on this replica for those.
    ///
    /// If no segment covers the lost records, the front of the log is gone: see
    /// [`Partition::begins_anew`].
    pub(crate) fn fill_hole(&self, state: &mut State<R>) {
        let Some(hole) = state.lost_from else {
            return;
        };
        if matches!(state.role, Role::Leading(_)) {
            // No other replica has more: from now on this log is the one that counts.
            (state.lost_from, state.lost_end_from, state.end_before_loss) = (None, None, None);
            state.log.settle_front();
        }
        self.suspect_place(state, hole);
    }

    /// Whether the front of the log is gone while the leader, whose log starts at `log_start`,
    /// still has it. Then this log starts over, and all of it is copied again. Otherwise nothing is
    /// missing that the leader still has.
    pub(crate) fn begins_anew(self: &Arc<Self>, state: &mut State<R>, log_start: Offset) -> bool {
        let Some(hole) = state.lost_from.filter(|hole| *hole < state.log.start()) else {
            return false;
        };
        state.lost_from = None;
        if log_start >= state.log.start() {
            state.log.settle_front();
            state.lost_from = state.lost_end_from.take();
            self.fill_hole(state);
            // This replica counts again once it reports its position.
            state.bells.ring(self.key());
            return false;
        }
        let had = state.log.end();
        match state
            .log
            .truncate_keeping_files(hole, self.runtime.wall_ms())
        {
            Ok(end) => {
                state.end_before_loss = state.end_before_loss.max(Some(had));
                state.lost_end_from = None;
                self.runtime.mark("replica.fills-hole");
                self.runtime.log(format_args!(
                    "partition {}: the disk lost synced records: copied again from offset {end} on",
                    self.name()
                ));
                state.offsets.cut(state.log.start(), end);
                state.marks.cut(end);
                self.start_sync(state);
                state.bells.ring(self.key());
            }
            Err(error) => {
                state.lost_from = Some(hole);
                self.not_cut(state, &error);
            }
        }
        true
    }

    /// Segment `no` has all its records: it was found to be good, or was copied anew.
    pub fn is_whole(&self, no: SegmentNo) {
        let range = self.sealed_range(no);
        let mut state = self.lock();
        state.log.segment_verified(no);
        let is_filled =
            |hole: &Offset| range.is_some_and(|(start, end)| start <= *hole && *hole < end);
        state.lost_from.take_if(|hole| is_filled(hole));
    }
}

impl<R: Runtime> State<R> {
    /// Notes the losses that `report` names, and keeps the known ones if it names none.
    pub(crate) fn note_lost(&mut self, report: &RecoveryReport) {
        let from = |range: Option<(Offset, Offset)>| range.map(|(from, _)| from);
        self.lost_from = from(report.missing).or(self.lost_from);
        self.lost_end_from = from(report.missing_end).or(self.lost_end_from);
    }

    /// Whether the disk lost records that are not copied again yet.
    pub(crate) fn lacks_any(&self) -> bool {
        self.lost_from.is_some() || self.end_before_loss.is_some_and(|had| self.log.end() < had)
    }
}
