//! The command line of `highwater-load`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use highwater_benches::cluster::{self, Led};
use highwater_benches::codec::Codec;
use highwater_benches::payload::Values;
use highwater_benches::transport::Tls;
use highwater_benches::window::Span;
use highwater_benches::wire::FetchLimits;
use highwater_benches::{LoadError, fetch, produce};

use crate::compaction_command::CompactionArguments;
use crate::mqtt_commands::MqttArguments;
use crate::txn_command::TxnArguments;

/// Generates load on any Kafka-compatible or MQTT broker and reports the results.
///
/// 1 MB is 10^6 bytes, counting record values when producing and batches when fetching. With
/// --broker-pid, the broker's CPU time and memory are read from /proc.
#[derive(Debug, Parser)]
#[command(name = "highwater-load", version)]
pub struct Arguments {
    /// Print one JSON object instead of a human-readable line
    #[arg(long, global = true)]
    pub json: bool,
    /// The workload to run
    #[command(subcommand)]
    pub load: Load,
}

/// The available workloads.
#[derive(Debug, Subcommand)]
pub enum Load {
    /// Send batches, several in flight on each connection
    Produce(ProduceArguments),
    /// Same as produce; use --batch-bytes 0 --connections 50 --in-flight 1 for one record per
    /// request
    Requests(ProduceArguments),
    /// Read a topic from its log start to its current end, once or repeatedly
    Fetch(FetchArguments),
    /// Consume from the end of the log while producing
    Tail(TailArguments),
    /// Measure open-loop latency from a message's scheduled send time to its arrival
    E2e(E2eArguments),
    /// Commit transactions one after another, then verify their records
    Txn(TxnArguments),
    /// Fill a partition with keyed records, or measure its compaction
    Compaction(CompactionArguments),
    /// Run an MQTT workload
    Mqtt(MqttArguments),
    /// Create topics and wait for their leaders
    CreateTopics(CreateArguments),
    /// Delete a topic, if it exists
    DeleteTopic(Target),
    /// Create ACLs, one of which allows an anonymous client to use the topic
    CreateAcls(AclArguments),
    /// Start a broker (or wait for one) and measure the time to its first acknowledged record
    Start(StartArguments),
    /// Print CPU time and memory of a process
    Usage(UsageArguments),
    /// Measure the speed of zstd on one core
    Zstd,
}

/// The target broker and topic.
#[derive(Args, Clone, Debug)]
pub struct Target {
    /// Bootstrap broker address
    #[arg(long, default_value = "127.0.0.1:9092", value_name = "HOST:PORT")]
    pub bootstrap: String,
    /// Topic name; a missing topic is auto-created if the broker allows it
    #[arg(long, default_value = "load")]
    pub topic: String,
}

/// A TLS listener of a single broker.
#[derive(Args, Clone, Debug)]
pub struct TlsArguments {
    /// Produce and fetch over TLS on this port; metadata still comes from --bootstrap
    #[arg(long, value_name = "PORT", requires = "tls_ca")]
    pub tls_port: Option<u16>,
    /// PEM file with the CA that issued the broker's certificate
    #[arg(long, value_name = "FILE", requires = "tls_port")]
    pub tls_ca: Option<PathBuf>,
}

impl TlsArguments {
    fn listener(&self) -> Result<Option<Tls>, LoadError> {
        let listener = self.tls_port.zip(self.tls_ca.as_deref());
        listener.map(|(port, ca)| Tls::new(port, ca)).transpose()
    }
}

/// The duration of a run and the processes to measure.
#[derive(Args, Clone, Debug)]
pub struct SpanArguments {
    /// Warm-up time before measuring
    #[arg(long, default_value_t = 1.0, value_name = "SECONDS")]
    pub warmup: f64,
    /// Measurement time
    #[arg(long, default_value_t = 5.0, value_name = "SECONDS")]
    pub seconds: f64,
    /// Process id of a local broker; repeat for each broker
    #[arg(long = "broker-pid", value_name = "PID")]
    pub broker_pids: Vec<u32>,
}

impl SpanArguments {
    pub fn warmup(&self) -> Duration {
        Duration::from_secs_f64(self.warmup.clamp(0.0, 86_400.0))
    }

    pub fn measured(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.clamp(0.0, 86_400.0))
    }

    pub fn span(&self) -> Span {
        Span {
            warmup: self.warmup(),
            measured: self.measured(),
            brokers: self.broker_pids.clone(),
        }
    }
}

