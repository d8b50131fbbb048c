//! What can go wrong between the command line and a broker.

use kafka_protocol::error::ResponseError;

/// A request that did not get the answer it wanted.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Nobody answers at the address.
    #[error(
        "cannot connect to {addr}: {why}. Is the broker running there? Start one with `highwater start`, or name another with --bootstrap HOST:PORT."
    )]
    Connect {
        /// Where.
        addr: String,
        /// What the system said.
        why: String,
    },
    /// Somebody accepts connections at the address and closes them before the first answer.
    #[error(
        "the broker at {addr} closes connections at once. It serves nobody before more than half of the nodes of its cluster are up, and all of a new one: look at its output and try again."
    )]
    Closed {
        /// Where.
        addr: String,
    },
    /// Nobody answers where the leader of a partition should be.
    #[error(
        "the leader of {partition}, broker {broker} at {addr}, is away: {why}. Another one leads once more than half of the nodes are up and one of them has an in-sync replica: `highwater cluster status` shows who is there."
    )]
    LeaderAway {
        /// The partition, such as `orders-0`.
        partition: String,
        /// The leader's number.
        broker: i32,
        /// Where it should be.
        addr: String,
        /// What the system said.
        why: String,
    },
    /// Nobody answers where the coordinator of a group should be, though other brokers do.
    #[error(
        "the coordinator of {groups}, broker {broker} at {addr}, is away: {why}. Another one takes over once more than half of the nodes are up: `highwater cluster status` shows who is there."
    )]
    CoordinatorAway {
        /// Whose coordinator, such as `group "billing"`.
        groups: String,
        /// The coordinator's number.
        broker: i32,
        /// Where it should be.
        addr: String,
        /// What the system said.
        why: String,
    },
    /// The connection broke while an answer was awaited; whether the request acted is unknown.
    #[error(
        "the connection to {addr} broke: {why}. The broker may have stopped, or wait for other nodes of its cluster; look at its output and try again."
    )]
    Broken {
        /// Where.
        addr: String,
        /// What the system said.
        why: String,
    },
    /// No answer in time; whether the request acted is unknown.
    #[error(
        "no answer from {addr} within {seconds} seconds. The broker may be overloaded or stopped; try again."
    )]
    TimedOut {
        /// Where.
        addr: String,
        /// The limit.
        seconds: u64,
    },
    /// No answer for a while to a request that needs the controller, and the broker knows none;
    /// the request may act later.
    #[error(
        "no controller: more than half of the voting nodes must be up. See `highwater cluster status`. If they are back within seconds, what was asked may still be done."
    )]
    NoController,
    /// Fetched records do not decode, or fail their checksum.
    #[error(
        "{addr} sent damaged records of {why}. Try again; `highwater log verify` on its data folder tells whether the disk is the cause."
    )]
    Damaged {
        /// Where.
        addr: String,
        /// The partition, and what is wrong.
        why: String,
    },
    /// The broker's answer is not Kafka's protocol.
    #[error("{addr} answers, but not as a Kafka broker does: {why}. Check the port.")]
    Malformed {
        /// Where.
        addr: String,
        /// What is wrong with it.
        why: String,
    },
    /// The broker does not serve the request in a version that this client speaks.
    #[error("the broker at {addr} does not serve {api} in a version that this client speaks")]
    NotServed {
        /// Where.
        addr: String,
        /// The request.
        api: String,
    },
    /// The broker answered with an error.
    #[error("cannot {what}: {} ({code}){}", code_name(*code), explained(*code, .message.as_deref()))]
    Refused {
        /// What was wanted, such as `create topic "a"`.
        what: String,
        /// Kafka's error code.
        code: i16,
        /// What the broker said, if anything.
        message: Option<String>,
    },
}

impl ClientError {
    /// The error of an answer, if it has one.
    pub(super) fn check(
        what: impl Into<String>,
        code: i16,
        message: Option<String>,
    ) -> Result<(), Self> {
        if code == 0 {
            return Ok(());
        }
        Err(Self::Refused {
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
            | Self::NoController => true,
            Self::Refused { code, .. } => {
                ResponseError::try_from_code(*code).is_some_and(|error| error.is_retriable())
            }
            Self::Connect { .. }
            | Self::LeaderAway { .. }
            | Self::CoordinatorAway { .. }
            | Self::Damaged { .. }
            | Self::Malformed { .. }
            | Self::NotServed { .. } => false,
        }
    }

    /// Whether the broker refused a batch for its size, which is MESSAGE_TOO_LARGE.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Refused { code: 10, .. })
    }

    /// Whether there is no such topic, which is UNKNOWN_TOPIC_OR_PARTITION.
    #[must_use]
    pub fn is_unknown_topic(&self) -> bool {
        matches!(self, Self::Refused { code: 3, .. })
    }

    /// Whether a batch may be in the log in spite of this error: the connection broke, or the
    /// leader was not sure of its disk (56), of the other replicas (7, 20), or of still being the
    /// leader (6).
    #[must_use]
    pub fn may_have_written(&self) -> bool {
        match self {
            Self::Broken { .. } | Self::TimedOut { .. } => true,
            Self::Refused { code, .. } => [6, 7, 20, 56].contains(code),
            _ => false,
        }
    }

    /// Whether the request was not even sent, because nobody answers.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Connect { .. }
                | Self::Closed { .. }
                | Self::LeaderAway { .. }
                | Self::CoordinatorAway { .. }
        )
    }
}

/// What the broker said, else what to do.
fn explained(code: i16, message: Option<&str>) -> String {
    let advice = match (message, ResponseError::try_from_code(code)) {
        (Some(text), _) => text,
        (None, Some(ResponseError::UnknownTopicOrPartition)) => {
            "`highwater topic list` shows the topics, `highwater topic create NAME` makes one"
        }
        (None, Some(ResponseError::NonEmptyGroup | ResponseError::UnknownMemberId)) => {
            "the group has members; stop its consumers first"
        }
        (None, Some(ResponseError::GroupIdNotFound)) => "`highwater group list` shows the groups",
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
    fn codes_have_kafkas_names() {
        assert_eq!(code_name(3), "UNKNOWN_TOPIC_OR_PARTITION");
        assert_eq!(code_name(36), "TOPIC_ALREADY_EXISTS");
        assert_eq!(code_name(9999), "UNKNOWN_ERROR");
    }
}
