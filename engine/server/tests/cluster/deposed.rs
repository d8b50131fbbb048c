//! An isolated leader does not know that it was deposed, and clients can still reach it. Its
//! responses must never take a client back to an earlier state.

use highwater_protocol_kafka::message::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use highwater_protocol_kafka::message::messages::offset_fetch_request::OffsetFetchRequestTopic;
use highwater_protocol_kafka::message::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use highwater_protocol_kafka::message::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, GroupId, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use highwater_runtime::task::timeout;
use highwater_types::LeaderEpoch;

use super::*;

const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const NOT_COORDINATOR: i16 = 16;
const NOT_LEADER: i16 = 6;
const REQUEST_TIMED_OUT: i16 = 7;
const OUT_OF_ORDER: i16 = 45;

/// The machine that runs the test clients. A broker that is isolated from its peers remains
/// reachable from it.
const CLIENTS: u8 = 9;

fn group() -> GroupId {
    GroupId(StrBytes::from_static_str("g"))
}

pub(super) async fn client_of(world: &TestRuntime, node: BrokerId) -> KafkaClient {
    KafkaClient::connect(&world.machine(CLIENTS), &format!("10.0.0.{node}:9092")).await
}

/// Returns the group's coordinator, or the error code, from FindCoordinator.
async fn coordinator(client: &mut KafkaClient) -> Result<BrokerId, i16> {
    let request = FindCoordinatorRequest::default().with_key(group().0);
    client.send(ApiKey::FindCoordinator, 3, &request).await;
    let response: FindCoordinatorResponse = client.receive(ApiKey::FindCoordinator, 3).await;
    match response.error_code {
        0 => Ok(BrokerId(response.node_id.0.cast_unsigned())),
        error => Err(error),
    }
}

async fn commit(client: &mut KafkaClient, offset: i64) -> i16 {
    let partition = OffsetCommitRequestPartition::default()
        .with_partition_index(0)
        .with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    client.send(ApiKey::OffsetCommit, 7, &request).await;
    let response: OffsetCommitResponse = client.receive(ApiKey::OffsetCommit, 7).await;
    response.topics[0].partitions[0].error_code
}

async fn committed(client: &mut KafkaClient) -> Result<i64, i16> {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(name("t"))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(group())
        .with_topics(Some(vec![topic]));
    client.send(ApiKey::OffsetFetch, 5, &request).await;
    let response: OffsetFetchResponse = client.receive(ApiKey::OffsetFetch, 5).await;
    match response.error_code {
        0 => Ok(response.topics[0].partitions[0].committed_offset),
        error => Err(error),
    }
}

/// Commits `offset` at the group's current coordinator, with retries, and returns that broker.
async fn commit_somewhere(world: &TestRuntime, requested: BrokerId, offset: i64) -> BrokerId {
    let limit = world.mono() + LIMIT;
    loop {
        assert!(
            world.mono() < limit,
            "no coordinator accepts offset {offset}"
        );
        let found = coordinator(&mut client_of(world, requested).await).await;
        if let Ok(found) = found
            && commit(&mut client_of(world, found).await, offset).await == 0
        {
            return found;
        }
        world.sleep(Duration::from_millis(50)).await;
    }
}

/// Transfers the controller role to `node` if `gets_it`, and to another node otherwise.
async fn pass_control(world: &TestRuntime, nodes: &[Node], node: BrokerId, gets_it: bool) {
    until(world, "the intended node is the controller", || {
        let controller = nodes
            .iter()
            .find(|node| node.broker.metadata().is_controller());
        let Some(controller) = controller.map(|node| node.broker.metadata()) else {
            return false;
        };
        if (controller.broker() == node) == gets_it {
            return true;
        }
        let successor = if gets_it { node } else { other(node) };
        controller.quorum().transfer(successor);
        false
    })
    .await;
}

fn other(node: BrokerId) -> BrokerId {
    BrokerId(node.0 % 3 + 1)
}

