//! The plan of a run, generated from its seed: cluster configuration, workload and fault schedule.

mod bad_disks;
mod clients;
pub(crate) mod cluster;
mod compression;
mod controller;
mod describe;
mod expiring;
pub(crate) mod fault;
mod mark_fault;
pub(crate) mod peer_kind;
mod rare;
mod settings;
mod single_node;
mod staged;
mod step;

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_sim_runtime::SimRng;
use kafka_protocol::records::Compression;
use rand_chacha::rand_core::RngCore;

use crate::history::{MQTT_TOPIC, TopicPartition};
use crate::mutant::Mutant;
use crate::reseed::Reseed;
use crate::runtime::{Buggify, Clock};

pub use crate::groups::plan::{
    ASSIGNORS, CONSUMER_GROUP, ConsumerGroupPlan, GroupProtocol, MemberPlan,
};
pub use crate::keyed::plan::{
    CompactionPlan, KeyedPlan, ReaderPlan, TRANSACTIONAL_IDS, TransactionPlan, TransactionVersion,
    WriterPlan,
};
pub use crate::mqtt::bridge_plan::BridgePlan;
pub use crate::mqtt::plan::{MqttClientPlan, MqttPlan, PublishPlan, SubscribePlan};
pub use crate::mqtt::qos2_step::Qos2Step;
pub use crate::mqtt::session_plan::{SessionPlan, SharedSubscriptionPlan};
pub use crate::remote::plan::RemotePlan;
pub use crate::security::plan::{Attack, SecurePlan};
pub use crate::share::plan::{SHARE_GROUP, ShareGroupPlan, ShareMemberPlan};
pub use crate::upgrade::plan::{Restart, UpgradePlan};
pub use bad_disks::DiskChange;
pub use clients::{ClientsPlan, ExtraClient};
pub use cluster::kind;
pub use compression::CompressionPlan;
pub use describe::counted;
pub use expiring::Expiring;
pub use fault::{Fault, SequentialFault};
pub use mark_fault::{MarkFault, MarkHit};
pub use settings::{BROKER_SETTINGS, Draw, TOPIC_SETTINGS, settings_of};
pub use step::{
    Action, Direction, MessageFault, MessageKind, MessageRule, Origin, Peers, REQUESTS, Step,
    TRANSACTION_REQUESTS, Target, all_requests,
};

/// The first cluster seed. Lower seeds generate single-node runs.
pub const CLUSTER_SEEDS: u64 = 1_000_000;

/// A topic's `durability` setting: when a write may be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After the fsync. An acknowledged record is never lost.
    Fsync,
    /// From the page cache. A power loss may lose acknowledged records.
    Replicated,
}

/// A topic that exists for the whole run.
#[derive(Clone, Debug)]
pub struct TopicPlan {
    /// Number of partitions.
    pub partitions: i32,
    /// The topic's `durability`.
    pub durability: Durability,
    /// The topic's `segment.bytes`.
    pub segment_bytes: u32,
    /// The topic's `retention.ms`, if set.
    pub retention_ms: Option<u64>,
    /// The topic's `retention.bytes`, if set.
    pub retention_bytes: Option<u64>,
    /// Whether a client calls DeleteRecords on the topic.
    pub deletes_records: bool,
    /// The compaction settings, if `cleanup.policy` includes `compact`.
    pub compaction: Option<CompactionPlan>,
    /// The replication factor.
    pub replicas: u8,
    /// The topic's `min.insync.replicas`.
    pub min_in_sync: u8,
    /// The topic's `unclean.leader.election.enable`.
    pub unclean: bool,
}

impl TopicPlan {
    /// Whether the log start offset may advance, through DeleteRecords or retention.
    pub fn may_advance_log_start(&self) -> bool {
        self.deletes_records || self.retention_ms.is_some() || self.retention_bytes.is_some()
    }

    /// The partitions of this topic, whose index is `topic`.
    pub fn partitions_of(&self, topic: u16) -> impl Iterator<Item = TopicPartition> + use<> {
        (0..self.partitions).map(move |partition| TopicPartition { topic, partition })
    }
}

