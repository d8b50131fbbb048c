//! `highwater export`: writes the topics of stopped brokers as a Kafka data directory.

mod coordinators;
mod log_files;
mod restore_files;
mod source;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::BytesMut;
use clap::Args;
use highwater_kafka_log::write::{
    self, PartitionOptions, PartitionWriter, WriteError, WrittenLog, restore_file,
};
use highwater_metadata::Topic;
use highwater_protocol_kafka::batch::{self, Codec, Compressor};
use highwater_types::{Offset, ProducerId, TopicPartition};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use super::failure::{Failure, exit};
use super::interrupt;
use super::output::{self, Output};
use super::staging::{Layout, Staging};
use coordinators::{Decisions, GroupOffsets};
use log_files::LogFiles;
use source::Source;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater export --data-dir highwater-data --kafka-log-dir export
  highwater export --data-dir node-1 --data-dir node-2 --data-dir node-3 --kafka-log-dir export
  highwater export --data-dir highwater-data --kafka-log-dir export --topic orders

Stop the brokers first; their directories are only read. Offsets, timestamps, producer ids and
transaction markers are kept, and open transactions are ended. The export appears only once it is
complete. Its script restore.sh loads the topics, their settings and the group offsets into a Kafka
cluster: see docs/migration.md. Exit code 6 if a log is corrupt.";

/// How often progress is printed if standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Kafka does not start on a directory with a subdirectory that is not a partition.
const LAYOUT: Layout = Layout {
    command: "export",
    source: "the data directory",
    option: "--kafka-log-dir",
    staging: "export.tmp",
    commit_file: restore_file::SCRIPT,
};

/// Arguments of `export`.
#[derive(Args)]
pub struct ExportArgs {
    /// The data directory of a stopped broker. For a cluster, repeat it for each broker.
    #[arg(long, value_name = "DIR", required = true)]
    data_dir: Vec<PathBuf>,
    /// The directory to create; it must be missing or empty.
    #[arg(long, value_name = "OUT")]
    kafka_log_dir: PathBuf,
    /// Export only this topic; may be repeated [default: all except internal topics].
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Keep the leader epochs instead of writing epoch 0. Only for Kafka partitions whose leader
    /// epoch is at least as high; that of a new topic is not.
    #[arg(long)]
    keep_epochs: bool,
    /// Export a partition even if the directory of an in-sync replica is not given. The newest
    /// records may then be missing, or uncommitted.
    #[arg(long)]
    allow_missing_replicas: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Runs `export`.
///
/// # Errors
/// See [`Failure`]. Nothing was exported.
pub fn run(args: &ExportArgs) -> Result<(), Failure> {
    interrupt::catch()?;
    let exported = export(args).map_err(|failure| Failure {
        message: format!("{} Nothing was exported.", failure.message),
        ..failure
    })?;
    print(args, &exported)
}

/// The contents of an export.
struct Exported {
    logs: Vec<(TopicPartition, WrittenLog)>,
    group_count: usize,
}

fn export(args: &ExportArgs) -> Result<Exported, Failure> {
    let source = Source::open(&args.data_dir, args.allow_missing_replicas)?;
    let topics = source.select(&args.topic)?;
    let mut logs = Vec::new();
    for topic in &topics {
        logs.push(source.logs_of(topic)?);
    }
    let staging = Staging::create(&LAYOUT, &args.kafka_log_dir, &args.data_dir)?;
    let decisions = Decisions::read(&source)?;
    let offsets = GroupOffsets::read(&source, &topics, &decisions)?;

    let mut copier = Copier::new(logs.iter().flatten().map(LogFiles::file_len).sum());
    let mut written = Vec::new();
    for (topic, logs) in topics.iter().zip(&logs) {
        copier.codec = topic_codec(&source, topic);
        for (partition, log) in (0..).zip(logs) {
            let options = PartitionOptions {
                topic_id: topic.id,
                log_start: log.start(),
                keeps_epochs: args.keep_epochs,
                now_ms: now_ms(),
            };
            let committing = decisions.committing((topic.id, partition));
            let dir = staging.path().join(format!("{}-{partition}", topic.name));
            let log = copier.copy(log, &dir, options, committing)?;
            let topic = Arc::clone(&topic.name);
            written.push((TopicPartition { topic, partition }, log));
        }
    }
    drop(copier);
    write::write_checkpoints(staging.path(), &written)?;
    restore_files::write_topics(staging.path(), &source, &topics)?;
    let group_count = restore_files::write_groups(staging.path(), &offsets)?;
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

/// Converts logs to Kafka's format, and shows the progress.
struct Copier {
    /// See [`topic_codec`].
    codec: Option<Codec>,
    /// One per codec, by wire id.
    compressors: [Compressor; 5],
    bar: ProgressBar,
    printed_at: Instant,
}

impl Copier {
    /// `total_len` is the size of all segment files to read.
    fn new(total_len: u64) -> Self {
        let style = ProgressStyle::with_template("[{bar:24}] {percent:>3}%  {eta}  {msg}");
        let style = style.expect("the template is valid").progress_chars("=> ");
        let bar = ProgressBar::new(total_len).with_style(style);
        Self {
            codec: None,
            compressors: Codec::ALL.map(|codec| Compressor::new(codec, None)),
            bar: bar.with_finish(indicatif::ProgressFinish::AndClear),
            printed_at: Instant::now(),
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
    ) -> Result<WrittenLog, Failure> {
        self.bar.set_message(log.name().to_owned());
        let mut writer = PartitionWriter::create(dir, options)?;
        let (mut plain, mut compressed) = (BytesMut::new(), BytesMut::new());
        let (done, mut unreported) = (self.bar.position() + log.file_len(), 0);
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
                self.advance_to(self.bar.position() + std::mem::take(&mut unreported));
            }
            Ok(())
        })?;
        if let Some(note) = scanned.note(log) {
            self.bar.suspend(|| output::note(&note));
        }
        self.advance_to(done);
        Ok(writer.finish(committing)?)
    }

