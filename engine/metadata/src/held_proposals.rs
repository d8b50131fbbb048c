//! Proposals that wait until the partition leaders that they depose are ready for it.
//!
//! Every change of a leader is a proposal, whichever command makes it. To the commands, a held
//! proposal looks like a slow quorum, so holding one cannot affect safety.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use highwater_types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// For each healthy leader, the partitions that it loses and the leader epochs of its successors.
pub type LeaderTransfers = BTreeMap<BrokerId, Vec<(TopicIdPartition, LeaderEpoch)>>;

/// A proposal that the quorum does not have yet.
pub(crate) struct Submission {
    pub term: u64,
    pub ticket: u64,
    pub payload: Bytes,
    pub transfers: LeaderTransfers,
}

/// A proposal with transfers, and all later ones: the quorum needs them in ticket order.
#[derive(Default)]
pub(crate) struct HeldProposals {
    /// Whether a task releases the proposals. Without one, none is held.
    pub is_enabled: bool,
    queue: VecDeque<Submission>,
}

impl HeldProposals {
    /// Holds `submission`, or returns it to be proposed now.
    pub(crate) fn hold(&mut self, submission: Submission) -> Option<Submission> {
        if !self.is_enabled || (self.queue.is_empty() && submission.transfers.is_empty()) {
            return Some(submission);
        }
        self.queue.push_back(submission);
        None
    }

    pub(crate) fn first(&self) -> Option<&Submission> {
        self.queue.front()
    }

    /// Removes the first proposal, and those that have waited only for it.
    pub(crate) fn release(&mut self) -> impl Iterator<Item = Submission> {
        let first = self.queue.pop_front();
        let next = || self.queue.pop_front_if(|it| it.transfers.is_empty());
        first.into_iter().chain(std::iter::from_fn(next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposals_keep_their_order_and_each_transfer_needs_its_own_release() {
        let mut held = HeldProposals {
            is_enabled: true,
            ..HeldProposals::default()
        };
        let passed = [1, 2, 3, 4].map(|ticket| {
            let transfer = (ticket % 2 == 0).then(|| (BrokerId(1), Vec::new()));
            let submission = Submission {
                term: 1,
                ticket,
                payload: Bytes::new(),
                transfers: transfer.into_iter().collect(),
            };
            held.hold(submission).is_some()
        });
        assert_eq!(passed, [true, false, false, false]);
        assert!(held.release().map(|it| it.ticket).eq([2, 3]));
        assert!(held.release().map(|it| it.ticket).eq([4]));
    }
}
