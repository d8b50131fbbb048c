//! A batch that may be in a log gets REQUEST_TIMED_OUT. NOT_LEADER_OR_FOLLOWER means that the batch
//! was not appended, and makes the producer refresh its metadata.

use super::deposed::{client_of, isolate};
use super::*;

const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const REQUEST_TIMED_OUT: i16 = 7;

/// Sends a batch to an isolated leader, and applies `fault` once the batch is appended. Checks that
/// the outcome is reported as unknown with `reason`, and that an immediate retry is rejected with
/// `retry_error` without being appended.
fn check_appended_batch(fault: impl Fn(&Node), reason: &str, retry_error: i16) {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader");
        let node = &nodes[leader.0 as usize - 1];
        let mut client = client_of(&world, leader).await;
        isolate(&world, leader);
        client.send_batch("t", &batch_of(&["a"]), -1).await;
        until(&world, "the batch is appended", || log_end(node, "t") == 1).await;
        fault(node);
        let response = client.produced().await;
        assert_eq!(response.error_code, REQUEST_TIMED_OUT, "{response:?}");
        let message = response.error_message.expect("an error message");
        assert!(message.contains(reason), "{message}");
        let retry = client.produce("t", &batch_of(&["a"])).await;
        assert_eq!(retry.error_code, retry_error, "{retry:?}");
        assert_eq!(log_end(node, "t"), 1);
    });
}

#[test]
fn the_outcome_is_unknown_if_the_lease_expires_after_the_append() {
    check_appended_batch(|_| {}, "isolated", NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn the_outcome_is_unknown_if_the_leader_resigns_after_the_append() {
    let resign = |node: &Node| {
        let catalog = node.broker.catalog();
        let replica = catalog.named("t").expect("it is served").partitions[0].online();
        replica
            .expect("it is online")
            .resign_from(partition(node, "t").leader_epoch);
    };
    check_appended_batch(resign, "leadership was lost", NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn the_outcome_of_a_forwarded_batch_is_unknown_only_if_it_was_sent() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader");
        let node = &nodes[leader.0 as usize - 1];
        let follower = BrokerId(leader.0 % 3 + 1);
        let mut client = client_of(&world, follower).await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        // The request reaches the leader, and its response is lost.
        world.sim_net().block(leader.0 as u8, follower.0 as u8);
        client.send_batch("t", &batch_of(&["b"]), -1).await;
        until(&world, "the batch is appended", || log_end(node, "t") == 2).await;
        isolate(&world, follower);
        assert_eq!(client.produced().await.error_code, REQUEST_TIMED_OUT);
        let retry = client.produce("t", &batch_of(&["b"])).await;
        assert_eq!(retry.error_code, NOT_LEADER_OR_FOLLOWER);
        assert_eq!(log_end(node, "t"), 2);
    });
}
