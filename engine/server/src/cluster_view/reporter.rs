//! Responds to the requests in [`crate::peer`], of other brokers and of this one.
//!
//! Calls from other brokers run on the thread that also sends heartbeats and replicates. So a call
//! yields after each read and after every few partitions, and a page of groups has a bounded size.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::read_local;
use highwater_frontend_kafka::KafkaFrontend;
use highwater_frontend_mqtt::MqttFrontend;
use highwater_partition::{Partition, Watermarks};
use highwater_protocol_peer::{Handlers, PeerRejection, Response};
use highwater_runtime::Lock;
use highwater_runtime::task::{timeout, yield_now};
use highwater_types::{Offset, RemoteLog};

use super::group_pages;
use super::history::History;
use super::timestamp_cache::{LogVersion, Search, TimestampCache};
use crate::metrics::{ProtocolTraffic, Traffic};
use crate::peer::{
    BridgeReport, CompleteCounts, DescribeBridges, DescribeGroup, DescribeHistory, DescribeMemory,
    DescribeReplicas, DescribeStatus, GroupsPage, GroupsQuery, ReplicaQuery, ReplicaReport,
    StatusReport, TrafficReport,
};

/// How many partitions a call visits before it yields to the other tasks of its thread.
const PARTITIONS_PER_YIELD: usize = 128;

/// How long one call may read records. Later calls continue from the cache.
const READ_TIME_MAX: Duration = Duration::from_millis(100);

/// The sizes of the reads for one committed offset, in bytes. The first returns one batch, which
/// suffices unless it is a transaction marker or was aborted.
const READ_BYTES: [u32; 6] = [1, 4 << 10, 64 << 10, 1 << 20, 1 << 20, 1 << 20];

/// Reports on the replicas and groups of one broker. Shared by all threads.
pub(crate) struct Reporter {
    broker: Arc<Broker>,
    kafka: Arc<KafkaFrontend>,
    mqtt: Arc<MqttFrontend>,
    started_ms: i64,
    timestamps: Lock<TimestampCache>,
    history: Lock<History>,
}

