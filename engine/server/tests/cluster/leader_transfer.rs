//! Planned changes of a leader whose followers are behind.

use highwater_metadata::CommitError;
use highwater_metadata::state::{Election, ElectionRequest};
use highwater_protocol_kafka::batch::{self, Codec};
use highwater_types::TopicIdPartition;

use super::grown::set;
use super::*;

/// The high watermark does not advance under min ISR, so only the follower's position shows that it has the record.
#[test]
fn a_drained_leader_under_min_isr_hands_over_at_once_to_a_follower_that_returns() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let mut nodes = start_all(&world, 3).await;
        super::health::until_all_ok(&world, &nodes).await;
        make_on(&world, &[1, 3], Some("2"), "t").await;
        let dead = nodes.pop().expect("there are three");
        drop(dead.broker);
        let runtime = dead.runtime.kill();
        until(&world, "the ISR shrinks", || {
            partition(&nodes[0], "t").in_sync.len() == 1
        })
        .await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        let records = batch::write(&batch_of(&["a"]), Codec::None).freeze();
        client.send_batches("t", &[&[0]], &records, 1).await;
        assert_eq!(client.produced().await.error_code, 0);
        set(&mut client, "1", "broker.drained", "true").await;

        let broker = begin(&runtime, 3, 3).await.expect("it starts");
        nodes.push(Node { runtime, broker });
        until(&world, "broker 3 leads", || {
            partition(&nodes[0], "t").leader == Some(BrokerId(3))
        })
        .await;
        assert!(
            nodes
                .iter()
                .all(|node| node.runtime.marked("transfer.overdue") == 0)
        );
        assert_eq!(log_end(&nodes[2], "t"), 1);
    });
}

#[test]
fn an_election_fails_while_the_followers_lack_acknowledged_records() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let nodes = start_all(&world, 3).await;
        super::health::until_all_ok(&world, &nodes).await;
        make_on(&world, &[1, 2], None, "t").await;
        give_control(&world, &nodes, 3).await;
        let metadata = nodes[2].broker.metadata();
        let key = TopicIdPartition::new(metadata.state().topic("t").unwrap().id, 0);
        let mut client = client_of_leader(&world, &nodes, "t").await;
        world.sim_net().block(1, 2);
        let records = batch::write(&batch_of(&["a"]), Codec::None).freeze();
        client.send_batches("t", &[&[0]], &records, 1).await;
        assert_eq!(client.produced().await.error_code, 0);

        let election = [ElectionRequest {
            partition: key,
            election: Election::To(BrokerId(2)),
        }];
        assert_eq!(
            metadata.elect(&election).await,
            Err(CommitError::FollowersBehind)
        );
        assert_eq!(partition(&nodes[2], "t").leader, Some(BrokerId(1)));
        world.sim_net().unblock(1, 2);
        until(&world, "the follower catches up", || {
            log_end(&nodes[1], "t") == 1 && partition(&nodes[2], "t").in_sync.len() == 2
        })
        .await;
        metadata.elect(&election).await.unwrap().remove(0).unwrap();
        assert_eq!(partition(&nodes[2], "t").leader, Some(BrokerId(2)));
    });
}

#[test]
fn a_stopping_leader_leaves_its_partition_to_the_most_complete_follower() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let nodes = start_all(&world, 3).await;
        super::health::until_all_ok(&world, &nodes).await;
        make_on(&world, &[1, 2, 3], None, "t").await;
        give_control(&world, &nodes, 3).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        world.sim_net().block(1, 2);
        let records = batch::write(&batch_of(&["a"]), Codec::None).freeze();
        client.send_batches("t", &[&[0]], &records, 1).await;
        assert_eq!(client.produced().await.error_code, 0);

        nodes[0].broker.server().stop().await.expect("it stops");
        assert_eq!(partition(&nodes[2], "t").leader, Some(BrokerId(3)));
        until(&world, "the other follower copies the record", || {
            log_end(&nodes[1], "t") == 1
        })
        .await;
    });
}
