//! Selects the records of a mapped topic that the copier copies.

use std::collections::BTreeMap;

use highwater_broker::access::Records;
use highwater_types::{Offset, TopicIdPartition};

use super::format::{RetainedBatches, Source};
use crate::context::MqttContext;
use crate::mapping::source::RecordMapper;

/// Selects the newest retained record of each topic name below `end`; `None` if there is none.
/// `is_outdated` gets the name and the timestamp of each, and may omit it.
pub(super) fn select(
    ctx: &MqttContext,
    partition: TopicIdPartition,
    records: &Records,
    end: Offset,
    is_outdated: &dyn Fn(&str, i64) -> bool,
) -> Option<RetainedBatches> {
    let (mapper, mut newest) = (RecordMapper::new(&ctx.broker, partition), BTreeMap::new());
    for frame in records.frames().take_while(|it| it.offset < end) {
        if frame.mqtt().is_some_and(|fields| !fields.retain) {
            continue;
        }
        if let Some(message) = mapper.keyed_message(&frame).filter(|it| it.fields.retain) {
            newest.insert(message.topic, (message, frame.timestamp, frame.offset));
        }
    }
    newest.retain(|name, (_, timestamp, _)| !is_outdated(name, *timestamp));
    let mut round = (!newest.is_empty()).then(RetainedBatches::default)?;
    for (message, timestamp, offset) in newest.into_values() {
        round.push_message(&message, timestamp, Source { partition, offset });
    }
    Some(round)
}
