//! The metrics of the replicas on this broker: their sums, and the series of topics and partitions.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use highwater_metadata::settings::{MetricsDetail, MetricsSettings};
use highwater_partition::{AppendCounts, FollowerLag, LeaderSample, ReplicaSample};
use highwater_runtime::Lock;
use highwater_types::TopicId;

use super::scrape::SeriesLimit;
use super::{Metric as M, Scrape};

/// One topic of the cluster, with its replicas on this broker.
pub(super) struct TopicSample {
    pub(super) name: Arc<str>,
    pub(super) id: TopicId,
    pub(super) is_internal: bool,
    /// The open replicas, each with its partition index.
    pub(super) replicas: Vec<(u32, ReplicaSample)>,
    /// For a tiered topic, the size of the tiers of the partitions that this broker leads.
    pub(super) tiered_bytes: Option<u64>,
    /// The number of replicas that could not be opened.
    pub(super) unopened_count: usize,
}

/// The sums of all samples' [`AppendCounts`], for the topics that exist.
#[derive(Default)]
pub(crate) struct TopicAppends(Lock<BTreeMap<TopicId, AppendCounts>>);

impl TopicAppends {
    /// Adds the appends of `topics`, forgets all other topics, and returns the sums.
    fn update(&self, topics: &[TopicSample]) -> BTreeMap<TopicId, AppendCounts> {
        let mut sums = self.0.lock();
        let before = std::mem::take(&mut *sums);
        for topic in topics.iter().filter(|it| !it.is_internal) {
            let known = before.get(&topic.id);
            if known.is_some() || !topic.replicas.is_empty() {
                let sum = sums.entry(topic.id);
                let sum = sum.or_insert(known.copied().unwrap_or_default());
                (topic.replicas.iter()).for_each(|(_, it)| sum.add(&it.appended));
            }
        }
        sums.clone()
    }
}

/// Adds the metrics of `topics`, which are all that exist, ordered by name.
pub(super) fn add(
    scrape: &mut Scrape,
    topics: &[TopicSample],
    appends: &TopicAppends,
    settings: MetricsSettings,
) {
    add_sums(scrape, topics);
    let appends = appends.update(topics);
    let [mut of_topics, mut of_partitions] = [settings.series_max; 2].map(SeriesLimit::new);
    for topic in topics {
        if settings.detail >= MetricsDetail::Topic {
            add_topic(scrape, topic, appends.get(&topic.id), &mut of_topics);
        }
        for (index, replica) in &topic.replicas {
            if let Some(leader) = &replica.leader
                && settings.detail == MetricsDetail::Partition
            {
                let labels: [&dyn Display; 2] = [&topic.name, index];
                add_partition(scrape, labels, (replica, leader), &mut of_partitions);
            }
        }
    }
    of_topics.report("topic", scrape);
    of_partitions.report("partition", scrape);
}

fn add_sums(scrape: &mut Scrape, topics: &[TopicSample]) {
    let mut offline: u64 = topics.iter().map(|it| it.unopened_count as u64).sum();
    let [mut leaders, mut followers, mut bytes, mut lag_max] = [0; 4];
    let (mut under_replicated, mut under_min_isr, mut dirty_ratio) = (0, 0, 0.0_f64);
    for (_, replica) in topics.iter().flat_map(|it| &it.replicas) {
        bytes += replica.bytes;
        dirty_ratio = dirty_ratio.max(replica.dirty_ratio);
        match &replica.leader {
            _ if replica.is_offline => offline += 1,
            None => followers += 1,
            Some(leader) => {
                leaders += 1;
                under_replicated += u64::from(leader.is_under_replicated);
                under_min_isr += u64::from(leader.is_under_min_isr);
                let lags = leader.follower_lags.iter().map(|follower| follower.lag);
                lag_max = lags.fold(lag_max, u64::max);
            }
        }
    }
    scrape.count(M::Replicas, &[&"leader"], leaders);
    scrape.count(M::Replicas, &[&"follower"], followers);
    scrape.count(M::Replicas, &[&"offline"], offline);
    scrape.count(M::UnderReplicated, &[], under_replicated);
    scrape.count(M::UnderMinIsr, &[], under_min_isr);
    scrape.count(M::ReplicaLagMax, &[], lag_max);
    scrape.count(M::LogBytes, &[], bytes);
    scrape.add(M::DirtyRatio, &[], dirty_ratio);
}

fn add_topic(
    scrape: &mut Scrape,
    topic: &TopicSample,
    appended: Option<&AppendCounts>,
    limit: &mut SeriesLimit,
) {
    // Most topics never get an MQTT message.
    let protocols = appended.map_or(0, |it| 1 + usize::from(it.mqtt.records > 0));
    let has_replicas = !topic.replicas.is_empty();
    let sizes = usize::from(has_replicas) + usize::from(topic.tiered_bytes.is_some());
    if !limit.admit(2 * protocols + sizes) {
        return;
    }
    if let Some(bytes) = topic.tiered_bytes {
        scrape.count(M::TopicTiered, &[&topic.name], bytes);
    }
    if has_replicas {
        let bytes = topic.replicas.iter().map(|(_, it)| it.bytes).sum();
        scrape.count(M::TopicSize, &[&topic.name], bytes);
    }
    let Some(appended) = appended else { return };
    for (protocol, counts) in [("kafka", appended.kafka), ("mqtt", appended.mqtt)]
        .iter()
        .take(protocols)
    {
        let labels: [&dyn Display; 2] = [&topic.name, protocol];
        scrape.count(M::TopicRecords, &labels, counts.records);
        scrape.count(M::TopicBytes, &labels, counts.bytes);
    }
}

fn add_partition(
    scrape: &mut Scrape,
    labels: [&dyn Display; 2],
    (replica, leader): (&ReplicaSample, &LeaderSample),
    limit: &mut SeriesLimit,
) {
    let offsets = replica.offsets;
    let gauges = [
        (M::LogStart, offsets.start.0),
        (M::LastStable, offsets.last_stable.0),
        (M::HighWatermark, offsets.high_watermark.0),
        (M::LogEnd, offsets.end.0),
        (M::LeaderEpoch, leader.epoch.0.into()),
        (M::IsrSize, leader.in_sync_count as u64),
    ];
    if limit.admit(gauges.len() + leader.follower_lags.len()) {
        for (metric, value) in gauges {
            scrape.count(metric, &labels, value);
        }
        for FollowerLag { follower, lag } in &leader.follower_lags {
            scrape.count(M::ReplicaLag, &[labels[0], labels[1], &follower.0], *lag);
        }
    }
}
