//! Turns the data directories of stopped Kafka brokers into one of Highwater.
//!
//! ```text
//! source --> __cluster_metadata --> topics --> transactions, group offsets, share groups --> commit
//! ```
//! The design is in ADR 28.

mod coordinators;
mod exported;
mod internal_topic;
pub(crate) mod loader;
mod metadata;
mod omissions;
mod partition;
mod replicas;
mod report;
mod settings;
mod source;
mod topics;

use std::path::{Path, PathBuf};
use std::rc::Rc;

use highwater_metadata::settings::Configs;
use highwater_metadata::state::ConfigChange;
use highwater_metadata::{MetadataRecord, MetadataState, StaticSettings, Topic};
use highwater_real_runtime::disk::META_FILE;
use highwater_recovery::BulkLoadError;
use highwater_types::{BrokerId, ClusterLevel, ProducerId};

use crate::staging::{Layout, Staging};
use crate::{Observer, ToolError};
use loader::BlockingLoader;
use replicas::ReplicaReader;
use report::Report;
use source::Source;
use topics::Importer;

/// Serial numbers are allocated above all imported ones that are below this limit, so no imported
/// batch has an id that the broker will use itself.
const PRODUCER_IDS_END: i64 = ProducerId::PLAUSIBLE_SERIALS_END.0;

/// Without Kafka's metadata, this many ids are skipped for producers that have no record.
const PRODUCER_IDS_MARGIN: i64 = 1_000_000;

/// The number of replicas that imported partitions get as brokers join.
const REPLICATION_FACTOR: u32 = 3;

/// A broker rejects a directory that has files but no `highwater.meta`.
const LAYOUT: Layout = Layout {
    command: "import",
    source: "Kafka's directory",
    option: "--data-dir",
    staging: "import.tmp",
    commit_file: META_FILE,
};

/// What to import, and where to.
#[derive(Clone, Copy, Debug)]
pub struct ImportOptions<'a> {
    /// The directories of `log.dirs` and `metadata.log.dir`, of any number of brokers.
    pub kafka_log_dirs: &'a [PathBuf],
    /// The data directory to create. It must be missing or empty.
    pub data_dir: &'a Path,
    /// The id of the broker that will use the data directory.
    pub node_id: BrokerId,
    /// Import the readable records of corrupt partitions, and accept missing partitions.
    pub salvage: bool,
    /// Import although Kafka has state that is not imported.
    pub is_forced: bool,
}

/// The contents of the new data directory.
#[derive(Clone, Debug)]
pub struct Imported {
    /// The size of the logs, in bytes.
    pub stored_len: u64,
    /// The number of partitions, without those of internal topics.
    pub partition_count: u64,
    /// The number of topics, without the internal ones.
    pub topic_count: u64,
    /// The number of committed offsets.
    pub offset_count: u64,
    /// If partitions were left out: a message that names them and says what to do.
    pub left_out: Option<String>,
}

/// Runs an import. The data directory appears only once it is complete.
///
/// # Errors
/// [`ToolError`]. Nothing was imported.
pub fn import(args: &ImportOptions<'_>, observer: Rc<dyn Observer>) -> Result<Imported, ToolError> {
    let mut source = Source::open(args.kafka_log_dirs, args.salvage)?;
    let staging = Staging::create(&LAYOUT, args.data_dir, args.kafka_log_dirs)?;
    observer.begin(source.log_len());
    let report = Report::new(Rc::clone(&observer), args.salvage);
    let imported = write(args, &mut source, &staging, &report);
    observer.end();
    let summary = imported.and_then(|summary| source.lock().map(|()| summary));
    let summary = summary.map_err(|failure| ToolError {
        message: format!(
            "{}. Nothing was imported.",
            failure.message.trim_end_matches('.')
        ),
        ..failure
    })?;
    staging.commit()?;
    report.send_notes();
    Ok(summary)
}

