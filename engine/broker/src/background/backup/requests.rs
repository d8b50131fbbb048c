//! The requests that create, describe, list, verify and delete backups.

use std::sync::Arc;

use highwater_protocol_peer::{
    BackupStatus, CopyPartition, CreateBackup, DeleteBackup, DescribeBackup, Handlers, ListBackups,
    PeerRejection, RecordVerification, TakeOverStore, VerifyBackup,
};
use highwater_runtime::ObjectErrorKind;
use highwater_types::{BackupState, Verification, VerifyCursor, VerifyStep};

use super::Backups;
use super::token::TokenKeeper;
use crate::background::remote::{Activity, RemoteError};
use crate::control::controller::requests::commit_rejection;

impl Backups {
    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, request: CopyPartition| {
            Ok(this.copier.step(request).await?)
        });
        handlers.add(self, async |this, _, _: ListBackups| {
            Ok(this
                .catalog()
                .await?
                .summaries()
                .await
                .map_err(RemoteError::from)?)
        });
        handlers.add(self, async |this, _, VerifyBackup { id, cursor }| {
            this.verify(id, cursor).await.map_err(|error| match &error {
                RemoteError::Store(cause)
                    if matches!(cause.kind, ObjectErrorKind::Unavailable(_)) =>
                {
                    PeerRejection::unavailable(error)
                }
                _ => error.into(),
            })
        });
        handlers.add(self, async |this, _, request: RecordVerification| {
            Ok(this.record_verification(request.verification).await?)
        });
        handlers.add(self, async |this, from, request: CreateBackup| {
            let create = async {
                let checked = this.store.check_again(this.store.backup_role()).await;
                let store = checked.inspect_err(|error| {
                    if matches!(error, RemoteError::Store(_) | RemoteError::NotShared(_)) {
                        this.store.report(Activity::Backup, error);
                    }
                })?;
                let id = this.begin(&store, false, request.is_full).await?;
                this.wake.lock().take();
                Ok(id)
            };
            this.client.on_controller(from, &request, create).await
        });
        handlers.add(self, async |this, from, request: DescribeBackup| {
            this.client
                .on_controller(from, &request, async { Ok(this.status()) })
                .await
        });
        handlers.add(self, async |this, from, request: TakeOverStore| {
            let begin = async {
                Ok(TokenKeeper::new(&this.ctx, &this.store)
                    .request_takeover()
                    .await?)
            };
            this.client.on_controller(from, &request, begin).await
        });
        handlers.add(self, async |this, from, request: DeleteBackup| {
            this.client
                .on_controller(from, &request, async { Ok(this.delete(request.id).await?) })
                .await
        });
    }

    async fn verify(&self, id: u64, cursor: VerifyCursor) -> Result<VerifyStep, RemoteError> {
        let mut store = self.store.open_backups()?;
        if store.is_standalone() && !store.backup_ids().await?.contains(&id) {
            store = self.catalog().await?.store_of(id).cloned().unwrap_or(store);
        }
        self.verifier.step_for_client(&store, id, cursor).await
    }

    /// Commits the result of a verification, unless its backup was deleted on purpose. Only the
    /// controller can tell, because the metadata of the verifying broker may be out of date.
    async fn record_verification(&self, verification: Verification) -> Result<(), RemoteError> {
        let (metadata, id) = (&self.ctx.metadata, verification.backup);
        let is_listed = self.catalog().await?.store_of(id).is_some();
        if !metadata.is_still_controller().await {
            return Err(PeerRejection::NotController(metadata.controller()).into());
        }
        // The cluster never deletes the summary of a backup that the metadata has as the newest.
        let newest = metadata.state().backups().last.as_ref().map(|last| last.id);
        if !is_listed && newest != Some(id) {
            self.ctx.runtime.mark("backup.verified-after-deletion");
            return Ok(());
        }
        self.ctx.runtime.mark("backup.verified");
        let recorded = metadata.record_verification(verification).await;
        Ok(recorded.map_err(commit_rejection)?)
    }

    fn status(&self) -> BackupStatus {
        let state = BackupState::clone(self.ctx.metadata.state().backups());
        BackupStatus {
            url: self
                .ctx
                .settings()
                .remote
                .backup_store()
                .map(|config| config.url.clone()),
            state,
            progress: self.progress.lock().clone(),
        }
    }

    async fn delete(&self, id: u64) -> Result<bool, RemoteError> {
        let metadata = &self.ctx.metadata;
        if self.abandon(id, None).await? {
            return Ok(true);
        }
        if metadata
            .state()
            .backups()
            .running
            .as_ref()
            .is_some_and(|running| running.id == id)
        {
            return Err(PeerRejection::unavailable("the backup is about to complete").into());
        }
        let store = self.store.open_backups()?;
        let catalog = self.catalog().await?;
        let found = catalog.store_of(id);
        self.store.check_owner(found.unwrap_or(&store)).await?;
        let mut others = store.backups().await?;
        others.retain(|other| other.0 != id);
        // First, so that the age of the last backup is never that of a deleted one.
        let changed = metadata.change_backups(|state| {
            if state.last.as_ref().is_some_and(|last| last.id == id) {
                state.last = super::newest_of(others);
            }
            state
                .failure
                .take_if(|failure| failure.id == id && failure.error.is_some())
                .is_some()
        });
        let had_failed = changed.await.map_err(commit_rejection)?;
        if let Some(store) = found {
            store.delete_backup(id).await?;
        }
        Ok(had_failed || found.is_some())
    }
}
