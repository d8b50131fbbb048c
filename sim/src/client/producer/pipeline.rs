//! The queued batches of a producer: pipelining, retries, and the checks of their error codes.

use std::collections::BTreeMap;

use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;

use super::{Batch, LastAcked, Producer};
use crate::client::{deposed, is_retriable};
use crate::exemption::Exemption;
use crate::history::losses::ANY_OFFSET;
use crate::history::{Failure, TopicPartition};

/// A broker deduplicates only the last five batches of a producer, so a producer sends at most
/// five, counted from its oldest unacknowledged batch (KIP-98).
pub(crate) const IN_FLIGHT_MAX: usize = 5;

/// The outcome of one attempt to send a batch. Unless it is acknowledged, an idempotent producer keeps
/// the batch queued.
pub(crate) enum Delivery {
    /// With the base offset, if the response has one.
    Acked(Batch, Option<i64>),
    /// There was no response, or a retriable error.
    Failed,
    /// The partition accepts no further batch in this producer epoch.
    Rejected(TopicPartition, ResponseError),
}

/// A producer's state for one partition, in one producer epoch.
#[derive(Default)]
pub(super) struct PartitionQueue {
    pub next_sequence: i32,
    pub last_acked: Option<LastAcked>,
    /// The number of batches queued so far.
    batch_count: usize,
    /// The unacknowledged batches, each with the number of batches queued before it.
    batches: Vec<(usize, Batch)>,
}

pub(super) struct InFlightRequest {
    broker: u8,
    correlation: i32,
    batches: Vec<Batch>,
    /// The partitions whose earlier batches another broker may still have been forwarding.
    overtaken: Vec<TopicPartition>,
}

impl Producer {
    pub fn enqueue(&mut self, batch: Batch) {
        let queue = self.partitions.entry(batch.partition).or_default();
        queue.batches.push((queue.batch_count, batch));
        queue.batch_count += 1;
    }

    /// Whether `partition` has fewer than `limit` queued batches, and [`IN_FLIGHT_MAX`] allows another.
    pub fn has_room(&self, partition: TopicPartition, limit: usize) -> bool {
        self.partitions.get(&partition).is_none_or(|queue| {
            let span = queue
                .batches
                .first()
                .map_or(0, |it| queue.batch_count - it.0);
            queue.batches.len() < limit && (self.id.is_none() || span < IN_FLIGHT_MAX)
        })
    }

    /// The partitions with unacknowledged batches.
    pub fn queued_partitions(&self) -> Vec<TopicPartition> {
        let queued = self.partitions.iter().filter(|it| !it.1.batches.is_empty());
        queued.map(|(partition, _)| *partition).collect()
    }

    pub fn has_queued(&self) -> bool {
        self.partitions.values().any(|it| !it.batches.is_empty())
    }

    pub fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Gives up on the queued batches of `partition`.
    pub fn abandon(&mut self, partition: TopicPartition) {
        let batches = self
            .partitions
            .entry(partition)
            .or_default()
            .batches
            .drain(..);
        for (_, batch) in batches.filter(|it| it.1.is_recorded) {
            self.run
                .history
                .borrow_mut()
                .abandon(partition, batch.records);
        }
    }

    /// Sends the first batch of each partition that is not in flight. Returns whether there was no
    /// error.
    pub async fn send_next(&mut self) -> bool {
        let mut requests = BTreeMap::<u8, Vec<Batch>>::new();
        let mut went_well = true;
        for (partition, queue) in &self.partitions {
            let next = queue.batches.iter().find(|(_, batch)| {
                let mut sent = self.in_flight.iter().flat_map(|it| &it.batches);
                !sent.any(|it| it.partition == *partition && it.records == batch.records)
            });
            let Some((_, batch)) = next else { continue };
            let broker = match self.route.leader(*partition).await {
                _ if self.options.forwards => self.route.forwarder(),
                Ok(leader) => leader.broker,
                Err(error) => {
                    self.run.log_error(&self.name, &error);
                    went_well = false;
                    continue;
                }
            };
            requests.entry(broker).or_default().push(batch.clone());
        }
        for (broker, batches) in requests {
            if self.id.is_none() {
                // Without idempotence, a retry could be a duplicate.
                batches.iter().for_each(|it| self.dequeue(it));
            }
            let forwarded = self
                .in_flight
                .iter()
                .filter(|it| self.run.plan.forwards && it.broker != broker);
            let overtaken = forwarded
                .flat_map(|it| &it.batches)
                .map(|it| it.partition)
                .collect();
            match self.send(broker, &batches).await {
                Ok(correlation) => self.in_flight.push_back(InFlightRequest {
                    broker,
                    correlation,
                    batches,
                    overtaken,
                }),
                Err(error) => {
                    self.on_disconnect(broker, &error);
                    went_well = false;
                }
            }
        }
        went_well
    }

