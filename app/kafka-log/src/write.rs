//! Writes partition directories and checkpoint files that a Kafka broker loads without recovery.
//!
//! After a clean shutdown Kafka trusts the indexes, the aborted transactions and the producer
//! snapshots without reading a batch, so [`PartitionWriter`] writes all of them.

mod partition_writer;
mod producers;
mod segment_writer;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use highwater_protocol_kafka::batch::BatchError;
use highwater_types::{Offset, TopicPartition};

pub use partition_writer::{PartitionOptions, PartitionWriter, WrittenLog};

/// The files of an export that are not Kafka's. A broker ignores them, and so does the reader.
pub mod restore_file {
    /// The script that loads the export into a Kafka cluster.
    pub const SCRIPT: &str = "restore.sh";
    /// One line of arguments for `kafka-topics.sh --create` per topic.
    pub const TOPICS: &str = "topics.txt";
    /// Like [`TOPICS`], with the settings that only Highwater has.
    pub const OWN_SETTINGS: &str = "highwater-settings.txt";
    /// One group id per line.
    pub const GROUPS: &str = "groups.txt";
    /// The input of `kafka-consumer-groups.sh --reset-offsets --from-file`.
    pub const GROUP_OFFSETS: &str = "group-offsets.csv";

    /// Like [`GROUP_OFFSETS`], with the start offsets of share groups.
    pub const SHARE_OFFSETS: &str = "share-offsets.csv";
    /// One `KEY=VALUE GROUP` per line.
    pub const GROUP_SETTINGS: &str = "group-settings.txt";

    pub(crate) const ALL: [&str; 7] = [
        SCRIPT,
        TOPICS,
        OWN_SETTINGS,
        GROUPS,
        GROUP_OFFSETS,
        SHARE_OFFSETS,
        GROUP_SETTINGS,
    ];
}

/// Why a partition directory could not be written. The directory is incomplete: remove it.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// A file operation failed. The operator must free space or fix the permissions.
    #[error("cannot write {}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The input is not a sequence of v2 batches.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A batch overlaps the previous one, or has a negative offset range.
    #[error("the batch at offset {base_offset} is out of order: the log ends at offset {end}")]
    Order {
        /// The base offset of the batch.
        base_offset: i64,
        /// The end offset of the previous batch.
        end: i64,
    },
}

/// Writes `log-start-offset-checkpoint`, `recovery-point-offset-checkpoint` and
/// `replication-offset-checkpoint` into the data directory `dir`, and fsyncs them. Every record of
/// `logs` counts as flushed and committed.
///
/// # Errors
/// [`WriteError::Io`], also if one of the files exists.
pub fn write_checkpoints(
    dir: &Path,
    logs: &[(TopicPartition, WrittenLog)],
) -> Result<(), WriteError> {
    let write = |name: &str, offset_of: fn(&WrittenLog) -> Offset| {
        let mut lines = Vec::new();
        for (of, log) in logs {
            lines.push(format!("{} {} {}", of.topic, of.partition, offset_of(log)));
        }
        write_file(&dir.join(name), checkpoint_text(&lines).as_bytes())
    };
    write("log-start-offset-checkpoint", |log| log.start)?;
    write("recovery-point-offset-checkpoint", |log| log.end)?;
    write("replication-offset-checkpoint", |log| log.end)
}

/// Creates the file `path` with `content`, which is durable once its directory is fsynced.
///
/// # Errors
/// [`WriteError::Io`], also if the file exists.
pub fn write_file(path: &Path, content: &[u8]) -> Result<(), WriteError> {
    let mut file = File::create_new(path).map_err(at(path))?;
    if !content.is_empty() {
        file.write_all(content).map_err(at(path))?;
        file.sync_data().map_err(at(path))?;
    }
    Ok(())
}

/// Makes the entries of the directory `path` durable.
fn sync_dir(path: &Path) -> Result<(), WriteError> {
    let dir = File::open(path).map_err(at(path))?;
    dir.sync_all().map_err(at(path))
}

/// The format of all checkpoint files: version 0, the number of entries, one entry per line.
fn checkpoint_text(lines: &[String]) -> String {
    let mut text = format!("0\n{}\n", lines.len());
    for line in lines {
        text.push_str(line);
        text.push('\n');
    }
    text
}

/// Attaches `path` to an I/O error.
fn at(path: &Path) -> impl FnOnce(io::Error) -> WriteError {
    move |source| WriteError::Io {
        path: path.to_owned(),
        source,
    }
}
