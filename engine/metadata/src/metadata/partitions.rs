//! Controller commands for partitions: ISR changes, leader elections and reassignments.

use std::convert::Infallible;

use highwater_runtime::{AlterIsrStep, Observation};
use highwater_types::{BrokerId, IsrChange, LogEndReport, SealedReport, plant};

use super::{CommitError, Metadata};
use crate::settings::Durability;
use crate::state::{
    AlterIsrError, ElectError, ElectionConfig, ElectionContext, ElectionRequest, MetadataRecord,
    MetadataState, ReassignError, Reassignment, StatusOf, Topic,
};
use crate::state_machine::Draft;

/// One result for each request, in order.
pub type PerItem<E> = Vec<Result<(), E>>;

impl Metadata {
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
            later = self.run_each(&deferred, false, decide).await?.into_iter();
        }
        let results = results
            .into_iter()
            .filter_map(|result| result.or_else(|| later.next()));
        let results = Vec::from_iter(results);
        if !results.contains(&Err(AlterIsrError::Ineligible)) {
            return Ok(results);
        }
        self.run(|draft: &mut Draft<'_>| {
            let results = changes.iter().zip(&results).map(|(change, result)| {
                if *result == Err(AlterIsrError::Ineligible) && !change.resigns(sender) {
                    let record = draft.state().outdate_isr_change(change);
                    draft.add(record.ok_or(AlterIsrError::Outdated)?);
                }
                *result
            });
            Ok(Vec::from_iter(results))
        })
        .await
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
        self.run_each(reports, false, |state, report, context| {
            Ok::<_, Infallible>(state.record_log_end(broker, incarnation, report, context))
        })
        .await?;
        Ok(self.applied())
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
        self.run_each(reports, false, |state, report, _| {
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
        self.run_each(requests, true, |state, request, context| {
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
        self.run_each(requests, true, |state, request, context| {
            let change = state.reassign(request, context)?;
            let end = state.override_target(request.partition, change.as_ref());
            Ok(change.into_iter().chain(end))
        })
        .await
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
        is_optional: bool,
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
        let options = super::RunOptions {
            is_optional,
            ..super::RunOptions::default()
        };
        Ok(self.run_with(options, command).await?.response)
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
        self.add_updates(draft, |state, context| {
            state.leader_and_isr_updates(context, deposed)
        });
    }

    /// Like [`Metadata::add_leader_and_isr_updates`], after a change of the topic `name` alone.
    pub(super) fn add_leader_and_isr_updates_of(&self, draft: &mut Draft<'_>, name: &str) {
        self.add_updates(draft, |state, context| {
            MetadataState::leader_and_isr_updates_of(state.topic(name), context, None)
        });
    }

    fn add_updates(
        &self,
        draft: &mut Draft<'_>,
        decide: impl FnOnce(&MetadataState, &ElectionContext<'_>) -> Vec<MetadataRecord>,
    ) {
        if draft.state().brokers().next().is_none() {
            // No broker has registered yet, so no broker counts as alive.
            return;
        }
        let records = self.with_draft_context(draft, decide);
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