    /// Receives the response to the oldest request in flight, if there is one.
    pub async fn receive(&mut self) -> Option<Vec<Delivery>> {
        let request = self.in_flight.pop_front()?;
        let broker = request.broker;
        Some(self.complete(request).await.unwrap_or_else(|error| {
            self.on_disconnect(broker, &error);
            vec![Delivery::Failed]
        }))
    }

    async fn complete(&mut self, request: InFlightRequest) -> Result<Vec<Delivery>, ClientError> {
        let response = self.response(request.broker, request.correlation).await?;
        let mut deliveries = Vec::new();
        for batch in request.batches {
            deliveries.push(match self.record_result(&batch, &response)? {
                Ok(base_offset) => {
                    self.dequeue(&batch);
                    Delivery::Acked(batch, base_offset)
                }
                // Responses are read in the order of the requests, so the predecessor may count as acknowledged.
                Err(ResponseError::OutOfOrderSequenceNumber)
                    if request.overtaken.contains(&batch.partition) =>
                {
                    self.run.marks.add("workload.out-of-order-in-flight");
                    Delivery::Failed
                }
                Err(error) if self.is_fatal(&batch, error) => {
                    Delivery::Rejected(batch.partition, error)
                }
                Err(_) => Delivery::Failed,
            });
        }
        Ok(deliveries)
    }

    fn dequeue(&mut self, batch: &Batch) {
        let queue = self.partitions.entry(batch.partition).or_default();
        queue.batches.retain(|(_, it)| it.records != batch.records);
    }

    fn on_disconnect(&mut self, broker: u8, error: &ClientError) {
        self.run.log_error(&self.name, error);
        self.in_flight.retain(|it| it.broker != broker);
    }

    /// Checks the `error` that the last response has for `batch`. Returns whether a retry is pointless.
    fn is_fatal(&mut self, batch: &Batch, error: ResponseError) -> bool {
        let partition = batch.partition;
        let (broker, sent) = self.route.last_answered();
        let is_transactional = self.options.transactional_id.is_some();
        let (property, subject) = match error {
            _ if is_retriable(error.code()) => return false,
            ResponseError::ConcurrentTransactions if is_transactional => return false,
            _ if is_transactional && self.is_fenced_by(error) => return true,
            ResponseError::OutOfOrderSequenceNumber if self.id.is_some() => {
                let queue = &self.partitions[&partition];
                if queue.batches[0].1.records != batch.records {
                    // Kafka returns this error too, but librdkafka may duplicate records after it.
                    self.run.marks.add("workload.out-of-order-in-flight");
                    return false;
                }
                // After a suspend, a broker considers itself the leader until its next heartbeat.
                if (is_transactional || self.run.plan.suspends())
                    && deposed::excuses_produce(&self.run, broker, partition, sent)
                {
                    self.route
                        .on_partition_error(partition, ResponseError::NotLeaderOrFollower.code());
                    return false;
                }
                let last = queue.last_acked.unwrap_or(batch.last_acked(None));
                if self
                    .run
                    .excuses_cut(partition, last.offset, last.created.min(batch.created))
                {
                    return true;
                }
                // After an unclean election a partition accepts any first sequence number from the producers
                // of that time. So a second batch can overtake the first, if that went to the old leader.
                let state =
                    (self.run.cluster).partition(&partition.topic_name(), partition.partition);
                let is_unclean = state.is_some_and(|state| state.unclean_epoch.0 > 0);
                let is_overtaken = is_unclean
                    && self.run.is_cut(partition, ANY_OFFSET, batch.created)
                    && batch.stamp.sequence == 0
                    && (queue.last_acked).is_some_and(|acked| acked.stamp > batch.stamp);
                if (self.run.exemptions).excuses(Exemption::FirstBatchOvertaken, is_overtaken) {
                    return true;
                }
                let property =
                    "producer state: the batch after the last acknowledged one is in sequence";
                let offset = Some(last.offset).filter(|it| *it != ANY_OFFSET);
                (property, partition.at(offset.unwrap_or(-1)))
            }
            _ => (
                "error codes: Produce returns only expected errors",
                partition.into(),
            ),
        };
        let what = format!(
            "{partition}: broker {broker} rejected the batch of {} that starts with record {}: error {}",
            self.name,
            batch.records.start,
            error.code()
        );
        self.run
            .fail(Failure::safety(property, what).about(subject));
        true
    }

    /// Whether a transactional producer needs a new epoch after `error`.
    pub fn is_fenced_by(&self, error: ResponseError) -> bool {
        use ResponseError as E;
        match error {
            E::InvalidProducerEpoch
            | E::InvalidTxnState
            | E::ProducerFenced
            | E::TransactionAbortable => true,
            // Each `cluster recover` skips 2^32 producer ids, and a successor then gets a new one.
            E::InvalidProducerIdMapping => self
                .id
                .zip(self.run.cluster.latest_metadata())
                .is_some_and(|((id, _), state)| id >> 32 < i64::from(state.recovery_id().count)),
            _ => false,
        }
    }
}
