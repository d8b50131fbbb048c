//! Lowers the offsets in MQTT's internal topics to the log end offsets of a recovered cluster.
//!
//! New records reuse the offsets of lost ones, so a reader that kept its position would skip them.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use highwater_coordinator::machine::{Record, RecordError};
use highwater_coordinator::sessions::{SessionField, rewrite_field};
use highwater_record::{BatchBuilder, Flags, FrameView, NewRecord, StagedBatch};
use highwater_types::{Offset, TopicIdPartition, plant};

use crate::retained::format::{RetainedBatches, RetainedRecord, Source};
use crate::shared_subscription::{reset_member_epochs, truncate_group};
use crate::store::format::{Progress, truncate_subscription};

/// Returns the replacement for a `record` of `__mqtt_sessions` that has offsets beyond `end_of`.
/// A corrupt session is left as it is: the broker reports it when its client connects.
///
/// # Errors
/// [`RecordError`]: no coordinator can load this record.
pub fn truncate_session(
    record: &Record,
    end_of: &dyn Fn(TopicIdPartition) -> Offset,
) -> Result<Option<Record>, RecordError> {
    rewrite_field(record, |field, bytes| match field {
        SessionField::Subscription => truncate_subscription(bytes, end_of),
        SessionField::Progress(key) if key.internal_name().is_some() => {
            truncate_group(bytes, end_of)
        }
        SessionField::Progress(_) => truncate_progress(bytes, end_of),
    })
}

/// Like [`truncate_session`], for a session from a backup, which is older than the logs. It also
/// forgets its producers and inbound QoS 2 packet ids: with their numbers, new messages would be
/// taken for duplicates.
///
/// A stored round of wills keeps its producer, which numbers no other batch after a restart.
///
/// # Errors
/// As [`truncate_session`].
pub fn restore_session(
    record: &Record,
    end_of: &dyn Fn(TopicIdPartition) -> Offset,
) -> Result<Option<Record>, RecordError> {
    let truncated = truncate_session(record, end_of)?;
    plant!("restore-keeps-producer-ids" => return Ok(truncated));
    let cleared = rewrite_field(
        truncated.as_ref().unwrap_or(record),
        |field, bytes| match field {
            SessionField::Progress(key) if key.internal_name().is_none() => clear_ledger(bytes),
            SessionField::Progress(_) => reset_member_epochs(bytes),
            SessionField::Subscription => None,
        },
    )?;
    Ok(cleared.or(truncated))
}

/// The batch that appends a corrected `record` to its internal topic.
#[must_use]
pub fn batch_of(record: &Record, now_ms: i64) -> StagedBatch {
    let mut builder = BatchBuilder::new(Flags(0), 0, None, 0);
    builder.push(&NewRecord {
        timestamp: now_ms,
        key: Some(&record.key),
        value: record.value.as_deref(),
        headers: &[],
    });
    builder.finish()
}

fn clear_ledger(bytes: &Bytes) -> Option<Bytes> {
    let mut progress = Progress::decode(bytes).ok()?;
    let old = std::mem::take(&mut progress.ledger);
    (old != progress.ledger).then(|| progress.encode())
}

/// Messages in flight stay: their checksums show that a record was replaced.
fn truncate_progress(bytes: &Bytes, end_of: &dyn Fn(TopicIdPartition) -> Offset) -> Option<Bytes> {
    let mut progress = Progress::decode(bytes).ok()?;
    let mut is_changed = progress.positions.truncate_to(end_of);
    for (_, _, starts) in &mut progress.scans {
        is_changed |= Rc::make_mut(starts).truncate_to(end_of);
    }
    is_changed.then(|| progress.encode())
}

/// The offsets up to which the retained messages of each partition are copied.
#[derive(Debug, Default)]
pub struct RetainedCheckpoints(BTreeMap<TopicIdPartition, Offset>);

impl RetainedCheckpoints {
    /// Applies the next record of `__mqtt_retained`.
    pub fn apply(&mut self, frame: &FrameView<'_>) {
        if let Some(RetainedRecord::Checkpoint(copied) | RetainedRecord::Truncated(copied)) =
            RetainedRecord::decode(frame)
        {
            self.0.insert(copied.partition, copied.offset);
        }
    }

    /// The batches that lower the checkpoints beyond `end_of`.
    #[must_use]
    pub fn truncations(
        self,
        end_of: &dyn Fn(TopicIdPartition) -> Offset,
        now_ms: i64,
    ) -> Vec<StagedBatch> {
        let mut batches = Vec::new();
        for (partition, copied) in self.0 {
            let offset = end_of(partition);
            if offset < copied {
                let end = Source { partition, offset };
                batches.extend(RetainedBatches::default().finish(end, true, now_ms));
            }
        }
        batches
    }
}
