//! Topics that are created, used and deleted leave nothing in the memory of three brokers.
//!
//! tests/isolation/test_topic_churn.py measures real brokers over 150,000 topics.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::time::Duration;

use highwater_protocol_kafka::message::messages::create_topics_request::CreatableTopic;
use highwater_protocol_kafka::message::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
};
use highwater_sim_runtime::TestRuntime;
use highwater_testbed::TestCluster;

use crate::support::{KafkaClient, batch_of, name};

thread_local! {
    static ALLOCATIONS: Cell<isize> = const { Cell::new(0) };
}

/// Counts each thread's live allocations. Their bytes would include the simulated disks.
struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: every call goes to the system's allocator unchanged, and counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller's guarantees are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATIONS.set(ALLOCATIONS.get() - 1);
        // SAFETY: the caller's guarantees are passed on.
        unsafe { System.dealloc(pointer, layout) }
    }
}

async fn use_and_delete(
    cluster: &TestCluster,
    clients: &mut [KafkaClient],
    round: usize,
    count: usize,
) {
    let names: Vec<_> = (0..count).map(|it| format!("t.{round}.{it}")).collect();
    let topics = names.iter().map(|it| {
        CreatableTopic::default()
            .with_name(name(it))
            .with_num_partitions(1)
            .with_replication_factor(3)
    });
    let create = CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(10_000);
    clients[0].send(ApiKey::CreateTopics, 7, &create).await;
    let _: CreateTopicsResponse = clients[0].receive(ApiKey::CreateTopics, 7).await;
    let state = cluster.broker(1).metadata().state();
    let leader = |topic: &str| {
        let leader = state.topic(topic).expect("it exists").partitions[0].leader;
        leader.expect("all brokers are up").0 as usize - 1
    };
    for topic in &names {
        let client = &mut clients[leader(topic)];
        assert_eq!(client.produce(topic, &batch_of(&["a"])).await.error_code, 0);
        assert_eq!(client.read(topic, 0).await.len(), 1);
        assert_eq!(
            clients[leader("__consumer_offsets")]
                .commit("g", topic, 1)
                .await,
            0
        );
    }
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(names.iter().map(|it| name(it)).collect())
        .with_timeout_ms(10_000);
    clients[0].send(ApiKey::DeleteTopics, 4, &delete).await;
    let deleted: DeleteTopicsResponse = clients[0].receive(ApiKey::DeleteTopics, 4).await;
    assert!(deleted.responses.iter().all(|it| it.error_code == 0));
}

#[test]
fn deleted_topics_leave_no_allocations() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let cluster = TestCluster::start(&world, 3, &[("offsets.topic.num.partitions", "1")]).await;
        let mut clients = Vec::new();
        for node in 1..=3 {
            clients.push(cluster.kafka_client(node).await);
        }
        clients[0].auto_create("__consumer_offsets").await;
        let mut counts = [0; 2];
        for (round, count) in counts.iter_mut().enumerate() {
            use_and_delete(&cluster, &mut clients, round, [20, 400][round]).await;

            // Lets the periodic jobs run.
            world.sleep(Duration::from_secs(70)).await;
            for broker in cluster.brokers() {
                // The simulated disk frees deleted files only after this many directory syncs.
                for _ in 0..64 {
                    broker
                        .machine()
                        .disk()
                        .sync_dir("")
                        .await
                        .expect("no fault is injected");
                }
                drop(broker.machine().take_events());
            }
            *count = ALLOCATIONS.get();
            eprintln!("round {round}: {count} allocations");
        }
        // The Raft log grows by two entries per round. A `BTreeMap` in each broker that kept an
        // entry per topic would add about 150 nodes.
        assert!(counts[1] - counts[0] < 120, "{counts:?}");
    });
}
