//! Reads a running broker for a scrape. This is the only generic part of the metrics.

use std::pin::Pin;

use highwater_broker::{Tiers, TopicEntry};
use highwater_metadata::settings::MetricsDetail;

use super::topics::{self, TopicSample};
use super::{Metric as M, Metrics, Scrape, clients, cluster, coordinators};
use crate::Server;
use crate::cluster_view::{ClusterView, GroupLag};

struct Collector {
    server: Server,
    view: ClusterView,
}

impl Server {
    /// The source of this broker's metrics. It must stay on the calling thread.
    pub fn metrics(&self) -> Box<dyn Metrics> {
        let (server, view) = (self.clone(), self.cluster_view());
        Box::new(Collector { server, view })
    }
}

impl Metrics for Collector {
    fn scrape(&self) -> Pin<Box<dyn Future<Output = Scrape> + '_>> {
        Box::pin(async move {
            let lags = match self.server.broker.settings().metrics.detail {
                MetricsDetail::None => Vec::new(),
                _ => self.view.local_group_lags().await,
            };
            let (mut scrape, broker) = (self.collect(&lags), &self.server.broker);
            if broker.metadata().is_controller() && !broker.lease_expired() {
                let backlogs = self.server.links.sites().recent_backlogs().await;
                let (state, now_ms) = (broker.metadata().state(), broker.runtime().wall_ms());
                super::links::add_sites(&mut scrape, &state, &backlogs, now_ms);
            }
            scrape
        })
    }
}

impl Collector {
    fn collect(&self, lags: &[GroupLag]) -> Scrape {
        let Server {
            broker,
            kafka,
            mqtt,
            ..
        } = &self.server;
        let (mut all, settings) = (Scrape::default(), broker.settings().metrics);
        let scrape = &mut all;
        // Without a lease, another broker may have taken over and reports the same partitions.
        let has_lease = !broker.lease_expired();
        self.add_cluster(scrape, has_lease);
        self.add_disk(scrape);
        cluster::add_health(scrape, &self.server.health());
        cluster::add_counters(scrape, broker.counters());
        cluster::add_journal(scrape, broker);
        cluster::add_store(scrape, &broker.tiers().store().counters);
        clients::add_connections(scrape, broker.counters(), self.server.security.counters());
        clients::add_kafka(scrape, kafka.counters());
        clients::add_mqtt(scrape, &mqtt.totals(), mqtt.publishes(), mqtt.stats());
        for (name, bridge) in mqtt.bridges() {
            clients::add_bridge(scrape, &name, &bridge);
        }
        super::links::add(scrape, &broker.metadata().state(), &self.server.links);
        super::memory::add(scrape, &super::memory_report(broker));
        for (resource, principal, count) in broker.limit_monitor().counts() {
            scrape.count(M::LimitExceeded, &[&resource, &principal], count);
        }
        for (key, time) in self.server.quotas.throttled_time() {
            scrape.add(M::Throttled, &[&key.name()], time.as_secs_f64());
        }
        coordinators::add_groups(scrape, kafka.group_samples(), lags, settings);
        coordinators::add_share_groups(scrape, &kafka.share_totals());
        let now_ms = broker.runtime().wall_ms();
        coordinators::add_transactions(scrape, &kafka.transaction_totals(), now_ms);
        let evicted = broker.evicted_producer_count();
        scrape.count(M::Evicted, &[&"producer_state_entries"], evicted);
        let catalog = broker.catalog();
        let samples: Vec<_> = catalog
            .topics()
            .map(|it| sample(it, broker.tiers(), has_lease))
            .collect();
        topics::add(scrape, &samples, &self.server.topic_appends, settings);
        all
    }

    fn add_cluster(&self, scrape: &mut Scrape, has_lease: bool) {
        let (broker, metadata) = (&self.server.broker, self.server.broker.metadata());
        let (me, state, quorum) = (
            metadata.broker(),
            metadata.state(),
            metadata.quorum().status(),
        );
        let version = env!("CARGO_PKG_VERSION");
        scrape.count(M::BuildInfo, &[&version, &me.0, state.cluster_id()], 1);
        scrape.count(M::Level, &[], broker.level().0.into());
        scrape.count(M::LevelMax, &[], metadata.supported_levels().max.0.into());
        let is_controller = metadata.is_controller() && has_lease;
        let has_controller = broker.live_controller().is_some();
        scrape.count(M::Controller, &[], is_controller.into());
        scrape.count(M::ControllerKnown, &[], has_controller.into());
        scrape.count(M::QuorumTerm, &[], quorum.term);
        scrape.count(M::QuorumApplied, &[], quorum.applied);
        if is_controller {
            cluster::add_controller(scrape, me, &state, &quorum);
            cluster::add_store_contents(scrape, &state, broker.runtime().wall_ms());
        }
    }

    fn add_disk(&self, scrape: &mut Scrape) {
        let (broker, runtime) = (&self.server.broker, self.server.broker.runtime());
        let volume = runtime.disk().volume();
        let (free, total) = (volume.free_bytes, volume.total_bytes.unwrap_or(u64::MAX));
        for (metric, bytes) in [(M::DiskFree, free), (M::DiskTotal, total)] {
            if bytes < u64::MAX {
                scrape.count(metric, &[], bytes);
            }
        }
        let budget = highwater_broker::RetentionBudget::bytes(runtime, &broker.settings());
        scrape.count(M::BudgetBytes, &[], budget.unwrap_or(0));
        scrape.count(M::BudgetUsed, &[], broker.retention_budget().used_bytes());
        scrape.count(M::DiskFull, &[], broker.disk_is_full().into());
    }
}

/// Takes each partition's lock once.
fn sample(topic: &TopicEntry, tiers: &Tiers, has_lease: bool) -> TopicSample {
    let mut tiered_bytes = topic.settings.tiering.map(|_| 0);
    let replicas = topic.online_partitions().map(|partition| {
        let mut sample = partition.take_sample();
        sample.leader.take_if(|_| !has_lease);
        if let Some(bytes) = tiered_bytes.as_mut().filter(|_| sample.leader.is_some())
            && let Some(tier) = tiers.tier(partition.key())
        {
            *bytes += tier.log.stored_len();
            sample.offsets.start = sample.offsets.start.min(tier.log.start);
        }
        (partition.name().partition, sample)
    });
    TopicSample {
        name: topic.name.clone(),
        id: topic.id,
        is_internal: topic.internal,
        replicas: replicas.collect(),
        tiered_bytes,
        unopened_count: topic.partitions.iter().filter(|it| it.is_offline()).count(),
    }
}
