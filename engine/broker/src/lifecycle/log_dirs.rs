//! Partition folders that a crash left behind or never made.

use highwater_log::{Log, LogConfig, LogError, OpenOptions, RecoveryReport};
use highwater_runtime::{DirEntry, Disk, DiskError, DiskErrorKind, Runtime};
use highwater_types::{TopicId, TopicPartition};

use crate::Broker;
use crate::catalog::Place;

impl<R: Runtime> Broker<R> {
    /// Makes the log of a partition that metadata knows and the disk does not. Returns the log, and
    /// the offset from which on its disk lost synced records, if it did.
    ///
    /// A folder of that name may be there. If a power loss brought it back after its topic was
    /// deleted, it is removed: the new topic has acknowledged nothing yet, because that waits until
    /// the folder's name is durable. A lone broker keeps it under another name: its metadata may be
    /// an older copy that lacks the topic. If it is this replica's own, which was moved away and
    /// comes back, it is opened.
    ///
    /// # Errors
    /// The disk refuses, or the folder belongs to another topic that exists: nothing was changed.
    pub(crate) async fn create_log(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
        config: LogConfig,
    ) -> Result<(Log<R>, RecoveryReport), LogError> {
        let (runtime, kv, now_ms) = (&self.runtime, self.kv.as_ref(), self.runtime.wall_ms());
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
            // Still true: nobody has written to the log since.
            checkpoint: self.data_dir.checkpoint_of(topic_id, name.partition),
            page_cache_trusted: false,
        };
        match Log::open(runtime, kv, name, options, now_ms) {
            // The log may take no records yet: the broker opens it again when there is space.
            Ok((_, report)) if report.no_space => Err(LogError::Disk(DiskError {
                op: "open",
                path: name.to_string(),
                kind: DiskErrorKind::Full,
            })),
            Ok(opened) => Ok(opened),
            Err(LogError::OtherTopic { found, .. }) if !self.knows(found) => {
                if self.cluster.is_alone() {
                    let kept = self.data_dir.set_aside(name, found).await?;
                    self.runtime.log(format_args!(
                        "folder {name} is of an earlier topic of that name: it is kept as {kept:?}. Remove it if \
                         nobody misses its records"
                    ));
                    return create();
                }
                self.data_dir.delete_partition(name, found).await?;
                // Files that cannot be removed now go with the next start at the latest.
                let _ = self.data_dir.remove_deleted();
                create()
            }
            Err(error) => Err(error),
        }
    }

    fn knows(&self, topic: TopicId) -> bool {
        self.metadata.state().topic_by_id(topic).is_some()
    }
}

/// A folder in the data folder that looks like a partition's, when there is one.
///
/// # Errors
/// The disk refuses.
pub(crate) fn any_partition_folder<R: Runtime>(runtime: &R) -> Result<Option<String>, DiskError> {
    let entries = runtime.disk().list("")?;
    Ok(entries
        .into_iter()
        .find(|entry| partition_of(entry).is_some())
        .map(|entry| entry.name))
}

/// The partition whose folder `entry` may be.
fn partition_of(entry: &DirEntry) -> Option<(&str, u32)> {
    let (topic, number) = entry.name.rsplit_once('-')?;
    let number = number.parse().ok()?;
    entry.is_dir.then_some((topic, number))
}

impl<R: Runtime> Broker<R> {
    /// Logs which folders belong to no partition of this broker: their topic was deleted, or moved
    /// away, while it was down. They are kept, because the metadata may be an older copy that lacks
    /// their topic.
    pub(crate) fn name_strays(&self) {
        let Ok(entries) = self.runtime.disk().list("") else {
            return;
        };
        let catalog = self.catalog();
        let is_known = |(topic, number): (&str, u32)| {
            let partitions = catalog.named(topic).map(|entry| &entry.partitions);
            let place = partitions.and_then(|all| all.get(number as usize));
            place.is_some_and(|place| !matches!(place, Place::Elsewhere))
        };
        let strays = entries.iter().filter(|entry| !entry.name.starts_with('~'));
        let strays = strays.filter(|entry| partition_of(entry).is_some_and(|one| !is_known(one)));
        let names: Vec<&str> = strays.map(|entry| entry.name.as_str()).collect();
        if let Some(first) = names.first() {
            self.runtime.log(format_args!(
                "{} folders belong to no partition of this broker, such as {first:?}: their topics were deleted or \
                 moved away while it was down. Stop it and remove them to get their space back",
                names.len()
            ));
        }
    }
}
