//! Clients that use more than their share of the broker's CPU, memory or time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol_kafka::message::messages::fetch_request::{FetchPartition, FetchTopic};
use highwater_protocol_kafka::message::messages::{
    ApiKey, FetchRequest, FetchResponse, ProduceResponse,
};
use highwater_runtime::task::{timeout, yield_now};
use highwater_sim_runtime::TestRuntime;
use highwater_testbed::{Connector, KafkaConnection};

use crate::support::{self, KafkaClient, TestBroker, batch_of, start, start_with};

const INVALID_REQUEST: i16 = 42;

/// Returns the number of partitions of `t` that have records.
fn written(broker: &TestBroker) -> usize {
    let catalog = broker.catalog();
    let partitions = &catalog.named("t").expect("it is served").partitions;
    let is_written = |hosted: &&_| {
        let hosted: &highwater_broker::HostedPartition = hosted;
        hosted
            .online()
            .expect("it is here")
            .with_log(|log| log.end().0 > 0)
    };
    partitions.iter().filter(is_written).count()
}

#[test]
fn a_request_with_two_batches_for_one_partition_is_rejected_entirely() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (broker, _, address) = start_with(&world, &[("num.partitions", "3")]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let batch = support::packed(&batch_of(&["a"]));
        let twice: [&[&[i32]]; 3] = [&[&[0, 0]], &[&[0], &[0]], &[&[1, 0], &[2, 1]]];
        for topics in twice {
            client.send_batches("t", topics, &batch, -1).await;
            let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
            assert_eq!(response.responses.len(), topics.len());
            for (response, topic) in response.responses.iter().zip(topics) {
                let partitions = response.partition_responses.iter();
                let reported: Vec<_> = partitions.map(|one| (one.index, one.error_code)).collect();
                let rejected: Vec<_> = topic.iter().map(|at| (*at, INVALID_REQUEST)).collect();
                assert_eq!(reported, rejected);
            }
        }
        client.send_batches("t", &[&[0, 0]], &batch, 0).await;
        assert_eq!(client.frame().await, None, "acks=0 closes the connection");
        assert_eq!(written(&broker), 0);
    });
}

#[test]
fn other_tasks_run_between_batches_that_decompress_to_a_large_size() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let (broker, _, address) = start_with(&world, &[("num.partitions", "4")]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let batch = support::packed(&batch_of(&[&"x".repeat(5 << 20)]));
        client
            .send_batches("t", &[&[0, 1], &[2, 3]], &batch, -1)
            .await;
        let seen = Rc::new(RefCell::new(BTreeSet::new()));
        let all = Rc::clone(&seen);
        world.spawn("another task", async move {
            while !all.borrow().contains(&4) {
                all.borrow_mut().insert(written(&broker));
                yield_now().await;
            }
        });
        let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
        let mut responses = response.responses.iter();
        assert!(responses.all(|topic| {
            topic
                .partition_responses
                .iter()
                .all(|one| one.error_code == 0)
        }));
        assert!(seen.borrow().is_superset(&(1..4).collect()), "{seen:?}");
    });
}

#[test]
fn incomplete_requests_use_bounded_memory_and_delay_others_only_briefly() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let settings = [
            ("message.max.bytes", "33554432"),
            ("queued.max.request.bytes", "100000000"),
        ];
        let (_broker, _, address) = start_with(&world, &settings).await;
        let mut honest = KafkaClient::connect(&world, &address).await;
        honest.auto_create("t").await;
        // Each client sends 60 MiB of a 100 MiB request and then stalls.
        let mut part = BytesMut::zeroed(60 << 20);
        (&mut part[..4]).put_u32(100 << 20);
        let part = part.freeze();
        let sent = Rc::new(Cell::new(0));
        for _ in 0..3 {
            let connector = Connector::of(&world);
            let limit = Duration::from_secs(1);
            let connected = KafkaConnection::connect(&connector, &address, "greedy", limit).await;
            let mut connection = connected.expect("the broker listens");
            let (part, sent) = (part.clone(), Rc::clone(&sent));
            world.spawn("greedy client", async move {
                if connection.write(part).await.is_ok() {
                    sent.set(sent.get() + 1);
                }
                std::future::pending::<()>().await;
                drop(connection);
            });
        }
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(sent.get(), 1, "the broker reads the first only");
        for (len, limit) in [(1_000_000, 1), (16 << 20, 31)] {
            let batch = batch_of(&[&"x".repeat(len)]);
            let produced = honest.produce("t", &batch);
            let response = timeout(&world, Duration::from_secs(limit), produced).await;
            let response = response.expect("it is served in time");
            assert_eq!(response.error_code, 0, "{len} bytes");
        }
    });
}

