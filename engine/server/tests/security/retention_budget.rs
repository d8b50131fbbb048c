//! Adding partitions to the retention budget needs a right on the cluster.

use highwater_metadata::acl::CLUSTER_NAME;
use highwater_protocol_kafka::message::messages::create_partitions_request::CreatePartitionsTopic;
use highwater_protocol_kafka::message::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig,
};
use highwater_protocol_kafka::message::messages::{self as m, alter_configs_request};

use super::*;
use crate::support::name;
use crate::support::quotas::{TOPIC, try_configure};

const DENIED: i16 = 31;
const TOPIC_ALREADY_EXISTS: i16 = 36;
const ENABLE: &str = "retention.budget.enable";
const ENABLED: (&str, &str) = (ENABLE, "true");

type Configs<'a> = &'a [(&'static str, &'static str)];

/// Runs `test` with a client of `ann`, who has all rights on all topics.
fn with_ann(test: impl AsyncFnOnce(&Secured, &mut KafkaClient)) {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        secured.allow_ann(Operation::All, "*").await;
        test(&secured, &mut secured.log_in("ann").await).await;
    });
}

/// Returns the error code of CreateTopics, which must be the same with `validate_only`.
async fn create(client: &mut KafkaClient, topic: &str, configs: Configs<'_>) -> i16 {
    let configs = configs.iter().map(|&(key, value)| {
        CreatableTopicConfig::default()
            .with_name(key.into())
            .with_value(Some(value.into()))
    });
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(2)
        .with_replication_factor(1)
        .with_configs(configs.collect());
    let mut codes = Vec::new();
    for validate_only in [true, false] {
        let request = m::CreateTopicsRequest::default()
            .with_topics(vec![topic.clone()])
            .with_validate_only(validate_only);
        client.send(ApiKey::CreateTopics, 5, &request).await;
        let response: m::CreateTopicsResponse = client.receive(ApiKey::CreateTopics, 5).await;
        codes.push(response.topics[0].error_code);
    }
    assert_eq!(codes[0], codes[1]);
    codes[0]
}

/// Replaces the settings of `t` with AlterConfigs.
async fn replace(client: &mut KafkaClient, configs: Configs<'_>) -> i16 {
    let configs = configs.iter().map(|&(key, value)| {
        alter_configs_request::AlterableConfig::default()
            .with_name(key.into())
            .with_value(Some(value.into()))
    });
    let resource = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name("t".into())
        .with_configs(configs.collect());
    let request = m::AlterConfigsRequest::default().with_resources(vec![resource]);
    client.send(ApiKey::AlterConfigs, 1, &request).await;
    let response: m::AlterConfigsResponse = client.receive(ApiKey::AlterConfigs, 1).await;
    response.responses[0].error_code
}

async fn grow(client: &mut KafkaClient, count: i32) -> i16 {
    let topic = CreatePartitionsTopic::default()
        .with_name(name("t"))
        .with_count(count)
        .with_assignments(None);
    let request = m::CreatePartitionsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(5_000);
    client.send(ApiKey::CreatePartitions, 2, &request).await;
    let response: m::CreatePartitionsResponse = client.receive(ApiKey::CreatePartitions, 2).await;
    response.results[0].error_code
}

#[test]
fn creating_a_topic_in_the_budget_needs_a_right_on_the_cluster() {
    with_ann(async |secured, ann| {
        let topics: [(_, Configs<'_>); 5] = [
            ("a", &[ENABLED]),
            ("b", &[(ENABLE, " TRUE")]),
            ("c", &[ENABLED, ("retention.bytes", "-1")]),
            ("mqtt.messages", &[]),
            ("__mqtt_presence", &[]),
        ];
        for (topic, configs) in topics {
            assert_eq!(create(ann, topic, configs).await, DENIED, "{topic}");
        }
        secured
            .allow_ann_on(Operation::AlterConfigs, ResourceType::Cluster, CLUSTER_NAME)
            .await;
        assert_eq!(create(ann, "a", &[ENABLED]).await, 0);
    });
}

#[test]
fn no_change_of_settings_moves_a_topic_into_the_budget_without_that_right() {
    with_ann(async |secured, ann| {
        let admin = &mut secured.log_in("admin").await;
        assert_eq!(create(ann, "t", &[]).await, 0);
        assert_eq!(
            try_configure(ann, (TOPIC, "t"), ENABLE, Some("true")).await,
            DENIED
        );
        for exclusion in [("retention.bytes", "-1"), ("cleanup.policy", "compact")] {
            assert_eq!(replace(ann, &[ENABLED, exclusion]).await, DENIED);
            assert_eq!(replace(admin, &[ENABLED, exclusion]).await, 0);
            assert_eq!(
                try_configure(ann, (TOPIC, "t"), exclusion.0, None).await,
                DENIED
            );
            assert_eq!(replace(ann, &[ENABLED]).await, DENIED);
            assert_eq!(replace(ann, &[]).await, 0);
        }
    });
}

#[test]
fn a_topic_may_stay_in_the_budget_or_leave_it_but_not_grow_in_it() {
    with_ann(async |secured, ann| {
        let admin = &mut secured.log_in("admin").await;
        assert_eq!(create(admin, "t", &[ENABLED]).await, 0);
        assert_eq!(create(ann, "t", &[ENABLED]).await, TOPIC_ALREADY_EXISTS);
        assert_eq!(replace(ann, &[ENABLED, ("retention.ms", "60000")]).await, 0);
        assert_eq!(grow(ann, 3).await, DENIED);
        assert_eq!(grow(admin, 3).await, 0);
        assert_eq!(replace(ann, &[]).await, 0);
        assert_eq!(grow(ann, 4).await, 0);
    });
}
