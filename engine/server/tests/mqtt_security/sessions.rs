//! A client id belongs to the user of its session or connection.

use highwater_broker::access;
use highwater_metadata::acl::Operation::All;
use highwater_protocol_admin::{DeleteSession, DescribeSession, SessionDescription};
use highwater_protocol_mqtt::{Connect, Packet, Properties, Property};

use super::client::{clean, encoded, stored, with_will};
use super::{OPEN_PORT, SASL_PORT, World, on, on_both};

impl World {
    pub async fn session(&self, client_id: &str) -> SessionDescription {
        let router = access::Router::new(self.servers[0].broker().clone());
        let response = router
            .call_local(DescribeSession(client_id.to_owned()))
            .await;
        response
            .expect("the coordinator is available")
            .expect("the session exists")
    }

    /// Checks that no other user gets `client_id` on any broker, not even a super user.
    async fn assert_protected(&self, client_id: &str) {
        for node in 1..=self.servers.len() {
            for (port, connect) in [
                (SASL_PORT, with_will(stored("bob", client_id), "bob")),
                (SASL_PORT, clean("admin", client_id)),
                (OPEN_PORT, clean("alice", client_id)),
            ] {
                assert_eq!(self.attempt(node, port, connect).await.1, "CONNACK 87");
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
        world.connect(1, clean("bob", "c")).await;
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
            router.call_local(DeleteSession("c".to_owned())).await,
            Ok(true)
        );
        world.connect(1, clean("bob", "c")).await;
    });
}

#[test]
fn the_first_user_to_resume_an_anonymous_session_owns_it() {
    on_both(async |world| {
        let (mut anonymous, _) = world.attempt(1, OPEN_PORT, stored("", "c")).await;
        assert_eq!(world.session("c").await.user, "ANONYMOUS");
        let (_alice, response) = world.attempt(2, SASL_PORT, stored("alice", "c")).await;
        assert_eq!(response, "CONNACK 00 present");
        assert_eq!(anonymous.next().await, "DISCONNECT 8e");
        assert_eq!(world.session("c").await.user, "alice");
        world.assert_protected("c").await;
    });
}

#[test]
fn one_of_two_users_that_race_for_a_client_id_gets_it_and_keeps_it() {
    on(3, async |world| {
        let _creates_topics = world.connect(1, stored("admin", "first")).await;
        for round in 0..12 {
            let client_id = format!("c{round}");
            let kind: for<'a> fn(&'a str, &'a str) -> Connect<'a> = [clean, stored][round % 2];
            let mut alice = world.open(1, SASL_PORT).await;
            let mut bob = world.open(1 + round % 3, SASL_PORT).await;
            alice.send(Packet::Connect(kind("alice", &client_id))).await;
            bob.send(Packet::Connect(kind("bob", &client_id))).await;
            let mut both = [alice.rest().await, bob.rest().await];
            both.sort();
            assert_eq!(both[0], ["CONNACK 00"], "{both:?}");
            assert!(
                ["CONNACK 87", "CONNACK 89"].contains(&&*both[1][0]),
                "{both:?}"
            );
        }
    });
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
            assert_ne!(bob.next().await, "CONNACK 00");
            alice.disconnect().await;
        }
    });
}
