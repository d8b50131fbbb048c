//! One of a Kafka broker's `log.dirs`: its partitions and the files beside them.

use std::fs;
use std::path::{Path, PathBuf};

use highwater_types::Offset;

use crate::checkpoint::{self, Content};
use crate::file_name::{self, FileKind, FileName};
use crate::metadata::METADATA_TOPIC;
use crate::{Compaction, Fault, FaultKind, Faults, Partition, ReadError};

const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";
const LOG_START_CHECKPOINT: &str = "log-start-offset-checkpoint";

/// The checkpoints with one offset per partition, and the field that each is read into.
const CHECKPOINTS: [(&str, fn(&mut PartitionDir) -> &mut Option<Offset>); 3] = [
    (LOG_START_CHECKPOINT, |dir| &mut dir.log_start),
    ("recovery-point-offset-checkpoint", |dir| {
        &mut dir.recovery_point
    }),
    ("replication-offset-checkpoint", |dir| {
        &mut dir.high_watermark
    }),
];

/// What else Kafka keeps in a data directory.
const OTHER_NAMES: [&str; 6] = [
    CLEAN_SHUTDOWN,
    ".lock",
    "bootstrap.checkpoint",
    CLEANER_CHECKPOINT,
    "meta.properties",
    "remote-log-index-cache",
];

const PARTITIONS_MAX: usize = 100_000;

/// A Kafka data directory.
#[derive(Clone, Debug)]
pub struct DataDir {
    /// The data directory; the parent, if a partition directory was opened.
    pub path: PathBuf,
    /// The partition directories, by topic and then number. `__cluster_metadata-0` is one of them.
    pub partitions: Vec<PartitionDir>,
    /// Whether `.kafka_cleanshutdown` exists, so that everything was flushed.
    pub is_clean_shutdown: bool,
    /// Whether `log-start-offset-checkpoint` is unreadable, so that deleted records may reappear.
    pub has_lost_log_starts: bool,
    /// The faults beside the partition directories. None is of class `corrupt`.
    pub faults: Faults,
}

/// A partition directory that has been listed but not opened.
#[derive(Clone, Debug)]
pub struct PartitionDir {
    /// The topic.
    pub topic: String,
    /// The partition number, at most `i32::MAX`.
    pub partition: u32,
    /// The directory.
    pub path: PathBuf,
    /// As in [`DataDir`].
    pub is_clean_shutdown: bool,
    /// The entry in `log-start-offset-checkpoint`. See [`Partition::log_start`] for the log start.
    pub log_start: Option<Offset>,
    /// The entry in `recovery-point-offset-checkpoint`. It lags after a crash.
    pub recovery_point: Option<Offset>,
    /// The entry in `replication-offset-checkpoint`. It lags after a crash.
    pub high_watermark: Option<Offset>,
    /// What `cleaner-offset-checkpoint` says.
    pub compaction: Compaction,
}

impl DataDir {
    /// Lists a data directory. If `path` is a partition directory, the result has only that
    /// partition, with the checkpoints of the parent directory; a copy that is not named `TOPIC-N`
    /// counts as partition 0 of a topic with the directory's name.
    ///
    /// # Errors
    /// [`ReadError::NotKafka`] if `path` is neither; else see [`ReadError`].
    pub fn open(path: &Path) -> Result<Self, ReadError> {
        let has = |name: &str| path.join(name).is_file();
        let has_own_files = has("meta.properties") || CHECKPOINTS.iter().any(|(name, _)| has(name));
        let mut dir = Self {
            path: path.to_owned(),
            partitions: Vec::new(),
            is_clean_shutdown: false,
            has_lost_log_starts: false,
            faults: Faults::default(),
        };
        if !has_own_files && is_partition_directory(path) {
            dir.add_only_partition()?;
        } else {
            for_each_name(path, &mut |name| dir.add_entry(name))?;
            let mut partitions = dir.partitions.iter();
            if !has_own_files && !partitions.any(|found| is_partition_directory(&found.path)) {
                return Err(ReadError::NotKafka { path: dir.path });
            }
        }
        dir.partitions
            .sort_unstable_by(|a, b| a.key().cmp(&b.key()));
        dir.is_clean_shutdown = dir.path.join(CLEAN_SHUTDOWN).exists();
        for partition in &mut dir.partitions {
            partition.is_clean_shutdown = dir.is_clean_shutdown;
        }
        dir.read_checkpoints()?;
        dir.read_cleaner_checkpoint()?;
        dir.faults.sort_by_file();
        Ok(dir)
    }

    /// The directory of a partition, if there is one.
    #[must_use]
    pub fn partition(&self, topic: &str, partition: u32) -> Option<&PartitionDir> {
        Some(&self.partitions[find(&self.partitions, topic, partition)?])
    }

    fn add_only_partition(&mut self) -> Result<(), ReadError> {
        // A symbolic link keeps its own name and parent, as it does for Kafka.
        let path = match self.path.file_name() {
            Some(_) => std::path::absolute(&self.path),
            None => fs::canonicalize(&self.path),
        };
        let path = path.map_err(|error| ReadError::io(&self.path, error))?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (topic, partition) = file_name::topic_partition(&name).unwrap_or((&name, 0));
        self.path = path.parent().unwrap_or(&path).to_owned();
        self.add_partition(topic, partition, path.clone());
        Ok(())
    }

