//! Reports logs that lost fsynced records while this broker was down: the head is missing, the log
//! was truncated at corruption or without a checkpoint, or it cannot be read at all.
//!
//! The replica fetches the missing records from other replicas. Until then it must not be eligible
//! for leadership, or the others would truncate their logs to match it. So this broker reports the
//! loss to the controller before it is unfenced.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::state::Loss;
use highwater_protocol_peer::{Call, PeerRejection, Reply};
use highwater_runtime::error;
use highwater_types::{TopicId, plant};

use crate::Broker;
use crate::controller::commit_rejection;
use crate::lifecycle::start::StartReport;
use crate::membership::registration::{CALL_LIMIT, ControllerCallError, rejection_reason};
use crate::peer::Caller;

/// A report is abandoned after this many unexpected responses.
const ATTEMPTS_MAX: u32 = 100;

/// Delay before retrying a log that could not be read.
const REOPEN_DELAY: Duration = Duration::from_secs(1);

impl Broker {
    /// Reports logs that lost their head, may have lost other records, or cannot be read. Returns
    /// once the controller has committed the report, or the report was abandoned.
    pub(crate) async fn report_data_loss(self: &Arc<Self>, report: &StartReport) {
        let has_peers = !self.cluster.is_single_node();
        plant!(LostHeadUnreported => let has_peers = false);
        if !has_peers {
            // If the file cannot be removed, the next startup removes it.
            let _ = self.data_dir.clear_possible_losses().await;
            return;
        }
        if report
            .unreadable
            .iter()
            .any(|place| self.has_other_eligible_replica(place))
        {
            // The I/O error may have been transient.
            self.runtime.sleep(REOPEN_DELAY).await;
            self.retry_offline_partitions().await;
        }
        let catalog = self.catalog();
        let fronts = catalog.partitions().filter(|one| {
            one.has_lost_head() || (one.lacks_producers() && self.may_leave_isr(&one.key()))
        });
        let lost: BTreeSet<(TopicId, u32)> = fronts
            .map(|partition| partition.key())
            .chain(self.data_dir.possible_losses())
            .collect();
        let lost: Vec<(TopicId, u32)> = lost.into_iter().collect();
        let count = lost.len();
        if count > 0 && self.report_until_committed(&Call::Lost(lost)).await {
            self.retry_disk_write(|| self.data_dir.clear_possible_losses())
                .await;
            self.runtime.mark("replica.lost-head");
            error!(
                self.runtime,
                "the disk lost, or may have lost, records of {count} partitions or their producer \
                 state: this broker cannot lead them until it has caught up from another replica"
            );
        }
        let catalog = self.catalog();
        let is_missing = |place: &&(TopicId, u32)| catalog.with_key(**place).is_none();
        let unread = report.unreadable.iter().filter(is_missing);
        let (unread, last): (Vec<(TopicId, u32)>, Vec<_>) = unread
            .copied()
            .partition(|place| self.has_other_eligible_replica(place));
        for place in last {
            self.log_unreadable_last_member(place);
        }
        let count = unread.len();
        if count > 0 && self.report_until_committed(&Call::Unreadable(unread)).await {
            self.runtime.mark("replica.unreadable");
            error!(
                self.runtime,
                "cannot open {count} partitions (I/O error): other brokers lead them"
            );
        }
    }

    /// Tells the operator how to continue with a replica outside the ISR and ELR, if there is one.
    fn log_unreadable_last_member(&self, (topic, partition): (TopicId, u32)) {
        let state = self.metadata.state();
        let known = state.partition_by_id((topic, partition));
        let has_others = known.is_some_and(|known| known.replicas.len() > 1);
        let Some(topic) = state.topic_by_id(topic).filter(|_| has_others) else {
            return;
        };
        let name = &topic.name;
        self.runtime.mark("replica.last-unreadable");
        error!(
            self.runtime,
            topic = %name,
            partition = partition,
            "partition {name}-{partition} is offline: its log cannot be read, and no other replica \
             is in the ISR or ELR. If the error persists, stop this broker, run `highwater cluster \
             elect {name}:{partition} --unclean`, which may lose records, and start the broker again"
        );
    }

