//! The leader elections that an operator requests (ElectLeaders). Source: KIP-460.

use highwater_types::{BrokerId, TopicId, TopicIdPartition};
use thiserror::Error;

use super::{
    BrokerStatus, ElectionConfig, ElectionContext, MetadataRecord, MetadataState, PartitionState,
    StatusOf, UnknownTopic,
};

/// An operator's request for a leader election in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionRequest {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The type of election.
    pub election: Election,
}

/// The type of election that an operator requests. Source: KIP-460.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// Elect the preferred (first) replica.
    Preferred,
    /// Elect any live replica if no ISR or ELR member is alive.
    Unclean,
    /// Elect the given replica.
    To(BrokerId),
}

/// Why a requested election was not held (KIP-460).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ElectError {
    /// There is no such partition.
    #[error("there is no such topic or partition")]
    Unknown,
    /// The requested replica is already the leader.
    #[error("the requested replica is already the leader")]
    NotNeeded,
    /// The requested replica is down, not in the ISR, drained or degraded.
    #[error(
        "the requested replica is down, not in sync, on a slow or full disk, or on a drained broker"
    )]
    PreferredNotAvailable,
    /// No live replica may lead.
    #[error("no replica is available to become leader")]
    NoneAvailable,
}

impl Election {
    /// The request for this election in `partition` of `topic`.
    #[must_use]
    pub fn of(self, topic: TopicId, partition: u32) -> ElectionRequest {
        ElectionRequest {
            partition: TopicIdPartition::new(topic, partition),
            election: self,
        }
    }
}

impl From<UnknownTopic> for ElectError {
    fn from(_: UnknownTopic) -> Self {
        Self::Unknown
    }
}

impl MetadataState {
    /// Returns the record for a leader election requested by an operator.
    ///
    /// # Errors
    /// [`ElectError`]; nothing changes.
    pub fn elect(
        &self,
        request: ElectionRequest,
        context: &ElectionContext<'_>,
    ) -> Result<MetadataRecord, ElectError> {
        let key = request.partition;
        let (topic, state) = self.topic_and_partition(key).ok_or(UnknownTopic)?;
        let status = context.broker_status;
        let next = match request.election {
            Election::Preferred => state.elect_replica(state.replicas[0], status),
            Election::To(replica) => state.elect_replica(replica, status),
            Election::Unclean => {
                state.force_unclean_election(status, (context.topic_config)(topic))
            }
        }?;
        Ok(state.change_to(next, key))
    }
}

impl PartitionState {
    /// Moves the leadership to `replica`, which must be a live and verified member of the ISR.
    fn elect_replica(&self, replica: BrokerId, status: StatusOf<'_>) -> Result<Self, ElectError> {
        if self.leader == Some(replica) {
            return Err(ElectError::NotNeeded);
        }
        let is_live = self.candidate_status(status, replica) == BrokerStatus::Live;
        if !self.in_sync.contains(&replica) || !is_live {
            return Err(ElectError::PreferredNotAvailable);
        }
        Ok(Self {
            leader: Some(replica),
            leader_epoch: self.leader_epoch.next(),
            ..self.clone()
        })
    }

    /// Elects a leader for an offline partition as if the topic allowed an unclean election.
    fn force_unclean_election(
        &self,
        status: StatusOf<'_>,
        mut config: ElectionConfig,
    ) -> Result<Self, ElectError> {
        if self.leader.is_some() {
            return Err(ElectError::NotNeeded);
        }
        config.allows_unclean_election = true;
        let elect = |state: &Self| {
            let next = state.next_leader_and_isr(status, config, None);
            next.filter(|next| next.leader.is_some())
        };
        // Unlike an automatic unclean election, this one falls back to the replicas that a
        // reassignment is adding.
        let elect_added_replica = || {
            elect(&Self {
                adding: Vec::new(),
                ..self.clone()
            })
        };
        elect(self)
            .or_else(elect_added_replica)
            .ok_or(ElectError::NoneAvailable)
    }
}
