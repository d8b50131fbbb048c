//! Client quotas on virtual time, with a burst of one second.

mod copies;
mod debt;
mod last_input;
mod mqtt;
mod state;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_kafka::batch::WireBatch;
use highwater_protocol_kafka::message::messages::fetch_request::{FetchPartition, FetchTopic};
use highwater_protocol_kafka::message::messages::{
    ApiKey, FetchRequest, FetchResponse, ProduceResponse,
};
use highwater_runtime::task::timeout;
use highwater_sim_runtime::TestRuntime;

use crate::support::quotas::{alter_quotas, entry, set_quota};
use crate::support::{KafkaClient, TestBroker, batch_of, name, start_with, values};

const PRODUCE: &str = "producer_byte_rate";
const CONSUME: &str = "consumer_byte_rate";
const REQUEST_TIME: &str = "request_percentage";
const ANONYMOUS: (&str, Option<&str>) = ("user", Some("ANONYMOUS"));
const SECOND: Duration = Duration::from_secs(1);

/// A broker with the topic `t`.
struct Fixture {
    world: TestRuntime,
    broker: TestBroker,
    address: String,
    admin: KafkaClient,
}

fn with_broker(test: impl AsyncFnOnce(&mut Fixture)) {
    with_settings(&[], test);
}

fn with_settings(more: &[(&str, &str)], test: impl AsyncFnOnce(&mut Fixture)) {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let settings = [
            ("quota.window.num", "2"),
            ("mqtt.listeners", "127.0.0.1:1883"),
        ];
        let (broker, _, address) = start_with(&world, &[&settings, more].concat()).await;
        let mut admin = KafkaClient::connect(&world, &address).await;
        admin.auto_create("t").await;
        let world = world.clone();
        let mut fixture = Fixture {
            world,
            broker,
            address,
            admin,
        };
        test(&mut fixture).await;
    });
}

impl Fixture {
    async fn client(&self, id: &'static str) -> KafkaClient {
        let mut client = KafkaClient::connect(&self.world, &self.address).await;
        client.set_client_id(id);
        client
    }

    /// Appends `count` batches to `t`.
    async fn fill(&mut self, count: usize) {
        for _ in 0..count {
            assert_eq!(self.admin.produce("t", &batch()).await.error_code, 0);
        }
    }

    /// Produces from one connection for each of `ids` for 20 seconds, ignoring `throttle_time_ms`.
    /// Returns the acknowledged batches of each.
    async fn flood<const N: usize>(&self, ids: [&'static str; N]) -> [u32; N] {
        let counts = ids.map(|_| Rc::new(Cell::new(0)));
        for (id, count) in ids.into_iter().zip(counts.clone()) {
            let mut client = self.client(id).await;
            self.world.spawn("producer", async move {
                while count.get() < 100 {
                    produce(&mut client).await;
                    count.set(count.get() + 1);
                }
            });
        }
        self.world.sleep(20 * SECOND).await;
        counts.map(|count| count.get())
    }
}

/// A batch that has just under 10,000 bytes, also with a Produce request around it.
fn batch() -> WireBatch {
    batch_of(&[&"x".repeat(9_850)])
}

/// Produces a batch and returns `throttle_time_ms`.
async fn produce(client: &mut KafkaClient) -> i32 {
    client.send_batch("t", &batch(), -1).await;
    let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

/// Fetches `t` at `offset`, or where the session is.
async fn fetch(
    client: &mut KafkaClient,
    session: (i32, i32),
    offset: Option<i64>,
) -> FetchResponse {
    let topics = offset.map(|offset| {
        let partition = FetchPartition::default()
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20);
        FetchTopic::default()
            .with_topic(name("t"))
            .with_partitions(vec![partition])
    });
    let request = FetchRequest::default()
        .with_session_id(session.0)
        .with_session_epoch(session.1)
        .with_topics(topics.into_iter().collect());
    client.send(ApiKey::Fetch, 12, &request).await;
    client.receive(ApiKey::Fetch, 12).await
}

fn offsets(response: &FetchResponse) -> Vec<i64> {
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    partitions.flat_map(values).map(|it| it.0).collect()
}

#[test]
fn a_throttled_producer_is_answered_at_once_and_muted_for_the_time_that_it_is_told() {
    with_broker(async |it| {
        set_quota(
            &mut it.admin,
            ("client-id", Some("a")),
            PRODUCE,
            Some(1_000),
        )
        .await;
        let (mut client, mut other) = (it.client("a").await, it.client("b").await);
        let began = it.world.mono();
        let told = produce(&mut client).await;
        assert_eq!(told / 100, 89);
        assert_eq!(produce(&mut other).await, 0);
        assert_eq!((it.world.mono() - began).as_secs(), 0);
        client.metadata("t").await;
        assert_eq!((it.world.mono() - began).as_millis() / 100, 89);
    });
}

#[test]
fn the_connections_of_a_user_share_its_quota_evenly() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(30_000)).await;
        // 20 seconds, the burst, and one batch on credit for each connection.
        let counts = it.flood(["a", "b", "c"]).await;
        assert_eq!(counts.iter().sum::<u32>(), 60 + 3 + 3);
        assert!(counts.iter().all(|count| *count >= 21), "{counts:?}");
    });
}

#[test]
fn a_default_entity_gives_each_client_id_its_own_quota() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ("client-id", None), PRODUCE, Some(10_000)).await;
        set_quota(
            &mut it.admin,
            ("client-id", Some("c")),
            PRODUCE,
            Some(20_000),
        )
        .await;
        assert_eq!(it.flood(["a", "b", "c"]).await, [22, 22, 43]);
    });
}

