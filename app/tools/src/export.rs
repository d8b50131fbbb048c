//! Writes the topics of stopped brokers as a Kafka data directory.

mod coordinators;
mod log_files;
mod restore_files;
mod source;

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::BytesMut;
use highwater_kafka_log::write::{
    self, PartitionOptions, PartitionWriter, WriteError, WrittenLog, restore_file,
};
use highwater_metadata::Topic;
use highwater_protocol_kafka::batch::{self, Codec, Compressor};
use highwater_types::{Offset, ProducerId, TopicIdPartition, TopicPartition};

use crate::staging::{Layout, Staging};
use crate::{Observer, ToolError, ToolErrorKind};
use coordinators::{Decisions, GroupOffsets};
use log_files::LogFiles;
use source::Source;

/// Kafka does not start on a directory with a subdirectory that is not a partition.
const LAYOUT: Layout = Layout {
    command: "export",
    source: "the data directory",
    option: "--kafka-log-dir",
    staging: "export.tmp",
    commit_file: restore_file::SCRIPT,
};

/// What to export, and where to.
#[derive(Clone, Copy, Debug)]
pub struct ExportOptions<'a> {
    /// The data directories of the stopped brokers of one cluster; at least one.
    pub data_dirs: &'a [PathBuf],
    /// The directory to create. It must be missing or empty.
    pub kafka_log_dir: &'a Path,
    /// The topics to export; if empty, all that are not internal.
    pub topics: &'a [String],
    /// Keep the leader epochs instead of writing epoch 0.
    pub keeps_epochs: bool,
    /// Export a partition even if the directory of an in-sync replica is not given.
    pub allows_missing_replicas: bool,
}

/// The contents of an export.
pub struct Exported {
    /// The partitions, by topic and number.
    pub logs: Vec<(TopicPartition, WrittenLog)>,
    /// The number of groups whose offsets were exported.
    pub group_count: usize,
}

/// Runs an export. The directory appears only once it is complete.
///
/// # Errors
/// [`ToolError`]. Nothing was exported.
pub fn export(args: &ExportOptions<'_>, observer: Rc<dyn Observer>) -> Result<Exported, ToolError> {
    let source = Source::open(args.data_dirs, args.allows_missing_replicas, observer)?;
    let topics = source.select(args.topics)?;
    let mut logs = Vec::new();
    for topic in &topics {
        logs.push(source.logs_of(topic)?);
    }
    let staging = Staging::create(&LAYOUT, args.kafka_log_dir, args.data_dirs)?;
    let decisions = Decisions::read(&source)?;
    let offsets = GroupOffsets::read(&source, &topics, &decisions)?;

    let observer = source.observer();
    for group in offsets.share_groups() {
        observer.note(&format!(
            "warning: the state of share group {group:?} is not exported. Set its start offsets \
             before its consumers start: see docs/users/migration.md."
        ));
    }
    observer.begin(logs.iter().flatten().map(LogFiles::file_len).sum());
    let mut copier = Copier::new(observer);
    let mut written = Vec::new();
    for (topic, logs) in topics.iter().zip(&logs) {
        copier.codec = topic_codec(&source, topic);
        if source.state().links().mirror(topic.id).is_some() {
            observer.note(&format!(
                "warning: a link mirrors {}, so its source may have newer records and offsets",
                topic.name
            ));
        }
        for (partition, log) in (0..).zip(logs) {
            let options = PartitionOptions {
                topic_id: topic.id,
                log_start: log.start(),
                keeps_epochs: args.keeps_epochs,
                now_ms: now_ms(),
            };
            let key = TopicIdPartition::new(topic.id, partition);
            if let Some(tier) = source.state().tier(key)
                && !tier.log.is_empty()
                && tier.log.start < log.start()
            {
                observer.note(&format!(
                    "warning: {} is tiered, and only its local records are exported. Those from \
                     offset {} to {} are only in the object store: copy them with MirrorMaker 2",
                    log.name(),
                    tier.log.start,
                    log.start()
                ));
            }
            let committing = decisions.committing(key);
            let dir = staging.path().join(format!("{}-{partition}", topic.name));
            let log = copier.copy(log, &dir, options, committing)?;
            let topic = Arc::clone(&topic.name);
            written.push((TopicPartition { topic, partition }, log));
        }
    }
    observer.end();
    write::write_checkpoints(staging.path(), &written)?;
    restore_files::write_topics(staging.path(), &source, &topics)?;
    let group_count = restore_files::write_groups(staging.path(), &source, &offsets)?;
    restore_files::write_script(staging.path())?;
    staging.commit()?;
    Ok(Exported {
        logs: written,
        group_count,
    })
}

