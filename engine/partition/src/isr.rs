//! Shrinks and expands the ISR. [`LeaderState::propose_isr`] decides on a change, the broker sends
//! it to the controller as an AlterIsr request, and it takes effect when the metadata has it.

use std::time::Duration;

use highwater_runtime::{AlterIsrStep, Observation};
use highwater_types::{BrokerId, IsrChange, plant};

use crate::Partition;
use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::sync_state::DiskHealth;

/// The outcome of sending an [`IsrChange`] to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlterIsrOutcome {
    /// The change was committed, or rejected because the metadata had changed. Either way, a
    /// metadata update will follow with the current ISR.
    AwaitMetadata,
    /// The controller rejected the change because a proposed member may not join the ISR now.
    Rejected,
    /// No response arrived. The controller may have committed the change.
    NoResponse,
}

/// How long a resigned leader waits for a metadata update before it resends its resignation.
const RESIGN_PAUSE: Duration = Duration::from_millis(500);

/// ISR changes.
impl Partition {
    /// Returns the ISR change or resignation to send to the controller now; `None` if there is none
    /// or a request is in flight. `may_join` returns whether the controller would let a replica
    /// join the ISR, and `degraded` are the replicas on slow or full disks.
    pub fn next_isr_change(
        &self,
        degraded: &[BrokerId],
        may_join: impl Fn(BrokerId) -> bool,
    ) -> Option<IsrChange> {
        let mut state = self.lock();
        let (now, fsync) = (self.runtime.mono(), state.config.fsync);
        match state.disk_health(now) {
            DiskHealth::Hung if fsync => {
                self.runtime.mark("partition.disk-stalled");
                state.resign(now);
            }
            // Followers may be lagging because this disk hangs. Do not shrink the ISR until that is
            // known.
            DiskHealth::Slow if fsync => return None,
            _ => {}
        }
        let own = state.local_offsets();
        if own.end > state.offsets.high_watermark || !state.delayed_produces.markers.is_empty() {
            // A follower that is about to join the ISR holds back the high watermark. If it has
            // stopped fetching, only this periodic call notices.
            state.advance_high_watermark();
        }
        let (high_watermark, lag_max) = (state.offsets.high_watermark, state.config.lag_max);
        let leader_epoch = state.epoch;
        let (min_in_sync, commit_on) = (state.config.min_in_sync, state.config.commit_on());
        let (partition_epoch, in_sync) = match &mut state.role {
            Role::Leading(leader_state) => {
                plant!("slow-disk-stays-in-isr" => let degraded = &degraded[..0]);
                leader_state.set_degraded(degraded.to_vec(), min_in_sync, lag_max, now);
                plant!("lag-time-in-seconds" => let lag_max = 1_000 * lag_max);
                let proposed = leader_state.propose_isr(
                    own,
                    high_watermark,
                    commit_on,
                    lag_max,
                    now,
                    may_join,
                )?;
                plant!("pending-isr-ignored" => leader_state.on_rejected(now));
                (leader_state.isr_state().epoch, proposed)
            }
            Role::Resigned {
                partition_epoch,
                send_at,
            } => {
                if now < *send_at {
                    return None;
                }
                *send_at = now + RESIGN_PAUSE;
                // An empty ISR is a resignation of a leader whose log may lack records.
                (*partition_epoch, Vec::new())
            }
            Role::Idle | Role::Following(_) => return None,
        };
        let change = IsrChange {
            topic: state.key.topic,
            partition: self.name().partition,
            leader_epoch,
            partition_epoch,
            in_sync,
        };
        self.runtime
            .observe(|| Observation::AlterIsr(&change, AlterIsrStep::Proposed));
        Some(change)
    }

    /// Handles the outcome of the AlterIsr request for `change`, unless newer metadata has ended it.
    pub fn on_alter_isr_outcome(&self, change: &IsrChange, outcome: AlterIsrOutcome) {
        let mut state = self.lock();
        let now = self.runtime.mono();
        if state.epoch != change.leader_epoch {
            return;
        }
        // A later change may be pending by now, and its members must keep counting.
        if let Role::Leading(leader_state) = &mut state.role
            && leader_state.isr_state().epoch == change.partition_epoch
        {
            match outcome {
                AlterIsrOutcome::AwaitMetadata => {}
                AlterIsrOutcome::Rejected => leader_state.on_rejected(now),
                AlterIsrOutcome::NoResponse => leader_state.on_no_response(now),
            }
        }
        // A rejected member no longer holds back the high watermark.
        state.advance_high_watermark();
    }

    /// Records that the replica fetcher of `broker` has lost its connection, and when it last fetched.
    pub fn on_follower_disconnected(&self, broker: BrokerId, last_fetch_at: Duration) {
        if let Role::Leading(leader_state) = &mut self.lock().role {
            leader_state.on_follower_disconnected(broker, last_fetch_at);
        }
    }

    /// Discards the follower state of `broker`, which was fenced or has restarted.
    pub fn remove_follower(&self, broker: BrokerId) {
        let mut state = self.lock();
        if let Role::Leading(leader_state) = &mut state.role
            && !leader_state.is_sole_replica()
        {
            leader_state.remove_follower(broker);
            state.advance_high_watermark();
        }
    }
}

impl ReplicaState {
    /// The size of the ISR, if this broker is the leader and the partition is under min ISR.
    pub(crate) fn isr_size_under_min(&self) -> Option<usize> {
        let leader = self.role.leader_state()?;
        let is_under = leader.is_under_min_isr(self.config.min_in_sync);
        is_under.then(|| leader.isr_state().in_sync.len())
    }

    /// Rates the oldest sync or follower prefetch in progress against `lag_max`, if another ISR
    /// member could lead.
    fn disk_health(&mut self, now: Duration) -> DiskHealth {
        let has_successor = self.role.is_leader() && self.role.has_other_isr_members();
        let limit = has_successor.then_some(self.config.lag_max);
        self.sync
            .disk_health(self.followers.oldest_prefetch(), limit, now)
    }
}
