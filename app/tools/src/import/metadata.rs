//! Reads Kafka's cluster metadata: the latest snapshot, then the log after it.

use std::path::Path;

use highwater_kafka_log::metadata::{ClusterMetadata, METADATA_TOPIC};
use highwater_kafka_log::{Batch, Partition, Start};
use highwater_types::Offset;

use super::replicas::{Outcome, ReplicaReader, Stop, Target};
use crate::ToolError;

/// Returns the metadata; `None` if no directory has an intact copy. It is never salvaged: a lost
/// record may have raised a topic's retention, or deleted a topic whose name was then reused.
pub(super) fn read(reader: &ReplicaReader<'_>) -> Result<Option<ClusterMetadata>, ToolError> {
    let report = reader.report;
    let Some(replicas) = reader.source.topics.get(METADATA_TOPIC) else {
        let text = "not found, so topics get default settings, and partition counts from their \
                    directories. Set cleanup.policy=compact on the topics that were compacted";
        report.note(METADATA_TOPIC, text);
        return Ok(None);
    };
    let (replicas, mut replay): (Vec<_>, _) = (replicas.iter().collect(), Replay::default());
    if let Outcome::LeftOut(why, _) = reader.read(&replicas, false, &mut replay)? {
        let why = format!("{why}; topics get default settings");
        report.lose(METADATA_TOPIC, &why);
        return Ok(None);
    }
    replay.metadata.abort_transaction();
    for kind in &replay.metadata.skipped {
        report.note(kind, "found in Kafka's metadata, and not imported");
    }
    Ok(Some(replay.metadata))
}

#[derive(Default)]
struct Replay {
    metadata: ClusterMetadata,
    /// The offset of the first record that the snapshot does not include.
    from: Offset,
}

impl Replay {
    fn load_snapshot(&mut self, path: &Path) -> Result<(), Stop> {
        let snapshot = Partition::of_file(path)?;
        let mut reader = snapshot.read(Start::FirstBatch);
        let mut has_footer = false;
        while let Some(batch) = reader.next_batch()? {
            has_footer = batch.is_control() && batch.all_records().any(is_footer);
            self.push(&batch)?;
        }
        if has_footer && !reader.faults().is_corrupt() {
            Ok(())
        } else {
            Err(Stop::Unusable(format!("{} is corrupt", path.display())))
        }
    }
}

/// Whether a control record is a `SnapshotFooterRecord`, which ends a complete snapshot.
fn is_footer(record: highwater_kafka_log::Record<'_>) -> bool {
    record.key.and_then(|key| key.get(2..4)) == Some(&[0, 4])
}

impl Target for Replay {
    fn begin(&mut self, partition: &Partition) -> Result<(), Stop> {
        *self = Self::default();
        if let Some((end, path)) = &partition.metadata_snapshot {
            match self.load_snapshot(path) {
                Ok(()) => self.from = *end,
                Err(_)
                    if partition.log_start == Offset::ZERO && partition.end()?.readable >= *end =>
                {
                    *self = Self::default();
                }
                Err(stop) => return Err(stop),
            }
        }
        if self.from < partition.log_start {
            let start = partition.log_start;
            let why = format!("no snapshot has the records below offset {start}");
            return Err(Stop::Unusable(why));
        }
        Ok(())
    }

    fn push(&mut self, batch: &Batch<'_>) -> Result<(), Stop> {
        for record in batch.all_records() {
            if !batch.is_control() && record.offset >= self.from {
                let applied = self.metadata.apply(record.value.unwrap_or_default());
                let at = record.offset;
                applied.map_err(|error| Stop::Unusable(format!("at offset {at}: {error}")))?;
            }
        }
        Ok(())
    }
}
