//! The broker's handle to the metadata: snapshots for reading, commands for changing it.

use std::convert::Infallible;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use highwater_quorum::Quorum;
use highwater_runtime::task::{Either, Notified, select_biased, timeout};
use highwater_runtime::{DiskError, DiskErrorKind, Lock, Runtime};
use highwater_types::{BrokerId, plant};
use thiserror::Error;

use crate::changes::{ChangeQueue, Changes};
use crate::leader_transfers::{CATCH_UP_TIMEOUT, LeaderPreparer, LeaderTransfers};
use crate::settings::{BrokerSettings, StaticSettings, TopicSettings};
use crate::state::{Limits, MetadataRecord, MetadataState, Topic};
use crate::state_machine::{
    Attempt, Availability, CommandOutput, Draft, EncodedProposal, MetadataStateMachine,
    ProposalOutcome,
};

mod brokers;
mod cluster;
mod level;
mod links;
mod memory;
mod mirrors;
mod open;
mod partitions;
mod producers;
mod quotas;
mod reader_losses;
mod rebalance;
mod remote;
mod security;
#[cfg(test)]
mod tests;
mod topics;

pub use reader_losses::LossesUnsupported;
pub use security::UserChangeError;

pub use open::{MetadataOptions, OpenError, Recovery, bootstrap_raft_log};
pub use topics::ConfigsChange;

// Imported for `tests`.
#[cfg(test)]
use {
    crate::state::{AlterConfigError, ConfigOp, CreateTopicError, DeleteTopicError, NewTopic},
    bytes::Bytes,
};

/// The records that a command produced, in order, committed and visible.
pub type Applied = Arc<[MetadataRecord]>;

/// How long a command waits for a controller and for the quorum's commit.
const COMMIT_LIMIT: Duration = Duration::from_secs(15);

/// The maximum on-disk overhead that the quorum adds to a commit, in bytes.
const FRAME_BYTES: u64 = 128;

/// How long [`Metadata::is_still_controller`] waits for a majority of voters. Shorter than the
/// minimum election timeout.
const CONFIRM_LIMIT: Duration = Duration::from_millis(400);

/// The size of a large but ordinary commit, in bytes.
const COMMIT_BYTES: usize = 4 << 10;

/// Why a metadata command failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CommitError<E> {
    /// The command was rejected; nothing changed.
    #[error("{0}")]
    Rejected(E),
    /// Another broker is the controller, or none is known. Send the command there, or retry.
    #[error("{}", match .0 {
        Some(_) => "this broker is not the controller",
        None => "no controller is known: a majority of the cluster's nodes must be up",
    })]
    NotController(Option<BrokerId>),
    /// The disk is full; nothing changed. Retry after freeing space.
    #[error("{0}")]
    Full(DiskError),
    /// The memory is full; nothing changed. Delete what is unused, or raise `memory.limit`.
    #[error("{0}. Delete what is unused, or raise memory.limit")]
    NoMemory(Box<highwater_types::LimitExceeded>),
    /// The disk failed. The outcome is unknown until the metadata log accepts writes again.
    #[error("cannot change metadata because the disk has failed: {0}")]
    Offline(DiskError),
    /// No majority responded in time, so the change may still be committed. Check the state.
    #[error(
        "no majority of the cluster confirmed the change in time: it may or may not take effect"
    )]
    Undecided,
    /// A leader was to be replaced, and its followers lack records; nothing changed. Retry.
    #[error(
        "the followers of a partition did not catch up in time, so nothing was changed: its new leader \
         would have lost acknowledged records"
    )]
    FollowersBehind,
}

/// A broker's handle to the cluster metadata. Clones share the same state.
pub struct Metadata {
    shared: Arc<Shared>,
}

impl Clone for Metadata {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metadata")
            .field("broker", &self.shared.broker)
            .finish_non_exhaustive()
    }
}

struct Shared {
    runtime: Runtime,
    quorum: Quorum<MetadataStateMachine>,
    state_machine: Arc<MetadataStateMachine>,
    statics: StaticSettings,
    limits: Limits,
    broker: BrokerId,
    changes: Arc<ChangeQueue>,
    /// The unused part of this broker's producer id block.
    producer_ids: Lock<Range<i64>>,
    memory: memory::MetadataMemory,
    preparer: OnceLock<Weak<dyn LeaderPreparer>>,
}

