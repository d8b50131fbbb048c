//! The producer workload: each connection keeps a fixed number of requests in flight.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use highwater_client::load::{Amount, Offsets, Phase, Producer, Schedule, Sender, Tally};

use crate::arguments::{Acks, Span, TlsArguments};
use crate::codec::Codec;
use crate::payload::{Payload, Values};
use crate::produce_request::{Assigner, Request};
use crate::topic::{self, Topic};
use crate::transport::{self, Connection, Tls};
use crate::window::{Worker, measure};
use crate::{LoadError, Report, Target, wire};

#[derive(clap::Args, Debug)]
pub struct ProduceArguments {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    pub span: Span,
    #[command(flatten)]
    tls: TlsArguments,
    /// Create the topic with this many partitions if it is missing
    #[arg(long, value_name = "COUNT")]
    partitions: Option<i32>,
    /// Replication factor of the created topic
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    replicas: i16,
    /// Config of the created topic
    #[arg(long = "config", value_name = "KEY=VALUE")]
    configs: Vec<String>,
    /// Number of connections
    #[arg(long, default_value_t = 4)]
    connections: usize,
    /// Requests in flight per connection
    #[arg(long, default_value_t = 5)]
    in_flight: usize,
    /// Record value size in bytes
    #[arg(long, default_value_t = 1024)]
    record_bytes: usize,
    /// Send JSON log lines of about 450 bytes, all distinct within 32 MiB
    #[arg(long, conflicts_with = "record_bytes")]
    logs: bool,
    /// Batch size in bytes before compression; 0 sends one record per batch
    #[arg(long, default_value_t = 65_536)]
    batch_bytes: usize,
    /// Give each record a key, and each request batches for up to this many partitions
    #[arg(long, value_name = "BATCHES", conflicts_with = "logs")]
    keyed: Option<usize>,
    /// Make each connection an idempotent producer
    #[arg(long)]
    idempotent: bool,
    /// Required acknowledgements
    #[arg(long, default_value = "1")]
    acks: Acks,
    /// Compression of the batches
    #[arg(long, default_value = "none")]
    codec: Codec,
    /// Stop after this many value bytes, or after --seconds, whichever comes first
    #[arg(long, value_name = "BYTES")]
    bytes: Option<u64>,
    /// Limit the rate to this many MB/s of values
    #[arg(long, value_name = "MB")]
    mb_per_second: Option<f64>,
    /// Load generator threads shared by the connections
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
}

pub fn run(load: &ProduceArguments) -> Result<Report, LoadError> {
    measure("produce", &load.span, Producers::prepare(load)?.workers())
}

/// What all connections share.
pub struct Producers<'a> {
    load: &'a ProduceArguments,
    pub topic: Topic,
    /// The end offsets before the load.
    pub ends: Offsets,
    pub tls: Option<Tls>,
    payloads: Vec<Payload>,
    /// The initial state of each connection.
    assigners: Vec<Assigner>,
    /// The bytes of values that may still be sent.
    budget: AtomicI64,
}

impl<'a> Producers<'a> {
    /// Creates the topic if requested, looks up its leaders, encodes the batches and obtains the
    /// producer ids, so that none of this is measured.
    pub fn prepare(load: &'a ProduceArguments) -> Result<Self, LoadError> {
        if load.connections == 0 || load.in_flight == 0 || load.threads == 0 {
            let what = "connections, threads and requests in flight must be at least 1";
            return Err(LoadError::Usage(what.to_owned()));
        }
        if load
            .mb_per_second
            .is_some_and(|mb| mb.is_nan() || mb <= 0.0)
        {
            return Err(LoadError::Usage("the rate must be above 0".to_owned()));
        }
        let Target { bootstrap, topic } = &load.target;
        if let Some(partitions) = load.partitions {
            let names = std::slice::from_ref(topic);
            topic::create(bootstrap, names, (partitions, load.replicas), &load.configs)?;
        }
        let (topic, ends) = Topic::wait(bootstrap, topic)?;
        let values = match load.keyed {
            Some(_) => Values::Keyed(load.record_bytes),
            None if load.logs => Values::Logs,
            None => Values::Fixed(load.record_bytes),
        };
        let budget = load.bytes.and_then(|bytes| bytes.try_into().ok());
        let mut producers = Self {
            load,
            topic,
            ends,
            tls: load.tls.listener()?,
            payloads: values.encode(load.batch_bytes, load.codec)?,
            assigners: Vec::new(),
            budget: AtomicI64::new(budget.unwrap_or(i64::MAX)),
        };
        for number in 0..load.connections {
            let (leader, own) = producers.share(number);
            let mut assigner = Assigner::new(&own);
            if load.idempotent {
                assigner.enable_idempotence(leader)?;
            }
            producers.assigners.push(assigner);
        }
        Ok(producers)
    }

