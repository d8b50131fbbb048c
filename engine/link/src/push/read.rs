//! Reads committed records of a local partition, and divides them among the remote partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_broker::access::{Records, Router};
use highwater_record::NewRecord;
use highwater_types::TopicIdPartition;

use super::chunk::ChunkBuilder;
use super::headers::{HeaderWriter, Route};
use super::sender::ReadResult;
use super::source::ReadPlan;

/// Of a larger stored batch, one read takes only this many bytes.
const FRAMES_BYTES_MAX: usize = 4 << 20;
/// Fewer bytes are converted in less time than a switch to another thread takes.
const INLINE_BYTES_MAX: usize = 8 << 10;

/// One read of a local partition.
pub(super) struct Read {
    pub(super) key: TopicIdPartition,
    pub(super) plan: ReadPlan,
    pub(super) route: Route,
    pub(super) is_tiered: bool,
    /// By how many bytes its first batch may exceed the planned ones; `None` without a limit.
    pub(super) excess_max: Option<usize>,
}

/// The first batch exceeds [`Read::excess_max`]. Nothing of it was kept.
pub(super) struct TooLarge;

/// Executes `read`. Returns `None` if the partition cannot be read now.
pub(super) async fn read(router: &Router, read: &Read) -> Result<Option<ReadResult>, TooLarge> {
    if read.plan.inherited.is_empty() {
        return read_part(router, read, &read.plan).await;
    }
    let (mut plan, mut result) = (read.plan.clone(), ReadResult::default());
    while plan.from < plan.end {
        let part = read_part(router, read, &plan).await?;
        let Some(part) = part.filter(|part| part.end > plan.from) else {
            return Ok(None);
        };
        plan.from = part.end;
        result.chunks.extend(part.chunks);
        result.first_timestamp = result.first_timestamp.or(part.first_timestamp);
    }
    Ok(Some(result))
}

/// Reads about [`ReadPlan::bytes_max`] of `plan`.
async fn read_part(
    router: &Router,
    read: &Read,
    plan: &ReadPlan,
) -> Result<Option<ReadResult>, TooLarge> {
    let Read { key, route, .. } = read;
    let stored = router.read(*key, plan.from, plan.bytes_max as u32, Duration::ZERO);
    let records = match stored.await {
        Ok(stored) => {
            let excess = stored.stored_len().saturating_sub(plan.bytes_max);
            if read.excess_max.is_some_and(|max| excess > max) {
                return Err(TooLarge);
            }
            copy_planned(&stored, plan)
        }
        Err(_) => return Ok(None),
    };
    if records.stored_len() <= INLINE_BYTES_MAX {
        return Ok(Some(divide(&records, plan, route)));
    }
    let (plan, route, runtime) = (plan.clone(), route.clone(), router.broker().runtime());
    let divided = runtime.compute(move || divide(&records, &plan, &route));
    Ok(Some(divided.await))
}

/// Copies the planned part of `records`, which may be a view of a segment file.
fn copy_planned(records: &Records, plan: &ReadPlan) -> Records {
    let mut bytes = Vec::with_capacity(records.stored_len().min(FRAMES_BYTES_MAX));
    let mut end = records.end().min(plan.end);
    for (frame, stored) in records.frames_with_bytes() {
        if frame.offset >= end || bytes.len() >= FRAMES_BYTES_MAX {
            end = end.min(frame.offset);
            break;
        }
        if frame.offset >= plan.from {
            bytes.extend_from_slice(stored);
        }
    }
    Records::from_frames(bytes.into(), plan.from..end)
}

fn divide(records: &Records, plan: &ReadPlan, route: &Route) -> ReadResult {
    let mut result = ReadResult {
        end: records.end(),
        ..ReadResult::default()
    };
    let mut writer = HeaderWriter::new(route);
    let (mut builders, mut buffer) = (BTreeMap::<u32, ChunkBuilder>::new(), Vec::new());
    for frame in records.frames() {
        // The path of a record names its remote topic.
        let is_known = plan.placement.slot_count > 0;
        let slot = is_known.then(|| plan.place(frame.offset, frame.key, &mut buffer));
        let remote_topic = slot
            .flatten()
            .and_then(|slot| plan.placement.partition_of(slot).0);
        let Some(headers) = writer.write(&frame, remote_topic.unwrap_or(&route.remote_topic))
        else {
            result.looped_count += u64::from(frame.offset >= plan.read_end);
            continue;
        };
        result.first_timestamp.get_or_insert(frame.timestamp);
        let Some(slot) = slot else {
            result.end = frame.offset;
            result.needs_topic = true;
            break;
        };
        if let Some(index) = slot {
            let record = NewRecord {
                timestamp: frame.timestamp,
                key: frame.key,
                value: frame.value,
                headers,
            };
            let builder = builders.entry(index).or_default();
            builder.push(frame.offset, &record);
        }
    }
    let builders = builders.into_iter();
    result.chunks = Vec::from_iter(builders.map(|(index, all)| (index, all.finish(plan.source))));
    result
}
