//! Requests with `validate_only`: invalid settings and topics must be rejected.

use kafka_protocol::ResponseError::{
    self, InvalidConfig, InvalidPartitions, InvalidReplicaAssignment, InvalidReplicationFactor,
    InvalidRequest, InvalidTopicException,
};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest};

use super::{Inspected, Inspector};
use crate::client::admin::{BROKER, GROUP, TOPIC, alter_request};
use crate::client::wire::{only, topic};
use crate::run::Phase;

/// A resource type, a key, and invalid values that are separated by `|`.
#[rustfmt::skip]
const INVALID_SETTINGS: &[(i8, &str, &str)] = &[
    (TOPIC, "no.such.key", "1"),
    (TOPIC, "cleanup.policy", "keep|compact,keep"),
    (TOPIC, "compression.gzip.level", "0|10"),
    (TOPIC, "durability", "none"),
    (TOPIC, "leader.replication.throttled.replicas", "0|0:x"),
    (TOPIC, "min.cleanable.dirty.ratio", "-0.1|1.1"),
    (TOPIC, "min.insync.replicas", "0|x|2147483648"),
    (TOPIC, "unclean.leader.election.enable", "1"),
    (GROUP, "consumer.session.timeout.ms", "1|2000000000"),
    (GROUP, "share.auto.offset.reset", "none|by_duration:1"),
    (BROKER, "node.id", "1"),
    (BROKER, "max.connections.per.ip.overrides", "10.0.0.1|10.0.0.1:x"),
    (BROKER, "mqtt.bridges", "a|a http://host out=a|a mqtt://host out=a/#/b|a mqtt://host out=a x=1"),
    (BROKER, "mqtt.mapping.rules", "a|a/#/b -> a|$SYS/# -> a|a -> a/b|a -> a hash 0|a/# -> a, a/+ -> b"),
    (BROKER, "mqtt.mapping.rules", "+ <- a|b -> a, x <- a|x <- a, y <- a|x <- mqtt.messages"),
    (BROKER, "remote.storage.s3.endpoint", "host|http://|http://a b|http://user@host"),
    (BROKER, "remote.storage.url", "s3://|s3://a:b|file://relative"),
];

impl Inspector {
    pub(super) async fn validate_settings(&mut self) -> Inspected {
        let broker = self.any_broker();
        for &(kind, key, values) in INVALID_SETTINGS {
            let name = if kind == BROKER { "" } else { "t0" };
            for value in values.split('|') {
                let request = alter_request(kind, name, &[(key, Some(value))]);
                let response = self.call(broker, &request.with_validate_only(true)).await?;
                let code = only("IncrementalAlterConfigs", &response.responses)?.error_code;
                let api = format!("IncrementalAlterConfigs with {key}={value}");
                let expected = [InvalidConfig.code(), InvalidRequest.code()];
                if !self.has_code(&api, code, &expected) || self.run.phase.get() != Phase::Faults {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    pub(super) async fn validate_topics(&mut self) -> Inspected {
        let invalid = invalid_topics();
        // The names of each pair collide, but a client's topic must not block one of the broker's.
        let pairs = [
            ["mqtt_messages", "mqtt.messages"],
            ["__transaction.state", "__transaction_state"],
        ];
        let topics = pairs.iter().flatten().map(|name| sized(name, 1, 1));
        let topics = topics.chain(invalid.iter().map(|(it, _)| it.clone()));
        let request = CreateTopicsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(3_000)
            .with_validate_only(true);
        let broker = self.any_broker();
        for result in self.call(broker, &request).await?.topics {
            let (name, code) = (result.name.as_str(), result.error_code);
            let api = format!("CreateTopics for {name:?}");
            if let Some((_, error)) = invalid.iter().find(|(it, _)| it.name == result.name) {
                self.has_code(&api, code, &[error.code()]);
            } else if pairs.iter().any(|[_, required]| *required == name) {
                self.expect(code != InvalidTopicException.code(), || {
                    format!("{api} rejected the name of a topic that the broker needs")
                });
            }
        }
        Ok(())
    }
}

/// Topics that no cluster accepts, each with its error.
fn invalid_topics() -> [(CreatableTopic, ResponseError); 13] {
    let assigned = |name, index, brokers: &[i32]| {
        let assignment = CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(brokers.iter().copied().map(BrokerId).collect());
        sized(name, -1, -1).with_assignments(vec![assignment])
    };
    [
        (sized("", 1, 1), InvalidTopicException),
        (sized("..", 1, 1), InvalidTopicException),
        (sized("a/b", 1, 1), InvalidTopicException),
        (sized(&"a".repeat(250), 1, 1), InvalidTopicException),
        (sized("__cluster_metadata", 1, 1), InvalidRequest),
        (sized("no-partitions", 0, 1), InvalidPartitions),
        (sized("no-replicas", 1, 0), InvalidReplicationFactor),
        (sized("many-replicas", 1, 99), InvalidReplicationFactor),
        (
            assigned("both", 0, &[1]).with_num_partitions(1),
            InvalidRequest,
        ),
        (assigned("gap", 1, &[1]), InvalidReplicaAssignment),
        (assigned("empty", 0, &[]), InvalidReplicaAssignment),
        (assigned("twice", 0, &[1, 1]), InvalidReplicaAssignment),
        (assigned("unknown", 0, &[99]), InvalidReplicaAssignment),
    ]
}

fn sized(name: &str, partitions: i32, replicas: i16) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(topic(name))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
}
