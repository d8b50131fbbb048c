//! Controller commands for brokers: registration, fencing, disk problems and data loss.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use highwater_runtime::{error, warn};
use highwater_types::{
    BrokerId, ClockStep, DiskProblem, TopicIdPartition, UnsupportedLevel, UptimePeriod, plant,
};

use super::{CommitError, Metadata};
use crate::state::{
    BrokerFlags, BrokerStatus, Loss, MetadataRecord, MetadataState, Registration, Topic,
};
use crate::state_machine::Draft;

impl Metadata {
    /// Registers a new incarnation of a broker, and ends the leader epochs of its previous one.
    /// Returns the index of a commit that includes the registration.
    ///
    /// # Errors
    /// [`CommitError`]. A rejected broker must stop.
    pub async fn register(
        &self,
        registration: &Registration,
    ) -> Result<u64, CommitError<UnsupportedLevel>> {
        let (id, levels) = (registration.broker.id, registration.broker.release.levels);
        let command = |draft: &mut Draft<'_>| {
            levels.check(draft.state().level())?;
            if draft.state().is_decommissioned(id) {
                // The broker learns of this from its next heartbeat.
                return Ok(());
            }
            let known = draft.state().broker(id);
            if known.is_some_and(|known| known.incarnation == registration.broker.incarnation) {
                return Ok(());
            }
            let is_old_copy = known.is_some_and(|known| registration.is_old_copy(known));
            let may_have_lost = !registration.clean && known.is_some();
            if is_old_copy {
                self.shared.runtime.mark("broker.stale-copy");
                warn!(
                    self.shared.runtime,
                    broker = id.0,
                    "broker {id} registered with an older data directory than at its last start: \
                     it leads no partition until it has caught up"
                );
                self.remove_lost_directory(draft, id);
            }
            let record = draft.state().register(registration);
            draft.add(record);
            let inputs = Arc::clone(&registration.deletion_inputs);
            self.add_settings(
                draft,
                MetadataRecord::DeletionInputsReported { broker: id, inputs },
            );
            self.begin_uptime(draft);
            if let Some(marker) = draft.state().missing_testing_marker() {
                draft.add(marker);
            }
            for record in draft.state().return_directory(registration) {
                self.shared.runtime.mark("partition.directory-returned");
                draft.add(record);
            }
            if may_have_lost {
                self.remove_unsynced_replicas(draft, id);
            }
            self.add_leader_and_isr_updates(draft, Some(id));
            plant!("log-ends-not-compared" => return Ok(()));
            if registration.is_unverified && registration.broker.fenced {
                let records = self
                    .with_draft_context(draft, |state, context| state.mark_unverified(id, context));
                draft.add_all(records);
            }
            Ok(())
        };
        self.run_for_session(id, command).await?;
        Ok(self.applied())
    }

    /// Removes `broker` from the ISR and ELR of the topics that acknowledge records before the fsync.
    fn remove_unsynced_replicas(&self, draft: &mut Draft<'_>, broker: BrokerId) {
        let state = draft.state();
        let is_lost = |topic: &Topic, _| {
            let config = self.election_config(state, topic);
            plant!("lossy-replica-stays-in-isr" => if config.min_isr == 1 { return false });
            config.acks_before_fsync
        };
        let lost = state.remove_lost_replicas(broker, Loss::Partial, &is_lost);
        plant!("outage-loss-not-recorded" => let lost = without_unclean_epochs(lost));
        draft.add_all(lost);
    }

    /// Records that `broker` no longer has the data directory of its registered incarnation.
    fn remove_lost_directory(&self, draft: &mut Draft<'_>, broker: BrokerId) {
        for record in draft
            .state()
            .remove_lost_replicas(broker, Loss::Total, &|_, _| true)
        {
            self.log_missing_log(draft.state(), broker, &record);
            draft.add(record);
        }
    }

    /// Logs if `record` changes a partition whose only ISR or ELR member is `broker`, which has
    /// started with another data directory.
    fn log_missing_log(&self, state: &MetadataState, broker: BrokerId, record: &MetadataRecord) {
        let MetadataRecord::PartitionChanged { id, partition, .. } = record else {
            return;
        };
        let Some(topic) = state.topic_by_id(*id) else {
            return;
        };
        let before = &topic.partitions[*partition as usize];
        if before.in_sync == [broker] && before.eligible.is_empty() && before.unverified.is_empty()
        {
            self.shared.runtime.mark("partition.only-copy-lost");
            error!(
                self.shared.runtime,
                topic = %topic.name,
                partition = *partition,
                broker = broker.0,
                "{name}-{partition}: only broker {broker} had all acknowledged records, and it has \
                 started with an empty or older data directory. Unless the topic allows unclean \
                 elections, the partition is offline until the broker starts with its previous \
                 directory. If that is lost, `highwater cluster elect {name}:{partition} --unclean` \
                 continues without its records",
                name = topic.name
            );
        }
    }

    /// Sets the `earlier` incarnations recorded in the data directory
    /// ([`Registration::earlier_incarnations`]). Call this before the quorum receives messages: a
    /// node restored from an old copy must not vote.
    pub fn set_earlier_incarnations(&self, earlier: &[u64]) {
        if !earlier.is_empty() {
            let this = self.shared.runtime.incarnation();
            self.shared.state_machine.lock().incarnations = [earlier, &[this]].concat();
        }
    }

    /// Records that `broker` came back at `address` with an empty disk, having lost all its
    /// replicas.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_lost_disk(
        &self,
        broker: BrokerId,
        address: &str,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            self.remove_lost_directory(draft, broker);
            if let Some(record) = draft.state().invalidate_incarnations(broker, address) {
                draft.add(record);
            }
            self.add_leader_and_isr_updates(draft, None);
            Ok(())
        };
        self.run_for_session(broker, command).await
    }

    /// Records that `broker` lost records of `partitions`, or cannot read them (`loss`). Where the
    /// ISR or ELR has another member, the broker is removed from both until it catches up. Returns
    /// the index of a commit that includes the change.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_lost_records(
        &self,
        broker: BrokerId,
        partitions: &BTreeSet<TopicIdPartition>,
        loss: Loss,
    ) -> Result<u64, CommitError<Infallible>> {
        let is_lost = |topic: &Topic, partition| {
            partitions.contains(&TopicIdPartition::new(topic.id, partition))
        };
        let command = |draft: &mut Draft<'_>| {
            for record in draft.state().remove_lost_replicas(broker, loss, &is_lost) {
                draft.add(record);
            }
            self.add_leader_and_isr_updates(draft, None);
            Ok(())
        };
        self.run(command).await?;
        Ok(self.applied())
    }

    /// Marks `broker` as alive after a heartbeat. Returns whether it was not marked before.
    pub fn mark_responsive(&self, broker: BrokerId) -> bool {
        self.shared.state_machine.lock().responsive().insert(broker)
    }

    /// Stops counting `broker` as alive until its next heartbeat.
    pub fn mark_unresponsive(&self, broker: BrokerId) {
        self.shared
            .state_machine
            .lock()
            .responsive()
            .remove(&broker);
    }

    /// The controller's current view of `broker`.
    #[must_use]
    pub fn broker_status(&self, broker: BrokerId) -> BrokerStatus {
        let state = self.state();
        let mut inner = self.shared.state_machine.lock();
        state.broker_status(broker, inner.responsive())
    }

    /// Fences or unfences a broker, or starts its controlled shutdown. The same commit elects leaders
    /// and shrinks ISRs accordingly. Kafka: `handleBrokerFenced`, `handleBrokerUnfenced`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn change_broker(
        &self,
        broker: BrokerId,
        flags: BrokerFlags,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            if let Some(record) = draft.state().change_broker(broker, flags) {
                draft.add(record);
            }
            self.add_leader_and_isr_updates(draft, None);
            Ok(())
        };
        self.run_for_session(broker, command).await
    }

    /// Records the `problem` of a broker's disk or its end, and updates leaders accordingly.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn change_disk(
        &self,
        broker: BrokerId,
        problem: Option<DiskProblem>,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            if state.broker(broker).is_some() && state.disk_problem(broker) != problem {
                draft.add(MetadataRecord::DiskChanged { broker, problem });
                self.add_leader_and_isr_updates(draft, None);
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Records a step of the clock of `broker`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_clock_step(
        &self,
        broker: BrokerId,
        step: ClockStep,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            draft.add(MetadataRecord::ClockStepped { broker, step });
            Ok(())
        };
        self.run(command).await
    }

    /// Records that the cluster has run during `period`, if its level allows that.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_uptime(&self, period: UptimePeriod) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            if let Some(record) = draft.state().uptime_record(period) {
                draft.add(record);
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Adds the first period of the uptime, so that downtime is known as such from now on.
    pub(super) fn begin_uptime(&self, draft: &mut Draft<'_>) {
        let now = UptimePeriod::at(self.shared.runtime.wall_ms());
        if draft.state().uptime().periods().is_empty()
            && let Some(record) = draft.state().uptime_record(now)
        {
            draft.add(record);
        }
    }

    /// Unregisters a broker permanently. Returns `false` if it is not fenced or still has replicas.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn remove_broker(&self, broker: BrokerId) -> Result<bool, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            let is_fenced = state.broker(broker).is_some_and(|broker| broker.fenced);
            if !is_fenced || state.holds_replicas(broker) {
                return Ok(false);
            }
            let records = state.unregister_broker(broker);
            draft.add_all(records);
            Ok(true)
        };
        self.run(command).await
    }
}

#[cfg(debug_assertions)]
fn without_unclean_epochs(mut records: Vec<MetadataRecord>) -> Vec<MetadataRecord> {
    for record in &mut records {
        if let MetadataRecord::PartitionChanged { state, .. } = record {
            state.unclean_epoch = Default::default();
        }
    }
    records
}