    /// Reports the replicas that must leave the ISR and ELR while the broker runs. Called
    /// periodically, so a failed report is repeated.
    pub(crate) async fn report_incomplete_replicas(self: &Arc<Self>) {
        let catalog = self.catalog();
        let leaving = catalog.partitions().filter(|one| one.must_leave_isr());
        let lost: Vec<_> = leaving
            .map(|one| one.key())
            .chain(self.blocked_by_corruption())
            .filter(|key| self.may_leave_isr(key))
            .collect();
        drop(catalog);
        if !lost.is_empty() {
            self.runtime.mark("replica.leaves-isr");
            let _ = self.call_controller(Call::Lost(lost), CALL_LIMIT).await;
        }
    }

    /// Partitions that this broker leads, whose followers wait for records that are corrupt here,
    /// and that have another live ISR or ELR member. This disk is the faulty one, so that member has
    /// all committed records. A resignation is not enough: the longest log would be elected again.
    fn blocked_by_corruption(&self) -> BTreeSet<(TopicId, u32)> {
        let (state, me, catalog) = (
            self.metadata.state(),
            self.metadata.broker(),
            self.catalog(),
        );
        let is_live = |id| id != me && state.broker(id).is_some_and(|broker| !broker.fenced);
        let mut blocked = self.unrepaired_partitions();
        blocked.retain(|key| {
            let known = state.partition_by_id(*key);
            known.is_some_and(|known| known.isr_and_elr().any(is_live))
                && catalog
                    .with_key(*key)
                    .is_some_and(|one| one.stuck_at().is_some())
        });
        blocked
    }

    /// Whether both this and another replica are in the ISR or ELR.
    fn may_leave_isr(&self, place: &(TopicId, u32)) -> bool {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let known = state.partition_by_id(*place);
        known.is_some_and(|known| known.is_in_isr_or_elr(me) && known.isr_and_elr().count() > 1)
    }

    /// Retries `call` until the controller has committed it, however long there is no controller.
    ///
    /// Returns false if the broker is stopping, or after [`ATTEMPTS_MAX`] unexpected responses,
    /// such as those of an older controller.
    pub(crate) async fn report_until_committed(self: &Arc<Self>, call: &Call) -> bool {
        let (mut response, mut failed) = (String::new(), 0);
        while failed < ATTEMPTS_MAX {
            response = match self.call_controller(call.clone(), CALL_LIMIT).await {
                Ok(Reply::Registered { .. }) => return true,
                // These never count as failures: this broker must not be unfenced as if its
                // replicas had all committed records.
                Ok(other @ Reply::Rejected(PeerRejection::Unavailable(_))) => {
                    rejection_reason(&other)
                }
                Err(
                    error @ (ControllerCallError::NoController | ControllerCallError::NoMajority),
                ) => error.to_string(),
                Ok(other) => {
                    failed += 1;
                    rejection_reason(&other)
                }
                Err(error) => {
                    failed += 1;
                    error.to_string()
                }
            };
            if self.stopping.load(Ordering::Acquire) {
                return false;
            }
            self.back_off().await;
        }
        error!(
            self.runtime,
            "cannot report this broker's data loss to the controller: {response}"
        );
        false
    }

    /// Whether another replica is in the ISR or ELR. If this replica is the only one, the partition
    /// stays offline until its disk works again.
    pub(crate) fn has_other_eligible_replica(&self, place: &(TopicId, u32)) -> bool {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let known = state.partition_by_id(*place);
        known.is_some_and(|known| known.isr_and_elr().any(|one| one != me))
    }

    /// Handles [`Call::Lost`] and [`Call::Unreadable`] on the controller: commits the loss that
    /// `from` reports.
    pub(crate) async fn handle_data_loss(
        &self,
        from: &Caller,
        lost: Vec<(TopicId, u32)>,
        loss: Loss,
    ) -> Reply {
        if !self.is_registered(from) {
            return Reply::Rejected(PeerRejection::StaleIncarnation);
        }
        let lost: BTreeSet<(TopicId, u32)> = lost.into_iter().collect();
        match self
            .metadata
            .record_lost_records(from.node, &lost, loss)
            .await
        {
            Ok(index) => Reply::Registered { index },
            Err(error) => commit_rejection(error),
        }
    }
}
