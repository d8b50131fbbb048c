//! Reads the records of a partition that match a set of topic filters, through the key index of a
//! replica (ADR 35).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::{RESPONSE_TIMEOUT, ReadFailure, Records, Router, read_by_key};
use highwater_broker::{Broker, KeyFilter};
use highwater_metadata::mapping::TopicHistory;
use highwater_record::crc;
use highwater_types::{Offset, TopicIdPartition};

use super::tailer::READ_BYTES;
use crate::mapping::key_patterns::KeyPatterns;
use crate::mapping::source;
use crate::mapping::topics::{self, MESSAGES_TOPIC};
use crate::peer::{FilteredRead, FilteredRecords};

/// Reads the start of `offsets`, which are committed. The result has at least the records below its
/// end that match one of `filters`. It may end after `offsets`.
///
/// The end of `offsets` must come from [`Router::read`] or [`Router::committed_end`] on this broker,
/// so that the local metadata has the rules by which the records were routed.
///
/// # Errors
/// [`ReadFailure`].
pub(crate) async fn read(
    router: &Router,
    partition: TopicIdPartition,
    offsets: Range<Offset>,
    filters: &[&str],
) -> Result<Records, ReadFailure> {
    let (from, history) = (
        offsets.start,
        router
            .broker()
            .metadata()
            .state()
            .topic_history(partition.topic),
    );
    if let Some(history) = history
        && !offsets.is_empty()
    {
        if !may_match(&history, filters) {
            return Ok(Records::none_before(offsets.end));
        }
        if history.next_mapped(partition.partition, from) == Some(from)
            && let Some(patterns) = KeyPatterns::of_filters(filters, &history)
            && let Some(records) = read_matching(router, partition, offsets, patterns).await?
        {
            return Ok(records);
        }
    }
    source::read(router, partition, from, READ_BYTES.get(), Duration::ZERO).await
}

/// Like [`Router::tiered_until`], for a [`read`].
pub(crate) async fn tiered_until(
    router: &Router,
    partition: TopicIdPartition,
    from: Offset,
    filters: &[&str],
) -> Option<Offset> {
    let until = router.tiered_until(partition, from).await?;
    let history = router
        .broker()
        .metadata()
        .state()
        .topic_history(partition.topic);
    let is_read = history.is_none_or(|it| {
        may_match(&it, filters) && it.next_mapped(partition.partition, from) == Some(from)
    });
    is_read.then_some(until)
}

/// The catch-all topic also has the wills whose names were exposed after their CONNECT.
pub(crate) fn may_match(history: &TopicHistory, filters: &[&str]) -> bool {
    history.name() == MESSAGES_TOPIC || topics::may_match(history, filters)
}

/// Returns `None` if neither a local replica nor the leader has a record to serve at the start.
async fn read_matching(
    router: &Router,
    partition: TopicIdPartition,
    offsets: Range<Offset>,
    patterns: KeyPatterns,
) -> Result<Option<Records>, ReadFailure> {
    let (broker, patterns) = (router.broker(), Arc::new(patterns));
    let filter: Arc<dyn KeyFilter> = patterns.clone();
    if let Some(records) = read_by_key(broker, partition, offsets.clone(), &filter).await {
        return Ok(Some(records));
    }
    let Range {
        start: from,
        end: limit,
    } = offsets;
    let request = FilteredRead {
        partition,
        from,
        limit,
        patterns: patterns.patterns.clone(),
    };
    match Box::pin(router.call_leader(partition, request, RESPONSE_TIMEOUT)).await {
        Ok(Some(it)) if from < it.end && it.end <= limit && crc::crc32c(&it.frames) == it.crc => {
            broker.runtime().mark("mqtt.filtered-read-from-leader");
            Ok(Some(Records::from_frames(it.frames, from..it.end)))
        }
        Ok(None) => Ok(None),
        Ok(Some(_)) | Err(_) => Err(ReadFailure::Unavailable),
    }
}

/// Handles [`FilteredRead`].
pub(crate) async fn handle(broker: &Broker, request: FilteredRead) -> Option<FilteredRecords> {
    let filter: Arc<dyn KeyFilter> = Arc::new(KeyPatterns::new(request.patterns));
    let records = read_by_key(
        broker,
        request.partition,
        request.from..request.limit,
        &filter,
    )
    .await?;
    let (end, frames) = (records.end(), records.into_frames());
    Some(FilteredRecords {
        crc: crc::crc32c(&frames),
        frames,
        end,
    })
}
