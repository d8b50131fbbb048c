//! Gives a new leader whose log has restarted at the end of the tier its producer state.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::PartitionState;
use highwater_partition::Partition;
use highwater_runtime::{ObjectErrorKind, interval};

use super::Tiers;
use crate::background::remote::{Activity, RemoteError, StoreRole};
use crate::base::catalog::TopicEntry;
use crate::replicas::jobs::{Attempt, Outcome, PartitionJob};

/// After this many reads of a damaged object, the replica leads without the state.
const DAMAGED_READS_MAX: u32 = 5;

/// A job of its own, so that an election does not wait for uploads.
pub(super) struct ProducerLoader(pub(super) Arc<Tiers>);

impl PartitionJob for ProducerLoader {
    const TASK_NAME: &str = "tier-producers";

    fn tasks_max(&self) -> usize {
        usize::MAX
    }

    fn interval(&self) -> Duration {
        interval::OBJECT_STORE
    }

    fn priority(&self, topic: &TopicEntry, partition: &Partition) -> Option<u32> {
        topic.settings.tiering?;
        self.0.awaiting_producers(partition).map(|_| 0)
    }

    async fn run(&self, partition: &Arc<Partition>, _: Attempt) -> Outcome {
        self.0.load_producers(partition).await;
        Outcome::Skipped
    }
}

impl Tiers {
    /// The state in which `partition` was elected, if it waits for [`Tiers::load_producers`].
    fn awaiting_producers(&self, partition: &Partition) -> Option<PartitionState> {
        self.ctx
            .metadata
            .state()
            .partition_by_id(partition.key())
            .filter(|state| partition.awaits_tier_producers(state))
            .cloned()
    }

    /// Downloads the producer snapshot, if `partition` waits for it. An outage of the store delays that.
    async fn load_producers(&self, partition: &Arc<Partition>) {
        let (key, mut damaged_count) = (partition.key(), 0);
        while let Some(elected) = self.awaiting_producers(partition)
            && !self.ctx.is_stopping()
        {
            let read = async {
                match self
                    .tier(key)
                    .and_then(|tier| tier.log.root)
                    .filter(|_| damaged_count < DAMAGED_READS_MAX)
                {
                    Some(root) => Ok(self
                        .store
                        .open(StoreRole::Tier)?
                        .producers(key, root)
                        .await?),
                    None => Ok(None),
                }
            };
            match read.await {
                Ok(snapshot) => {
                    if self.awaiting_producers(partition).as_ref() == Some(&elected) {
                        let state = self.ctx.metadata.state();
                        return partition.lead_with_producers(&elected, state.tier(key), snapshot);
                    }
                }
                Err(error) => {
                    damaged_count += u32::from(
                        matches!(&error, RemoteError::Store(cause) if matches!(cause.kind, ObjectErrorKind::NotFound | ObjectErrorKind::Corrupt)),
                    );
                    self.store.report_for(Activity::Read, key, error);
                    self.ctx.runtime.sleep(interval::OBJECT_STORE).await;
                }
            }
        }
    }
}
