//! How far a backup is, and which records an object has: for failure reports and timelines.

use std::collections::BTreeMap;

use highwater_metadata::MetadataState;
use highwater_remote::ObjectId;
use highwater_timeline::text::offsets;
use highwater_timeline::{Actor, Subject};
use highwater_types::{ObjectKind, ObjectName, ObjectWriter, Offset, TopicIdPartition};

use super::{StoreWatch, ready};
use crate::cluster::TRANSACTIONS_TOPIC;
use crate::exec;
use crate::run::Run;

impl StoreWatch {
    /// The partitions of which the running backup `id` lacks records that were committed before it
    /// began, each with those offsets.
    pub fn not_copied(&self, truth: &MetadataState, id: u64) -> Vec<String> {
        let is_full = truth
            .backups()
            .running
            .as_ref()
            .is_some_and(|it| it.is_full);
        let base = self.listed.iter().rfind(|it| **it < id && !is_full);
        let copied = self.copied_ends(id);
        let before = self.before_backups.get(id as usize - 1);
        let lacking = before
            .iter()
            .flat_map(|it| &it.ends)
            .filter_map(|(key, end)| {
                truth
                    .topic_by_id(key.topic)
                    .filter(|it| &*it.name != TRANSACTIONS_TOPIC)?;
                let inherited = || Some(self.backups.get(base?)?.partitions.get(key)?.copy.log.end);
                let from = copied.get(key).copied().or_else(inherited);
                let from = from
                    .max(truth.tier(*key).map(|it| it.log.end))
                    .unwrap_or_default();
                (from < *end).then(|| {
                    format!(
                        "{} ({})",
                        truth.partition_name(*key),
                        offsets(&(from.0..end.0))
                    )
                })
            });
        lacking.collect()
    }

    /// The end offsets of the manifests that the backup `id` has written.
    fn copied_ends(&self, id: u64) -> BTreeMap<TopicIdPartition, Offset> {
        let store = self.stores.last().expect("the stores are open");
        let end_of = |key| {
            let names = ready(store.names(key)).ok()?.into_iter();
            let own = names.filter(|it| {
                (it.writer, it.kind) == (ObjectWriter::Backup(id), ObjectKind::Manifest)
            });
            Some((
                key,
                own.filter_map(|it| Some(ready(store.extent_of(key, it)).ok()?.end))
                    .max()?,
            ))
        };
        ready(store.partitions())
            .into_iter()
            .flatten()
            .filter_map(end_of)
            .collect()
    }

    /// The writer and partition of the object `url`, and its first record if anything has referred to it.
    pub(super) fn subject_of(&self, truth: &MetadataState, url: &str) -> Subject {
        let subject = |key, name: ObjectName| {
            let writer = match name.writer {
                ObjectWriter::Tier { .. } => Actor::Tier,
                ObjectWriter::Backup(id) => Actor::Backup(id),
            };
            Subject::from(writer).partition(truth.partition_name(key))
        };
        if let Some((key, extent)) = self.extents.get(url) {
            return subject(*key, extent.object).offset(extent.base.0);
        }
        for store in &self.stores {
            for key in ready(store.partitions()).unwrap_or_default() {
                let mut names = ready(store.names(key)).into_iter().flatten();
                if let Some(name) = names.find(|it| url.ends_with(&ObjectId(key, *it).path())) {
                    return subject(key, name);
                }
            }
        }
        Subject::default()
    }

    /// Adds the `deleted` objects and the progress of the newest backup to the timeline, if there is one.
    pub(super) fn record(&self, run: &Run, truth: &MetadataState, deleted: &[String]) {
        run.trace.record(|recording| {
            for (key, extent) in deleted.iter().filter_map(|url| self.extents.get(url)) {
                recording.add_deleted_object(exec::now(), *key, extent);
            }
            let id = truth.backups().last_id;
            if id > 0 && !self.backups.contains_key(&id) {
                for (key, end) in self.copied_ends(id) {
                    recording.set_copied(exec::now(), id, key, end);
                }
            }
        });
    }
}
