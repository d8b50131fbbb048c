//! Errors of the environment, as opposed to faults in the content of a file.

use std::io;
use std::path::{Path, PathBuf};

/// A directory or a partition cannot be read. The operator acts next.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A file system operation failed.
    #[error("cannot read {}: {source}. {}", path.display(), advice(source))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The directory contains none of Kafka's files.
    #[error("{} is not a Kafka data directory. Specify a directory of the broker's log.dirs.",
        path.display())]
    NotKafka {
        /// The directory.
        path: PathBuf,
    },
    /// Reading on would take more memory than the reader allows itself.
    #[error("{} has more than {max} {what}, which is not supported.", path.display())]
    TooMany {
        /// The directory.
        path: PathBuf,
        /// What was counted, in the plural.
        what: &'static str,
        /// The limit.
        max: usize,
    },
}

impl ReadError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        Self::Io { path, source }
    }

    pub(crate) fn too_many(path: &Path, what: &'static str, max: usize) -> Self {
        let path = path.to_owned();
        Self::TooMany { path, what, max }
    }
}

fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "Run the command as a user who may read it.",
        io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => {
            "Check the path, and that no broker is using the directory."
        }
        _ => "Check the path and the disk.",
    }
}
