//! Tests of the client against scripted brokers, in virtual time.

mod broker;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::message::ApiKey;
use highwater_runtime::task::{LocalBoxFuture, join_all, timeout};
use highwater_runtime::{Gauge, MemoryAccount};
use highwater_sim_runtime::TestRuntime;
use highwater_types::{LinkLogin, LinkSasl, MemoryBudget, MemoryKind};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, ProduceResponse};

use self::broker::{Script, address};
use crate::{Client, ClientError, ClientOptions, Cluster, Connection};

const SECOND: Duration = Duration::from_secs(1);

/// A client on machine 1, whose buffers may take 8 MiB, and a broker on machine 2.
struct World {
    runtime: TestRuntime,
    client: Rc<Client>,
    broker: Rc<Script>,
    memory: Gauge,
}

impl World {
    fn new() -> Self {
        Self::with(&[2], None)
    }

    /// `login` is a mechanism and a password.
    fn with(bootstrap: &[u8], login: Option<(&str, &str)>) -> Self {
        let runtime = TestRuntime::new(1);
        let memory = MemoryAccount::new(MemoryBudget::new(16 << 20)).gauge(MemoryKind::Links);
        let sasl = login.map(|(mechanism, password)| LinkSasl {
            mechanism: mechanism.to_owned(),
            user: "alice".to_owned(),
            password: password.into(),
            oauth: None,
        });
        let options = ClientOptions {
            bootstrap: bootstrap.iter().copied().map(address).collect(),
            login: LinkLogin { tls: None, sasl },
            client_id: "test".to_owned(),
            memory: memory.clone(),
        };
        let client = Client::new(&runtime, Arc::new(runtime.net().clone()), options);
        let broker = broker::start(&runtime, 2);
        Self {
            runtime,
            client,
            broker,
            memory,
        }
    }

    fn metadata(&self) -> Result<Cluster, ClientError> {
        self.runtime
            .block_on(self.client.metadata(Some(&[]), false))
    }

    fn connect(&self) -> Connection {
        self.metadata().unwrap();
        self.runtime.block_on(self.client.connection(1)).unwrap()
    }

    /// The result of `future`, and how long it took.
    fn timed<T>(&self, future: impl Future<Output = T>) -> (T, Duration) {
        let began = self.runtime.mono();
        (self.runtime.block_on(future), self.runtime.mono() - began)
    }
}

fn produce(
    connection: &Connection,
    len: usize,
) -> LocalBoxFuture<'static, Result<ProduceResponse, ClientError>> {
    let partition = PartitionProduceData::default().with_records(Some(vec![0; len].into()));
    let topic = TopicProduceData::default().with_partition_data(vec![partition]);
    connection.call(
        &ProduceRequest::default().with_topic_data(vec![topic]),
        3..=12,
    )
}

/// Returns the length of the records in the response.
fn fetch(
    connection: &Connection,
    len: i32,
) -> impl Future<Output = Result<usize, ClientError>> + use<> {
    let response = connection.call(&FetchRequest::default().with_max_bytes(len), 4..=12);
    async {
        Ok(response.await?.responses[0].partitions[0]
            .records
            .as_ref()
            .unwrap()
            .len())
    }
}

#[test]
fn large_requests_and_responses_are_pipelined_in_order_without_a_deadlock() {
    let world = World::new();
    let connection = world.connect();
    let sent = [1_000_000, 5, 300_000]
        .map(|len| (len, fetch(&connection, len), produce(&connection, 500_000)));
    for (len, fetched, produced) in sent.into_iter().rev() {
        world.runtime.block_on(produced).unwrap();
        assert_eq!(world.runtime.block_on(fetched).unwrap(), len as usize);
    }
    assert_eq!(world.memory.get(), 0);
}

#[test]
fn an_abandoned_request_does_not_disturb_the_next() {
    let world = World::new();
    let connection = world.connect();
    world.broker.bytes_per_s.set(Some(10));
    let abandoned = timeout(&world.runtime, SECOND, fetch(&connection, 1));
    assert!(world.runtime.block_on(abandoned).is_none());
    assert_eq!(world.runtime.block_on(fetch(&connection, 2)).unwrap(), 2);
}

