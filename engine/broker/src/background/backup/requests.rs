//! The requests that create, describe, list, verify and delete backups.

use std::sync::Arc;

use highwater_protocol_peer::{
    BackupStatus, CopyPartition, CreateBackup, DeleteBackup, DescribeBackup, Handlers, ListBackups,
    PeerRejection, TakeOverStore, VerifyBackup,
};
use highwater_runtime::ObjectErrorKind;
use highwater_types::BackupState;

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
                .store
                .open()?
                .backups()
                .await
                .map_err(RemoteError::from)?)
        });
        handlers.add(self, async |this, _, VerifyBackup { id, cursor }| {
            let _permit = this.verifying.acquire().await;
            let step = this
                .store
                .open()?
                .verify_step(id, cursor, this.ctx.metadata.supported_levels())
                .await;
            step.map_err(|error| match error.kind {
                ObjectErrorKind::Unavailable(_) => PeerRejection::unavailable(error),
                _ => PeerRejection::impossible(error),
            })
        });
        handlers.add(self, async |this, from, request: CreateBackup| {
            let create = async {
                let store = this.store.check_again().await.inspect_err(|error| {
                    if matches!(error, RemoteError::Store(_) | RemoteError::NotShared(_)) {
                        this.store.report(Activity::Backup, error);
                    }
                })?;
                Ok(this.begin(&store, false, request.is_full).await?)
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

    fn status(&self) -> BackupStatus {
        let state = BackupState::clone(self.ctx.metadata.state().backups());
        BackupStatus {
            url: self
                .ctx
                .settings()
                .remote
                .store
                .as_ref()
                .map(|it| it.url.clone()),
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
            .is_some_and(|it| it.id == id)
        {
            return Err(PeerRejection::unavailable("the backup is about to complete").into());
        }
        let store = self.store.open()?;
        self.store.check_owner(&store).await?;
        let (found, others): (Vec<_>, _) = store
            .backups()
            .await?
            .into_iter()
            .partition(|it| it.0 == id);
        // First, so that the age of the last backup is never that of a deleted one.
        let changed = metadata.change_backups(|state| {
            if state.last.as_ref().is_some_and(|it| it.id == id) {
                state.last = super::newest_of(others);
            }
            state
                .failure
                .take_if(|it| it.id == id && it.error.is_some())
                .is_some()
        });
        let had_failed = changed.await.map_err(commit_rejection)?;
        if !found.is_empty() {
            store.delete_backup(id).await?;
        }
        Ok(had_failed || !found.is_empty())
    }
}
