//! A topic that is repeatedly deleted and recreated while a producer writes to it by name.
//!
//! One client alternately creates and deletes the topic; another produces to it continuously.
//! Acknowledged records that were sent after the CreateTopics response must be in the topic until
//! it is deleted. Records that were acknowledged before that CreateTopics request must not be.

use std::rc::Rc;
use std::time::Duration;

use highwater_runtime::NetError;
use highwater_sim_disk::{chance, stream};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::Compression;
use rand_chacha::rand_core::RngCore;

use super::admin::{create, delete};
use super::consumer::{FetchPosition, fetch_topic};
use super::records::{ProducerSequence, decode, encode};
use super::route::Router;
use super::{Phase, Workload, is_retriable};
use crate::client::ClientError;
use crate::exec;
use crate::history::{Failure, Outcome, SentRecord, TopicPartition};

/// The topic's name.
const TOPIC: &str = "again";

/// The clients' knowledge of the recreated topic.
#[derive(Debug, Default)]
pub struct Recreated {
    /// When a response confirmed that the topic exists; `None` while it is being created or
    /// deleted, or does not exist.
    pub exists_since: Option<Duration>,
    /// When the first CreateTopics request for the current topic was sent.
    pub create_sent_at: Duration,
    /// Set when a request to a cluster got no response. It may reach the controller at any time, so
    /// all further checks are disabled.
    pub is_indeterminate: bool,
    /// Acknowledged values, each with its send time and its acknowledgement time.
    pub acked: Vec<(Vec<u8>, Duration, Duration)>,
}

/// Repeatedly creates the topic, waits, checks its records and deletes it, until the faults end.
pub(super) async fn run(workload: Rc<Workload>) {
    let mut rng = stream(workload.plan.seed, "recreate");
    let mut route = Router::new(&workload, "again");
    let mut first = true;
    while workload.phase.get() == Phase::Faults {
        workload.recreated.borrow_mut().create_sent_at = exec::now();
        if !until_done(&workload, &mut route, true).await {
            return;
        }
        if !std::mem::take(&mut first) {
            workload.marks.add("workload.topic-recreated");
        }
        workload.recreated.borrow_mut().exists_since = Some(exec::now());
        exec::sleep(Duration::from_millis(rng.next_u64() % 4_000)).await;
        if chance(&mut rng, 700) {
            verify(&workload, &mut route).await;
        }
        if workload.phase.get() != Phase::Faults {
            break;
        }
        workload.recreated.borrow_mut().exists_since = None;
        if !until_done(&workload, &mut route, false).await {
            return;
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 300)).await;
    }
    if workload.recreated.borrow().exists_since.is_some() {
        verify(&workload, &mut route).await;
    }
}

/// Creates (`make`) or deletes the topic, retrying until a response confirms it. Returns false if
/// the run ends first.
async fn until_done(workload: &Workload, route: &mut Router, make: bool) -> bool {
    while workload.phase.get() != Phase::Done {
        let reported = match make {
            true => create(route, TOPIC, (1, workload.replication()), &[]).await,
            false => delete(route, TOPIC).await,
        };
        match reported {
            // TOPIC_ALREADY_EXISTS and UNKNOWN_TOPIC_OR_PARTITION mean that an earlier attempt
            // succeeded.
            Ok(0) => return true,
            Ok(36) if make => return true,
            Ok(3) if !make => return true,
            Ok(code) => workload.log("again", format!("create={make}: error {code}")),
            Err(ref error) => {
                workload.log_error("again", error);
                let was_sent = !matches!(error, ClientError::Net(NetError::Refused));
                workload.recreated.borrow_mut().is_indeterminate |=
                    was_sent && !workload.cluster.is_single_node();
            }
        }
        exec::sleep(Duration::from_millis(100)).await;
    }
    false
}

/// Produces numbered records to the topic, without retries, until the faults end.
pub(super) async fn produce(workload: Rc<Workload>) {
    let mut rng = stream(workload.plan.seed, "recreate.produce");
    let mut route = Router::new(&workload, "rprod");
    let mut number = 0;
    while workload.phase.get() == Phase::Faults {
        number += 1;
        if let Err(error) = send(&workload, &mut route, number).await {
            workload.log_error("rprod", &error);
            exec::sleep(Duration::from_millis(100)).await;
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 200)).await;
    }
}