#[test]
fn a_producer_without_acks_is_throttled_and_loses_nothing_by_disconnecting() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(10_000)).await;
        let mut client = it.client("a").await;
        for _ in 0..6 {
            client.send_batch("t", &batch(), 0).await;
        }
        drop(client);
        let partition = it.broker.partition_by_name("t", 0).expect("it exists");
        for (pause, end) in [(SECOND * 5 / 2, 4), (2 * SECOND, 6)] {
            it.world.sleep(pause).await;
            assert_eq!(partition.with_log(|log| log.end().0), end);
        }
    });
}

#[test]
fn raising_or_deleting_a_quota_unmutes_its_connections() {
    for raised in [Some(1_000_000), None] {
        with_broker(async |it| {
            set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(100)).await;
            let mut client = it.client("a").await;
            assert_eq!(produce(&mut client).await / 1000, 98);
            set_quota(&mut it.admin, ANONYMOUS, PRODUCE, raised).await;
            let told = timeout(&it.world, SECOND, produce(&mut client)).await;
            assert_eq!(told, Some(0));
        });
    }
}

#[test]
fn a_muted_connection_is_released_when_its_client_disconnects() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(1)).await;
        produce(&mut it.client("a").await).await;
        it.world.sleep(SECOND).await;
        assert_eq!(it.broker.connection_count(), 1);
    });
}

#[test]
fn a_consumer_reads_at_its_quota_even_if_that_is_less_than_a_batch() {
    // The last response is sent before its bytes are paid for.
    for (rate, seconds) in [(40_000, 8), (1_000, 385)] {
        with_broker(async |it| {
            it.fill(40).await;
            set_quota(&mut it.admin, ANONYMOUS, CONSUME, Some(rate)).await;
            let (mut client, began) = (it.client("a").await, it.world.mono());
            let mut read = Vec::new();
            while read.len() < 40 {
                let response = fetch(&mut client, (0, -1), Some(read.len() as i64)).await;
                read.extend(offsets(&response));
            }
            assert_eq!(read, Vec::from_iter(0..40));
            assert_eq!((it.world.mono() - began).as_secs(), seconds);
        });
    }
}

#[test]
fn waiting_fetches_share_the_quota_that_is_left_when_records_arrive() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ANONYMOUS, CONSUME, Some(1_000)).await;
        let mut clients = Vec::new();
        for _ in 0..10 {
            let mut client = it.client("a").await;
            client.send_fetch("t", 0, 60_000).await;
            clients.push(client);
        }
        it.world.sleep(SECOND).await;
        it.fill(1).await;
        let mut record_count = 0;
        for client in &mut clients {
            record_count += values(&client.fetched().await).len();
        }
        assert_eq!(record_count, 1);
    });
}

#[test]
fn a_fetch_session_continues_after_an_empty_throttled_response() {
    with_broker(async |it| {
        it.fill(2).await;
        let mut client = it.client("a").await;
        let session = fetch(&mut client, (0, 0), Some(2)).await.session_id;
        set_quota(&mut it.admin, ANONYMOUS, CONSUME, Some(1_000)).await;
        let greedy = fetch(&mut it.client("b").await, (0, -1), Some(0)).await;
        assert_eq!(
            (offsets(&greedy), greedy.throttle_time_ms / 1000),
            (vec![0], 8)
        );

        let full = fetch(&mut it.client("c").await, (0, 0), Some(0)).await;
        let incremental = fetch(&mut client, (session, 1), Some(1)).await;
        for (response, session) in [(full, 0), (incremental, session)] {
            assert_eq!((response.error_code, response.session_id), (0, session));
            assert_eq!(
                (response.responses.len(), response.throttle_time_ms / 1000),
                (0, 8)
            );
        }
        // The session has the offset of the throttled request.
        assert_eq!(offsets(&fetch(&mut client, (session, 2), None).await), [1]);
    });
}

#[test]
fn the_entries_of_an_alteration_succeed_and_fail_separately() {
    with_broker(async |it| {
        let quota = |user, value| entry(("user", Some(user)), PRODUCE, Some(value));
        let entries = [("twice", 1.0), ("a", 0.5), ("b", 7.0), ("twice", 2.0)];
        let entries = entries.map(|(user, value)| quota(user, value)).into();
        assert_eq!(alter_quotas(&mut it.admin, entries).await, [42, 42, 0, 42]);
        let state = it.broker.metadata().state();
        let stored = state
            .quotas()
            .iter()
            .map(|it| format!("{}: {}", it.0, it.1));
        assert_eq!(Vec::from_iter(stored), ["user \"b\": producer_byte_rate=7"]);
    });
}

#[test]
fn request_percentage_throttles_any_request_of_its_client_only() {
    with_broker(async |it| {
        // In virtual time a request costs only its overhead of 5 µs, so this allows 200 a second.
        let quota = entry(("client-id", Some("a")), REQUEST_TIME, Some(0.1));
        assert_eq!(alter_quotas(&mut it.admin, vec![quota]).await, [0]);
        for (id, expected) in [("a", (2, true)), ("b", (0, false))] {
            let (mut client, began, mut is_told) = (it.client(id).await, it.world.mono(), false);
            for _ in 0..700 {
                is_told |= client.metadata("t").await.throttle_time_ms > 0;
            }
            assert_eq!(((it.world.mono() - began).as_secs(), is_told), expected);
        }
    });
}
