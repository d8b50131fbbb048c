//! The requests that a client sends before it vanishes.

use std::time::Duration;

use highwater_testbed::ClientError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ApiVersionsRequest, ConsumerGroupHeartbeatRequest, GroupId,
    InitProducerIdRequest, SyncGroupRequest, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use super::SESSION_TIMEOUT;
use super::leftover::{Leftover, active_segment_start, open_fetch_session};
use super::plan::Expiring;
use crate::client::direct::{DirectClient, record};
use crate::client::offsets::commit_request;
use crate::client::records::ProducerSequence;
use crate::client::route::connect;
use crate::client::wire::{only, text, topic};
use crate::cluster::process::PORT;
use crate::cluster::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use crate::exec;
use crate::history::{CONSUMER_GROUP_TOPIC, EPOCH_MS, topic_name};
use crate::workloads::groups::ConsumerGroupPlan;
use crate::workloads::groups::clients::group_client::{OPAQUE_SUBSCRIPTION, join_request};
use crate::workloads::groups::plan::CONSUMER_GROUP;

/// Creates state of `kind` under a name that no other client uses. Every second member is static.
pub(super) async fn leave_behind(
    client: &mut DirectClient,
    kind: Expiring,
    number: u32,
    lifetime: Duration,
) -> Result<Leftover, ClientError> {
    let name = text(&format!("vanished-{}-{number}", kind.name()));
    let instance = (number % 2 == 1).then(|| name.clone());
    let node = 1 + (number % u32::from(client.run.plan.brokers)) as u8;
    let partition = (kind.topic(), 0);
    let now_ms = EPOCH_MS + exec::now().as_millis() as i64;
    let value = [record(
        &name,
        (kind != Expiring::Tombstone).then_some("value"),
        now_ms,
    )];
    Ok(match kind {
        Expiring::ClassicMember => {
            let (_, member) = join_classic(client, &name, instance).await?;
            Leftover::ClassicMember {
                group: name,
                member,
            }
        }
        Expiring::ConsumerMember => join_consumer(client, name, instance, lifetime).await?,
        Expiring::Offset => {
            commit(client, &name, (-1, StrBytes::default())).await?;
            Leftover::Offset(name)
        }
        Expiring::Group => {
            let member = join_classic(client, &name, instance).await?;
            commit(client, &name, member).await?;
            Leftover::Group(name)
        }
        Expiring::TransactionalId => {
            init_transactions(client, &name, SESSION_TIMEOUT).await?;
            Leftover::TransactionalId(name)
        }
        Expiring::Transaction => {
            let producer = init_transactions(client, &name, lifetime).await?;
            add_partition(client, &name, producer).await?;
            let id = Some(TransactionalId(name));
            Leftover::Transaction(client.produce(partition, &value, producer, id).await?)
        }
        Expiring::ProducerId => {
            let producer = client.init_idempotence().await?;
            let offset = client.produce(partition, &value, producer, None).await?;
            Leftover::ProducerId {
                producer,
                batch: value,
                offset,
            }
        }
        Expiring::FetchSession => match open_fetch_session(client, node).await? {
            0 => return Err(ClientError::NoLeader),
            id => Leftover::FetchSession { node, id },
        },
        Expiring::Connection => {
            let mut idle = connect(&client.run, node, PORT, &name).await?;
            idle.call(0, &ApiVersionsRequest::default(), client.run.timeouts().1)
                .await?;
            Leftover::Connection(idle)
        }
        Expiring::ActiveSegment => {
            let offset = client
                .produce(partition, &value, ProducerSequence::NONE, None)
                .await?;
            Leftover::ActiveSegment {
                offset,
                is_first: active_segment_start(client)? == offset,
            }
        }
        Expiring::Record
        | Expiring::Tombstone
        | Expiring::ValueWithMinLag
        | Expiring::ValueWithMaxLag => {
            // The copy of a duplicated request must not replace the record.
            let producer = client.init_idempotence().await?;
            let offset = client.produce(partition, &value, producer, None).await?;
            // This replaces a value. A tombstone needs a successor because the last record stays.
            let key = if kind == Expiring::Tombstone {
                "other"
            } else {
                &name
            };
            client
                .produce(
                    partition,
                    &[record(key, Some("next"), now_ms)],
                    ProducerSequence::NONE,
                    None,
                )
                .await?;
            Leftover::Record {
                topic: kind.topic(),
                offset,
            }
        }
    })
}

