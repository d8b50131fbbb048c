//! The operator, who follows the broker's advice when a partition's last replica is corrupt or lost.
//!
//! After an unclean election, or a power loss of all replicas with `durability=replicated`, the ISR
//! and ELR have one member. If its log is corrupt where the others need it, only an unclean election
//! can end the wait.

use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::state::{MetadataState, Unverified};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{AddRaftVoterRequest, ElectLeadersRequest, RemoveRaftVoterRequest};

use crate::client::route::Router;
use crate::client::wire;
use crate::exemption::Exemption;
use crate::history::TopicPartition;
use crate::history::losses::ANY_OFFSET;
use crate::run::Run;
use crate::{exec, nemesis};

/// How long a partition may take to recover without the operator.
const PATIENCE: Duration = Duration::from_secs(5);

/// Timeout for the election, and for the startup after it.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

const UNCLEAN_ELECTION: i8 = 1;

/// For each such partition: stops the broker, elects another replica, and starts the broker again.
/// Later checks report a partition that is still unavailable.
pub async fn replace_corrupt_leaders(run: &Rc<Run>) {
    for partition in run.plan.partitions() {
        let Some(number) = exec::wait(PATIENCE, || corrupt_last_member(run, partition)).await
        else {
            continue;
        };
        run.exemptions.excuses(Exemption::OperatorElection, true);
        run.log(
            "operator",
            format!("{partition}: unclean election without broker {number}"),
        );
        let node = run.cluster.node(number);
        if run.plan.brokers == 2 {
            replace_voter(run, number, 3 - number).await;
        }
        nemesis::stop(node).await;
        node.kill();
        let (mut route, until) = (Router::new(run, "operator"), exec::now() + STEP_TIMEOUT);
        while corrupt_last_member(run, partition).is_some() && exec::now() < until {
            if let Err(error) = route
                .call_any(1, &election(&partition.topic_name(), partition.partition))
                .await
            {
                run.log_error("operator", &error);
            }
            exec::sleep(Duration::from_millis(200)).await;
        }
        nemesis::restart(run, node);
        node.wait_until_up(STEP_TIMEOUT).await;
    }
}

/// Elects another replica, or the empty one, wherever a partition waits for a disk that was replaced.
/// Runs until the end of the run.
pub async fn give_up_lost_disks(run: Rc<Run>) {
    let mut route = Router::new(&run, "operator");
    loop {
        let state = run.cluster.latest_metadata();
        for (topic, index) in state.iter().flat_map(|it| awaiting_lost_disks(&run, it)) {
            run.exemptions.excuses(Exemption::OperatorElection, true);
            run.log(
                "operator",
                format!("{topic}-{index}: unclean election without the lost disk"),
            );
            if let Err(error) = route.call_any(1, &election(&topic, index)).await {
                run.log_error("operator", &error);
            }
        }
        exec::sleep(Duration::from_millis(500)).await;
    }
}

fn awaiting_lost_disks(run: &Run, state: &MetadataState) -> Vec<(String, i32)> {
    let mut lost = state.brokers_with_missing_directory();
    lost.retain(|id| run.cluster.node(id.0 as u8).data_losses().disks > 0);
    let mut awaiting = Vec::new();
    for topic in state.topics().filter(|_| !lost.is_empty()) {
        for (partition, index) in topic.partitions.iter().zip(0..) {
            let awaits = |id| {
                matches!(
                    partition.unverified.get(id),
                    Some(Unverified::AwaitsDirectory { .. })
                )
            };
            awaiting.extend(
                lost.iter()
                    .any(awaits)
                    .then(|| (topic.name.to_string(), index)),
            );
        }
    }
    awaiting
}

/// Makes `new` the only voter of a cluster of two, which needs a controller while `old` is stopped.
async fn replace_voter(run: &Rc<Run>, old: u8, new: u8) {
    let mut route = Router::new(run, "operator");
    let until = exec::now() + STEP_TIMEOUT;
    while run.cluster.voters() != [new] && exec::now() < until {
        run.marks.add("workload.voter-replaced");
        let result = if run.cluster.voters().contains(&new) {
            let remove = RemoveRaftVoterRequest::default().with_voter_id(old.into());
            route
                .call_any(0, &remove.with_cluster_id(None))
                .await
                .map(drop)
        } else {
            let add = AddRaftVoterRequest::default().with_voter_id(new.into());
            route
                .call_any(0, &add.with_cluster_id(None))
                .await
                .map(drop)
        };
        if let Err(error) = result {
            run.log_error("operator", &error);
        }
        exec::sleep(Duration::from_millis(200)).await;
    }
}

/// The only member of the ISR and ELR of `partition`, if it has a corrupt segment and the partition has
/// not recovered from a cut.
fn corrupt_last_member(run: &Run, partition: TopicPartition) -> Option<u8> {
    let world = &run.cluster;
    let state = world.partition(&partition.topic_name(), partition.partition)?;
    let node = state.in_sync.first()?.0 as u8;
    world.first_corrupt_segment(node, &partition.to_string())?;
    (state.isr_and_elr().count() == 1 && run.is_cut(partition, ANY_OFFSET, exec::now()))
        .then_some(node)
}

fn election(topic: &str, index: i32) -> ElectLeadersRequest {
    let partition = TopicPartitions::default()
        .with_topic(wire::topic(topic))
        .with_partitions(vec![index]);
    ElectLeadersRequest::default()
        .with_election_type(UNCLEAN_ELECTION)
        .with_topic_partitions(Some(vec![partition]))
}
