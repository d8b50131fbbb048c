//! Online backups (ADR 43). The controller numbers and drives a backup; the leaders upload.

mod attempt;
mod collector;
mod copier;
mod references;
mod requests;
mod salvage;
mod token;
mod verifier;

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_peer::{BackupProgress, PeerRejection};
use highwater_remote::{BackupCatalog, CONTENTS_DIR, ClusterStore, FIRST_SALVAGE_ID, ListedBackup};
use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Lock, error, info, interval};
use highwater_types::{BackupFailure, BackupState, BackupSummary, RunningBackup};

use self::attempt::Attempt;
use self::collector::Collector;
use self::copier::Copier;
use self::token::TokenKeeper;
use self::verifier::Verifier;
use crate::background::remote::{Activity, RemoteError, RemoteStore, StoreRole};
use crate::base::context::BrokerContext;
use crate::control::controller::requests::commit_rejection;
use crate::control::controller_client::ControllerClient;

/// Below the timeouts of admin requests.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);
/// After a failure, the schedule tries again within this time.
const SCHEDULE_RETRY_MS: i64 = 300_000;

/// Exists on every node. All but the copier is active only on the controller.
pub(crate) struct Backups {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    store: Arc<RemoteStore>,
    copier: Copier,
    progress: Lock<BackupProgress>,
    /// The store in which this node has last looked for the newest backup.
    listed: Lock<Option<ClusterStore>>,
    verifier: Arc<Verifier>,
    /// Dropping this ends the pause of the task, so that a new backup starts at once.
    wake: Lock<Option<oneshot::Sender<()>>>,
}

impl Backups {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        store: &Arc<RemoteStore>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            store: Arc::clone(store),
            copier: Copier::new(ctx, store),
            progress: Lock::default(),
            listed: Lock::default(),
            verifier: Verifier::new(ctx, client, store),
            wake: Lock::default(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>) {
        self.ctx.runtime.spawn("backups", Arc::clone(self).run());
    }

