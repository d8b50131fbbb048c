//! The keyed workload of a plan: transactions, `read_committed` consumers and compacted topics. It
//! is drawn last and from a random stream of its own, so it changes none of the other draws.

use std::time::Duration;

use highwater_sim_runtime::{CrashPoint, SimRng, Tear, chance, stream};

use crate::history::{KEYED_TOPIC, MQTT_TOPIC, TopicPartition};
use crate::plan::cluster::draw_message;
use crate::plan::{
    Action, Durability, Fault, MessageFault, MessageKind, MessageRule, Plan, SequentialFault, Step,
    TRANSACTION_REQUESTS, Target, TopicPlan, pick, pick_ms,
};

/// The share of seeds that have the keyed workload, in permille.
const KEYED_PERMILLE: u32 = 300;

/// The kinds of peer messages between transaction coordinators and partition leaders.
const MESSAGE_KINDS: [&str; 4] = ["transaction", "transaction", "verified", "committed"];

/// The transactional ids, each with the consumer group for which it commits offsets.
pub const TRANSACTIONAL_IDS: [(&str, &str); 4] = [
    ("txn0", "app0"),
    ("txn1", "app1"),
    ("txn2", "app2"),
    ("txn3", "app3"),
];

/// The clients and topics of the keyed workload. No other client writes to these topics.
#[derive(Clone, Debug)]
pub struct KeyedPlan {
    /// The topics, each with its index. The log start offset of the first never advances: every
    /// transaction writes a record there that stays, from which the checkers learn its outcome.
    pub topics: Vec<(u16, TopicPlan)>,
    /// The producers.
    pub writers: Vec<WriterPlan>,
    /// The `read_committed` consumers.
    pub readers: Vec<ReaderPlan>,
    /// Number of MQTT subscribers. With any, one of the topics is `mqtt.messages`.
    pub subscribers: u16,
    /// Number of keys that are overwritten and deleted, in each partition.
    pub key_count: u64,
    /// `log.cleaner.backoff.ms`.
    pub cleaner_backoff: Duration,
    /// Number of keys that one pass of the log cleaner can map.
    pub cleaner_keys: u64,
    /// The segment size of the internal topics.
    pub internal_segment_bytes: u32,
}

/// The compaction settings of a topic.
#[derive(Clone, Copy, Debug)]
pub struct CompactionPlan {
    /// `delete.retention.ms`.
    pub delete_retention: Duration,
    /// `min.compaction.lag.ms`.
    pub lag_min: Duration,
    /// `min.cleanable.dirty.ratio`, in percent.
    pub dirty_percent: u64,
}

/// A producer of keyed records. It is idempotent.
#[derive(Clone, Copy, Debug)]
pub struct WriterPlan {
    /// How it uses transactions, if it does.
    pub transactions: Option<TransactionPlan>,
    /// Maximum pause between transactions or writes.
    pub pause_max: Duration,
    /// The share of tombstones, in permille.
    pub tombstone_permille: u32,
}

/// How a producer uses transactions.
#[derive(Clone, Copy, Debug)]
pub struct TransactionPlan {
    /// The index in [`TRANSACTIONAL_IDS`]. Producers with the same id fence each other.
    pub id: usize,
    /// The protocol; `None` draws one each time the application starts.
    pub version: Option<TransactionVersion>,
    /// `transaction.timeout.ms`.
    pub timeout: Duration,
    /// Maximum pause between the last write of a transaction and EndTxn.
    pub open_max: Duration,
    /// The share of transactions that are aborted, in permille.
    pub abort_permille: u32,
    /// The share of transactions in which the application crashes or stalls, in permille.
    pub crash_permille: u32,
    /// Whether it consumes a partition and commits the offset in each transaction.
    pub commits_offsets: bool,
}

/// The transaction protocol. Source: KIP-890.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// The client adds partitions, and consecutive transactions share a producer epoch.
    V1,
    /// The broker adds partitions, and each transaction has a producer epoch of its own.
    V2,
}

/// A `read_committed` consumer.
#[derive(Clone, Copy, Debug)]
pub struct ReaderPlan {
    /// Whether it fetches from any replica. Otherwise it fetches from the leader.
    pub from_followers: bool,
}

