//! Unfencing of a broker, and the responses of a lagging follower.

use super::*;

fn is_fenced(at: &Node, node: BrokerId) -> bool {
    let state = at.broker.metadata().state();
    state.broker(node).expect("it is registered").fenced
}

#[test]
fn a_fenced_broker_is_unfenced_only_after_its_metadata_has_caught_up() {
    let world = TestRuntime::new(30);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let controls = |node: &&Node| node.broker.metadata().is_controller();
        let controller = nodes.iter().find(controls).expect("there is one");
        let to = controller.broker.metadata().broker();
        let (silent, third) = (BrokerId(to.0 % 3 + 1), BrokerId((to.0 + 1) % 3 + 1));
        let number = |node: BrokerId| u8::try_from(node.0).expect("a small id");
        let ways = [(silent, to), (to, silent), (silent, third), (third, silent)];
        let ways = ways.map(|(from, to)| (number(from), number(to)));
        ways.iter()
            .for_each(|(from, to)| world.sim_net().block(*from, *to));
        until(&world, "it is fenced", || is_fenced(controller, silent)).await;
        make(&world, to.0, "u").await;
        // The controller receives the fenced broker's heartbeats again, but the broker receives
        // nothing yet.
        world.sim_net().unblock(ways[0].0, ways[0].1);
        world.sleep(Duration::from_secs(1)).await;
        assert!(
            is_fenced(controller, silent),
            "unfenced with stale metadata"
        );
        ways[1..]
            .iter()
            .for_each(|(from, to)| world.sim_net().unblock(*from, *to));
        until(&world, "it is unfenced", || !is_fenced(controller, silent)).await;
        let state = nodes[silent.0 as usize - 1].broker.metadata().state();
        assert!(state.topic("u").is_some());
    });
}

#[test]
fn a_lagging_follower_does_not_return_offset_out_of_range() {
    let world = TestRuntime::new(31);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader");
        let follower = leader.0 % 3 + 1;
        let mut client = KafkaClient::connect(&world, &format!("10.0.0.{follower}:9092")).await;
        // An offset that the leader may have assigned, from a client that sends no leader epoch.
        client.send_fetch("t", 5, 0).await;
        assert_eq!(
            client.fetched().await.error_code,
            6,
            "NOT_LEADER_OR_FOLLOWER"
        );
    });
}
