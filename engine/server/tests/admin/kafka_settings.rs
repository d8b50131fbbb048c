//! Kafka's settings that Highwater translates, or accepts without effect.

use super::*;

const REPLICATED: (&str, &str) = ("durability", "replicated");

/// A flush interval that no test reaches.
const RARE_FLUSHES: (&str, &str) = ("log.flush.interval.ms", "3600000");

fn topic_with(name: &str, configs: &[(&str, &str)]) -> CreatableTopic {
    let configs = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    topic(name, 1).with_configs(configs.collect())
}

async fn create_with(client: &mut KafkaClient, name: &str, configs: &[(&str, &str)]) -> i16 {
    create(client, 7, vec![topic_with(name, configs)]).await[0].1
}

/// Creates a topic with `configs` on a broker that does not fsync by default, produces a record,
/// and returns whether it survives a power loss `after` the acknowledgement.
fn survives_power_loss(configs: &[(&str, &str)], after: Duration) -> bool {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[REPLICATED, RARE_FLUSHES]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        assert_eq!(create_with(&mut client, "t", configs).await, 0);
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        world.sleep(after).await;
    });
    let world = world.power_loss(Tear {
        unit: 512,
        keep_percent: 0,
    });
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        !client.read("t", 0).await.is_empty()
    })
}

#[test]
fn flush_messages_makes_an_acknowledged_record_durable() {
    assert!(!survives_power_loss(&[], Duration::ZERO));
    assert!(survives_power_loss(
        &[("flush.messages", "1")],
        Duration::ZERO
    ));
}

#[test]
fn flush_ms_bounds_how_long_a_record_stays_in_the_page_cache() {
    let after = Duration::from_millis(800);
    assert!(!survives_power_loss(&[("flush.ms", "60000")], after));
    assert!(survives_power_loss(&[("flush.ms", "500")], after));
}

#[test]
fn flush_messages_and_replicated_durability_exclude_each_other() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        let both = [REPLICATED, ("flush.messages", "1")];
        assert_eq!(create_with(&mut client, "t", &both).await, 40);
        assert_eq!(create_with(&mut client, "t", &[REPLICATED]).await, 0);
        for (key, value, code, durability) in [
            ("flush.messages", "9223372036854775807", 0, "replicated"),
            ("flush.messages", "1000", 40, "replicated"),
            ("durability", "fsync", 0, "fsync"),
            ("flush.messages", "1000", 0, "fsync"),
            ("durability", "replicated", 40, "fsync"),
        ] {
            let set = change(TOPIC, "t", &[(key, 0, Some(value))]);
            assert_eq!(alter(&mut client, vec![set]).await, [code], "{key}={value}");
            let (described, _) = told(&mut client, TOPIC, "t", "durability").await;
            assert_eq!(described.as_deref(), Some(durability), "{key}={value}");
        }
    });
}

#[test]
fn settings_without_effect_are_described_as_set_and_logged_once() {
    let configs = [("preallocate", "true"), ("segment.index.bytes", "1024")];
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[("num.io.threads", "4")]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        for name in ["a", "b"] {
            assert_eq!(create_with(&mut client, name, &configs).await, 0);
        }
        for (key, value) in configs {
            let described = told(&mut client, TOPIC, "b", key).await;
            assert_eq!(described, (Some(value.to_owned()), 1), "{key}");
        }
        let threads = told(&mut client, BROKER, "1", "num.io.threads").await;
        assert_eq!(threads, (Some("4".to_owned()), 4));
    });
    let events = world.take_events();
    let logged = events.iter().map(|event| &event.message);
    let logged: Vec<&str> = logged
        .filter_map(|message| Some(message.split_once(" has no effect")?.0))
        .collect();
    assert_eq!(
        logged,
        [
            "the broker setting num.io.threads",
            "the topic setting preallocate",
            "the topic setting segment.index.bytes"
        ]
    );
}

#[test]
fn a_setting_that_promises_a_missing_feature_is_rejected() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        let set = change(
            BROKER,
            "",
            &[("follower.fetch.last.tiered.offset.enable", 0, Some("true"))],
        );
        assert_eq!(alter(&mut client, vec![set]).await, [42]);
    });
}

#[test]
fn the_first_retention_check_runs_after_the_initial_task_delay() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let delay = [("log.initial.task.delay.ms", "5000")];
        let (broker, _, address) = start_with(&world, &delay).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        let expiring = [("retention.ms", "1"), ("segment.ms", "1")];
        assert_eq!(create_with(&mut client, "t", &expiring).await, 0);
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        let partition = broker.partition_by_name("t", 0).expect("it exists");
        world.sleep(Duration::from_secs(4)).await;
        assert_eq!(partition.offsets().start.0, 0);
        world.sleep(Duration::from_secs(2)).await;
        assert_eq!(partition.offsets().start.0, 1);
    });
}

#[test]
fn the_default_durability_is_no_override_and_survives_other_changes() {
    const STATIC: i8 = 4;
    const DEFAULT: i8 = 5;
    let replicated = |source| (Some("replicated".to_owned()), source);
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[REPLICATED]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        assert_eq!(create_with(&mut client, "t", &[]).await, 0);
        client.auto_create("auto").await;
        for topic in ["t", "auto"] {
            assert_eq!(
                told(&mut client, TOPIC, topic, "durability").await,
                replicated(STATIC)
            );
        }
        client.auto_create("__transaction_state").await;
        let (internal, _) = told(&mut client, TOPIC, "__transaction_state", "durability").await;
        assert_eq!(internal.as_deref(), Some("fsync"));
    });
    // The broker restarts with the default `fsync`.
    let world = world.kill();
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        let retention = replace::AlterableConfig::default()
            .with_name(text("retention.ms"))
            .with_value(Some(text("5000")));
        let resource = replace::AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text("t"))
            .with_configs(vec![retention]);
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        client.send(ApiKey::AlterConfigs, 2, &request).await;
        let response: AlterConfigsResponse = client.receive(ApiKey::AlterConfigs, 2).await;
        assert_eq!(response.responses[0].error_code, 0);
        assert_eq!(
            told(&mut client, TOPIC, "t", "durability").await,
            replicated(DEFAULT)
        );

        // Removing an override selects the current default, not the one at the creation.
        for (op, value, source) in [(0, Some("fsync"), 1), (1, None, DEFAULT)] {
            let change = change(TOPIC, "t", &[("durability", op, value)]);
            assert_eq!(alter(&mut client, vec![change]).await, [0]);
            let described = told(&mut client, TOPIC, "t", "durability").await;
            assert_eq!(described, (Some("fsync".to_owned()), source));
        }
    });
}
