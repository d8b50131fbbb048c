//! Writes the topics of stopped brokers as a Kafka data directory.

mod batch_encoder;
mod coordinators;
mod log_files;
mod omissions;
mod restore_files;
mod source;
mod tiers;

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::BytesMut;
use highwater_kafka_log::write::{
    self, PartitionOptions, PartitionWriter, WriteError, WrittenLog, restore_file,
};
use highwater_metadata::{StaticSettings, Topic};
use highwater_protocol_kafka::batch::Codec;
use highwater_types::{ProducerId, TopicIdPartition, TopicPartition};

use crate::staging::{Layout, Staging};
use crate::{Observer, ToolError, ToolErrorKind};
use batch_encoder::BatchEncoder;
use coordinators::{Decisions, GroupOffsets};
use log_files::{LogFiles, Visited};
use source::Source;
use tiers::{Tier, Tiers};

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
    /// The settings of the brokers that are not in their data directories.
    pub settings: &'a StaticSettings,
    /// Export although the cluster has state that is not exported.
    pub is_forced: bool,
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
    let source = Source::open(args, observer)?;
    let topics = source.select(args.topics)?;
    let mut logs = Vec::new();
    for topic in &topics {
        logs.push(source.logs_of(topic)?);
    }
    let decisions = Decisions::read(&source)?;
    let offsets = GroupOffsets::read(&source, &topics, &decisions)?;
    let (observer, tiers) = (source.observer(), Tiers::open(&source, &topics, &logs));
    let omissions = omissions::find(&source, &topics, &offsets, &tiers)?;
    crate::omissions::accept(&omissions, args.is_forced, observer)?;

    let staging = Staging::create(&LAYOUT, args.kafka_log_dir, args.data_dirs)?;
    observer.begin(tiers.stored_len() + logs.iter().flatten().map(LogFiles::file_len).sum::<u64>());
    let mut copier = Copier::new(observer);
    let mut written = Vec::new();
    for (topic, logs) in topics.iter().zip(&logs) {
        copier.encoder.codec = topic_codec(&source, topic);
        for (partition, log) in (0..).zip(logs) {
            let key = TopicIdPartition::new(topic.id, partition);
            let tier = tiers.get(key);
            let options = PartitionOptions {
                topic_id: topic.id,
                log_start: tier.map_or(log.start(), Tier::start),
                keeps_epochs: args.keeps_epochs,
                now_ms: now_ms(),
            };
            let committing =
                Vec::from_iter(decisions.committing(key).iter().copied().map(exported_id));
            let dir = staging.path().join(format!("{}-{partition}", topic.name));
            let log = copier.copy((tier, log), &dir, options, &committing)?;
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

/// The id that a producer has in Kafka. Both clusters allocate ids from 0, and a replica in Kafka that had
/// seen an old producer would drop the first batches of a new one with its id.
fn exported_id(id: ProducerId) -> ProducerId {
    ProducerId(id.0 | ProducerId::PLAUSIBLE_SERIALS_END.0)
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
    encoder: BatchEncoder,
    observer: &'a dyn Observer,
    /// The size of the logs that are copied, in bytes.
    done_len: u64,
}

impl<'a> Copier<'a> {
    fn new(observer: &'a dyn Observer) -> Self {
        Self {
            encoder: BatchEncoder::new(),
            observer,
            done_len: 0,
        }
    }

    /// Writes `tier` and `log` to the new directory `dir`. The segments roll where those of `log` do, so that
    /// retention in Kafka deletes records in the same steps.
    fn copy(
        &mut self,
        (tier, log): (Option<&Tier>, &LogFiles),
        dir: &Path,
        options: PartitionOptions,
        committing: &[ProducerId],
    ) -> Result<WrittenLog, ToolError> {
        self.observer.progress(log.name(), self.done_len);
        let mut writer = PartitionWriter::create(dir, options)?;
        let mut wire = BytesMut::new();
        let (mut reported, mut unreported) = (self.done_len, 0);
        let done_len = self.done_len + log.file_len() + tier.map_or(0, Tier::stored_len);
        let (encoder, observer) = (&mut self.encoder, self.observer);
        let mut visit = |batch: Visited<'_>| {
            if batch.starts_segment {
                writer.roll();
            }
            wire.clear();
            encoder.encode(&batch, &mut wire);
            writer.append(&wire)?;
            unreported += batch.stored.bytes.len() as u64;
            if unreported >= 1 << 20 {
                reported += std::mem::take(&mut unreported);
                observer.progress(log.name(), reported.min(done_len));
            }
            Ok(())
        };
        if let Some(tier) = tier {
            tier.scan(self.observer, &mut visit)?;
        }
        let scanned = log.scan(&mut visit)?;
        if let Some(note) = scanned.note(log) {
            self.observer.note(&note);
        }
        self.done_len = done_len;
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
