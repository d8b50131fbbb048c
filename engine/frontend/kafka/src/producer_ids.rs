//! Which producer ids a Kafka client may use.
//!
//! Ids are easy to guess. Batches under the id of another producer would make the broker
//! acknowledge that producer's next batches as duplicates, without storing them.

use highwater_broker::{Broker, access};
use highwater_partition::Partition;
use highwater_types::{OwnerTag, ProducerId, plant};

use crate::authorization::Access;
use crate::error_code::ResponseError;

/// The message for a batch that [`Access::producer_id`] rejects.
pub(crate) const FOREIGN_ID: &str =
    "the producer id belongs to the broker or to another user; create a new producer";

impl Access<'_> {
    /// Checks that the client may write with the producer id `id`. Ids without an owner are open to
    /// all, so that producers continue after an import or after logins were enabled.
    pub(crate) fn producer_id(self, id: ProducerId) -> Result<(), ResponseError> {
        let tag = id.owner_tag();
        let is_own =
            self.is_exempt() || tag == OwnerTag::NONE || tag == OwnerTag::of(self.identity.owner());
        plant!("foreign-producer-id-accepted" => let is_own = true);
        if is_own && !id.is_reserved() {
            Ok(())
        } else {
            Err(ResponseError::InvalidProducerIdMapping)
        }
    }

    /// Checks that the producer `id` may get state in `partition` without an appended batch: by the
    /// marker of a transaction, or by a tracked rejection.
    pub(crate) fn producer_state(
        self,
        broker: &Broker,
        partition: &Partition,
        id: ProducerId,
    ) -> Result<(), ResponseError> {
        self.producer_id(id)?;
        if partition.with_log(|log| log.producers().get(id).is_some()) {
            return Ok(());
        }
        access::admit_producer(broker, self.identity.owner(), id)
            .map_err(|_| ResponseError::PolicyViolation)
    }
}
