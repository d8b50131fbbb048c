//! The broker's access to metadata: snapshots to read, commands to change it.

use std::convert::Infallible;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use highwater_quorum::Quorum;
use highwater_runtime::task::{Either, first, within};
use highwater_runtime::{Disk, DiskError, DiskErrorKind, Runtime};
use highwater_types::BrokerId;
use thiserror::Error;

use crate::changes::{ChangeQueue, Changes};
use crate::settings::{BrokerSettings, StaticSettings, TopicSettings};
use crate::state::{Limits, MetadataRecord, MetadataState, Topic};
use crate::state_machine::{Draft, Fate, Ledger, Ran, Turn};

mod cluster;
mod open;
mod producers;
#[cfg(test)]
mod tests;
mod topics;

pub use open::{MetadataOptions, OpenError, Recovery};
pub use topics::ConfigsChange;

// `tests` takes these from here.
#[cfg(test)]
use {
    crate::state::{AlterConfigError, ConfigOp, CreateTopicError, DeleteTopicError, NewTopic},
    bytes::Bytes,
};

/// Records that a command made, in order, committed and visible.
pub type Applied = Arc<[MetadataRecord]>;

/// How long a command waits for a controller and for the quorum's commit.
const COMMIT_LIMIT: Duration = Duration::from_secs(15);

/// The most bytes that the quorum adds to a commit on disk.
const FRAME_BYTES: u64 = 128;

/// For this long after a majority of voters was heard, no other node can lead. Less than the
/// shortest election timeout.
const LEASE: Duration = Duration::from_millis(400);

/// The size of the largest usual commit.
const COMMIT_BYTES: usize = 4 << 10;

/// Why a command was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CommitError<E> {
    /// The command is refused; nothing changed.
    #[error("{0}")]
    Refused(E),
    /// Another broker is the controller, or none is known: ask that one, or try again.
    #[error("{}", match .0 {
        Some(_) => "this broker is not the controller",
        None => "no controller is known: a majority of the cluster's nodes must be up",
    })]
    NotController(Option<BrokerId>),
    /// The disk is full; nothing changed. Try again when space was freed.
    #[error("{0}")]
    Full(DiskError),
    /// The disk failed. Whether the change takes effect is known when metadata takes changes again.
    #[error("metadata takes no changes while the disk fails: {0}")]
    Offline(DiskError),
    /// No majority answered in time: the change may take effect later, or not. Look at the state.
    #[error(
        "no majority of the cluster confirmed the change in time: it may or may not take effect"
    )]
    Undecided,
}

/// All metadata of a broker. Clones share it.
pub struct Metadata<R: Runtime> {
    shared: Arc<Shared<R>>,
}

impl<R: Runtime> Clone for Metadata<R> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<R: Runtime> fmt::Debug for Metadata<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metadata")
            .field("broker", &self.shared.broker)
            .finish_non_exhaustive()
    }
}

struct Shared<R: Runtime> {
    runtime: R,
    quorum: Quorum<R, Ledger>,
    ledger: Arc<Ledger>,
    statics: StaticSettings,
    limits: Limits,
    broker: BrokerId,
    changes: Arc<ChangeQueue>,
    /// The ids of this broker's block that no producer has yet: `[first, end)`.
    producer_ids: Mutex<(i64, i64)>,
}

impl<R: Runtime> Metadata<R> {
    /// The committed state. Cheap to get. Do not hold it across an await: a change
    /// meanwhile must copy the state.
    #[must_use]
    pub fn state(&self) -> Arc<MetadataState> {
        self.shared.ledger.state()
    }

    /// The quorum behind the metadata: it knows who leads and who the members are.
    #[must_use]
    pub fn quorum(&self) -> &Quorum<R, Ledger> {
        &self.shared.quorum
    }

