//! Verifies backups, on schedule and for clients, and records the results in the metadata (ADR 43).

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol_peer::{PeerRejection, RecordVerification};
use highwater_remote::{ClusterStore, FIRST_SALVAGE_ID};
use highwater_runtime::task::Semaphore;
use highwater_runtime::{Lock, error, info, interval};
use highwater_types::{Verification, VerifyCursor, VerifyStep};

use super::has_passed;
use crate::background::remote::{Activity, RemoteError, RemoteStore};
use crate::base::context::BrokerContext;
use crate::control::controller_client::{ControllerClient, FORWARD_TIMEOUT};

/// The results of further concurrent clients are not recorded.
const CLIENT_RUNS_MAX: usize = 16;

pub(super) struct Verifier {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    store: Arc<RemoteStore>,
    /// One step at a time bounds the memory.
    steps: Semaphore,
    /// What the verifications of clients have found so far, by backup and next step.
    client_runs: Lock<BTreeMap<(u64, VerifyCursor), Verification>>,
    /// The backup that the schedule is verifying. Retention spares it, or a slow run would never end.
    pub(super) scheduled: Lock<Option<u64>>,
}

impl Verifier {
    pub(super) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        store: &Arc<RemoteStore>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            store: Arc::clone(store),
            steps: Semaphore::new(1),
            client_runs: Lock::default(),
            scheduled: Lock::default(),
        })
    }

    /// Starts a verification of the newest backup in `store`, if one is due.
    pub(super) fn start_if_due(self: &Arc<Self>, store: &ClusterStore) {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        let verified = state.verification().map(|verification| &**verification);
        let interval_ms = ctx.settings().remote.verify_interval_ms;
        if let Some(newest) = &state.backups().last
            && is_due(newest.id, verified, interval_ms, ctx.runtime.wall_ms())
            && self.scheduled.lock().is_none()
        {
            *self.scheduled.lock() = Some(newest.id);
            ctx.runtime.spawn(
                "backup-verification",
                Arc::clone(self).run(store.clone(), newest.id),
            );
        }
    }

    async fn run(self: Arc<Self>, store: ClusterStore, backup: u64) {
        let ctx = &self.ctx;
        let mut found = Verification {
            backup,
            ..Verification::default()
        };
        let mut next = Some(VerifyCursor::default());
        while ctx.metadata.is_controller()
            && !ctx.is_stopping()
            && self
                .store
                .open_backups()
                .is_ok_and(|current| current.is_same_client(&store))
        {
            let stepped = match next {
                Some(cursor) => self
                    .step(&store, &mut found, cursor)
                    .await
                    .map(|step| next = step.next),
                None => match self.record(found.clone()).await {
                    Ok(()) => break,
                    failed => failed,
                },
            };
            if let Err(error) = stepped {
                self.store.report(Activity::Verification, error);
                ctx.runtime.sleep(interval::BLOCKED_RETRY).await;
            }
        }
        ctx.runtime.sleep(interval::OBJECT_STORE).await;
        *self.scheduled.lock() = None;
    }

    /// One step of a client. The result is recorded if this broker has done all steps.
    pub(super) async fn step_for_client(
        &self,
        store: &ClusterStore,
        backup: u64,
        cursor: VerifyCursor,
    ) -> Result<VerifyStep, RemoteError> {
        let earlier = self.client_runs.lock().get(&(backup, cursor)).cloned();
        let is_whole = earlier.is_some() || cursor == VerifyCursor::default();
        let mut found = earlier.unwrap_or(Verification {
            backup,
            ..Verification::default()
        });
        let step = self.step(store, &mut found, cursor).await?;
        self.client_runs.lock().remove(&(backup, cursor));
        match step.next {
            _ if !is_whole => {}
            Some(next) => {
                let mut runs = self.client_runs.lock();
                if runs.len() >= CLIENT_RUNS_MAX {
                    runs.pop_first();
                }
                runs.insert((backup, next), found);
            }
            // The client needs its result most of all when the cluster has no controller.
            None => {
                let newest = self
                    .ctx
                    .metadata
                    .state()
                    .backups()
                    .last
                    .as_ref()
                    .map(|last| last.id);
                if (newest == Some(backup) || !found.damage.is_empty() && backup < FIRST_SALVAGE_ID)
                    && let Err(error) = self.record(found).await
                {
                    self.store.report(Activity::Verification, error);
                }
            }
        }
        Ok(step)
    }

    async fn step(
        &self,
        store: &ClusterStore,
        found: &mut Verification,
        cursor: VerifyCursor,
    ) -> Result<VerifyStep, RemoteError> {
        let _permit = self.steps.acquire().await;
        let step = store
            .verify_step(found, cursor, self.ctx.metadata.supported_levels())
            .await?;
        if let Some((url, damage)) = step.damaged.first() {
            error!(
                self.ctx.runtime,
                "backup {} is damaged or was deleted: {url}: {damage}", found.backup
            );
        }
        Ok(step)
    }

    async fn record(&self, mut verification: Verification) -> Result<(), RemoteError> {
        let ctx = &self.ctx;
        if verification.damage.is_empty() {
            info!(ctx.runtime, "backup {} is intact", verification.backup);
        }
        verification.at_ms = ctx.runtime.wall_ms();
        let recorded = self
            .client
            .call(RecordVerification { verification }, FORWARD_TIMEOUT)
            .await;
        Ok(recorded.map_err(PeerRejection::unavailable)??)
    }
}

/// After damage, each new backup is verified even without a schedule, so that the warning can end.
fn is_due(
    newest: u64,
    verified: Option<&Verification>,
    interval_ms: Option<i64>,
    now_ms: i64,
) -> bool {
    verified.is_some_and(|verification| {
        !verification.damage.is_empty() && verification.backup != newest
    }) || interval_ms.is_some_and(|ms| {
        verified.is_none_or(|verification| has_passed(verification.at_ms, ms, now_ms))
    })
}
