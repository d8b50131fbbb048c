//! Serves the records and segment files from which another replica repairs its own.

use std::sync::Arc;

use highwater_log::{Log, SegmentRange};
use highwater_partition::Partition;
use highwater_protocol_peer::{
    Chunk, CompactedRecords, FetchCompactedRecords, FetchRecords, Handlers, PeerRejection,
    Response, SegmentFetch,
};
use highwater_types::{Knob, TopicIdPartition};

use crate::base::context::BrokerContext;

/// Approximate size in bytes of a response to [`FetchRecords`].
const RECORDS_BYTES: Knob<usize> = Knob::new("repair.response.bytes", 1 << 20);

/// Adds the handlers that serve the repairs of other replicas.
pub(crate) fn add_handlers(ctx: &Arc<BrokerContext>, handlers: &mut Handlers) {
    handlers.add(ctx, async |ctx, _, fetch: FetchRecords| {
        handle_records_fetch(&ctx, &fetch)
    });
    handlers.add(ctx, async |ctx, _, fetch: SegmentFetch| {
        handle_segment_fetch(&ctx, fetch).await
    });
    handlers.add(ctx, async |ctx, _, fetch: FetchCompactedRecords| {
        handle_compacted_fetch(&ctx, &fetch)
    });
}

fn replica(ctx: &BrokerContext, key: TopicIdPartition) -> Result<Arc<Partition>, PeerRejection> {
    let replica = ctx.catalog().with_key(key).cloned();
    replica.ok_or_else(|| PeerRejection::impossible("there is no such partition"))
}

/// Returns whole batches, regardless of segment boundaries.
fn handle_records_fetch(ctx: &BrokerContext, fetch: &FetchRecords) -> Response<FetchRecords> {
    replica(ctx, fetch.partition)?.with_log(|log| {
        if is_compacted(log) {
            return Ok(Chunk::Compacted);
        }
        let read = log.repair_read(fetch.from, RECORDS_BYTES.get());
        read.map(Chunk::Bytes).map_err(PeerRejection::unavailable)
    })
}

/// Returns raw bytes of a sealed segment file. The receiver verifies them.
async fn handle_segment_fetch(ctx: &BrokerContext, fetch: SegmentFetch) -> Response<SegmentFetch> {
    let replica = replica(ctx, TopicIdPartition::new(fetch.topic, fetch.partition))?;
    if replica.with_log(is_compacted) {
        return Ok(Chunk::Compacted);
    }
    let segment = SegmentRange {
        no: fetch.no,
        start: fetch.start,
        end: fetch.end,
    };
    let read = replica.with_log(|log| log.local().read_chunk(&ctx.runtime, segment, fetch.at));
    let read = read.map_err(PeerRejection::unavailable)?;
    let read = read.ok_or_else(|| PeerRejection::impossible("there is no such segment"))?;
    let bytes = read.await.map_err(PeerRejection::unavailable)?;
    Ok(Chunk::Bytes(bytes.into()))
}

fn handle_compacted_fetch(
    ctx: &BrokerContext,
    fetch: &FetchCompactedRecords,
) -> Response<FetchCompactedRecords> {
    let replica = replica(ctx, fetch.partition)?;
    let read =
        replica.read_for_compacted_repair(fetch.from, fetch.resolve_below, RECORDS_BYTES.get());
    let (bytes, compaction) = read.map_err(PeerRejection::unavailable)?;
    Ok(CompactedRecords { compaction, bytes })
}

fn is_compacted(log: &Log) -> bool {
    log.compaction().basis.is_some()
}
