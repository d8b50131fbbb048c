//! A topic that is repeatedly deleted and recreated while a producer writes to it by name.
//!
//! One client alternately creates and deletes the topic; another produces to it continuously. Each
//! record and each read belongs to the topic id that its broker had for the name, before and after
//! the request. A read must return the acknowledged records of its topic id, and those of no other.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{chance, stream};
use highwater_testbed::ClientError;
use highwater_types::TopicId;
use rand_chacha::rand_core::Rng;

use super::admin;
use crate::client::records::{ProducerSequence, decode};
use crate::client::request::{fetch_topic, fetched_partition};
use crate::client::route::Router;
use crate::client::{Producer, is_retriable};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, SentRecord, TopicPartition};
use crate::run::{Phase, Run};
use crate::workloads::log::history::TopicChange;

/// The topic's name.
const TOPIC: &str = "again";

const PROPERTY: &str = "topic recreation: a recreated topic holds exactly its own records";

/// The acknowledged records of all topics that had the name, by value.
#[derive(Debug, Default)]
pub struct Recreated(BTreeMap<String, AckedRecord>);

#[derive(Debug)]
struct AckedRecord {
    topic: TopicId,
    offset: i64,
    at: Duration,
}

/// The content of the topic on one broker.
struct Read {
    topic: TopicId,
    broker: u8,
    began: Duration,
    /// The values by offset, up to the high watermark.
    values: Vec<String>,
}

/// Repeatedly creates the topic, waits, checks its records and deletes it, until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "recreate");
    let mut route = Router::new(&run, "again");
    let mut first = true;
    while run.phase.get() == Phase::Faults {
        until_done(&run, &mut route, TopicChange::Create).await;
        if !std::mem::take(&mut first) {
            run.marks.add("workload.topic-recreated");
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 4_000)).await;
        if chance(&mut rng, 700) {
            verify(&run, &mut route).await;
        }
        if run.phase.get() != Phase::Faults {
            break;
        }
        until_done(&run, &mut route, TopicChange::Delete).await;
        exec::sleep(Duration::from_millis(rng.next_u64() % 300)).await;
    }
    verify(&run, &mut route).await;
}

/// Creates or deletes the topic, retrying until a response confirms it or the run ends.
async fn until_done(run: &Run, route: &mut Router, change: TopicChange) {
    while run.phase.get() != Phase::Done {
        match admin::apply(run, route, (TOPIC, 1), change).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => run.log_error("again", &error),
        }
        exec::sleep(Duration::from_millis(100)).await;
    }
}

/// The topic that `broker` serves under the name. An isolated broker may still serve a deleted one.
fn served_by(run: &Run, broker: u8) -> Option<TopicId> {
    let catalog = run.cluster.node(broker).broker()?.catalog();
    Some(catalog.named(TOPIC)?.id)
}

/// The topic to which `broker` writes a record. If it may forward the record, all brokers must
/// agree.
fn written_by(run: &Run, broker: u8) -> Option<TopicId> {
    let topic = served_by(run, broker);
    let mut all = run.cluster.brokers();
    let agree = !run.plan.forwards || all.all(|(node, _)| served_by(run, node.number()) == topic);
    topic.filter(|_| agree)
}

/// The topic of a request, from the topics `before` and `after` it. Ids are never reused.
fn unambiguous(run: &Run, before: Option<TopicId>, after: Option<TopicId>) -> Option<TopicId> {
    let is_ambiguous = before.is_none() || before != after;
    let is_excused = (run.exemptions).excuses(Exemption::AmbiguousTopicId, is_ambiguous);
    before.filter(|_| !is_excused)
}

/// Produces numbered records to the topic, without retries, until the faults end.
pub(crate) async fn produce(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "recreate.produce");
    let mut producer = Producer::new(&run, "rprod", 0);
    producer.options.timeout = Duration::from_secs(5);
    let mut number = 0;
    while run.phase.get() == Phase::Faults {
        number += 1;
        if let Err(error) = send(&run, &mut producer, number).await {
            run.log_error("rprod", &error);
            exec::sleep(Duration::from_millis(100)).await;
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 200)).await;
    }
}

async fn send(run: &Run, producer: &mut Producer, number: u64) -> Result<(), ClientError> {
    let value = format!("record {number}");
    let record = SentRecord::single(0, number, value.clone().into(), exec::now());
    let partition = TopicPartition::RECREATED;
    let broker = producer.route.leader(partition).await?.broker;
    let before = written_by(run, broker);
    let part = producer
        .send_unrecorded(broker, partition, record, ProducerSequence::NONE)
        .await?;
    let (code, offset) = (part.error_code, part.base_offset);
    run.log(
        "rprod",
        format!("{partition}: produced record {number}, error {code}"),
    );
    if code == 0 {
        if let Some(topic) = unambiguous(run, before, written_by(run, broker)) {
            let at = exec::now();
            let acked = AckedRecord { topic, offset, at };
            run.state::<RefCell<Recreated>>()
                .borrow_mut()
                .0
                .insert(value, acked);
        }
    } else if !is_retriable(code) {
        let what = format!("record {number}, error {code}");
        let property = "error codes: Produce returns only expected errors";
        run.fail(Failure::safety(property, what).about(TopicPartition::RECREATED));
    }
    Ok(())
}

