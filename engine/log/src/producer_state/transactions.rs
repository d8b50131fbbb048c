//! The transactions of one partition, derived from batch headers (KIP-98).
//!
//! ```text
//!            first transactional batch          marker           high watermark passes the marker
//!  (none) -----------------------------> open ----------> ended ---------------------------------> (none)
//! ```
//! Open and ended transactions hold back the last stable offset (KIP-98). An abort marker also
//! adds an entry to the [`AbortIndex`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_record::{BatchHead, TransactionOutcome};
use highwater_types::{Offset, ProducerId};

/// A transaction whose records `read_committed` consumers skip. Kafka: `AbortedTxn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer. Its transactional batches between the two offsets are aborted.
    pub producer: ProducerId,
    /// The base offset of the transaction's first batch.
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub marker_offset: Offset,
    /// No transaction that began below this offset was still open after the marker.
    pub stable_after: Offset,
}

/// A range in which the outcome of transactional batches is unknown, because corruption hid batch
/// headers from a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnknownRange {
    /// The first offset of the transactions that were open at `hidden`, or `hidden` itself.
    pub(crate) from: Offset,
    /// The first offset that the scan could not read.
    pub(crate) hidden: Offset,
    pub(crate) end: Offset,
}

/// The aborted transactions whose markers are in a range of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AbortIndex {
    /// The start of the range. Batches below it are ignored.
    pub(crate) from: Offset,
    /// Ordered by marker offset.
    pub(crate) aborted: Vec<AbortedTransaction>,
    pub(crate) unknown: Option<UnknownRange>,
}

impl AbortIndex {
    /// Adds to `found` the transactions that began below `end` and whose marker is at or after
    /// `from`. Returns whether no later marker can end such a transaction.
    pub(crate) fn collect(
        &self,
        from: Offset,
        end: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> bool {
        let at = self
            .aborted
            .partition_point(|aborted| aborted.marker_offset < from);
        for aborted in &self.aborted[at..] {
            if aborted.first_offset < end {
                found.push(*aborted);
            }
            if aborted.stable_after >= end {
                return true;
            }
        }
        false
    }
}

/// A transaction whose marker may not be committed yet. Kafka: an entry of `unreplicatedTxns`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndedTransaction {
    pub(super) marker: Offset,
    pub(super) first: Offset,
}

/// The transaction state of a partition at some log end offset.
///
/// Invariants: `open_from` and `ended_from` have no offset that `open` and `ended` lack, and
/// `used_from` is set while a transaction is open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transactions {
    /// The first offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// The values of `open`.
    open_from: BTreeSet<Offset>,
    /// In log order.
    ended: VecDeque<EndedTransaction>,
    /// The first offsets in `ended`.
    ended_from: BTreeSet<Offset>,
    /// No batch below this offset is transactional; `None` if no batch is.
    pub(crate) used_from: Option<Offset>,
    /// Covers at least the active segment.
    pub(crate) index: AbortIndex,
}

impl Transactions {
    /// The state of a log whose batches below `from` belong to no transaction.
    pub(crate) fn starting_at(from: Offset) -> Self {
        let mut transactions = Self::default();
        transactions.index.from = from;
        transactions
    }

    /// The first offset of the open transaction of `producer`.
    pub(crate) fn first_offset(&self, producer: ProducerId) -> Option<Offset> {
        self.open.get(&producer).copied()
    }

    /// The first offset of the oldest open transaction.
    pub(crate) fn first_open(&self) -> Option<Offset> {
        self.open_from.first().copied()
    }

    pub(crate) fn open(&self) -> impl ExactSizeIterator<Item = (ProducerId, Offset)> {
        self.open.iter().map(|(id, first)| (*id, *first))
    }

    pub(super) fn ended(&self) -> impl ExactSizeIterator<Item = EndedTransaction> {
        self.ended.iter().copied()
    }

