//! The errors of a Kafka or MQTT client.

use highwater_runtime::NetError;

/// A failed request. Whether it took effect is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The connection failed.
    Net(NetError),
    /// The broker closed the connection.
    Closed,
    /// No response arrived within the timeout.
    TimedOut,
    /// The response is invalid or does not match the request, which is a broker bug.
    Malformed(String),
    /// No leader or coordinator is currently known. The caller should retry.
    NoLeader,
}

impl std::fmt::Display for ClientError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Net(error) => write!(f, "network error: {error}"),
            Self::Closed => f.write_str("the broker closed the connection"),
            Self::TimedOut => f.write_str("the request timed out"),
            Self::Malformed(why) => write!(f, "malformed response: {why}"),
            Self::NoLeader => f.write_str("no leader or coordinator is known"),
        }
    }
}

impl std::error::Error for ClientError {}