/// The codec of the topic's `compression.type`; `None` for that of each producer.
fn topic_codec(source: &Source, topic: &Topic) -> Option<Codec> {
    match source.setting(topic, "compression.type")?.as_str() {
        "uncompressed" => Some(Codec::None),
        name => Codec::from_name(name),
    }
}

fn now_ms() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |elapsed| elapsed.as_millis() as i64)
}

/// Converts logs to Kafka's format, and reports the progress.
struct Copier<'a> {
    /// See [`topic_codec`].
    codec: Option<Codec>,
    /// One per codec, by wire id.
    compressors: [Compressor; 5],
    observer: &'a dyn Observer,
    /// The size of the logs that are copied, in bytes.
    done_len: u64,
}

impl<'a> Copier<'a> {
    fn new(observer: &'a dyn Observer) -> Self {
        Self {
            codec: None,
            compressors: Codec::ALL.map(|codec| Compressor::new(codec, None)),
            observer,
            done_len: 0,
        }
    }

    /// Writes `log` to the new directory `dir`. The segments roll where those of `log` do, so that
    /// retention in Kafka deletes records in the same steps.
    fn copy(
        &mut self,
        log: &LogFiles,
        dir: &Path,
        options: PartitionOptions,
        committing: &[ProducerId],
    ) -> Result<WrittenLog, ToolError> {
        self.observer.progress(log.name(), self.done_len);
        let mut writer = PartitionWriter::create(dir, options)?;
        let (mut plain, mut compressed) = (BytesMut::new(), BytesMut::new());
        let (mut reported, mut unreported) = (self.done_len, 0);
        let scanned = log.scan(&mut |stored, starts_segment| {
            if starts_segment {
                writer.roll();
            }
            plain.clear();
            let encoded = batch::encode(stored, Offset::ZERO, usize::MAX, &mut plain);
            encoded.expect("the scan has verified the batch");
            let sent_with = Codec::from_wire(stored.head.facts.attributes & 0b111);
            match self.codec.or(sent_with) {
                None | Some(Codec::None) => writer.append(&plain)?,
                Some(codec) => {
                    compressed.clear();
                    let compressor = &mut self.compressors[usize::from(codec.wire())];
                    let result = compressor.compress_batches(&plain, &mut compressed);
                    result.expect("the scan has verified the batch");
                    writer.append(&compressed)?;
                }
            }
            unreported += stored.bytes.len() as u64;
            if unreported >= 1 << 20 {
                reported += std::mem::take(&mut unreported);
                self.observer.progress(log.name(), reported);
            }
            Ok(())
        })?;
        if let Some(note) = scanned.note(log) {
            self.observer.note(&note);
        }
        self.done_len += log.file_len();
        self.observer.progress(log.name(), self.done_len);
        Ok(writer.finish(committing)?)
    }
}

impl From<WriteError> for ToolError {
    fn from(error: WriteError) -> Self {
        let kind = match error {
            WriteError::Io { .. } => ToolErrorKind::Failed,
            WriteError::Batch(_) | WriteError::Order { .. } => ToolErrorKind::Corrupt,
        };
        let message = format!("{error}.");
        Self { kind, message }
    }
}
