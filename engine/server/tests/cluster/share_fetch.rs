//! A share partition whose leader or group coordinator fails.

use super::deposed::isolate;
use super::*;
use crate::support::quotas::{TOPIC, configure};
use crate::support::share::*;

const NOT_LEADER_OR_FOLLOWER: i16 = 6;

/// The brokers by their first roles for the group `g` and the topic `u`.
struct Roles {
    coordinator: BrokerId,
    leader: BrokerId,
    follower: BrokerId,
}

async fn connect(world: &TestRuntime, node: BrokerId) -> KafkaClient {
    // The machine of `world` is that of broker 1, which a test may isolate.
    KafkaClient::connect(&world.machine(9), &format!("10.0.0.{node}:9092")).await
}

async fn member(world: &TestRuntime, node: BrokerId) -> ShareConsumer {
    ShareConsumer::new(connect(world, node).await, "g", "a", "u").await
}

async fn write(member: &mut ShareConsumer) {
    assert_eq!(
        member
            .client
            .produce("u", &batch_of(&["v"; 3]))
            .await
            .error_code,
        0
    );
}

/// Runs `test` with a member that has acquired the offsets 0 to 2 from the leader.
fn run(test: impl AsyncFnOnce(&TestRuntime, Roles, ShareConsumer)) {
    let world = TestRuntime::new(1);
    world.block_on(Box::pin(async {
        let _nodes = three_with_topic(&world).await;
        let mut ids = [1, 2, 3].map(BrokerId);
        while heartbeat(&mut connect(&world, ids[0]).await, "g", "a", Some("u")).await != 0 {
            assert!(world.mono() < LIMIT, "the group has no coordinator");
            world.sleep(Duration::from_millis(100)).await;
            ids.rotate_left(1);
        }
        let [coordinator, leader, follower] = ids;
        make_on(
            &world,
            &[leader.0 as i32, follower.0 as i32],
            Some("1"),
            "u",
        )
        .await;
        world.sleep(Duration::from_secs(2)).await;
        join(&mut connect(&world, coordinator).await, "g", "a", "u").await;
        let mut a = member(&world, leader).await;
        assert_eq!(a.fetch(0).await.error, 0);
        write(&mut a).await;
        assert_eq!(a.take().await.acquired, [(0, 2, 1)]);
        test(
            &world,
            Roles {
                coordinator,
                leader,
                follower,
            },
            a,
        )
        .await;
    }));
}

#[test]
fn a_follower_names_the_leader() {
    run(async |world, roles, _| {
        let Fetched {
            error, response, ..
        } = member(world, roles.follower).await.fetch(0).await;
        let hint = response.responses[0].partitions[0].current_leader.leader_id;
        assert_eq!(
            (error, hint),
            (NOT_LEADER_OR_FOLLOWER, roles.leader.0 as i32)
        );
        assert_eq!(response.node_endpoints[0].node_id.0, hint);
    });
}

#[test]
fn a_new_leader_continues_from_the_stored_state_and_the_deposed_one_changes_nothing() {
    run(async |world, roles, mut a| {
        assert_eq!(a.acknowledge(&[(0, 0, RELEASE), (1, 1, ACCEPT)]).await, 0);
        isolate(world, roles.leader);
        world.sleep(Duration::from_secs(10)).await;
        assert_eq!(a.fetch(0).await.error, NOT_LEADER_OR_FOLLOWER);
        let mut b = member(world, roles.follower).await;
        assert_eq!(b.take().await.acquired, [(2, 2, 1)]);
        assert_eq!(b.take().await.acquired, [(0, 0, 2)]);
        world.sim_net().heal_links();
        assert_eq!(
            a.acknowledge(&[(2, 2, ACCEPT)]).await,
            NOT_LEADER_OR_FOLLOWER
        );
    });
}

#[test]
fn locks_and_a_waiting_acknowledgement_survive_a_coordinator_failover() {
    run(async |world, roles, mut a| {
        isolate(world, roles.coordinator);
        assert_eq!(a.acknowledge(&[(0, 0, ACCEPT)]).await, 0);
        assert_eq!(a.acknowledge(&[(1, 1, RELEASE)]).await, 0);
        assert_eq!(a.take().await.acquired, [(1, 1, 2)]);
    });
}

#[test]
fn offsets_that_an_unclean_election_has_reused_are_delivered() {
    run(async |world, roles, mut a| {
        configure(
            &mut a.client,
            (TOPIC, "u"),
            "unclean.leader.election.enable",
            Some("true"),
        )
        .await;
        isolate(world, roles.follower);
        world.sleep(Duration::from_secs(10)).await;
        write(&mut a).await;
        a.take().await;
        assert_eq!(a.acknowledge(&[(0, 5, ACCEPT)]).await, 0);
        world.sim_net().heal_links();
        isolate(world, roles.leader);
        world.sleep(Duration::from_secs(60)).await;
        let mut b = member(world, roles.follower).await;
        write(&mut b).await;
        write(&mut b).await;
        assert_eq!(b.drain().await, [3, 4, 5, 6, 7, 8]);
    });
}

#[test]
fn a_new_leader_writes_the_waiting_dead_letters_without_a_member_once_the_isr_allows_it() {
    run(async |world, roles, mut a| {
        let replicas = [roles.coordinator.0 as i32, roles.leader.0 as i32];
        make_on(world, &replicas, Some("2"), "dlq.g").await;
        use_dead_letter_topic(&mut a.client).await;
        assert_eq!(a.acknowledge(&[(1, 1, REJECT)]).await, 0);
        isolate(world, roles.leader);
        world.sleep(Duration::from_secs(20)).await;
        let mut client = connect(world, roles.coordinator).await;
        configure_dead_letters(&mut client, (TOPIC, "dlq.g"), "group.enable", "true").await;
        world.sleep(Duration::from_secs(20)).await;
        assert_eq!(dead_letters(&mut client).await, [""; 0]);
        configure(
            &mut client,
            (TOPIC, "dlq.g"),
            "min.insync.replicas",
            Some("1"),
        )
        .await;
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(dead_letters(&mut client).await, ["1 1 v"]);
    });
}
