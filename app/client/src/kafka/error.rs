//! Errors of the command line's Kafka client.

use kafka_protocol::error::ResponseError;

use super::rights::is_denial;
use crate::login::LoginError;

/// A failed request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be established.
    #[error("cannot connect to {addr}: {why}. {}", connect_advice(.why))]
    Connect {
        /// The broker's address.
        addr: String,
        /// The OS error message.
        why: String,
    },
    /// The peer accepted the connection and closed it before the first response.
    #[error(
        "the broker at {addr} closes connections immediately. Check that this is its Kafka port, \
         not its MQTT port. {tls_hint} A cluster node serves no clients until a majority of the \
         nodes is up (all nodes, for a new cluster): check its output and retry. The output also \
         shows if a connection limit rejects this client."
    )]
    Closed {
        /// The broker's address.
        addr: String,
        /// What to check about TLS.
        tls_hint: &'static str,
    },
    /// The TLS handshake or the login failed.
    #[error(transparent)]
    Login(#[from] LoginError),
    /// The leader of a partition is unreachable.
    #[error(
        "the leader of {partition}, broker {broker} at {addr}, is unreachable: {why}. A new leader \
         is elected once a majority of the nodes is up and one of them has an in-sync replica. \
         Check `highwater cluster status`, and `highwater doctor` if the broker is up."
    )]
    LeaderUnreachable {
        /// The partition, such as `orders-0`.
        partition: String,
        /// The leader's broker id.
        broker: i32,
        /// The leader's address.
        addr: String,
        /// The OS error message.
        why: String,
    },
    /// A group or transaction coordinator is unreachable, although other brokers respond.
    #[error(
        "the coordinator of {subject}, broker {broker} at {addr}, is unreachable: {why}. Another \
         broker takes over once a majority of the nodes is up. Check `highwater cluster status`, \
         and `highwater doctor` if the broker is up."
    )]
    CoordinatorUnreachable {
        /// What the broker coordinates, such as `group "billing"`.
        subject: String,
        /// The coordinator's broker id.
        broker: i32,
        /// The coordinator's address.
        addr: String,
        /// The OS error message.
        why: String,
    },
    /// The connection was lost before the response arrived; the request's outcome is unknown.
    #[error(
        "lost the connection to {addr}: {why}. The broker may have stopped, or may be waiting for \
         other nodes of its cluster. Check its output and retry."
    )]
    Broken {
        /// The broker's address.
        addr: String,
        /// The OS error message.
        why: String,
    },
    /// The request timed out; its outcome is unknown.
    #[error(
        "no response from {addr} within {seconds} seconds. The broker may be overloaded or \
         stopped; try again."
    )]
    TimedOut {
        /// The broker's address.
        addr: String,
        /// The timeout.
        seconds: u64,
    },
    /// A request that needs the controller got no response, and the broker knows of no controller.
    /// The request may still take effect later.
    #[error(
        "no controller: a majority of the voters must be up. See `highwater cluster status`. If \
         they come back within seconds, the request may still take effect."
    )]
    NoController,
    /// The broker cannot serve a request about MQTT, usually for lack of a session coordinator.
    #[error(
        "cannot {what}: {why}. A majority of the nodes must be up. Check `highwater cluster \
         status` and retry."
    )]
    Unavailable {
        /// The attempted operation, such as `list the sessions`.
        what: String,
        /// The broker's reason.
        why: String,
    },
    /// The topic of this name has another id than when the command started.
    #[error(
        "topic {0:?} was deleted and created again, so the offsets of this command no longer \
         apply. Run the command again to read the new topic."
    )]
    TopicRecreated(String),
    /// Fetched records do not decode, or fail their checksum.
    #[error(
        "{addr} returned corrupt records for {why}. Try again, or run `highwater log verify` on \
         its data directory to check whether the disk is the cause."
    )]
    Corrupt {
        /// The broker's address.
        addr: String,
        /// The partition and the decoding error.
        why: String,
    },
    /// The response does not follow the Kafka protocol.
    #[error("invalid Kafka response from {addr}: {why}. Check the port.")]
    Malformed {
        /// The broker's address.
        addr: String,
        /// The protocol violation.
        why: String,
    },
    /// The broker and this client have no version of the request in common.
    #[error("the broker at {addr} supports no version of {api} that this client can use")]
    UnsupportedVersion {
        /// The broker's address.
        addr: String,
        /// The API name.
        api: String,
    },
    /// The broker at this address does not advertise the APIs of share groups.
    #[error("the broker at {0} does not serve share groups. Apache Kafka serves them from 4.2 on.")]
    NoShareGroups(String),
    /// The broker responded with an error code.
    #[error("cannot {what}: {} ({code}){}", code_name(*code), explained(*code, .message.as_deref()))]
    Rejected {
        /// The attempted operation, such as `create topic "a"`.
        what: String,
        /// Kafka's error code.
        code: i16,
        /// The broker's error message, if any.
        message: Option<String>,
    },
}

impl ClientError {
    /// Converts a response's error code into a result.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] unless `code` is 0.
    pub fn check(what: impl Into<String>, code: i16, message: Option<String>) -> Result<(), Self> {
        if code == 0 {
            return Ok(());
        }
        Err(Self::Rejected {
            what: what.into(),
            code,
            message,
        })
    }

