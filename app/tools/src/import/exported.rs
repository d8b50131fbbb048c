//! Reads the topic settings and group offsets of a directory that `highwater export` wrote.

use std::io::{self, ErrorKind};

use highwater_kafka_log::metadata::{
    ClusterMetadata, METADATA_TOPIC, PartitionMetadata, TopicMetadata,
};
use highwater_kafka_log::offsets::OffsetKey;
use highwater_kafka_log::write::restore_file;
use highwater_metadata::settings::Configs;
use highwater_metadata::state::Limits;
use highwater_types::LeaderEpoch;

use super::source::{self, Source};
use crate::ToolError;

/// The topics of `topics.txt` that have a directory; `None` unless `source` is an export.
pub(super) fn metadata(source: &Source) -> Result<Option<ClusterMetadata>, ToolError> {
    let mut metadata = ClusterMetadata::default();
    for (topic, configs) in read_lines(source, restore_file::TOPICS, parse_topic)? {
        let mut replicas = source.topics.get(&topic.name).into_iter().flatten();
        metadata.topic_configs.insert(topic.name.clone(), configs);
        metadata
            .topics
            .extend(replicas.find_map(|it| it.topic_id).map(|id| (id, topic)));
    }
    for (topic, own) in read_lines(source, restore_file::OWN_SETTINGS, parse_topic)? {
        metadata
            .topic_configs
            .entry(topic.name)
            .and_modify(|it| it.extend(own));
    }
    for (group, key, value) in
        read_lines(source, restore_file::GROUP_SETTINGS, parse_group_setting)?
    {
        metadata
            .group_configs
            .entry(group)
            .or_default()
            .insert(key, value);
    }
    Ok(Some(metadata).filter(|it| !it.topic_configs.is_empty()))
}

/// The offsets of `group-offsets.csv`; none unless `source` is an export.
pub(super) fn group_offsets(source: &Source) -> Result<Vec<(OffsetKey, i64)>, ToolError> {
    read_lines(source, restore_file::GROUP_OFFSETS, parse_offset)
}

/// The start offsets of `share-offsets.csv`; none unless `source` is an export.
pub(super) fn share_offsets(source: &Source) -> Result<Vec<(OffsetKey, i64)>, ToolError> {
    read_lines(source, restore_file::SHARE_OFFSETS, parse_offset)
}

fn read_lines<T>(
    source: &Source,
    name: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Vec<T>, ToolError> {
    let mut parsed = Vec::new();
    // Once Kafka has run on the directory, these files are out of date.
    let is_kafka = source.topics.contains_key(METADATA_TOPIC);
    for dir in source
        .dirs
        .iter()
        .filter(|it| !is_kafka && it.broker.is_none())
    {
        let path = dir.path.join(name);
        let failed = |why| {
            ToolError::failed(format!(
                "cannot read {}: {why}. Correct the file, or remove it to import without it.",
                path.display()
            ))
        };
        let text = match source::open(&path).and_then(io::read_to_string) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            text => text.map_err(|error| failed(error.to_string()))?,
        };
        for (line, number) in text.lines().zip(1..).filter(|it| !it.0.trim().is_empty()) {
            parsed.push(parse(line).ok_or_else(|| failed(format!("line {number} is malformed")))?);
        }
    }
    Ok(parsed)
}

/// Parses `--topic=NAME --partitions=N [--config=KEY=VALUE]...`.
fn parse_topic(line: &str) -> Option<(TopicMetadata, Configs)> {
    let mut words = line.split_whitespace();
    let name = words.next()?.strip_prefix("--topic=")?.to_owned();
    let count = words
        .next()?
        .strip_prefix("--partitions=")?
        .parse::<u32>()
        .ok();
    let count = count.filter(|it| u64::from(*it) <= Limits::default().topic_partitions_max)?;
    let configs = words.map(|word| {
        let (key, value) = word.strip_prefix("--config=")?.split_once('=')?;
        Some((key.to_owned(), value.to_owned()))
    });
    let partition = PartitionMetadata {
        leader_epoch: LeaderEpoch(0),
        isr: Vec::new(),
    };
    let partitions = (0..count).map(|index| (index, partition.clone())).collect();
    Some((
        TopicMetadata { name, partitions },
        configs.collect::<Option<_>>()?,
    ))
}

/// Parses `KEY=VALUE GROUP`, and returns the group first.
fn parse_group_setting(line: &str) -> Option<(String, String, String)> {
    let (setting, group) = line.split_once(' ')?;
    let (key, value) = setting.split_once('=')?;
    Some((group.to_owned(), key.to_owned(), value.to_owned()))
}

/// Parses `"GROUP",TOPIC,PARTITION,OFFSET`. Only the group id may contain commas.
fn parse_offset(line: &str) -> Option<(OffsetKey, i64)> {
    let [offset, partition, topic, group] = Vec::from_iter(line.rsplitn(4, ','))[..] else {
        return None;
    };
    let group = group
        .strip_prefix('"')?
        .strip_suffix('"')?
        .replace("\"\"", "\"");
    // The limit of a string in Kafka's protocol.
    i16::try_from(group.len()).ok()?;
    Some((
        (group.into(), topic.into(), partition.parse().ok()?),
        offset.parse().ok()?,
    ))
}