/// The configuration of a producer.
#[derive(Clone, Debug)]
pub struct ProducerPlan {
    /// Whether the producer is idempotent. Only idempotent producers retry.
    pub idempotent: bool,
    /// Maximum number of records in a batch.
    pub batch_max: u64,
    /// Maximum padding of a value in bytes, after its unique prefix.
    pub value_max: u64,
    /// Maximum pause between batches.
    pub pause_max: Duration,
    /// Maximum number of in-flight batches per partition.
    pub window: usize,
    /// The Produce API version.
    pub version: i16,
    /// The compression codec.
    pub codec: Compression,
    /// True for acks=all. False for acks=1, with which a failover may lose acknowledged records.
    pub acks_all: bool,
    /// The probability that an idempotent producer bumps its epoch after a round of requests
    /// (KIP-360). Unless it is 0, the producer also does so after OUT_OF_ORDER_SEQUENCE_NUMBER.
    pub epoch_bump_percent: u32,
    /// The share of the records with a null or empty key, value or header value.
    pub null_percent: u32,
}

/// The timeouts of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// `broker.session.timeout.ms`.
    pub session: Duration,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat: Duration,
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
}

/// All parameters of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed of all random streams.
    pub seed: u64,
    /// The changes of the randomness during the run, in order of time. With the seed, they make up
    /// the schedule.
    pub reseeds: Vec<Reseed>,
    /// The virtual time after which no scheduled fault begins. Removing those faults instead could
    /// change the run from its start, because some settings depend on them.
    pub no_faults_after: Option<Duration>,
    /// Number of brokers.
    pub brokers: u8,
    /// The failure detection timeouts.
    pub timeouts: Timeouts,
    /// The topics `t0`, `t1` and so on, which exist for the whole run.
    pub topics: Vec<TopicPlan>,
    /// The MQTT clients and `mqtt.messages`, if the run has them.
    pub mqtt: Option<MqttPlan>,
    /// The transactional clients and compacted topics, if the run has them.
    pub keyed: Option<KeyedPlan>,
    /// The users, ACLs and quotas, if the run has them.
    pub secure: Option<SecurePlan>,
    /// Tiered storage and backups, if the run has an object store.
    pub remote: Option<RemotePlan>,
    /// The first releases, and the operator of a rolling upgrade.
    pub upgrade: UpgradePlan,
    /// The share group, if the run has one.
    pub share_group: Option<ShareGroupPlan>,
    /// Producers.
    pub producers: Vec<ProducerPlan>,
    /// Number of consumers.
    pub consumers: u16,
    /// The optional behaviour of the Kafka clients.
    pub clients: ClientsPlan,
    /// Whether a standalone client commits offsets.
    pub commits: bool,
    /// Number of members in the consumer group, which subscribes to all partitions.
    pub members: u16,
    /// Whether a topic is repeatedly deleted and recreated while a producer writes to it.
    pub recreate: bool,
    /// Whether a client creates and deletes topics.
    pub churn: bool,
    /// Whether a client measures the latency of Produce and Fetch between faults.
    pub measures_latency: bool,
    /// Whether a client reassigns partitions.
    pub reassigns: bool,
    /// Whether producers write to any broker, which forwards to the leader (`forward_writes`).
    pub forwards: bool,
    /// Whether brokers and consumers have racks, and consumers fetch from a replica in their own
    /// rack (KIP-392).
    pub racks: bool,
    /// Whether a client keeps changing `min.insync.replicas`.
    pub alters_min_isr: bool,
    /// The faults of a single-node run, injected sequentially.
    pub sequential_faults: Vec<SequentialFault>,
    /// The faults of a cluster run, each with its scheduled time.
    pub steps: Vec<Step>,
    /// Whether a minority of the brokers fails permanently after the faults, provided that the rest
    /// can operate without it.
    pub minority_fails: bool,
    /// Whether corruption targets a random old segment. Otherwise it targets the oldest segment of
    /// the first log that has old segments, which scenarios rely on.
    pub any_segment: bool,
    /// Duration of the safety phase, in which clients run under faults.
    pub safety: Duration,
    /// Mean fsync latency.
    pub sync_mean: Duration,
    /// Probability, in permille, that an append triggers writeback of some dirty data.
    pub write_back_permille: u32,
    /// The unit of background writeback, in bytes.
    pub write_back_unit: u64,
    /// Whether the page cache reverts to the old content after a failed fsync.
    pub cache_reverts: bool,
    /// Probability, in permille, of a short read from the network.
    pub short_read_permille: u32,
    /// Whether a power loss leaves half-open connections, which peers notice only when they next
    /// send.
    pub half_open: bool,
    /// Probability, in permille, that a network segment is delayed.
    pub slow_net_permille: u32,
    /// The brokers' clocks.
    pub clocks: Vec<Clock>,
    /// How often the engine takes unlikely paths.
    pub buggify: Buggify,
    /// The Fetch API version.
    pub fetch_version: i16,
    /// Whether consumers use fetch sessions, where the version has them.
    pub sessions: bool,
    /// The brokers' `log.flush.interval.ms`, for data that no acknowledgement waits for.
    pub flush: Duration,
    /// The interval between recovery checkpoints.
    pub checkpoint: Duration,
    /// Size of the tail cache, in bytes.
    pub tail_bytes: usize,
    /// The compression of segments and of replication.
    pub compression: CompressionPlan,
    /// Broker settings, which override those that follow from the other fields.
    pub settings: BTreeMap<&'static str, String>,
    /// The longest allowed gap between two acknowledgements of a partition.
    pub unavailability_max: Option<Duration>,
    /// A planted bug.
    pub mutant: Option<Mutant>,
}

