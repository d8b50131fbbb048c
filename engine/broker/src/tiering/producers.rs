//! Gives a new leader whose log has restarted at the end of the tier its producer state.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::PartitionState;
use highwater_partition::Partition;
use highwater_runtime::ObjectErrorKind;

use super::Tiers;
use crate::remote::{Activity, RemoteError};

const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// After this many reads of a damaged object, the replica leads without the state.
const DAMAGED_READS_MAX: u32 = 5;

impl Tiers {
    /// The state in which `partition` was elected, if it waits for [`Tiers::load_producers`].
    pub(super) fn awaiting_producers(&self, partition: &Partition) -> Option<PartitionState> {
        self.ctx
            .metadata
            .state()
            .partition_by_id(partition.key())
            .filter(|it| partition.awaits_tier_producers(it))
            .cloned()
    }

    /// Downloads the producer snapshot, if `partition` waits for it. An outage of the store delays that.
    pub(super) async fn load_producers(&self, partition: &Arc<Partition>) {
        let (key, mut damaged_count) = (partition.key(), 0);
        while let Some(elected) = self.awaiting_producers(partition)
            && !self.ctx.is_stopping()
        {
            let read = async {
                match self
                    .tier(key)
                    .and_then(|it| it.log.root)
                    .filter(|_| damaged_count < DAMAGED_READS_MAX)
                {
                    Some(root) => Ok(self.store.open()?.producers(key, root).await?),
                    None => Ok(None),
                }
            };
            match read.await {
                Ok(snapshot) => {
                    if self.awaiting_producers(partition).as_ref() == Some(&elected) {
                        return partition.lead_with_producers(&elected, snapshot);
                    }
                }
                Err(error) => {
                    damaged_count += u32::from(
                        matches!(&error, RemoteError::Store(it) if matches!(it.kind, ObjectErrorKind::NotFound | ObjectErrorKind::Corrupt)),
                    );
                    self.store.report_for(Activity::Read, key, error);
                    self.ctx.runtime.sleep(RETRY_BACKOFF).await;
                }
            }
        }
    }
}
