//! The records that Kafka clients produce to a topic for MQTT messages, and that no subscriber can get.
//! `mqtt.messages` rejects them. In the topic of a rule, which has other uses too, the leader counts them
//! as it appends them.

use highwater_broker::Broker;
use highwater_metadata::mapping::{MESSAGES_TOPIC, TopicHistory};
use highwater_protocol_admin::{CheckRecords, RecordCheck};
use highwater_record::StagedBatch;
use highwater_runtime::warn;
use highwater_types::{Offset, TopicIdPartition};

use super::{Message, as_topic_name};
use crate::context::MqttContext;

pub(super) const NULL_VALUE: &str = "its value is null";
pub(super) const OTHER_TOPIC: &str =
    "the mapping rules map its key to another topic; see `highwater map test`";
const NO_KEY: &str = "it has no key; set the key to the MQTT topic name";
const INVALID_KEY: &str = "its key is not an MQTT topic name (UTF-8, not empty, at most 201 \
                           levels, no +, # or control characters, not $SYS)";

/// Why a Kafka record that is meant for subscribers is not a message, as a clause. After the last
/// rule of a topic is deleted, only keys that its rules matched are taken to be meant for them.
pub(super) fn reason(
    history: &TopicHistory,
    (partition, offset): (u32, Offset),
    key: Option<&[u8]>,
    has_value: bool,
) -> Option<&'static str> {
    let name = key.and_then(as_topic_name);
    let Some(rules) = history.rules_at(partition, offset) else {
        let is_read = history.next_mapped(partition, offset) == Some(offset);
        return (is_read && history.is_target_of(name?)).then_some(OTHER_TOPIC);
    };
    let why = match name {
        None if key.is_none() => NO_KEY,
        _ if !has_value => NULL_VALUE,
        None => INVALID_KEY,
        Some(name) if rules.topic_of(name) == history.name() => return None,
        Some(_) => OTHER_TOPIC,
    };
    rules.stores_in(history.name()).then_some(why)
}

/// See [`highwater_broker::Frontend::find_rejected`].
pub(crate) fn find_rejected(ctx: &MqttContext, batch: &StagedBatch) -> Option<(u32, String)> {
    if !ctx.settings.rejects_unmappable {
        return None;
    }
    let state = ctx.broker.metadata().state();
    let topic = state.topic(MESSAGES_TOPIC)?;
    let allows_tombstones = || (ctx.broker.metadata().topic_settings(topic).cleanup_policy).compact;
    // Until a change is complete, either list of rules may come to apply to the record.
    let layouts = || {
        [state.routing().layout()]
            .into_iter()
            .chain(state.routing().previous())
    };
    (0..).zip(batch.frames()).find_map(|(index, frame)| {
        let is_elsewhere =
            |name| layouts().any(|layout| layout.rules().topic_of(name) != MESSAGES_TOPIC);
        let why = match frame.key.map(as_topic_name) {
            None => NO_KEY,
            Some(None) => INVALID_KEY,
            Some(Some(name)) if name.starts_with("$delayed/") => {
                "delayed publishes are not supported"
            }
            Some(Some(name)) if is_elsewhere(name) => OTHER_TOPIC,
            _ if Message::payload_of(&frame).is_none() && !allows_tombstones() => NULL_VALUE,
            _ => return None,
        };
        let why = format!(
            "MQTT subscribers cannot get this record: {why}. To store such records, set \
             mqtt.reject.unmappable.records=false"
        );
        Some((index, why))
    })
}

/// Counts and logs the unmappable records of `batch`, which was appended at `base`.
pub(crate) fn count(
    ctx: &MqttContext,
    TopicIdPartition { topic, partition }: TopicIdPartition,
    base: Offset,
    batch: &StagedBatch,
) {
    let Some(history) = ctx.broker.metadata().state().topic_history(topic) else {
        return;
    };
    let mut found = (0..).zip(batch.frames()).filter_map(|(index, frame)| {
        let offset = base.plus(index);
        let why = reason(
            &history,
            (partition, offset),
            frame.key,
            Message::payload_of(&frame).is_some(),
        )?;
        Some((offset, why))
    });
    let Some((offset, why)) = found.next() else {
        return;
    };
    let runtime = ctx.broker.runtime();
    let topic = history.name();
    let count = 1 + found.count() as u64;
    let total = ctx.stats.add_unmappable(topic, count, runtime.mono());
    if ctx.unmappable_log.allows(runtime.mono()) {
        warn!(
            runtime,
            topic = topic,
            partition = partition,
            total = total,
            "MQTT subscribers do not get offset {offset} of {topic}-{partition}: {why}"
        );
    }
}

/// Handles [`CheckRecords`], without regard to ACLs.
pub(crate) fn check(broker: &Broker, request: &CheckRecords) -> RecordCheck {
    let state = broker.metadata().state();
    let topic = state.topic(&request.topic);
    let history = topic.and_then(|it| state.mapping().history(it));
    let Some(history) = history.filter(|it| it.is_target()) else {
        return RecordCheck::default();
    };
    let mut check = RecordCheck {
        is_mqtt_topic: true,
        ..RecordCheck::default()
    };
    // The latest rules apply here. `Offset::MAX` itself stands for a start that is not known yet.
    let place = (0, Offset(Offset::MAX.0 - 1));
    let found = request.records.iter().find_map(|(key, has_value)| {
        let key = key.as_deref();
        Some((key, reason(&history, place, key, *has_value)?))
    });
    if let Some((key, why)) = found {
        let with_key = key.map_or_else(String::new, |key| {
            let start: String = String::from_utf8_lossy(key).chars().take(100).collect();
            format!(" with the key {start:?}")
        });
        check.problem = Some(format!(
            "MQTT subscribers do not get the record{with_key}: {why}."
        ));
        let rules = state.mapping().rules();
        let name = key.and_then(as_topic_name).filter(|_| why == OTHER_TOPIC);
        let other = name.map(|it| rules.topic_of(it));
        check.mapped_topic = other.filter(|it| rules.stores_in(it)).map(str::to_owned);
    }
    check
}
