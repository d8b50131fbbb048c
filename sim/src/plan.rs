//! The plan of a run, generated from its seed: cluster configuration, workload and fault schedule.

mod bad_disks;
mod clock;
pub(crate) mod cluster;
mod compression;
mod controller;
mod describe;
pub(crate) mod fault;
mod fault_keys;
mod linked;
mod mark_fault;
pub(crate) mod peer_kind;
mod profile;
mod qos2_step;
mod rare;
pub(crate) mod release;
pub(crate) mod reseed;
mod settings;
mod staged;
mod step;
pub(crate) mod store;
mod target;
mod topic;
mod workload;
mod wrong_broker;

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_sim_runtime::SimRng;
use rand_chacha::rand_core::Rng;
use serde::{Deserialize, Serialize};

use crate::keys::{Via, Within, key_names, ms, number, yes};
use crate::mutant::Mutant;

pub use crate::exec::{CLUSTER_SEEDS, LINK_SEEDS, SITE_SEEDS};
pub use bad_disks::{Corruption, DiskChange, FileCorruption, Files};
pub use clock::Clock;
pub use cluster::kind;
pub use compression::CompressionPlan;
pub use describe::counted;
pub use fault::Fault;
pub(crate) use linked::LOSSY_PARTITION;
pub use mark_fault::{MarkFault, MarkHit};
pub(crate) use profile::Profile;
pub use qos2_step::Qos2Step;
pub use release::{Restart, UpgradePlan};
pub use reseed::Reseed;
pub use settings::{BROKER_SETTINGS, Draw, KNOBS, TOPIC_SETTINGS, settings_of};
pub(crate) use staged::lag_limit;
pub use step::{
    Action, Direction, MessageFault, MessageKind, MessageRule, Origin, Peers, Step, Target,
    all_requests,
};
pub use store::RemotePlan;
pub use topic::{CompactionPlan, Durability, TopicPlan};
pub(crate) use workload::{Setup, WorkloadPlan, WorkloadPlans};

/// The timeouts of a cluster.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Timeouts {
    /// `broker.session.timeout.ms`.
    #[serde(default = "ms::<600>")]
    pub session: Duration,
    /// `broker.heartbeat.interval.ms`.
    #[serde(default = "ms::<100>")]
    pub heartbeat: Duration,
    /// `replica.lag.time.max.ms`.
    #[serde(rename = "lag", default = "ms::<800>")]
    pub lag_max: Duration,
}

key_names!(Cache, bool, [("keeps", false), ("reverts", true)]);