/// Returns the generation and the member id.
async fn join_classic(
    client: &mut DirectClient,
    group: &StrBytes,
    instance: Option<StrBytes>,
) -> Result<(i32, StrBytes), ClientError> {
    // Neither version requires a second request for the member id (KIP-394).
    let version = if instance.is_some() { 5 } else { 3 };
    let request = join_request(OPAQUE_SUBSCRIPTION.into(), SESSION_TIMEOUT)
        .with_group_id(GroupId(group.clone()))
        .with_group_instance_id(instance);
    let joined = client
        .call_coordinator((OFFSETS_TOPIC, group), version, &request)
        .await?;
    client.succeeded(joined.error_code)?;
    let request = SyncGroupRequest::default()
        .with_group_id(request.group_id)
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id.clone());
    let synced = client
        .call_coordinator((OFFSETS_TOPIC, group), 3, &request)
        .await?;
    client.succeeded(synced.error_code)?;
    Ok((joined.generation_id, joined.member_id))
}

/// Joins the plan's consumer group, whose members must then take over the partitions. If that group
/// is missing or may be converted, joins a new one.
async fn join_consumer(
    client: &mut DirectClient,
    member: StrBytes,
    instance: Option<StrBytes>,
    timeout: Duration,
) -> Result<Leftover, ClientError> {
    let planned = ConsumerGroupPlan::of(&client.run.plan);
    let is_shared = planned.is_some_and(ConsumerGroupPlan::is_consumer_only);
    let (group, subscribed) = if is_shared {
        (text(CONSUMER_GROUP), topic_name(CONSUMER_GROUP_TOPIC))
    } else {
        (member.clone(), topic_name(0))
    };
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(group.clone()))
        .with_member_id(member.clone())
        .with_instance_id(instance)
        .with_rebalance_timeout_ms(timeout.as_millis() as i32)
        .with_subscribed_topic_names(Some(vec![topic(&subscribed)]))
        .with_topic_partitions(Some(Vec::new()));
    let joined = client
        .call_coordinator((OFFSETS_TOPIC, &group), 1, &request)
        .await?;
    client.succeeded(joined.error_code)?;
    Ok(Leftover::ConsumerMember { group, member })
}

async fn commit(
    client: &mut DirectClient,
    group: &StrBytes,
    (generation, member): (i32, StrBytes),
) -> Result<(), ClientError> {
    let request = commit_request("", client.run.partitions()[0], 1)
        .with_group_id(GroupId(group.clone()))
        .with_generation_id_or_member_epoch(generation)
        .with_member_id(member);
    let response = client
        .call_coordinator((OFFSETS_TOPIC, group), 7, &request)
        .await?;
    let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
    client.succeeded(only("OffsetCommit", parts)?.error_code)
}

async fn init_transactions(
    client: &mut DirectClient,
    id: &StrBytes,
    timeout: Duration,
) -> Result<ProducerSequence, ClientError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(id.clone())))
        .with_transaction_timeout_ms(timeout.as_millis() as i32);
    let granted = client
        .call_coordinator((TRANSACTIONS_TOPIC, id), 1, &request)
        .await?;
    client.succeeded(granted.error_code)?;
    Ok(ProducerSequence {
        producer_id: granted.producer_id.0,
        producer_epoch: granted.producer_epoch,
        sequence: 0,
    })
}

async fn add_partition(
    client: &mut DirectClient,
    id: &StrBytes,
    producer: ProducerSequence,
) -> Result<(), ClientError> {
    let added = AddPartitionsToTxnTopic::default()
        .with_name(topic(Expiring::Transaction.topic()))
        .with_partitions(vec![0]);
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(TransactionalId(id.clone()))
        .with_v3_and_below_producer_id(producer.producer_id.into())
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![added]);
    let response = client
        .call_coordinator((TRANSACTIONS_TOPIC, id), 3, &request)
        .await?;
    let parts = response
        .results_by_topic_v3_and_below
        .iter()
        .flat_map(|it| &it.results_by_partition);
    client.succeeded(only("AddPartitionsToTxn", parts)?.partition_error_code)
}
