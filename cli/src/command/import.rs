//! `highwater import`: turns the data directories of stopped Kafka brokers into one of Highwater.
//!
//! ```text
//! source --> __cluster_metadata --> topics --> __transaction_state, __consumer_offsets --> commit
//! ```
//! The design is in ADR 28.

mod coordinators;
mod internal_topic;
mod metadata;
mod partition;
mod replicas;
mod report;
mod settings;
mod source;
mod topics;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use highwater_metadata::settings::Configs;
use highwater_metadata::state::ConfigChange;
use highwater_metadata::{MetadataRecord, MetadataState, Topic};
use highwater_real_runtime::bulk_load::{BulkLoadError, BulkLoader};
use highwater_types::BrokerId;

use super::failure::{Failure, exit};
use super::interrupt;
use super::output;
use super::staging::{Layout, Staging};
use replicas::ReplicaReader;
use report::Report;
use source::Source;
use topics::Importer;

const EXAMPLES: &str = "\
Examples:
  highwater import --kafka-log-dir /var/lib/kafka/data --data-dir /var/lib/highwater
  highwater import --kafka-log-dir kafka-1 --kafka-log-dir kafka-2 --data-dir highwater-data

Stop Kafka first; its directories are only read. Imports records with their offsets, timestamps,
leader epochs, producers and transactions, topic settings and committed offsets. Does not import
users, ACLs or quotas. Of several replicas, the most complete one is taken. The result is a single
node, which others can join. An interrupted import leaves no usable data directory: run it again.

Faults in Kafka's files go to standard output, as with `highwater log dump`. Exit code 1 if a
partition was left out; the others are imported.";

/// Producer ids are allocated above all imported ones that are below this limit. A larger id was
/// invented by its client, and allocation never gets that far.
const PRODUCER_IDS_END: i64 = 1 << 62;

/// Without Kafka's metadata, this many ids are skipped for producers that have no record.
const PRODUCER_IDS_MARGIN: i64 = 1_000_000;

/// A broker rejects a directory that has files but no `highwater.meta`.
const LAYOUT: Layout = Layout {
    command: "import",
    source: "Kafka's directory",
    option: "--data-dir",
    staging: "import.tmp",
    commit_file: crate::inspect::META_FILE,
};

/// Arguments of `import`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    /// A directory of log.dirs or metadata.log.dir; repeat it for more directories and brokers.
    #[arg(long, value_name = "DIR", required = true)]
    kafka_log_dir: Vec<PathBuf>,
    /// The data directory to create. It must be missing or empty.
    #[arg(short, long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The node id of the broker that will use the data directory.
    #[arg(long, value_name = "NUMBER", default_value = "1")]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(i32::MAX)))]
    node_id: u32,
    /// Import the readable records of corrupt partitions, and accept missing partitions.
    #[arg(long)]
    salvage: bool,
    /// Format of the faults.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

#[derive(Clone, Copy, ValueEnum)]
enum Output {
    /// One line of text per fault.
    Table,
    /// One JSON object per fault, each on its own line.
    Json,
}

pub(super) fn run(args: &ImportArgs) -> Result<(), Failure> {
    interrupt::catch()?;
    let mut source = Source::open(&args.kafka_log_dir, args.salvage)?;
    let staging = Staging::create(&LAYOUT, &args.data_dir, &args.kafka_log_dir)?;
    let report = Report::new(args.output, args.salvage, source.log_len());
    let imported = import(args, &mut source, &staging, &report);
    report.end_progress();
    let summary = imported.and_then(|summary| source.lock().map(|()| summary));
    let summary = summary.map_err(|failure| Failure {
        message: format!(
            "{}. Nothing was imported.",
            failure.message.trim_end_matches('.')
        ),
        ..failure
    })?;
    staging.commit()?;
    report.print_notes();
    let (dir, node) = (args.data_dir.display(), args.node_id);
    output::note(&format!(
        "Imported {summary}. Users, ACLs and quotas are not imported.\n\
         Start the broker with: highwater start --data-dir {dir} --node-id {node}\n\
         Add --config server.properties to keep the settings of the Kafka broker."
    ));
    match report.left_out() {
        Some(message) => Err(Failure {
            code: exit::FAILED,
            message,
        }),
        None => Ok(()),
    }
}

/// Writes a complete data directory into `staging`. Returns what it has, for the user.
fn import(
    args: &ImportArgs,
    source: &mut Source,
    staging: &Staging,
    report: &Report,
) -> Result<String, Failure> {
    for dir in &source.dirs {
        report.faults(&dir.path, None, &dir.faults)?;
    }
    let node = BrokerId(args.node_id);
    let kafka = metadata::read(&ReplicaReader { source, report })?;
    if let Some(kafka) = &kafka {
        source.mark_compacted(kafka);
    }
    let reader = ReplicaReader { source, report };
    let defaults = settings::cluster_defaults(kafka.as_ref(), report);
    let loader = BulkLoader::create(staging.path(), node)?;
    let mut importer = Importer::new(&reader, kafka.as_ref(), &defaults, loader, node);
    importer.import_topics()?;
    let (topic_count, partition_count) = (importer.topics.len(), importer.partition_count);
    let offset_count = coordinators::import(&mut importer)?;

    let producer_ids = importer.producer_ids.iter().map(|id| id.0);
    let used = producer_ids.filter(|id| *id < PRODUCER_IDS_END).max();
    let next_producer_id = match (&kafka, used) {
        (Some(kafka), _) => used.map_or(0, |id| id + 1).max(kafka.next_producer_id),
        (None, used) => used.unwrap_or(0) + PRODUCER_IDS_MARGIN,
    };
    let topics = importer.topics.into_values().collect();
    let state = metadata_state(topics, &defaults, next_producer_id.min(PRODUCER_IDS_END));
    importer.loader.finish(state)?;
    Ok(format!(
        "{} in {} of {}, and {}",
        output::size(importer.stored_len),
        output::count(partition_count, "partition"),
        output::count(topic_count as u64, "topic"),
        output::count(offset_count as u64, "committed offset"),
    ))
}

fn metadata_state(topics: Vec<Topic>, defaults: &Configs, next_producer_id: i64) -> MetadataState {
    let mut state = MetadataState::default();
    let mut apply = |record| state.apply(&record).expect("names and ids are unique");
    let (first, end) = (0, next_producer_id);
    apply(MetadataRecord::ProducerIdsAllocated { first, end });
    for (key, value) in defaults {
        let (key, value) = (key.clone(), Some(value.clone()));
        let (broker, changes) = (None, vec![ConfigChange { key, value }]);
        apply(MetadataRecord::BrokerConfigured { broker, changes });
    }
    for topic in topics {
        let topic = topic.into();
        apply(MetadataRecord::TopicCreated { topic });
    }
    state
}

impl From<BulkLoadError> for Failure {
    fn from(error: BulkLoadError) -> Self {
        write_failure(&error)
    }
}

fn write_failure(error: &dyn std::fmt::Display) -> Failure {
    let error = error.to_string();
    let error = error.trim_end_matches('.');
    Failure::failed(format!("cannot write the data directory: {error}."))
}
