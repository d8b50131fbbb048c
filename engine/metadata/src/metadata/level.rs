//! Controller commands for the cluster level (ADR 45).

use highwater_runtime::OnceSignal;
use highwater_types::{
    BrokerId, ClusterLevel, LevelRange, UnsupportedLevel, UpgradeBlocker, UpgradeStatus,
};

use super::{CommitError, Metadata};
use crate::state::FinalizeError;
use crate::state_machine::Draft;

impl Metadata {
    /// The cluster levels that this node supports.
    #[must_use]
    pub fn supported_levels(&self) -> LevelRange {
        self.statics().supported_levels()
    }

    /// Set once a commit or the controller shows that this node does not support the cluster level.
    /// The process must then end.
    #[must_use]
    pub fn unsupported_level(&self) -> &OnceSignal<UnsupportedLevel> {
        &self.shared.state_machine.unsupported
    }

    /// The committed level and the release of each node, as far as this node knows.
    #[must_use]
    pub fn upgrade_status(&self) -> UpgradeStatus {
        self.state().upgrade_status(&self.member_ids())
    }

    /// Raises the cluster level to `level`, which cannot be undone. Succeeds if the cluster has that
    /// level. Registrations pass through the same command queue, so a broker that is rolled back
    /// either blocks this command or is rejected.
    ///
    /// # Errors
    /// [`CommitError`]. The command is safe to retry.
    pub async fn finalize_level(
        &self,
        level: ClusterLevel,
        validate_only: bool,
    ) -> Result<(), CommitError<FinalizeError>> {
        let (members, supported) = (self.member_ids(), self.supported_levels());
        let command = |draft: &mut Draft<'_>| {
            let Some(record) = draft.state().finalize(level, &members)? else {
                return Ok(());
            };
            // The controller's own registration can still be that of an earlier incarnation.
            if !supported.contains(level) {
                let blocker = UpgradeBlocker::Unsupported(self.broker(), supported);
                return Err(FinalizeError::Blocked(level, vec![blocker]));
            }
            draft.add(record);
            self.begin_uptime(draft);
            if let Some(marker) = draft.state().missing_testing_marker() {
                draft.add(marker);
            }
            Ok(())
        };
        self.run_or_validate(command, validate_only).await.map(drop)
    }

    /// Checks that a node that supports `levels` may join the quorum.
    ///
    /// # Errors
    /// [`CommitError::Rejected`] if the committed level is outside `levels`.
    pub async fn check_levels(
        &self,
        levels: LevelRange,
    ) -> Result<(), CommitError<UnsupportedLevel>> {
        if levels.contains(self.shared.state_machine.lock().proposed_level()) {
            return Ok(());
        }
        // A rejection stops the node, so it waits until a proposed level is committed.
        self.run(|draft| levels.check(draft.state().level())).await
    }

    fn member_ids(&self) -> Vec<BrokerId> {
        self.quorum()
            .status()
            .members
            .iter()
            .map(|member| member.id)
            .collect()
    }
}
