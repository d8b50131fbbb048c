//! What a client keeps when it begins to log in, and what a later user does not get.

use highwater_metadata::acl::Operation::All;
use highwater_protocol_mqtt::{Packet, Publish};
use highwater_testbed::{NodeConfig, TestBroker, TestCluster, TestRuntime};

use super::client::{clean, message, stored};
use super::revocation::set_user;
use super::{CERTIFICATE_PORT, OPEN_PORT, SASL_PORT, World, on_both};

/// Leaves a session of `ANONYMOUS` with one message for each of two kinds of subscription.
async fn leave_anonymous_session(world: &World) {
    world.allow("ANONYMOUS", All, "#").await;
    world.allow("*", All, "group:g").await;
    let (mut device, _) = world.attempt(1, OPEN_PORT, stored("", "lamp")).await;
    let granted = device.subscribe(&["a", "$share/g/b"], 1).await;
    assert_eq!(granted, "SUBACK [01, 01]");
    device.disconnect().await;
    world.publish(&["a", "b"], 1, false).await;
}

#[test]
fn a_device_that_begins_to_log_in_gets_the_backlog_of_its_anonymous_session() {
    on_both(async |world| {
        leave_anonymous_session(world).await;
        world.allow("alice", All, "#").await;
        let (mut device, response) = world.attempt(2, SASL_PORT, stored("alice", "lamp")).await;
        assert_eq!(
            response, "CONNACK 00",
            "anonymous clients still have that session"
        );
        assert_eq!(device.next().await, "nothing");
        device.disconnect().await;

        world.deny("ANONYMOUS", All, "#").await;
        let (thief, response) = world.attempt(3, SASL_PORT, stored("bob", "lamp")).await;
        assert_eq!(response, "CONNACK 00", "bob may read nothing of it");
        thief.disconnect().await;
        world.allow("bob", All, "a").await;
        let (thief, response) = world.attempt(3, SASL_PORT, stored("bob", "lamp")).await;
        assert!(response.starts_with("CONNACK 00"));
        thief.disconnect().await;
        let mut device = world.connect(2, stored("alice", "lamp")).await;
        world.pass(2).await;
        assert_eq!(device.sorted().await, ["a", "b"]);
        device.disconnect().await;
        let (_, response) = world.attempt(1, OPEN_PORT, stored("", "lamp")).await;
        assert_eq!(response, "CONNACK 00", "the session has moved");
    });
}

#[test]
fn a_new_user_replays_nothing_of_a_deleted_user_with_its_name() {
    on_both(async |world| {
        world.allow("*", All, "users/%u/#").await;
        let mut old = world.connect(1, clean("bob", "")).await;
        for (payload, id) in [&b"secret"[..], b""].into_iter().zip(1..) {
            let publish = Publish {
                retain: true,
                payload,
                ..message("users/bob/key", 1, id)
            };
            old.send(Packet::Publish(publish)).await;
            assert_eq!(old.next().await, format!("PUBACK {id} 00"));
        }
        set_user(world, "bob", None).await;
        set_user(world, "bob", Some(1)).await;
        world.publish(&["users/bob/hello"], 1, false).await;
        for (user, from, count) in [("bob", "earliest", 1), ("bob", "1d", 1), ("admin", "1d", 3)] {
            let mut client = world.connect(2, clean(user, "")).await;
            let filter = format!("$replay/{from}/users/bob/#");
            assert_eq!(client.subscribe(&[&filter], 1).await, "SUBACK [01]");
            assert_eq!(client.rest().await.len(), count, "{user} from {from}");
        }
    });
}

#[test]
fn the_acls_for_all_certificates_apply_to_no_user_with_a_password() {
    on_both(async |world| {
        world.allow("*certificates", All, "#").await;
        let subscribe = async |port, user| {
            let (mut client, _) = world.attempt(1, port, clean(user, "")).await;
            client.subscribe(&["#"], 1).await
        };
        set_user(world, "alice", None).await;
        assert_eq!(subscribe(CERTIFICATE_PORT, "").await, "SUBACK [01]");
        assert_eq!(subscribe(SASL_PORT, "bob").await, "SUBACK [87]");
        assert_eq!(subscribe(OPEN_PORT, "").await, "SUBACK [87]");
    });
}

#[test]
fn the_subscriptions_of_emqx_that_would_get_nothing_are_rejected() {
    on_both(async |world| {
        let mut client = world.connect(1, clean("admin", "")).await;
        let filters = ["$queue/jobs/#", "$exclusive/a", "$queues"];
        assert_eq!(client.subscribe(&filters, 1).await, "SUBACK [8f, 8f, 01]");
    });
}

#[test]
fn a_broker_that_joins_without_the_authorizer_enforces_the_acls_unless_it_is_told_not_to() {
    for (own, is_exempt) in [(None, false), (Some(("authorizer.enable", "false")), true)] {
        let runtime = TestRuntime::new(1);
        runtime.block_on(async {
            let secured = |node| NodeConfig::member(node, 2, &[("authorizer.enable", "true")]);
            let _cluster = TestCluster::start_nodes(&runtime, (1..=2).map(secured)).await;
            let config = NodeConfig::member(3, 3, own.as_slice());
            let joined = TestBroker::spawn(&runtime.machine(3), config).await;
            let security = joined.expect("it starts").server().security().clone();
            let anonymous = security.identity("ANONYMOUS", [127, 0, 0, 1].into());
            assert_eq!(anonymous.is_exempt, is_exempt);
        });
    }
}
