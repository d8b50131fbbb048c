//! Copies of a data directory and stale survivors share an object store with a newer cluster (ADR 43).

use highwater_metadata::{ConfigsChange, NewTopic};
use highwater_protocol_peer::{DeleteBackup, TakeOverStore};
use highwater_remote::FIRST_SALVAGE_ID;

use super::backups::{URL, options};
use super::*;

async fn start_alone(machine: &TestRuntime) -> TestBroker {
    let settings = [
        ("remote.storage.url", URL),
        ("remote.storage.delete.delay.ms", "1000"),
        ("log.retention.check.interval.ms", "1000"),
        ("log.local.retention.ms", "1000"),
    ];
    TestBroker::spawn(machine, NodeConfig::single_node(&settings))
        .await
        .expect("it starts")
}

/// Writes one tiered chunk for each of `values`, to a topic that is created if needed.
async fn tier(world: &TestRuntime, broker: &TestBroker, topic: &str, values: &str) {
    let new = NewTopic {
        configs: vec![("remote.storage.enable".into(), Some("true".into()))],
        ..NewTopic::named(topic)
    };
    broker
        .metadata()
        .create_topics(&[new], false)
        .await
        .expect("it is the controller");
    for value in values.chars() {
        produce(world, broker, topic, &value.to_string()).await;
    }
    world.sleep(SETTLE).await;
}

/// Runs `test` on a broker that has "abcd" in `t` and "xy" in `new`, and on a stopped machine with a
/// copy of its disk from when it had only "ab".
fn with_copy(test: impl AsyncFnOnce(&TestRuntime, TestBroker, TestRuntime)) {
    let world = TestRuntime::new(1);
    world.block_on(Box::pin(async {
        let original = start_alone(&world.machine(1)).await;
        tier(&world, &original, "t", "ab").await;
        original.stop().await.expect("it stops");
        let copy = world.machine(2);
        copy.sim_disk().kill();
        copy.sim_disk()
            .restore(original.machine().sim_disk().image());
        let original = start_alone(&original.machine().kill()).await;
        tier(&world, &original, "t", "cd").await;
        tier(&world, &original, "new", "xy").await;
        // As with a snapshot of the volume that is mounted at the same path.
        copy.sim_disk()
            .set_location(original.machine().disk().location());
        test(&world, original, copy.kill()).await;
    }));
}

fn has_conflict(broker: &TestBroker) -> bool {
    broker
        .server()
        .health()
        .codes()
        .contains(&"object_store_conflict")
}

/// Restores the salvage backup, and checks that it has what the copy lacks.
async fn assert_salvaged(world: &TestRuntime) {
    let options = RestoreOptions {
        backup: Some(FIRST_SALVAGE_ID),
        ..options()
    };
    let machine = world.machine(3);
    let restored = restore(&machine, &options, &|_, _| true)
        .await
        .expect("it is complete");
    let broker = start_alone(&machine.kill()).await;
    world.sleep(SETTLE).await;
    assert_eq!(records_from(world, &broker, 2).await, "cd");
    let unknown = restored
        .metadata
        .topics()
        .find(|it| it.name.starts_with("unknown-"));
    let mut client = KafkaClient::connect(world, &broker.kafka_address()).await;
    let read = client
        .read(&unknown.expect("it was salvaged").name, 0)
        .await;
    assert_eq!(read, [(0, "x".to_owned()), (1, "y".to_owned())]);
}

#[test]
fn a_copy_changes_no_object_whatever_its_retention_and_says_why() {
    with_copy(async |world, original, copy| {
        let objects = world.sim_objects().urls("/logs/");
        let copy = start_alone(&copy).await;
        tier(world, &copy, "other", "z").await;
        let settings = ["log.retention.ms", "backup.interval.ms"]
            .map(|it| (it.to_owned(), Some("1000".to_owned())));
        copy.metadata()
            .alter_broker_configs(None, ConfigsChange::Replace(&settings), false)
            .await
            .expect("they are valid");
        world.sleep(10 * SETTLE).await;
        assert_eq!(world.sim_objects().urls("/logs/"), objects);
        assert!(has_conflict(&copy) && !has_conflict(&original));
        assert_eq!(records(world, &original).await, "abcd");
    });
}

