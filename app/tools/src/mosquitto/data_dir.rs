//! Writes the logs and the metadata of an import from mosquitto.

use std::path::Path;
use std::sync::Arc;

use highwater_broker::access::message_topics;
use highwater_broker::coordinator::partition_of;
use highwater_frontend_mqtt::import::MqttState;
use highwater_frontend_mqtt::recovery::batch_of;
use highwater_metadata::mapping::MESSAGES_TOPIC;
use highwater_metadata::settings::{Configs, Layers};
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_metadata::{
    CredentialChange, MetadataRecord, MetadataState, PartitionState, StaticSettings, Topic,
};
use highwater_mosquitto::Plan;
use highwater_record::{CrcSeed, StagedBatch};
use highwater_sasl::Credential;
use highwater_types::{
    BrokerId, ClusterLevel, LeaderEpoch, Offset, TopicIdPartition, TopicPartition,
};

use crate::ToolError;
use crate::import::loader::BlockingLoader;

/// Writes a complete data directory into the empty directory `root`.
pub(super) fn write(
    root: &Path,
    plan: &Plan<'_>,
    settings: &StaticSettings,
    users: Vec<(String, Credential)>,
) -> Result<(), ToolError> {
    let layers = Layers::of_statics(settings);
    let node = layers
        .broker_value("node.id")
        .and_then(|id| id.value.parse().ok());
    let node = BrokerId(node.expect("it has a default, and was validated"));
    let mut writer = Writer {
        loader: BlockingLoader::create(root, node)?,
        layers,
        node,
    };
    let mut records = vec![MetadataRecord::LevelChanged {
        level: ClusterLevel::LATEST,
    }];
    // Otherwise the first client creates the topics, as in a new cluster.
    if !plan.state.messages.is_empty() || !plan.state.sessions.is_empty() {
        let messages = writer.messages(&plan.state)?;
        let sessions = writer.sessions(&plan.state, TopicIdPartition::new(messages.id, 0))?;
        records.extend(
            [messages, sessions].map(|topic| MetadataRecord::TopicCreated {
                topic: topic.into(),
            }),
        );
    }
    records.extend(
        users
            .into_iter()
            .map(|(user, credential)| MetadataRecord::CredentialChanged {
                change: CredentialChange {
                    user: user.into(),
                    hash: credential.hash(),
                    credential: Some(credential),
                },
            }),
    );
    records.extend(plan.acls.iter().map(|acl| MetadataRecord::AclChanged {
        acl: Arc::new(acl.clone()),
        is_present: true,
    }));
    let mut state = MetadataState::default();
    for record in &records {
        state.apply(record).expect("names and ids are unique");
    }
    Ok(writer.loader.finish(state)?)
}

struct Writer<'a> {
    loader: BlockingLoader,
    layers: Layers<'a>,
    node: BrokerId,
}

impl Writer<'_> {
    /// Writes `mqtt.messages`. The broker copies its retained messages at its first startup.
    fn messages(&mut self, state: &MqttState<'_>) -> Result<Topic, ToolError> {
        let defaults = self
            .layers
            .topic_settings(&Topic::with_configs(Configs::new()));
        let topic = self.new_topic(MESSAGES_TOPIC, 1, message_topics::configs(&defaults));
        self.write_log(&topic, 0, state.message_batches(self.loader.now_ms()))?;
        Ok(topic)
    }

    /// Writes `__mqtt_sessions`, for the messages in `messages`.
    fn sessions(
        &mut self,
        state: &MqttState<'_>,
        messages: TopicIdPartition,
    ) -> Result<Topic, ToolError> {
        let settings = self.layers.broker_settings().mqtt_sessions_topic;
        let configs = settings
            .configs
            .into_iter()
            .chain([("cleanup.policy", "compact".to_owned())]);
        let configs = configs
            .map(|(key, value)| (key.to_owned(), value))
            .collect();
        let topic = Topic {
            internal: true,
            ..self.new_topic(SESSIONS_TOPIC, settings.partitions, configs)
        };
        let (count, now_ms) = (topic.partitions.len(), self.loader.now_ms());
        for partition in 0..count {
            let is_here = |index: &usize| {
                partition_of(state.sessions[*index].key.client_id(), count) == partition
            };
            let indexes = (0..state.sessions.len()).filter(is_here);
            let records = indexes.flat_map(|index| state.session_records(index, messages, now_ms));
            self.write_log(
                &topic,
                partition as u32,
                records.map(|record| batch_of(&record, now_ms)),
            )?;
        }
        Ok(topic)
    }

    fn new_topic(&self, name: &str, partition_count: u32, configs: Configs) -> Topic {
        let partition = PartitionState {
            // The imported batches have epoch 0, and the broker's must have a later one.
            leader_epoch: LeaderEpoch(1),
            ..PartitionState::new(vec![self.node], &[])
        };
        Topic {
            name: name.into(),
            id: self.loader.new_topic_id(),
            partitions: vec![partition; partition_count as usize],
            ..Topic::with_configs(configs)
        }
    }

    fn write_log(
        &mut self,
        topic: &Topic,
        partition: u32,
        batches: impl Iterator<Item = StagedBatch>,
    ) -> Result<(), ToolError> {
        let name = TopicPartition {
            topic: topic.name.clone(),
            partition,
        };
        let mut log =
            self.loader
                .create_log(&name, topic.id, &self.layers.topic_settings(topic))?;
        let mut end = Offset::ZERO;
        for mut batch in batches {
            batch.assign(CrcSeed::new(topic.id, partition), end, LeaderEpoch(0));
            self.loader.append(&mut log, end, batch.bytes(), false)?;
            end = end.plus(batch.frames().count() as u64);
        }
        self.loader
            .close_log(log, Offset::ZERO, Offset::ZERO, None)?;
        Ok(())
    }
}
