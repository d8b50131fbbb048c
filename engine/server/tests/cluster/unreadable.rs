//! All brokers are killed, and one cannot read its log afterwards: a readable replica becomes the
//! leader.

use super::*;

#[test]
fn an_unreadable_replica_yields_leadership() {
    let world = TestRuntime::new(41);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        make_on(&world, &[1, 2], Some("1"), "u").await;
        let mut client = client_of_leader(&world, &nodes, "u").await;
        assert_eq!(client.produce("u", &batch_of(&["a"])).await.error_code, 0);
        until(&world, "both have it", || {
            partition(&nodes[0], "u").in_sync.len() == 2 && log_end(&nodes[1], "u") == 1
        })
        .await;
        let machines = nodes.into_iter().map(|node| {
            drop(node.broker);
            node.runtime.kill()
        });
        let machines: Vec<TestRuntime> = machines.collect();
        assert!(machines[0].sim_disk().make_unreadable("u-0/0.msg", 0, 512));

        // The broker with the bad sector starts first.
        let early = [1, 3].map(|node: u32| begin(&machines[node as usize - 1], node, 3));
        let mut started = Vec::new();
        for broker in early {
            started.push(broker.await.expect("it starts"));
        }
        let known = || {
            started[1]
                .metadata()
                .state()
                .topic("u")
                .expect("it is known")
                .partitions[0]
                .clone()
        };
        until(&world, "the unreadable replica has left the ISR", || {
            known().in_sync == [BrokerId(2)]
        })
        .await;
        let _late = begin(&machines[1], 2, 3).await.expect("it starts");
        until(&world, "the intact replica leads", || {
            known().leader == Some(BrokerId(2))
        })
        .await;
        let mut client = KafkaClient::connect(&world, "10.0.0.2:9092").await;
        assert_eq!(client.read("u", 0).await, [(0, "a".to_owned())]);

        until(
            &world,
            "the unreadable replica has rejoined the ISR",
            || known().in_sync.contains(&BrokerId(1)),
        )
        .await;
    });
}
