//! The memory that each principal holds in one transaction coordinator.
//!
//! Ids and the partitions of their transactions are separate pools, so that a principal that cannot
//! have more ids can still use those that it has.

use highwater_types::{Principal, Resource, ShareExceeded, Shares};

use super::TransactionMetadata;

const LIMIT: &str = "transaction.coordinator.max.bytes";
const IDS: Resource = Resource {
    name: "transactional_id_bytes",
    limit: LIMIT,
};
const PARTITIONS: Resource = Resource {
    name: "transaction_partition_bytes",
    limit: LIMIT,
};

/// The memory of an id besides its name, with its timer and its queue of requests.
const ID_BYTES: usize = 1_024;
const PARTITION_BYTES: usize = 64;

/// What one transactional id is charged.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Charge {
    owner: Principal,
    /// In the order of the pools of [`Usage`].
    bytes: [usize; 2],
}

impl Charge {
    fn of(id: &str, state: &TransactionMetadata) -> Self {
        Self {
            owner: state.owner.clone(),
            bytes: [
                ID_BYTES + id.len(),
                state.partitions.len() * PARTITION_BYTES,
            ],
        }
    }
}

/// The sum of all charges.
#[derive(Debug)]
pub(super) struct Usage([Shares; 2]);

impl Usage {
    pub(super) fn new() -> Self {
        Self([IDS, PARTITIONS].map(Shares::new))
    }

    /// Decides whether `id`, which has the `current` charge, may change to the state `next`.
    pub(super) fn admit(
        &self,
        current: Option<&Charge>,
        (id, next): (&str, &TransactionMetadata),
        limit: usize,
    ) -> Result<(), ShareExceeded> {
        let next = Charge::of(id, next);
        self.0.iter().enumerate().try_for_each(|(at, pool)| {
            let before = current.map_or(0, |it| it.bytes[at]);
            pool.admit(&next.owner, next.bytes[at].saturating_sub(before), limit)
        })
    }

    /// Replaces the `current` charge of `id` by that for `state`.
    pub(super) fn update(
        &mut self,
        current: &mut Option<Charge>,
        id: &str,
        state: Option<&TransactionMetadata>,
    ) {
        let before = std::mem::replace(current, state.map(|state| Charge::of(id, state)));
        for (at, pool) in self.0.iter_mut().enumerate() {
            match (&before, &*current) {
                (Some(old), Some(new)) if old.owner == new.owner => {
                    pool.replace(&new.owner, old.bytes[at], new.bytes[at])
                }
                (old, new) => {
                    if let Some(old) = old {
                        pool.sub(&old.owner, old.bytes[at]);
                    }
                    if let Some(new) = new {
                        pool.add(&new.owner, new.bytes[at]);
                    }
                }
            }
        }
    }
}