#[test]
fn a_takeover_stops_the_previous_owner_and_keeps_its_records_until_they_are_deleted() {
    with_copy(async |world, original, copy| {
        let copy = start_alone(&copy).await;
        for is_owner in [false, true] {
            let response = copy.call_controller(TakeOverStore {}, SETTLE).await;
            assert_eq!(response.expect("it is the controller"), Ok(is_owner));
            world.sleep(7 * SETTLE).await;
        }
        assert!(has_conflict(&original) && !has_conflict(&copy));
        assert_salvaged(world).await;

        let deleted = copy
            .call_controller(
                DeleteBackup {
                    id: FIRST_SALVAGE_ID,
                },
                SETTLE,
            )
            .await;
        assert_eq!(deleted.expect("it is the controller"), Ok(true));
        world.sleep(SETTLE).await;
        let state = original.metadata().state();
        let dir = format!(
            "{}/logs/{}",
            state.cluster_id(),
            state.topic("new").expect("it exists").id
        );
        assert!(world.sim_objects().urls(&dir).is_empty());
    });
}

#[test]
fn a_stale_survivor_reads_its_tier_and_keeps_the_newer_records() {
    with_copy(async |world, original, copy| {
        original.machine().kill();
        run(&[&copy]).await.expect("no fault");
        let survivor = start_alone(&copy.kill()).await;
        tier(world, &survivor, "t", "efg").await;
        world.sleep(10 * SETTLE).await;
        assert_eq!(records(world, &survivor).await, "abefg");
        assert!(survivor.server().health().codes().is_empty());
        assert_salvaged(world).await;
    });
}

#[test]
fn a_copy_that_starts_first_deletes_no_object_until_it_is_told_to_take_over() {
    for takes_over in [false, true] {
        let world = TestRuntime::new(1);
        world.block_on(Box::pin(async {
            let original = start_alone(&world.machine(1)).await;
            tier(&world, &original, "t", "abcd").await;
            original.stop().await.expect("it stops");
            let (objects, machine) = (world.sim_objects().urls("/logs/"), world.machine(2));
            machine.sim_disk().kill();
            let image = original.machine().sim_disk().image();
            machine.sim_disk().restore(image);
            let mut copy = start_alone(&machine.kill()).await;
            let id = copy.metadata().state().topic("t").unwrap().id;
            copy.metadata().delete_topics(&[id]).await.unwrap();
            for _ in 0..2 {
                copy = start_alone(&copy.machine().kill()).await;
                world.sleep(10 * SETTLE).await;
                assert!(has_conflict(&copy));
                assert_eq!(world.sim_objects().urls("/logs/"), objects);
            }
            if takes_over {
                let response = copy.call_controller(TakeOverStore {}, SETTLE).await;
                assert_eq!(response.unwrap(), Ok(false));
                world.sleep(7 * SETTLE).await;
                copy = start_alone(&copy.machine().kill()).await;
                world.sleep(10 * SETTLE).await;
                assert!(!has_conflict(&copy));
                assert!(world.sim_objects().urls("/logs/").is_empty());
            } else {
                let original = start_alone(&original.machine().kill()).await;
                world.sleep(SETTLE).await;
                assert!(!has_conflict(&original));
                assert_eq!(records(&world, &original).await, "abcd");
            }
        }));
    }
}

#[test]
fn renewals_delete_no_object_and_still_outdate_a_copy() {
    with_copy(async |world, original, copy| {
        let objects = world.sim_objects();
        let names = objects.urls("/owner/");
        objects.take_deleted();
        tier(world, &original, "t", "ef").await;
        world.sleep(Duration::from_secs(600)).await;
        let deleted = objects.take_deleted();
        assert!(
            !deleted.iter().any(|url| url.contains("/owner/")),
            "{deleted:?}"
        );
        assert_eq!((names.len(), objects.urls("/owner/")), (1, names));
        // This copy knows the name of the object, but not its last content.
        copy.sim_disk().kill();
        copy.sim_disk()
            .restore(original.machine().sim_disk().image());
        world.sleep(Duration::from_secs(61)).await;
        let copy = start_alone(&copy.kill()).await;
        world.sleep(SETTLE).await;
        assert!(has_conflict(&copy) && !has_conflict(&original));
    });
}
