//! The validation of the settings of tiered topics and of the store.

use super::*;

async fn assert_rejected(world: &World, name: &str, configs: &str, why: &str) {
    let error = world.alter(name, configs).await.unwrap_err();
    assert!(error.starts_with("40 ") && error.contains(why), "{error}");
}

#[test]
fn conflicting_topic_settings_are_rejected_as_in_kafka() {
    run(async |world| {
        world.create("t", 1, COLD).await;
        for (configs, why) in [
            ("cleanup.policy=compact,delete", "compacted"),
            ("retention.ms=5 local.retention.ms=6", "must not exceed"),
            ("retention.ms=5 local.retention.ms=-1", "must not exceed"),
            (
                "retention.bytes=5 local.retention.bytes=6",
                "must not exceed",
            ),
            ("remote.storage.enable=false", "delete.on.disable"),
            ("remote.storage.enable=", "delete.on.disable"),
        ] {
            assert_rejected(world, "t", configs, why).await;
        }
    });
}

#[test]
fn copy_disable_keeps_the_tier_and_disabling_deletes_it() {
    run(async |world| {
        world.cold_topic().await;
        world
            .alter("t", "remote.log.copy.disable=true")
            .await
            .unwrap();
        world.write(30..40).await;
        assert_eq!((world.offset(-4).await, world.offset(-6).await), (30, 30));
        world.assert_log(0..40).await;
        let disable = "remote.storage.enable=false remote.log.delete.on.disable=true";
        world.alter("t", disable).await.unwrap();
        world.pass(10).await;
        assert_eq!(world.objects().urls(""), world.objects().urls("/owner/"));
        world.assert_log(30..40).await;
        let enable = "remote.storage.enable=TRUE remote.log.copy.disable=false";
        world.alter("t", enable).await.unwrap();
        world.settle().await;
        assert_eq!(world.offset(-4).await, 40);
        world.assert_log(30..40).await;
    });
}

#[test]
fn the_url_changes_only_to_a_working_store_that_has_the_tiered_records() {
    run_on([NodeConfig::single_node(&SETTINGS[1..])], async |world| {
        let (old, new, objects) = (
            "remote.storage.url=s3://old",
            "remote.storage.url=s3://new",
            world.objects(),
        );
        world.create("plain", 1, "").await;
        assert_rejected(world, "plain", COLD, "remote.storage.url").await;
        objects.set_faults(|it| it.denies_access = true);
        assert_rejected(world, "", old, "access denied").await;
        objects.set_faults(|it| it.denies_access = false);
        world.alter("", old).await.unwrap();
        world.cold_topic().await;
        assert_rejected(world, "", "remote.storage.url=", "topic t").await;
        assert_rejected(world, "", new, "topic t").await;
        for url in objects.urls("") {
            objects.insert(
                &url.replacen("old", "new", 1),
                objects.remove(&url).unwrap(),
            );
        }
        world.alter("", new).await.unwrap();
        world.write(30..40).await;
        world.assert_log(0..40).await;
    });
}

#[test]
fn nothing_is_uploaded_to_a_directory_that_the_brokers_do_not_share() {
    let config = |node| {
        let url = format!("file:///{node}");
        NodeConfig::member(
            node,
            3,
            &[&SETTINGS[1..], &[("remote.storage.url", &url)]].concat(),
        )
    };
    run_on([1, 2, 3].map(config), async |world| {
        world.create("t", 1, COLD).await;
        world.write(0..10).await;
        assert_eq!(
            (world.offset(-5).await, &*world.warnings()),
            (-1, "object_store_failing")
        );
        assert_eq!(world.broker().server().health().reasons.len(), 3);
        world
            .alter("", "remote.storage.url=file:///shared")
            .await
            .unwrap();
        world.pass(15).await;
        assert_eq!((world.offset(-4).await, &*world.warnings()), (10, ""));
    });
}

#[test]
fn a_broker_that_restarts_without_its_store_warns_and_keeps_the_log_start() {
    run(async |world| {
        world.cold_topic().await;
        let machine = world.broker().machine().kill();
        let broker = TestBroker::start(&machine, NodeConfig::single_node(&[])).await;
        assert_eq!(broker.server().health().codes(), ["object_store_missing"]);
        assert_eq!(world.offset(-2).await, 0);
    });
}