    fn add_entry(&mut self, name: &str) -> Result<(), ReadError> {
        let path = self.path.join(name);
        let written = name.strip_suffix(".tmp").unwrap_or(name);
        if OTHER_NAMES.contains(&written) || CHECKPOINTS.iter().any(|(name, _)| *name == written) {
            return Ok(());
        }
        if crate::write::restore_file::ALL.contains(&name) {
            return Ok(());
        }
        // A link to a disk that is not mounted is a partition, and fails when it is opened.
        let is_directory = fs::metadata(&path).map_or(true, |found| found.is_dir());
        match file_name::topic_partition(name).filter(|_| is_directory) {
            Some(_) if self.partitions.len() == PARTITIONS_MAX => {
                return Err(ReadError::too_many(
                    &self.path,
                    "partitions",
                    PARTITIONS_MAX,
                ));
            }
            Some((topic, partition)) => self.add_partition(topic, partition, path),
            None if is_directory && file_name::is_leftover_directory(name) => {
                let detail = "a replica that was being deleted or moved, or is stray; ignored";
                let fault = Fault::new(name.to_owned(), 0, FaultKind::Leftover, detail);
                self.faults.push(fault);
            }
            None => self.faults.push(Fault::foreign(name.to_owned())),
        }
        Ok(())
    }

    fn add_partition(&mut self, topic: &str, partition: u32, path: PathBuf) {
        self.partitions.push(PartitionDir {
            topic: topic.to_owned(),
            partition,
            path,
            is_clean_shutdown: false,
            log_start: None,
            recovery_point: None,
            high_watermark: None,
            compaction: Compaction::Unknown,
        });
    }

    fn read_checkpoints(&mut self) -> Result<(), ReadError> {
        for (name, field) in CHECKPOINTS {
            let partitions = &mut self.partitions;
            let content = checkpoint::read(&self.path.join(name), &mut |text| {
                // An invalid file is ignored as a whole.
                checkpoint::parse_offsets(text, &mut |_, _, _| {})?;
                checkpoint::parse_offsets(text, &mut |topic, partition, offset| {
                    if let Some(at) = find(partitions, topic, partition) {
                        *field(&mut partitions[at]) = Some(offset);
                    }
                })
            })?;
            if let Content::Invalid = content {
                self.has_lost_log_starts |= name == LOG_START_CHECKPOINT;
                let detail = match name {
                    LOG_START_CHECKPOINT => {
                        "the checkpoint is unreadable; deleted records reappear"
                    }
                    _ => "the checkpoint is unreadable; ignored",
                };
                let fault = Fault::new(name.to_owned(), 0, FaultKind::Index, detail);
                self.faults.push(fault);
            }
        }
        Ok(())
    }

    fn read_cleaner_checkpoint(&mut self) -> Result<(), ReadError> {
        let partitions = &mut self.partitions;
        checkpoint::read(&self.path.join(CLEANER_CHECKPOINT), &mut |text| {
            checkpoint::parse_offsets(text, &mut |_, _, _| {})?;
            for dir in partitions.iter_mut() {
                dir.compaction = Compaction::NotCleaned;
            }
            checkpoint::parse_offsets(text, &mut |topic, partition, offset| {
                if let Some(at) = find(partitions, topic, partition) {
                    partitions[at].compaction = Compaction::Below(offset);
                }
            })
        })?;
        for dir in partitions {
            match dir.topic.as_str() {
                METADATA_TOPIC => dir.compaction = Compaction::Never,
                "__consumer_offsets" | "__transaction_state" => dir.set_compacted(),
                _ => {}
            }
        }
        Ok(())
    }
}

impl PartitionDir {
    /// Records that the topic has `cleanup.policy=compact`, so that a gap alone is no corruption.
    pub fn set_compacted(&mut self) {
        if self.compaction == Compaction::NotCleaned {
            self.compaction = Compaction::Below(Offset::ZERO);
        }
    }

    /// The log end offset by the checkpoints; `None` unless they are from a clean shutdown.
    #[must_use]
    pub fn clean_end(&self) -> Option<Offset> {
        self.recovery_point.filter(|_| self.is_clean_shutdown)
    }

    /// Lists the directory's files and decides which segments make up the log.
    ///
    /// # Errors
    /// See [`ReadError`]. The other partitions may still be readable.
    pub fn open(&self) -> Result<Partition, ReadError> {
        Partition::open(self)
    }

    fn key(&self) -> (&str, u32) {
        (&self.topic, self.partition)
    }
}

fn find(sorted: &[PartitionDir], topic: &str, partition: u32) -> Option<usize> {
    let found = sorted.binary_search_by(|dir| dir.key().cmp(&(topic, partition)));
    found.ok()
}

fn is_partition_directory(path: &Path) -> bool {
    let is_kafka = |name: &str| {
        name == file_name::PARTITION_METADATA
            || FileName::parse(name).is_some_and(|file| file.kind == FileKind::Log)
    };
    let mut entries = fs::read_dir(path)
        .into_iter()
        .flatten()
        .map_while(Result::ok);
    entries.any(|entry| is_kafka(&entry.file_name().to_string_lossy()))
}

/// Passes the name of each entry of a directory to `visit`. Bytes that are not UTF-8 are replaced;
/// Kafka writes no such name.
pub(crate) fn for_each_name(
    path: &Path,
    visit: &mut dyn FnMut(&str) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let failed = |error| ReadError::io(path, error);
    for entry in fs::read_dir(path).map_err(failed)? {
        visit(&entry.map_err(failed)?.file_name().to_string_lossy())?;
    }
    Ok(())
}
