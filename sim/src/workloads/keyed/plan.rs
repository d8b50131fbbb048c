//! The keyed workload of a plan: transactions, `read_committed` consumers and compacted topics.

use std::time::Duration;

use highwater_sim_runtime::{CrashPoint, SimRng, Tear, chance};
use kafka_protocol::messages::ApiKey;
use serde::{Deserialize, Serialize};

use crate::cluster::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use crate::history::{KEYED_TOPIC, MQTT_TOPIC, TopicPartition};
use crate::keys::{Fields, Percent, Table, Via, Within, key_names, ms, number};
use crate::plan::cluster::draw_message;
use crate::plan::{
    Action, CompactionPlan, Durability, Fault, MessageFault, MessageKind, MessageRule, Plan, Setup,
    Target, TopicPlan, WorkloadPlan, one_of, pick, pick_ms,
};
use crate::workloads::security::{Attack, SecurePlan};

/// The share of seeds that have the keyed workload, in permille.
const KEYED_PERMILLE: u32 = 300;

/// The kinds of peer messages between transaction coordinators and partition leaders.
const MESSAGE_KINDS: [&str; 4] = ["transaction", "transaction", "verified", "committed"];

const WRITERS: [&str; 2] = ["keyed-producer", "transactional-producer"];
const READER: &str = "committed-consumer";
const SUBSCRIBER: &str = "committed-subscriber";
const TRANSACTION_COORDINATOR: &str = "transaction-coordinator";
const GROUP_COORDINATOR: &str = "group-coordinator";

/// The transactional ids, each with the consumer group for which it commits offsets.
pub const TRANSACTIONAL_IDS: [(&str, &str); 4] = [
    ("txn0", "app0"),
    ("txn1", "app1"),
    ("txn2", "app2"),
    ("txn3", "app3"),
];

/// The clients of [`Plan::keyed_topics`]. No other client writes to these topics.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyedPlan {
    /// The producers.
    #[serde(skip)]
    pub writers: Vec<WriterPlan>,
    /// The `read_committed` consumers.
    #[serde(skip)]
    pub readers: Vec<ReaderPlan>,
    /// Number of MQTT subscribers. With any, one of the topics is `mqtt.messages`.
    #[serde(skip)]
    pub subscribers: u16,
    /// Number of keys that are overwritten and deleted, in each partition.
    #[serde(
        rename = "keys",
        default = "number::<10, _>",
        with = "Within::<1, 1_000_000>"
    )]
    pub key_count: u64,
    /// `log.cleaner.backoff.ms`.
    #[serde(default = "ms::<200>")]
    pub cleaner_backoff: Duration,
    /// Number of keys that one pass of the log cleaner can map.
    #[serde(default = "number::<60, _>")]
    pub cleaner_keys: u64,
    /// The segment size of the internal topics.
    #[serde(default = "number::<2_048, _>")]
    pub internal_segment_bytes: u32,
}

/// A producer of keyed records. It is idempotent.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct WriterPlan {
    /// How it uses transactions, if it does.
    #[serde(skip_deserializing)]
    pub transactions: Option<TransactionPlan>,
    /// Maximum pause between transactions or writes.
    #[serde(rename = "pause", default = "ms::<150>")]
    pub pause_max: Duration,
    /// The share of tombstones, in permille.
    #[serde(
        rename = "tombstones",
        default = "number::<200, _>",
        with = "Via::<Percent>"
    )]
    pub tombstone_permille: u32,
}

