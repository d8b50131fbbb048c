//! Derives the audit records of a request from the request and its response, on the client's broker.
//! So a forwarded request is recorded once, with the outcome that the client gets.
//!
//! The table has no wildcard, so a new API does not compile until it is listed.

pub(crate) mod admin;
mod cluster;
mod recorder;
mod topics;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_broker::audit::{Change, Outcome};
use highwater_coordinator::transactions::TransactionState;
use highwater_metadata::acl::Identity;
use highwater_metadata::state::NewTopic;
use highwater_protocol_kafka::message::messages::ResponseHeader;
use highwater_protocol_kafka::message::{FRAME_LEN_BYTES, Request, decode_request};
use highwater_types::plant;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Message};

use crate::KafkaFrontend;
use crate::authorization::Access;
use crate::dispatch::Reply;
use crate::error_code::ResponseError;
use recorder::Recorder;

/// Each rule is a `fn(&mut Recorder, &FooRequest, &FooResponse)`.
macro_rules! rules {
    (changes { $($api:ident => $rule:path,)* } others { $($other:ident,)* }) => {
        /// Whether `request` is an administrative change, for which [`record`] must be called.
        pub(crate) fn is_change(request: &Request, listener: &str) -> bool {
            match request {
                // A Kafka client's offset reset cannot be told from the commit of a consumer.
                Request::OffsetCommit(_) if !crate::forward::http::is_http(listener) => false,
                $(Request::$api(_))|* => true,
                $(Request::$other(_))|* => false,
            }
        }

        /// Records the changes of the request in `frame`, which got `reply` or was cancelled.
        pub(crate) fn record(frontend: &KafkaFrontend, who: &Identity, frame: &Bytes, reply: Option<&Reply>) {
            let (header, request) = decode_request(frame).expect("it was decoded before");
            plant!("audit-skips-forwarded" => if reply.is_some() && frontend.forwards(&request) { return; });
            let audit = frontend.security.audit();
            match &request {
                $(Request::$api(body) => {
                    let response = decode_response(reply, header.version);
                    let mut out = Recorder::new(audit, who, stringify!($api), response.is_some());
                    $rule(&mut out, body, &response.unwrap_or_default());
                    out.finish();
                })*
                _ => unreachable!("{:?} is not a change", header.key),
            }
        }
    };
}

rules! {
    changes {
        CreateTopics => topics::create,
        DeleteTopics => topics::delete,
        CreatePartitions => topics::create_partitions,
        DeleteRecords => topics::delete_records,
        AlterPartitionReassignments => topics::reassign,
        ElectLeaders => topics::elect,
        WriteTxnMarkers => topics::write_markers,
        DeleteGroups => topics::delete_groups,
        OffsetDelete => topics::delete_offsets,
        OffsetCommit => topics::reset_offsets,
        AlterShareGroupOffsets => topics::reset_share_offsets,
        DeleteShareGroupOffsets => topics::delete_share_offsets,
        AlterConfigs => cluster::alter_configs,
        IncrementalAlterConfigs => cluster::alter_configs_incrementally,
        CreateAcls => cluster::create_acls,
        DeleteAcls => cluster::delete_acls,
        AlterUserScramCredentials => cluster::alter_users,
        AlterClientQuotas => cluster::alter_quotas,
        AddRaftVoter => cluster::add_voter,
        RemoveRaftVoter => cluster::remove_voter,
        UnregisterBroker => cluster::unregister,
        UpdateFeatures => cluster::update_features,
    }
    others {
        // Their responses do not show a change: see `record_auto_creation` and `record_abort`.
        Metadata, InitProducerId,
        // They only read.
        Fetch, ListOffsets, OffsetFetch, FindCoordinator, DescribeGroups, ListGroups,
        ConsumerGroupDescribe, ApiVersions, DescribeProducers, DescribeTransactions,
        ListTransactions, OffsetForLeaderEpoch, DescribeConfigs, ListConfigResources,
        DescribeLogDirs, ListPartitionReassignments, DescribeClientQuotas, DescribeCluster,
        DescribeTopicPartitions, DescribeQuorum, DescribeAcls, DescribeUserScramCredentials,
        ShareGroupDescribe, DescribeShareGroupOffsets,
        // They never change anything in Highwater.
        AlterReplicaLogDirs, CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken,
        DescribeDelegationToken,
        // The normal work of producers and consumers.
        Produce, JoinGroup, Heartbeat, LeaveGroup, SyncGroup, ConsumerGroupHeartbeat,
        AddPartitionsToTxn, AddOffsetsToTxn, EndTxn, TxnOffsetCommit, SaslHandshake,
        SaslAuthenticate, ShareGroupHeartbeat, ShareFetch, ShareAcknowledge,
    }
}

