//! Injects the faults between the clusters, and makes the planned changes.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::SimNet;
use highwater_testbed::ClientError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest, ElectLeadersRequest,
};

use super::operator;
use super::pair::{Pair, ledger_of, metadata_of, persist};
use super::plan::LinkStep;
use super::topics::{
    self, CHANGED_SETTING, LATE, ORDERS, SHORT, key_of, partition_count, prefix_of,
};
use super::writers::Writer;
use crate::client::direct::DirectClient;
use crate::client::{admin, wire};
use crate::cluster::Node;
use crate::exec;
use crate::history::Failure;
use crate::plan::Direction;
use crate::run::Run;
use crate::trace::Event;

const NAME: &str = "admin";

/// Starts a task for each fault, and one for all changes.
pub(super) fn start(pair: &Pair) {
    let (began, plan) = (exec::now(), &pair.here.plan);
    let due = pair.plan.steps.iter().filter(|(at, _)| *at < plan.safety);
    let (faults, changes): (Vec<_>, Vec<_>) = due
        .copied()
        .partition(|(_, step)| fault_kind(*step).is_some());
    for (at, step) in faults {
        if plan.no_faults_after.is_none_or(|last| began + at <= last) {
            let links = pair
                .linking()
                .map(|run| [run, pair.opposite(run)].map(Rc::clone));
            exec::spawn(inject(Rc::clone(&pair.here), links.collect(), at, step));
        }
    }
    let own = pair.clone();
    pair.spawn(NAME, async move {
        let mut writer = Writer::new(&own, own.source(), "oversized");
        for ((at, step), number) in changes.into_iter().zip(1..=u8::MAX / 2) {
            own.sleep_until(began + at).await;
            if own.state().is_migrating.get() {
                break;
            }
            own.here.log(NAME, format!("{step:?}"));
            change(&own, step, number, &mut writer).await?;
        }
        Ok(())
    });
}

/// The name of a fault in reports; `None` for a change.
pub(super) fn fault_kind(step: LinkStep) -> Option<&'static str> {
    match step {
        LinkStep::Cut { .. } => Some("cut-between-clusters"),
        LinkStep::Reset => Some("reset-between-clusters"),
        LinkStep::Slow { .. } => Some("slow-between-clusters"),
        LinkStep::Garble { .. } => Some("garbled-responses"),
        _ => None,
    }
}

/// Injects `step` after `at` between the two clusters of each of `links`. The first has the link.
pub(super) async fn inject(run: Rc<Run>, links: Vec<[Rc<Run>; 2]>, at: Duration, step: LinkStep) {
    exec::sleep(at).await;
    let (what, lasts) = match step {
        LinkStep::Cut {
            direction,
            node,
            lasts,
        } => {
            let whom = node.map_or("all brokers".to_owned(), |node| format!("broker {node}"));
            (
                format!("cut ({direction:?}) to {whom} for {lasts:.3?}"),
                lasts,
            )
        }
        LinkStep::Slow {
            latency,
            bandwidth,
            lasts,
        } => (
            format!("latency of {latency:.3?}, bandwidth {bandwidth}, for {lasts:.3?}"),
            lasts,
        ),
        LinkStep::Garble { percent, lasts } => (
            format!("{percent} % of the responses garbled for {lasts:.3?}"),
            lasts,
        ),
        _ => ("connections reset".to_owned(), Duration::ZERO),
    };
    run.trace.add(
        exec::now(),
        Event::Fault(format!("between the clusters: {what}").into()),
    );
    run.faults.count_injected();
    run.faults
        .count_effective(fault_kind(step).expect("the step is a fault"));
    let set_all = |is_on| {
        links
            .iter()
            .for_each(|[from, to]| set_between(from, to, step, is_on))
    };
    set_all(true);
    exec::sleep(lasts.min(run.plan.safety - at)).await;
    set_all(false);
}

/// Begins or ends the fault `step` on all connections that the cluster `from` opens to the cluster `to`.
pub(super) fn set_between(from: &Run, to: &Run, step: LinkStep, is_on: bool) {
    for uplink in from.cluster.nodes().iter().filter_map(Node::uplink) {
        for broker in to.cluster.nodes() {
            set(
                to.cluster.net(),
                (uplink.machine, broker.number()),
                step,
                is_on,
            );
        }
    }
}

/// Begins or ends the fault `step` between the machine of a link and one `broker` of the other cluster.
fn set(net: &SimNet, (link, broker): (u8, u8), step: LinkStep, is_on: bool) {
    for (from, to, opposite) in [
        (link, broker, Direction::In),
        (broker, link, Direction::Out),
    ] {
        match step {
            LinkStep::Cut {
                direction, node, ..
            } if direction != opposite && node.is_none_or(|node| node == broker) => {
                if is_on {
                    net.block(from, to)
                } else {
                    net.unblock(from, to)
                }
            }
            LinkStep::Reset if is_on && from == link => net.machine(link).reset_connections(),
            LinkStep::Slow {
                latency, bandwidth, ..
            } => {
                net.set_latency(from, to, latency * u32::from(is_on));
                net.set_bandwidth(from, to, bandwidth * u64::from(is_on));
            }
            LinkStep::Garble { percent, .. } if from == broker => {
                net.set_garbling(from, to, 10 * percent * u32::from(is_on))
            }
            _ => {}
        }
    }
}

