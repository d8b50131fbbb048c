//! Tests of MQTT login, ACLs and session ownership, on in-memory brokers.

mod acls;
mod changed_users;
pub mod client;
mod large;
mod login;
mod login_hook;
mod metrics;
mod mosquitto;
mod pools;
mod presence;
mod revocation;
mod sessions;
mod shared;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use highwater_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use highwater_runtime::{
    ChainIds, Listener, ListenerBackend, NetError, NetFuture, PeerCertificate, Reader,
    ReaderBackend, Writer,
};
use highwater_sasl::{Credential, ScramHash};
use highwater_server::Server;
use highwater_sim_runtime::TestRuntime;
use highwater_testbed::TestCluster;

const SASL_PORT: u16 = 1883;
const OPEN_PORT: u16 = 1884;
const SCRAM_ONLY_PORT: u16 = 1885;
/// Every client of this port has the certificate of `alice`.
const CERTIFICATE_PORT: u16 = 8883;
const SASL_WEBSOCKET_PORT: u16 = 8083;
const OPEN_WEBSOCKET_PORT: u16 = 8084;

/// The password of every user.
const PASSWORD: &[u8] = b"correct horse";

static USERS: LazyLock<String> = LazyLock::new(|| {
    let credential = Credential::from_password(ScramHash::Sha256, PASSWORD, &[7; 16], 4_096);
    let credential = credential.expect("the parameters are valid").to_text();
    format!("admin={credential},alice={credential},bob={credential}")
});

/// Brokers with the authorizer, on which `admin` is a super user.
struct World {
    runtime: TestRuntime,
    machines: Vec<TestRuntime>,
    servers: Vec<Server>,
    /// For each broker, whether its files revoke the certificate of `alice`.
    has_crl: Vec<Arc<AtomicBool>>,
}

/// Runs `test` on a single node and on a cluster of three.
fn on_both(test: impl AsyncFn(&World)) {
    on(1, &test);
    on(3, &test);
}

fn on(nodes: u8, test: impl AsyncFn(&World)) {
    with_settings(nodes, &[], test);
}

fn with_settings(nodes: u8, settings: &[(&str, &str)], test: impl AsyncFn(&World)) {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let cluster = start(&runtime, nodes, settings).await;
        let brokers = cluster.brokers().iter();
        let (machines, servers) = brokers
            .map(|it| (it.machine().clone(), it.server().clone()))
            .unzip();
        let runtime = runtime.clone();
        let world = World {
            runtime,
            machines,
            servers,
            has_crl: (0..nodes).map(|_| Arc::default()).collect(),
        };
        for (server, has_crl) in world.servers.iter().zip(world.has_crl.clone()) {
            let revocations = server.security().revocations();
            revocations.finish_loading(Box::new(move |listener, chain| {
                assert_eq!((listener, &chain.revoked_by[..]), ("SSL", &[[2; 16]][..]));
                has_crl.load(Ordering::Relaxed)
            }));
        }
        world.pass(3).await;
        test(&world).await;
    });
}

async fn start(runtime: &TestRuntime, nodes: u8, more: &[(&str, &str)]) -> TestCluster {
    let settings = [
        ("authorizer.enable", "true"),
        ("super.users", "User:admin"),
        ("sasl.initial.users", &USERS),
        ("connection.authentication.timeout.ms", "5000"),
        ("sasl.server.max.receive.size", "8192"),
        ("listeners", "SASL_PLAINTEXT://0.0.0.0:9092"),
        (
            "mqtt.listeners",
            "MQTT://0.0.0.0:1883,OPEN://0.0.0.0:1884,SCRAM://0.0.0.0:1885,SSL://0.0.0.0:8883",
        ),
        (
            "mqtt.websocket.listeners",
            "MQTT_WS://0.0.0.0:8083,PLAINTEXT://0.0.0.0:8084",
        ),
        (
            "listener.security.protocol.map",
            "OPEN:PLAINTEXT,SCRAM:SASL_PLAINTEXT",
        ),
        (
            "listener.name.scram.sasl.enabled.mechanisms",
            "SCRAM-SHA-256",
        ),
        ("mqtt.websocket.allowed.origins", "https://app.example"),
        ("ssl.keystore.location", "unread.pem"),
        ("ssl.truststore.location", "unread.pem"),
        ("ssl.client.auth", "required"),
    ];
    let settings = [&settings, more].concat();
    TestCluster::start_with(runtime, nodes, &settings, |config| {
        config.wrap_listener = |listener| Box::new(WithCertificate(listener));
    })
    .await
}

impl World {
    async fn pass(&self, seconds: u64) {
        self.runtime.sleep(Duration::from_secs(seconds)).await;
    }

    /// The log lines since the last call.
    fn log(&self) -> String {
        let lines = self.machines.iter().flat_map(TestRuntime::take_log);
        lines.collect::<Vec<_>>().join("\n")
    }

    async fn allow(&self, user: &str, operation: Operation, resource: &str) {
        self.add(Permission::Allow, user, operation, resource).await;
    }

    async fn deny(&self, user: &str, operation: Operation, resource: &str) {
        self.add(Permission::Deny, user, operation, resource).await;
    }

    /// Adds an ACL, and waits until every broker has it. `resource` is an MQTT filter, `group:NAME`
    /// or `topic:NAME`.
    async fn add(&self, permission: Permission, user: &str, operation: Operation, resource: &str) {
        let (resource_type, name) = match resource.split_once(':') {
            Some(("client-id", name)) => (ResourceType::MqttClientId, name),
            Some(("group", name)) => (ResourceType::Group, name),
            Some((_, name)) => (ResourceType::Topic, name),
            None => (ResourceType::MqttTopic, resource),
        };
        let acl = Arc::new(Acl {
            resource_type,
            name: name.to_owned(),
            pattern: PatternType::Literal,
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation,
            permission,
        });
        let all = || self.servers.iter().map(|it| it.broker().metadata());
        let controller = all().find(|it| it.is_controller()).expect("there is one");
        let created = controller.create_acls(std::slice::from_ref(&acl)).await;
        created.expect("the quorum is available");
        while !all().all(|it| it.state().acls().contains(&acl)) {
            self.runtime.sleep(Duration::from_millis(1)).await;
        }
    }
}

/// A listener, or one of its readers, whose TLS handshakes find the certificate subject `alice`.
struct WithCertificate<T>(T);

impl ListenerBackend for WithCertificate<Listener> {
    fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    fn accept(&mut self) -> NetFuture<'_, (Reader, Writer, SocketAddr)> {
        Box::pin(async {
            let (reader, writer, peer) = self.0.accept().await?;
            Ok((Reader::new(WithCertificate(reader)), writer, peer))
        })
    }
}

impl ReaderBackend for WithCertificate<Reader> {
    fn handshake<'a>(
        &'a mut self,
        _on_read: &'a mut dyn FnMut(highwater_runtime::Received),
    ) -> NetFuture<'a, Option<PeerCertificate>> {
        let chain = ChainIds {
            trusted_by: vec![[1; 16]],
            revoked_by: vec![[2; 16]],
        };
        let subject = "alice".to_owned();
        Box::pin(async { Ok(Some(PeerCertificate { subject, chain })) })
    }

    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        self.0.poll_readable(cx)
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        self.0.poll_read(cx, into)
    }
}
