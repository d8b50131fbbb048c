//! Admin requests: describe and alter settings, add partitions and delete records.

use std::collections::BTreeMap;
use std::fmt;

use highwater_metadata::settings::privileged_key;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteRecordsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use serde::Serialize;

use super::{Client, ClientError, Cluster, ClusterLookup, Right, TIMEOUT, Topic};

pub(super) const DESCRIBE_CONFIGS_MAX: i16 = 4;

/// Kafka's BROKER_NOT_AVAILABLE error code.
const BROKER_NOT_AVAILABLE: i16 = 8;

pub(super) const ALTER_CONFIGS_MAX: i16 = 1;
const CREATE_PARTITIONS_MAX: i16 = 3;
const DELETE_RECORDS_MAX: i16 = 2;

/// The resource that settings belong to. Kafka: ConfigResource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigResource<'a> {
    /// A topic.
    Topic(&'a str),
    /// A group, which need not exist.
    Group(&'a str),
    /// One broker.
    Broker(i32),
    /// The cluster-wide dynamic broker settings.
    AllBrokers,
}

impl ConfigResource<'_> {
    /// The resource type and resource name used in config requests.
    pub(super) fn resource(self) -> (i8, String) {
        match self {
            Self::Topic(name) => (2, name.to_owned()),
            Self::Group(name) => (32, name.to_owned()),
            Self::Broker(id) => (4, id.to_string()),
            Self::AllBrokers => (4, String::new()),
        }
    }

    /// The right to perform `operation` on the settings.
    pub(super) fn right(&self, operation: &'static str) -> Right<'_> {
        match self {
            Self::Topic(name) => Right::Topic(operation, name),
            Self::Group(name) => Right::Group(operation, name),
            Self::Broker(_) | Self::AllBrokers => Right::Cluster(operation),
        }
    }
}

impl fmt::Display for ConfigResource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name:?}"),
            Self::Group(name) => write!(f, "group {name:?}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::AllBrokers => f.write_str("all brokers"),
        }
    }
}

/// Kafka's STATIC_BROKER_CONFIG and DEFAULT_CONFIG.
const STATIC_SOURCES: [i8; 2] = [4, 5];

/// The operation codes of IncrementalAlterConfigs.
const OP_SET: i8 = 0;
const OP_DELETE: i8 = 1;
const OP_APPEND: i8 = 2;
const OP_SUBTRACT: i8 = 3;

