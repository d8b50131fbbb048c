//! The producers, consumers and admin clients of a plan.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::records::Compression;
use serde::{Deserialize, Serialize};

use crate::client::CODECS;
use crate::keys::{Fields, Table, Via, Within, key_names, ms, number, yes};
use crate::plan::{Plan, Setup, WorkloadPlan, one_of, pick, pick_ms};
use crate::run::OptionalClients;

/// The clients whose producers are not idempotent, so that a duplicated request would be stored twice.
const NOT_IDEMPOTENT: [&str; 2] = ["latency", "acks-0-producer"];

/// The clients of the topics without transactions and compaction. Every run has this workload.
#[derive(Clone, Debug)]
pub(crate) struct LogPlan {
    pub producers: Vec<ProducerPlan>,
    pub consumers: u16,
    pub optional: OptionalClients,
}

key_names!(
    AcksKey,
    bool,
    [("all", true), ("-1", true), ("leader", false), ("1", false)]
);
key_names!(
    Codec,
    Compression,
    [
        ("none", Compression::None),
        ("gzip", Compression::Gzip),
        ("snappy", Compression::Snappy),
        ("lz4", Compression::Lz4),
        ("zstd", Compression::Zstd)
    ]
);

fn no_codec() -> Compression {
    Compression::None
}

/// The configuration of a producer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProducerPlan {
    /// Whether the producer is idempotent. Only idempotent producers retry.
    #[serde(default = "yes")]
    pub idempotent: bool,
    /// Maximum number of records in a batch.
    #[serde(rename = "batch", default = "number::<3, _>")]
    pub batch_max: u64,
    /// Maximum padding of a value in bytes, after its unique prefix.
    #[serde(rename = "bytes", default = "number::<100, _>")]
    pub value_max: u64,
    /// Maximum pause between batches.
    #[serde(rename = "pause", default = "ms::<60>")]
    pub pause_max: Duration,
    /// Maximum number of in-flight batches per partition.
    #[serde(default = "number::<3, _>")]
    pub window: usize,
    /// The Produce API version.
    #[serde(default = "number::<9, _>", with = "Within::<3, 13>")]
    pub version: i16,
    /// The compression codec.
    #[serde(default = "no_codec", with = "Via::<Codec>")]
    pub codec: Compression,
    /// True for acks=all. False for acks=1, with which a failover may lose acknowledged records.
    #[serde(rename = "acks", default = "yes", with = "Via::<AcksKey>")]
    pub acks_all: bool,
    /// The probability that an idempotent producer bumps its epoch after a round of requests
    /// (KIP-360). Unless it is 0, the producer also does so after OUT_OF_ORDER_SEQUENCE_NUMBER.
    #[serde(rename = "epoch_bumps", default, with = "Within::<0, 100>")]
    pub epoch_bump_percent: u32,
    /// The share of the records with a null or empty key, value or header value.
    #[serde(rename = "nulls", default, with = "Within::<0, 100>")]
    pub null_percent: u32,
}

impl ProducerPlan {
    fn draw(plan: &Plan, rng: &mut SimRng) -> Self {
        let idempotent = plan.duplicates_requests(ApiKey::Produce) || chance(rng, 650);
        let version = pick(rng, 3, 16).min(13) as i16;
        let codec = CODECS[pick(rng, 0, 4) as usize];
        Self {
            idempotent,
            batch_max: [1, 2, 5, 20][pick(rng, 0, 3) as usize],
            value_max: [0, 30, 300, 2_000][pick(rng, 0, 3) as usize],
            pause_max: pick_ms(rng, 50, 1_200),
            window: [1, 1, 2, 3, 5][pick(rng, 0, 4) as usize],
            version,
            // Brokers reject zstd in Produce versions before 7.
            codec: if codec == Compression::Zstd && version < 7 {
                Compression::None
            } else {
                codec
            },
            acks_all: idempotent || plan.brokers == 1 || chance(rng, 600),
            epoch_bump_percent: u32::from(idempotent && chance(rng, 400))
                * one_of(rng, &[3, 10, 40]),
            null_percent: 30 * u32::from(chance(rng, 300)),
        }
    }
}

impl WorkloadPlan for LogPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        let mut optional = OptionalClients::draw(&super::OPTIONAL, rng);
        // A suspended controller may resume with stale metadata.
        optional.0.extend(plan.suspends().then_some("admin"));
        if plan.duplicates_requests(ApiKey::Produce) {
            optional.0.retain(|it| !NOT_IDEMPOTENT.contains(it));
        }
        Some(Self {
            producers: (0..pick(rng, 1, 4))
                .map(|_| ProducerPlan::draw(plan, rng))
                .collect(),
            consumers: pick(rng, 1, 2) as u16,
            optional,
        })
    }

    fn parse(file: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String> {
        plan.topics[0].deletes_records |= file.has_client("delete-records")?;
        let log = Self {
            producers: file.clients("producer")?,
            consumers: file.count("consumer")?,
            optional: OptionalClients::parse(&super::OPTIONAL, file)?,
        };
        for producer in &log.producers {
            if producer.idempotent && !producer.acks_all {
                return Err("an idempotent producer requires acks = \"all\"".to_owned());
            }
            if !producer.idempotent && producer.epoch_bump_percent > 0 {
                return Err("epoch_bumps requires an idempotent producer".to_owned());
            }
        }
        let is_idempotent = log.producers.iter().all(|it| it.idempotent)
            && !NOT_IDEMPOTENT.iter().any(|it| log.optional.has(it));
        if plan.duplicates_requests(ApiKey::Produce) && !is_idempotent {
            let why = "a duplicated Produce request is stored twice unless it is idempotent";
            return Err(format!(
                "{why}: remove the other producers and the latency client"
            ));
        }
        Ok(Some(log))
    }

    fn write(&self) -> Vec<Table> {
        let producers = self
            .producers
            .iter()
            .map(|it| Table::client("producer").with(it));
        producers
            .chain(Table::clients("consumer", self.consumers))
            .chain(self.optional.write())
            .collect()
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        setup.batches_in_flight += self.producers.iter().map(|it| it.window).sum::<usize>();
    }
}