impl Plan {
    /// Generates the plan for `seed`.
    pub fn draw(seed: u64) -> Self {
        let mut plan = match seed {
            0..CLUSTER_SEEDS => {
                let mut plan = Self::draw_single_node(seed);
                plan.add_rare();
                plan
            }
            _ => Self::draw_cluster(seed),
        };
        plan.add_mqtt();
        plan.add_keyed();
        plan.add_mqtt_sessions();
        plan.add_mqtt_expiry();
        plan.add_mqtt_replays();
        plan.add_client_behaviour();
        plan.add_consumer_group();
        plan.add_staged();
        plan.add_bad_disks();
        plan.add_mark_faults();
        plan.add_secure();
        plan.add_settings();
        plan.add_server_keep_alive();
        plan.add_vanishing_clients();
        plan.add_compression();
        plan.add_retention_budget();
        plan.add_rebalancing();
        plan.add_remote();
        plan.add_upgrade();
        plan.add_backup_options();
        plan.add_share_group();
        plan
    }

    /// The clock of a machine.
    pub fn clock_of(&self, node: u8) -> Clock {
        let at = usize::from(node) - 1;
        self.clocks.get(at).copied().unwrap_or_default()
    }

    /// An upper bound of the difference between two wall clocks of the run.
    pub fn clock_difference_max(&self) -> Duration {
        if self.steps_clocks() {
            return Duration::from_secs(24 * 3_600);
        }
        // Drift adds less than 100 ms in a run.
        let offsets = || self.clocks.iter().map(|clock| clock.offset_ms);
        let spread = offsets().max().unwrap_or(0) - offsets().min().unwrap_or(0);
        Duration::from_millis(spread as u64 + 100)
    }

    /// A bound of the time that a healthy cluster needs to commit a write: about ten fsyncs with
    /// exponentially distributed latency, and as many network hops.
    pub fn commit_time_max(&self) -> Duration {
        let network_ms = if self.slow_net_permille > 0 { 400 } else { 100 };
        40 * self.sync_mean + Duration::from_millis(network_ms)
    }

    /// The topics that exist for the whole run, each with its index.
    pub fn all_topics(&self) -> impl Iterator<Item = (u16, &TopicPlan)> {
        let keyed = self.keyed.iter().flat_map(|keyed| &keyed.topics);
        self.plain_topics()
            .chain(keyed.map(|(index, topic)| (*index, topic)))
    }