    /// Whether the same request may succeed a moment later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Closed { .. }
            | Self::Broken { .. }
            | Self::TimedOut { .. }
            | Self::Unavailable { .. }
            | Self::NoController => true,
            Self::Rejected { code, .. } => {
                ResponseError::try_from_code(*code).is_some_and(|error| {
                    error.is_retriable() || error == ResponseError::ConcurrentTransactions
                })
            }
            Self::Connect { .. }
            | Self::LeaderUnreachable { .. }
            | Self::CoordinatorUnreachable { .. }
            | Self::Login(_)
            | Self::TopicRecreated(_)
            | Self::Corrupt { .. }
            | Self::Malformed { .. }
            | Self::NoShareGroups(_)
            | Self::UnsupportedVersion { .. } => false,
        }
    }

    /// Whether a failover explains the error: a broker does not respond, or it responds with
    /// LEADER_NOT_AVAILABLE (5), NOT_LEADER_OR_FOLLOWER (6), REQUEST_TIMED_OUT (7) or
    /// NOT_CONTROLLER (41).
    #[must_use]
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Rejected { code, .. } => [5, 6, 7, 41].contains(code),
            _ => self.is_retriable() || self.is_unreachable(),
        }
    }

    /// Whether the broker responded, with an error code.
    #[must_use]
    pub fn is_rejection(&self) -> bool {
        matches!(self, Self::Rejected { .. })
    }

    /// Whether a compare-and-set has found another value.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Rejected { code, .. } if *code == ResponseError::InvalidUpdateVersion.code())
    }

    /// Whether the ACLs do not allow the request.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Rejected { code, .. } if is_denial(*code))
    }

    /// Whether the error is SECURITY_DISABLED: the brokers have no authorizer.
    #[must_use]
    pub fn is_security_disabled(&self) -> bool {
        matches!(self, Self::Rejected { code, .. } if *code == ResponseError::SecurityDisabled.code())
    }

    /// Whether a group member must join again: ILLEGAL_GENERATION (22), UNKNOWN_MEMBER_ID (25),
    /// REBALANCE_IN_PROGRESS (27) or MEMBER_ID_REQUIRED (79).
    #[must_use]
    pub fn needs_rejoin(&self) -> bool {
        matches!(self, Self::Rejected { code, .. } if [22, 25, 27, 79].contains(code))
    }

    /// Whether the error is OFFSET_OUT_OF_RANGE.
    #[must_use]
    pub fn is_out_of_range(&self) -> bool {
        matches!(self, Self::Rejected { code: 1, .. })
    }

    /// Whether the error is MESSAGE_TOO_LARGE.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Rejected { code: 10, .. })
    }

    /// Whether the error is UNKNOWN_TOPIC_OR_PARTITION.
    #[must_use]
    pub fn is_unknown_topic(&self) -> bool {
        matches!(self, Self::Rejected { code: 3, .. })
    }

    /// Whether the batch may have been appended despite this error. True after a lost connection or
    /// a timeout, and for NOT_LEADER_OR_FOLLOWER (6), REQUEST_TIMED_OUT (7),
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND (20) and KAFKA_STORAGE_ERROR (56).
    #[must_use]
    pub fn may_have_written(&self) -> bool {
        match self {
            Self::Broken { .. } | Self::TimedOut { .. } => true,
            Self::Rejected { code, .. } => [6, 7, 20, 56].contains(code),
            _ => false,
        }
    }

    /// Whether the request was never sent because the broker is unreachable.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Connect { .. }
                | Self::Closed { .. }
                | Self::LeaderUnreachable { .. }
                | Self::CoordinatorUnreachable { .. }
        )
    }
}

/// What to check after a connection attempt that failed with the OS error message `why`.
fn connect_advice(why: &str) -> &'static str {
    // The standard library has no error kind for a failed name lookup.
    if why.starts_with("failed to lookup address") {
        return "Check the host name. If it is not from --bootstrap, a broker advertises it: check \
                that broker's --advertised. `highwater doctor` finds the broken hop.";
    }
    "Is a broker running there? Start one with `highwater start`, or specify another with \
     --bootstrap HOST:PORT. `highwater doctor` finds the broken hop."
}

/// The broker's error message if there is one, otherwise advice for the error code.
fn explained(code: i16, message: Option<&str>) -> String {
    let advice = match (message, ResponseError::try_from_code(code)) {
        (_, Some(ResponseError::SecurityDisabled)) => {
            "authorization is off. Start the brokers with authorizer.enable=true"
        }
        (Some(text), _) => text,
        (None, _) if is_denial(code) => "the ACLs do not allow it; see `highwater acl --help`",
        (None, Some(ResponseError::UnknownTopicOrPartition)) => {
            "`highwater topic list` shows the topics, `highwater topic create NAME` creates one"
        }
        (None, Some(ResponseError::UnknownTopicId)) => "the topic was deleted",
        (None, Some(ResponseError::NonEmptyGroup | ResponseError::UnknownMemberId)) => {
            "the group has members; stop its consumers first"
        }
        (None, Some(ResponseError::GroupIdNotFound)) => "`highwater group list` shows the groups",
        (None, Some(ResponseError::TransactionalIdNotFound)) => {
            "`highwater txn list` shows the transactional ids"
        }
        (None, Some(ResponseError::ConcurrentTransactions)) => {
            "the coordinator is still writing markers; `highwater txn describe` shows the \
             partitions that lack one"
        }
        (None, _) => return String::new(),
    };
    format!(": {advice}")
}

/// Kafka's name of an error code, such as `UNKNOWN_TOPIC_OR_PARTITION`.
#[must_use]
pub fn code_name(code: i16) -> String {
    let Some(error) = ResponseError::try_from_code(code) else {
        return "NONE".to_owned();
    };
    if let ResponseError::Unknown(_) = error {
        return "UNKNOWN_ERROR".to_owned();
    }
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_have_their_kafka_names() {
        assert_eq!(code_name(3), "UNKNOWN_TOPIC_OR_PARTITION");
        assert_eq!(code_name(36), "TOPIC_ALREADY_EXISTS");
        assert_eq!(code_name(9999), "UNKNOWN_ERROR");
    }
}
