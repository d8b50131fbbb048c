//! Each user has its own client ids, and its share of the stored sessions.

use highwater_broker::access;
use highwater_metadata::acl::Operation::All;
use highwater_protocol_admin::{DeleteSession, DescribeSession, SessionDescription};
use highwater_protocol_mqtt::{Packet, Properties, Property};

use super::client::{clean, encoded, stored, with_will};
use super::{OPEN_PORT, SASL_PORT, World, on, on_both, with_settings};

impl World {
    pub async fn session(&self, client_id: &str) -> SessionDescription {
        let router = access::Router::new(self.servers[0].broker().clone());
        let response = router
            .call_local(DescribeSession {
                client_id: client_id.to_owned(),
                user: None,
            })
            .await;
        response
            .expect("the coordinator is available")
            .expect("the session exists")
    }

    /// Checks that other users get new sessions with `client_id` on any broker, even a super user.
    async fn assert_protected(&self, client_id: &str) {
        for node in 1..=self.servers.len() {
            for (port, connect) in [
                (SASL_PORT, with_will(stored("bob", client_id), "bob")),
                (SASL_PORT, clean("admin", client_id)),
                (OPEN_PORT, clean("alice", client_id)),
                (SASL_PORT, clean("bob", client_id)),
            ] {
                let (client, response) = self.attempt(node, port, connect).await;
                assert_eq!(response, "CONNACK 00");
                client.disconnect().await;
            }
        }
    }
}

#[test]
fn another_user_does_not_take_over_a_connection() {
    on_both(async |world| {
        world.allow("*", All, "#").await;
        let mut observer = world.observer().await;
        for connect in [clean("alice", "c"), with_will(clean("alice", "c"), "will")] {
            let mut alice = world.connect(2, connect).await;
            world.assert_protected("c").await;
            alice.send(Packet::PingReq).await;
            assert_eq!(alice.rest().await, ["PINGRESP"]);
            alice.disconnect().await;
        }
        assert_eq!(observer.next().await, "nothing");
    });
}

#[test]
fn another_user_neither_ends_an_offline_session_nor_affects_its_delayed_will() {
    on_both(async |world| {
        world.allow("*", All, "#").await;
        let delay = encoded(&[Property::WillDelayInterval(20)]);
        let mut connect = with_will(stored("alice", "c"), "will");
        connect
            .will
            .iter_mut()
            .for_each(|it| it.properties = Properties::from_encoded(&delay));
        world.connect(1, connect).await.subscribe(&["a"], 1).await;
        world.publish(&["a"], 1, false).await;
        let mut observer = world.observer().await;
        world.assert_protected("c").await;
        assert_eq!(observer.next().await, "nothing");
        world.pass(20).await;
        assert_eq!(observer.rest().await, ["will"]);
        assert_eq!(
            world.connect(2, stored("alice", "c")).await.rest().await,
            ["a"]
        );

        let router = access::Router::new(world.servers[0].broker().clone());
        assert_eq!(
            router
                .call_local(DeleteSession {
                    client_id: "c".to_owned(),
                    user: None
                })
                .await,
            Ok(true)
        );
    });
}

#[test]
fn a_user_who_takes_a_client_id_first_does_not_lock_out_its_device() {
    on_both(async |world| {
        world.allow("alice", All, "#").await;
        let mut bob = world.connect(1, stored("bob", "c")).await;
        let (mut alice, response) = world.attempt(2, SASL_PORT, stored("alice", "c")).await;
        assert_eq!(response, "CONNACK 00");
        alice.subscribe(&["a"], 1).await;

        let router = access::Router::new(world.servers[0].broker().clone());
        let delete = |user: Option<&str>| {
            router.call_local(DeleteSession {
                client_id: "c".into(),
                user: user.map(str::to_owned),
            })
        };
        assert!(delete(None).await.is_err());
        assert_eq!(delete(Some("bob")).await, Ok(true));
        assert_eq!(bob.next().await, "DISCONNECT 98");
        assert_eq!(world.session("c").await.user, "alice");
        world.publish(&["a"], 1, false).await;
        assert_eq!(alice.rest().await, ["a"]);
    });
}