/// The result of a command that has succeeded.
struct Completed<T> {
    response: T,
    records: Applied,
}

/// What a command waits for before it runs again.
enum Blocker {
    /// These partition leaders must be prepared.
    UnpreparedLeaders(LeaderTransfers),
    /// No controller is known until this metadata event, or a later one.
    NoController(Notified),
}

/// How a command runs.
#[derive(Clone, Copy)]
struct RunOptions {
    /// Without a limit, a proposal is awaited until its outcome is known.
    limit: Option<Duration>,
    /// Discards the records.
    validate_only: bool,
    /// The broker whose session the command changes. Its lease or a failover depends on the command, which
    /// therefore waits for leaders only for a quarter of the session timeout.
    session: Option<BrokerId>,
    /// Whether it only follows an operator's request, so that it fails if a leader cannot be prepared.
    is_optional: bool,
}

impl Default for RunOptions {
    fn default() -> Self {
        Self {
            limit: Some(COMMIT_LIMIT),
            validate_only: false,
            session: None,
            is_optional: false,
        }
    }
}

impl Metadata {
    /// A snapshot of the committed state. Cheap to get, but do not hold it across an await: a
    /// concurrent commit would have to copy the state.
    #[must_use]
    pub fn state(&self) -> Arc<MetadataState> {
        self.shared.state_machine.state()
    }

