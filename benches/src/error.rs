//! The error type of the load generator.

use std::io;

use highwater_client::kafka::ClientError;
use highwater_protocol_mqtt::{DecodeError, PacketType, ReasonCode};

/// An error that aborts a workload.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A connection could not be established, failed or timed out.
    #[error("{during}: {source}")]
    Io {
        /// The operation that failed.
        during: &'static str,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A Kafka request was rejected, or got no valid response.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The response violates the protocol.
    #[error("{during}: malformed response at byte {at}")]
    Malformed {
        /// The request.
        during: &'static str,
        /// Byte position in the response.
        at: usize,
    },
    /// The broker rejected an MQTT request.
    #[error("the broker rejected {request} with reason code {reason}")]
    Rejected {
        /// The request.
        request: PacketType,
        /// The code in the response.
        reason: ReasonCode,
    },
    /// An MQTT packet violates the protocol.
    #[error("the broker sent a malformed MQTT packet: {0}")]
    MalformedPacket(#[from] DecodeError),
    /// The broker sent an MQTT packet of another type than the workload waits for.
    #[error("expected {expected}, but the broker sent {received}")]
    UnexpectedPacket {
        /// The awaited type.
        expected: PacketType,
        /// The type that arrived.
        received: PacketType,
    },
    /// The broker duplicated or reordered messages or acknowledgements.
    #[error("duplicated or reordered packets: expected {what} {expected}, received {received}")]
    OutOfOrder {
        /// What the numbers identify or count.
        what: &'static str,
        /// The awaited number.
        expected: u64,
        /// The number that arrived.
        received: u64,
    },
    /// The records that were read back differ from those that were written.
    #[error("verification failed: {0}")]
    WrongData(String),
    /// The arguments conflict with each other or with the broker's state.
    #[error("{0}")]
    Usage(String),
    /// The broker or one of its partitions did not become available in time.
    #[error("{during}: not within {seconds} s")]
    TooLate {
        /// The awaited condition.
        during: &'static str,
        /// The timeout in seconds.
        seconds: u64,
    },
}

impl LoadError {
    /// Returns a function that wraps an I/O error with the operation `during`.
    pub(crate) fn io(during: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { during, source }
    }
}
