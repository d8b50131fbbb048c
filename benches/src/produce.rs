//! The producer workload: each connection keeps a fixed number of requests in flight.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use highwater_client::load::{Histogram, Phase};
use tokio::sync::Semaphore;

use crate::arguments::{Acks, Span, TlsArguments};
use crate::codec::Codec;
use crate::payload::{Payload, Values};
use crate::producer::{Producer, Request};
use crate::topic::{self, Offsets, Topic};
use crate::transport::{self, Reader, Tls, Writer};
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
    /// The bytes of values that may still be sent.
    budget: AtomicI64,
}

impl<'a> Producers<'a> {
    /// Creates the topic if requested, looks up its leaders and encodes the batches.
    pub fn prepare(load: &'a ProduceArguments) -> Result<Self, LoadError> {
        if load.connections == 0 || load.in_flight == 0 || load.threads == 0 {
            let what = "connections, threads and requests in flight must be at least 1";
            return Err(LoadError::Usage(what.to_owned()));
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
        Ok(Self {
            load,
            topic,
            ends,
            tls: load.tls.listener()?,
            payloads: values.encode(load.batch_bytes, load.codec)?,
            budget: AtomicI64::new(budget.unwrap_or(i64::MAX)),
        })
    }

    /// Divides the connections among the threads.
    pub fn workers(&self) -> Vec<Worker<'_>> {
        let load = self.load;
        let worker = |thread| -> Worker<'_> {
            Box::new(move |phase| {
                let latencies = RefCell::default();
                let own = (thread..load.connections).step_by(load.threads);
                let own = own.map(|number| Connection {
                    load,
                    shared: self,
                    phase,
                    latencies: &latencies,
                    number,
                });
                transport::run_all(own.map(Connection::run))?;
                Ok(latencies.into_inner())
            })
        };
        (0..load.threads.min(load.connections))
            .map(worker)
            .collect()
    }
}

/// Flow control state shared by the sending and receiving halves of a connection.
struct Flow<'a> {
    /// Requests that may still be sent.
    permits: Semaphore,
    /// One permit per outstanding response, plus a final one that signals the end.
    open: Semaphore,
    /// The in-flight requests with their send times, in order.
    sent: RefCell<VecDeque<(Instant, &'a Payload)>>,
    /// Copies of the payload in each request.
    batch_count: u64,
}

struct Connection<'a> {
    load: &'a ProduceArguments,
    shared: &'a Producers<'a>,
    phase: &'a Phase,
    latencies: &'a RefCell<Histogram>,
    number: usize,
}

impl<'a> Connection<'a> {
    /// Returns this connection's partitions: at least one, all with the same leader. Given enough
    /// connections, every leader has its own and each partition belongs to one of them.
    fn share(&self) -> (SocketAddr, Vec<i32>) {
        let leaders = &self.shared.topic.leaders;
        let (leader, led) = &leaders[self.number % leaders.len()];
        // Connections are assigned to leaders by connection number modulo the leader count.
        let connections =
            (self.number % leaders.len()..self.load.connections).step_by(leaders.len());
        let stride = connections.len().clamp(1, led.len());
        let at = self.number / leaders.len() % stride;
        (*leader, led[at..].iter().copied().step_by(stride).collect())
    }

    async fn run(self) -> Result<(), LoadError> {
        let load = self.load;
        let (leader, own) = self.share();
        let mut producer = Producer::new(&own);
        if load.idempotent {
            // This blocks, but the thread's other connections are not yet sending either.
            producer.enable_idempotence(leader)?;
        }
        let batch_count = load.keyed.unwrap_or(1).clamp(1, own.len());
        let (reader, writer) = transport::connect(leader, self.shared.tls.as_ref())
            .await
            .map_err(LoadError::io("connect"))?;
        // Connections send different batches if there are enough.
        let payloads = &self.shared.payloads;
        let payloads = payloads.iter().skip(self.number % payloads.len());
        let request =
            |batch| Request::new(&load.target.topic, load.acks.into(), batch, batch_count);
        let requests = payloads
            .step_by(load.connections)
            .map(|payload| (request(&payload.batch), payload));
        let requests: Vec<_> = requests.collect();
        let flow = Flow {
            permits: Semaphore::new(load.in_flight),
            open: Semaphore::new(0),
            sent: RefCell::new(VecDeque::with_capacity(load.in_flight)),
            batch_count: batch_count as u64,
        };
        let send = self.send(writer, producer, requests, &flow);
        if load.acks == Acks::None {
            return send.await.map(drop);
        }
        let receive = self.receive(reader, &flow);
        // The writer is dropped, which closes its half, only after the last response.
        tokio::try_join!(send, receive).map(drop)
    }

    async fn send(
        &self,
        mut writer: Writer,
        mut producer: Producer,
        mut requests: Vec<(Request, &'a Payload)>,
        flow: &Flow<'a>,
    ) -> Result<Writer, LoadError> {
        let mut next_at = tokio::time::Instant::now();
        for number in 0.. {
            let at = number % requests.len();
            let (request, payload) = &mut requests[at];
            let value_bytes = payload.value_bytes * flow.batch_count;
            if let Some(rate) = self.load.mb_per_second.map(|mb| mb * 1e6) {
                tokio::time::sleep_until(next_at).await;
                let connections = self.load.connections as f64;
                next_at += Duration::from_secs_f64(value_bytes as f64 * connections / rate);
            }
            if self.load.acks != Acks::None {
                flow.permits
                    .acquire()
                    .await
                    .expect("the semaphore is never closed")
                    .forget();
            }
            let budget = &self.shared.budget;
            let left = budget.fetch_sub(value_bytes as i64, Ordering::Relaxed);
            if left <= 0 || self.phase.is_stopped() {
                break;
            }
            producer.assign(request, payload.records);
            if self.load.acks != Acks::None {
                flow.sent.borrow_mut().push_back((Instant::now(), *payload));
                flow.open.add_permits(1);
            }
            writer
                .write_all(&request.frame)
                .await
                .map_err(LoadError::io("send a batch"))?;
            if self.load.acks == Acks::None {
                self.phase
                    .count(payload.records * flow.batch_count, value_bytes);
            }
        }
        // A permit without an entry in `sent` signals to the receiver that no responses remain.
        flow.open.add_permits(1);
        Ok(writer)
    }

    async fn receive(&self, mut reader: Reader, flow: &Flow<'a>) -> Result<(), LoadError> {
        let mut answer = Vec::new();
        for expected in 0.. {
            flow.open
                .acquire()
                .await
                .expect("the semaphore is never closed")
                .forget();
            if flow.sent.borrow().is_empty() {
                break;
            }
            reader.receive(&mut answer).await?;
            if wire::read_produced(&answer)? != expected {
                return Err(LoadError::Malformed {
                    during: "produce, response order",
                    at: 0,
                });
            }
            let (at, payload) = flow
                .sent
                .borrow_mut()
                .pop_front()
                .expect("a response follows a request");
            self.phase
                .record_latency(at, &mut self.latencies.borrow_mut());
            self.phase.count(
                payload.records * flow.batch_count,
                payload.value_bytes * flow.batch_count,
            );
            flow.permits.add_permits(1);
        }
        Ok(())
    }
}