    /// Changes whenever [`Metadata::state`] does, and takes no lock. To cache a snapshot, read this
    /// first.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.shared.state_machine.version()
    }

    /// The Raft quorum that replicates the metadata.
    #[must_use]
    pub fn quorum(&self) -> &Quorum<MetadataStateMachine> {
        &self.shared.quorum
    }

    /// Acquires the exclusive right to apply committed changes to this broker, in commit order.
    ///
    /// After a command returns, a caller that acquires this guard and drains it knows that the
    /// command's records have been applied, by itself or an earlier holder. Apply changes in a task
    /// that cannot be cancelled halfway. State recovered at startup is not delivered as changes;
    /// read it from [`Metadata::state`].
    pub async fn changes(&self) -> Changes<'_> {
        self.shared.changes.acquire().await
    }

    /// The number of callers waiting for a metadata event plus the number of pending proposals.
    #[must_use]
    pub fn waiter_count(&self) -> usize {
        self.shared.state_machine.lock().waiter_count()
    }

    /// Whether committed changes wait to be applied to this broker.
    #[must_use]
    pub fn has_waiting_changes(&self) -> bool {
        self.shared.changes.has_waiting()
    }

    /// Waits until every change proposed so far is committed or lost. A change that is not in
    /// [`Metadata::state`] afterwards will never be committed.
    ///
    /// # Errors
    /// [`CommitError`] if the outcome is unknown or this node is not the controller.
    pub async fn wait_until_decided(&self) -> Result<(), CommitError<Infallible>> {
        self.run(|_| Ok(())).await
    }

    /// This broker's id.
    #[must_use]
    pub fn broker(&self) -> BrokerId {
        self.shared.broker
    }

    /// This broker's static settings.
    #[must_use]
    pub fn statics(&self) -> &StaticSettings {
        &self.shared.statics
    }

    /// This broker's effective settings.
    #[must_use]
    pub fn broker_settings(&self) -> BrokerSettings {
        self.state()
            .layers(self.broker(), self.statics())
            .broker_settings()
    }

    /// The effective settings of `topic`.
    #[must_use]
    pub fn topic_settings(&self, topic: &Topic) -> TopicSettings {
        self.state()
            .layers(self.broker(), self.statics())
            .topic_settings(topic)
    }

    /// Runs `command` on the latest state, including pending proposals, and waits until its records
    /// are committed. Once they are proposed, cancelling the caller does not cancel the commit. A
    /// command that deposes a healthy leader runs more than once.
    async fn run<T, E>(
        &self,
        command: impl FnMut(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<T, CommitError<E>> {
        Ok(self
            .run_with(RunOptions::default(), command)
            .await?
            .response)
    }

    /// Like [`Metadata::run`], and for an operator's request. It also returns the records, which are discarded with
    /// `validate_only`.
    fn run_or_validate<T, E>(
        &self,
        command: impl FnMut(&mut Draft<'_>) -> Result<T, E>,
        validate_only: bool,
    ) -> impl Future<Output = Result<Completed<T>, CommitError<E>>> {
        let options = RunOptions {
            validate_only,
            is_optional: true,
            ..RunOptions::default()
        };
        self.run_with(options, command)
    }

    /// Like [`Metadata::run`], for a command that changes the session of `broker`.
    async fn run_for_session<E>(
        &self,
        broker: BrokerId,
        command: impl FnMut(&mut Draft<'_>) -> Result<(), E>,
    ) -> Result<(), CommitError<E>> {
        let options = RunOptions {
            session: Some(broker),
            ..RunOptions::default()
        };
        self.run_with(options, command).await.map(drop)
    }

    async fn run_with<T, E>(
        &self,
        options: RunOptions,
        command: impl FnMut(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<Completed<T>, CommitError<E>> {
        let (runtime, limit) = (&self.shared.runtime, options.limit);
        let deadline = runtime.mono() + limit.unwrap_or(COMMIT_LIMIT);
        let (term, output) = self.propose(options, command, deadline).await?;
        let is_proposed = output.proposal.is_some();
        let CommandOutput {
            result,
            records,
            outcome,
            ..
        } = output;
        if let Some(receiver) = outcome {
            let remaining = deadline.saturating_sub(runtime.mono());
            let outcome = async {
                match limit {
                    Some(_) => timeout(runtime, remaining, receiver).await,
                    None => Some(receiver.await),
                }
            };
            match self.unless_disk_fails(outcome).await? {
                Some(Ok(ProposalOutcome::Committed)) => {}
                Some(Ok(ProposalOutcome::Lost)) => return Err(CommitError::NotController(None)),
                Some(Ok(ProposalOutcome::Unknown) | Err(_)) | None => {
                    return Err(CommitError::Undecided);
                }
            }
        }
        // The commit of an earlier proposal proves nothing: a majority may have acknowledged it
        // before this node was deposed.
        if !is_proposed && !self.confirm_leadership(term, deadline).await {
            return Err(CommitError::NotController(None));
        }
        match result {
            Ok(response) => Ok(Completed { response, records }),
            Err(rejected) => Err(CommitError::Rejected(rejected)),
        }
    }

    /// Runs `command` and proposes its records, once the leaders that they depose are prepared. Returns the term.
    async fn propose<T, E>(
        &self,
        options: RunOptions,
        mut command: impl FnMut(&mut Draft<'_>) -> Result<T, E>,
        deadline: Duration,
    ) -> Result<(u64, CommandOutput<T, E>), CommitError<E>> {
        let (runtime, state_machine) = (&self.shared.runtime, &self.shared.state_machine);
        let admit = |bytes, growths: &[_]| {
            self.check_space(bytes).map_err(CommitError::Full)?;
            let charged = self.shared.memory.charge(growths);
            charged.map_err(CommitError::NoMemory)
        };
        // `None` once nothing needs to be waited for any more.
        let mut prepared = self.shared.preparer.get().map(|_| LeaderTransfers::new());
        let (mut first_precondition, mut prepare_until) = (None, None);
        loop {
            let blocker = {
                let mut inner = state_machine.lock();
                match inner.availability() {
                    Availability::Leader(term) => {
                        // The caller chose the command for this term and session. It must choose again if
                        // either has changed since the first run.
                        let precondition = (term, options.session.map(|id| inner.session_of(id)));
                        if *first_precondition.get_or_insert(precondition) != precondition {
                            return Err(CommitError::NotController(None));
                        }
                        match inner.run(
                            term,
                            options.validate_only,
                            prepared.as_ref(),
                            admit,
                            &mut command,
                        )? {
                            Attempt::Unprepared(transfers) => Blocker::UnpreparedLeaders(transfers),
                            Attempt::Done(output) => {
                                // Under the lock, so that proposals reach the quorum in ticket order.
                                if let Some(EncodedProposal { ticket, payload }) =
                                    output.proposal.clone()
                                {
                                    self.quorum().propose(term, ticket, payload);
                                }
                                return Ok((term, output));
                            }
                        }
                    }
                    Availability::NotLeader(Some(leader)) => {
                        return Err(CommitError::NotController(Some(leader)));
                    }
                    Availability::NotLeader(None) => Blocker::NoController(inner.wait()),
                    Availability::DiskFailed(error) => return Err(CommitError::Offline(error)),
                }
            };
            match blocker {
                Blocker::UnpreparedLeaders(transfers) => {
                    let until = || runtime.mono() + self.transfer_timeout(options);
                    let until = *prepare_until.get_or_insert_with(until);
                    prepared = self.prepare(&transfers, until).await.then_some(transfers);
                    if prepared.is_none() && options.is_optional {
                        return Err(CommitError::FollowersBehind);
                    }
                }
                Blocker::NoController(event) => {
                    let remaining = deadline.saturating_sub(runtime.mono());
                    let event = timeout(runtime, remaining, event).await;
                    event.ok_or(CommitError::NotController(None))?;
                }
            }
        }
    }

    fn transfer_timeout(&self, options: RunOptions) -> Duration {
        match options.session {
            Some(_) => Duration::from_millis(self.broker_settings().session_timeout_ms / 4),
            None => CATCH_UP_TIMEOUT,
        }
    }

    async fn prepare(&self, transfers: &LeaderTransfers, until: Duration) -> bool {
        match self.shared.preparer.get().and_then(Weak::upgrade) {
            Some(preparer) => preparer.prepare(transfers, until).await,
            None => false,
        }
    }

    /// From now on, a command that deposes a healthy partition leader first waits for `preparer`.
    pub fn set_leader_preparer(&self, preparer: Weak<dyn LeaderPreparer>) {
        assert!(
            self.shared.preparer.set(preparer).is_ok(),
            "the leader preparer is set twice"
        );
    }

    /// Whether a majority of voters still recognises this node as the controller. If so, its state
    /// has every change that was committed before the call. Takes one round trip, or fails after
    /// 400 ms.
    pub async fn is_still_controller(&self) -> bool {
        let deadline = self.shared.runtime.mono() + CONFIRM_LIMIT;
        let term = self.shared.quorum.status().term;
        self.is_controller() && self.confirm_leadership(term, deadline).await
    }

    /// Whether a majority of voters confirms before `deadline` that this node still leads in
    /// `term`. Needed for any result that commits nothing: if this node was paused, suspended or
    /// isolated, a new leader may have newer state.
    async fn confirm_leadership(&self, term: u64, deadline: Duration) -> bool {
        let (runtime, quorum) = (&self.shared.runtime, &self.shared.quorum);
        let now = runtime.mono();
        plant!("controller-trusts-lease" => if has_recent_majority(self, now) { return true });
        let remaining = deadline.saturating_sub(now);
        let is_confirmed = timeout(runtime, remaining, quorum.confirm_leadership(term)).await;
        if is_confirmed != Some(true) {
            runtime.mark("metadata.unconfirmed");
        }
        is_confirmed == Some(true)
    }

    /// Awaits `outcome`, but returns an error if the disk fails first.
    async fn unless_disk_fails<F: Future, E>(
        &self,
        outcome: F,
    ) -> Result<F::Output, CommitError<E>> {
        let mut outcome = std::pin::pin!(outcome);
        loop {
            let update = {
                let inner = self.shared.state_machine.lock();
                if let Availability::DiskFailed(error) = inner.availability() {
                    return Err(CommitError::Offline(error));
                }
                inner.wait()
            };
            match select_biased(outcome.as_mut(), update).await {
                Either::First(outcome) => return Ok(outcome),
                Either::Second(_) => {}
            }
        }
    }

    /// Whether the disk has space for an ordinary commit.
    #[must_use]
    pub fn has_space(&self) -> bool {
        self.check_space(COMMIT_BYTES).is_ok()
    }

    /// Checks that the disk has space for a commit of `bytes` bytes.
    fn check_space(&self, bytes: usize) -> Result<(), DiskError> {
        let volume = self.shared.runtime.disk().volume();
        if volume.admits(
            highwater_runtime::WriteClass::Metadata,
            bytes as u64 + FRAME_BYTES,
        ) {
            return Ok(());
        }
        Err(DiskError {
            op: "append",
            path: "quorum".to_owned(),
            kind: DiskErrorKind::Full,
        })
    }
}

#[cfg(debug_assertions)]
fn has_recent_majority(metadata: &Metadata, now: Duration) -> bool {
    let status = metadata.quorum().status();
    let contact = status.majority_contact(metadata.broker(), now);
    contact.is_some_and(|contact| now <= contact + CONFIRM_LIMIT)
}
