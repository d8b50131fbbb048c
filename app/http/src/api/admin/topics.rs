//! Creates, alters and deletes topics.

use std::collections::BTreeMap;

use highwater_client::kafka::{Client, ConfigResource, NewTopic};
use highwater_client::units::setting::to_plain;
use highwater_metadata::settings::topic_key;
use highwater_types::TopicId;
use serde::Deserialize;

use super::{Outcome, conflict, done, invalid, losses};
use crate::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Create {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Alter {
    name: String,
    partitions: Option<i32>,
    /// `None` removes the topic's own value.
    #[serde(default)]
    settings: BTreeMap<String, Option<String>>,
    #[serde(default)]
    dry_run: bool,
    /// The id that the topic must have.
    id: Option<String>,
    /// The topic's own values that the changed settings must have.
    #[serde(default)]
    expected: BTreeMap<String, Option<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Delete {
    name: String,
    id: Option<String>,
}

pub(super) fn create(client: &mut Client, input: Create) -> Outcome {
    let mut configs = Vec::new();
    for (key, value) in &input.settings {
        configs.push((key.clone(), plain(key, value)?));
    }
    let topic = NewTopic {
        name: input.name,
        partitions: input.partitions,
        replicas: input.replication_factor,
        configs,
    };
    client.create_topic(&topic, false)?;
    done()
}

pub(super) fn alter(client: &mut Client, input: Alter) -> Outcome {
    if let Some(id) = input.id {
        check_id(client, &input.name, id)?;
    }
    let mut changes = Vec::new();
    for (key, value) in input.settings {
        topic_key(&key).map_err(invalid)?;
        let value = value.map(|it| plain(&key, &it)).transpose()?;
        changes.push((key, value));
    }
    if let Some(count) = input.partitions {
        client.validate_partitions(&input.name, count)?;
    }
    if input.dry_run {
        return losses(client, Some(&input.name), &changes);
    }
    if !changes.is_empty() {
        client.compare_and_set(
            ConfigResource::Topic(&input.name),
            &changes,
            &input.expected,
        )?;
    }
    if let Some(count) = input.partitions {
        client.create_partitions(&input.name, count)?;
    }
    done()
}

pub(super) fn delete(client: &mut Client, Delete { name, id }: Delete) -> Outcome {
    match id {
        Some(id) => {
            let id = check_id(client, &name, id)?;
            client.delete_topic_by_id(&name, id)?;
        }
        None => client.delete_topic(&name)?,
    }
    done()
}

/// Returns the id of the topic `name`, which must be `expected`.
fn check_id(client: &mut Client, name: &str, expected: String) -> Result<TopicId, ApiError> {
    let id = TopicId(client.topic(name, false)?.1.id.into_bytes());
    if id.kafka_text() != expected {
        return Err(conflict(format!(
            "The topic `{name}` was deleted and created again, so nothing was changed."
        )));
    }
    Ok(id)
}

fn plain(key: &str, value: &str) -> Result<String, ApiError> {
    to_plain(key, value).map_err(|error| invalid(format!("Invalid `{key}`: {error}.")))
}
