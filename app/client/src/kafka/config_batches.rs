//! Reads and changes the settings of many topics or groups in few requests.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};

use super::admin::{ALTER_CONFIGS_MAX, DESCRIBE_CONFIGS_MAX, change, own, text};
use super::{Client, ClientError, ConfigResource, Right};

/// How many resources one request names. A broker limits the size of its response.
const RESOURCES_MAX: usize = 200;

/// Kafka's sources of a value that was set on a topic, on all brokers, and on a group.
const TOPIC_SOURCE: i8 = 1;
const CLUSTER_SOURCE: i8 = 3;
const GROUP_SOURCE: i8 = 8;

/// The settings that a resource has by itself. A secret has no value.
type Overrides = BTreeMap<String, Option<String>>;

/// A resource with the keys to set; `None` deletes one.
type Alteration<'a> = (ConfigResource<'a>, &'a [(String, Option<String>)]);

impl Client {
    /// Returns the settings that were set on each of `owners`, which are different.
    ///
    /// # Errors
    /// See [`ClientError`], also if only one of them is rejected.
    pub fn overrides(
        &mut self,
        owners: &[ConfigResource<'_>],
    ) -> Result<Vec<Overrides>, ClientError> {
        let mut all = Vec::with_capacity(owners.len());
        for owners in owners.chunks(RESOURCES_MAX) {
            let resources = owners.iter().map(|owner| {
                let (kind, name) = owner.resource();
                DescribeConfigsResource::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(&name))
                    .with_configuration_keys(None)
            });
            let request = DescribeConfigsRequest::default().with_resources(resources.collect());
            let results = self
                .call(&request, DESCRIBE_CONFIGS_MAX)?
                .results
                .into_iter();
            let results = results.map(|it| ((it.resource_type, it.resource_name.to_string()), it));
            let mut results = BTreeMap::from_iter(results);
            for owner in owners {
                let result = self.take_result(&mut results, *owner)?;
                let (right, what) = (
                    owner.right("describe-configs"),
                    format!("show the settings of {owner}"),
                );
                self.check(right, what, result.error_code, own(result.error_message))?;
                let source = match owner {
                    ConfigResource::Topic(_) => TOPIC_SOURCE,
                    ConfigResource::Group(_) => GROUP_SOURCE,
                    ConfigResource::Broker(_) | ConfigResource::AllBrokers => CLUSTER_SOURCE,
                };
                let set = result
                    .configs
                    .into_iter()
                    .filter(|it| it.config_source == source);
                all.push(set.map(|it| (it.name.to_string(), own(it.value))).collect());
            }
        }
        Ok(all)
    }

    /// Like [`Client::alter_configs`] or [`Client::validate_configs`] for different topics or groups.
    /// Returns the outcome of each.
    ///
    /// # Errors
    /// See [`ClientError`]: a request as a whole has failed.
    pub fn alter_configs_of(
        &mut self,
        alterations: &[Alteration<'_>],
        validate_only: bool,
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        let mut outcomes = Vec::with_capacity(alterations.len());
        for alterations in alterations.chunks(RESOURCES_MAX) {
            let resources = alterations.iter().map(|(owner, changes)| {
                let (kind, name) = owner.resource();
                AlterConfigsResource::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(&name))
                    .with_configs(changes.iter().map(change).collect())
            });
            let request = IncrementalAlterConfigsRequest::default()
                .with_resources(resources.collect())
                .with_validate_only(validate_only);
            let results = self
                .call(&request, ALTER_CONFIGS_MAX)?
                .responses
                .into_iter();
            let results = results.map(|it| ((it.resource_type, it.resource_name.to_string()), it));
            let mut results = BTreeMap::from_iter(results);
            for (owner, _) in alterations {
                let result = self.take_result(&mut results, *owner)?;
                let (right, what) = (
                    owner.right("alter-configs"),
                    format!("change the settings of {owner}"),
                );
                outcomes.push(self.check(
                    right,
                    what,
                    result.error_code,
                    own(result.error_message),
                ));
            }
        }
        Ok(outcomes)
    }

    /// The groups that may have settings. None before Kafka 4.1, which cannot list them.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn configured_groups(&mut self) -> Result<Vec<String>, ClientError> {
        let addr = self.first_reachable()?;
        if self
            .connection(&addr)?
            .version_in::<ListConfigResourcesRequest>(1..=1)
            .is_err()
        {
            return Ok(Vec::new());
        }
        let (kind, _) = ConfigResource::Group("").resource();
        let request = ListConfigResourcesRequest::default().with_resource_types(vec![kind]);
        let response = self.call_at(&addr, &request, 1)?;
        let right = Right::Cluster("describe-configs");
        self.check(
            right,
            "list the groups with settings",
            response.error_code,
            None,
        )?;
        let names = response.config_resources.into_iter();
        Ok(names.map(|it| it.resource_name.to_string()).collect())
    }

    fn take_result<T>(
        &mut self,
        results: &mut BTreeMap<(i8, String), T>,
        owner: ConfigResource<'_>,
    ) -> Result<T, ClientError> {
        match results.remove(&owner.resource()) {
            Some(result) => Ok(result),
            None => Err(ClientError::Malformed {
                addr: self.first_reachable()?,
                why: format!("the response omits {owner}"),
            }),
        }
    }
}
