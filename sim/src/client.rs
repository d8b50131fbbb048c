//! The clients that the workloads share. The Kafka codecs are independent of the engine.

pub(crate) mod admin;
mod codec;
pub(crate) mod configurer;
pub(crate) mod deposed;
pub(crate) mod direct;
pub(crate) mod fetch_session;
pub(crate) mod finals;
pub(crate) mod limits;
pub(crate) mod mqtt;
pub(crate) mod offsets;
pub(crate) mod private_api;
pub(crate) mod probe;
pub(crate) mod producer;
pub(crate) mod records;
pub(crate) mod request;
pub(crate) mod retry;
pub(crate) mod route;
pub(crate) mod sent;
pub(crate) mod time_ranges;
pub(crate) mod wire;

pub(crate) use codec::CODECS;
pub(crate) use producer::{Acks, Producer};
pub(crate) use wire::API_EVENTS;

/// Whether `code` is a retriable error that a broker may return during faults or startup, or
/// [`limits::LIMITED`].
pub(crate) fn is_retriable(code: i16) -> bool {
    use kafka_protocol::ResponseError as E;
    matches!(
        E::try_from_code(code),
        Some(
            E::UnknownTopicOrPartition
                | E::LeaderNotAvailable
                | E::NotLeaderOrFollower
                | E::RequestTimedOut
                | E::CoordinatorLoadInProgress
                | E::CoordinatorNotAvailable
                | E::NotCoordinator
                | E::NotEnoughReplicas
                | E::NotEnoughReplicasAfterAppend
                | E::NotController
                | E::KafkaStorageError
                | E::FencedLeaderEpoch
                | E::UnknownLeaderEpoch
                | E::OffsetNotAvailable
                | E::UnknownTopicId
                | limits::LIMITED
        )
    )
}