/// How a producer uses transactions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TransactionPlan {
    /// The index in [`TRANSACTIONAL_IDS`]. Producers with the same id fence each other.
    #[serde(default)]
    pub id: usize,
    /// The protocol; `None` draws one each time the application starts.
    #[serde(with = "Via::<Option<VersionKey>>")]
    pub version: Option<TransactionVersion>,
    /// `transaction.timeout.ms`.
    #[serde(default = "ms::<3_000>")]
    pub timeout: Duration,
    /// Maximum pause between the last write of a transaction and EndTxn.
    #[serde(rename = "open", default = "ms::<100>")]
    pub open_max: Duration,
    /// The share of transactions that are aborted, in permille.
    #[serde(
        rename = "aborts",
        default = "number::<250, _>",
        with = "Via::<Percent>"
    )]
    pub abort_permille: u32,
    /// The share of transactions in which the application crashes or stalls, in permille.
    #[serde(rename = "crashes", default, with = "Via::<Percent>")]
    pub crash_permille: u32,
    /// Whether it consumes a partition and commits the offset in each transaction.
    #[serde(rename = "offsets", default)]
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
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReaderPlan {
    /// Whether it fetches from any replica. Otherwise it fetches from the leader.
    #[serde(rename = "followers", default)]
    pub from_followers: bool,
}

key_names!(
    VersionKey,
    TransactionVersion,
    [("1", TransactionVersion::V1), ("2", TransactionVersion::V2)]
);

/// The partition that consume-transform-produce applications consume.
pub(super) fn input_partition(plan: &Plan) -> TopicPartition {
    plan.keyed_partitions()
        .next()
        .expect("the workload has a topic")
}

impl Plan {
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