#[test]
fn dropping_the_client_and_its_futures_closes_every_socket() {
    let world = World::new();
    let unanswered = produce(&world.connect(), 1);
    world.broker.is_silent.set(true);
    let World {
        runtime,
        client,
        broker,
        ..
    } = world;
    drop(client);
    runtime.advance(SECOND);
    assert_eq!(broker.open_count.get(), 1);
    drop(unanswered);
    runtime.advance(SECOND);
    assert_eq!(broker.open_count.get(), 0);
}

#[test]
fn concurrent_callers_share_one_attempt() {
    let world = World::new();
    let searches = Vec::from_iter((0..3).map(|_| world.client.metadata(None, false)));
    assert!(
        world
            .runtime
            .block_on(join_all(searches))
            .iter()
            .all(Result::is_ok)
    );
    let attempts = Vec::from_iter((0..3).map(|_| world.client.connection(1)));
    assert!(
        world
            .runtime
            .block_on(join_all(attempts))
            .iter()
            .all(Result::is_ok)
    );
    assert_eq!(world.broker.accepted_count.get(), 2);
}

#[test]
fn a_session_is_renewed_between_pipelined_requests() {
    let world = World::with(&[2], Some(("SCRAM-SHA-256", "secret")));
    world.broker.session_lifetime.set(Some(20 * SECOND));
    let connection = world.connect();
    world.broker.bytes_per_s.set(Some(1_000));
    world.broker.keys.take();
    world.runtime.advance(14 * SECOND);
    let outstanding = produce(&connection, 3_000);
    world.runtime.advance(2 * SECOND);
    let queued = produce(&connection, 6_000);
    assert!(
        world
            .runtime
            .block_on(join_all(vec![outstanding, queued]))
            .iter()
            .all(Result::is_ok)
    );
    let (handshake, authenticate) = (ApiKey::SaslHandshake, ApiKey::SaslAuthenticate);
    let expected = [
        ApiKey::Produce,
        handshake,
        authenticate,
        authenticate,
        ApiKey::Produce,
    ];
    assert_eq!(world.broker.keys.take(), expected);
}

#[test]
fn a_wrong_login_is_explained_and_not_transient() {
    for (has_sasl, login, expected) in [
        (true, Some(("SCRAM-SHA-256", "wrong")), "rejected the login"),
        (true, Some(("PLAIN", "secret")), "one of SCRAM-SHA-256"),
        (true, None, "requires a login"),
        (false, Some(("PLAIN", "secret")), "does not use SASL"),
    ] {
        let world = World::with(&[2], login);
        world
            .broker
            .session_lifetime
            .set(has_sasl.then_some(SECOND));
        let error = world.metadata().unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(!error.is_transient(), "{error}");
    }
}

#[test]
fn a_peer_that_is_not_plaintext_kafka_is_not_transient_but_a_refusal_is() {
    for (raw, expected) in [
        ("\x15\x03\x03\0\x02", "uses TLS"),
        ("HTTP/1.1 400", "does not speak"),
    ] {
        let world = World::new();
        world
            .broker
            .raw
            .replace(Some(Bytes::from_static(raw.as_bytes())));
        let error = world.metadata().unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(!error.is_transient(), "{error}");
    }
    assert!(
        World::with(&[3], None)
            .metadata()
            .unwrap_err()
            .is_transient()
    );
}

#[test]
fn a_throttled_connection_delays_its_next_request() {
    let world = World::new();
    let connection = world.connect();
    assert!(!world.client.is_throttled());
    world.broker.throttle_ms.set(100_000);
    world.runtime.block_on(produce(&connection, 1)).unwrap();
    assert!(world.client.is_throttled());
    let (result, elapsed) = world.timed(produce(&connection, 1));
    assert!(result.is_ok());
    assert_eq!(elapsed.as_secs(), 100);
}

