//! Allocates producer ids for idempotent producers, in blocks. An id is never reused.

use std::convert::Infallible;
use std::time::Duration;

use highwater_types::ProducerId;

use super::{CommitError, Metadata};
use crate::state::MetadataRecord;
use crate::state_machine::Draft;

/// How far producer ids in the logs may be ahead of metadata.
const SKIPPED_MAX: i64 = 1 << 32;

impl Metadata {
    /// A producer id that was never used, from this broker's block. `None` when the block is used
    /// up: then call [`Metadata::allocate_producer_ids`] on the controller and
    /// [`Metadata::set_producer_id_block`] here.
    #[must_use]
    pub fn take_producer_id(&self) -> Option<ProducerId> {
        self.shared.producer_ids.lock().next().map(ProducerId)
    }

    /// Sets this broker's block to `[first, end)`. If two callers allocated blocks concurrently,
    /// the rest of the older block is wasted.
    pub fn set_producer_id_block(&self, first: i64, end: i64) {
        *self.shared.producer_ids.lock() = first..end;
    }

    /// Allocates a new block of producer ids, `[first, end)`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn allocate_producer_ids(&self) -> Result<(i64, i64), CommitError<Infallible>> {
        self.allocate_within(Some(super::COMMIT_LIMIT)).await
    }

    /// Like [`Metadata::allocate_producer_ids`] for a single node, however slow its disk is. A
    /// timeout would discard the block, and no retry would be faster.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn allocate_local_producer_ids(&self) -> Result<(i64, i64), CommitError<Infallible>> {
        self.allocate_within(None).await
    }

    async fn allocate_within(
        &self,
        limit: Option<Duration>,
    ) -> Result<(i64, i64), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let record = draft.state().allocate_producer_ids();
            let MetadataRecord::ProducerIdsAllocated { first, end } = record else {
                unreachable!("allocating producer ids gives no other record")
            };
            draft.add(record);
            Ok((first, end))
        };
        let options = super::RunOptions {
            limit,
            ..Default::default()
        };
        Ok(self.run_with(options, command).await?.response)
    }

    /// An upper bound on the producer ids that the cluster can have allocated, even if this
    /// metadata was restored from an old copy. An id at or above it was invented by the client.
    #[must_use]
    pub fn producer_ids_end(&self) -> ProducerId {
        ProducerId(
            self.state()
                .next_producer_id()
                .0
                .saturating_add(SKIPPED_MAX),
        )
    }

    /// Ensures that no id up to `newest`, which was found in a log, is allocated again. Needed when
    /// the metadata is older than the logs. Ignores ids at or above [`Metadata::producer_ids_end`].
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn skip_producer_ids(
        &self,
        newest: ProducerId,
    ) -> Result<(), CommitError<Infallible>> {
        let plausible = self.producer_ids_end();
        let command = |draft: &mut Draft<'_>| {
            let first = draft.state().next_producer_id().0;
            if (first..plausible.0).contains(&newest.0) {
                let end = newest.0 + 1;
                draft.add(MetadataRecord::ProducerIdsAllocated { first, end });
            }
            Ok(())
        };
        self.run(command).await
    }
}