impl Reporter {
    pub(crate) fn new(
        broker: &Arc<Broker>,
        kafka: &Arc<KafkaFrontend>,
        mqtt: &Arc<MqttFrontend>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            kafka: Arc::clone(kafka),
            mqtt: Arc::clone(mqtt),
            started_ms: broker.runtime().wall_ms(),
            timestamps: Lock::default(),
            history: Lock::new(History::new(broker.runtime().mono())),
        })
    }

    /// Each handler yields first, because its first poll blocks the peer connection.
    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, _: DescribeStatus| {
            yield_now().await;
            Ok(Box::new(this.status().await))
        });
        handlers.add(self, async |this, _, DescribeReplicas(queries)| {
            yield_now().await;
            Ok(this.replicas(queries).await)
        });
        handlers.add(self, async |this, _, query: GroupsQuery| {
            yield_now().await;
            Ok(this.groups(&query))
        });
        handlers.add(self, async |this, _, DescribeGroup(id)| {
            yield_now().await;
            this.group(&id)
        });
        handlers.add(self, async |this, _, _: DescribeHistory| {
            yield_now().await;
            let traffic = Traffic::of(&this.broker, &this.kafka, &this.mqtt);
            Ok(this
                .history
                .lock()
                .intervals(this.broker.runtime().mono(), &traffic))
        });
        handlers.add(self, async |this, _, _: DescribeMemory| {
            Ok(crate::metrics::memory_report(&this.broker))
        });
        handlers.add(self, async |this, _, _: DescribeBridges| {
            yield_now().await;
            let reports = this
                .mqtt
                .bridges()
                .into_iter()
                .map(|(name, it)| BridgeReport {
                    name,
                    is_connected: it.is_connected,
                    failure: it.failure,
                    backlog: it.backlog,
                    is_backlog_exact: it.is_backlog_exact,
                });
            Ok(reports.collect())
        });
    }

    /// Samples the traffic for the history, and drops unused timestamps. Called every five seconds.
    pub(crate) fn tick(&self) {
        let now = self.broker.runtime().mono();
        self.timestamps.lock().expire(now);
        let traffic = Traffic::of(&self.broker, &self.kafka, &self.mqtt);
        self.history.lock().record(now, &traffic);
    }

    fn groups(&self, query: &GroupsQuery) -> (GroupsPage, CompleteCounts) {
        group_pages::page(query, &|partition, look| {
            self.kafka.read_groups(partition, look)
        })
    }

    fn group(&self, id: &str) -> Response<DescribeGroup> {
        let (mut details, mut counts) = (None, CompleteCounts::new());
        let is_read = self.kafka.group_partition(id).is_some_and(|coordinator| {
            self.kafka.read_groups(coordinator.partition, &mut |it| {
                details = group_pages::details(it, id, &mut counts)
            })
        });
        let why = "the group's coordinator is loading or has moved";
        is_read
            .then_some((details, counts))
            .ok_or_else(|| PeerRejection::unavailable(why))
    }

    async fn status(&self) -> StatusReport {
        let (runtime, catalog) = (self.broker.runtime(), self.broker.catalog());
        let mut log_bytes = 0;
        for (at, replica) in catalog.partitions().enumerate() {
            log_bytes += replica.with_log(|log| log.size());
            pace(at).await;
        }
        let traffic = Traffic::of(&self.broker, &self.kafka, &self.mqtt);
        let volume = runtime.disk().measure().ok();
        StatusReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started_ms: self.started_ms,
            time_ms: runtime.wall_ms(),
            log_bytes,
            disk_free_bytes: volume.map(|it| it.free_bytes),
            disk_total_bytes: volume.and_then(|it| it.total_bytes),
            is_disk_full: self.broker.disk_is_full(),
            fsync_count: traffic.fsync_count,
            fsync_us: (traffic.fsync_seconds * 1e6) as u64,
            kafka: traffic_report(traffic.kafka),
            mqtt: traffic_report(traffic.mqtt),
        }
    }

    async fn replicas(&self, queries: Vec<ReplicaQuery>) -> Vec<ReplicaReport> {
        let (catalog, has_lease) = (self.broker.catalog(), !self.broker.lease_expired());
        let deadline = self.broker.runtime().mono() + READ_TIME_MAX;
        let mut reports = Vec::with_capacity(queries.len());
        for (at, query) in queries.into_iter().enumerate() {
            pace(at).await;
            let Some(replica) = catalog.with_key(query.partition) else {
                continue;
            };
            let led = replica
                .leader_reader(None)
                .watermarks()
                .ok()
                .filter(|_| has_lease);
            let offsets = led.map_or_else(|| replica.offsets(), |watermarks| watermarks.offsets);
            let (bytes, clean) = replica.with_log(|log| (log.size(), log.compaction().clean));
            let mut timestamps = Vec::new();
            let tier = self
                .broker
                .tiers()
                .tier(query.partition)
                .filter(|it| it.log.start < offsets.start);
            if let Some(Watermarks { epoch, .. }) = led {
                for committed in query.committed {
                    let range = (committed.max(offsets.start), offsets.last_stable);
                    let version = LogVersion { epoch, clean };
                    let found = self.first_timestamp(replica, version, range, deadline);
                    let tiered = tier
                        .as_ref()
                        .filter(|_| committed < offsets.start)
                        .and_then(|it| timestamp_bound(&it.log, committed));
                    timestamps.extend(
                        found
                            .await
                            .map(|local| (committed, local.into_iter().chain(tiered).min())),
                    );
                }
            }
            reports.push(ReplicaReport {
                partition: query.partition,
                is_leader: led.is_some(),
                log_start: tier.map_or(offsets.start, |it| it.log.start),
                last_stable: offsets.last_stable,
                high_watermark: offsets.high_watermark,
                log_end: offsets.end,
                bytes,
                timestamps,
            });
        }
        reports
    }

    /// The timestamp of the first record in `[from, end)` that a `read_committed` consumer gets, or
    /// `Some(None)` if there is none. Returns `None` if a read fails or `deadline` passes.
    async fn first_timestamp(
        &self,
        replica: &Arc<Partition>,
        version: LogVersion,
        (from, end): (Offset, Offset),
        deadline: Duration,
    ) -> Option<Option<i64>> {
        if from >= end {
            return Some(None);
        }
        let (runtime, key) = (self.broker.runtime(), (replica.key(), from));
        let mut search = self.timestamps.lock().get(key, version);
        let mut sizes = READ_BYTES.into_iter();
        loop {
            let next = match search {
                Search::Found(timestamp) => return Some(Some(timestamp)),
                Search::NoneBefore(next) if next >= end => return Some(None),
                Search::NoneBefore(next) => next,
            };
            yield_now().await;
            let left = deadline.checked_sub(runtime.mono())?;
            runtime.mark("view.timestamp-read");
            // A prefetch continues after the timeout, so a later call finds the bytes in memory.
            let read = read_local(&self.broker, replica, next, sizes.next()?, Duration::ZERO);
            let records = timeout(runtime, left, read).await??;
            search = match records.frames().next() {
                Some(record) => Search::Found(record.timestamp),
                None => Search::NoneBefore(records.end()),
            };
            self.timestamps.lock().put(key, version, search);
        }
    }
}

/// An upper bound on the timestamp of the tiered record at `offset`, from the metadata alone.
fn timestamp_bound(tier: &RemoteLog, offset: Offset) -> Option<i64> {
    let oldest = tier.oldest.filter(|it| offset.max(tier.start) < it.end);
    oldest.or(tier.root).map(|it| it.max_timestamp)
}

fn traffic_report(traffic: ProtocolTraffic) -> TrafficReport {
    TrafficReport {
        connections: traffic.connections,
        records_in: traffic.records_in,
        bytes_in: traffic.bytes_in,
        bytes_out: traffic.bytes_out,
    }
}

/// Yields if `at` is the last of [`PARTITIONS_PER_YIELD`] indexes.
async fn pace(at: usize) {
    if (at + 1) % PARTITIONS_PER_YIELD == 0 {
        yield_now().await;
    }
}
