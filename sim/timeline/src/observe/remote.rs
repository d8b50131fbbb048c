//! Tiers and backups: the changes of the metadata and of the object store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use highwater_log::Log;
use highwater_metadata::MetadataState;
use highwater_types::{BackupState, Extent, ObjectKind, ObjectWriter, Offset, TopicIdPartition};

use super::EventLog;
use crate::recorder::Recording;
use crate::series::{Micros, Series};
use crate::subject::Actor;
use crate::text::offsets;

#[derive(Default)]
pub(crate) struct RemoteObserver {
    /// The offsets in each tier, by the name of its partition.
    tiers: BTreeMap<String, Series<Range<u64>>>,
    backups: BackupState,
    /// What the controller has logged that the running backup waits for, without URLs: each retry
    /// writes another object.
    waits: BTreeSet<String>,
    /// The last backup that has copied records of each partition, and their end.
    copied: BTreeMap<TopicIdPartition, (u64, Offset)>,
}

impl Recording {
    /// Records that the backup `id` has copied the partition `key` up to `end`.
    pub fn set_copied(&mut self, at: Duration, id: u64, key: TopicIdPartition, end: Offset) {
        if self.advance(at)
            && self.observers.remote.copied.insert(key, (id, end)) != Some((id, end))
        {
            let name = self.log.name(key);
            let text = format!("Backup {id} has copied {name} below offset {end}");
            let event = self.log.change(&Actor::Backup(id), "copied", text);
            event.broker = None;
            // An internal topic has positions in other partitions, so its copy concerns them all.
            event.partition = Some(name).filter(|it| !it.starts_with("__"));
        }
    }

    /// Records that an object of the partition `key` was deleted from the store.
    pub fn add_deleted_object(&mut self, at: Duration, key: TopicIdPartition, extent: &Extent) {
        // Every upload makes a manifest obsolete.
        if !self.advance(at) || extent.object.kind == ObjectKind::Manifest {
            return;
        }
        let records = (self.log.name(key), extent.base.0..extent.end.0);
        let what = format!(
            "with {} is deleted from the object store",
            offsets(&records.1)
        );
        let event = match extent.object.writer {
            ObjectWriter::Backup(id) => {
                let text = format!("The chunk of backup {id} {what}");
                self.log.change(&Actor::Backup(id), "chunk deleted", text)
            }
            ObjectWriter::Tier { .. } => {
                let mut text = format!("The tier's chunk {what}");
                if self
                    .observers
                    .remote
                    .is_tiered(&records.0, records.1.end - 1, self.now)
                {
                    text += ", while the metadata still has these offsets in the tier";
                }
                self.log
                    .change(&Actor::Tier, "chunk deleted", text)
                    .with_records(&records)
            }
        };
        event.in_partition(&records.0).broker = None;
    }
}

impl RemoteObserver {
    /// Whether the tier of the partition `name` has `offset` at the time `at`.
    pub fn is_tiered(&self, name: &str, offset: u64, at: Micros) -> bool {
        let tier = self.tiers.get(name).and_then(|it| it.at(at));
        tier.is_some_and(|it| it.contains(&offset))
    }

    pub fn metadata(&mut self, log: &mut EventLog, state: &MetadataState) {
        for (key, tier) in state.tiers() {
            self.tier(log, state, key, tier.log.start.0..tier.log.end.0);
        }
        let new = state.backups();
        let old = std::mem::replace(&mut self.backups, BackupState::clone(new));
        let [before, after] = [&old, new].map(|it| it.running.as_ref().map(|it| it.id));
        if before == after {
            return;
        }
        self.waits.clear();
        let mut add = |id, label: &str, more: &str| {
            log.change(
                &Actor::Backup(id),
                label,
                format!("Backup {id} {label}{more}"),
            )
            .broker = None;
        };
        if let Some(id) = before {
            match new
                .failure
                .as_ref()
                .filter(|it| it.id == id)
                .map(|it| &it.error)
            {
                Some(Some(error)) => add(id, "fails", &format!(": {error}")),
                Some(None) => add(id, "is cancelled", ""),
                None => add(id, "ends", ""),
            }
        }
        if let Some(id) = after {
            add(id, "begins", "");
        }
    }

    fn tier(
        &mut self,
        log: &mut EventLog,
        state: &MetadataState,
        key: TopicIdPartition,
        new: Range<u64>,
    ) {
        let name = log.name(key);
        let series = self.tiers.entry(name.clone()).or_default();
        let old = series.last().cloned().unwrap_or_default();
        series.set(log.now, new.clone());
        let leader = state.partition_by_id(key).and_then(|it| it.leader);
        let leader = leader.map(|it| it.0 as u8);
        let who = leader.map_or("The leader".to_owned(), |it| format!("Leader {it}"));
        let mut add = |label, range: Range<u64>, text: &dyn Fn(String) -> String| {
            if !range.is_empty() {
                let event = log.change(&Actor::Tier, label, text(offsets(&range)));
                event.with_records(&(name.clone(), range)).broker = leader;
            }
        };
        add("uploaded", old.end.max(new.start)..new.end, &|range| {
            format!("{who} commits the upload of {range} to the tier")
        });
        add("deleted", old.start..new.start.min(old.end), &|range| {
            format!(
                "{who} deletes {range} from the tier, which then starts at {}",
                new.start
            )
        });
        add("dropped", new.end.max(old.start)..old.end, &|range| {
            format!("The metadata no longer has {range} in the tier")
        });
    }

    /// Notes a DEBUG line of the current broker.
    pub fn debug_line(&mut self, log: &mut EventLog, line: &str) {
        if let Some(id) = self.backups.running.as_ref().map(|it| it.id)
            && let Some(why) = line.strip_prefix(&format!("backup {id} waits: "))
            && self
                .waits
                .insert(why.split(' ').filter(|it| !it.contains("://")).collect())
        {
            log.change(
                &Actor::Backup(id),
                "waits",
                format!("Backup {id} waits: {why}"),
            );
        }
    }

    /// Notes that the log cleaner has advanced in the log of a leader.
    pub fn compacted(&self, events: &mut EventLog, log: &Log) {
        if let Some(id) = self.backups.running.as_ref().map(|it| it.id) {
            let text = format!(
                "During backup {id}, the log cleaner of leader {} removes records whose keys have newer ones below offset {}",
                events.broker,
                log.pending_compaction().end()
            );
            events
                .change(&Actor::Backup(id), "compacted", text)
                .in_partition(&log.name().to_string());
        }
    }
}
