//! DescribeConfigs, AlterConfigs and IncrementalAlterConfigs.

use super::*;

#[test]
fn configs_change_at_every_level_and_are_described_with_their_source() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[("log.retention.hours", "1")]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let value = |value: &str, source| (Some(value.to_owned()), source);
        assert_eq!(
            told(&mut client, TOPIC, "t", "retention.ms").await,
            value("3600000", 5)
        );
        for (resource, expected) in [
            (
                change(BROKER, "", &[("log.retention.minutes", 0, Some("2"))]),
                value("120000", 3),
            ),
            (
                change(BROKER, "1", &[("log.retention.ms", 0, Some("7"))]),
                value("7", 2),
            ),
            (
                change(TOPIC, "t", &[("retention.ms", 0, Some("8"))]),
                value("8", 1),
            ),
            (
                change(TOPIC, "t", &[("retention.ms", 1, None)]),
                value("7", 2),
            ),
            (
                change(BROKER, "1", &[("log.retention.ms", 1, None)]),
                value("120000", 3),
            ),
        ] {
            assert_eq!(alter(&mut client, vec![resource]).await, [0]);
            assert_eq!(
                told(&mut client, TOPIC, "t", "retention.ms").await,
                expected
            );
        }
        assert_eq!(
            told(&mut client, BROKER, "1", "node.id").await,
            value("1", 5)
        );
        let cluster = told(&mut client, BROKER, "", "log.retention.minutes").await;
        assert_eq!(cluster, value("2", 3));
    });
}

#[test]
fn invalid_config_changes_get_kafkas_error_codes_and_change_nothing() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let set = |kind, of: &str, key, value| change(kind, of, &[(key, 0, value)]);
        for (resource, code) in [
            (set(TOPIC, "t", "nope", Some("1")), 40),
            (set(TOPIC, "t", "retention.ms", Some("x")), 40),
            (set(TOPIC, "t", "retention.ms", None), 42),
            (set(TOPIC, "none", "retention.ms", Some("1")), 3),
            (set(TOPIC, "", "retention.ms", Some("1")), 42),
            (set(TOPIC, "a/b", "retention.ms", Some("1")), 17),
            (change(TOPIC, "t", &[("nope", 1, None)]), 0),
            (change(TOPIC, "t", &[("retention.ms", 2, Some("1"))]), 40),
            (change(TOPIC, "t", &[("retention.ms", 9, Some("1"))]), 42),
            (
                change(
                    TOPIC,
                    "t",
                    &[
                        ("retention.ms", 0, Some("1")),
                        ("retention.ms", 0, Some("1")),
                    ],
                ),
                42,
            ),
            (
                change(TOPIC, "t", &[("cleanup.policy", 2, Some("compress"))]),
                40,
            ),
            (set(BROKER, "1", "nope", Some("1")), 42),
            (set(BROKER, "1", "log.retention.ms", Some("x")), 42),
            (set(BROKER, "1", "node.id", Some("5")), 42),
            (set(BROKER, "2", "log.retention.ms", Some("5")), 42),
            (set(BROKER, "x", "log.retention.ms", Some("5")), 42),
            (set(77, "x", "a", Some("5")), 42),
        ] {
            assert_eq!(
                alter(&mut client, vec![resource.clone()]).await,
                [code],
                "{resource:?}"
            );
        }
        let twice = vec![set(TOPIC, "t", "retention.ms", Some("1")); 2];
        assert_eq!(alter(&mut client, twice).await, [42, 42]);
        let default = (Some("604800000".to_owned()), 5);
        assert_eq!(told(&mut client, TOPIC, "t", "retention.ms").await, default);
    });
}

#[test]
fn legacy_alter_configs_replaces_all_configs_of_a_topic() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        for version in 0..=2 {
            let key = ["retention.ms", "retention.bytes", "segment.ms"][version as usize];
            let config = replace::AlterableConfig::default()
                .with_name(text(key))
                .with_value(Some(text("5")));
            let resource = replace::AlterConfigsResource::default()
                .with_resource_type(TOPIC)
                .with_resource_name(text("t"))
                .with_configs(vec![config]);
            let request = AlterConfigsRequest::default().with_resources(vec![resource]);
            client.send(ApiKey::AlterConfigs, version, &request).await;
            let response: AlterConfigsResponse =
                client.receive(ApiKey::AlterConfigs, version).await;
            assert_eq!(response.responses[0].error_code, 0);
            assert_eq!(
                told(&mut client, TOPIC, "t", key).await,
                (Some("5".to_owned()), 1)
            );
        }
        assert_eq!(told(&mut client, TOPIC, "t", "retention.ms").await.1, 5);
    });
}

#[test]
fn a_config_change_applies_to_a_live_partition() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        let smaller = change(TOPIC, "t", &[("max.message.bytes", 0, Some("10"))]);
        assert_eq!(alter(&mut client, vec![smaller]).await, [0]);
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 10);
        let back = change(TOPIC, "t", &[("max.message.bytes", 1, None)]);
        assert_eq!(alter(&mut client, vec![back]).await, [0]);
        assert_eq!(client.produce("t", &batch_of(&["b"])).await.error_code, 0);
        let smaller = change(BROKER, "", &[("message.max.bytes", 0, Some("10"))]);
        assert_eq!(alter(&mut client, vec![smaller]).await, [0]);
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 10);
    });
}

#[test]
fn group_configs_override_the_brokers_defaults_within_its_bounds() {
    const GROUP: i8 = 32;
    const KEY: &str = "consumer.session.timeout.ms";
    let world = TestRuntime::new(1);
    world.block_on(async {
        let settings = [("group.consumer.session.timeout.ms", "46000")];
        let (_broker, _, address) = start_with(&world, &settings).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        for (group, op, value, code, expected) in [
            ("g", 0, Some("60001"), 40, ("46000", 4)),
            ("", 0, Some("50000"), 42, ("46000", 4)),
            ("other", 0, Some("50000"), 0, ("46000", 4)),
            ("g", 0, Some("50000"), 0, ("50000", 8)),
            ("g", 1, None, 0, ("46000", 4)),
        ] {
            let resource = change(GROUP, group, &[(KEY, op, value)]);
            assert_eq!(alter(&mut client, vec![resource]).await, [code]);
            let (value, source) = told(&mut client, GROUP, "g", KEY).await;
            assert_eq!((&*value.unwrap(), source), expected);
        }
    });
}
