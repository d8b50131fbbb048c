//! The stored state of a share partition, and the requests with which the partition's leader reads
//! and writes it at the group coordinator. Source: KIP-932, ADR 46.

use crate::{LeaderEpoch, Offset};

/// Which records of one partition a share group has processed. Acquisitions are not part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// No record below this offset is delivered again.
    pub start: Offset,
    /// The leader epoch of the log that the offsets refer to.
    pub leader_epoch: LeaderEpoch,
    /// Ascending, disjoint, not empty and not below `start`. A record in no range is available, and
    /// has the delivery count 0.
    pub ranges: Vec<ShareRange>,
}

/// Consecutive offsets with the same stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareRange {
    /// The first offset.
    pub start: Offset,
    /// The offset after the last.
    pub end: Offset,
    /// The state of each record.
    pub state: DeliveryState,
}

/// The stored state of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryState {
    /// It can be acquired.
    Available {
        /// How often it has been delivered.
        delivery_count: u16,
    },
    /// It was accepted, rejected or archived, and is never delivered again.
    Complete,
    /// It is never delivered again, and is complete once it is in the group's dead-letter topic.
    Archiving(DeliveryFailure),
}

/// Why a record goes to the dead-letter topic, with its delivery count. Source: KIP-1191.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryFailure {
    /// A member has rejected it.
    Rejected(u16),
    /// It has reached `share.delivery.count.limit`.
    LimitReached(u16),
}

impl ShareState {
    /// Whether `ranges` is as documented. Check this for any state from a disk or a peer.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let follow =
            |end, it: &ShareRange| (end <= it.start && it.start < it.end).then_some(it.end);
        self.ranges.iter().try_fold(self.start, follow).is_some()
    }

    /// Whether a record waits for the dead-letter topic.
    #[must_use]
    pub fn is_archiving(&self) -> bool {
        let mut states = self.ranges.iter().map(|it| it.state);
        states.any(|it| matches!(it, DeliveryState::Archiving(_)))
    }

    /// The number of records that have failed and are not complete: they wait for a delivery, or are in one.
    #[must_use]
    pub fn retrying_count(&self) -> u64 {
        let failed = self.ranges.iter();
        let failed = failed.filter(|it| {
            matches!(
                it.state,
                DeliveryState::Available {
                    delivery_count: 1..
                }
            )
        });
        failed.map(|it| it.end.since(it.start)).sum()
    }

    /// The number of offsets in `log_start..end` whose delivery is not complete. Source: KIP-1226.
    #[must_use]
    pub fn lag(&self, log_start: Offset, end: Offset) -> u64 {
        let count = |from: Offset, to: Offset| to.min(end).0.saturating_sub(from.max(log_start).0);
        let complete = self
            .ranges
            .iter()
            .filter(|it| it.state == DeliveryState::Complete);
        count(self.start, end) - complete.map(|it| count(it.start, it.end)).sum::<u64>()
    }
}

/// Identifies one load of a share partition. The coordinator draws it at random and stores it, so
/// a write is fenced after any later load, reset or deletion, even if the group is created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareLoadId(pub u64);

/// A request of a partition's leader about one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareStateRequest {
    /// Durably fences all earlier loads, and returns the state.
    Load {
        /// The sender's epoch. It must be at least that of the previous load.
        leader_epoch: LeaderEpoch,
    },
    /// Durably replaces the state. It may be repeated.
    Write {
        /// The load that the state derives from.
        load: ShareLoadId,
        /// Counts the writes of this load from 1. A lower one than the stored one changes nothing.
        sequence: u64,
        /// The whole state.
        state: ShareState,
    },
    /// Asks whether a load is still the current one, and writes nothing.
    Verify {
        /// The load.
        load: ShareLoadId,
    },
}

/// The response to a [`ShareStateRequest`]. Whatever it reports is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareStateResponse {
    /// The result of a load.
    Loaded {
        /// The id for the following requests.
        load: ShareLoadId,
        /// `None` until the leader has written the first start offset.
        state: Option<ShareState>,
    },
    /// The load is the current one, and the write, if any, is durable.
    Current,
    /// The load or the leader epoch is outdated: discard the copy of the state.
    Fenced,
    /// There is no such share group, or it has neither state for the topic nor a subscription to it.
    Unknown,
    /// The group's owner has reached its share of the coordinator's memory. Nothing was written.
    Limited,
}