    /// Opens a transaction at `first`, unless `producer` has one.
    pub(crate) fn begin(&mut self, producer: ProducerId, first: Offset) {
        self.used_from.get_or_insert(first);
        let first = *self.open.entry(producer).or_insert(first);
        self.open_from.insert(first);
        self.check();
    }

    /// Adds the open transactions of `other`, a state at the same offset. They may have begun in
    /// batches that this state has not seen.
    pub(crate) fn merge_open(&mut self, other: &Self) {
        for (producer, mut first) in other.open() {
            if let Some(own) = self.open.remove(&producer) {
                self.open_from.remove(&own);
                first = first.min(own);
            }
            self.begin(producer, first);
        }
    }

    /// Holds the last stable offset at `first` until `marker` is committed.
    pub(crate) fn push_ended(&mut self, marker: Offset, first: Offset) {
        self.ended.push_back(EndedTransaction { marker, first });
        self.ended_from.insert(first);
        self.check();
    }

    /// Updates the state with the batch `head`.
    pub(crate) fn appended(&mut self, head: &BatchHead) {
        let (Some(producer), offset) = (head.facts.producer, head.base_offset()) else {
            return;
        };
        if offset < self.index.from {
            return;
        }
        if head.facts.transactional_producer().is_some() {
            return self.begin(producer.id, offset);
        }
        // A marker for a producer without an open transaction is legal (KIP-98).
        if let Some(marker) = head.facts.marker
            && let Some(first_offset) = self.open.remove(&producer.id)
        {
            self.open_from.remove(&first_offset);
            self.push_ended(offset, first_offset);
            if marker.outcome == TransactionOutcome::Abort {
                let stable_after = self.first_open().unwrap_or(head.end_offset());
                self.index.aborted.push(AbortedTransaction {
                    producer: producer.id,
                    first_offset,
                    marker_offset: offset,
                    stable_after,
                });
            }
        }
    }

    /// Records that the batches in `[hidden, end)` could not be read. They may include the markers
    /// of the open transactions, so these no longer hold back the last stable offset; instead,
    /// their records are withheld from `read_committed` consumers.
    pub(crate) fn skip_unreadable(&mut self, hidden: Offset, end: Offset) {
        let hidden = hidden.max(self.index.from);
        if hidden >= end {
            return;
        }
        let from = self.first_open().unwrap_or(hidden);
        self.open.clear();
        self.open_from.clear();
        self.used_from.get_or_insert(from);
        let first = UnknownRange { from, hidden, end };
        self.index.unknown.get_or_insert(first).end = end;
        self.check();
    }

    /// Forgets the transactions whose markers are below `high_watermark`, and returns the first
    /// offset of the oldest one that remains.
    pub(crate) fn first_unstable(&mut self, high_watermark: Offset) -> Option<Offset> {
        while let Some(ended) = self
            .ended
            .pop_front_if(|ended| ended.marker < high_watermark)
        {
            self.ended_from.remove(&ended.first);
            self.check();
        }
        let ended = self.ended_from.first().copied();
        self.first_open().into_iter().chain(ended).min()
    }

    /// Starts the index of a new segment at `start`. The previous one is in the snapshot there.
    pub(crate) fn roll(&mut self, start: Offset) {
        self.index.from = self.index.from.max(start);
        self.index.aborted = Vec::new();
    }

    /// A violation would hold back the last stable offset forever. The counts need not be equal,
    /// because a snapshot can give two transactions the same first offset.
    #[track_caller]
    fn check(&self) {
        let (open, open_from) = (self.open.len(), self.open_from.len());
        assert!(
            open_from <= open,
            "{open_from} first offsets for {open} open transactions"
        );
        let (ended, ended_from) = (self.ended.len(), self.ended_from.len());
        assert!(
            ended_from <= ended,
            "{ended_from} first offsets for {ended} ended transactions"
        );
        assert!(
            open == 0 || self.used_from.is_some(),
            "{open} open transactions in a log without any"
        );
    }
}