/// The producer's `acks` setting.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Acks {
    /// Do not wait for an acknowledgement
    #[value(name = "0")]
    None,
    /// Wait for the leader
    #[value(name = "1")]
    Leader,
    /// Wait for all in-sync replicas
    #[value(name = "all", alias = "-1")]
    All,
}

impl Acks {
    pub fn code(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

#[derive(Args, Clone, Debug)]
pub struct ProduceArguments {
    #[command(flatten)]
    pub target: Target,
    #[command(flatten)]
    pub span: SpanArguments,
    #[command(flatten)]
    pub tls: TlsArguments,
    /// Create the topic with this many partitions if it is missing
    #[arg(long, value_name = "COUNT")]
    pub partitions: Option<i32>,
    /// Replication factor of the created topic
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    pub replicas: i16,
    /// Config of the created topic
    #[arg(long = "config", value_name = "KEY=VALUE")]
    pub configs: Vec<String>,
    /// Number of connections
    #[arg(long, default_value_t = 4)]
    pub connections: usize,
    /// Requests in flight per connection
    #[arg(long, default_value_t = 5)]
    pub in_flight: usize,
    /// Record value size in bytes
    #[arg(long, default_value_t = 1024)]
    pub record_bytes: usize,
    /// Send JSON log lines of about 450 bytes, all distinct within 32 MiB
    #[arg(long, conflicts_with = "record_bytes")]
    pub logs: bool,
    /// Batch size in bytes before compression; 0 sends one record per batch
    #[arg(long, default_value_t = 65_536)]
    pub batch_bytes: usize,
    /// Give each record a key, and each request batches for up to this many partitions
    #[arg(long, value_name = "BATCHES", conflicts_with = "logs")]
    pub keyed: Option<usize>,
    /// Make each connection an idempotent producer
    #[arg(long)]
    pub idempotent: bool,
    /// Required acknowledgements
    #[arg(long, default_value = "1")]
    pub acks: Acks,
    /// Compression of the batches
    #[arg(long, default_value = "none")]
    pub codec: Codec,
    /// Stop after this many value bytes, or after --seconds, whichever comes first
    #[arg(long, value_name = "BYTES")]
    pub bytes: Option<u64>,
    /// Limit the rate to this many MB/s of values
    #[arg(long, value_name = "MB")]
    pub mb_per_second: Option<f64>,
    /// Load generator threads shared by the connections
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
}

impl ProduceArguments {
    /// Creates the topic if requested and looks up its leaders.
    pub fn plan(&self) -> Result<produce::Plan, LoadError> {
        let Target { bootstrap, topic } = &self.target;
        if let Some(partitions) = self.partitions {
            cluster::create(
                bootstrap,
                std::slice::from_ref(topic),
                (partitions, self.replicas),
                &self.configs,
            )?;
        }
        Ok(produce::Plan {
            topic: topic.clone(),
            led: cluster::leaders(bootstrap, topic)?,
            connections: self.connections,
            in_flight: self.in_flight,
            values: if self.logs {
                Values::Logs
            } else if self.keyed.is_some() {
                Values::Keyed(self.record_bytes)
            } else {
                Values::Fixed(self.record_bytes)
            },
            batch_bytes: self.batch_bytes,
            batches_per_request: self.keyed.unwrap_or(1),
            is_idempotent: self.idempotent,
            acks: self.acks.code(),
            codec: self.codec,
            bytes_max: self.bytes,
            bytes_per_second: self.mb_per_second.map(|mb| mb * 1e6),
            threads: self.threads,
            tls: self.tls.listener()?,
        })
    }
}

#[derive(Args, Clone, Debug)]
pub struct FetchArguments {
    #[command(flatten)]
    pub target: Target,
    #[command(flatten)]
    pub span: SpanArguments,
    #[command(flatten)]
    pub limits: LimitArguments,
    #[command(flatten)]
    pub tls: TlsArguments,
    /// Consumers, each with its own connection
    #[arg(long, default_value_t = 1)]
    pub consumers: usize,
    /// Divide the partitions among the consumers instead of assigning all to each
    #[arg(long)]
    pub divide: bool,
    /// Restart from the beginning at the end of the topic, until the time is up
    #[arg(long)]
    pub again: bool,
    /// Read only this fraction of each partition, from its start
    #[arg(long, default_value_t = 1.0)]
    pub fraction: f64,
    /// Verify the CRC of every batch (uses load generator CPU)
    #[arg(long)]
    pub check: bool,
    /// Load generator threads shared by the consumers
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
}

/// Kafka's consumer settings of the same names.
#[derive(Args, Clone, Debug)]
pub struct LimitArguments {
    /// Maximum bytes per Fetch response
    #[arg(long, default_value_t = 50 << 20)]
    pub max_bytes: i32,
    /// Maximum bytes per partition in a Fetch response
    #[arg(long, default_value_t = 1 << 20)]
    pub partition_max_bytes: i32,
    /// Minimum bytes the broker waits for before responding
    #[arg(long, default_value_t = 1)]
    pub min_bytes: i32,
}

impl LimitArguments {
    fn limits(&self) -> FetchLimits {
        FetchLimits {
            max_wait_ms: 500,
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            partition_max_bytes: self.partition_max_bytes,
        }
    }
}

impl FetchArguments {
    pub fn plan(
        &self,
        led: Vec<Led>,
        from: BTreeMap<i32, i64>,
        until: Option<BTreeMap<i32, i64>>,
    ) -> Result<fetch::Plan, LoadError> {
        Ok(fetch::Plan {
            topic: self.target.topic.clone(),
            led,
            from,
            until,
            again: self.again,
            consumers: self.consumers,
            divide: self.divide,
            limits: self.limits.limits(),
            check: self.check,
            threads: self.threads,
            tls: self.tls.listener()?,
        })
    }
}

#[derive(Args, Clone, Debug)]
pub struct TailArguments {
    #[command(flatten)]
    pub produce: ProduceArguments,
    #[command(flatten)]
    pub limits: LimitArguments,
    /// Consumers, each with its own connection
    #[arg(long, default_value_t = 1)]
    pub consumers: usize,
}

impl TailArguments {
    pub fn consumers_plan(
        &self,
        producers: &produce::Plan,
        from: BTreeMap<i32, i64>,
    ) -> fetch::Plan {
        fetch::Plan {
            topic: producers.topic.clone(),
            led: producers.led.clone(),
            from,
            until: None,
            again: false,
            consumers: self.consumers,
            divide: false,
            limits: self.limits.limits(),
            check: false,
            threads: self.produce.threads,
            tls: producers.tls.clone(),
        }
    }
}

#[derive(Args, Clone, Debug)]
pub struct E2eArguments {
    #[command(flatten)]
    pub target: Target,
    #[command(flatten)]
    pub span: SpanArguments,
    /// Messages per second
    #[arg(long, default_value_t = 1_000.0)]
    pub rate: f64,
    /// Messages that are due at the same time and share a request, each for another partition
    #[arg(long, default_value_t = 1, value_name = "MESSAGES")]
    pub per_request: usize,
    /// Record value size in bytes
    #[arg(long, default_value_t = 100)]
    pub record_bytes: usize,
    /// Required acknowledgements
    #[arg(long, default_value = "1")]
    pub acks: Acks,
    /// Send as an idempotent producer
    #[arg(long)]
    pub idempotent: bool,
}

#[derive(Args, Clone, Debug)]
pub struct CreateArguments {
    #[command(flatten)]
    pub target: Target,
    /// Number of topics; if more than one, the names are numbered
    #[arg(long, default_value_t = 1)]
    pub topics: usize,
    /// Topics per request
    #[arg(long, default_value_t = 100)]
    pub topics_per_request: usize,
    /// Partitions per topic
    #[arg(long, default_value_t = 1)]
    pub partitions: i32,
    /// Replication factor
    #[arg(long, default_value_t = 1)]
    pub replicas: i16,
    /// Config to set on each topic
    #[arg(long = "config", value_name = "KEY=VALUE")]
    pub configs: Vec<String>,
    /// Delete existing topics with these names first
    #[arg(long)]
    pub delete: bool,
}

#[derive(Args, Clone, Debug)]
pub struct AclArguments {
    #[command(flatten)]
    pub target: Target,
    /// Number of ACLs
    #[arg(long, default_value_t = 1)]
    pub count: usize,
}

#[derive(Args, Clone, Debug)]
pub struct StartArguments {
    #[command(flatten)]
    pub target: Target,
    /// Wait until every partition of the topic returns its end offset
    #[arg(long)]
    pub all_partitions: bool,
    /// Timeout
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    pub limit_seconds: u64,
    /// Command that starts the broker; if omitted, wait for a broker started elsewhere
    #[arg(last = true)]
    pub command: Vec<String>,
}

#[derive(Args, Clone, Debug)]
pub struct UsageArguments {
    /// Process id
    pub pid: u32,
}
