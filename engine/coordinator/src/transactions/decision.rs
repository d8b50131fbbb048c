//! The rules of the transaction protocol: what a request does to the state of its transactional id.
//!
//! Source: KIP-360, KIP-98, KIP-890.

use std::collections::BTreeSet;

use highwater_types::{Principal, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicIdPartition};

use super::TransactionState as State;
use super::{Granted, Request, TransactionError, TransactionMetadata};

/// What to do with a request that is not rejected.
#[derive(Debug)]
pub(super) enum Decision {
    /// Respond now.
    Grant(Granted),
    /// Write this state, and grant the request once it is durable.
    Write(TransactionMetadata),
    /// Write this state, and decide again once it is durable.
    WriteFirst(TransactionMetadata),
    /// Decide again once the markers are written.
    Wait,
}

type Outcome = Result<Decision, TransactionError>;

/// Decides `request`, given the durable `state` of its transactional id.
pub(super) fn decide(
    state: Option<&TransactionMetadata>,
    request: &Request,
    timeout_ms_max: u32,
    now_ms: i64,
) -> Outcome {
    let known = || state.ok_or(TransactionError::UnknownProducer);
    match *request {
        Request::Init {
            ref owner,
            timeout_ms,
            current,
            new_id,
        } => {
            let timeout_ms = u32::try_from(timeout_ms).unwrap_or(0);
            if !(1..=timeout_ms_max).contains(&timeout_ms) {
                return Err(TransactionError::InvalidTimeout);
            }
            match state {
                Some(state) => state.init(owner, timeout_ms, current, new_id),
                None => Ok(Decision::Write(TransactionMetadata {
                    producer: first_epoch(new_id)?,
                    previous: current,
                    timeout_ms,
                    state: State::Empty,
                    number: 0,
                    started_ms: -1,
                    updated_ms: now_ms,
                    owner: owner.clone(),
                    partitions: BTreeSet::new(),
                })),
            }
        }
        Request::Add(producer, ref partitions) => known()?.add(producer, partitions, now_ms),
        Request::Verify(producer, ref partitions) => known()?.verify(producer, partitions),
        Request::End {
            producer,
            commit,
            bumps_epoch: false,
            ..
        } => known()?.end(producer, commit),
        Request::End {
            producer,
            commit,
            new_id,
            ..
        } => known()?.end_with_new_epoch(producer, commit, new_id),
    }
}

impl TransactionMetadata {
    /// The id and epoch in the batches of the transaction whose commit markers are being written.
    #[must_use]
    pub fn committing_producer(&self) -> Option<ProducerIdAndEpoch> {
        (self.state == State::PrepareCommit).then(|| self.previous.unwrap_or(self.producer))
    }

    /// The state after a cluster recovery has ended all transactions. Partitions may know later
    /// epochs than this state, so all epochs are fenced, and InitProducerId assigns a new id.
    #[must_use]
    pub fn recovered(&self) -> Self {
        Self {
            producer: ProducerIdAndEpoch {
                epoch: ProducerEpoch(i16::MAX),
                ..self.producer
            },
            previous: None,
            state: State::Empty,
            started_ms: -1,
            partitions: BTreeSet::new(),
            ..self.clone()
        }
    }

    /// The response to a request that leads to this state.
    pub(super) fn granted(&self) -> Granted {
        Granted {
            producer: self.producer,
            number: self.number,
            missing: Vec::new(),
        }
    }

    /// The state after the coordinator aborts the open transaction. Its markers have the next
    /// epoch, which fences the producer at every partition. Only `previous` may get that epoch.
    pub(super) fn fenced(&self, previous: Option<ProducerIdAndEpoch>) -> Self {
        Self {
            producer: self.next_epoch(),
            previous,
            state: State::PrepareAbort,
            ..self.clone()
        }
    }

    fn init(
        &self,
        owner: &Principal,
        timeout_ms: u32,
        current: Option<ProducerIdAndEpoch>,
        new_id: Option<ProducerId>,
    ) -> Outcome {
        let is_retry = current.is_some() && current == self.previous;
        if !is_retry && current.is_some_and(|current| self.check(current).is_err()) {
            return Err(TransactionError::Fenced);
        }
        match self.state {
            State::Ongoing => Ok(Decision::WriteFirst(self.fenced(current))),
            State::PrepareCommit | State::PrepareAbort => Ok(Decision::Wait),
            _ if is_retry && *owner == self.owner => self.grant_usable_epoch(new_id),
            _ => Ok(Decision::Write(Self {
                producer: match self.next_epoch() {
                    // A user cannot produce with the producer id of another.
                    next if is_usable(next) && *owner == self.owner => next,
                    _ => first_epoch(new_id)?,
                },
                owner: owner.clone(),
                previous: current,
                timeout_ms,
                state: State::Empty,
                started_ms: -1,
                ..self.clone()
            })),
        }
    }

