//! The memory that each principal holds in the transaction coordinators of a broker.
//!
//! A principal that cannot have more ids can still add partitions to the transactions of its ids.

use highwater_runtime::{Charge, MemoryAccount, Table};
use highwater_types::{Growth, LimitExceeded, MemoryKind};

use super::TransactionMetadata;

/// The memory of an id besides its name, with its timer and its queue of requests.
const ID_BYTES: usize = 1_024;
const PARTITION_BYTES: usize = 64;

/// What one transactional id is charged for itself and for its partitions.
pub(super) type Charges = Option<[Charge; 2]>;

/// What all transaction coordinators of a broker hold.
#[derive(Clone, Debug)]
pub struct Tables {
    /// The transactional ids, in bytes.
    pub ids: Table,
    partitions: Table,
}

impl Tables {
    /// Empty tables in `account`.
    #[must_use]
    pub fn new(account: &MemoryAccount) -> Self {
        Self {
            ids: Table::unmonitored(MemoryKind::TransactionalIds, account),
            partitions: Table::unmonitored(MemoryKind::TransactionPartitions, account),
        }
    }

    /// Decides whether `id`, which has the `current` charges, may change to the state `next`.
    pub(super) fn admit(
        &self,
        current: Option<&[Charge; 2]>,
        id: &str,
        next: &TransactionMetadata,
    ) -> Result<(), LimitExceeded> {
        let growths = [Growth::New, Growth::Existing];
        for (at, (table, bytes)) in self.sizes(id, next).into_iter().enumerate() {
            let added = bytes.saturating_sub(current.map_or(0, |it| it[at].amount()));
            table.admit(&next.owner, added, growths[at])?;
        }
        Ok(())
    }

    /// Replaces the `current` charges of `id` by those for `state`.
    pub(super) fn update(
        &self,
        current: &mut Charges,
        id: &str,
        state: Option<&TransactionMetadata>,
    ) {
        current.take_if(|[it, _]| state.is_none_or(|state| state.owner != *it.principal()));
        let Some(state) = state else { return };
        let sizes = self.sizes(id, state);
        let new = || sizes.map(|(table, _)| table.charge(&state.owner, 0));
        for (charge, (_, bytes)) in current.get_or_insert_with(new).iter_mut().zip(sizes) {
            charge.resize(bytes);
        }
    }

    fn sizes(&self, id: &str, state: &TransactionMetadata) -> [(&Table, usize); 2] {
        [
            (&self.ids, id_bytes(id)),
            (&self.partitions, state.partitions.len() * PARTITION_BYTES),
        ]
    }
}

/// For a coordinator outside a broker.
impl Default for Tables {
    fn default() -> Self {
        Self::new(&MemoryAccount::default())
    }
}

/// What the transactional id `id` is charged in [`Tables::ids`].
#[must_use]
pub fn id_bytes(id: &str) -> usize {
    ID_BYTES + id.len()
}
