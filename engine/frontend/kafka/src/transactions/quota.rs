//! What a request to the transaction coordinator counts against its [`StateQuota`]. The size is
//! estimated in advance, because the coordinator queues requests, and writes markers after it responds.

use highwater_broker::{ClientQuotas, StateQuota, WritePriority};
use highwater_coordinator::transactions::{Request, TransactionCoordinator};

use crate::error_code::ResponseError;

/// The fixed fields of a transaction's record, and each partition in it.
const FIXED_BYTES: usize = 64;
const PARTITION_BYTES: usize = 20;

/// About how many bytes the brokers append for a `request` with the transactional id `id`.
pub(crate) fn stored_len(
    coordinator: &TransactionCoordinator,
    id: &str,
    request: &Request,
) -> usize {
    let count = coordinator.get(id).map_or(0, |it| it.partitions.len());
    let record_len =
        |count| StateQuota::RECORD_BYTES + FIXED_BYTES + id.len() + count * PARTITION_BYTES;
    match request {
        Request::Verify(..) => 0,
        // Each partition gets a marker, also if the transaction times out.
        Request::Add(_, added) => {
            record_len(count + added.len()) + added.len() * StateQuota::RECORD_BYTES
        }
        // One record has the decision, and one the completion.
        Request::Init { .. } | Request::End { .. } => record_len(count) + record_len(0),
    }
}

/// Charges a `request` from a partition leader to the user of the transactional id `id`.
///
/// # Errors
/// The quota is exhausted. The producer retries.
pub(super) fn charge_owner(
    quotas: &ClientQuotas,
    coordinator: &TransactionCoordinator,
    id: &str,
    request: &Request,
) -> Result<(), ResponseError> {
    if let Some(user) = coordinator.get(id).and_then(|it| it.owner.user_name()) {
        let quota = StateQuota::of_user(quotas, user);
        if !quota.allows(WritePriority::High) {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }
        quota.record(stored_len(coordinator, id, request));
    }
    Ok(())
}
