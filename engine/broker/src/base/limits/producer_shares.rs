//! Divides the producer state of a broker's replicas among the owners of the producer ids.
//!
//! Replication, truncation and expiry also change that state, so it is counted periodically, and
//! the entries that were admitted since are added. Only a producer's first batch in a partition
//! takes the lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_partition::Partition;
use highwater_runtime::{Lock, Runtime};
use highwater_types::{OwnerTag, Principal, Resource, ShareExceeded, Shares};

const ENTRIES: Resource = Resource {
    name: "producer_state_entries",
    limit: "producer.state.max.entries",
};
/// A count yields to other tasks after the partition in which it has passed this many entries.
const YIELD_AFTER_ENTRIES: usize = 20_000;

/// The number of producer state entries of each [`OwnerTag`].
pub(crate) struct ProducerShares(Lock<State>);

struct State {
    shares: Shares,
    /// The entries that were admitted since the last count began, which it may have missed.
    admitted: BTreeMap<OwnerTag, usize>,
}

impl ProducerShares {
    pub(crate) fn new() -> Self {
        Self(Lock::new(State {
            shares: Shares::new(ENTRIES),
            admitted: BTreeMap::new(),
        }))
    }

    /// Charges one entry to `tag` for a request of `sender`. May be called under a partition lock.
    pub(crate) fn admit(
        &self,
        sender: &Principal,
        tag: OwnerTag,
        limit: usize,
    ) -> Result<(), ShareExceeded> {
        let (holder, mut state) = (holder(tag), self.0.lock());
        let shares = &state.shares;
        let is_admitted = if tag == OwnerTag::of(sender) {
            // Followers cannot reject entries, so the largest holder can exceed the limit through
            // other leaders. That must not use up the headroom.
            let largest = shares.largest().filter(|(largest, _)| **largest != holder);
            let excess = largest.map_or(0, |(_, held)| held.saturating_sub(limit / 2));
            let limit_with_excess = limit + excess.min(shares.used().saturating_sub(limit));
            shares
                .admit_with_headroom(&holder, 1, limit_with_excess, Shares::headroom(limit))
                .is_ok()
        } else {
            // For example an imported id. It must not make another user the largest holder.
            shares.used() < limit && shares.held(&holder) < limit / 4
        };
        if !is_admitted {
            return Err(ShareExceeded {
                principal: sender.clone(),
                ..shares.exceeded(&holder, limit)
            });
        }
        state.shares.add(&holder, 1);
        *state.admitted.entry(tag).or_default() += 1;
        Ok(())
    }

    /// Replaces the charges by the entries that `partitions` have.
    pub(crate) async fn count(
        &self,
        runtime: &Runtime,
        partitions: impl Iterator<Item = &Arc<Partition>>,
    ) {
        self.0.lock().admitted.clear();
        let (mut counts, mut work) = (BTreeMap::<OwnerTag, usize>::new(), 0);
        for partition in partitions {
            partition.with_log(|log| {
                for id in log.producer_ids() {
                    *counts.entry(id.owner_tag()).or_default() += 1;
                    work += 1;
                }
            });
            if work >= YIELD_AFTER_ENTRIES {
                work = 0;
                runtime.yield_to_io().await;
            }
        }
        let mut shares = Shares::new(ENTRIES);
        for (tag, count) in counts {
            shares.add(&holder(tag), count);
        }
        let mut state = self.0.lock();
        for (tag, count) in &state.admitted {
            shares.add(&holder(*tag), *count);
        }
        state.shares = shares;
    }
}

/// The key of `tag` in [`Shares`]. A log does not have the name of the user.
fn holder(tag: OwnerTag) -> Principal {
    Principal::user(&tag.0.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many entries `sender` can add with `tag`, under a limit of 100.
    fn fill(shares: &ProducerShares, sender: &Principal, tag: OwnerTag) -> usize {
        (0..1_000)
            .take_while(|_| shares.admit(sender, tag, 100).is_ok())
            .count()
    }

    #[test]
    fn replicated_entries_above_the_limit_do_not_block_others() {
        let (shares, [ann, bob]) = (ProducerShares::new(), ["ann", "bob"].map(Principal::user));
        shares.0.lock().shares.add(&holder(OwnerTag::of(&ann)), 300);
        assert_eq!(fill(&shares, &ann, OwnerTag::of(&ann)), 0);
        assert_eq!(fill(&shares, &bob, OwnerTag::of(&bob)), 62);
    }

    #[test]
    fn ids_without_an_owner_do_not_let_a_user_block_anonymous_clients() {
        let (shares, ann) = (ProducerShares::new(), Principal::user("ann"));
        assert_eq!(fill(&shares, &ann, OwnerTag::NONE), 25);
        assert_eq!(fill(&shares, &ann, OwnerTag::of(&ann)), 75);
        assert!(fill(&shares, &Principal::anonymous(), OwnerTag::NONE) > 10);
    }
}
