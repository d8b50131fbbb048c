//! Command failures: an error message and an exit code.

use std::{fmt, io};

use highwater_client::admin::AdminError;
use highwater_client::kafka::ClientError;
use highwater_client::login::LoginError;
use highwater_client::mqtt::MqttError;
use highwater_node::{NodeError, NodeErrorKind};
use highwater_protocol_mqtt::ReasonCode;
use highwater_tools::{ToolError, ToolErrorKind};
use kafka_protocol::error::ResponseError;

/// Exit codes, the same for every command.
pub mod exit {
    /// The operation failed.
    pub const FAILED: u8 = 1;
    /// Invalid command line or setting.
    pub const USAGE: u8 = 2;
    /// No broker is reachable.
    pub const NO_CONNECTION: u8 = 3;
    /// The broker denied authentication or authorisation.
    pub const NOT_AUTHORISED: u8 = 4;
    /// The operation timed out.
    pub const TIMED_OUT: u8 = 5;
    /// Data on disk is corrupt.
    pub const CORRUPT: u8 = 6;
    /// `apply --dry-run` has found differences.
    pub const DRIFT: u8 = 7;
}

/// A command that failed.
#[derive(Debug)]
pub struct Failure {
    /// The exit code, one of [`exit`].
    pub code: u8,
    /// What happened, why, and what to do.
    pub message: String,
}

impl Failure {
    /// The operation failed.
    #[must_use]
    pub fn failed(message: impl Into<String>) -> Self {
        Self {
            code: exit::FAILED,
            message: message.into(),
        }
    }

    /// Only an exit code, for a negative result that the command has already printed.
    #[must_use]
    pub fn silent(code: u8) -> Self {
        let message = String::new();
        Self { code, message }
    }

    /// The command line is invalid.
    #[must_use]
    pub fn usage(message: impl Into<String>) -> Self {
        Self {
            code: exit::USAGE,
            message: message.into(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        let code = match error.kind {
            NodeErrorKind::Failed => exit::FAILED,
            NodeErrorKind::Usage => exit::USAGE,
            NodeErrorKind::Corrupt => exit::CORRUPT,
        };
        Self {
            code,
            message: error.message,
        }
    }
}

impl From<ToolError> for Failure {
    fn from(error: ToolError) -> Self {
        let code = match error.kind {
            ToolErrorKind::Failed => exit::FAILED,
            ToolErrorKind::Usage => exit::USAGE,
            ToolErrorKind::Corrupt => exit::CORRUPT,
        };
        Self {
            code,
            message: error.message,
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let code = match &error {
            ClientError::Connect { .. }
            | ClientError::Closed { .. }
            | ClientError::LeaderUnreachable { .. }
            | ClientError::CoordinatorUnreachable { .. } => exit::NO_CONNECTION,
            ClientError::TimedOut { .. }
            | ClientError::NoController
            | ClientError::Unavailable { .. } => exit::TIMED_OUT,
            ClientError::Login(error) => exit_code_for_login(error),
            ClientError::Rejected { code, .. } => exit_code_for(*code),
            ClientError::Corrupt { .. } => exit::CORRUPT,
            ClientError::Broken { .. }
            | ClientError::TopicRecreated(_)
            | ClientError::NoShareGroups(_)
            | ClientError::Malformed { .. }
            | ClientError::UnsupportedVersion { .. } => exit::FAILED,
        };
        Self {
            code,
            message: error.to_string(),
        }
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let code = match error {
            AdminError::Client(error) => return error.into(),
            AdminError::Rule(_) | AdminError::Bridge(_) => exit::USAGE,
            AdminError::BridgeDenied { .. } => exit::FAILED,
            AdminError::RulesNotApplied(_) => exit::TIMED_OUT,
            AdminError::UnknownRule(_)
            | AdminError::Changed { .. }
            | AdminError::BridgeExists(_)
            | AdminError::BridgeNotBlocked(_)
            | AdminError::UnknownBridge(_)
            | AdminError::GroupNotEmpty { .. } => exit::FAILED,
        };
        Self {
            code,
            message: error.to_string(),
        }
    }
}

fn exit_code_for(code: i16) -> u8 {
    match ResponseError::try_from_code(code) {
        Some(ResponseError::RequestTimedOut) => exit::TIMED_OUT,
        Some(ResponseError::CorruptMessage) => exit::CORRUPT,
        Some(
            ResponseError::TopicAuthorizationFailed
            | ResponseError::GroupAuthorizationFailed
            | ResponseError::ClusterAuthorizationFailed
            | ResponseError::TransactionalIdAuthorizationFailed
            | ResponseError::SaslAuthenticationFailed,
        ) => exit::NOT_AUTHORISED,
        _ => exit::FAILED,
    }
}

impl From<LoginError> for Failure {
    fn from(error: LoginError) -> Self {
        Self {
            code: exit_code_for_login(&error),
            message: error.to_string(),
        }
    }
}

fn exit_code_for_login(error: &LoginError) -> u8 {
    match error {
        LoginError::File { .. } | LoginError::NoRoots => exit::USAGE,
        LoginError::TlsRequired { .. } | LoginError::Tls { .. } => exit::NO_CONNECTION,
        LoginError::LoginRequired { .. }
        | LoginError::NoSasl { .. }
        | LoginError::Mechanism { .. }
        | LoginError::Rejected { .. }
        | LoginError::Unverified { .. } => exit::NOT_AUTHORISED,
    }
}

impl From<MqttError> for Failure {
    fn from(error: MqttError) -> Self {
        let code = match &error {
            MqttError::Connect { .. } | MqttError::Closed { .. } => exit::NO_CONNECTION,
            MqttError::Login(error) => exit_code_for_login(error),
            MqttError::TimedOut { .. } => exit::TIMED_OUT,
            MqttError::ConnectRejected { cause, .. } => match cause.code {
                ReasonCode::SERVER_UNAVAILABLE | ReasonCode::SERVER_BUSY => exit::NO_CONNECTION,
                code => exit_code_for_reason(code),
            },
            MqttError::Denied { .. } => exit::NOT_AUTHORISED,
            MqttError::Rejected { cause, .. } | MqttError::Disconnected { cause, .. } => {
                exit_code_for_reason(cause.code)
            }
            MqttError::Broken { .. } | MqttError::Malformed { .. } | MqttError::TooLarge { .. } => {
                exit::FAILED
            }
        };
        Self {
            code,
            message: error.to_string(),
        }
    }
}

fn exit_code_for_reason(code: ReasonCode) -> u8 {
    match code {
        ReasonCode::NOT_AUTHORIZED
        | ReasonCode::BAD_USER_NAME_OR_PASSWORD
        | ReasonCode::BAD_AUTHENTICATION_METHOD => exit::NOT_AUTHORISED,
        _ => exit::FAILED,
    }
}

impl From<io::Error> for Failure {
    /// For errors on standard input and output only, such as a closed terminal or pipe. A writer may also
    /// have wrapped a failure of its own.
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| {
            Self::failed(format!(
                "cannot read the input or write the output: {error}"
            ))
        })
    }
}