    async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        let mut started = Vec::new();
        while !ctx.is_stopping() {
            self.copier.release_idle();
            self.store.store_location().await;
            let mut pause = interval::OBJECT_STORE;
            let (wake, woken) = oneshot::channel();
            *self.wake.lock() = Some(wake);
            for role in StoreRole::ALL {
                if role.config(&ctx.settings().remote).is_none() {
                    continue;
                }
                if !started.contains(&role) {
                    ctx.runtime.spawn(
                        "object-cleanup",
                        Collector::new(ctx, &self.store, role).run(),
                    );
                    if started.is_empty() {
                        ctx.runtime
                            .spawn("store-token", TokenKeeper::new(ctx, &self.store).run());
                    }
                    started.push(role);
                }
                // Every broker reports wrong static settings, before anything needs the store.
                let done = match self.store.writable(role).await {
                    Ok(_) if role != self.store.backup_role() => Ok(()),
                    Ok(store) => self
                        .step(&store)
                        .await
                        .map_err(|error| (Activity::Backup, error)),
                    Err(error) => Err((Activity::Check, error)),
                };
                match done {
                    Ok(()) | Err((_, RemoteError::Peer(_))) => {}
                    Err((activity, error)) => {
                        self.progress.lock().blocked_by = Some(error.to_string());
                        self.store.report(activity, error);
                        pause = interval::BLOCKED_RETRY;
                    }
                }
            }
            timeout(&ctx.runtime, pause, woken).await;
        }
    }

    /// The backups in both stores. That of the tiers may have older ones and salvage backups, which are
    /// left out while it fails, because standalone backups must outlast it.
    async fn catalog(&self) -> Result<BackupCatalog, RemoteError> {
        let store = self.store.open_backups()?;
        let mut catalog = BackupCatalog::default();
        catalog.add(&store).await?;
        if store.is_standalone()
            && let Ok(tiers) = self.store.open(StoreRole::Tier)
            && let Some(Err(error)) = timeout(
                &self.ctx.runtime,
                LISTING_TIMEOUT,
                catalog.add_older(&tiers),
            )
            .await
        {
            self.store.report(Activity::Check, error);
        }
        Ok(catalog)
    }

    /// Starts a scheduled backup if one is due, and completes the running one.
    async fn step(&self, store: &ClusterStore) -> Result<(), RemoteError> {
        let ctx = &self.ctx;
        let state = || Arc::clone(ctx.metadata.state().backups());
        if !ctx.metadata.is_controller() {
            return Ok(());
        }
        if self
            .listed
            .lock()
            .as_ref()
            .is_none_or(|listed| !listed.is_same_client(store))
        {
            self.reload_last(store).await?;
        }
        self.verifier.start_if_due(store);
        if ctx
            .settings()
            .remote
            .backup_interval_ms
            .is_some_and(|interval_ms| is_due(&state(), interval_ms, ctx.runtime.wall_ms()))
        {
            self.begin(store, true, false).await?;
        }
        if let Some(running) = state()
            .running
            .as_ref()
            .filter(|running| running.summary.is_none())
        {
            self.store.ensure_owner(store).await?;
            match Attempt::new(self, running).run().await {
                Ok(summary) => {
                    _ = self
                        .change_running(running.id, |backups| {
                            backups.running = Some(RunningBackup {
                                summary: Some(summary),
                                ..running.clone()
                            })
                        })
                        .await?
                }
                Err(attempt::Stop::Failed(why)) => _ = self.abandon(running.id, Some(why)).await?,
                Err(attempt::Stop::Superseded) => {}
            }
        }
        match state()
            .running
            .as_ref()
            .and_then(|running| running.summary.as_ref())
        {
            Some(summary) => self.publish(summary).await,
            None => Ok(()),
        }
    }

    /// After a change of the store, the schedule and the age must not rely on a backup in the old one.
    async fn reload_last(&self, store: &ClusterStore) -> Result<(), RemoteError> {
        let metadata = &self.ctx.metadata;
        let known = metadata.state().backups().last.clone();
        if let Some(known) = known
            && !store.backup_ids().await?.contains(&known.id)
        {
            let newest = newest_of(store.backups().await?);
            let changed = metadata.change_backups(|state| {
                if state.last == Some(known) {
                    state.last = newest;
                }
            });
            changed.await.map_err(commit_rejection)?;
        }
        *self.listed.lock() = Some(store.clone());
        Ok(())
    }

    /// Returns the id of the new backup; `None` if another is running.
    async fn begin(
        &self,
        store: &ClusterStore,
        is_scheduled: bool,
        is_full: bool,
    ) -> Result<Option<u64>, RemoteError> {
        self.store.check_owner(store).await?;
        if !store.is_encrypted() {
            if self.ctx.settings().remote.requires_encryption {
                return Err(RemoteError::KeyRequired);
            }
            if let Some(url) = store.find_encrypted().await? {
                return Err(RemoteError::KeyMissing(url));
            }
        }
        // After `cluster recover`, the store may have backups that the metadata has lost.
        let last_id = self.ctx.metadata.state().backups().last_id;
        let id = store.next_backup_id(last_id).await?;
        let begun = self.ctx.metadata.change_backups(|state| {
            if state.running.is_some() || state.last_id != last_id {
                return None;
            }
            state.last_id = id;
            state.running = Some(RunningBackup {
                id,
                started_ms: self.ctx.runtime.wall_ms(),
                is_scheduled,
                is_full,
                summary: None,
            });
            *self.progress.lock() = BackupProgress::default();
            Some(id)
        });
        Ok(begun.await.map_err(commit_rejection)?)
    }

    /// Applies `change` if the backup `id` is still copying, and returns whether it is.
    async fn change_running(
        &self,
        id: u64,
        change: impl FnOnce(&mut BackupState),
    ) -> Result<bool, PeerRejection> {
        let changed = self
            .ctx
            .metadata
            .change_backups(|state| is_copying(state, id).then(|| change(state)));
        Ok(changed.await.map_err(commit_rejection)?.is_some())
    }

    /// Ends the backup `id` with `error`, or as cancelled. Returns whether it was still copying.
    async fn abandon(&self, id: u64, error: Option<String>) -> Result<bool, PeerRejection> {
        let runtime = &self.ctx.runtime;
        let failure = BackupFailure {
            id,
            at_ms: runtime.wall_ms(),
            error: error.clone(),
        };
        let was_copying = self
            .change_running(id, |backups| {
                (backups.running, backups.failure) = (None, Some(failure))
            })
            .await?;
        if let Some(error) = error.filter(|_| was_copying) {
            error!(runtime, "backup {id} failed: {error}");
        }
        Ok(was_copying)
    }

    /// Stores the committed `summary`, and applies `backup.retention.count`.
    async fn publish(&self, summary: &BackupSummary) -> Result<(), RemoteError> {
        let (ctx, store, id) = (&self.ctx, self.store.open_backups()?, summary.id);
        self.store.check_owner(&store).await?;
        // The previous controller may have had another store in its settings file.
        if !store.names(CONTENTS_DIR).await?.contains(&summary.contents) {
            let repeated = ctx.metadata.change_backups(|state| {
                if let Some(running) = state.running.as_mut().filter(|running| running.id == id) {
                    running.summary = None;
                }
            });
            return Ok(repeated.await.map_err(commit_rejection)?);
        }
        // A deposed controller would bring back a backup that was completed and deleted since.
        if !ctx.metadata.is_still_controller().await {
            return Err(PeerRejection::NotController(None).into());
        }
        ctx.runtime.mark("backup.publishing");
        store.write_backup_summary(summary).await?;
        let completed = ctx.metadata.change_backups(|state| {
            if state.running.take_if(|running| running.id == id).is_some() {
                (state.last, state.failure) = (Some(summary.clone()), None);
            }
        });
        completed.await.map_err(commit_rejection)?;
        info!(
            ctx.runtime,
            "backup {id} is complete: {} bytes, of which {} are new",
            summary.stored_len,
            summary.uploaded_len
        );
        let catalog = self.catalog().await?;
        let all = catalog
            .summaries()
            .await?
            .into_iter()
            .rev()
            .filter_map(|(_, summary)| summary.ok());
        for old in all
            .filter(|summary| summary.is_scheduled && summary.id <= id)
            .skip(ctx.settings().remote.backups_kept)
            .filter(|summary| *self.verifier.scheduled.lock() != Some(summary.id))
        {
            let Some(store) = catalog.store_of(old.id) else {
                continue;
            };
            self.store.ensure_owner(store).await?;
            store.delete_backup(old.id).await?;
            info!(
                ctx.runtime,
                "backup {} deleted because of backup.retention.count", old.id
            );
        }
        Ok(())
    }
}

/// The newest readable backup of the whole cluster.
fn newest_of(listed: Vec<ListedBackup>) -> Option<BackupSummary> {
    listed
        .into_iter()
        .rev()
        .find_map(|(id, summary)| summary.ok().filter(|_| id < FIRST_SALVAGE_ID))
}

fn is_copying(state: &BackupState, id: u64) -> bool {
    state
        .running
        .as_ref()
        .is_some_and(|running| running.id == id && running.summary.is_none())
}

/// A time far in the future counts as past, so that a wrong clock does not suspend the schedule.
fn has_passed(since_ms: i64, ms: i64, now_ms: i64) -> bool {
    now_ms.abs_diff(since_ms) >= ms.cast_unsigned()
}

fn is_due(state: &BackupState, interval_ms: i64, now_ms: i64) -> bool {
    let has_passed = |since_ms, ms| has_passed(since_ms, ms, now_ms);
    state.running.is_none()
        && state
            .last
            .as_ref()
            .is_none_or(|last| has_passed(last.started_ms, interval_ms))
        && state
            .failure
            .as_ref()
            .is_none_or(|failure| has_passed(failure.at_ms, interval_ms.min(SCHEDULE_RETRY_MS)))
}
