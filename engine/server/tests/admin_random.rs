//! Concurrent clients create, expand and delete topics while the machine loses power.
//!
//! Acknowledged changes survive every restart, and every topic that Metadata lists accepts writes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_kafka::message::messages::create_partitions_request::CreatePartitionsTopic;
use highwater_protocol_kafka::message::messages::create_topics_request::CreatableTopic;
use highwater_protocol_kafka::message::messages::*;
use highwater_sim_runtime::{Tear, TestRuntime};

use crate::support::{KafkaClient, batch_of, name, start};

const TOPICS: u64 = 4;
const CLIENTS: usize = 5;

/// The model of one topic name: its state after the last response, and whether a request is or may
/// have been in flight since.
#[derive(Clone, Debug, Default)]
struct Known {
    /// The partition count; `None` if the topic does not exist.
    partitions: Option<i32>,
    /// More than one outcome is possible.
    open: bool,
    /// The number of requests that have no response yet.
    in_flight: u32,
}

type Model = Rc<RefCell<BTreeMap<u64, Known>>>;

/// Sends one random admin request and records its outcome in `model`.
async fn step(world: &TestRuntime, client: &mut KafkaClient, model: &Model) {
    let (nth, kind) = (world.draw("test") % TOPICS, world.draw("test") % 3);
    let topic = format!("t{nth}");
    {
        let mut model = model.borrow_mut();
        let known = model.entry(nth).or_default();
        known.in_flight += 1;
        known.open |= known.in_flight > 1;
    }
    let after = match kind {
        0 => {
            let new = CreatableTopic::default()
                .with_name(name(&topic))
                .with_num_partitions(1)
                .with_replication_factor(1);
            let request = CreateTopicsRequest::default().with_topics(vec![new]);
            client.send(ApiKey::CreateTopics, 5, &request).await;
            let response: CreateTopicsResponse = client.receive(ApiKey::CreateTopics, 5).await;
            (response.topics[0].error_code == 0).then_some(Some(1))
        }
        1 => {
            let request = DeleteTopicsRequest::default().with_topic_names(vec![name(&topic)]);
            client.send(ApiKey::DeleteTopics, 5, &request).await;
            let response: DeleteTopicsResponse = client.receive(ApiKey::DeleteTopics, 5).await;
            (response.responses[0].error_code == 0).then_some(None)
        }
        _ => {
            let count = 2 + (world.draw("test") % 3) as i32;
            let grown = CreatePartitionsTopic::default()
                .with_name(name(&topic))
                .with_count(count)
                .with_assignments(None);
            let request = CreatePartitionsRequest::default().with_topics(vec![grown]);
            client.send(ApiKey::CreatePartitions, 2, &request).await;
            let response: CreatePartitionsResponse =
                client.receive(ApiKey::CreatePartitions, 2).await;
            (response.results[0].error_code == 0).then_some(Some(count))
        }
    };
    let mut model = model.borrow_mut();
    let known = model.get_mut(&nth).expect("the entry was inserted above");
    known.in_flight -= 1;
    if let Some(partitions) = after {
        known.partitions = partitions;
    }
}

/// Compares the broker's topics with `model`, produces to every topic, and resets `model` to the
/// broker's state.
async fn check(seed: u64, client: &mut KafkaClient, model: &Model) {
    let request = MetadataRequest::default().with_topics(None);
    client.send(ApiKey::Metadata, 9, &request).await;
    let response: MetadataResponse = client.receive(ApiKey::Metadata, 9).await;
    let mut seen: BTreeMap<String, i32> = BTreeMap::new();
    for topic in &response.topics {
        let name = topic.name.as_ref().expect("named").to_string();
        let produced = client.produce(&name, &batch_of(&["a"])).await;
        assert_eq!(
            produced.error_code, 0,
            "seed {seed}: {name} is listed but rejects writes"
        );
        seen.insert(name, topic.partitions.len() as i32);
    }
    for (nth, known) in model.borrow_mut().iter_mut() {
        let now = seen.get(&format!("t{nth}")).copied();
        if !known.open && known.in_flight == 0 {
            assert_eq!(now, known.partitions, "seed {seed}: t{nth}");
        }
        *known = Known {
            partitions: now,
            open: false,
            in_flight: 0,
        };
    }
}

#[test]
fn acknowledged_topic_changes_survive_power_losses() {
    for seed in 0..60 {
        let mut world = TestRuntime::with_sync_time(seed, Duration::from_millis(2));
        let model: Model = Rc::default();
        for _ in 0..3 {
            let lives_ms = world.draw("test") % 150;
            world.block_on(async {
                let (_broker, report, address) = start(&world).await;
                assert!(
                    report.offline.is_empty(),
                    "seed {seed}: {:?}",
                    report.offline
                );
                let mut client = KafkaClient::connect(&world, &address).await;
                check(seed, &mut client, &model).await;
                for _ in 0..CLIENTS {
                    let (world, model) = (world.clone(), Rc::clone(&model));
                    let mut client = KafkaClient::connect(&world, &address).await;
                    let on = world.clone();
                    on.spawn("client", async move {
                        loop {
                            step(&world, &mut client, &model).await;
                        }
                    });
                }
                world.sleep(Duration::from_millis(lives_ms)).await;
            });
            let unit = [1, 7, 64, 512, 4096][world.draw("test") as usize % 5];
            let keep_percent = (world.draw("test") % 101) as u32;
            world = world.power_loss(Tear { unit, keep_percent });
        }
    }
}

#[test]
fn a_data_directory_without_its_metadata_is_rejected_and_left_intact() {
    use highwater_broker::StartError;

    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
    });
    let world = world.kill();
    world.disk().remove_dir("quorum").expect("it is there");
    let config = highwater_testbed::NodeConfig::single_node(&[]).broker;
    let rejected = world.block_on(highwater_server::Server::start(world.handle(), config));
    let error = rejected.err().expect("the metadata is missing");
    assert!(
        matches!(&error, StartError::MetadataMissing { dir } if dir == "t-0"),
        "{error}"
    );
    assert!(
        world
            .disk()
            .list("t-0")
            .is_ok_and(|files| !files.is_empty())
    );
}
