//! The broker's part of unclean recovery (ADR 17): it reports the log end offsets of its unverified
//! replicas, and logs for which brokers the partitions without a leader wait.
//!
//! After a crash, startup cannot distinguish a torn write from fsynced records that the disk lost.
//! If such a replica became the leader, the others would truncate the records that it lacks. So the
//! controller elects it only after comparing its log with others. Despite the name, this is not an
//! unclean election, and does not depend on `unclean.leader.election.enable`.
//!
//! Source: KIP-966, "unclean recovery".

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::LeaderlessPartitions;
use highwater_protocol_peer::ReportLogEnds;
use highwater_runtime::task::timeout;
use highwater_runtime::{LogLimiter, info, interval, warn};
use highwater_types::{LogEndReport, TopicIdPartition};

use crate::base::context::BrokerContext;
use crate::control::controller_client::{CALL_LIMIT, ControllerClient};
use crate::replicas::leadership::Leadership;

/// How long partitions wait for the same brokers before that is logged.
const LOG_DELAY: Duration = Duration::from_secs(2);

/// The task that handles partitions without a leader.
pub(crate) struct UncleanRecovery {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    leadership: Arc<Leadership>,
    waiting: LeaderlessPartitions,
    /// When to log `waiting`.
    log_at: Duration,
    /// Whether a wait was logged, and its end was not.
    has_warned: bool,
}

impl UncleanRecovery {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        leadership: &Arc<Leadership>,
    ) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            leadership: Arc::clone(leadership),
            waiting: LeaderlessPartitions::default(),
            log_at: Duration::ZERO,
            has_warned: false,
        }
    }

    /// Runs until the broker stops. Start it after data loss was reported: a replica that is about
    /// to leave the ISR and ELR must not take part in a comparison.
    pub(crate) async fn run(mut self) {
        while !self.ctx.is_stopping() {
            self.log_wait();
            if self.report_log_ends().await {
                self.ctx.runtime.sleep(interval::RETRY).await;
            } else {
                // A log can come online without a metadata change.
                timeout(
                    &self.ctx.runtime,
                    interval::SLOW_TICK,
                    self.ctx.metadata.next_event(),
                )
                .await;
            }
        }
    }

    /// Sends the log end offsets that the controller needs from this broker. Returns whether there
    /// were any; the metadata shows whether they arrived.
    pub(crate) async fn report_log_ends(&self) -> bool {
        let reports = self.due_reports();
        if reports.is_empty() {
            return false;
        }
        self.ctx.runtime.mark("replica.log-end-reported");
        let _ = self.client.call(ReportLogEnds(reports), CALL_LIMIT).await;
        true
    }

    fn due_reports(&self) -> Vec<LogEndReport> {
        let (state, catalog) = (self.ctx.metadata.state(), self.ctx.catalog());
        let mut reports = Vec::new();
        for topic in state.topics() {
            for (state, partition) in topic.partitions.iter().zip(0..) {
                if state
                    .awaits_log_end_of(self.ctx.metadata.broker(), self.ctx.runtime.incarnation())
                    && let Some(replica) =
                        catalog.with_key(TopicIdPartition::new(topic.id, partition))
                    && let Some(end) = replica.intact_end(state.leader_epoch)
                {
                    reports.push(LogEndReport {
                        topic: topic.id,
                        partition,
                        leader_epoch: state.leader_epoch,
                        end,
                    });
                }
            }
        }
        reports
    }

    fn log_wait(&mut self) {
        let (runtime, now) = (&self.ctx.runtime, self.ctx.runtime.mono());
        let waiting = LeaderlessPartitions::of(&self.ctx.metadata.state());
        if waiting != self.waiting {
            (self.waiting, self.log_at) = (waiting, now + LOG_DELAY);
        }
        if self.waiting.is_empty() {
            if std::mem::take(&mut self.has_warned) {
                info!(runtime, "all partitions have a leader again");
            }
        } else if now >= self.log_at && !self.leadership.lease_expired() {
            (self.log_at, self.has_warned) = (now + LogLimiter::INTERVAL, true);
            runtime.mark("partition.awaits-replica");
            warn!(runtime, "partitions without a leader: {}", self.waiting);
        }
    }
}