#[test]
fn an_acl_restricts_client_ids_except_assigned_ones() {
    on(1, async |world| {
        world.allow("*", All, "client-id:%u").await;
        for (client_id, expected) in [
            ("bob", "CONNACK 00"),
            ("alice", "CONNACK 87"),
            ("", "CONNACK 00"),
        ] {
            assert_eq!(
                world.attempt(1, SASL_PORT, clean("bob", client_id)).await.1,
                expected
            );
        }
    });
}

#[test]
fn a_subscription_beyond_the_share_closes_the_connection_and_keeps_the_session() {
    with_settings(
        1,
        &[("testing.memory.state.bytes", "1000000")],
        async |world| {
            world.allow("*", All, "#").await;
            let mut observer = world.observer().await;
            let mut bob = world
                .connect(1, with_will(stored("bob", "b"), "will"))
                .await;
            let (mut response, mut accepted) = (bob.subscribe(&["a"], 1).await, 0);
            let _held = world.fill_state("bob", 12_000).await;
            while response == "SUBACK [01]" && accepted < 40 {
                accepted += 1;
                response = bob.subscribe(&[&format!("{accepted:01000}")], 1).await;
            }
            assert_eq!(response, "DISCONNECT 97");
            assert!((2..8).contains(&accepted), "{accepted} filters");
            assert_eq!(observer.rest().await, ["will"]);
            world.assert_limits_bob("mqtt_session_bytes");

            let mut alice = world.connect(1, stored("alice", "a")).await;
            assert_eq!(
                alice.subscribe(&[&"y".repeat(3_000)], 1).await,
                "SUBACK [01]"
            );
            world.publish(&["a"], 1, false).await;
            let mut bob = world
                .connect(1, with_will(stored("bob", "b"), "will"))
                .await;
            assert_eq!(bob.rest().await, ["a"]);
            assert_eq!(world.session("b").await.subscriptions.len(), accepted);
        },
    );
}

#[test]
fn the_attempts_of_another_user_do_not_delay_a_reconnect() {
    on(3, async |world| {
        world
            .connect(1, stored("alice", "c"))
            .await
            .disconnect()
            .await;
        for round in 0..9 {
            let mut bob = world.open(1 + round / 3, SASL_PORT).await;
            bob.send(Packet::Connect(clean("bob", "c"))).await;
            let (alice, response) = world
                .attempt(1 + round % 3, SASL_PORT, stored("alice", "c"))
                .await;
            assert_eq!(response, "CONNACK 00 present");
            assert_eq!(bob.next().await, "CONNACK 00");
            alice.disconnect().await;
        }
    });
}

#[test]
fn the_console_tells_apart_the_users_of_one_client_id() {
    on_both(async |world| {
        let _alice = world.connect(1, clean("alice", "c")).await;
        world
            .connect(2, stored("bob", "c"))
            .await
            .disconnect()
            .await;
        let (browser, admin) = (
            world.servers[0].browser(),
            world.servers[0]
                .security()
                .identity("admin", [127, 0, 0, 1].into()),
        );
        assert!(browser.session(&admin, "c".into(), None).await.is_err());
        let mut after = String::new();
        for user in ["alice", "bob"] {
            let one = browser
                .session(&admin, "c".into(), Some(user))
                .await
                .expect("it exists");
            assert_eq!(
                (&*one.client_id, &*one.user, one.is_stored),
                ("c", user, user == "bob")
            );
            let page = browser
                .sessions(&admin, after, String::new(), 1)
                .await
                .expect("it is allowed");
            assert_eq!(page.sessions[0].user, user);
            after = page.next.unwrap_or_default();
        }
        assert_eq!(after, "");
    });
}
