//! A producer with acks=0: it gets no response, and an error closes its connection.
//!
//! A broker handles the requests of a connection in order, so the client follows its acks=0
//! requests with one that has a response. If the broker responded to an acks=0 request, the
//! correlation ids do not match. If the connection is still open, the records were appended.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::messages::ApiVersionsRequest;
use rand_chacha::rand_core::Rng;

use crate::client::{Acks, Producer};
use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::run::{Phase, Run};
use crate::workloads::log::history::Expected;

const NAME: &str = "acks0";

/// The producer's number in the history.
const NUMBER: u16 = 2_000;

struct AcksZeroProducer {
    run: Rc<Run>,
    producer: Producer,
    rng: SimRng,
    sent: u64,
}

/// Produces until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let partitions = run.plain_partitions();
    let mut client = AcksZeroProducer {
        producer: Producer::new(&run, NAME, NUMBER),
        rng: stream(run.plan.seed, NAME),
        run,
        sent: 0,
    };
    while client.run.phase.get() == Phase::Faults {
        let partition = partitions[client.rng.next_u64() as usize % partitions.len()];
        let result = if chance(&mut client.rng, 150) {
            client.write_invalid(partition).await
        } else {
            client.write(partition).await
        };
        if let Err(error) = result {
            client.run.log_error(NAME, &error);
        }
        exec::sleep(Duration::from_millis(50 + client.rng.next_u64() % 500)).await;
    }
}

impl AcksZeroProducer {
    fn next_value(&mut self) -> String {
        self.sent += 1;
        format!("{NAME}.{}", self.sent)
    }

    /// Sends a few records with acks=0 and then one with acks=all.
    async fn write(&mut self, partition: TopicPartition) -> Result<(), ClientError> {
        let run = Rc::clone(&self.run);
        let leadership = || {
            let state = (run.cluster).partition(&partition.topic_name(), partition.partition);
            state.and_then(|state| Some((state.leader?.0, state.leader_epoch)))
        };
        let broker = self.producer.route.leader(partition).await?.broker;
        let (sent, before) = (exec::now(), leadership());
        let offset_min = run.cluster.high_watermark(broker, partition).unwrap_or(0);
        let mut records = Vec::new();
        for _ in 0..1 + self.rng.next_u64() % 3 {
            let value = self.next_value();
            let index = run
                .history
                .borrow()
                .sent
                .get(&partition)
                .map_or(0, Vec::len);
            self.producer
                .write(partition, Some(broker), Acks::None, value)
                .await?;
            records.push(Expected {
                partition,
                index,
                sent,
            });
        }
        let value = self.next_value();
        let last = self
            .producer
            .write(partition, Some(broker), Acks::All, value.clone());
        let code = last.await?;
        let count = records.len();
        let what =
            format!("{partition}: {count} with acks=0, then one with acks=all, error {code}");
        run.log(NAME, what);
        let disturbed = run.faults.last_active(&run.cluster, |_| true);
        let mut history = run.history.borrow_mut();
        let mut all = history.sent[&partition].iter();
        let last = all.rfind(|record| record.id() == value.as_bytes());
        if last.is_none_or(|record| record.offset.is_none()) {
            return Ok(());
        }
        let has_led =
            before == leadership() && before.is_some_and(|(id, _)| id == u32::from(broker));
        if has_led && disturbed < Some(sent) {
            run.marks.add("workload.acks-0-stored");
            let expected = records.into_iter().map(|record| (record, offset_min));
            history.log_mut().acks_zero.extend(expected);
        }
        Ok(())
    }

    /// Sends an invalid batch with acks=0, and checks that the next request gets no response.
    async fn write_invalid(&mut self, partition: TopicPartition) -> Result<(), ClientError> {
        let Producer { route, options, .. } = &mut self.producer;
        let broker = route.leader(partition).await?.broker;
        // In an existing partition, the batch could be forwarded and rejected only later.
        options.acks = Acks::None;
        let request = options.request([(partition.topic_name(), i32::MAX, Bytes::new())]);
        route.send(broker, options.version, &request).await?;
        match route.call(broker, 0, &ApiVersionsRequest::default()).await {
            Ok(_) => self.run.fail(Failure::safety(
                "acks=0: an error closes the connection",
                format!(
                    "broker {broker} served the next request after a batch for a partition of {} \
                     that does not exist",
                    partition.topic_name()
                ),
            )),
            Err(ClientError::Closed) => {
                self.run.marks.add("workload.acks-0-closed");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