async fn change(
    pair: &Pair,
    step: LinkStep,
    number: u8,
    writer: &mut Writer,
) -> Result<(), Failure> {
    let source = pair.source();
    match step {
        LinkStep::Replace => operator::put_link(pair, &pair.here, number).await,
        LinkStep::AddPartition => add_partition(source, ORDERS).await,
        LinkStep::AddRemotePartition => {
            add_partition(
                &pair.other,
                &format!("{}{ORDERS}", prefix_of(pair, &pair.here)),
            )
            .await
        }
        LinkStep::CreateTopic => topics::create(pair, source, LATE).await,
        LinkStep::DeleteTopic => delete_topic(source, LATE).await,
        LinkStep::DeleteRecords if !topics::shares_topics(pair) => {
            delete_records(source, (SHORT, 0)).await
        }
        LinkStep::ChangeSetting => {
            let (mut client, (key, first)) = (DirectClient::new(source, NAME), CHANGED_SETTING);
            persist(source, NAME, async || {
                let code = admin::alter(
                    &mut client.route,
                    ORDERS,
                    key,
                    (first + u64::from(number)).to_string(),
                )
                .await?;
                client.succeeded(code)
            })
            .await
        }
        LinkStep::Oversized => writer.write_oversized().await,
        LinkStep::MoveLeaders => move_leaders(source).await,
        _ => Ok(()),
    }
}

/// An election that fails for some partitions is not repeated.
async fn move_leaders(run: &Rc<Run>) -> Result<(), Failure> {
    let state = metadata_of(run);
    let partitions = state
        .topic(ORDERS)
        .into_iter()
        .flat_map(|topic| &topic.partitions);
    let rotated = (0..).zip(partitions).map(|(index, partition)| {
        let mut replicas =
            Vec::from_iter(partition.replicas.iter().map(|id| BrokerId(id.0 as i32)));
        replicas.rotate_left(1);
        ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(Some(replicas))
    });
    let topic = ReassignableTopic::default()
        .with_name(wire::topic(ORDERS))
        .with_partitions(rotated.collect());
    let reassign = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(2_000)
        .with_topics(vec![topic]);
    let elect = ElectLeadersRequest::default()
        .with_topic_partitions(None)
        .with_timeout_ms(2_000);
    let mut client = DirectClient::new(run, NAME);
    persist(run, NAME, async || -> Result<(), ClientError> {
        client.route.call_any(0, &reassign).await?;
        client.route.call_any(2, &elect).await.map(drop)
    })
    .await
}

pub(super) async fn add_partition(run: &Rc<Run>, name: &str) -> Result<(), Failure> {
    let (mut client, count) = (DirectClient::new(run, NAME), partition_count(run, name) + 1);
    let topic = CreatePartitionsTopic::default()
        .with_name(wire::topic(name))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(2_000);
    persist(run, NAME, async || {
        // A link may not have created the topic yet.
        if count == 1 || partition_count(run, name) >= count {
            return Ok(());
        }
        let response = client.route.call_any(3, &request).await?;
        client.succeeded(wire::only("CreatePartitions", &response.results)?.error_code)
    })
    .await
}

/// Deletes the topic by its id, so that a late request cannot delete its successor.
pub(super) async fn delete_topic(run: &Rc<Run>, name: &str) -> Result<(), Failure> {
    let Some(id) = run.cluster.topic_id(name).0 else {
        return Ok(());
    };
    let topic = DeleteTopicState::default()
        .with_name(None)
        .with_topic_id(id.uuid());
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(2_000);
    let mut client = DirectClient::new(run, NAME);
    persist(run, NAME, async || {
        if metadata_of(run).topic_by_id(id).is_none() {
            return Ok(());
        }
        let response = client.route.call_any(6, &request).await?;
        client.succeeded(wire::only("DeleteTopics", &response.responses)?.error_code)
    })
    .await
}

/// Deletes the records of `partition` that the ledger has.
pub(super) async fn delete_records(run: &Rc<Run>, partition: (&str, i32)) -> Result<(), Failure> {
    let end = key_of(run, partition).and_then(|key| Some(ledger_of(run).logs.get(&key)?.end));
    let part = DeleteRecordsPartition::default()
        .with_partition_index(partition.1)
        .with_offset(end.unwrap_or(0));
    let topic = DeleteRecordsTopic::default()
        .with_name(wire::topic(partition.0))
        .with_partitions(vec![part]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(2_000);
    let mut client = DirectClient::new(run, NAME);
    persist(run, NAME, async || -> Result<(), ClientError> {
        let leader = client.leader(partition)?.0;
        let response = client.route.call(leader, 2, &request).await?;
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        client.succeeded(wire::only("DeleteRecords", parts)?.error_code)
    })
    .await
}
