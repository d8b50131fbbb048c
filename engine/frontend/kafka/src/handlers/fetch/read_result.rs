//! The result of reading one partition for a Fetch request.

use bytes::Bytes;
use highwater_broker::Loading;
use highwater_log::AbortedTransaction;
use highwater_partition::{OffsetError, Offsets, PageCacheLoad};
use highwater_types::{BrokerId, EpochEnd};

use super::stored::Remainder;
use crate::error_code::{ResponseError, WireCode};

/// The result of reading one partition. Kafka: LogReadResult.
pub(crate) struct ReadResult {
    /// The watermarks that limited the read; `None` if the read failed.
    pub(crate) offsets: Option<Offsets>,
    /// The watermarks, if the error may be transient. Such an error is returned only after
    /// `max_wait_ms` has elapsed.
    pub(crate) transient_offsets: Option<Offsets>,
    /// False on a follower that cannot tell where the tier starts.
    pub(super) is_log_start_known: bool,
    pub(crate) error: Option<ResponseError>,
    /// Where the consumer's last fetched epoch ends in this log, if the consumer has read past that.
    pub(super) diverging: Option<EpochEnd>,
    /// The preferred read replica that the consumer should fetch from instead (KIP-392).
    pub(super) preferred: Option<BrokerId>,
    pub(crate) records: Records,
    /// With `read_committed`, the aborted transactions that overlap the records.
    pub(crate) aborted: Vec<AbortedTransaction>,
    /// Set if the bytes are not in the page cache. The fetch awaits this load before it responds.
    pub(super) page_cache_load: Option<PageCacheLoad>,
    /// The length of a batch for which there is no memory yet, or 0. The fetch waits, and reads again.
    pub(super) unadmitted_len: usize,
    /// Set while tiered records are loading. The fetch may respond without them.
    pub(crate) loading: Option<Loading>,
    /// The bytes that were read or requested from the tier.
    pub(super) tiered_len: usize,
    /// Number of bytes read, in their stored format.
    pub(super) len: usize,
    /// Whether the read has fewer than `min_bytes` and leaves out readable records.
    pub(super) omits_records: bool,
}

impl ReadResult {
    /// A result without records.
    pub(super) fn empty(offsets: Option<Offsets>) -> Self {
        Self {
            offsets,
            transient_offsets: None,
            is_log_start_known: true,
            error: None,
            diverging: None,
            preferred: None,
            records: Records::default(),
            aborted: Vec::new(),
            page_cache_load: None,
            unadmitted_len: 0,
            loading: None,
            tiered_len: 0,
            len: 0,
            omits_records: false,
        }
    }

    /// The log start offset of the response; -1 if it is unknown.
    pub(super) fn log_start(&self) -> i64 {
        let known = self.offsets.filter(|_| self.is_log_start_known);
        known.map_or(-1, |offsets| offsets.start.wire())
    }

    pub(super) fn failed(error: ResponseError) -> Self {
        Self {
            error: Some(error),
            ..Self::empty(None)
        }
    }

    pub(super) fn from_offset_error(error: &OffsetError) -> Self {
        let transient_offsets = match error {
            OffsetError::HighWatermarkUnknown(offsets)
            | OffsetError::DeletedOnLeaderOnly(offsets) => Some(*offsets),
            _ => None,
        };
        Self {
            transient_offsets,
            ..Self::failed(error.wire())
        }
    }
}

/// The v2 batches of one partition.
#[derive(Default)]
pub(crate) struct Records {
    pub(crate) encoded: Vec<Bytes>,
    /// The batches after `encoded`.
    pub(super) remainder: Option<Remainder>,
}

impl Records {
    pub(super) fn encoded_len(&self) -> usize {
        self.encoded.iter().map(Bytes::len).sum()
    }

    pub(super) fn remainder_len(&self) -> usize {
        self.remainder.as_ref().map_or(0, Remainder::len)
    }

    pub(crate) fn len(&self) -> usize {
        self.encoded_len() + self.remainder_len()
    }
}