    fn add(
        &self,
        producer: ProducerIdAndEpoch,
        partitions: &[TopicIdPartition],
        now_ms: i64,
    ) -> Outcome {
        self.check(producer)?;
        if self.state.is_prepared() {
            return Ok(Decision::Wait);
        }
        if partitions.iter().all(|it| self.partitions.contains(it)) {
            return Ok(Decision::Grant(self.granted()));
        }
        let mut next = self.clone();
        if self.state != State::Ongoing {
            // The producer has used its epoch, so a request with the previous one is late.
            (next.state, next.previous) = (State::Ongoing, None);
            (next.number, next.started_ms) = (self.number + 1, now_ms);
        }
        next.partitions.extend(partitions);
        Ok(Decision::Write(next))
    }

    fn verify(&self, producer: ProducerIdAndEpoch, partitions: &[TopicIdPartition]) -> Outcome {
        self.check(producer)?;
        let is_added =
            |it: &TopicIdPartition| self.state == State::Ongoing && self.partitions.contains(it);
        Ok(Decision::Grant(Granted {
            missing: partitions
                .iter()
                .copied()
                .filter(|it| !is_added(it))
                .collect(),
            ..self.granted()
        }))
    }

    /// EndTxn in TV1.
    fn end(&self, producer: ProducerIdAndEpoch, commit: bool) -> Outcome {
        self.check(producer)?;
        match self.state.is_commit() {
            _ if self.state == State::Ongoing => Ok(Decision::Write(Self {
                state: prepared(commit),
                ..self.clone()
            })),
            Some(decided) if decided == commit => Ok(Decision::Grant(self.granted())),
            _ => Err(TransactionError::InvalidState),
        }
    }

    /// EndTxn in TV2. A late request has an old epoch, so it cannot end a later transaction.
    fn end_with_new_epoch(
        &self,
        producer: ProducerIdAndEpoch,
        commit: bool,
        new_id: Option<ProducerId>,
    ) -> Outcome {
        if self.previous == Some(producer) {
            return match (self.state.is_commit(), commit) {
                (Some(decided), _) if decided == commit => self.grant_usable_epoch(new_id),
                (Some(true), _) => Err(TransactionError::InvalidState),
                // The transaction has timed out, or the producer was initialised again.
                _ => Err(TransactionError::Fenced),
            };
        }
        self.check(producer)?;
        let state = match self.state {
            State::Ongoing => prepared(commit),
            State::PrepareCommit | State::PrepareAbort => return Ok(Decision::Wait),
            _ if commit => return Err(TransactionError::InvalidState),
            // The producer cannot know whether its first write arrived, or will still arrive.
            _ => State::CompleteAbort,
        };
        let next = Self {
            state,
            ..self.fenced(Some(producer))
        };
        Ok(if is_usable(next.producer) {
            Decision::Write(next)
        } else {
            Decision::WriteFirst(next)
        })
    }

    /// Grants a retry the current epoch, or a new producer id if the epochs are used up.
    fn grant_usable_epoch(&self, new_id: Option<ProducerId>) -> Outcome {
        if is_usable(self.producer) {
            Ok(Decision::Grant(self.granted()))
        } else if self.state.is_prepared() {
            Ok(Decision::Wait)
        } else {
            Ok(Decision::Write(Self {
                producer: first_epoch(new_id)?,
                ..self.clone()
            }))
        }
    }

    /// Checks that `producer` is the current one.
    fn check(&self, producer: ProducerIdAndEpoch) -> Result<(), TransactionError> {
        let was_current = self.previous.is_some_and(|it| it.id == producer.id);
        if producer == self.producer && is_usable(producer) {
            Ok(())
        } else if producer.id == self.producer.id || was_current {
            Err(TransactionError::Fenced)
        } else {
            Err(TransactionError::UnknownProducer)
        }
    }

    fn next_epoch(&self) -> ProducerIdAndEpoch {
        ProducerIdAndEpoch {
            epoch: ProducerEpoch(self.producer.epoch.0.saturating_add(1)),
            ..self.producer
        }
    }
}

/// Whether a producer may get this epoch. The last one is reserved for fencing it.
fn is_usable(producer: ProducerIdAndEpoch) -> bool {
    producer.epoch.0 < i16::MAX
}

fn first_epoch(new_id: Option<ProducerId>) -> Result<ProducerIdAndEpoch, TransactionError> {
    Ok(ProducerIdAndEpoch {
        id: new_id.ok_or(TransactionError::NeedsProducerId)?,
        epoch: ProducerEpoch(0),
    })
}

fn prepared(commit: bool) -> State {
    if commit {
        State::PrepareCommit
    } else {
        State::PrepareAbort
    }
}