impl KeyedPlan {
    /// All partitions of the keyed topics.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics
            .iter()
            .flat_map(|(topic, plan)| plan.partitions_of(*topic))
    }

    /// The partition that consume-transform-produce applications consume.
    pub fn input(&self) -> TopicPartition {
        TopicPartition {
            topic: self.topics[0].0,
            partition: 0,
        }
    }
}

impl Plan {
    /// Adds the keyed workload, and faults that aim at it, to a share of the plans.
    pub(crate) fn add_keyed(&mut self) {
        let rng = &mut stream(self.seed, "plan.keyed");
        if !chance(rng, KEYED_PERMILLE) {
            return;
        }
        let subscribers = u16::from(self.mqtt.is_none() && chance(rng, 250));
        let count = pick(rng, 1, 2).max(2 * u64::from(subscribers)) as u16;
        let topic = |nth| match nth {
            1 if subscribers > 0 => (MQTT_TOPIC, self.draw_keyed_topic(rng)),
            0 => (KEYED_TOPIC, self.draw_keyed_topic(rng).with_compaction(rng)),
            _ => {
                let topic = self.draw_keyed_topic(rng).with_compaction(rng);
                (KEYED_TOPIC + nth, topic.with_deletion(rng))
            }
        };
        let topics: Vec<_> = (0..count).map(topic).collect();
        let has_compaction = topics.iter().any(|(_, topic)| topic.compaction.is_some());
        let has_transactions = chance(rng, 850) || !has_compaction;
        let writer_count = pick(rng, 2, 4);
        let writer = |number| WriterPlan::draw(number, has_transactions, rng);
        let writers = (0..writer_count).map(writer).collect();
        let readers = (0..pick(rng, 1, 2)).map(|_| ReaderPlan {
            from_followers: chance(rng, 500),
        });
        let keyed = KeyedPlan {
            topics,
            writers,
            readers: readers.collect(),
            subscribers,
            key_count: [3, 10, 40][pick(rng, 0, 2) as usize],
            cleaner_backoff: pick_ms(rng, 100, 2_000),
            cleaner_keys: [20, 60, 2_000][pick(rng, 0, 2) as usize],
            internal_segment_bytes: 1 << pick(rng, 11, 14),
        };
        for _ in 0..pick(rng, 0, 3) {
            self.add_keyed_fault(&keyed, rng);
        }
        self.steps.sort_by_key(|step| step.at);
        self.keyed = Some(keyed);
    }

    fn draw_keyed_topic(&self, rng: &mut SimRng) -> TopicPlan {
        let mut topic = TopicPlan {
            partitions: pick(rng, 1, 2) as i32,
            durability: Durability::Fsync,
            segment_bytes: 1 << pick(rng, 11, 13),
            retention_ms: None,
            retention_bytes: None,
            deletes_records: false,
            compaction: None,
            replicas: 1,
            min_in_sync: 1,
            unclean: false,
        };
        if self.brokers > 1 {
            topic.replicate(self.brokers, rng);
        }
        topic
    }

    fn add_keyed_fault(&mut self, keyed: &KeyedPlan, rng: &mut SimRng) {
        let at = pick_ms(rng, 1_000, 12_000);
        if self.brokers == 1 {
            let (after, fault) = (at / 10, power_loss_in_cleaner(rng));
            let index = pick(rng, 0, self.sequential_faults.len() as u64) as usize;
            self.sequential_faults
                .insert(index, SequentialFault { after, fault });
            return;
        }
        let places: Vec<TopicPartition> = keyed.partitions().collect();
        let place = places[pick(rng, 0, places.len() as u64 - 1) as usize];
        let target = [
            Target::TransactionCoordinator,
            Target::GroupCoordinator,
            Target::Leader(place),
            Target::Follower(place),
        ][pick(rng, 0, 3) as usize];
        let machine = |fault| Action::Machine { target, fault };
        let action = match pick(rng, 0, 5) {
            // Often for longer than `delete.retention.ms`.
            0 | 1 => machine(Fault::Kill {
                down: pick_ms(rng, 300, 6_000),
            }),
            2 => machine(power_loss_in_cleaner(rng)),
            3 => Action::Messages(draw_message(&MESSAGE_KINDS, target, rng)),
            _ => Action::Messages(transaction_message(rng)),
        };
        self.steps.push(Step { at, action });
    }
}