#[test]
fn a_half_open_connection_fails_although_the_socket_accepts_further_requests() {
    let world = World::new();
    let connection = world.connect();
    world.broker.is_silent.set(true);
    for _ in 0..31 {
        assert!(!connection.is_closed());
        drop(produce(&connection, 10_000));
        world.runtime.advance(SECOND);
    }
    assert!(connection.is_closed());
}

#[test]
fn a_request_gets_through_a_slow_link_behind_large_buffers() {
    let world = World::new();
    let attempt = || world.timed(produce(&world.connect(), 1 << 20));
    world.broker.bytes_per_s.set(Some(1_200));
    assert!((0..4).any(|_| attempt().0.is_ok()));
    assert!(attempt().0.is_ok(), "the estimate is kept");

    world.broker.bytes_per_s.set(None);
    assert!(attempt().0.is_ok());
    let connection = world.connect();
    world.broker.is_silent.set(true);
    let (result, elapsed) = world.timed(produce(&connection, 1 << 20));
    assert!(matches!(result, Err(ClientError::TimedOut { .. })));
    assert!(
        elapsed < 40 * SECOND,
        "a fast link restores it: {elapsed:?}"
    );
}

#[test]
fn a_closed_or_long_idle_connection_is_replaced() {
    let world = World::new();
    world.connect();
    world.runtime.sim_net().reset_connections();
    world.runtime.advance(SECOND);
    world
        .runtime
        .block_on(produce(&world.connect(), 1))
        .unwrap();
    assert_eq!(world.broker.accepted_count.get(), 4);
    world.runtime.advance(200 * SECOND);
    world.connect();
    assert_eq!(world.broker.accepted_count.get(), 6);
}

#[test]
fn a_broker_that_hangs_delays_the_metadata_by_a_second() {
    let world = World::with(&[3, 4, 2], None);
    broker::start(&world.runtime, 3).is_silent.set(true);
    let (cluster, elapsed) = world.timed(world.client.metadata(None, false));
    assert!(cluster.is_ok());
    assert_eq!(elapsed.as_secs(), 1);
}

#[test]
fn the_bootstrap_address_is_used_when_the_advertised_one_is_unreachable() {
    let world = World::new();
    world.broker.brokers.replace(vec![(1, 3)]);
    world.metadata().unwrap();
    let error = world
        .runtime
        .block_on(world.client.connection(1))
        .err()
        .unwrap();
    assert!(
        error.to_string().contains("advertised.listeners"),
        "{error}"
    );
    world.runtime.sim_net().reset_connections();
    assert!(world.metadata().is_ok());
}

#[test]
fn a_connection_follows_its_broker_to_a_new_address() {
    let world = World::new();
    assert_eq!(world.connect().address(), address(2));
    broker::start(&world.runtime, 3);
    world.broker.brokers.replace(vec![(1, 3)]);
    assert_eq!(world.connect().address(), address(3));
}

#[test]
fn another_cluster_at_a_known_address_gets_no_request() {
    let world = World::new();
    world.metadata().unwrap();
    world.broker.cluster_id.set("other");
    for _ in 0..2 {
        let connection = world.runtime.block_on(world.client.connection(1));
        assert!(matches!(connection, Err(ClientError::OtherCluster { .. })));
        assert!(!world.client.belongs_to(&world.metadata().unwrap()));
    }
}

#[test]
fn a_response_takes_memory_only_as_it_arrives_and_within_the_account() {
    let world = World::new();
    let too_large = world.runtime.block_on(fetch(&world.connect(), 9 << 20));
    assert!(matches!(too_large, Err(ClientError::TooLarge { .. })));

    let connection = world.connect();
    world
        .broker
        .raw
        .replace(Some(Bytes::from_static(&[0, 0x70, 0, 0, 1])));
    drop(fetch(&connection, 1));
    world.runtime.advance(SECOND);
    assert_eq!(world.memory.get(), 256 << 10);
    connection.close();
    world.runtime.advance(SECOND);
    assert_eq!(world.memory.get(), 0);
}
