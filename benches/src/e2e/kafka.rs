//! The Kafka producer and consumer of the latency workload.

use std::net::SocketAddr;
use std::time::Instant;

use bytes::Bytes;
use highwater_client::load::{Consumer, Offsets, Records, batch, run_blocking};

use super::{AwaitAck, Plan, Receiver, Sender};
use crate::arguments::{Acks, Span};
use crate::client::FrameConnection;
use crate::fetcher::{self, BlockingFetcher, LIMITS};
use crate::produce_request::{Assigner, Request};
use crate::topic::Topic;
use crate::{LoadError, Report, Target, wire};

#[derive(clap::Args, Debug)]
pub struct E2eArguments {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    span: Span,
    /// Messages per second
    #[arg(long, default_value_t = 1_000.0)]
    rate: f64,
    /// Messages that are due at the same time and share a request, each for another partition
    #[arg(long, default_value_t = 1, value_name = "MESSAGES")]
    per_request: usize,
    /// Record value size in bytes
    #[arg(long, default_value_t = 100)]
    record_bytes: usize,
    /// Required acknowledgements
    #[arg(long, default_value = "1")]
    acks: Acks,
    /// Send as an idempotent producer
    #[arg(long)]
    idempotent: bool,
}

pub fn run(load: &E2eArguments) -> Result<Report, LoadError> {
    let (topic, ends) = Topic::wait(&load.target.bootstrap, &load.target.topic)?;
    let plan = Plan {
        title: "e2e",
        rate: load.rate,
        copies: load.per_request.clamp(1, ends.len()) as u64,
        record_bytes: load.record_bytes,
        span: &load.span,
    };
    let mut sender = KafkaSender::connect(&plan, &topic, None, load.acks)?;
    if load.idempotent {
        sender.assigner.enable_idempotence(topic.leader(0))?;
    }
    let mut receiver = KafkaReceiver::connect(&plan, &topic, ends)?;
    super::run(&plan, &mut sender, &mut receiver)
}

/// Sends one message in each request, to the partitions in turn.
pub struct KafkaSender {
    client: FrameConnection,
    assigner: Assigner,
    key: Option<Bytes>,
    request: Request,
}

impl KafkaSender {
    /// Connects to the topic's only leader. `acks` is 1 or all.
    pub fn connect(
        plan: &Plan<'_>,
        topic: &Topic,
        key: Option<Bytes>,
        acks: Acks,
    ) -> Result<Self, LoadError> {
        let (leader, partitions) = only_leader(topic)?;
        let name = &topic.metadata.name;
        let batch = batch::encode([(key.clone(), vec![0; plan.record_bytes].into())]);
        Ok(Self {
            client: FrameConnection::connect(*leader)?,
            assigner: Assigner::new(partitions),
            key,
            request: Request::new(name, acks.into(), &batch.freeze(), plan.copies as usize),
        })
    }
}

impl Sender for KafkaSender {
    fn encode(&mut self, _number: u64, value: &[u8]) {
        let batch = batch::encode([(self.key.clone(), Bytes::copy_from_slice(value))]);
        for (_, previous) in self.request.partitions_mut() {
            previous.copy_from_slice(&batch);
        }
        self.assigner.assign(&mut self.request, 1);
    }

    fn send(&mut self) -> Result<(), LoadError> {
        self.client.send(&self.request.frame)
    }

    fn acks(&self) -> Result<AwaitAck, LoadError> {
        let (mut client, mut response) = (self.client.share()?, Vec::new());
        Ok(Box::new(move |_| {
            client.receive(&mut response)?;
            wire::read_produced(&response).map(drop)
        }))
    }
}

/// Long-polls all partitions.
pub struct KafkaReceiver {
    fetcher: BlockingFetcher,
    consumer: Consumer<'static>,
    copies: u64,
}

impl KafkaReceiver {
    /// Connects to the topic's only leader.
    pub fn connect(plan: &Plan<'_>, topic: &Topic, from: Offsets) -> Result<Self, LoadError> {
        let request = fetcher::Request::new(&topic.metadata, LIMITS);
        Ok(Self {
            fetcher: BlockingFetcher::connect(only_leader(topic)?.0, request)?,
            consumer: Consumer {
                positions: from,
                ends: None,
                restarts: None,
            },
            copies: plan.copies,
        })
    }
}

impl Receiver for KafkaReceiver {
    fn copies(&self) -> u64 {
        self.copies
    }

    fn receive(&mut self, see: &mut dyn FnMut(Instant, &[u8])) -> Result<(), LoadError> {
        let mut arrival = None;
        let see_values = |fetched: Records<'_>| {
            let arrival = *arrival.get_or_insert_with(Instant::now);
            let records = batch::batches(fetched.wire).flat_map(|batch| batch.records());
            records.for_each(|record| see(arrival, record.value));
            Ok(())
        };
        run_blocking(self.consumer.poll(&mut self.fetcher, see_values))
    }
}

fn only_leader(topic: &Topic) -> Result<&(SocketAddr, Vec<i32>), LoadError> {
    match &topic.leaders[..] {
        [only] => Ok(only),
        _ => Err(LoadError::Usage(
            "end to end needs a topic whose partitions are all led by one broker".to_owned(),
        )),
    }
}
