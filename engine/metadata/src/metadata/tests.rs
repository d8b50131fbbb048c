//! Tests the `Metadata` handle across restarts.

use std::collections::BTreeSet;

use highwater_sim_runtime::{Tear, TestRuntime};
use highwater_types::TopicIdPartition;

use super::*;
use crate::state::{BudgetAccess, ConfigOpKind};

fn open(world: &TestRuntime) -> Metadata {
    let statics = StaticSettings::default();
    let opened = world.block_on(Metadata::open(
        world.handle(),
        statics,
        MetadataOptions::default(),
    ));
    opened.expect("the directory is valid").0
}

fn create(world: &TestRuntime, metadata: &Metadata, name: &str) -> Arc<Topic> {
    let topics = [NewTopic::named(name)];
    let (mut responses, _) = world
        .block_on(metadata.create_topics(&topics, false))
        .expect("on disk");
    responses.remove(0).expect("a good topic")
}

#[test]
fn the_cluster_id_is_generated_once_and_has_22_characters() {
    let world = TestRuntime::new(1);
    let id = open(&world).state().cluster_id().clone();
    assert_eq!(id.len(), 22);
    let world = world.power_loss(Tear {
        unit: 1,
        keep_percent: 0,
    });
    assert_eq!(*open(&world).state().cluster_id(), id);
}

#[test]
fn producer_ids_are_unique_over_restarts() {
    let mut world = TestRuntime::new(1);
    let mut seen = BTreeSet::new();
    for _ in 0..3 {
        let metadata = open(&world);
        for _ in 0..1500 {
            let id = match metadata.take_producer_id() {
                Some(id) => id,
                None => {
                    let block = world.block_on(metadata.allocate_producer_ids());
                    let (first, end) = block.expect("on disk");
                    metadata.set_producer_id_block(first + 1, end);
                    highwater_types::ProducerId(first)
                }
            };
            assert!(seen.insert(id), "{id:?} a second time");
        }
        world = world.kill();
    }
}

#[test]
fn producer_ids_found_in_logs_are_never_allocated() {
    let world = TestRuntime::new(1);
    let metadata = open(&world);
    let skip =
        |newest| world.block_on(metadata.skip_producer_ids(highwater_types::ProducerId(newest)));
    let next = || {
        let block = world.block_on(metadata.allocate_producer_ids());
        block.expect("on disk").0
    };
    skip(7_000).expect("on disk");
    let after = next();
    assert!(after > 7_000);
    skip(12).expect("nothing to do");
    skip(i64::MAX).expect("no cluster gave it out");
    assert!((after..after + 10_000).contains(&next()));
}

#[test]
fn a_recreated_topic_gets_a_new_id_even_if_the_random_stream_repeats() {
    let (first, second) = (TestRuntime::new(1), TestRuntime::new(1).kill());
    let one = create(&first, &open(&first), "t").id;
    let other = create(&second, &open(&second), "t").id;
    assert_ne!(one, other);
}

#[test]
fn read_state_does_not_modify_the_directory() {
    let world = TestRuntime::new(1);
    assert_eq!(crate::read_state(world.disk()), Ok(None));
    let metadata = open(&world);
    create(&world, &metadata, "a");
    create(&world, &metadata, "b");
    let before = world.disk().list("quorum").expect("a directory");
    let state = crate::read_state(world.disk()).expect("it is good");
    assert_eq!(state, Some(metadata.state()));
    assert_eq!(world.disk().list("quorum"), Ok(before));
}

#[test]
fn every_change_that_stops_the_uploads_fences_the_one_to_an_empty_tier() {
    let changes = [
        (None, "remote.log.copy.disable", "true", true),
        (None, "retention.ms", "1000", false),
        (Some(None), "log.cleanup.policy", "compact", true),
        (
            Some(Some(BrokerId(1))),
            "log.cleanup.policy",
            "compact",
            true,
        ),
        (Some(None), "log.retention.ms", "1000", false),
    ];
    for (broker, key, value, is_fenced) in changes {
        let world = TestRuntime::new(1);
        let metadata = open(&world);
        let set = |broker: Option<Option<BrokerId>>, key: &str, value: &str| {
            let ops = [ConfigOp::set(key, Some(value))];
            let (change, access) = (ConfigsChange::Ops(&ops), BudgetAccess::Allowed);
            let result = match broker {
                Some(broker) => {
                    world.block_on(metadata.alter_broker_configs(broker, change, false))
                }
                None => world.block_on(metadata.alter_topic_configs("t", change, access, false)),
            };
            result.expect("a valid setting");
        };
        let partition = TopicIdPartition::new(create(&world, &metadata, "t").id, 0);
        set(Some(None), "remote.storage.url", "file:///store");
        set(None, "remote.storage.enable", "true");
        set(broker, key, value);
        let state = metadata.state();
        let epoch = state
            .partition_by_id(partition)
            .expect("it exists")
            .leader_epoch;
        assert_eq!(state.accepts_tier(partition, epoch, 1), !is_fenced, "{key}");
    }
}