    /// Waits for the turn to apply committed changes to this broker. One caller at a time has the
    /// turn, and gets the changes in commit order.
    ///
    /// A caller whose command returned, and who then takes the turn and all waiting changes, knows
    /// that the command's records are applied: by this turn or an earlier one. Apply changes in a
    /// task that cannot be cancelled halfway. What was recovered at the start is not among the
    /// changes: it is in [`Metadata::state`].
    pub async fn changes(&self) -> Changes<'_> {
        self.shared.changes.turn().await
    }

    /// How many callers wait for news of the metadata, and how many proposals are undecided.
    #[must_use]
    pub fn waiter_count(&self) -> usize {
        self.shared.ledger.lock().waiter_count()
    }

    /// Whether committed changes wait to be applied to this broker.
    #[must_use]
    pub fn has_waiting_changes(&self) -> bool {
        self.shared.changes.has_waiting()
    }

    /// Waits until every change requested so far is decided. A change that [`Metadata::state`] then
    /// lacks is not committed later.
    ///
    /// # Errors
    /// [`CommitError`]: this node does not know the outcome, or is not the controller.
    pub async fn wait_until_decided(&self) -> Result<(), CommitError<Infallible>> {
        self.run(|_| Ok(()), false).await.map(drop)
    }

    /// This broker's number.
    #[must_use]
    pub fn broker(&self) -> BrokerId {
        self.shared.broker
    }

    /// What this broker was started with.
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
            .topic_settings(&topic.configs)
    }

    /// Runs `command` on the newest state, and waits until the records that it adds are
    /// committed. With `validate_only` these records are dropped. If the caller is cancelled
    /// while it waits, the commit goes on.
    async fn run<T, E>(
        &self,
        command: impl FnOnce(&mut Draft<'_>) -> Result<T, E>,
        validate_only: bool,
    ) -> Result<(T, Applied), CommitError<E>> {
        let Shared {
            runtime, ledger, ..
        } = &*self.shared;
        let deadline = runtime.mono() + COMMIT_LIMIT;
        let ran = loop {
            let news = {
                let mut inner = ledger.lock();
                match inner.turn() {
                    Turn::Ours(term) => {
                        let room = |bytes| self.room(bytes);
                        let ran = inner.run(term, !validate_only, room, command);
                        let ran = ran.map_err(CommitError::Full)?;
                        if let Some((ticket, payload)) = &ran.proposal {
                            // Under the lock, so that proposals reach the quorum in the
                            // order of their numbers.
                            let quorum = &self.shared.quorum;
                            quorum.propose(term, *ticket, payload.clone());
                        }
                        break ran;
                    }
                    Turn::Theirs(Some(leader)) => {
                        return Err(CommitError::NotController(Some(leader)));
                    }
                    Turn::Theirs(None) => inner.wait(),
                    Turn::Refused(error) => return Err(CommitError::Offline(error)),
                }
            };
            let left = deadline.saturating_sub(runtime.mono());
            if within(runtime, left, news).await.is_none() {
                return Err(CommitError::NotController(None));
            }
        };
        let Ran {
            answer,
            records,
            fate,
            ..
        } = ran;
        if let Some(fate) = fate {
            let left = deadline.saturating_sub(runtime.mono());
            match self.unless_refused(within(runtime, left, fate)).await? {
                Some(Ok(Fate::Committed)) => {}
                Some(Ok(Fate::Lost)) => return Err(CommitError::NotController(None)),
                Some(Ok(Fate::Unknown) | Err(_)) | None => return Err(CommitError::Undecided),
            }
        } else {
            self.confirmed(deadline).await?;
        }
        match answer {
            Ok(answer) => Ok((answer, records)),
            Err(refused) => Err(CommitError::Refused(refused)),
        }
    }

    /// Whether a majority of voters still follows this node as the controller. Waits a
    /// moment for their answers.
    pub async fn controls_still(&self) -> bool {
        let deadline = self.shared.runtime.mono() + LEASE;
        self.confirmed::<Infallible>(deadline).await.is_ok()
    }

    /// Waits until a majority of voters was heard lately, which proves that this node still
    /// leads. An answer without a commit needs that: if this node stood still or is cut off, a
    /// successor may know more.
    async fn confirmed<E>(&self, deadline: Duration) -> Result<(), CommitError<E>> {
        let runtime = &self.shared.runtime;
        loop {
            let now = runtime.mono();
            let status = self.shared.quorum.status();
            let heard = status.majority_heard(self.broker(), now);
            if heard.is_some_and(|heard| now <= heard + LEASE) {
                return Ok(());
            }
            if !self.is_controller() || now >= deadline {
                return Err(CommitError::NotController(None));
            }
            runtime.mark("metadata.unconfirmed");
            within(runtime, LEASE / 8, self.news()).await;
        }
    }

    /// Waits for `fate` unless the disk refuses meanwhile.
    async fn unless_refused<F: Future, E>(&self, fate: F) -> Result<F::Output, CommitError<E>> {
        let mut fate = std::pin::pin!(fate);
        loop {
            let news = {
                let mut inner = self.shared.ledger.lock();
                if let Turn::Refused(error) = inner.turn() {
                    return Err(CommitError::Offline(error));
                }
                inner.wait()
            };
            match first(fate.as_mut(), news).await {
                Either::First(fate) => return Ok(fate),
                Either::Second(_) => {}
            }
        }
    }

    /// Whether the disk has space for a usual commit.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.room(COMMIT_BYTES).is_ok()
    }

    /// Whether there is space for a commit of `bytes`.
    fn room(&self, bytes: usize) -> Result<(), DiskError> {
        match self.shared.runtime.disk().free_bytes() {
            Ok(free) if free < bytes as u64 + FRAME_BYTES => Err(DiskError {
                op: "append",
                path: "quorum".to_owned(),
                kind: DiskErrorKind::Full,
            }),
            // If the disk does not tell its free space, the write itself will.
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
