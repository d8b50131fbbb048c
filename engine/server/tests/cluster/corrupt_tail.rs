//! All brokers crash, and the tail of one log is corrupt: that replica must not become the leader.

use highwater_metadata::state::Election;

use super::*;

/// Returns the position of the last byte before the preallocated space of the segment at `path`.
fn end_of(machine: &TestRuntime, path: &str) -> u64 {
    let end = machine.sim_disk().peek(path, |bytes| {
        bytes.iter().rposition(|byte| *byte != 0).expect("records")
    });
    end.expect("it is there") as u64
}

type Crash = fn(TestRuntime) -> TestRuntime;

/// After a kill the corruption is detectable, and the partition waits indefinitely for the other
/// replica.
const KILL: (Crash, Duration) = (|machine| machine.kill(), Duration::from_secs(20));

/// After a power loss the corruption looks like a torn write, and the partition waits to compare
/// the two logs.
const POWER_LOSS: (Crash, Duration) = (
    |machine| machine.power_loss(Tear::default()),
    Duration::from_secs(20),
);

/// Crashes all brokers when two replicas hold two records each, and checks that no record is lost.
/// `corruption` corrupts the first replica's log, and the second replica's broker starts after
/// `late`.
fn survives(
    seed: u64,
    pause: Duration,
    (crash, late): (Crash, Duration),
    corruption: fn(&TestRuntime, &str),
) {
    let world = TestRuntime::new(seed);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        make_on(&world, &[1, 2], Some("2"), "u").await;
        let mut client = client_of_leader(&world, &nodes, "u").await;
        for value in ["a", "b"] {
            assert_eq!(client.produce("u", &batch_of(&[value])).await.error_code, 0);
        }
        until(&world, "both replicas have all records", || {
            partition(&nodes[0], "u").in_sync.len() == 2 && log_end(&nodes[1], "u") == 2
        })
        .await;
        world.sleep(pause).await;
        let machines = nodes.into_iter().map(|node| {
            drop(node.broker);
            crash(node.runtime)
        });
        let machines: Vec<TestRuntime> = machines.collect();
        corruption(&machines[0], "u-0/0.msg");

        // The broker with the corrupt log starts first.
        let [first, third] = [1, 3].map(|node: u32| begin(&machines[node as usize - 1], node, 3));
        let third = third.await.expect("it starts");
        world.sleep(late).await;
        let _late = begin(&machines[1], 2, 3).await.expect("it starts");
        let _first = first.await.expect("it starts");
        until(
            &world,
            "a leader exists and both replicas are in the ISR",
            || {
                let known = third.metadata().state();
                let known = &known.topic("u").expect("it is known").partitions[0];
                known.leader.is_some() && known.in_sync.len() == 2
            },
        )
        .await;
        let known = third.metadata().state();
        let leader = known.topic("u").expect("it is known").partitions[0].leader;
        let address = format!("10.0.0.{}:9092", leader.expect("a leader"));
        let mut client = KafkaClient::connect(&world, &address).await;
        let all = [(0, "a".to_owned()), (1, "b".to_owned())];
        assert_eq!(client.read("u", 0).await, all);
    });
}

#[test]
fn a_replica_with_a_bit_flip_in_its_tail_yields_leadership() {
    for crash in [KILL, POWER_LOSS] {
        survives(43, Duration::ZERO, crash, |machine, path| {
            assert!(machine.sim_disk().corrupt(path, end_of(machine, path), 0));
        });
    }
}

#[test]
fn a_replica_that_lost_its_tail_yields_leadership() {
    // After the pause, the checkpoint shows that the log was longer.
    survives(44, Duration::from_secs(5), KILL, |machine, path| {
        let file = machine.disk().open(path).expect("it is there");
        file.truncate(end_of(machine, path) / 2)
            .expect("a sound disk");
    });
}

#[test]
fn a_partition_waits_for_a_lost_replica_until_an_operator_elects_a_leader() {
    let world = TestRuntime::new(45);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        make_on(&world, &[1, 2], Some("2"), "u").await;
        let mut client = client_of_leader(&world, &nodes, "u").await;
        assert_eq!(client.produce("u", &batch_of(&["a"])).await.error_code, 0);
        let machines = nodes.into_iter().map(|node| POWER_LOSS.0(node.runtime));
        let machines: Vec<TestRuntime> = machines.collect();

        let [first, third] = [1, 3].map(|node: u32| begin(&machines[node as usize - 1], node, 3));
        let nodes = [(0, first.await), (2, third.await)].map(|(at, broker)| Node {
            runtime: machines[at].clone(),
            broker: broker.expect("it starts"),
        });
        world.sleep(Duration::from_secs(30)).await;
        assert_eq!(partition(&nodes[0], "u").leader, None);
        assert_eq!(machines[0].marked("partition.awaits-replica"), 1);
        let health = nodes[0].broker.server().health().reasons[0].to_string();
        assert!(health.contains("waiting for broker 2."), "{health}");
        assert!(health.contains("Affected: u-0."), "{health}");
        let mut client = client_of_leader(&world, &nodes[..1], "t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);

        let mut all = nodes.iter().map(|node| node.broker.metadata());
        let controller = all
            .find(|it| it.is_controller())
            .expect("two voters are up");
        let id = controller.state().topic("u").expect("it is known").id;
        let elected = controller.elect(&[Election::Unclean.of(id, 0)]).await;
        assert_eq!(elected.expect("it is committed"), [Ok(())]);
        until(&world, "it leads", || {
            partition(&nodes[0], "u").leader == Some(BrokerId(1))
        })
        .await;
        // The high watermark advances only once the ISR has `min.insync.replicas` members again.
        wipe(&machines[1]);
        let _replaced = begin(&machines[1], 2, 3).await.expect("it starts");
        until(&world, "the new replica is in the ISR", || {
            partition(&nodes[0], "u").in_sync.len() == 2
        })
        .await;
        let mut client = client_of_leader(&world, &nodes, "u").await;
        assert_eq!(client.read("u", 0).await, [(0, "a".to_owned())]);
    });
}