/// Every file of the quorum, with its content.
fn raft_log(world: &TestRuntime) -> Vec<(String, Bytes)> {
    let entries = world
        .disk()
        .list("quorum")
        .expect("a directory")
        .into_iter();
    let files = entries.map(|entry| {
        let content = world.disk().read(&format!("quorum/{}", entry.name));
        (entry.name, content.expect("it is there"))
    });
    files.collect()
}

#[test]
fn a_commit_of_a_higher_level_stays_in_the_log_for_a_newer_release() {
    let world = TestRuntime::new(1);
    let metadata = open(&world);
    let newer = Bytes::from_static(&[200, 0xff]);
    let term = metadata.quorum().status().term;
    metadata.quorum().propose(term, 1, newer);
    world.block_on(metadata.quorum().stop());
    let rejected = world.block_on(metadata.wait_until_decided());
    assert!(
        matches!(rejected, Err(CommitError::Offline(_))),
        "{rejected:?}"
    );
    drop(metadata);
    let world = world.kill();
    let before = raft_log(&world);
    let (statics, options) = (StaticSettings::default(), MetadataOptions::default());
    let opened = world.block_on(Metadata::open(world.handle(), statics, options));
    let error = opened
        .expect_err("this version cannot know the state")
        .to_string();
    assert!(error.contains("the cluster level is 200"), "{error}");
    let offline = crate::read_state(world.disk())
        .expect_err("it is too new")
        .to_string();
    assert!(offline.ends_with(&error), "{offline}");
    assert!(
        crate::read_state_prefix(world.disk(), highwater_types::LevelRange::RELEASED)
            .has_cluster_id()
    );
    assert_eq!(raft_log(&world), before);
}

#[test]
fn validate_only_returns_results_and_creates_nothing() {
    let world = TestRuntime::new(1);
    let metadata = open(&world);
    let topics = [NewTopic::named("a.b"), NewTopic::named("a_b")];
    let (responses, records) = world
        .block_on(metadata.create_topics(&topics, true))
        .expect("it is the controller");
    assert!(responses[0].is_ok());
    assert!(matches!(
        responses[1],
        Err(CreateTopicError::Collides { .. })
    ));
    assert!(records.is_empty());
    assert_eq!(metadata.state().topic_count(), 0);
}

#[test]
fn changes_come_in_commit_order_and_once() {
    let world = TestRuntime::new(1);
    let metadata = open(&world);
    let topic = create(&world, &metadata, "t");
    world.block_on(async {
        metadata.allocate_producer_ids().await.expect("on disk");
        let gone = metadata.delete_topics(&[topic.id]).await.expect("on disk");
        assert_eq!(gone, [Ok(())]);
        let mut changes = metadata.changes().await;
        let created = changes.next_commit().expect("the topic was created");
        assert!(matches!(
            created.records[..],
            [MetadataRecord::TopicCreated { .. }]
        ));
        let gone = changes.next_commit().expect("the topic was deleted");
        assert!(matches!(
            gone.records[..],
            [MetadataRecord::TopicDeleted { .. }]
        ));
        assert!(changes.next_commit().is_none());
    });
}

#[test]
fn dynamic_settings_apply_immediately_and_survive_a_restart() {
    let world = TestRuntime::new(1);
    let metadata = open(&world);
    let op = |key: &str, value: &str| ConfigOp::set(key, Some(value));
    let ops = [
        op("log.retention.hours", "2"),
        op("delete.topic.enable", "false"),
    ];
    world
        .block_on(metadata.alter_broker_configs(None, ConfigsChange::Ops(&ops), false))
        .expect("good settings");
    let topic = create(&world, &metadata, "t");
    let rejected = world
        .block_on(metadata.delete_topics(&[topic.id]))
        .expect("on disk");
    assert_eq!(rejected, [Err(DeleteTopicError::Disabled)]);
    let metadata = open(&world.kill());
    assert_eq!(
        metadata.topic_settings(&topic).retention_ms,
        Some(7_200_000)
    );
    let world = world.kill();
    let metadata = open(&world);
    let back = ConfigOp {
        value: None,
        kind: ConfigOpKind::Delete,
        ..op("log.retention.hours", "")
    };
    world
        .block_on(metadata.alter_broker_configs(None, ConfigsChange::Ops(&[back]), false))
        .expect("good settings");
    assert_eq!(
        metadata.topic_settings(&topic).retention_ms,
        Some(604_800_000)
    );
    let other = metadata.alter_broker_configs(Some(BrokerId(2)), ConfigsChange::Ops(&[]), false);
    assert!(matches!(
        world.block_on(other),
        Err(CommitError::Rejected(
            AlterConfigError::UnknownBroker { .. }
        ))
    ));
}
