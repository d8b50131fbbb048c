//! Serves the records and segment files from which another replica repairs its own.

use bytes::Bytes;
use highwater_log::Log;
use highwater_protocol_peer::{PeerRejection, Reply, SegmentFetch};
use highwater_runtime::DiskError;
use highwater_types::Offset;
use highwater_types::TopicIdPartition;

use crate::context::BrokerContext;

/// Approximate size in bytes of a response to [`Call::Records`].
const RECORDS_BYTES: usize = 1 << 20;

/// Handles [`Call::Records`]: returns whole batches starting at `from`, regardless of segment
/// boundaries.
pub(crate) fn handle_records_fetch(
    ctx: &BrokerContext,
    key: TopicIdPartition,
    from: Offset,
) -> Reply {
    let partition = ctx.catalog().with_key(key).cloned();
    let found = partition.map(|one| {
        one.with_log(|log| match compacted_reply(log) {
            Some(reply) => Ok(reply),
            None => log.repair_read(from, RECORDS_BYTES).map(Reply::Chunk),
        })
    });
    match found {
        Some(Ok(reply)) => reply,
        Some(Err(error)) => Reply::Rejected(PeerRejection::Unavailable(error.to_string())),
        None => {
            let why = "there is no such partition".to_owned();
            Reply::Rejected(PeerRejection::Impossible(why))
        }
    }
}

/// Handles [`Call::Segment`]: returns raw bytes of a sealed segment file. The receiver verifies
/// them.
pub(crate) async fn handle_segment_fetch(ctx: &BrokerContext, fetch: SegmentFetch) -> Reply {
    let unavailable = |error: DiskError| {
        let why = error.to_string();
        Reply::Rejected(PeerRejection::Unavailable(why))
    };
    let key = TopicIdPartition::new(fetch.topic, fetch.partition);
    let place = (fetch.no, fetch.start, fetch.end);
    let partition = ctx.catalog().with_key(key).cloned();
    if let Some(reply) = partition
        .as_ref()
        .and_then(|one| one.with_log(compacted_reply))
    {
        return reply;
    }
    let piece =
        partition.map(|one| one.with_log(|log| log.read_chunk(&ctx.runtime, place, fetch.at)));
    match piece {
        Some(Ok(Some(piece))) => match piece.await {
            Ok(bytes) => Reply::Chunk(bytes.into()),
            Err(error) => unavailable(error),
        },
        Some(Err(error)) => unavailable(error),
        Some(Ok(None)) | None => {
            let why = "there is no such segment".to_owned();
            Reply::Rejected(PeerRejection::Impossible(why))
        }
    }
}

/// Handles [`Call::CompactedRecords`].
pub(crate) fn handle_compacted_fetch(
    ctx: &BrokerContext,
    key: TopicIdPartition,
    from: Offset,
    resolve_below: Offset,
) -> Reply {
    let Some(partition) = ctx.catalog().with_key(key).cloned() else {
        let why = "there is no such partition".to_owned();
        return Reply::Rejected(PeerRejection::Impossible(why));
    };
    match partition.read_for_compacted_repair(from, resolve_below, RECORDS_BYTES) {
        Ok((bytes, compaction)) => Reply::CompactedRecords { bytes, compaction },
        Err(error) => Reply::Rejected(PeerRejection::Unavailable(error.to_string())),
    }
}

/// The reply that redirects a caller to [`Call::CompactedRecords`], if `log` is compacted.
fn compacted_reply(log: &Log) -> Option<Reply> {
    let (compaction, bytes) = (log.compaction(), Bytes::new());
    compaction
        .basis
        .map(|_| Reply::CompactedRecords { compaction, bytes })
}
