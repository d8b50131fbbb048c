//! The topics that store MQTT messages: `mqtt.messages` and those of the mapping rules. They are
//! created with the same settings, whichever front end needs them first.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::settings::{Compression, Configs, TopicSettings};
use highwater_metadata::{NewTopic, Topic};
use highwater_record::StagedBatch;
use highwater_runtime::task::timeout;
use highwater_types::{Offset, TopicIdPartition};

use crate::Broker;

/// How long the creation of a topic waits for the activation of the configured rules.
const RULES_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether `name` is such a topic, by the active rules or by those that are about to replace them.
pub fn includes(broker: &Broker, name: &str) -> bool {
    broker.metadata().state().mapping().rules().stores_in(name)
        || broker.settings().mqtt_mapping_rules.stores_in(name)
}

/// The request that creates such a topic.
pub fn new_topic(broker: &Broker, name: &str) -> NewTopic {
    let defaults = broker
        .metadata()
        .topic_settings(&Topic::with_configs(Configs::new()));
    let configs = configs(&defaults).into_iter();
    NewTopic {
        partitions: broker.settings().mqtt_partitions_default.cast_signed(),
        configs: configs.map(|(key, value)| (key, Some(value))).collect(),
        ..NewTopic::named(name)
    }
}

/// The settings of such a topic. It is in the retention budget, and is compressed on disk unless
/// `log.segment.compression` is `none`: MQTT clients do not compress.
#[must_use]
pub fn configs(defaults: &TopicSettings) -> Configs {
    let mut configs = Configs::from([("retention.budget.enable".into(), "true".into())]);
    if defaults.segment_compression == Compression::Producer {
        configs.insert("segment.compression".into(), "zstd".into());
    }
    configs
}

/// Waits briefly until the configured rules are active, so that they apply to a new topic from
/// offset 0. The first clients of a new cluster can arrive before that.
pub async fn await_rules(broker: &Broker) {
    let metadata = broker.metadata();
    let are_active = || *metadata.state().mapping().rules() == broker.settings().mqtt_mapping_rules;
    timeout(
        broker.runtime(),
        RULES_TIMEOUT,
        metadata.wait_until(are_active),
    )
    .await;
}

/// Makes one attempt to create those of `names` that are such topics and do not exist.
pub async fn create_missing(broker: &Arc<Broker>, mut names: Vec<&str>) {
    let is_missing =
        |name: &&str| includes(broker, name) && broker.metadata().state().topic(name).is_none();
    names.retain(is_missing);
    if names.is_empty() {
        return;
    }
    names.sort_unstable();
    names.dedup();
    await_rules(broker).await;
    names.retain(is_missing);
    let topics = Vec::from_iter(names.iter().map(|name| new_topic(broker, name)));
    if !topics.is_empty() {
        super::create_topics(broker, &topics).await;
    }
}

/// Calls [`crate::Frontend::batch_produced`].
pub fn on_produced(
    broker: &Broker,
    partition: TopicIdPartition,
    base: Offset,
    batch: &StagedBatch,
) {
    let frontends = &broker.ctx.frontends;
    frontends.notify(|frontend| frontend.batch_produced(partition, base, batch));
}
