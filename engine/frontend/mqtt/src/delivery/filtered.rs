//! Reads the records of a partition that match a set of topic filters.

use std::ops::Range;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Records, Router};
use highwater_types::{Offset, TopicIdPartition};

use super::tailer::READ_BYTES;
use crate::mapping::source;

/// Reads the start of `offsets`, which are committed. The result has at least the records below its
/// end that match one of `filters`. It may end after `offsets`.
///
/// # Errors
/// [`ReadFailure`].
pub(crate) async fn read(
    router: &Router,
    partition: TopicIdPartition,
    offsets: Range<Offset>,
    _filters: &[&str],
) -> Result<Records, ReadFailure> {
    source::read(router, partition, offsets.start, READ_BYTES, Duration::ZERO).await
}
