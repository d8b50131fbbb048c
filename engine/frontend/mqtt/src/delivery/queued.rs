//! Continues a read below the log start offset with the copies in `__mqtt_queued` (ADR 48).

use std::ops::Range;

use bytes::Bytes;
use highwater_broker::access::{RESPONSE_TIMEOUT, ReadFailure, Records, Router};
use highwater_record::crc;
use highwater_types::{ClusterLevel, Offset, TopicIdPartition, plant};

use crate::filter::filter_hash;
use crate::mapping::topics;
use crate::peer::{HasQueuedTopic, QueuedRecords, ReadQueued, SourceRange};

/// Which copies a reader needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Copies<'a> {
    /// None are made for it.
    None,
    /// Those that were made for these topic filters.
    Matching(&'a [&'a str]),
    /// Its messages may have been copied for another filter than it has now.
    All,
}

/// The records of one read, from the log or from the copies.
pub(crate) struct Unread {
    pub(crate) records: Records,
    /// No message that a known reader waits for is missing among these offsets.
    complete: Range<Offset>,
}

impl Unread {
    /// How many of `offsets` were deleted without a copy of their unread messages.
    pub(crate) fn deleted_count(&self, offsets: &Range<Offset>) -> u64 {
        let len = |start: Offset, end: Offset| end.0.saturating_sub(start.0);
        let complete = &self.complete;
        len(offsets.start, offsets.end)
            - len(
                offsets.start.max(complete.start),
                offsets.end.min(complete.end),
            )
    }

    fn deleted(offsets: Range<Offset>) -> Self {
        Self {
            records: Records::from_frames(Bytes::new(), offsets),
            complete: Range::default(),
        }
    }
}

/// Returns `read`, which began at the start of `offsets`. If retention has deleted that offset, reads
/// the first `copies` among `offsets` instead.
///
/// # Errors
/// [`ReadFailure`], but never for an offset below the log start offset.
pub(crate) async fn or_copies(
    read: Result<Records, ReadFailure>,
    router: &Router,
    (partition, offsets): (TopicIdPartition, Range<Offset>),
    copies: Copies<'_>,
) -> Result<Unread, ReadFailure> {
    match read {
        Ok(records) => Ok(Unread {
            records,
            complete: Offset::ZERO..Offset::MAX,
        }),
        Err(ReadFailure::OutOfRange { start, .. }) if offsets.start < start => {
            let source = SourceRange::new(partition, &(offsets.start..start.min(offsets.end)));
            let copies = Box::pin(read_copies(router, source, copies)).await;
            copies.ok_or(ReadFailure::Unavailable)
        }
        Err(failure) => Err(failure),
    }
}

/// After `None`, retry with a backoff.
async fn read_copies(router: &Router, source: SourceRange, copies: Copies<'_>) -> Option<Unread> {
    let broker = router.broker();
    plant!("queued-messages-skipped" => let copies = Copies::None);
    let filters = match copies {
        Copies::None => return Some(Unread::deleted(source.start..source.end)),
        Copies::Matching(filters) => Some(filters.iter().map(|it| filter_hash(it)).collect()),
        Copies::All => None,
    };
    let Some(queued) = topics::queued_partition(broker) else {
        // The local metadata may be behind that of the leader.
        let request = HasQueuedTopic(source.partition);
        let may_exist = broker.level() >= ClusterLevel::KNOWN_READERS
            && (router
                .call_leader(source.partition, request, RESPONSE_TIMEOUT)
                .await)
                .ok()?;
        return (!may_exist).then(|| Unread::deleted(source.start..source.end));
    };
    let request = ReadQueued { source, filters };
    let response = router.call_leader(queued, request, RESPONSE_TIMEOUT).await;
    let QueuedRecords { records, copied } = response.ok()?;
    let is_valid = source.start < records.end
        && records.end <= source.end
        && crc::crc32c(&records.frames) == records.crc;
    if !records.frames.is_empty() {
        broker.runtime().mark("mqtt.queued-read");
    }
    is_valid.then(|| Unread {
        records: Records::from_frames(records.frames, source.start..records.end),
        complete: copied.0..copied.1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_offsets_outside_the_copied_range_count_as_deleted() {
        let unread = Unread {
            complete: Offset(10)..Offset(20),
            ..Unread::deleted(Offset(0)..Offset(30))
        };
        let counts = [(0, 5), (5, 15), (10, 20), (0, 30), (25, 30), (7, 7)]
            .map(|(start, end)| unread.deleted_count(&(Offset(start)..Offset(end))));
        assert_eq!(counts, [5, 5, 0, 20, 5, 0]);
    }
}
