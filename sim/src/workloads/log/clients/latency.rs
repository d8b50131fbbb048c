//! A client that measures latency between faults: of Produce with acks=all, and from that commit to
//! the response to a Fetch that was parked at the high watermark.
//!
//! A measurement is judged if the partition has a full ISR that does not change, and the previous
//! write succeeded after the last fault, which shows that the partition has recovered from it.
//! Produce is also judged while the only fault is one disk that has been slow for some time.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use rand_chacha::rand_core::Rng;

use crate::client::probe::Copies;
use crate::client::request::{FetchPosition, fetch_request};
use crate::client::route::Router;
use crate::client::{Acks, Producer};
use crate::cluster::{Scope, id_of};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::latency::SLOW_DISK_LIMIT;
use crate::run::{Phase, Run};
use crate::workloads::operators;
use crate::workloads::operators::OperatorsPlan;

const NAME: &str = "latency";

/// This client's producer number, above those of the plan's producers.
const PRODUCER: u16 = 998;

const FETCH_VERSION: i16 = 11;

/// The `max_wait_ms` of the parked Fetch, far above any limit.
const FETCH_WAIT_MS: i32 = 2_000;

/// How long after a fault no latency is judged: a lease may still run out.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// How long after a fault a write must have succeeded. An offline log is retried every 8 s.
const RECOVERY_LIMIT: Duration = Duration::from_secs(10);

struct LatencyProbe {
    run: Rc<Run>,
    partition: TopicPartition,
    producer: Producer,
    consumer: Router,
    sent_count: u64,
    /// When the last successful write was sent.
    last_success: Option<Duration>,
    /// The partition epoch at that time.
    epoch: Option<u32>,
    copies: Copies,
}

/// One write, and the Fetch that waited for it.
struct Measurement {
    sent: Duration,
    produce: Duration,
    /// From the acknowledgement to the Fetch response; `None` if either failed.
    fetch: Option<Duration>,
    /// The broker that both requests were sent to.
    broker: u8,
    /// What went wrong with one of them.
    error: Option<String>,
}

/// Measures one partition until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, NAME);
    let partitions = run.plain_partitions();
    let mut probe = LatencyProbe {
        partition: partitions[(rng.next_u64() % partitions.len() as u64) as usize],
        producer: Producer::new(&run, NAME, PRODUCER),
        consumer: Router::new(&run, NAME),
        run,
        sent_count: 0,
        last_success: None,
        epoch: None,
        copies: Copies::default(),
    };
    while probe.run.phase.get() == Phase::Faults {
        if let Err(failure) = probe.round().await {
            return probe.run.fail(failure);
        }
        exec::sleep(Duration::from_millis(50 + rng.next_u64() % 500)).await;
    }
}

impl LatencyProbe {
    async fn round(&mut self) -> Result<(), Failure> {
        let (run, partition) = (Rc::clone(&self.run), self.partition);
        let state = || (run.cluster).partition(&partition.topic_name(), partition.partition);
        let (before, previous_success) = (state(), self.last_success);
        let slow_disk = self.tolerated_slow_disk();
        let packer_waits = run.marks.count("packed.awaited");
        let measured = self.measure().await;
        // A small volume lasts until the faults end, and makes writers wait for the packer (ADR 48).
        let lacked_space =
            run.plan.has_small_volume() && run.marks.count("packed.awaited") > packer_waits;
        if let (Some(node), Some(measured)) = (slow_disk, &measured)
            && run.faults.injected_count() == 1
            && before == state()
            && before.as_ref().and_then(|it| it.leader) == Some(id_of(measured.broker))
        {
            self.judge_with_slow_disk(node, measured)?;
        }
        if self.last_success == previous_success {
            self.copies.observe(&run, partition);
        }
        let last_fault = run.faults.last_active(&run.cluster, |_| true);
        if let Some(last_fault) = last_fault
            && self.last_success < Some(last_fault)
            && exec::now() > last_fault + RECOVERY_LIMIT
            && !self.copies.excuse(&run)
        {
            let property = "progress: a partition accepts writes again between faults";
            let what = format!("{partition}: no write for {RECOVERY_LIMIT:?} after the last fault");
            return Err(Failure::liveness(property, what)
                .about(partition)
                .since(last_fault));
        }
        let previous_epoch = self.epoch;
        if self.last_success != previous_success {
            self.epoch = before.as_ref().map(|state| state.partition_epoch);
        }
        let is_stable = |measured: &Measurement| {
            let before = before.as_ref().filter(|_| before == state());
            before.is_some_and(|state| {
                state.in_sync.len() == state.replicas.len()
                    && state.leader == Some(id_of(measured.broker))
                    && Some(state.partition_epoch) == previous_epoch
            })
        };
        let Some(measured) = measured.filter(|one| is_stable(one) && previous_success > last_fault)
        else {
            return Ok(());
        };
        if lacked_space || last_fault.is_some_and(|at| measured.sent < at + SETTLE_TIME) {
            return Ok(());
        }
        run.marks.add("workload.latency-judged");
        let limit = run.plan.commit_time_max();
        let check = |property: &str, what: &str, took: Duration, limit: Duration| {
            let (took, limit) = (took.as_millis(), limit.as_millis());
            let what =
                format!("{partition}: {what} took {took} ms without a fault; limit {limit} ms");
            let failure = Failure::liveness(property, what)
                .about(partition)
                .since(measured.sent);
            if took > limit { Err(failure) } else { Ok(()) }
        };
        let property = "produce latency: a healthy partition acknowledges promptly";
        check(property, "a Produce request", measured.produce, limit)?;
        let property = "fetch latency: a commit promptly completes a parked Fetch";
        let what = "the response to a parked Fetch after the commit";
        let took = measured.fetch.unwrap_or_default();
        check(property, what, took, limit / 2)?;
        measured.error.map_or(Ok(()), |error| {
            let property = "availability: a healthy partition serves every request";
            let what = format!("{partition}: {error} without a fault");
            Err(Failure::liveness(property, what)
                .about(partition)
                .since(measured.sent))
        })
    }

