//! Commands that record and acknowledge the losses of known readers.

use std::sync::Arc;

use highwater_types::{ClusterLevel, MissedOffsets, MqttLosses, ReaderLosses};

use super::{CommitError, Metadata};
use crate::MetadataRecord;
use crate::state_machine::Draft;

/// The cluster level has no record for losses. The operator must finalize the upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this needs cluster level {}: see `highwater cluster upgrade status`",
    ClusterLevel::KNOWN_READERS
)]
pub struct LossesUnsupported;

impl Metadata {
    /// Adds `later` to the losses that health reports.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_losses(
        &self,
        later: &MqttLosses,
    ) -> Result<(), CommitError<LossesUnsupported>> {
        let command = |draft: &mut Draft<'_>| change(draft, |losses| losses.mqtt.add(later));
        self.run(command).await.map(drop)
    }

    /// Acknowledges all stored losses, and those of the links up to `missed`. Returns the state before.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn acknowledge_losses(
        &self,
        missed: &MissedOffsets,
    ) -> Result<Arc<ReaderLosses>, CommitError<LossesUnsupported>> {
        let command = |draft: &mut Draft<'_>| {
            change(draft, |losses| {
                losses.mqtt = MqttLosses::default();
                losses.acknowledged.clone_from(missed);
            })
        };
        self.run(command).await
    }
}

/// Applies `edit` to the losses, and returns their state before it.
fn change(
    draft: &mut Draft<'_>,
    edit: impl FnOnce(&mut ReaderLosses),
) -> Result<Arc<ReaderLosses>, LossesUnsupported> {
    if draft.state().level() < ClusterLevel::KNOWN_READERS {
        return Err(LossesUnsupported);
    }
    let before = Arc::clone(draft.state().reader_losses());
    let mut losses = Arc::clone(&before);
    edit(Arc::make_mut(&mut losses));
    if losses != before {
        draft.add(MetadataRecord::ReaderLossesChanged { losses });
    }
    Ok(before)
}
