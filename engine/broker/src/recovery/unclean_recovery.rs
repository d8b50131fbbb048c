//! The broker's part of unclean recovery (ADR 17): it reports the log end offsets of its unverified
//! replicas, and logs for which brokers the partitions without a leader wait.
//!
//! After a crash, startup cannot distinguish a torn write from fsynced records that the disk lost.
//! If such a replica became the leader, the others would truncate the records that it lacks. So the
//! controller elects it only after comparing its log with others.
//!
//! Source: KIP-966, "unclean recovery".

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::LeaderlessPartitions;
use highwater_protocol_peer::{Call, Reply};
use highwater_runtime::task::timeout;
use highwater_runtime::{LogLimiter, info, warn};
use highwater_types::LogEndReport;

use crate::Broker;
use crate::controller::commit_rejection;
use crate::membership::registration::{CALL_LIMIT, RETRY_BACKOFF};
use crate::peer::Caller;

/// The maximum time between two checks. A log can come online without a metadata change.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long partitions wait for the same brokers before that is logged.
const LOG_DELAY: Duration = Duration::from_secs(2);

/// The task that handles partitions without a leader.
#[derive(Default)]
pub(crate) struct UncleanRecovery {
    waiting: LeaderlessPartitions,
    /// When to log `waiting`.
    log_at: Duration,
    /// Whether a wait was logged, and its end was not.
    has_warned: bool,
}

impl UncleanRecovery {
    /// Runs until the broker stops. Start it after data loss was reported: a replica that is about
    /// to leave the ISR and ELR must not take part in a comparison.
    pub(crate) async fn run(mut self, broker: Arc<Broker>) {
        while !broker.is_stopping() {
            self.log_wait(&broker);
            if report_log_ends(&broker).await {
                broker.runtime.sleep(RETRY_BACKOFF).await;
            } else {
                timeout(&broker.runtime, INTERVAL, broker.metadata.next_event()).await;
            }
        }
    }

    fn log_wait(&mut self, broker: &Broker) {
        let (runtime, now) = (&broker.runtime, broker.runtime.mono());
        let waiting = LeaderlessPartitions::of(&broker.metadata.state());
        if waiting != self.waiting {
            (self.waiting, self.log_at) = (waiting, now + LOG_DELAY);
        }
        if self.waiting.is_empty() {
            if std::mem::take(&mut self.has_warned) {
                info!(runtime, "all partitions have a leader again");
            }
        } else if now >= self.log_at && !broker.lease_expired() {
            (self.log_at, self.has_warned) = (now + LogLimiter::INTERVAL, true);
            runtime.mark("partition.awaits-replica");
            warn!(runtime, "partitions without a leader: {}", self.waiting);
        }
    }
}

/// Sends the log end offsets that the controller needs from `broker`. Returns whether there were
/// any; the metadata shows whether they arrived.
pub(crate) async fn report_log_ends(broker: &Arc<Broker>) -> bool {
    let reports = due_reports(broker);
    if reports.is_empty() {
        return false;
    }
    broker.runtime.mark("replica.log-end-reported");
    let _ = broker
        .call_controller(Call::LogEndOffsets(reports), CALL_LIMIT)
        .await;
    true
}

fn due_reports(broker: &Broker) -> Vec<LogEndReport> {
    let (state, catalog) = (broker.metadata.state(), broker.catalog());
    let mut reports = Vec::new();
    for topic in state.topics() {
        for (state, partition) in topic.partitions.iter().zip(0..) {
            if state.awaits_log_end_of(broker.metadata.broker())
                && let Some(replica) = catalog.with_key((topic.id, partition))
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

/// Handles [`Call::LogEndOffsets`] on the controller.
pub(crate) async fn handle_log_ends(
    broker: &Broker,
    from: &Caller,
    reports: &[LogEndReport],
) -> Reply {
    let sender = (from.node, from.incarnation);
    match broker.metadata.record_log_ends(sender, reports).await {
        Ok(index) => Reply::Registered { index },
        Err(error) => commit_rejection(error),
    }
}