/// Reads the topic and compares its records with those that were acknowledged. During the faults it
/// tries once, so that the client continues with the next topic while a broker is down.
async fn verify(run: &Run, route: &mut Router) {
    let until = exec::now() + Duration::from_secs(40);
    let mut missing = None;
    while exec::now() < until {
        // A late request may have deleted the topic; `log/check/topics.rs` judges that.
        let (Some(topic), _) = run.cluster.topic_id(TOPIC) else {
            return;
        };
        let read = read_all(run, route).await.unwrap_or_else(|error| {
            run.log_error("again", &error);
            None
        });
        if let Some(read) = &read {
            run.log(
                "again",
                format!("{TOPIC}-0: read {} records", read.values.len()),
            );
            let recreated = run.state::<RefCell<Recreated>>().borrow();
            if let Some(failure) = recreated.foreign_record(read) {
                return run.fail(failure);
            }
            missing = match recreated.missing_record(read) {
                None if read.topic == topic => return,
                None => None,
                // The high watermark of a new or a deposed leader may lag.
                Some((offset, failure))
                    if offset >= read.values.len() && !run.cluster.is_single_node() =>
                {
                    Some(failure)
                }
                Some((_, failure)) => return run.fail(failure),
            };
        }
        if run.phase.get() != Phase::Drain {
            (run.exemptions).excuses(Exemption::LaggingRead, missing.is_some());
            return;
        }
        exec::sleep(Duration::from_millis(200)).await;
    }
    run.fail(missing.unwrap_or_else(|| {
        let property = "availability: a recreated topic is readable after the faults end";
        Failure::liveness(property, format!("{TOPIC}-0 could not be read for 40 s"))
            .about(TopicPartition::RECREATED)
    }));
}

/// Reads the topic from its leader. Returns `None` if a fetch is rejected or the topic changes.
async fn read_all(run: &Run, route: &mut Router) -> Result<Option<Read>, ClientError> {
    let (partition, began) = (TopicPartition::RECREATED, exec::now());
    let broker = route.leader(partition).await?.broker;
    let before = served_by(run, broker);
    let mut values = Vec::new();
    loop {
        let next = values.len() as i64;
        let request = fetch_topic(TOPIC, next, 1 << 20, 50);
        let (_, response) = route.call_leader(partition, 10, &request).await?;
        let part = fetched_partition(&response);
        let Some(part) = part.filter(|part| part.error_code == 0) else {
            route.on_partition_error(partition, part.map_or(0, |part| part.error_code));
            return Ok(None);
        };
        let reads = decode(part.records.clone().unwrap_or_default())
            .map_err(|why| ClientError::Malformed(format!("{TOPIC} at offset {next}: {why}")))?;
        // A fetch from the middle of a batch returns the whole batch.
        for read in reads.into_iter().filter(|read| read.offset >= next) {
            values.push(String::from_utf8_lossy(&read.value.unwrap_or_default()).into_owned());
        }
        if values.len() as i64 >= part.high_watermark {
            let topic = unambiguous(run, before, served_by(run, broker));
            return Ok(topic.map(|topic| Read {
                topic,
                broker,
                began,
                values,
            }));
        }
    }
}

impl Recreated {
    /// Describes a record in `read` that belongs to another topic, if there is one.
    fn foreign_record(&self, read: &Read) -> Option<Failure> {
        let (offset, value, acked) = (0..).zip(&read.values).find_map(|(offset, value)| {
            let acked = self
                .0
                .get(value)
                .filter(|acked| acked.topic != read.topic)?;
            Some((offset, value, acked))
        })?;
        let what = format!(
            "{TOPIC}-0 with topic id {} has {value} at offset {offset} on broker {}, but that was \
             acknowledged at {:.3} s for topic id {}",
            read.topic,
            read.broker,
            acked.at.as_secs_f64(),
            acked.topic
        );
        Some(
            Failure::safety(PROPERTY, what)
                .about(TopicPartition::RECREATED)
                .since(acked.at),
        )
    }

    /// The offset and a description of the first acknowledged record that `read` lacks, if any.
    fn missing_record(&self, read: &Read) -> Option<(usize, Failure)> {
        let missing = self.0.iter().filter(|(value, acked)| {
            let found = read.values.get(acked.offset as usize);
            acked.topic == read.topic && acked.at < read.began && found != Some(value)
        });
        let (value, acked) = missing.min_by_key(|(_, acked)| acked.offset)?;
        let what = format!(
            "{TOPIC}-0 has {} records on broker {}, without {value}, which was acknowledged at \
             offset {} at {:.3} s",
            read.values.len(),
            read.broker,
            acked.offset,
            acked.at.as_secs_f64()
        );
        let failure = Failure::safety(PROPERTY, what)
            .about(TopicPartition::RECREATED)
            .since(acked.at);
        Some((acked.offset as usize, failure))
    }
}
