//! The audit log of one broker. `app/cli/tests/http/audit.rs` covers clusters and the other protocols.

use std::collections::BTreeSet;

use highwater_protocol_kafka::message::messages::create_topics_request::CreatableTopic;
use highwater_protocol_kafka::message::messages::{
    AddOffsetsToTxnRequest, InitProducerIdRequest, InitProducerIdResponse,
};
use highwater_protocol_kafka::message::messages::{CreateTopicsRequest, CreateTopicsResponse};
use highwater_runtime::LogEvent;
use highwater_runtime::task::timeout;

use super::every_api::{populate, random_request, versions};
use super::privileged_settings::alter;
use super::*;

pub(super) fn take_audited(world: &TestRuntime) -> Vec<LogEvent> {
    let mut events = world.take_events();
    events.retain(|it| it.target.starts_with("audit::"));
    events
}

async fn send_create(client: &mut KafkaClient, name: &str) {
    let topic = CreatableTopic::default()
        .with_name(support::name(name))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    client.send(ApiKey::CreateTopics, 7, &request).await;
}

#[test]
fn no_request_of_any_version_changes_the_metadata_without_a_record() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let (mut admin, mut actions) = (secured.log_in("admin").await, BTreeSet::new());
        populate(&mut admin, "known").await;
        for (key, version) in versions().flat_map(|it| [it; 12]) {
            world.sleep(Duration::from_millis(200)).await;
            let before = secured.broker.metadata().state();
            admin.write(random_request(&secured, key, version)).await;
            let response = timeout(&world, Duration::from_secs(1), admin.frame()).await;
            if response.flatten().is_none() {
                admin = secured.log_in("admin").await;
            }
            let events = take_audited(&world);
            let is_audited = events
                .iter()
                .any(|it| it.field("outcome") == Some("success"));
            assert!(
                is_audited || secured.broker.metadata().state() == before,
                "{key:?} v{version}"
            );
            for event in events {
                assert_ne!(
                    event.field("reason"),
                    Some("no response"),
                    "{key:?} v{version}"
                );
                actions.extend(
                    event
                        .field("action")
                        .filter(|it| !it.is_empty())
                        .map(str::to_owned),
                );
            }
        }
        assert!(actions.len() >= 20, "{actions:?}");
    });
}

#[test]
fn a_change_is_recorded_although_its_client_has_disconnected() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        send_create(&mut secured.log_in("admin").await, "t").await;
        world.sleep(Duration::from_secs(1)).await;
        let messages = Vec::from_iter(take_audited(&world).into_iter().map(|it| it.message));
        assert_eq!(messages, ["CreateTopics on \"topic:t\": success"]);
    });
}

#[test]
fn a_flood_of_denials_is_counted_and_hides_neither_a_change_nor_another_user() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[("audit.topic.enable", "true")]).await;
        let (audit, mut admin) = (
            secured.broker.server().security().audit(),
            secured.log_in("admin").await,
        );
        for (user, count) in [("eve", 100_000), ("ann", 1)] {
            let who = secured.broker.identity(user);
            (0..count).for_each(|_| audit.denial(&who, "read", ("topic", "t"), String::new));
        }
        admin.auto_create("t").await;
        world.sleep(Duration::from_secs(2)).await;
        let events = take_audited(&world);
        let suppressed = |user| {
            let own = events
                .iter()
                .filter(|it| it.field("principal") == Some(user));
            Vec::from_iter(own.filter_map(|it| it.field("suppressed")))
        };
        assert_eq!(
            suppressed("User:eve"),
            [&["0"; 10][..], &["99990"]].concat()
        );
        assert_eq!(suppressed("User:ann"), ["0"]);
        let changes = admin.read("__audit_log", 0).await;
        assert!(
            matches!(&changes[..], [(0, json)] if json.contains("AutoCreateTopics")),
            "{changes:?}"
        );
    });
}

#[test]
fn a_flood_of_changes_moves_only_its_own_user_to_the_bulk_category() {
    use highwater_broker::audit::{Change, Outcome};

    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let change = Change {
            action: "Test",
            resource: ("topic", "t"),
            details: &"x".repeat(64 << 10),
            outcome: Outcome::Success,
        };
        for user in ["eve"; 64].into_iter().chain(["ann"]) {
            let audit = secured.broker.server().security().audit();
            audit.change(&secured.broker.identity(user), &change);
        }
        let targets = Vec::from_iter(take_audited(&world).iter().map(|it| it.target));
        assert_eq!(
            targets[62..],
            ["audit::change", "audit::bulk", "audit::change"]
        );
    });
}

#[test]
fn no_client_creates_the_topic_or_takes_its_name() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let mut admin = secured.log_in("admin").await;
        for name in ["__audit_log", "_.audit.log"] {
            send_create(&mut admin, name).await;
            let _: CreateTopicsResponse = admin.receive(ApiKey::CreateTopics, 7).await;
            admin.metadata(name).await;
            assert!(
                secured.broker.metadata().state().topic(name).is_none(),
                "{name}"
            );
        }
    });
}