/// One setting of a topic, group or broker.
#[derive(Clone, Debug, Serialize)]
pub struct Config {
    /// The setting's key.
    pub name: String,
    /// The value; `None` if it is sensitive.
    pub value: Option<String>,
    /// The source of the value, as displayed.
    pub source: &'static str,
    /// The value without dynamic settings: that of the broker's settings file, or the default.
    #[serde(skip)]
    pub static_value: Option<String>,
    /// The values of this key at each level where it is set, with Kafka's number of the source.
    #[serde(skip)]
    pub levels: Vec<(i8, String)>,
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(super) fn own(text: Option<StrBytes>) -> Option<String> {
    text.map(|text| text.to_string())
}

impl Client {
    /// Returns the settings of `owner`, sorted by key.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn configs(&mut self, owner: ConfigResource<'_>) -> Result<Vec<Config>, ClientError> {
        let (kind, name) = owner.resource();
        let resource = DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(&name))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default()
            .with_resources(vec![resource])
            .with_include_synonyms(true);
        let response = match owner {
            // Only the broker itself knows its static settings.
            ConfigResource::Broker(id) => {
                let known = self.brokers()?.brokers.remove(&id);
                let addr =
                    known
                        .map(|broker| broker.addr)
                        .ok_or_else(|| ClientError::Rejected {
                            what: format!("show the settings of {owner}"),
                            code: BROKER_NOT_AVAILABLE,
                            message: None,
                        })?;
                self.call_at(&addr, &request, DESCRIBE_CONFIGS_MAX)?
            }
            ConfigResource::Topic(_) | ConfigResource::Group(_) | ConfigResource::AllBrokers => {
                self.call(&request, DESCRIBE_CONFIGS_MAX)?
            }
        };
        let mut configs = Vec::new();
        for result in response.results {
            let what = format!("show the settings of {owner}");
            self.check(
                owner.right("describe-configs"),
                what,
                result.error_code,
                own(result.error_message),
            )?;
            for config in result.configs {
                let levels = config.synonyms.iter().filter(|it| it.name == config.name);
                let levels = levels.filter_map(|it| Some((it.source, own(it.value.clone())?)));
                let levels = levels.collect();
                let mut synonyms = config.synonyms.into_iter();
                let unchanged = synonyms.find(|it| STATIC_SOURCES.contains(&it.source));
                configs.push(Config {
                    name: config.name.to_string(),
                    value: own(config.value),
                    source: source_name(config.config_source),
                    static_value: unchanged.and_then(|it| own(it.value)),
                    levels,
                });
            }
        }
        configs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(configs)
    }

    /// Returns the setting `key` of those of `topics` that the user may describe.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn setting_of_topics(
        &mut self,
        topics: &[&str],
        key: &str,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        let resource = |name: &&str| {
            let (kind, name) = ConfigResource::Topic(name).resource();
            DescribeConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(&name))
                .with_configuration_keys(Some(vec![text(key)]))
        };
        let request =
            DescribeConfigsRequest::default().with_resources(topics.iter().map(resource).collect());
        let results = self.call(&request, DESCRIBE_CONFIGS_MAX)?.results;
        let values = results.into_iter().filter_map(|result| {
            let config = result.configs.into_iter().find(|one| &*one.name == key)?;
            Some((result.resource_name.to_string(), own(config.value)?))
        });
        Ok(values.collect())
    }

    /// Returns the settings of each live broker that responds.
    ///
    /// # Errors
    /// See [`ClientError`]; an outage is an error only if no broker responds.
    pub fn configs_of_brokers(&mut self) -> Result<Vec<Vec<Config>>, ClientError> {
        let (mut all, mut outage) = (Vec::new(), ClientError::NoController);
        for (id, _) in self
            .brokers()?
            .brokers
            .iter()
            .filter(|(_, it)| !it.is_fenced)
        {
            match self.configs(ConfigResource::Broker(*id)) {
                Err(error) if error.is_outage() => outage = error,
                configs => all.push(configs?),
            }
        }
        if all.is_empty() { Err(outage) } else { Ok(all) }
    }
}

impl Client {
    /// Sets each key of `changes` on `owner`; `None` deletes it.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] with the broker's reason: nothing changed. Others: see
    /// [`ClientError`].
    pub fn alter_configs(
        &mut self,
        owner: ConfigResource<'_>,
        changes: &[(String, Option<String>)],
    ) -> Result<(), ClientError> {
        self.apply(owner, changes.iter().map(change).collect(), false)
    }

    /// [`Client::alter_configs`], if each changed key that is in `expected` has that value on `owner` itself.
    ///
    /// # Errors
    /// As for that; INVALID_UPDATE_VERSION if one has another value.
    pub fn compare_and_set(
        &mut self,
        owner: ConfigResource<'_>,
        changes: &[(String, Option<String>)],
        expected: &BTreeMap<String, Option<String>>,
    ) -> Result<(), ClientError> {
        let changes = changes.iter().map(|one| {
            let field = expected.get(&one.0).map(|value| {
                let field = value
                    .as_ref()
                    .map_or(vec![0], |text| [&[1], text.as_bytes()].concat());
                (highwater_protocol_admin::EXPECTED_VALUE_TAG, field.into())
            });
            change(one).with_unknown_tagged_fields(field.into_iter().collect())
        });
        self.apply(owner, changes.collect(), false)
    }

    /// Has the broker check `changes` without applying them.
    ///
    /// # Errors
    /// As [`Client::alter_configs`].
    pub fn validate_configs(
        &mut self,
        owner: ConfigResource<'_>,
        changes: &[(String, Option<String>)],
    ) -> Result<(), ClientError> {
        self.apply(owner, changes.iter().map(change).collect(), true)
    }

    /// Atomically appends the comma-separated `items` to the list `key`, unless it has them.
    ///
    /// # Errors
    /// As [`Client::alter_configs`].
    pub fn append_config(
        &mut self,
        owner: ConfigResource<'_>,
        key: &str,
        items: &str,
    ) -> Result<(), ClientError> {
        self.apply(owner, vec![list_change(key, OP_APPEND, items)], false)
    }

