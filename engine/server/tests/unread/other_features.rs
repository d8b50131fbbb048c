//! The unread messages beyond retention, with backups, the object store, transactions and upgrades.

use highwater_protocol_admin::CreateBackup;
use highwater_recovery::{RestoreOptions, restore};
use highwater_runtime::ObjectsConfig;
use highwater_types::{BrokerId, ClusterLevel, LevelRange};

use super::*;
use crate::groups::transactions::Producer;

const STORE: (&str, &str) = ("remote.storage.url", "s3://bucket");
const TIERED: &str = "remote.storage.enable";

fn store(url: &str) -> ObjectsConfig {
    ObjectsConfig {
        url: url.to_owned(),
        ..ObjectsConfig::default()
    }
}

#[test]
fn a_backup_has_the_copies() {
    run(&[STORE], async |house| {
        house.leave("lamp", "lamp/+").await;
        house.command("lamp/1").await;
        house.exceed_budget().await;
        house.command("lamp/2").await;
        house.admin(CreateBackup { is_full: true }).await.unwrap();
        house.pass(10).await;
        let options = RestoreOptions {
            store: store(STORE.1),
            tier_store: Some(store("s3://new")),
            cluster_id: None,
            backup: None,
            topics: Vec::new(),
            node_id: BrokerId(1),
            is_drill: true,
            salvages: false,
            checks_space: true,
            supported: LevelRange::RELEASED,
        };
        let machine = house.machine().machine(9);
        machine.set_volume_bytes(VOLUME);
        restore(&machine, &options, &|_, _| true).await.unwrap();
        let restored = House::start(&machine.kill(), &[]).await;
        restored.exceed_budget().await;
        assert_eq!(restored.resume("lamp").await.unwrap(), ["lamp/1", "lamp/2"]);
    });
}

#[test]
fn nothing_is_copied_while_the_object_store_has_it() {
    run(&[STORE], async |house| {
        house.leave("lamp", "lamp").await;
        house.configure((TOPIC, MESSAGES), TIERED, "true").await;
        house.command("lamp").await;
        house.exceed_budget().await;
        assert_eq!(house.queued_bytes(), 0);
        assert_eq!(house.resume("lamp").await.unwrap(), ["lamp"]);
    });
}

#[test]
fn a_record_outlives_the_default_age_in_the_object_store() {
    let delay = ("remote.storage.delete.delay.ms", "2000");
    run(&[STORE, delay], async |house| {
        let mut producer = house.expose().await;
        house.configure((TOPIC, "t"), TIERED, "true").await;
        house
            .configure((TOPIC, "t"), "local.retention.ms", "1")
            .await;
        for _ in 0..3 {
            let batch = crate::support::batch_of(&["on"]);
            assert_eq!(producer.produce("t", &batch).await.error_code, 0);
            house.pass(10).await;
        }
        let chunks = || house.machine().sim_objects().urls(".chunk").len();
        assert_eq!((chunks(), house.offsets("t")[0].start), (3, 3));
        house.machine().step_wall_ms(8 * DAY_MS);
        house.pass(60).await;
        assert_eq!(chunks(), 0);
        assert_eq!(house.resume("lamp").await.unwrap(), ["kafka/t"; 3]);
    });
}

#[test]
fn only_the_records_of_committed_transactions_are_kept() {
    run(&[], async |house| {
        house.expose().await;
        let mut producer = Producer::init(house.machine(), &house.broker.kafka_address()).await;
        for commits in [false, true, false] {
            assert_eq!(producer.produce("t", "on").await, 0);
            assert_eq!(producer.end(commits).await, 0);
            house.pass(1).await;
        }
        house.machine().step_wall_ms(8 * DAY_MS);
        house.pass(20).await;
        assert_eq!(house.offsets("t")[0].start, 6);
        assert_eq!(house.resume("lamp").await.unwrap(), ["kafka/t"]);
    });
}

#[test]
fn copies_are_made_as_soon_as_level_3_is_finalized() {
    run(&[("initial.cluster.level", "2")], async |house| {
        house.leave("lamp", "lamp").await;
        house.exceed_budget().await;
        house.command("lamp").await;
        let metadata = house.broker.metadata();
        assert!(metadata.state().topic("__mqtt_queued").is_none());
        let finalized = metadata.finalize_level(ClusterLevel::KNOWN_READERS, false);
        finalized.await.unwrap();
        house.exceed_budget().await;
        assert_eq!(house.resume("lamp").await.unwrap(), ["lamp"]);
    });
}

#[test]
fn messages_that_the_acls_deny_do_not_end_a_session_unless_its_address_may_matter() {
    use highwater_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceType};
    for (host, expected) in [("*", Some(vec!["lamp".to_owned()])), ("10.9.9.9", None)] {
        let settings = [
            ("authorizer.enable", "true"),
            ("allow.everyone.if.no.acl.found", "true"),
        ];
        run(&settings, async |house| {
            let acl = |name: &str, host: &str, operation, permission| {
                Arc::new(Acl {
                    resource_type: ResourceType::MqttTopic,
                    name: name.to_owned(),
                    pattern: PatternType::Literal,
                    principal: "User:*".to_owned(),
                    host: host.to_owned(),
                    operation,
                    permission,
                })
            };
            let acls = [
                acl("#", "*", Operation::All, Permission::Allow),
                acl("camera", host, Operation::Read, Permission::Deny),
            ];
            house.broker.metadata().create_acls(&acls).await.unwrap();
            house.leave("lamp", "#").await;
            house.command("lamp").await;
            house.exceed_budget().await;
            assert_eq!(house.resume("lamp").await, expected);
        });
    }
}

#[test]
fn the_backlog_of_a_bridge_outlasts_a_stop_of_eight_days() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(Box::pin(async {
        let config = || NodeConfig::single_node(&SETTINGS[..2]);
        let broker = TestBroker::start(&runtime.machine(1), config()).await;
        let house = House { broker };
        let cloud = super::bridges::cut_off(&house, "out=alarm").await;
        house.command("alarm").await;
        house.pass(10).await;
        let machine = house.machine().kill();
        machine.step_wall_ms(8 * DAY_MS);
        let broker = TestBroker::start(&machine, config()).await;
        super::bridges::reconnect(&House { broker }).await;
        assert_eq!(cloud.resume("collector").await.unwrap(), ["alarm"]);
    }));
}