async fn send(workload: &Workload, route: &mut Router, number: u64) -> Result<(), ClientError> {
    let value = format!("record {number}").into_bytes();
    let record = SentRecord {
        producer: 0,
        idempotent: false,
        acks_all: true,
        number,
        key: None,
        value: value.clone().into(),
        timestamp: 1_767_225_600_000 + exec::now().as_millis() as i64,
        headers: Vec::new(),
        outcome: Outcome::Unknown,
        offset: None,
        abandoned: false,
        possible_writes: 1,
    };
    let bytes = encode(&[record], ProducerSequence::NONE, Compression::None);
    let data = PartitionProduceData::default()
        .with_index(0)
        .with_records(Some(bytes));
    let topic = TopicProduceData::default()
        .with_name(TopicName(StrBytes::from_static_str(TOPIC)))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(5_000)
        .with_topic_data(vec![topic]);
    let sent = exec::now();
    let (broker, response) = route
        .call_leader(TopicPartition::RECREATED, 9, &request)
        .await?;
    let part = response
        .responses
        .first()
        .and_then(|topic| topic.partition_responses.first());
    let left_out = || ClientError::Malformed("Produce response omits the topic".to_owned());
    let code = part.ok_or_else(left_out)?.error_code;
    workload.log("rprod", format!("record {number}, error {code}"));
    route.on_partition_error(TopicPartition::RECREATED, code);
    if code == 0 {
        // An isolated broker may still lead the deleted topic, in which case the record is deleted
        // with it.
        if workload.cluster.leads(broker, TOPIC, 0) {
            let acked = (value, sent, exec::now());
            workload.recreated.borrow_mut().acked.push(acked);
        }
    } else if !is_retriable(code) {
        let what = format!("record {number}, error {code}");
        let property = "error codes: Produce returns only expected errors";
        workload.fail(Failure::safety(property, what));
    }
    Ok(())
}

/// Reads the topic and compares its records with those that were acknowledged.
async fn verify(workload: &Workload, route: &mut Router) {
    if workload.recreated.borrow().is_indeterminate {
        return;
    }
    let until = exec::now() + Duration::from_secs(40);
    let mut wrong = None;
    while exec::now() < until && workload.phase.get() != Phase::Done {
        match read_all(route).await {
            Ok(Some((began, values))) => {
                wrong = compare(workload, began, &values);
                if wrong.is_none() {
                    return;
                }
                if workload.cluster.is_single_node() {
                    break;
                }
            }
            Ok(None) => {}
            Err(error) => workload.log_error("again", &error),
        }
        if workload.phase.get() == Phase::Faults {
            // During the faults, continue with the next topic rather than wait for a broker that is
            // down. A mismatch is not yet a bug: an isolated broker may still lead the deleted
            // topic and serve clients that fetch by name.
            return;
        }
        exec::sleep(Duration::from_millis(200)).await;
    }
    if let Some(wrong) = wrong {
        let property = "topic recreation: a recreated topic holds exactly its own records";
        workload.fail(Failure::safety(property, wrong));
    } else if workload.phase.get() != Phase::Done {
        let property = "availability: a recreated topic is readable after the faults end";
        let state = workload.cluster.partition(TOPIC, 0);
        workload.fail(Failure::liveness(property, format!("{TOPIC}: {state:?}")));
    }
}

/// Returns the time at which reading began and all values, or `None` if a fetch is rejected.
async fn read_all(route: &mut Router) -> Result<Option<(Duration, Vec<Vec<u8>>)>, ClientError> {
    let began = exec::now();
    let mut values = Vec::new();
    let mut next = 0;
    loop {
        let requested = FetchPosition {
            topic_partition: TopicPartition::RECREATED,
            offset: next,
            epoch: -1,
        };
        let request = fetch_topic(TOPIC, requested, 1 << 20, 50);
        let (_, response) = route
            .call_leader(TopicPartition::RECREATED, 10, &request)
            .await?;
        let part = response
            .responses
            .first()
            .and_then(|topic| topic.partitions.first());
        let Some(part) = part.filter(|part| part.error_code == 0) else {
            route.on_partition_error(
                TopicPartition::RECREATED,
                part.map_or(0, |part| part.error_code),
            );
            return Ok(None);
        };
        let reads = decode(part.records.clone().unwrap_or_default())
            .map_err(|why| ClientError::Malformed(format!("{TOPIC} at offset {next}: {why}")))?;
        for read in reads {
            // A fetch from the middle of a batch returns the whole batch.
            if read.offset >= next {
                next = read.offset + 1;
                values.push(read.value.unwrap_or_default().to_vec());
            }
        }
        if next >= part.high_watermark {
            return Ok(Some((began, values)));
        }
    }
}

/// Describes a lost or resurrected record among `values`, if there is one.
fn compare(workload: &Workload, began: Duration, values: &[Vec<u8>]) -> Option<String> {
    let recreated = workload.recreated.borrow();
    let since = recreated
        .exists_since
        .filter(|_| !recreated.is_indeterminate)?;
    workload.log("again", format!("holds {} records", values.len()));
    let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
    let lost = recreated
        .acked
        .iter()
        .find(|(value, sent, acked)| *sent >= since && *acked < began && !values.contains(value));
    let old = recreated
        .acked
        .iter()
        .find(|(value, _, acked)| *acked < recreated.create_sent_at && values.contains(value));
    let wrong = match (lost, old) {
        (Some(lost), _) => format!("{} is lost: {lost:?}", text(&lost.0)),
        (_, Some(old)) => format!("{} reappeared: {old:?}", text(&old.0)),
        (None, None) => return None,
    };
    let created = (recreated.create_sent_at, since);
    Some(format!("{wrong}, the topic was created during {created:?}"))
}
