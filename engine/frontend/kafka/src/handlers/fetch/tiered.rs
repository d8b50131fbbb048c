//! Reads the records of a Fetch request that are only in the object store.
//!
//! A fetch does not wait for a download longer than for new records. The download continues, and the
//! client's next fetch finds its result in the cache.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::Poll;

use highwater_broker::{Loading, Miss, TierRead};
use highwater_partition::{Isolation, Offsets, ReadBudget, Readable};
use highwater_runtime::interval;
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
        target: &FetchTarget,
        tier: &TierRead<'_>,
        from: Offset,
        budget: ReadBudget,
        spent: usize,
    ) -> ReadResult {
        let (offsets, empty) = (tier.offsets, ReadResult::empty(Some(tier.offsets)));
        if spent >= TIERED_BYTES_MAX || budget.max_bytes == 0 && !budget.at_least_one {
            return empty;
        }
        let failed = || storage_error(Some(offsets));
        match read(tier, from, budget) {
            Ok(Readable::Stored { bytes, .. })
                if bytes.len() > budget.max_bytes && !budget.at_least_one =>
            {
                ReadResult {
                    tiered_len: bytes.len(),
                    ..empty
                }
            }
            Ok(readable) if let Some(waiting) = self.admit(&readable, true) => waiting,
            Ok(mut readable) => {
                let (Readable::Stored { aborted, .. } | Readable::Encoded { aborted, .. }) =
                    &mut readable;
                if self.isolation == Isolation::ReadUncommitted {
                    aborted.clear();
                }
                match self.encode(target, None, readable, from) {
                    Ok(result) => ReadResult {
                        tiered_len: result.len,
                        ..result
                    },
                    Err(corrupt) => {
                        self.broker.log_corrupt(&target.label(), &corrupt);
                        failed()
                    }
                }
            }
            Err(Miss::Loading(loading)) => ReadResult {
                loading: Some(loading),
                tiered_len: LOADING_BYTES,
                ..empty
            },
            Err(Miss::Failed) => ReadResult {
                loading: Some(self.broker.runtime().sleep(interval::OBJECT_STORE)),
                ..failed()
            },
        }
    }

    /// Replaces the local start offsets in `found` by those that include the tiers.
    pub(super) fn lower_log_starts(&self, found: &mut [ReadResult]) {
        // Tiering may have been enabled or disabled while the fetch waited.
        let catalog = self.broker.catalog();
        let tiers = self.broker.tiers();
        for (target, found) in self.targets.iter().zip(found) {
            if let (Ok(partition), Some(offsets)) = (&target.partition, &mut found.offsets)
                && let Some(topic) = catalog.with_id(partition.key().topic)
                && topic.settings.tiering.is_some()
            {
                match tiers.replica_log_start(partition, offsets.start) {
                    Some(start) => offsets.start = start,
                    None => found.is_log_start_known = false,
                }
            }
        }
    }
}

fn read(tier: &TierRead<'_>, from: Offset, budget: ReadBudget) -> Result<Readable, Miss> {
    if let Some(limits) = budget.encoded_limits()
        && let Some(readable) = tier.read_encoded(from, limits)?
    {
        return Ok(readable);
    }
    let (bytes, aborted) = tier.read(from, budget.max_bytes)?;
    Ok(Readable::Stored {
        bytes,
        seed: tier.seed(),
        offsets: tier.offsets,
        aborted,
    })
}

/// Keeps the error of a read while it is repeated, so that the client learns why it gets no records.
/// `failed` has the indexes of the partitions whose reads have failed during this fetch.
pub(super) fn keep_errors(found: &mut [ReadResult], failed: &mut BTreeSet<usize>) {
    for (at, found) in found
        .iter_mut()
        .enumerate()
        .filter(|it| it.1.loading.is_some())
    {
        if found.error.is_some() {
            failed.insert(at);
        } else if failed.contains(&at) {
            *found = ReadResult {
                loading: found.loading.take(),
                ..storage_error(found.offsets)
            };
        }
    }
}

fn storage_error(transient_offsets: Option<Offsets>) -> ReadResult {
    ReadResult {
        transient_offsets,
        ..ReadResult::failed(ResponseError::KafkaStorageError)
    }
}

/// Completes when one of `loads` does; never if there is none.
pub(crate) fn any(mut loads: Vec<Loading>) -> impl Future<Output = ()> {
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
