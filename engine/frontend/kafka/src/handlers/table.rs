//! Maps each API to its handler. Every handler in the table has the signature
//!
//! ```text
//! async fn(&Arc<KafkaFrontend>, &Context<'_>, FooRequest) -> FooResponse
//! ```

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;

use highwater_protocol_kafka::message::Request;

use super::{
    acls, cluster, config_resources, configs, features, groups, metadata, offsets, producers,
    quorum, quotas, records, replicas, share, topics, transactions, users, versions,
};
use crate::context::Context;
use crate::dispatch::{Reply, encoded};
use crate::throttles::throttle_time_ms;
use crate::{KafkaFrontend, sasl};

/// Sets `throttle_time_ms` in the responses that have it.
macro_rules! throttled {
    (DescribeQuorum, $response:ident, $time:expr) => {
        $response
    };
    (WriteTxnMarkers, $response:ident, $time:expr) => {
        $response
    };
    ($api:ident, $response:ident, $time:expr) => {
        $response.with_throttle_time_ms(throttle_time_ms($time))
    };
}

macro_rules! handlers {
    ($($api:ident => $handler:path,)*) => {
        /// Returns a future that runs the handler of `request` and encodes its response.
        ///
        /// # Panics
        /// For Produce, Fetch and ShareFetch, whose handlers the dispatcher calls directly.
        pub(crate) fn handle<'a>(
            frontend: &'a Arc<KafkaFrontend>,
            context: &'a Context<'_>,
            request: Request,
        ) -> Pin<Box<dyn Future<Output = Reply> + 'a>> {
            let (broker, header) = (&frontend.broker, context.header);
            let rejection = match request {
                $(Request::$api(body) => {
                    return Box::pin(async move {
                        let response = $handler(frontend, context, body).await;
                        let response =
                            throttled!($api, response, context.throttles.time.record(frontend));
                        encoded(broker, header, &response)
                    });
                })*
                Request::SaslHandshake(_) => encoded(broker, header, &sasl::handshake_error()),
                Request::SaslAuthenticate(_) => {
                    encoded(broker, header, &sasl::unexpected_authenticate())
                }
                Request::CreateDelegationToken(_)
                | Request::RenewDelegationToken(_)
                | Request::ExpireDelegationToken(_)
                | Request::DescribeDelegationToken(_) => {
                    users::reject_token_request(broker, context)
                }
                Request::Produce(_) | Request::Fetch(_) | Request::ShareFetch(_) => {
                    unreachable!("not in the table")
                }
            };
            Box::pin(ready(rejection))
        }
    };
}

handlers! {
    CreateAcls => acls::create,
    DeleteAcls => acls::delete,
    DescribeAcls => acls::describe,
    AlterReplicaLogDirs => cluster::alter_log_dirs,
    DescribeCluster => cluster::describe,
    DescribeLogDirs => cluster::describe_log_dirs,
    ListConfigResources => config_resources::list,
    AlterConfigs => configs::alter,
    DescribeConfigs => configs::describe,
    IncrementalAlterConfigs => configs::alter_incrementally,
    UpdateFeatures => features::update,
    FindCoordinator => groups::find,
    DeleteGroups => groups::admin::delete,
    DescribeGroups => groups::admin::describe,
    ListGroups => groups::admin::list,
    ConsumerGroupDescribe => groups::consumer::describe,
    ConsumerGroupHeartbeat => groups::consumer::heartbeat,
    OffsetFetch => groups::fetch::fetch,
    Heartbeat => groups::members::heartbeat,
    JoinGroup => groups::members::join,
    LeaveGroup => groups::members::leave,
    SyncGroup => groups::members::sync,
    OffsetCommit => groups::offsets::commit,
    OffsetDelete => groups::offsets::delete,
    ShareGroupDescribe => groups::share::describe,
    ShareGroupHeartbeat => groups::share::heartbeat,
    DescribeShareGroupOffsets => groups::share_lag::describe,
    AlterShareGroupOffsets => groups::share_offsets::alter,
    DeleteShareGroupOffsets => groups::share_offsets::delete,
    DescribeTopicPartitions => metadata::describe_partitions,
    Metadata => metadata::handle,
    ListOffsets => offsets::list,
    OffsetForLeaderEpoch => offsets::for_leader_epoch,
    InitProducerId => producers::init,
    AddRaftVoter => quorum::add_voter,
    DescribeQuorum => quorum::describe,
    RemoveRaftVoter => quorum::remove_voter,
    UnregisterBroker => quorum::unregister,
    AlterClientQuotas => quotas::alter,
    DescribeClientQuotas => quotas::describe,
    DeleteRecords => records::delete,
    AlterPartitionReassignments => replicas::reassign,
    ElectLeaders => replicas::elect,
    ListPartitionReassignments => replicas::list_reassignments,
    ShareAcknowledge => share::acknowledge,
    CreatePartitions => topics::create_partitions,
    CreateTopics => topics::create,
    DeleteTopics => topics::delete,
    EndTxn => transactions::end,
    AddOffsetsToTxn => transactions::add::offsets,
    AddPartitionsToTxn => transactions::add::partitions,
    DescribeTransactions => transactions::admin::describe,
    ListTransactions => transactions::admin::list,
    TxnOffsetCommit => transactions::offsets::commit,
    DescribeProducers => transactions::partitions::describe_producers,
    WriteTxnMarkers => transactions::partitions::write_markers,
    AlterUserScramCredentials => users::alter,
    DescribeUserScramCredentials => users::describe,
    ApiVersions => versions::handle,
}