#[test]
fn a_client_that_trickles_bytes_is_disconnected() {
    let world = TestRuntime::new(4);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.write(Bytes::from_static(&[0, 0, 1, 0, 0])).await;
        for _ in 0..10 {
            if let Some(end) = timeout(&world, Duration::from_secs(50), client.frame()).await {
                return assert_eq!(end, None);
            }
            client.write(Bytes::from_static(&[0])).await;
        }
        panic!("it is still connected");
    });
}

#[test]
fn a_consumer_may_leave_a_response_unread_until_its_connection_counts_as_idle() {
    let world = TestRuntime::new(5);
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[("message.max.bytes", "33554432")]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let batch = batch_of(&[&"x".repeat(4 << 20)]);
        assert_eq!(client.produce("t", &batch).await.error_code, 0);
        for (pause_s, is_served) in [(300, true), (602, false)] {
            client.send_fetch("t", 0, 0).await;
            world.sleep(Duration::from_secs(pause_s)).await;
            assert_eq!(client.frame().await.is_some(), is_served, "{pause_s} s");
        }
    });
}

#[test]
fn delayed_fetches_beyond_twice_the_request_memory_lose_their_connections() {
    let world = TestRuntime::new(6);
    world.block_on(async {
        let settings = [("queued.max.request.bytes", "65536")];
        let (broker, _, address) = start_with(&world, &settings).await;
        KafkaClient::connect(&world, &address)
            .await
            .auto_create("t")
            .await;
        // Counts as 56 KB, and the read buffer that it pins as 16 KB more.
        let topic = FetchTopic::default()
            .with_topic(support::name("t"))
            .with_partitions(vec![FetchPartition::default(); 200]);
        let request = FetchRequest::default()
            .with_min_bytes(1)
            .with_max_wait_ms(i32::MAX)
            .with_topics(vec![topic]);
        let mut clients = Vec::new();
        for _ in 0..20 {
            let mut client = KafkaClient::connect(&world, &address).await;
            client.send(ApiKey::Fetch, 12, &request).await;
            clients.push(client);
        }
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(broker.connection_count(), 2);
        drop(clients);
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(broker.request_memory().pending.used(), 0);
    });
}

#[test]
fn a_fetch_of_many_unknown_partitions_gets_its_errors_and_records_but_no_session() {
    const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    let world = TestRuntime::new(7);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        let partitions = (0..12_000)
            .rev()
            .map(|it| FetchPartition::default().with_partition(it));
        let topic = FetchTopic::default()
            .with_topic(support::name("t"))
            .with_partitions(partitions.collect());
        let request = FetchRequest::default()
            .with_session_epoch(0)
            .with_topics(vec![topic]);
        client.send(ApiKey::Fetch, 12, &request).await;
        let response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
        let (known, unknown) = response.responses[0].partitions.split_at(1);
        assert_eq!((response.session_id, unknown.len()), (0, 11_999));
        assert!(known[0].records.as_ref().is_some_and(|it| !it.is_empty()));
        assert!(
            unknown
                .iter()
                .all(|it| it.error_code == UNKNOWN_TOPIC_OR_PARTITION)
        );
    });
}