    fn add_keyed_fault(&mut self, rng: &mut SimRng) {
        let at = pick_ms(rng, 1_000, 12_000);
        let partitions: Vec<TopicPartition> = self.keyed_partitions().collect();
        let partition = partitions[pick(rng, 0, partitions.len() as u64 - 1) as usize];
        let target = [
            Target::Coordinator(TRANSACTION_COORDINATOR),
            Target::Coordinator(GROUP_COORDINATOR),
            Target::Leader(partition),
            Target::Follower(partition),
        ][pick(rng, 0, 3) as usize];
        let machine = |fault| Action::Machine { target, fault };
        let action = match pick(rng, 0, 5) {
            _ if self.brokers == 1 => machine(power_loss_in_cleaner(rng)),
            // Often for longer than `delete.retention.ms`.
            0 | 1 => machine(Fault::Kill {
                down: pick_ms(rng, 300, 6_000),
            }),
            2 => machine(power_loss_in_cleaner(rng)),
            3 => Action::Messages(draw_message(&MESSAGE_KINDS, target, rng)),
            _ => Action::Messages(transaction_message(rng)),
        };
        self.add_step(at, action);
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
    fn parse(client: &Fields<'_>, others: &[Self]) -> Result<Self, String> {
        if client.text("kind")?.as_deref() == Some(WRITERS[0]) {
            return client.parse();
        }
        let mut plan: TransactionPlan = crate::keys::read(client, "")?;
        if !client.has("id") {
            plan.id = others.iter().filter_map(|it| it.transactions).count();
        }
        if plan.id >= TRANSACTIONAL_IDS.len() {
            return Err(format!(
                "there are only {} transactional ids",
                TRANSACTIONAL_IDS.len()
            ));
        }
        Ok(Self {
            transactions: Some(plan),
            ..client.parse()?
        })
    }

    fn draw(number: u64, has_transactions: bool, rng: &mut SimRng) -> Self {
        let mut transactions = TransactionPlan {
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
        if chance(rng, 150) {
            // Such a transaction outlasts a failover, an outage or `cluster recover`.
            transactions.open_max = pick_ms(rng, 2_000, 8_000);
            transactions.timeout = transactions.open_max + pick_ms(rng, 2_000, 8_000);
        }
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
    let api = one_of(rng, &TRANSACTION_REQUESTS) as i16;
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

/// The requests that only transactional producers send.
const TRANSACTION_REQUESTS: [ApiKey; 4] = [
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::TxnOffsetCommit,
];

impl WorkloadPlan for KeyedPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        if !chance(rng, KEYED_PERMILLE) {
            return None;
        }
        let subscribers = u16::from(plan.mqtt_topic.is_none() && chance(rng, 250));
        let count = pick(rng, 1, 2).max(2 * u64::from(subscribers)) as u16;
        let topic = |nth| match nth {
            1 if subscribers > 0 => (MQTT_TOPIC, plan.draw_keyed_topic(rng)),
            0 => (KEYED_TOPIC, plan.draw_keyed_topic(rng).with_compaction(rng)),
            _ => {
                let topic = plan.draw_keyed_topic(rng).with_compaction(rng);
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
        plan.keyed_topics = topics;
        let keyed = Self {
            writers,
            readers: readers.collect(),
            subscribers,
            key_count: [3, 10, 40][pick(rng, 0, 2) as usize],
            cleaner_backoff: pick_ms(rng, 100, 2_000),
            cleaner_keys: [20, 60, 2_000][pick(rng, 0, 2) as usize],
            internal_segment_bytes: 1 << pick(rng, 11, 14),
        };
        for _ in 0..pick(rng, 0, 3) {
            plan.add_keyed_fault(rng);
        }
        Some(keyed)
    }

    fn parse(file: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String> {
        let mut keyed = Self {
            readers: file.clients(READER)?,
            subscribers: file.count(SUBSCRIBER)?,
            ..file.table_or_empty("keyed")?.parse()?
        };
        for client in file.client_tables(&WRITERS)? {
            keyed
                .writers
                .push(WriterPlan::parse(&client, &keyed.writers)?);
        }
        if keyed.subscribers > 0 && plan.keyed_topics.iter().all(|it| it.0 != MQTT_TOPIC) {
            return Err(format!("a {SUBSCRIBER} needs a [[topic]] with mqtt = true"));
        }
        if !plan.keyed_topics.is_empty() {
            return Ok(Some(keyed));
        }
        if file.has("keyed") || keyed.writers.len() + keyed.readers.len() > 0 {
            return Err("keyed clients need a [[topic]] without a name".to_owned());
        }
        Ok(None)
    }

    fn write(&self) -> Vec<Table> {
        let mut tables = vec![Table::new("[keyed]").with(self)];
        for writer in &self.writers {
            tables.push(
                Table::client(WRITERS[usize::from(writer.transactions.is_some())]).with(writer),
            );
        }
        tables.extend(self.readers.iter().map(|it| Table::client(READER).with(it)));
        tables.extend(Table::clients(SUBSCRIBER, self.subscribers));
        tables
    }

    fn configure(&self, plan: &Plan, setup: &mut Setup) {
        // Subscribers get no tombstones.
        setup.has_unmappable_records |= plan.keyed_topics.iter().any(|it| it.0 == MQTT_TOPIC);
        setup.has_replicated_defaults = true;
        setup.hubs = setup.hubs.max(self.subscribers.min(1));
        let (id, group) = TRANSACTIONAL_IDS[0];
        setup.coordinators.extend([
            (TRANSACTION_COORDINATOR, (TRANSACTIONS_TOPIC, id.to_owned())),
            (GROUP_COORDINATOR, (OFFSETS_TOPIC, group.to_owned())),
        ]);
    }

    fn broker_settings(&self, plan: &Plan) -> Vec<(&'static str, String)> {
        let segment_bytes = self.internal_segment_bytes.into();
        // A user that fills the memory with offsets would roll a small segment with each commit. A
        // large one must not be rewritten for every few keys.
        let attack = plan.get::<SecurePlan>().and_then(|secure| secure.greedy);
        let (offsets_bytes, cleaner_keys) = match attack {
            Some(Attack::Offsets) => (1 << 20, 2_000),
            _ => (segment_bytes, self.cleaner_keys),
        };
        let numbers = [
            ("transaction.state.log.segment.bytes", segment_bytes),
            ("offsets.topic.segment.bytes", offsets_bytes),
            ("log.cleaner.dedupe.buffer.size", 24 * cleaner_keys),
            (
                "log.cleaner.backoff.ms",
                self.cleaner_backoff.as_millis() as u64,
            ),
            ("log.cleaner.delete.retention.ms", 1_000),
        ];
        numbers.map(|(key, value)| (key, value.to_string())).into()
    }

    fn on_removed(&self, plan: &mut Plan) {
        plan.keyed_topics.clear();
    }
}
