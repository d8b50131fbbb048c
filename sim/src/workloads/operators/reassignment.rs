//! A client that starts partition reassignments and cancels some of them.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId};
use rand_chacha::rand_core::Rng;

use crate::client::route::Router;
use crate::client::{is_retriable, wire};
use crate::cluster::replica::describe_partition;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::plan::{Durability, one_of, pick_ms};
use crate::run::{Phase, Run};

const NAME: &str = "moves";

struct Operator {
    run: Rc<Run>,
    route: Router,
    /// The partitions for which a request with an unknown outcome may still take effect.
    unanswered: BTreeSet<TopicPartition>,
}

/// Reassigns partitions until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let rng = &mut stream(run.plan.seed, NAME);
    let mut operator = Operator {
        run: Rc::clone(&run),
        route: Router::new(&run, NAME),
        unanswered: BTreeSet::new(),
    };
    let partitions = run.partitions();
    while run.phase.get() == Phase::Faults && !run.reassignments_stopped.get() {
        exec::sleep(Duration::from_millis(rng.next_u64() % 1_200)).await;
        let partition = one_of(rng, &partitions);
        let target = chance(rng, 850).then(|| target(&run, partition, rng));
        let before = run.cluster.latest_metadata().unwrap_or_default();
        if operator.reassign(partition, target).await && chance(rng, 500) {
            exec::sleep(pick_ms(rng, 1, 200)).await;
            if operator.reassign(partition, None).await {
                operator.check_cancelled(partition, &before);
            }
        }
    }
}

impl Operator {
    /// Starts a reassignment, or cancels it if `target` is `None`. Returns whether that succeeded.
    async fn reassign(&mut self, partition: TopicPartition, target: Option<Vec<i32>>) -> bool {
        let run = &self.run;
        let code = send(&mut self.route, partition, target.clone()).await;
        let code = code.unwrap_or_else(|error| {
            run.log_error(NAME, &error);
            ResponseError::RequestTimedOut.code()
        });
        let what = format!("{partition} to {target:?}: error {code}");
        run.log(NAME, what.clone());
        match ResponseError::try_from_code(code) {
            None => _ = run.marks.add("workload.reassigned"),
            Some(ResponseError::NoReassignmentInProgress) if target.is_none() => {}
            Some(ResponseError::InvalidReplicaAssignment) if run.setup.decommissions => {}
            Some(_) if is_retriable(code) => _ = self.unanswered.insert(partition),
            Some(_) => {
                let property =
                    "error codes: AlterPartitionReassignments returns only expected errors";
                run.fail(Failure::safety(property, what).about(partition));
            }
        }
        code == 0
    }

    /// Checks that `partition` returns to the replicas that it had `before` its reassignment. As in Kafka,
    /// their order may differ.
    fn check_cancelled(&self, partition: TopicPartition, before: &MetadataState) {
        let run = &self.run;
        let after = run.cluster.latest_metadata().unwrap_or_default();
        let states = [before, &after].map(|it| {
            it.topic(&partition.topic_name())?
                .partitions
                .get(partition.partition as usize)
        });
        let [Some(old), Some(new)] = states else {
            return;
        };
        let has_other_change = old.is_reassigning()
            || before.running_rebalance().is_some()
            || before.rebalance().map(|it| it.id) != after.rebalance().map(|it| it.id)
            || before.recovery_id() != after.recovery_id();
        if BTreeSet::from_iter(old.target_replicas()) == BTreeSet::from_iter(new.target_replicas())
        {
            run.marks.add("workload.reassignment-cancelled");
        } else if !run
            .exemptions
            .excuses(Exemption::StateChanged, has_other_change)
            && !run
                .exemptions
                .excuses(Exemption::LateRequest, self.unanswered.contains(&partition))
        {
            let what = format!(
                "{partition} had {}, and now has {}",
                describe_partition(old),
                describe_partition(new)
            );
            let property = "cancelled reassignment: the original replicas return";
            run.fail(Failure::safety(property, what).about(partition));
        }
    }
}

/// Draws a target replica set for `partition`, large enough that no fault of the plan loses its
/// records.
fn target(run: &Run, partition: TopicPartition, rng: &mut SimRng) -> Vec<i32> {
    let topic = run.plan.topic(partition);
    let mut brokers: Vec<i32> = (1..=i32::from(run.plan.brokers)).collect();
    for at in (1..brokers.len()).rev() {
        brokers.swap(at, (rng.next_u64() % (at as u64 + 1)) as usize);
    }
    // One replica is enough if no fault affects fsynced data.
    let is_safe = topic.durability == Durability::Fsync && run.plan.preserves_durable_data();
    // The defaults and the volume of its broker would then decide alone what is deleted.
    let least = if is_safe && run.plan.wrong_settings == 0 && !run.plan.has_small_volume() {
        1
    } else {
        usize::from(topic.min_in_sync.max(2)).min(brokers.len())
    };
    let most = usize::from(topic.replicas).clamp(least, brokers.len());
    brokers.truncate(least + (rng.next_u64() as usize) % (most - least + 1));
    brokers
}

/// Returns the error code.
async fn send(
    route: &mut Router,
    partition: TopicPartition,
    target: Option<Vec<i32>>,
) -> Result<i16, ClientError> {
    let replicas = target.map(|ids| ids.into_iter().map(BrokerId).collect());
    let part = ReassignablePartition::default()
        .with_partition_index(partition.partition)
        .with_replicas(replicas);
    let topic = ReassignableTopic::default()
        .with_name(wire::topic(&partition.topic_name()))
        .with_partitions(vec![part]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(5_000)
        .with_topics(vec![topic]);
    let response = route.call_any(0, &request).await?;
    let part = response
        .responses
        .first()
        .and_then(|topic| topic.partitions.first());
    Ok(part.map_or(response.error_code, |part| part.error_code))
}