#[test]
fn init_producer_id_is_recorded_only_if_it_aborts_a_transaction() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let (mut admin, id) = (
            secured.log_in("admin").await,
            StrBytes::from_static_str("x"),
        );
        populate(&mut admin, "x").await;
        take_audited(&world);
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone().into()))
            .with_transaction_timeout_ms(60_000);
        admin.send(ApiKey::InitProducerId, 4, &init).await;
        let granted: InitProducerIdResponse = admin.receive(ApiKey::InitProducerId, 4).await;
        let begin = AddOffsetsToTxnRequest::default()
            .with_transactional_id(id.clone().into())
            .with_group_id(id.into())
            .with_producer_id(granted.producer_id)
            .with_producer_epoch(granted.producer_epoch);
        admin.send(ApiKey::AddOffsetsToTxn, 3, &begin).await;
        admin.send(ApiKey::InitProducerId, 4, &init).await;
        world.sleep(Duration::from_secs(1)).await;
        let messages = Vec::from_iter(take_audited(&world).into_iter().map(|it| it.message));
        assert_eq!(messages, ["AbortTransaction on \"txn:x\": success"]);
    });
}

/// The action and the details of each record of a super user's IncrementalAlterConfigs.
fn records_of(
    resource: (i8, &'static str),
    configs: &[(&'static str, &str)],
    validate_only: bool,
) -> Vec<[String; 2]> {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let admin = &mut secured.log_in("admin").await;
        admin.auto_create("t").await;
        take_audited(&world);
        assert_eq!(
            alter(admin, resource, Some(0), configs, validate_only).await,
            0
        );
        let fields =
            |it: LogEvent| ["action", "details"].map(|name| it.field(name).unwrap().to_owned());
        take_audited(&world).into_iter().map(fields).collect()
    })
}

#[test]
fn long_lists_of_throttled_replicas_do_not_hide_another_setting() {
    let replicas = Vec::from_iter((10_000..14_096).map(|it| format!("{it}:1"))).join(",");
    let configs = [
        ("follower.replication.throttled.replicas", &*replicas),
        ("leader.replication.throttled.replicas", &*replicas),
        ("retention.ms", "1"),
    ];
    let details = records_of((2, "t"), &configs, false).concat().concat();
    for (key, value) in configs {
        assert!(details.contains(&format!("set {key}={value}")), "{key}");
    }
}

#[test]
fn failed_changes_and_a_padded_broker_id_do_not_hide_the_check_of_a_store() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let admin = &mut secured.log_in("admin").await;
        world.sim_objects().set_faults(|it| it.denies_access = true);
        for _ in 0..30 {
            alter(
                admin,
                (2, "missing"),
                Some(0),
                &[("retention.ms", "1")],
                false,
            )
            .await;
        }
        let broker = (4, &*format!("{:0600}", 1).leak());
        alter(
            admin,
            broker,
            Some(0),
            &[("backup.storage.url", "s3://b")],
            false,
        )
        .await;
        let last = take_audited(&world).pop().unwrap();
        assert_eq!(
            ["resource", "details", "outcome"].map(|it| last.field(it).unwrap()),
            ["broker:1", "set backup.storage.url=s3://b", "failed"]
        );
    });
}

#[test]
fn privileged_values_are_recorded_in_full_over_several_records() {
    let long = "x".repeat(32_000);
    let configs = [
        ("remote.storage.s3.endpoint", &*format!("http://h/{long}")),
        ("remote.storage.s3.region", &*long),
        ("remote.storage.url", &*format!("s3://b/{long}")),
    ];
    let records = records_of((4, ""), &configs, false);
    assert_eq!(records.len(), 2);
    for (key, value) in configs {
        let item = format!("set {key}={value}");
        assert!(records.iter().any(|[_, it]| it.contains(&item)), "{key}");
    }
}

#[test]
fn a_validation_is_recorded_only_for_a_privileged_setting() {
    assert!(records_of((4, ""), &[("num.partitions", "2")], true).is_empty());
    assert_eq!(
        records_of((4, ""), &[("remote.storage.url", "s3://b")], true),
        [["ValidateConfigs", "set remote.storage.url=s3://b"]]
    );
}

#[test]
fn a_successful_login_is_recorded_if_that_is_enabled() {
    for (value, count) in [("false", 0), ("true", 1)] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let secured =
                Secured::start(&world, &[("audit.successful.logins.enable", value)]).await;
            secured.log_in("ann").await;
            let events = take_audited(&world);
            let fields = events
                .iter()
                .map(|it| ["principal", "details", "outcome"].map(|name| it.field(name).unwrap()));
            assert_eq!(
                Vec::from_iter(fields),
                vec![["User:ann", "PLAIN", "success"]; count]
            );
        });
    }
}