/// Isolates `node` from the other brokers, but not from clients.
pub(super) fn isolate(world: &TestRuntime, node: BrokerId) {
    let node = u8::try_from(node.0).expect("a small id");
    for other in (1..=3).filter(|other| *other != node) {
        world.sim_net().block(node, other);
        world.sim_net().block(other, node);
    }
}

#[test]
fn a_deposed_coordinator_returns_no_stale_offsets() {
    for (seed, controls) in [(20, false), (21, true)] {
        let world = TestRuntime::new(seed);
        world.block_on(async {
            let nodes = three_with_topic(&world).await;
            let old = commit_somewhere(&world, BrokerId(1), 5).await;
            pass_control(&world, &nodes, old, controls).await;
            let mut client = client_of(&world, old).await;
            assert_eq!(committed(&mut client).await, Ok(5));
            isolate(&world, old);
            let new = commit_somewhere(&world, other(old), 7).await;
            assert_ne!(new, old);
            assert_eq!(committed(&mut client).await, Err(NOT_COORDINATOR));
            // A client may be connected to this broker only, and discovers the others through the
            // coordinator that this broker returns.
            let named = coordinator(&mut client).await;
            assert!(named.is_ok_and(|named| named != old), "{named:?}");
        });
    }
}

/// Fetches from offset `from` with `current` as the current leader epoch and `last` as the last
/// fetched epoch. Returns the error code.
async fn fetch(
    client: &mut KafkaClient,
    from: i64,
    current: LeaderEpoch,
    last: LeaderEpoch,
) -> i16 {
    let partition = FetchPartition::default()
        .with_current_leader_epoch(current.wire())
        .with_fetch_offset(from)
        .with_last_fetched_epoch(last.wire())
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(name("t"))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_replica_id(kafka_protocol::messages::BrokerId(-1))
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    client.send(ApiKey::Fetch, 12, &request).await;
    client.fetched().await.error_code
}

/// Sends OffsetForLeaderEpoch for `epoch`. Returns the error code and the end offset.
async fn epoch_end(
    client: &mut KafkaClient,
    current: LeaderEpoch,
    epoch: LeaderEpoch,
) -> (i16, i64) {
    let partition = OffsetForLeaderPartition::default()
        .with_current_leader_epoch(current.wire())
        .with_leader_epoch(epoch.wire());
    let topic = OffsetForLeaderTopic::default()
        .with_topic(name("t"))
        .with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    client.send(ApiKey::OffsetForLeaderEpoch, 3, &request).await;
    let response: OffsetForLeaderEpochResponse =
        client.receive(ApiKey::OffsetForLeaderEpoch, 3).await;
    let response = &response.topics[0].partitions[0];
    (response.error_code, response.end_offset)
}

#[test]
fn a_deposed_leader_causes_no_consumer_offset_reset() {
    let world = TestRuntime::new(22);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let before = partition(&nodes[0], "t");
        let old = before.leader.expect("a leader");
        let mut client = client_of(&world, old).await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        isolate(&world, old);
        let witness = &nodes[other(old).0 as usize - 1];
        until(&world, "another broker leads", || {
            partition(witness, "t").leader_epoch > before.leader_epoch
        })
        .await;
        let now = partition(witness, "t");
        let new = now.leader.expect("a leader");
        let mut reader = client_of(&world, new).await;
        assert_eq!(reader.produce("t", &batch_of(&["b"])).await.error_code, 0);
        assert_eq!(reader.read("t", 0).await.len(), 2);
        let (current, last) = (before.leader_epoch, now.leader_epoch);
        let code = fetch(&mut client, 2, current, last).await;
        assert_eq!(code, NOT_LEADER_OR_FOLLOWER);
        let end = epoch_end(&mut client, current, last).await;
        assert_eq!(end, (NOT_LEADER_OR_FOLLOWER, -1));
        // The same for a client that sends no epochs.
        client.send_fetch("t", 2, 0).await;
        assert_eq!(client.fetched().await.error_code, NOT_LEADER_OR_FOLLOWER);
    });
}

