//! Logins and ACLs of Kafka clients. `tests/clients/test_acls.py` compares error codes with Kafka's.

mod audit;
mod consumer_groups;
mod dead_letters;
mod every_api;
mod logins;
mod privileged_settings;
mod retention_budget;
mod revocation;
mod sessions;
mod share_admin;
mod share_fetch;
mod view;

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::acl::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType};
use highwater_protocol_kafka::message::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use highwater_protocol_kafka::message::{ApiKey, StrBytes};
use highwater_sasl::{Credential, ScramHash, plain_message};
use highwater_sim_runtime::TestRuntime;

use crate::support::{self, KafkaClient, TestBroker, batch_of, start_with};

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const PASSWORD: &[u8] = b"correct horse";

fn credential(password: &[u8]) -> Credential {
    Credential::from_password(ScramHash::Sha256, password, b"salt", 4_096).unwrap()
}

/// A broker with the super user `admin`, and the user `ann` without rights.
struct Secured {
    world: TestRuntime,
    broker: TestBroker,
    address: String,
}

impl Secured {
    async fn start(world: &TestRuntime, settings: &[(&str, &str)]) -> Self {
        let credential = credential(PASSWORD).to_text();
        let users = format!("admin={credential},ann={credential}");
        let common = [
            ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
            ("authorizer.enable", "true"),
            ("super.users", "User:admin"),
            ("sasl.initial.users", &users),
        ];
        let (broker, _, address) = start_with(world, &[&common, settings].concat()).await;
        let world = world.clone();
        Self {
            world,
            broker,
            address,
        }
    }

    async fn connect(&self) -> KafkaClient {
        KafkaClient::connect(&self.world, &self.address).await
    }

    async fn log_in(&self, user: &str) -> KafkaClient {
        let mut client = self.connect().await;
        assert_eq!(plain(&mut client, user, PASSWORD).await.error_code, 0);
        client
    }

    async fn allow_ann(&self, operation: Operation, topic: &str) {
        self.allow_ann_on(operation, ResourceType::Topic, topic)
            .await;
    }

    async fn allow_ann_on(&self, operation: Operation, resource_type: ResourceType, name: &str) {
        self.add_acl_of_ann(Permission::Allow, operation, resource_type, name)
            .await;
    }

    async fn add_acl_of_ann(
        &self,
        permission: Permission,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) {
        let acl = Arc::new(Acl {
            resource_type,
            name: name.to_owned(),
            pattern: PatternType::Literal,
            principal: "User:ann".to_owned(),
            host: "*".to_owned(),
            operation,
            permission,
        });
        self.broker.metadata().create_acls(&[acl]).await.unwrap();
    }
}

async fn handshake(client: &mut KafkaClient, mechanism: &'static str) -> i16 {
    let request =
        SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
    client.send(ApiKey::SaslHandshake, 1, &request).await;
    let response: SaslHandshakeResponse = client.receive(ApiKey::SaslHandshake, 1).await;
    response.error_code
}

async fn authenticate(client: &mut KafkaClient, message: Vec<u8>) -> SaslAuthenticateResponse {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    client.send(ApiKey::SaslAuthenticate, 2, &request).await;
    client.receive(ApiKey::SaslAuthenticate, 2).await
}

async fn plain(client: &mut KafkaClient, user: &str, password: &[u8]) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client, "PLAIN").await, 0);
    authenticate(client, plain_message(user, password)).await
}

#[test]
fn a_waiting_fetch_gets_no_record_that_was_written_after_a_revocation() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let (mut admin, mut ann) = (secured.log_in("admin").await, secured.log_in("ann").await);
        admin.auto_create("t").await;
        secured.allow_ann(Operation::Read, "t").await;
        admin.produce("t", &batch_of(&["before"])).await;
        assert_eq!(ann.read("t", 0).await.len(), 1);
        ann.send_fetch("t", 1, 60_000).await;
        world.sleep(Duration::from_secs(1)).await;
        let all = [AclFilter::default()];
        secured.broker.metadata().delete_acls(&all).await.unwrap();
        admin.produce("t", &batch_of(&["after"])).await;
        let fetched = ann.fetched().await;
        assert_eq!(fetched.error_code, TOPIC_AUTHORIZATION_FAILED);
        assert_eq!(support::values(&fetched), []);
    });
}

#[test]
fn a_fetch_waits_no_longer_than_its_login_lasts() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[("connections.max.reauth.ms", "10000")]).await;
        let (start, mut admin) = (world.mono(), secured.log_in("admin").await);
        admin.auto_create("t").await;
        admin.send_fetch("t", 0, i32::MAX).await;
        assert_eq!(admin.fetched().await.error_code, 0);
        assert_eq!((world.mono() - start).as_secs(), 10);
    });
}
