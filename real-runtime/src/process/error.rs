//! The error with which the broker process ends.

/// The exit code for corrupt data on disk.
pub const EXIT_CORRUPT: u8 = 6;

/// Why the broker process could not start, or did not shut down cleanly.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ProcessError {
    /// The class of the error, which selects the exit code.
    pub kind: ProcessErrorKind,
    /// What happened, why, and what the operator should do.
    pub message: String,
}

/// The class of a [`ProcessError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessErrorKind {
    /// The environment failed: a port, the disk, or a limit of the process.
    Failed,
    /// A flag or a setting is invalid.
    Usage,
    /// Data on disk is corrupt.
    Corrupt,
}

impl ProcessError {
    pub(super) fn failed(message: impl Into<String>) -> Self {
        Self {
            kind: ProcessErrorKind::Failed,
            message: message.into(),
        }
    }

    pub(super) fn usage(message: impl Into<String>) -> Self {
        Self {
            kind: ProcessErrorKind::Usage,
            message: message.into(),
        }
    }
}
