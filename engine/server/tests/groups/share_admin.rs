//! The admin APIs of share groups, and the failover of their coordinator.

use std::sync::Arc;

use highwater_broker::access::Router;
use highwater_frontend_kafka::peer::AccessShareState;
use highwater_testbed::{TestBroker, TestCluster, batch_of};
use highwater_types::{
    DeliveryState, Offset, ShareRange, ShareStateRequest, ShareStateResponse, TopicIdPartition,
};

use super::*;
use crate::support::share_admin::{alter, call, delete_offsets, describe, heartbeat, offsets};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const INVALID_REQUEST: i16 = 42;
const NON_EMPTY_GROUP: i16 = 68;
const GROUP_ID_NOT_FOUND: i16 = 69;

fn run(test: impl AsyncFnOnce(&mut KafkaClient)) {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        client.produce("t", &batch_of(&["x"; 5])).await;
        test(&mut client).await;
    });
}

#[test]
fn offsets_change_only_while_the_group_is_empty() {
    run(async |client| {
        assert_eq!(delete_offsets(client, "t").await, GROUP_ID_NOT_FOUND);
        assert_eq!(alter(client, "u", 2).await, UNKNOWN_TOPIC_OR_PARTITION);
        assert_eq!(alter(client, "t", -2).await, INVALID_REQUEST);
        assert_eq!(alter(client, "t", 2).await, 0);
        heartbeat(client, "t", 0).await;
        assert_eq!(alter(client, "t", 3).await, NON_EMPTY_GROUP);
        assert_eq!(delete_offsets(client, "t").await, NON_EMPTY_GROUP);
        assert_eq!(offsets(client, None).await, Ok(vec![(2, 3)]));
        heartbeat(client, "t", -1).await;
        assert_eq!(delete_offsets(client, "t").await, 0);
        assert_eq!(
            delete_offsets(client, "t").await,
            UNKNOWN_TOPIC_OR_PARTITION
        );
        assert_eq!(offsets(client, Some("t")).await, Ok(vec![(-1, -1)]));
    });
}

#[test]
fn a_share_group_is_listed_described_and_deleted() {
    run(async |client| {
        for (epoch, state, deleted) in [(0, "Stable", NON_EMPTY_GROUP), (-1, "Empty", 0)] {
            heartbeat(client, "t", epoch).await;
            let list = ListGroupsRequest::default().with_types_filter(vec![text("share")]);
            let listed = call(client, 5, list).await.groups.remove(0);
            assert_eq!(
                (&*listed.protocol_type, &*listed.group_state),
                ("share", state)
            );
            assert_eq!(&*describe(client).await.assignor_name, "simple");
            assert_eq!(
                client.consumer_group("g").await.error_code,
                GROUP_ID_NOT_FOUND
            );
            let delete = DeleteGroupsRequest::default().with_groups_names(vec![group()]);
            assert_eq!(call(client, 2, delete).await.results[0].error_code, deleted);
        }
        assert_eq!(client.commit("g", "t", 1).await, 0);
        assert_eq!(describe(client).await.error_code, GROUP_ID_NOT_FOUND);
    });
}

#[test]
fn find_coordinator_validates_the_key_of_a_share_partition() {
    run(async |client| {
        let keys = ["a:b:AAAAAAAAAAAAAAAAAAAAAQ:0", "g"].map(text).to_vec();
        let find = FindCoordinatorRequest::default()
            .with_key_type(2)
            .with_coordinator_keys(keys);
        let found = call(client, 6, find).await.coordinators;
        assert_eq!(
            (found[0].error_code, found[1].error_code),
            (0, INVALID_REQUEST)
        );
    });
}

/// Sends `request` for the partition of `t` from `broker` to the coordinator.
async fn access(broker: &TestBroker, request: ShareStateRequest) -> ShareStateResponse {
    let key = |topic| TopicIdPartition::new(broker.metadata().state().topic(topic).unwrap().id, 0);
    let call = AccessShareState {
        group: "g".to_owned(),
        partition: key("t"),
        request,
    };
    let router = Router::shared(Arc::clone(broker));
    router
        .call_leader(key("__consumer_offsets"), call, Duration::from_secs(5))
        .await
        .unwrap()
}

#[test]
fn members_loads_and_states_survive_the_failover_of_the_coordinator() {
    let world = TestRuntime::new(1);
    world.block_on(Box::pin(async {
        let settings = [
            ("default.replication.factor", "3"),
            ("offsets.topic.num.partitions", "1"),
        ];
        let cluster = TestCluster::start(&world, 3, &settings).await;
        for topic in ["t", "__consumer_offsets"] {
            world.sleep(Duration::from_secs(5)).await;
            cluster.kafka_client(1).await.auto_create(topic).await;
        }
        world.sleep(Duration::from_secs(5)).await;
        let partition = |node, topic| {
            cluster
                .broker(node)
                .metadata()
                .state()
                .topic(topic)
                .unwrap()
                .partitions[0]
                .clone()
        };
        let leader = |node, topic| partition(node, topic).leader.unwrap().0 as u8;
        cluster
            .kafka_client(leader(1, "t"))
            .await
            .produce("t", &batch_of(&["x"; 5]))
            .await;
        let old = leader(1, "__consumer_offsets");
        let (client, other) = (&mut cluster.kafka_client(old).await, old % 3 + 1);
        assert_eq!(alter(client, "t", 1).await, 0);
        let epoch = heartbeat(client, "t", 0).await.member_epoch;
        let (sender, leader_epoch) = (cluster.broker(other), partition(1, "t").leader_epoch);
        let loaded = access(sender, ShareStateRequest::Load { leader_epoch }).await;
        let ShareStateResponse::Loaded {
            load,
            state: Some(mut state),
        } = loaded
        else {
            panic!("{loaded:?}")
        };
        state.ranges.push(ShareRange {
            start: Offset(2),
            end: Offset(4),
            state: DeliveryState::Complete,
        });
        access(
            sender,
            ShareStateRequest::Write {
                load,
                sequence: 1,
                state,
            },
        )
        .await;

        let _ = cluster.broker(old).machine().kill();
        world.sleep(Duration::from_secs(20)).await;

        let client = &mut cluster
            .kafka_client(leader(other, "__consumer_offsets"))
            .await;
        let response = heartbeat(client, "t", epoch).await;
        assert_eq!((response.error_code, response.member_epoch), (0, epoch));
        assert_eq!(offsets(client, None).await, Ok(vec![(1, 2)]));
        assert_eq!(
            access(sender, ShareStateRequest::Verify { load }).await,
            ShareStateResponse::Current
        );
    }));
}
