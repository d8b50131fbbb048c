//! A pipelining producer. If it is idempotent, it retries unacknowledged batches.

mod contents;
mod epoch;
mod response;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::messages::ProduceRequest;
use rand_chacha::rand_core::RngCore;

use crate::client::records::ProducerSequence;
use crate::client::request::produce_request;
use crate::client::route::Router;
use crate::exec;
use crate::history::TopicPartition;
use crate::run::{Phase, Run};
use crate::workloads::log::plan::ProducerPlan;

const NONE: i16 = 0;

/// A batch that is not acknowledged yet.
struct Batch {
    /// The history index of the batch's first record.
    index: usize,
    count: usize,
    stamp: ProducerSequence,
    bytes: Bytes,
    /// Number of batches created before this one.
    nth: u64,
    /// The broker to which the batch is in flight.
    in_flight_to: Option<u8>,
}

/// An in-flight Produce request.
struct InFlightRequest {
    broker: u8,
    correlation: i32,
    /// The request's batches, each identified by the history index of its first record.
    batches: Vec<(TopicPartition, usize)>,
}

/// A producer's state for one partition.
#[derive(Default)]
struct PartitionQueue {
    next_number: u64,
    next_sequence: i32,
    /// Number of batches created so far.
    batch_count: u64,
    batches: VecDeque<Batch>,
    epochs: epoch::AckedEpochs,
}

/// One producer.
pub(crate) struct Producer {
    run: Rc<Run>,
    route: Router,
    name: String,
    number: u16,
    plan: ProducerPlan,
    rng: SimRng,
    /// The producer id and epoch from InitProducerId, kept across reconnects and broker restarts.
    id: Option<(i64, i16)>,
    queues: BTreeMap<TopicPartition, PartitionQueue>,
}

impl Producer {
    pub fn new(run: Rc<Run>, number: u16, plan: ProducerPlan) -> Self {
        let name = format!("prod{number}");
        let mut rng = stream(run.plan.seed, &name);
        let all = run.plain_partitions();
        let first = all[(rng.next_u64() % all.len() as u64) as usize];
        // All topics of a producer have the same durability. Otherwise data loss in one topic would
        // make the producer reset its id in another topic that lost nothing.
        let durability = run.durability(first);
        let mut places = all;
        places.retain(|place| run.durability(*place) == durability);
        places.retain(|place| *place == first || chance(&mut rng, 700));
        let lanes = places
            .into_iter()
            .map(|place| (place, PartitionQueue::default()))
            .collect();
        Self {
            route: Router::new(&run, &name),
            run,
            name,
            number,
            plan,
            rng,
            id: None,
            queues: lanes,
        }
    }

    /// Produces until the faults have ended and, if idempotent, every batch is acknowledged.
    pub async fn run(mut self) {
        while !self.is_done() {
            if self.plan.idempotent && self.id.is_none() {
                self.init_id().await;
            } else {
                self.round().await;
                self.vary_epoch().await;
            }
        }
    }

    fn is_done(&self) -> bool {
        match self.run.phase.get() {
            Phase::Faults => false,
            Phase::Drain => self.queues.values().all(|lane| lane.batches.is_empty()),
            Phase::Done => true,
        }
    }

    /// Handles a lost connection to `broker`. The outcome of the batches in flight to it is
    /// unknown.
    fn on_disconnect(
        &mut self,
        broker: u8,
        error: &ClientError,
        asked: &mut VecDeque<InFlightRequest>,
    ) {
        self.run.log_error(&self.name, error);
        asked.retain(|one| one.broker != broker);
        for lane in self.queues.values_mut() {
            if !self.plan.idempotent {
                lane.batches
                    .retain(|batch| batch.in_flight_to != Some(broker));
            }
            for batch in &mut lane.batches {
                batch.in_flight_to = batch.in_flight_to.filter(|other| *other != broker);
            }
        }
    }

    async fn pause(&mut self, most: Duration) {
        let us = self.rng.next_u64() % (most.as_micros() as u64 + 1);
        exec::sleep(Duration::from_micros(us)).await;
    }

    /// Creates batches, sends the queued ones and handles all responses.
    async fn round(&mut self) {
        let mut requested = VecDeque::new();
        let mut refused = false;
        for turn in 0..self.plan.window {
            refused |= !self.send_next(&mut requested).await;
            if turn == 0 && requested.is_empty() {
                break;
            }
        }
        while let Some(one) = requested.pop_front() {
            let (broker, version) = (one.broker, self.plan.version);
            let answer = self
                .route
                .receive::<ProduceRequest>(broker, version, one.correlation);
            let taken = match answer.await {
                Ok(response) => {
                    self.handle_response(&one, &self.run.with_topic_names(version, response))
                }
                Err(error) => Err(error),
            };
            match taken {
                Ok(accepted) => refused |= !accepted,
                Err(error) => {
                    self.on_disconnect(broker, &error, &mut requested);
                    refused = true;
                }
            }
        }
        let pause = if refused {
            Duration::from_millis(400)
        } else {
            self.plan.pause_max
        };
        self.pause(pause).await;
    }

    /// Sends the next queued batch of each partition to its leader. Returns whether there was no
    /// error.
    async fn send_next(&mut self, requested: &mut VecDeque<InFlightRequest>) -> bool {
        let mut parts: BTreeMap<u8, Vec<(TopicPartition, usize, Bytes)>> = BTreeMap::new();
        let mut went_well = true;
        let places: Vec<TopicPartition> = self.queues.keys().copied().collect();
        for place in places {
            if self.run.phase.get() == Phase::Faults && chance(&mut self.rng, 700) {
                self.fill(place);
            }
            let waits = |batch: &Batch| batch.in_flight_to.is_none();
            let Some(at) = self.queues[&place].batches.iter().position(waits) else {
                continue;
            };
            let broker = match self.route.leader(place).await {
                _ if self.run.plan.forwards => self.route.forwarder(),
                Ok(leader) => leader.broker,
                Err(error) => {
                    self.run.log_error(&self.name, &error);
                    went_well = false;
                    continue;
                }
            };
            let lane = self.queues.get_mut(&place).expect("listed");
            let batch = &mut lane.batches[at];
            batch.in_flight_to = Some(broker);
            let records = batch.index..batch.index + batch.count;
            self.run.history.borrow_mut().record_attempt(place, records);
            let part = (place, batch.index, batch.bytes.clone());
            parts.entry(broker).or_default().push(part);
        }
        for (broker, parts) in parts {
            let request = produce_request(&parts, self.plan.acks_all, self.timeout_ms());
            let request = self.run.with_topic_ids(self.plan.version, request);
            match self.route.send(broker, self.plan.version, &request).await {
                Ok(correlation) => requested.push_back(InFlightRequest {
                    broker,
                    correlation,
                    batches: parts.iter().map(|part| (part.0, part.1)).collect(),
                }),
                Err(error) => {
                    self.on_disconnect(broker, &error, requested);
                    went_well = false;
                }
            }
        }
        went_well
    }

    /// The `timeout_ms` of Produce requests.
    fn timeout_ms(&self) -> i32 {
        (self.run.timeouts().1 * 5 / 8).as_millis() as i32
    }
}
