//! Shared subscriptions whose members have different rights.

use bytes::BytesMut;
use highwater_metadata::acl::Operation::Read;
use highwater_protocol_mqtt::{Connect, Packet, Properties, Unsubscribe, UnsubscribeFilters};

use super::client::{MqttClient, clean, stored};
use super::{World, on_both};

const FILTER: &str = "$share/g/#";

async fn join(world: &World, node: usize, connect: Connect<'_>) -> MqttClient {
    world.allow("*", Read, "#").await;
    world.allow("*", Read, "group:g").await;
    let mut client = world.connect(node, connect).await;
    assert_eq!(client.subscribe(&[FILTER], 1).await, "SUBACK [01]");
    client
}

#[test]
fn a_message_waits_for_a_member_that_may_read_it() {
    on_both(async |world| {
        world.deny("bob", Read, "secret").await;
        world.deny("*", Read, "absent").await;
        let mut alice = join(world, 1, stored("alice", "a")).await;
        let mut bob = join(world, 2, clean("bob", "b")).await;
        world
            .publish(&["secret", "absent", "secret"], 1, false)
            .await;
        assert_eq!(alice.rest().await, ["secret"; 2]);
        alice.disconnect().await;
        world
            .publish(&["secret", "public", "secret"], 1, false)
            .await;
        assert_eq!(bob.rest().await, ["public"]);
        let mut alice = world.connect(3, stored("alice", "a")).await;
        assert_eq!(alice.rest().await, ["secret"; 2]);
    });
}

#[test]
fn assigned_messages_go_to_another_member_after_a_revocation() {
    on_both(async |world| {
        let mut bob = join(world, 2, stored("bob", "b")).await;
        bob.stop_acknowledging();
        world
            .publish(&["secret", "public", "secret"], 1, false)
            .await;
        assert_eq!(bob.rest().await.len(), 3);
        bob.disconnect().await;
        let mut alice = join(world, 1, clean("alice", "a")).await;
        world.deny("bob", Read, "secret").await;
        let mut bob = world.connect(3, stored("bob", "b")).await;
        assert_eq!(bob.rest().await, ["public"]);
        assert_eq!(alice.rest().await, ["secret"; 2]);
    });
}

#[test]
fn a_member_returns_the_unsent_messages_that_it_may_not_read() {
    on_both(async |world| {
        world.deny("bob", Read, "secret").await;
        let mut alice = join(world, 1, clean("alice", "a")).await;
        let mut bob = join(world, 2, stored("bob", "b")).await;
        alice.stop_acknowledging();
        world.publish(&["secret"; 5], 1, false).await;
        assert_eq!(alice.rest().await.len(), 5);
        let mut admin = join(world, 3, clean("admin", "c")).await;
        // The dispatcher does not know the names of the records that it assigns again.
        drop(alice);
        assert_eq!(admin.rest().await, ["secret"; 5]);
        world.publish(&["public"; 2], 1, false).await;
        assert_eq!(bob.rest().await, ["public"]);
    });
}

#[test]
fn a_member_that_loses_the_group_or_the_filter_leaves() {
    for (resource, is_offline) in [("group:g", false), ("#", false), ("group:g", true)] {
        on_both(async |world| {
            let mut alice = join(world, 1, clean("alice", "a")).await;
            let mut bob = Some(join(world, 2, stored("bob", "b")).await);
            if let Some(bob) = bob.take_if(|_| is_offline) {
                bob.disconnect().await;
            }
            world.deny("bob", Read, resource).await;
            world.publish(&["a"; 4], 1, false).await;
            assert_eq!(alice.rest().await, ["a"; 4]);
            let mut bob = match bob {
                Some(bob) => bob,
                None => world.connect(3, stored("bob", "b")).await,
            };
            assert_eq!(bob.next().await, "nothing");
            assert_eq!(world.session("b").await.subscriptions, []);
            let mut filters = BytesMut::new();
            UnsubscribeFilters::put(FILTER, &mut filters);
            bob.send(Packet::Unsubscribe(Unsubscribe {
                packet_id: 2,
                properties: Properties::EMPTY,
                filters: UnsubscribeFilters::from_encoded(&filters),
            }))
            .await;
            assert_eq!(bob.next().await, "UNSUBACK [11]");
        });
    }
}

#[test]
fn a_broker_without_room_for_state_allows_a_session_only_a_few_shared_subscriptions() {
    super::with_settings(
        1,
        &[("testing.memory.state.bytes", "4000000")],
        async |world| {
            let filters: Vec<_> = (0..32).map(|it| format!("$share/g/{it}")).collect();
            let filters: Vec<_> = filters.iter().map(String::as_str).collect();
            let mut first = world.connect(1, clean("admin", "first")).await;
            assert_eq!(first.subscribe(&filters, 1).await.matches("01").count(), 32);
            let _held = world.fill_state("admin", 0).await;
            let mut second = world.connect(1, clean("admin", "second")).await;
            assert_eq!(second.subscribe(&filters, 1).await.matches("01").count(), 3);
        },
    );
}

#[test]
fn a_thousand_idle_groups_stay_alive_and_read_nothing_for_themselves() {
    super::on(3, async |world| {
        let mut clients = Vec::new();
        for number in 0..10 {
            let filters: Vec<_> = (0..100)
                .map(|it| format!("$share/g/{number}/{it}"))
                .collect();
            let filters: Vec<_> = filters.iter().map(String::as_str).collect();
            let mut client = world.connect(1, clean("admin", "")).await;
            assert_eq!(
                client.subscribe(&filters, 1).await.matches("01").count(),
                100
            );
            clients.push(client);
        }
        world.publish(&["unrelated"; 10], 1, false).await;
        world.pass(12).await;
        world.publish(&["0/0", "9/99"], 1, false).await;
        assert_eq!(
            [clients[0].next().await, clients[9].next().await],
            ["0/0", "9/99"]
        );
        assert!(
            world
                .machines
                .iter()
                .all(|it| it.marked("mqtt.share-catch-up") == 0)
        );
    });
}
