//! What one seed draws: the world's shape, the clients, and which faults come when.

mod cluster;
mod fault;
mod rare;
mod single_node;
mod step;

use std::time::Duration;

use kafka_protocol::records::Compression;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::RngCore;

use crate::history::Place;
use crate::mutant::Mutant;
use crate::runtime::{Buggify, Clock};

pub use cluster::kind;
pub use fault::{Fault, Strike};
pub use step::{Act, Astray, KINDS, Message, Post, REQUESTS, Side, Step, Way, Who};

/// Seeds from here on draw clusters of several brokers.
pub const CLUSTER_SEEDS: u64 = 1_000_000;

/// When the broker of a topic may acknowledge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After the sync: nothing acknowledged is ever lost.
    Fsync,
    /// In memory: a power loss may take what was acknowledged.
    Replicated,
}

/// A topic that lives through the whole run.
#[derive(Clone, Debug)]
pub struct TopicPlan {
    /// How many partitions it has.
    pub partitions: i32,
    /// Its durability.
    pub durability: Durability,
    /// Its `segment.bytes`.
    pub segment_bytes: u32,
    /// Its `retention.ms`, if it has one.
    pub retention_ms: Option<u64>,
    /// Its `retention.bytes`, if it has one.
    pub retention_bytes: Option<u64>,
    /// Whether a client deletes records at the start of its logs.
    pub trims: bool,
    /// How many replicas each partition has.
    pub replicas: u8,
    /// Its `min.insync.replicas`.
    pub min_in_sync: u8,
    /// Its `unclean.leader.election.enable`.
    pub unclean: bool,
}

impl TopicPlan {
    /// Whether its logs may lose records at their start.
    pub fn shortens(&self) -> bool {
        self.trims || self.retention_ms.is_some() || self.retention_bytes.is_some()
    }
}

/// A producer.
#[derive(Clone, Debug)]
pub struct ProducerPlan {
    /// Whether it is idempotent: it then sends again what was not acknowledged.
    pub idempotent: bool,
    /// Most records in a batch.
    pub batch_max: u64,
    /// Most bytes in a value, beyond the part that makes it unique.
    pub value_max: u64,
    /// Longest pause between batches.
    pub pause_max: Duration,
    /// Batches that may be in flight for one partition.
    pub window: usize,
    /// The version of Produce.
    pub version: i16,
    /// How its batches are packed.
    pub codec: Compression,
    /// Whether every in-sync replica must have a batch before the answer (acks=all), or the leader
    /// alone (acks=1): then a failover may lose it.
    pub acks_all: bool,
}

/// The timeouts of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Its `broker.session.timeout.ms`.
    pub session: Duration,
    /// Its `broker.heartbeat.interval.ms`.
    pub heartbeat: Duration,
    /// Its `replica.lag.time.max.ms`.
    pub lag_max: Duration,
}

/// One run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed of everything.
    pub seed: u64,
    /// How many brokers there are.
    pub brokers: u8,
    /// How fast they notice each other's silence.
    pub pace: Pace,
    /// Topics that live through the whole run.
    pub topics: Vec<TopicPlan>,
    /// Producers.
    pub producers: Vec<ProducerPlan>,
    /// Consumers that read during the run.
    pub consumers: u16,
    /// Whether a group commits offsets.
    pub commits: bool,
    /// Members of a group that shares all partitions.
    pub members: u16,
    /// Whether a topic is deleted and made again under a producer.
    pub recreate: bool,
    /// Whether topics come and go.
    pub churn: bool,
    /// Whether replicas move to other brokers.
    pub moves: bool,
    /// Whether producers write to any broker, which passes their batches on (`forward_writes`).
    pub forwards: bool,
    /// Whether brokers and consumers have racks, and consumers read from replicas in their own.
    pub racks: bool,
    /// Whether a client keeps changing `min.insync.replicas`.
    pub rules: bool,
    /// The faults of a lone broker, one after the other.
    pub strikes: Vec<Strike>,
    /// The faults of a cluster, each at its time.
    pub steps: Vec<Step>,
    /// Whether a minority of the brokers stays down for good after the faults, if the others can go
    /// on without it.
    pub minority_goes: bool,
    /// Whether damage strikes a random old segment. If not, it strikes the oldest one of the first
    /// log that has any: scenarios count on that.
    pub any_segment: bool,
    /// How long the clients work under faults.
    pub safety: Duration,
    /// The mean time of a sync.
    pub sync_mean: Duration,
    /// The chance in a thousand that an append writes some dirty units back.
    pub write_back_permille: u32,
    /// Bytes that the devices write as one when they write back on their own.
    pub write_back_unit: u64,
    /// Whether the page caches show the old bytes after a failed sync, and not the new ones.
    pub cache_reverts: bool,
    /// The chance in a thousand that a read from the network is short.
    pub short_read_permille: u32,
    /// Whether the peers of a machine that lost power learn of it only when they next send
    /// something.
    pub half_open: bool,
    /// The chance in a thousand that a segment on the network is late.
    pub slow_net_permille: u32,
    /// The brokers' clocks.
    pub clocks: Vec<Clock>,
    /// How often the engine takes unlikely paths.
    pub buggify: Buggify,
    /// The version of Fetch.
    pub fetch_version: i16,
    /// Whether consumers use fetch sessions, where the version has them.
    pub sessions: bool,
    /// How often the broker flushes what no acknowledgement waits for.
    pub flush: Duration,
    /// How often the broker writes recovery checkpoints.
    pub checkpoint: Duration,
    /// Bytes of producers' batches that the broker keeps for readers at the tail.
    pub tail_bytes: usize,
    /// The longest time that a partition may go without an acknowledgement while producers send.
    pub standstill_max: Option<Duration>,
    /// A planted bug.
    pub mutant: Option<Mutant>,
}

impl Plan {
    /// What `seed` draws.
    pub fn draw(seed: u64) -> Self {
        match seed {
            0..CLUSTER_SEEDS => {
                let mut plan = Self::draw_lone(seed);
                plan.add_rare();
                plan
            }
            _ => Self::draw_cluster(seed),
        }
    }

    /// The clock of a machine.
    pub fn clock_of(&self, node: u8) -> Clock {
        let at = usize::from(node) - 1;
        self.clocks.get(at).copied().unwrap_or_default()
    }

    /// Every partition of the topics that live through the run.
    pub fn places(&self) -> impl Iterator<Item = Place> {
        self.topics.iter().zip(0..).flat_map(|(plan, topic)| {
            (0..plan.partitions).map(move |partition| Place { topic, partition })
        })
    }
}

/// A number in `[low, high]`.
fn pick(rng: &mut ChaCha8Rng, low: u64, high: u64) -> u64 {
    low + rng.next_u64() % (high - low + 1)
}

/// A time in `[low, high]` milliseconds, drawn evenly on a logarithmic scale.
fn pick_ms(rng: &mut ChaCha8Rng, low: u64, high: u64) -> Duration {
    let factor = (high as f64 / low as f64).powf(pick(rng, 0, 1_000) as f64 / 1_000.0);
    Duration::from_micros((low as f64 * 1_000.0 * factor) as u64)
}

fn draw_clock(rng: &mut ChaCha8Rng) -> Clock {
    Clock {
        offset_ms: pick(rng, 0, 2_000) as i64 - 1_000,
        drift_ppm: pick(rng, 0, 1_000) as i64 - 500,
    }
}
