//! The metadata publisher: applies committed changes to this broker's partitions, in commit order.

mod change_log;
mod deleted_names;
mod level_writer;
mod mismatch_log;
mod no_effect_log;
mod retry_offline;
mod topics;

use std::sync::Arc;

use highwater_metadata::Commit;
use highwater_metadata::settings::MajorityDefaults;
use highwater_metadata::state::MetadataRecord;
use highwater_runtime::task::{LocalBoxFuture, oneshot, timeout};
use highwater_runtime::{Lock, interval};
use highwater_types::Principal;

use crate::base::context::BrokerContext;
use crate::clients::connections::Connections;
use crate::control::publisher::deleted_names::DeletedNames;
use crate::control::publisher::level_writer::LevelWriter;
use crate::control::publisher::mismatch_log::MismatchLog;
use crate::control::publisher::no_effect_log::NoEffectLog;
use crate::replicas::logs::LogManager;
use crate::replicas::replication::fetcher::ReplicaFetchers;
use crate::replicas::replication::follower_fetch::FollowerSessions;

/// Applies the metadata to the local replicas and the catalog.
///
/// Invariant: after a topic was applied, its catalog entry has an online or offline replica of
/// exactly the partitions that the metadata assigns to this broker ([`TopicEntry::check_assignment`]).
/// The guard of `Metadata::changes` serializes all changes of the catalog.
///
/// [`TopicEntry::check_assignment`]: crate::base::catalog::TopicEntry::check_assignment
pub(crate) struct MetadataPublisher {
    ctx: Arc<BrokerContext>,
    logs: Arc<LogManager>,
    fetchers: Arc<ReplicaFetchers>,
    follower_sessions: Arc<FollowerSessions>,
    connections: Arc<Connections>,
    /// Names of topics that were deleted in this run.
    deleted_names: Lock<DeletedNames>,
    no_effect_log: NoEffectLog,
    mismatch_log: MismatchLog,
    level_writer: LevelWriter,
    /// The majority defaults with which the broker settings were last applied.
    majority_defaults: Lock<MajorityDefaults>,
}

impl MetadataPublisher {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        logs: &Arc<LogManager>,
        fetchers: &Arc<ReplicaFetchers>,
        follower_sessions: &Arc<FollowerSessions>,
        connections: &Arc<Connections>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            logs: Arc::clone(logs),
            fetchers: Arc::clone(fetchers),
            follower_sessions: Arc::clone(follower_sessions),
            connections: Arc::clone(connections),
            deleted_names: Lock::default(),
            no_effect_log: NoEffectLog::default(),
            mismatch_log: MismatchLog::default(),
            level_writer: LevelWriter::default(),
            majority_defaults: Lock::default(),
        })
    }

    /// Applies the settings and addresses in the current metadata, before the logs are opened.
    pub(crate) fn publish_initial_settings(&self) {
        let ctx = &self.ctx;
        self.apply_broker_settings();
        ctx.reload_throttled_rebalance();
        ctx.learn_member_addresses();
        self.log_overridden_settings();
        self.mismatch_log.log_mismatches(ctx);
        self.no_effect_log
            .log_statics(&ctx.runtime, ctx.metadata.statics());
    }

    /// Records the cluster level in the data directory. The caller holds `Metadata::changes`.
    pub(crate) async fn publish_level(&self) {
        self.level_writer.update(&self.ctx).await;
    }

    /// Applies metadata changes as they are committed, until the broker stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        while !ctx.is_stopping() {
            let event = ctx.metadata.next_event();
            if ctx.metadata.has_waiting_changes() {
                self.publish().await;
            } else {
                // The timeout ends this task after a shutdown.
                timeout(&ctx.runtime, interval::TICK, event).await;
            }
        }
    }

    /// Applies committed metadata changes. Returns when all that were committed before the call
    /// have taken effect.
    ///
    /// The work runs in its own task, so a client disconnect cannot leave a topic half created.
    pub(crate) fn publish(self: &Arc<Self>) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let (done, finished) = oneshot::channel();
            let this = Arc::clone(self);
            self.ctx.runtime.spawn("metadata-changes", async move {
                let mut changes = this.ctx.metadata.changes().await;
                loop {
                    let commits: Vec<Commit> =
                        std::iter::from_fn(|| changes.next_commit()).collect();
                    if commits.is_empty() {
                        break;
                    }
                    this.publish_level().await;
                    this.close_revoked_connections(&commits).await;
                    this.apply(&commits).await;
                    this.mismatch_log.log_mismatches(&this.ctx);
                }
                drop(changes);
                // Wakes the heartbeat task, which reports the progress. The controller responds to
                // admin requests only after all live brokers have applied the change.
                this.ctx.metadata.notify_published();
                // The caller may have been cancelled; the changes have taken effect regardless.
                let _ = done.send(());
            });
            // The sender is dropped only with the whole process.
            let _ = finished.await;
        })
    }

    async fn close_revoked_connections(&self, commits: &[Commit]) {
        if commits.iter().any(|commit| commit.is_snapshot) {
            return self.connections.close_revoked(None).await;
        }
        for record in commits.iter().flat_map(|commit| commit.records.iter()) {
            if let MetadataRecord::CredentialChanged { change } = record {
                self.connections
                    .close_revoked(Some(&Principal::user(&change.user)))
                    .await;
            }
        }
    }
}
