//! Selects the records of a mapped topic that the copier copies.

use std::collections::BTreeMap;

use highwater_broker::access::Records;
use highwater_record::FrameView;
use highwater_runtime::warn;
use highwater_types::{Offset, TopicIdPartition};

use super::format::{RetainedBatches, Source};
use crate::context::{MqttContext, stats};
use crate::mapping::source::RecordMapper;

/// Selects the newest retained record of each topic name below `end`; `None` if there is none.
/// Also counts the unmappable records, because no other task sees every record exactly once.
pub(super) fn select(
    ctx: &MqttContext,
    partition: TopicIdPartition,
    records: &Records,
    end: Offset,
) -> Option<RetainedBatches> {
    let (mapper, mut newest) = (RecordMapper::new(&ctx.broker, partition), BTreeMap::new());
    for frame in records.frames().take_while(|it| it.offset < end) {
        if frame.mqtt().is_some_and(|fields| !fields.retain) {
            continue;
        }
        match mapper.keyed_message(&frame) {
            Some(message) if message.fields.retain => {
                newest.insert(message.topic, (message, frame.timestamp, frame.offset));
            }
            Some(_) => {}
            None => {
                if let Some(topic) = mapper.keyed_topic(frame.offset) {
                    report_unmappable(ctx, (topic, partition.partition), &mapper, &frame);
                }
            }
        }
    }
    let mut round = (!newest.is_empty()).then(RetainedBatches::default)?;
    for (message, timestamp, offset) in newest.into_values() {
        round.push_message(&message, timestamp, Source { partition, offset });
    }
    Some(round)
}

fn report_unmappable(
    ctx: &MqttContext,
    (topic, partition): (&str, u32),
    mapper: &RecordMapper,
    frame: &FrameView<'_>,
) {
    let (runtime, count) = (ctx.broker.runtime(), &ctx.stats.unmappable_records);
    stats::add(count, 1);
    if ctx.unmappable_log.allows(runtime.mono()) {
        let (offset, why) = (frame.offset, mapper.why_no_message(frame));
        warn!(
            runtime,
            topic = topic,
            partition = partition,
            total = count.load(std::sync::atomic::Ordering::Relaxed),
            "MQTT subscribers do not get offset {offset} of {topic}-{partition}: {why}"
        );
    }
}
