//! A read that a [`Reader`](crate::Reader) has admitted: its range, and its aborted transactions.

use highwater_log::{AbortedTransaction, EncodedLimits, ReadError};
use highwater_types::Offset;

use crate::replica_state::ReplicaState;
use crate::{ReadBudget, Readable};

/// A read of the visible, non-empty range `[from, limit)`.
pub(crate) struct BoundedRead {
    pub(crate) from: Offset,
    pub(crate) limit: Offset,
    pub(crate) budget: ReadBudget,
    /// Whether the consumer needs the aborted transactions (`read_committed`).
    pub(crate) lists_aborted: bool,
}

/// The aborted transactions that overlap a read up to `end`.
pub(crate) struct Aborted {
    pub(crate) transactions: Vec<AbortedTransaction>,
    pub(crate) end: Offset,
}

impl BoundedRead {
    pub(crate) fn read_tail_cache(
        &self,
        state: &mut ReplicaState,
        limits: EncodedLimits,
    ) -> Option<Readable> {
        let ReadBudget {
            max_bytes,
            at_least_one,
            ..
        } = self.budget;
        let batches = state
            .tail
            .read(self.from, self.limit, max_bytes, at_least_one);
        let end = batches.last()?.end_offset;
        if !batches.iter().all(|batch| limits.allows(&batch.wire)) {
            return None;
        }
        let aborted = self.all_aborted(state, end)?;
        state.runtime.mark("fetch.tail");
        Some(Readable::Encoded {
            batches,
            offsets: state.offsets,
            aborted,
        })
    }

    /// The aborted transactions up to `end`, or up to an earlier offset from which corruption hides
    /// the outcome of transactions. The read must stop there.
    ///
    /// # Errors
    /// As [`highwater_log::Log::aborted_transactions`], if the read starts in such a range.
    pub(crate) fn aborted(&self, state: &ReplicaState, end: Offset) -> Result<Aborted, ReadError> {
        if !self.lists_aborted {
            return Ok(Aborted {
                transactions: Vec::new(),
                end,
            });
        }
        match state.log.aborted_transactions(self.from, end) {
            Ok(transactions) => Ok(Aborted { transactions, end }),
            Err(ReadError::TransactionsUnknown { from, .. }) if self.from < from => {
                self.aborted(state, from)
            }
            Err(error) => Err(error),
        }
    }

    /// The aborted transactions up to `end`; `None` unless all of them are known.
    pub(crate) fn all_aborted(
        &self,
        state: &ReplicaState,
        end: Offset,
    ) -> Option<Vec<AbortedTransaction>> {
        let known = self.aborted(state, end).ok()?;
        (known.end == end).then_some(known.transactions)
    }
}