/// All parameters of one run. The `serde` attributes define the table `cluster` of a scenario file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// The seed of all random streams.
    #[serde(skip)]
    pub seed: u64,
    /// The changes of the randomness during the run, in order of time. With the seed, they make up
    /// the schedule.
    #[serde(skip)]
    pub reseeds: Vec<Reseed>,
    /// The virtual time after which no scheduled fault begins. Removing those faults instead could
    /// change the run from its start, because some settings depend on them.
    #[serde(skip)]
    pub no_faults_after: Option<Duration>,
    /// Number of brokers.
    #[serde(default = "number::<3, _>", with = "Within::<1, 9>")]
    pub brokers: u8,
    /// The failure detection timeouts.
    pub timeouts: Timeouts,
    /// The topics `t0`, `t1` and so on, which exist for the whole run.
    #[serde(skip)]
    pub topics: Vec<TopicPlan>,
    /// `mqtt.messages`, if MQTT clients publish. The Kafka clients use it like any other topic.
    #[serde(skip)]
    pub mqtt_topic: Option<TopicPlan>,
    /// The topics with transactions or compaction, each with its index. The log start offset of the first
    /// never advances: every transaction writes a record there, from which the checkers learn its outcome.
    #[serde(skip)]
    pub keyed_topics: Vec<(u16, TopicPlan)>,
    /// The clients.
    #[serde(skip)]
    pub(crate) workloads: WorkloadPlans,
    /// Tiered storage and backups, if the run has an object store.
    #[serde(skip)]
    pub remote: Option<RemotePlan>,
    /// The first releases, and the operator of a rolling upgrade.
    #[serde(skip)]
    pub upgrade: UpgradePlan,
    /// Whether producers write to any broker, which forwards to the leader (`forward_writes`).
    #[serde(rename = "forward_writes", default)]
    pub forwards: bool,
    /// Whether brokers and consumers have racks, and consumers fetch from a replica in their own
    /// rack (KIP-392).
    #[serde(default)]
    pub racks: bool,
    /// Whether the brokers get the plan's `mqtt.retention.bytes` from the size of their volumes, so that
    /// it yields to known readers.
    #[serde(default)]
    pub default_budget: bool,
    /// The faults, in order of time.
    #[serde(skip)]
    pub steps: Vec<Step>,
    /// Whether a minority of the brokers fails permanently after the faults, provided that the rest
    /// can operate without it.
    #[serde(skip)]
    pub minority_fails: bool,
    /// Whether corruption targets a random old segment. Otherwise it targets the oldest segment of
    /// the first log that has old segments, which scenarios rely on.
    #[serde(default)]
    pub any_segment: bool,
    /// Duration of the safety phase, in which clients run under faults.
    #[serde(skip)]
    pub safety: Duration,
    /// Mean fsync latency.
    #[serde(rename = "sync", default = "ms::<4>")]
    pub sync_mean: Duration,
    /// Probability, in permille, that an append triggers writeback of some dirty data.
    #[serde(default = "number::<50, _>", with = "Within::<0, 1_000>")]
    pub write_back_permille: u32,
    /// The unit of background writeback, in bytes.
    #[serde(
        rename = "unit",
        default = "number::<512, _>",
        with = "Within::<1, 65_536>"
    )]
    pub write_back_unit: u64,
    /// Whether the page cache reverts to the old content after a failed fsync.
    #[serde(rename = "cache", default, with = "Via::<Cache>")]
    pub cache_reverts: bool,
    /// Probability, in permille, of a short read from the network.
    #[serde(default = "number::<20, _>", with = "Within::<0, 1_000>")]
    pub short_read_permille: u32,
    /// Whether a power loss leaves half-open connections, which peers notice only when they next
    /// send.
    #[serde(default)]
    pub half_open: bool,
    /// Probability, in permille, that a network segment is delayed.
    #[serde(default, with = "Within::<0, 1_000>")]
    pub slow_net_permille: u32,
    /// The brokers' clocks.
    #[serde(skip)]
    pub clocks: Vec<Clock>,
    /// How often the engine takes unlikely paths, in permille.
    #[serde(default, with = "Within::<0, 1_000>")]
    pub buggify_permille: u32,
    /// Whether group, offset and metadata requests use the newest version that the broker serves.
    #[serde(default)]
    pub newest_versions: bool,
    /// Whether consumers send `last_fetched_epoch`, where the Fetch version has it (KIP-595).
    #[serde(default)]
    pub last_fetched_epoch: bool,
    /// The Fetch API version.
    #[serde(default = "number::<12, _>", with = "Within::<4, 18>")]
    pub fetch_version: i16,
    /// Whether consumers use fetch sessions, where the version has them.
    #[serde(rename = "fetch_sessions", default = "yes")]
    pub sessions: bool,
    /// The brokers' `log.flush.interval.ms`, for data that no acknowledgement waits for.
    #[serde(default = "ms::<500>")]
    pub flush: Duration,
    /// The interval between recovery checkpoints.
    #[serde(default = "ms::<500>")]
    pub checkpoint: Duration,
    /// Size of the tail cache, in bytes.
    #[serde(default = "number::<10_000, _>")]
    pub tail_bytes: usize,
    /// The compression of segments and of replication.
    pub compression: CompressionPlan,
    /// Broker settings, which override those that follow from the other fields, and [`KNOBS`].
    #[serde(skip)]
    pub settings: BTreeMap<&'static str, String>,
    /// The broker whose settings file has defaults that would delete records at once; 0 for none.
    #[serde(default, with = "Within::<0, 9>")]
    pub wrong_settings: u8,
    /// The longest allowed gap between two acknowledgements of a partition.
    #[serde(skip)]
    pub unavailability_max: Option<Duration>,
    /// The brokers, topics and faults of up to two further clusters. See [`Plan::other_clusters`].
    #[serde(skip)]
    pub(crate) others: Vec<Plan>,
    /// A planted bug.
    #[serde(skip)]
    pub mutant: Option<Mutant>,
}

impl Plan {
    /// A bound of the time that a healthy cluster needs to commit a write: about ten fsyncs with
    /// exponentially distributed latency, and as many network hops.
    pub fn commit_time_max(&self) -> Duration {
        let network_ms = if self.slow_net_permille > 0 { 400 } else { 100 };
        40 * self.sync_mean + Duration::from_millis(network_ms)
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

/// Draws a duration of at most `max`, uniformly.
pub(crate) fn up_to(rng: &mut SimRng, max: Duration) -> Duration {
    Duration::from_micros(pick(rng, 0, max.as_micros() as u64))
}

/// Picks one of `items`.
pub(crate) fn one_of<T: Copy>(rng: &mut SimRng, items: &[T]) -> T {
    items[(rng.next_u64() % items.len() as u64) as usize]
}