    fn advance_to(&mut self, position: u64) {
        self.bar.set_position(position);
        if self.bar.is_hidden() && self.printed_at.elapsed() >= PROGRESS_INTERVAL {
            let total = output::size(self.bar.length().unwrap_or(0));
            output::note(&format!("exported {} of {total}", output::size(position)));
            self.printed_at = Instant::now();
        }
    }
}

fn print(args: &ExportArgs, exported: &Exported) -> Result<(), Failure> {
    let (mut rows, mut partitions) = (Vec::new(), Vec::new());
    let (mut committed, mut aborted) = (0, 0);
    for (of, log) in &exported.logs {
        committed += log.committed_count;
        aborted += log.aborted_count;
        rows.push(vec![
            format!("{}-{}", of.topic, of.partition),
            log.start.to_string(),
            log.end.to_string(),
            log.record_count.to_string(),
            output::size(log.log_len),
        ]);
        partitions.push(json!({
            "topic": *of.topic,
            "partition": of.partition,
            "log_start": log.start.0,
            "log_end": log.end.0,
            "records": log.record_count,
            "bytes": log.log_len,
            "added_commit_markers": log.committed_count,
            "added_abort_markers": log.aborted_count,
        }));
    }
    let json = json!({"partitions": partitions, "groups": exported.group_count});
    let header = ["partition", "start", "end", "records", "size"];
    output::print(args.output, &json, &header, &rows)?;
    if committed + aborted > 0 {
        output::note(&format!(
            "added {} and {} to end open transactions",
            output::count(committed, "commit marker"),
            output::count(aborted, "abort marker")
        ));
    }
    if args.output == Output::Table {
        let dir = &args.kafka_log_dir;
        let script = dir.join(restore_file::SCRIPT);
        let script = script.display();
        writeln!(
            io::stdout(),
            "\nExported {} and the offsets of {} to {}. To load them into Kafka:\n  \
             1. while Kafka runs:            {script} create-topics --bootstrap-server HOST:PORT\n  \
             2. stop Kafka; on each broker:  {script} install KAFKA_LOG_DIR\n  \
             3. start Kafka, then:           {script} finish --bootstrap-server HOST:PORT",
            output::count(exported.logs.len() as u64, "partition"),
            output::count(exported.group_count as u64, "group"),
            dir.display()
        )?;
    }
    Ok(())
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        let code = match error {
            WriteError::Io { .. } => exit::FAILED,
            WriteError::Batch(_) | WriteError::Order { .. } => exit::CORRUPT,
        };
        let message = format!("{error}.");
        Self { code, message }
    }
}
