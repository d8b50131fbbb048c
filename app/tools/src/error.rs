//! The error with which a tool ends.

use std::io;

/// Why a tool failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ToolError {
    /// The class of the error.
    pub kind: ToolErrorKind,
    /// What happened, why, and what the operator should do.
    pub message: String,
}

/// The class of a [`ToolError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToolErrorKind {
    /// The environment failed, or a directory is not in the required state.
    Failed,
    /// The arguments are invalid.
    Usage,
    /// Data on disk is corrupt.
    Corrupt,
}

impl ToolError {
    /// An error of the class [`ToolErrorKind::Failed`].
    #[must_use]
    pub fn failed(message: impl Into<String>) -> Self {
        Self {
            kind: ToolErrorKind::Failed,
            message: message.into(),
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self {
            kind: ToolErrorKind::Usage,
            message: message.into(),
        }
    }
}

impl From<highwater_kafka_log::ReadError> for ToolError {
    fn from(error: highwater_kafka_log::ReadError) -> Self {
        Self::failed(error.to_string())
    }
}

impl From<io::Error> for ToolError {
    /// For errors of the caller's output, such as a closed pipe.
    fn from(error: io::Error) -> Self {
        Self::failed(format!(
            "cannot read the input or write the output: {error}"
        ))
    }
}