/// Writes a complete data directory into `staging`.
fn write(
    args: &ImportOptions<'_>,
    source: &mut Source,
    staging: &Staging,
    report: &Report,
) -> Result<Imported, ToolError> {
    for dir in &source.dirs {
        report.faults(&dir.path, None, &dir.faults)?;
    }

    let exported = exported::metadata(source)?;
    let is_export = exported.is_some();
    let kafka = if is_export {
        exported
    } else {
        metadata::read(&ReplicaReader { source, report })?
    };
    if let Some(kafka) = &kafka {
        let omissions = omissions::find(kafka, &empty_state());
        crate::omissions::accept(&omissions, args.is_forced, report.observer())?;
        source.mark_compacted(kafka);
    }
    let node = args.node_id;
    let reader = ReplicaReader { source, report };
    let defaults = settings::cluster_defaults(kafka.as_ref(), report);
    let loader = BlockingLoader::create(staging.path(), node)?;
    let mut importer = Importer::new(&reader, kafka.as_ref(), &defaults, loader, node);
    importer.import_topics()?;
    let (topic_count, partition_count) = (importer.topics.len(), importer.partition_count);
    let offset_count = coordinators::import(&mut importer)?;

    let producer_ids = importer.producer_ids.iter().map(|id| id.serial().0);
    // So the next export, which sets that bit again, gives no two producers the same id.
    let producer_ids = producer_ids.map(|id| {
        if is_export {
            id & !PRODUCER_IDS_END
        } else {
            id
        }
    });
    let used = producer_ids.filter(|id| *id < PRODUCER_IDS_END).max();
    let next_producer_id = match (&kafka, used) {
        (Some(kafka), _) if !is_export => used.map_or(0, |id| id + 1).max(kafka.next_producer_id),
        (_, used) => used.unwrap_or(0) + PRODUCER_IDS_MARGIN,
    };
    let topics = importer.topics.into_values().collect();
    let mut state = metadata_state(topics, &defaults, next_producer_id.min(PRODUCER_IDS_END));
    let statics = StaticSettings::default();
    for (group, configs) in kafka.iter().flat_map(|it| &it.group_configs) {
        let copied = state.copy_group_configs(group, configs, &state.layers(node, &statics));
        for record in &copied.records {
            state.apply(record).expect("it needs nothing else");
        }
    }
    importer.loader.finish(state)?;
    Ok(Imported {
        stored_len: importer.stored_len,
        partition_count,
        topic_count: topic_count as u64,
        offset_count: offset_count as u64,
        left_out: report.left_out(),
    })
}

fn empty_state() -> MetadataState {
    let mut state = MetadataState::default();
    let raised = state.apply(&MetadataRecord::LevelChanged {
        level: ClusterLevel::LATEST,
    });
    raised.expect("an empty state has the lowest level");
    state
}

fn metadata_state(topics: Vec<Topic>, defaults: &Configs, next_producer_id: i64) -> MetadataState {
    let mut state = empty_state();
    let mut apply = |record| state.apply(&record).expect("names and ids are unique");
    let (first, end) = (0, next_producer_id);
    apply(MetadataRecord::ProducerIdsAllocated { first, end });
    for (key, value) in defaults {
        let (broker, changes) = (None, vec![ConfigChange::new(key, Some(value.clone()))]);
        apply(MetadataRecord::BrokerConfigured { broker, changes });
    }
    for topic in topics {
        let topic = topic.into();
        apply(MetadataRecord::TopicCreated { topic });
    }
    state.initialize_replication_targets(|_| REPLICATION_FACTOR);
    state
}

impl From<BulkLoadError> for ToolError {
    fn from(error: BulkLoadError) -> Self {
        write_failure(&error)
    }
}

fn write_failure(error: &dyn std::fmt::Display) -> ToolError {
    let error = error.to_string();
    let error = error.trim_end_matches('.');
    ToolError::failed(format!("cannot write the data directory: {error}."))
}
