//! The error of a startup or a shutdown.

/// Why a broker could not start, or did not shut down cleanly.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct NodeError {
    /// The class of the error.
    pub kind: NodeErrorKind,
    /// What happened, why, and what the operator should do.
    pub message: String,
}

/// The class of a [`NodeError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeErrorKind {
    /// The environment failed: a port, the disk, or a limit of the process.
    Failed,
    /// A flag or a setting is invalid.
    Usage,
    /// Data on disk is corrupt.
    Corrupt,
}

impl NodeError {
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self {
            kind: NodeErrorKind::Failed,
            message: message.into(),
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self {
            kind: NodeErrorKind::Usage,
            message: message.into(),
        }
    }
}
