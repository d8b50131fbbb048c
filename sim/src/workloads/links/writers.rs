//! The Kafka producers at the source of a link, and one that tries to write to a mirror.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_sim_runtime::{SimRng, chance};
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, TransactionalId,
};
use kafka_protocol::records::Compression;
use rand_chacha::rand_core::Rng;

use super::mqtt;
use super::pair::{LINK, Pair, metadata_of, persist, rng_of};
use super::plan::{BATCH_BYTES_MAX, LinkStep};
use super::topics::{LATE, ORDERS, SHORT, TABLE, partition_count};
use crate::client::direct::{DirectClient, record};
use crate::client::producer::{ProduceOptions, result_of};
use crate::client::records::{ProducerSequence, encode_batch};
use crate::client::route::connect;
use crate::client::wire::{self, Request};
use crate::cluster::TRANSACTIONS_TOPIC;
use crate::cluster::process::PORT;
use crate::exec;
use crate::history::{EPOCH_MS, Failure, ReadRecord};
use crate::plan::{LOSSY_PARTITION, one_of, pick, up_to};
use crate::run::Run;

/// The key of the records that clients write to a mirrored topic, or to one that was.
pub(super) const LOCAL_KEY: &str = "local";

/// Longer than any run.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(800);

/// A topic and a partition index.
type Partition = (&'static str, i32);

/// A producer. Its id is also its transactional id, if it has transactions.
pub(super) struct Writer {
    pair: Pair,
    name: &'static str,
    client: DirectClient,
    rng: SimRng,
    producer: ProducerSequence,
    sequences: BTreeMap<Partition, i32>,
}

/// Starts the producers.
pub(super) fn start(pair: &Pair) {
    for (run, names) in pair
        .linking()
        .zip([["writer", "transactor"], ["writer2", "transactor2"]])
    {
        let source = pair.source_of(run);
        pair.spawn(
            names[0],
            Writer::new(pair, source, names[0]).write_while_active(),
        );
        if pair.plan.transactions {
            pair.spawn(
                names[1],
                Writer::new(pair, source, names[1]).run_transactions(),
            );
        }
    }
    if pair.plan.mqtt {
        pair.spawn("publisher", mqtt::publish(pair.clone()));
    }
    if pair.plan.is_pull() {
        pair.spawn("intruder", write_to_mirror(pair.clone()));
        let writer = Writer::new(pair, pair.source(), "careless");
        pair.spawn("careless", writer.write_without_retries());
    }
}

impl Writer {
    pub fn new(pair: &Pair, run: &Rc<Run>, name: &'static str) -> Self {
        Self {
            pair: pair.clone(),
            name,
            client: DirectClient::new(run, name),
            rng: rng_of(run, name),
            producer: ProducerSequence::NONE,
            sequences: BTreeMap::new(),
        }
    }

    async fn write_while_active(mut self) -> Result<(), Failure> {
        while self.pair.is_active() {
            let partition = self.draw_partition();
            self.write_batch(partition).await?;
            self.pause().await;
        }
        Ok(())
    }

    pub async fn write_batch(&mut self, partition: Partition) -> Result<(), Failure> {
        let records = self.draw_records(partition.0);
        self.write(partition, &records).await
    }

    /// Writes a record that is too large for the other cluster with any codec.
    pub async fn write_oversized(&mut self) -> Result<(), Failure> {
        let mut value = vec![0; BATCH_BYTES_MAX + 1_000];
        self.rng.fill_bytes(&mut value);
        let mut records = self.draw_records(ORDERS);
        records[0].value = Some(value.into());
        let index = pick(&mut self.rng, 1, self.pair.plan.partitions.into()) as i32 - 1;
        self.write((ORDERS, index), &records).await
    }

    /// Retries with idempotence, so that no request can take effect after the producer has ended.
    async fn write(&mut self, partition: Partition, records: &[ReadRecord]) -> Result<(), Failure> {
        let run = Rc::clone(&self.client.run);
        persist(&run, self.name, async || {
            if self.producer == ProducerSequence::NONE {
                self.producer = self.client.init_idempotence().await?;
            }
            self.produce(partition, records, None).await
        })
        .await
    }

    /// Writes to the topics that may lose their producer state. Each value is sent once.
    async fn write_without_retries(mut self) -> Result<(), Failure> {
        let run = Rc::clone(&self.client.run);
        let mut topics = Vec::from_iter(
            self.pair
                .plan
                .has_step(LinkStep::DeleteTopic)
                .then(|| LATE.to_owned()),
        );
        topics.extend((run.plan.topics.len() > 1).then(|| LOSSY_PARTITION.topic_name()));
        while self.pair.is_active() && !topics.is_empty() {
            for topic in &topics {
                let records = self.draw_records(topic);
                if let Err(error) = self
                    .client
                    .produce((topic, 0), &records, ProducerSequence::NONE, None)
                    .await
                {
                    run.log_error(self.name, &error);
                }
            }
            self.pause().await;
        }
        Ok(())
    }

    async fn run_transactions(mut self) -> Result<(), Failure> {
        self.init_transactions().await?;
        while self.pair.is_active() {
            if let Err(error) = self.run_transaction().await {
                self.client.run.log_error(self.name, &error);
                self.init_transactions().await?;
            }
            self.pause().await;
        }
        // Fences the requests that are still under way.
        self.init_transactions().await
    }

    async fn run_transaction(&mut self) -> Result<(), ClientError> {
        for _ in 0..pick(&mut self.rng, 1, 3) {
            let partition = self.draw_partition();
            self.write_in_transaction(partition).await?;
            self.pause().await;
        }
        let commits = chance(&mut self.rng, 600);
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(self.producer.producer_id.into())
            .with_producer_epoch(self.producer.producer_epoch)
            .with_committed(commits);
        self.call_coordinator(3, &request, |response| response.error_code)
            .await?;
        self.pair.mark("workload.link-transaction-ended");
        Ok(())
    }

    /// Gets a new epoch, which aborts the open transaction.
    pub async fn init_transactions(&mut self) -> Result<(), Failure> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.transactional_id()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT.as_millis() as i32);
        let run = Rc::clone(&self.client.run);
        let granted = persist(&run, self.name, async || {
            self.call_coordinator(1, &request, |response| response.error_code)
                .await
        })
        .await?;
        (self.producer.producer_id, self.producer.producer_epoch) =
            (granted.producer_id.0, granted.producer_epoch);
        self.sequences.clear();
        Ok(())
    }

    /// Writes one batch in the open transaction, or in a new one.
    pub async fn write_in_transaction(&mut self, partition: Partition) -> Result<(), ClientError> {
        let added = AddPartitionsToTxnTopic::default()
            .with_name(wire::topic(partition.0))
            .with_partitions(vec![partition.1]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.transactional_id())
            .with_v3_and_below_producer_id(self.producer.producer_id.into())
            .with_v3_and_below_producer_epoch(self.producer.producer_epoch)
            .with_v3_and_below_topics(vec![added]);
        self.call_coordinator(3, &request, |response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let mut parts = topics.flat_map(|topic| &topic.results_by_partition);
            parts.next().map_or(-1, |part| part.partition_error_code)
        })
        .await?;
        let records = self.draw_records(partition.0);
        self.produce(partition, &records, Some(self.transactional_id()))
            .await
    }

    /// Sends `request`, again while the previous transaction is being completed.
    async fn call_coordinator<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        error_code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        loop {
            let response = self
                .client
                .call_coordinator((TRANSACTIONS_TOPIC, self.name), version, request)
                .await?;
            match error_code(&response) {
                code if code == ResponseError::ConcurrentTransactions.code() => {}
                code => return self.client.succeeded(code).map(|()| response),
            }
            exec::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn produce(
        &mut self,
        partition: Partition,
        records: &[ReadRecord],
        transaction: Option<TransactionalId>,
    ) -> Result<(), ClientError> {
        let sequence = self.sequences.entry(partition).or_default();
        let producer = ProducerSequence {
            sequence: *sequence,
            ..self.producer
        };
        let offset = self
            .client
            .produce(partition, records, producer, transaction)
            .await?;
        *sequence += records.len() as i32;
        self.pair.here.history.borrow_mut().acked += records.len() as u64;
        let (topic, index) = partition;
        self.client.route.log(format!(
            "{topic}-{index}: batch of {} acked at offset {offset}",
            records.len()
        ));
        Ok(())
    }

    fn transactional_id(&self) -> TransactionalId {
        TransactionalId(wire::text(self.name))
    }

    async fn pause(&mut self) {
        exec::sleep(up_to(&mut self.rng, self.pair.plan.pause_max)).await;
    }

    fn draw_partition(&mut self) -> Partition {
        let run = &self.client.run;
        let mut topics = vec![ORDERS, ORDERS, SHORT, TABLE];
        topics.extend((!self.pair.plan.has_step(LinkStep::DeleteTopic)).then_some(LATE));
        topics.retain(|topic| partition_count(run, topic) > 0);
        let topic = one_of(&mut self.rng, &topics);
        (
            topic,
            pick(&mut self.rng, 1, partition_count(run, topic) as u64) as i32 - 1,
        )
    }

    fn draw_records(&mut self, topic: &str) -> Vec<ReadRecord> {
        (0..pick(&mut self.rng, 1, 6))
            .map(|_| self.draw_record(topic))
            .collect()
    }

    fn draw_record(&mut self, topic: &str) -> ReadRecord {
        let (rng, count) = (&mut self.rng, &self.pair.state().value_count);
        count.update(|count| count + 1);
        let id = count.get().to_string();
        let value = format!("{id} {}", "x".repeat(pick(rng, 0, 120) as usize));
        let timestamp = EPOCH_MS + exec::now().as_millis() as i64 - pick(rng, 0, 50) as i64;
        // The keys of the table change with time, so that a deleted one stays deleted.
        let first = if topic == TABLE { count.get() / 40 } else { 0 };
        let value = (!chance(rng, 100)).then_some(value.as_str());
        let key = format!("key{}", pick(rng, value.map_or(0, |_| first), first + 7));
        let mut drawn = record(&key, value, timestamp);
        drawn.key = drawn.key.filter(|_| topic == TABLE || chance(rng, 750));
        drawn.headers.push(("id".to_owned(), Some(id.into())));
        drawn
            .headers
            .extend(chance(rng, 200).then(|| ("null".to_owned(), None)));
        if chance(rng, 50) {
            // An application has copied the headers of a pushed record into another topic.
            let cluster_id = metadata_of(self.pair.opposite(&self.client.run))
                .cluster_id()
                .to_string();
            let copied = [
                ("highwater.origin", format!("{cluster_id}/input/0")),
                ("highwater.offset", "7".to_owned()),
                ("highwater.path", format!("input:{cluster_id}")),
            ];
            drawn
                .headers
                .extend(copied.map(|(name, value)| (name.to_owned(), Some(Bytes::from(value)))));
        }
        drawn
    }
}