/// Runs `work` and passes its result to `record`, or `None` if it is cancelled. A client can provoke
/// that after its change was proposed, by exceeding its share of memory.
pub(crate) async fn observe<T>(work: impl Future<Output = T>, record: impl Fn(Option<&T>)) -> T {
    struct OnCancel<F: Fn()>(Option<F>);

    impl<F: Fn()> Drop for OnCancel<F> {
        fn drop(&mut self) {
            if let Some(record) = &self.0 {
                record();
            }
        }
    }

    let mut on_cancel = OnCancel(Some(|| record(None)));
    let result = work.await;
    on_cancel.0.take();
    record(Some(&result));
    result
}

/// Runs `create`, which auto-creates `topics` for a Metadata request, and records the result.
pub(crate) async fn record_auto_creation(
    broker: &Broker,
    access: Access<'_>,
    topics: &[NewTopic],
    create: impl Future<Output = ()>,
) {
    let controller = broker.live_controller();
    let record = |done: Option<&()>| {
        let is_decided = done.is_some() && broker.live_controller() == controller;
        for topic in topics {
            let outcome =
                match done.filter(|_| broker.metadata().state().topic(&topic.name).is_some()) {
                    Some(()) => Outcome::Success,
                    None if is_decided => Outcome::Failed("the topic was not created".into()),
                    None => Outcome::Unknown("no response".into()),
                };
            let change = Change {
                action: "AutoCreateTopics",
                resource: ("topic", &topic.name),
                details: "",
                outcome,
            };
            access.security.audit().change(access.identity, &change);
        }
    };
    observe(create, record).await;
}

/// Runs `init`, an InitProducerId for the transactional id `id`, and records it if a transaction is
/// open. Tools abort a transaction in that way.
pub(crate) async fn record_abort<T>(
    frontend: &KafkaFrontend,
    access: Access<'_>,
    id: &str,
    init: impl Future<Output = Result<T, ResponseError>>,
) -> Result<T, ResponseError> {
    let shard = frontend.transactions.shard_for_write(id).await?;
    let found = shard.read(|it| it.get(id).map(|it| (it.state, it.producer.id.0)));
    let Ok(Some((TransactionState::Ongoing, producer))) = found else {
        return init.await;
    };
    observe(init, |result| {
        let code = result.map(|it| it.as_ref().map_or_else(|error| error.code(), |_| 0));
        let mut out = Recorder::new(
            access.security.audit(),
            access.identity,
            "AbortTransaction",
            true,
        );
        out.add(("txn", id), code, || format!("producer_id={producer}"));
    })
    .await
}

/// The response in `reply`; `None` if the client gets none.
fn decode_response<R: Decodable + HeaderVersion + Message>(
    reply: Option<&Reply>,
    version: i16,
) -> Option<R> {
    let Reply::Now(parts, _) = reply? else {
        return None;
    };
    let frame = parts.first().filter(|it| it.len() >= FRAME_LEN_BYTES)?;
    // The responses of the versions that `kafka-protocol` lacks have the layout of its newest.
    let (mut bytes, version) = (frame.slice(FRAME_LEN_BYTES..), version.min(R::VERSIONS.max));
    ResponseHeader::decode(&mut bytes, R::header_version(version)).ok()?;
    R::decode(&mut bytes, version).ok()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::{pending, ready};
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn completed_and_cancelled_work_is_recorded_once() {
        let (recorded, context) = (
            RefCell::new(Vec::new()),
            &mut Context::from_waker(Waker::noop()),
        );
        let record = |result: Option<&u8>| recorded.borrow_mut().push(result.copied());
        assert!(
            Box::pin(observe(ready(7), record))
                .as_mut()
                .poll(context)
                .is_ready()
        );
        assert!(
            Box::pin(observe(pending(), record))
                .as_mut()
                .poll(context)
                .is_pending()
        );
        assert_eq!(*recorded.borrow(), [Some(7), None]);
    }
}