    /// Atomically removes the comma-separated `items` from the list `key`.
    ///
    /// # Errors
    /// As [`Client::alter_configs`].
    pub fn subtract_config(
        &mut self,
        owner: ConfigResource<'_>,
        key: &str,
        items: &str,
    ) -> Result<(), ClientError> {
        self.apply(owner, vec![list_change(key, OP_SUBTRACT, items)], false)
    }

    fn apply(
        &mut self,
        owner: ConfigResource<'_>,
        changes: Vec<AlterableConfig>,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let operations = match privileged_key(changes.iter().map(|it| it.name.as_str())) {
            Some(_) => "alter,alter-configs",
            None => "alter-configs",
        };
        let (kind, name) = owner.resource();
        let resource = AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(&name))
            .with_configs(changes);
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(validate_only);
        let response = self.call(&request, ALTER_CONFIGS_MAX)?;
        for result in response.responses {
            let what = format!("change the settings of {owner}");
            self.check(
                owner.right(operations),
                what,
                result.error_code,
                own(result.error_message),
            )?;
        }
        Ok(())
    }

    /// Increases the partition count of the topic `name` to `count`.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] with the broker's reason. Others: see [`ClientError`].
    pub fn create_partitions(&mut self, name: &str, count: i32) -> Result<(), ClientError> {
        self.request_partitions(name, count, false)
    }

    /// Checks that [`Client::create_partitions`] would succeed.
    ///
    /// # Errors
    /// As for that.
    pub fn validate_partitions(&mut self, name: &str, count: i32) -> Result<(), ClientError> {
        self.request_partitions(name, count, true)
    }

    fn request_partitions(
        &mut self,
        name: &str,
        count: i32,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let wanted = CreatePartitionsTopic::default()
            .with_name(TopicName(text(name)))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![wanted])
            .with_validate_only(validate_only)
            .with_timeout_ms(timeout_ms());
        let response = self.call(&request, CREATE_PARTITIONS_MAX)?;
        for result in response.results {
            let what = format!("add partitions to topic {name:?}");
            self.check(
                Right::Topic("alter", name),
                what,
                result.error_code,
                own(result.error_message),
            )?;
        }
        Ok(())
    }

    /// Deletes a partition's records before offset `before`; -1 means the high watermark. Returns
    /// the new log start offset.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn delete_records(
        &mut self,
        cluster: &Cluster,
        topic: &Topic,
        partition: i32,
        before: i64,
    ) -> Result<i64, ClientError> {
        let what = format!("delete records of {}-{partition}", topic.name);
        let known = topic.partitions.iter().find(|one| one.index == partition);
        let known = known.ok_or_else(|| ClientError::Rejected {
            what: what.clone(),
            code: 3,
            message: Some(super::cluster::partitions_text(topic)),
        })?;
        let leader = cluster.leader(&topic.name, known)?.to_owned();
        let wanted = DeleteRecordsTopic::default()
            .with_name(TopicName(text(&topic.name)))
            .with_partitions(vec![
                DeleteRecordsPartition::default()
                    .with_partition_index(partition)
                    .with_offset(before),
            ]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(timeout_ms());
        let response = self.call_at(&leader, &request, DELETE_RECORDS_MAX);
        let response = response.map_err(|error| cluster.at_leader(topic, partition, error))?;
        let mut responses = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);
        let response = responses.next().ok_or_else(|| ClientError::Malformed {
            addr: leader,
            why: "the response omits the partition".to_owned(),
        })?;
        self.check(
            Right::Topic("delete", &topic.name),
            what,
            response.error_code,
            None,
        )?;
        Ok(response.low_watermark)
    }
}

pub(super) fn change((key, value): &(String, Option<String>)) -> AlterableConfig {
    AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(if value.is_some() { OP_SET } else { OP_DELETE })
        .with_value(value.as_deref().map(text))
}

fn list_change(key: &str, operation: i8, items: &str) -> AlterableConfig {
    AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(operation)
        .with_value(Some(text(items)))
}

/// Source: Kafka, `DescribeConfigsResponse.ConfigSource`.
fn source_name(source: i8) -> &'static str {
    match source {
        1 => "topic",
        2 => "broker, dynamic",
        3 => "cluster, dynamic",
        4 => "broker, static",
        5 => "default",
        8 => "group",
        _ => "unknown",
    }
}

pub(super) fn timeout_ms() -> i32 {
    // Shorter than the client's timeout, so that the broker's error arrives first.
    i32::try_from((TIMEOUT * 5 / 6).as_millis()).expect("half a minute")
}
