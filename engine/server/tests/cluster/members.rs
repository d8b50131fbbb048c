//! Members of a consumer group whose coordinator has lost the quorum's majority.

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::join_group_request::JoinGroupRequestProtocol;
use highwater_protocol_kafka::message::messages::sync_group_request::SyncGroupRequestAssignment;
use highwater_protocol_kafka::message::messages::{
    ApiKey, FindCoordinatorRequest, FindCoordinatorResponse, GroupId, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use highwater_sim_runtime::TestRuntime;

use super::support::KafkaClient;
use super::{Node, begin, three_with_topic};

const SESSION: Duration = Duration::from_secs(6);

fn group() -> GroupId {
    GroupId(StrBytes::from_static_str("g"))
}

/// Waits until the group has a coordinator, and returns its broker id.
async fn coordinator(world: &TestRuntime) -> i32 {
    let mut client = KafkaClient::connect(world, "10.0.0.1:9092").await;
    let request = FindCoordinatorRequest::default().with_key(group().0);
    loop {
        client.send(ApiKey::FindCoordinator, 2, &request).await;
        let found: FindCoordinatorResponse = client.receive(ApiKey::FindCoordinator, 2).await;
        if found.error_code == 0 {
            return found.node_id.0;
        }
        world.sleep(Duration::from_millis(100)).await;
    }
}

/// Joins the group as its only member, and returns the member id.
async fn join(world: &TestRuntime, client: &mut KafkaClient) -> StrBytes {
    let protocol =
        JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range"));
    let request = JoinGroupRequest::default()
        .with_group_id(group())
        .with_session_timeout_ms(i32::try_from(SESSION.as_millis()).expect("short"))
        .with_rebalance_timeout_ms(30_000)
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![protocol]);
    let member = loop {
        client.send(ApiKey::JoinGroup, 3, &request).await;
        let joined: JoinGroupResponse = client.receive(ApiKey::JoinGroup, 3).await;
        if joined.error_code == 0 {
            break joined.member_id;
        }
        world.sleep(Duration::from_millis(100)).await;
    };
    let share = SyncGroupRequestAssignment::default()
        .with_member_id(member.clone())
        .with_assignment(Bytes::from_static(b"all"));
    let request = SyncGroupRequest::default()
        .with_group_id(group())
        .with_generation_id(1)
        .with_member_id(member.clone())
        .with_assignments(vec![share]);
    client.send(ApiKey::SyncGroup, 2, &request).await;
    let synced: SyncGroupResponse = client.receive(ApiKey::SyncGroup, 2).await;
    assert_eq!(synced.error_code, 0);
    member
}

async fn heartbeat(client: &mut KafkaClient, member: &StrBytes) -> i16 {
    let request = HeartbeatRequest::default()
        .with_group_id(group())
        .with_generation_id(1)
        .with_member_id(member.clone());
    client.send(ApiKey::Heartbeat, 2, &request).await;
    let response: HeartbeatResponse = client.receive(ApiKey::Heartbeat, 2).await;
    response.error_code
}

#[test]
fn members_stay_in_the_group_while_their_coordinator_has_no_quorum() {
    let world = TestRuntime::new(18);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let number = coordinator(&world).await;
        // The client is on a machine that is not killed.
        let service = world.machine(9);
        let mut client = KafkaClient::connect(&service, &format!("10.0.0.{number}:9092")).await;
        let member = join(&world, &mut client).await;
        assert_eq!(heartbeat(&mut client, &member).await, 0);
        let stays = nodes.remove(usize::try_from(number - 1).expect("a node"));
        let others = nodes.into_iter().map(|node| {
            drop(node.broker);
            node.runtime.kill()
        });
        let others: Vec<TestRuntime> = others.collect();
        for _ in 0..10 {
            world.sleep(SESSION / 3).await;
            let code = heartbeat(&mut client, &member).await;
            assert!([0, 15].contains(&code), "{code}: COORDINATOR_NOT_AVAILABLE");
        }
        let numbers = (1..=3).filter(|node| i64::from(*node) != i64::from(number));
        let starting: Vec<_> = others
            .iter()
            .zip(numbers)
            .map(|(runtime, node)| begin(runtime, node, 3))
            .collect();
        let mut nodes = vec![stays];
        for (started, runtime) in starting.into_iter().zip(others) {
            let broker = started.await.expect("it starts");
            nodes.push(Node { runtime, broker });
        }
        let code = loop {
            match heartbeat(&mut client, &member).await {
                15 => world.sleep(Duration::from_millis(100)).await,
                code => break code,
            }
        };
        assert_eq!(code, 0, "the member is still in the group");
    });
}