    /// The broker whose slow disk may no longer delay the partition, if nothing else disturbs it.
    fn tolerated_slow_disk(&self) -> Option<u8> {
        let Run {
            cluster,
            faults,
            plan,
            ..
        } = &*self.run;
        let is_due = |since| exec::now() >= since + SLOW_DISK_LIMIT;
        let mut nodes = cluster.nodes().iter();
        let node = nodes
            .find(|it| it.device().very_slow_since().is_some_and(is_due))?
            .number();
        let state = cluster.partition(&self.partition.topic_name(), self.partition.partition)?;
        let others = state.replicas.iter().filter(|id| **id != id_of(node));
        let has_spare =
            others.count() >= usize::from(plan.topic(self.partition).min_in_sync.max(2));
        let other_fault = faults.last_active(cluster, |scope| scope != Scope::Machine(node));
        let is_tolerated = has_spare
            && !state.is_reassigning()
            && !OperatorsPlan::has(plan, operators::ALTER_MIN_ISR)
            && cluster.voters().len() > 2
            && other_fault.is_none_or(|at| exec::now() >= at + SETTLE_TIME);
        is_tolerated.then_some(node)
    }

    fn judge_with_slow_disk(&self, node: u8, measured: &Measurement) -> Result<(), Failure> {
        self.run.marks.add("workload.slow-disk-judged");
        let limit = self.run.plan.commit_time_max();
        if measured.produce <= limit {
            return Ok(());
        }
        let what = format!(
            "{}: a Produce request took {} ms although the disk of broker {node} has been slow for \
             {SLOW_DISK_LIMIT:?}; limit {} ms",
            self.partition,
            measured.produce.as_millis(),
            limit.as_millis()
        );
        let property = "slow disk: a partition with a replica to spare acknowledges promptly again";
        Err(Failure::liveness(property, what)
            .about(self.partition)
            .since(measured.sent))
    }

    /// Parks a Fetch on the leader and writes one record. Returns `None` if the leader is unknown.
    async fn measure(&mut self) -> Option<Measurement> {
        let partition = self.partition;
        let (broker, correlation) = match self.park_fetch().await {
            Ok(parked) => parked,
            Err(error) => {
                self.run.log_error(NAME, &error);
                return None;
            }
        };
        self.sent_count += 1;
        let value = format!("latency {} of {partition}", self.sent_count);
        let sent = exec::now();
        let code = (self
            .producer
            .write(partition, Some(broker), Acks::All, value))
        .await;
        let acked = exec::now();
        let (produce, mut fetch) = (acked - sent, None);
        let took = produce.as_millis();
        let error = match code {
            Ok(0) => {
                self.last_success = Some(sent);
                let response =
                    (self.consumer).receive::<FetchRequest>(broker, FETCH_VERSION, correlation);
                let response = response.await;
                fetch = response.is_ok().then(|| exec::now() - acked);
                let delay = (exec::now() - acked).as_millis();
                let what = format!("{partition}: acked after {took} ms, fetched {delay} ms later");
                self.run.log(NAME, what);
                match response {
                    Ok(response) => self.fetch_error(&response),
                    Err(error) => Some(format!("the parked Fetch failed ({error})")),
                }
            }
            Ok(code) => {
                self.consumer.on_partition_error(partition, code);
                let what = format!("{partition}: error {code} after {took} ms");
                self.run.log(NAME, what);
                Some(format!("Produce returned error {code}"))
            }
            Err(error) => {
                self.run.log_error(NAME, &error);
                Some(format!("Produce failed ({error})"))
            }
        };
        if fetch.is_none() {
            self.consumer.disconnect(broker);
        }
        Some(Measurement {
            sent,
            produce,
            fetch,
            broker,
            error,
        })
    }

    /// What is wrong with the `response` to the parked Fetch, if it has no records.
    fn fetch_error(&self, response: &FetchResponse) -> Option<String> {
        let mut parts = (response.responses.iter()).flat_map(|topic| &topic.partitions);
        let part = parts.next();
        let code = part.map_or(response.error_code, |part| part.error_code);
        let is_empty = part.is_none_or(|part| part.records.as_ref().is_none_or(Bytes::is_empty));
        let (run, is_deleted) = (&self.run, code == ResponseError::OffsetOutOfRange.code());
        let may_be_early = code == 0 && run.plan.buggify_permille > 0;
        let is_wrong = is_empty
            && !(is_deleted && run.may_advance_log_start(self.partition))
            && !(run.exemptions).excuses(Exemption::EarlyFetchInjected, may_be_early);
        is_wrong.then(|| format!("the parked Fetch returned no records (error {code})"))
    }

    /// Sends a Fetch at the leader's high watermark. Returns the broker and the correlation id.
    async fn park_fetch(&mut self) -> Result<(u8, i32), ClientError> {
        let broker = self.consumer.leader(self.partition).await?.broker;
        let end = self.run.cluster.high_watermark(broker, self.partition);
        let position = FetchPosition {
            topic_partition: self.partition,
            offset: end.unwrap_or(0),
            epoch: -1,
        };
        let request = fetch_request(&[position], 1, FETCH_WAIT_MS);
        let correlation = self.consumer.send(broker, FETCH_VERSION, &request).await?;
        // The Fetch should arrive before the write.
        exec::sleep(Duration::from_millis(5)).await;
        Ok((broker, correlation))
    }
}