#[test]
fn a_leader_epoch_from_a_deleted_topic_causes_an_offset_reset() {
    const OFFSET_OUT_OF_RANGE: i16 = 1;
    let world = TestRuntime::new(23);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let state = partition(&nodes[0], "t");
        let mut client = client_of(&world, state.leader.expect("a leader")).await;
        let later = LeaderEpoch(state.leader_epoch.0 + 3);
        let code = fetch(&mut client, 0, state.leader_epoch, later).await;
        assert_eq!(code, OFFSET_OUT_OF_RANGE);
        let end = epoch_end(&mut client, state.leader_epoch, later).await;
        assert_eq!(end, (0, -1));
    });
}

#[test]
fn an_offset_commit_that_cannot_be_replicated_fails_in_time() {
    let world = TestRuntime::new(24);
    world.block_on(async {
        let _nodes = three_with_topic(&world).await;
        let old = commit_somewhere(&world, BrokerId(1), 5).await;
        let mut client = client_of(&world, old).await;
        isolate(&world, old);
        let limit = Duration::from_secs(6);
        let response = timeout(&world, limit, commit(&mut client, 6)).await;
        assert_eq!(response, Some(COORDINATOR_NOT_AVAILABLE));
    });
}

#[test]
fn a_failed_controllers_session_timeout_runs_during_the_election() {
    for seed in 25..30 {
        let world = TestRuntime::new(seed);
        world.block_on(async {
            let nodes = three_with_topic(&world).await;
            let before = partition(&nodes[0], "t");
            let old = before.leader.expect("a leader");
            pass_control(&world, &nodes, old, true).await;
            world.sleep(Duration::from_secs(1)).await;
            let cut_at = world.mono();
            isolate(&world, old);
            let witness = &nodes[other(old).0 as usize - 1];
            until(&world, "another broker leads", || {
                partition(witness, "t").leader_epoch > before.leader_epoch
            })
            .await;
            // An election takes up to 1 s, and the session timeout is 1.5 s.
            let took = world.mono() - cut_at;
            assert!(took < Duration::from_millis(1_950), "{took:?}");
        });
    }
}

/// The next leader may have no state for the producer, and would accept any batch as its first.
#[test]
fn no_batch_is_forwarded_ahead_of_one_that_the_deposed_leader_appended() {
    let world = TestRuntime::new(24);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader");
        let mut client = client_of(&world, leader).await;
        let batch = |sequence| batch_of(&["a"]).with_producer(1 << 40, 0, sequence);
        isolate(&world, leader);
        assert_eq!(
            client.produce("t", &batch(0)).await.error_code,
            REQUEST_TIMED_OUT
        );
        for other in (1..=3).filter(|other| *other != leader.0) {
            let (old, other) = (leader.0 as u8, other as u8);
            world.sim_net().unblock(old, other);
            world.sim_net().unblock(other, old);
        }
        let old = &nodes[leader.0 as usize - 1];
        until(&world, "the old leader learns of its successor", || {
            partition(old, "t")
                .leader
                .is_some_and(|next| next != leader)
        })
        .await;
        // The connection to the new leader may have to be reestablished.
        while client.produce("t", &batch_of(&["b"])).await.error_code != 0 {
            world.sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(client.produce("t", &batch(1)).await.error_code, NOT_LEADER);
        for sequence in [0, 1] {
            let response = client.produce("t", &batch(sequence)).await;
            assert_eq!(response.error_code, 0, "{sequence}");
        }
    });
}

#[test]
fn a_deposed_leader_does_not_return_out_of_order_sequence_number() {
    let world = TestRuntime::new(23);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader");
        let mut client = client_of_leader(&world, &nodes, "t").await;
        // The producer's first batches went to another leader.
        let batch = batch_of(&["a"]).with_producer(1 << 40, 0, 5);
        assert_eq!(client.produce("t", &batch).await.error_code, OUT_OF_ORDER);
        isolate(&world, leader);
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(client.produce("t", &batch).await.error_code, NOT_LEADER);
    });
}
