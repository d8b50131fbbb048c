//! Controller commands for brokers and partitions: registration, fencing, ISR changes, elections
//! and reassignments.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use highwater_runtime::{AlterIsrStep, Observation, error, warn};
use highwater_types::{
    BrokerId, ClockStep, DiskProblem, IsrChange, LogEndReport, SealedReport, TopicIdPartition,
    UnsupportedLevel, plant,
};

use super::{CommitError, Metadata};
use crate::settings::Durability;
use crate::state::{
    AlterIsrError, BrokerFlags, BrokerStatus, ElectError, ElectionConfig, ElectionContext,
    ElectionRequest, Loss, MetadataRecord, MetadataState, ReassignError, Reassignment,
    Registration, StatusOf, Topic,
};
use crate::state_machine::Draft;

/// One result for each request, in order.
pub type PerItem<E> = Vec<Result<(), E>>;

impl Metadata {
    /// Whether this node leads the quorum: it is the controller.
    #[must_use]
    pub fn is_controller(&self) -> bool {
        self.controller() == Some(self.broker())
    }

    /// The controller, as far as this node knows.
    #[must_use]
    pub fn controller(&self) -> Option<BrokerId> {
        self.shared.state_machine.lock().leader(self.broker())
    }

    /// The log index of the last commit visible on this node.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.shared.state_machine.lock().applied()
    }

    /// The index of the latest commit published to this broker's partitions, settings and groups;
    /// `None` while newer commits are still being published.
    #[must_use]
    pub fn published(&self) -> Option<u64> {
        self.shared.state_machine.published()
    }

    /// Whether a commit after `index` takes a partition leadership from `broker`. Pending proposals
    /// count, because the other voters may have committed them. So does any commit that this node
    /// has only as part of a snapshot.
    #[must_use]
    pub fn is_deposed_after(&self, broker: BrokerId, index: u64) -> bool {
        let inner = self.shared.state_machine.lock();
        let is_in_snapshot = inner.snapshot_index > index;
        plant!("lease-ignores-snapshot" => let is_in_snapshot = false);
        is_in_snapshot || inner.is_deposed_after(broker, index)
    }

    /// Signals that committed changes have been published on this broker, waking the callers of
    /// [`Metadata::next_event`].
    pub fn notify_published(&self) {
        self.shared.state_machine.lock().wake();
    }

    /// Waits for the next metadata event: a commit, its publication on this broker, a controller
    /// change, or a disk failure or recovery.
    pub async fn next_event(&self) {
        let update = self.shared.state_machine.lock().wait();
        // A dropped sender also counts as an event.
        let _ = update.await;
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
            draft.add(MetadataRecord::DeletionInputsReported { broker: id, inputs });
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
        plant!("outage-loss-not-recorded" => let lost = {
            let mut lost = lost;
            for record in &mut lost {
                if let MetadataRecord::PartitionChanged { state, .. } = record {
                    state.unclean = Default::default();
                }
            }
            lost
        });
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

    /// Records the log end offsets of the unverified replicas of this `incarnation` of
    /// `broker`. Outdated reports are ignored. Returns the index of a commit that includes the
    /// change and the elections that follow from it.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_log_ends(
        &self,
        broker: BrokerId,
        incarnation: u64,
        reports: &[LogEndReport],
    ) -> Result<u64, CommitError<Infallible>> {
        self.run_each(reports, |state, report, context| {
            Ok::<_, Infallible>(state.record_log_end(broker, incarnation, report, context))
        })
        .await?;
        Ok(self.applied())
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

    /// Sets whether a broker is fenced and whether it is shutting down, and updates leaders and
    /// ISRs accordingly.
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

    /// Updates the leader and ISR of every partition for the brokers that are alive, which now
    /// include `broker`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn update_leaders_and_isrs(
        &self,
        broker: BrokerId,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            self.add_leader_and_isr_updates(draft, None);
            Ok(())
        };
        self.run_for_session(broker, command).await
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

    /// Handles an AlterIsr request from the leader `sender`. Each change succeeds or fails
    /// independently. Those that depose the sender are committed after the others, because they wait for it.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn alter_isr(
        &self,
        sender: BrokerId,
        changes: &[IsrChange],
    ) -> Result<PerItem<AlterIsrError>, CommitError<Infallible>> {
        let decide = |state: &MetadataState, change: &IsrChange, context: &ElectionContext<'_>| {
            let decided = state.alter_isr(sender, change, context);
            let step =
                AlterIsrStep::Decided(sender, decided.as_ref().err().map(|error| error as _));
            self.shared
                .runtime
                .observe(|| Observation::AlterIsr(change, step));
            if decided == Err(AlterIsrError::Outdated) {
                // A duplicate or stale request: nothing changes.
                self.shared.runtime.mark("isr.stale-request");
            }
            decided
        };
        let command = |draft: &mut Draft<'_>| {
            let results = changes.iter().map(|change| {
                match self
                    .with_draft_context(draft, |state, context| decide(state, change, context))
                {
                    Ok(Some(record)) if draft.needs_transfer(&record) => None,
                    decided => Some(decided.map(|record| self.add_decisions(draft, record))),
                }
            });
            Ok(Vec::from_iter(results))
        };
        let results = self.run(command).await?;
        let deferred = changes
            .iter()
            .zip(&results)
            .filter(|(_, result)| result.is_none());
        let deferred = Vec::from_iter(deferred.map(|(change, _)| change.clone()));
        let mut later = Vec::new().into_iter();
        if !deferred.is_empty() {
            later = self.run_each(&deferred, decide).await?.into_iter();
        }
        let results = results
            .into_iter()
            .filter_map(|result| result.or_else(|| later.next()));
        Ok(results.collect())
    }

    /// Records the sealed segments reported by the leader `sender`. Each report succeeds or fails
    /// independently.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_sealed(
        &self,
        sender: BrokerId,
        reports: &[SealedReport],
    ) -> Result<PerItem<AlterIsrError>, CommitError<Infallible>> {
        self.run_each(reports, |state, report, _| {
            state.record_sealed(sender, report)
        })
        .await
    }

    /// Runs the leader elections that an operator requested (ElectLeaders), each independently.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn elect(
        &self,
        requests: &[ElectionRequest],
    ) -> Result<PerItem<ElectError>, CommitError<Infallible>> {
        self.run_each(requests, |state, request, context| {
            state.elect(*request, context).map(Some)
        })
        .await
    }

    /// Starts reassignments, or cancels them, each independently. This ends the replication
    /// target of a partition, unless it only changes the order of the replicas.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn reassign(
        &self,
        requests: &[Reassignment],
    ) -> Result<PerItem<ReassignError>, CommitError<Infallible>> {
        self.run_each(requests, |state, request, context| {
            let change = state.reassign(request, context)?;
            let end = state.override_target(request.partition, change.as_ref());
            Ok(change.into_iter().chain(end))
        })
        .await
    }

    /// The controller's current view of `broker`.
    #[must_use]
    pub fn broker_status(&self, broker: BrokerId) -> BrokerStatus {
        let state = self.state();
        let mut inner = self.shared.state_machine.lock();
        state.broker_status(broker, inner.responsive())
    }

    /// Whether `broker` still leads a partition that another replica could lead.
    #[must_use]
    pub fn has_movable_leaders(&self, broker: BrokerId) -> bool {
        let state = self.state();
        let responsive = self.shared.state_machine.lock().responsive().clone();
        let status = |id| state.broker_status(id, &responsive);
        self.with_election_context(&state, &status, |context| {
            state.has_movable_leaders(broker, context)
        })
    }

    async fn run_each<C, R: IntoIterator<Item = MetadataRecord>, E>(
        &self,
        requests: &[C],
        decide: impl Fn(&MetadataState, &C, &ElectionContext<'_>) -> Result<R, E>,
    ) -> Result<PerItem<E>, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let mut responses = Vec::with_capacity(requests.len());
            for request in requests {
                let decided = self
                    .with_draft_context(draft, |state, context| decide(state, request, context));
                responses.push(decided.map(|records| self.add_decisions(draft, records)));
            }
            Ok(responses)
        };
        self.run(command).await
    }

    fn add_decisions(
        &self,
        draft: &mut Draft<'_>,
        records: impl IntoIterator<Item = MetadataRecord>,
    ) {
        for record in records {
            self.add_decision(draft, record);
        }
    }

    /// Adds `record` to the draft, and records a coverage mark if it elects an ELR member
    /// (KIP-966).
    fn add_decision(&self, draft: &mut Draft<'_>, record: MetadataRecord) {
        if let MetadataRecord::PartitionChanged {
            id,
            partition,
            state,
        } = &record
            && let Some(leader) = state.leader
            && let Some(topic) = draft.state().topic_by_id(*id)
        {
            let before = &topic.partitions[*partition as usize];
            if before.eligible.contains(&leader) && !before.in_sync.contains(&leader) {
                self.shared.runtime.mark("leader.elected-from-elr");
            }
        }
        draft.add(record);
    }

    /// Adds the leader and ISR changes that follow from the draft's state. The leader epochs of
    /// the broker `deposed` end.
    pub(super) fn add_leader_and_isr_updates(
        &self,
        draft: &mut Draft<'_>,
        deposed: Option<BrokerId>,
    ) {
        if draft.state().brokers().next().is_none() {
            // No broker has registered yet, so no broker counts as alive.
            return;
        }
        let records = self.with_draft_context(draft, |state, context| {
            state.leader_and_isr_updates(context, deposed)
        });
        self.add_decisions(draft, records);
    }

    pub(super) fn with_draft_context<T>(
        &self,
        draft: &Draft<'_>,
        decide: impl FnOnce(&MetadataState, &ElectionContext<'_>) -> T,
    ) -> T {
        let (state, responsive) = (draft.state(), draft.responsive());
        let status = |id| state.broker_status(id, responsive);
        self.with_election_context(state, &status, |context| decide(state, context))
    }

    fn with_election_context<T>(
        &self,
        state: &MetadataState,
        status: StatusOf<'_>,
        decide: impl FnOnce(&ElectionContext<'_>) -> T,
    ) -> T {
        decide(&ElectionContext {
            broker_status: status,
            topic_config: &|topic| self.election_config(state, topic),
        })
    }

    /// The settings of `topic` in `state` that affect its elections.
    pub(super) fn election_config(&self, state: &MetadataState, topic: &Topic) -> ElectionConfig {
        let layers = state.layers(self.broker(), self.statics());
        let settings = layers.topic_settings(topic);
        let allows_unclean_election = settings.unclean_leader_election;
        plant!("elects-outside-isr" => let allows_unclean_election = true);
        ElectionConfig {
            min_isr: usize::try_from(settings.min_insync_replicas).unwrap_or(usize::MAX),
            allows_unclean_election,
            acks_before_fsync: settings.durability == Durability::Replicated,
        }
    }
}
