//! The directory that `log dump` and `log verify` read: Kafka's or Highwater's.

use std::path::Path;

use highwater_kafka_log::{
    Batch, DataDir, Fault, FaultKind, Faults, Partition, PartitionDir, ReadError, Start, Summary,
};
use highwater_real_runtime::disk::META_FILE;
use highwater_real_runtime::text;
use highwater_record::StoredBatch;
use highwater_types::TopicId;

use crate::ToolError;
use crate::logs::Logs;
use crate::sealed::LogStarts;
use crate::stored::StoredLog;

/// Receives a batch, with its stored form if it is Highwater's. Returns whether to continue.
pub type Visitor<'a> =
    dyn FnMut(&Batch<'_>, Option<&StoredBatch<'_>>) -> Result<bool, ToolError> + 'a;

/// The log of one partition, in either format.
pub trait PartitionLog {
    /// The topic and partition number.
    fn id(&self) -> (&str, u32);

    /// The topic id, if a file records it.
    fn topic_id(&self) -> Option<TopicId>;

    /// The size of all segments, in bytes.
    fn log_len(&self) -> u64;

    /// Reads and verifies the whole log.
    fn summary(&self) -> Result<Summary, ToolError>;

    /// Passes the valid batches from `start` on to `visit`, and returns the faults met on the way.
    /// With `may_seek`, the indexes decide where reading starts.
    fn visit(
        &self,
        start: Start,
        may_seek: bool,
        visit: &mut Visitor<'_>,
    ) -> Result<Faults, ToolError>;
}

/// A data directory or a partition directory.
pub enum Directory {
    /// A directory of Apache Kafka.
    Kafka(DataDir),
    /// A directory of Highwater.
    Highwater(Logs, LogStarts),
}

impl Directory {
    /// Tells the two kinds apart by the files in `path`.
    pub fn open(path: &Path) -> Result<Self, ToolError> {
        if path.is_dir() && !path.join(META_FILE).is_file() {
            match DataDir::open(path) {
                Err(ReadError::NotKafka { .. }) => {}
                opened => return Ok(Self::Kafka(opened?)),
            }
        }
        let logs = Logs::open(path)?;
        let log_starts = LogStarts::read(logs.disk());
        Ok(Self::Highwater(logs, log_starts))
    }

    /// Passes the partitions to `visit`, by topic and number, while it returns `true`.
    ///
    /// # Errors
    /// If any partition cannot be read. `on_error` got the reason, and the others were visited.
    pub fn for_each(
        &self,
        on_error: &dyn Fn(&ToolError),
        visit: &mut dyn FnMut(&dyn PartitionLog) -> Result<bool, ToolError>,
    ) -> Result<(), ToolError> {
        let mut failed = 0;
        let mut continues = |result: Result<bool, ToolError>| {
            result.unwrap_or_else(|failure| {
                on_error(&failure);
                failed += 1;
                true
            })
        };
        let _ = match self {
            Self::Kafka(dir) => dir.partitions.iter().all(|dir| {
                let log = dir.open().map_err(ToolError::from);
                continues(log.and_then(|log| visit(&KafkaLog { dir, log })))
            }),
            Self::Highwater(logs, log_starts) => StoredLog::all(logs, log_starts)
                .iter()
                .all(|log| log.is_leftover() || continues(visit(log))),
        };
        match failed {
            0 => Ok(()),
            _ => Err(ToolError::failed(format!(
                "the output is incomplete for {}.",
                text::count(failed, "partition")
            ))),
        }
    }

    /// The faults beside the partitions.
    pub fn faults(&self) -> Faults {
        let (logs, log_starts) = match self {
            Self::Kafka(dir) => return dir.faults.clone(),
            Self::Highwater(logs, log_starts) => (logs, log_starts),
        };
        let mut faults = Faults::default();
        for log in StoredLog::all(logs, log_starts) {
            if log.is_leftover() {
                let name = log.name.to_owned();
                let detail = "the log of a topic that no longer exists";
                faults.push(Fault::new(name, 0, FaultKind::Leftover, detail));
            }
        }
        faults
    }
}

struct KafkaLog<'a> {
    dir: &'a PartitionDir,
    log: Partition,
}

impl PartitionLog for KafkaLog<'_> {
    fn id(&self) -> (&str, u32) {
        (&self.dir.topic, self.dir.partition)
    }

    fn topic_id(&self) -> Option<TopicId> {
        self.log.topic_id
    }

    fn log_len(&self) -> u64 {
        self.log.log_len()
    }

    fn summary(&self) -> Result<Summary, ToolError> {
        Ok(self.log.read(Start::LogStart).finish()?)
    }

    fn visit(
        &self,
        start: Start,
        may_seek: bool,
        visit: &mut Visitor<'_>,
    ) -> Result<Faults, ToolError> {
        let mut reader = if may_seek {
            self.log.seek(start)
        } else {
            self.log.read(start)
        };
        while let Some(batch) = reader.next_batch()?
            && visit(&batch, None)?
        {}
        Ok(reader.faults().clone())
    }
}
