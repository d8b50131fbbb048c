//! Orders the retained records of mirrored topics by their timestamps: see [`RetainedIndex::has_newer`].

use std::ops::Range;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_record::FrameView;
use highwater_runtime::task::Permit;
use highwater_types::{Offset, TopicIdPartition};

use super::RetainedCopier;
use crate::context::MqttContext;
use crate::mapping::source;
use crate::retained::format::{RetainedBatches, RetainedRecord, Source};
use crate::retained::index::RetainedIndex;
use crate::retained::select::select;

/// The records of one read that are still the newest of their names.
pub(super) struct Selected {
    pub(super) round: Option<RetainedBatches>,
    /// The offset after the read.
    pub(super) end: Offset,
    /// Keeps the other partitions from appending before `round`.
    pub(super) turn: Permit,
}

impl RetainedCopier {
    pub(super) fn is_mirrored(&self, source: TopicIdPartition) -> bool {
        self.broker
            .metadata()
            .state()
            .links()
            .mirror(source.topic)
            .is_some()
    }

    /// Waits until the index has all earlier appends, and then reads `offsets` of `source` again.
    /// After `None`, retry.
    pub(super) async fn select_mirrored(
        &self,
        (ctx, router): (&MqttContext, &Router),
        source: TopicIdPartition,
        offsets: Range<Offset>,
        bytes_max: u32,
    ) -> Option<Selected> {
        let turn = self.appending.acquire().await;
        self.replay(Offset::ZERO, self.replica.offsets().end)
            .await?;
        let read = source::read(router, source, offsets.start, bytes_max, Duration::ZERO);
        let records = read.await.ok()?;
        let end = records.end().min(offsets.end);
        let is_outdated =
            |name: &str, timestamp| self.state.lock().index.has_newer(name, source, timestamp);
        let round = select(ctx, source, &records, end, &is_outdated);
        Some(Selected { round, end, turn })
    }

    /// Tells `index` the timestamp of `record`, which it has just applied, if that is from a mirrored
    /// topic. The tombstone of an expired message has no retain flag, and not the time of a publish.
    pub(super) fn note_mirrored(
        &self,
        index: &mut RetainedIndex,
        record: RetainedRecord<'_>,
        frame: &FrameView<'_>,
    ) {
        let (name, source) = match record {
            RetainedRecord::Set(name, source) => (name, Some(source)),
            RetainedRecord::Cleared(name) if frame.mqtt().is_some_and(|fields| fields.retain) => {
                (name, Source::of(frame))
            }
            _ => return,
        };
        if let Some(source) = source.filter(|source| self.is_mirrored(source.partition)) {
            index.set_mirrored(name, source.partition, frame.timestamp);
        }
    }
}