impl TopicPlan {
    fn with_compaction(self, rng: &mut SimRng) -> Self {
        let has_lag = chance(rng, 200);
        let compaction = CompactionPlan {
            delete_retention: pick_ms(rng, 200, 4_000),
            lag_min: pick_ms(rng, 100, 2_000) * u32::from(has_lag),
            dirty_percent: [0, 0, 0, 10, 50][pick(rng, 0, 4) as usize],
        };
        Self {
            compaction: chance(rng, 700).then_some(compaction),
            ..self
        }
    }

    fn with_deletion(self, rng: &mut SimRng) -> Self {
        let expires = chance(rng, 200);
        Self {
            durability: if chance(rng, 150) {
                Durability::Replicated
            } else {
                Durability::Fsync
            },
            retention_ms: expires.then(|| pick(rng, 500, 10_000)),
            retention_bytes: chance(rng, 150).then(|| pick(rng, 0, 20_000)),
            deletes_records: chance(rng, 200),
            ..self
        }
    }
}

impl WriterPlan {
    fn draw(number: u64, has_transactions: bool, rng: &mut SimRng) -> Self {
        let transactions = TransactionPlan {
            id: if chance(rng, 300) { 0 } else { number as usize },
            version: [
                None,
                Some(TransactionVersion::V1),
                Some(TransactionVersion::V2),
            ][pick(rng, 0, 2) as usize],
            timeout: pick_ms(rng, 1_000, 6_000),
            open_max: pick_ms(rng, 5, 600),
            abort_permille: [50, 250, 500][pick(rng, 0, 2) as usize],
            crash_permille: [0, 30, 100][pick(rng, 0, 2) as usize],
            commits_offsets: chance(rng, 500),
        };
        let is_transactional = has_transactions && (number == 0 || chance(rng, 650));
        Self {
            transactions: is_transactional.then_some(transactions),
            pause_max: pick_ms(rng, 100, 1_000),
            tombstone_permille: [50, 200, 500][pick(rng, 0, 2) as usize],
        }
    }
}

/// Draws a power loss after one of the disk operations with which the log cleaner replaces
/// segments.
fn power_loss_in_cleaner(rng: &mut SimRng) -> Fault {
    let op = ["rename", "rename", "remove", "sync_dir"][pick(rng, 0, 3) as usize];
    let file = [
        "k0-",
        "k0-",
        "k1-",
        "__transaction_state-",
        "__consumer_offsets-",
    ];
    Fault::PowerAt {
        trap: CrashPoint {
            op: op.to_owned(),
            file: file[pick(rng, 0, 4) as usize].to_owned(),
        },
        limit: Duration::from_secs(2),
        down: pick_ms(rng, 10, 2_000),
        tear: Tear {
            unit: 512,
            keep_percent: [0, 50, 90][pick(rng, 0, 2) as usize],
        },
    }
}

/// Draws a fault of the requests to a transaction coordinator, or of their responses. It never
/// duplicates a request: the clients repeat and replay requests themselves, where that is safe.
fn transaction_message(rng: &mut SimRng) -> MessageRule {
    let last = TRANSACTION_REQUESTS.len() as u64 - 1;
    let (_, api) = TRANSACTION_REQUESTS[pick(rng, 0, last) as usize];
    MessageRule {
        kind: if chance(rng, 500) {
            MessageKind::Response(api)
        } else {
            MessageKind::Request(api)
        },
        from: None,
        after: pick(rng, 0, 10) as u32,
        count: [1, 1, 3, 10][pick(rng, 0, 3) as usize],
        fault: if chance(rng, 500) {
            // Sometimes beyond the request timeout, so that the retry overtakes the request.
            MessageFault::Delay(pick_ms(rng, 500, 6_000))
        } else {
            MessageFault::Drop
        },
    }
}