/// Checks that no broker accepts a record for a mirrored topic.
async fn write_to_mirror(pair: Pair) -> Result<(), Failure> {
    let (run, rng) = (&pair.here, &mut rng_of(&pair.here, "intruder"));
    while pair.is_active() {
        let node = pick(rng, 1, run.plan.brokers.into()) as u8;
        match write_locally(run, node).await {
            Ok(0) if metadata_of(run).links().named(LINK).is_some() => {
                let what = format!("broker {node} has accepted a record for {ORDERS}-0");
                return Err(Failure::safety(
                    "read-only mirror: clients cannot produce before the promotion",
                    what,
                ));
            }
            Ok(_) => pair.mark("workload.link-write-rejected"),
            Err(error) => run.log_error("intruder", &error),
        }
        pair.sleep_until(exec::now() + up_to(rng, Duration::from_secs(2)))
            .await;
    }
    Ok(())
}

/// Sends a record with [`LOCAL_KEY`] to the broker `node`, and returns the error code.
pub(super) async fn write_locally(run: &Run, node: u8) -> Result<i16, ClientError> {
    let records = [record(LOCAL_KEY, Some("value"), EPOCH_MS)];
    let batch = encode_batch(
        records.into_iter(),
        ProducerSequence::NONE,
        false,
        Compression::None,
    );
    let options = ProduceOptions::default();
    let request = options.request([(ORDERS.to_owned(), 0, batch)]);
    let mut connection = connect(run, node, PORT, "intruder").await?;
    let response = connection
        .call(options.version, &request, run.timeouts().1)
        .await?;
    Ok(result_of(&response, ORDERS, 0)?.error_code)
}
