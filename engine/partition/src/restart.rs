//! Restarts a follower's compacted log that cannot be combined with the leader's (ADR 23).
//!
//! ```text
//!  repair impossible, or      the leader stops     out of the ISR     the follower discards
//!  another `restart_epoch` --> counting it -------> and ELR ---------> its log and fetches it again
//! ```
//! The leader decides when, because only the leader knows that no ISR expansion is in flight.

use highwater_runtime::interval;
use highwater_types::{BrokerId, CompactionState, LeaderEpoch, Offset, ReplicaPosition};

use crate::replica_state::ReplicaState;
use crate::role::Role;

impl ReplicaState {
    /// Applies [`highwater_types::FetchResult::Restart`], unless it was applied before.
    pub(crate) fn restart_log(&mut self, start: Offset, restart_epoch: LeaderEpoch) {
        let (mark, why) = if self.cleaning.requests_restart {
            (
                "replica.unrepairable-restarted",
                "a corrupt segment cannot be repaired from the other replicas' compacted logs",
            )
        } else if self.log.compaction().restart_epoch != restart_epoch {
            (
                "replica.restarted-after-unclean",
                "the log may have values that were lost in an unclean leader election",
            )
        } else {
            return self.refetch_after(interval::DISK_RETRY);
        };
        if self.discard_log(start, why) {
            self.runtime.mark(mark);
            let own = self.log.pending_compaction();
            self.log.adopt_compaction(CompactionState {
                restart_epoch,
                ..own
            });
        }
    }

    /// Discards the log in order to fetch it again from `start`. Returns whether that succeeded.
    pub(crate) fn discard_log(&mut self, start: Offset, why: &str) -> bool {
        let (end, is_blank) = (self.log.end(), self.log.is_blank());
        if !self.truncate_fully_and_start_at(start) {
            return false;
        }
        self.lost.on_discard(end);
        self.cleaning.requests_restart = false;
        if !is_blank {
            log_replica!(
                warn,
                self,
                "partition {}: {why}; discarded the log, which ended at offset {end}, and fetching \
                 it again from offset {start}",
                self.name()
            );
        }
        true
    }

    /// Whether the follower `broker` at `position` must discard its log now. A member of the ISR or
    /// ELR never does; its `restart_epoch` differs only if a `partition.meta` was lost.
    pub(crate) fn must_restart_log(&self, broker: BrokerId, position: &ReplicaPosition) -> bool {
        let Role::Leading(leader_state) = &self.role else {
            return false;
        };
        let differs = position.compaction.restart_epoch != self.log.compaction().restart_epoch;
        (differs || position.requests_restart)
            && leader_state.maximal_isr().all(|member| member != broker)
            && !leader_state.isr_state().eligible.contains(&broker)
    }
}
