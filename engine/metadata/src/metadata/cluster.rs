//! Controller commands for brokers and partitions: registration, fencing, ISR changes, elections
//! and reassignments.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use highwater_runtime::{AlterIsrStep, Observation, error, warn};
use highwater_types::{
    BrokerId, ClockStep, DiskProblem, IsrChange, LogEndReport, SealedReport, TopicId,
    TopicIdPartition, UnsupportedLevel, plant,
};

use super::{CommitError, Metadata};
use crate::settings::Durability;
use crate::state::{
    AlterIsrError, BrokerStatus, ElectError, Election, ElectionContext, Loss, MetadataRecord,
    MetadataState, ReassignError, Registration, Topic,
};
use crate::state_machine::Draft;

/// One result for each command, in order.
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
            self.reconcile(draft, Some(id));
            plant!("log-ends-not-compared" => return Ok(()));
            if registration.is_unverified && registration.broker.fenced {
                let records = self
                    .with_draft_context(draft, |state, rulers| state.mark_unverified(id, rulers));
                records.into_iter().for_each(|record| draft.add(record));
            }
            Ok(())
        };
        self.run_for_session(id, command).await?;
        Ok(self.applied())
    }

    /// Removes `broker` from the ISR and ELR of the topics that acknowledge records before the fsync.
    fn remove_unsynced_replicas(&self, draft: &mut Draft<'_>, broker: BrokerId) {
        let state = draft.state();
        let replicated = |topic: &Topic, _| {
            plant!("lossy-replica-stays-in-isr" => {
                let layers = state.layers(self.broker(), self.statics());
                if layers.topic_settings(topic).min_insync_replicas == 1 {
                    return false;
                }
            });
            self.acks_before_fsync(state, topic)
        };
        let lost = state.remove_lost_replicas(broker, Loss::Partial, &replicated);
        plant!("outage-loss-not-recorded" => let lost = {
            let mut lost = lost;
            for record in &mut lost {
                if let MetadataRecord::PartitionChanged { state, .. } = record {
                    state.unclean = Default::default();
                }
            }
            lost
        });
        lost.into_iter().for_each(|record| draft.add(record));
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
            self.reconcile(draft, None);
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
            self.reconcile(draft, None);
            Ok(())
        };
        self.run(command, false).await?;
        Ok(self.applied())
    }

    /// Records the log end offsets of the unverified replicas of `sender`, a broker and its
    /// incarnation. Outdated reports are ignored. Returns the index of a commit that includes the
    /// change and the elections that follow from it.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_log_ends(
        &self,
        sender: (BrokerId, u64),
        reports: &[LogEndReport],
    ) -> Result<u64, CommitError<Infallible>> {
        self.run_each(reports, |state, report, context| {
            Ok::<_, Infallible>(state.record_log_end(sender, report, context))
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
        fenced: bool,
        leaving: bool,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            if let Some(record) = draft.state().change_broker(broker, fenced, leaving) {
                draft.add(record);
            }
            self.reconcile(draft, None);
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
                self.reconcile(draft, None);
            }
            Ok(())
        };
        self.run(command, false).await.map(drop)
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
        self.run(command, false).await.map(drop)
    }

    /// Reconciles the leader and ISR of every partition with the brokers that are alive, which now
    /// include `broker`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn reconcile_partitions(
        &self,
        broker: BrokerId,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            self.reconcile(draft, None);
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
            let gone = state.broker(broker).is_some_and(|broker| broker.fenced);
            if !gone || state.holds_replicas(broker) {
                return Ok(false);
            }
            let records = state.unregister_broker(broker);
            records.into_iter().for_each(|record| draft.add(record));
            Ok(true)
        };
        Ok(self.run(command, false).await?.0)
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
        let decide = |state: &MetadataState, change: &IsrChange, rulers: &ElectionContext<'_>| {
            let decided = state.alter_isr(sender, change, rulers);
            let step = AlterIsrStep::Decided(sender, decided.as_ref().err().map(|why| why as _));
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
                match self.with_draft_context(draft, |state, rulers| decide(state, change, rulers))
                {
                    Ok(Some(record)) if draft.needs_transfer(&record) => None,
                    decided => Some(decided.map(|record| self.add_decisions(draft, record))),
                }
            });
            Ok(Vec::from_iter(results))
        };
        let (results, _) = self.run(command, false).await?;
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
        elections: &[(TopicId, u32, Election)],
    ) -> Result<PerItem<ElectError>, CommitError<Infallible>> {
        self.run_each(elections, |state, (id, partition, election), rulers| {
            state.elect(*id, *partition, *election, rulers).map(Some)
        })
        .await
    }

    /// Starts reassignments, or cancels them (`None`), each independently. This ends the replication
    /// target of a partition, unless it only changes the order of the replicas.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn reassign(
        &self,
        moves: &[(TopicId, u32, Option<Vec<i32>>)],
    ) -> Result<PerItem<ReassignError>, CommitError<Infallible>> {
        self.run_each(moves, |state, (id, partition, target), rulers| {
            let key = TopicIdPartition::new(*id, *partition);
            let change = state.reassign(*id, *partition, target.as_deref(), rulers)?;
            let end = state.override_target(key, change.as_ref());
            Ok(change.into_iter().chain(end))
        })
        .await
    }

    /// The controller's current view of `broker`.
    #[must_use]
    pub fn broker_status(&self, broker: BrokerId) -> BrokerStatus {
        let state = self.state();
        let mut ledger = self.shared.state_machine.lock();
        state.broker_status(broker, ledger.responsive())
    }

    /// Whether `broker` still leads a partition that another replica could lead.
    #[must_use]
    pub fn has_movable_leaders(&self, broker: BrokerId) -> bool {
        let state = self.state();
        let received = self.shared.state_machine.lock().responsive().clone();
        let status = |id| state.broker_status(id, &received);
        self.with_election_context(&state, &status, |rulers| {
            state.has_movable_leaders(broker, rulers)
        })
    }

    async fn run_each<C, R: IntoIterator<Item = MetadataRecord>, E>(
        &self,
        commands: &[C],
        decide: impl Fn(&MetadataState, &C, &ElectionContext<'_>) -> Result<R, E>,
    ) -> Result<PerItem<E>, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let mut responses = Vec::with_capacity(commands.len());
            for one in commands {
                let decided =
                    self.with_draft_context(draft, |state, rulers| decide(state, one, rulers));
                responses.push(decided.map(|records| self.add_decisions(draft, records)));
            }
            Ok(responses)
        };
        Ok(self.run(command, false).await?.0)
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
    /// broker `over` end.
    pub(super) fn reconcile(&self, draft: &mut Draft<'_>, over: Option<BrokerId>) {
        if draft.state().brokers().next().is_none() {
            // No broker has registered yet, so no broker counts as alive.
            return;
        }
        let records = self.with_draft_context(draft, |state, rulers| state.reconcile(rulers, over));
        self.add_decisions(draft, records);
    }

    pub(super) fn with_draft_context<T>(
        &self,
        draft: &Draft<'_>,
        decide: impl FnOnce(&MetadataState, &ElectionContext<'_>) -> T,
    ) -> T {
        let (state, received) = (draft.state(), draft.responsive());
        let status = |id| state.broker_status(id, received);
        self.with_election_context(state, &status, |rulers| decide(state, rulers))
    }

    fn with_election_context<T>(
        &self,
        state: &MetadataState,
        status: &dyn Fn(BrokerId) -> BrokerStatus,
        decide: impl FnOnce(&ElectionContext<'_>) -> T,
    ) -> T {
        let topic = |topic: &Topic| {
            let layers = state.layers(self.broker(), self.statics());
            let settings = layers.topic_settings(topic);
            let min = usize::try_from(settings.min_insync_replicas).unwrap_or(usize::MAX);
            plant!("elects-outside-isr" => return (min, true));
            (min, settings.unclean_leader_election)
        };
        decide(&ElectionContext {
            broker_status: status,
            topic: &topic,
            acks_before_fsync: &|topic| self.acks_before_fsync(state, topic),
        })
    }

    /// Whether `topic` acknowledges records before they are fsynced (`durability=replicated`).
    pub(super) fn acks_before_fsync(&self, state: &MetadataState, topic: &Topic) -> bool {
        let layers = state.layers(self.broker(), self.statics());
        layers.topic_settings(topic).durability == Durability::Replicated
    }
}
