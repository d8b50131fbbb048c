//! Handles partition directories that a crash left behind or never created.

use highwater_log::{Log, LogConfig, LogError, OpenOptions, RecoveryReport};
use highwater_runtime::{DirEntry, DiskError, DiskErrorKind, Runtime, warn};
use highwater_types::{TopicId, TopicPartition};

use crate::base::catalog::HostedPartition;
use crate::replicas::logs::LogManager;

impl LogManager {
    /// Creates the log of a partition that exists in the metadata but not on disk. Returns the log
    /// and its recovery report, which names any lost fsynced records.
    ///
    /// A directory of that name may already exist. If a power loss restored it after its topic was
    /// deleted, it is removed: the new topic has acknowledged nothing yet, because that waits until
    /// the directory entry is durable. A single-node broker renames it instead, since its metadata
    /// may be an old copy that lacks the topic. If it is this replica's own directory, from before
    /// the partition was reassigned away and back, it is opened.
    ///
    /// # Errors
    /// An I/O error, or the directory belongs to another existing topic. Nothing was changed.
    pub(crate) async fn create_log(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
        config: LogConfig,
    ) -> Result<(Log, RecoveryReport), LogError> {
        let ctx = &self.ctx;
        self.restore_from_journal(name, topic_id).await?;
        let (runtime, kv, now_ms) = (&ctx.runtime, ctx.kv.as_ref(), ctx.runtime.wall_ms());
        let create = || {
            let log = Log::create(runtime, kv, name, topic_id, config.clone(), now_ms);
            log.map(|log| (log, RecoveryReport::default()))
        };
        match create() {
            Err(LogError::Disk(error)) if error.kind == DiskErrorKind::Exists => {}
            other => return other,
        }
        let options = OpenOptions {
            topic_id,
            config: config.clone(),
            clean: false,
            // Still valid: the log has not been written since.
            checkpoint: ctx.data_dir.checkpoint_of(topic_id, name.partition),
            page_cache_trusted: false,
        };
        match Log::open(runtime, kv, name, options, now_ms) {
            // The log cannot accept records yet: the broker reopens it when there is space.
            Ok((_, report)) if report.no_space => Err(LogError::Disk(DiskError {
                op: "open",
                path: name.to_string(),
                kind: DiskErrorKind::Full,
            })),
            Ok(opened) => Ok(opened),
            Err(LogError::OtherTopic { found, .. }) if !self.topic_id_exists(found) => {
                if ctx.is_single_node() {
                    let kept = ctx.data_dir.rename_stray(name, found).await?;
                    warn!(
                        ctx.runtime,
                        topic = %name.topic,
                        partition = name.partition,
                        "directory {name} belongs to an earlier topic of that name and was renamed \
                         to {kept:?}. Remove it if its records are not needed"
                    );
                    return create();
                }
                ctx.data_dir.delete_partition(name, found).await?;
                // Files that cannot be removed now are removed at the next startup at the latest.
                let _ = ctx.data_dir.remove_deleted();
                create()
            }
            Err(error) => Err(error),
        }
    }

    /// Replays any entries that the journal still holds for the directory of `name`.
    pub(super) async fn restore_from_journal(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<(), DiskError> {
        let data_dir = &self.ctx.data_dir;
        let report_loss = data_dir.record_possible_loss(topic_id, name.partition);
        let restored = data_dir
            .journal()
            .restore(&name.to_string(), Box::pin(report_loss))
            .await;
        restored.inspect_err(|_| self.page_cache.sync_failed(self.ctx.runtime.disk()))
    }

    fn topic_id_exists(&self, topic: TopicId) -> bool {
        self.ctx.metadata.state().topic_by_id(topic).is_some()
    }

    /// Logs stray directories, which belong to no partition of this broker: their topic was deleted
    /// or reassigned while it was down. They are kept, because the metadata may be an old copy that
    /// lacks their topic.
    pub(crate) fn log_stray_dirs(&self) {
        let Ok(entries) = self.ctx.runtime.disk().list("") else {
            return;
        };
        let catalog = self.ctx.catalog();
        let is_known = |(topic, number): (&str, u32)| {
            let partitions = catalog.named(topic).map(|entry| &entry.partitions);
            let hosted = partitions.and_then(|partitions| partitions.get(number as usize));
            hosted.is_some_and(|hosted| !matches!(hosted, HostedPartition::None))
        };
        let strays = entries.iter().filter(|entry| !entry.name.starts_with('~'));
        let strays = strays
            .filter(|entry| partition_of(entry).is_some_and(|partition| !is_known(partition)));
        let names: Vec<&str> = strays.map(|entry| entry.name.as_str()).collect();
        if let Some(first) = names.first() {
            warn!(
                self.ctx.runtime,
                "{} directories belong to no partition of this broker, such as {first:?}: their \
                 topics were deleted or reassigned while it was down, or lost in a recovery. If \
                 their records are not needed, stop the broker and remove them",
                names.len()
            );
        }
    }
}

/// Returns the name of any directory in the data directory that looks like a partition's.
///
/// # Errors
/// The data directory cannot be listed.
pub(crate) fn any_partition_dir(runtime: &Runtime) -> Result<Option<String>, DiskError> {
    let entries = runtime.disk().list("")?;
    Ok(entries
        .into_iter()
        .find(|entry| partition_of(entry).is_some())
        .map(|entry| entry.name))
}

/// Parses `entry` as a partition directory: topic name and partition index.
fn partition_of(entry: &DirEntry) -> Option<(&str, u32)> {
    let (topic, number) = entry.name.rsplit_once('-')?;
    let number = number.parse().ok()?;
    entry.is_dir.then_some((topic, number))
}
