//! Creates, alters and deletes topics.

use std::collections::BTreeMap;

use highwater_client::kafka::{Client, ConfigResource, NewTopic};
use highwater_client::units::setting::to_plain;
use highwater_metadata::settings::topic_key;
use serde::Deserialize;

use super::{Named, Outcome, done, invalid, losses};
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
        client.alter_configs(ConfigResource::Topic(&input.name), &changes)?;
    }
    if let Some(count) = input.partitions {
        client.create_partitions(&input.name, count)?;
    }
    done()
}

pub(super) fn delete(client: &mut Client, Named { name }: Named) -> Outcome {
    client.delete_topic(&name)?;
    done()
}

fn plain(key: &str, value: &str) -> Result<String, ApiError> {
    to_plain(key, value).map_err(|error| invalid(format!("Invalid `{key}`: {error}.")))
}
