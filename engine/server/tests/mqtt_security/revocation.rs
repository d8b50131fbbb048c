//! No will acts for a revoked credential, and no bridge for a deleted user.

use highwater_metadata::acl::Identity;
use highwater_metadata::{ConfigsChange, CredentialChange};
use highwater_protocol_mqtt::{Packet, Properties, Property};
use highwater_testbed::{NodeConfig, TestBroker};

use super::client::{MqttClient, encoded, stored, with_will};
use super::login::{finish, reauthenticate, start_with_will};
use super::*;

/// Gives `user` a credential with `salt`, or deletes it.
pub(super) async fn set_user(world: &World, user: &str, salt: Option<u8>) {
    set_user_with_grace(world, user, salt, 0).await;
}

async fn set_user_with_grace(world: &World, user: &str, salt: Option<u8>, grace_s: u32) {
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
        .change_credentials(&[change], (grace_s * 1_000).into(), &admin)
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
fn a_new_user_with_the_same_name_and_password_inherits_no_will() {
    on_both(async |world| {
        let mut observer = world.observer().await;
        for client_id in ["first", "second"] {
            drop(connect(world, SASL_PORT, "alice", client_id, 20).await);
            world.pass(1).await;
            set_user(world, "alice", None).await;
            set_user(world, "alice", Some(7)).await;
        }
        drop(connect(world, SASL_PORT, "alice", "third", 20).await);
        world.pass(30).await;
        assert_eq!(observer.rest().await, ["third"]);
    });
}

#[test]
fn a_new_password_discards_the_wills_of_the_old_one_and_keeps_the_sessions() {
    on_both(async |world| {
        let mut observer = world.observer().await;
        drop(connect(world, SASL_PORT, "alice", "delayed", 20).await);
        let mut open = connect(world, SASL_PORT, "alice", "open", 0).await;
        set_user(world, "alice", Some(8)).await;
        assert_eq!(open.next().await, "DISCONNECT 87");
        drop(connect(world, SASL_PORT, "alice", "new", 20).await);
        world.pass(30).await;
        assert_eq!(observer.rest().await, ["new"]);
        let (_, response) = world
            .attempt(1, SASL_PORT, stored("alice", "delayed"))
            .await;
        assert_eq!(response, "CONNACK 00 present");
    });
}

#[test]
fn a_will_lasts_for_the_grace_period_unless_its_client_reauthenticates() {
    on_both(async |world| {
        let mut observer = world.observer().await;
        drop(connect(world, SASL_PORT, "alice", "within", 20).await);
        drop(connect(world, SASL_PORT, "alice", "beyond", 60).await);
        let (mut client, scram) = start_with_will(world, "reauthenticated").await;
        assert_eq!(finish(&mut client, scram, PASSWORD).await.0, "CONNACK 00");
        set_user_with_grace(world, "alice", Some(8), 40).await;
        assert_eq!(reauthenticate(&mut client).await, "AUTH 00");
        world.pass(70).await;
        drop(client);
        world.pass(1).await;
        assert_eq!(observer.rest().await, ["within", "reauthenticated"]);
    });
}

#[test]
fn a_revoked_certificate_discards_its_wills_also_after_a_failover() {
    on(3, async |world| {
        let mut observer = world.observer().await;
        for client_id in ["a", "b", "c", "d", "e", "f"] {
            drop(connect(world, CERTIFICATE_PORT, "alice", client_id, 20).await);
        }
        drop(connect(world, SASL_PORT, "alice", "password", 20).await);
        world.pass(1).await;
        (world.has_crl.iter()).for_each(|it| it.store(true, Ordering::Relaxed));
        let _down = world.machines[1].kill();
        world.pass(90).await;
        assert_eq!(observer.rest().await, ["password"]);
    });
}

#[test]
fn a_connection_with_a_revoked_certificate_leaves_no_will_before_all_brokers_have_the_list() {
    on(3, async |world| {
        let (mut observer, mut open) = (world.observer().await, Vec::new());
        for client_id in ["a", "b", "c", "d", "e", "f"] {
            open.push(connect(world, CERTIFICATE_PORT, "alice", client_id, 0).await);
        }
        world.has_crl[0].store(true, Ordering::Relaxed);
        drop(open);
        world.pass(5).await;
        assert_eq!(observer.next().await, "nothing");
    });
}

#[test]
fn one_broker_that_does_not_trust_a_certificate_discards_no_will() {
    on(3, async |world| {
        let (mut observer, ids) = (world.observer().await, ["a", "b", "c", "d", "e", "f"]);
        world.has_crl[1].store(true, Ordering::Relaxed);
        for client_id in ids {
            drop(connect(world, CERTIFICATE_PORT, "alice", client_id, 0).await);
        }
        world.pass(5).await;
        assert_eq!(observer.sorted().await, ids);
    });
}

/// A token of `alice` that does not expire, signed by [`TOKEN_KEY`].
const TOKEN: &str = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhbGljZSIsImV4cCI6OTk5OTk5OTk5OTl9.\
    vVZURWrodOVQ7EpXHOIWaxNtWetOzA27CwcX0KacfCXP3N9Eopprr3rAvGCwT3AI_amS7laeSecLhyEtRoyfDQ";
const TOKEN_KEY: &str = "iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w";
const OTHER_KEY: &str = "gTl3Dqh9F19Wo1Rmw0x-zMuNipG07jeiXfYPW4_Js5Q";

async fn set_jwks(servers: &[Server], keys: &[&str]) {
    let key = |x| format!(r#"{{"kty":"OKP","crv":"Ed25519","x":"{x}"}}"#);
    let json = format!(
        r#"{{"keys":[{}]}}"#,
        Vec::from_iter(keys.iter().map(key)).join(",")
    );
    for server in servers {
        server.security().set_jwks(json.as_bytes()).await.unwrap();
    }
}

#[test]
fn a_key_that_leaves_the_jwks_ends_its_connections_and_wills_but_a_stale_jwks_does_not() {
    let mechanisms = [("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER")];
    with_settings(3, &mechanisms, async |world| {
        const CLIENT_IDS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
        let mut observer = world.observer().await;
        world.allow("alice", Operation::Write, "#").await;
        let connect = async |client_id| {
            let properties = encoded(&[Property::WillDelayInterval(20)]);
            let mut connect = with_will(stored("alice", client_id), client_id);
            connect.will.as_mut().unwrap().properties = Properties::from_encoded(&properties);
            connect.password = Some(TOKEN.as_bytes());
            world.connect(1, connect).await
        };
        set_jwks(&world.servers, &[OTHER_KEY]).await;
        world.pass(1).await;
        set_jwks(&world.servers[..1], &[OTHER_KEY, TOKEN_KEY]).await;
        for client_id in CLIENT_IDS {
            drop(connect(client_id).await);
        }
        world.pass(30).await;
        assert_eq!(observer.rest().await.len(), CLIENT_IDS.len());

        for client_id in CLIENT_IDS {
            drop(connect(client_id).await);
        }
        let mut open = connect("open").await;
        set_jwks(&world.servers, &[OTHER_KEY]).await;
        assert_eq!(open.next().await, "DISCONNECT 87");
        world.pass(30).await;
        assert_eq!(observer.next().await, "nothing");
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
