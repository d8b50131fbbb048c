//! Periodic controller work: preferred leader election, and raising the replication factor of
//! internal topics that were created with fewer brokers.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::{
    BrokerStatus, Election, PRESENCE_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC, TRANSACTIONS_TOPIC,
};
use highwater_types::{BrokerId, TopicId};

use crate::context::BrokerContext;

/// How often internal topics are checked.
const INTERNAL_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum number of reassignments, or elections, started at once.
const CHANGES_MAX: usize = 1_000;

/// The task that moves leaderships and replicas back to where they belong.
pub(crate) struct LeaderBalancer {
    ctx: Arc<BrokerContext>,
}

impl LeaderBalancer {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
        }
    }

    /// Runs until the broker stops; does nothing while this node is not the controller.
    pub(crate) async fn run(self) {
        let ctx = &self.ctx;
        let mut balanced = ctx.runtime.mono();
        while !ctx.is_stopping() {
            ctx.runtime.sleep(INTERNAL_INTERVAL).await;
            if !ctx.metadata.is_controller() {
                balanced = ctx.runtime.mono();
                continue;
            }
            self.expand_internal_topics().await;
            let settings = ctx.settings();
            let interval = Duration::from_secs(settings.leader_check_interval_s);
            if settings.leader_rebalance && ctx.runtime.mono() >= balanced + interval {
                balanced = ctx.runtime.mono();
                self.elect_preferred_leaders().await;
            }
        }
    }

    /// Raises the replication factor of internal topics to the configured value, as far as live
    /// brokers allow.
    async fn expand_internal_topics(&self) {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        let live: Vec<BrokerId> = state
            .brokers()
            .filter(|broker| ctx.metadata.broker_status(broker.id) == BrokerStatus::Live)
            .map(|broker| broker.id)
            .collect();
        if live.is_empty() {
            return;
        }
        let settings = ctx.settings();
        let mut moves: Vec<(TopicId, u32, Option<Vec<i32>>)> = Vec::new();
        for topic in state.topics().filter(|topic| topic.internal) {
            let wanted = match &*topic.name {
                TRANSACTIONS_TOPIC => settings.transactions.topic.replication,
                PRESENCE_TOPIC | SESSIONS_TOPIC => settings.mqtt_sessions_topic.replication,
                // Retained messages outlive their source records, so they need as many replicas.
                RETAINED_TOPIC => {
                    let sources = state
                        .mapped_topics()
                        .into_iter()
                        .filter(|it| it.1.is_target());
                    let counts = sources.map(|(source, _)| {
                        let first = &source.partitions[0];
                        (first.replicas.len() - first.adding.len()) as u32
                    });
                    counts.fold(settings.offsets_topic.replication, u32::max)
                }
                _ => settings.offsets_topic.replication,
            };
            let wanted = live.len().min(wanted as usize);
            for (partition, number) in topic.partitions.iter().zip(0u32..) {
                // A replica that is being added may never catch up if its broker is down, so
                // another one is chosen.
                let is_gone = |id: &BrokerId| ctx.metadata.broker_status(*id) == BrokerStatus::Gone;
                let waits = partition.removing.is_empty() && partition.adding.iter().any(is_gone);
                let moving = !(partition.adding.is_empty() && partition.removing.is_empty());
                let enough = partition.replicas.len() >= wanted;
                if (moving || enough) && !waits {
                    continue;
                }
                // Added replicas that are already in the ISR stay: they may soon be the only ones
                // with all committed records.
                let is_old = |id: &&BrokerId| {
                    !waits || !partition.adding.contains(id) || partition.in_sync.contains(id)
                };
                let old = partition.replicas.iter().filter(is_old);
                let old: Vec<BrokerId> = old.copied().collect();
                let all = state.spread(old, wanted, number as usize, &live);
                let all = all.iter().map(|id| id.0.cast_signed()).collect();
                moves.push((topic.id, number, Some(all)));
            }
        }
        moves.truncate(CHANGES_MAX);
        if !moves.is_empty() {
            ctx.runtime.mark("internal-topic.replicas-added");
            // Rejected reassignments are retried in the next round.
            let _ = ctx.metadata.reassign(&moves).await;
        }
    }

    /// Elects the preferred replica wherever it is live and in the ISR. Kafka:
    /// `auto.leader.rebalance.enable`.
    async fn elect_preferred_leaders(&self) {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        let mut elections = Vec::new();
        for topic in state.topics() {
            for (partition, number) in topic.partitions.iter().zip(0u32..) {
                let home = partition.replicas[0];
                let can = partition.leader != Some(home)
                    && partition.in_sync.contains(&home)
                    && ctx.metadata.broker_status(home) == BrokerStatus::Live;
                if can {
                    elections.push((topic.id, number, Election::Preferred));
                }
            }
        }
        elections.truncate(CHANGES_MAX);
        if !elections.is_empty() {
            ctx.runtime.mark("leader.preferred-election");
            let _ = ctx.metadata.elect(&elections).await;
        }
    }
}