    /// The topics that exist for the whole run.
    pub fn topics_mut(&mut self) -> impl Iterator<Item = &mut TopicPlan> {
        let mqtt = self.mqtt.iter_mut().map(|mqtt| &mut mqtt.topic);
        let keyed = self.keyed.iter_mut().flat_map(|keyed| &mut keyed.topics);
        let plain = self.topics.iter_mut().chain(mqtt);
        plain.chain(keyed.map(|(_, topic)| topic))
    }

    /// The topics without transactions and compaction, whose offsets have no gaps.
    fn plain_topics(&self) -> impl Iterator<Item = (u16, &TopicPlan)> {
        let mqtt = self.mqtt.iter().map(|mqtt| (MQTT_TOPIC, &mqtt.topic));
        (0..).zip(&self.topics).chain(mqtt)
    }

    /// The topic of `place`, which must be one of [`Plan::partitions`].
    pub fn topic(&self, place: TopicPartition) -> &TopicPlan {
        let found = self.all_topics().find(|(index, _)| *index == place.topic);
        found.expect("the partition is in the plan").1
    }

    /// The partition with this topic name and index, if the topic is in the plan.
    pub fn place(&self, topic: &str, partition: u32) -> Option<TopicPartition> {
        let place = TopicPartition::named(topic, partition);
        place.filter(|place| self.all_topics().any(|(index, _)| index == place.topic))
    }

    /// Number of MQTT hubs on each broker.
    pub fn hub_count(&self) -> u16 {
        let has_subscribers = self.keyed.as_ref().is_some_and(|one| one.subscribers > 0);
        let hubs = self.mqtt.as_ref().map(|mqtt| mqtt.hubs);
        hubs.unwrap_or((has_subscribers || self.has_mqtt_tenants() || self.has_repeater()).into())
    }

    /// Whether clients of both protocols repeat their payloads.
    pub fn has_repeater(&self) -> bool {
        self.clients.extra.contains(&ExtraClient::Repeater)
    }

    /// Whether MQTT clients log in.
    pub fn has_mqtt_tenants(&self) -> bool {
        self.secure.is_some_and(|secure| secure.mqtt)
    }

    /// Whether the brokers have the default replication settings of a real cluster, which apply to
    /// `__mqtt_retained` and `__mqtt_sessions`.
    pub fn has_replicated_defaults(&self) -> bool {
        self.mqtt.is_some()
            || self.keyed.is_some()
            || self.secure.is_some()
            || !self.preserves_durable_data()
            || self.has_repeater()
    }

    /// The `min.insync.replicas` of the topics that are not in the plan.
    pub fn default_min_in_sync(&self) -> u8 {
        if self.has_replicated_defaults() && self.brokers > 2 {
            2
        } else {
            1
        }
    }

    /// All partitions of the topics that exist for the whole run.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.all_topics()
            .flat_map(|(topic, plan)| plan.partitions_of(topic))
    }

    /// The partitions that are not part of the keyed workload.
    pub fn plain_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.plain_topics()
            .flat_map(|(topic, plan)| plan.partitions_of(topic))
    }
}

/// Draws a number in `[low, high]`.
pub(crate) fn pick(rng: &mut SimRng, low: u64, high: u64) -> u64 {
    low + rng.next_u64() % (high - low + 1)
}

/// Draws a duration in `[low, high]` milliseconds, log-uniformly.
pub(crate) fn pick_ms(rng: &mut SimRng, low: u64, high: u64) -> Duration {
    let factor = (high as f64 / low as f64).powf(pick(rng, 0, 1_000) as f64 / 1_000.0);
    Duration::from_micros((low as f64 * 1_000.0 * factor) as u64)
}

fn draw_clock(rng: &mut SimRng) -> Clock {
    Clock {
        offset_ms: pick(rng, 0, 2_000) as i64 - 1_000,
        drift_ppm: pick(rng, 0, 1_000) as i64 - 500,
    }
}
