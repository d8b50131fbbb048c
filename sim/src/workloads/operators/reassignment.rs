//! A client that starts partition reassignments and cancels some of them.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use crate::client::is_retriable;
use crate::client::route::Router;
use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::plan::Durability;
use crate::run::{Phase, Run};

const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;

/// Reassigns partitions until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "moves");
    let mut route = Router::new(&run, "moves");
    let places = run.partitions();
    while run.phase.get() == Phase::Faults && !run.reassignments_stopped.get() {
        exec::sleep(Duration::from_millis(rng.next_u64() % 1_200)).await;
        let place = places[(rng.next_u64() % places.len() as u64) as usize];
        let target = if chance(&mut rng, 300) {
            None
        } else {
            Some(target(&run, place, &mut rng))
        };
        if let Err(error) = reassign(&run, &mut route, place, target).await {
            run.log_error("moves", &error);
            exec::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Draws a target replica set for `place`, large enough that no fault of the plan loses its
/// records.
fn target(run: &Run, place: TopicPartition, rng: &mut SimRng) -> Vec<i32> {
    let topic = run.plan.topic(place);
    let mut brokers: Vec<i32> = (1..=i32::from(run.plan.brokers)).collect();
    for at in (1..brokers.len()).rev() {
        brokers.swap(at, (rng.next_u64() % (at as u64 + 1)) as usize);
    }
    // One replica is enough if no fault affects fsynced data.
    let is_safe = topic.durability == Durability::Fsync && run.plan.preserves_durable_data();
    let least = if is_safe {
        1
    } else {
        usize::from(topic.min_in_sync.max(2)).min(brokers.len())
    };
    let most = usize::from(topic.replicas).clamp(least, brokers.len());
    brokers.truncate(least + (rng.next_u64() as usize) % (most - least + 1));
    brokers
}

async fn reassign(
    run: &Run,
    route: &mut Router,
    place: TopicPartition,
    target: Option<Vec<i32>>,
) -> Result<(), ClientError> {
    let replicas = target.clone();
    let replicas = replicas.map(|ids| ids.into_iter().map(BrokerId).collect());
    let part = ReassignablePartition::default()
        .with_partition_index(place.partition)
        .with_replicas(replicas);
    let topic = ReassignableTopic::default()
        .with_name(TopicName(StrBytes::from_string(place.topic_name())))
        .with_partitions(vec![part]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(5_000)
        .with_topics(vec![topic]);
    let response = route.call_any(0, &request).await?;
    let part = response
        .responses
        .first()
        .and_then(|topic| topic.partitions.first());
    let code = part.map_or(response.error_code, |part| part.error_code);
    run.log("moves", format!("{place} to {target:?}: error {code}"));
    let fits = code == 0
        || is_retriable(code)
        || code == NO_REASSIGNMENT_IN_PROGRESS && target.is_none()
        || code == INVALID_REPLICA_ASSIGNMENT && run.setup.decommissions;
    if code == 0 {
        run.marks.add("workload.reassigned");
    }
    if !fits {
        let what = format!("{place} to {target:?}, error {code}");
        let property = "error codes: AlterPartitionReassignments returns only expected errors";
        run.fail(Failure::safety(property, what).about(place));
    }
    Ok(())
}
