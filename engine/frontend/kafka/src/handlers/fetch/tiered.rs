//! Reads the records of a Fetch request that are only in the object store.
//!
//! A fetch does not wait for a download longer than for new records. The download continues, and the
//! client's next fetch finds its result in the cache.

use std::future::poll_fn;
use std::task::Poll;

use highwater_broker::{Loading, Miss, TierRead};
use highwater_partition::{Isolation, ReadBudget, Readable};
use highwater_types::Offset;
use kafka_protocol::ResponseError;

use super::read_result::ReadResult;
use super::{Fetch, FetchTarget};

/// A fetch turns to no further partition's tier after this many bytes, which are encoded at once.
const TIERED_BYTES_MAX: usize = 4 << 20;
/// What a partition that is loading counts towards that.
const LOADING_BYTES: usize = 512 << 10;

impl Fetch<'_> {
    /// Reads at `from`. `spent` is the [`ReadResult::tiered_len`] of the partitions before this one.
    pub(super) fn read_tiered(
        &self,
        planned: &FetchTarget,
        tier: &TierRead<'_>,
        from: Offset,
        budget: ReadBudget,
        spent: usize,
    ) -> ReadResult {
        let (offsets, empty) = (tier.offsets, ReadResult::empty(Some(tier.offsets)));
        if spent >= TIERED_BYTES_MAX || budget.max_bytes == 0 && !budget.at_least_one {
            return empty;
        }
        let failed = || ReadResult {
            transient_offsets: Some(offsets),
            ..ReadResult::failed(ResponseError::KafkaStorageError)
        };
        match tier.read(from, budget.max_bytes) {
            Ok((bytes, _)) if bytes.len() > budget.max_bytes && !budget.at_least_one => {
                ReadResult {
                    tiered_len: bytes.len(),
                    ..empty
                }
            }
            Ok((bytes, mut aborted)) => {
                if self.isolation == Isolation::ReadUncommitted {
                    aborted.clear();
                }
                let (tiered_len, seed) = (bytes.len(), tier.seed());
                match self.encode(
                    planned,
                    None,
                    Readable::Stored {
                        bytes,
                        seed,
                        offsets,
                        aborted,
                    },
                    from,
                ) {
                    Ok(result) => ReadResult {
                        tiered_len,
                        ..result
                    },
                    Err(corrupt) => {
                        self.broker.log_corrupt(&planned.label(), &corrupt);
                        failed()
                    }
                }
            }
            Err(Miss::Loading(loading)) => ReadResult {
                loading: Some(loading),
                tiered_len: LOADING_BYTES,
                ..empty
            },
            Err(Miss::Failed) => failed(),
        }
    }

    /// Replaces the local start offsets in `found` by those that include the tiers.
    pub(super) fn lower_log_starts(&self, found: &mut [ReadResult]) {
        for (planned, found) in self.plan.iter().zip(found).filter(|it| it.0.is_tiered) {
            if let (Ok(partition), Some(offsets)) = (&planned.partition, &mut found.offsets) {
                offsets.start = self
                    .broker
                    .tiers()
                    .log_start(partition.key(), offsets.start);
            }
        }
    }
}

/// Completes when one of `loads` does; never if there is none.
pub(super) fn any(mut loads: Vec<Loading>) -> impl Future<Output = ()> {
    poll_fn(move |context| {
        if loads
            .iter_mut()
            .any(|it| it.as_mut().poll(context).is_ready())
        {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
}
