//! A text dump of one replica of a scripted run, for snapshot tests.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use highwater_partition::Offsets;
use highwater_record::{BatchFacts, Flags, FrameView};
use highwater_types::Offset;

use super::key;
use crate::cluster::{Cursor, LogFiles, RecordSummary};
use crate::history::TopicPartition;
use crate::run::Run;

/// A replica's records on disk, with its fsynced offset and watermarks.
pub(crate) struct Replica {
    offsets: Offsets,
    synced: Offset,
    /// ISR membership according to the controller. An isolated broker may have a stale view.
    is_in_sync: bool,
    records: Vec<Record>,
}

struct Record {
    offset: Offset,
    epoch: u32,
    value: String,
}

impl Replica {
    /// Reads `topic_partition` on `node`. Returns `None` if that broker is down or does not host it.
    pub(crate) fn read(run: &Run, node: u8, topic_partition: TopicPartition) -> Option<Self> {
        let machine = run.cluster.node(node);
        let catalog = machine.broker()?.catalog();
        let partition = catalog.with_key(key(run, topic_partition)?)?;
        let (synced, end) = partition.with_log(|log| (log.synced(), log.end().0));
        let (cursor, mut records) = (&mut Cursor::default(), Vec::new());
        LogFiles::of(machine, partition).read_batches(cursor, end, |batch, stored| {
            let frames = RecordSummary::all(stored).map(|(_, frame)| frame);
            records.extend(frames.map(|frame| Record {
                offset: frame.offset,
                epoch: batch.epoch,
                value: describe(&stored.head.facts, &frame),
            }));
        });
        Some(Self {
            offsets: partition.offsets(),
            synced,
            is_in_sync: run.cluster.is_in_sync(node, topic_partition),
            records,
        })
    }

    /// The leader epoch of each record.
    pub(crate) fn epochs(&self) -> impl Iterator<Item = u32> {
        self.records.iter().map(|record| record.epoch)
    }

    /// Formats the replica. Leader epochs differ between schedules but their order does not, so the
    /// text shows each epoch's rank in `epochs`, the epochs of all replicas.
    pub(crate) fn text(&self, epochs: &BTreeSet<u32>) -> String {
        let offsets = self.offsets;
        let mut text = format!(
            "in sync: {}\nlog start {}, last stable offset {}, high watermark {}, log end {}\n",
            self.is_in_sync,
            offsets.start,
            offsets.last_stable,
            offsets.high_watermark,
            offsets.end
        );
        for Record {
            offset,
            epoch,
            value,
        } in &self.records
        {
            let leadership = epochs.range(..=epoch).count();
            let partition = if *offset < self.synced {
                "synced"
            } else {
                "in memory"
            };
            let _ = writeln!(
                text,
                "  {offset}, epoch #{leadership}, {partition}: {value}"
            );
        }
        text
    }
}

/// Formats the content of a record or transaction marker.
fn describe(facts: &BatchFacts, frame: &FrameView<'_>) -> String {
    let text = String::from_utf8_lossy;
    let content = match (facts.marker, frame.key, frame.value) {
        (Some(marker), ..) => format!("{:?} marker", marker.outcome),
        (None, None, value) => text(value.unwrap_or_default()).into_owned(),
        (None, Some(key), None) => format!("{} is deleted", text(key)),
        (None, Some(key), Some(value)) => format!("{} = {}", text(key), text(value)),
    };
    let is_transactional = facts.marker.is_some() || frame.flags.has(Flags::TRANSACTIONAL);
    match facts.producer.filter(|_| is_transactional) {
        Some(producer) => format!("{content} (producer epoch {})", producer.epoch.0),
        None => content,
    }
}