    /// Divides the connections among the threads.
    pub fn workers(&self) -> Vec<Worker<'_>> {
        let load = self.load;
        let worker = |thread| -> Worker<'_> {
            Box::new(move |phase| {
                let own = (thread..load.connections).step_by(load.threads);
                let tallies = transport::run_all(own.map(|number| self.produce(number, phase)))?;
                Ok(Tally::sum(&tallies).latency)
            })
        };
        (0..load.threads.min(load.connections))
            .map(worker)
            .collect()
    }

    /// Runs connection `number`.
    async fn produce(&self, number: usize, phase: &Phase) -> Result<Tally, LoadError> {
        let mut sender = self.connect(number).await?;
        let amounts = sender.requests.iter().map(|(_, amount)| amount.bytes);
        let request_bytes = amounts.sum::<u64>() as f64 / sender.requests.len() as f64;
        let mb_per_second = self.load.mb_per_second.unwrap_or(f64::INFINITY);
        let producer = Producer {
            // The requests of all connections are due at the same times.
            schedule: Schedule {
                index: 0,
                count: self.load.connections as u64,
                rate: mb_per_second * 1e6 / request_bytes,
            },
            origin: Instant::now(),
            message_count: u64::MAX,
        };
        let is_enough = |_| self.budget.load(Ordering::Relaxed) <= 0;
        producer.run(&mut sender, phase, is_enough).await
    }

    async fn connect(&self, number: usize) -> Result<RequestSender<'_>, LoadError> {
        let load = self.load;
        let (leader, own) = self.share(number);
        let batch_count = load.keyed.unwrap_or(1).clamp(1, own.len());
        let connection = Connection::open(leader, self.tls.as_ref()).await?;
        let encode = |payload: &Payload| {
            let request = Request::new(
                &load.target.topic,
                load.acks.into(),
                &payload.batch,
                batch_count,
            );
            let amount = Amount {
                record_count: payload.records * batch_count as u64,
                bytes: payload.value_bytes * batch_count as u64,
            };
            (request, amount)
        };
        // Connections send different batches if there are enough.
        let payloads = self.payloads.iter().skip(number % self.payloads.len());
        Ok(RequestSender {
            shared: self,
            connection,
            assigner: self.assigners[number].clone(),
            requests: payloads.step_by(load.connections).map(encode).collect(),
            batch_count: batch_count as u64,
        })
    }

    /// Returns the partitions of connection `number`: at least one, all with the same leader. Given
    /// enough connections, every leader has its own and each partition belongs to one of them.
    fn share(&self, number: usize) -> (SocketAddr, Vec<i32>) {
        let leaders = &self.topic.leaders;
        let (leader, led) = &leaders[number % leaders.len()];
        // Connections are assigned to leaders by connection number modulo the leader count.
        let connections = (number % leaders.len()..self.load.connections).step_by(leaders.len());
        let stride = connections.len().clamp(1, led.len());
        let at = number / leaders.len() % stride;
        (*leader, led[at..].iter().copied().step_by(stride).collect())
    }
}

/// Sends encoded requests in turn. Each is one message, whose number is its correlation id.
struct RequestSender<'a> {
    shared: &'a Producers<'a>,
    connection: Connection,
    assigner: Assigner,
    requests: Vec<(Request, Amount)>,
    /// The batches in each request.
    batch_count: u64,
}

impl Sender for RequestSender<'_> {
    type Error = LoadError;

    /// tokio's timers have steps of 1 ms.
    const HAS_COARSE_TIMER: bool = true;

    fn batch_messages_max(&self) -> u64 {
        1
    }

    fn window(&self) -> usize {
        self.shared.load.in_flight
    }

    fn is_acknowledged(&self) -> bool {
        self.shared.load.acks != Acks::None
    }

    async fn send(&mut self, messages: Range<u64>, _: Schedule) -> Result<Amount, LoadError> {
        let at = messages.start as usize % self.requests.len();
        let (request, amount) = &mut self.requests[at];
        let budget = &self.shared.budget;
        budget.fetch_sub(amount.bytes.cast_signed(), Ordering::Relaxed);
        self.assigner
            .assign(request, amount.record_count / self.batch_count);
        self.connection.send(&request.frame).await?;
        Ok(*amount)
    }

    async fn wait(&mut self, end: u64) -> Result<(), LoadError> {
        if !self.is_acknowledged() {
            return Ok(());
        }
        if wire::read_produced(self.connection.receive().await?)? != (end - 1) as i32 {
            return Err(LoadError::Malformed {
                during: "produce, response order",
                at: 0,
            });
        }
        Ok(())
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}
