//! Copies the settings of the source's groups, such as their dead-letter topics.

use std::collections::{BTreeMap, BTreeSet};

use highwater_kafka_client::{Client, ClientError};
use highwater_metadata::settings::Configs;
use highwater_types::{LinkDirection, plant};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    DescribeConfigsRequest, ListConfigResourcesRequest, ListGroupsRequest,
};

use super::groups::patterns;
use super::source::{NAMES_PER_REQUEST, error_text, wire};
use super::source_groups::SourceGroups;
use crate::context::LinkContext;
use crate::remote::RemoteView;

/// The resource type of a group, and the source of a value that is set on one (KIP-848).
const GROUP_RESOURCE: i8 = 32;
const GROUP_CONFIG: i8 = 8;

/// The overrides of each group; `None` if the source denies access to them.
pub(super) type SourceConfigs = BTreeMap<String, Option<Configs>>;

/// Gives the selected groups the settings that they have at the source. `groups` are those with offsets.
pub(super) async fn copy(
    context: &LinkContext,
    view: &RemoteView,
    groups: &SourceGroups,
) -> Result<(), String> {
    plant!("mirror-omits-group-settings" => return Ok(()));
    let (read, metadata) = (
        read(context, view, groups).await?,
        context.broker.metadata(),
    );
    let follows = matches!(
        view.link.definition.direction,
        LinkDirection::Pull {
            follows_settings: true,
            ..
        }
    );
    let changed = {
        let state = metadata.state();
        let layers = state.layers(metadata.broker(), metadata.statics());
        let is_changed = |(name, configs): &(String, Configs)| {
            (follows || state.group_configs(name).is_empty())
                && !(state.copy_group_configs(name, configs, &layers).records).is_empty()
        };
        let known = read
            .into_iter()
            .filter_map(|(name, configs)| Some((name, configs?)));
        Vec::from_iter(known.filter(is_changed))
    };
    for groups in changed.chunks(NAMES_PER_REQUEST) {
        let committed = metadata.copy_group_configs(&view.link, groups).await;
        committed.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Reads the settings of the selected groups that have offsets in the mirror, or settings in either
/// cluster. A group can have settings before its first member joins.
pub(super) async fn read(
    context: &LinkContext,
    view: &RemoteView,
    groups: &SourceGroups,
) -> Result<SourceConfigs, String> {
    let text = |error: ClientError| error.to_string();
    let connection = view.client.any_connection().await.map_err(text)?;
    // This version came with the settings of groups. Earlier brokers reject the resource type.
    if connection.version::<ListGroupsRequest>(5..=5).is_err() {
        return Ok(SourceConfigs::new());
    }
    let mut names = configured(&view.client).await.map_err(text)?;
    let moves = |(_, group): &(&String, &Result<_, _>)| {
        (group.as_ref()).is_ok_and(|it: &super::source_groups::SourceGroup| {
            !it.offsets.is_empty() || !it.has_other_offsets
        })
    };
    names.retain(|name| {
        groups
            .groups
            .get_key_value(name)
            .is_none_or(|entry| moves(&entry))
    });
    names.extend(
        groups
            .groups
            .iter()
            .filter(moves)
            .map(|(name, _)| name.clone()),
    );
    let state = context.broker.metadata().state();
    // The source of another link may have given a group its settings.
    let is_shared = |name: &str| {
        let mut others = state.links().iter().filter(|it| it.id != context.id);
        others.any(|it| !it.definition.is_push() && patterns(it).matches(name))
    };
    let copied = state.configured_groups().map(|(name, _)| name.to_string());
    names.extend(copied.filter(|name| state.has_copied_configs(name) && !is_shared(name)));
    names.retain(|name| patterns(&view.link).matches(name));
    let has_offsets =
        |name: &str| matches!(groups.groups.get(name), Some(Ok(it)) if !it.offsets.is_empty());
    names.retain(|name| !is_shared(name) || has_offsets(name));
    drop(state);

    let mut read = SourceConfigs::new();
    for names in Vec::from_iter(names).chunks(NAMES_PER_REQUEST) {
        let resources = names.iter().map(|name| {
            DescribeConfigsResource::default()
                .with_resource_type(GROUP_RESOURCE)
                .with_resource_name(wire(name))
                .with_configuration_keys(None)
        });
        let request = DescribeConfigsRequest::default().with_resources(resources.collect());
        for result in connection
            .call(&request, 1..=4)
            .await
            .map_err(text)?
            .results
        {
            let Some(name) = names.iter().find(|name| **name == *result.resource_name) else {
                continue;
            };
            let own = result
                .configs
                .iter()
                .filter(|it| it.config_source == GROUP_CONFIG);
            let own =
                own.filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
            let configs = match ResponseError::try_from_code(result.error_code) {
                None => Some(own.collect()),
                Some(ResponseError::GroupAuthorizationFailed) => None,
                // Kafka 3.8 and 3.9 have that version, but no settings of groups.
                Some(ResponseError::InvalidRequest | ResponseError::UnsupportedVersion) => continue,
                Some(_) => return Err(error_text(result.error_code)),
            };
            read.insert(name.clone(), configs);
        }
    }
    Ok(read)
}

/// The groups that have settings, if the source tells (KIP-1142).
async fn configured(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    let connection = client.any_connection().await?;
    if connection
        .version::<ListConfigResourcesRequest>(1..=1)
        .is_err()
    {
        return Ok(BTreeSet::new());
    }
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![GROUP_RESOURCE]);
    let listed = connection.call(&request, 1..=1).await?.config_resources;
    let names = listed.iter().map(|it| it.resource_name.to_string());
    Ok(names
        .filter(|name| (1..=i16::MAX as usize).contains(&name.len()))
        .collect())
}
