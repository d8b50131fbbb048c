//! No will and no bridge acts for a deleted user.

use highwater_metadata::acl::Identity;
use highwater_metadata::{ConfigsChange, CredentialChange};
use highwater_protocol_mqtt::{Packet, Properties, Property};
use highwater_testbed::{NodeConfig, TestBroker};

use super::client::{MqttClient, encoded, stored, with_will};
use super::*;

/// Gives `user` a credential with `salt`, or deletes it.
async fn set_user(world: &World, user: &str, salt: Option<u8>) {
    let hash = ScramHash::Sha256;
    let credential =
        salt.map(|it| Credential::from_password(hash, PASSWORD, &[it; 16], 4_096).unwrap());
    let change = CredentialChange {
        user: user.into(),
        hash,
        credential,
    };
    let mut all = world.servers.iter().map(|it| it.broker().metadata());
    let controller = all.find(|it| it.is_controller()).unwrap();
    let admin = Identity::new("admin", [127, 0, 0, 1].into());
    controller
        .change_credentials(&[change], 0, &admin)
        .await
        .unwrap();
    world.pass(1).await;
}

/// Connects with a will whose topic is the client id.
async fn connect(
    world: &World,
    port: u16,
    user: &str,
    client_id: &str,
    delay_s: u32,
) -> MqttClient {
    world.allow(user, Operation::Write, "#").await;
    let properties = encoded(&[Property::WillDelayInterval(delay_s)]);
    let mut connect = with_will(stored(user, client_id), client_id);
    connect.will.as_mut().unwrap().properties = Properties::from_encoded(&properties);
    let (client, response) = world.attempt(1, port, connect).await;
    assert_eq!(response, "CONNACK 00");
    client
}

#[test]
fn a_deletion_discards_the_wills_of_password_logins() {
    on_both(async |world| {
        let mut observer = world.observer().await;
        drop(connect(world, SASL_PORT, "alice", "delayed", 20).await);
        drop(connect(world, CERTIFICATE_PORT, "alice", "certificate", 20).await);
        let mut open = connect(world, SASL_PORT, "alice", "open", 0).await;
        set_user(world, "alice", None).await;
        assert_eq!(open.next().await, "DISCONNECT 87");
        world.pass(30).await;
        assert_eq!(observer.rest().await, ["certificate"]);
    });
}

#[test]
fn a_will_survives_a_new_password_but_not_a_new_user_of_the_same_name() {
    on_both(async |world| {
        let mut observer = world.observer().await;
        for client_id in ["first", "second"] {
            drop(connect(world, SASL_PORT, "alice", client_id, 20).await);
            world.pass(1).await;
            set_user(world, "alice", None).await;
            set_user(world, "alice", Some(7)).await;
        }
        let _open = connect(world, SASL_PORT, "alice", "third", 20).await;
        set_user(world, "alice", Some(8)).await;
        world.pass(30).await;
        assert_eq!(observer.rest().await, ["third"]);
    });
}

#[test]
fn a_new_coordinator_discards_the_wills_of_a_deleted_user() {
    on(3, async |world| {
        let mut observer = world.observer().await;
        // Broker 2 coordinates some of these sessions.
        for client_id in ["a", "b", "c", "d", "e", "f"] {
            drop(connect(world, SASL_PORT, "alice", client_id, 20).await);
        }
        drop(connect(world, SASL_PORT, "bob", "bob", 20).await);
        set_user(world, "alice", None).await;
        set_user(world, "alice", Some(7)).await;
        let _down = world.machines[1].kill();
        world.pass(90).await;
        assert_eq!(observer.rest().await, ["bob"]);
    });
}

#[test]
fn a_bridge_stops_while_its_local_user_is_deleted() {
    on(1, async |world| {
        world.allow("alice", Operation::Read, "#").await;
        let config = NodeConfig::single_node(&[("mqtt.listeners", "0.0.0.0:1883")]);
        let _remote = TestBroker::spawn(&world.runtime.machine(9), config)
            .await
            .unwrap();
        let mut observer = MqttClient::open(&world.runtime, "10.0.0.9:1883").await;
        observer
            .send(Packet::Connect(stored("any", "observer")))
            .await;
        assert_eq!(observer.next().await, "CONNACK 00");
        observer.subscribe(&["#"], 1).await;
        let bridge = "b mqtt://10.0.0.9:1883 out=a local.user=alice".to_owned();
        let configs = [("mqtt.bridges".to_owned(), Some(bridge))];
        let metadata = world.servers[0].broker().metadata();
        metadata
            .alter_broker_configs(None, ConfigsChange::Replace(&configs), false)
            .await
            .unwrap();
        world.servers[0].broker().publish_metadata().await;
        world.pass(5).await;

        set_user(world, "alice", None).await;
        world.publish(&["a"], 1, false).await;
        assert_eq!(observer.next().await, "nothing");
        let log = world.log();
        assert!(log.contains("its local.user was deleted"), "{log}");

        set_user(world, "alice", Some(7)).await;
        world.pass(10).await;
        assert_eq!(observer.rest().await, ["a"]);
    });
}
