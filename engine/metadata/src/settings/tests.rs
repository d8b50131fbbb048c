//! Tests of setting validation, precedence, descriptions and the generated page.

use super::broker_keys::BROKER_KEYS;
use super::*;

fn statics(pairs: &[(&str, &str)]) -> StaticSettings {
    StaticSettings::parse(pairs.iter().copied(), SettingsLimits::default())
        .expect("the pairs are valid")
}

fn errors(pairs: &[(&str, &str)]) -> Vec<String> {
    StaticSettings::parse(pairs.iter().copied(), SettingsLimits::default())
        .expect_err("the pairs are invalid")
        .iter()
        .map(ToString::to_string)
        .collect()
}

fn names(keys: impl Iterator<Item = &'static Key>) -> Vec<&'static str> {
    keys.map(|key| key.name).collect()
}

#[test]
fn tables_are_sorted_with_valid_defaults_and_synonyms() {
    for table in [
        TOPIC_KEYS,
        BROKER_KEYS,
        super::group_keys::GROUP,
        share_keys::GROUP,
        share_keys::BROKER,
        dead_letters::GROUP,
        dead_letters::TOPIC,
        dead_letters::BROKER,
        super::group_keys::BROKER,
        LISTENER_KEYS,
        super::http_keys::HTTP_KEYS,
        security_keys::SECURITY_KEYS,
        compat_keys::TOPIC,
        quota_keys::TOPIC,
        quota_keys::BROKER,
        compat_keys::BROKER,
    ] {
        assert!(table.is_sorted_by_key(|key| key.name), "sorted by name");
        for key in table {
            let limits = SettingsLimits::default();
            let kept = key.default.map(|value| key.check(value, limits));
            assert!(
                kept.is_none_or(|kept| kept.is_ok()),
                "default of {}",
                key.name
            );
            for synonym in key.synonyms {
                broker_key(synonym.key).expect("a synonym is a broker key");
            }
        }
    }
    for mut names in [
        names(registry::topic_keys()),
        names(registry::broker_keys()),
    ] {
        names.sort_unstable();
        let twice = names.windows(2).find(|pair| pair[0] == pair[1]);
        assert_eq!(twice, None, "a key is in one table only");
    }
    let behind_itself = |key: &Key| key.synonyms.iter().any(|synonym| synonym.key == key.name);
    assert!(
        BROKER_KEYS
            .iter()
            .all(|key| key.synonyms.is_empty() || behind_itself(key))
    );
}

#[test]
fn topic_defaults_match_their_broker_synonyms() {
    let none = statics(&[]);
    let layers = Layers::of_statics(&none);
    // `log.flush.interval.ms` has no default.
    let inherits = |key: &&Key| !key.synonyms.is_empty() && key.name != "flush.ms";
    for key in registry::topic_keys().filter(inherits) {
        let behind = key.synonyms.iter().find_map(|synonym| {
            let value = broker_key(synonym.key).expect("the key exists").default?;
            match synonym.factor {
                1 => Some(value.to_owned()),
                factor => Some((value.parse::<i64>().expect("a number") * factor).to_string()),
            }
        });
        let value = layers.topic_value(key.name, &Configs::new()).value;
        assert_eq!(Some(value), behind, "{}", key.name);
    }
}

#[test]
fn errors_explain_the_problem_and_suggest_the_nearest_key() {
    for (key, value, text) in [
        (
            "log.retention.mss",
            "1",
            "Unknown broker setting \"log.retention.mss\"; did you mean \"log.retention.ms\"?",
        ),
        (
            "qqqqqqqqqqqqqq",
            "1",
            "Unknown broker setting \"qqqqqqqqqqqqqq\"",
        ),
        (
            "num.partitions",
            "many",
            "Invalid value \"many\" for setting num.partitions: it must be a whole number from 1 to 2147483647",
        ),
        (
            "num.partitions",
            "0",
            "Invalid value \"0\" for setting num.partitions: it must be from 1 to 2147483647",
        ),
        (
            "log.segment.bytes",
            "1048575",
            "Invalid value \"1048575\" for setting log.segment.bytes: it must be from 1048576 to 2147483647",
        ),
        (
            "delete.topic.enable",
            "yes",
            "Invalid value \"yes\" for setting delete.topic.enable: it must be true or false",
        ),
        (
            "durability",
            "none",
            "Invalid value \"none\" for setting durability: it must be one of fsync, replicated",
        ),
        (
            "compression.gzip.level",
            "0",
            "Invalid value \"0\" for setting compression.gzip.level: it must be from 1 to 9, or -1 for the default",
        ),
        (
            "log.cleaner.min.cleanable.ratio",
            "NaN",
            "Invalid value \"NaN\" for setting log.cleaner.min.cleanable.ratio: expected a number from 0.0 to 1.0",
        ),
        (
            "data_dir",
            "",
            "Invalid value \"\" for setting data_dir: it must not be empty",
        ),
        (
            "controller.quorum.voters",
            "1@a:9093",
            "\"controller.quorum.voters\" is a broker setting of Kafka that Highwater does not have: use `cluster.nodes`",
        ),
        (
            "log.preallocate",
            "maybe",
            "Invalid value \"maybe\" for setting log.preallocate: it must be true or false",
        ),
        (
            "process.roles",
            "controller",
            "Invalid value \"controller\" for setting process.roles: only \"broker,controller\" is supported: every node is a broker and can become the controller",
        ),
        (
            "listeners",
            "a.b://a:1",
            "Invalid value \"a.b://a:1\" for setting listeners: \"a.b\" is not a listener name: use 1 to 64 letters, digits, `_` and `-`",
        ),
    ] {
        assert_eq!(errors(&[(key, value)]), [text]);
    }
    assert_eq!(
        errors(&[("group.min.session.timeout.ms", "2000000")]),
        [
            "Setting group.min.session.timeout.ms (2000000) must not be larger than group.max.session.timeout.ms (1800000)"
        ]
    );
}

#[test]
fn an_empty_value_unsets_a_key_without_a_default() {
    let file = statics(&[("log.retention.ms", "5"), ("advertised.listeners", " ")]);
    assert_eq!(file.value("advertised.listeners"), None);
    assert_eq!(file.value("log.retention.ms"), Some("5"));
    let both = file
        .overridden_by([("log.retention.ms", "")])
        .expect("valid");
    assert_eq!(both.value("log.retention.ms"), None);
}

#[test]
fn a_kafka_only_topic_setting_gets_no_nearest_match() {
    let error = topic_key("message.format.version").expect_err("only Kafka has the key");
    assert_eq!(
        error.to_string(),
        "\"message.format.version\" is a topic setting of Kafka that Highwater does not have: there is one format on disk"
    );
}

#[test]
fn aliases_and_command_line_overrides_apply() {
    let file = statics(&[
        ("data_fold", "/a"),
        ("max_segment_size", "2097152"),
        ("log.retention.ms", "5"),
    ]);
    let both = file
        .overridden_by([("log.retention.hours", "1"), ("log.dirs", "/b")])
        .expect("valid");
    let layers = Layers::of_statics(&both);
    let settings = layers.topic_settings(&crate::Topic::with_configs(Configs::new()));
    assert_eq!(settings.segment_bytes, 2_097_152);
    assert_eq!(
        settings.retention_ms,
        Some(3_600_000),
        "the command line hides the file's synonym"
    );
    assert_eq!(layers.broker_settings().data_dir, "/b");
}

#[test]
fn precedence_is_topic_then_broker_then_cluster_then_file() {
    let statics = statics(&[("log.retention.hours", "-1")]);
    let (mut cluster, mut broker, mut topic) =
        (BrokerConfigs::new(), BrokerConfigs::new(), Configs::new());
    let effective = |cluster: &BrokerConfigs, broker: &BrokerConfigs, topic: &Configs| {
        let layers = Layers {
            cluster,
            broker,
            ..Layers::of_statics(&statics)
        };
        let value = layers.topic_value("retention.ms", topic);
        (value.value, value.source)
    };
    let pair = |value: &str, source| (value.to_owned(), source);
    assert_eq!(
        effective(&cluster, &broker, &topic),
        pair("-1", Source::Static)
    );
    cluster.insert(
        "log.retention.minutes".to_owned(),
        SettingValue::Plain("2".to_owned()),
    );
    assert_eq!(
        effective(&cluster, &broker, &topic),
        pair("120000", Source::DynamicDefaultBroker)
    );
    broker.insert(
        "log.retention.ms".to_owned(),
        SettingValue::Plain("3".to_owned()),
    );
    assert_eq!(
        effective(&cluster, &broker, &topic),
        pair("3", Source::DynamicBroker)
    );
    topic.insert("retention.ms".to_owned(), "4".to_owned());
    assert_eq!(
        effective(&cluster, &broker, &topic),
        pair("4", Source::DynamicTopic)
    );
}

#[test]
fn a_description_lists_every_level_that_is_set() {
    let statics = statics(&[("log.segment.bytes", "2097152")]);
    let topic = Configs::from([("segment.bytes".to_owned(), "3145728".to_owned())]);
    let described = Layers::of_statics(&statics).describe_topic(&crate::Topic::with_configs(topic));
    let segment = described
        .iter()
        .find(|one| one.name == "segment.bytes")
        .expect("the key exists");
    let chain: Vec<(&str, &str, Source)> = segment
        .synonyms
        .iter()
        .map(|one| (one.key, one.value.as_str(), one.source))
        .collect();
    assert_eq!(
        chain,
        [
            ("segment.bytes", "3145728", Source::DynamicTopic),
            ("log.segment.bytes", "2097152", Source::Static),
            ("log.segment.bytes", "1073741824", Source::Default),
        ]
    );
    assert_eq!(
        (segment.value.as_deref(), segment.source),
        (Some("3145728"), Source::DynamicTopic)
    );
    assert!(described.is_sorted_by_key(|one| one.name));
}

#[test]
fn a_topic_cannot_raise_its_memory_beyond_the_settings_of_the_broker() {
    let (bytes, level) = ("inflated.batch.bytes.max", "compression.zstd.level");
    let configs = [
        (bytes, "2147483647"),
        (level, "22"),
        ("compression.type", "zstd"),
    ];
    let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let topic = crate::Topic::with_configs(configs.into());
    let raised = statics(&[(bytes, "100000000"), (level, "12")]);
    for (statics, bytes, level) in [(statics(&[]), 64 << 20, 9), (raised, 100_000_000, 12)] {
        let settings = Layers::of_statics(&statics).topic_settings(&topic);
        assert_eq!(settings.inflated_batch_bytes_max, bytes);
        assert_eq!(settings.compression, Compression::Zstd { level });
    }
}

#[test]
fn synonyms_start_at_the_described_key_as_in_kafka() {
    let statics = statics(&[("log.retention.hours", "1"), ("log.roll.ms", "5")]);
    let described =
        Layers::of_statics(&statics).describe_topic(&crate::Topic::with_configs(Configs::new()));
    let of = |name| {
        let one = described.iter().find(|one| one.name == name).expect(name);
        let synonyms: Vec<&str> = one.synonyms.iter().map(|synonym| synonym.key).collect();
        (one.value.as_deref().expect(name), one.source, synonyms)
    };
    assert_eq!(of("retention.ms"), ("3600000", Source::Default, vec![]));
    assert_eq!(of("segment.jitter.ms"), ("0", Source::Default, vec![]));
    assert_eq!(of("flush.ms"), (LONG_MAX, Source::Default, vec![]));
    assert_eq!(
        of("segment.ms"),
        ("5", Source::Static, vec!["log.roll.ms", "log.roll.hours"])
    );
}

#[test]
fn a_broker_key_is_also_described_under_its_kafka_name() {
    let statics = statics(&[("data_dir", "/a")]);
    let described = Layers::of_statics(&statics).describe_broker();
    let dirs = described
        .iter()
        .find(|one| one.name == "log.dirs")
        .expect("it is listed");
    assert_eq!(
        (dirs.value.as_deref(), dirs.source),
        (Some("/a"), Source::Static)
    );
}

#[test]
fn a_missing_feature_can_be_turned_off_but_not_on() {
    for (name, off, on) in [
        (
            "follower.fetch.last.tiered.offset.enable",
            " FALSE ",
            "true",
        ),
        ("process.roles", "controller, broker", "broker"),
        ("create.topic.policy.class.name", "", "com.example.Policy"),
        ("max.connection.creation.rate", "2147483647", "100"),
    ] {
        statics(&[(name, off)]);
        let errors = errors(&[(name, on)]);
        assert!(errors[0].contains("is supported: "), "{errors:?}");
    }
}

#[test]
fn a_flush_limit_on_the_broker_makes_fsync_the_default_durability() {
    let default_with = |messages| {
        let pairs = [
            ("durability", "replicated"),
            ("log.flush.interval.messages", messages),
        ];
        let settings = Layers::of_statics(&statics(&pairs)).broker_settings();
        settings.durability_default
    };
    assert_eq!(default_with("1"), Durability::Fsync);
    assert_eq!(default_with(LONG_MAX), Durability::Replicated);
}

#[test]
fn a_topic_that_compacts_and_does_not_delete_keeps_everything() {
    let none = statics(&[]);
    let topic = Configs::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
    let settings = Layers::of_statics(&none).topic_settings(&crate::Topic::with_configs(topic));
    assert_eq!(
        (settings.retention_ms, settings.retention_bytes),
        (None, None)
    );
}

#[test]
fn tiny_limits_allow_tiny_segments() {
    let tiny = StaticSettings::parse([("log.segment.bytes", "100")], SettingsLimits::TINY);
    let settings = tiny.expect("allowed");
    assert_eq!(
        Layers::of_statics(&settings)
            .topic_settings(&crate::Topic::with_configs(Configs::new()))
            .segment_bytes,
        100
    );
}

#[test]
fn the_configuration_page_is_up_to_date() {
    let page = include_str!("../../../../docs/operators/configuration.md");
    assert!(
        page == configuration_page(),
        "regenerate it: cargo run -p highwater-metadata --example configuration > docs/operators/configuration.md"
    );
}

#[test]
fn a_secret_value_is_neither_described_nor_quoted_in_an_error() {
    let set = statics(&[("ssl.keystore.password", "hunter2")]);
    let described = Layers::of_statics(&set).describe_broker();
    assert!(!format!("{described:?}").contains("hunter2"));
    let errors = errors(&[("sasl.initial.users", "admin=hunter2")]);
    assert!(
        errors[0].contains("[hidden]") && !errors[0].contains("hunter2"),
        "{errors:?}"
    );
}
